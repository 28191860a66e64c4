//! `pico forward` with real sockets (`spec/tcp.md`).

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use crate::tokens::{Folder, KEY, now, sign, sign_with};
use pico_support::e2e::{
    Answer, Check, ConnectProxy, PATIENCE, Pattern, Process, Runtime, Server, add_settings,
    dead_address, deploy, until,
};
use serde_json::{Value, json};
use socket2::SockRef;
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::process::{Child, Stdio};
use std::time::Duration;

mod sockets {
    use super::{
        local_port_forwards_data_half_closes_and_resets,
        peer_that_leaves_after_its_fin_is_released, stdio_carries_data_and_half_closes,
    };

    pico_support::on_each_runtime!(
        local_port_forwards_data_half_closes_and_resets,
        stdio_carries_data_and_half_closes,
        peer_that_leaves_after_its_fin_is_released,
    );
}

pico_support::once!(
    stdio_reports_failures_only_on_standard_error,
    ports_from_a_config_file_use_tls_an_http_proxy_and_a_reloaded_token,
    connection_survives_a_key_rotation_only_with_a_new_token,
    stdio_writes_the_data_that_precedes_a_reset,
    stdio_fails_writes_after_a_reset_while_output_is_unread,
    local_port_listens_on_both_loopback_addresses,
    invalid_arguments_are_usage_errors,
    stdio_exits_when_its_client_leaves_during_an_outage,
    stdio_survives_a_killed_node_and_resets_on_a_signal,
);

const SIZE: u64 = 2 << 20;

fn agent(on: &Runtime, server: &Server, endpoint: &str) -> (Process, TcpListener) {
    let service = TcpListener::bind("127.0.0.1:0").unwrap();
    let (addr, url) = (service.local_addr().unwrap(), format!("http://{}", server.upstream));
    let mut agent = on.run(&["agent", "tcp", endpoint, &addr.to_string(), "--connect.url", &url]);
    agent.wait_for("the agent to come online", |line| line.contains(" online ").then_some(()));
    (agent, service)
}

fn port(forward: &mut Process, endpoint: &str) -> SocketAddr {
    forward.wait_for("the local port", |line| {
        let line: Value = serde_json::from_str(line).ok()?;
        line["address"].as_str().filter(|_| line["endpoint"] == endpoint)?.parse().ok()
    })
}

fn patient(socket: TcpStream) -> TcpStream {
    socket.set_read_timeout(Some(PATIENCE)).unwrap();
    socket
}

/// Returns the client's end and the service's end of a connection that has carried a greeting.
fn connect(port: SocketAddr, service: &TcpListener) -> [TcpStream; 2] {
    let mut ends = [TcpStream::connect(port).unwrap(), service.accept().unwrap().0].map(patient);
    ends[1].write_all(b"x").unwrap();
    ends[0].read_exact(&mut [0]).unwrap();
    ends
}

fn is_reset(mut socket: &TcpStream) -> bool {
    socket.read(&mut [0]).is_err_and(|error| error.kind() == ErrorKind::ConnectionReset)
}

fn reset(socket: TcpStream) {
    SockRef::from(&socket).set_linger(Some(Duration::ZERO)).unwrap();
    drop(socket);
}

/// Writes the test pattern to `sender` and calls `end`, while `receiver` reads it up to its end.
fn transfer<W: io::Write + Send>(mut sender: W, end: fn(W), mut receiver: impl io::Read) {
    std::thread::scope(|scope| {
        scope.spawn(move || {
            io::copy(&mut Pattern::new(SIZE), &mut sender).unwrap();
            end(sender);
        });
        assert_eq!(io::copy(&mut receiver, &mut Check::new()).unwrap(), SIZE);
    });
}

fn finish(socket: &TcpStream) {
    socket.shutdown(Shutdown::Write).unwrap();
}

fn stdio(on: &Runtime, endpoint: &str, server: SocketAddr) -> Child {
    let mut command = on.command();
    command.args(["forward", endpoint, "--stdio", "--url", &format!("http://{server}")]);
    add_settings(&mut command);
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap()
}

