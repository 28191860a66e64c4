//! Tests of token authentication: which tokens and signers are accepted, and what happens to
//! connections when a token expires or its key is removed (`spec/tokens.md`).

use crate::issuer::{Signer, Source};
use data_encoding::BASE64URL_NOPAD;
use jsonwebtoken::{Algorithm, EncodingKey, Header, encode};
use pico_io::sys::clock::Clock;
use pico_support::e2e::{Agent, Client, Pair, Process, Runtime, Server, Service, until};
use serde_json::{Value, json};
use std::fs;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};

pico_support::on_each_pair!(tunnel_closes_when_its_token_expires_and_reopens_with_a_new_token);

pico_support::once!(
    jwt_signature_issuer_audience_and_expiry_are_verified,
    jwks_is_cached_and_refetched_for_an_unknown_key_id,
    tokens_are_rejected_if_the_jwks_is_unavailable_invalid_or_empty,
    x_pico_authorization_is_not_forwarded_to_the_service,
    admin_port_requires_a_token_except_for_health_probes,
    token_show_prints_the_result_of_each_rule,
    wildcard_of_a_rule_covers_no_subdomain_of_another_user,
    token_authentication_without_cluster_keys_logs_a_warning,
    agent_can_register_only_endpoints_that_its_token_allows,
    expiring_token_is_reported_and_renewed_without_a_reconnect,
    removing_a_signing_key_closes_the_tunnels_it_authorized,
    an_agent_with_an_old_key_is_listed_until_its_token_is_replaced,
    removing_a_key_from_the_jwks_closes_the_tunnels_it_authorized,
);

const ISSUER: &str = "https://issuer.test";
/// The response to an admitted request: `no_upstream`, because no agent serves the endpoint.
const IN: (u16, &str) = (502, "no_upstream");
const OUT: (u16, &str) = (401, "unauthenticated");

fn wildcard_of_a_rule_covers_no_subdomain_of_another_user(on: &Runtime) {
    let (folder, key) = (Folder::new(), Signer::new("ed", Algorithm::EdDSA));
    let rules = json!([{
        "issuer": ISSUER,
        "audience": "users",
        "keys": { "keys": [key.public()] },
        "endpoints": ["{sub}", "{sub}-*"],
    }]);
    let rules = folder.write("rules.yaml", &rules.to_string());
    let flags = ["--proxy.auth.rules-file", &rules, "--proxy.public-url", "http://*.pico.test"];
    let server = Server::start(on, &flags);
    for (user, endpoint, status) in [
        ("ann", "ann-x.ann", 502),
        ("ann", "ann-x.bob", 403),
        ("ann.lee", "ann.lee", 502),
        ("ann.lee", "ann.lee-shop", 502),
    ] {
        let token =
            key.sign(json!({"iss": ISSUER, "aud": "users", "sub": user, "exp": now() + 600}));
        let found = ask(&mut server.client(), endpoint, &format!("Bearer {token}"));
        assert_eq!(found.0, status, "{user} {endpoint}");
    }
}

