//! `pico login`, the stored profiles, and their precedence.

use super::{Machine, Run, setting};
use pico_io::parse::invite::{
    self, ADMIN_TOKEN_TAG, ADMIN_URL_TAG, PROXY_URL_TAG, TOKEN_TAG, URL_TAG,
};
use pico_support::e2e::{Process, Runtime, Scripted};
use std::fs;
use std::path::{Path, PathBuf};

pico_support::once!(
    profile_that_could_not_be_loaded_is_not_saved,
    the_sample_invite_yields_the_sample_profile,
    a_bad_invite_is_refused_without_being_shown,
    profiles_are_listed_switched_and_deleted,
    flags_variables_and_files_override_the_profile,
    empty_value_does_not_silently_select_the_current_profile,
    profile_token_is_sent_only_to_the_profile_url,
    token_of_an_https_invite_is_refused_for_plain_text_beyond_loopback,
    corrupt_or_newer_profile_is_an_error_only_when_used,
    settings_of_another_command_are_reported,
);

const SAMPLE: &str = "alice@example.com";

fn vector(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../spec/vectors").join(name)
}

pub(super) fn sample_invite(name: &str) -> String {
    let text = fs::read_to_string(vector("invites.txt")).unwrap();
    text.lines().find_map(|line| line.strip_prefix(name)).unwrap().trim().to_owned()
}

/// Returns a machine whose profiles are a copy of the committed sample.
pub(super) fn with_sample(on: &'static Runtime, name: &str) -> Machine {
    let machine = Machine::new(on, name);
    fs::create_dir_all(machine.path("config/profiles")).unwrap();
    for file in fs::read_dir(vector("profiles")).unwrap().map(Result::unwrap) {
        fs::copy(file.path(), machine.path("config/profiles").join(file.file_name())).unwrap();
    }
    machine
}

fn the_sample_invite_yields_the_sample_profile(on: &'static Runtime) {
    let invite = sample_invite("full");
    let (start, end) = invite.split_at(100);
    for (arguments, input) in
        [(&*invite, ""), (&format!("pico login {start} {end}"), ""), ("", &invite), ("-", &invite)]
    {
        let machine = Machine::new(on, "sample-invite");
        let out = Run::of(&mut machine.command(&format!("login {arguments}")), input).ok();
        assert!(!out.contains("eyJ"), "{out}");
        for name in ["current", &format!("{SAMPLE}.json"), &format!("{SAMPLE}.pem")] {
            let file = format!("config/profiles/{name}");
            let expected = fs::read_to_string(vector("profiles").join(name)).unwrap();
            assert_eq!(fs::read_to_string(machine.path(&file)).unwrap(), expected);
            assert_eq!(machine.mode(&file), 0o600);
        }
        assert_eq!(machine.mode("config/profiles"), 0o700);
    }
}

fn a_bad_invite_is_refused_without_being_shown(on: &'static Runtime) {
    let (machine, invite) = (Machine::new(on, "bad-invite"), sample_invite("full"));
    for (arguments, word) in [
        (format!("login {}", &invite[..invite.len() - 1]), "incomplete"),
        (format!("login {}", invite.replacen('1', "2", 1)), "newer"),
        (format!("login {}", &invite[5..]), "pico1"),
        (format!("login {}", sample_invite("expired")), "expired"),
        (format!("login {invite} --profile ../up"), "profile name"),
        (format!("login --url {invite}"), "URL"),
        (format!("logout {invite}"), "not shown"),
        (format!("config show agent --connect.url {invite}"), "not shown"),
        (format!("config show agent --connect.token {}", &invite[..200]), "incomplete"),
        (format!("token create a --keys-file keys --subject {invite}"), "not shown"),
        (format!("http `{invite}`"), "not shown"),
        (format!("invite {invite}."), "NAME"),
        (format!("login {invite} {}", sample_invite("expired")), "several"),
        (invite.clone(), "secret"),
        ("login".into(), "pico1"),
    ] {
        assert!(!machine.run(&arguments).refused(word).contains(&invite[10..40]), "{word}");
    }
    assert!(!machine.path("config").exists());
}

