//! End-to-end test of a shortcut (an agent's extra tunnel to the client's node), with tokens and
//! cluster keys enabled.

use crate::cluster::wait_until_served;
use crate::tokens::{Folder, KEY, now, sign};
use pico_support::e2e::{Agent, Check, Client, Pair, Pattern, Server, Service, until};
use serde_json::json;
use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::thread;

pico_support::on_each_pair!(busy_endpoint_gets_a_shortcut_tunnel_that_closes_with_its_agent);

fn busy_endpoint_gets_a_shortcut_tunnel_that_closes_with_its_agent(on: Pair) {
    let (folder, service) = (Folder::new(), Service::start("busy"));
    let (keys, secret) = (folder.write("keys", KEY), "5a".repeat(32));
    let args = [
        "--cluster.shortcut-requests=2",
        "--upstream.auth.keys-file",
        &keys,
        "--cluster.keys",
        &secret,
    ];
    let holder = Server::start(on.server, &args);
    let join = holder.gossip.to_string();
    let mut first = Server::start(on.agent, &[&args[..], &["--cluster.join", &join]].concat());
    let claims =
        json!({"sub": "owner", "aud": "pico-upstream", "exp": now() + 900, "endpoints": ["a"]});
    let token = ["--connect.token-file", &folder.write("token", &sign(&claims))];
    let balancer = start_balancer(holder.upstream, first.upstream);
    let agent = Agent::with(on.agent, balancer, "a", &service.target(), &token);
    let counts = |node: &Server, sample: &str| {
        let metrics = Client::connect(node.admin).call("GET", "/metrics", "", "");
        metrics.text().lines().any(|line| line == sample)
    };
    wait_until_served(first.proxy, "a");
    let mut client = first.client();
    until("a shortcut", || {
        assert_eq!(client.call("POST", "/", "a", "abc").text(), "busy");
        counts(&first, "pico_shortcuts 1")
    });
    let url = format!("http://{}", first.admin);
    let listed = on.agent.run(&["status", "tunnels", "--url", &url]).wait();
    assert!(listed.stdout[1].starts_with("a (direct shortcut)"), "{listed:?}");

    let len = 5_000_000;
    client.head("POST", "/echo", "a", &format!("content-length: {len}\r\n"));
    let mut writer = client.writer();
    let sender = thread::spawn(move || io::copy(&mut Pattern::new(len), &mut writer));
    let (head, mut check) = (client.response_head(), Check::new());
    io::copy(&mut client.body(&head, "POST"), &mut check).expect("the body matches the pattern");
    assert_eq!((check.count(), sender.join().expect("no panic").ok()), (len, Some(len)));

    drop(agent);
    until("the shortcut to close", || counts(&first, "pico_shortcuts 0"));
    for message in ["shortcut opened", "shortcut closed"] {
        let logged = |line: &str| line.contains(message) && line.contains(r#""kind":"direct""#);
        first.process.wait_for(message, |line| logged(line).then_some(()));
    }
}

/// Starts a load balancer that leads shortcuts to `entry_node`, and other tunnels to `owning_node`.
fn start_balancer(owning_node: SocketAddr, entry_node: SocketAddr) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = listener.local_addr().expect("a bound socket");
    thread::spawn(move || {
        for agent in listener.incoming().flatten() {
            thread::spawn(move || balance(agent, owning_node, entry_node));
        }
    });
    address
}

fn balance(
    mut agent: TcpStream,
    owning_node: SocketAddr,
    entry_node: SocketAddr,
) -> io::Result<()> {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        let mut byte = [0];
        agent.read_exact(&mut byte)?;
        head.extend(byte);
    }
    let is_shortcut = String::from_utf8_lossy(&head).contains("x-pico-shortcut:");
    let mut node = TcpStream::connect(if is_shortcut { entry_node } else { owning_node })?;
    node.write_all(&head)?;
    let copy = |mut from: &TcpStream, mut to: &TcpStream| {
        let copied = to.set_nodelay(true).and_then(|()| io::copy(&mut from, &mut to));
        to.shutdown(Shutdown::Write).and(copied)
    };
    thread::scope(|scope| {
        scope.spawn(|| copy(&node, &agent));
        copy(&agent, &node).map(drop)
    })
}
