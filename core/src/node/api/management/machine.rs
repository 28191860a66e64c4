//! The control plane's part of the management API: runs requests, and audits their changes.

use super::peers::Peers;
use super::{Command, Error, Output, Purpose, Transaction, audit};
use crate::access::auth::{self, Revocation};
use crate::basics::id::InstanceId;
use crate::basics::prelude::*;
use crate::basics::seed::{Rng, Seed};
use crate::basics::time::Instant;
use crate::cluster::api::management::{AuditEntry, Warnings};
use crate::cluster::gossip;
use crate::cluster::history::History;
use crate::cluster::management::token::InviteWriter;
use crate::cluster::management::{
    Credential, Entry, Index, Registry, credential_prefix, grants, owning_tenant,
};
use crate::cluster::records::{self, Kind, Record};
use crate::interface::host::Port;
use crate::interface::log_event::LogEvent;
use crate::node::api::admin::{Request, RequestId, Response};
use crate::node::api::audience::EffectiveAccess;
use crate::node::api::domains::{Checker, DomainLookup, DomainRecords};
use crate::node::model::certificates::AcmeReport;
use crate::node::model::config::NodeConfig;
use crate::node::model::directory_entry::ObjectSupport;
use crate::node::model::roster::Roster;
use crate::node::model::snapshot::Snapshot;
use crate::routing;

/// The managed objects of a node, and the requests that are in progress.
#[derive(Debug)]
pub(in crate::node) struct Management {
    index: Index,
    domain_checker: Checker,
    peers: Peers,
    /// What gossip advertises, once it does.
    advertised_support: Option<ObjectSupport>,
    has_objects: bool,
    /// Whether the node has had a complete copy of the objects, from storage or from the cluster.
    has_complete_copy: bool,
    /// Requests that wait for gossip, each with the time of its next attempt.
    deferred_requests: VecDeque<(Instant, Arc<Request>)>,
    rng: Rng,
    /// This node's ID in version vectors.
    writer_id: u32,
    actions: VecDeque<Action>,
}

/// The rest of the node, as a request sees it.
#[expect(clippy::struct_excessive_bools, reason = "the flags are independent")]
pub(in crate::node) struct Context<'a> {
    pub(in crate::node) now: Instant,
    pub(in crate::node) config: &'a NodeConfig,
    pub(in crate::node) snapshot: &'a Snapshot,
    pub(in crate::node) gossip: &'a gossip::Machine,
    pub(in crate::node) peers: &'a routing::Peers,
    pub(in crate::node) routes: &'a routing::Routes,
    pub(in crate::node) history: Option<&'a History>,
    pub(in crate::node) access: EffectiveAccess<'a>,
    pub(in crate::node) revocations: &'a auth::index::Index,
    /// The lowest version of Pico that a live node reports.
    pub(in crate::node) oldest_version: Option<[u32; 3]>,
    /// Whether an unreachable node may have changes that this node lacks.
    pub(in crate::node) has_unreachable_nodes: bool,
    pub(in crate::node) is_joining: bool,
    pub(in crate::node) roster: &'a Roster,
    /// Why the result of a read may be outdated.
    pub(in crate::node) read_warnings: Warnings,
    /// Why the node may never have received the cluster's objects, if that is so.
    pub(in crate::node) missing_rules_warning: Option<String>,
    /// Whether the node admits nobody, because it may lack confirmed changes.
    pub(in crate::node) is_waiting: bool,
    /// Whether it waits because it has not found the state that it requires.
    pub(in crate::node) has_lost_state: bool,
    /// Whether the node has usage that does not fit into the records.
    pub(in crate::node) is_usage_storage_full: bool,
    /// The seconds by which the clock of a token's issuer may be ahead, judging by the other nodes.
    pub(in crate::node) clock_lead: u32,
    /// Whether the nodes' clocks disagree.
    pub(in crate::node) has_clock_skew: bool,
    pub(in crate::node) invites: Option<&'a dyn InviteWriter>,
}

