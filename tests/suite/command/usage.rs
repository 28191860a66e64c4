//! Command-line tests of error messages, help, exit codes and a basic proxied request.
#![cfg(unix)]
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use pico_support::e2e::{
    Pair, Runtime, UNLISTED_COMMANDS, add_settings, behind_time, deploy, listed_commands,
    reserved_address, until, until_some,
};
use rustix::process::{Pid, Signal, kill_process};
use std::io::{BufRead as _, BufReader, Read, Write as _};
use std::net::{TcpListener, TcpStream};
use std::path::PathBuf;
use std::process::{Child, ChildStderr, ChildStdout, Command, Stdio};
use std::thread;

pico_support::on_each_runtime!(
    usage_errors_print_one_line_each_and_exit_with_2,
    invalid_cluster_key_is_reported_without_printing_the_key,
    server_accepts_keys_from_keygen,
    ports_in_use_print_one_line_each_and_exit_with_2,
    the_version_names_the_runtime_and_help_has_examples,
    short_help_of_every_command_fits_on_one_screen,
    help_fits_on_one_screen_and_has_every_command_in_one_group,
    short_help_lists_common_flags_and_points_to_long_help,
    long_help_lists_every_key_under_a_topic_heading,
    help_shows_only_the_flags_that_apply_to_the_protocol,
    blocked_log_output_drops_lines_instead_of_stalling_requests,
    server_exits_with_an_error_if_the_descriptor_limit_is_too_low,
    agent_exits_with_an_error_if_endpoints_exceed_the_descriptor_limit,
    redundant_tunnels_use_at_most_half_of_the_file_descriptors,
    agent_shuts_down_cleanly_after_its_first_worker_has_exited,
    request_is_proxied_and_server_and_agent_exit_cleanly,
    draining_node_keeps_listening_while_a_request_delays_its_exit,
);

fn usage_errors_print_one_line_each_and_exit_with_2(on: &'static Runtime) {
    let file = file(on, "wrong.yaml", "proxy:\n  bind-addr: 127.0.0.1:0\n  timeout: {haed: 1s}\n");
    let file = file.to_str().unwrap();
    let near = format!(
        "pico: {file}:3:13: unknown key proxy.timeout.haed; did you mean proxy.timeout.head?\n"
    );
    let cases: &[(&[&str], &str)] = &[
        (&[], "pico: expected a command; see pico --help\n"),
        (&["server", "--config", file], &near),
        (&["server", "--gossip.tls.cert", "x"], NO_TLS),
        (&["server", "--join", "x"], "pico: unknown flag --join; did you mean --cluster.join?\n"),
        (
            &["agent", "http", "a", "80", "--url=x"],
            "pico: unknown flag --url; did you mean --connect.url?\n",
        ),
        (&["agent", "--url", "x", "http", "80"], "pico: unexpected argument '--url' found\n"),
        (
            &["agent", "--config", "x"],
            "pico: expected a subcommand; did you mean pico agent start --config FILE?\n",
        ),
        (&["server", "--cluster.join", "x"], NO_JOIN),
        (
            &["server", "--cluster.join", "http://10.0.0.1:8004"],
            "pico: --cluster.join: expected HOST:PORT, such as node-1:8004, \
             not \"http://10.0.0.1:8004\"\n",
        ),
        (
            &["server", "--gossip.advertise-addr", "0.0.0.0:8004"],
            "pico: --gossip.advertise-addr: expected a reachable IP address and port like \
             10.0.0.1:8004, not \"0.0.0.0:8004\"\n",
        ),
        (
            &["server", "--gossip.bind-addr", "0.0.0.0:0"],
            "pico: gossip.bind-addr: 0.0.0.0:0 is not a loopback address, and traffic between \
             nodes is unencrypted without cluster.keys; set a key (see pico keygen), bind to \
             loopback, or set cluster.insecure to true on a private network\n",
        ),
        (
            &["server", "--grace-period", "5"],
            "pico: --grace-period: expected a duration with a unit, such as 5s or 5ms\n",
        ),
        (&["token"], "pico: expected create or show; see pico token --help\n"),
        (&["status", "top", "--since", "1h"], "pico: --since: expected 10s to 15m, not \"1h\"\n"),
        (
            &["agent", "http", "a b", "70000", "--workers", "0"],
            "pico: ENDPOINT: expected 1 to 128 letters, digits, '-', '.', '_' or '~', not \"a \
             b\"\npico: SERVICE: expected a port from 1 to 65535, not \"70000\"\n\
             pico: --workers: expected a number from 1 to 1024, not \"0\"\n",
        ),
        (
            &["agent", "start"],
            "pico: pico agent start requires --config FILE with a list of listeners\n",
        ),
    ];
    for (arguments, told) in cases {
        let output = pico(on, arguments).output().unwrap();
        assert_eq!(String::from_utf8_lossy(&output.stderr), *told, "{arguments:?}");
        assert_eq!(output.status.code(), Some(2), "{arguments:?}");
        // Without arguments, the help lists the commands.
        assert_eq!(output.stdout.is_empty(), !arguments.is_empty(), "{arguments:?}");
    }
}

