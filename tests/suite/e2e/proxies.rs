//! Tests of agents that can reach their server only through an HTTP proxy (`spec/agent.md`).
#![allow(clippy::unwrap_used, reason = "what a test does not expect fails it")]

use crate::kit::Authority;
use pico_support::e2e::{
    Answer, ConnectProxy, Process, Runtime, Server, Service, behind_time, dead_address, deploy,
};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Command;

pico_support::once!(
    agent_connects_over_tls_to_a_host_that_only_the_proxy_resolves,
    plaintext_tunnel_uses_the_proxy_and_service_connections_bypass_it,
    proxy_errors_are_reported_without_the_password,
    agent_reconnects_after_a_proxy_outage,
    bytes_after_the_connect_response_are_treated_as_server_data,
    socks_proxy_is_a_warning_in_a_variable_and_an_error_as_a_flag,
    config_show_hides_the_proxy_password,
);

/// All environment variables that configure proxies.
const VARIABLES: [&str; 8] = [
    "http_proxy",
    "HTTP_PROXY",
    "https_proxy",
    "HTTPS_PROXY",
    "all_proxy",
    "ALL_PROXY",
    "no_proxy",
    "NO_PROXY",
];

fn without_variables(command: &mut Command) {
    for name in VARIABLES {
        command.env_remove(name);
    }
}

/// Starts `pico agent http a` with the extra arguments `args`. Of the proxy variables in
/// [`VARIABLES`], only those in `set` are defined.
fn agent(on: &Runtime, service: &str, args: &[&str], set: &[(&str, &str)]) -> Process {
    let mut command = on.command();
    without_variables(&mut command);
    command.args(["agent", "http", "a", service]).args(args).envs(set.iter().copied());
    deploy(&mut command)
}

/// Waits for the agent to print a line that contains all of `words`.
fn wait_for(agent: &mut Process, words: &[&str]) {
    agent.wait_for_next(&format!("{words:?}"), |line| {
        let said = behind_time(line)?;
        words.iter().all(|word| said.contains(word)).then_some(())
    });
}

/// Stops an agent and asserts that its output does not contain the proxy password, plain or
/// encoded.
fn told_no_secret(agent: Process) {
    agent.terminate();
    let ended = agent.wait();
    for line in ended.stdout.iter().chain(&ended.stderr) {
        assert!(!["secret", "s%65cret", "bWU6"].iter().any(|word| line.contains(word)), "{line}");
    }
}

const OPEN: &[u8] = b"HTTP/1.1 200 Connection established\r\n\r\n";

/// Starts a CONNECT proxy that requires credentials and forwards to `to`. Only this proxy can
/// resolve the host and port in `name`.
fn proxy_to(name: &'static str, to: SocketAddr) -> ConnectProxy {
    ConnectProxy::start(move |head| leads(head, name, to))
}

fn leads(head: &str, name: &str, to: SocketAddr) -> Answer {
    if !head.contains("\r\nProxy-Authorization: Basic bWU6c2VjcmV0\r\n") {
        let offers = "Proxy-Authenticate: Negotiate\r\nProxy-Authenticate: Basic realm=\"x\"\r\n";
        return Answer::Refuse(format!("HTTP/1.1 407 Who\r\n{offers}\r\n").into_bytes());
    }
    if head.starts_with(&format!("CONNECT {name} HTTP/1.1\r\nHost: {name}\r\n")) {
        Answer::Open(OPEN.to_vec(), to)
    } else {
        Answer::Refuse(b"HTTP/1.1 502 Bad Gateway\r\n\r\n".to_vec())
    }
}

fn file(on: &Runtime, name: &str, text: &str) -> String {
    let path = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join(format!("{}-{name}.pem", on.name));
    std::fs::write(&path, text).unwrap();
    path.to_str().unwrap().to_owned()
}

