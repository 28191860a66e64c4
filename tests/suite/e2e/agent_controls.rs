//! Tests of the features for an agent's owner: request logs, access rules and pausing an endpoint.
#![cfg(unix)]

use crate::tokens::Folder;
use data_encoding::BASE64;
use pico_support::e2e::{Agent, Client, Pair, Process, Runtime, Server, Service, until};
use serde_json::Value;
use std::fs;

pico_support::once!(
    paused_endpoint_returns_503_and_keeps_its_tunnel,
    requests_denied_by_agent_rules_do_not_reach_the_service,
    agent_network_rules_use_the_client_address_reported_by_the_node,
    agent_reloads_a_changed_users_file,
    node_and_agent_can_both_require_basic_auth,
    access_log_file_omits_the_query_by_default,
    access_log_is_reopened_after_rotation,
    agent_error_includes_the_request_id_when_request_logging_is_off,
);

fn paused_endpoint_returns_503_and_keeps_its_tunnel(on: Pair) {
    let (server, service) = (Server::start(on.server, &[]), Service::start("one"));
    let mut agent = Agent::start(on.agent, &server, "shop", &service.target());
    let mut client = server.client();
    let mut ask = || {
        client.head("GET", "/", "shop", "");
        let answer = client.response("GET");
        (answer.status, answer.code())
    };
    assert_eq!(ask().0, 200);
    for _ in 0..2 {
        agent.process.signal("USR1");
        agent
            .process
            .wait_for_next("the agent to pause", |line| line.contains("Paused").then_some(()));
        // The agent's worker applies the pause shortly after it is printed.
        until("a rejected request", || ask().0 != 200);
        assert_eq!(ask(), (503, "paused".into()));
        let tunnels = Client::connect(server.admin).call("GET", "/status/tunnels", "-", "").text();
        assert!(tunnels.contains("\"paused\": true"), "{tunnels}");
        agent.process.signal("USR2");
        agent
            .process
            .wait_for_next("the agent to resume", |line| line.contains("Resumed").then_some(()));
        until("a successful request", || ask().0 == 200);
    }
    agent.process.terminate();
    let ended = agent.process.wait();
    assert!(ended.stdout.iter().all(|line| !line.contains("offline")), "{ended:?}");
}

/// Starts an agent for `service` with one listener for each pair of endpoint and access rule in
/// `all`.
fn agent(on: &Runtime, server: &Server, service: &Service, all: &[(&str, &str)]) -> Process {
    agent_in(&Folder::new(), on, server, service, all)
}

/// Starts an agent like `agent`, with its configuration and users file in `folder`.
fn agent_in(
    folder: &Folder,
    on: &Runtime,
    server: &Server,
    service: &Service,
    all: &[(&str, &str)],
) -> Process {
    let users = folder.write("users", "ann:open sesame\n");
    let listener = |(endpoint, access): &(&str, &str)| {
        let access = access.replace("USERS", &users);
        let addr = service.target();
        format!("  - {{endpoint: {endpoint}, addr: \"{addr}\", access: {{{access}}}}}\n")
    };
    let listeners: String = all.iter().map(listener).collect();
    let url = format!("connect: {{url: \"http://{}\"}}\n", server.upstream);
    let file = folder.write("agent.yaml", &format!("{url}workers: 2\nlisteners:\n{listeners}"));
    let mut agent = on.run(&["agent", "start", "--config", &file]);
    for (endpoint, _) in all {
        let online = format!("{endpoint} online");
        agent.wait_for("the agent to come online", |line| line.contains(&online).then_some(()));
    }
    agent
}

