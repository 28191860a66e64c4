//! Command-line tests of `pico config`, `pico completions` and `pico man`.
#![cfg(unix)]
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use pico_support::e2e::{Runtime, skip_without};
use std::path::PathBuf;
use std::process::{Command, Output, Stdio};

pico_support::once!(
    all_errors_in_a_file_are_reported_with_line_and_column,
    check_detects_whether_a_file_is_for_a_server_or_an_agent,
    show_prints_the_source_of_each_value_and_hides_secrets,
    show_prints_defaults_derived_from_system_limits,
    token_file_must_have_one_line_and_conflicts_with_an_inline_token,
    generated_reference_matches_the_spec,
    exceeding_the_file_size_limit_exits_with_1_instead_of_a_signal,
    completions_are_generated_for_every_shell,
    bash_completes_flags_and_their_values,
    man_pages_are_generated_for_commands_and_subcommands,
    missing_duplicate_or_malformed_listeners_are_errors,
    suspicious_host_header_is_a_warning_in_a_file_and_an_error_as_a_flag,
    unknown_log_component_is_an_error,
    duplicate_key_does_not_hide_other_errors,
    key_set_from_an_empty_variable_keeps_its_default,
    whitespace_and_bom_around_values_are_trimmed,
    invalid_yaml_is_reported_in_one_line_with_its_location,
    misspelled_access_key_is_one_error,
    check_names_each_path_that_depends_on_the_working_directory,
    cluster_name_is_limited_to_64_characters,
    errors_never_print_the_password_of_a_url,
    errors_in_all_rules_files_are_reported_together,
);

fn all_errors_in_a_file_are_reported_with_line_and_column(on: &'static Runtime) {
    let text = "proxy:\n  bind-adr: \":80\"\n  timeout: {head: 5}\nworkers: [1, 2]\n\
                log: loud\ncluster.name: ${NOBODY_SET_THIS}\nproxy.limit.head: 1\n\
                proxy:limit: 3\ngrace-period: 1s\n";
    let file = file(on, "mistakes.yaml", text);
    let told = [
        ":2:3: unknown key proxy.bind-adr; did you mean proxy.bind-addr?",
        ":3:19: proxy.timeout.head: expected off, or a duration with a unit, such as 5s or 5ms",
        ":4:11: workers: expected one value, not a list",
        ":4:14: workers: expected one value, not a list",
        ":5:1: log: expected nested keys, such as log.level",
        ":6:15: cluster.name: the environment variable NOBODY_SET_THIS is not set; set it, or \
         write ${NOBODY_SET_THIS:default}",
        ":7:19: proxy.limit.head: expected 1024 to 1048576 bytes, not \"1\"",
        ":8:1: unknown key proxy:limit",
    ];
    let mut lines: String = told.map(|told| format!("pico: {file}{told}\n")).concat();
    lines.push_str(
        "pico: drain-delay must not be longer than grace-period; lower drain-delay or raise \
         grace-period\n",
    );
    for arguments in [&["config", "check", &file][..], &["server", "--config", &file]] {
        let output = pico(on, arguments);
        assert_eq!(String::from_utf8_lossy(&output.stderr), lines, "{arguments:?}");
        assert_eq!((output.status.code(), output.stdout), (Some(2), Vec::new()), "{arguments:?}");
    }
}

fn misspelled_access_key_is_one_error(on: &'static Runtime) {
    let text = "listeners:\n  - {endpoint: a, addr: 3000, access: {pubilc: true}}\n";
    let output = pico(on, &["config", "check", &file(on, "typo.yaml", text)]);
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(errors.contains("access.public?") && errors.lines().count() == 1, "{errors}");
}

