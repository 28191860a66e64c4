//! Keeps the enforced revocations in step with the replicated records. Each revocation is a record
//! whose key is the revocation's [key](Revocation::key) and whose value is empty.

mod legacy;
pub(crate) mod list;
mod requests;

pub(super) use requests::refusal;

use crate::access::auth::index::{Change, Update};
use crate::access::auth::{CREDENTIAL_ISSUER, Revocation, Revoked, RevokedName};
use crate::basics::id::WorkerId;
use crate::basics::reason::Reason;
use crate::basics::wall::Wall;
use crate::cluster::gossip;
use crate::cluster::records::{self, Kind, Record};
use crate::interface::event::Event;
use crate::interface::host::Port;
use crate::interface::note::Note;
use crate::routing::EndpointId;
use crate::server::admin::{Request, RequestId, Response};
use crate::server::directory_entry::DirectoryEntry;
use crate::server::status::details::{Details, Receipt};
use crate::server::status::{Listing, Paging, Report, listing};
use alloc::boxed::Box;
use alloc::collections::{BTreeSet, VecDeque};
use alloc::sync::Arc;
use alloc::vec::Vec;
use legacy::{LegacyEntries, older_nodes};
use list::{List, REVOCATIONS_MAX, REVOCATIONS_WARNING};
use requests::{Requested, Unconfirmed, ambiguous};

/// The revocations that the node enforces, decoded from its records.
///
/// After each input, the parent passes back the records that have changed, and then calls
/// [`confirm`](Self::confirm).
#[derive(Default, Debug)]
pub(super) struct Revocations {
    list: List,
    legacy: LegacyEntries,
    unconfirmed: Unconfirmed,
    /// The changes that have not been sent to the verifier yet.
    changes: Vec<Change>,
    /// The serial number of the last update that was sent.
    sent: u64,
    /// Whether the node has warned that the list is filling up.
    warned: bool,
    /// The issuers that this node's token rules name.
    trusted_issuers: BTreeSet<RevokedName>,
    /// The ports that require tokens.
    token_ports: Vec<Port>,
    /// The issuer of the login provider, if the node has one.
    login_issuer: Option<RevokedName>,
    actions: VecDeque<Action>,
}

/// An operator's change to the revocations.
#[derive(Clone, Debug)]
pub enum Edit {
    /// Add a revocation.
    Add {
        /// The revocation.
        revocation: Revocation,
        /// The number of this node's tunnels that the revocation closes.
        tunnels: usize,
        /// The issuers of those tunnels, if the operator has named none. Several are an error.
        issuers: BTreeSet<RevokedName>,
    },
    /// Remove all revocations of exactly this kind and name.
    Remove(Revoked, RevokedName),
}

/// An input to [`Revocations`].
#[derive(Debug)]
pub(super) enum Input {
    /// The wall-clock time, by which revocations expire.
    Wall(Wall),
    /// A record has changed, possibly during the node's initial sync.
    Record { record: Record, is_joining: bool },
    /// An operator's request.
    Edit(Arc<Request>, Edit),
    /// A revocation from an older node. A removal takes precedence.
    Import(Revocation),
    /// A revocation from the revocations file, or from a worker that has extended one to a later
    /// time. A removal takes precedence.
    Extend(Revocation),
    /// This worker enforces all updates up to this serial number.
    Enforced(WorkerId, u64),
    /// The issuers that the token rules name.
    Issuers(BTreeSet<RevokedName>),
}

/// An action of [`Revocations`].
#[derive(Debug)]
pub(super) enum Action {
    /// Publish or withdraw an entry for older nodes.
    Advertise(DirectoryEntry),
    /// Close all tunnels of this endpoint.
    Disconnect(EndpointId),
    Respond(RequestId, Response),
    Note(Note),
    Event(Event),
}

impl Revocations {
    pub(super) fn new(
        workers: u16,
        token_ports: Vec<Port>,
        login: Option<&crate::server::login::Settings>,
    ) -> Self {
        let login_issuer = login.map(|login| RevokedName::new(&login.issuer));
        Self {
            unconfirmed: Unconfirmed::new(workers),
            token_ports,
            login_issuer,
            ..Self::default()
        }
    }

