//! Tests of the process lifecycle: startup, startup errors, load sharing between agents, and
//! crashes.

use pico_support::e2e::{
    Agent, Client, Ended, Pair, Runtime, Server, Service, dead_address, until,
};
use pico_support::table;
use std::collections::BTreeMap;
use std::net::TcpListener;
use std::path::PathBuf;

pico_support::on_each_pair!(
    two_agents_of_one_endpoint_share_its_requests,
    killing_an_agent_fails_requests_in_flight_and_reroutes_new_requests,
    agent_reconnects_after_a_server_restart,
    unreachable_service_returns_502_and_the_agent_keeps_running,
    truncated_response_does_not_look_complete,
    request_aborted_after_the_grace_period_is_logged,
);

pico_support::once!(
    port_in_use_prints_one_line_and_exits_with_2,
    unknown_config_key_is_rejected_with_a_suggestion,
    an_unknown_flag_or_command_is_a_usage_error,
    help_lists_the_flag_of_every_limit_in_the_spec,
    help_and_version_are_not_errors,
);

fn two_agents_of_one_endpoint_share_its_requests(on: Pair) {
    let (one, two) = (Service::start("one"), Service::start("two"));
    let server = Server::start(on.server, &[]);
    let _agents = [&one, &two].map(|to| Agent::start(on.agent, &server, "shared", &to.target()));
    let mut counts = BTreeMap::<String, usize>::new();
    let mut client = server.client();
    // The node avoids the first agent's tunnel until that tunnel has answered a ping.
    for name in ["two", "one"] {
        until(name, || client.call("GET", "/", "shared", "").text() == name);
    }
    for _ in 0..200 {
        let got = client.call("GET", "/", "shared", "");
        assert_eq!(got.status, 200);
        *counts.entry(got.text()).or_default() += 1;
    }
    assert_eq!(counts.values().sum::<usize>(), 200);
    // With a fair choice, fewer than 50 of 200 has a probability of about 10^-13.
    assert!(counts.len() == 2 && counts.values().all(|count| *count >= 50), "{counts:?}");
}

fn killing_an_agent_fails_requests_in_flight_and_reroutes_new_requests(on: Pair) {
    let (dies, stays) = (Service::start("dies"), Service::start("stays"));
    let server = Server::start(on.server, &[]);
    let mut agent = Agent::start(on.agent, &server, "pair", &dies.target());
    // Only one agent is running so far, so all these calls go to it.
    let mut calls: Vec<Client> = (0..10)
        .map(|at| {
            let mut client = server.client();
            client.head("POST", &format!("/hang/{at}"), "pair", "content-length: 0\r\n");
            client
        })
        .collect();
    for _ in &calls {
        dies.arrival();
    }
    let _other = Agent::start(on.agent, &server, "pair", &stays.target());
    agent.process.kill();
    for call in &mut calls {
        // Expect a 502: a call that ended only by timing out would get a 504.
        let got = call.response("POST");
        assert_eq!((got.status, got.code()), (502, "upstream_lost".to_owned()));
    }
    for _ in 0..20 {
        assert_eq!(server.client().call("GET", "/", "pair", "").text(), "stays");
    }
    assert_eq!(stays.requests(), 20, "no failed call may be retried");
}

fn agent_reconnects_after_a_server_restart(on: Pair) {
    let service = Service::start("patient");
    // These ports stay reserved, so no other test can take them while the server is down.
    let (proxy, upstream) = (dead_address(), dead_address());
    let binds = [proxy.to_string(), upstream.to_string()];
    let start = || {
        let args = ["server", "--admin.bind-addr", "127.0.0.1:0", "--proxy.bind-addr", &binds[0]];
        let rest = ["--upstream.bind-addr", &binds[1], "--gossip.bind-addr", "127.0.0.1:0"];
        let mut server = on.server.run(&[&args[..], &rest].concat());
        server.wait_for("readiness", |line| line.contains("ready").then_some(()));
        server
    };
    let server = start();
    let mut agent = Agent::towards(on.agent, upstream, "patient", &service.target());
    drop(server);
    let _again = start();
    agent.wait_until_online();
    assert_eq!(Client::connect(proxy).call("GET", "/", "patient", "").text(), "patient");
    agent.process.terminate();
    let ended = agent.process.wait();
    let told = |lines: &[String]| lines.iter().any(|line| line.contains("offline"));
    assert!(told(&ended.stdout), "{ended:?}");
    assert!(!told(&ended.stderr), "stderr must not repeat the status: {ended:?}");
}

