//! Tests of host names that fail to resolve, change their address, or have both IPv4 and IPv6
//! addresses. Each process under test gets a private `/etc/hosts` that the test controls.
#![cfg(target_os = "linux")]

use crate::outages::answered;
use pico_io::sys::listen;
use pico_support::e2e::{
    Answer, Client, ConnectProxy, PATIENCE, Pair, Process, Runtime, Server, Service, dead_address,
    deploy, reserved_address, skip_without, until,
};
use std::collections::BTreeSet;
use std::fs;
use std::io::{Read as _, Write as _};
use std::net::{Ipv6Addr, SocketAddr, TcpListener, UdpSocket};
use std::path::PathBuf;
use std::process::Command;
use std::sync::mpsc::channel;
use std::sync::{Arc, Mutex};
use std::thread;

pico_support::on_each_runtime!(
    agent_resolves_the_server_name_again_after_dns_failures_and_changes,
    agent_resolves_the_service_name_again_after_dns_failures_and_changes,
    dual_stack_name_falls_back_to_the_reachable_address,
    node_joins_once_the_seed_host_name_resolves,
    node_joins_once_the_srv_record_resolves,
    agents_spread_over_all_addresses_of_the_server_name,
    unresolvable_bind_address_is_an_error,
);

fn agent_resolves_the_server_name_again_after_dns_failures_and_changes(on: Pair) {
    let Some(hosts) = Hosts::new(&format!("{}-{}-server", on.server.name, on.agent.name)) else {
        return;
    };
    let service = Service::start("one");
    let server = Server::start(on.server, &[]);
    let url = format!("http://pico.test:{}", server.upstream.port());
    let args = ["agent", "http", "a", &service.target(), "--connect.url", &url];
    let mut agent = hosts.run(on.agent, &args);
    wait_until(&mut agent, " offline ");
    // Nothing listens at this address.
    hosts.say("127.0.0.99 pico.test\n");
    wait_until(&mut agent, "connection refused");
    hosts.say("127.0.0.1 pico.test\n");
    wait_until(&mut agent, " online ");
    answered(&mut server.client(), "one");
}

fn agent_resolves_the_service_name_again_after_dns_failures_and_changes(on: Pair) {
    let Some(hosts) = Hosts::new(&format!("{}-{}-service", on.server.name, on.agent.name)) else {
        return;
    };
    let port = serve(&reserved_address().to_string(), "old").port();
    serve(&format!("127.0.0.98:{port}"), "new");
    let server = Server::start(on.server, &[]);
    let (url, to) = (format!("http://{}", server.upstream), format!("service.test:{port}"));
    let mut agent = hosts.run(on.agent, &["agent", "http", "a", &to, "--connect.url", &url]);
    wait_until(&mut agent, " online ");
    let mut client = server.client();
    for method in ["GET", "POST"] {
        let got = client.call(method, "/", "a", "");
        assert_eq!((got.status, got.code()), (502, "service_unreachable".to_owned()));
    }
    // An unreachable address fails like a failed lookup, and neither result is cached for long.
    hosts.say("127.0.0.99 service.test\n");
    assert_eq!(client.call("GET", "/", "a", "").status, 502);
    hosts.say("127.0.0.1 service.test\n");
    answered(&mut client, "old");
    assert_eq!(client.call("DELETE", "/", "a", "").text(), "old");
    hosts.say("127.0.0.98 service.test\n");
    answered(&mut client, "new");
}