fn agent_connects_over_tls_to_a_host_that_only_the_proxy_resolves(on: &'static Runtime) {
    let ca = Authority::new("the server's");
    let pair = ca.issue(&["pico.test"]);
    let both = file(on, "proxied", &format!("{}{}", pair.cert, pair.key));
    let roots = file(on, "proxied-roots", &ca.pem);
    let server = Server::start(on, &["--upstream.tls.cert", &both]);
    let proxy = proxy_to("pico.test:443", server.upstream);
    let service = Service::start("behind");
    let url = format!("http://me:s%65cret@{}", proxy.address);
    let args = ["--connect.url", "https://pico.test", "--connect.tls.root-cas", &roots];
    let mut agent = agent(on, &service.target(), &args, &[("HTTPS_PROXY", &url)]);
    let said = format!("http://{} (from HTTPS_PROXY)", proxy.address);
    wait_for(&mut agent, &["Proxy", &said]);
    wait_for(&mut agent, &["Status", "online"]);
    assert_eq!(server.client().call("GET", "/", "a", "").text(), "behind");
    assert!(proxy.request().starts_with("CONNECT pico.test:443 "));
    told_no_secret(agent);
    // The agent still rejects an untrusted server certificate when it connects through a proxy.
    let strangers = file(on, "proxied-strangers", &Authority::new("another's").pem);
    let args = ["--connect.url", "https://pico.test", "--connect.tls.root-cas", &strangers];
    let mut agent = self::agent(on, &service.target(), &args, &[("https_proxy", &url)]);
    let via = format!("pico.test via proxy {}", proxy.address);
    wait_for(&mut agent, &["offline", &via, "certificate has an unknown issuer"]);
}

fn plaintext_tunnel_uses_the_proxy_and_service_connections_bypass_it(on: &'static Runtime) {
    let server = Server::start(on, &[]);
    let proxy = proxy_to("[2001:db8::7]:8002", server.upstream);
    let service = Service::start("beside");
    let url = format!("http://me:secret@localhost:{}", proxy.address.port());
    let args = ["--connect.url", "http://[2001:db8::7]:8002", "--connect.proxy-url", &url];
    let set = [("http_proxy", "http://127.0.0.1:9"), ("NO_PROXY", "*")];
    let mut agent = agent(on, &service.target(), &args, &set);
    wait_for(&mut agent, &["Status", "online"]);
    for size in [1, 100_000] {
        let got = server.client().call("GET", &format!("/bytes/{size}"), "a", "");
        assert_eq!((got.status, got.body.len()), (200, size));
    }
    proxy.request();
    assert!(proxy.requests().iter().all(|head| head.starts_with("CONNECT [2001:db8::7]:8002 ")));
    told_no_secret(agent);
}

fn proxy_errors_are_reported_without_the_password(on: &'static Runtime) {
    let proxy = proxy_to("pico.test:8002", dead_address());
    let service = dead_address().to_string();
    let says = |answer: &'static str| {
        ConnectProxy::start(move |_| Answer::Refuse(answer.as_bytes().to_vec()))
    };
    let (forbids, garbage) = (says("HTTP/1.1 403 No\r\n\r\n"), says("220 mail.test ESMTP\r\n"));
    let (silent, hangs) = (says(""), ConnectProxy::start(|_| Answer::Hang));
    for (user, proxy, name, words) in [
        (
            "",
            &proxy,
            "pico.test",
            "requires a username and password in its URL (407: Basic, Negotiate)",
        ),
        (
            "me:s%65crets@",
            &proxy,
            "pico.test",
            "rejected the username and password (407: Basic, Negotiate); next attempt in 15000 ms",
        ),
        (
            "me:secret@",
            &proxy,
            "other.test",
            "proxy responded with status 502: it cannot reach the server",
        ),
        ("me:secret@", &forbids, "pico.test", "proxy responded with status 403"),
        ("me:secret@", &garbage, "pico.test", "the proxy's response is not HTTP"),
        ("me:secret@", &silent, "pico.test", "the proxy closed the connection without responding"),
        ("me:secret@", &hangs, "pico.test", "timed out"),
    ] {
        let url = format!("http://{user}{}", proxy.address);
        let server = format!("http://{name}:8002");
        // Use a short timeout only for the case that is expected to time out.
        let patience = if words == "timed out" { "100ms" } else { "1m" };
        let own = ["--connect.url", &server, "--connect.timeout", patience];
        let args = [&own[..], &["--connect.proxy-url", &url]].concat();
        let mut agent = agent(on, &service, &args, &[]);
        let via = format!("{name}:8002 via proxy {}", proxy.address);
        wait_for(&mut agent, &["offline", &via, words]);
        told_no_secret(agent);
    }
}

