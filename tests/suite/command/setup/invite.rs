//! `pico invite`, and what a user and an operator can then do without flags.

use super::{Machine, Run, setting};
use pico_support::e2e::{
    Client, Process, Runtime, Server, Service, configure_network, reserved_address, until,
    until_some,
};
use std::io::{self, Write as _};
use std::net::{Shutdown, SocketAddr, TcpStream};

pico_support::once!(
    an_invited_user_exposes_a_service_under_a_stable_name,
    invite_token_allows_only_the_users_endpoints_until_revoked,
    running_agent_follows_only_a_login_of_the_same_user,
    running_forwarder_follows_only_a_login_of_the_same_user,
    pasted_invite_works_as_a_token_until_it_is_revoked,
    tcp_and_forward_commands_use_the_login_profile,
    plain_names_keep_self_service_and_status_shows_who_may_connect,
    refused_invite_creates_no_tenant,
    error_of_the_node_does_not_lead_to_a_signed_token,
    only_the_operator_and_admins_see_the_status,
    deleted_user_loses_admin_access_until_invited_again,
    admin_access_ends_with_the_credential_of_its_invite,
    found_configuration_selects_an_admin_port_only_on_this_machine,
    invite_contains_the_configured_url_and_ca_but_no_private_key,
);

/// Waits until an agent is online, and returns its endpoint.
fn online(agent: &mut Process) -> String {
    agent.wait_for("the endpoint to come online", |line| {
        Some(line.split_once(" online ")?.0.rsplit(' ').next()?.to_owned())
    })
}

/// Returns the status of a request to an endpoint whose agent is online.
fn status(server: &Server, endpoint: &str, headers: &str) -> u16 {
    until_some("a route", || {
        let mut client = server.client();
        client.head("GET", "/", endpoint, headers);
        let response = client.response("GET");
        (response.code() != "no_upstream").then_some(response.status)
    })
}

fn an_invited_user_exposes_a_service_under_a_stable_name(on: &'static Runtime) {
    let [host, laptop] = ["stable-host", "stable-laptop"].map(|name| Machine::new(on, name));
    let (server, service) = (host.serve("localhost", ""), Service::start("shop"));
    let port = service.address.port();
    let mut names = Vec::new();
    for _ in 0..2 {
        laptop.log_in(&host, "alice");
        let mut agent = laptop.start(&format!("http {port} --public"));
        let name = online(&mut agent);
        let url = format!("https://{name}.localhost:{}", server.proxy.port());
        agent.wait_for("the profile", |line| line.contains("alice@localhost").then_some(()));
        agent.wait_for("the public URL", |line| line.contains(&url).then_some(()));
        until("a response", || status(&server, &name, "") == 200);
        names.push(name);
    }
    assert!(names[0] == names[1] && names[0].starts_with("alice-"), "{names:?}");

    let mut agent = laptop.start(&format!("http {port} --name shop --basic-auth ann:$2y$a:b"));
    assert_eq!(online(&mut agent), "alice-shop");
    for (credentials, expected) in [("", 401), ("ann:wrong", 401), ("ann:$2y$a:b", 200)] {
        let encoded = data_encoding::BASE64.encode(credentials.as_bytes());
        let header = format!("authorization: Basic {encoded}\r\n");
        assert_eq!(status(&server, "alice-shop", &header), expected, "{credentials}");
    }
    let mut prompted = laptop.command(&format!("http {port} --name wiki --basic-auth bob"));
    let mut prompted = Process::start_with_input("pico", &mut prompted);
    prompted.tell("open sesame");
    assert_eq!(online(&mut prompted), "alice-wiki");
    for (credentials, expected) in [("bob:", 401), ("bob:open sesame", 200)] {
        let encoded = data_encoding::BASE64.encode(credentials.as_bytes());
        let header = format!("authorization: Basic {encoded}\r\n");
        assert_eq!(status(&server, "alice-wiki", &header), expected, "{credentials}");
    }
    for wrong in ["hunter2", ":hunter2", "hunter2:", ""] {
        let error = laptop.run(&format!("http {port} --basic-auth={wrong}")).refused("USER");
        assert!(!error.contains("hunter2"), "{error}");
    }
    let mut start = laptop.command("agent start --config agent.yaml");
    Run::of(start.env("PICO_BASIC_AUTH", "ann:b"), "").refused("access.users-file");
}

