//! Tests of the value formats that configuration files and environment variables accept.
#![cfg(unix)]
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use pico_support::e2e::Runtime;
use std::io::Write as _;
use std::process::Stdio;

pico_support::once!(
    common_value_formats_are_parsed_and_errors_suggest_a_fix,
    empty_environment_variable_counts_as_unset,
    usage_error_names_a_non_breaking_space,
    program_without_arguments_prints_its_help,
    errors_for_raw_listeners_name_what_is_unsupported,
);

/// Runs `pico config check` on `text` through a pipe, which can be read only once, and returns the
/// errors.
fn check(on: &Runtime, text: &str) -> String {
    let mut command = on.command();
    command.args(["config", "check", "/dev/stdin"]).stdin(Stdio::piped());
    command.env("PICO_UPSTREAM_BIND_ADDR", "127.0.0.1:8002");
    let mut child = command.stdout(Stdio::null()).stderr(Stdio::piped()).spawn().unwrap();
    child.stdin.take().unwrap().write_all(text.as_bytes()).unwrap();
    let output = child.wait_with_output().unwrap();
    assert_eq!(output.status.success(), output.stderr.is_empty(), "{output:?}");
    String::from_utf8(output.stderr).unwrap()
}

fn common_value_formats_are_parsed_and_errors_suggest_a_fix(on: &'static Runtime) {
    let (longer, larger) = ("must not be longer", "to 1048576 bytes");
    for (text, told) in [
        ("drain-delay: 1.5h\ngrace-period: 90m", ""),
        ("drain-delay: 1.5h\ngrace-period: 89m", longer),
        ("drain-delay: 1d\ngrace-period: 24h", ""),
        ("drain-delay: 1d\ngrace-period: 23h", longer),
        ("drain-delay: 30", "30s"),
        ("proxy.limit.head: 1024k", ""),
        ("proxy.limit.head: 1025k", larger),
        ("proxy.limit.head: 1024Ki", ""),
        ("proxy.limit.head: 1025Ki", larger),
        ("proxy.limit.head: 1M", ""),
        ("proxy.limit.head: 2M", larger),
        ("\u{feff}proxy.via: yes\r\nproxy.http2: True", ""),
        ("proxy.bind-addr: [::]:8001", "must be quoted: \"[::]:8001\""),
    ] {
        let said = check(on, text);
        assert!(said.contains(told) && said.is_empty() == told.is_empty(), "{text}: {said}");
    }
}

fn empty_environment_variable_counts_as_unset(on: &'static Runtime) {
    let show = |names: &[&str]| {
        let mut command = on.command();
        command.args(["config", "show", "agent"]).envs(names.iter().map(|name| (name, "")));
        command.stdin(Stdio::null()).output().unwrap()
    };
    let empty = show(&["PICO_WORKERS", "PICO_CONNECT_URL", "PICO_CONNECT_TOKEN_FILE"]);
    assert!(empty.status.success(), "{empty:?}");
    assert_eq!(empty, show(&[]));
}

fn usage_error_names_a_non_breaking_space(on: &'static Runtime) {
    for (arguments, is_named) in [
        (["config\u{a0}show", "agent"], true),
        (["http", "3000\u{a0}--json"], true),
        (["http", "70000"], false),
    ] {
        let output = on.command().args(arguments).stdin(Stdio::null()).output().unwrap();
        let error = String::from_utf8_lossy(&output.stderr);
        assert_eq!(
            (output.status.code(), error.contains("U+00A0")),
            (Some(2), is_named),
            "{error}"
        );
    }
}

fn program_without_arguments_prints_its_help(on: &'static Runtime) {
    let output = on.command().stdin(Stdio::null()).output().unwrap();
    let has_help = String::from_utf8_lossy(&output.stdout).contains("Usage:");
    assert!(has_help && output.status.code() == Some(2), "{output:?}");
}

fn errors_for_raw_listeners_name_what_is_unsupported(on: &'static Runtime) {
    for (arguments, cause) in [
        ("udp 2456-2458", "not a range"),
        ("udp localhost:2456-2458", "not a range"),
        ("tcp 50000-50010", "not a range"),
        ("udp 2456 --service.proxy-protocol v2", "a UDP service"),
    ] {
        let output = on.command().args(arguments.split(' ')).stdin(Stdio::null()).output().unwrap();
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.code() == Some(2) && error.contains(cause), "{arguments}: {error}");
    }
}
