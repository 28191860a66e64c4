//! End-to-end tests for `pico bench`.
#![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test")]

use pico_support::e2e::{Agent, Pair, Runtime, Server, Service, dead_address};
use serde_json::Value;
use std::io::{Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener};
use std::process::Output;
use std::thread;

pico_support::once!(
    fixed_rate_run_counts_every_request_as_answered_or_unsent,
    closed_loop_run_counts_responses_and_body_bytes,
    error_responses_are_counted_by_error_code,
    #[ignore = "slow"]
    truncated_and_malformed_responses_are_counted_separately,
    waiting_for_late_responses_is_reported,
    unreachable_target_is_reported_with_exit_code_1,
    invalid_flag_prints_one_line_and_exits_with_2,
    debug_build_warns_that_it_is_unoptimized,
);

const UNOPTIMIZED: &str = "pico: warning: this is an unoptimized debug build";
const NO_RESPONSE: &str =
    "pico: no request received a response: check the URL and the failures in the report";

fn fixed_rate_run_counts_every_request_as_answered_or_unsent(on: Pair) {
    let server = Server::start(on.server, &[]);
    let services = ["shop-1", "shop-2"].map(Service::start);
    let agents = ["shop-1", "shop-2"]
        .iter()
        .zip(&services)
        .map(|(endpoint, service)| Agent::start(on.agent, &server, endpoint, &service.target()));
    let agents: Vec<Agent> = agents.collect();
    let arguments = ["--endpoint", "shop-{1..2}", "--rate", "100", "--duration", "1s"];
    let result = bench(on.agent, &server.proxy.to_string(), &arguments);
    let count = |name: &str| result[name].as_u64().unwrap();
    assert_eq!(count("answers") + count("unsent"), 100, "{result}");
    assert_eq!((count("failures"), &result["statuses"]["200"]), (0, &result["answers"]));
    let latency = |name: &str| result["latency_us"][name].as_u64().unwrap();
    assert!(latency("p50") <= latency("p99.9") && latency("p99.9") <= latency("max"), "{result}");
    let served = services.iter().map(Service::requests).collect::<Vec<_>>();
    assert_eq!(served.iter().sum::<usize>() as u64, count("answers"));
    assert!(served[0].abs_diff(served[1]) <= 1, "{served:?}");
    drop(agents);
}

fn closed_loop_run_counts_responses_and_body_bytes(on: Pair) {
    let server = Server::start(on.server, &[]);
    let service = Service::start("one");
    let _agent = Agent::start(on.agent, &server, "shop", &service.target());
    let proxy = format!("http://{}/echo", server.proxy);
    let arguments = ["--endpoint", "shop", "--duration", "500ms", "--connections", "4"];
    let more = ["--body", "20KiB", "--workers", "2"];
    for http2 in [&[][..], &["--http2", "--streams", "8"]] {
        let result = bench(on.agent, &proxy, &[&arguments[..], &more, http2].concat());
        let count = |name: &str| result[name].as_u64().unwrap();
        assert!(count("answers") >= 4, "{result}");
        assert_eq!((count("failures"), count("unsent")), (0, 0), "{result}");
        assert_eq!(count("bytes_sent"), count("answers") * 20 * 1024);
        assert_eq!(count("bytes_received"), count("bytes_sent"));
    }
}

fn error_responses_are_counted_by_error_code(on: &'static Runtime) {
    let server = Server::start(on, &[]);
    // A server that has just started holds requests, in case their agents are about to return.
    assert_eq!(server.client().call("GET", "/", "nobody", "").code(), "no_upstream");
    let proxy = server.proxy.to_string();
    let arguments = ["--endpoint", "nobody", "--rate", "20", "--duration", "500ms", "--json"];
    let output = run(on, &proxy, &arguments);
    let result: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(result["errors"]["no_upstream"], result["answers"], "{result}");
    assert_eq!(result["statuses"]["502"], result["answers"]);
    assert!(result["latency_us"]["p50"].is_u64(), "{result}");
    let told = String::from_utf8_lossy(&output.stderr).into_owned();
    let expected = "pico: no request succeeded: see the failures in the report\n";
    assert_eq!((&*told, output.status.code()), (expected, Some(1)));
}

