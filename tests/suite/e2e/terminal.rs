//! Tests of a server that receives SIGHUP from the kernel because its terminal has closed, and of
//! the state in which an agent leaves its terminal.
#![cfg(target_os = "linux")]
#![allow(clippy::unwrap_used, reason = "what a test does not expect fails it")]

use crate::kit::Authority;
use pico_support::e2e::{Process, Runtime, dead_address, skip_without, until};
use rustix::fd::OwnedFd;
use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};
use rustix::termios::{LocalModes, tcgetattr};
use std::fs::File;
use std::io::{BufRead as _, BufReader};
use std::path::PathBuf;
use std::process::Command;

pico_support::on_each_runtime!(
    server_drains_when_its_terminal_closes_with_or_without_tls,
    terminal_echo_is_restored_after_sigterm_and_sigquit,
    an_agent_in_the_background_does_not_draw_over_its_terminal,
    only_pico_http_on_a_terminal_starts_the_inspector_by_default,
);

/// A command prefix that starts a new session, with default SIGHUP handling and with standard input
/// as the controlling terminal.
const IN_A_SESSION: &str = "env --default-signal=HUP setsid --ctty";

fn begins_sessions() -> bool {
    let able = Command::new("sh").args(["-c", &format!("{IN_A_SESSION} --version")]).output();
    able.is_ok_and(|output| output.status.success())
}

/// Opens a pseudoterminal and returns its master side and the path of its device.
fn terminal() -> (OwnedFd, String) {
    // `CLOEXEC` prevents processes spawned by other tests from keeping the terminal open.
    let flags = OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC;
    let terminal = openpt(flags).unwrap();
    grantpt(&terminal).unwrap();
    unlockpt(&terminal).unwrap();
    let name = ptsname(&terminal, Vec::new()).unwrap();
    (terminal, name.into_string().unwrap())
}

fn terminal_echo_is_restored_after_sigterm_and_sigquit(on: &'static Runtime) {
    if !begins_sessions() {
        return skip_without("setsid");
    }
    for signal in ["TERM", "QUIT"] {
        let (terminal, name) = terminal();
        let echoes = || tcgetattr(&terminal).unwrap().local_modes.contains(LocalModes::ECHO);
        let agent = r#""$0" agent http a 1 --connect.url http://127.0.0.1:1"#;
        let run =
            format!("ulimit -c 0; export TERM=vt100; exec {IN_A_SESSION} {agent} <>{name} >&0");
        let agent = Process::start("an agent", &mut on.shell(&run));
        until("terminal echo to be disabled", || !echoes());
        agent.signal(signal);
        agent.wait();
        assert!(echoes(), "{signal}");
    }
}

fn only_pico_http_on_a_terminal_starts_the_inspector_by_default(on: &'static Runtime) {
    if !begins_sessions() {
        return skip_without("setsid");
    }
    let (service, server) = (dead_address(), dead_address());
    for (command, expected) in
        [("http", true), ("http --no-inspect", false), ("agent http a", false)]
    {
        let (terminal, name) = terminal();
        let flags = format!("--connect.url http://{server} --inspector.port 0");
        let agent = format!(r#""$0" {command} {service} {flags}"#);
        let run = format!("export TERM=vt100; exec {IN_A_SESSION} {agent} <>{name} >&0");
        let _agent = Process::start("an agent", &mut on.shell(&run));
        let (mut shown, mut lines) = (String::new(), BufReader::new(File::from(terminal)));
        while !shown.split_once("Reason").is_some_and(|(_, rest)| rest.contains("Requests")) {
            lines.read_line(&mut shown).unwrap();
        }
        assert_eq!(shown.contains("Inspector  http://127.0.0.1:"), expected, "{command}: {shown}");
    }
}

fn an_agent_in_the_background_does_not_draw_over_its_terminal(on: &'static Runtime) {
    if !begins_sessions() {
        return skip_without("setsid");
    }
    let (terminal, name) = terminal();
    let agent = r#""$0" agent http a 1 --connect.url http://127.0.0.1:1"#;
    let job = format!("set -m; timeout -k 1 60 {agent} & trap \"kill $!\" TERM; wait");
    let run =
        format!(r#"export TERM=vt100; exec {IN_A_SESSION} sh -c '{job}' "$0" <>{name} >&0 2>&0"#);
    let shell = Process::start("a shell", &mut on.shell(&run));
    let mut shown = String::new();
    let mut lines = BufReader::new(File::from(terminal));
    while shown.matches("offline").count() < 2 {
        lines.read_line(&mut shown).unwrap();
    }
    shell.terminate();
    shell.wait();
    // Allow only color escape sequences, which are the only ones that end in `m`.
    let mut ends =
        shown.split("\x1b[").skip(1).map(|rest| rest.chars().find(char::is_ascii_alphabetic));
    assert!(ends.all(|end| end == Some('m')), "{shown:?}");
}

fn server_drains_when_its_terminal_closes_with_or_without_tls(on: &'static Runtime) {
    if !begins_sessions() {
        return skip_without("setsid");
    }
    let pair = Authority::new("a terminal's").issue(&["localhost"]);
    let both = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join(format!("{}-terminal.pem", on.name));
    std::fs::write(&both, format!("{}{}", pair.cert, pair.key)).unwrap();
    let ports = ["proxy", "upstream", "admin", "gossip"];
    let ports = ports.map(|port| format!("--{port}.bind-addr 127.0.0.1:0")).join(" ");
    for tls in ["", r#"--proxy.tls.cert "$1""#] {
        let (terminal, name) = terminal();
        let server = format!(r#""$0" server --drain-delay 0s {ports} {tls}"#);
        let run = format!("exec {IN_A_SESSION} {server} < {name}");
        let mut server = Process::start("a server", on.shell(&run).arg(&both));
        server.wait_for("readiness", |line| line.contains("ready").then_some(()));
        drop(terminal);
        let ended = server.wait();
        assert_eq!(ended.status.code(), Some(0), "{tls:?} {ended:?}");
        assert!(ended.stderr.iter().any(|line| line.contains("drained")), "{ended:?}");
    }
}