fn requests_denied_by_agent_rules_do_not_reach_the_service(on: Pair) {
    let (server, service) = (Server::start(on.server, &[]), Service::start("mirror"));
    let access = "methods: [get, post], paths: [/head, /a/*], users-file: \"USERS\"";
    let agent = agent(on.agent, &server, &service, &[("shop", access), ("open", "paths: [/*]")]);
    let mut client = server.client();
    let right = format!("authorization: Basic {}\r\n", BASE64.encode(b"ann:open sesame"));
    for (method, path, fields, status, code) in [
        ("GET", "/b", &*right, 404, "not_found"),
        ("GET", "/a/../b", &right, 404, "not_found"),
        ("PUT", "/head", &right, 405, "method_not_allowed"),
        ("GET", "/head", "", 401, "unauthenticated"),
        ("HEAD", "/head", "", 401, ""),
        ("GET", "/head", "authorization: Basic YTpi\r\n", 401, "unauthenticated"),
    ] {
        client.head(method, path, "shop", fields);
        let got = client.response(method);
        assert_eq!((got.status, &*got.code()), (status, code), "{method} {path} {fields}");
        let wanted = "Basic realm=\"shop\", charset=\"UTF-8\"";
        let (asked, allowed) = (got.head.get("www-authenticate"), got.head.get("allow"));
        assert_eq!(asked, (status == 401).then_some(wanted));
        assert_eq!(allowed, (status == 405).then_some("GET, HEAD, POST"));
    }
    client.head("POST", "/b", "shop", "content-length: 100000\r\n");
    assert_eq!(client.response("POST").status, 404, "the 404 must not wait for the body");
    assert_eq!(service.requests(), 0);
    let mut client = server.client();
    client.head("GET", "/head", "shop", &format!("{right}x-http-method: PUT\r\n"));
    let seen = client.response("GET").text().to_lowercase();
    assert!(!seen.contains("authorization") && !seen.contains("x-http-method"), "{seen}");
    agent.terminate();
    let said = agent.wait().stdout.join("\n");
    assert!(!said.contains("sesame"), "{said}");
}

fn agent_reloads_a_changed_users_file(on: Pair) {
    let (server, service, folder) =
        (Server::start(on.server, &[]), Service::start("one"), Folder::new());
    // The two listeners run on different workers.
    let both = [("shop", "users-file: \"USERS\""), ("desk", "users-file: \"USERS\"")];
    let mut agent = agent_in(&folder, on.agent, &server, &service, &both);
    let mut client = server.client();
    let mut asked = |who: &[u8]| {
        both.map(|(endpoint, _)| {
            let shown = format!("authorization: Basic {}\r\n", BASE64.encode(who));
            client.head("GET", "/", endpoint, &shown);
            client.response("GET").status
        })
    };
    assert_eq!(asked(b"ann:open sesame"), [200, 200]);
    folder.write("users", "no password\n");
    agent.wait_for("the reload error", |line| line.contains("cannot be used").then_some(()));
    assert_eq!(asked(b"ann:open sesame"), [200, 200], "the old users must remain valid");
    folder.write("users", "eve:plugh\n");
    until("the new user to be accepted", || asked(b"eve:plugh") == [200, 200]);
    assert_eq!(asked(b"ann:open sesame"), [401, 401]);
}

fn node_and_agent_can_both_require_basic_auth(on: Pair) {
    let folder = Folder::new();
    folder.write("operator", "eve:plugh\n");
    let rules = "- endpoint: shop\n  access: basic\n  users-file: operator\n";
    let rules = folder.write("endpoints.yaml", rules);
    let server = Server::start(on.server, &["--proxy.endpoints-file", &rules]);
    let service = Service::start("one");
    let _agent = agent(on.agent, &server, &service, &[("shop", "users-file: \"USERS\"")]);
    let [operators, owners] =
        ["eve:plugh", "ann:open sesame"].map(|who| BASE64.encode(who.as_bytes()));
    let mut client = server.client();
    for (to_node, status) in [("x-pico-authorization", 200), ("x-other", 401)] {
        let fields = format!("{to_node}: Basic {operators}\r\nauthorization: Basic {owners}\r\n");
        client.head("GET", "/", "shop", &fields);
        assert_eq!(client.response("GET").status, status, "{to_node}");
    }
}