fn check_names_each_path_that_depends_on_the_working_directory(on: &'static Runtime) {
    let agent = "access-log.file: requests.log\nlisteners:\n\
        - {endpoint: a, addr: ./site, routes: ['/docs=./docs', '/api=8000']}\n\
        - {endpoint: b, addr: 'unix:./app.sock', routes: [{path: /c, addr: ../c}]}\n\
        - {endpoint: c, addr: /srv/site}\n";
    let server = "state-dir: state\ncluster.revocations-file: /tmp/revoked\n";
    for (text, expected) in [
        (agent, &["requests.log", "./site", "./docs", "./app.sock", "../c"][..]),
        (server, &["state"]),
    ] {
        let output = pico(on, &["config", "check", &file(on, "relative.yaml", text)]);
        let warnings = String::from_utf8_lossy(&output.stderr);
        let named = warnings.lines().filter_map(|line| line.split_once(" is relative to "));
        let named: Vec<_> = named.filter_map(|(start, _)| start.rsplit(' ').next()).collect();
        assert_eq!(named, expected, "{warnings}");
        assert_eq!(output.status.code(), Some(0));
    }
}

fn check_detects_whether_a_file_is_for_a_server_or_an_agent(on: &'static Runtime) {
    let server = file(on, "server.yaml", "proxy.bind-addr: :80\n");
    let agent = file(on, "agent.yaml", "listeners:\n  - {endpoint: shop, addr: 3000}\n");
    for (file, kind) in [(&server, "server"), (&agent, "agent")] {
        let output = pico(on, &["config", "check", file]);
        let told = format!("{file}: valid configuration for pico {kind}\n");
        assert_eq!(String::from_utf8_lossy(&output.stdout), told);
        assert_eq!(output.status.code(), Some(0));
    }
    let output = pico(on, &["config", "check", "--for", "server", &agent]);
    let told = format!(
        "pico: {agent}:1:1: listeners is only valid for pico agent; remove it from this file\n"
    );
    assert_eq!(String::from_utf8_lossy(&output.stderr), told);
    let text = "listeners:\n  - {endpoint: \"a b\", addr: 3000}\n  - {addr: x, host-haeder: y}\n";
    let wrong = file(on, "listeners.yaml", text);
    let output = pico(on, &["config", "check", &wrong]);
    let told = [
        ":2:16: endpoint: expected 1 to 128 letters, digits, '-', '.', '_' or '~', not \"a b\"",
        ":3:15: unknown key host-haeder; did you mean host-header?",
        ":3:5: this listener is missing the required key endpoint",
    ];
    let lines = told.map(|told| format!("pico: {wrong}{told}\n")).concat();
    assert_eq!(String::from_utf8_lossy(&output.stderr), lines);
    let text = "connect: {url: \"http://h/a b\", token: \"${NO_TOKEN:}\"}\nlisteners: [{endpoint: a, \
                addr: \"u:hush@h:1\"}]\n";
    let wrong = file(on, "place.yaml", text);
    let output = pico(on, &["config", "check", &wrong]);
    let told = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(
        told.contains(":2:33: addr: expected host:port, without a user name or password"),
        "{told}"
    );
    assert!(told.contains("/a b") && !told.contains("token") && !told.contains("hush"), "{told}");
    let output = pico(on, &["config", "check", "/nowhere/pico.yaml"]);
    let told = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(told.starts_with("pico: cannot read /nowhere/pico.yaml: "), "{told}");
    assert_eq!((told.lines().count(), output.status.code()), (1, Some(2)));
}

fn key_set_from_an_empty_variable_keeps_its_default(on: &'static Runtime) {
    let unset = file(on, "unset.yaml", "proxy.timeout.head: ${NO_TIME:}\n");
    let shown = pico(on, &["config", "show", "server", "--config", &unset]).stdout;
    let shown = String::from_utf8(shown).unwrap();
    let line = shown.lines().find(|line| line.starts_with("proxy.timeout.head")).unwrap();
    assert!(line.contains("10s") && line.contains("default"), "{line}");
    let empty = file(on, "empty.yaml", "proxy.timeout.head: \"\"\n");
    assert_eq!(pico(on, &["config", "check", &empty]).status.code(), Some(2));
}