fn local_port_forwards_data_half_closes_and_resets(on: &'static Runtime) {
    let server = Server::start(on, &[]);
    let (_agent, service) = agent(on, &server, "db");
    let mut forward = on.run(&["forward", "db", "0", "--url", &format!("http://{}", server.proxy)]);
    let port = port(&mut forward, "db");
    assert!(port.ip().is_loopback());
    for first in 0..2 {
        let ends = connect(port, &service);
        for at in [first, 1 - first] {
            transfer(&ends[at], finish, &ends[1 - at]);
        }
        let mut ends = Vec::from(connect(port, &service));
        reset(ends.remove(first));
        assert!(is_reset(&ends[0]));
    }
    let ends = connect(port, &service);
    forward.terminate();
    forward.wait_for("the shutdown", |line| line.contains("\"connections\"").then_some(()));
    for at in 0..2 {
        transfer(&ends[at], finish, &ends[1 - at]);
    }
    assert!(forward.wait().status.success());
}

fn peer_that_leaves_after_its_fin_is_released(on: &'static Runtime) {
    let server = Server::start(on, &[]);
    let (_agent, service) = agent(on, &server, "db");
    let mut forward = on.run(&["forward", "db", "0", "--url", &format!("http://{}", server.proxy)]);
    let port = port(&mut forward, "db");
    let half_close = |side: usize| {
        let mut ends = connect(port, &service);
        ends.swap(0, side);
        finish(&ends[0]);
        assert_eq!(ends[1].read(&mut [0]).unwrap(), 0);
        ends
    };
    let staying = [0, 1].map(half_close);
    let abandoned = [0, 1].map(half_close).map(|[leaving, other]| {
        reset(leaving);
        other
    });
    for socket in abandoned {
        until("the reset", || socket.take_error().unwrap().is_some());
    }
    for [mut finished, mut other] in staying {
        other.write_all(b"x").unwrap();
        finished.read_exact(&mut [0]).unwrap();
    }
}

fn stdio_carries_data_and_half_closes(on: &'static Runtime) {
    let server = Server::start(on, &[]);
    let (_agent, service) = agent(on, &server, "db");
    for client_first in [true, false] {
        let mut child = stdio(on, "db", server.proxy);
        let local = patient(service.accept().unwrap().0);
        for up in [client_first, !client_first] {
            if up {
                transfer(child.stdin.take().unwrap(), drop, &local);
            } else {
                transfer(&local, finish, child.stdout.take().unwrap());
            }
        }
        let output = child.wait_with_output().unwrap();
        assert!(output.status.success() && output.stderr.is_empty(), "{output:?}");
    }
}

fn stdio_survives_a_killed_node_and_resets_on_a_signal(on: &'static Runtime) {
    let mut server = Server::start(on, &[]);
    let (_agent, service) = agent(on, &server, "db");
    let mut child = stdio(on, "db", server.proxy);
    let mut local = patient(service.accept().unwrap().0);
    child.stdin.as_mut().unwrap().write_all(b"x").unwrap();
    local.read_exact(&mut [0]).unwrap();
    server.process.kill();
    let _server = std::thread::scope(|scope| {
        scope.spawn(|| transfer(&local, finish, child.stdout.take().unwrap()));
        let ports =
            [("proxy", server.proxy), ("upstream", server.upstream), ("admin", server.admin)];
        let [proxy, upstream, admin] = ports.map(|(port, at)| format!("--{port}.bind-addr={at}"));
        on.run(&["server", &proxy, &upstream, &admin, "--gossip.bind-addr=127.0.0.1:0"])
    });
    std::process::Command::new("sh")
        .args(["-c", &format!("kill {}", child.id())])
        .status()
        .unwrap();
    assert!(is_reset(&local));
    let output = child.wait_with_output().unwrap();
    assert!(output.status.code().is_none() && output.stderr.is_empty(), "{output:?}");
}

fn stdio_exits_when_its_client_leaves_during_an_outage(on: &'static Runtime) {
    let mut server = Server::start(on, &[]);
    let (_agent, service) = agent(on, &server, "db");
    let mut child = stdio(on, "db", server.proxy);
    let mut local = patient(service.accept().unwrap().0);
    child.stdin.as_mut().unwrap().write_all(b"x").unwrap();
    local.read_exact(&mut [0]).unwrap();
    server.process.kill();
    (child.stdin, child.stdout) = (None, None);
    until("the exit", || child.try_wait().unwrap().is_some());
    assert_eq!(child.wait().unwrap().code(), Some(1));
}

