//! The history and the webhook, with real nodes and agents (`docs/operating.md#history`).
#![allow(clippy::unwrap_used, reason = "what a test does not expect fails it")]

use crate::kit::Authority;
use crate::tokens::{Folder, KEY, now, sign};
use data_encoding::{BASE64, BASE64URL_NOPAD};
use jsonwebtoken::{Algorithm, EncodingKey};
use pico_support::e2e::{Process, Relay, Runtime, Scripted, Server, until, until_slowly};
use serde_json::{Value, json};
use std::io::Write as _;
use std::net::SocketAddr;

pico_support::once!(
    one_command_on_any_node_diagnoses_each_failure,
    the_history_survives_a_crash_and_the_webhook_is_signed_and_retried,
);

fn token(audience: &str, name: &str, expires: u64) -> String {
    let claims = json!({"sub": name, "aud": audience, "endpoints": [name], "exp": expires});
    sign(&claims)
}

/// Runs `pico` with `args` against an admin port, and returns its output.
fn operate(on: &Runtime, server: &Server, more: &[&str], args: &str) -> String {
    let url = format!("http://{}", server.admin);
    let args: Vec<&str> =
        args.split(' ').chain(["--url", &url]).chain(more.iter().copied()).collect();
    let ended = on.run(&args).wait();
    assert!(ended.status.success(), "{ended:?}");
    ended.stdout.join("\n")
}

fn wait_for(process: &mut Process, word: &str) {
    process.wait_for(word, |line| line.contains(word).then_some(()));
}

/// Registers `endpoint` as an agent of version 0.1.0, which sends nothing but its HELLO.
fn old_agent(ca: &Authority, to: SocketAddr, endpoint: &str) -> crate::kit::Client {
    let (mut tls, token) = (ca.connect(to).unwrap(), token("pico-upstream", endpoint, now() + 600));
    let hello = b"\x00\x00\x00\x15\x01\x02\x01\x01\x07\x03old\x08\x0apico/0.1.0";
    let head = format!(
        "GET /pico/v1/listener/{endpoint} HTTP/1.1\r\nHost: n\r\nUpgrade: websocket\r\n\
         Connection: Upgrade\r\nSec-WebSocket-Version: 13\r\nAuthorization: Bearer {token}\r\n\
         Sec-WebSocket-Key: AAAAAAAAAAAAAAAAAAAAAA==\r\nSec-WebSocket-Protocol: pico.rpc.v1\r\n\r\n"
    );
    tls.write_all(&[head.as_bytes(), b"\x82\x99\0\0\0\0", hello].concat()).unwrap();
    tls
}