fn truncated_and_malformed_responses_are_counted_separately(on: &'static Runtime) {
    for (answer, code) in [
        ("HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nshort", "cut"),
        ("SSH-2.0-OpenSSH_9.9\r\n", "bad_response"),
    ] {
        let address = always(answer);
        let arguments = ["--connections", "1", "--duration", "200ms", "--json"];
        let output = run(on, &address.to_string(), &arguments);
        let result: Value = serde_json::from_slice(&output.stdout).unwrap();
        let errors = result["errors"].as_object().unwrap();
        assert!(errors.len() == 1 && errors.contains_key(code), "{result}");
        // No response was complete, so all latency values are null.
        for times in ["latency_us", "latency_as_sent_us"] {
            for name in ["p50", "p99.9", "max", "mean"] {
                assert_eq!(result[times][name], Value::Null, "{result}");
            }
        }
        assert_eq!(output.status.code(), Some(1));
        let output = run(on, &address.to_string(), &arguments[..4]);
        let plain = String::from_utf8_lossy(&output.stdout).into_owned();
        assert!(
            plain.contains("\nLatency    p50 -   p90 -   p99 -   p99.9 -   max -\n"),
            "{plain}"
        );
    }
}

fn waiting_for_late_responses_is_reported(on: &'static Runtime) {
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = silent.local_addr().unwrap().to_string();
    let arguments = ["--connections", "2", "--duration", "100ms", "--timeout", "2s"];
    let output = run(on, &address, &arguments);
    let told = String::from_utf8_lossy(&output.stderr).into_owned();
    let [waiting, end] = told.lines().collect::<Vec<_>>()[..] else { panic!("{told}") };
    assert!(waiting.starts_with("pico: waiting for 2 late responses, "), "{told}");
    assert_eq!((end, output.status.code()), (NO_RESPONSE, Some(1)));
}

fn unreachable_target_is_reported_with_exit_code_1(on: &'static Runtime) {
    let address = dead_address().to_string();
    let output = run(on, &address, &["--duration", "300ms", "--connections", "2"]);
    let told = String::from_utf8_lossy(&output.stderr).into_owned();
    assert_eq!(told, format!("{NO_RESPONSE}\n"));
    assert_eq!(output.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&output.stdout).contains("unreachable: "));
}

fn invalid_flag_prints_one_line_and_exits_with_2(on: &'static Runtime) {
    let cases = [
        ("--rate", "0", "--rate: expected a number from 1 to 10000000, not \"0\""),
        ("--header", "x", "--header: expected NAME: VALUE, not \"x\""),
        (
            "--header",
            "Connection: x",
            "--header: cannot set Connection: pico bench manages this header; remove it",
        ),
        ("--duration", "5", "--duration: expected a duration with a unit, such as 5s or 5ms"),
        ("--method", "G T", "--method: expected a method, not \"G T\""),
        (
            "--endpoint",
            "a{2..1}",
            "--endpoint: expected a name or a range such as shop-{1..100}, not \"a{2..1}\"",
        ),
    ];
    for (flag, value, told) in cases {
        let output = run(on, "localhost:1", &[flag, value]);
        assert_eq!(String::from_utf8_lossy(&output.stderr), format!("pico: {told}\n"));
        assert_eq!(output.status.code(), Some(2));
    }
}

fn debug_build_warns_that_it_is_unoptimized(on: &'static Runtime) {
    // Only the binary that Cargo built with this test is known to have the same profile.
    if std::env::var_os("PICO_BIN").is_some() {
        return;
    }
    let arguments = ["bench", "http", &dead_address().to_string(), "--duration", "10ms", "--json"];
    let output = on.command().args(arguments).output().unwrap();
    assert_eq!(output.stderr.starts_with(UNOPTIMIZED.as_bytes()), cfg!(debug_assertions));
    assert!(serde_json::from_slice::<Value>(&output.stdout).is_ok(), "{output:?}");
}

fn bench(on: &Runtime, url: &str, arguments: &[&str]) -> Value {
    let output = run(on, url, &[arguments, &["--json"]].concat());
    assert_eq!(output.status.code(), Some(0), "{}", String::from_utf8_lossy(&output.stderr));
    serde_json::from_slice(&output.stdout).unwrap()
}

/// Runs the benchmark, and removes the warning of a debug build from its output.
fn run(on: &Runtime, url: &str, arguments: &[&str]) -> Output {
    let mut output = on.command().args(["bench", "http", url]).args(arguments).output().unwrap();
    if output.stderr.starts_with(UNOPTIMIZED.as_bytes()) {
        output.stderr.drain(..=output.stderr.iter().position(|byte| *byte == b'\n').unwrap());
    }
    output
}

/// Starts a server that sends the same response on every connection and then closes it.
fn always(answer: &'static str) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            thread::spawn(move || {
                // Ignore I/O errors: the client may close the connection early.
                let _ = stream.read(&mut [0; 4096]);
                let _ = stream.write_all(answer.as_bytes());
                let _ = stream.shutdown(Shutdown::Write);
                let _ = stream.read(&mut [0; 4096]);
            });
        }
    });
    address
}
