//! The check of the public ports that endpoints have.

use super::context::Context;
use super::probe::check_tcp_connect;
use super::{Outcome, Problem, join_with_commas};
use pico_core::internal::api::management::Port;
use serde_json::Value;
use std::net::SocketAddr;

/// Checks the status of the ports, and connects to the lowest and the highest TCP port. A firewall
/// treats the range alike, and each connection reaches a service.
pub(super) fn check(cx: &mut Context) -> Result<Outcome, Problem> {
    let text =
        cx.admin.as_mut().and_then(|it| it.get("/ports?limit=1000").ok()).unwrap_or_default();
    let page: Value = serde_json::from_str(&text).unwrap_or_default();
    let all: Vec<Port> = serde_json::from_value(page["ports"].clone()).unwrap_or_default();
    if let Some(Port { port, message, .. }) = all.iter().find(|it| it.status != "active") {
        let fix = "correct the cause, or delete the port; pico port list --state failed shows all";
        return Err(Problem::new(format!("port {port}: {message}"), fix));
    }
    let mut tcp = all.iter().filter(|it| it.protocols.iter().any(|it| it == "tcp"));
    let numbers = [tcp.next(), tcp.next_back()].into_iter().flatten().map(|it| it.port);
    let addresses =
        if cx.skip_if_proxied().is_some() { &[][..] } else { &cx.public_origin().addresses };
    let targets =
        numbers.flat_map(|port| addresses.iter().map(move |ip| SocketAddr::new(*ip, port)));
    let targets: Vec<_> = targets.collect();
    for target in &targets {
        check_tcp_connect(*target).map_err(|why| {
            let fix = "open the range in proxy.ports (TCP and UDP) in the firewall and in any load \
                balancer, and check the address in that key";
            Problem::new(format!("cannot connect to {target}: {why}"), cx.target.operator_fix(fix))
        })?;
    }
    Ok(match (all.len(), targets.len()) {
        (0, _) => Outcome::FeatureUnused,
        (count, 0) => Outcome::Passed(format!("{count} open; none was tested")),
        (count, _) => {
            Outcome::Passed(format!("{count} open; connected to {}", join_with_commas(targets)))
        }
    })
}
