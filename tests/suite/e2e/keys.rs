//! End-to-end tests of cluster keys: requests over encrypted links, and peers that lack the keys.

use crate::cluster::wait_until_served;
use crate::tokens::Folder;
use pico_core::Seed;
use pico_core::gossip::{Key, seal::Cipher};
use pico_core::id::InstanceId;
use pico_support::e2e::{
    Agent, Client, PATIENCE, Pair, Pattern, Process, Runtime, Server, Service, until,
};
use std::io::{Read as _, Write as _};
use std::net::{TcpStream, UdpSocket};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;

pico_support::on_each_pair!(requests_cross_encrypted_links);

pico_support::once!(
    agent_that_connects_to_the_wrong_port_prints_a_hint,
    node_with_a_different_key_cannot_join_and_logs_why,
    nodes_with_and_without_keys_cannot_join_each_other,
    #[ignore = "slow"]
    keys_are_rotated_and_no_request_is_lost,
    a_reloaded_keys_file_applies_to_gossip_and_links,
    a_node_that_has_not_reordered_its_keys_is_reported,
    peer_without_the_cluster_key_gets_no_response,
);

const ONE: &str = "AQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQE=";
const TWO: &str = "0202020202020202020202020202020202020202020202020202020202020202";

/// Starts a node with the cluster keys `keys` that joins the nodes in `join`, and waits until it is
/// ready.
fn node(runtime: &Runtime, id: &str, keys: &[&str], join: &[&Server]) -> Server {
    let mut server = start(runtime, id, keys, join);
    server.process.wait_for("readiness", |line| line.contains("ready").then_some(()));
    server
}

fn start(runtime: &Runtime, id: &str, keys: &[&str], join: &[&Server]) -> Server {
    let joins = join.iter().map(|server| server.gossip.to_string()).collect::<Vec<_>>().join(",");
    let mut args = vec!["--cluster.node-id", id, "--drain-delay", "1s"];
    if !join.is_empty() {
        args.extend(["--cluster.join", &joins]);
    }
    args.extend(keys.iter().flat_map(|key| ["--cluster.keys", key]));
    Server::start(runtime, &args)
}

/// Waits until the process logs that a peer is not trusted for the reason `why`.
fn distrusts(process: &mut Process, why: &str) {
    process.wait_for(&format!("a peer to be rejected with {why:?}"), |line| {
        (line.contains("not trusted") && line.contains(why)).then_some(())
    });
}

fn requests_cross_encrypted_links(on: Pair) {
    let service = Service::start("far");
    let first = node(on.server, "n1", &[ONE], &[]);
    let second = node(on.agent, "n2", &[ONE], &[&first]);
    let third = node(on.server, "n3", &[ONE, TWO], &[&second]);
    let _agent = Agent::start(on.agent, &first, "web", &service.target());
    for server in [&first, &second, &third] {
        wait_until_served(server.proxy, "web");
        let mut client = server.client();
        assert_eq!(client.call("GET", "/", "web", "").text(), "far");
        assert_eq!(client.call("POST", "/", "web", "12345").text(), "far");
        client.head("GET", "/bytes/5000000", "web", "");
        let head = client.response_head();
        assert_eq!(head.word(1), "200");
        let (mut got, mut meant) = (Vec::new(), Vec::new());
        client.body(&head, "GET").read_to_end(&mut got).expect("a complete body");
        Pattern::new(5_000_000).read_to_end(&mut meant).expect("the pattern is readable");
        assert!(got == meant, "received {} bytes", got.len());
        let none = client.call("GET", "/", "nobody", "");
        assert_eq!((none.status, none.code()), (502, "no_upstream".into()));
    }
}

/// Asserts that a node lacks the cluster's rules and routes. Its proxy port would hold a request.
#[track_caller]
fn assert_not_joined(node: &Server) {
    let get = |path| Client::connect(node.admin).call("GET", path, "", "");
    assert_eq!(get("/ready").status, 503);
    let endpoints = get("/status/endpoints");
    assert_eq!(endpoints.status, 200);
    assert!(!endpoints.text().contains("\"web\""), "{}", endpoints.text());
}