fn jwt_signature_issuer_audience_and_expiry_are_verified(on: &Runtime) {
    let folder = Folder::new();
    let keys = [
        Signer::new("p256", Algorithm::ES256),
        Signer::new("p384", Algorithm::ES384),
        Signer::new("ed", Algorithm::EdDSA),
        Signer::new("rsa", Algorithm::RS256),
    ];
    // Some issuers use one key ID for several keys, and list keys that are not for signing.
    let twin = Signer { id: "p256", ..Signer::new("twin", Algorithm::ES256) };
    let mut set: Vec<Value> = keys.iter().chain([&twin]).map(Signer::public).collect();
    let mut other = set[3].clone();
    (other["use"], other["kid"]) = (json!("enc"), json!("enc"));
    set.push(other);
    set.push(json!({"kty": "new", "kid": "unheard of"}));
    folder.write("keys.json", &json!({ "keys": set }).to_string());
    let rules = folder.write("rules.yaml", &rule("keys.json"));
    let server = Server::start(on, &["--proxy.auth.rules-file", &rules]);
    let mut client = server.client();
    let mut tried = |token: &str| ask(&mut client, "team-a", &format!("Bearer {token}"));

    for key in keys.iter().chain([&twin]) {
        assert_eq!(tried(&key.sign(claims())), IN, "{}", key.id);
        assert_eq!(tried(&key.sign_as(None, claims())), IN, "{} without its ID", key.id);
    }
    let sign = |claims: Value| keys[0].sign(claims);
    let with = |name: &str, value: Value| {
        let mut claims = claims();
        claims[name] = value;
        sign(claims)
    };
    let without = |name: &str| {
        let mut claims = claims();
        claims.as_object_mut().expect("claims").remove(name);
        sign(claims)
    };
    assert_eq!(tried(&with("aud", json!(["somebody", "pico"]))), IN);
    assert_eq!(tried(&with("exp", json!(now() - 30))), IN, "within the allowed clock skew");
    assert_eq!(tried(&with("exp", json!(now_with_a_fraction()))), IN);
    assert_eq!(tried(&with("nbf", json!(now() + 30))), IN);
    let wrong = [
        ("expired", with("exp", json!(now() - 120))),
        ("without exp", without("exp")),
        ("non-numeric exp", with("exp", json!("tomorrow"))),
        ("not valid yet", with("nbf", json!(now() + 120))),
        ("wrong audience", with("aud", json!("other"))),
        ("without audience", without("aud")),
        ("wrong issuer", with("iss", json!("https://other.test"))),
        ("without issuer", without("iss")),
        ("with other claims", with("team", json!("b"))),
        ("unknown key ID", keys[0].sign_as(Some("gone"), claims())),
        ("ID of another key", keys[1].sign_as(Some("p256"), claims())),
        ("signed with an unknown key", Signer::new("p256", Algorithm::ES256).sign(claims())),
        ("truncated", sign(claims()).split_at(80).0.to_owned()),
        ("truncated signature", sign(claims()).trim_end_matches(char::is_alphanumeric).to_owned()),
        ("no token", "x".to_owned()),
        ("oversized", format!("{}{}", sign(claims()), "A".repeat(17_000))),
        ("not signed", unsigned("none", "")),
        ("not signed, in capitals", unsigned("NONE", "")),
        ("algorithm confusion", confused(&keys[3])),
    ];
    for (what, token) in wrong {
        assert_eq!(tried(&token), OUT, "{what}");
    }
    assert_eq!(ask(&mut server.client(), "team-b", &format!("Bearer {}", sign(claims()))).0, 403);
    assert_eq!(ask(&mut server.client(), "team-a", "Basic YTpi"), OUT);
    let mut stranger = server.client();
    stranger.head("GET", "/", "team-a", "");
    let refused = stranger.response("GET");
    assert_eq!((refused.status, refused.head.get("www-authenticate")), (401, Some("Bearer")));
}

fn jwks_is_cached_and_refetched_for_an_unknown_key_id(on: &Runtime) {
    let folder = Folder::new();
    let (first, second) =
        (Signer::new("one", Algorithm::ES256), Signer::new("two", Algorithm::ES256));
    let source = Source::start(200, &first.set());
    let rules = folder.write("rules.yaml", &rule(&format!("http://{}/keys", source.address)));
    let mut server = Server::start(on, &["--proxy.auth.rules-file", &rules]);
    let mut client = server.client();
    let mut tried =
        |key: &Signer| ask(&mut client, "team-a", &format!("Bearer {}", key.sign(claims())));
    assert_eq!(tried(&first).0, 502);
    source.say(&second.set());
    assert_eq!(tried(&second).0, 502, "an unknown key ID must trigger a fetch");
    let asked = source.count();
    for _ in 0..3 {
        let unsure = (503, "verifier_unavailable");
        assert_eq!(tried(&first), unsure, "the last fetch did not return this key");
    }
    assert_eq!(source.count(), asked, "JWKS fetches must be rate limited");

    // Fetched keys stay cached while the rules file is temporarily invalid.
    source.say("gone");
    let anew = format!("# anew\n{}", rule(&format!("http://{}/keys", source.address)));
    for (text, told) in [("- what", "cannot be used"), (&*anew, "have changed: they are used")] {
        folder.write("rules.yaml", text);
        server.process.hang_up();
        server.process.wait_for_next(told, |line| line.contains(told).then_some(()));
    }
    assert_eq!(tried(&second).0, 502);
}

