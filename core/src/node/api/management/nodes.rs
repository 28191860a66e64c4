//! The routes with which an operator gives up on other nodes (`spec/admin.md`).

use super::{Error, Output, Transaction, summarize};
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::cluster::api::management::AuditEntry;
use crate::cluster::departures;
use crate::cluster::records::NEVER_EXPIRES;
use crate::node::model::roster::{Absence, MissingNode};

/// `DELETE /wait`: lets a waiting node serve with the records that it has.
pub(in crate::node) fn stop_waiting(tx: &mut Transaction<'_>) -> Result<Output, Error> {
    tx.parameters()?.reject_unknown()?;
    let is_waiting = tx.node.is_waiting;
    if is_waiting {
        let object = format!("startup wait on node {}", tx.node.config.node_id);
        tx.audit_entry = Some(AuditEntry { action: "delete".into(), object, ..Default::default() });
    }
    let mut output = Output::new(&serde_json::json!({ "was_waiting": is_waiting }));
    output.ends_wait = is_waiting;
    Ok(output)
}

/// `DELETE /nodes/NAME`: forgets a node that is gone for good.
pub(in crate::node) fn forget(tx: &mut Transaction<'_>) -> Result<Output, Error> {
    tx.require_operator()?;
    tx.parameters()?.reject_unknown()?;
    let name = tx.path_param(0);
    let candidates = tx.node.roster.missing.iter().filter(|node| node.is_forgettable());
    let named: Vec<&MissingNode> =
        candidates.clone().filter(|node| node.name == name || node.address == name).collect();
    if named.is_empty() {
        if is_live(tx, name) {
            let why = format!("node {name} is running, or has not been declared dead yet");
            return Err(Error::conflict(format!("nothing was changed: {why}")));
        }
        // A repeated request must reach the nodes that the first one has missed.
        tx.required_records.extend(departures::find(tx.records, name).cloned());
        if tx.required_records.is_empty() {
            return Err(not_missing(name, candidates));
        }
    }
    for node in named {
        let id = if node.absence == Absence::SilentSeed { "" } else { &node.name };
        let changed = departures::record(tx.records, &node.address, id, NEVER_EXPIRES)
            .map_err(|why| Error::new(409, "limit_reached", format!("{why}")))?;
        tx.required_records.extend(changed);
        let object = format!("node {}", node.name);
        tx.audit_entry = Some(AuditEntry { action: "delete".into(), object, ..Default::default() });
    }
    Ok(Output::deleted())
}

fn is_live(tx: &Transaction<'_>, name: &str) -> bool {
    let mut members = tx.node.gossip.members().chain([tx.node.gossip.me()]);
    members.any(|member| {
        member.state.is_live() && (member.id.as_str() == name || member.addr.to_string() == name)
    })
}

fn not_missing<'a>(name: &str, missing: impl Iterator<Item = &'a MissingNode>) -> Error {
    let describe = |MissingNode { name, address, .. }: &MissingNode| {
        if name == address { name.clone() } else { format!("{name} ({address})") }
    };
    let names: Vec<String> = missing.map(describe).collect();
    let others = if names.is_empty() {
        "no node is missing".into()
    } else {
        format!("the missing nodes are {}", summarize(&names))
    };
    Error::from_reason(Reason::NotFound, format!("there is no missing node {name:.80}; {others}"))
}
