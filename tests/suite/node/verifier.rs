//! The verifier's decisions on the tokens that a driver has checked.
#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

use crate::node::kit::default_config;
use pico_core::auth::{Revocation, Revoked, Token, TokenName};
use pico_core::host::{Action, Input, Port};
use pico_core::id::WorkerId;
use pico_core::internal::revocations::{Change, Update};
use pico_core::internal::server::{ToVerifier, ToWorker};
use pico_core::internal::{Role, TokenError};
use pico_core::node::{
    ControlPlane, DriverRequest, Message, StoredState, TokenCheck, TokenClaims, Verifier,
};
use pico_core::{Instant, Machine as _, Reason, Seed, UnixTime};
use std::sync::Arc;

const NOW: u64 = 1_800_000_000;
const REFUSED: Result<Role, Reason> = Err(Reason::Unauthenticated);

fn without_time(stored: Vec<Revocation>) -> Verifier {
    let mut config = default_config(0);
    config.token_ports = vec![Port::Admin];
    config.storage = Some(StoredState::new(UnixTime::from_unix(NOW), Vec::new(), stored));
    Verifier::new(
        Instant::ZERO,
        &ControlPlane::new(Instant::ZERO, &config, &Seed::from_u64(1)).unwrap(),
    )
}

fn verifier(stored: Vec<Revocation>) -> Verifier {
    let mut verifier = without_time(stored);
    verifier.handle(Instant::ZERO, Input::Wall(UnixTime::from_unix(NOW)));
    verifier
}

fn revocation(of: Revoked, name: &str) -> Revocation {
    let at = u32::try_from(NOW).unwrap() - 100;
    Revocation { of, name: TokenName::new(name), at, until: at + 10_000 }
}

fn claims(change: impl FnOnce(&mut TokenClaims)) -> TokenClaims {
    let mut claims = TokenClaims::default();
    claims.subject = Some("ann".into());
    claims.id = Some("first".into());
    claims.operator = true;
    change(&mut claims);
    claims
}

/// Delivers a message, and returns the last one that the verifier sends.
fn exchange(verifier: &mut Verifier, message: Message) -> Message {
    verifier.handle(Instant::ZERO, Input::Letter(message));
    match std::iter::from_fn(|| verifier.poll()).last() {
        Some(Action::Letter { letter: response, .. }) => response,
        other => panic!("expected a message: {other:?}"),
    }
}

fn present(verifier: &mut Verifier, port: Port) -> TokenCheck {
    let token = Token::new(b"secret");
    let request =
        ToVerifier::Verify { worker: WorkerId(0), port, token, is_recheck: false, registry: None };
    let response = exchange(verifier, Message::Verifier(request));
    assert!(!format!("{response:?}").contains("secret"));
    let Message::Driver(DriverRequest::CheckToken(check)) = response else {
        panic!("{response:?}")
    };
    assert_eq!((check.token(), check.port()), (&b"secret"[..], port));
    *check
}

fn complete(
    verifier: &mut Verifier,
    check: TokenCheck,
    claims: Option<TokenClaims>,
) -> Result<Role, Reason> {
    let response = exchange(verifier, Message::token_checked(check.into(), claims));
    let Message::Worker(ToWorker::Verified { result, .. }) = response else {
        panic!("{response:?}")
    };
    result.map(|holder| holder.role).map_err(TokenError::reason)
}

fn decide(verifier: &mut Verifier, port: Port, claims: TokenClaims) -> Result<Role, Reason> {
    let check = present(verifier, port);
    complete(verifier, check, Some(claims))
}

#[test]
fn only_a_token_for_the_admin_port_makes_an_operator() {
    let verifier = &mut verifier(Vec::new());
    assert_eq!(decide(verifier, Port::Proxy, claims(|_| ())), Ok(Role::User));
    assert_eq!(decide(verifier, Port::Upstream, claims(|_| ())), Ok(Role::User));
    assert_eq!(decide(verifier, Port::Admin, claims(|_| ())), Ok(Role::Operator));
    assert_eq!(decide(verifier, Port::Admin, TokenClaims::default()), REFUSED);
    let read_only = claims(|claims| claims.read_only = true);
    assert_eq!(decide(verifier, Port::Admin, read_only), Ok(Role::Reader));
    let check = present(verifier, Port::Admin);
    assert_eq!(complete(verifier, check, None), REFUSED);
}

#[test]
fn genuine_token_is_refused_outside_its_validity_period() {
    let verifier = &mut verifier(Vec::new());
    for (claims, expected) in [
        (claims(|claims| claims.expires = Some(NOW - 59)), Ok(Role::User)),
        (claims(|claims| claims.expires = Some(NOW - 60)), REFUSED),
        (claims(|claims| claims.not_before = Some(NOW + 61)), REFUSED),
        (claims(|claims| claims.issued = Some(NOW + 61)), REFUSED),
    ] {
        assert_eq!(decide(verifier, Port::Upstream, claims.clone()), expected, "{claims:?}");
    }
}

#[test]
fn expiring_token_is_not_accepted_until_the_driver_reports_the_time() {
    let expired = claims(|claims| claims.expires = Some(1_000));
    let result = decide(&mut without_time(Vec::new()), Port::Admin, expired);
    assert_eq!(result, Err(Reason::VerifierUnavailable));
}

#[test]
fn failed_check_is_a_temporary_error() {
    let verifier = &mut verifier(Vec::new());
    let check = present(verifier, Port::Upstream);
    let response = exchange(verifier, Message::token_check_failed(check.into()));
    let Message::Worker(ToWorker::Verified { result, .. }) = response else {
        panic!("{response:?}")
    };
    assert_eq!(result.map_err(TokenError::reason), Err(Reason::VerifierUnavailable));
}

#[test]
fn stored_revocations_apply_to_the_first_token() {
    let verifier = &mut verifier(vec![revocation(Revoked::Subject, "ann")]);
    assert_eq!(decide(verifier, Port::Admin, claims(|_| ())), REFUSED);
    let newer = claims(|claims| claims.issued = Some(NOW));
    assert_eq!(decide(verifier, Port::Admin, newer), Ok(Role::Operator));
}

#[test]
fn revocation_applies_to_a_token_that_the_driver_is_still_checking() {
    let verifier = &mut verifier(Vec::new());
    let check = present(verifier, Port::Proxy);
    let mut update = Update::default();
    update.changes.push(Change::Add(revocation(Revoked::Token, "first")));
    exchange(verifier, Message::Verifier(ToVerifier::UpdateRevocations(Arc::new(update))));
    assert_eq!(complete(verifier, check, Some(claims(|_| ()))), REFUSED);
}