fn tokens_are_rejected_if_the_jwks_is_unavailable_invalid_or_empty(on: &Runtime) {
    let key = Signer::new("one", Algorithm::ES256);
    for (status, says) in [(500, "{}"), (200, "<html>"), (0, "")] {
        let folder = Folder::new();
        let source = Source::start(status, says);
        let rules = folder.write("rules.yaml", &rule(&format!("http://{}/keys", source.address)));
        let server = Server::start(on, &["--proxy.auth.rules-file", &rules]);
        let token = format!("Bearer {}", key.sign(claims()));
        let found = ask(&mut server.client(), "team-a", &token);
        assert_eq!(found, (503, "verifier_unavailable"), "{status} {says}");
    }
    let (folder, source) = (Folder::new(), Source::start(200, "{\"keys\":[]}"));
    let rules = folder.write("rules.yaml", &rule(&format!("http://{}/keys", source.address)));
    let server = Server::start(on, &["--proxy.auth.rules-file", &rules]);
    let token = format!("Bearer {}", key.sign(claims()));
    assert_eq!(ask(&mut server.client(), "team-a", &token), OUT, "the JWKS is empty");
}

fn x_pico_authorization_is_not_forwarded_to_the_service(on: &Runtime) {
    let (folder, service) = (Folder::new(), Service::start("mirror"));
    let keys = folder.write("keys", KEY);
    let server = Server::start(on, &["--proxy.auth.keys-file", &keys]);
    let _agent = Agent::start(on, &server, "a", &service.target());
    let token = own("pico-proxy", &["a"], 600);
    let mut client = server.client();
    let fields = format!("x-pico-authorization: Bearer {token}\r\nauthorization: Basic YTpi\r\n");
    client.head("GET", "/head", "a", &fields);
    let seen = client.response("GET").text().to_lowercase();
    assert!(seen.contains("basic ytpi") && !seen.contains("bearer"), "{seen}");
    client.head("GET", "/head", "a", &format!("authorization: Bearer {token}\r\n"));
    let response = client.response("GET");
    assert!(response.status == 200 && !response.text().to_lowercase().contains("bearer"));
}

fn admin_port_requires_a_token_except_for_health_probes(on: &Runtime) {
    let folder = Folder::new();
    let keys = folder.write("keys", KEY);
    let server = Server::start(on, &["--admin.auth.keys-file", &keys]);
    let get = |path: &str, fields: &str| {
        let mut client = Client::connect(server.admin);
        client.head("GET", path, "a", fields);
        client.response("GET").status
    };
    assert_eq!([get("/health", ""), get("/ready", "")], [200, 200]);
    assert_eq!([get("/metrics", ""), get("/status/nodes", "")], [401, 401]);
    let shown = |audience| format!("authorization: Bearer {}\r\n", own(audience, &[], 600));
    assert_eq!(get("/status/nodes", &shown("pico-admin")), 200);
    assert_eq!(get("/metrics", &shown("pico-admin")), 200);
    assert_eq!(get("/status/nodes", &shown("pico-upstream")), 401);
    let (url, token) =
        (format!("http://{}", server.admin), folder.write("token", &own("pico-admin", &[], 600)));
    let status = |more: &[&str]| {
        let mut process = on.run(&[&["status", "nodes", "--url", &url], more].concat());
        process.wait_for("an answer", |line| Some(line.contains("NODE")))
    };
    assert!(status(&["--token-file", &token]) && !status(&[]));
}

fn token_authentication_without_cluster_keys_logs_a_warning(on: &Runtime) {
    let folder = Folder::new();
    let keys = folder.write("keys", KEY);
    let args = ["--proxy.auth.keys-file", &keys, "--cluster.insecure", "true"];
    let mut server = Server::start(on, &args);
    let told = |line: &str| line.contains("without cluster.keys").then_some(());
    server.process.wait_for("a warning", told);
}