fn profiles_are_listed_switched_and_deleted(on: &'static Runtime) {
    let machine = with_sample(on, "switch");
    let url = || setting(&machine.run("config show agent --json").ok(), "connect.url")[0].clone();
    machine.run("login --url https://work.test/ --profile work").ok();
    assert_eq!(url(), "https://work.test");
    let list = machine.run("profile list").ok();
    let marks: Vec<_> = list.lines().skip(1).map(|line| line.starts_with('*')).collect();
    assert!(marks == [false, true] && !list.contains("eyJ"), "{list}");
    machine.run("profile use nothing").refused("nothing");
    machine.run(&format!("profile use {SAMPLE}")).ok();
    assert_eq!(url(), "https://example.com:8002");

    machine.run("logout").ok();
    assert_eq!(url(), "http://localhost:8002", "no other profile may become current");
    machine.run("logout work").ok();
    assert_eq!(fs::read_dir(machine.path("config/profiles")).unwrap().count(), 0);
    machine.run("logout").refused("profile");

    // A default name never replaces the profile of another server.
    for port in [1, 2, 1] {
        machine.run(&format!("login --url https://work.test:{port}")).ok();
    }
    assert_eq!(fs::read_dir(machine.path("config/profiles")).unwrap().count(), 3);
}

fn flags_variables_and_files_override_the_profile(on: &'static Runtime) {
    let machine = with_sample(on, "precedence");
    machine.run("login --url https://work.test --profile work").ok();
    machine.run(&format!("profile use {SAMPLE}")).ok();
    fs::write(machine.path("url.yaml"), "connect.url: https://file.test").unwrap();
    fs::write(machine.path("no-url.yaml"), "workers: 2").unwrap();
    fs::write(machine.path("token"), "mine").unwrap();
    let (own, unset) = (&*format!("profile {SAMPLE}"), "default");
    for (arguments, variable, expected) in [
        ("--profile work", ("PICO_CONNECT_URL", ""), ["profile work", unset, unset]),
        ("--config no-url.yaml", ("A", ""), [own, own, own]),
        ("--config url.yaml", ("A", ""), ["url.yaml:1:14", unset, unset]),
        ("--connect.url http://a:1", ("PICO_PROFILE", SAMPLE), ["--connect.url", unset, unset]),
        ("", ("PICO_CONNECT_URL", "http://a:1"), ["PICO_CONNECT_URL", unset, unset]),
        ("", ("PICO_CONNECT_TOKEN", "mine"), [own, "PICO_CONNECT_TOKEN", own]),
        ("--connect.token-file token", ("A", ""), [own, unset, own]),
        ("", ("PICO_PROFILE", "work"), ["profile work", unset, unset]),
        ("--profile work", ("PICO_PROFILE", SAMPLE), ["profile work", unset, unset]),
    ] {
        let mut command = machine.command(&format!("config show agent --json {arguments}"));
        let shown = Run::of(command.env(variable.0, variable.1), "").ok();
        let keys = ["connect.url", "connect.token", "connect.tls.root-cas"];
        assert_eq!(keys.map(|key| setting(&shown, key)[1].clone()), expected, "{arguments}");
        assert!(!shown.contains("eyJ"));
    }
    let forward = machine.run("config show forward --json").ok();
    assert_eq!(setting(&forward, "url"), ["https://example.com", own]);
    machine.run("http 1 --profile work --connect.url http://127.0.0.1:1").refused("--profile");
    machine.run("http 1 --profile nothing").refused("nothing");
}

fn empty_value_does_not_silently_select_the_current_profile(on: &'static Runtime) {
    let machine = with_sample(on, "empty");
    for (arguments, variable, code) in [
        ("config show agent", "PICO_CONNECT_URL", 2),
        ("config show agent", "PICO_CONFIG", 2),
        ("agent start --connect.url http://127.0.0.1:1", "PICO_CONFIG", 2),
        ("config show forward", "PICO_URL", 2),
        ("config show agent", "PICO_CONNECT_TOKEN", 0),
        ("config show agent", "PICO_PROFILE", 0),
        ("config show forward", "PICO_TOKEN_FILE", 0),
    ] {
        let run = Run::of(machine.command(arguments).env(variable, ""), "");
        assert!(run.code == Some(code) && run.err.contains(variable), "{variable}: {run:?}");
    }
    for value in ["", "''", "[]", "${EMPTY}", "${UNSET:-}"] {
        fs::write(machine.path("agent.yaml"), format!("connect.url: {value}")).unwrap();
        let mut command = machine.command("config show agent --config agent.yaml");
        Run::of(command.env("EMPTY", ""), "").refused("connect.url");
    }
}

fn profile_token_is_sent_only_to_the_profile_url(on: &'static Runtime) {
    let machine = Machine::new(on, "own-url");
    let [own, other] = [(); 2].map(|()| Scripted::start());
    fs::write(machine.path("token"), "hush").unwrap();
    machine.run(&format!("login --url http://{} --token-file token", own.address)).ok();
    let to_other = |command: &str| format!("{command} http://{}", other.address);
    for (server, arguments) in [
        (&own, "http 1".to_owned()),
        (&other, to_other("status nodes --url")),
        (&other, to_other("forward db --stdio --url")),
        (&other, to_other("http 1 --connect.url")),
    ] {
        let _process = Process::start_with_input("pico", &mut machine.command(&arguments));
        let head = server.accept().next_head().text();
        assert_eq!(head.contains("hush"), server.address == own.address, "{arguments}: {head}");
    }
}

