//! Tests of revocation (`spec/tokens.md`): the commands, propagation to all nodes, and persistence
//! across a restart.

use crate::tokens::{Folder, KEY, now, sign};
use pico_support::e2e::{Ended, Pair, Process, Runtime, Server, Service, closing_answer, until};
use serde_json::{Value, json};

pico_support::on_each_pair!(
    revocation_propagates_to_all_nodes_and_spares_newer_tokens,
    agent_reconnects_after_the_disconnect_command,
);

pico_support::once!(
    revocations_file_persists_revocations_across_a_restart,
    revocations_survive_a_restart_of_all_nodes_with_a_state_dir,
    revoking_requires_admin_authentication,
    token_can_be_revoked_by_value_and_the_revocation_removed,
);

/// Returns a token for the endpoint `a` whose issue time is `issued` seconds from now.
fn token(audience: &str, issued: i64) -> String {
    let iat = now().saturating_add_signed(issued);
    let subject = if audience == "pico-admin" { "operator" } else { "ci:Build" };
    let claims = json!({"sub": subject, "jti": "T1", "iat": iat, "exp": now() + 600});
    sign(&with(with(claims, "aud", json!(audience)), "endpoints", json!(["a"])))
}

fn with(mut claims: Value, name: &str, value: Value) -> Value {
    claims[name] = value;
    claims
}

/// Runs `pico` with `args` and an admin token against the server's admin port.
pub(crate) fn operate(on: &Runtime, server: &Server, folder: &Folder, args: &[&str]) -> Ended {
    let file = folder.write("admin", &token("pico-admin", 0));
    let url = format!("http://{}", server.admin);
    on.run(&[args, &["--url", &url, "--token-file", &file]].concat()).wait()
}

fn agent(on: &Runtime, to: &Server, service: &Service, file: &str) -> Process {
    let (target, url) = (service.target(), format!("http://{}", to.upstream));
    on.run(&["agent", "http", "a", &target, "--connect.url", &url, "--connect.token-file", file])
}

fn wait_for(process: &mut Process, word: &str) {
    process.wait_for_next(word, |line| line.contains(word).then_some(()));
}

fn revocation_propagates_to_all_nodes_and_spares_newer_tokens(on: Pair) {
    let (folder, service) = (Folder::new(), Service::start("one"));
    let keys = folder.write("keys", KEY);
    let auth = ["--upstream.auth.keys-file", &keys, "--admin.auth.keys-file", &keys];
    let mut first = Server::start(on.server, &auth);
    wait_for(&mut first.process, "ready");
    let join = first.gossip.to_string();
    let mut second = Server::start(on.agent, &[&auth[..], &["--cluster.join", &join]].concat());
    wait_for(&mut second.process, "ready");
    let file = folder.write("token", &token("pico-upstream", 0));
    let mut agent = agent(on.agent, &first, &service, &file);
    wait_for(&mut agent, " online ");
    until("the other node to know the subject", || {
        let listed = operate(on.agent, &second, &folder, &["status", "agents", "--json"]);
        listed.stdout.concat().contains("ci:Build")
    });
    let ended = operate(on.agent, &second, &folder, &["revoke", "subject", "ci:Build"]);
    assert!(ended.status.success(), "{ended:?}");
    assert!(ended.stdout[0].contains("ci:Build"), "{ended:?}");
    assert!(ended.stdout[1].contains("no tunnel"), "{ended:?}");
    wait_for(&mut first.process, "revoked");
    wait_for(&mut agent, "401");
    let listed = operate(on.agent, &first, &folder, &["status", "revocations"]);
    assert!(listed.stdout[1].contains("ci:Build"), "{listed:?}");
    folder.write("token", &token("pico-upstream", 0));
    wait_for(&mut agent, " online ");
    let listed = operate(on.agent, &first, &folder, &["status", "tunnels"]);
    assert!(listed.stdout[1].contains("ci:Build"), "{listed:?}");
    let ended = operate(on.agent, &first, &folder, &["revoke", "token", "T1"]);
    assert!(ended.stdout[1].contains("1 tunnel "), "{ended:?}");
}

