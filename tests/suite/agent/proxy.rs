//! An agent sends its credentials to an HTTP proxy as rarely as possible, because repeated failed
//! logins can lock the account.

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use crate::agent::kit::{Rig, settings};
use pico_core::agent::{Options, Proxy};
use pico_core::host::{Fault, Input, Transport};
use pico_core::id::ConnId;
use pico_core::log_event::{DisconnectReason, LogEvent, ProxyError};
use std::time::Duration;

/// The error for a proxy that rejects the credentials.
const UNAUTHORIZED: Fault = Fault::Proxy(ProxyError::Status(401));

/// Returns the settings of an agent that serves `endpoints` through the proxy host `proxy`.
fn behind(proxy: &str, endpoints: &[&str]) -> Options {
    let proxy = Proxy { host: proxy.into(), port: 3128, wire: Transport::Profile(0) };
    let mut options = settings(endpoints);
    options.proxy = Some(proxy);
    options
}

/// Asserts that exactly one dial is pending, and returns its connection.
fn only(rig: &mut Rig) -> ConnId {
    assert_eq!(rig.dials.len(), 1, "{:?}", rig.dials);
    rig.dials.pop_front().unwrap().0
}

fn refuse(rig: &mut Rig) {
    let conn = only(rig);
    rig.input(Input::Unreachable { conn, fault: UNAUTHORIZED });
}

fn let_through(rig: &mut Rig, conn: ConnId) {
    rig.input(Input::Negotiated { conn, certificate: None });
}

#[test]
fn rejected_proxy_password_is_retried_with_one_backoff_for_all_endpoints() {
    let mut rig = Rig::new(behind("127.0.0.1", &["a", "b", "c"]));
    let (mut shown, mut promised) = (Vec::new(), 0);
    while shown.len() < 6 {
        rig.redial();
        let now = rig.now.as_nanos() / 1_000_000_000;
        assert_eq!(now, promised);
        shown.push(now);
        refuse(&mut rig);
        let log_events = rig.take_log_events();
        let [LogEvent::Offline { why: DisconnectReason::Fault(UNAUTHORIZED), retry, .. }] =
            log_events[..]
        else {
            panic!("expected exactly one event: {log_events:?}");
        };
        promised = now + retry.as_secs();
    }
    assert_eq!(shown, [0, 15, 75, 315, 1275, 2235]);
}

#[test]
fn other_listeners_dial_only_after_one_proxy_login_succeeds() {
    let mut rig = Rig::new(behind("127.0.0.1", &["a", "b", "c"]));
    refuse(&mut rig);
    rig.redial();
    let first = only(&mut rig);
    let_through(&mut rig, first);
    assert_eq!(rig.dials.len(), 2);
    // After all tunnels are lost, only one listener reconnects at first, because the password may
    // have changed.
    while let Some((conn, _)) = rig.dials.pop_front() {
        let_through(&mut rig, conn);
    }
    let all: Vec<ConnId> = rig.out.keys().copied().collect();
    assert_eq!(all.len(), 3);
    for conn in all {
        rig.lose(conn);
    }
    rig.wait(Duration::from_secs(1));
    refuse(&mut rig);
    rig.wait(Duration::from_secs(14));
    assert!(rig.dials.is_empty(), "{:?}", rig.dials);
    rig.wait(Duration::from_secs(1));
    only(&mut rig);
}

#[test]
fn rejected_password_is_not_retried_at_the_next_proxy_address() {
    let mut rig = Rig::new(behind("proxy.test", &["a"]));
    let (ask, _) = rig.asks.pop_front().unwrap();
    let result = Ok(vec!["10.0.0.1:3128".parse().unwrap(), "10.0.0.2:3128".parse().unwrap()]);
    rig.input(Input::Resolved { ask, result });
    refuse(&mut rig);
    assert!(rig.dials.is_empty(), "{:?}", rig.dials);
}