/// An output of [`Management`].
#[derive(Debug)]
pub(in crate::node) enum Action {
    Respond(RequestId, Response),
    Advertise(ObjectSupport),
    Log(LogEvent),
}

impl Management {
    pub(in crate::node) fn new(config: &NodeConfig, seed: &Seed) -> Self {
        let mut index = Index::new(config.token_ports.contains(&Port::Proxy));
        let has_objects = config.has_stored_objects();
        index.set_pending(config.starts_pending());
        let InstanceId(instance) = config.instance_id;
        Self {
            index,
            domain_checker: Checker::new(config, seed),
            peers: Peers::default(),
            advertised_support: None,
            has_objects,
            // A former single server is ready at once, but may be joining an existing cluster.
            has_complete_copy: has_objects && (config.seeds.is_empty() || !config.starts_single()),
            deferred_requests: VecDeque::new(),
            rng: seed.fork_at("credentials", instance).into_rng(),
            writer_id: seed.fork_at("writer", instance).into_rng().next_u32(),
            actions: VecDeque::new(),
        }
    }

    /// Runs a request. The caller must then deliver the changed records to [`Self::on_record`].
    /// If the response must wait for the effect of a change, returns the response and the records
    /// that all nodes must have.
    pub(in crate::node) fn run(
        &mut self,
        (request, command): (&Arc<Request>, &Command),
        node: &Context<'_>,
        records: &mut records::Machine,
    ) -> Option<(Output, Vec<Record>)> {
        let mut tx = Transaction {
            request,
            command,
            node,
            records,
            index: &self.index,
            domain_checker: &mut self.domain_checker,
            peers: &self.peers,
            rng: &mut self.rng,
            writer_id: self.writer_id,
            written_records: Vec::new(),
            required_records: Vec::new(),
            stated_objects: None,
            doubts: Warnings::default(),
            audit_entry: None,
        };
        let mut result = require_usable_state(&tx)
            .and_then(|()| tx.require_active_caller())
            .and_then(|()| (command.handler)(&mut tx));
        if let Ok(output) = &mut result
            && !command.checks_names
        {
            output.add_new_warnings(&tx.doubts);
        }
        let Transaction {
            written_records: mut written,
            required_records,
            mut audit_entry,
            stated_objects,
            ..
        } = tx;
        // A restore can fail after it has changed records.
        if let Some(audit_entry) = audit_entry.take_if(|_| result.is_err()) {
            self.audit(request, node.config, audit_entry, records);
        }

        let may_lack_changes = node.has_unreachable_nodes || !node.read_warnings.codes.is_empty();
        let response = match result {
            Err(error) if error.is_transient && node.now + RESPONSE_MARGIN < request.deadline => {
                self.deferred_requests.push_back((node.now + RETRY_INTERVAL, Arc::clone(request)));
                return None;
            }
            Err(error) if may_lack_changes && error.may_be_stale() => {
                let mut output = Output::from(error);
                output.add_new_warnings(&node.read_warnings);
                if node.has_unreachable_nodes && !output.has_warning("nodes_unreachable") {
                    output.add_warning("nodes_unreachable", STALE_MESSAGE);
                }
                output.into()
            }
            Err(error) => error.into(),
            Ok(mut output) if command.is_read() => {
                output.add_new_warnings(&node.read_warnings);
                output.into()
            }
            // A repeated request waits too, because the first one may not have been stored.
            Ok(mut output) => {
                let is_about_nodes = command.purpose == Purpose::StopWaiting
                    || required_records.iter().any(|record| record.kind == Kind::DEPARTURE);
                self.has_complete_copy |= !written.is_empty();
                let audited =
                    audit_entry.and_then(|entry| self.audit(request, node.config, entry, records));
                // A node that cannot store the entry of a backup would count as unreachable.
                written.extend(audited.filter(|_| command.purpose != Purpose::Backup));
                written.extend(required_records);
                if request.caller.tenant().is_none()
                    && !is_about_nodes
                    && let Some(peer) = self.peers.without_object_support(node.peers).next()
                {
                    let text = format!("node {peer} does not enforce managed objects");
                    output.add_warning("unsupported_node", &text);
                }
                output.stated_objects = stated_objects.map(Box::new);
                return Some((output, written));
            }
        };
        self.actions.push_back(Action::Respond(request.id, response));
        None
    }

