//! Hints about services that fail because of a listener's settings (`spec/commands.md`).
#![cfg(unix)]
#![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test")]

use crate::kit::{Authority, Pair};
use pico_support::e2e::{Process, Runtime, Scripted, Server};
use serde_json::Value;
use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};

pico_support::once!(
    known_rejections_yield_one_hint_and_other_errors_none,
    hint_is_omitted_if_it_cannot_help,
    failed_rename_yields_a_hint_that_advises_protecting_a_public_endpoint,
    generic_error_page_of_a_working_service_yields_no_hint,
    hint_for_a_listener_with_routes_names_the_option_of_a_route,
    tls_failures_yield_one_hint,
    hint_is_either_printed_or_logged_and_names_a_flag_that_works,
    hint_about_a_self_signed_certificate_ends_with_a_flag_that_works,
    hint_about_a_certificate_without_names_offers_only_what_works,
);

const VITE: &str = "Blocked request. This host (\"shop.example.com\") is not allowed.";

fn response(status: u16, body: &str) -> String {
    format!(
        "HTTP/1.1 {status} X\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    )
}

/// Returns a response whose body has one chunk for each piece.
fn chunked(status: u16, pieces: &[&str]) -> String {
    let mut text =
        format!("HTTP/1.1 {status} X\r\nconnection: close\r\ntransfer-encoding: chunked\r\n\r\n");
    for piece in pieces.iter().chain(&[""]) {
        write!(text, "{:x}\r\n{piece}\r\n", piece.len()).unwrap();
    }
    text
}

fn file(name: &str, text: &str) -> PathBuf {
    let file = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("hints-{name}"));
    fs::write(&file, text).unwrap();
    file
}

/// Starts an agent with the endpoints `e0`, `e1` and so on, which have these keys.
fn start(on: &Runtime, server: &Server, name: &str, listeners: &[String]) -> Process {
    let mut text = format!("connect.url: http://{}\nlisteners:\n", server.upstream);
    for (number, keys) in listeners.iter().enumerate() {
        writeln!(text, "  - {{ endpoint: e{number}, {keys} }}").unwrap();
    }
    let file = file(name, &text);
    let mut agent = on.run(&["agent", "start", "--json", "--config", file.to_str().unwrap()]);
    for _ in listeners {
        agent.wait_for_next("an endpoint", |line| line.contains("\"online\"").then_some(()));
    }
    agent
}

/// Sends a request, which the service answers with `answer` before it closes the connection.
/// Returns the request as the service has received it.
fn exchange(server: &Server, service: &Scripted, to: (&str, &str), answer: &str) -> String {
    let mut client = server.client();
    client.head("GET", to.1, to.0, "");
    let mut connection = service.accept();
    let request = connection.next_head().text();
    connection.send(answer).unwrap();
    drop(connection);
    client.response("GET");
    request
}

/// Stops an agent, and returns the endpoint and the code of each hint.
fn hints(agent: Process) -> Vec<String> {
    agent.terminate();
    let lines = agent.wait().stdout;
    let events = lines.iter().map(|line| serde_json::from_str::<Value>(line).unwrap());
    let text = |value: &Value| value.as_str().unwrap().to_owned();
    let hints = events.filter(|event| event["event"] == "hint");
    hints.map(|hint| text(&hint["endpoint"]) + " " + &text(&hint["code"])).collect()
}

