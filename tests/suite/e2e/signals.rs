//! Tests of how servers and agents handle shutdown signals.

use pico_support::e2e::{Agent, Pair, Process, Runtime, Server, Service, skip_without, until};
use std::fs;
use std::io::{self, Read as _, Write as _};
use std::path::PathBuf;
use std::process::Command;

pico_support::on_each_runtime!(
    second_sigterm_aborts_the_drain,
    sighup_before_or_during_a_drain_aborts_no_request,
    pending_dns_lookup_does_not_delay_agent_shutdown,
    sighup_starts_a_drain_unless_the_signal_is_ignored,
);

fn second_sigterm_aborts_the_drain(on: Pair) {
    for which in ["server", "agent"] {
        let service = Service::start("slow");
        let server = Server::start(on.server, &["--drain-delay", "0s"]);
        let agent = Agent::start(on.agent, &server, "slow", &service.target());
        let mut client = server.client();
        client.head("GET", "/hang/on", "slow", "");
        assert_eq!(service.arrival(), "/hang/on");
        let (mut ends, stays) = match which {
            "server" => (server.process, agent.process),
            _ => (agent.process, server.process),
        };
        ends.terminate();
        ends.wait_for("the drain to start", |line| {
            (line.contains("draining") || line.contains("Stopping")).then_some(())
        });
        ends.terminate();
        let ended = ends.wait();
        assert_eq!(ended.status.code(), Some(1), "{which}: {ended:?}");
        let says = ended.stderr.iter().filter(|line| line.contains("a second signal")).count();
        assert_eq!(says, 1, "{which}: {ended:?}");
        drop(stays);
    }
}

fn sighup_before_or_during_a_drain_aborts_no_request(on: Pair) {
    let service = Service::start("slow");
    // With one worker, as in the agent, the thread that handles signals also carries the call.
    // The server has no key file, which SIGHUP would reload.
    let server = Server::start_bare(on.server, &["--drain-delay", "0s", "--workers", "1"]);
    let agent = Agent::start(on.agent, &server, "slow", &service.target());
    let mut client = server.client();
    let mut writer = client.writer();
    client.head("POST", "/echo", "slow", "transfer-encoding: chunked\r\n");
    let head = client.response_head();
    let mut echo = client.body(&head, "POST");
    let mut both = [agent.process, server.process];
    for (process, word) in both.iter_mut().zip(["Stopping", "draining"]) {
        // The process may have inherited an ignored SIGHUP from the test runner, as under `nohup`.
        process.signal(if pico_shell::platform::ignores_hangup() { "TERM" } else { "HUP" });
        process.wait_for("the drain to start", |line| line.contains(word).then_some(()));
        process.hang_up();
        until("delivery of the signal", || !has_pending_signal(process));
        // Echo two bytes, because the first may pass in the same turn that receives the signal.
        for _ in 0..2 {
            writer.write_all(b"1\r\nx\r\n").expect("the call is not aborted");
            echo.read_exact(&mut [0]).expect("the call is not aborted");
        }
    }
    writer.write_all(b"0\r\n\r\n").expect("the call is not aborted");
    io::copy(&mut echo.chain(writer), &mut io::sink()).expect("the call is not aborted");
    for process in both {
        let ended = process.wait();
        assert!(ended.status.success(), "{ended:?}");
    }
}

/// Returns whether the process has a signal that no thread has handled yet. Always false outside
/// Linux.
fn has_pending_signal(process: &Process) -> bool {
    let status = fs::read_to_string(format!("/proc/{}/status", process.id())).unwrap_or_default();
    let pending = status.lines().find_map(|line| line.strip_prefix("ShdPnd:"));
    pending.is_some_and(|mask| mask.trim().chars().any(|digit| digit != '0'))
}

fn sighup_starts_a_drain_unless_the_signal_is_ignored(on: &'static Runtime) {
    let ports = ["proxy", "upstream", "admin", "gossip"];
    let ports = ports.map(|port| format!("--{port}.bind-addr 127.0.0.1:0")).join(" ");
    let run = format!(r#"exec "$0" server {ports}"#);
    // Skip the default case if the test runner itself ignores SIGHUP, because children inherit
    // that.
    let usual = (!pico_shell::platform::ignores_hangup()).then_some(("true", 1));
    for (before, code) in usual.into_iter().chain([("trap '' HUP", 0)]) {
        let delay = if code == 0 { "1s" } else { "30s" };
        let script = format!("{before}; {run} --drain-delay {delay}");
        let mut server = Process::start("a server", &mut on.shell(&script));
        server.wait_for("readiness", |line| line.contains("ready").then_some(()));
        server.hang_up();
        if code == 1 {
            server.wait_for("the drain to start", |line| line.contains("draining").then_some(()));
        }
        server.terminate();
        let ended = server.wait();
        assert_eq!(
            ended.status.code(),
            Some(code),
            "only a second signal aborts the drain: {ended:?}"
        );
    }
}

/// Runs the agent in a private network namespace whose DNS server never responds.
fn pending_dns_lookup_does_not_delay_agent_shutdown(on: &'static Runtime) {
    let network = "ip link set lo up && ip route add 10.9.9.9 dev lo";
    let mut command = Command::new("unshare");
    let able = command.args(["-rmn", "sh", "-c", network]).status();
    if !able.is_ok_and(|status| status.success()) {
        return skip_without("namespaces");
    }
    let servers = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join(format!("{}.conf", on.name));
    fs::write(&servers, "nameserver 10.9.9.9\n").expect("a file can be written");
    let script = format!(r#"{network} && mount --bind "$0" /etc/resolv.conf && exec "$@""#);
    let mut command = Command::new("unshare");
    command.args(["-rmn", "sh", "-c", &script]).arg(servers).arg(on.path());
    command.args(["agent", "http", "web", "1", "--connect.url", "http://slow.example:8002"]);
    // Make the lookup take longer than the test's own timeout.
    command.env("RES_OPTIONS", "timeout:30 attempts:5").env("NO_COLOR", "1");
    let mut agent = Process::start("an agent without names", &mut command);
    agent.wait_for("the agent to start", |line| line.contains("Endpoint").then_some(()));
    // The lookup is in progress once the agent has a UDP socket to port 53.
    let sockets = format!("/proc/{}/net/udp", agent.id());
    until("the DNS lookup", || {
        fs::read_to_string(&sockets).expect("the agent is running").contains(":0035 ")
    });
    agent.terminate();
    let ended = agent.wait();
    assert_eq!(ended.status.code(), Some(0), "{ended:?}");
}
