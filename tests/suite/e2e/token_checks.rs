//! Each check of a signed token, with a token that fails only that check (`spec/tokens.md`).

use super::tokens::{Folder, KEY, now, own};
use data_encoding::BASE64URL_NOPAD;
use jsonwebtoken::{Algorithm, EncodingKey, Header, encode};
use pico_support::e2e::{Client, Runtime, Server};
use serde_json::{Value, json};

pico_support::once!(token_must_pass_every_check, admin_token_has_only_the_scope_that_it_was_given);

/// The first byte of the cluster's key, of the key of the rules, and of an unknown key.
const OWN: u8 = 0;
const ISSUER: u8 = 1;
const FORGED: u8 = 2;

fn bearer(key: u8, algorithm: Algorithm, changes: &Value) -> String {
    let mut claims = json!({"iss": "i", "aud": "pico-proxy", "exp": now() + 600, "team": "red"});
    claims["endpoints"] = json!(["a"]);
    for (name, value) in changes.as_object().expect("an object") {
        claims[name] = value.clone();
    }
    let key =
        EncodingKey::from_secret(&[key; 64][..if key == OWN { 32 } else { 64 }]).expect("a secret");
    let token = encode(&Header::new(algorithm), &claims, &key).expect("a token");
    format!("authorization: Bearer {token}\r\n")
}

fn send(mut client: Client, method: &str, target: &str, endpoint: &str, header: &str) -> u16 {
    client.head(method, target, endpoint, header);
    client.response(method).status
}

fn rule(more: &str) -> String {
    let keys = json!({"keys": [{"kty": "oct", "k": BASE64URL_NOPAD.encode(&[ISSUER; 64])}]});
    format!("- {{issuer: i, audience: pico-proxy, keys: {keys}, {more}}}\n")
}

fn token_must_pass_every_check(on: &Runtime) {
    let folder = Folder::new();
    let rules = folder.write("rules", &rule("algorithms: HS256, match: {team: red}, endpoints: a"));
    let keys = folder.write("keys", KEY);
    let arguments = ["--proxy.auth.keys-file", &keys, "--admin.auth.keys-file", &keys];
    let mut server =
        Server::start(on, &[&arguments[..], &["--proxy.auth.rules-file", &rules]].concat());
    let operator = format!("authorization: Bearer {}\r\n", own("pico-admin", &[], 600));
    for query in ["token=leaked", "subject=Ann@x.org&issuer=i"] {
        let target = format!("/revocations?{query}");
        assert_eq!(send(Client::connect(server.admin), "POST", &target, "a", &operator), 200);
    }
    // A worker would refuse this token too, but without logging the cause.
    let expired = bearer(OWN, Algorithm::HS256, &json!({"exp": now() - 600}));
    assert_eq!(send(server.client(), "GET", "/", "a", &expired), 401);
    server.process.wait_for("the refusal", |line| line.contains("has expired").then_some(()));
    let status = |header: &str, endpoint| send(server.client(), "GET", "/", endpoint, header);
    for key in [OWN, ISSUER] {
        let valid = bearer(key, Algorithm::HS256, &json!({}));
        assert_eq!([status(&valid, "a"), status(&valid, "b")], [502, 403]);
        for changes in [
            json!({"aud": "pico-upstream"}),
            json!({"aud": ["pico-upstream"]}),
            json!({"exp": now() - 600}),
            json!({"exp": null}),
            json!({"nbf": now() + 500}),
            json!({"iat": now() + 500}),
            json!({"jti": true}),
            json!({"iss": "pico-credential"}),
            json!({"jti": "leaked"}),
            json!({"sub": "ANN@x.org"}),
        ] {
            assert_eq!(
                status(&bearer(key, Algorithm::HS256, &changes), "a"),
                401,
                "{key} {changes}"
            );
        }
    }
    for (key, algorithm, changes) in [
        (FORGED, Algorithm::HS256, json!({})),
        (OWN, Algorithm::HS384, json!({"iss": "other"})),
        (ISSUER, Algorithm::HS384, json!({})),
        (ISSUER, Algorithm::HS256, json!({"team": "blue"})),
        (ISSUER, Algorithm::HS256, json!({"iss": "other"})),
    ] {
        assert_eq!(status(&bearer(key, algorithm, &changes), "a"), 401, "{key} {changes}");
    }
}

fn admin_token_has_only_the_scope_that_it_was_given(on: &Runtime) {
    let folder = Folder::new();
    let rules = folder.write("rules", &(rule("scope: read") + &rule("match: {team: ops}")));
    let keys = folder.write("keys", KEY);
    let server =
        Server::start(on, &["--admin.auth.keys-file", &keys, "--admin.auth.rules-file", &rules]);
    for (key, changes, expected) in [
        (OWN, json!({"aud": "pico-admin"}), [200, 200]),
        (OWN, json!({"aud": "pico-admin-read"}), [200, 403]),
        (OWN, json!({}), [401, 401]),
        (ISSUER, json!({"team": "ops"}), [200, 200]),
        (ISSUER, json!({}), [200, 403]),
    ] {
        let header = bearer(key, Algorithm::HS256, &changes);
        let found =
            [("GET", "/status/nodes"), ("POST", "/revocations?token=x")].map(|(method, target)| {
                send(Client::connect(server.admin), method, target, "a", &header)
            });
        assert_eq!(found, expected, "{key} {changes}");
    }
}