fn show_prints_the_source_of_each_value_and_hides_secrets(on: &'static Runtime) {
    const KEY: &str = "c2VjcmV0c2VjcmV0c2VjcmV0c2VjcmV0c2VjcmV0c2U=";
    let text = format!(
        "proxy:\n  bind-addr: 127.0.0.1:9001\nworkers: 3\ncluster:\n  keys: [{KEY}]\n  join: \
         [a:1, b:2]\n"
    );
    let file = file(on, "shown.yaml", &text);
    let mut command = on.command();
    command.args(["config", "show", "server", "--config", &file, "--workers", "2"]);
    command.env("PICO_DRAIN_DELAY", "3s").stdin(Stdio::null());
    let output = command.output().unwrap();
    let shown = String::from_utf8(output.stdout).unwrap();
    assert_eq!(output.status.code(), Some(0));
    let row = |key: &str| {
        let line = shown.lines().find(|line| line.split(' ').next() == Some(key)).unwrap();
        line.split("  ").map(str::trim).filter(|cell| !cell.is_empty()).collect::<Vec<_>>()
    };
    assert_eq!(row("proxy.bind-addr")[1..], ["127.0.0.1:9001", &format!("{file}:2:14")]);
    assert_eq!(row("workers")[1..], ["2", "--workers"]);
    assert_eq!(row("drain-delay")[1..], ["3s", "PICO_DRAIN_DELAY"]);
    assert_eq!(row("grace-period")[1..], ["1m", "default"]);
    assert_eq!(row("cluster.keys")[1..], ["(secret)", &format!("{file}:5:10")]);
    assert_eq!(row("cluster.join")[1..], ["a:1, b:2", &format!("{file}:6:10")]);
    assert!(!shown.contains(&KEY[..8]), "{shown}");

    let output = pico(on, &["config", "show", "agent", "--json", "--connect.token", "hush"]);
    let shown = String::from_utf8(output.stdout).unwrap();
    let all: Vec<serde_json::Value> = serde_json::from_str(&shown).unwrap();
    let token = all.iter().find(|setting| setting["key"] == "connect.token").unwrap();
    assert_eq!(token["from"], "--connect.token");
    assert!(!shown.contains("hush"), "{shown}");
}

fn show_prints_defaults_derived_from_system_limits(on: &'static Runtime) {
    let mut command = on.command_with_descriptor_limit(1000);
    command.args(["config", "show", "server", "--json"]);
    let output = command.stdin(Stdio::null()).output().unwrap();
    let all: Vec<serde_json::Value> = serde_json::from_slice(&output.stdout).unwrap();
    let row = |key: &str| all.iter().find(|setting| setting["key"] == key).unwrap();
    let number = |key: &str| row(key)["value"].as_str().unwrap().parse::<usize>().unwrap();
    assert!(number("workers") > 0);
    assert!(number("proxy.limit.connections") < 1000);
    assert_eq!(row("proxy.limit.connections")["from"], "ulimit -n");
}

fn token_file_must_have_one_line_and_conflicts_with_an_inline_token(on: &'static Runtime) {
    let (good, bad) = (file(on, "token", "hush\n"), file(on, "tokens", "hush\nhush\n"));
    let show = ["config", "show", "agent", "--connect.token-file"];
    let output = pico(on, &[&show[..], &[&good]].concat());
    assert_eq!(output.status.code(), Some(0), "{}", String::from_utf8_lossy(&output.stderr));
    for (more, why) in [
        (
            &[&*bad][..],
            format!("connect.token-file: {bad} has several lines; expected exactly one"),
        ),
        (
            &[&*good, "--connect.token", "hush"],
            "connect.token-file: conflicts with connect.token; set only one of them".to_owned(),
        ),
    ] {
        let output = pico(on, &[&show[..], more].concat());
        assert_eq!(String::from_utf8_lossy(&output.stderr), format!("pico: {why}\n"));
        assert_eq!(output.status.code(), Some(2));
    }
}