fn stdio_reports_failures_only_on_standard_error(on: &'static Runtime) {
    let fails = |mut child: Child, cause: &str| {
        let _open = child.stdin.take();
        let output = child.wait_with_output().unwrap();
        let told = String::from_utf8_lossy(&output.stderr).contains(cause);
        assert!(output.status.code() == Some(1) && output.stdout.is_empty() && told, "{output:?}");
    };
    let server = Server::start(on, &[]);
    let (_agent, service) = agent(on, &server, "db");
    fails(stdio(on, "other", server.proxy), "502 no_upstream");
    fails(stdio(on, "db", server.upstream), "--url");
    fails(stdio(on, "db", dead_address()), "connection refused");
    let mut child = stdio(on, "db", server.proxy);
    let mut local = patient(service.accept().unwrap().0);
    child.stdin.as_mut().unwrap().write_all(b"x").unwrap();
    local.read_exact(&mut [0]).unwrap();
    reset(local);
    fails(child, "reset");
}

fn stdio_writes_the_data_that_precedes_a_reset(on: &'static Runtime) {
    let server = Server::start(on, &[]);
    let (_agent, service) = agent(on, &server, "db");
    for _ in 0..8 {
        let mut child = stdio(on, "db", server.proxy);
        let (mut input, mut local) = (child.stdin.take().unwrap(), service.accept().unwrap().0);
        input.write_all(b"x").unwrap();
        local.read_exact(&mut [0]).unwrap();
        local.write_all(b"FATAL").unwrap();
        reset(local);
        let output = child.wait_with_output().unwrap();
        assert!(output.status.code() == Some(1) && output.stdout == b"FATAL", "{output:?}");
    }
}

fn stdio_fails_writes_after_a_reset_while_output_is_unread(on: &'static Runtime) {
    let server = Server::start(on, &[]);
    let (_agent, service) = agent(on, &server, "db");
    let mut child = stdio(on, "db", server.proxy);
    let (mut input, mut local) = (child.stdin.take().unwrap(), service.accept().unwrap().0);
    // This is more than a pipe holds.
    local.write_all(&vec![0; 100_000]).unwrap();
    child.stdout.as_mut().unwrap().read_exact(&mut [0]).unwrap();
    reset(local);
    let (sender, receiver) = std::sync::mpsc::channel();
    std::thread::spawn(move || sender.send(io::copy(&mut io::repeat(0), &mut input)));
    let written = receiver.recv_timeout(PATIENCE);
    assert_eq!(child.wait_with_output().unwrap().status.code(), Some(1));
    assert!(matches!(written, Ok(Err(_))), "{written:?}");
}

fn ports_from_a_config_file_use_tls_an_http_proxy_and_a_reloaded_token(on: &'static Runtime) {
    let folder = Folder::new();
    let keys = folder.write("keys", KEY);
    let dir = keys.strip_suffix("keys").unwrap();
    assert!(on.run(&["cert", "server", "pico.test", "--dir", dir]).wait().status.success());
    let [cert, key] = ["pem", "key"].map(|end| format!("{dir}pico.test.{end}"));
    let tls = ["--proxy.tls.cert", &cert, "--proxy.tls.key", &key];
    let server = Server::start(on, &[&tls[..], &["--proxy.auth.keys-file", &keys]].concat());
    let agents = ["db", "ssh"].map(|endpoint| agent(on, &server, endpoint));
    let target = server.proxy;
    let proxy =
        ConnectProxy::start(move |_| Answer::Open(b"HTTP/1.1 200 OK\r\n\r\n".into(), target));
    let write_token = |endpoint: &str| {
        let claims = json!({"aud": "pico-proxy", "exp": now() + 600, "endpoints": [endpoint]});
        folder.write("token", &sign(&claims))
    };
    let text = format!(
        "url: https://pico.test\ntoken-file: {}\ntls: {{root-cas: '{dir}ca.pem'}}\n\
         listeners: [{{endpoint: db, addr: 0}}, {{endpoint: ssh, addr: 0}}]\n",
        write_token("db")
    );
    let file = folder.write("forward.yaml", &text);
    assert!(on.run(&["config", "check", &file]).wait().status.success());
    let mut command = on.command();
    command.args(["forward", "--config", &file]).env_remove("no_proxy").env_remove("NO_PROXY");
    command.env_remove("https_proxy").env("HTTPS_PROXY", format!("http://{}", proxy.address));
    let mut forward = deploy(&mut command);
    let [db, ssh] = ["db", "ssh"].map(|endpoint| port(&mut forward, endpoint));
    let ends = connect(db, &agents[0].1);
    assert!(proxy.request().starts_with("CONNECT pico.test:443 "));
    assert!(is_reset(&patient(TcpStream::connect(ssh).unwrap())));
    forward.wait_for("the refusal", |line| line.contains("403 forbidden").then_some(()));

    write_token("ssh");
    let service = agents[1].1.try_clone().unwrap();
    std::thread::spawn(move || service.accept().unwrap().0.write_all(b"x"));
    until("the new token to be used", || {
        TcpStream::connect(ssh).and_then(|socket| patient(socket).read_exact(&mut [0])).is_ok()
    });
    transfer(&ends[0], finish, &ends[1]);
    forward.kill();
    assert!(is_reset(&ends[0]));
}

