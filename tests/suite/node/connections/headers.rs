//! The headers that a node adds to and removes from requests and responses, including `Date`.

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use crate::node::kit::{Agent, Rig};
use pico_core::UnixTime;
use pico_core::host::{Input, Port};

const GET: &str = "GET /p HTTP/1.1\r\nHost: x\r\nX-Pico-Endpoint: a\r\n\r\n";

/// Sets the wall-clock time of every worker, in Unix seconds.
fn unix_time(rig: &mut Rig, seconds: u64) {
    for worker in 0..rig.workers.len() {
        rig.input(worker, Input::Wall(UnixTime::from_unix(seconds)));
    }
}

#[test]
fn date_header_is_added_only_to_final_responses_without_one() {
    let mut rig = Rig::new(2);
    let mut agent = Agent::online(&mut rig, 0, "a");
    for client in [0, 1] {
        let client = rig.accept(client, Port::Proxy);
        let mut dates = |rig: &mut Rig, fields: &[(&str, &str)]| {
            rig.receive(client, GET.as_bytes());
            let (stream, _) = agent.called(rig);
            agent.interim(rig, stream, 103, &[]);
            agent.respond(rig, stream, fields, true);
            let text = rig.text(client);
            let (hint, last) = text.split_once("\r\n\r\n").unwrap();
            assert!(!hint.contains("ate:"), "{hint}");
            let dates = last.lines().filter(|line| line.to_lowercase().starts_with("date:"));
            dates.map(str::to_owned).collect::<Vec<_>>()
        };
        assert_eq!(
            dates(&mut rig, &[]).len(),
            client.0,
            "no Date header until the wall clock is set"
        );
        unix_time(&mut rig, 784_111_777);
        assert_eq!(dates(&mut rig, &[]), ["Date: Sun, 06 Nov 1994 08:49:37 GMT"]);
        unix_time(&mut rig, 784_111_700);
        assert_eq!(dates(&mut rig, &[]), ["Date: Sun, 06 Nov 1994 08:48:20 GMT"]);
        for told in ["date: yesterday", "DATE: ", "Date: Mon, 23 Nov 2026 10:00:00 GMT"] {
            let field = told.split_once(": ").unwrap();
            assert_eq!(dates(&mut rig, &[field]), [told.to_owned()]);
        }
        let two = [("Date", "1"), ("Date", "2")];
        assert_eq!(
            dates(&mut rig, &two),
            ["Date: 1", "Date: 2"],
            "duplicate Date headers are kept"
        );
    }
}

#[test]
fn node_responses_have_a_date_header_on_proxy_upstream_and_admin_ports() {
    let mut rig = Rig::new(1);
    unix_time(&mut rig, 0);
    let dated = "\r\nDate: Thu, 01 Jan 1970 00:00:00 GMT\r\n";
    for (port, request) in [
        (Port::Proxy, "GET / HTTP/1.1\r\nHost: nobody.x\r\n\r\n"),
        (Port::Proxy, "GET /\r\n\r\n"),
        (Port::Upstream, "GET / HTTP/1.1\r\nHost: x\r\n\r\n"),
        (Port::Admin, "GET /health HTTP/1.1\r\nHost: x\r\n\r\n"),
    ] {
        let client = rig.accept(0, port);
        rig.receive(client, request.as_bytes());
        let text = rig.text(client);
        assert!(text.contains(dated), "{port:?}: {text}");
    }
    let late = rig.accept(0, Port::Proxy);
    rig.receive(late, b"GET");
    unix_time(&mut rig, 20);
    rig.pass(pico_core::Limits::default().head_timeout);
    let text = rig.text(late);
    assert!(text.starts_with("HTTP/1.1 408 ") && text.contains("00:00:20 GMT"), "{text}");
}

#[test]
fn x_forwarded_proto_shows_whether_the_client_used_tls() {
    let mut rig = Rig::new(1);
    let mut agent = Agent::online(&mut rig, 0, "a");
    for (tls, scheme) in [(false, "http"), (true, "https")] {
        let client = rig.accept(0, Port::Proxy);
        if tls {
            rig.input(0, Input::Negotiated { conn: client.1, certificate: None });
        }
        rig.receive(client, GET.as_bytes());
        let (_, head) = agent.called(&mut rig);
        assert_eq!(head.fields.get("x-forwarded-proto"), Some(scheme.as_bytes()));
    }
}

#[test]
fn client_cert_header_carries_the_presented_certificate_and_cannot_be_forged() {
    const FORGED: &str = "GET /p HTTP/1.1\r\nHost: x\r\nX-Pico-Endpoint: a\r\n\
         Client-Cert: :Zm9yZ2Vk:\r\nClient_Cert: x\r\nclient-cert-chain: :Zm9yZ2Vk:\r\n\r\n";
    let proxies = vec!["192.0.2.7/32".parse().unwrap()];
    for (client_cert, trusted_proxies, shown, told) in [
        (true, Vec::new(), Some("shown"), Some(":c2hvd24=:")),
        (true, Vec::new(), None, None),
        (true, proxies, Some("a proxy's own"), Some(":Zm9yZ2Vk:")),
        (false, Vec::new(), Some("shown"), Some(":Zm9yZ2Vk:")),
    ] {
        let ours = client_cert && trusted_proxies.is_empty();
        let mut rig = Rig::with(1, |config| {
            config.forward_client_cert = client_cert;
            config.trusted_proxies = trusted_proxies;
        });
        let mut agent = Agent::online(&mut rig, 0, "a");
        let client = rig.accept(0, Port::Proxy);
        let certificate = shown.map(Into::into);
        rig.input(0, Input::Negotiated { conn: client.1, certificate });
        rig.receive(client, FORGED.as_bytes());
        let (_, head) = agent.called(&mut rig);
        assert_eq!(head.fields.get("client-cert"), told.map(str::as_bytes), "{shown:?}");
        assert_eq!(head.fields.get("client-cert-chain").is_none(), ours);
        assert_eq!(
            head.fields.get("client_cert").is_none(),
            client_cert,
            "the spelling with an underscore"
        );
    }
}

#[test]
fn forwarded_for_names_only_the_client_of_a_trusted_proxy() {
    let trusted_proxies =
        ["192.0.2.0/24", "10.0.0.0/8", "127.0.0.0/8"].map(|it| it.parse().unwrap());
    let mut rig = Rig::with(1, |config| config.trusted_proxies = trusted_proxies.into());
    let mut agent = Agent::online(&mut rig, 0, "a");
    for (chain, expected) in [
        ("198.51.100.9", "198.51.100.9"),
        ("127.0.0.1, 2001:db8::9, 10.0.0.1", "2001:db8::9"),
        ("127.0.0.1, nonsense", "unknown"),
    ] {
        let request = GET.replace("Host", &format!("X-Forwarded-For: {chain}\r\nHost"));
        let client = rig.accept(0, Port::Proxy);
        rig.receive(client, request.as_bytes());
        let (_, head) = agent.called(&mut rig);
        assert!(head.fields.all("x-forwarded-for").eq([expected.as_bytes()]), "{head:?}");
    }
}
