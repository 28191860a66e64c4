//! Invariant 20: a TCP connection delivers its bytes complete and in order, or is reset.

use super::{Broken, Invariant, Judge};
use crate::actors::tcp::{TcpOutcome, TcpRecord};
use crate::case::Role;
use crate::run::{Moment, Run};
use std::collections::BTreeSet;

/// Checks the records of TCP clients and services when the run has come to rest.
#[derive(Debug, Default)]
pub(super) struct Checker;

impl Judge for Checker {
    fn invariant(&self) -> Invariant {
        Invariant {
            number: 20,
            name: "streams",
            sentence: "a TCP connection reaches one service of its endpoint, and delivers its \
                       bytes complete and in order or is reset",
        }
    }

    fn look(&mut self, run: &Run) -> Result<(), Broken> {
        if run.moment != Moment::Rest {
            return Ok(());
        }
        let (plans, mut arrived) = (run.tcp_plans(), BTreeSet::new());
        for (member, peer) in run.tcp_peers(Role::Client).chain(run.tcp_peers(Role::Service)) {
            for TcpRecord { id, outcome } in peer.records() {
                let plan = plans.of(*id);
                let is_service = member.role == Role::Service;
                let may_fail =
                    !run.is_calm() || run.is_cold() || plan.client.resets || plan.service.resets;
                let what = match outcome {
                    TcpOutcome::Wrong(what) => what,
                    _ if is_service && member.at % run.case.shape.endpoints != plan.endpoint => {
                        "reached a service of another endpoint"
                    }
                    _ if is_service && !arrived.insert(*id) => "reached two services",
                    TcpOutcome::Refused if !may_fail => {
                        "was refused although no fault was injected"
                    }
                    TcpOutcome::Broken if !may_fail => "was reset although no fault was injected",
                    TcpOutcome::Complete | TcpOutcome::Refused | TcpOutcome::Broken => continue,
                };
                let detail = format!("TCP connection {id} at {}: {what}", member.name());
                return Err(self.broken(run, detail).seen(format_args!("{plan:?}")));
            }
        }
        Ok(())
    }
}
