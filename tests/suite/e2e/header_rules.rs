//! Tests of `--request-header`, `--response-header` and their keys (`spec/agent.md`).
#![cfg(unix)]

use crate::tokens::Folder;
use pico_support::e2e::{
    Agent, Browser, Load, Pace, Pair, Process, Runtime, Server, Service, until,
};

pico_support::on_each_pair!(flags_set_and_remove_headers);

pico_support::once!(
    routes_inherit_rules_that_a_reload_changes_under_load,
    folder_becomes_cross_origin_isolated,
    configuration_is_shown_without_values_and_warns_about_shared_credentials,
    invalid_rule_is_an_error_without_its_value,
    client_ip_is_filled_in_and_foreign_syntax_causes_a_warning,
);

fn flags_set_and_remove_headers(on: Pair) {
    let (server, service) = (Server::start(on.server, &[]), Service::start("web"));
    let flags = [
        "--request-header=X-Api-Key: s3cret, b",
        "--request-header=“X-Forwarded-For:”",
        "--response-header=X-Robots-Tag:noindex",
        "--log.level=debug",
    ];
    let agent = Agent::with(on.agent, server.upstream, "a", &service.target(), &flags);
    let response = server.client().call("GET", "/head", "a", "");
    let head = response.text();
    assert!(head.contains("x-api-key: s3cret, b\n") && !head.contains("forwarded-for"), "{head}");
    assert_eq!(response.head.all("x-robots-tag"), ["noindex"]);
    agent.process.terminate();
    assert!(!format!("{:?}", agent.process.wait()).contains("s3cret"));
}

fn routes_inherit_rules_that_a_reload_changes_under_load(on: &'static Runtime) {
    let (server, service, folder) = (Server::start(on, &[]), Service::start("web"), Folder::new());
    let (upstream, addr) = (server.upstream, service.target());
    let site = folder.write("index.html", "page").replace("/index.html", "");
    let write = |value: &str| {
        let text = format!(
            "connect.url: http://{upstream}
service.response-headers: {{A: agent, B: agent, C: agent}}
listeners:
  - endpoint: a
    addr: {addr}
    request-headers: {{X-Key: {value}}}
    response-headers: ['b: listener', C: listener]
    routes:
      - {{path: /api, addr: '{addr}', strip-prefix: true, response-headers: {{C: ''}}}}
      - {{path: /files, addr: {site}, response-headers: {{A: 1}}}}"
        );
        folder.write("agent.yaml", &text)
    };
    let _agent = on.run(&["agent", "start", "--watch", "--config", &write("old")]);
    let get = |target| server.client().call("GET", target, "a", "");
    until("the endpoint", || get("/api/head").text().contains("x-key: old\n"));
    for (target, expected) in [
        ("/", "agent listener listener"),
        ("/api", "agent listener "),
        ("/files/", "1 listener listener"),
    ] {
        let head = get(target).head;
        assert_eq!(["a", "b", "c"].map(|name| head.all(name).concat()).join(" "), expected);
    }
    let pace = Pace { per_second: 50, clients: 2, method: "POST" };
    let load = Load::start(server.proxy, "a", &["web"], pace);
    write("new");
    until("the new rule", || get("/api/head").text().contains("x-key: new\n"));
    load.wait_for_more(5);
    assert_eq!(load.stop().failed, Vec::<String>::new());
}

fn folder_becomes_cross_origin_isolated(on: &'static Runtime) {
    let (server, folder) = (Server::start(on, &[]), Folder::new());
    let site = folder.write("index.html", "<title>page</title>").replace("/index.html", "");
    let flags = [
        "--response-header=Cross-Origin-Opener-Policy: same-origin",
        "--response-header=Cross-Origin-Embedder-Policy: require-corp",
    ];
    let _agent = Agent::with(on, server.upstream, "a", &site, &flags);
    let hosts = [("a.localhost", server.proxy)];
    let Some(mut browser) = Browser::start_with_hosts(&hosts) else { return };
    browser.open("http://a.localhost/");
    assert_eq!(browser.eval("document.title + crossOriginIsolated"), "pagetrue");
}