fn invalid_cluster_key_is_reported_without_printing_the_key(on: &'static Runtime) {
    const SHORT: &str = "c2VjcmV0c2VjcmV0c2VjcmV0c2VjcmV0c2VjcmV0";
    const KEY: &str = "c2VjcmV0c2VjcmV0c2VjcmV0c2VjcmV0c2VjcmV0c2U=";
    let expected = "expected 32 bytes in base64 (44 characters) or in hexadecimal (64 digits)";
    let keys = file(on, "keys", &format!("# of the cluster\n{KEY}\n\n  {SHORT}\n"));
    let keys = keys.to_str().unwrap();
    let none = file(on, "no-keys", "# none\n");
    let none = none.to_str().unwrap();
    let yaml = file(on, "keys.yaml", &format!("cluster:\n  keys:\n    - {KEY}\n    - {SHORT}\n"));
    let yaml = yaml.to_str().unwrap();
    let many = [KEY; 9].join(",");
    let cases: &[(&[&str], String)] = &[
        (&["--cluster.keys", SHORT], format!("--cluster.keys: {expected}")),
        (&["--cluster.keys", &format!("{KEY},{SHORT}")], format!("--cluster.keys: {expected}")),
        (&["--config", yaml], format!("{yaml}:4:7: cluster.keys: {expected}")),
        (
            &["--cluster.keys-file", keys],
            format!("cluster.keys-file: {keys}:4: {expected}; generate a key with pico keygen"),
        ),
        (
            &["--cluster.keys-file", none],
            format!("cluster.keys-file: no key found in {none}; generate one with pico keygen"),
        ),
        (
            &["--cluster.keys", &many],
            "cluster.keys: expected at most 8 keys; remove unused keys".into(),
        ),
        (
            &["--cluster.keys", KEY, KEY],
            "unexpected argument that looks like a secret (not shown); see pico --help".into(),
        ),
    ];
    for (arguments, told) in cases {
        let output = pico(on, &["server"]).args(*arguments).output().unwrap();
        let seen = String::from_utf8_lossy(&output.stderr);
        assert_eq!(seen, format!("pico: {told}\n"), "{arguments:?}");
        assert_eq!(output.status.code(), Some(2), "{arguments:?}");
    }
    let mut help = pico(on, &["server", "--help"]);
    let help = help.env("PICO_CLUSTER_KEYS", SHORT).output().unwrap();
    let help = String::from_utf8_lossy(&help.stdout).into_owned();
    assert!(help.contains("--cluster.keys-file") && !help.contains(SHORT), "{help}");
    let mut wrong = pico(on, &["server"]);
    let wrong = wrong.env("PICO_CLUSTER_KEYS", SHORT).output().unwrap();
    let told = format!("pico: PICO_CLUSTER_KEYS: {expected}\n");
    assert_eq!(String::from_utf8_lossy(&wrong.stderr), told);
}

