//! Tests that peers that stop reading, or too many peers, neither block other calls nor exhaust
//! memory. Also tests IPv6.
#![cfg(unix)]

use pico_support::e2e::{
    Agent, Client, Pair, Pattern, Process, Runtime, Server, Service, affordable, deploy,
    skip_without, until,
};
use std::io;
use std::net::{Shutdown, SocketAddr, TcpListener};
use std::thread;

pico_support::on_each_runtime!(
    stalled_client_blocks_no_requests_and_uses_bounded_memory,
    stalled_service_blocks_no_requests_and_uses_bounded_memory,
    stalled_agent_with_a_huge_window_uses_bounded_memory,
    node_at_the_file_descriptor_limit_keeps_accepting_connections,
    requests_are_proxied_over_ipv6,
    memory_is_returned_to_the_os_after_a_burst,
);

/// A body size far larger than all flow-control windows and socket buffers on the path combined.
const HUGE: u64 = 1_000_000_000;
/// Maximum memory that one stalled call may add to a process, including its 16 MiB window.
const ROOM_KIB: u64 = 48 * 1024;

fn stalled_client_blocks_no_requests_and_uses_bounded_memory(on: Pair) {
    let service = Service::start("bulk");
    let server = Server::start(on.server, &[]);
    let agent = Agent::start(on.agent, &server, "bulk", &service.target());
    let before = [&server.process, &agent.process].map(peak_kib);
    let mut stalled = server.client();
    stalled.head("GET", &format!("/bytes/{HUGE}"), "bulk", "");
    assert_eq!(stalled.response_head().word(1), "200");
    others_go_on(&server, "bulk", "bulk");
    within(&before, [&server.process, &agent.process]);
}

fn stalled_service_blocks_no_requests_and_uses_bounded_memory(on: Pair) {
    let service = Service::start("small");
    // This service accepts connections but never reads from them.
    let deaf = TcpListener::bind("127.0.0.1:0").expect("a port");
    let deaf_at = deaf.local_addr().expect("the socket is bound").to_string();
    let server = Server::start(on.server, &[]);
    let file = format!("{}/{}-{}-pressure.yaml", TMP, on.server.name, on.agent.name);
    let text = format!(
        "connect.url: http://{}\nlisteners:\n  - {{endpoint: small, addr: \"{}\"}}\n  \
         - {{endpoint: deaf, addr: \"{deaf_at}\"}}\n",
        server.upstream,
        service.target()
    );
    std::fs::write(&file, text).expect("a file can be written");
    let mut agent = on.agent.run(&["agent", "start", "--config", &file]);
    for endpoint in ["small", "deaf"] {
        let online = format!("{endpoint} online");
        agent.wait_for("the agent to come online", |line| line.contains(&online).then_some(()));
    }
    let before = [&server.process, &agent].map(peak_kib);
    let mut stalled = server.client();
    stalled.head("PUT", "/", "deaf", &format!("content-length: {HUGE}\r\n"));
    let mut writer = stalled.writer();
    let sending = thread::spawn(move || io::copy(&mut Pattern::new(HUGE), &mut writer));
    let (held, _) = deaf.accept().expect("the agent connects");
    others_go_on(&server, "small", "small");
    within(&before, [&server.process, &agent]);
    drop(held);
    // The rest of the upload is aborted, so the client gets a write error or a 502.
    let end = sending.join().expect("no panic");
    assert!(end.is_err() || stalled.response("PUT").status == 502);
}

fn stalled_agent_with_a_huge_window_uses_bounded_memory(on: Pair) {
    let service = Service::start("small");
    let server = Server::start(on.server, &[]);
    let other = Agent::start(on.agent, &server, "small", &service.target());
    let mut deaf = crate::hostile::bare_agent(&server, "deaf");
    let before = [&server.process, &other.process].map(peak_kib);
    let mut stalled = server.client();
    stalled.head("PUT", "/deaf", "deaf", &format!("content-length: {HUGE}\r\n"));
    deaf.until(b"/deaf");
    let mut writer = stalled.writer();
    thread::spawn(move || io::copy(&mut io::Read::take(io::repeat(0), HUGE), &mut writer));
    others_go_on(&server, "small", "small");
    within(&before, [&server.process, &other.process]);
}

fn memory_is_returned_to_the_os_after_a_burst(on: &'static Runtime) {
    const CLIENTS: usize = 1_800;
    let supported = cfg!(all(target_os = "linux", target_arch = "x86_64", target_env = "gnu"));
    if !(supported && cfg!(feature = "jemalloc")) {
        return skip_without("jemalloc");
    }
    if affordable(CLIENTS) < CLIENTS {
        return skip_without("a high limit on open files");
    }
    let server = Server::start(on, &["--proxy.timeout.head", "10m"]);
    let held = || kib(&server.process, "VmRSS:").expect("Linux reports VmRSS");
    let before = held();
    // The node buffers each unfinished head. glibc's allocator would keep buffers of this size.
    let head = format!("GET / HTTP/1.1\r\nx-padding: {}", "x".repeat(64_000));
    let clients = [(); CLIENTS].map(|()| {
        let mut client = server.client();
        client.send(&head).expect("the write succeeds");
        client
    });
    until("memory use to grow", || held() > before + 2 * ROOM_KIB);
    drop(clients);
    until("memory use to shrink", || held() < before + ROOM_KIB / 2);
}