fn known_rejections_yield_one_hint_and_other_errors_none(on: &'static Runtime) {
    let styles = "p { color: red }\n".repeat(600);
    let (host, origin, tls) = ("host_rejected", "origin_rejected", "tls_expected");
    let (server, service) = (Server::start(on, &[]), Scripted::start());
    let redirect = |host: &str| {
        response(302, "").replacen("\r\n", &format!("\r\nlocation: http://{host}/a\r\n"), 1)
    };
    let cases = [
        ("/", response(403, VITE), host),
        ("/", chunked(403, &[&VITE[..5], &VITE[5..12], &VITE[12..]]), host),
        ("/", response(200, "Invalid Host header"), host),
        ("/", response(403, "Invalid Host header"), host),
        ("/", response(400, "<title>DisallowedHost\n at /</title>"), host),
        ("/", response(403, &format!("{styles}<h1>Blocked hosts: a.test</h1>")), origin),
        ("/_next/static/a.js", response(403, "Unauthorized"), origin),
        ("/_next/webpack-hmr", "Unauthorized".into(), origin),
        ("/", response(400, "400 The plain HTTP request was sent to HTTPS port"), tls),
        ("/", response(400, "Client sent an HTTP request to an HTTPS server.\n"), tls),
        ("/", response(400, "You're speaking plain HTTP to an SSL-enabled server port."), tls),
        ("/", "\x15\x03\x03\0\x02\x02\x32".into(), tls),
        ("/", String::new(), "closed_silently"),
        ("/", response(403, "<div>\n<h1>403 : Forbidden</h1>"), host),
        ("/", response(403, ""), host),
        ("/", chunked(403, &[]), host),
        ("/", response(403, "Host check error\n"), host),
        ("/", response(421, "Misdirected"), host),
        ("/", response(400, "Invalid host header"), host),
        ("/", response(400, "<h2>Bad Request - Invalid Hostname</h2>"), host),
        ("/", redirect(&format!("localhost:{}", service.address.port())), "local_redirect"),
        ("/", redirect("localhost:1"), ""),
        ("/", response(403, "No ghosts on localhost <script>location.host</script>"), ""),
        ("/", response(502, "Bad Gateway"), ""),
        ("/", response(400, "400: Bad Request"), "proxy_rejected"),
        ("/", response(400, "Error 400: Bad Request"), ""),
        ("/admin", response(403, "Unauthorized"), ""),
        ("/", response(200, VITE), ""),
        ("/", response(403, &(styles.repeat(4) + VITE)), ""),
        ("/", "SSH-2.0-OpenSSH\r\n".into(), ""),
    ];
    let listeners = vec![format!("addr: '{}'", service.address); cases.len()];
    let agent = start(on, &server, "rejections", &listeners);
    let mut expected = Vec::new();
    for (number, (path, answer, code)) in cases.iter().enumerate() {
        for _ in 0..2 {
            exchange(&server, &service, (&format!("e{number}"), path), answer);
        }
        expected.extend((!code.is_empty()).then(|| format!("e{number} {code}")));
    }
    assert_eq!(hints(agent), expected);
}

fn generic_error_page_of_a_working_service_yields_no_hint(on: &'static Runtime) {
    let (server, service) = (Server::start(on, &[]), Scripted::start());
    let agent = start(on, &server, "generic", &[format!("addr: '{}'", service.address)]);
    let errors =
        [(400, "400: Bad Request"), (400, "host is missing"), (403, "Forbidden"), (403, "")];
    let page = "p { color: red }\n".repeat(40) + "<script>init({ apiHost: '/' })</script>";
    for (status, body) in [(200, ""), (403, page.as_str())].into_iter().chain(errors) {
        exchange(&server, &service, ("e0", "/"), &response(status, body));
    }
    assert_eq!(hints(agent), [""; 0]);
}

fn hint_for_a_listener_with_routes_names_the_option_of_a_route(on: &'static Runtime) {
    let (server, service) = (Server::start(on, &[]), Scripted::start());
    let keys = format!("addr: '{0}', routes: ['/api={0}']", service.address);
    let mut agent = start(on, &server, "routes", &[keys]);
    for (path, option) in [("/", ",host-header=keep"), ("/api", ",host-header=rewrite")] {
        exchange(&server, &service, ("e0", path), &response(403, VITE));
        agent.wait_for(option, |line| line.contains(option).then_some(()));
    }
}

fn hint_is_omitted_if_it_cannot_help(on: &'static Runtime) {
    let (server, service) = (Server::start(on, &[]), Scripted::start());
    let listeners = ["host-header: rewrite", "forwarded-host: local", "host-header: keep"];
    let listeners = listeners.map(|keys| format!("addr: '{}', {keys}", service.address));
    let agent = start(on, &server, "useless", &listeners);
    for endpoint in ["e0", "e1"] {
        exchange(&server, &service, (endpoint, "/"), &response(403, VITE));
        exchange(&server, &service, (endpoint, "/"), &response(403, "Blocked hosts: a.test"));
    }
    // A service that has responded without TLS has only crashed.
    exchange(&server, &service, ("e2", "/"), &response(200, "fine"));
    exchange(&server, &service, ("e2", "/"), "");
    assert_eq!(hints(agent), ["e0 origin_rejected"]);
}

fn failed_rename_yields_a_hint_that_advises_protecting_a_public_endpoint(on: &'static Runtime) {
    let (server, service) = (Server::start(on, &[]), Scripted::start());
    let listeners = ["host-header: keep", "host-header: rewrite"];
    let listeners = listeners.map(|keys| format!("addr: '{}', {keys}", service.address));
    let mut agent = start(on, &server, "renames", &listeners);
    for (endpoint, flag) in [("e0", "host-header rewrite"), ("e1", "forwarded-host local")] {
        let mut client = server.client();
        client.head("MOVE", "/a", endpoint, "");
        let mut connection = service.accept();
        connection.next_head();
        connection.send(response(502, "")).unwrap();
        let hint = agent.wait_for(flag, |line| line.contains(flag).then(|| line.to_owned()));
        assert!(hint.contains("--private"), "{hint}");
    }
}