fn whitespace_and_bom_around_values_are_trimmed(on: &'static Runtime) {
    let text = "connect:\n  token: |\n    a.b.c\n  url: http://${HOST}:1\n\
                listeners: [{endpoint: a, addr: 1}]\n";
    let file = file(on, "bare.yaml", text);
    let mut command = on.command();
    command.args(["config", "show", "agent"]).env("PICO_CONFIG", format!("{file}\n"));
    let output = command.env("HOST", "h\n").env("PICO_WORKERS", "\u{feff}1\r\n").output().unwrap();
    assert_eq!(String::from_utf8_lossy(&output.stderr), "");
    assert!(String::from_utf8_lossy(&output.stdout).contains("http://h:1 "));
}

fn exceeding_the_file_size_limit_exits_with_1_instead_of_a_signal(on: &'static Runtime) {
    let file = file(on, "small.md", "");
    let script = r#"ulimit -f 1; exec "$0" config reference > "$1""#;
    let output = on.shell(script).arg(file).output().unwrap();
    assert_eq!(output.status.code(), Some(1), "{output:?}");
}

fn suspicious_host_header_is_a_warning_in_a_file_and_an_error_as_a_flag(on: &'static Runtime) {
    for (value, why) in [
        ("rewrit", "did you mean rewrite? To use rewrit as a host name, add a port"),
        ("true", "expected keep, rewrite or a host, not \"true\""),
        ("a'", "expected keep, rewrite or a host, not \"a'\""),
    ] {
        let text = format!("listeners: [{{endpoint: a, addr: 1, host-header: {value}}}]\n");
        let file = file(on, "doubtful.yaml", &text);
        let output = pico(on, &["config", "check", &file]);
        let told = format!("{file}:1:49: host-header: {why}; using the value as is");
        assert_eq!(String::from_utf8_lossy(&output.stderr), format!("pico: warning: {told}\n"));
        assert_eq!(output.status.code(), Some(0));
        let output = pico(on, &["config", "show", "agent", "--service.host-header", value]);
        assert!(String::from_utf8_lossy(&output.stderr).contains(why));
        assert_eq!(output.status.code(), Some(2));
    }
}

fn generated_reference_matches_the_spec(on: &'static Runtime) {
    let output = pico(on, &["config", "reference"]);
    let written = include_str!("../../../spec/configuration.md");
    let told = "the reference is out of date; run pico config reference > spec/configuration.md";
    assert!(String::from_utf8(output.stdout).unwrap() == written, "{told}");
}

fn completions_are_generated_for_every_shell(on: &'static Runtime) {
    for shell in ["bash", "zsh", "fish", "elvish", "powershell"] {
        let output = pico(on, &["completions", shell]);
        let script = String::from_utf8(output.stdout).unwrap();
        assert!(script.contains("proxy.bind-addr"), "{shell}");
        // Completions include the possible values of flags and omit hidden flags.
        let words = ["abort", "keep", "auto", "text", "debug", "true"];
        // The elvish and PowerShell scripts complete only commands and flags, not values.
        for word in words.iter().filter(|_| !["elvish", "powershell"].contains(&shell)) {
            assert!(script.contains(word), "{shell}: {word}");
        }
        for hidden in ["parent", "gossip.tls", "advertise-addr"] {
            let script = script.replace("gossip.advertise-addr", "");
            assert!(!script.contains(hidden), "{shell}: {hidden}");
        }
        assert_eq!(output.status.code(), Some(0));
    }
}