fn node_at_the_file_descriptor_limit_keeps_accepting_connections(on: Pair) {
    let service = Service::start("one");
    let ports = ["proxy", "upstream", "admin", "gossip"]
        .map(|port| format!("--{port}.bind-addr=127.0.0.1:0"));
    let mut command = on.server.command_with_descriptor_limit(100);
    command.args(["server", "--workers", "1"]).args(ports);
    let mut server = deploy(&mut command);
    let (proxy, upstream) = (port(&mut server, "proxy"), port(&mut server, "upstream"));
    let _agent = Agent::towards(on.agent, upstream, "web", &service.target());
    // The node evicts idle connections to accept new ones.
    let crowd: Vec<Client> = (0..200).map(|_| Client::connect(proxy)).collect();
    for _ in 0..100 {
        assert_eq!(Client::connect(proxy).call("GET", "/", "web", "").text(), "one");
    }
    let admin = port(&mut server, "admin");
    for path in ["/health", "/ready", "/metrics"] {
        assert_eq!(Client::connect(admin).call("GET", path, "", "").status, 200, "{path}");
    }
    let _late = Agent::towards(on.agent, upstream, "late", &service.target());
    drop(crowd);
    assert_eq!(Client::connect(proxy).call("GET", "/", "web", "").text(), "one");
}

fn requests_are_proxied_over_ipv6(on: Pair) {
    let Ok(listener) = TcpListener::bind("[::1]:0") else {
        return skip_without("IPv6");
    };
    let service = listener.local_addr().expect("the socket is bound").to_string();
    thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let answer = b"HTTP/1.1 200 OK\r\ncontent-length: 3\r\nconnection: close\r\n\r\nsix";
            let _ = io::Read::read(&mut stream, &mut [0; 4096])
                .and_then(|_| io::Write::write_all(&mut stream, answer))
                .and_then(|()| stream.shutdown(Shutdown::Write));
        }
    });
    let ports = ["--proxy.bind-addr", "[::1]:0", "--upstream.bind-addr", "[::1]:0"];
    let rest = ["--admin.bind-addr", "[::1]:0", "--gossip.bind-addr", "[::1]:0"];
    let mut server = on.server.run(&[&["server"], &ports[..], &rest[..]].concat());
    let (proxy, upstream) = (port(&mut server, "proxy"), port(&mut server, "upstream"));
    let _agent = Agent::towards(on.agent, upstream, "six", &service);
    assert_eq!(Client::connect(proxy).call("GET", "/", "six", "").text(), "six");
}

/// Makes 1,000 calls to `endpoint` from 20 clients, and asserts that each response body is
/// `answer`.
fn others_go_on(server: &Server, endpoint: &str, answer: &str) {
    let proxy = server.proxy;
    thread::scope(|scope| {
        for _ in 0..20 {
            scope.spawn(|| {
                let mut client = Client::connect(proxy);
                for _ in 0..50 {
                    assert_eq!(client.call("GET", "/", endpoint, "").text(), answer);
                }
            });
        }
    });
}

/// Waits for the server to log the address of the named port, and returns the address.
fn port(server: &mut Process, name: &str) -> SocketAddr {
    server.wait_for("the listening port", |line| {
        let event: serde_json::Value = serde_json::from_str(line).ok()?;
        let address = event["address"].as_str()?.parse().ok()?;
        (event["port"] == name).then_some(address)
    })
}

/// Asserts that each process's peak memory has grown by less than the allowance for one stalled
/// call.
fn within(before: &[Option<u64>; 2], processes: [&Process; 2]) {
    for (before, process) in before.iter().zip(processes) {
        let (Some(before), Some(after)) = (before, peak_kib(process)) else { return };
        let grown = after.saturating_sub(*before);
        assert!(grown < ROOM_KIB, "peak memory grew by {grown} KiB");
    }
}

/// Returns a process's peak resident memory in KiB, if the operating system reports it.
fn peak_kib(process: &Process) -> Option<u64> {
    kib(process, "VmHWM:")
}

fn kib(process: &Process, name: &str) -> Option<u64> {
    let status = std::fs::read_to_string(format!("/proc/{}/status", process.id())).ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix(name))?;
    line.split_whitespace().next()?.parse().ok()
}

const TMP: &str = env!("CARGO_TARGET_TMPDIR");