fn server_accepts_keys_from_keygen(on: &'static Runtime) {
    let made = || {
        let output = pico(on, &["keygen"]).output().unwrap();
        assert!(output.status.success() && output.stderr.is_empty());
        String::from_utf8(output.stdout).unwrap().trim_end().to_owned()
    };
    let (one, other) = (made(), made());
    assert_eq!(one.len(), 44);
    assert_ne!(one, other);
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = taken.local_addr().unwrap().to_string();
    let keys = ["server", "--cluster.keys", &one, "--cluster.keys", &other];
    let rest = ["--gossip.bind-addr", "0.0.0.0:0", "--proxy.bind-addr", &address];
    let free = ["--upstream.bind-addr", "127.0.0.1:0", "--admin.bind-addr", "127.0.0.1:0"];
    let output = pico(on, &keys).args(rest).args(free).output().unwrap();
    // The server accepted the keys and failed only when binding its ports.
    let told = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(told.starts_with("pico: proxy.bind-addr: cannot listen on"), "{told}");
}

fn ports_in_use_print_one_line_each_and_exit_with_2(on: &'static Runtime) {
    let taken = ["proxy", "admin"].map(|name| (name, TcpListener::bind("127.0.0.1:0").unwrap()));
    let taken = taken.map(|(name, port)| (name, port.local_addr().unwrap().to_string(), port));
    let mut command = pico(on, &["server"]);
    for port in ["proxy", "upstream", "admin", "gossip"] {
        let used = taken.iter().find(|(name, ..)| *name == port);
        let address = used.map_or("127.0.0.1:0", |(_, address, _)| address);
        command.args([&format!("--{port}.bind-addr"), address]);
    }
    let output = command.output().unwrap();
    let told = String::from_utf8_lossy(&output.stderr);
    assert_eq!((told.lines().count(), output.status.code()), (2, Some(2)), "{told}");
    for (line, (name, address, _)) in told.lines().zip(&taken) {
        let begin = format!("pico: {name}.bind-addr: cannot listen on {address}: ");
        assert!(line.starts_with(&begin), "{told}");
    }
}

fn the_version_names_the_runtime_and_help_has_examples(on: &'static Runtime) {
    let version = pico(on, &["--version"]).output().unwrap();
    assert!(String::from_utf8_lossy(&version.stdout).ends_with(&format!(" ({})\n", on.name)));
    for command in [&["--help"][..], &["server", "--help"], &["agent", "http", "--help"]] {
        let help = pico(on, command).output().unwrap();
        assert!(String::from_utf8_lossy(&help.stdout).contains("Examples:"), "{command:?}");
        assert!(help.status.success() && help.stderr.is_empty(), "{command:?}");
    }
}

fn short_help_of_every_command_fits_on_one_screen(on: &'static Runtime) {
    let mut pending = vec![String::new()];
    pending.extend(UNLISTED_COMMANDS.map(|command| format!(" {command}")));
    let mut checked = Vec::new();
    while let Some(command) = pending.pop() {
        let help = stdout(on, &format!("{command} -h"));
        assert!(help.lines().count() <= 40, "pico{command} -h is too long:\n{help}");
        pending.extend(listed_commands(&help).iter().map(|name| format!("{command} {name}")));
        checked.push(command);
    }
    assert!(checked.iter().any(|command| command == " config show server"), "{checked:?}");
}

fn help_fits_on_one_screen_and_has_every_command_in_one_group(on: &'static Runtime) {
    let help = stdout(on, "--help");
    assert!(help.lines().count() <= 40 && help.lines().all(|line| line.len() <= 80), "{help}");
    assert!(!help.contains("Ungrouped:"), "add the command to GROUPS in cli/help.rs:\n{help}");
    let script = stdout(on, "completions bash");
    let known =
        script.lines().filter_map(|line| line.trim().strip_prefix("pico,")?.strip_suffix(')'));
    let mut known: Vec<_> =
        known.filter(|name| *name != "help" && !UNLISTED_COMMANDS.contains(name)).collect();
    let mut listed = listed_commands(&help);
    known.sort_unstable();
    listed.sort_unstable();
    assert_eq!(listed, known);
    assert_eq!(listed_commands(&stdout(on, "agent --help")), ["start"]);
}

