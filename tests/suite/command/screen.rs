//! Tests for the agent's output modes: live screen, plain lines, JSON and quiet.
#![cfg(unix)]
#![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test")]

use crate::streams::{DOWNLOAD, EVENTS, SWITCHED, open};
use pico_support::e2e::{
    PATIENCE, Process, Runtime, Scripted, Server, Service, add_settings, dead_address,
};
use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};
use rustix::termios::{LocalModes, Winsize, tcgetattr, tcsetwinsize};
use serde_json::Value;
use std::fs::{self, File};
use std::io::{Read as _, Write as _};
use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::process::{Child, Command};
use std::sync::mpsc::{Receiver, channel};
use std::thread;

pico_support::once!(
    live_screen_shows_the_endpoint_status_and_requests,
    pico_http_on_a_terminal_does_not_wait_for_open_responses,
    other_agents_finish_their_requests_and_show_how_to_exit,
    live_screen_shows_a_hint_and_does_not_mark_an_upgrade_as_failed,
    prompt_for_a_password_is_not_a_failed_request,
    no_color_disables_colors,
    pressing_p_pauses_the_agent_and_exit_restores_the_terminal,
    log_lines_are_not_truncated_on_a_narrow_terminal,
    id_of_a_failed_request_is_not_truncated,
    dumb_terminal_gets_no_escape_sequences,
    json_mode_prints_one_object_per_event,
    a_quiet_agent_prints_nothing_but_its_log,
    quiet_agent_logs_requests_at_info_level,
    status_table_adapts_to_a_terminal_resize,
    multi_worker_agent_labels_requests_by_endpoint_and_reports_shutdown_once,
);

fn live_screen_shows_the_endpoint_status_and_requests(on: &'static Runtime) {
    let mut server = Server::start(on, &[]);
    let service = Service::start("one");
    let url = format!("http://{}", server.upstream);
    let mut screen = Screen::open(on, &[], &["shop", &service.target(), "--connect.url", &url]);
    screen.wait_for(&format!("Endpoint   shop  ->  http://{}", service.target()));
    screen.wait_for("\u{1b}[32monline\u{1b}[0m   node pico-");
    screen.wait_for("Access     anyone");

    let mut client = server.client();
    assert_eq!(client.call("GET", "/", "shop", "").text(), "one");
    screen.wait_for("GET    /  ");
    screen.wait_for("Requests   1");

    screen.resize(30);
    server.process.kill();
    screen.wait_for("\u{1b}[31moffline\u{1b}[0m");
    let text = screen.stop();
    let after = &text[text.find("\u{1b}[31moffline").unwrap()..];
    assert!(after.contains("Stopped"), "{text}");
    for line in after.lines() {
        assert!(console_width(line) <= 30, "{line:?}");
    }
}

/// Returns a command that exposes `service` as `shop`, and starts with `words`.
fn expose(on: &Runtime, words: &str, service: &Scripted, server: &Server) -> Command {
    let arguments = format!(
        "{words} shop {} --no-inspect --connect.url http://{}",
        service.address, server.upstream
    );
    let mut command = on.command();
    command.args(arguments.split(' ')).env_remove("NO_COLOR").env("TERM", "xterm");
    add_settings(&mut command);
    command
}

fn pico_http_on_a_terminal_does_not_wait_for_open_responses(on: &'static Runtime) {
    let (server, service) = (Server::start(on, &[]), Scripted::start());
    let mut screen = Screen::run(expose(on, "http --name", &service, &server));
    screen.wait_for("online");
    let open = [SWITCHED, EVENTS, "", DOWNLOAD].map(|head| open(&server, &service, "/", head));
    // The client of the download does not read.
    let mut download = open[3][1].writer();
    thread::spawn(move || while download.write_all(&[0; 8192]).is_ok() {});
    screen.signal("-INT");
    screen.wait_for("Stopped    4 requests aborted");
    assert_eq!(screen.child.wait().unwrap().code(), Some(0));
}