fn invite_token_allows_only_the_users_endpoints_until_revoked(on: &'static Runtime) {
    let [host, laptop] = ["names-host", "names-laptop"].map(|name| Machine::new(on, name));
    let _server = host.serve("localhost", "");
    for name in ["alice-b", "alice.b", "a*", "é"] {
        host.run(&format!("invite {name}")).refused("NAME");
    }
    host.run("invite Carol").refused("as in carol");
    host.run("revoke alice").refused("pico revoke subject alice");
    laptop.log_in(&host, "alice --endpoint docs");
    let refused = |name: &str, code: &str| {
        let run = laptop.run(&format!("agent http {name} 1"));
        assert!(run.code == Some(1) && run.out.contains(code), "{name}: {run:?}");
    };
    for name in ["aliceb", "aliceb-7f3k", "bob-alice-x", "docs-x"] {
        refused(name, "forbidden");
    }
    for name in ["alice", "docs"] {
        online(&mut laptop.start(&format!("agent http {name} 1")));
    }
    host.run("revoke subject alice").ok();
    refused("alice", "unauthenticated");
    refused("alice", "restart the agent");
    laptop.log_in(&host, "alice --endpoint docs");
    online(&mut laptop.start("http 1"));
}

fn running_agent_follows_only_a_login_of_the_same_user(on: &'static Runtime) {
    let [host, laptop] = ["renewal-host", "renewal-laptop"].map(|name| Machine::new(on, name));
    let mut server = host.serve("localhost", "");
    let log_in = |arguments: &str| {
        let invite = host.run(&format!("invite {arguments}")).ok();
        Run::of(&mut laptop.command("login --profile home"), &invite).ok();
    };
    log_in("alice");
    let mut agent = laptop.start("agent http alice 1");
    online(&mut agent);
    // This token covers the endpoint too, but is another user's.
    log_in("bob --endpoint alice");
    agent.wait_for("the warning", |line| line.contains("previous login").then_some(()));
    host.run("revoke subject alice").ok();
    server.process.wait_for("the refusal", |line| line.contains("unauthenticated").then_some(()));
    log_in("alice");
    let is_registration = |line: &str| line.contains("upstream registered");
    let line = server
        .process
        .wait_for_next("the new token", |line| is_registration(line).then(|| line.to_owned()));
    assert!(!line.contains("bob"), "{line}");
}

fn running_forwarder_follows_only_a_login_of_the_same_user(on: &'static Runtime) {
    let [host, desktop, laptop] =
        ["forward-host", "forward-desktop", "forward-laptop"].map(|name| Machine::new(on, name));
    let _server = host.serve("localhost", "proxy.auth.keys-file: tokens.keys");
    let service = Service::start("over-tcp");
    desktop.log_in(&host, "bob --endpoint db");
    let mut agent = desktop.start(&format!("agent tcp db {}", service.address));
    online(&mut agent);
    let log_in = |user: &str| {
        let invite = host.run(&format!("invite {user} --endpoint db")).ok();
        Run::of(&mut laptop.command("login --profile home"), &invite).ok();
    };
    log_in("alice");
    let port = reserved_address();
    let mut forwarder = laptop.start(&format!("forward db {port}"));
    let is_served = || fetch(port).is_ok_and(|response| response.contains("over-tcp"));
    until("a response", is_served);
    // This token covers the endpoint too, but is another user's.
    log_in("bob");
    forwarder.wait_for("the warning", |line| line.contains("previous login").then_some(()));
    host.run("revoke subject alice --yes").ok();
    until("the refusal", || !is_served());
    log_in("alice");
    until("a response with the new token", is_served);
}

/// Sends an HTTP request to a forwarded port, and returns everything that comes back.
fn fetch(port: SocketAddr) -> io::Result<String> {
    let mut stream = TcpStream::connect(port)?;
    stream.write_all(b"GET / HTTP/1.1\r\nhost: a\r\n\r\n")?;
    stream.shutdown(Shutdown::Write)?;
    io::read_to_string(stream)
}

