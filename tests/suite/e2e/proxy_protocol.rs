//! End-to-end tests of the inbound PROXY protocol (`spec/tls.md`).
#![allow(clippy::unwrap_used, reason = "what a test does not expect fails it")]

use super::tokens::Folder;
use crate::kit::Authority;
use pico_core::internal::proxy_protocol::{encode_v1, encode_v2};
use pico_support::e2e::{
    Agent, Client, Process, Runtime, Server, Service, closing_answer, reserved_address,
    skip_without, until,
};
use std::net::{SocketAddr, TcpStream};
use std::process::Command;

pico_support::once!(
    proxy_header_address_is_used_for_rules_quotas_logs_and_forwarding,
    rejections_are_logged_once_and_health_checks_never,
    only_layer4_proxies_can_connect,
    v1_and_v2_headers_from_haproxy_are_accepted_before_tls,
);

const ENABLED: [&str; 4] =
    ["--proxy.layer4-proxies", "127.0.0.0/8", "--proxy.proxy-protocol", "true"];
const REQUEST: &str = "GET /head HTTP/1.1\r\nhost: app.example.com\r\n\
                       x-forwarded-for: 192.0.2.99\r\n\r\n";

fn connect(to: SocketAddr, encode: fn(SocketAddr, SocketAddr) -> Vec<u8>, from: &str) -> Client {
    let mut client = Client::connect(to);
    client.send([&encode(from.parse().unwrap(), to), REQUEST.as_bytes()].concat()).unwrap();
    client
}

/// Returns whether a readiness check that starts with `header` succeeds.
fn is_ready(server: &Server, header: &[u8]) -> bool {
    let mut client = Client::connect(server.admin);
    client.send([header, b"GET /ready HTTP/1.0\r\n\r\n"].concat()).unwrap();
    client.next_head().word(1) == "200"
}

fn proxy_header_address_is_used_for_rules_quotas_logs_and_forwarding(on: &Runtime) {
    let (folder, service) = (Folder::new(), Service::start("app"));
    let rules = "- endpoint: app\n  networks: [192.0.2.0/24, \"2001:db8::/32\"]\n";
    let rules = folder.write("rules", rules);
    let more = ["--proxy.endpoints-file", &rules, "--proxy.quota.address.connections", "1"];
    let mut server = Server::start(on, &[ENABLED, more].concat());
    let _agent = Agent::start(on, &server, "app", &service.target());
    let mut first = connect(server.proxy, encode_v1, "192.0.2.7:1");
    let mut second = connect(server.proxy, encode_v2, "[2001:db8::7]:1");
    for (client, address) in [(&mut first, "192.0.2.7"), (&mut second, "2001:db8::7")] {
        let seen = client.response("GET").text().to_ascii_lowercase();
        assert!(seen.contains(&format!("x-forwarded-for: {address}\n")), "{seen}");
        server.process.wait_for("the request's log line", |it| it.contains(address).then_some(()));
    }
    let code = |from| connect(server.proxy, encode_v2, from).response("GET").code();
    assert_eq!(code("198.51.100.1:1"), "forbidden");
    assert_eq!(code("127.0.0.2:1"), "forbidden", "X-Forwarded-For is not trusted");
    assert_eq!(code("192.0.2.7:2"), "quota_exceeded");
}

