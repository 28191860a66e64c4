//! What the invariants require of the TCP connections of the load.

use super::Excuse;
use super::dependencies::{Dependencies, replicas_of};
use crate::actors::tcp::{TcpOutcome, TcpRecord};
use crate::case::{Member, Role};
use crate::run::Run;
use core::time::Duration;

/// A connection that has ended, as both of its ends have recorded it.
#[derive(Debug)]
pub(super) struct FinishedConnection<'a> {
    pub(super) client: &'a TcpRecord,
    pub(super) service: Option<(Member, &'a TcpRecord)>,
    pub(super) dependencies: Dependencies,
}

/// Returns all connections that have ended.
pub(super) fn all(run: &Run) -> Vec<FinishedConnection<'_>> {
    let records = |role| {
        run.tcp_peers(role)
            .flat_map(|(host, peer)| peer.records().iter().map(move |record| (host, record)))
    };
    let mut all = Vec::new();
    for (host, client) in records(Role::Client) {
        let service = records(Role::Service).find(|(_, record)| record.id == client.id);
        let endpoint = run.tcp_plans().of(client.id).endpoint;
        let mut nodes = (0..run.case.shape.nodes).map(|at| Member { role: Role::Node, at });
        let dependencies = Dependencies {
            client: host,
            entry: nodes.find(|node| Some(node.ip()) == client.to),
            endpoint: run.work.endpoints[endpoint].clone(),
            replicas: match service {
                Some((service, _)) => vec![service.at],
                None => replicas_of(run, endpoint),
            },
            began: client.began,
            answered: client.decided,
            ended: service.map_or(client.ended, |(_, record)| record.ended.max(client.ended)),
        };
        all.push(FinishedConnection { client, service, dependencies });
    }
    all
}

impl FinishedConnection<'_> {
    /// Returns whether the connection was reset, or refused although no rule requires that.
    pub(super) fn has_failed(&self, run: &Run) -> bool {
        if self.is_refused(run) {
            return !run.may_be_denied(&run.tcp_visit(self.client));
        }
        self.client.outcome != TcpOutcome::Complete
            || self.service.is_some_and(|(_, record)| record.outcome != TcpOutcome::Complete)
    }

    fn is_refused(&self, run: &Run) -> bool {
        // Nobody retransmits a lost reset.
        let may_be_silent = run.has_loss(self.client.began);
        self.client.outcome == TcpOutcome::Refused || may_be_silent && !self.client.is_established
    }

    /// Returns why the connection may end early even without a fault.
    pub(super) fn own_excuse(&self, run: &Run) -> Option<Excuse> {
        let plan = run.tcp_plans().of(self.client.id);
        let has_changed =
            run.has_access_changed(&run.tcp_visit(self.client), self.dependencies.ended);
        Excuse::PlannedFailure
            .when(plan.client.resets || plan.service.resets)
            .or(Excuse::AccessChanged.when(has_changed))
    }

    /// Returns why the connection may fail, or `None` if it must succeed.
    pub(super) fn excuse(&self, run: &Run) -> Option<Excuse> {
        let is_refused = self.is_refused(run);
        self.own_excuse(run)
            .or_else(|| self.dependencies.closed_entry(run))
            .or_else(|| self.dependencies.excuse(run))
            .or_else(|| self.dependencies.single_server_exit(run))
            .or(Excuse::Quota
                .when(is_refused && run.may_be_over_quota(&run.tcp_visit(self.client))))
    }
}

/// Returns an excuse if an agent's token can expire while its tunnel is silent for this long.
pub(super) fn token_expiry(run: &Run, silence: Duration) -> Option<Excuse> {
    // Agents get a new token halfway through the lifetime, and nodes allow a minute of clock skew.
    let lifetime = run.case.shape.token_lifetime.0;
    let remaining = lifetime / 2 + Duration::from_mins(1);
    Excuse::InvalidToken.when(!lifetime.is_zero() && remaining <= silence + run.clock_error())
}
