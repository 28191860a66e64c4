//! The comparison of the nodes' login settings (`spec/problems.md`).

use super::Rig;
use super::provider::SECRET;
use pico_support::e2e::{Client, Runtime, Server, until};
use serde_json::{Value, json};

pico_support::once!(nodes_compare_the_meaning_of_their_login_settings);

fn nodes_compare_the_meaning_of_their_login_settings(on: &'static Runtime) {
    let mut rig = Rig::new(on);
    let first = rig.node(&["--login.scopes=a,b"]);
    let join = format!("--cluster.join={}", first.gossip);
    let expect = |keys: &[&str]| {
        until("exactly these differences", || differences(&first) == Some(json!(keys)));
    };
    rig.args.retain(|it| !it.starts_with("--login.client-secret-file"));
    let copy = rig.folder.write("copy", &format!("{SECRET}\r\n"));
    let second = rig.node(&[
        &join,
        &format!("--login.client-secret-file={copy}"),
        "--login.scopes=b a",
        "--login.session-lifetime=720m",
        "--login.protocol=OIDC",
        "--login.trust-email=off",
        "--login.groups-claim=roles",
    ]);
    expect(&["login.groups-claim"]);

    rig.folder.write("copy", "another-client-secret");
    second.process.hang_up();
    expect(&["login.client-secret-file", "login.groups-claim"]);

    rig.folder.write("copy", SECRET);
    second.process.hang_up();
    rig.args.retain(|it| !it.starts_with("--login."));
    let _third = rig.node(&[&join]);
    expect(&["login.groups-claim", "login.issuer"]);
}

fn differences(node: &Server) -> Option<Value> {
    let mut client = Client::connect(node.admin);
    client.send("GET /status/problems HTTP/1.1\r\nhost: localhost\r\n\r\n").expect("a request");
    let all: Value = serde_json::from_slice(&client.response("GET").body).expect("JSON");
    let found = all["problems"].as_array()?.iter().filter(|it| it["kind"] == "config_differs");
    Some(found.map(|it| it["reason"].clone()).collect())
}
