//! The demo's checks. Each check sends real requests and verifies the responses.

use super::caller::{Caller, GRPC_METHOD_PATH, WaitForResponse as _};
use super::setup::Setup;
use super::tcp;
use http::Method;
use pico_core::Instant;
use pico_io::http_client::exchange::Exchange;
use pico_io::sys::clock::Clock;
use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::time::Duration;

/// One behavior that the demo verifies.
pub(super) struct CheckDefinition {
    /// A sentence that describes the expected behavior.
    pub(super) name: &'static str,
    /// Runs the check and returns a description of the result or of the failure.
    pub(super) run: fn(&mut Caller, &mut Setup) -> Result<String, String>,
}

/// All checks, in execution order. The first ones wait for routes to propagate between the nodes.
/// The last ones kill a node and drain an agent.
pub(super) const CHECKS: [CheckDefinition; 13] = [
    CheckDefinition {
        name: "a request reaches the service through any node",
        run: check_every_node,
    },
    CheckDefinition {
        name: "other nodes forward to the node with the tunnel",
        run: check_via_other_node,
    },
    CheckDefinition { name: "a 1 MiB body is echoed intact across two nodes", run: check_echo },
    CheckDefinition {
        name: "100 concurrent requests get the right responses",
        run: check_concurrent_requests,
    },
    CheckDefinition { name: "two agents share one endpoint", run: check_load_balancing },
    CheckDefinition {
        name: "server-sent events stream without buffering",
        run: check_server_sent_events,
    },
    CheckDefinition { name: "an upgraded connection works across two nodes", run: check_upgrade },
    CheckDefinition { name: "a gRPC call with trailers works across two nodes", run: check_grpc },
    CheckDefinition { name: "a TCP connection half-closes across two nodes", run: check_raw_tcp },
    CheckDefinition {
        name: "an endpoint without an agent returns an error",
        run: check_no_upstream,
    },
    CheckDefinition {
        name: "a node is killed under load, and no request fails",
        run: check_node_failure,
    },
    CheckDefinition { name: "that node's agent stays online and reconnects", run: check_recovery },
    CheckDefinition {
        name: "an agent drains under load, and no request fails",
        run: check_agent_drain,
    },
];

fn check_every_node(caller: &mut Caller, setup: &mut Setup) -> Result<String, String> {
    let seen = fetch_via_all_nodes(caller, setup, "demo", "", &["agent-1", "agent-2"])?;
    Ok(format!("200 from {}", seen.join(", ")))
}

fn check_via_other_node(caller: &mut Caller, setup: &mut Setup) -> Result<String, String> {
    let owning_node = owning_node(setup, 2);
    let seen = fetch_via_all_nodes(caller, setup, "far", &owning_node, &["agent-3"])?;
    expect(seen.len() == 2, || {
        format!("expected 2 nodes besides {owning_node}, found {}", seen.len())
    })?;
    Ok(format!("tunnel on {owning_node}, 200 from {}", seen.join(" and ")))
}

/// Requests an endpoint's home page through every node except the one named `but`, and checks that
/// one of `agents` served it. Returns the names of the nodes queried.
fn fetch_via_all_nodes(
    caller: &mut Caller,
    setup: &Setup,
    endpoint: &str,
    but: &str,
    agents: &[&str],
) -> Result<Vec<String>, String> {
    let mut seen = Vec::new();
    for node in setup.nodes.iter().filter(|node| node.name != but) {
        caller.set_proxy(node.backend.proxy);
        let reply = retry_until_routed(|| caller.request(endpoint, Method::GET, "/", None))?;
        let text = reply.text();
        let agent = text.strip_prefix("hello via ").and_then(|rest| rest.strip_suffix('\n'));
        let known = agent.is_some_and(|agent| agents.contains(&agent));
        expect(reply.status() == 200 && known, || {
            format!("from {}: {} {text:?}", node.name, reply.status())
        })?;
        seen.push(node.name.clone());
    }
    Ok(seen)
}

