//! Tests of agents that connect to their server and to services over TLS.
#![allow(clippy::unwrap_used, reason = "what a test does not expect fails it")]

use crate::kit::{self, Authority};
use pico_support::e2e::{PATIENCE, Pair, Process, Server, Service, behind_time};
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::{ServerConfig, ServerConnection, StreamOwned};
use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::PathBuf;
use std::sync::Arc;
use std::thread;

pico_support::on_each_pair!(agent_connects_to_the_server_and_the_service_over_tls);

pico_support::once!(
    clients_and_agents_share_one_port,
    a_fixed_host_header_is_the_default_for_sni,
    route_leads_to_an_https_service,
    a_service_may_close_without_close_notify_unless_the_body_is_incomplete,
    agent_reports_why_a_certificate_is_untrusted,
    self_signed_certificate_needs_explicit_trust_and_a_matching_host_name,
);

/// Writes `text` to a temporary PEM file and returns its path.
fn file(on: Pair, name: &str, text: &str) -> String {
    let name = format!("{}-{}-{name}.pem", on.server.name, on.agent.name);
    let path = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join(name);
    std::fs::write(&path, text).unwrap();
    path.to_str().unwrap().to_owned()
}

/// Starts a server with TLS on its upstream port and a certificate for `localhost`.
fn server(on: Pair, test: &str, ca: &Authority) -> Server {
    let pair = ca.issue(&["localhost"]);
    let both = file(on, &format!("{test}-upstream"), &format!("{}{}", pair.cert, pair.key));
    Server::start(on.server, &["--upstream.tls.cert", &both])
}

/// Starts an HTTPS service with the certificate `pair`. It responds to one request per connection.
fn https_service(pair: &kit::Pair) -> SocketAddr {
    scripted_service(pair, |tls| {
        let sni = tls.conn.server_name().unwrap_or("none").to_owned();
        write!(tls, "HTTP/1.1 200 OK\r\nconnection: close\r\nsni: {sni}\r\n\r\nby TLS").unwrap();
        tls.conn.send_close_notify();
    })
}

/// Starts an HTTPS service that calls `respond` for the first request of each connection, and then
/// closes the socket.
fn scripted_service(
    pair: &kit::Pair,
    mut respond: impl FnMut(&mut StreamOwned<ServerConnection, TcpStream>) + Send + 'static,
) -> SocketAddr {
    let config = ServerConfig::builder_with_provider(Arc::new(default_provider()))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(pair.chain(), pair.key());
    let config = Arc::new(config.unwrap());
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    thread::spawn(move || {
        for stream in listener.incoming() {
            let stream = stream.unwrap();
            stream.set_read_timeout(Some(PATIENCE)).unwrap();
            let server = ServerConnection::new(Arc::clone(&config)).unwrap();
            let mut tls = StreamOwned::new(server, stream);
            let mut head = Vec::new();
            let mut byte = [0];
            while !head.ends_with(b"\r\n\r\n") && tls.read_exact(&mut byte).is_ok() {
                head.extend(byte);
            }
            if head.is_empty() {
                continue;
            }
            respond(&mut tls);
            let _ = tls.flush();
        }
    });
    address
}

/// Starts an agent for the endpoint `a` that connects to the server at `https://localhost`.
fn agent(on: Pair, service: &str, server: &Server, more: &[&str]) -> Process {
    let url = format!("https://localhost:{}", server.upstream.port());
    let own = ["agent", "http", "a", service, "--connect.url", &url];
    on.agent.run(&[&own, more].concat())
}

fn wait_for(agent: &mut Process, words: &[&str]) {
    agent.wait_for_next(&format!("{words:?}"), |line| {
        let said = behind_time(line)?;
        words.iter().all(|word| said.contains(word)).then_some(())
    });
}

