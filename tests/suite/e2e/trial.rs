//! Endpoints that nothing declares or protects, and the grant of a trial server
//! (`spec/access.md`).
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use crate::tokens::{Folder, KEY};
use pico_support::e2e::{
    Local, PATIENCE, Process, Runtime, Server, Service, TOKEN, configure_network, until_slowly,
    until_some,
};
use socket2::{Domain, Socket, Type};
use std::io::{Read as _, Write as _};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

pico_support::once!(
    trial_server_serves_undeclared_endpoints_only_to_its_own_machine,
    bare_server_accepts_agents_of_other_machines_only_at_an_explicit_address,
    any_setting_that_could_protect_or_publish_a_site_ends_the_trial,
    lower_security_levels_cause_a_warning_and_open_nothing,
    local_cluster_has_the_grant_with_any_settings,
    balancer_of_a_local_cluster_does_not_extend_the_grant_to_other_machines,
    log_and_status_name_a_closed_endpoint,
);

const GET: &str = "GET / HTTP/1.1\r\nhost: shop.localhost\r\nx-pico-endpoint: shop\r\n";
const CONNECT: &str = "CONNECT db:1 HTTP/1.1\r\nhost: db:1\r\n";
const LOCAL: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
const SERVED: [u16; 2] = [200, 200];
const REFUSED: [u16; 2] = [403, 407];

/// Starts undeclared agents for the HTTP endpoint `shop` and the TCP endpoint `db`.
fn agents(on: &Runtime, upstream: SocketAddr, service: &Service, more: &[&str]) -> [Process; 2] {
    let target = service.target();
    let url = format!("--connect.url=http://{upstream}");
    [["http", "shop"], ["tcp", "db"]].map(|[protocol, endpoint]| {
        let mut agent =
            on.run_bare(&[&["agent", protocol, endpoint, &target, &url], more].concat());
        agent.wait_for("the agent to come online", |line| line.contains(" online ").then_some(()));
        agent
    })
}

/// Returns the statuses that a client at `from` receives for `shop` and `db`, once both are routed.
fn visit(proxy: SocketAddr, from: IpAddr, headers: &str) -> [u16; 2] {
    [GET, CONNECT].map(|head| {
        until_some("a route", || {
            let mut socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
            socket.set_read_timeout(Some(PATIENCE)).unwrap();
            socket.bind(&SocketAddr::new(from, 0).into()).unwrap();
            socket.connect(&proxy.into()).unwrap();
            socket.write_all(format!("{head}{headers}\r\n").as_bytes()).unwrap();
            let mut start = [0; "HTTP/1.1 200".len()];
            socket.read_exact(&mut start).unwrap();
            let status: u16 = String::from_utf8_lossy(&start[9..]).parse().unwrap();
            (status != 502).then_some(status)
        })
    })
}

fn trial_server_serves_undeclared_endpoints_only_to_its_own_machine(on: &Runtime) {
    let server = Server::start_bare(on, &[]);
    let service = Service::start("own");
    let _agents = agents(on, server.upstream, &service, &[]);
    assert_eq!(visit(server.proxy, LOCAL, ""), SERVED);
    for header in ["x-forwarded-for: 127.0.0.1", "forwarded: for=192.0.2.7", "x-real-ip: 192.0.2.7"]
    {
        assert_eq!(visit(server.proxy, LOCAL, &format!("{header}\r\n")), REFUSED, "{header}");
    }
    if configure_network(&["address add 192.0.2.7 dev lo"]) {
        assert_eq!(visit(server.proxy, [192, 0, 2, 7].into(), ""), REFUSED);
    }
}

fn bare_server_accepts_agents_of_other_machines_only_at_an_explicit_address(on: &Runtime) {
    // Connections to the first address come from the second, as if from another machine.
    if !configure_network(&[
        "address add 192.0.2.1 dev lo",
        "address add 192.0.2.7 dev lo",
        "route replace local 192.0.2.1 dev lo src 192.0.2.7 table local",
    ]) {
        return;
    }
    let folder = Folder::new();
    let service = Service::start("own");
    let remote = SocketAddr::from(([192, 0, 2, 1], 8002));
    let start = |flags: &[&str]| {
        let mut server = on.run_bare(&[&["server", "--workers=1"], flags].concat());
        server.wait_for("the server", |line| line.contains("\"ready\"").then_some(()));
        server
    };

    let mut server = start(&[]);
    let _local = agents(on, ([192, 0, 2, 7], 8002).into(), &service, &[]);
    // The server ignores a token, so waiting for another token would not help.
    let token = format!("--connect.token-file={}", folder.write("token", TOKEN));
    let url = format!("--connect.url=http://{remote}");
    let mut agent = on.run_bare(&["agent", "http", "shop", &service.target(), &url, &token]);
    let names_keys = |line: &str| line.contains("upstream.bind-addr").then_some(());
    agent.wait_for("the refusal", names_keys);
    assert!(!agent.wait().status.success());
    server.wait_for("the refusal", names_keys);
    server.kill();

    let _server = start(&["--upstream.bind-addr=:8002"]);
    agents(on, remote, &service, &[]);
}