fn agent_network_rules_use_the_client_address_reported_by_the_node(on: Pair) {
    let server = Server::start(on.server, &["--proxy.trusted-proxies", "127.0.0.1,10.0.0.0/8"]);
    let service = Service::start("one");
    let both = [("near", "networks: [127.0.0.1]"), ("far", "networks: [192.0.2.0/24]")];
    let _agent = agent(on.agent, &server, &service, &both);
    let mut client = server.client();
    let mut ask = |endpoint: &str, way: &str| {
        // The agent trusts `x-pico-client` only from a node, so this forged value has no effect.
        let fields = format!("{way}x-pico-client: 192.0.2.1\r\n");
        client.head("GET", "/", endpoint, &fields);
        client.response("GET").status
    };
    for (way, statuses) in [
        ("", [200, 403]),
        ("x-forwarded-for: 192.0.2.7\r\n", [403, 200]),
        ("x-forwarded-for: 1.1.1.1, 192.0.2.7, 10.0.0.1\r\n", [403, 200]),
        ("x-forwarded-for: 192.0.2.7, 1.1.1.1\r\n", [403, 403]),
        ("x-forwarded-for: unknown\r\n", [403, 403]),
    ] {
        assert_eq!(["near", "far"].map(|endpoint| ask(endpoint, way)), statuses, "{way}");
    }
}

fn access_log_file_omits_the_query_by_default(on: &Runtime) {
    let (server, service, folder) = (Server::start(on, &[]), Service::start("one"), Folder::new());
    let line = |more: &[&str]| {
        let (target, url) = (service.target(), format!("http://{}", server.upstream));
        let file = folder.write("requests.log", "");
        let args = ["agent", "http", "shop", &target, "--connect.url", &url, "--quiet"];
        let to_file = ["--access-log.file", &file, "--log.level", "warn,tunnel=info"];
        let mut agent = on.run(&[&args[..], &to_file, more].concat());
        agent.wait_for("the agent to come online", |line| line.contains("online").then_some(()));
        assert_eq!(server.client().call("GET", "/?secret=1", "shop", "").text(), "one");
        agent.terminate();
        assert!(agent.wait().status.success());
        fs::read_to_string(file).expect("the file exists")
    };
    let text = line(&[]);
    assert!(text.contains("   shop  GET    /  200  ") && text.lines().count() == 1, "{text}");
    assert!(text.ends_with("  client 127.0.0.1\n"), "{text}");
    assert!(line(&["--access-log.query", "true"]).contains("  /?secret=1  "));
    let json: Value = serde_json::from_str(&line(&["--access-log.format", "json"])).expect("JSON");
    assert_eq!((&json["path"], &json["status"]), (&"/".into(), &200.into()));
    assert_eq!(json["client"], "127.0.0.1");
}

fn agent_error_includes_the_request_id_when_request_logging_is_off(on: &Runtime) {
    let (server, folder) = (Server::start(on, &[]), Folder::new());
    let url = format!("connect: {{url: \"http://{}\"}}\n", server.upstream);
    let listeners = "listeners: [{endpoint: shop, addr: 1, access: {methods: [POST]}}]\n";
    let file =
        folder.write("agent.yaml", &(url + listeners + "log: {level: \"warn,tunnel=info\"}"));
    let mut agent = on.run(&["agent", "start", "--config", &file, "--quiet"]);
    agent.wait_for("the agent to come online", |line| line.contains("online").then_some(()));
    let mut client = server.client();
    client.head("GET", "/", "shop", "X-Request-Id: mine\r\n");
    let refusal: Value = serde_json::from_str(&client.response("GET").text()).expect("JSON");
    assert_eq!(refusal["request_id"], "mine", "{refusal}");
}

fn access_log_is_reopened_after_rotation(on: &Runtime) {
    let (server, service, folder) = (Server::start(on, &[]), Service::start("one"), Folder::new());
    let (target, url) = (service.target(), format!("http://{}", server.upstream));
    let file = folder.write("requests.log", "");
    let to = ["--connect.url", &url, "--access-log.file", &file];
    let mut agent = on.run(&[&["agent", "http", "shop", &target], &to[..]].concat());
    agent.wait_for("the agent to come online", |line| line.contains(" online ").then_some(()));
    let read = |name: &str| fs::read_to_string(name).unwrap_or_default();
    let old = format!("{file}.1");
    assert_eq!(server.client().call("GET", "/a", "shop", "").status, 404);
    until("line in the log", || !read(&file).is_empty());
    fs::rename(&file, &old).expect("the file exists");
    assert_eq!(server.client().call("GET", "/b", "shop", "").status, 404);
    until("line in the log", || !read(&file).is_empty());
    assert!(read(&old).contains(" /a ") && read(&file).contains(" /b "));
}