fn agent_can_register_only_endpoints_that_its_token_allows(on: Pair) {
    let (folder, service) = (Folder::new(), Service::start("one"));
    let keys = folder.write("keys", KEY);
    let mut server = Server::start(on.server, &["--upstream.auth.keys-file", &keys]);
    let mut refused = agent(on.agent, &server, "a", &service, &["--connect.token", "x"]);
    wait_for(&mut refused, "401 unauthenticated: the token is not a JWT");
    let endpoints = ["a", "team-*"];
    let claims =
        json!({"aud": "pico-upstream", "sub": "ops", "endpoints": endpoints, "exp": now() + 600});
    let token = sign(&claims);
    let mut other = agent(on.agent, &server, "b", &service, &["--connect.token", &token]);
    wait_for(&mut other, "403 forbidden: the token is for a, team-*, not for b");
    server.process.wait_for("the rejected subject in the log", |line| {
        let names = ["\"endpoint\":\"b\"", "\"subject\":\"ops\"", "\"code\":\"forbidden\""];
        names.iter().all(|name| line.contains(name)).then_some(())
    });
    let mut fine = agent(on.agent, &server, "team-a", &service, &["--connect.token", &token]);
    wait_for(&mut fine, " online ");
    assert_eq!(server.client().call("GET", "/", "team-a", "").text(), "one");
}

fn tunnel_closes_when_its_token_expires_and_reopens_with_a_new_token(on: Pair) {
    let (folder, service) = (Folder::new(), Service::start("one"));
    let keys = folder.write("keys", KEY);
    let server = Server::start(on.server, &["--upstream.auth.keys-file", &keys]);
    // This token has expired, but stays within the one-minute allowance for clock skew for 8 s.
    let file = folder.write("token", &own("pico-upstream", &["a"], -52));
    let mut agent = agent(on.agent, &server, "a", &service, &["--connect.token-file", &file]);
    wait_for(&mut agent, " online ");
    wait_for(&mut agent, " offline ");
    folder.write("token", &own("pico-upstream", &["a"], 600));
    wait_for(&mut agent, " online ");
    assert_eq!(server.client().call("GET", "/", "a", "").text(), "one");
}

fn expiring_token_is_reported_and_renewed_without_a_reconnect(on: Pair) {
    let (folder, service) = (Folder::new(), Service::start("one"));
    let keys = folder.write("keys", KEY);
    let mut server = Server::start(on.server, &["--upstream.auth.keys-file", &keys]);
    let token = |issued: i64| {
        let iat = now().saturating_add_signed(issued);
        let exp = now() + 600;
        let (aud, sub) = ("pico-upstream", "ci:\nx");
        sign(&json!({"aud": aud, "sub": sub, "endpoints": ["a"], "iat": iat, "exp": exp}))
    };
    // Nine tenths of this token's lifetime have passed.
    let file = folder.write("token", &token(-6_000));
    let mut agent = agent(on.agent, &server, "a", &service, &["--connect.token-file", &file]);
    wait_for(&mut agent, "the token ends soon");
    wait_for(&mut server.process, "\"subject\":\"ci:\\nx\"");
    let ending = |count: u8| {
        let mut client = Client::connect(server.admin);
        let told = format!("\npico_tunnels_ending {count}\n");
        client.call("GET", "/metrics", "a", "").text().contains(&told)
    };
    until("the tunnel to be counted as expiring", || ending(1));
    folder.write("token", &token(0));
    until("the token to be renewed", || ending(0));
    agent.terminate();
    let ended = agent.wait();
    let moved = |line: &String| line.contains(" offline ") || line.contains(" moving ");
    assert!(!ended.stdout.iter().any(moved), "the tunnel must stay open: {ended:?}");
}