fn agent_reconnects_after_a_proxy_outage(on: &'static Runtime) {
    let server = Server::start(on, &[]);
    let (address, to) = (dead_address(), server.upstream);
    let url = format!("http://me:secret@{address}");
    let args = ["--connect.url", "http://pico.test:8002", "--connect.proxy-url", &url];
    let mut agent = agent(on, &Service::start("a").target(), &args, &[]);
    wait_for(&mut agent, &["offline", &address.to_string(), "connection refused"]);
    let proxy = ConnectProxy::start_at(address, move |head| leads(head, "pico.test:8002", to));
    wait_for(&mut agent, &["Status", "online"]);
    proxy.cut();
    wait_for(&mut agent, &["Status", "offline"]);
    wait_for(&mut agent, &["Status", "online"]);
    assert_eq!(server.client().call("GET", "/", "a", "").status, 200);
}

fn bytes_after_the_connect_response_are_treated_as_server_data(on: &'static Runtime) {
    let roots = file(on, "early-roots", &Authority::new("somebody's").pem);
    let server = dead_address().to_string();
    // The early data is a 503 from an overloaded server, or a TLS `handshake_failure` alert.
    let busy = b"HTTP/1.1 503 Busy\r\ncontent-length: 0\r\n\r\n";
    let alert = [21, 3, 3, 0, 2, 2, 40];
    for (scheme, early, words) in [
        ("http", &busy[..], "the server returned 503"),
        ("https", &alert, "no acceptable security parameters (handshake_failure)"),
    ] {
        let answer = [OPEN, early].concat();
        let proxy = ConnectProxy::start(move |_| Answer::Refuse(answer.clone()));
        let (url, proxy) = (format!("{scheme}://pico.test"), proxy.address.to_string());
        let args = ["--connect.url", &url, "--connect.proxy-url", &proxy];
        let secure = ["--connect.tls.root-cas", &roots];
        let args = [&args[..], if scheme == "https" { &secure } else { &[] }].concat();
        wait_for(&mut agent(on, &server, &args, &[]), &["offline", words]);
    }
}

fn socks_proxy_is_a_warning_in_a_variable_and_an_error_as_a_flag(on: &'static Runtime) {
    // A label of 64 bytes is invalid in DNS, so the lookup fails without sending a query.
    let url = format!("https://{}.test:8002", "a".repeat(64));
    let args = ["--connect.url", &url, "--connect.tls.server-name", "pico.test"];
    let set = [("ALL_PROXY", "socks5://me:secret@127.0.0.1:9")];
    let mut lone = agent(on, "3000", &args, &set);
    let words = ["ALL_PROXY", "socks5:// proxies are not supported"];
    lone.wait_for_next("a warning", |line| {
        words.iter().all(|word| line.contains(word)).then_some(())
    });
    told_no_secret(lone);
    let ended = agent(on, "3000", &["--connect.proxy-url", set[0].1], &[]).wait();
    assert_eq!(ended.status.code(), Some(2));
    let why = "pico: --connect.proxy-url: socks5:// proxies are not supported: expected \
               http://host:port, or http://user:password@host:port";
    assert_eq!(ended.stderr, [why]);
}

fn config_show_hides_the_proxy_password(on: &'static Runtime) {
    let shown = |args: &[&str], set: &[(&str, &str)]| {
        let mut command = on.command();
        without_variables(&mut command);
        command.args(["config", "show", "agent", "--connect.url", "https://pico.test"]);
        let output = command.args(args).envs(set.iter().copied()).output().unwrap();
        let text = String::from_utf8(output.stdout).unwrap();
        assert!(!text.contains("secret@"), "{text}");
        let line = text.lines().find(|line| line.contains("connect.proxy-url")).unwrap();
        line.split_whitespace().map(str::to_owned).collect::<Vec<_>>().join(" ")
    };
    let proxy = "http://me:secret@proxy.test:3128";
    let by_flag = shown(&["--connect.proxy-url", proxy], &[]);
    assert!(by_flag.contains("http://proxy.test:3128"), "{by_flag}");
    assert!(by_flag.contains("--connect.proxy-url"), "{by_flag}");
    let by_variable = shown(&[], &[("https_proxy", proxy)]);
    assert!(by_variable.contains("http://proxy.test:3128"), "{by_variable}");
    assert!(by_variable.contains("https_proxy"), "{by_variable}");
    assert!(shown(&["--connect.proxy-url", "off"], &[("https_proxy", proxy)]).contains("off"));
}
