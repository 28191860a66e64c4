//! Invariant 35: a site serves everybody whom its rules admit, while other things change.

use super::disruptions::{TRANSIT, earlier};
use super::path::Failure;
use super::protection::has_incomplete_dns;
use super::visits::{self, FinishedVisit};
use super::{Excuse, Violation};
use crate::actors::{Query, VisitRecord};
use crate::run::Run;
use crate::sites::Decision::{Closed, Restricted, RestrictedByAgent};
use crate::sites::{HostName, PolicyVersion, Site, VisitKind};
use crate::sometimes;
use core::time::Duration;

/// Checks that each visit of a published site is served or refused, and the responses to changes.
pub(super) fn check(run: &Run) -> Result<(), Violation> {
    if let Some((_, query)) = &run.administration.wrong_response {
        let Query { method, path, to, answer, body, .. } = query;
        let detail = format!("{method} {path} at node-{to} failed: {answer:?} {body}");
        return Err(Violation::new(run, detail));
    }
    for visit in visits::at_rest(run) {
        let record = visit.record;
        if record.is_corrupt {
            return Err(visit.violation(run, "received wrong bytes"));
        }
        let policy =
            &run.administration.in_force(record.visit.node, record.began, record.began)[0].policy;
        let Some(site) = policy
            .site(record.visit.host)
            .filter(|site| policy.is_published(*site) && !site.belongs_to_operator())
        else {
            continue;
        };
        let versions = run.administration.in_force(record.visit.node, record.began, visit.ended);
        let is_admitted = versions.iter().enumerate().all(|(index, version)| {
            let policy = &version.policy;
            let withdraws =
                |old: &PolicyVersion| policy.withdraws(&old.policy, site, &record.visit);
            policy.decide(Some(site), &record.visit).is_admitted()
                && !versions[..index].iter().any(withdraws)
        });
        let has_failed = !(record.is_complete || !is_admitted && is_refused(record));
        let excuse = excuse(run, &visit, site, is_admitted, has_failed);
        run.verdicts.count_visit(has_failed, excuse, run.is_before_heal(record.began));
        if run.verdicts.is_violation(has_failed, excuse) {
            let what = match record.status {
                Some(status @ 300..) => format!("got the status {status}"),
                _ if record.answered.is_some() => "was cut".into(),
                _ => "got no response".into(),
            };
            let what = format!("{what}\n  {}", visit.path(run, site).describe(run));
            return Err(visit.violation(run, &what));
        }
        if record.is_complete {
            note_coverage(run, &visit, site);
        }
    }
    Ok(())
}

/// Returns whether a visitor has got a refusal, as far as the protocol has one.
fn is_refused(record: &VisitRecord) -> bool {
    matches!(record.status, Some(401 | 403..=405 | 407))
        || matches!(record.visit.kind, VisitKind::PublicPort | VisitKind::Datagram)
}