fn dual_stack_name_falls_back_to_the_reachable_address(on: Pair) {
    let Some(hosts) = Hosts::new(&format!("{}-{}-both", on.server.name, on.agent.name)) else {
        return;
    };
    if TcpListener::bind("[::1]:0").is_err() {
        return skip_without("IPv6");
    }
    hosts.say("::1 both.test\n127.0.0.1 both.test\n");
    let ports = ["proxy", "admin", "gossip"].map(|port| format!("--{port}.bind-addr"));
    for ips in [["127.0.0.1", "[::1]"], ["[::1]", "127.0.0.1"]] {
        // Reserve each port for IPv4 and IPv6, so that no other test listens on the unused address.
        let [(server_at, _server_port), (service_at, _service_port)] = ips.map(|ip| {
            let reserved = listen::reserve((Ipv6Addr::UNSPECIFIED, 0).into()).expect("a port");
            let address = reserved.local_addr().ok().and_then(|address| address.as_socket());
            (format!("{ip}:{}", address.expect("the socket is bound").port()), reserved)
        });
        let service = serve(&service_at, "both");
        let mut args = vec!["server", "--upstream.bind-addr", &server_at];
        args.extend(ports.iter().flat_map(|port| [port.as_str(), "127.0.0.1:0"]));
        let mut server = on.server.run(&args);
        let url = format!("http://both.test:{}", port(&mut server, "upstream").port());
        let to = format!("both.test:{}", service.port());
        let mut agent = hosts.run(on.agent, &["agent", "http", "a", &to, "--connect.url", &url]);
        wait_until(&mut agent, " online ");
        let mut client = Client::connect(port(&mut server, "proxy"));
        for _ in 0..3 {
            assert_eq!(client.call("POST", "/", "a", "abc").text(), "both");
        }
    }
}

fn agents_spread_over_all_addresses_of_the_server_name(on: &'static Runtime) {
    let Some(hosts) = Hosts::new(&format!("{}-lot", on.name)) else { return };
    let first = dead_address();
    let second = SocketAddr::new(dead_address().ip(), first.port());
    hosts.say(&format!("{} pico.test\n{} pico.test\n", first.ip(), second.ip()));
    let (sender, asked) = channel();
    for address in [first, second] {
        let sender = sender.clone();
        ConnectProxy::start_at(address, move |_| {
            let _ = sender.send(address);
            Answer::Hang
        });
    }
    let url = format!("http://pico.test:{}", first.port());
    let mut begun = BTreeSet::new();
    until("agent at each address", || {
        let _agent = hosts.run(on, &["agent", "http", "a", "1", "--connect.url", &url]);
        begun.insert(asked.recv_timeout(PATIENCE).expect("the agent connects"));
        begun.len() == 2
    });
}

fn unresolvable_bind_address_is_an_error(on: &'static Runtime) {
    let Some(hosts) = Hosts::new(&format!("{}-bind", on.name)) else { return };
    let ended = hosts.run(on, &["server", "--proxy.bind-addr", "none.test:0"]).wait();
    assert_eq!(
        ended.stderr,
        [
            "pico: --proxy.bind-addr: cannot resolve none.test; check the host name, or use an IP address"
        ]
    );
}

fn node_joins_once_the_seed_host_name_resolves(on: &'static Runtime) {
    let Some(hosts) = Hosts::new(&format!("{}-join", on.name)) else { return };
    let service = Service::start("one");
    let first = Server::start_at(on, "127.0.0.1:0", &[]);
    let join = format!("nodes.test:{}", first.gossip.port());
    let ports = ["proxy", "upstream", "admin", "gossip"].map(|port| format!("--{port}.bind-addr"));
    let mut args = vec!["server", "--cluster.join", &join, "--cluster.join-timeout", "1s"];
    args.extend(ports.iter().flat_map(|port| [port.as_str(), "127.0.0.1:0"]));
    let mut second = hosts.run(on, &args);
    let proxy = port(&mut second, "proxy");
    wait_until(&mut second, "alone");
    let _agent = pico_support::e2e::Agent::start(on, &first, "a", &service.target());
    hosts.say("127.0.0.1 nodes.test\n");
    wait_for_route(proxy);
}