fn token_show_prints_the_result_of_each_rule(on: &Runtime) {
    let (folder, key) = (Folder::new(), Signer::new("one", Algorithm::ES256));
    folder.write("keys.json", &key.set());
    let others = rule("keys.json").replace("audience: pico", "audience: other\n  name: others");
    let rules = folder.write("rules.yaml", &format!("{}{others}", rule("keys.json")));
    let show = |claims: Value| {
        let token = folder.write("token", &key.sign(claims));
        on.run(&["token", "show", &token, "--rules-file", &rules]).wait()
    };
    let taken = show(claims());
    let said = taken.stdout.join("\n");
    assert!(taken.status.success(), "{taken:?}");
    assert!(said.contains(&format!("{ISSUER}: yes, for team-a")), "{said}");
    assert!(
        said.contains("others: no: the token's audience (aud) does not include other"),
        "{said}"
    );
    let mut wrong = claims();
    wrong["team"] = json!("b");
    let refused = show(wrong);
    assert_eq!(refused.status.code(), Some(1), "{refused:?}");
    assert!(refused.stdout.join("\n").contains("claim \"team\" does not match"), "{refused:?}");
}

fn removing_a_signing_key_closes_the_tunnels_it_authorized(on: Pair) {
    let (folder, service) = (Folder::new(), Service::start("one"));
    let keys = folder.write("keys", KEY);
    let server = Server::start(on.server, &["--upstream.auth.keys-file", &keys]);
    let token = own("pico-upstream", &["a"], 600);
    let mut agent = agent(on.agent, &server, "a", &service, &["--connect.token", &token]);
    wait_for(&mut agent, " online ");
    folder.write("keys", &KEY.replacen('A', "B", 1));
    server.process.hang_up();
    wait_for(&mut agent, " offline ");
}

fn an_agent_with_an_old_key_is_listed_until_its_token_is_replaced(on: &Runtime) {
    const NEW_KEY: &str = "AQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQE=";
    let folder = Folder::new();
    let service = Service::start("one");
    let keys = folder.write("keys", &format!("{KEY}\n{NEW_KEY}\n"));
    let server = Server::start(on, &["--upstream.auth.keys-file", &keys]);
    let claims = json!({"aud": "pico-upstream", "endpoints": ["a"], "exp": now() + 600});
    let token = folder.write("token", &sign(&claims));
    let mut agent = agent(on, &server, "a", &service, &["--connect.token-file", &token]);
    wait_for(&mut agent, " online ");
    let is_listed = || {
        let problems = Client::connect(server.admin).call("GET", "/status/problems", "", "");
        problems.text().contains("old_key")
    };
    assert!(!is_listed());

    folder.write("keys", &format!("{NEW_KEY}\n{KEY}\n"));
    server.process.hang_up();
    until("the problem", is_listed);

    folder.write("token", &sign_with(&[1; 32], &claims));
    until("the problem to end", || !is_listed());
}

fn removing_a_key_from_the_jwks_closes_the_tunnels_it_authorized(on: Pair) {
    let (folder, service) = (Folder::new(), Service::start("one"));
    let keys = ["one", "two"].map(|id| Signer::new(id, Algorithm::ES256));
    let source = Source::start(200, &keys[0].set());
    let rules = folder.write("rules.yaml", &rule(&format!("http://{}/keys", source.address)));
    let server = Server::start(on.server, &["--upstream.auth.rules-file", &rules]);
    let [mut one, mut two] = keys.each_ref().map(|key| {
        let token = key.sign(claims());
        let mut agent = agent(on.agent, &server, "team-a", &service, &["--connect.token", &token]);
        wait_for(&mut agent, " online ");
        // Rotate the JWKS. The second token's unknown key ID then makes the node fetch it again.
        source.say(&keys[1].set());
        agent
    });
    wait_for(&mut one, " offline ");
    assert_eq!(server.client().call("GET", "/", "team-a", "").text(), "one");
    two.kill();
}

/// Requests `endpoint` with the `Authorization` value `shown`, and returns the status and error
/// code.
fn ask(client: &mut Client, endpoint: &str, shown: &str) -> (u16, &'static str) {
    client.head("GET", "/", endpoint, &format!("authorization: {shown}\r\n"));
    let answer = client.response("GET");
    let codes = ["no_upstream", "unauthenticated", "forbidden", "verifier_unavailable"];
    let code = answer.code();
    (answer.status, codes.into_iter().find(|known| *known == code).unwrap_or_default())
}

