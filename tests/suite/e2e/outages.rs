//! Tests of peers that stop responding, services that go down and come back, and agents that are
//! shut down or configured with the wrong port.
#![cfg(unix)]

use pico_core::Instant;
use pico_io::sys::clock::Clock;
use pico_support::e2e::{
    Agent, Client, Load, PATIENCE, Pace, Pair, Process, Relay, Runtime, Server, Service,
    behind_time, dead_address, deploy, until,
};
use std::io;
use std::net::TcpListener;
use std::sync::mpsc::channel;
use std::thread;
use std::time::Duration;

pico_support::on_each_pair!(
    heartbeat_detects_a_dead_tunnel_on_both_sides,
    dead_connection_between_nodes_is_detected_and_replaced,
    frozen_agent_times_out_and_reconnects_when_resumed,
    agent_detects_a_frozen_node_and_reconnects_when_it_resumes,
    service_outage_returns_502_until_the_service_is_back,
    killing_an_agent_under_load_fails_only_posts_in_flight,
    agent_shutdown_under_load_loses_and_duplicates_no_request,
    node_shutdown_under_load_loses_and_duplicates_no_request,
    agent_out_of_file_descriptors_returns_502_and_recovers,
);
pico_support::once!(exhausted_descriptors_are_named_by_the_agent);

fn heartbeat_detects_a_dead_tunnel_on_both_sides(on: Pair) {
    let service = Service::start("far");
    let mut server = Server::start(on.server, &["--upstream.heartbeat", "1s"]);
    let relay = Relay::start(server.upstream);
    let url = format!("http://{}", relay.address);
    let args = ["agent", "http", "a", &service.target(), "--connect.url", &url];
    let mut agent = on.agent.run(&[&args[..], &["--connect.heartbeat", "1s"]].concat());
    wait_until(&mut agent, " online ");
    let mut client = server.client();
    client.head("POST", "/hang/on", "a", "content-length: 0\r\n");
    assert_eq!(service.arrival(), "/hang/on");

    relay.fall_silent();
    let got = client.response("POST");
    assert_eq!((got.status, got.code()), (502, "upstream_lost".to_owned()));
    server.process.wait_for("the heartbeat timeout", |line| {
        (line.contains("upstream gone") && line.contains("heartbeat_timeout")).then_some(())
    });
    wait_until(&mut agent, " offline ");
    service.hung_up();
    wait_until(&mut agent, " online ");
    assert_eq!(client.call("GET", "/", "a", "").text(), "far");
    assert_eq!(service.requests(), 2, "no request may be retried");
}

fn dead_connection_between_nodes_is_detected_and_replaced(on: Pair) {
    let service = Service::start("far");
    let gossip = dead_address();
    let relay = Relay::start(gossip);
    let (by, gossip) = (relay.address.to_string(), gossip.to_string());
    // Links go through the relay. So does all gossip, over TCP, because the relay ignores UDP.
    let args = ["--gossip.advertise-addr", &by, "--upstream.heartbeat", "1s"];
    let far = Server::start_at(on.server, &gossip, &args);
    let args = ["--cluster.join", &gossip, "--upstream.heartbeat", "1s"];
    let near = Server::start(on.server, &args);
    let _agent = Agent::start(on.agent, &far, "a", &service.target());
    let mut client = near.client();
    answered(&mut client, "far");
    client.head("POST", "/hang/on", "a", "content-length: 0\r\n");
    while service.arrival() != "/hang/on" {}

    relay.fall_silent();
    let got = client.response("POST");
    assert_eq!((got.status, got.code()), (502, "upstream_lost".to_owned()));
    service.hung_up();
    answered(&mut client, "far");
    assert_eq!(service.arrival(), "/", "the lost call must not be retried");
}

fn frozen_agent_times_out_and_reconnects_when_resumed(on: Pair) {
    let (still, other) = (Service::start("still"), Service::start("other"));
    let server = Server::start(on.server, &["--upstream.heartbeat", "1s"]);
    let mut agent = Agent::start(on.agent, &server, "a", &still.target());
    let mut client = server.client();
    client.head("POST", "/hang/on", "a", "content-length: 0\r\n");
    assert_eq!(still.arrival(), "/hang/on");
    let second = Agent::start(on.agent, &server, "a", &other.target());
    agent.process.pause();
    let got = client.response("POST");
    assert_eq!((got.status, got.code()), (502, "upstream_lost".to_owned()));
    for _ in 0..20 {
        assert_eq!(client.call("POST", "/", "a", "abc").text(), "other");
    }
    agent.process.resume();
    agent.wait_until_online();
    drop(second);
    answered(&mut client, "still");
    assert_eq!(other.requests(), 20);
}