    /// Handles an input. It writes to `records` directly, because a response depends on the result.
    pub(super) fn handle(&mut self, input: Input, records: &mut records::Machine) {
        match input {
            Input::Wall(wall) => {
                for revocation in self.list.set_time(wall.as_unix()) {
                    self.sync_legacy_entry(&revocation);
                }
            }
            Input::Record { record, is_joining } => match Revocation::from_key(&record.key) {
                Some(revocation) if record.value.is_some() => self.enforce(&revocation, is_joining),
                Some(revocation) => self.lift(&revocation),
                None => {}
            },
            Input::Edit(request, edit) => match self.edit(edit, records) {
                Ok(change) => {
                    self.unconfirmed.push(request.id, change);
                    records.retry_storage();
                }
                Err(response) => self.actions.push_back(Action::Respond(request.id, response)),
            },
            Input::Import(revocation) => self.import(&revocation, records),
            Input::Extend(revocation) => {
                self.import(&revocation, records);
                self.unconfirmed.extend(&revocation);
            }
            Input::Enforced(worker, serial) => self.unconfirmed.acknowledge(worker, serial),
            Input::Issuers(issuers) => self.trusted_issuers = issuers,
        }
    }

    /// Responds to the requests whose changes are enforced, and are stored or have failed to be.
    pub(super) fn confirm(&mut self, records: &records::Machine, gossip: Option<&gossip::Machine>) {
        let serial = self.sent + u64::from(!self.changes.is_empty());
        while let Some((id, change, is_stored)) = self.unconfirmed.pop(serial, records) {
            let response = if is_stored {
                self.confirmation(change, records.has_storage(), gossip)
            } else {
                refusal(Reason::Internal, NOT_STORED)
            };
            self.actions.push_back(Action::Respond(id, response));
        }
    }

    pub(super) fn poll(&mut self) -> Option<Action> {
        self.actions.pop_front()
    }

    /// Returns the changes that the verifier lacks, if there are any.
    pub(super) fn take_update(&mut self) -> Option<Update> {
        self.changes.first()?;
        self.sent += 1;
        Some(Update { serial: self.sent, changes: core::mem::take(&mut self.changes) })
    }

    /// Returns the number of unexpired revocations.
    pub(super) fn len(&self) -> usize {
        self.list.len()
    }

    /// Returns the requested page of unexpired revocations.
    pub(super) fn page(&self, paging: &Paging) -> Listing<Revocation> {
        self.list.page(paging)
    }

    /// Writes an operator's change. Returns the response instead if there is nothing to confirm.
    fn edit(&mut self, edit: Edit, records: &mut records::Machine) -> Result<Requested, Response> {
        match edit {
            Edit::Add { issuers, .. } if issuers.len() > 1 => Err(ambiguous(&issuers)),
            Edit::Add { revocation, tunnels, .. } => {
                let (key, expires) = (revocation.key(), Wall::from_unix(revocation.until.into()));
                let is_new = !self.list.is_expired(&revocation) && !self.list.contains(&revocation);
                let disconnects = revocation.of == Revoked::Tunnels;
                if is_new
                    && (self.list.len() >= REVOCATIONS_MAX && !disconnects
                        || records.put(Kind::REVOCATION, key.as_bytes(), &[], expires).is_err())
                {
                    return Err(refusal(Reason::Overloaded, FULL));
                } else if disconnects {
                    // Closing tunnels has no lasting effect.
                    let report = Report::Revoked(revocation, tunnels);
                    return Err(Response::Report(Box::new((report, Details::default()))));
                }
                Ok(Requested::Add(revocation, tunnels))
            }
            Edit::Remove(of, name) => {
                let found = self.list.named(of, &name);
                found.first().ok_or_else(|| refusal(Reason::NotFound, NOT_REVOKED))?;
                // An expired tombstone stays in force until its space is needed. Letting it expire
                // early thus changes nothing, except that removals make room in a full list.
                let expires = Wall::from_unix(self.list.now() + TOMBSTONE_SECONDS);
                for revocation in &found {
                    records
                        .delete_until(Kind::REVOCATION, revocation.key().as_bytes(), expires)
                        .map_err(|_| Response::Error(Reason::Internal))?;
                    // The record of an expired revocation may have been evicted already.
                    self.lift(revocation);
                }
                Ok(Requested::Remove(found))
            }
        }
    }

    fn import(&self, revocation: &Revocation, records: &mut records::Machine) {
        if !self.list.is_expired(revocation) {
            let (key, expires) = (revocation.key(), Wall::from_unix(revocation.until.into()));
            // Ignore a full list here: the node that received the operator's request reports it.
            _ = records.import(Kind::REVOCATION, key.as_bytes(), &[], expires);
        }
    }

