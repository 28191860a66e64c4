//! Public ports, from the invite to the client's connection (`spec/management.md`).
#![cfg(target_os = "linux")]

use super::Machine;
use super::doctor::{DOMAIN, WILDCARD, checks, dns, doctor, fails};
use pico_support::e2e::{
    Client, Process, Runtime, Server, Service, listening, reserved_address, until, until_slowly,
};
use serde_json::Value;
use std::fs;
use std::io::Read as _;
use std::net::{SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::time::Duration;

mod driver {
    use super::port_carries_tcp_and_udp_until_it_is_deleted;

    pico_support::on_each_runtime!(port_carries_tcp_and_udp_until_it_is_deleted);
}
pico_support::once!(
    port_of_an_agent_closes_without_the_flag_or_the_key,
    agent_with_only_an_invite_gets_its_port_from_a_server_with_a_private_ca,
    port_opens_on_each_node_that_can_bind_it,
    flag_is_refused_where_it_cannot_work,
    udp_agent_without_a_name_explains_how_to_share_its_port,
    agent_that_starts_before_its_server_gets_its_port,
    agent_that_starts_during_a_suspension_gets_its_port,
    listeners_in_a_file_request_their_ports,
    list_of_ports_skips_the_servers_own,
    port_with_the_default_protocol_names_the_flag_for_udp,
    doctor_on_a_laptop_tests_the_port_of_a_stopped_agent,
    doctor_ignores_the_port_of_a_suspended_tenant,
    doctor_reports_each_port_that_cannot_open,
);

const STATE: &str = "state-dir: state\nproxy.tenant-api: true\n";

fn ready(mut server: Server) -> Server {
    server.process.wait_for("readiness", |line| line.contains(r#""ready""#).then_some(()));
    server
}

/// Starts a server with one public port, and logs in as `alice` on another machine.
fn set_up(on: &'static Runtime, name: &str, more: &str) -> (Machine, Server, Machine, SocketAddr) {
    let (host, port) = (Machine::new(on, &format!("{name}-host")), reserved_address());
    let server =
        ready(host.serve("localhost", &format!("{STATE}proxy.ports: {}\n{more}", port.port())));
    let laptop = Machine::new(on, &format!("{name}-laptop"));
    laptop.log_in(&host, "alice");
    (host, server, laptop, port)
}

fn urls(agent: &mut Process) -> Vec<String> {
    agent.wait_for("the public URLs", |line| {
        serde_json::from_value(serde_json::from_str::<Value>(line).ok()?["urls"].take()).ok()
    })
}

fn status(port: SocketAddr) -> u16 {
    Client::connect(port).call("GET", "/", "-", "").status
}

fn port_carries_tcp_and_udp_until_it_is_deleted(on: &'static Runtime) {
    let (host, server, laptop, port) = set_up(on, &format!("ports-{}", on.name), "");
    let (service, echo) = (Service::start("game"), UdpSocket::bind("127.0.0.1:0").unwrap());
    let address = format!("alice-game.localhost:{}", port.port());
    assert!(TcpStream::connect(port).is_err(), "a reserved port is closed");
    let mut tcp =
        laptop.start(&format!("tcp {} --name game --public-port --json", service.target()));
    assert_eq!(urls(&mut tcp), [format!("tcp://{address}")]);
    assert_eq!(status(port), 200);

    let flags = format!("--name game --public-port={} --json", port.port());
    let mut udp = laptop.start(&format!("udp {} {flags}", echo.local_addr().unwrap()));
    assert_eq!(urls(&mut udp), [format!("udp://{address}")]);
    echo.set_read_timeout(Some(Duration::from_millis(200))).unwrap();
    let client = UdpSocket::bind("127.0.0.1:0").unwrap();
    until("the datagram", || {
        client.send_to(b"ping", port).is_ok() && echo.recv(&mut [0; 9]).is_ok()
    });

    let run = laptop.run("tcp 1 --public-port");
    assert!(run.code == Some(1) && run.err.contains("pico tenant set alice --ports"), "{run:?}");

    drop(server);
    let mut process = host.start("server --config pico.yaml");
    process.wait_for("readiness", |line| line.contains(r#""ready""#).then_some(()));
    until("the agent", || host.json("status endpoints").to_string().contains(r#""tcp""#));
    assert_eq!(status(port), 200);
    assert!(laptop.run("port list").ok().contains(&format!("tcp://{address}, udp://{address}")));

    laptop.run(&format!("port delete {}", port.port())).ok();
    assert!(TcpStream::connect(port).is_err());
    tcp.wait_for("the end of the address", |line| line.contains(r#""urls":[]"#).then_some(()));
}

fn agent_with_only_an_invite_gets_its_port_from_a_server_with_a_private_ca(on: &'static Runtime) {
    let host = Machine::new(on, "ports-invite-host");
    let port = reserved_address();
    let _server = ready(host.serve("localhost", &format!("{STATE}proxy.ports: {}", port.port())));
    let invite = host.run("invite bob").ok();
    let job = Machine::new(on, "ports-invite-job");
    let mut command = job.command("tcp 9 --name game --public-port --json");
    let mut agent = Process::start("pico", command.env("PICO_CONNECT_TOKEN", invite));
    assert_eq!(urls(&mut agent), [format!("tcp://bob-game.localhost:{}", port.port())]);
}

fn port_of_an_agent_closes_without_the_flag_or_the_key(on: &'static Runtime) {
    let (_host, _server, laptop, port) = set_up(on, "ports-declared", "");
    let service = Service::start("db");
    let is_refused = || {
        let read = TcpStream::connect(port).and_then(|mut client| client.read(&mut [0]));
        !matches!(read, Ok(1..))
    };
    let mut first =
        laptop.start(&format!("tcp {} --name db --public-port --json", service.target()));
    urls(&mut first);
    assert_eq!(status(port), 200);
    drop(first);

    let write = |keys: &str| {
        let addr = format!("tcp://{}", service.target());
        let file = format!("listeners: [{{endpoint: alice-db, addr: '{addr}'{keys}}}]");
        fs::write(laptop.path("agent.yaml"), file).unwrap();
    };
    let has_audience = |text: &str| {
        let explanation = laptop.json(&format!("explain tcp://localhost:{}", port.port()));
        explanation["addresses"][0]["audience"] == text
    };
    write("");
    let _second = laptop.start("agent start --config agent.yaml --watch");
    until_slowly("the second agent", || has_audience("nobody"));
    assert!(is_refused());
    write(", public-port: true");
    until_slowly("the key", || has_audience("anyone"));
    assert_eq!(status(port), 200);
    write("");
    until_slowly("the removal of the key", || has_audience("nobody"));
    assert!(is_refused());
    assert!(laptop.run("port list").ok().contains("--public-port"));
    laptop.run("port add alice-db").ok();
    assert_eq!(status(port), 200);
}

fn port_opens_on_each_node_that_can_bind_it(on: &'static Runtime) {
    let key = "cluster.keys: c2VjcmV0c2VjcmV0c2VjcmV0c2VjcmV0c2VjcmV0c2U=\n";
    let (host, server, laptop, port) = set_up(on, "ports-cluster", key);
    let other = SocketAddr::from(([127, 0, 0, 2], port.port()));
    let squatter = TcpListener::bind(other).unwrap();
    let any = "{ bind-addr: '127.0.0.1:0' }";
    let file = format!(
        "{key}cluster.node-id: second\ncluster.join: {}\nproxy.ports: {other}\nproxy: {any}\n\
         upstream: {any}\nadmin: {any}\ngossip: {any}\nworkers: 2\n",
        server.gossip
    );
    fs::write(host.path("second.yaml"), file).unwrap();
    let mut second = host.start("server --config second.yaml");
    second.wait_for("gossip", |line| listening(line, "gossip"));
    until("both nodes", || host.json("status nodes").to_string().matches("alive").count() == 2);

    let service = Service::start("db");
    let mut agent =
        laptop.start(&format!("tcp {} --name db --public-port --json", service.target()));
    urls(&mut agent);
    second.wait_for("the failure", |line| line.contains("cannot listen on a public").then_some(()));
    let show = || laptop.json(&format!("port show {}", port.port()));
    until_slowly("the report", || {
        show()["message"].to_string().contains("node second cannot listen")
    });
    assert_eq!(status(port), 200);

    drop(squatter);
    until_slowly("the retry", || show()["status"] == "active");
    assert_eq!(status(other), 200);
}

fn flag_is_refused_where_it_cannot_work(on: &'static Runtime) {
    let host = Machine::new(on, "ports-disabled-host");
    let _server = ready(host.serve("localhost", STATE));
    let laptop = Machine::new(on, "ports-disabled-laptop");
    laptop.run("tcp 22 --public-port").refused("pico port add");
    laptop.log_in(&host, "alice");
    for (arguments, word) in [
        ("tcp 22 --public-port --private", "--private"),
        ("tcp 22 --public-port 20420", "--public-port=NUMBER"),
        ("tcp 22 --public-port=0", "65535"),
        ("agent tcp 22 --public-port", "name the endpoint"),
        ("tcp 53 --udp", "pico udp"),
        ("http 3000 --public-port", "TCP and UDP"),
        ("server --proxy.ports 8001", "proxy.bind-addr"),
    ] {
        laptop.run(arguments).refused(word);
    }
    let run = laptop.run("udp 53 --public-port");
    assert!(run.code == Some(1) && run.err.contains("must set proxy.ports"), "{run:?}");
}

fn udp_agent_without_a_name_explains_how_to_share_its_port(on: &'static Runtime) {
    let (_host, _server, laptop, _port) = set_up(on, "ports-unnamed", "");
    let mut agent = laptop.start("udp 27015 --public-port");
    agent.wait_for("the hint", |line| line.contains("same --name").then_some(()));
}

fn agent_that_starts_before_its_server_gets_its_port(on: &'static Runtime) {
    let (host, server, laptop, port) = set_up(on, "ports-boot", "");
    drop(server);
    let mut agent = laptop.start("tcp 22 --name box --public-port --json");
    agent.wait_for("the warning", |line| line.contains("retrying").then_some(()));
    let _server = host.start("server --config pico.yaml");
    assert_eq!(urls(&mut agent), [format!("tcp://alice-box.localhost:{}", port.port())]);
}

fn agent_that_starts_during_a_suspension_gets_its_port(on: &'static Runtime) {
    let (host, _server, laptop, port) = set_up(on, "ports-suspended", "");
    let run = laptop.run("tcp 22 --public-port=1");
    assert!(run.code == Some(1) && run.err.contains("not reserved"), "{run:?}");
    host.run("tenant suspend alice").ok();
    let mut agent = laptop.start("tcp 22 --name box --public-port --json");
    agent.wait_for("the warning", |line| line.contains("retrying in").then_some(()));
    host.run("tenant resume alice").ok();
    let url = format!("tcp://alice-box.localhost:{}", port.port());
    agent.wait_for("the port", |line| line.contains(&url).then_some(()));
}

fn listeners_in_a_file_request_their_ports(on: &'static Runtime) {
    let (host, _server, laptop, port) = set_up(on, "ports-file", "");
    let write = |machine: &Machine, listeners: &str| {
        fs::write(machine.path("agent.yaml"), format!("listeners:\n{listeners}")).unwrap();
    };
    for (keys, word) in [
        ("addr: 1, public-port: true", "TCP and UDP"),
        ("addr: 'tcp://1', public-port: 0", "65535"),
        ("addr: 'tcp://1', public-port: true, access.private: true", "private"),
    ] {
        write(&laptop, &format!("- {{endpoint: alice-a, {keys}}}\n"));
        laptop.run("config check agent.yaml").refused(word);
    }
    // The server refuses the first listener's port, which must not affect the second.
    let listeners = "- {endpoint: alice-a, addr: 'tcp://1', public-port: 1}\n\
        - {endpoint: alice-b, addr: 'tcp://1', public-port: true}\n";
    write(&host, listeners);
    host.run("config check agent.yaml").refused("pico port add alice-a");
    write(&laptop, listeners);
    let mut agent = laptop.start("agent start --config agent.yaml --watch --json");
    agent.wait_for("the warning", |line| line.contains("not reserved").then_some(()));
    let address = format!("://alice-b.localhost:{}", port.port());
    agent.wait_for("the TCP port", |line| line.contains(&format!("tcp{address}")).then_some(()));
    let added = format!("- {{endpoint: alice-b, addr: 'udp://1', public-port: {}}}\n", port.port());
    write(&laptop, &format!("{listeners}{added}"));
    agent.wait_for("the UDP port", |line| line.contains(&format!("udp{address}")).then_some(()));
}

fn doctor_on_a_laptop_tests_the_port_of_a_stopped_agent(on: &'static Runtime) {
    let [host, laptop] = ["doctor-host", "doctor-laptop"].map(|name| Machine::new(on, name));
    let port = reserved_address().port();
    let _server = ready(host.serve("pico.test", &format!("{STATE}proxy.ports: {port}")));
    laptop.log_in(&host, "alice");
    host.run(&format!("port add alice-db {port}")).ok();
    let run = doctor(&laptop, dns(&[DOMAIN, WILDCARD]));
    assert!(checks(&run, "FAILED").is_empty(), "{run:?}");
    assert!(run.out.contains(&format!("connected to 127.0.0.1:{port}")), "{run:?}");
}

fn doctor_ignores_the_port_of_a_suspended_tenant(on: &'static Runtime) {
    let host = Machine::new(on, "doctor-suspended");
    let port = reserved_address().port();
    let _server = ready(host.serve("pico.test", &format!("{STATE}proxy.ports: {port}")));
    host.run("invite alice").ok();
    host.run(&format!("port add alice-db {port}")).ok();
    host.run("tenant suspend alice").ok();
    assert_eq!(host.json(&format!("port show {port}"))["status"], "failed");
    doctor(&host, dns(&[DOMAIN, WILDCARD])).ok();
}

fn doctor_reports_each_port_that_cannot_open(on: &'static Runtime) {
    let host = Machine::new(on, "doctor-taken");
    let squatters = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
    let ports = squatters.each_ref().map(|socket| socket.local_addr().unwrap().port());
    let _server = ready(host.serve("pico.test", &format!("{STATE}proxy.ports: {ports:?}")));
    for port in ports {
        host.run(&format!("port add db{port} {port}"));
        until_slowly("the failure", || {
            host.json(&format!("port show {port}"))["status"] == "failed"
        });
    }
    let run = doctor(&host, dns(&[DOMAIN, WILDCARD]));
    for port in ports {
        fails(&run, "Port", &format!("port {port}: "));
    }
}

fn list_of_ports_skips_the_servers_own(on: &'static Runtime) {
    let host = Machine::new(on, "ports-list");
    let [public, fixed] = [reserved_address(), reserved_address()];
    let [number, own] = [public.port(), fixed.port()];
    let more = format!(
        "{STATE}proxy.ports: [{number}, {own}]\nproxy.tcp: [{{ bind-addr: '{fixed}', endpoint: db }}]"
    );
    let _server = ready(host.serve("localhost", &more));
    let run = host.run(&format!("port add game {own}"));
    assert!(run.code == Some(1) && run.err.contains(&format!("which is {number}")), "{run:?}");
    host.run(&format!("port add game {number}")).ok();
}

fn port_with_the_default_protocol_names_the_flag_for_udp(on: &'static Runtime) {
    let (_host, _server, laptop, _port) = set_up(on, "ports-default", "");
    for (flags, has_hint) in [("", true), ("--tcp", false), ("--udp", false), ("", false)] {
        let run = laptop.run(&format!("port add alice-vpn {flags}"));
        assert_eq!((run.code, run.err.contains("--udp")), (Some(0), has_hint), "{run:?}");
    }
}