fn agent_connects_to_the_server_and_the_service_over_tls(on: Pair) {
    let ca = Authority::new("an agent's");
    let (server, roots) = (server(on, "reaches", &ca), file(on, "roots", &ca.pem));
    let service = format!("https://localhost:{}", https_service(&ca.issue(&["localhost"])).port());
    let more = ["--connect.tls.root-cas", &roots, "--service.tls.root-cas", &roots];
    let mut agent = agent(on, &service, &server, &more);
    wait_for(&mut agent, &["Status", "online"]);
    for _ in 0..3 {
        let got = server.client().call("GET", "/", "a", "");
        assert_eq!((got.status, got.text()), (200, "by TLS".to_owned()));
    }
}

fn route_leads_to_an_https_service(on: Pair) {
    let (ca, web) = (Authority::new("a route's"), Service::start("web"));
    let (server, roots) = (server(on, "route", &ca), file(on, "route-roots", &ca.pem));
    let route =
        format!("/api=https://localhost:{}", https_service(&ca.issue(&["localhost"])).port());
    let more =
        ["--connect.tls.root-cas", &roots, "--service.tls.root-cas", &roots, "--route", &route];
    let mut agent = agent(on, &web.target(), &server, &more);
    wait_for(&mut agent, &["Status", "online"]);
    let texts = ["/", "/api"].map(|target| server.client().call("GET", target, "a", "").text());
    assert_eq!(texts, ["web", "by TLS"]);
}

fn a_fixed_host_header_is_the_default_for_sni(on: Pair) {
    let ca = Authority::new("a virtual host's");
    let (server, roots) = (server(on, "sni", &ca), file(on, "sni-roots", &ca.pem));
    for (certified, host, server_name, sni) in [
        ("shop.test", "shop.test:8443", "", Some("shop.test")),
        ("localhost", "shop.test", "", Some("shop.test")),
        ("other.test", "shop.test", "", None),
        ("localhost", "10.0.0.1", "", Some("localhost")),
        ("other.test", "shop.test", "other.test", Some("other.test")),
        ("localhost", "shop.test", "other.test", None),
    ] {
        let port = https_service(&ca.issue(&[certified])).port();
        let more = [
            ["--connect.tls.root-cas", &roots],
            ["--service.tls.root-cas", &roots],
            ["--service.host-header", host],
            ["--service.tls.server-name", server_name],
        ];
        let mut agent = agent(on, &format!("https://localhost:{port}"), &server, &more.concat());
        wait_for(&mut agent, &["Status", "online"]);
        let got = server.client().call("GET", "/", "a", "");
        assert_eq!(got.head.get("sni"), sni, "{certified} {host} {server_name}");
    }
}

fn a_service_may_close_without_close_notify_unless_the_body_is_incomplete(on: Pair) {
    // The rest of the response, the raw bytes that follow its record, and whether it is complete.
    let cases: [(&str, &[u8], bool); 4] = [
        ("\r\nhello", b"", true),
        ("content-length: 6\r\n\r\nhello", b"", false),
        ("transfer-encoding: chunked\r\n\r\n5\r\nhello\r\n", b"", false),
        ("\r\nhello", b"\x17\x03\x03\x00\x20half", false),
    ];
    let ca = Authority::new("abrupt");
    let (server, roots) = (server(on, "abrupt", &ca), file(on, "abrupt", &ca.pem));
    let mut script = cases.into_iter();
    let service = scripted_service(&ca.issue(&["localhost"]), move |tls| {
        let (rest, raw, _) = script.next().unwrap();
        tls.write_all(format!("HTTP/1.1 200 OK\r\n{rest}").as_bytes()).unwrap();
        tls.flush().unwrap();
        tls.sock.write_all(raw).unwrap();
    });
    let more = ["--connect.tls.root-cas", &roots, "--service.tls.root-cas", &roots];
    let mut agent = agent(on, &format!("https://localhost:{}", service.port()), &server, &more);
    wait_for(&mut agent, &["Status", "online"]);
    for (rest, raw, is_complete) in cases {
        let mut client = server.client();
        client.head("POST", "/", "a", "content-length: 0\r\n");
        let head = client.response_head();
        let mut body = String::new();
        let is_read = client.body(&head, "POST").read_to_string(&mut body).is_ok();
        assert_eq!(is_read && body == "hello", is_complete, "{rest:?} {raw:?}: {body}");
    }
}

