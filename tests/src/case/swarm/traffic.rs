//! Generates the features on the path of a request from separate RNG streams: endpoint rules,
//! quotas, health checks, TCP endpoints and automatic certificates, and their faults.

use super::{Focus, When, host};
use crate::acme::Quirk;
use crate::case::access::QUOTAS;
use crate::case::{Case, Fault, Load, Shape, Span, TcpWay, Traffic};
use crate::draw::Draw as _;
use pico_core::Seed;
use pico_core::quotas::Quota;

pub(super) fn shape(root: &Seed, focus: Focus, shape: &mut Shape, load: &mut Load) {
    if shape.gossip_only {
        return;
    }
    let mut rng = root.fork("traffic").into_rng();
    // TCP connections and orders last for minutes, which are expensive in a large cluster.
    let is_small = shape.nodes <= 6;
    shape.tcp = focus.needs_tcp().unwrap_or(rng.chance(1, 5) && is_small);
    shape.acme = rng.chance(1, 7) && is_small;
    if shape.acme {
        let mut rng = root.fork("ca").into_rng();
        shape.ca_quirks = Quirk::draw(&mut rng);
        shape.acme_renewal = rng.chance(1, 4);
    }
    shape.disk |= shape.acme;
    shape.keys |= shape.acme && shape.nodes > 1;
    shape.health_checks = rng.chance(1, 8) && !shape.tcp;
    if rng.chance(if shape.tcp || shape.acme { 4 } else { 1 }, 6) {
        shape.rules_every = *rng.pick(&[Span::millis(500), Span::secs(2), Span::secs(20)]);
        load.every = *rng.pick(&[load.every, Span::millis(300), Span::secs(2)]);
    }
    if shape.tcp {
        let has_rules = shape.has_rules();
        let ways = TcpWay::ALL.into_iter().filter(|way| has_rules || !way.is_passthrough());
        shape.tcp_ways = ways.filter(|_| rng.chance(3, 4)).collect();
        shape.proxy_protocol = rng.chance(1, 2);
        let mut rng = root.fork("forwarders").into_rng();
        shape.forwarders = rng.chance(2, 3);
        if shape.forwarders && !has_rules && rng.chance(2, 3) {
            (shape.tcp_ways, shape.proxy_protocol) = ([TcpWay::Websocket].into(), false);
        }
    }
    if rng.chance(1, 6) {
        for quota in QUOTAS {
            let limits: &[u32] = match quota {
                Quota::ClientConnections => &[1, 3, 100],
                Quota::AddressRequests | Quota::TokenRequests | Quota::EndpointRequests => {
                    &[1, 4, 12, 100]
                }
                Quota::AgentConnections | Quota::TokenTunnels => &[100],
                Quota::TokenEndpoints => &[1],
                Quota::EndpointTunnels => &[1, 1, 100],
            };
            let limit = (quota.key().to_owned(), *rng.pick(limits));
            shape.quotas.extend(rng.chance(1, 2).then_some(limit));
        }
        // An agent that is refused keeps retrying, so the history would never come to rest.
        shape.history &= !shape.limits_tunnels();
    }
    // The model of the quotas assumes that each client has its own subject.
    shape.private =
        shape.tcp && shape.quotas.is_empty() && root.fork("private").into_rng().chance(1, 4);
    if shape.private && shape.token_lifetime.0.is_zero() {
        shape.token_lifetime = Span::secs(240);
    }
}

/// Generates services that are sick, hang or crash, and partitions between nodes and the CA.
pub(super) fn faults(case: &Case, root: &Seed) -> Vec<Fault> {
    let (shape, mut all) = (&case.shape, Vec::new());
    if shape.gossip_only {
        return all;
    }
    let mut rng = root.fork("traffic-faults").into_rng();
    let mut begins = root.fork("traffic-begins").into_rng();
    if rng.chance(if shape.health_checks || shape.tcp { 8 } else { 1 }, 10) {
        let When { at, lasts } = When::draw(case, &mut rng, &mut begins);
        all.push(Fault::Sick { who: host(case, &["service"], &mut rng), at, lasts });
    }
    if rng.chance(1, 4) {
        let When { at, lasts } = When::draw(case, &mut rng, &mut begins);
        let who = host(case, &["service"], &mut rng);
        all.push(if rng.chance(1, 2) {
            Fault::Pause { who, at, lasts }
        } else {
            Fault::Crash { who, at, back: Some(lasts), renamed: false }
        });
    }
    if shape.acme && rng.chance(1, 2) {
        let When { at, lasts } = When::draw(case, &mut rng, &mut begins);
        let (from, to) = (host(case, &["node"], &mut rng), "ca".into());
        let only = *rng.pick(&[Traffic::All, Traffic::Datagrams]);
        all.push(Fault::Cut { from, to, both: rng.chance(1, 2), only, at, lasts, flaps: None });
    }
    all
}