fn node_with_a_different_key_cannot_join_and_logs_why(on: Pair) {
    let service = Service::start("secret");
    let mut first = node(on.server, "n1", &[ONE], &[]);
    let _agent = Agent::start(on.agent, &first, "web", &service.target());
    wait_until_served(first.proxy, "web");
    let mut other = start(on.agent, "n2", &[TWO], &[&first]);
    distrusts(&mut other.process, "the peer aborted the handshake");
    distrusts(&mut first.process, "cluster.keys and cluster.name match");
    assert_not_joined(&other);
}

fn nodes_with_and_without_keys_cannot_join_each_other(on: Pair) {
    let service = Service::start("secret");
    let mut first = node(on.server, "n1", &[ONE], &[]);
    let _agent = Agent::start(on.agent, &first, "web", &service.target());
    wait_until_served(first.proxy, "web");
    let plain = start(on.agent, "n2", &[], &[&first]);
    distrusts(&mut first.process, "the peer sent unencrypted data");
    assert_not_joined(&plain);
    // A node with keys cannot join a node without keys either.
    let mut keyed = start(on.server, "n3", &[ONE], &[&plain]);
    distrusts(&mut keyed.process, "the peer sent unencrypted data");
    assert_not_joined(&keyed);
}

/// A node together with its agent and service.
struct Post {
    server: Server,
    _agent: Agent,
    _service: Service,
}

fn post(runtime: &Runtime, id: &str, keys: &[&str], join: &[&Server]) -> Post {
    let service = Service::start("kept");
    let server = node(runtime, id, keys, join);
    let agent = Agent::start(runtime, &server, "web", &service.target());
    wait_until_served(server.proxy, "web");
    Post { server, _agent: agent, _service: service }
}

fn keys_are_rotated_and_no_request_is_lost(on: Pair) {
    let runtimes = [on.server, on.agent];
    let first = post(on.server, "n0", &[ONE], &[]);
    let second = post(on.agent, "n1", &[ONE], &[&first.server]);
    let target = Arc::new(Mutex::new(second.server.proxy));
    let (over, count) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicUsize::new(0)));
    let load = {
        let (target, over, count) = (Arc::clone(&target), Arc::clone(&over), Arc::clone(&count));
        thread::spawn(move || {
            while !over.load(Ordering::Relaxed) {
                let at = *target.lock().expect("the lock is not poisoned");
                let got = Client::connect(at).call("POST", "/", "web", "abc");
                assert_eq!(got.status, 200, "{}", got.text());
                count.fetch_add(1, Ordering::Relaxed);
            }
        })
    };
    let mut posts = [first, second];
    for keys in [&[ONE, TWO][..], &[TWO, ONE], &[TWO]] {
        for at in [0, 1] {
            // Replace one node with a new node that has the next set of keys.
            let other = &posts[1 - at];
            let id = format!("n{at}-{}", keys.len() + 10 * count.load(Ordering::Relaxed));
            let next = post(runtimes[at], &id, keys, &[&other.server]);
            // Move the load to the new node, and check that the other node serves the endpoint too.
            *target.lock().expect("the lock is not poisoned") = next.server.proxy;
            wait_until_served(other.server.proxy, "web");
            let before = count.load(Ordering::Relaxed);
            let old = std::mem::replace(&mut posts[at], next);
            old.server.process.terminate();
            let ended = old.server.process.wait();
            assert_eq!(ended.status.code(), Some(0), "{ended:?}");
            assert!(count.load(Ordering::Relaxed) > before);
        }
    }
    over.store(true, Ordering::Relaxed);
    load.join().expect("every request is answered");
    println!("{} requests", count.load(Ordering::Relaxed));
}

