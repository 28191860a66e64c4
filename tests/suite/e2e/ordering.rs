//! Changes of managed objects that reach several nodes at once, or a cluster that misses a node.
#![allow(clippy::unwrap_used, reason = "what a test does not expect fails it")]
#![cfg(unix)]

use crate::tokens::{KEY, own};
use pico_support::e2e::{Client, Runtime, Server, until, until_some};
use serde_json::Value;
use std::fs;
use std::path::{Path, PathBuf};

pico_support::once!(
    one_of_several_simultaneous_conditional_changes_succeeds,
    token_of_a_repeated_request_outlasts_the_stalled_original,
    restarted_node_still_warns_about_a_node_that_is_cut_off,
    #[ignore = "slow"]
    repeated_deletion_warns_until_the_lost_node_is_forgotten,
);

fn one_of_several_simultaneous_conditional_changes_succeeds(on: &'static Runtime) {
    let nodes = cluster(on, &folder("race"), 3);
    let mut attempt = 0;
    // On a busy machine a node can respond late, which the responses must then report.
    until_some("a round without unreachable nodes", || {
        attempt += 1;
        let race = |line: &str, header: &str, body: &str, expected: [u16; 3]| {
            let line = line.replace('#', &attempt.to_string());
            let sent: Vec<_> = nodes.iter().map(|it| send(it, &line, header, body)).collect();
            let mut all: Vec<_> = sent.into_iter().map(receive).collect();
            all.sort_by_key(|it| it.0);
            all.iter().all(|it| !is_uncertain(&it.1)).then(|| {
                assert!(all.iter().map(|it| it.0).eq(expected), "{line}: {all:?}");
                all
            })
        };
        for (path, first, second) in [
            ("/tenants/t#", "{}", r#"{"limits": {"tunnels": 1}}"#),
            ("/rules/t#-a", r#"{"paths": "/a"}"#, r#"{"paths": "/b"}"#),
            ("/domains/t#.test", r#"{"endpoint": "a"}"#, r#"{"endpoint": "a-b"}"#),
        ] {
            let all = race(&format!("PUT {path}"), "if-none-match: *\r\n", first, [201, 412, 412])?;
            let condition = format!("if-match: {}\r\n", all[0].1["etag"]);
            race(&format!("PATCH {path}?confirm=true"), &condition, second, [200, 412, 412])?;
        }
        let all = race("POST /tenants/t#/credentials", SAME_KEY, "", [201, 409, 409])?;
        assert_eq!(all[0].1["id"], all[1].1["id"]);
        Some(())
    });
}

fn token_of_a_repeated_request_outlasts_the_stalled_original(on: &'static Runtime) {
    let nodes = cluster(on, &folder("stall"), 2);
    until("the tenant", || call(&nodes[1], "PUT /tenants/a").0 == 200);
    let create =
        |node| send(node, "POST /tenants/a/credentials", SAME_KEY, r#"{"scope":"manage"}"#);
    nodes[0].process.pause();
    let original = create(&nodes[0]);
    let (status, credential) = receive(create(&nodes[1]));
    assert!(status == 201 && is_uncertain(&credential), "{credential}");
    nodes[0].process.resume();
    let (status, late) = receive(original);
    assert!(status == 409 || is_uncertain(&late) && late["id"] != credential["id"], "{late}");
    let header = format!("authorization: Bearer {}\r\n", credential["token"].as_str().unwrap());
    for node in &nodes {
        until("the token", || {
            let mut client = Client::connect(node.admin);
            client.head("GET", "/whoami", "-", &header);
            receive(client).0 == 200
        });
    }
}

fn restarted_node_still_warns_about_a_node_that_is_cut_off(on: &'static Runtime) {
    let folder = folder("cut-off");
    let mut nodes = cluster(on, &folder, 2);
    // The audit log names the node too, and can arrive first.
    let watermark = br#""node-1","address""#;
    until("the watermark of the second node", || {
        let records = fs::read(folder.join("0/records")).unwrap();
        records.windows(watermark.len()).any(|it| it == watermark)
    });
    until("a stored change", || call(&nodes[0], "PUT /tenants/a").0 == 200);
    nodes[1].process.pause();
    nodes[0].process.kill();
    let node = start(on, &folder, 0, None);
    assert_eq!(call(&node, "DELETE /wait").1["was_waiting"], true);
    for (line, expected) in [("DELETE /tenants/a", 200), ("DELETE /tenants/b", 404)] {
        let (status, json) = call(&node, line);
        assert!(status == expected && is_uncertain(&json), "{line}: {json}");
    }
}

fn repeated_deletion_warns_until_the_lost_node_is_forgotten(on: &'static Runtime) {
    let folder = folder("forget");
    let mut nodes = cluster(on, &folder, 2);
    until("the tenant", || call(&nodes[0], "PUT /tenants/a").0 == 200);
    nodes[1].process.kill();
    for _ in 0..2 {
        let (status, json) = call(&nodes[0], "DELETE /tenants/a");
        assert!(status == 200 && json["warnings"].to_string().contains("node-1"), "{json}");
    }
    fs::write(folder.join("token"), own("pico-admin", &[], 3_600)).unwrap();
    let url = format!("--url=http://{}", nodes[0].admin);
    let token = format!("--token-file={}", folder.join("token").display());
    until("the node to be declared dead", || {
        on.run(&["node", "forget", "node-1", &url, &token]).wait().status.success()
    });
    let (status, json) = call(&nodes[0], "DELETE /tenants/a");
    assert!(status == 200 && !is_uncertain(&json), "{json}");
}

fn folder(name: &str) -> PathBuf {
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("ordering-{name}"));
    _ = fs::remove_dir_all(&folder);
    fs::create_dir_all(&folder).unwrap();
    fs::write(folder.join("keys"), KEY).unwrap();
    folder
}

fn start(on: &'static Runtime, folder: &Path, number: usize, seed: Option<&Server>) -> Server {
    let mut command = on.command();
    command.current_dir(folder);
    let join = seed.map(|it| format!("--cluster.join={}", it.gossip)).unwrap_or_default();
    let flags = format!(
        "--workers=1 --state-dir={number} --cluster.node-id=node-{number} {join} \
         --admin.auth.keys-file=keys --cluster.keys=c2VjcmV0c2VjcmV0c2VjcmV0c2VjcmV0c2VjcmV0c2U="
    );
    Server::start_as(command, &flags.split_whitespace().collect::<Vec<_>>())
}

fn cluster(on: &'static Runtime, folder: &Path, size: usize) -> Vec<Server> {
    let mut nodes = Vec::new();
    for number in 0..size {
        nodes.push(start(on, folder, number, nodes.first()));
    }
    for (number, node) in nodes.iter().enumerate() {
        until("a node that knows all others", || {
            call(node, "GET /status/nodes").1.to_string().matches("\"alive\"").count() == size
                && call(node, &format!("PUT /tenants/ready{number}")).0 == 200
        });
    }
    nodes
}

fn send(node: &Server, line: &str, headers: &str, body: &str) -> Client {
    let ((method, path), mut client) = (line.split_once(' ').unwrap(), Client::connect(node.admin));
    let (token, length) = (own("pico-admin", &[], 3_600), body.len());
    let all = format!("authorization: Bearer {token}\r\ncontent-length: {length}\r\n{headers}");
    client.head(method, path, "-", &all);
    client.send(body).unwrap();
    client
}

fn receive(mut client: Client) -> (u16, Value) {
    let response = client.response("GET");
    (response.status, serde_json::from_slice(&response.body).unwrap())
}

fn call(node: &Server, line: &str) -> (u16, Value) {
    receive(send(node, line, "", ""))
}

fn is_uncertain(response: &Value) -> bool {
    response["warning_codes"].to_string().contains("nodes_unreachable")
}

const SAME_KEY: &str = "idempotency-key: order-1\r\n";