fn pasted_invite_works_as_a_token_until_it_is_revoked(on: &'static Runtime) {
    let [host, laptop] = ["pasted-host", "pasted-laptop"].map(|name| Machine::new(on, name));
    let server = host.serve("localhost", "proxy.auth.keys-file: tokens.keys");
    let url = format!("http://{}", server.upstream);
    let [invite, user] = ["ops --admin", "ops"]
        .map(|it| host.run(&format!("invite {it} --url {url}")).ok().trim().to_owned());
    let (start, end) = invite.split_at(70);
    let message = format!("For pico1server2026, run:\n> `pico login {start}\n> {end}`. Thanks!\n");
    std::fs::write(laptop.path("message"), &message).unwrap();
    let ask = |port, method: &str, target: &str, invite: &str| {
        let mut client = Client::connect(port);
        client.head(method, target, "ops", &format!("authorization: Bearer {invite}\r\n"));
        client.response(method).status
    };

    // The invite also supplies the URL, instead of the profile of another server.
    laptop.run("login --url http://127.0.0.1:1").ok();
    let service = Service::start("shop");
    let expose = format!("agent http ops {} --connect.token-file message", service.address);
    let mut agent = laptop.start(&expose);
    online(&mut agent);
    let shown =
        Run::of(laptop.command("config show forward --json").env("PICO_TOKEN", &message), "");
    assert_eq!(setting(&shown.ok(), "url")[0], url);
    assert!(laptop.run("token show message").ok().contains("ops-*"));
    until("a response", || ask(server.proxy, "GET", "/", &user) == 200);
    assert_eq!(ask(server.proxy, "GET", "/", &invite), 401, "a service gets no admin token");
    assert_eq!(ask(server.admin, "GET", "/status/nodes", &user), 401);
    assert_eq!(ask(server.admin, "GET", "/status/nodes", &invite), 200);

    assert_eq!(ask(server.admin, "POST", &format!("/revocations?token={user}"), &invite), 400);
    host.run(&format!("revoke subject {invite}")).refused("not shown");
    for part in [start, end] {
        host.run(&format!("revoke token {part}")).refused("incomplete");
    }
    let revoke = format!("revoke token --token-file message --url http://{}", server.admin);
    assert!(!Run::of(laptop.command(&revoke).arg(&message), "").ok().contains("pico1"));
    assert_eq!(ask(server.admin, "GET", "/status/nodes", &invite), 401);
    laptop.start(&expose).wait_for("a refusal", |it| it.contains("returned 401").then_some(()));
    Run::of(&mut host.command("revoke remove token -"), &message).ok();
    until("the admin token", || ask(server.admin, "GET", "/status/nodes", &invite) == 200);
}

fn tcp_and_forward_commands_use_the_login_profile(on: &'static Runtime) {
    let [host, laptop] = ["tcp-host", "tcp-laptop"].map(|name| Machine::new(on, name));
    let _server = host.serve("localhost", "proxy.auth.keys-file: tokens.keys");
    let service = Service::start("over-tcp");
    laptop.log_in(&host, "alice");
    let mut agent = laptop.start(&format!("tcp {}", service.address));
    let hint = agent
        .wait_for("a hint", |line| line.contains("pico forward alice-").then(|| line.to_owned()));
    assert!(!hint.contains("--url"), "the command would not send the profile's token: {hint}");
    let mut forward = laptop.command(&format!("forward {} --stdio", online(&mut agent)));
    let run = Run::of(&mut forward, "GET / HTTP/1.1\r\nhost: a\r\n\r\n");
    assert!(run.out.contains("over-tcp") && run.err.contains("alice@localhost"), "{run:?}");
    let run = laptop.run("forward box --stdio");
    assert!(run.err.contains("box: ") && run.err.contains("no_upstream"), "{run:?}");
}

