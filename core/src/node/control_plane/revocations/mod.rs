//! Keeps the enforced revocations in step with the replicated records. Each revocation is a record
//! whose key is the revocation's [key](Revocation::key) and whose value is empty.

pub(crate) mod list;
mod names;
mod requests;

pub(super) use requests::{AppliedEdit, audit_text, prepare_edit};

use crate::access::auth::index::{Change, Index, Update};
use crate::access::auth::{Revocation, Revoked, TokenName};
use crate::basics::prelude::*;
use crate::basics::unix_time::UnixTime;
use crate::cluster::records::{self, Kind, Record};
use crate::interface::host::Port;
use crate::interface::log_event::LogEvent;
use crate::routing::EndpointId;
use list::{CAPACITY_WARNING_THRESHOLD, List, REVOCATIONS_MAX};

/// The revocations that the node enforces, decoded from its records.
#[derive(Default, Debug)]
pub(super) struct Revocations {
    list: List,
    /// The changes that have not been sent to the verifier yet.
    unsent_changes: Vec<Change>,
    /// The serial number of the last update that was sent.
    last_sent_serial: u64,
    /// Whether the node has warned that the list is filling up.
    capacity_warning_logged: bool,
    /// The issuers that this node's token rules name.
    trusted_issuers: BTreeSet<TokenName>,
    /// The ports that require tokens.
    token_ports: Vec<Port>,
    /// The issuer of the login provider, if the node has one.
    login_issuer: Option<TokenName>,
    actions: VecDeque<Action>,
}

/// An input to [`Revocations`].
#[derive(Debug)]
pub(super) enum Input {
    /// The time of most nodes, in Unix seconds, by which revocations expire.
    Time(u64),
    /// A record has changed, possibly during the node's initial sync.
    Record { record: Record, is_joining: bool },
    /// A revocation from the revocations file, or from a worker that has extended one to a later
    /// time. A removal takes precedence.
    Import(Revocation),
    /// The issuers that the token rules name.
    Issuers(BTreeSet<TokenName>),
}

/// An action of [`Revocations`].
#[derive(Debug)]
#[expect(clippy::large_enum_variant, reason = "revocations are rare")]
pub(super) enum Action {
    /// Close all tunnels of this endpoint.
    Disconnect(EndpointId),
    Log(LogEvent),
}

impl Revocations {
    pub(super) fn new(
        token_ports: Vec<Port>,
        login: Option<&crate::node::model::login::Settings>,
    ) -> Self {
        let login_issuer = login.map(|login| TokenName::new(&login.issuer));
        Self { token_ports, login_issuer, ..Self::default() }
    }

    /// Handles an input. The parent must then pass back the records that have changed.
    pub(super) fn handle(&mut self, input: Input, records: &mut records::Machine) {
        match input {
            Input::Time(unix) => {
                for revocation in self.list.set_time(unix) {
                    self.publish(&revocation);
                }
            }
            Input::Record { record, is_joining } => match Revocation::from_key(&record.key) {
                Some(revocation) if record.value.is_some() => self.enforce(&revocation, is_joining),
                Some(revocation) => self.stop_enforcing(&revocation),
                None => {}
            },
            Input::Import(revocation) => {
                let key = revocation.key();
                let expires = UnixTime::from_unix(revocation.until.into());
                // Ignore a full list here: the node that received the request reports it.
                _ = records.import_unversioned(Kind::REVOCATION, key.as_bytes(), &[], expires);
            }
            Input::Issuers(issuers) => self.trusted_issuers = issuers,
        }
    }

    /// Returns the serial number of the update that covers all changes so far.
    pub(super) fn serial(&self) -> u64 {
        self.last_sent_serial + u64::from(!self.unsent_changes.is_empty())
    }

    pub(super) fn poll(&mut self) -> Option<Action> {
        self.actions.pop_front()
    }

    /// Returns the changes that the verifier lacks, if there are any.
    pub(super) fn take_update(&mut self) -> Option<Update> {
        self.unsent_changes.first()?;
        self.last_sent_serial += 1;
        Some(Update {
            serial: self.last_sent_serial,
            changes: core::mem::take(&mut self.unsent_changes),
        })
    }

    /// Returns the unexpired revocations.
    pub(super) const fn active(&self) -> &Index {
        self.list.active()
    }