fn bash_completes_flags_and_their_values(on: &'static Runtime) {
    let script = String::from_utf8(pico(on, &["completions", "bash"]).stdout).unwrap();
    let path = file(on, "completions.bash", &script);
    let offered = |words: &[&str]| {
        let ask = r#"source "$1"; shift; COMP_WORDS=("$@"); COMP_CWORD=$(($# - 1))
            cur="${COMP_WORDS[COMP_CWORD]}"; prev="${COMP_WORDS[COMP_CWORD-1]}"
            _pico pico "$cur" "$prev"; printf '%s\n' "${COMPREPLY[@]}""#;
        let mut bash = Command::new("bash");
        let output = bash.args(["-c", ask, "bash", &path, "pico"]).args(words).output();
        let output = output.ok().filter(|output| output.status.success())?;
        Some(String::from_utf8(output.stdout).unwrap())
    };
    let Some(keys) = offered(&["server", "--proxy.ha"]) else { return skip_without("bash") };
    assert_eq!(keys, "--proxy.half-close\n");
    for (words, expected) in [
        (&["server", "--proxy.half-close", ""][..], "abort keep"),
        (&["agent", "http", "shop", "3000", "--log.format", ""], "auto text json"),
        (&["server", "--log.level", "d"], "debug"),
        (&["config", "check", "--for", "a"], "agent"),
        (&["completions", "b"], "bash"),
    ] {
        let offered = offered(words).unwrap();
        assert_eq!(offered.split_whitespace().collect::<Vec<_>>().join(" "), expected, "{words:?}");
    }
}

fn man_pages_are_generated_for_commands_and_subcommands(on: &'static Runtime) {
    let taken = file(on, "pages", "");
    let output = pico(on, &["man", &taken]);
    assert_eq!((output.status.code(), output.stdout), (Some(1), Vec::new()));
    let told = String::from_utf8(output.stderr).unwrap();
    // The message has quotes if the path contains a space.
    let told = told.replace('\'', "");
    assert!(told.starts_with(&format!("pico: {taken}: ")) && told.lines().count() == 1, "{told}");
    let folder = format!("{taken}.d/man1");
    assert_eq!(pico(on, &["man", &folder]).status.code(), Some(0));
    let page = |name: &str| std::fs::read_to_string(format!("{folder}/{name}.1")).unwrap();
    assert!(page("pico").contains("pico\\-server(1)"));
    assert!(page("pico-server").replace('\\', "").contains("--proxy.bind-addr"));
    assert!(page("pico-agent-http").contains("Endpoint name that clients use"));
}

fn missing_duplicate_or_malformed_listeners_are_errors(on: &'static Runtime) {
    let same = "listeners:\n  - {endpoint: a, addr: 1}\n  - {endpoint: a, addr: 2}\n  \
                - {endpoint: A, addr: \"localhost:1\"}\n";
    for (name, text, told) in [
        ("none", "listeners: []\n", ":1:1: listeners: expected at least one listener"),
        (
            "null",
            "connect.url: a:1\nlisteners:\n",
            ":2:1: listeners: expected at least one listener",
        ),
        (
            "lack",
            "connect.url: a:1\n",
            ": listeners: expected at least one listener, as in \
             listeners: [{endpoint: shop, addr: 3000, access: {private: true}}]",
        ),
        (
            "word",
            "listeners: 3\n",
            ":1:12: listeners: expected a list of listeners, each starting with a dash, such as: \
             - endpoint: my-endpoint",
        ),
        (
            "blank",
            "listeners: [{endpoint: a, addr: 1, host-header: ' a'}]\n",
            ":1:49: host-header: expected keep, rewrite or a host, not \" a\"",
        ),
        ("same", same, ":4:5: duplicate listener: same endpoint and addr as at 2:5"),
        (
            "inner",
            "listeners: [{endpoint: a, addr: 1, listeners: 3}]\n",
            ":1:36: unknown key listeners",
        ),
    ] {
        let file = file(on, name, text);
        for arguments in [&["config", "check", &*file][..], &["agent", "start", "--config", &file]]
        {
            let output = pico(on, arguments);
            let lines = String::from_utf8_lossy(&output.stderr).into_owned();
            assert_eq!(lines, format!("pico: {file}{told}\n"), "{arguments:?}");
            assert_eq!(output.status.code(), Some(2));
        }
    }
    // Two services may share an endpoint. A file may omit listeners, because the command line can
    // supply one.
    let two = "listeners: [{endpoint: a, addr: 1}, {endpoint: a, addr: 2}]\n";
    assert_eq!(pico(on, &["config", "check", &file(on, "two", two)]).status.code(), Some(0));
    let lack = file(on, "lack", "connect.url: a:1\n");
    assert_eq!(pico(on, &["config", "show", "agent", "--config", &lack]).status.code(), Some(0));
}

