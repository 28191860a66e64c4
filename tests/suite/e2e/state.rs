//! The default state directory, and a server that finds no state.

use crate::revoke::operate;
use crate::tokens::{Folder, KEY};
use pico_support::e2e::{Process, Runtime, Server};
use std::path::Path;

pico_support::once!(
    changes_survive_a_restart_without_a_state_dir,
    server_that_cannot_store_changes_refuses_them,
    second_server_does_not_run_without_the_default_state,
    server_that_finds_no_state_waits_for_a_restore,
);

const ADD_RULE: &[&str] = &["rule", "set", "shop", "--methods", "GET"];
const REVOKE: &[&str] = &["revoke", "endpoint", "shop", "--yes"];

/// Returns the directory of a file in the test's folder.
fn home(folder: &Folder) -> String {
    let file = folder.write("keys", KEY);
    Path::new(&file).parent().expect("a file has a directory").display().to_string()
}

/// Starts a server with admin tokens, whose default state directory is below `base`.
fn start(on: &Runtime, folder: &Folder, base: &str, more: &[&str]) -> Server {
    let keys = folder.write("keys", KEY);
    let mut command = on.command();
    command.env("XDG_STATE_HOME", base);
    let args =
        ["--admin.auth.keys-file", &keys, "--proxy.auth.keys-file", &keys, "--drain-delay=0s"];
    Server::start_bare_as(command, &[&args, more].concat())
}

fn wait_for(process: &mut Process, text: &str) {
    process.wait_for(text, |line| line.contains(text).then_some(()));
}

fn has_rule(on: &Runtime, server: &Server, folder: &Folder) -> bool {
    operate(on, server, folder, &["rule", "show", "shop"]).status.success()
}

fn changes_survive_a_restart_without_a_state_dir(on: &Runtime) {
    let folder = Folder::new();
    let server = start(on, &folder, &home(&folder), &[]);
    for change in [ADD_RULE, REVOKE] {
        let ended = operate(on, &server, &folder, change);
        assert!(ended.status.success(), "{ended:?}");
    }
    drop(server);
    let server = start(on, &folder, &home(&folder), &[]);
    assert!(has_rule(on, &server, &folder));
    let listed = operate(on, &server, &folder, &["status", "revocations"]);
    assert!(listed.stdout.concat().contains("shop"), "{listed:?}");
}

fn server_that_cannot_store_changes_refuses_them(on: &Runtime) {
    let folder = Folder::new();
    let file = folder.write("file", "");
    let revocations = ["--cluster.revocations-file", &folder.write("revoked", "")];
    for (more, refused) in [(&[][..], &[ADD_RULE, REVOKE][..]), (&revocations, &[ADD_RULE])] {
        let server = start(on, &folder, &file, more);
        for change in [ADD_RULE, REVOKE] {
            let ended = operate(on, &server, &folder, change);
            let is_refused = !ended.status.success() && ended.stderr.concat().contains("state-dir");
            assert_eq!(is_refused, refused.contains(&change), "{ended:?}");
        }
    }
}

fn second_server_does_not_run_without_the_default_state(on: &Runtime) {
    let folder = Folder::new();
    let first = start(on, &folder, &home(&folder), &[]);
    let mut command = on.command();
    command.env("XDG_STATE_HOME", home(&folder));
    command.args(["server", "--admin.auth.keys-file", &folder.write("keys", KEY)]);
    for port in ["proxy", "upstream", "admin", "gossip"] {
        command.arg(format!("--{port}.bind-addr=127.0.0.1:0"));
    }
    let ended = Process::start("server", &mut command).wait();
    assert!(ended.stderr.concat().contains("state-dir"), "{ended:?}");
    assert_eq!(ended.status.code(), Some(2));
    // A node that joins gets the rules from its peer.
    let mut second = start(on, &folder, &home(&folder), &[&first.join_flag()]);
    wait_for(&mut second.process, "changes are refused");
    wait_for(&mut second.process, "ready");
}

fn server_that_finds_no_state_waits_for_a_restore(on: &Runtime) {
    let folder = Folder::new();
    let backup = format!("{}/backup", home(&folder));
    let start_in = |name: &str| {
        let directory = format!("--state-dir={}/{name}", home(&folder));
        let mut server = start(on, &folder, "", &[&directory, "--require-state=true"]);
        wait_for(&mut server.process, "pico node stop-waiting");
        server
    };
    let succeed = |server: &Server, args: &[&str]| {
        let ended = operate(on, server, &folder, args);
        assert!(ended.status.success(), "{ended:?}");
    };
    let mut server = start_in("first");
    succeed(&server, &["node", "stop-waiting"]);
    wait_for(&mut server.process, "ready");
    succeed(&server, ADD_RULE);
    succeed(&server, &["backup", &backup]);
    let mut server = start_in("second");
    succeed(&server, &["restore", &backup]);
    wait_for(&mut server.process, "ready");
    assert!(has_rule(on, &server, &folder));
}