/// The node looks up the SRV records on a DNS server that the test runs.
fn node_joins_once_the_srv_record_resolves(on: &'static Runtime) {
    let Some(hosts) = Hosts::new(&format!("{}-srv", on.name)) else { return };
    let ip = if on.name == "tokio" { "127.0.0.95" } else { "127.0.0.96" };
    let Some(ports) = name_server(ip) else { return };
    hosts.say("127.0.0.1 list.test\n");
    for target in [*b"list", *b"node"] {
        *ports.lock().expect("no panic") = Vec::new();
        join(on, &hosts, ip, |port| {
            // Nothing listens on the first of the two ports.
            *ports.lock().expect("no panic") =
                vec![(target, reserved_address().port()), (target, port)];
        });
    }
}

/// Checks that a node joins another whose gossip port is passed to `publish` only after the initial
/// join has failed.
fn join(on: &'static Runtime, hosts: &Hosts, ip: &str, publish: impl Fn(u16)) {
    let service = Service::start("one");
    let first = Server::start_at(on, "127.0.0.1:0", &[]);
    let mut args = vec!["server", "--cluster.join", "_pico._tcp.test"];
    args.extend(["--cluster.join-timeout", "1s"]);
    let flags = ["proxy", "upstream", "admin", "gossip"].map(|port| format!("--{port}.bind-addr"));
    args.extend(flags.iter().flat_map(|port| [port.as_str(), "127.0.0.1:0"]));
    let mut second = hosts.run_asking(ip, on, &args);
    let proxy = port(&mut second, "proxy");
    wait_until(&mut second, "alone");
    let _agent = pico_support::e2e::Agent::start(on, &first, "a", &service.target());
    publish(first.gossip.port());
    wait_for_route(proxy);
}

/// Repeats a request until the service responds. An isolated node closes the connection after each
/// failure.
fn wait_for_route(proxy: SocketAddr) {
    until("a response", || Client::connect(proxy).call("GET", "/", "a", "").text() == "one");
}

/// SRV targets, each as the first label of a name under `.test` and a port.
type Places = Arc<Mutex<Vec<([u8; 4], u16)>>>;

/// Starts a mock DNS server and returns its list of SRV targets, or `None` if port 53 cannot be
/// bound.
///
/// The server answers every SRV query from that list. It resolves `node.test` to `127.0.0.1`, and
/// `node.test` with a search domain appended to an address where nothing listens.
fn name_server(ip: &str) -> Option<Places> {
    let Ok(socket) = UdpSocket::bind((ip, 53)) else {
        skip_without("port 53");
        return None;
    };
    let ports = Places::default();
    let known = Arc::clone(&ports);
    thread::spawn(move || {
        let mut buffer = [0; 1500];
        while let Ok((count, from)) = socket.recv_from(&mut buffer) {
            let query = &buffer[..count];
            // A DNS question consists of a zero-terminated name, a type and a class.
            let name = query[12..].iter().position(|byte| *byte == 0).unwrap_or(0);
            let question = &query[12..12 + name + 5];
            let (name, kind) = question.split_at(name + 1);
            let place = |(label, port): &([u8; 4], u16)| {
                // The SRV record's data: priority, weight, port and target.
                [&[0; 4][..], &port.to_be_bytes(), b"\x04", label, b"\x04test\0"].concat()
            };
            let records = match (kind, name.strip_prefix(b"\x04node\x04test")) {
                ([0, 33, ..], _) => known.lock().expect("no panic").iter().map(place).collect(),
                ([0, 1, ..], Some([0])) => vec![vec![127, 0, 0, 1]],
                ([0, 1, ..], Some(_)) => vec![vec![127, 0, 0, 99]],
                _ => Vec::new(),
            };
            let count = |count: usize| u8::try_from(count).expect("the count fits in a byte");
            let code = if records.is_empty() { 3 } else { 0 };
            let head = [0x81, 0x80 | code, 0, 1, 0, count(records.len()), 0, 0, 0, 0];
            let mut answer = [&query[..2], &head, question].concat();
            for data in records {
                // The record repeats the question's name, type and class, with a TTL of one second.
                answer.extend(
                    [&[0xc0, 12], kind, &[0, 0, 0, 1, 0, count(data.len())], &data].concat(),
                );
            }
            let _ = socket.send_to(&answer, from);
        }
    });
    Some(ports)
}