fn unknown_log_component_is_an_error(on: &'static Runtime) {
    for (kind, level, told) in [
        ("server", "info,clutser=off", "\"clutser\"; did you mean cluster?"),
        ("server", "info,tunnel=off", "request, upstream, cluster, process, not \"tunnel\""),
        ("agent", "info,cluster=off", "request, tunnel, service, process, not \"cluster\""),
        ("agent", "info,tunel=off", "did you mean tunnel?"),
    ] {
        let output = pico(on, &["config", "show", kind, "--log.level", level]);
        let line = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(
            line.starts_with("pico: --log.level: expected one of the components request, "),
            "{line}"
        );
        assert!(line.contains(told), "{line}");
        assert_eq!((line.lines().count(), output.status.code()), (1, Some(2)));
    }
}

fn duplicate_key_does_not_hide_other_errors(on: &'static Runtime) {
    let file = file(on, "twice.yaml", "workers: 2\nworkers: 3\ngrace-period: 5\n");
    let output = pico(on, &["config", "check", &file]);
    let told = format!(
        "pico: {file}:2:1: duplicate key workers; remove one of the two\npico: {file}:3:15: \
         grace-period: expected a duration with a unit, such as 5s or 5ms\n"
    );
    assert_eq!(String::from_utf8_lossy(&output.stderr), told);
    assert_eq!(output.status.code(), Some(2));
}

fn invalid_yaml_is_reported_in_one_line_with_its_location(on: &'static Runtime) {
    for (text, told) in [
        (&b"workers: 2\nworkers: 3\n"[..], ":2:1: duplicate key workers; remove one of the two"),
        (b"proxy: {bind-addr: a\n", ":1:8: this bracket is never closed"),
        (
            b"workers: 2\n---\nworkers: 3\n",
            ":3:1: a second YAML document starts here; the file must contain only one",
        ),
        (b"workers\n", ":1:1: expected keys and values"),
        (
            b"- endpoint: a\n",
            ":1:1: expected keys and values, not a list. If this is a rules file, check the \
             configuration file that refers to it: pico config check pico.yaml",
        ),
    ] {
        let file = file(on, "broken.yaml", std::str::from_utf8(text).unwrap());
        let output = pico(on, &["config", "check", &file]);
        assert_eq!(String::from_utf8_lossy(&output.stderr), format!("pico: {file}{told}\n"));
        assert_eq!(output.status.code(), Some(2));
    }
    // An unoptimized parser takes long to reach the limit on the number of values.
    let (items, limit) = if pico_support::effort::is_full() {
        ("1, ".repeat(1_100_000), "more than 1000000 keys and values")
    } else {
        ("[".repeat(100) + &"]".repeat(100), "more than 64 levels")
    };
    let long = file(on, "long.yaml", &format!("workers: [{items}]\n"));
    let output = pico(on, &["config", "check", &long]);
    let told = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(told.contains(limit), "{told}");
    assert_eq!((told.lines().count(), output.status.code()), (1, Some(2)));
    let file = file(on, "latin.yaml", "");
    std::fs::write(&file, b"workers: \xff\n").unwrap();
    let output = pico(on, &["config", "check", &file]);
    let told = format!("pico: cannot read {file}: the file is not valid UTF-8; save it as UTF-8\n");
    assert_eq!(String::from_utf8_lossy(&output.stderr), told);
}

