use super::*;
use crate::auth::rules::{self, EndpointsRequirement};
use crate::auth::{AuthPort, Files, sign};
use crate::sys::file_watch::assume_complete;
use data_encoding::BASE64URL_NOPAD;
use pico_core::auth::Revocation;
use pico_core::gossip::Key;
use pico_core::host::Port;
use serde_json::json;
use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

const KEY: Key = Key::new([7; 32]);
const NOW: u64 = 1_800_000_000;
const AGAIN: VerifyContext = VerifyContext { now: NOW, is_recheck: true };

/// Returns a token of the issuer `a`, with additional or replaced claims.
fn token(more: &Value) -> Token {
    let mut claims = json!({"iss": "a", "aud": "pico", "exp": NOW + 600});
    for (name, value) in more.as_object().unwrap() {
        claims[name] = value.clone();
    }
    Token::new(sign(&KEY, &claims).unwrap().as_bytes())
}

fn key_set() -> String {
    json!({"keys": [{"kty": "oct", "k": BASE64URL_NOPAD.encode(&[7; 32])}]}).to_string()
}

fn rule(issuer: &str, keys: &str, more: &str) -> String {
    format!("- {{issuer: {issuer}, audience: pico, endpoints: x, keys: {keys}, {more}}}\n")
}

fn policy(text: &str) -> Policy {
    let mut sources = Vec::new();
    let rules =
        rules::parse(Path::new("r"), text, EndpointsRequirement::Required, false, &mut sources)
            .unwrap();
    Policy { rules, sources, ..Policy::default() }
}

fn revocations(of: Revoked, name: TokenName) -> Index {
    BTreeSet::from([Revocation { of, name, at: NOW.try_into().unwrap(), until: u32::MAX }]).into()
}

#[test]
fn a_revoked_subject_is_refused_whatever_form_its_claims_have() {
    let policy = policy(&rule("a", &key_set(), ""));
    let index = revocations(Revoked::Subject, TokenName::new("42"));
    for (claims, valid) in [
        (json!({"sub": "42"}), false),
        (json!({"sub": 42, "iat": NOW}), false),
        (json!({"sub": "42", "iat": 1_800_000_000.9}), false),
        (json!({"sub": "42", "iat": "soon"}), false),
        (json!({"sub": "42", "iat": NOW * 1_000}), false),
        (json!({"sub": "42", "iat": NOW * 1_000_000_000}), false),
        (json!({"sub": "42", "iat": NOW + 30}), false),
        (json!({"sub": "42", "iat": NOW + 3_600}), false),
        (json!({"sub": 42.0}), false),
        (json!({"sub": ["42"]}), false),
        (json!({"sub": 42, "iat": NOW + 1}), true),
        (json!({"sub": 42, "iat": (NOW + 1) * 1_000}), true),
        (json!({"sub": 43, "iat": NOW + 30}), true),
    ] {
        let found = policy.verify(&token(&claims), VerifyContext::first_use(NOW + 1), &index);
        assert_eq!(found.is_ok(), valid, "{claims}");
    }
}

#[test]
fn admin_token_has_the_widest_scope_of_its_rules() {
    let [read, full] =
        ["scope: read", "match: {sub: ann}"].map(|setting| rule("a", &key_set(), setting));
    for text in [format!("{read}{full}"), format!("{full}{read}")] {
        let rules = rules::parse(
            Path::new("r"),
            &text,
            EndpointsRequirement::Optional,
            false,
            &mut Vec::new(),
        );
        let policy = Policy { rules: rules.unwrap(), ..Policy::default() };
        let grant =
            |sub: &str| policy.verify(&token(&json!({"sub": sub})), AGAIN, &Index::default());
        assert_eq!(
            ["ann", "bob"].map(|sub| grant(sub).unwrap().role),
            [Role::Operator, Role::Reader]
        );
    }
}

#[test]
fn read_only_audience_is_valid_only_on_the_admin_port() {
    let claims = json!({"aud": "pico-admin-read", "exp": NOW + 600});
    let grant = |audience| check_cluster_token(claims.as_object().unwrap(), audience, AGAIN);
    assert_eq!(grant("pico-admin").unwrap().role, Role::Reader);
    assert!(grant("pico-proxy").is_err());
}

