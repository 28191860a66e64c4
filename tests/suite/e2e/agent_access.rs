//! Who can reach an agent, and what the agent reports about that (`spec/precedence.md`).

use crate::cluster::node;
use crate::tokens::Folder;
use pico_support::e2e::{Process, Runtime, Server, Service, until};
use serde_json::{Value, json};

pico_support::once!(
    a_password_displaces_an_open_agent_on_another_node,
    a_new_link_or_password_displaces_the_older_agent_of_the_machine,
    the_agent_reports_the_restrictions_of_the_server,
    a_guard_that_cannot_apply_is_a_usage_error,
);

fn agent(on: &Runtime, server: &Server, arguments: &[&str]) -> Process {
    let url = format!("--connect.url=http://{}", server.upstream);
    on.run(&[arguments, &[&url, "--connect.tunnels=1", "--json"]].concat())
}

/// Waits for the next `access` event whose `field` has this value.
fn expect(agent: &mut Process, field: &str, value: &Value) {
    agent.wait_for_next(field, |line| {
        let event: Value = serde_json::from_str(line).ok()?;
        (event["event"] == "access" && event[field] == *value).then_some(())
    });
}

fn a_password_displaces_an_open_agent_on_another_node(on: &'static Runtime) {
    let (near, service) = (node(on, "n1", &[]), Service::start("one"));
    let far = node(on, "n2", &[&near]);
    let target = service.target();
    let mut open = agent(on, &near, &["http", &target, "--name=shop"]);
    expect(&mut open, "shared", &json!(false));
    let mut guarded = agent(on, &far, &["http", &target, "--name=shop", "--basic-auth=a:b"]);
    expect(&mut guarded, "shared", &json!(true));
    expect(&mut open, "standby", &json!(true));
    let status = |server: &Server| server.client().call("GET", "/", "shop", "").status;
    until("the password to apply", || (0..10).all(|_| [&near, &far].map(status) == [401; 2]));
    let mut fallback = agent(on, &near, &["http", &target, "--name=shop"]);
    expect(&mut fallback, "standby", &json!(true));
    guarded.terminate();
    expect(&mut fallback, "shared", &json!(false));
    until("only the fallback to serve", || status(&far) == 200);
}

fn a_new_link_or_password_displaces_the_older_agent_of_the_machine(on: &'static Runtime) {
    let near = node(on, "n1", &[]);
    let far = node(on, "n2", &[&near]);
    let service = Service::start("one");
    let start = |server: &Server, flag: &str| {
        let mut agent = agent(on, server, &["http", &service.target(), "--name=shop", flag]);
        expect(&mut agent, "standby", &json!(false));
        agent
    };
    let expect_displacement = |mut agent: Process| {
        agent.wait_for("the displacement", |line| line.contains("superseded").then_some(()));
    };
    let first = start(&near, "--private");
    let second = start(&near, "--private");
    expect_displacement(first);
    let third = start(&far, "--basic-auth=a:old");
    expect_displacement(second);
    let mut replica =
        agent(on, &far, &["http", &service.target(), "--name=shop", "--basic-auth=a:old"]);
    expect(&mut replica, "shared", &json!(true));
    let _last = start(&near, "--basic-auth=a:new");
    expect_displacement(third);
    expect_displacement(replica);
}

fn the_agent_reports_the_restrictions_of_the_server(on: &Runtime) {
    let folder = Folder::new();
    let rules = "- {endpoint: c, access: login, allow: ann@example.com}\n\
                 - {endpoint: a, networks: 192.0.2.0/24, methods: GET}\n\
                 - {endpoint: b, networks: 0.0.0.0/0, passthrough: true, access: public}";
    let server = Server::start(on, &["--proxy.endpoints-file", &folder.write("rules", rules)]);
    let service = Service::start("one");
    for (protocol, name, restrictions) in [
        ("http", "a", json!(["networks", "requests"])),
        ("tcp", "a", json!(["blocked"])),
        ("http", "b", json!(["blocked"])),
        ("tcp", "b", json!([])),
        ("http", "c", json!(["login"])),
    ] {
        let mut agent = agent(on, &server, &[protocol, &service.target(), "--name", name]);
        expect(&mut agent, "restrictions", &restrictions);
    }
}

fn a_guard_that_cannot_apply_is_a_usage_error(on: &Runtime) {
    let url = format!("--connect.url=http://{}", pico_support::e2e::dead_address());
    for (command, variable, value) in [
        ("tcp 1", "PICO_BASIC_AUTH", "a:b"),
        ("agent tcp a 1", "PICO_BASIC_AUTH", "a:b"),
        ("tcp 1", "PICO_SERVICE_ACCESS_PATHS", "/a"),
        ("tcp 1", "PICO_SERVICE_ACCESS_ALLOW", "user:1"),
        ("http 1", "PICO_SERVICE_ACCESS_ALLOW", ""),
    ] {
        let output = on.command().args(command.split(' ')).arg(&url).env(variable, value).output();
        assert_eq!(output.expect("pico runs").status.code(), Some(2), "{command} {variable}");
    }
}