fn short_help_lists_common_flags_and_points_to_long_help(on: &'static Runtime) {
    let server = ["--config ", "--proxy.bind-addr ", "--upstream.bind-addr ", "--cluster.join "];
    let agent = ["--config ", "--connect.url ", "--connect.token-file ", "--json "];
    for (command, flags) in [("server", server), ("agent http", agent), ("agent start", agent)] {
        let help = stdout(on, &format!("{command} -h"));
        for flag in flags {
            assert!(help.lines().any(|line| line.trim_start().starts_with(flag)), "{flag}: {help}");
        }
        assert!(!help.contains("--grace-period") && help.contains("Use --help"), "{help}");
    }
}

fn long_help_lists_every_key_under_a_topic_heading(on: &'static Runtime) {
    for (command, kind, (example, topic)) in [
        ("server", "server", ("proxy.tls.forward-client-cert", "Proxy TLS:")),
        ("agent http", "agent", ("service.tls.insecure-skip-verify", "Service TLS:")),
        ("agent start", "agent", ("access-log.file", "Logging:")),
    ] {
        let help = stdout(on, &format!("{command} --help"));
        let heading = |key: &str| {
            let flag = |value| help.split_once(&format!("\n      --{key}{value}"));
            let alias = || help.split_once(&format!(" --{key}]"));
            let (before, _) = [" <", " [<", "[=<"].into_iter().find_map(flag).or_else(alias)?;
            before.lines().rfind(|line| line.ends_with(':') && !line.starts_with(' '))
        };
        let keys = stdout(on, &format!("config show {kind} --json"));
        for setting in serde_json::from_str::<Vec<serde_json::Value>>(&keys).unwrap() {
            let key = setting["key"].as_str().unwrap();
            assert!(heading(key).is_some_and(|heading| heading != "Options:"), "{command}: {key}");
            let variable = format!("PICO_{}", key.replace(['.', '-'], "_").to_uppercase());
            assert!(help.contains(&variable), "{command}: {variable}");
        }
        assert_eq!(heading(example), Some(topic), "{command}");
    }
}

fn help_shows_only_the_flags_that_apply_to_the_protocol(on: &'static Runtime) {
    let flags = ["--host-header", "--inspect", "--service.resume-for", "--service.health-check"];
    for (command, shown) in [
        ("http", [true, true, false, true]),
        ("tcp", [false, false, true, true]),
        ("udp", [false; 4]),
    ] {
        let short = stdout(on, &format!("{command} --help"));
        assert_eq!(short, stdout(on, &format!("{command} -h")));
        assert!(short.contains("--deny-networks") && short.contains("--help-all"), "{short}");
        let help = stdout(on, &format!("{command} --help-all"));
        assert_eq!(flags.map(|flag| help.contains(flag)), shown, "{help}");
        let (common, _) = help.split_once("Server connection:").unwrap();
        assert!(common.contains("--service.access.networks"), "{help}");
    }
}