fn any_setting_that_could_protect_or_publish_a_site_ends_the_trial(on: &Runtime) {
    let folder = Folder::new();
    let service = Service::start("own");
    let keys = folder.write("keys", KEY);
    let rules = folder.write("rules", "[]");
    let token = format!("--connect.token={}", crate::tokens::own("pico-upstream", &["*"], 600));
    let seed = Server::start_bare(on, &[]);
    for (flag, expected) in [
        (format!("--upstream.auth.keys-file={keys}"), REFUSED),
        (format!("--admin.auth.keys-file={keys}"), REFUSED),
        (format!("--proxy.auth.keys-file={keys}"), [401, 407]),
        (format!("--proxy.endpoints-file={rules}"), REFUSED),
        (format!("--state-dir={keys}.state"), REFUSED),
        ("--proxy.public-url=http://*.localhost".into(), REFUSED),
        ("--proxy.trusted-proxies=192.0.2.1".into(), REFUSED),
        ("--security-level=3".into(), REFUSED),
        (seed.join_flag(), REFUSED),
    ] {
        let server = Server::start_bare(on, &[&flag, "--workers=1"]);
        let _agents = agents(on, server.upstream, &service, &[&token]);
        assert_eq!(visit(server.proxy, LOCAL, ""), expected, "{flag}");
    }
    assert_eq!(service.requests(), 0);
}

fn lower_security_levels_cause_a_warning_and_open_nothing(on: &Runtime) {
    let folder = Folder::new();
    let service = Service::start("own");
    for level in [1, 2] {
        let state = folder.0.join(format!("state-{level}"));
        let text = format!("security-level: {level}\nstate-dir: {}", state.display());
        let mut server = Server::start_bare(on, &["--config", &folder.write("pico.yaml", &text)]);
        server
            .process
            .wait_for("the warning", |line| line.contains("security-level").then_some(()));
        let _agents = agents(on, server.upstream, &service, &[]);
        assert_eq!(visit(server.proxy, LOCAL, ""), REFUSED, "{level}");
    }
}

fn local_cluster_has_the_grant_with_any_settings(on: &Runtime) {
    let folder = Folder::new();
    let service = Service::start("own");
    let config = folder.write("nodes.yaml", "proxy.public-url: http://*.localhost");
    let local = Local::start_as(on.command(), &["--nodes=2", "--server-config", &config]);
    let _agents = agents(on, local.upstream, &service, &[]);
    // The load balancer takes turns, so both nodes are the entry.
    for _ in 0..2 {
        assert_eq!(visit(local.proxy, LOCAL, ""), SERVED);
    }
    assert_eq!(visit(local.proxy, LOCAL, "x-forwarded-for: 192.0.2.7\r\n"), REFUSED);
}

fn balancer_of_a_local_cluster_does_not_extend_the_grant_to_other_machines(on: &Runtime) {
    if !configure_network(&["address add 192.0.2.1 dev lo", "address add 192.0.2.7 dev lo"]) {
        return;
    }
    let mut command = on.command();
    command.args(["cluster", "--nodes=1", "--proxy.bind-addr=0.0.0.0:8001"]);
    command.arg("--upstream.bind-addr=127.0.0.1:8002");
    let mut cluster = Process::start_with_input("cluster", &mut command);
    cluster.wait_for("the list of commands", |line| line.contains("quit").then_some(()));
    let service = Service::start("own");
    let _agents = agents(on, (LOCAL, 8002).into(), &service, &[]);
    assert_eq!(visit((LOCAL, 8001).into(), LOCAL, ""), SERVED);
    assert_eq!(visit(([192, 0, 2, 1], 8001).into(), [192, 0, 2, 7].into(), ""), REFUSED);
}

fn log_and_status_name_a_closed_endpoint(on: &Runtime) {
    let mut server = Server::start(on, &[]);
    let service = Service::start("own");
    let token = format!("--connect.token={TOKEN}");
    let _agents = agents(on, server.upstream, &service, &[&token]);
    let names_it = |line: &str| line.contains("shop") && line.contains("public");
    let is_logged = |line: &str| line.contains("endpoint closed") && names_it(line);
    server.process.wait_for("the closed endpoint", |line| is_logged(line).then_some(()));
    let url = format!("--url=http://{}", server.admin);
    until_slowly("the problem", || {
        on.run(&["status", &url]).wait().stdout.iter().any(|line| names_it(line))
    });
    assert_eq!(visit(server.proxy, LOCAL, ""), REFUSED);
}
