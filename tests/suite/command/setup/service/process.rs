//! The process of an installed service: its status file, its reloads and its stop.

use super::super::Run;
use super::Host;
use pico_support::e2e::{
    Process, Runtime, Server, Service, TOKEN, deploy, reserved_address, until, until_slowly,
};
use serde_json::Value;
use std::net::TcpListener;
use std::{fs, io};

pico_support::once!(
    a_supervised_agent_keeps_its_password_and_drains,
    a_new_token_does_not_rename_a_service,
    status_follows_the_endpoints_of_a_supervised_agent,
    status_shows_a_rejected_configuration_before_and_after_a_restart,
    installation_names_a_port_that_is_in_use,
    a_service_stops_although_a_response_never_ends,
    an_agent_service_reloads_on_request,
);

/// Installs a command for launchd as the service `it`, and starts the process that launchd would.
fn supervise(host: &Host, on: &'static Runtime, arguments: &str) -> Process {
    host.run(&format!("install --manager launchd --system --service-name it {arguments}")).ok();
    let directory = host.0.path("root/Library/Application Support/Pico/services/pico-it");
    Process::start("supervisor", on.command().args(["service", "run"]).arg(directory))
}

/// Runs the process that launchd starts. A Windows service differs only in how it is stopped.
fn a_supervised_agent_keeps_its_password_and_drains(on: &'static Runtime) {
    let host = Host::new(on, "supervised");
    let (server, service) = (Server::start(on, &["--workers", "1"]), Service::start("shop"));
    host.run(&format!(
        "install --manager launchd --system http {} --name shop --basic-auth a:b --connect.url \
         http://{} --connect.token {TOKEN}",
        service.target(),
        server.upstream
    ))
    .ok();
    let directory = "root/Library/Application Support/Pico/services/pico-shop";
    let log = format!("{directory}/private/pico.log");
    fs::File::create(host.0.path(&log)).unwrap().set_len(10 << 20).unwrap();
    let mut command = on.command();
    let supervisor =
        Process::start("supervisor", command.args(["service", "run"]).arg(host.0.path(directory)));
    let is_online = || server.client().call("GET", "/", "shop", "").status == 401;
    until("the password to be required", is_online);

    let mut client = server.client();
    client.head("GET", "/events", "shop", "authorization: Basic YTpi\r\n");
    let head = client.response_head();
    assert_eq!(head.word(1), "200");
    supervisor.terminate();
    let text = || fs::read_to_string(host.0.path(&log)).unwrap_or_default();
    until("the drain to start", || text().contains("Stopping"));
    service.release();
    io::copy(&mut client.body(&head, "GET"), &mut io::sink()).unwrap();
    assert!(supervisor.wait().status.success());
    assert_eq!(fs::metadata(host.0.path(&format!("{log}.1"))).unwrap().len(), 10 << 20);
}

fn a_new_token_does_not_rename_a_service(on: &'static Runtime) {
    let host = Host::new(on, "renamed");
    // The server ignores tokens, so it accepts whichever name the service requests.
    let state = format!("--state-dir={}", host.0.path("state").display());
    let server = Server::start_bare(on, &["--workers", "1", &state]);
    let service = Service::start("vault");
    let log_in = |pattern: &str| {
        let claims = serde_json::json!({ "sub": "alice", "endpoints": [pattern] });
        let key = pico_core::gossip::Key::new([1; 32]);
        host.write("token", &pico_io::auth::token::sign(&key, &claims).unwrap());
        host.0.run(&format!("login --yes --url http://{} --token-file token", server.upstream))
    };
    log_in("*").ok();
    let install = format!(
        "install --manager launchd --system http {} --name vault --public",
        service.target()
    );
    host.run(&install).ok();
    assert!(log_in("alice-*").err.contains("warning"));
    host.run(&format!("{install} --replace")).refused("alice-vault");

    let directory = host.0.path("root/Library/Application Support/Pico/services/pico-vault");
    let supervisor =
        Process::start("supervisor", on.command().args(["service", "run"]).arg(directory));
    until("the old name to be served", || {
        server.client().call("GET", "/", "vault", "").status == 200
    });
    supervisor.terminate();
    assert!(supervisor.wait().status.success());
}

fn status_follows_the_endpoints_of_a_supervised_agent(on: &'static Runtime) {
    let host = Host::new(on, "status");
    let server =
        Server::start(on, &["--workers", "1", "--proxy.public-url", "https://*.example.com"]);
    let app = reserved_address();
    let command = format!(
        "http {app} --name shop --basic-auth a:b --connect.url http://{} --connect.token {TOKEN}",
        server.upstream
    );
    let _supervisor = supervise(&host, on, &command);
    let shows = |words: &[&str]| {
        let out = host.run("status it --manager launchd").ok();
        words.iter().all(|word| out.contains(word))
    };
    until("the endpoint to be online", || {
        shows(&[" online", "https://shop.example.com", "password"])
    });
    assert!(shows(&["running, service down", "nothing accepts connections"]));
    let _app = TcpListener::bind(app).unwrap();
    assert!(!shows(&["down"]));
    drop(server);
    until("the endpoint to be offline", || shows(&["running, offline", "offline: 127."]));
    let all: Value =
        serde_json::from_str(&host.run("status --json --manager launchd").ok()).unwrap();
    assert_eq!([&all[0]["state"], &all[0]["endpoints"][0]["status"]], ["running", "offline"]);
}