fn agent_detects_a_frozen_node_and_reconnects_when_it_resumes(on: Pair) {
    let service = Service::start("patient");
    let server = Server::start(on.server, &[]);
    let url = format!("http://{}", server.upstream);
    let args = ["agent", "http", "a", &service.target(), "--connect.url", &url];
    let mut agent = on.agent.run(&[&args[..], &["--connect.heartbeat", "1s"]].concat());
    wait_until(&mut agent, " online ");
    server.process.pause();
    wait_until(&mut agent, " offline ");
    server.process.resume();
    wait_until(&mut agent, " online ");
    answered(&mut server.client(), "patient");
}

fn service_outage_returns_502_until_the_service_is_back(on: Pair) {
    let address = dead_address();
    let server = Server::start(on.server, &[]);
    let agent = Agent::start(on.agent, &server, "a", &address.to_string());
    let mut client = server.client();
    for _ in 0..3 {
        for method in ["GET", "POST"] {
            let got = client.call(method, "/", "a", "");
            assert_eq!((got.status, got.code()), (502, "service_unreachable".to_owned()));
        }
        let back = TcpListener::bind(address).expect("the port is free again");
        let answer = thread::spawn(move || {
            let (mut stream, _) = back.accept().expect("the agent connects");
            // Shut the listener down: a process being spawned by another test may hold a copy of
            // it.
            let _ = socket2::SockRef::from(&back).shutdown(std::net::Shutdown::Both);
            let answer = b"HTTP/1.1 200 OK\r\ncontent-length: 4\r\nconnection: close\r\n\r\nback";
            io::Read::read(&mut stream, &mut [0; 4096]).expect("a request");
            io::Write::write_all(&mut stream, answer).expect("the write succeeds");
        });
        assert_eq!(client.call("POST", "/", "a", "").text(), "back");
        answer.join().expect("no panic");
    }
    agent.process.terminate();
    let said = agent.process.wait().stdout;
    let outage = |line: &&String| behind_time(line).is_some_and(|it| it.starts_with("Service "));
    let outages = said.iter().filter(outage).count();
    assert_eq!(outages, 3, "each outage must be reported once: {said:?}");
}

fn killing_an_agent_under_load_fails_only_posts_in_flight(on: Pair) {
    let (dies, stays) = (Service::start("dies"), Service::start("stays"));
    let server = Server::start(on.server, &[]);
    let _other = Agent::start(on.agent, &server, "a", &stays.target());
    for method in ["GET", "POST"] {
        let mut agent = Agent::start(on.agent, &server, "a", &dies.target());
        let before = dies.requests() + stays.requests();
        let pace = Pace { per_second: 200, clients: 8, method };
        let load = Load::start(server.proxy, "a", &["dies", "stays"], pace);
        load.wait_for_more(50);
        agent.process.kill();
        load.wait_for_more(50);
        let counters = load.stop();
        let told = |failed: &String| failed.starts_with("502 ") && failed.contains("upstream_lost");
        assert!(counters.failed.iter().all(told), "{:?}", counters.failed);
        let ran = dies.requests() + stays.requests() - before;
        if method == "GET" {
            assert!(counters.failed.is_empty(), "{:?}", counters.failed);
        } else {
            // Each client had at most one request in flight, and no request ran twice.
            assert!(counters.failed.len() <= 8, "{:?}", counters.failed);
            let most = counters.answered + counters.failed.len();
            assert!((counters.answered..=most).contains(&ran), "{ran} {counters:?}");
        }
    }
}

fn agent_shutdown_under_load_loses_and_duplicates_no_request(on: Pair) {
    let (ends, stays) = (Service::start("ends"), Service::start("stays"));
    let server = Server::start(on.server, &[]);
    let agent = Agent::start(on.agent, &server, "a", &ends.target());
    let _other = Agent::start(on.agent, &server, "a", &stays.target());
    let pace = Pace { per_second: 200, clients: 8, method: "POST" };
    let load = Load::start(server.proxy, "a", &["ends", "stays"], pace);
    load.wait_for_more(50);
    agent.process.terminate();
    let ended = agent.process.wait();
    load.wait_for_more(50);
    let counters = load.stop();
    assert!(counters.failed.is_empty(), "{:?}", counters.failed);
    assert_eq!(ended.status.code(), Some(0), "{ended:?}");
    let mut said = ended.stdout.iter().filter_map(|line| behind_time(line));
    let mut told = |what: &str| said.any(|said| said.starts_with(what));
    assert!(told("Stopping ") && told("Stopped    0 requests"), "{ended:?}");
    // Each response corresponds to exactly one request at one service.
    assert_eq!(ends.requests() + stays.requests(), counters.answered);
}

