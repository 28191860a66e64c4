//! Tests of the defenses against DNS rebinding, and of the escaping of untrusted text in output.

use crate::tokens::{Folder, KEY, now, sign};
use pico_support::e2e::{Client, Process, Runtime, Server};
use serde_json::{Value, json};
use std::net::SocketAddr;

pico_support::once!(
    unauthenticated_loopback_ports_reject_unknown_host_names,
    text_from_tokens_is_escaped_in_all_output,
);

fn status(at: SocketAddr, path: &str, host: &str) -> u16 {
    let mut client = Client::connect(at);
    client
        .send(format!("GET {path} HTTP/1.1\r\nhost: {host}\r\n\r\n"))
        .expect("the write succeeds");
    client.response("GET").status
}

fn unauthenticated_loopback_ports_reject_unknown_host_names(on: &Runtime) {
    let server = Server::start(on, &[]);
    for (host, expected) in [
        ("LocalHost.:8003", 200),
        ("127.0.0.1", 200),
        ("[::1]:8003", 200),
        ("page.example", 403),
        ("localhost.page.example", 403),
        ("127.0.0.1.page.example", 403),
    ] {
        for path in ["/", "/metrics", "/status/tunnels"] {
            assert_eq!(status(server.admin, path, host), expected, "{host}{path}");
        }
        assert_eq!(status(server.admin, "/health", host), 200, "{host}");
        assert_eq!(status(server.gossip, "/pico/v1/status/tunnels", host), expected, "{host}");
    }
    assert_eq!(status(server.admin, "http://page.example/metrics", "localhost"), 403);
    let cross_site = "127.0.0.1\r\norigin: http://page.example";
    assert_eq!(status(server.gossip, "/pico/v1/status/tunnels", cross_site), 403);

    let server = Server::start(on, &["--admin.allowed-hosts", "a.test,Pico.Test."]);
    assert_eq!(status(server.admin, "/metrics", "pico.test:8003"), 200);
    assert_eq!(status(server.admin, "/metrics", "page.example"), 403);

    let folder = Folder::new();
    let server = Server::start(on, &["--admin.auth.keys-file", &folder.write("keys", KEY)]);
    assert_eq!(status(server.admin, "/metrics", "page.example"), 401);
}

const RAW: &str = "<\x1b[2J\n\x7f\u{9b}\u{2028}\u{202e}>";
const ESCAPED: &str = r"<\u001b[2J\n\u007f\u009b\u2028\u202e>";

/// Waits for a line that shows [`RAW`] in any form, and asserts that the text is escaped.
fn escaped_line(process: &mut Process) -> String {
    let line = process.wait_for("the text", |line| line.contains("[2J").then(|| line.to_owned()));
    assert!(line.contains("[2J\\") && line.is_ascii(), "{line:?}");
    assert!(!line.contains(char::is_control), "{line:?}");
    line
}

fn text_from_tokens_is_escaped_in_all_output(on: &Runtime) {
    let folder = Folder::new();
    let keys = folder.write("keys", KEY);
    let token = |name: &str, audience: &str, endpoint: &str| {
        let exp = now() + 600;
        let claims = json!({"aud": audience, "sub": RAW, "endpoints": [endpoint], "exp": exp});
        folder.write(name, &sign(&claims))
    };
    let (valid, other) =
        (token("valid", "pico-upstream", "a"), token("other", "pico-upstream", RAW));
    let agent = |upstream: SocketAddr, file: &str, more: &[&str]| {
        let url = format!("http://{upstream}");
        let args = ["agent", "http", "a", "1", "--connect.url", &url, "--connect.token-file", file];
        on.run(&[&args, more].concat())
    };
    assert!(escaped_line(&mut on.run(&["token", "show", &other])).contains(ESCAPED));

    let mut server = Server::start(on, &["--upstream.auth.keys-file", &keys]);
    let _online = agent(server.upstream, &valid, &[]);
    let line: Value = serde_json::from_str(&escaped_line(&mut server.process)).expect("JSON");
    assert_eq!(line["subject"], RAW);
    let url = format!("http://{}", server.admin);
    for more in [&[][..], &["--json"]] {
        let args = [&["status", "tunnels", "--url", &url], more].concat();
        assert!(escaped_line(&mut on.run(&args)).contains(ESCAPED));
    }
    for more in [&[][..], &["--json"], &["--quiet", "--log.level", "info", "--log.format", "text"]]
    {
        escaped_line(&mut agent(server.upstream, &other, more));
    }
}
