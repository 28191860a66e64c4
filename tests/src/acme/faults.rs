//! Random faults over months, and the invariants that must hold throughout.
//!
//! - No served certificate expires while the CA is reachable and can validate the name.
//! - No rate limit is exceeded, and no request precedes `Retry-After`, within the bounds and
//!   exceptions of the client's schedule.
//! - Restarting or adding nodes orders nothing, and the death of the ordering node causes no second
//!   certificate.
//! - A partition costs at most one certificate per name and side for each renewal.
//! - The CA never validates a challenge while a resolver can have cached a response without it.

use super::{Cluster, DAY, HOUR, MINUTE, Policy, Quirk};
use crate::draw::Draw as _;
use pico_core::internal::acme::ChallengeType;

const NAMES: [(&str, ChallengeType); 4] = [
    ("*.example.com", ChallengeType::Dns01),
    ("example.com", ChallengeType::Http01),
    ("shop.example.org", ChallengeType::Http01),
    ("*.example.net", ChallengeType::Dns01Command),
];
/// A customer's name that never points to the cluster.
const MISDIRECTED: &str = "gone.example.org";

/// Runs a random cluster for `days`, and panics if a certificate expires or a rate limit is hit.
/// Faults start in the middle of an order if there is one, and last up to 8 hours. Those of a single
/// node's clock or Internet access last for days, and overlap with other faults.
pub fn run_with_faults(seed: u64, days: u64) -> Cluster {
    let lifetime =
        [160 * HOUR, 45 * DAY, 160 * HOUR, 90 * DAY][usize::from(seed.to_le_bytes()[0] % 4)];
    let policy =
        Policy { lifetime, has_ari: !seed.is_multiple_of(3), needs_binding: seed % 5 == 1 };
    let mut cluster = Cluster::new(seed, [3, 5][usize::from(seed % 7 > 4)], policy);
    cluster.command_time = seed % 3 * 10;
    cluster.misdirected.insert(MISDIRECTED.into());
    for (name, method) in NAMES.into_iter().chain([(MISDIRECTED, ChallengeType::Http01)]) {
        if name.ends_with("example.com") {
            cluster.want_own(
                name,
                method,
                (method == ChallengeType::Http01).then_some(ChallengeType::Dns01),
            );
        } else {
            cluster.want(name, method);
        }
    }
    cluster.ca.quirks = Quirk::draw(&mut cluster.rng);
    // The credentials for the binding work only once.
    cluster.ca.quirks.retain(|quirk| *quirk != Quirk::Deactivation || !policy.needs_binding);
    cluster.run(HOUR);
    cluster.loss = 2;
    let end = cluster.unix_time() + days * DAY;
    while cluster.unix_time() < end {
        let mut requests = cluster.rng.between(1, 12);
        let sender = cluster.run_until_request(DAY, |url| {
            let is_counted = !url.contains("directory") && !url.contains("renewal-info");
            requests -= u64::from(is_counted);
            requests == 0
        });
        let node = sender.unwrap_or_else(|| cluster.rng.index(3));
        check(&cluster, seed);
        inject(&mut cluster, node, seed);
    }
    cluster
}

fn inject(cluster: &mut Cluster, node: usize, seed: u64) {
    let longest = *cluster.rng.pick(&[10, 10 * MINUTE, 8 * HOUR]);
    let duration = cluster.rng.between(1, longest);
    let all = 0..cluster.size();
    let wait = |cluster: &mut Cluster| {
        cluster.run(duration);
        check(cluster, seed);
    };
    match cluster.rng.index(13) {
        0 | 1 => {
            cluster.kill(node);
            wait(cluster);
            cluster.start(node);
        }
        2 => {
            all.clone().for_each(|node| cluster.kill(node));
            wait(cluster);
            all.for_each(|node| cluster.start(node));
        }
        3 | 4 => {
            cluster.isolate(node, true);
            wait(cluster);
            cluster.isolate(node, false);
        }
        5 => {
            cluster.ca.overloaded_until = cluster.unix_time() + duration;
            cluster.ca.nonces.clear();
            wait(cluster);
        }
        6 => cluster.replace(node),
        7 => all.for_each(|other| cluster.set_offline(other, other == node)),
        8 => {
            let offset = *cluster.rng.pick(&[5, 3_000, 40_000_000, -5, -3_000, -40_000_000]);
            all.for_each(|other| cluster.set_clock(other, if other == node { offset } else { 0 }));
        }
        9 => {
            all.clone().for_each(|node| cluster.set_disk_full(node, true));
            for _ in 0..6 {
                cluster.run(duration / 6);
                all.clone().for_each(|node| cluster.start(node));
            }
            all.for_each(|node| cluster.set_disk_full(node, false));
        }
        10 if !cluster.ca.policy.needs_binding => {
            cluster.ca.deactivated.extend(cluster.ca.issued.last().map(|it| it.account));
        }
        11 => {
            // Requested renewals count against the CA's limits, so the operator is sparing.
            let (name, _) = *cluster.rng.pick(&NAMES);
            if cluster.ca.issued_for(name).iter().all(|it| it.at + 3 * DAY < cluster.unix_time()) {
                cluster.renew(node, name);
            }
        }
        _ => {
            for node in all {
                cluster.set_offline(node, false);
                cluster.set_clock(node, 0);
            }
        }
    }
    // Each fault is followed by time to recover.
    if cluster.rng.chance(3, 4) || duration > HOUR {
        cluster.run(HOUR);
    } else {
        cluster.run(10);
    }
}

fn check(cluster: &Cluster, seed: u64) {
    let log = || cluster.log[cluster.log.len().saturating_sub(40)..].join("\n");
    assert!(
        cluster.ca.limits_hit.is_empty(),
        "seed {seed}: {:?}\n{}",
        cluster.ca.limits_hit,
        log()
    );
    for (name, _) in NAMES {
        assert!(cluster.serves(name), "seed {seed}: a node cannot serve {name}\n{}", log());
        // This also finds an expiry between two checks.
        let issued = cluster.ca.issued_for(name);
        let is_gap =
            |pair: &[&super::Issuance]| pair[1].at >= pair[0].at + cluster.ca.policy.lifetime;
        assert!(!issued.windows(2).any(is_gap), "seed {seed}: {name} expired\n{}", log());
    }
}
