//! Tests of `pico token` and of the agent's token file.
#![allow(clippy::unwrap_used, reason = "what a test does not expect fails it")]

use pico_support::e2e::{Answer, ConnectProxy, Runtime, Server, skip_without, until};
use std::fs;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

pico_support::once!(
    show_prints_the_claims_but_not_the_signature,
    created_token_is_a_standard_hs256_jwt,
    create_finds_the_key_in_the_local_configuration,
    status_finds_an_admin_port_without_tokens_in_the_local_configuration,
    show_reports_why_a_token_is_invalid,
    usage_errors_are_one_line_and_contain_no_secret,
    agent_does_not_start_with_an_empty_or_missing_token_file,
    agent_rereads_its_token_file_after_a_401,
    agent_retries_after_a_4xx_from_an_intermediary,
);

/// Creates a test directory with a file named `keys` that contains two keys.
fn folder(on: &Runtime, name: &str) -> PathBuf {
    let path = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join(format!("token-{}-{name}", on.name));
    let _ = fs::remove_dir_all(&path);
    fs::create_dir(&path).unwrap();
    fs::write(path.join("keys"), format!("\u{feff}# the first signs\n{KEY}\n{}\n", "7".repeat(64)))
        .unwrap();
    path
}

/// A test key: the bytes 0 to 31 in hexadecimal.
const KEY: &str = "000102030405060708090a0b0c0d0e0f101112131415161718191a1b1c1d1e1f";

fn pico(on: &Runtime, dir: &Path, arguments: &[&str]) -> Output {
    on.command().args(arguments).current_dir(dir).stdin(Stdio::null()).output().unwrap()
}

