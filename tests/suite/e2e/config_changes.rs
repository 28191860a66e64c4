//! A server whose configuration file changes while it runs (`spec/problems.md`).
#![cfg(unix)]

use super::tokens::{Folder, KEY};
use pico_support::e2e::{Client, Runtime, Server, deploy, until};

pico_support::once!(
    changed_keys_are_named_until_the_change_is_undone,
    invalid_files_are_named_until_they_are_corrected,
    rejected_file_of_an_agent_is_visible_until_it_is_corrected,
    sighup_stops_a_server_without_other_files_only_if_it_can_start_again,
);

fn problems(server: &Server) -> String {
    Client::connect(server.admin).call("GET", "/status/problems", "", "").text()
}

fn changed_keys_are_named_until_the_change_is_undone(on: &Runtime) {
    let folder = Folder::new();
    let keys = folder.write("keys", KEY);
    let original = format!("upstream.auth.keys-file: {keys}\ncluster.keys: {KEY}\n");
    let file = folder.write("pico.yaml", &original);
    let mut server = Server::start(on, &["--config", &file, "--proxy.timeout.head=9s"]);
    // The node handles SIGHUP by the time it serves requests.
    assert!(!problems(&server).contains("restart_needed"));

    // A key that has its default value, or that a flag overrides, needs no restart.
    let secret = "c2VjcmV0c2VjcmV0c2VjcmV0c2VjcmV0c2VjcmV0c2U=";
    let changed = format!(
        "proxy.auth.keys-file: {keys}\ncluster.keys: {secret}\nproxy.timeout.head: 1s\n\
         proxy.limit.headers: 1000\n"
    );
    folder.write("pico.yaml", &changed);
    server.process.hang_up();
    let line = server
        .process
        .wait_for("the keys", |line| line.contains("require a restart").then(|| line.to_owned()));
    until("the problem", || problems(&server).contains("restart_needed"));
    for text in [line, problems(&server)] {
        assert!(text.contains("cluster.keys, proxy.auth.keys-file, upstream.auth.keys-file"));
        assert!(!text.contains("proxy.timeout") && !text.contains("proxy.limit"), "{text}");
        assert!(!text.contains(secret));
    }

    folder.write("pico.yaml", "proxi.via: true\n");
    server.process.hang_up();
    server.process.wait_for("the error", |line| line.contains("proxi.via").then_some(()));
    until("the invalid file", || problems(&server).contains("reload_failed"));
    until("the name", || problems(&server).contains("invalid (the configuration file)"));
    assert!(!problems(&server).contains("proxi.via"), "an error can quote a secret");

    folder.write("pico.yaml", &format!("# A comment\n{original}"));
    server.process.hang_up();
    until("the end of the problems", || {
        let text = problems(&server);
        !text.contains("restart_needed") && !text.contains("reload_failed")
    });
}

fn rejected_file_of_an_agent_is_visible_until_it_is_corrected(on: &Runtime) {
    let (folder, server) = (Folder::new(), Server::start(on, &[]));
    let valid = format!(
        "connect.url: http://{}\nlisteners:\n  - {{endpoint: shop, addr: 9}}\n",
        server.upstream
    );
    let (file, status) = (folder.write("agent.yaml", &valid), folder.write("status", ""));
    let start = || {
        let mut command = on.command();
        command.args(["agent", "start", "--watch", "--config", &file]);
        deploy(command.env("PICO_DAEMON_STATUS_FILE", &status))
    };
    let report = || std::fs::read_to_string(&status).unwrap_or_default();
    let is_shown =
        || [report().contains("agent.yaml:4"), problems(&server).contains("reload_failed")];
    let mut agent = start();
    agent.wait_for("the tunnel", |line| line.contains("shop online").then_some(()));
    let invalid = format!("{valid}sesame: 1\n");
    folder.write("agent.yaml", &invalid);
    until("the error", || is_shown() == [true; 2]);
    assert!(!report().contains("sesame"), "an error can quote a secret");
    folder.write("agent.yaml", &valid);
    until("the correction", || is_shown() == [false; 2]);

    drop(agent);
    folder.write("agent.yaml", &invalid);
    assert_eq!(start().wait().status.code(), Some(2));
    assert!(report().contains("agent.yaml:4"));
}

fn invalid_files_are_named_until_they_are_corrected(on: &Runtime) {
    let folder = Folder::new();
    let keys = folder.write("agent-keys", KEY);
    folder.write("shop-users", "ann:one\n");
    folder.write("shop-denylist", "192.0.2.1\n");
    let rule = "- {endpoint: a, users-file: shop-users, deny-networks-file: shop-denylist}\n";
    let rules = folder.write("shop-rules", rule);
    let server =
        Server::start(on, &["--upstream.auth.keys-file", &keys, "--proxy.endpoints-file", &rules]);
    // The node handles SIGHUP by the time it serves requests.
    assert!(!problems(&server).contains("reload_failed"));

    for name in ["agent-keys", "shop-users", "shop-denylist", "shop-rules"] {
        folder.write(name, "wrong\n");
    }
    server.process.hang_up();
    let names = ["upstream.auth", "users-file", "deny-networks-file", "proxy.endpoints-file"];
    until("the names", || {
        let text = problems(&server);
        names.iter().all(|name| text.contains(name))
    });

    folder.write("agent-keys", KEY);
    server.process.hang_up();
    until("the corrected file", || !problems(&server).contains("upstream.auth"));
    assert!(problems(&server).contains("proxy.endpoints-file"));
}

fn sighup_stops_a_server_without_other_files_only_if_it_can_start_again(on: &Runtime) {
    let folder = Folder::new();
    let file = folder.write("pico.yaml", "proxy.via: true\n");
    let server = Server::start(on, &["--config", &file]);
    assert!(!problems(&server).contains("reload_failed"));
    folder.write("pico.yaml", "proxi.via: false\n");
    server.process.hang_up();
    until("the invalid file", || problems(&server).contains("reload_failed"));
    assert_eq!(Client::connect(server.admin).call("GET", "/ready", "", "").status, 200);
    folder.write("pico.yaml", "proxy.via: false\n");
    server.process.hang_up();
    // The server inherits an ignored SIGHUP from the test runner, as under `nohup`.
    if !pico_io::sys::platform::ignores_hangup() {
        assert_eq!(server.process.wait().status.code(), Some(0));
    }
}