/// Runs `pico` with space-separated arguments and returns its output, wrapped at 100 columns.
fn stdout(on: &Runtime, arguments: &str) -> String {
    let arguments: Vec<_> = arguments.split_whitespace().collect();
    let output = pico(on, &arguments).env("COLUMNS", "100").output().unwrap();
    assert!(output.status.success(), "{arguments:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

fn request_is_proxied_and_server_and_agent_exit_cleanly(on: Pair) {
    let mut server = Process::server(on.server);
    let proxy = server.port("proxy");
    let upstream = server.port("upstream");
    server.port("gossip");
    let service = service();
    let url = format!("http://{upstream}");
    let mut agent =
        Process::start(on.agent, &["agent", "http", "Web", &service, "--connect.url", &url]);
    let said = |line: &str| behind_time(line).unwrap().to_owned();
    assert_eq!(said(&agent.line()), format!("Endpoint   web  ->  http://{service}\n"));
    // The `Access` line can arrive at any time.
    let mut next = || loop {
        let line = said(&agent.line());
        if !line.starts_with("Access") {
            break line;
        }
    };
    assert!(next().starts_with("Status     web online   node n1   rtt "));

    // The client's worker may learn of the upstream slightly after the agent reports being online.
    let response = (0..1000).map(|_| get(&proxy)).find(|got| !got.contains("no_upstream"));
    let response = response.unwrap();
    assert!(response.starts_with("HTTP/1.1 200 OK\r\n"), "{response}");
    assert!(response.ends_with("\r\n\r\nhello"), "{response}");
    assert!(next().starts_with("GET    /x  200  "));

    assert_eq!(agent.stop(), Some(0));
    assert_eq!(server.stop(), Some(0));
}

fn draining_node_keeps_listening_while_a_request_delays_its_exit(on: Pair) {
    let peer = pico_support::e2e::Server::start(on.server, &[]);
    let mut server = Process::server_with(on.server, &[&peer.join_flag()]);
    let proxy = server.port("proxy");
    let upstream = server.port("upstream");
    let mut log = server.stderr.as_mut().unwrap().lines();
    assert!(log.any(|line| line.unwrap().contains("node found")));
    // This service never responds.
    let service = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = service.local_addr().unwrap().to_string();
    let url = format!("http://{upstream}");
    let mut agent =
        Process::start(on.agent, &["agent", "http", "web", &address, "--connect.url", &url]);
    agent.line();
    assert!(agent.line().contains(" online "));
    // The client's worker may learn of the upstream slightly later, so retry rejected requests.
    service.set_nonblocking(true).unwrap();
    let ask = || {
        let mut client = TcpStream::connect(&proxy).unwrap();
        client.write_all(b"GET / HTTP/1.1\r\nhost: a\r\nx-pico-endpoint: web\r\n\r\n").unwrap();
        client.set_nonblocking(true).unwrap();
        client
    };
    let mut client = ask();
    let (mut call, _) = until_some("the request to reach the service", || {
        let refused = client.peek(&mut [0]).is_ok();
        if refused {
            client = ask();
        }
        service.accept().ok()
    });
    call.set_nonblocking(false).unwrap();
    assert!(call.read(&mut [0; 10]).unwrap() > 0);

    kill_process(Pid::from_child(&server.child), Signal::TERM).unwrap();
    let mut log = server.stderr.as_mut().unwrap().lines();
    assert!(log.any(|line| line.unwrap().contains("draining")));
    let _later = ask();
    until("the later request to reach the service", || service.accept().is_ok());
    assert_eq!(server.child.try_wait().unwrap(), None, "the server must wait for the call");
}

fn blocked_log_output_drops_lines_instead_of_stalling_requests(on: &'static Runtime) {
    let mut server = Process::server(on);
    let proxy = server.port("proxy");
    let long = "x".repeat(4000);
    let mut client = TcpStream::connect(&proxy).unwrap();
    let mut buffer = vec![0; 16 * 1024];
    // Produce more log lines than the pipe and the log buffer can hold together.
    for _ in 0..2000 {
        let request = format!("GET /{long} HTTP/1.1\r\nhost: a\r\nx-pico-endpoint: no\r\n\r\n");
        client.write_all(request.as_bytes()).unwrap();
        let mut got = Vec::new();
        while !got.ends_with(b"}\n") && !got.ends_with(b"}") {
            let count = client.read(&mut buffer).unwrap();
            assert!(count > 0, "{}", String::from_utf8_lossy(&got));
            got.extend_from_slice(&buffer[..count]);
        }
    }
    kill_process(Pid::from_child(&server.child), Signal::TERM).unwrap();
    let mut told = String::new();
    server.stderr.take().unwrap().read_to_string(&mut told).unwrap();
    assert!(told.contains("lines were dropped"));
    assert_eq!(server.child.wait().unwrap().code(), Some(0));
}

fn server_exits_with_an_error_if_the_descriptor_limit_is_too_low(on: &'static Runtime) {
    for most in (20..=60).step_by(8) {
        let ports = ["proxy", "upstream", "admin", "gossip"]
            .map(|port| format!("--{port}.bind-addr=127.0.0.1:0"));
        let mut command = on.command_with_descriptor_limit(most);
        command.args(["server", "--workers", "16"]).args(ports);
        let output = command.stdin(Stdio::null()).output().unwrap();
        let told = String::from_utf8_lossy(&output.stderr);
        assert!(told.contains("pico: 16 workers cannot start: "), "{most}: {told}");
        assert!(told.contains("raise ulimit -n"), "{most}: {told}");
        assert_eq!(output.status.code(), Some(1), "{most}: {told}");
    }
}

fn agent_exits_with_an_error_if_endpoints_exceed_the_descriptor_limit(on: &'static Runtime) {
    let count = pico_support::effort::of(5_000, 5_000, 100_000);
    let rows = (0..count).map(|at| format!("  - {{endpoint: e-{at}, addr: \"3000\"}}\n"));
    let file = file(on, "many.yaml", &format!("listeners:\n{}", rows.collect::<String>()));
    let mut command = on.command_with_descriptor_limit(4096);
    command.args(["agent", "start", "--config"]).arg(file);
    let output = command.stdin(Stdio::null()).output().unwrap();
    let told = String::from_utf8_lossy(&output.stderr);
    let why = format!(
        "pico: {count} endpoints need one connection each, but the file descriptor limit is 4096; \
         raise ulimit -n, or split the endpoints across several agents\n"
    );
    assert_eq!((told.into_owned(), output.status.code()), (why, Some(2)));
}

fn redundant_tunnels_use_at_most_half_of_the_file_descriptors(on: &'static Runtime) {
    let server = TcpListener::bind("127.0.0.1:0").unwrap();
    let rows = (0..20).map(|at| format!("  - {{endpoint: e-{at}, addr: 3000}}\n"));
    let url = format!("connect.url: http://{}", server.local_addr().unwrap());
    let file = file(on, "spare.yaml", &format!("{url}\nlisteners:\n{}", rows.collect::<String>()));
    for (most, tunnels) in [(79, 1), (120, 3)] {
        let mut command = on.command_with_descriptor_limit(most);
        command.args(["agent", "start", "--connect.tunnels", "4", "--config"]).arg(&file);
        let mut agent = deploy(&mut command);
        let told = format!("\"descriptors\":{most},\"tunnels\":{tunnels}");
        agent.wait_for("a warning", |line| line.contains(&told).then_some(()));
    }
}

fn agent_shuts_down_cleanly_after_its_first_worker_has_exited(on: &'static Runtime) {
    let server = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = server.local_addr().unwrap();
    let listeners =
        "listeners:\n  - {endpoint: one, addr: \"1\"}\n  - {endpoint: two, addr: \"2\"}\n";
    let file = file(on, "two.yaml", listeners);
    let url = format!("http://{address}");
    let arguments = ["--config", file.to_str().unwrap(), "--connect.url", &url, "--workers", "2"];
    let mut agent = Process::start(on, &[&["agent", "start"], &arguments[..]].concat());
    let mut open = Vec::new();
    for _ in 0..2 {
        let (mut stream, _) = server.accept().unwrap();
        let mut request = [0; 4096];
        let count = stream.read(&mut request).unwrap();
        if String::from_utf8_lossy(&request[..count]).contains("/one") {
            let refusal = b"HTTP/1.1 403 No\r\ncontent-length: 20\r\n\r\n{\"code\":\"forbidden\"}";
            stream.write_all(refusal).unwrap();
        }
        open.push(stream);
    }
    while !agent.line().contains("one refused") {}
    assert_eq!(agent.stop(), Some(0));
}

/// Sends a request to the endpoint `web` and returns the raw response.
fn get(proxy: &str) -> String {
    let mut client = TcpStream::connect(proxy).unwrap();
    let request = "GET /x HTTP/1.1\r\nhost: a\r\nx-pico-endpoint: web\r\nconnection: close\r\n\r\n";
    client.write_all(request.as_bytes()).unwrap();
    let mut response = String::new();
    client.read_to_string(&mut response).unwrap();
    response
}

/// A running `pico` process, which is killed on drop.
struct Process {
    child: Child,
    stdout: BufReader<ChildStdout>,
    stderr: Option<BufReader<ChildStderr>>,
    _files: Option<pico_support::e2e::TempDir>,
}

impl Process {
    fn start(on: &Runtime, arguments: &[&str]) -> Self {
        let mut command = pico(on, arguments);
        let files = add_settings(&mut command);
        let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        let stdout = BufReader::new(child.stdout.take().unwrap());
        let stderr = child.stderr.take().map(BufReader::new);
        Self { child, stdout, stderr, _files: files }
    }

    fn server(on: &Runtime) -> Self {
        Self::server_with(on, &[])
    }

    fn server_with(on: &Runtime, more: &[&str]) -> Self {
        let ports = ["proxy", "upstream", "admin"]
            .map(|port| format!("--{port}.bind-addr={}", reserved_address()));
        let mut arguments = vec!["server", "--workers", "2", "--drain-delay", "0s"];
        arguments.extend(["--cluster.node-id", "n1", "--log.format", "json"]);
        arguments.extend(["--gossip.bind-addr", "127.0.0.1:0"]);
        arguments.extend(ports.iter().map(String::as_str));
        arguments.extend(more);
        Self::start(on, &arguments)
    }

    /// Reads the next line of standard output.
    fn line(&mut self) -> String {
        let mut line = String::new();
        self.stdout.read_line(&mut line).unwrap();
        line
    }

    /// Reads the log until it reports the address of the named port.
    fn port(&mut self, name: &str) -> String {
        loop {
            let mut line = String::new();
            assert!(
                self.stderr.as_mut().unwrap().read_line(&mut line).unwrap() > 0,
                "no port {name}"
            );
            if line.contains(&format!("\"port\":\"{name}\"")) {
                let (_, address) = line.split_once("\"address\":\"").unwrap();
                return address.split('"').next().unwrap().to_owned();
            }
        }
    }

    fn stop(mut self) -> Option<i32> {
        kill_process(Pid::from_child(&self.child), Signal::TERM).unwrap();
        // Keep reading stderr so that a full pipe cannot block the process from exiting.
        let mut stderr = self.stderr.take().unwrap();
        let reader = thread::spawn(move || stderr.read_to_end(&mut Vec::new()));
        let code = self.child.wait().unwrap().code();
        reader.join().unwrap().unwrap();
        code
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // The process has already exited unless the test failed.
        let _ = self.child.kill();
    }
}

/// Starts a service that responds with `hello` and returns its address. The service runs until the
/// test process exits.
fn service() -> String {
    let bound = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = bound.local_addr().unwrap().to_string();
    thread::spawn(move || {
        for stream in bound.incoming() {
            let mut stream = stream.unwrap();
            let mut head = Vec::new();
            let mut byte = [0];
            while !head.ends_with(b"\r\n\r\n") && stream.read(&mut byte).unwrap() > 0 {
                head.extend(byte);
            }
            let _ = stream.write_all(
                b"HTTP/1.1 200 OK\r\ncontent-length: 5\r\nconnection: close\r\n\r\nhello",
            );
        }
    });
    address
}

fn pico(on: &Runtime, arguments: &[&str]) -> Command {
    let mut command = on.command();
    command.args(arguments).stdin(Stdio::null());
    command
}

fn file(on: &Runtime, name: &str, text: &str) -> PathBuf {
    let path = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join(format!("{}-{name}", on.name));
    std::fs::write(&path, text).unwrap();
    path
}

const NO_TLS: &str = "pico: --gossip.tls.cert is not supported in this version; remove it\n";
const NO_JOIN: &str = "pico: --cluster.join: expected HOST:PORT, such as node-1:8004, not \"x\"\n";