fn other_agents_finish_their_requests_and_show_how_to_exit(on: &'static Runtime) {
    let (servers, service) = ([(); 4].map(|()| Server::start(on, &[])), Scripted::start());
    let interrupt = |words, server| {
        let mut screen = Screen::run(expose(on, words, &service, server));
        screen.wait_for("online");
        let request = open(server, &service, "/", "");
        screen.signal("-INT");
        screen.wait_for("Stopping");
        (screen, request)
    };
    let (mut agent, first) = interrupt("agent http", &servers[0]);
    agent.wait_for("Ctrl-C again");
    let (mut patient, second) = interrupt("http --grace-period 5m --name", &servers[1]);
    let mut script = Process::start("pico", &mut expose(on, "http --name", &service, &servers[2]));
    script.wait_for("the endpoint", |line| line.contains(" online ").then_some(()));
    let third = open(&servers[2], &service, "/", "");
    script.signal("INT");
    script.wait_for("the shutdown", |line| line.contains("Stopping").then_some(()));

    // They all outlast the short grace period of an agent that is interrupted later.
    let (mut hasty, _aborted) = interrupt("http --name", &servers[3]);
    hasty.wait_for("Stopped    1 requests aborted");
    for [mut client, mut connection] in [first, second, third] {
        connection.send("HTTP/1.1 204 No Content\r\n\r\n").unwrap();
        assert_eq!(client.response("GET").status, 204);
    }
    agent.wait_for("Stopped    0 requests aborted");
    patient.wait_for("Stopped    0 requests aborted");
    assert_eq!(script.wait().status.code(), Some(0));
}

fn live_screen_shows_a_hint_and_does_not_mark_an_upgrade_as_failed(on: &'static Runtime) {
    let (server, service) = (Server::start(on, &[]), Scripted::start());
    let mut screen = Screen::run(expose(on, "http --name", &service, &server));
    screen.wait_for("online");
    drop(open(&server, &service, "/", SWITCHED));
    screen.wait_for("\u{1b}[32m101");
    let rejection = "HTTP/1.1 403 Forbidden\r\nconnection: close\r\ncontent-length: 19\r\n\r\n\
                     Invalid Host header";
    let _open = [(); 2].map(|()| open(&server, &service, "/", rejection));
    screen.wait_for("Requests   3");
    let text = screen.stop();
    assert_eq!(text.matches("--service.host-header rewrite").count(), 1, "{text}");
    assert!(!text.contains("failed"), "{text}");
}

fn prompt_for_a_password_is_not_a_failed_request(on: &'static Runtime) {
    let server = Server::start(on, &[]);
    let service = Scripted::start();
    let mut screen = Screen::run(expose(on, "http --basic-auth a:b --name", &service, &server));
    screen.wait_for("online");
    assert_eq!(server.client().call("GET", "/", "shop", "").status, 401);
    screen.wait_for("Requests   1");
    let text = screen.stop();
    assert!(!text.contains("failed"), "{text}");
}

fn no_color_disables_colors(on: &'static Runtime) {
    let url = format!("http://{}", dead_address());
    let mut screen = Screen::open(on, &[("NO_COLOR", "1")], &["shop", "1", "--connect.url", &url]);
    screen.wait_for("Status     offline  ");
    let text = screen.stop();
    assert!(!text.contains("\u{1b}[31m"), "{text}");
}

fn pressing_p_pauses_the_agent_and_exit_restores_the_terminal(on: &'static Runtime) {
    let url = format!("http://{}", dead_address());
    let mut screen = Screen::open(on, &[("NO_COLOR", "1")], &["shop", "1", "--connect.url", &url]);
    let untouched = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY).unwrap();
    let before = tcgetattr(&untouched).unwrap().local_modes;
    screen.wait_for("press p to pause");
    File::from(screen.terminal.try_clone().unwrap()).write_all(b"p").unwrap();
    screen.wait_for("paused, press p to resume");
    let terminal = screen.terminal.try_clone().unwrap();
    assert!(!tcgetattr(&terminal).unwrap().local_modes.contains(LocalModes::ECHO));
    screen.stop();
    assert_eq!(tcgetattr(&terminal).unwrap().local_modes, before);
}

fn log_lines_are_not_truncated_on_a_narrow_terminal(on: &'static Runtime) {
    let url = format!("http://{}", dead_address());
    let arguments = ["shop", "1", "--connect.url", &url, "--log.level", "info"];
    let mut screen = Screen::open(on, &[("NO_COLOR", "1")], &arguments);
    screen.resize(40);
    screen.wait_for("retry_ms=");
    let text = screen.stop();
    assert!(text.contains("process: drained cut=0"), "{text}");
}

fn id_of_a_failed_request_is_not_truncated(on: &'static Runtime) {
    let server = Server::start(on, &[]);
    let url = format!("http://{}", server.upstream);
    let service = dead_address().to_string();
    let mut screen = Screen::open(on, &[], &["shop", &service, "--connect.url", &url]);
    screen.resize(80);
    screen.wait_for("online");
    let error: Value =
        serde_json::from_str(&server.client().call("GET", "/", "shop", "").text()).unwrap();
    screen.wait_for(&format!("id {}", error["request_id"].as_str().unwrap()));
}