fn rejections_are_logged_once_and_health_checks_never(on: &Runtime) {
    let more = ["--upstream.proxy-protocol", "true", "--workers", "1", "--drain-delay", "0s"];
    let server = Server::start(on, &[&ENABLED[..], &more].concat());
    for port in [server.proxy, server.upstream] {
        for check in [&b""[..], b"PROXY UNKNOWN\r\n", b"\r\n\r\n\0\r\nQUIT\n\x20\0\0\0"] {
            assert_eq!(closing_answer(port, check), b"");
        }
    }
    let named = encode_v2("192.0.2.7:1".parse().unwrap(), server.admin);
    for header in [&b""[..], b"PROXY UNKNOWN\r\n", b"\r\n\r\n\0\r\nQUIT\n\x20\0\0\0", &named] {
        assert_eq!(closing_answer(server.admin, header), b"");
        assert!(is_ready(&server, header));
    }
    for wrong in [REQUEST, REQUEST, "PROXY TCP4 192.0.2.7\r\n", "PROXY TCP4"] {
        assert_eq!(closing_answer(server.proxy, wrong.as_bytes()), b"");
    }
    assert_eq!(closing_answer(server.upstream, REQUEST.as_bytes()), b"");
    server.process.terminate();
    let log = server.process.wait().stderr;
    let warnings: Vec<_> = log.iter().filter(|line| !line.contains("INFO")).collect();
    let expected = ["does not start with", "malformed", "no complete", "\"upstream\""];
    assert_eq!(warnings.len(), expected.len(), "{warnings:#?}");
    for (line, cause) in warnings.iter().zip(expected) {
        assert!(line.contains("connection rejected") && line.contains(cause), "{line}");
    }
}

fn only_layer4_proxies_can_connect(on: &Runtime) {
    let lists = [ENABLED[0], "192.0.2.1", "--proxy.trusted-proxies", "127.0.0.1"];
    let mut server = Server::start(on, &[&ENABLED[2..], &lists].concat());
    assert_eq!(connect(server.proxy, encode_v1, "192.0.2.1:1").until_closed(), b"");
    assert_eq!(closing_answer(server.proxy, REQUEST.as_bytes()), b"");
    assert!(is_ready(&server, b"") && !is_ready(&server, b"PROXY UNKNOWN\r\n"));
    server.process.wait_for("the remedy", |line| {
        (line.contains("connection rejected") && line.contains("proxy.layer4-proxies"))
            .then_some(())
    });
    for key in ["--proxy.proxy-protocol", "--upstream.proxy-protocol"] {
        let ended = on.run(&["config", "show", "server", key, "true"]).wait();
        assert_eq!(ended.status.code(), Some(2));
        assert!(ended.stderr[0].contains("set proxy.layer4-proxies"), "{:?}", ended.stderr);
    }
}

fn v1_and_v2_headers_from_haproxy_are_accepted_before_tls(on: &Runtime) {
    if Command::new("haproxy").arg("-v").output().is_err() {
        return skip_without("haproxy");
    }
    let (folder, service, ca) = (Folder::new(), Service::start("app"), Authority::new("test"));
    let pair = ca.issue(&["localhost"]);
    let cert = folder.write("cert", &(pair.cert + &pair.key));
    let more = ["--proxy.tls.cert", &cert, "--upstream.proxy-protocol", "true"];
    let server = Server::start(on, &[ENABLED, more].concat());
    let [v1, v2, agents] = [(); 3].map(|()| reserved_address());
    let tls = "ssl verify none";
    let listeners = [
        (v1, server.proxy, "send-proxy", tls),
        (v2, server.proxy, "send-proxy-v2 proxy-v2-options crc32c", tls),
        (agents, server.upstream, "send-proxy-v2", ""),
    ];
    let listeners = listeners.map(|(at, to, version, tls)| {
        let port = at.port();
        format!(
            "listen port-{port}\n bind {at}\n tcp-request connection set-src ipv4(192.0.2.7)\n \
             server node {to} {version} {tls}\n"
        )
    });
    let defaults = "global\n maxconn 20\ndefaults\n mode tcp\n timeout connect 1m\n \
                    timeout client 1m\n timeout server 1m\n";
    let config = folder.write("haproxy.cfg", &(defaults.to_owned() + &listeners.concat()));
    let _haproxy = Process::start("haproxy", Command::new("haproxy").args(["-db", "-f", &config]));
    until("HAProxy listens", || TcpStream::connect(agents).is_ok());
    let _agent = Agent::towards(on, agents, "app", &service.target());
    for port in [v1, v2] {
        let seen = Client::connect(port).call("GET", "/head", "app", "").text().to_lowercase();
        assert!(seen.contains("x-forwarded-for: 192.0.2.7\n"), "{seen}");
    }
    let tunnels = Client::connect(server.admin).call("GET", "/status/tunnels", "", "").text();
    assert!(tunnels.contains("192.0.2.7"), "{tunnels}");
}