fn connection_survives_a_key_rotation_only_with_a_new_token(on: &'static Runtime) {
    const NEW_KEY: &str = "AQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQE=";
    let folder = Folder::new();
    let keys = folder.write("keys", &format!("{KEY}\n{NEW_KEY}\n"));
    let server = Server::start(on, &["--proxy.auth.keys-file", &keys]);
    let (_agent, service) = agent(on, &server, "db");
    let claims = json!({"aud": "pico-proxy", "exp": now() + 600, "endpoints": ["db"]});
    let url = format!("http://{}", server.proxy);
    let start = |name: &str| {
        let token = folder.write(name, &sign(&claims));
        on.run(&["forward", "db", "0", "--url", &url, "--token-file", &token])
    };
    let mut renewed = start("renewed");
    let mut outdated = start("outdated");
    let surviving = connect(port(&mut renewed, "db"), &service);
    let ending = connect(port(&mut outdated, "db"), &service);

    folder.write("renewed", &sign_with(&[1; 32], &claims));
    folder.write("keys", NEW_KEY);
    server.process.hang_up();
    assert!(is_reset(&ending[0]));
    transfer(&surviving[0], finish, &surviving[1]);
    transfer(&surviving[1], finish, &surviving[0]);
}

fn local_port_listens_on_both_loopback_addresses(on: &'static Runtime) {
    let Ok(taken) = TcpListener::bind("[::1]:0") else {
        return eprintln!("skipped: this machine has no IPv6");
    };
    let url = format!("http://{}", dead_address());
    let start = |addr: &str| on.run(&["forward", "db", addr, "--url", &url]);
    for addr in ["0", "localhost:0", "[localhost]:0"] {
        let mut forward = start(addr);
        let port = port(&mut forward, "db").port();
        for host in ["127.0.0.1", "::1"] {
            let _client = TcpStream::connect((host, port));
            let is_logged = |line: &str| {
                let line: Value = serde_json::from_str(line).ok()?;
                line["peer"].as_str()?.contains(host).then_some(())
            };
            forward.wait_for("the connection", is_logged);
        }
    }
    for taken in [taken, TcpListener::bind("127.0.0.1:0").unwrap()] {
        let ended = start(&taken.local_addr().unwrap().port().to_string()).wait();
        assert_eq!(ended.status.code(), Some(1));
    }
}

fn invalid_arguments_are_usage_errors(on: &'static Runtime) {
    let folder = Folder::new();
    let twice = "listeners: [{endpoint: a, addr: 1}, {endpoint: b, addr: 1}]";
    let twice = folder.write("twice.yaml", twice);
    let typo = folder.write("typo.yaml", "listeners: [{endpoint: a, adr: 1}]");
    let cases: [(&[&str], &str); 9] = [
        (&[], "ENDPOINT"),
        (&["db"], "PORT"),
        (&["db", "65536"], "PORT"),
        (&["a/b", "0"], "ENDPOINT"),
        (&["db", "0", "--stdio"], "--stdio"),
        (&["db", "0", "--token", "a b"], "token"),
        (&["db", "0", "--connect.tls.server-name", "a"], "https://"),
        (&["--config", &twice], "twice.yaml:1:"),
        (&["--config", &typo], "adr"),
    ];
    for (args, named) in cases {
        let ended = on.run(&[&["forward"], args].concat()).wait();
        assert!(
            ended.status.code() == Some(2) && ended.stderr.concat().contains(named),
            "{ended:?}"
        );
    }
}
