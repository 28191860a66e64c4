//! Requests that wait for a password hash. The test plays the thread that computes the hashes.

use crate::node::kit::{Agent, At, Rig};
use pico_core::auth::{EndpointPattern, Grant};
use pico_core::endpoints::{PasswordCheck, Rule, Rules};
use pico_core::host::{Address, Input, Port};
use pico_core::internal::server::{ToControlPlane, ToWorker};
use pico_core::node::{Message, NodeConfig};
use pico_core::routing::Hosts;
use pico_laws::laws::passwords::{ANN, answer, basic, rule};
use std::sync::Arc;
use std::time::Duration;

fn rules(all: Vec<Rule>) -> Arc<Rules> {
    Arc::new(Rules::new(all, Hosts::default()))
}

fn initial_rules() -> Arc<Rules> {
    rules(vec![rule("a*", ANN), rule("b", ANN)])
}

fn protect(config: &mut NodeConfig) {
    config.rules = initial_rules();
    config.token_ports = vec![Port::Proxy];
}

fn request(endpoint: &str, authorization: &str) -> String {
    let headers = format!("x-pico-endpoint: {endpoint}\r\nauthorization: {authorization}");
    format!("GET / HTTP/1.1\r\nhost: x\r\n{headers}\r\n\r\n")
}

fn log_in(rig: &mut Rig, endpoint: &str, credentials: &str) -> At {
    rig.ask(0, &request(endpoint, &basic(credentials)))
}

fn reply(rig: &mut Rig, check: &PasswordCheck) {
    rig.input(0, Input::Letter(Message::Worker(ToWorker::PasswordChecked(answer(check)))));
}

/// Answers all pending checks, and returns their number.
fn hash_all(rig: &mut Rig) -> usize {
    let checks = std::mem::take(&mut rig.checks);
    for check in &checks {
        reply(rig, check);
    }
    checks.len()
}

/// Returns the status that a client has received, or an empty string.
fn status(rig: &mut Rig, client: At) -> String {
    rig.text(client).get(9..12).unwrap_or_default().into()
}

/// Asserts that `client`'s request reaches the agent, without its credentials.
fn assert_served(rig: &mut Rig, agent: &mut Agent, client: At) {
    let (stream, head) = agent.called(rig);
    assert_eq!(head.fields.get("authorization"), None);
    agent.respond(rig, stream, &[], true);
    assert_eq!(status(rig, client), "200");
}

#[test]
fn password_check_is_shared_and_cached_until_the_user_changes() {
    let mut rig = Rig::with(1, protect);
    let mut agent = Agent::online(&mut rig, 0, "a");
    let right = [(); 3].map(|()| log_in(&mut rig, "a", "ann:password"));
    let wrong = ["ann:wrong", "eve:password"].map(|it| log_in(&mut rig, "a", it));
    assert_eq!(status(&mut rig, wrong[1]), "", "an unknown user waits like a known one");
    assert_eq!(hash_all(&mut rig), 3);
    for client in right {
        assert_served(&mut rig, &mut agent, client);
    }
    for client in wrong {
        let text = rig.text(client);
        assert!(text.starts_with("HTTP/1.1 401") && text.contains("Basic realm"), "{text}");
    }
    let cached = log_in(&mut rig, "a", "ann:password");
    assert_served(&mut rig, &mut agent, cached);

    let changed = rules(vec![rule("a*", &ANN.replace("H6", "h6")), rule("b", "bob:plain")]);
    rig.write_to(Address::Node, Message::ControlPlane(ToControlPlane::Rules(changed)));
    let (stale, removed) =
        (log_in(&mut rig, "a", "ann:password"), log_in(&mut rig, "b", "ann:password"));
    assert_eq!([status(&mut rig, stale), status(&mut rig, removed)], ["", "401"]);
    assert_eq!(rig.checks.len(), 1);
}

#[test]
fn a_flood_of_wrong_passwords_affects_only_new_logins_under_its_rule() {
    let mut rig = Rig::with(1, protect);
    let endpoints = vec![EndpointPattern::parse("*").expect("a pattern")];
    rig.grant = Some(Grant { endpoints, lasts: Duration::from_mins(1), ..Grant::default() });
    let [mut a, mut b, mut c] = ["a", "b", "c"].map(|name| Agent::online(&mut rig, 0, name));
    let first = log_in(&mut rig, "a", "ann:password");
    hash_all(&mut rig);
    assert_served(&mut rig, &mut a, first);

    let flood = (0..100).map(|n| log_in(&mut rig, &format!("a{n}"), &format!("ann:{n}")));
    let flood: Vec<_> = flood.collect();
    assert_eq!((rig.checks.len(), &*status(&mut rig, flood[99])), (64, "503"));
    let known = log_in(&mut rig, "a", "ann:password");
    assert_served(&mut rig, &mut a, known);
    let other = log_in(&mut rig, "b", "ann:password");
    let check = rig.checks.pop().expect("a check");
    reply(&mut rig, &check);
    assert_served(&mut rig, &mut b, other);
    rig.ask(0, &request("c", "Bearer t"));
    c.called(&mut rig);
}

#[test]
fn late_result_of_a_timed_out_check_does_not_authenticate_another_password() {
    let mut rig = Rig::with(1, protect);
    let mut agent = Agent::online(&mut rig, 0, "a");
    let client = log_in(&mut rig, "a", "ann:password");
    rig.pass(Duration::from_secs(10));
    agent.pump(&mut rig);
    let text = rig.text(client);
    assert!(text.starts_with("HTTP/1.1 503") && !text.contains("Basic realm"), "{text}");
    let late = rig.checks.remove(0);
    rig.receive(client, request("a", &basic("ann:wrong")).as_bytes());
    reply(&mut rig, &late);
    assert_eq!(status(&mut rig, client), "");
    hash_all(&mut rig);
    assert_eq!(status(&mut rig, client), "401");
    let retry = log_in(&mut rig, "a", "ann:password");
    assert_served(&mut rig, &mut agent, retry);
}