fn tls_failures_yield_one_hint(on: &'static Runtime) {
    let pair = Pair::self_signed("shop.test");
    let pem = file("self-signed.pem", &(pair.cert + &pair.key));
    let server = Server::start(on, &["--admin.tls.cert", pem.to_str().unwrap()]);
    let plain = Scripted::start();
    let listeners = [
        format!("addr: 'https://{}'", plain.address),
        format!("addr: 'https://{}'", server.admin),
        format!("addr: 'https://{}', tls.root-cas: '{}'", server.admin, pem.display()),
        format!("addr: 'https://{}', tls.insecure-skip-verify: true", server.admin),
        format!("addr: 'https://{}'", plain.address),
    ];
    let agent = start(on, &server, "tls", &listeners);
    for _ in 0..2 {
        let mut client = server.client();
        // The second answer is the alert `internal_error`.
        for (endpoint, answer) in [("e0", &*response(400, "")), ("e4", "\x15\x03\x03\0\x02\x02P")] {
            client.head("GET", "/", endpoint, "");
            let mut connection = plain.accept();
            connection.bytes(5);
            connection.send(answer).unwrap();
            assert_eq!(client.response("GET").status, 502);
        }
        let statuses = ["e1", "e2", "e3"].map(|to| client.call("GET", "/health", to, "").status);
        assert_eq!(statuses, [502, 502, 200]);
    }
    let expected =
        ["e0 tls_unsupported", "e4 server_name", "e1 certificate_untrusted", "e2 certificate_name"];
    assert_eq!(hints(agent), expected);
}

fn hint_about_a_self_signed_certificate_ends_with_a_flag_that_works(on: &'static Runtime) {
    let pair = Pair::self_signed("shop.test");
    let pem = file("development.pem", &(pair.cert + &pair.key));
    let server = Server::start(on, &["--admin.tls.cert", pem.to_str().unwrap()]);
    let (url, service) =
        (format!("http://{}", server.upstream), format!("https://{}", server.admin));
    let expose = |name, more: &[&str]| {
        let mut agent =
            on.run(&[&["http", &service, "--name", name, "--connect.url", &url], more].concat());
        agent.wait_for("the endpoint", |line| line.contains(" online ").then_some(()));
        (server.client().call("GET", "/health", name, "").status, agent)
    };
    let (status, mut agent) = expose("before", &[]);
    let flag = agent.wait_for("the hint", |line| {
        line.rsplit(' ').next().filter(|_| line.contains("Hint ")).map(str::to_owned)
    });
    assert_eq!([status, expose("after", &[&flag]).0], [502, 200]);
}

fn hint_about_a_certificate_without_names_offers_only_what_works(on: &'static Runtime) {
    let ca = Authority::new("ca");
    let pair = ca.issue(&[]);
    let pem = file("common-name.pem", &(pair.cert + &pair.key));
    let server = Server::start(on, &["--admin.tls.cert", pem.to_str().unwrap()]);
    let (url, service) =
        (format!("http://{}", server.upstream), format!("https://{}", server.admin));
    let expose = |name, flag: &str| {
        // The flag precedes the address, which must not become its value.
        let mut agent = on.run(&["http", flag, &service, "--name", name, "--connect.url", &url]);
        agent.wait_for("the endpoint", |line| line.contains(" online ").then_some(()));
        (server.client().call("GET", "/health", name, "").status, agent)
    };
    let trust = format!("--service.tls.root-cas={}", file("common-name-ca.pem", &ca.pem).display());
    let (status, mut agent) = expose("before", &trust);
    let hint = agent.wait_for("the hint", |line| line.contains("Hint ").then(|| line.to_owned()));
    assert!(hint.contains("subjectAltName"), "{hint}");
    assert!(!hint.contains("server-name") && !hint.contains("root-cas"), "{hint}");
    assert_eq!([status, expose("after", "--service.tls.insecure-skip-verify").0], [502, 200]);
}

fn hint_is_either_printed_or_logged_and_names_a_flag_that_works(on: &'static Runtime) {
    let (server, service) = (Server::start(on, &[]), Scripted::start());
    let (url, address) = (format!("http://{}", server.upstream), service.address.to_string());
    let fix = "--service.host-header rewrite";
    for (name, more, expected) in [
        ("plain", "", [1, 0]),
        ("quiet", "--quiet --log.level info", [0, 1]),
        ("fixed", fix, [0, 0]),
    ] {
        let mut arguments = vec!["http", &address, "--name", name, "--connect.url", &url];
        arguments.extend(more.split_whitespace());
        let mut agent = on.run(&arguments);
        agent.wait_for("the endpoint", |line| line.contains("online").then_some(()));
        let request = exchange(&server, &service, (name, "/"), &response(403, VITE));
        assert_eq!(request.to_lowercase().contains(&format!("\nhost: {address}")), more == fix);
        agent.terminate();
        let ended = agent.wait();
        let count = |lines: &[String]| lines.iter().filter(|line| line.contains(fix)).count();
        assert_eq!([count(&ended.stdout), count(&ended.stderr)], expected, "{ended:?}");
    }
}