    /// Returns the revocations of tokens, in the form that the verifier enforces.
    pub(super) fn of_tokens(&self) -> Index {
        let active = self.active().all().iter();
        let of_tokens = active.filter(|revocation| revocation.of != Revoked::Tunnels);
        of_tokens.map(Revocation::normalized).collect::<BTreeSet<_>>().into()
    }

    pub(super) fn is_near_limit(&self) -> bool {
        self.list.len() >= CAPACITY_WARNING_THRESHOLD
    }

    fn enforce(&mut self, revocation: &Revocation, is_joining: bool) {
        if !self.list.insert(revocation) {
            return;
        }
        self.publish(revocation);
        if let Some(expired) = self.list.eviction_candidate() {
            self.list.remove(&expired);
        }
        self.warn_if_nearly_full();
        // A node that is still joining the cluster has nothing to close: all its connections were
        // opened after the revocation was issued.
        if is_joining || !self.list.contains(revocation) {
            return;
        }
        let what = revocation.of.name();
        let name = revocation.name.text();
        if revocation.of == Revoked::Tunnels {
            self.actions.extend(name.parse().map(Action::Disconnect));
        }
        self.actions.push_back(Action::Log(LogEvent::Revoked { what, name }));
    }

    fn stop_enforcing(&mut self, revocation: &Revocation) {
        if self.list.remove(revocation) {
            self.publish(revocation);
            let what = revocation.of.name();
            let name = revocation.name.text();
            self.actions.push_back(Action::Log(LogEvent::RevocationRemoved { what, name }));
        }
    }

    /// Queues the state of a revocation for the verifier. There is no verifier if no port requires
    /// tokens and the node has no login.
    fn publish(&mut self, revocation: &Revocation) {
        let is_active = self.list.contains(revocation);
        let has_verifier = !self.token_ports.is_empty() || self.login_issuer.is_some();
        if revocation.of != Revoked::Tunnels && has_verifier {
            let change = if is_active { Change::Add } else { Change::Remove };
            self.unsent_changes.push(change(revocation.normalized()));
        }
    }

    fn warn_if_nearly_full(&mut self) {
        let count = self.list.len();
        let limit = REVOCATIONS_MAX;
        // Warn again only after the list has become clearly shorter.
        self.capacity_warning_logged &= count > CAPACITY_WARNING_THRESHOLD / 10 * 9;
        if count >= CAPACITY_WARNING_THRESHOLD
            && !core::mem::replace(&mut self.capacity_warning_logged, true)
        {
            self.actions.push_back(Action::Log(LogEvent::RevocationsNearlyFull { count, limit }));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::basics::machine::Machine as _;
    use crate::node::api::admin::Edit;
    use crate::node::control_plane::test_kit::empty_records;

    /// Returns revocations in which the subject `ann` is revoked for 100 seconds.
    fn with_revoked_subject(records: &mut records::Machine) -> Revocations {
        let mut revocations = Revocations::new(vec![Port::Upstream], None);
        let revocation = Revocation::with_duration(Revoked::Subject, TokenName::new("ann"), 1, 100);
        let edit =
            Edit::Add { revocation, tunnels: 0, issuers: BTreeSet::new(), checks_name: false };
        revocations.edit(edit, records).unwrap();
        while let Some(action) = records.poll() {
            if let records::Action::Changed(record) = action {
                revocations.handle(Input::Record { record, is_joining: false }, records);
            }
        }
        assert!(matches!(revocations.take_update().unwrap().changes[..], [Change::Add(_)]));
        revocations
    }

    #[test]
    fn expired_revocation_applies_again_if_the_clock_goes_back() {
        let mut records = empty_records();
        let mut revocations = with_revoked_subject(&mut records);
        revocations.handle(Input::Time(1_000_000), &mut records);
        assert!(revocations.active().all().is_empty());
        revocations.handle(Input::Time(50), &mut records);
        assert_eq!(revocations.active().all().len(), 1);
    }

    #[test]
    fn removal_reaches_the_verifier_and_cannot_be_repeated() {
        let mut records = empty_records();
        let mut revocations = with_revoked_subject(&mut records);
        let removal = Edit::Remove(Revoked::Subject, TokenName::new("ann"));
        assert!(revocations.edit(removal.clone(), &mut records).is_ok());
        assert!(matches!(revocations.take_update().unwrap().changes[..], [Change::Remove(_)]));
        assert!(revocations.edit(removal, &mut records).is_err());
    }
}