fn only_the_operator_and_admins_see_the_status(on: &'static Runtime) {
    let [host, laptop] = ["status-host", "status-laptop"].map(|name| Machine::new(on, name));
    let server = host.serve("localhost", "cluster.node-id: first");
    let run = host.run("status");
    assert!(run.out.contains("first") && run.err.contains("pico.yaml"), "{run:?}");

    laptop.log_in(&host, "alice");
    assert!(laptop.run("status").ok().contains("alice-*"));
    let explicit = format!("status nodes --url http://{}", server.admin);
    assert!(laptop.run(&explicit).err.contains("unauthenticated"));

    laptop.log_in(&host, "ops --admin");
    let run = laptop.run("status nodes");
    assert!(run.out.contains("first") && run.err.contains("ops@localhost"), "{run:?}");
    // With a URL, neither a profile nor a file that was only found supplies a token.
    for machine in [&laptop, &host] {
        assert!(machine.run(&explicit).err.contains("unauthenticated"));
    }
    host.run("revoke subject ops --yes").ok();
    let run = laptop.run("status");
    assert!(run.code == Some(1) && run.err.contains("token of profile ops@localhost"), "{run:?}");
}

fn deleted_user_loses_admin_access_until_invited_again(on: &'static Runtime) {
    let [host, laptop] = ["deleted-host", "deleted-laptop"].map(|name| Machine::new(on, name));
    let _server = host.serve("localhost", "state-dir: state");
    laptop.log_in(&host, "ops --admin");
    laptop.run("backup first.backup").ok();
    host.run("tenant delete ops --yes").ok();
    let run = laptop.run("backup second.backup");
    assert!(run.code == Some(1) && run.err.contains("unauthenticated"), "{run:?}");
    laptop.log_in(&host, "ops --admin");
    laptop.run("backup second.backup").ok();
}

fn admin_access_ends_with_the_credential_of_its_invite(on: &'static Runtime) {
    let [host, laptop, desktop] =
        ["ends-host", "ends-laptop", "ends-desktop"].map(|name| Machine::new(on, name));
    let _server = host.serve("localhost", "state-dir: state");
    laptop.log_in(&host, "ops --admin");
    let list: serde_json::Value =
        serde_json::from_str(&host.run("credential list ops --json").ok()).unwrap();
    let id = list["credentials"][0]["id"].as_str().unwrap();
    desktop.log_in(&host, "ops --admin");
    laptop.run("status nodes").ok();
    host.run(&format!("credential delete ops {id}")).ok();
    assert_eq!(laptop.run("status nodes").code, Some(1));
    desktop.run("status nodes").ok();
}