fn request_aborted_after_the_grace_period_is_logged(on: Pair) {
    let service = Service::start("slow");
    let server = Server::start(on.server, &["--drain-delay", "0s", "--grace-period", "1s"]);
    let _agent = Agent::start(on.agent, &server, "slow", &service.target());
    let mut client = server.client();
    client.head("POST", "/hang/1", "slow", "content-length: 0\r\n");
    service.arrival();
    server.process.terminate();
    let ended = server.process.wait();
    let line = |words: [&str; 2]| {
        ended.stderr.iter().filter(|line| words.iter().all(|word| line.contains(word))).count()
    };
    assert_eq!(line(["\"message\":\"request\"", "\"path\":\"/hang/1\""]), 1, "{ended:?}");
    assert_eq!(line(["\"message\":\"drained\"", "\"cut\":1"]), 1, "{ended:?}");
}

fn unreachable_service_returns_502_and_the_agent_keeps_running(on: Pair) {
    let server = Server::start(on.server, &[]);
    let agent = Agent::start(on.agent, &server, "dead", &dead_address().to_string());
    for _ in 0..3 {
        let got = server.client().call("GET", "/", "dead", "");
        assert_eq!((got.status, got.code()), (502, "service_unreachable".to_owned()));
    }
    agent.process.terminate();
    assert_eq!(agent.process.wait().status.code(), Some(0), "the agent must run until SIGTERM");
}

fn truncated_response_does_not_look_complete(on: Pair) {
    let service = Service::start("cut");
    let server = Server::start(on.server, &[]);
    let mut agent = Agent::start(on.agent, &server, "cut", &service.target());
    let mut client = server.client();
    client.head("GET", "/events", "cut", "");
    let head = client.response_head();
    let mut body = client.body(&head, "GET");
    let mut first = [0; 11];
    std::io::Read::read_exact(&mut body, &mut first).expect("the first event");
    agent.process.kill();
    let rest = std::io::copy(&mut body, &mut std::io::sink());
    assert!(rest.is_err(), "the truncation must be detectable: {rest:?}");
}

fn port_in_use_prints_one_line_and_exits_with_2(on: &'static Runtime) {
    let holder = TcpListener::bind("127.0.0.1:0").expect("a loopback port can be bound");
    let taken = holder.local_addr().expect("the socket is bound").to_string();
    let ports = ["proxy", "upstream", "admin", "gossip"];
    for port in ports {
        let mut args = vec!["server".to_owned()];
        for other in ports {
            let address = if other == port { &taken } else { "127.0.0.1:0" };
            args.extend([format!("--{other}.bind-addr"), address.to_owned()]);
        }
        let ended = on.run(&args.iter().map(String::as_str).collect::<Vec<_>>()).wait();
        assert_eq!(ended.status.code(), Some(2), "{ended:?}");
        assert_eq!(complaint(&ended).len(), 1, "{ended:?}");
        assert!(complaint(&ended)[0].contains(&taken), "{ended:?}");
    }
}

fn unknown_config_key_is_rejected_with_a_suggestion(on: &'static Runtime) {
    let path =
        PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join(format!("unknown-key-{}.yaml", on.name));
    std::fs::write(&path, "proxy:\n  bind-adr: 127.0.0.1:0\n").expect("a file can be written");
    let path = path.to_string_lossy();
    let ended = on.run(&["server", "--config", &path]).wait();
    assert_eq!(ended.status.code(), Some(2), "{ended:?}");
    let said = complaint(&ended).join("\n");
    assert!(said.contains("bind-adr") && said.contains("bind-addr"), "{said}");
    assert!(said.contains('2'), "the line number is missing: {said}");
}

fn an_unknown_flag_or_command_is_a_usage_error(on: &'static Runtime) {
    for args in [&["server", "--proxy.bind-adr", "127.0.0.1:0"][..], &["serve"], &["agent", "http"]]
    {
        let ended = on.run(args).wait();
        assert_eq!(ended.status.code(), Some(2), "{ended:?}");
        assert!(!complaint(&ended).is_empty(), "{ended:?}");
    }
}

fn help_lists_the_flag_of_every_limit_in_the_spec(on: &'static Runtime) {
    let help = |args: &[&str]| on.run(args).wait().stdout.join("\n");
    let help = help(&["server", "--help"]) + &help(&["agent", "http", "--help"]);
    for row in table::rows(&table::page("limits.md"), "limit") {
        for key in row[2].split(',').map(|key| key.trim().trim_matches('`')) {
            assert!(key == "-" || help.contains(&format!("--{key} ")), "{row:?}");
        }
    }
}

fn help_and_version_are_not_errors(on: &'static Runtime) {
    let help = on.run(&["--help"]).wait();
    assert_eq!(help.status.code(), Some(0));
    for word in ["server", "agent"] {
        assert!(help.stdout.iter().any(|line| line.contains(word)), "{help:?}");
    }
    let version = on.run(&["--version"]).wait();
    assert_eq!(version.status.code(), Some(0));
    assert!(version.stdout.join(" ").contains(on.name), "the runtime is missing: {version:?}");
}

/// Returns the non-empty lines of a process's standard error.
fn complaint(ended: &Ended) -> Vec<&str> {
    ended.stderr.iter().map(String::as_str).filter(|line| !line.is_empty()).collect()
}