fn status_shows_a_rejected_configuration_before_and_after_a_restart(on: &'static Runtime) {
    let host = Host::new(on, "rejected");
    let server = Server::start(on, &["--workers", "1"]);
    let valid = format!(
        "connect.url: http://{}\nconnect.token: {TOKEN}\nlisteners: [{{ endpoint: a, addr: 9 }}]\n",
        server.upstream
    );
    host.write("agent.yaml", &valid);
    let supervisor = supervise(&host, on, "agent start --watch --config agent.yaml");
    let status = || host.run("status it --manager launchd").out;
    until_slowly("the endpoint", || status().contains(" online"));
    host.write("agent.yaml", &format!("{valid}unknown: 1\n"));
    until_slowly("the error", || status().contains("agent.yaml:4"));
    assert!(status().contains(" online"));

    supervisor.terminate();
    supervisor.wait();
    let directory = host.0.path("root/Library/Application Support/Pico/services/pico-it");
    let _supervisor =
        Process::start("supervisor", on.command().args(["service", "run"]).arg(directory));
    until_slowly("the failed start", || {
        let status = status();
        status.contains("agent.yaml:4") && !status.contains("Endpoint")
    });
}

fn installation_names_a_port_that_is_in_use(on: &'static Runtime) {
    let host = Host::new(on, "busy");
    let squatter = TcpListener::bind("127.0.0.1:0").unwrap();
    let busy = squatter.local_addr().unwrap();
    let others = ["upstream", "admin", "gossip"].map(|it| format!("{it}.bind-addr: 127.0.0.1:0\n"));
    host.write("pico.yaml", &format!("proxy.bind-addr: {busy}\n{}", others.concat()));
    // The manager's stub starts nothing, so the test runs the server, and dates its report ahead.
    let mut server = host.0.command("server --config pico.yaml");
    Run::of(server.env("PICO_DAEMON_STATUS_FILE", host.0.path("status.json")), "");
    let mut report: Value = serde_json::from_str(&host.read("status.json")).unwrap();
    report["started_ms"] = u64::MAX.into();
    host.run("install --user --config pico.yaml").ok();
    host.write("home/.config/pico/services/pico-server/private/status.json", &report.to_string());
    host.write("bin/systemctl.out", "ActiveState=inactive\n");
    let run = host.run("install --user --config pico.yaml");
    assert!(run.code == Some(1) && run.err.contains(&busy.port().to_string()), "{run:?}");
}

/// With the usual `grace-period` of a minute, this test would time out waiting for the exit.
fn a_service_stops_although_a_response_never_ends(on: &'static Runtime) {
    let host = Host::new(on, "grace");
    let (server, service) = (Server::start(on, &["--workers", "1"]), Service::start("shop"));
    let command = format!(
        "http {} --name shop --public --connect.url http://{} --connect.token {TOKEN}",
        service.target(),
        server.upstream
    );
    let supervisor = supervise(&host, on, &command);
    until("the endpoint", || server.client().call("GET", "/", "shop", "").status == 200);
    let mut client = server.client();
    client.head("GET", "/events", "shop", "");
    assert_eq!(client.response_head().word(1), "200");
    supervisor.terminate();
    assert!(supervisor.wait().status.success());
    assert!(host.run("logs --manager launchd").ok().contains("1 requests aborted"));
}

fn an_agent_service_reloads_on_request(on: &'static Runtime) {
    let host = Host::new(on, "reload");
    let (server, service) = (Server::start(on, &["--workers", "1"]), Service::start("shop"));
    let write = |endpoint: &str| {
        let (url, addr) = (&server.upstream, service.target());
        let text = format!(
            "connect.url: http://{url}\nlisteners: [{{ endpoint: {endpoint}, addr: '{addr}' }}]"
        );
        host.write("agent.yaml", &text);
    };
    let is_online = |endpoint| server.client().call("GET", "/", endpoint, "").status == 200;
    write("one");
    let unit = host.run("install --user --dry-run --config agent.yaml").ok();
    assert!(unit.contains("ExecReload=/bin/sh -c 'kill -HUP $$MAINPID'"), "{unit}");
    let mut command = host.0.command("agent start --config agent.yaml");
    let agent = deploy(command.env("PICO_DAEMON_STATUS_FILE", host.0.path("status")));
    until("the first endpoint", || is_online("one"));
    write("two");
    agent.hang_up();
    until("the second endpoint", || is_online("two"));
    until("the status", || {
        let status = fs::read_to_string(host.0.path("status")).unwrap_or_default();
        status.contains("\"two\"") && !status.contains("\"one\"")
    });
}