fn token_of_an_https_invite_is_refused_for_plain_text_beyond_loopback(on: &'static Runtime) {
    let machine = Machine::new(on, "plain-text");
    let encode = |url: &str| {
        let plain = "http://pico.test";
        let fields = [
            (URL_TAG, url),
            (TOKEN_TAG, "hush"),
            (PROXY_URL_TAG, plain),
            (ADMIN_URL_TAG, plain),
            (ADMIN_TOKEN_TAG, "hush"),
        ];
        invite::encode(fields.into_iter().map(|(tag, text)| (tag, text.as_bytes()))).unwrap()
    };
    let https = encode("https://pico.test");
    fs::write(machine.path("https"), &https).unwrap();
    fs::write(machine.path("http"), encode("http://pico.test")).unwrap();
    fs::write(machine.path("bare"), "hush").unwrap();
    let refused = |arguments: &str| {
        let error = machine.run(arguments).refused("plain text");
        assert!(!error.contains("hush"), "{error}");
    };
    for arguments in [
        "http 1 --connect.token-file https --connect.url http://pico.test",
        "http 1 --connect.token-file https --connect.url ws://localhost.pico.test",
        "http 1 --connect.token-file https --connect.url localhost:1 --connect.proxy-url http://a:1",
        &format!("tcp 1 --connect.token {https} --connect.url pico.test:8002"),
        "forward db 0 --token-file https",
        &format!("forward db 0 --token {https} --url http://pico.test"),
        "status nodes --token-file https --url http://pico.test",
        "login --token-file https --url http://pico.test",
    ] {
        refused(arguments);
    }
    for (file, url) in [
        ("https", "https://other.test"),
        ("https", "http://localhost:8002"),
        ("https", "[::1]:8002"),
        ("http", "http://10.0.0.1"),
        ("bare", "http://10.0.0.1"),
    ] {
        machine
            .run(&format!("config show agent --connect.token-file {file} --connect.url {url}"))
            .ok();
        machine.run(&format!("config show forward --token-file {file} --url {url}")).ok();
    }
    // The invite's own plain URLs are no exception.
    machine.run(&format!("login {https}")).ok();
    machine.run("config show agent").ok();
    refused("forward db 0");
    refused("status nodes");
}

fn corrupt_or_newer_profile_is_an_error_only_when_used(on: &'static Runtime) {
    let machine = with_sample(on, "damaged");
    let file = machine.path(&format!("config/profiles/{SAMPLE}.json"));
    fs::write(&file, r#"{"version": 1, "url": "http://a:1", "later": []}"#).unwrap();
    machine.run("config show agent").ok();
    for (text, word) in [(r#"{"version": 2}"#, "newer"), (r#"{"version": "hush"#, "logout")] {
        fs::write(&file, text).unwrap();
        assert!(!machine.run("config show agent").refused(word).contains("hush"));
        machine.run("config show agent --connect.url http://a:1").ok();
    }
    machine.run("logout").ok();
}

fn settings_of_another_command_are_reported(on: &'static Runtime) {
    let machine = with_sample(on, "misnamed");
    for (variable, meant, code) in
        [("PICO_URL", "PICO_CONNECT_URL", 0), ("PICO_PRIVATE", "PICO_SERVICE_ACCESS_PRIVATE", 2)]
    {
        let run = Run::of(machine.command("config show agent").env(variable, "true"), "");
        assert!(run.code == Some(code) && run.err.contains(meant), "{run:?}");
    }
    let allow = |command: &str| machine.run(&format!("{command} --connect.token a.b.c"));
    allow("tcp 1 --allow user:1").refused("--private");
    allow("tcp 1 --allow bob --public").refused("conflicts");
    allow("tcp 1 --allow bob --public-port").refused("--allow");
    allow("udp 1 --service.access.allow bob").refused("UDP");
    allow("http 1 --allow bob").refused("pico rule set");
    machine.run("tcp 1 --basic-auth a:b").refused("--private");
}

fn profile_that_could_not_be_loaded_is_not_saved(on: &'static Runtime) {
    let machine = Machine::new(on, "profile-too-large");
    // The token fits into its own file, but not into a profile.
    fs::write(machine.path("token"), "a".repeat(64 * 1024)).unwrap();
    machine.run("login --url https://example.com --token-file token").refused("too large");
    assert!(!machine.path("config").exists());
}