/// Retries a request while it fails with `no_upstream`, until the node has a route to the endpoint
/// or the timeout expires.
fn retry_until_routed(
    mut ask: impl FnMut() -> Result<Exchange, String>,
) -> Result<Exchange, String> {
    let clock = Clock::start();
    loop {
        let reply = ask()?;
        let unknown = reply.text() + &reply.header_value("grpc-message");
        let late = clock.now() >= Instant::ZERO + TIMEOUT;
        if late || !unknown.contains("no_upstream") {
            return Ok(reply);
        }
    }
}

/// Points the client at a node that does not hold the agent's only tunnel, so that requests cross a
/// link. Returns a description of the route.
fn use_other_node(caller: &mut Caller, setup: &mut Setup, agent: usize) -> Result<String, String> {
    let owning_node = owning_node(setup, agent);
    let node = setup.nodes.iter().find(|node| node.name != owning_node).ok_or("no node is left")?;
    caller.set_proxy(node.backend.proxy);
    Ok(format!("{} to {owning_node}", node.name))
}

fn check_echo(caller: &mut Caller, setup: &mut Setup) -> Result<String, String> {
    let route = use_other_node(caller, setup, 2)?;
    let body = pseudorandom_bytes(1 << 20, 7);
    let reply = caller.request("far", Method::POST, "/echo", Some(&body))?;
    expect(reply.status() == 200, || format!("status {}", reply.status()))?;
    expect(reply.body == body, || {
        format!("the echo ({} bytes) differs from the request", reply.body.len())
    })?;
    Ok(format!("{} bytes each way, {route}", reply.body.len()))
}

fn check_concurrent_requests(caller: &mut Caller, _stage: &mut Setup) -> Result<String, String> {
    let sent: Vec<_> = (0..100_u8)
        .map(|i| {
            let body = pseudorandom_bytes(100 + 40 * usize::from(i), i);
            (caller.send("demo", Method::POST, "/echo", Some(&body)), body)
        })
        .collect();
    for (exchange, body) in sent {
        let reply = exchange.wait_for_end()?;
        expect(reply.body == body, || format!("response {} does not match its request", reply.id))?;
    }
    Ok("100 of 100".into())
}

fn check_load_balancing(caller: &mut Caller, setup: &mut Setup) -> Result<String, String> {
    let mut seen: BTreeMap<String, u32> = BTreeMap::new();
    let mut sent = Vec::new();
    for node in setup.nodes.iter().cycle().take(300) {
        caller.set_proxy(node.backend.proxy);
        sent.push(caller.send("demo", Method::GET, "/", None));
    }
    for exchange in sent {
        let reply = exchange.wait_for_end()?;
        let agent = reply.text().trim_end().rsplit(' ').next().unwrap_or_default().to_owned();
        *seen.entry(agent).or_default() += 1;
    }
    let summary: Vec<String> =
        seen.iter().map(|(agent, count)| format!("{agent} {count}")).collect();
    let summary = summary.join(", ");
    let fair = |agent: &str| seen.get(agent).is_some_and(|count| *count >= 40);
    expect(seen.len() == 2 && fair("agent-1") && fair("agent-2"), || summary.clone())?;
    Ok(summary)
}

fn check_server_sent_events(caller: &mut Caller, _stage: &mut Setup) -> Result<String, String> {
    let mut stream = caller.send("demo", Method::GET, "/events", None);
    stream.wait_until(|reply| reply.text() == "data: first\n\n")?;
    let released = caller.request("demo", Method::POST, "/release", Some(b""))?;
    expect(released.status() == 200, || format!("status {}", released.status()))?;
    let reply = stream.wait_for_end()?;
    expect(reply.text().ends_with("data: second\n\n"), || reply.text())?;
    Ok("event 1 arrived before event 2 was sent".into())
}