/// Runs a command that must succeed and returns its standard output.
fn said(on: &Runtime, dir: &Path, arguments: &[&str]) -> String {
    let output = pico(on, dir, arguments);
    assert!(output.status.success() && output.stderr.is_empty(), "{arguments:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// Runs a command that must fail with exit code `code` and returns its one-line error.
fn complaint(on: &Runtime, dir: &Path, code: i32, arguments: &[&str]) -> String {
    let output = pico(on, dir, arguments);
    let said = String::from_utf8(output.stderr).unwrap();
    assert_eq!((output.status.code(), said.lines().count()), (Some(code), 1), "{said}");
    said
}

fn show_prints_the_claims_but_not_the_signature(on: &'static Runtime) {
    let dir = folder(on, "read");
    let create = ["token", "create", "Shop", "team-*", "--keys-file", "keys", "--subject", "anna"];
    let token = said(on, &dir, &create);
    let [head, claims, signature] = token.trim_end().split('.').collect::<Vec<_>>()[..] else {
        panic!("{token}")
    };
    assert_eq!(token.lines().count(), 1);
    fs::write(dir.join("token"), &token).unwrap();
    let shown = said(on, &dir, &["token", "show", "token", "--keys-file", "keys"]);
    let row = |label: &str| {
        let line = shown.lines().find(|line| line.split(' ').next() == Some(label));
        line.unwrap_or_else(|| panic!("{label}: {shown}"))[label.len()..].trim()
    };
    assert_eq!(row("Audience"), "the upstream port");
    assert_eq!(row("Endpoints"), "shop, team-*");
    assert_eq!(row("Subject"), "anna");
    assert_eq!(row("ID").len(), 32);
    assert_eq!(row("Valid"), "yes, signed with key 1 in the file");
    assert!(row("Issued") < row("Expires"));
    assert!([head, claims, signature].iter().all(|part| !shown.contains(part)), "{shown}");
    assert_ne!(said(on, &dir, &create), token, "each token has a unique ID");

    let admin = ["token", "create", "--port", "admin", "--lifetime", "1h", "--keys-file", "keys"];
    let mut show = on.command();
    show.args(["token", "show", "-"]).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut show = show.spawn().unwrap();
    show.stdin.take().unwrap().write_all(said(on, &dir, &admin).as_bytes()).unwrap();
    let shown = String::from_utf8(show.wait_with_output().unwrap().stdout).unwrap();
    assert!(shown.contains("the admin port") && !shown.contains("Endpoints"), "{shown}");
}

fn created_token_is_a_standard_hs256_jwt(on: &'static Runtime) {
    let dir = folder(on, "others");
    let create = ["token", "create", "a", "--port", "proxy", "--lifetime", "90s", "--keys-file"];
    let token = said(on, &dir, &[&create[..], &["keys"]].concat());
    let python = Command::new("python3").args(["-c", PYTHON, KEY, &token]).output();
    let Ok(output) = python else { return skip_without("python3") };
    let said = String::from_utf8_lossy(&output.stdout);
    assert_eq!(
        said.trim_end(),
        "HS256 pico-proxy ['a'] 90 ['aud', 'endpoints', 'exp', 'iat', 'jti']"
    );
}

const PYTHON: &str = "\
import base64, hashlib, hmac, json, sys
key, token = bytes.fromhex(sys.argv[1]), sys.argv[2].strip()
decode = lambda part: base64.urlsafe_b64decode(part + '=' * (-len(part) % 4))
signed, signature = token.rsplit('.', 1)
assert decode(signature) == hmac.new(key, signed.encode(), hashlib.sha256).digest()
head, claims = [json.loads(decode(part)) for part in signed.split('.')]
life = claims['exp'] - claims['iat']
print(head['alg'], claims['aud'], claims['endpoints'], life, sorted(claims))";

fn create_finds_the_key_in_the_local_configuration(on: &'static Runtime) {
    let dir = folder(on, "discovery");
    fs::write(dir.join("pico.yaml"), "upstream.auth.keys-file: keys\n").unwrap();
    for port in ["upstream", "proxy"] {
        let token = said(on, &dir, &["token", "create", "a", "--port", port]);
        fs::write(dir.join("token"), token).unwrap();
        said(on, &dir, &["token", "show", "token", "--keys-file", "keys"]);
    }
    let why = complaint(on, &dir, 2, &["token", "create", "--port", "admin"]);
    assert!(why.contains("admin.auth.keys-file"), "{why}");
}

fn status_finds_an_admin_port_without_tokens_in_the_local_configuration(on: &'static Runtime) {
    let dir = folder(on, "open");
    let server = Server::start(on, &["--cluster.node-id", "found"]);
    fs::write(dir.join("pico.yaml"), format!("admin.bind-addr: '{}'\n", server.admin)).unwrap();
    let output = pico(on, &dir, &["status", "nodes"]);
    assert!(String::from_utf8_lossy(&output.stdout).contains("found"), "{output:?}");
}

fn show_reports_why_a_token_is_invalid(on: &'static Runtime) {
    let dir = folder(on, "refused");
    fs::write(dir.join("others"), format!("{}\n", "8".repeat(64))).unwrap();
    let token = said(on, &dir, &["token", "create", "*", "--keys-file", "keys"]);
    // The second token expired in 2001. It was signed with the test key using Python.
    for (token, keys, why) in [
        (&*token, "others", "it was not signed with any key in --keys-file"),
        (ENDED, "keys", "the token has expired or has no expiration time (exp)"),
    ] {
        fs::write(dir.join("token"), token).unwrap();
        let show = ["token", "show", "token"];
        said(on, &dir, &show);
        let told = complaint(on, &dir, 1, &[&show[..], &["--keys-file", keys]].concat());
        assert_eq!(told, format!("pico: the token is not valid: {why}\n"));
    }
}

const ENDED: &str = "eyJhbGciOiJIUzI1NiIsInR5cCI6IkpXVCJ9.eyJhdWQiOiJwaWNvLXVwc3RyZWFtIiwiZW5kcG9pbnRzIjpbIioiXSwiZXhwIjoxMDAwMDAwMDAwfQ.h5iGgZgbmg49SFC_SHd06mLOgjTSW3apxEQfCKefTCY";

fn usage_errors_are_one_line_and_contain_no_secret(on: &'static Runtime) {
    let dir = folder(on, "wrong");
    // This file hides any server that is set up on the machine.
    fs::write(dir.join("pico.yaml"), "workers: 1\n").unwrap();
    fs::write(dir.join("none"), "# none\n").unwrap();
    fs::write(dir.join("short"), &KEY[1..]).unwrap();
    let token = said(on, &dir, &["token", "create", "a", "--keys-file", "keys"]);
    fs::write(dir.join("two"), token.repeat(2)).unwrap();
    let token = token.trim_end();
    let many = vec!["x".repeat(128); 200];
    let many: Vec<&str> = many.iter().map(String::as_str).collect();
    let cases: &[(&[&str], &str)] = &[
        (&["create", "a"], "--keys-file"),
        (&["create", "--keys-file", "keys"], "expected an ENDPOINT"),
        (&["create", "a b", "--keys-file", "keys"], "'a b'"),
        (&["create", "a*b*", "--keys-file", "keys"], "at most one '*'"),
        (&["create", "a", "--keys-file", "nowhere"], "--keys-file: cannot read nowhere: "),
        (&["create", "a", "--keys-file", "none"], "no key found in none"),
        (&["create", "a", "--keys-file", "short"], "short:1: expected 32 bytes"),
        (&["create", "a", "--keys-file", KEY], "expected a file name"),
        (&["create", "a", "--keys-file", "keys", "--lifetime", "0"], "greater than zero"),
        (&["create", "a", "--keys-file", "keys", "--lifetime", "90"], "90d or 90h"),
        (
            &["create", "a", "--keys-file", "keys", "--port", "8002"],
            "': expected one of upstream, proxy, admin",
        ),
        (&["create", "a", "--keys-file", "keys", "--port", "admin"], "remove the ENDPOINT"),
        (&[&["create", "--keys-file", "keys"], &many[..]].concat(), "too many endpoints"),
        (&["show", token], "expected a file name"),
        (&["show", "short"], "short: expected one JSON Web Token"),
        (&["show", "two"], "two has several lines"),
        (&["show", "-"], "expected one JSON Web Token"),
    ];
    for (arguments, told) in cases {
        let said = complaint(on, &dir, 2, &[&["token"], *arguments].concat());
        assert!(said.contains(told), "{said}");
        assert!(!said.contains(&KEY[1..]) && !said.contains(token), "{said}");
    }
}

fn agent_does_not_start_with_an_empty_or_missing_token_file(on: &'static Runtime) {
    let dir = folder(on, "none");
    fs::write(dir.join("empty"), "\n").unwrap();
    let agent = ["agent", "http", "a", "3000", "--connect.token-file"];
    for (file, why) in [
        ("empty", "connect.token-file: empty is empty"),
        ("missing", "connect.token-file: cannot read missing: "),
    ] {
        let told = complaint(on, &dir, 2, &[&agent[..], &[file]].concat());
        assert!(told.contains(why), "{told}");
    }
}

fn agent_rereads_its_token_file_after_a_401(on: &'static Runtime) {
    let file = folder(on, "changes").join("token");
    fs::write(&file, "\u{feff}old\r\n").unwrap();
    let refusal = b"HTTP/1.1 401 No\r\nContent-Length: 26\r\n\r\n{\"code\":\"unauthenticated\"}";
    let server = ConnectProxy::start(|_| Answer::Refuse(refusal.to_vec()));
    let url = format!("http://{}", server.address);
    let agent = ["agent", "http", "a", "3000", "--connect.url", &url, "--connect.token-file"];
    let _agent = on.run(&[&agent[..], &[file.to_str().unwrap()]].concat());
    assert!(server.request().contains("Authorization: Bearer old\r\n"));
    // An empty file may be in the middle of an update, so the agent keeps its old token.
    fs::write(&file, "").unwrap();
    assert!(server.request().contains("Authorization: Bearer old\r\n"));
    fs::write(&file, "new\n").unwrap();
    until("new token", || server.request().contains("Authorization: Bearer new\r\n"));
}

fn agent_retries_after_a_4xx_from_an_intermediary(on: &'static Runtime) {
    for status in [400, 401, 403] {
        let refusal = format!("HTTP/1.1 {status} No\r\nContent-Length: 2\r\n\r\nno");
        let gateway = ConnectProxy::start(move |_| Answer::Refuse(refusal.clone().into()));
        let url = format!("http://{}", gateway.address);
        let _agent = on.run(&["agent", "http", "a", "3000", "--connect.url", &url]);
        for _ in 0..2 {
            assert!(gateway.request().starts_with("GET /pico/v1/listener/a "), "{status}");
        }
    }
}