/// A private hosts file, which is mounted over `/etc/hosts` for the processes under test.
pub(crate) struct Hosts(PathBuf);

impl Hosts {
    /// Creates an empty hosts file. Returns `None` if mount namespaces are not available.
    pub(crate) fn new(name: &str) -> Option<Self> {
        let file = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join(format!("{name}.hosts"));
        fs::write(&file, "").expect("a file can be written");
        let able = Command::new("unshare").args(["-rm", "true"]).status();
        if able.is_ok_and(|status| status.success()) {
            return Some(Self(file));
        }
        skip_without("namespaces");
        None
    }

    /// Replaces the contents of the hosts file.
    pub(crate) fn say(&self, text: &str) {
        fs::write(&self.0, text).expect("a file can be written");
    }

    /// Runs `pico` with this hosts file and no working DNS server.
    fn run(&self, on: &Runtime, args: &[&str]) -> Process {
        self.run_asking("127.0.0.97", on, args)
    }

    /// Runs `pico` with this hosts file and the DNS server at the IP address `server`.
    fn run_asking(&self, server: &str, on: &Runtime, args: &[&str]) -> Process {
        deploy(self.command(server, on).args(args))
    }

    /// Returns the command for [`Self::run_asking`], without arguments.
    pub(crate) fn command(&self, server: &str, on: &Runtime) -> Command {
        let servers = self.0.with_extension("conf");
        // Use a search domain and `ndots:5`, as a Kubernetes pod does.
        let text = format!("nameserver {server}\nsearch local.test\noptions ndots:5\n");
        fs::write(&servers, text).expect("a file can be written");
        let script = "mount --bind \"$1\" /etc/hosts && mount --bind \"$2\" /etc/resolv.conf && \
                      shift 2 && exec \"$@\"";
        let mut command = Command::new("unshare");
        command.args(["-rm", "sh", "-c", script, "sh"]).arg(&self.0).arg(servers).arg(on.path());
        command.env("NO_COLOR", "1").env_remove("RUST_LOG");
        command
    }
}

/// Starts a service that responds to each request with `name`, and stops after a DELETE request.
fn serve(at: &str, name: &'static str) -> SocketAddr {
    let listener = TcpListener::bind(at).expect("a port");
    let address = listener.local_addr().expect("the socket is bound");
    thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let length = name.len();
            let head = format!("HTTP/1.1 200 OK\r\ncontent-length: {length}\r\nconnection: close");
            let mut request = Vec::new();
            let mut buffer = [0; 4096];
            // Request bodies in these tests are either absent or three bytes long.
            let body = |head: &[u8]| head.windows(17).any(|line| line == b"content-length: 3");
            let end = |head: &[u8]| if body(head) { &b"\nabc"[..] } else { b"\n\r\n" };
            while !request.ends_with(end(&request)) {
                match stream.read(&mut buffer) {
                    Ok(count) if count > 0 => request.extend_from_slice(&buffer[..count]),
                    _ => break,
                }
            }
            let _ = stream.write_all(format!("{head}\r\n\r\n{name}").as_bytes());
            if request.starts_with(b"DELETE ") {
                return;
            }
        }
    });
    address
}

/// Waits for the server to log the address of the named port, and returns the address.
fn port(server: &mut Process, name: &str) -> SocketAddr {
    server.wait_for("the listening port", |line| {
        let event: serde_json::Value = serde_json::from_str(line).ok()?;
        let address = event["address"].as_str()?.parse().ok()?;
        (event["port"] == name).then_some(address)
    })
}

fn wait_until(process: &mut Process, word: &str) {
    process.wait_for_next(word, |line| line.contains(word).then_some(()));
}