fn cluster_name_is_limited_to_64_characters(on: &'static Runtime) {
    let (fits, long) = ("x".repeat(64), "x".repeat(65));
    let output = pico(on, &["config", "show", "server", "--cluster.name", &fits]);
    assert_eq!(output.status.code(), Some(0), "{}", String::from_utf8_lossy(&output.stderr));
    let file = file(on, "name.yaml", &format!("cluster.name: {long}\n"));
    let told = format!(
        "pico: {file}:1:15: cluster.name: expected 1 to 64 letters, digits, '-', '.', '_' or '~', \
         not {long:?}\n"
    );
    for arguments in [&["config", "check", &*file][..], &["server", "--config", &file]] {
        let output = pico(on, arguments);
        assert_eq!(String::from_utf8_lossy(&output.stderr), told, "{arguments:?}");
        assert_eq!(output.status.code(), Some(2));
    }
}

fn errors_never_print_the_password_of_a_url(on: &'static Runtime) {
    for url in
        ["https://u:hush@h", "wss://u:hush@h/x", "ftp://u:hush@h", "u:hush@h", "u:hush@h://x"]
    {
        for arguments in [
            &["agent", "http", "shop", "3000", "--connect.url", url][..],
            &["agent", "http", "shop", url],
            &["status", "nodes", "--url", url],
            &["bench", "http", url],
            &["server", "--cluster.join", url],
        ] {
            let output = pico(on, arguments);
            let told = String::from_utf8_lossy(&output.stderr).into_owned();
            assert!(told.starts_with("pico: ") && !told.contains("hush"), "{arguments:?}: {told}");
            assert_eq!(output.status.code(), Some(2), "{arguments:?}: {told}");
        }
    }
}

fn errors_in_all_rules_files_are_reported_together(on: &'static Runtime) {
    let rules = "- endpoint: a\n  acess: public\n- endpoint: b\n  access: publik\n  paths: x\n";
    let endpoints = file(on, "endpoints.yaml", rules);
    let issuer = "issuer: https://a.test\n  audience: pico\n";
    let tokens = file(on, "rules.yaml", &format!("- {issuer}- {issuer}  endpoint: a\n- name: c\n"));
    let text = format!("proxy:\n  endpoints-file: {endpoints}\n  auth.rules-file: {tokens}\n");
    let output = pico(on, &["config", "check", &file(on, "both.yaml", &text)]);
    let said = String::from_utf8_lossy(&output.stderr);
    for told in [
        format!("{tokens}:1: endpoints is missing: list the endpoints that the rule allows"),
        format!("{tokens}:5: unknown key endpoint; did you mean endpoints?"),
        format!("{tokens}:6: issuer is missing"),
        format!("{endpoints}:2: unknown key acess; did you mean access?"),
        format!(
            "{endpoints}:4: access: expected one of token, public, basic, login, not publik; did \
             you mean public?"
        ),
    ] {
        assert!(said.contains(&told), "{told}\n{said}");
    }
}

fn pico(on: &Runtime, arguments: &[&str]) -> Output {
    on.command().args(arguments).stdin(Stdio::null()).output().unwrap()
}

fn file(on: &Runtime, name: &str, text: &str) -> String {
    let path = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join(format!("{}-{name}", on.name));
    std::fs::write(&path, text).unwrap();
    path.to_str().unwrap().to_owned()
}

#[test]
fn a_program_loads_configuration_files_without_the_command_line() {
    use pico_shell::config::{Agent, Server};
    let file = |name, text| file(&pico_support::e2e::TOKIO, name, text);
    assert_eq!(
        Server::from_file(&file("library-server.yaml", "workers: 3")).unwrap().node.workers,
        3
    );
    let wrong = Server::from_file(&file("library-typo.yaml", "worker: 3")).unwrap_err();
    assert!(wrong.0.contains("library-typo.yaml:1:1: unknown key worker"), "{wrong}");
    let agent = file("library-agent.yaml", "listeners: [{endpoint: shop, addr: 3000}]");
    assert_eq!(Agent::from_file(&agent).unwrap().options.listeners[0].service.port, 3000);
    assert!(Agent::from_file(&file("library-idle.yaml", "workers: 1")).is_err());
}