fn agent_reconnects_after_the_disconnect_command(on: Pair) {
    let (folder, service) = (Folder::new(), Service::start("one"));
    let keys = folder.write("keys", KEY);
    let args = ["--upstream.auth.keys-file", &keys, "--admin.auth.keys-file", &keys];
    let server = Server::start(on.server, &args);
    let file = folder.write("token", &token("pico-upstream", 0));
    let mut agent = agent(on.agent, &server, &service, &file);
    wait_for(&mut agent, " online ");
    let none = operate(on.agent, &server, &folder, &["disconnect", "b"]);
    assert_eq!(none.status.code(), Some(1), "{none:?}");
    let ended = operate(on.agent, &server, &folder, &["disconnect", "a"]);
    assert!(ended.status.success() && ended.stdout[0].contains("a: 1 "), "{ended:?}");
    wait_for(&mut agent, " offline ");
    wait_for(&mut agent, " online ");
}

fn revocations_file_persists_revocations_across_a_restart(on: &Runtime) {
    let folder = Folder::new();
    let (keys, kept) = (folder.write("keys", KEY), folder.write("revoked", ""));
    let args = [
        ["--proxy.auth.keys-file", &keys],
        ["--admin.auth.keys-file", &keys],
        ["--cluster.revocations-file", &kept],
    ]
    .concat();
    // Backdate old tokens to this time, so that they predate every revocation even in a slow run.
    let begun = now();
    let old = || begun.checked_signed_diff(now()).expect("the difference fits in an i64");
    let ask = |server: &Server, issued| {
        let token = token("pico-proxy", issued);
        let head = format!("GET / HTTP/1.1\r\nhost: a.x\r\nauthorization: Bearer {token}\r\n\r\n");
        // A revocation aborts the token's requests in flight, so the response may be missing.
        let answer = closing_answer(server.proxy, head.as_bytes());
        let codes = ["no_upstream", "forbidden", "unauthenticated"];
        let answer = String::from_utf8_lossy(&answer);
        codes.into_iter().find(|code| answer.contains(code)).unwrap_or_default()
    };
    let mut server = Server::start(on, &args);
    assert_eq!(ask(&server, old()), "no_upstream");
    let ended = operate(on, &server, &folder, &["revoke", "endpoint", "A", "--yes"]);
    assert!(ended.status.success(), "{ended:?}");
    until("the endpoint to be rejected", || ask(&server, old()) == "forbidden");
    assert_eq!(ask(&server, 0), "no_upstream");
    server.process.kill();
    let server = Server::start(on, &args);
    until("the endpoint to be rejected", || ask(&server, old()) == "forbidden");
    let ended = operate(on, &server, &folder, &["revoke", "token", "T1", "--yes"]);
    assert!(ended.status.success(), "{ended:?}");
    until("the token to be rejected", || ask(&server, 0) == "unauthenticated");
}