fn found_configuration_selects_an_admin_port_only_on_this_machine(on: &'static Runtime) {
    if !configure_network(&["address add 10.0.0.1/32 dev lo"]) {
        return;
    }
    let host = Machine::new(on, "private-admin");
    std::fs::write(host.path("tokens.keys"), host.run("keygen").ok()).unwrap();
    let configure = |address: &str| {
        let admin =
            format!("admin: {{ bind-addr: {address}, auth: {{ keys-file: tokens.keys }} }}");
        let configuration = format!("{admin}\ncluster.node-id: first\nworkers: 1\n");
        std::fs::write(host.path("pico.yaml"), configuration).unwrap();
    };
    configure("10.0.0.1:8003");
    let mut server = host.start("server --config pico.yaml");
    server.wait_for("readiness", |line| line.contains(r#""ready""#).then_some(()));
    assert!(host.run("status nodes").ok().contains("first"));

    configure("10.0.0.2:8003");
    let run = host.run("status nodes");
    assert!(run.code == Some(1) && run.err.contains("127.0.0.1:8003"), "{run:?}");

    configure("10.0.0.1:8003, typo: 1");
    let run = host.run("status nodes");
    assert!(run.code == Some(1) && run.err.contains("correct pico.yaml"), "{run:?}");
}

fn invite_contains_the_configured_url_and_ca_but_no_private_key(on: &'static Runtime) {
    let [host, laptop] = ["follow-host", "follow-laptop"].map(|name| Machine::new(on, name));
    host.init("example.com").ok();
    let port = setting(&host.run("config show server --json --config pico.yaml").ok(), KEY);
    let url = format!("https://example.com:{}", port[0].rsplit(':').next().unwrap());
    let shown = |command: &str, key| {
        setting(&laptop.run(&format!("config show {command} --json")).ok(), key)[0].clone()
    };
    laptop.log_in(&host, "alice");
    assert_eq!([shown("agent", "connect.url"), shown("forward", "url")], [&*url; 2]);
    assert_eq!(shown("agent", "connect.tls.root-cas"), "");

    // An invite carries only the certificates of a file.
    host.run("cert server example.com").ok();
    let both = ["ca.key", "ca.pem"].map(|name| std::fs::read(host.path(name)).unwrap()).concat();
    std::fs::write(host.path("both.pem"), both).unwrap();
    laptop.log_in(&host, "alice --root-cas both.pem --url https://other.example.com");
    assert_eq!(shown("agent", "connect.url"), "https://other.example.com");
    let stored = std::fs::read_to_string(shown("agent", "connect.tls.root-cas")).unwrap();
    assert_eq!(stored, std::fs::read_to_string(host.path("ca.pem")).unwrap());

    std::fs::write(host.path("open.yaml"), "proxy.public-url: https://*.example.com").unwrap();
    host.run("invite alice --config open.yaml").refused("upstream.auth.keys-file");
}

const KEY: &str = "proxy.bind-addr";

fn plain_names_keep_self_service_and_status_shows_who_may_connect(on: &'static Runtime) {
    let [host, laptop] = ["plain-host", "plain-laptop"].map(|name| Machine::new(on, name));
    let server = host.serve("localhost", "state-dir: state\nproxy.tenant-api: true\n");
    let service = Service::start("git");
    laptop.log_in(&host, "alice --plain-names");
    let _agents =
        [("git", "--public"), ("wiki", "--basic-auth ann:sesame")].map(|(name, flags)| {
            let mut agent =
                laptop.start(&format!("http {} --name {name} {flags}", service.target()));
            assert_eq!(online(&mut agent), name);
            agent
        });
    let shows = |name: &str, access: &str| {
        let url = format!("https://{name}.localhost:{}", server.proxy.port());
        laptop.run("status").ok().lines().any(|it| it.contains(&url) && it.ends_with(access))
    };
    until("both endpoints", || shows("git", "anyone") && shows("wiki", "login or link"));
    laptop.run("rule set git --user ann:sesame").ok();
    assert!(status(&server, "git", "") == 401 && shows("git", "password"));
    assert!(laptop.run("status endpoints git").ok().contains("https://git.localhost"));

    let mut client = server.client();
    client.send(b"GET / HTTP/1.1\r\nhost: localhost\r\nsec-fetch-mode: navigate\r\n\r\n").unwrap();
    assert!(client.response("GET").text().contains(r#"href="/pico/v1/api/""#));

    drop(server);
    let run = host.run("invite alice --plain-names");
    assert!(run.code == Some(1) && run.out.is_empty(), "{run:?}");
}

fn refused_invite_creates_no_tenant(on: &'static Runtime) {
    let host = Machine::new(on, "second-holder-host");
    let _server = host.serve("localhost", "state-dir: state\n");
    for count in 1..=2 {
        host.run("invite alice --plain-names").ok();
        let list = host.json("credential list alice");
        assert_eq!(list["credentials"].as_array().map(Vec::len), Some(count));
    }
    let run = host.run("invite bob --plain-names");
    assert!(run.code == Some(1) && run.out.is_empty() && run.err.contains("alice"), "{run:?}");
    assert!(host.run("tenant show bob").err.contains("not_found"));
}

fn error_of_the_node_does_not_lead_to_a_signed_token(on: &'static Runtime) {
    let host = Machine::new(on, "failing-host");
    let _server = host.serve("localhost", "state-dir: state\n");
    // The node rejects requests that are signed with another key.
    std::fs::write(host.path("other.keys"), host.run("keygen").ok()).unwrap();
    let configuration = std::fs::read_to_string(host.path("pico.yaml")).unwrap();
    let configuration = configuration.replace("tokens.keys", "other.keys");
    std::fs::write(host.path("other.yaml"), configuration).unwrap();
    let run = host.run("invite bob --config other.yaml");
    assert!(run.code == Some(1) && run.out.is_empty(), "{run:?}");
}