fn clients_and_agents_share_one_port(on: Pair) {
    let ca = Authority::new("a shared port's");
    let (pair, roots) = (ca.issue(&["localhost"]), file(on, "shared-roots", &ca.pem));
    let both = file(on, "shared", &format!("{}{}", pair.cert, pair.key));
    let mut server =
        Server::start(on.server, &["--proxy.tls.cert", &both, "--proxy.agents", "true"]);
    let secured = https_service(&pair);
    let service = format!("https://localhost:{}", secured.port());
    // Point the agent at the proxy port instead of the upstream port.
    server.upstream = server.proxy;
    let more = ["--connect.tls.root-cas", &roots, "--service.tls.root-cas", &roots];
    let mut agent = agent(on, &service, &server, &more);
    wait_for(&mut agent, &["Status", "online"]);
    let mut stream = ca.connect(server.proxy).unwrap();
    stream.write_all(b"GET / HTTP/1.1\r\nhost: a.localhost\r\nconnection: close\r\n\r\n").unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).unwrap();
    assert!(answer.starts_with("HTTP/1.1 200 ") && answer.contains("by TLS"), "{answer}");
}

fn self_signed_certificate_needs_explicit_trust_and_a_matching_host_name(on: Pair) {
    let ca = Authority::new("the server's");
    let (server, roots) = (server(on, "named", &ca), file(on, "named", &ca.pem));
    let own = kit::Pair::self_signed("localhost");
    let (port, named) = (https_service(&own).port(), file(on, "own", &own.cert));
    let more = ["--connect.tls.root-cas", &roots, "--service.tls.root-cas", &named];
    for (name, status) in [("localhost", 200), ("127.0.0.1", 502)] {
        let mut agent = agent(on, &format!("https://{name}:{port}"), &server, &more);
        wait_for(&mut agent, &["Status", "online"]);
        assert_eq!(server.client().call("GET", "/", "a", "").status, status, "{name}");
    }
    // A self-signed certificate that is not configured as a root is rejected, even if it is a CA.
    let plain = ["--connect.tls.root-cas", roots.as_str()];
    let mut agent = agent(on, &format!("https://localhost:{port}"), &server, &plain);
    wait_for(&mut agent, &["Status", "online"]);
    assert_eq!(server.client().call("GET", "/", "a", "").status, 502);
    wait_for(&mut agent, &["Service", "certificate has an unknown issuer"]);
}

fn agent_reports_why_a_certificate_is_untrusted(on: Pair) {
    let (ca, other) = (Authority::new("known"), Authority::new("unknown"));
    let (server, roots) = (server(on, "trusts", &ca), file(on, "known", &ca.pem));
    let plain = Service::start("plain");
    let strangers = file(on, "unknown", &other.pem);
    let mut lost = agent(on, &plain.target(), &server, &["--connect.tls.root-cas", &strangers]);
    wait_for(&mut lost, &["Status", "offline", "certificate has an unknown issuer"]);
    lost.wait_for("the remedy", |line| {
        (line.contains("TLS handshake rejected") && line.contains("root-cas")).then_some(())
    });
    let service = format!("https://localhost:{}", https_service(&ca.issue(&["elsewhere"])).port());
    let more = ["--connect.tls.root-cas", &roots, "--service.tls.root-cas", &roots];
    let mut found = agent(on, &service, &server, &more);
    wait_for(&mut found, &["Status", "online"]);
    let got = server.client().call("GET", "/", "a", "");
    assert_eq!((got.status, got.code()), (502, "service_unreachable".to_owned()));
    wait_for(&mut found, &["Service", "does not match the host name"]);
    // With `insecure-skip-verify`, the agent accepts any certificate and logs a warning.
    drop(found);
    let blind = [&more[..], &["--service.tls.insecure-skip-verify", "true"]].concat();
    let mut blind = agent(on, &service, &server, &blind);
    wait_for(&mut blind, &["Status", "online"]);
    blind.wait_for("a warning", |line| line.contains("insecure-skip-verify").then_some(()));
    assert_eq!(server.client().call("GET", "/", "a", "").text(), "by TLS");
}
