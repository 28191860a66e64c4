//! Invariant 21: the history and the webhook agree with what happened.

use super::{Invariant, InvariantChecker, Violation};
use crate::case::Role;
use crate::run::{Phase, Run};
use pico_core::internal::history::{AgentFilter, OfflineFilter, Window};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// Checks the nodes' histories and the webhook's events, once the cluster is at rest.
#[derive(Debug, Default)]
pub(super) struct Checker;

impl InvariantChecker for Checker {
    fn invariant(&self) -> Invariant {
        Invariant {
            number: 21,
            name: "history",
            description: "at rest, all nodes have the same history, which lists each connected agent \
                       once, and the webhook has reported the end of every outage that it reported",
        }
    }

    fn check(&mut self, run: &Run) -> Result<(), Violation> {
        if run.phase != Phase::Idle || !run.case.shape.history {
            return Ok(());
        }
        check_histories(run)
            .and_then(|()| check_webhook(run))
            .map_err(|why| self.violation(run, why))
    }
}

fn check_histories(run: &Run) -> Result<(), String> {
    let agents = run.instances.of(Role::Agent).filter(|instance| instance.is_alive()).count();
    let mut first: Option<Vec<Value>> = None;
    for instance in
        run.instances.of(Role::Node).filter(|instance| instance.is_alive() && !instance.foreign)
    {
        let Some(history) = run.node(instance).and_then(|node| node.history()) else { continue };
        let (now, all) = (run.world.local(instance.process), Window::default());
        let fleet = json!(history.agents(now, &AgentFilter::default(), usize::MAX));
        let offline = json!(history.offline(now, &OfflineFilter::default(), all));
        if fleet["total"] != agents || offline["total"] != 0 {
            return Err(format!(
                "{agents} agents run, but {} lists {fleet} and {offline}",
                instance.name
            ));
        }
        let endpoints = run.work.endpoints.iter().filter_map(|name| name.parse().ok());
        let items: Vec<_> =
            endpoints.map(|id| json!(history.endpoint(now, &id, all))["items"].take()).collect();
        let first = first.get_or_insert_with(|| items.clone());
        if let Some((theirs, own)) = first.iter().zip(&items).find(|(theirs, own)| theirs != own) {
            return Err(format!("{} has {own}, and another node has {theirs}", instance.name));
        }
    }
    Ok(())
}

fn check_webhook(run: &Run) -> Result<(), String> {
    let (mut seen, mut last) = (BTreeSet::new(), BTreeMap::new());
    for attempt in run.webhook_attempts().iter().filter(|attempt| attempt.is_accepted) {
        let (id, endpoint) = (&attempt.delivery.id, &attempt.delivery.endpoint);
        if !seen.insert(id.clone()) {
            continue;
        }
        if id
            .strip_suffix("offline")
            .is_some_and(|outage| seen.contains(&format!("{outage}online")))
        {
            return Err(format!("{id} reports an outage of {endpoint} after its end"));
        }
        last.insert(endpoint, id);
    }
    match last.into_iter().find(|(_, id)| id.ends_with("offline")) {
        Some((endpoint, id)) => Err(format!("{endpoint} is online, but its last event is {id}")),
        None => Ok(()),
    }
}