/// Returns why a visit may be neither served nor refused.
fn excuse(
    run: &Run,
    visit: &FinishedVisit<'_>,
    site: Site,
    is_admitted: bool,
    has_failed: bool,
) -> Option<Excuse> {
    let record = visit.record;
    let path = visit.path(run, site);
    let decisions = visit.decisions(run, visit.ended);
    let is_refused_by_node = decisions.iter().all(|it| matches!(it, Restricted | Closed));
    if is_refused_by_node && path.has_sound_entry(run) {
        return None;
    }
    let has_moved = |PolicyVersion { policy, .. }: &PolicyVersion| {
        policy.site(record.visit.host) != Some(site) || !policy.is_published(site)
    };
    // A change can cut only a visit that lasts.
    let lasts = record.visit.kind.is_session() || record.visit.kind == VisitKind::Download;
    // The reset can discard the response to a CONNECT, before the service has received any data.
    let visitor = run.visitor_of(record.visit.client);
    let has_lost_response = record.visit.kind == VisitKind::Connect
        && record.conn.is_some_and(|conn| run.world.net().was_truncated(visitor, conn))
        && visit.decisions(run, record.began).iter().any(|decision| decision.is_admitted());
    let versions = run.administration.in_force(record.visit.node, record.began, visit.ended);
    // A node that withdraws access also aborts an agent's refusal, like any other response.
    let has_lost_refusal = versions.iter().enumerate().any(|(index, old)| {
        let mut later = versions[index + 1..].iter();
        decisions[index] == RestrictedByAgent
            && later.any(|new| new.policy.node_withdraws(&old.policy, site, &record.visit))
    });
    let has_arrived = !visit.arrivals.is_empty();
    let was_open =
        has_arrived || record.status.map_or(has_lost_response || has_lost_refusal, |it| it < 300);
    let has_changed = !is_admitted && was_open && (lasts || !record.is_complete)
        || versions.iter().any(has_moved);
    let lately = earlier(record.began, REGISTRATION);
    let mut recent = run.administration.in_force(record.visit.node, lately, record.began).iter();
    let is_registering =
        recent.any(|version| !version.policy.is_published(site)) && !path.has_route(run);
    let fault = if record.visit.kind == VisitKind::Datagram {
        // A datagram has no connection to its node, and joins a flow that may be much older.
        path.excuse(run, None).or_else(|| path.nearby_fault(run))
    } else {
        // An added node that DNS has led only to itself is ready, but knows no custom domain.
        let is_own_cluster = record.status == Some(400)
            && !matches!(record.visit.host, HostName::Own(_))
            && path.pinned == run.case.shape.added_node()
            && has_incomplete_dns(run);
        let failure =
            if is_own_cluster { Failure::Refused } else { Failure::of(record.status, has_arrived) };
        path.excuse(run, has_failed.then_some(failure))
    };
    fault
        .or_else(|| visit.outdated_tunnel(run, site).filter(|_| is_admitted))
        .or(Excuse::AccessChanged.when(has_changed))
        .or(Excuse::Starting.when(is_registering || may_be_blocked(run, visit, site)))
        .or_else(|| path.single_server_exit(run).filter(|_| record.visit.kind.is_session()))
}

/// Returns whether a visit may have met a new tunnel on a node that lacks a tenant's deletion.
fn may_be_blocked(run: &Run, visit: &FinishedVisit<'_>, site: Site) -> bool {
    let blocks = |deletion: &PolicyVersion| {
        let spread = deletion.enforced.unwrap_or(visit.ended);
        let spreading = deletion.requested..spread + TRANSIT;
        deletion.requested <= visit.ended
            && visit.record.began <= spread + TRANSIT
            && run.tunnels.of(site.endpoint()).any(|tunnel| spreading.contains(&tunnel.opened))
    };
    visit.arrivals.is_empty()
        && matches!(visit.record.status, Some(502) | None)
        && run.administration.owner_deletions(site.endpoint()).any(blocks)
}

fn note_coverage(run: &Run, visit: &FinishedVisit<'_>, site: Site) {
    let planned = &visit.record.visit;
    let has_seen_change = visit.decisions(run, visit.ended).len() > 1;
    sometimes!(ManagedDomain if planned.host == HostName::Domain);
    sometimes!(WildcardDomain if planned.host == HostName::Wildcard);
    sometimes!(PlainName if site == Site::Notes);
    sometimes!(PrivateSite if site == Site::Database);
    sometimes!(PathRoute if visit.arrivals.iter().any(|arrival| arrival.is_routed));
    sometimes!(PublicTcpPort if planned.kind == VisitKind::PublicPort);
    sometimes!(PublicUdpPort if planned.kind == VisitKind::Datagram);
    sometimes!(PausedDownload if planned.kind == VisitKind::Download && has_seen_change);
    sometimes!(IdleWebSocket if planned.kind == VisitKind::WebSocket && has_seen_change);
}

/// The time in which an agent that was refused registers again: its longest backoff and a dial.
const REGISTRATION: Duration = Duration::from_secs(20);
