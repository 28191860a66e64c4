//! The check of the server's public ports.

use super::context::Context;
use super::origin::Origin;
use super::probe::check_tcp_connect;
use super::{Outcome, Problem, dns, join_with_commas};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;

/// Checks that every address of the server accepts connections on every public port.
pub(super) fn check(cx: &mut Context) -> Result<Outcome, Problem> {
    cx.path_diagnostics().check_running()?;
    if let Some(skipped) = cx.skip_if_proxied() {
        return Ok(skipped);
    }
    let mut targets: Vec<SocketAddr> = Vec::new();
    for Origin { addresses, port, .. } in &cx.origins {
        targets.extend(addresses.iter().map(|ip| SocketAddr::from((*ip, *port))));
    }
    let mut plain = BTreeMap::new();
    if let Some(port) = cx.path_diagnostics().http_port {
        // The upstream port may have addresses of its own.
        let proxies = cx.origins.iter().filter(|origin| origin.port == cx.public_origin().port);
        for Origin { addresses, host, .. } in proxies {
            plain.extend(addresses.iter().map(|ip| (SocketAddr::new(*ip, port), host.clone())));
        }
    }
    targets.extend(plain.keys());
    let has_ipv4 = targets.iter().any(SocketAddr::is_ipv4);
    let mut tried = BTreeSet::new();
    let mut reached = BTreeSet::new();
    let mut problems = Vec::new();
    for target in targets.into_iter().filter(|target| tried.insert(*target)) {
        let Err(why) = check_tcp_connect(target) else {
            reached.insert(target);
            continue;
        };
        // Many networks have no IPv6, which is not a problem of the server.
        let is_unroutable = [io::ErrorKind::NetworkUnreachable, io::ErrorKind::AddrNotAvailable]
            .contains(&why.kind());
        if !(target.is_ipv6() && is_unroutable && has_ipv4) {
            let what = format!("cannot connect to {target}: {why}");
            let cause = cx.path_diagnostics().explain_connect_failure(target);
            problems.push(Problem::new(what, firewall_fix(cx, target, "TCP")).caused_by(cause));
        }
    }
    let mut found = format!("connected to {}", join_with_commas(&reached));
    let obstacles = cx.path_diagnostics();
    for (target, host) in plain.iter().filter(|(target, _)| reached.contains(*target)) {
        problems.extend(obstacles.check_http(host, *target).err());
    }
    let bound = obstacles.dns_address.map_or(dns::PORT, |address| address.port());
    let port = cx.public_port(bound, dns::PORT);
    for (zone, addresses) in &cx.challenge_zones {
        let has_ipv6 = reached.iter().any(SocketAddr::is_ipv6);
        let usable = addresses.iter().filter(|ip| ip.is_ipv4() || has_ipv6);
        for server in usable.map(|ip| SocketAddr::from((*ip, port))) {
            let Err(why) = dns::check_authoritative(zone, server) else { continue };
            let what = format!("{server} does not answer for {zone} over {why}");
            let host = cx.acme.as_ref().and_then(|acme| acme.name_server.as_deref());
            let host = host.unwrap_or(zone.trim_start_matches("_acme-challenge."));
            let cause = obstacles.explain_name_server_failure(host, server.ip());
            problems
                .push(Problem::new(what, firewall_fix(cx, server, "UDP and TCP")).caused_by(cause));
        }
    }
    Problem::all(problems)?;
    for origin in &mut cx.origins {
        origin.addresses.retain(|ip| reached.contains(&(*ip, origin.port).into()));
    }
    if !cx.challenge_zones.is_empty() {
        found = format!("{found}; DNS challenges are answered on port {port}");
    }
    Ok(Outcome::Passed(found))
}

fn firewall_fix(cx: &Context, target: SocketAddr, protocols: &str) -> String {
    let origins = cx.origins.iter().filter(|origin| origin.addresses.contains(&target.ip()));
    let names: BTreeSet<_> = origins.map(|origin| &origin.record_name).collect();
    let of =
        if names.is_empty() { String::new() } else { format!(" of {}", join_with_commas(names)) };
    cx.target.operator_fix(&format!(
        "check that a node runs at {}, or correct the DNS record{of}, and open port {} \
         ({protocols}) in the firewall",
        target.ip(),
        target.port()
    ))
}