    /// Logs a change that `request` has made, and adds it to the audit log.
    pub(in crate::node) fn audit(
        &mut self,
        request: &Request,
        config: &NodeConfig,
        mut change: AuditEntry,
        records: &mut records::Machine,
    ) -> Option<Record> {
        change.time = request.received_at;
        change.node.clone_from(&config.node_id);
        change.role = request.caller.role();
        if let Some(grant) = request.caller.principal().map(|holder| &holder.grant) {
            change.actor.clone_from(&grant.name);
            change.token_id.extend(grant.id.as_ref().map(|id| id.without_issuer().text()));
        }
        let record = audit::append(records, self.writer_id, &change);
        let AuditEntry { role, actor, token_id, action, object, fields, .. } = change;
        let role = role.name().into();
        let event = LogEvent::Changed { role, actor, token_id, action, object, fields };
        self.actions.push_back(Action::Log(event));
        record
    }

    /// Moves the issue time of each credential that `revocation` names back to the revocation's
    /// time, if a wrong clock has dated the credential later. Returns the written records.
    pub(in crate::node) fn backdate_credentials(
        &self,
        revocation: &Revocation,
        records: &mut records::Machine,
    ) -> Vec<Record> {
        let name = revocation.name.without_issuer().text();
        let at = u64::from(revocation.at);
        let all =
            records.iter_prefix(Kind::CREDENTIAL, credential_prefix(owning_tenant(&name)), "");
        let is_missed = |key: &&str| {
            let credential =
                self.registry().credentials.get(key).filter(|credential| credential.issued > at);
            credential
                .is_some_and(|credential| grants::matches_revocation(revocation, key, credential))
        };
        let keys: Vec<String> =
            all.map(Record::key_text).filter(is_missed).map(Into::into).collect();
        let write = |key: String| {
            let mut entry = Entry::<Credential>::read(records, &key);
            entry.object.as_mut()?.issued = Some(at);
            entry.seen.advance(self.writer_id);
            let expires = records.record(Kind::CREDENTIAL, key.as_bytes())?.expires;
            records.put(Kind::CREDENTIAL, key.as_bytes(), &entry.encode(), expires).ok()?;
            records.record(Kind::CREDENTIAL, key.as_bytes()).cloned()
        };
        keys.into_iter().filter_map(write).collect()
    }

    /// Applies the record of an object that has changed.
    pub(in crate::node) fn on_record(&mut self, record: &Record, records: &records::Machine) {
        self.has_objects = true;
        self.index.apply(record, records);
    }

    pub(in crate::node) fn set_plain_name_user(&mut self, name: &str, tenant: Option<Arc<str>>) {
        self.index.set_plain_name_user(name, tenant);
    }

    /// Records whether another node enforces managed objects.
    pub(in crate::node) fn set_peer_support(
        &mut self,
        node: InstanceId,
        support: Option<ObjectSupport>,
    ) {
        self.peers.update(node, support);
    }

    /// Returns the next DNS lookup that is due, in a cluster with this number of other nodes.
    pub(in crate::node) fn poll_lookup(
        &mut self,
        now: Instant,
        peers: usize,
        records: &records::Machine,
    ) -> Option<DomainLookup> {
        self.domain_checker.poll(now, peers, &mut self.index, records)
    }

    /// Handles the result of a DNS lookup, which can change records.
    pub(in crate::node) fn on_lookup(
        &mut self,
        now: Instant,
        answer: (u64, &DomainRecords),
        records: &mut records::Machine,
    ) {
        self.domain_checker.on_answer(now, answer, &self.index, (records, self.writer_id));
    }