fn agent(on: &Runtime, to: &Server, endpoint: &str, service: &Service, more: &[&str]) -> Process {
    let (target, url) = (service.target(), format!("http://{}", to.upstream));
    on.run_bare(
        &[&["agent", "http", endpoint, &target, "--public", "--connect.url", &url], more].concat(),
    )
}

fn wait_for(process: &mut Process, word: &str) {
    process.wait_for_next(word, |line| line.contains(word).then_some(()));
}

/// Returns the claims of a valid token.
fn claims() -> Value {
    json!({"iss": ISSUER, "aud": "pico", "exp": now() + 600, "sub": "me", "team": "a"})
}

/// Returns a rules file that accepts tokens with the claims from `claims`, using the JWKS at
/// `keys`.
fn rule(keys: &str) -> String {
    format!(
        "- issuer: {ISSUER}\n  audience: pico\n  keys: {keys}\n  match: {{ team: a }}\n  \
         endpoints: [\"team-{{team}}\"]\n"
    )
}

/// Returns a token with the given `alg` header and a signature that no key produced.
fn unsigned(algorithm: &str, signature: &str) -> String {
    let part = |json: Value| BASE64URL_NOPAD.encode(json.to_string().as_bytes());
    format!("{}.{}.{signature}", part(json!({"alg": algorithm, "typ": "JWT"})), part(claims()))
}

/// Returns a token for an algorithm confusion attack: HS256 with an RSA public key as the secret.
fn confused(key: &Signer) -> String {
    let public = key.public();
    let secret = EncodingKey::from_secret(public["n"].as_str().expect("an RSA modulus").as_bytes());
    let header = Header { kid: Some(key.id.into()), ..Header::new(Algorithm::HS256) };
    encode(&header, &claims(), &secret.expect("a secret")).expect("a token")
}

/// The key for tokens that the cluster issues itself: 32 zero bytes in base64.
pub(crate) const KEY: &str = "AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA=\n";

/// Returns a token signed with `KEY` that expires in `ends` seconds.
pub(super) fn own(audience: &str, endpoints: &[&str], ends: i64) -> String {
    let exp = now().checked_add_signed(ends);
    sign(&json!({"aud": audience, "endpoints": endpoints, "exp": exp}))
}

/// Returns a token with the given claims, signed with `KEY`.
pub(crate) fn sign(claims: &Value) -> String {
    sign_with(&[0; 32], claims)
}

pub(crate) fn sign_with(secret: &[u8], claims: &Value) -> String {
    let key = EncodingKey::from_secret(secret).expect("a secret");
    encode(&Header::new(Algorithm::HS256), claims, &key).expect("a token")
}

pub(crate) fn now() -> u64 {
    Clock::unix_time().as_unix()
}

/// Returns a future timestamp with fractional seconds, as some JWT libraries write it.
fn now_with_a_fraction() -> f64 {
    f64::from(u32::try_from(now()).expect("the timestamp fits in a u32")) + 600.5
}

/// A temporary directory that is removed on drop.
pub(crate) struct Folder(pub(crate) PathBuf);

impl Folder {
    pub(crate) fn new() -> Self {
        static COUNT: AtomicUsize = AtomicUsize::new(0);
        let number = COUNT.fetch_add(1, Ordering::Relaxed);
        let name = format!("pico-tokens-{}-{number}", std::process::id());
        let path = Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
        fs::create_dir_all(&path).expect("a folder");
        Self(path)
    }

    pub(crate) fn write(&self, name: &str, text: &str) -> String {
        let (path, new) = (self.0.join(name), self.0.join("new"));
        fs::write(&new, text).expect("a file");
        // A starting process would wait for a file that has just been written.
        let file = fs::File::options().write(true).open(&new).expect("a file");
        file.set_modified(std::time::UNIX_EPOCH).expect("a file");
        fs::rename(&new, &path).expect("a file");
        path.to_str().expect("a plain name").to_owned()
    }
}

impl Drop for Folder {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}