fn node_shutdown_under_load_loses_and_duplicates_no_request(on: Pair) {
    let (gone, there) = (Service::start("gone"), Service::start("there"));
    let ends = Server::start(on.server, &["--drain-delay", "2s"]);
    let join = ends.gossip.to_string();
    let [stays, entry] = [(); 2].map(|()| Server::start(on.server, &["--cluster.join", &join]));
    let _first = Agent::start(on.agent, &ends, "a", &gone.target());
    let _second = Agent::start(on.agent, &stays, "a", &there.target());
    for name in ["gone", "there"] {
        answered(&mut entry.client(), name);
    }
    let before = gone.requests() + there.requests();
    let pace = Pace { per_second: 200, clients: 8, method: "POST" };
    let load = Load::start(entry.proxy, "a", &["gone", "there"], pace);
    load.wait_for_more(50);
    ends.process.terminate();
    let ended = ends.process.wait();
    load.wait_for_more(50);
    let counters = load.stop();
    assert!(counters.failed.is_empty(), "{:?}", counters.failed);
    assert_eq!(ended.status.code(), Some(0), "{ended:?}");
    let told = |what: &str| ended.stderr.iter().any(|line| line.contains(what));
    assert!(told("\"draining\"") && told("\"drained\"") && told("\"cut\":0"), "{ended:?}");
    assert_eq!(gone.requests() + there.requests() - before, counters.answered);
}

fn agent_out_of_file_descriptors_returns_502_and_recovers(on: Pair) {
    let service = Service::start("one");
    let server = Server::start(on.server, &[]);
    let _agent = start_agent_with_few_descriptors(on.agent, &server, &service);
    let (sender, failures) = channel();
    let writers: Vec<_> = (0..CROWD)
        .map(|_| {
            let mut client = server.client();
            client.head("GET", "/hang/on", "a", "");
            let (writer, sender) = (client.writer(), sender.clone());
            thread::spawn(move || {
                let got = client.response("GET");
                // The test may already have dropped the receiver.
                let _ = sender.send((got.status, got.code()));
            });
            writer
        })
        .collect();
    let (clock, mut failed) = (Clock::start(), 0);
    while failed + service.requests() < CROWD {
        assert!(clock.now() < Instant::ZERO + PATIENCE, "{failed} {}", service.requests());
        if let Ok(got) = failures.recv_timeout(Duration::from_millis(10)) {
            assert_eq!(got, (502, "service_unreachable".to_owned()));
            failed += 1;
        }
    }
    assert!(failed > 0 && service.requests() > 0, "expected both forwarded and rejected calls");
    for writer in writers {
        // Ignore errors, because the connections of rejected calls may already be closed.
        let _ = writer.shutdown(std::net::Shutdown::Both);
    }
    answered(&mut server.client(), "one");
}

fn exhausted_descriptors_are_named_by_the_agent(on: &Runtime) {
    let service = Service::start("one");
    let server = Server::start(on, &[]);
    let mut agent = start_agent_with_few_descriptors(on, &server, &service);
    let mut clients: Vec<_> = (0..CROWD).map(|_| server.client()).collect();
    for client in &mut clients {
        client.head("GET", "/hang/on", "a", "");
    }
    let is_named = |line: &str| line.contains("limit reached") && line.contains("ulimit -n");
    agent.wait_for("the limit", |line| is_named(line).then_some(()));
}

fn start_agent_with_few_descriptors(on: &Runtime, server: &Server, service: &Service) -> Process {
    let url = format!("http://{}", server.upstream);
    let mut command = on.command_with_descriptor_limit(48);
    command.args(["agent", "http", "a", &service.target(), "--connect.url", &url]);
    let mut agent = deploy(&mut command);
    wait_until(&mut agent, " online ");
    agent
}

/// Repeats a request until the service called `name` responds.
pub(crate) fn answered(client: &mut Client, name: &str) {
    until(&format!("a response from {name}"), || client.call("GET", "/", "a", "").text() == name);
}

fn wait_until(process: &mut Process, word: &str) {
    process.wait_for_next(word, |line| line.contains(word).then_some(()));
}

/// A number of concurrent calls that exceeds the agent's file descriptor limit.
const CROWD: usize = 80;