fn dumb_terminal_gets_no_escape_sequences(on: &'static Runtime) {
    let url = format!("http://{}", dead_address());
    let mut screen = Screen::open(on, &[("TERM", "dumb")], &["shop", "1", "--connect.url", &url]);
    screen.wait_for("next attempt in");
    let text = screen.stop();
    assert!(!text.contains('\u{1b}'), "{text}");
}

fn json_mode_prints_one_object_per_event(on: &'static Runtime) {
    let server = Server::start(on, &["--drain-delay", "0s"]);
    let service = Service::start("one");
    let url = format!("http://{}", server.upstream);
    let arguments = ["agent", "http", "shop", &service.target(), "--connect.url", &url, "--json"];
    let mut agent = on.run(&arguments);
    agent.wait_for("the online status", |line| line.contains("\"online\"").then_some(()));
    let mut client = server.client();
    assert_eq!(client.call("GET", "/", "shop", "").text(), "one");
    agent.wait_for("the request", |line| line.contains("\"request\"").then_some(()));
    agent.terminate();
    let ended = agent.wait();
    assert_eq!(ended.status.code(), Some(0));
    let lines = ended.stdout.iter().map(|line| serde_json::from_str::<Value>(line).unwrap());
    let lines: Vec<Value> = lines.collect();
    let of = |event: &str| lines.iter().find(|line| line["event"] == event).unwrap();
    assert_eq!(of("endpoint")["service"], format!("http://{}", service.target()));
    assert_eq!(of("online")["endpoint"], "shop");
    let request = of("request");
    assert_eq!((&request["method"], &request["path"]), (&"GET".into(), &"/".into()));
    assert_eq!((&request["status"], &request["code"]), (&200.into(), &Value::Null));
    assert_eq!(of("stopped")["cut"], 0);
    assert!(lines.iter().all(|line| line["time_ms"].is_u64()));
}

fn a_quiet_agent_prints_nothing_but_its_log(on: &'static Runtime) {
    let url = format!("http://{}", dead_address());
    let mut agent = on.run(&["agent", "http", "shop", "1", "--connect.url", &url, "--quiet"]);
    // Standard error is not a terminal here, so the log format is JSON.
    agent.wait_for("the offline log line", |line| {
        let event: Value = serde_json::from_str(line).ok()?;
        (event["target"] == "tunnel" && event["message"] == "offline").then_some(())
    });
    agent.terminate();
    let ended = agent.wait();
    assert_eq!((ended.stdout, ended.status.code()), (Vec::new(), Some(0)));
}