#[test]
fn every_token_has_an_id_and_a_revocation_can_name_the_issuer() {
    let policy = policy(&(rule("a", &key_set(), "") + &rule("b", &key_set(), "")));
    let verify = |claims, index: &Index| {
        policy.verify(&token(&claims), VerifyContext::first_use(NOW), index)
    };
    for claims in [json!({"jti": "x"}), json!({"jti": 7}), json!({"jti": ""}), json!({})] {
        let id = verify(claims.clone(), &Index::default()).unwrap().grant.id.unwrap();
        let index = revocations(Revoked::Token, id);
        assert!(verify(claims, &index).is_err());
        assert!(verify(json!({"sub": "other"}), &index).is_ok());
    }
    for (of, claim) in [(Revoked::Token, "jti"), (Revoked::Subject, "sub")] {
        let index = revocations(of, TokenName::new("x").with_issuer(&TokenName::new("a")));
        assert!(verify(json!({claim: "x"}), &index).is_err());
        assert!(verify(json!({claim: "x", "iss": "b"}), &index).is_ok());
    }
}

#[test]
fn expired_token_in_use_stays_valid_only_while_a_rule_accepts_it() {
    let expired = token(&json!({"exp": 5}));
    let none = Index::default();
    let kept = policy(&rule("a", &key_set(), ""));
    assert_eq!(kept.verify(&expired, AGAIN, &none).unwrap().grant.leeway, Duration::ZERO);
    assert!(policy("[]").verify(&expired, AGAIN, &none).is_err());
    // The log is throttled per category, which must not depend on the token.
    let categories = ["one", "two"].map(|subject| {
        let token = token(&json!({"exp": 5, "sub": subject}));
        kept.verify(&token, VerifyContext::first_use(NOW), &none).unwrap_err().category()
    });
    assert_eq!(categories[0], categories[1]);
}

#[test]
fn token_in_use_is_kept_without_keys_only_during_the_first_jwks_fetch() {
    let policy = policy(&rule("a", "'http://127.0.0.1:1/keys'", "match: {sub: mine}"));
    let reason = |subject: &str| {
        let token = token(&json!({"sub": subject}));
        policy.verify(&token, AGAIN, &Index::default()).unwrap_err().to_token_error().reason()
    };
    assert_eq!(reason("mine"), Reason::VerifierUnavailable);
    assert_eq!(reason("other"), Reason::Unauthenticated);
    policy.sources[0].finish_fetch();
    assert!(policy.sources[0].take_changed());
    assert_eq!(reason("mine"), Reason::Unauthenticated);
}

#[test]
fn removing_the_last_key_or_rule_from_a_file_takes_effect() {
    let dir = std::env::temp_dir().join(format!("pico-last-rule-{}", std::process::id()));
    fs::create_dir_all(&dir).unwrap();
    let contents =
        [("keys", "07".repeat(32)), ("jwks", key_set()), ("rules", rule("a", "jwks", ""))];
    let restore = || {
        for (name, text) in &contents {
            fs::write(dir.join(name), text).unwrap();
        }
    };
    restore();
    let files = Files { keys: Some(dir.join("keys")), rules: Some(dir.join("rules")) };
    let port = AuthPort::open("proxy", Port::Proxy, &files).unwrap().unwrap();
    let accepts = |name: &str| {
        let policy = port.policy.get();
        // The same key signs both kinds of tokens, so check the rules on their own.
        if name == "keys" {
            return policy.cluster_keys.is_some();
        }
        let text = String::from_utf8(token(&json!({})).as_bytes().into()).unwrap();
        policy.explain(&text, NOW).unwrap().iter().any(|(_, verdict)| verdict.is_ok())
    };
    for (name, emptied) in [
        ("keys", "# none\n"),
        ("rules", ""),
        ("rules", "# - issuer: a\n"),
        ("jwks", ""),
        ("jwks", r#"{"keys": [{"kty": "unknown"}]}"#),
    ] {
        fs::write(dir.join(name), emptied).unwrap();
        assert!(assume_complete(|| port.reload()), "{name}");
        assert!(!accepts(name), "{name}");
        restore();
        assert!(assume_complete(|| port.reload()) && accepts(name), "{name}");
    }
    fs::remove_dir_all(&dir).unwrap();
}
