//! Commands ask first, or fail, if they look mistaken (`spec/commands.md`).

use super::{Machine, Run};
use pico_support::e2e::{Process, Runtime, Server, dead_address, until};
use serde_json::json;
use std::fs;

pico_support::once!(
    mistyped_name_changes_nothing_unless_it_is_confirmed,
    signed_invite_takes_no_name_of_another_user,
    user_loses_no_names_without_confirmation,
    no_command_overwrites_another_kind_of_file,
);

fn serve(on: &'static Runtime, name: &str, more: &str) -> (Machine, Server) {
    let host = Machine::new(on, name);
    let mut server = host.serve("localhost", &format!("state-dir: state\n{more}"));
    server.process.wait_for("readiness", |line| line.contains(r#""ready""#).then_some(()));
    (host, server)
}

/// Starts a public agent with a new invite, and waits until the server lists its endpoint.
fn expose(host: &Machine, invite: &str, endpoint: &str) -> Process {
    let invite = host.run(&format!("invite {invite}")).ok();
    let mut command = host.command(&format!("agent http {endpoint} 9 --public"));
    let agent = Process::start("pico", command.env("PICO_CONNECT_TOKEN", invite));
    until("the agent", || host.json("status agents").to_string().contains(endpoint));
    agent
}

#[track_caller]
fn assert_asks(run: &Run, hint: &str) {
    assert!(run.code == Some(1) && run.out.is_empty(), "{run:?}");
    assert!(run.err.contains("--yes") && run.err.contains(hint), "{hint}: {run:?}");
}

fn mistyped_name_changes_nothing_unless_it_is_confirmed(on: &'static Runtime) {
    let port = dead_address().port();
    let (host, _server) = serve(on, "typo-host", &format!("proxy.ports: 127.0.0.1:{port}-{port}"));
    let _agent = expose(&host, "carol", "carol-web");
    host.run("rule set carol-web --methods GET").ok();
    let mistakes = [
        ("rule set carol-wbe --user ann:sesame", "carol-web?"),
        ("rule set web --user ann:sesame", "carol-web?"),
        ("rule set carl-* --user ann:sesame", "carol"),
        ("rule set carl-shop --user ann:sesame", "tenant carol?"),
        ("rule set carol-web --methods PSOT", "PSOT"),
        ("domain add www.shop.test carol-wb", "carol-web?"),
        ("port add carol-wev", "carol-web?"),
        ("revoke subject carl", "carol?"),
        ("revoke subject carol@localhost", "carol?"),
        ("revoke subject carol --issuer https://ci.test", "issuer"),
        ("revoke endpoint carol-we", "carol-web?"),
        ("revoke token carol", "pico revoke subject carol"),
        ("revoke token carol.invite", "path"),
        ("revoke token 0123456789abcdef", "no credential"),
    ];
    let audit = host.json("status audit");
    for (command, hint) in mistakes {
        assert_asks(&host.run(command), hint);
    }
    assert_asks(&host.run("rule set carol-web --user ann:a,bob:b"), "comma");
    assert_eq!(host.json("status audit")["changes"], audit["changes"]);

    for command in ["rule set carol-wbe --methods GET", "revoke token carol"] {
        host.run(&format!("{command} --yes")).ok();
        host.run(command).ok();
    }
    for command in [
        "rule set carol-* --methods GET",
        "rule set carol-shop --methods GET",
        "rule set wiki --methods GET",
        "port add carol-db",
        "revoke token 0123456789abcdef0123456789abcdef",
        "revoke subject carol",
    ] {
        host.run(command).ok();
    }
}

fn signed_invite_takes_no_name_of_another_user(on: &'static Runtime) {
    let (host, _server) = serve(on, "takeover-host", "");
    let _agents = [
        expose(&host, "dora --plain-names", "git"),
        expose(&host, "ci --endpoint preview-*", "ci-job"),
    ];
    host.run("rule set wiki --user ann:sesame").ok();
    let run = host.run("invite git --endpoint preview-*");
    assert!(run.code == Some(1) && run.out.is_empty() && run.err.contains("--adopt"), "{run:?}");
    host.run("invite wiki --endpoint preview-*").ok();
    host.run("invite ci --endpoint preview-*").ok();
    host.run("invite git --endpoint preview-* --adopt").ok();
    assert_eq!(host.json("tenant list")["tenants"].as_array().unwrap().len(), 1);
}

fn user_loses_no_names_without_confirmation(on: &'static Runtime) {
    let (host, _server) = serve(on, "plain-again-host", "");
    let laptop = Machine::new(on, "plain-again-laptop");
    laptop.log_in(&host, "dora --plain-names");
    host.run("revoke subject dora").ok();
    laptop.log_in(&host, "dora");
    let active = host.json("credential list dora --state active");
    assert_eq!(active["credentials"][0]["plain_names"], json!(true));
    assert_asks(&host.run("invite dora --endpoint docs"), "plain names");

    host.run("revoke subject dora").ok();
    host.run("invite bob --plain-names").ok();
    assert_asks(&host.run("invite dora"), "plain names");
    let invite = host.run("invite dora --yes").ok();
    assert_asks(&Run::of(&mut laptop.command("login"), &invite), "plain names");
    Run::of(&mut laptop.command("login --yes"), &invite).ok();
}

fn no_command_overwrites_another_kind_of_file(on: &'static Runtime) {
    let (host, _server) = serve(on, "overwrite-host", "");
    let text = "# The job pico_backup reads this file.\n";
    for (command, file) in [
        ("backup notes", "notes"),
        ("backup script --force", "script"),
        ("cert server one.test --force", "one.test.pem"),
        ("cert client two --force", "two-client.key"),
        ("man .", "pico-rule-set.1"),
    ] {
        fs::write(host.path(file), text).unwrap();
        assert_eq!(host.run(command).code, Some(1), "{command}");
        assert_eq!(fs::read_to_string(host.path(file)).unwrap(), text);
        fs::write(host.path(file), "").unwrap();
        host.run(command).ok();
        host.run(command).ok();
    }
}