fn check_upgrade(caller: &mut Caller, setup: &mut Setup) -> Result<String, String> {
    let route = use_other_node(caller, setup, 2)?;
    let mut raw = caller.send("far", Method::GET, "/upgrade", None);
    raw.wait_until(|reply| reply.status() == 101)?;
    caller.send_raw(&raw, b"ping", false);
    raw.wait_until(|reply| reply.body == b"ping")?;
    caller.send_raw(&raw, b"pong", true);
    let reply = raw.wait_for_end()?;
    expect(reply.body == b"pingpong", || reply.text())?;
    Ok(format!("101, ping, pong, FIN, {route}"))
}

fn check_grpc(caller: &mut Caller, setup: &mut Setup) -> Result<String, String> {
    let route = use_other_node(caller, setup, 3)?;
    // A gRPC frame: the compression flag (0), a four-byte length, and the message.
    let message = b"\0\0\0\0\x05hello";
    let reply = retry_until_routed(|| {
        caller.request("grpc", Method::POST, GRPC_METHOD_PATH, Some(message))
    })?;
    let status = reply.header_value("grpc-status");
    let why = reply.header_value("grpc-message");
    expect(status == "0" && reply.body == message, || format!("grpc-status {status}: {why}"))?;
    Ok(format!("hello, grpc-status 0, {route}"))
}

/// Sends data through `pico forward` to a service that speaks first and replies after the FIN.
fn check_raw_tcp(_caller: &mut Caller, setup: &mut Setup) -> Result<String, String> {
    let clock = Clock::start();
    let data = pseudorandom_bytes(1 << 20, 11);
    let socket = loop {
        // Connections are reset until the node has a route to the endpoint.
        match tcp::connect(setup.forwarder.address) {
            Err(_) if clock.now() < Instant::ZERO + TIMEOUT => {}
            result => break result.map_err(|why| format!("no greeting: {why}"))?,
        }
    };
    let echo = tcp::exchange(socket, &data).map_err(|why| why.to_string())?;
    expect(echo == data, || format!("the echo ({} bytes) differs from the data", echo.len()))?;
    Ok(format!("{} bytes each way, {}", echo.len(), setup.tcp_route))
}

fn check_no_upstream(caller: &mut Caller, _stage: &mut Setup) -> Result<String, String> {
    let reply = caller.request("nobody", Method::GET, "/", None)?;
    let refused = reply.status() == 502 && reply.text().contains("\"code\":\"no_upstream\"");
    expect(refused, || format!("{} {}", reply.status(), reply.text()))?;
    Ok("502 no_upstream".into())
}

/// Kills one of the second agent's nodes while sending requests through the other nodes.
fn check_node_failure(caller: &mut Caller, setup: &mut Setup) -> Result<String, String> {
    let name = owning_node(setup, 1);
    let others = setup.nodes.iter().filter(|node| node.name != name);
    let proxies: Vec<_> = others.map(|node| node.backend.proxy).collect();
    expect(proxies.len() == 2, || {
        format!("expected 2 nodes besides {name}, found {}", proxies.len())
    })?;
    let send = |caller: &mut Caller| caller.send("demo", Method::GET, "/", None);
    let verify = |reply: &Exchange| {
        let summary = || format!("request {}: {} {}", reply.id, reply.status(), reply.text());
        expect(reply.status() == 200, summary)
    };
    disrupt_under_load(caller, &proxies, send, || setup.kill_node(&name), verify)?;
    Ok(format!("{name} killed, 300 of 300 requests"))
}