    /// Handles a report of the ACME client, and whether other nodes may still lack its certificates.
    pub(in crate::node) fn on_certificates(
        &mut self,
        now: Instant,
        report: (&Arc<AcmeReport>, bool),
    ) {
        self.domain_checker.on_certificates(now, report, &self.index.domains);
    }

    /// Removes a deferred request that is due to run again.
    pub(in crate::node) fn take_deferred(&mut self, now: Instant) -> Option<Arc<Request>> {
        self.deferred_requests.pop_front_if(|(at, _)| *at <= now).map(|(_, request)| request)
    }

    /// Decides whether the node may admit anybody.
    pub(in crate::node) fn update_readiness(
        &mut self,
        is_joining: bool,
        awaits_rules: bool,
        records: &records::Machine,
    ) {
        let mut lacks_copy = false;
        if !self.has_complete_copy {
            let is_used = self.is_used_by_peers();
            // A peer's summary of its records can arrive after its advertisement.
            let is_known = if is_used {
                self.has_objects
            } else {
                self.peers.any_advertises(ObjectSupport::Empty)
            };
            self.has_complete_copy = is_known && !is_joining && records.is_synced();
            lacks_copy = is_used && !self.has_complete_copy;
        }
        self.index.set_pending(awaits_rules || lacks_copy || is_joining && self.has_objects);
        let support = if self.has_objects { ObjectSupport::InUse } else { ObjectSupport::Empty };
        if records.shares_secrets() && self.advertised_support.replace(support) != Some(support) {
            self.actions.push_back(Action::Advertise(support));
        }
    }

    /// Returns whether another node advertises that it has managed objects.
    fn is_used_by_peers(&self) -> bool {
        self.peers.any_advertises(ObjectSupport::InUse)
    }

    pub(in crate::node) fn poll(&mut self) -> Option<Action> {
        self.actions.pop_front()
    }

    pub(in crate::node) fn deadline(&self) -> Option<Instant> {
        self.deferred_requests
            .front()
            .map(|(at, _)| *at)
            .into_iter()
            .chain(self.domain_checker.deadline())
            .min()
    }

    pub(in crate::node) const fn peers(&self) -> &Peers {
        &self.peers
    }

    pub(in crate::node) const fn index(&self) -> &Index {
        &self.index
    }

    pub(in crate::node) const fn registry(&self) -> &Registry {
        self.index.registry()
    }
}

/// Fails unless the node has the objects that a request needs, and can store its changes.
fn require_usable_state(tx: &Transaction<'_>) -> Result<(), Error> {
    let node = tx.node;
    let can_run_while_pending = match tx.command.purpose {
        Purpose::Objects | Purpose::Backup => false,
        Purpose::Restore => node.has_lost_state && node.missing_rules_warning.is_some(),
        Purpose::StopWaiting => true,
    };
    if node.is_joining || tx.registry().is_pending && !can_run_while_pending {
        let why = node.missing_rules_warning.as_deref().unwrap_or(NOT_READY_MESSAGE);
        return Err(Error::new(503, "not_ready", why).transient());
    }
    let changes_objects =
        matches!(tx.command.purpose, Purpose::Objects | Purpose::Restore) && !tx.command.is_read();
    let stores_objects = tx.records.has_storage() && !node.config.stores_only_revocations;
    if changes_objects && !stores_objects && !node.config.is_disposable {
        return Err(Error::no_storage());
    }
    Ok(())
}

/// How often a request that waits for gossip is tried again.
const RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// The part of a request's time that is reserved for confirming its change.
const RESPONSE_MARGIN: Duration = Duration::from_secs(4);

const NOT_READY_MESSAGE: &str =
    "this node has not received the cluster's objects yet; retry the request";
const STALE_MESSAGE: &str =
    "some nodes were unreachable, and may have a later version of this object";