    fn enforce(&mut self, revocation: &Revocation, is_joining: bool) {
        if !self.list.insert(revocation) {
            return;
        }
        self.publish(revocation, Change::Add);
        if let Some(expired) = self.list.surplus() {
            self.list.remove(&expired);
            self.publish(&expired, Change::Remove);
        }
        self.warn_if_nearly_full();
        // A node that is still joining the cluster has nothing to close: all its connections were
        // opened after the revocation was issued.
        if is_joining {
            return;
        }
        let (what, name) = (revocation.of.word(), revocation.name.text());
        if revocation.of == Revoked::Tunnels {
            self.actions.extend(name.parse().map(Action::Disconnect));
        }
        self.actions.push_back(Action::Note(Note::Revoked { what, name }));
    }

    fn lift(&mut self, revocation: &Revocation) {
        if self.list.remove(revocation) {
            self.publish(revocation, Change::Remove);
            let (what, name) = (revocation.of.word(), revocation.name.text());
            self.actions.push_back(Action::Event(Event::RevocationRemoved { what, name }));
        }
    }

    /// Passes a change of the list to older nodes and to the verifier. There is no verifier if no
    /// port requires tokens and the node has no login.
    fn publish(&mut self, revocation: &Revocation, change: fn(Revocation) -> Change) {
        self.sync_legacy_entry(revocation);
        let has_verifier = !self.token_ports.is_empty() || self.login_issuer.is_some();
        if revocation.of != Revoked::Tunnels && has_verifier {
            self.changes.push(change(revocation.clone()));
        }
    }

    /// Publishes a revocation for older nodes if it is active, and withdraws it otherwise.
    fn sync_legacy_entry(&mut self, revocation: &Revocation) {
        let entries = self.legacy.set(revocation, self.list.contains(revocation));
        self.actions.extend(entries.into_iter().map(Action::Advertise));
    }

    fn warn_if_nearly_full(&mut self) {
        let (count, limit) = (self.list.len(), REVOCATIONS_MAX);
        // Warn again only after the list has become clearly shorter.
        self.warned &= count > REVOCATIONS_WARNING / 10 * 9;
        if count >= REVOCATIONS_WARNING && !core::mem::replace(&mut self.warned, true) {
            self.actions.push_back(Action::Event(Event::RevocationsNearlyFull { count, limit }));
        }
    }

    /// Returns the response to a change that this node enforces and has stored.
    fn confirmation(
        &self,
        change: Requested,
        stored: bool,
        gossip: Option<&gossip::Machine>,
    ) -> Response {
        let older =
            || gossip.into_iter().flat_map(|it| older_nodes(it).map(move |boot| (it, boot)));
        let mut open_ports = Vec::from([Port::Upstream, Port::Proxy]);
        open_ports.retain(|port| !self.token_ports.contains(port));
        let older_nodes = older().count();
        let mut receipt = Receipt {
            added: None,
            stored,
            open_ports,
            older_nodes,
            unknown_issuer: false,
            warnings: Vec::new(),
        };
        let report = match change {
            Requested::Add(revocation, tunnels) => {
                if !older().all(|node| self.legacy.reaches(&revocation, node, self.list.now())) {
                    return refusal(Reason::Overloaded, OLDER_NODES_FULL);
                }
                receipt.unknown_issuer = revocation.name.issuer().is_some_and(|issuer| {
                    let own = [RevokedName::no_issuer(), RevokedName::new(CREDENTIAL_ISSUER)];
                    !own.contains(&issuer)
                        && !self.trusted_issuers.contains(&issuer)
                        && self.login_issuer != Some(issuer)
                });
                if self.login_issuer.is_some() && revocation.of != Revoked::Token {
                    // The revocation ends sessions, even if the proxy port requires no tokens.
                    receipt.open_ports.retain(|port| *port != Port::Proxy);
                }
                receipt.added = Some(revocation.clone());
                Report::Revoked(revocation, tunnels)
            }
            Requested::Remove(all) => Report::Revocations(listing(
                all.len(),
                all.into_iter(),
                Paging::MOST,
                Revocation::key,
            )),
        };
        let (revocations, receipt) = (self.list.len(), Some(receipt));
        Response::Report(Box::new((report, Details { revocations, receipt, ..Details::default() })))
    }
}

const FULL: &str = "nothing was revoked, because the revocation list is full: remove entries with \
    pico revoke remove, or rotate the signing key";
const NOT_REVOKED: &str =
    "no revocation has this type, name and issuer: see pico status revocations";
const NOT_STORED: &str = "the change is in effect but could not be stored, so a restart may undo \
    it: the node keeps retrying, and its log has the cause";
const OLDER_NODES_FULL: &str = "the revocation is not in effect on nodes older than 0.1.2, which \
    hold at most 4096 revocations: upgrade or stop them. The other nodes enforce it";
/// The minimum time for which a removed revocation is remembered, so that all nodes learn of the
/// removal.
const TOMBSTONE_SECONDS: u64 = 60 * 60;