fn a_reloaded_keys_file_applies_to_gossip_and_links(on: &'static Runtime) {
    let file = format!("{}/reloaded-{}.keys", env!("CARGO_TARGET_TMPDIR"), std::process::id());
    let write = |text: &str| {
        std::fs::write(format!("{file}.new"), text).expect("the directory is writable");
        std::fs::rename(format!("{file}.new"), &file).expect("the directory is writable");
    };
    write(ONE);
    let mut first = Server::start(on, &["--cluster.keys-file", &file]);
    let service = Service::start("rotated");
    let _agent = Agent::start(on, &first, "web", &service.target());
    // The empty file must leave the new key in effect.
    for (text, logged) in [(TWO, "reloaded cluster.keys"), ("", "cannot reload cluster.keys")] {
        write(text);
        first.process.hang_up();
        first.process.wait_for(logged, |line| line.contains(logged).then_some(()));
    }
    let second = node(on, "new", &[TWO], &[&first]);
    wait_until_served(second.proxy, "web");
    // A datagram with the removed key is rejected.
    let ring = Key::parse(ONE).into_iter().collect();
    let mut seal =
        Cipher::new(&ring, "pico", InstanceId(1), &Seed::from_u64(1)).expect("there is a key");
    let socket = UdpSocket::bind("127.0.0.1:0").expect("loopback has a free port");
    socket
        .send_to(&seal.seal(InstanceId(0), b"ping"), first.gossip)
        .expect("loopback is reachable");
    distrusts(&mut first.process, "cannot decrypt the peer's datagram");
    let mut old = start(on, "old", &[ONE], &[&first]);
    distrusts(&mut old.process, "the peer aborted the handshake");
}

fn a_node_that_has_not_reordered_its_keys_is_reported(on: &'static Runtime) {
    let folder = Folder::new();
    let reordered = format!("{TWO}\n{ONE}\n");
    let file = folder.write("first", &reordered);
    let first = Server::start(on, &["--cluster.keys-file", &file]);
    let file = folder.write("second", &format!("{ONE}\n{TWO}\n"));
    let join = first.gossip.to_string();
    let second = Server::start(on, &["--cluster.keys-file", &file, "--cluster.join", &join]);
    let is_reported = || {
        let problems = Client::connect(second.admin).call("GET", "/status/problems", "", "");
        problems.text().contains("the first cluster keys differ")
    };
    until("the problem", is_reported);

    folder.write("second", &reordered);
    second.process.hang_up();
    until("the problem to end", || !is_reported());
}

fn peer_without_the_cluster_key_gets_no_response(on: &'static Runtime) {
    let mut server = node(on, "n1", &[ONE], &[]);
    let gossip = server.gossip;
    let say = |words: &[u8]| {
        let mut stream = TcpStream::connect(gossip).expect("the port is open");
        stream.set_read_timeout(Some(PATIENCE)).expect("the timeout is not zero");
        let _ = stream.write_all(words);
        let mut heard = Vec::new();
        // The server may close with either a reset or a FIN.
        let _ = stream.read_to_end(&mut heard);
        heard
    };
    assert_eq!(say(b"GET /pico/v1/node HTTP/1.1\r\nHost: x\r\n\r\n"), b"");
    distrusts(&mut server.process, "the peer sent unencrypted data");
    assert_eq!(say(&[&[0, 48][..], &[7; 48]].concat()), b"");
    assert_eq!(say(&[0xff; 100]), b"");
    // A peer that sends nothing, or too little, is disconnected too.
    assert_eq!(say(b""), b"");
    assert_eq!(say(&[0]), b"");
    let none = server.client().call("GET", "/", "web", "");
    assert_eq!((none.status, none.code()), (502, "no_upstream".into()));
}

fn agent_that_connects_to_the_wrong_port_prints_a_hint(on: Pair) {
    let server = Server::start(on.server, &[]);
    let url = format!("http://{}", server.proxy);
    let agent = on.agent.run(&["agent", "http", "a", "1", "--connect.url", &url]);
    let ended = agent.wait();
    assert_eq!(ended.status.code(), Some(1), "{ended:?}");
    let hint = "this is the proxy port; set connect.url to the upstream port";
    assert!(ended.stdout.iter().any(|line| line.contains(hint)), "{ended:?}");
    let url = format!("http://{}", server.admin);
    let mut agent = on.agent.run(&["agent", "http", "a", "1", "--connect.url", &url]);
    let hint = "the server returned 404; check that connect.url points to the upstream port";
    agent.wait_for_next(hint, |line| line.contains(hint).then_some(()));
}
