//! Credentials and invites with real agents (`spec/management.md`), and the comparison of the
//! nodes' keys and rules (`spec/problems.md`).

use crate::tokens::{Folder, KEY, now, sign};
use pico_support::e2e::{Client, Pair, Process, Runtime, Server, Service, until, until_some};
use serde_json::{Value, json};

pico_support::once!(
    invited_agent_waits_out_a_suspension_and_loses_access_with_its_credential,
    nodes_compare_the_meaning_of_their_files,
);

fn call(server: &Server, token: &str, line: &str, body: &str) -> (u16, Value) {
    let (mut client, length) = (Client::connect(server.admin), body.len());
    let head = format!("{line} HTTP/1.1\r\nhost: localhost\r\nauthorization: Bearer {token}");
    client.send(format!("{head}\r\ncontent-length: {length}\r\n\r\n{body}")).expect("a request");
    let response = client.response("GET");
    (response.status, serde_json::from_slice(&response.body).expect("JSON"))
}

fn operate(server: &Server, line: &str, body: &str) -> Value {
    call(server, &sign(&json!({"aud": "pico-admin", "exp": now() + 600})), line, body).1
}

fn wait_for(process: &mut Process, word: &str) {
    process.wait_for_next(word, |line| line.contains(word).then_some(()));
}

fn invited_agent_waits_out_a_suspension_and_loses_access_with_its_credential(on: Pair) {
    let (folder, service) = (Folder::new(), Service::start("one"));
    let keys = folder.write("keys", KEY);
    let auth = ["--upstream.auth.keys-file", &keys, "--admin.auth.keys-file", &keys];
    let server = Server::start(on.server, &auth);
    until("the tenant exists", || operate(&server, "PUT /tenants/acme", "")["name"] == "acme");
    let new = operate(&server, "POST /tenants/acme/credentials", r#"{"scope": "manage"}"#);
    let [invite, id] = ["invite", "id"].map(|field| new[field].as_str().expect("a string"));
    assert_eq!(call(&server, invite, "GET /tenants/acme", "").0, 200);
    let claims =
        json!({"iss": "pico-credential", "sub": "acme", "aud": "pico-admin", "exp": now() + 600});
    assert_eq!(call(&server, &sign(&claims), "GET /tenants/acme", "").0, 401);

    let run = |args: &[&str]| {
        let mut command = on.agent.command();
        Process::start(args[0], command.env("PICO_CONFIG_DIR", format!("{keys}.d")).args(args))
    };
    assert!(run(&["login", invite]).wait().status.success());
    operate(&server, "PATCH /tenants/acme", r#"{"suspended": true}"#);
    let mut agent = run(&["agent", "http", "acme", &service.target(), "--public"]);
    wait_for(&mut agent, "returned 423");
    operate(&server, "PATCH /tenants/acme", r#"{"suspended": false}"#);
    wait_for(&mut agent, " online ");
    operate(&server, &format!("DELETE /tenants/acme/credentials/{id}"), "");
    wait_for(&mut agent, "returned 401");
}

fn start_with_files(on: &Runtime, folder: &Folder, texts: [&str; 4], more: &[&str]) -> Server {
    let [keys, rules, endpoints, users] = texts;
    folder.write("users", users);
    let files = [
        format!("--admin.auth.keys-file={}", folder.write("keys", keys)),
        format!("--upstream.auth.rules-file={}", folder.write("rules", rules)),
        format!("--proxy.endpoints-file={}", folder.write("endpoints", endpoints)),
    ];
    Server::start(on, &[&files.each_ref().map(String::as_str), more].concat())
}

fn nodes_compare_the_meaning_of_their_files(on: Pair) {
    let (folders, other_key) = ([Folder::new(), Folder::new()], "5a".repeat(32));
    let rule = "- {issuer: i, audience: [a, b], keys: {keys: []}, endpoints: e}";
    let basic = "- {endpoint: a, access: basic, users-file: users}";
    let texts = [
        &format!("{KEY}\n{other_key}"),
        rule,
        &format!("{basic}\n- {{endpoint: b, methods: [GET, PUT]}}"),
        "ann:one\nbob:two",
    ];
    let first = start_with_files(on.server, &folders[0], texts, &[]);
    let texts = [
        &format!("# new\n{other_key}\n{KEY}\n"),
        "- name: x\n  audience: [b, a]\n  issuer: i\n  keys: {keys: []}\n  endpoints: [e]",
        &format!("- endpoint: b\n  methods: [PUT, GET]\n{basic}"),
        "bob:two\nann:one\n",
    ];
    let join = ["--cluster.join", &first.gossip.to_string()];
    let second = start_with_files(on.server, &folders[1], texts, &join);
    until("both nodes respond", || {
        let nodes = &operate(&first, "GET /status/cluster", "")["nodes"];
        nodes[0]["health"].is_object() && nodes[1]["health"].is_object()
    });
    let differences = || {
        let all = operate(&first, "GET /status/problems", "");
        let found = all["problems"].as_array()?.iter().filter(|it| it["kind"] == "config_differs");
        (all["complete"] == true).then(|| found.map(|it| it["reason"].clone()).collect::<Value>())
    };
    assert_eq!(until_some("a complete list", differences), json!([]));
    folders[1].write("keys", KEY);
    folders[1].write("rules", &rule.replace("a, b", "a"));
    folders[1].write("users", "ann:one\nbob:three");
    #[cfg(unix)]
    second.process.hang_up();
    let keys = json!(["proxy.endpoints-file", "upstream.auth.rules-file", "admin.auth.keys-file"]);
    until("the differences are reported", || differences().as_ref() == Some(&keys));
    assert_eq!(operate(&second, "GET /status/part/problems", "")["code"], "not_found");
}