fn quiet_agent_logs_requests_at_info_level(on: &'static Runtime) {
    let (server, service) = (Server::start(on, &[]), Service::start("one"));
    let (target, url) = (service.target(), format!("http://{}", server.upstream));
    let quiet = ["--connect.url", &url, "--quiet", "--log.level", "info"];
    let mut agent = on.run(&[&["agent", "http", "shop", &target], &quiet[..]].concat());
    agent.wait_for("the online status", |line| line.contains("online").then_some(()));
    assert_eq!(server.client().call("GET", "/a", "shop", "").status, 404);
    agent.wait_for("the request", |line| line.contains(r#""path":"/a""#).then_some(()));
}

fn status_table_adapts_to_a_terminal_resize(on: &'static Runtime) {
    let name = "n".repeat(64);
    let server = Server::start(on, &["--cluster.node-id", &name]);
    let url = format!("http://{}", server.admin);
    let mut command = on.command();
    command.args(["status", "nodes", "--watch", "--url", &url]).env_remove("COLUMNS");
    let mut screen = Screen::run(command);
    screen.wait_for("nnn…");
    assert!(!String::from_utf8_lossy(&screen.seen).contains(&name), "100 columns are too few");
    screen.resize(200);
    screen.wait_for(&name);
}

fn multi_worker_agent_labels_requests_by_endpoint_and_reports_shutdown_once(on: &'static Runtime) {
    let server = Server::start(on, &["--drain-delay", "0s"]);
    let service = Service::start("one");
    let folder = PathBuf::from(env!("CARGO_TARGET_TMPDIR"));
    let file = folder.join(format!("{}-several.yaml", on.name));
    let item = |name: &str| format!("  - {{endpoint: {name}, addr: \"{}\"}}\n", service.target());
    let text = format!("listeners:\n{}{}workers: 2\n", item("shop"), item("wiki"));
    fs::write(&file, text).unwrap();
    let url = format!("http://{}", server.upstream);
    let arguments = ["agent", "start", "--config", file.to_str().unwrap(), "--connect.url", &url];
    for json in [false, true] {
        let mut agent = on.run(&[&arguments[..], if json { &["--json"] } else { &[] }].concat());
        for _ in 0..2 {
            agent.wait_for_next("an online status", |line| {
                (line.contains("online") && !line.contains("retry")).then_some(())
            });
        }
        let mut client = server.client();
        assert_eq!(client.call("GET", "/", "wiki", "").text(), "one");
        agent.wait_for_next("the request", |line| {
            let told = if json { "\"endpoint\":\"wiki\"" } else { "wiki  GET    /  " };
            (line.contains(told) && line.contains("200")).then_some(())
        });
        agent.terminate();
        let ended = agent.wait();
        let words = if json { ["\"stopping\"", "\"stopped\""] } else { ["Stopping ", "Stopped "] };
        let count = |word: &str| ended.stdout.iter().filter(|line| line.contains(word)).count();
        assert_eq!(words.map(count), [1, 1], "{ended:?}");
        assert!(ended.stdout.last().unwrap().contains(words[1]), "{ended:?}");
    }
}

/// An agent or another command running on its own pseudoterminal.
struct Screen {
    child: Child,
    terminal: OwnedFd,
    pieces: Receiver<Vec<u8>>,
    seen: Vec<u8>,
}

impl Screen {
    fn open(on: &Runtime, variables: &[(&str, &str)], arguments: &[&str]) -> Self {
        let mut command = on.command();
        command.env_remove("NO_COLOR").env("TERM", "xterm").envs(variables.iter().copied());
        add_settings(command.args(["agent", "http"]).args(arguments));
        Self::run(command)
    }

    fn run(mut command: Command) -> Self {
        let terminal = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY).unwrap();
        grantpt(&terminal).unwrap();
        unlockpt(&terminal).unwrap();
        let name = ptsname(&terminal, Vec::new()).unwrap();
        let open = || {
            let mut options = File::options();
            options.read(true).write(true).open(name.to_str().unwrap()).unwrap()
        };
        command.stdin(open()).stdout(open()).stderr(open());
        let mut output = File::from(terminal.try_clone().unwrap());
        resize(&terminal, 100);
        Self {
            pieces: {
                let (sender, pieces) = channel();
                thread::spawn(move || {
                    let mut buffer = [0; 4096];
                    // Reading fails once no process has the terminal open, which ends the loop.
                    while let Ok(count @ 1..) = output.read(&mut buffer) {
                        let _ = sender.send(buffer[..count].to_vec());
                    }
                });
                pieces
            },
            child: command.spawn().unwrap(),
            terminal,
            seen: Vec::new(),
        }
    }

    fn resize(&self, columns: u16) {
        resize(&self.terminal, columns);
    }

    fn wait_for(&mut self, word: &str) {
        while !String::from_utf8_lossy(&self.seen).contains(word) {
            let piece = self.pieces.recv_timeout(PATIENCE);
            let text = String::from_utf8_lossy(&self.seen);
            self.seen.extend(piece.unwrap_or_else(|_| panic!("no {word:?} in {text}")));
        }
    }

    fn signal(&self, option: &str) {
        let id = self.child.id().to_string();
        assert!(Command::new("kill").args([option, &id]).status().unwrap().success());
    }

    /// Sends `SIGTERM` to the agent and returns its complete output.
    fn stop(mut self) -> String {
        self.signal("-TERM");
        assert_eq!(self.child.wait().unwrap().code(), Some(0));
        while let Ok(piece) = self.pieces.recv_timeout(PATIENCE) {
            self.seen.extend(piece);
        }
        String::from_utf8(std::mem::take(&mut self.seen)).unwrap()
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        // The child has already exited unless the test failed.
        let _ = self.child.kill();
    }
}

fn resize(terminal: &OwnedFd, columns: u16) {
    let size = Winsize { ws_row: 24, ws_col: columns, ws_xpixel: 0, ws_ypixel: 0 };
    tcsetwinsize(terminal, size).unwrap();
}

/// Returns the display width of a line, ignoring ANSI escape sequences.
fn console_width(line: &str) -> usize {
    let mut left = line;
    let mut width = 0;
    while let Some((before, after)) = left.split_once("\u{1b}[") {
        width += before.trim_end_matches('\r').chars().count();
        left = after.trim_start_matches(|c: char| c.is_ascii_digit() || c == ';').get(1..).unwrap();
    }
    width + left.trim_end_matches('\r').chars().count()
}
