//! Tests of `pico agent start --watch`.
#![cfg(unix)]

use crate::tokens::Folder;
use pico_support::e2e::{
    Client, Load, Pace, Process, Runtime, Server, Service, listening, reserved_address, until,
};
use std::fs;
use std::io::Read as _;
use std::os::unix::fs::symlink;
use std::path::Path;

pico_support::once!(
    listeners_change_without_losing_requests,
    invalid_file_is_ignored_and_settings_that_need_a_restart_are_logged,
    reload_applies_new_token_and_users_files,
);

fn config(server: &Server, more: &str, listeners: &[(&str, &str)]) -> String {
    let item =
        |(endpoint, addr): &(&str, &str)| format!("- {{endpoint: {endpoint}, addr: {addr}}}\n");
    let items: Vec<_> = listeners.iter().map(item).collect();
    format!("connect.url: http://{}\n{more}\nlisteners:\n{}", server.upstream, items.concat())
}

fn start(on: &Runtime, file: &str) -> Process {
    on.run(&["agent", "start", "--config", file, "--watch", "--json", "--log.level", "info"])
}

/// Waits for a line of output that contains all of `parts`.
fn wait_for(agent: &mut Process, parts: &[&str]) {
    let has_all = |line: &str| parts.iter().all(|part| line.contains(part)).then_some(());
    agent.wait_for(&parts.join(" "), has_all);
}

fn get(server: &Server, endpoint: &str) -> String {
    server.client().call("GET", "/", endpoint, "").text()
}

fn listeners_change_without_losing_requests(on: &'static Runtime) {
    let (server, folder) = (Server::start(on, &[]), Folder::new());
    let (one, two) = (Service::start("one"), Service::start("two"));
    let (first, second) = (one.target(), two.target());
    let more = format!("workers: 2\nadmin.bind-addr: '{}'", reserved_address());
    let before = config(&server, &more, &[("same", &first), ("moved", &first), ("gone", &first)]);
    let after = config(&server, &more, &[("new", &second), ("moved", &second), ("same", &first)]);
    // Kubernetes replaces a symbolic link that the file's own link leads through.
    let (v1, v2) = (folder.write("v1", &before), folder.write("v2", &after));
    let beside = |name| Path::new(&v1).with_file_name(name);
    let swap =
        |to| symlink(to, beside("tmp")).and_then(|()| fs::rename(beside("tmp"), beside("data")));
    swap(&v1).and_then(|()| symlink("data", beside("agent.yaml"))).expect("links can be created");
    let mut agent = start(on, beside("agent.yaml").to_str().expect("a plain name"));
    let admin = agent.wait_for("the admin port", |line| listening(line, "admin"));
    let status = |path: &str| {
        let mut client = Client::connect(admin);
        client.send(format!("GET {path} HTTP/1.1\r\nhost: {admin}\r\n\r\n")).expect("a request");
        client.response("GET")
    };
    until("readiness", || status("/ready").status == 200);

    let streams = ["same", "moved", "gone"].map(|endpoint| {
        let mut client = server.client();
        client.head("GET", "/events", endpoint, "");
        (client.response_head(), client)
    });
    let pace = Pace { per_second: 100, clients: 2, method: "POST" };
    let load = Load::start(server.proxy, "moved", &["one", "two"], pace);
    swap(&v2).expect("the link can be replaced");
    until("the added listener", || get(&server, "new") == "two");
    until("the removal", || get(&server, "gone").contains("\"code\""));
    until("the handover", || (0..20).all(|_| get(&server, "moved") == "two"));
    load.wait_for_more(10);
    assert_eq!(load.stop().failed, Vec::<String>::new());
    one.release();
    for (head, mut client) in streams {
        client.body(&head, "GET").read_to_end(&mut Vec::new()).expect("a complete response");
    }
    until("the old tunnels to close", || status("/metrics").text().contains("_tunnels 3\n"));
    assert!(status("/metrics").text().contains("listeners{state=\"online\"} 3\n"));

    wait_for(&mut agent, &["\"endpoint_changed\"", "moved", &second]);
    wait_for(&mut agent, &["\"endpoint_removed\"", "gone"]);
    agent.terminate();
    let ended = agent.wait();
    let of_same = ended.stdout.iter().filter(|line| line.contains("\"same\""));
    assert_eq!(of_same.filter(|line| line.contains("\"online\"")).count(), 1, "{ended:?}");
    assert!(ended.status.success(), "{ended:?}");
}

fn invalid_file_is_ignored_and_settings_that_need_a_restart_are_logged(on: &'static Runtime) {
    let (server, service, folder) = (Server::start(on, &[]), Service::start("one"), Folder::new());
    let target = service.target();
    let file = folder.write("agent.yaml", &config(&server, "", &[("a", &target)]));
    let mut agent = start(on, &file);
    until("the listener", || get(&server, "a") == "one");
    for (text, why) in [
        (String::new(), "expected at least one listener"),
        (config(&server, "", &[("b", &target), ("c", "99999")]), "agent.yaml:5:"),
    ] {
        folder.write("agent.yaml", &text);
        agent.hang_up();
        wait_for(&mut agent, &["cannot reload the configuration file", why]);
        assert_eq!(get(&server, "a"), "one");
    }
    let more = "workers: 2\nservice.retry-for: 1s";
    folder.write("agent.yaml", &config(&server, more, &[("b", &target)]));
    agent.hang_up();
    wait_for(&mut agent, &["restart", "\"keys\":\"workers\""]);
    until("the new listener", || get(&server, "b") == "one");
}

fn reload_applies_new_token_and_users_files(on: &'static Runtime) {
    let folder = Folder::new();
    let keys = folder.write("keys", &on.run(&["keygen"]).wait().stdout.concat());
    let create = ["token", "create", "a", "--keys-file", &keys];
    let token = folder.write("token", &on.run(&create).wait().stdout.concat());
    let server = Server::start(on, &["--upstream.auth.keys-file", &keys]);
    let (service, users) = (Service::start("one"), folder.write("users", "ann:one\n"));
    let write =
        |more| folder.write("agent.yaml", &config(&server, more, &[("a", &service.target())]));
    let mut agent = on.run_bare(&["agent", "start", "--config", &write(""), "--watch", "--json"]);
    wait_for(&mut agent, &["\"offline\"", "401"]);
    let more = format!("connect.token-file: {token}\nservice.access.users-file: {users}");
    write(&more);
    let status = |credentials| {
        let mut client = server.client();
        client.head("GET", "/", "a", &format!("authorization: Basic {credentials}\r\n"));
        client.response("GET").status
    };
    let (old, new) = ("YW5uOm9uZQ==", "YW5uOnR3bw==");
    until("the token", || status(old) == 200);
    assert_eq!(status(new), 401);
    folder.write("users", "ann:two\n");
    until("the new password", || status(new) == 200);
    assert_eq!(status(old), 401);
}