fn revocations_survive_a_restart_of_all_nodes_with_a_state_dir(on: &Runtime) {
    let folder = Folder::new();
    let keys = folder.write("keys", KEY);
    let file = folder.write("revoked", "~.s.00000001.ffffffff.from-file\n");
    let start = |name: &str, more: &[&str]| {
        let dir = format!("{keys}.{name}");
        let auth = ["--proxy.auth.keys-file", &keys, "--admin.auth.keys-file", &keys];
        Server::start(on, &[&auth[..], &["--state-dir", &dir], more].concat())
    };
    let stop = |server: Server| {
        server.process.terminate();
        assert!(server.process.wait().status.success());
    };
    let mut first = start("first", &["--cluster.revocations-file", &file]);
    wait_for(&mut first.process, "ready");
    let mut second = start("second", &["--cluster.join", &first.gossip.to_string()]);
    wait_for(&mut second.process, "ready");
    let old =
        sign(&json!({"aud": "pico-proxy", "jti": "T2", "exp": now() + 600, "endpoints": ["a"]}));
    let ended = operate(on, &first, &folder, &["revoke", "token", "T2", "--yes"]);
    assert!(ended.status.success(), "{ended:?}");
    wait_for(&mut second.process, "T2");
    stop(first);
    stop(second);
    // Each node starts alone and without the file, so its directory is the only source.
    for name in ["first", "second"] {
        let server = start(name, &[]);
        // The first node has stopped before its peer, so it waits.
        let ended = operate(on, &server, &folder, &["node", "stop-waiting"]);
        assert!(ended.status.success(), "{ended:?}");
        let head = format!("GET / HTTP/1.1\r\nhost: a.x\r\nauthorization: Bearer {old}\r\n\r\n");
        let answer = closing_answer(server.proxy, head.as_bytes());
        assert!(answer.starts_with(b"HTTP/1.1 401"), "{}", answer.escape_ascii());
        let listed = operate(on, &server, &folder, &["status", "revocations"]).stdout.join("\n");
        assert!(listed.contains("T2") && listed.contains("from-file"), "{listed}");
    }
}

fn revoking_requires_admin_authentication(on: &Runtime) {
    let folder = Folder::new();
    // Without authentication, the admin port allows anyone to read the status, but not to revoke.
    let server = Server::start(on, &[]);
    let seen = operate(on, &server, &folder, &["status", "revocations"]);
    assert!(seen.status.success(), "{seen:?}");
    let ended = operate(on, &server, &folder, &["revoke", "endpoint", "a"]);
    assert_eq!(ended.status.code(), Some(1));
    let said = ended.stderr.join(" ");
    assert!(said.contains("has no authentication") && said.contains("unauthenticated"), "{said}");
}

fn token_can_be_revoked_by_value_and_the_revocation_removed(on: &Runtime) {
    let folder = Folder::new();
    let (keys, kept) = (folder.write("keys", KEY), folder.write("revoked", ""));
    let auth = ["--proxy.auth.keys-file", &keys, "--admin.auth.keys-file", &keys];
    let server =
        Server::start_bare(on, &[&auth[..], &["--cluster.revocations-file", &kept]].concat());
    let leaked = sign(&json!({"aud": "pico-proxy", "exp": now() + 600, "endpoints": ["a"]}));
    let file = folder.write("leaked", &leaked);
    let unused = token("pico-upstream", 0);
    let head = format!("GET / HTTP/1.1\r\nhost: a.x\r\nauthorization: Bearer {leaked}\r\n\r\n");
    for (args, code, refused) in [
        (&["revoke", "subject", &leaked][..], 2, false),
        (&["revoke", "token", "mistyped.token"], 2, false),
        (&["revoke", "token", &format!("{file}x")], 2, false),
        (&["revoke", "token", &leaked, "--lasts", "1m"], 2, false),
        (&["revoke", "token", &leaked], 0, true),
        (&["revoke", "remove", "token", &file], 0, false),
        (&["revoke", "remove", "token", &file], 1, false),
    ] {
        let ended = operate(on, &server, &folder, args);
        assert_eq!(ended.status.code(), Some(code), "{ended:?}");
        let stored = std::fs::read_to_string(&kept).expect("the file exists");
        assert!(!format!("{ended:?} {stored}").contains("eyJ"), "{ended:?} {stored}");
        assert_eq!(!stored.is_empty(), refused, "{stored}");
        let answer = closing_answer(server.proxy, head.as_bytes());
        assert_eq!(answer.starts_with(b"HTTP/1.1 401"), refused, "{}", answer.escape_ascii());
    }
    // The upstream port requires no tokens, so its tokens cannot be revoked in effect.
    let ended = operate(on, &server, &folder, &["revoke", "token", &unused]);
    assert_eq!(ended.status.code(), Some(1), "{ended:?}");
}