/// Sends 300 requests round-robin to `proxies`, at most 30 at a time, and runs `disrupt` after the
/// first 50. Verifies each response with `verify`.
fn disrupt_under_load(
    caller: &mut Caller,
    proxies: &[SocketAddr],
    send: impl Fn(&mut Caller) -> Exchange,
    mut disrupt: impl FnMut(),
    verify: impl Fn(&Exchange) -> Result<(), String>,
) -> Result<(), String> {
    let mut sent = VecDeque::new();
    for (at, proxy) in proxies.iter().cycle().take(300).enumerate() {
        if at == 50 {
            disrupt();
        }
        caller.set_proxy(*proxy);
        sent.push_back(send(caller));
        if sent.len() >= 30
            && let Some(exchange) = sent.pop_front()
        {
            verify(&exchange.wait_for_end()?)?;
        }
    }
    sent.into_iter().try_for_each(|exchange| verify(&exchange.wait_for_end()?))
}

/// Checks that the killed node's agent stays online, returns to two tunnels, and receives a
/// request.
fn check_recovery(caller: &mut Caller, setup: &mut Setup) -> Result<String, String> {
    let old = owning_node(setup, 1);
    let agent = setup.agent(1).ok_or("there is no second agent")?;
    let kept = agent.tunnel_nodes.get(1).cloned().unwrap_or_default();
    let waited = agent.await_tunnel_closed(&old).and_then(|()| {
        let there = agent.tunnel_nodes.first() == Some(&kept);
        agent.await_tunnels(2).map(|()| there)
    });
    let name = agent.name;
    let nodes = agent.tunnel_nodes.clone();
    expect(waited.map_err(|error| error.to_string())?, || format!("{name} was offline"))?;
    let node = setup.nodes.iter().find(|node| Some(&node.name) == nodes.last());
    caller.set_proxy(node.ok_or_else(|| format!("{nodes:?} are not running"))?.backend.proxy);
    let clock = Clock::start();
    loop {
        let reply = caller.request("demo", Method::GET, "/", None)?;
        expect(reply.status() == 200, || format!("{} {}", reply.status(), reply.text()))?;
        if reply.text().trim_end().ends_with(name) {
            return Ok(format!("{name} on {} after losing {old}", nodes.join(" and ")));
        }
        let late = clock.now() >= Instant::ZERO + TIMEOUT;
        expect(!late, || format!("no request reached {name}"))?;
    }
}

/// Returns the name of the node that holds the agent's oldest tunnel.
fn owning_node(setup: &mut Setup, agent: usize) -> String {
    setup.agent(agent).and_then(|agent| agent.tunnel_nodes.first().cloned()).unwrap_or_default()
}

/// Drains the first agent while sending requests through all nodes.
fn check_agent_drain(caller: &mut Caller, setup: &mut Setup) -> Result<String, String> {
    let body = pseudorandom_bytes(100_000, 3);
    let proxies: Vec<_> = setup.nodes.iter().map(|node| node.backend.proxy).collect();
    let send = |caller: &mut Caller| caller.send("demo", Method::POST, "/echo", Some(&body));
    let verify = |reply: &Exchange| {
        expect(reply.status() == 200 && reply.body == body, || {
            let text: String = reply.text().chars().take(200).collect();
            let id = reply.id;
            let status = reply.status();
            format!("request {id}: {status} with {} bytes: {text}", reply.body.len())
        })
    };
    let agent = setup.agent(0).ok_or("there is no first agent")?;
    disrupt_under_load(caller, &proxies, send, || agent.start_shutdown(), verify)?;
    Ok("300 of 300 requests, 100 kB each way".into())
}

/// Generates `len` pseudorandom bytes with a linear congruential generator seeded by `salt`.
fn pseudorandom_bytes(len: usize, salt: u8) -> Vec<u8> {
    let mut state = u32::from(salt).wrapping_add(1);
    std::iter::repeat_with(|| {
        state = state.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
        state.to_be_bytes()[0]
    })
    .take(len)
    .collect()
}

fn expect(holds: bool, otherwise: impl FnOnce() -> String) -> Result<(), String> {
    if holds { Ok(()) } else { Err(otherwise()) }
}

/// Timeout for a condition to become true, with a wide margin for busy machines.
const TIMEOUT: Duration = Duration::from_secs(20);