fn one_command_on_any_node_diagnoses_each_failure(on: &Runtime) {
    let (folder, ca) = (Folder::new(), Authority::new("right"));
    let pair = ca.issue(&["localhost"]);
    let (keys, cert) = (folder.write("keys", KEY), folder.write("cert", &(pair.cert + &pair.key)));
    let admin = folder.write("admin", &token("pico-admin", "operator", now() + 600));
    let start = |name: &str, more: &[&str]| {
        let auth = ["--upstream.auth.keys-file", &keys, "--admin.auth.keys-file", &keys];
        let own = ["--cluster.node-id", name, "--upstream.tls.cert", &cert, "--workers", "1"];
        let mut server = Server::start(on, &[&auth[..], &own, more].concat());
        wait_for(&mut server.process, "ready");
        server
    };
    let mut first = start("n1", &["--upstream.heartbeat", "1s"]);
    let join = ["--cluster.join", &first.gossip.to_string()];
    let mut doomed = start("n2", &join);
    let asked = start("n3", &[&join[..], &["--upstream.heartbeat", "5m"]].concat());
    let trusted = folder.write("ca", &ca.pem);
    let agent = |name: &str, to: SocketAddr, roots: &str, expires: u64| {
        let file = folder.write(name, &token("pico-upstream", name, expires));
        let url = format!("https://{to}");
        let tls = ["--connect.tls.root-cas", roots, "--connect.tls.server-name", "localhost"];
        let args =
            ["agent", "http", name, "9", "--connect.url", &url, "--connect.token-file", &file];
        on.run(&[&args[..], &tls].concat())
    };
    let online = |name: &str, to: SocketAddr| {
        let mut agent = agent(name, to, &trusted, now() + 600);
        wait_for(&mut agent, " online ");
        agent
    };
    let diagnoses = |command: &str, words: &[&str]| {
        until_slowly(&format!("{words:?} in {command}"), || {
            let output = operate(on, &asked, &["--token-file", &admin], command);
            output.lines().any(|line| words.iter().all(|word| line.contains(word)))
        });
    };

    let relay = Relay::start(first.upstream);
    let _orphan = online("orphan", doomed.upstream);
    let (_cut, _revoked) = (online("cut", relay.address), online("revoked", first.upstream));
    let mut killed = online("killed", first.upstream);
    // A node accepts a token for a minute after its expiry.
    let _expired = agent("expired", first.upstream, &trusted, now() - 55);
    let _outdated = old_agent(&ca, asked.upstream, "outdated");
    diagnoses("status agents --outdated", &["old", "pico/0.1.0 (outdated)"]);
    diagnoses("status agents --expires-within 1h", &["orphan", "n2"]);
    doomed.process.kill();
    relay.fall_silent();
    killed.kill();
    operate(on, &first, &["--token-file", &admin], "revoke subject revoked");

    diagnoses("status history killed", &["disconnected", "n1", "closed abruptly"]);
    let wrong = folder.write("wrong", &Authority::new("wrong").pem);
    let _wrong_ca = agent("killed", first.upstream, &wrong, now() + 600);
    diagnoses("status history", &["rejected the node's certificate: unknown_ca", "localhost"]);
    diagnoses("status endpoints --offline", &["killed ", "then the agent rejected the node's"]);
    diagnoses("status history revoked", &["disconnected", "the token was revoked"]);
    diagnoses("status history revoked --since 1h", &["refused", "the token was revoked"]);
    diagnoses("status history cut", &["reported", "offline: the network was lost"]);
    diagnoses("status endpoints --offline", &["expired ", "the token expired"]);
    diagnoses("status history expired", &["refused", "the token expired"]);
    diagnoses("status history orphan", &["disconnected", "n2", "the node died"]);
    diagnoses("status history", &["node n2 died"]);
    diagnoses("status agents", &["missing from n2"]);
    wait_for(&mut first.process, "tunnel closed: token revoked");
}

fn the_history_survives_a_crash_and_the_webhook_is_signed_and_retried(on: &Runtime) {
    let (folder, receiver) = (Folder::new(), Scripted::start());
    let secret = folder.write("secret", &format!("whsec_{}", BASE64.encode(&[7; 32])));
    let (url, dir) = (format!("http://{}/hook?a=b", receiver.address), format!("{secret}.state"));
    let webhook = ["--webhook.url", &url, "--webhook.secret-file", &secret, "--webhook.delay", "0"];
    let start = || Server::start(on, &[&webhook[..], &["--state-dir", &dir]].concat());
    let receive = |status: &str| {
        let mut request = receiver.accept();
        let head = request.next_head();
        let body = request.bytes(head.get("content-length").unwrap().parse().unwrap());
        let [id, timestamp] = ["webhook-id", "webhook-timestamp"].map(|it| head.get(it).unwrap());
        let signed = [format!("{id}.{timestamp}.").as_bytes(), &body].concat();
        let key = EncodingKey::from_secret(&[7; 32]).unwrap();
        let expected = jsonwebtoken::crypto::sign(&signed, &key, Algorithm::HS256).unwrap();
        let expected = BASE64.encode(&BASE64URL_NOPAD.decode(expected.as_bytes()).unwrap());
        assert_eq!(head.get("webhook-signature"), Some(&*format!("v1,{expected}")));
        assert_eq!((head.word(0), head.word(1)), ("POST", "/hook?a=b"));
        request.send(format!("HTTP/1.1 {status}\r\ncontent-length: 0\r\n\r\n")).unwrap();
        serde_json::from_slice::<Value>(&body).unwrap()
    };
    let mut server = start();
    wait_for(&mut server.process, "ready");
    let agent = pico_support::e2e::Agent::start(on, &server, "web", "9");
    agent.process.terminate();
    let event = receive("503 Busy");
    assert_eq!(
        (&event["type"], &event["data"]["reason"]),
        (&json!("endpoint.offline"), &json!("shutdown"))
    );
    assert_eq!(receive("503 Busy"), event);
    until("the event on disk", || {
        let id = u64::from_str_radix(&event["id"].as_str().unwrap()[4..20], 16).unwrap();
        let stored = std::fs::read(format!("{dir}/records")).unwrap();
        stored.windows(8).any(|bytes| bytes == id.to_be_bytes())
    });
    server.process.kill();
    let server = start();
    assert_eq!(receive("200 OK"), event);
    assert!(operate(on, &server, &[], "status history web").contains("shut down cleanly"));
}