/// Runs `pico config` for a listener with these keys, and returns its exit code and its output.
fn config(on: &Runtime, action: &[&str], keys: &str) -> (Option<i32>, String) {
    let folder = Folder::new();
    let file = folder.write("agent.yaml", &format!("listeners: [{{endpoint: a, {keys}}}]"));
    let mut command = on.command();
    command.arg("config").args(action).arg(file).env("EMPTY", "");
    command.env("PICO_SERVICE_RESPONSE_HEADERS", r#"["A: s3cret", "B: s3cret"]"#);
    let ended = Process::start("config", &mut command).wait();
    let output = [ended.stdout, ended.stderr].concat().join("\n");
    assert!(!output.contains("s3cret"), "{output}");
    (ended.status.code(), output)
}

fn configuration_is_shown_without_values_and_warns_about_shared_credentials(on: &'static Runtime) {
    let login = "request-headers: {authorization: s3cret}";
    for (keys, warns) in [
        (format!("addr: 1, {login}"), true),
        (format!("addr: 1, routes: [{{path: /a, addr: 2, {login}}}]"), true),
        (format!("addr: 1, access.private: true, {login}"), false),
        ("addr: 1, request-headers: {Authorization: ''}".into(), false),
    ] {
        let (code, output) = config(on, &["show", "agent", "--config"], &keys);
        assert!(code == Some(0) && output.contains("(secret)"), "{output}");
        assert_eq!(config(on, &["check"], &keys).1.contains("every client acts"), warns, "{keys}");
    }
}

fn invalid_rule_is_an_error_without_its_value(on: &'static Runtime) {
    for (keys, why) in [
        ("addr: 1, request-headers: {Host: s3cret}", "host-header"),
        ("addr: 1, request-headers: {A: 's3cret ${EMPTY}'}", "EMPTY is empty"),
        ("addr: 1, request-headers: ['${EMPTY}']", "EMPTY is empty"),
        ("addr: 1, request-headers: {A:s3cret}", "expected a value"),
        ("addr: 1, response-headers: {A: \"s3cret\\nB: c\"}", "control characters"),
        ("addr: 1, routes: ['/a=2,request-header=A: s3cret']", "the keys path, addr"),
        ("addr: 'tcp://db:1', request-headers: {A: s3cret}", "only to HTTP"),
    ] {
        let (code, output) = config(on, &["check"], keys);
        assert!(code == Some(2) && output.contains(why), "{keys}: {output}");
    }
    for (args, why) in [
        (["http", "1", "--request-header", "s3cret"], "NAME: VALUE"),
        (["http", "1", "--request-header-add", "A: s3cret"], "instead of appending"),
        (["tcp", "1", "--response-header", "A: s3cret"], "only to HTTP"),
    ] {
        let output = on.run(&args).wait().stderr.concat();
        assert!(output.contains(why) && !output.contains("s3cret"), "{output}");
    }
}

fn client_ip_is_filled_in_and_foreign_syntax_causes_a_warning(on: &'static Runtime) {
    let server = Server::start(on, &[]);
    let service = Service::start("web");
    let flags = ["--request-header=X-Real-IP: {client_ip}"];
    let _agent = Agent::with(on, server.upstream, "a", &service.target(), &flags);
    let mut client = server.client();
    client.head("GET", "/head", "a", "X-Real-IP: 192.0.2.1\r\nX-Forwarded-For: 192.0.2.1\r\n");
    let head = client.response("GET").text();
    assert!(head.contains("x-real-ip: 127.0.0.1\n") && !head.contains("ip: 192"), "{head}");
    for (rules, warns) in [
        ("request-headers: ['X-Real-IP: {client_ip}']", false),
        ("request-headers: ['X-Real-IP: {remote_host}']", true),
        ("response-headers: ['X-Real-IP: {client_ip}']", true),
        ("response-headers: ['-Server:']", true),
    ] {
        let (code, output) = config(on, &["check"], &format!("addr: 3000, {rules}"));
        assert!(code == Some(0) && output.contains("header rule") == warns, "{rules}: {output}");
    }
}
