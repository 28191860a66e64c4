//! The check of the public ports that endpoints have.

use super::context::Context;
use super::probe::check_tcp_connect;
use super::{Outcome, Problem, join_with_commas};
use pico_core::internal::api::management::Port;
use serde_json::Value;
use std::io;
use std::net::SocketAddr;

/// Checks the status of the ports, and connects to the lowest and the highest TCP port. A firewall
/// treats the range alike, and each connection reaches a service.
pub(super) fn check(cx: &mut Context) -> Result<Outcome, Problem> {
    let text = cx.api().and_then(|api| api.get("/ports?limit=1000").ok()).unwrap_or_default();
    let page: Value = serde_json::from_str(&text).unwrap_or_default();
    let mut all: Vec<Port> = serde_json::from_value(page["ports"].clone()).unwrap_or_default();
    // The operator has closed these ports on purpose. The API has the cause only as text.
    all.retain(|port| !port.message.contains("tenant is suspended"));
    let (active, failed): (Vec<_>, Vec<_>) =
        all.into_iter().partition(|port| port.status == "active");
    let fix = "correct the cause, or delete the port; pico port list --state failed shows all";
    let describe = |port: &Port| Problem::new(format!("port {}: {}", port.port, port.message), fix);
    let mut problems: Vec<_> = failed.iter().take(FAILED_PORTS_MAX).map(describe).collect();
    let outcome = check_active(cx, &active, &mut problems);
    Problem::all(problems).map(|()| outcome)
}

/// Connects to the active ports, and adds the failures to `problems`.
fn check_active(cx: &Context, all: &[Port], problems: &mut Vec<Problem>) -> Outcome {
    let Some(first) = all.first() else { return Outcome::FeatureUnused };
    let count = all.len();
    if cx.skip_if_proxied().is_some() {
        return Outcome::Passed(format!("{count} open; none was tested"));
    }
    let mut tcp = all.iter().filter(|port| port.protocols.iter().any(|protocol| protocol == "tcp"));
    let numbers = [tcp.next(), tcp.next_back()].into_iter().flatten().map(|port| port.port);
    let targets: Vec<_> = numbers.flat_map(|port| socket_addresses(cx, port)).collect();
    if targets.is_empty() {
        return check_udp_only(cx, first.port, count);
    }
    for target in &targets {
        if let Err(why) = check_listener(*target) {
            let what = format!("cannot connect to {target}: {why}");
            problems.push(Problem::new(what, cx.target.operator_fix(FIX)));
        }
    }
    let has_udp = all.iter().flat_map(|port| &port.protocols).any(|protocol| protocol == "udp");
    let udp = if has_udp { "; UDP cannot be tested" } else { "" };
    Outcome::Passed(format!("{count} open; connected to {}{udp}", join_with_commas(targets)))
}

/// A UDP service need not answer anything, so the check can only look for a firewall that drops TCP
/// to the same number. The firewall may be open for UDP alone.
fn check_udp_only(cx: &Context, port: u16, count: usize) -> Outcome {
    let is_dropped = |target: &SocketAddr| {
        check_tcp_connect(*target).is_err_and(|why| why.kind() == io::ErrorKind::TimedOut)
    };
    match socket_addresses(cx, port).find(is_dropped) {
        Some(target) => Outcome::Advice(
            format!("{count} open for UDP, which cannot be tested; TCP to {target} is dropped"),
            vec![format!("if clients get no answer, {}", cx.target.operator_fix(FIX))],
        ),
        None => Outcome::Passed(format!("{count} open; none was tested")),
    }
}

/// Checks that a node accepts connections at an address. A node resets an accepted connection at
/// once if the endpoint's agent is stopped, which can happen before `connect` has returned.
fn check_listener(target: SocketAddr) -> io::Result<()> {
    match check_tcp_connect(target) {
        Err(why) if why.kind() == io::ErrorKind::ConnectionReset => Ok(()),
        result => result,
    }
}

fn socket_addresses(cx: &Context, port: u16) -> impl Iterator<Item = SocketAddr> {
    cx.public_origin().addresses.iter().map(move |ip| SocketAddr::new(*ip, port))
}

/// The number of failed ports that are printed. One cause can close hundreds.
const FAILED_PORTS_MAX: usize = 5;
const FIX: &str = "open the range in proxy.ports (TCP and UDP) in the firewall and in any load \
    balancer, and check the address in that key";
