//! A node's ACME client: connects a [`Manager`] to the control plane, and decides which names need
//! certificates. The driver runs it on a thread of its own.

mod names;

pub use names::NamePolicy;

use crate::basics::machine::Machine as _;
use crate::basics::prelude::*;
use crate::basics::time::Instant;
use crate::basics::unix_time::UnixTime;
use crate::cluster::acme::{
    self, CertificateSpec, Challenge, ChallengeType, Input, Manager, Status,
};
use crate::cluster::challenges::{HttpChallenges, Zones};
use crate::cluster::records::{self, Kind, WriteError};
use crate::node::message::{CertificateUpdate, ToAcme};
use crate::node::model::certificates::{AcmeReport, Row};
use crate::node::model::snapshot::Snapshot;

/// Obtains the certificates that a node's configuration requires.
#[derive(Debug)]
pub struct AcmeClient {
    manager: Manager,
    names: NamePolicy,
    /// The names of the ports that serve the certificates.
    port_names: Vec<String>,
    snapshot: Arc<Snapshot>,
    certificate_specs: Vec<CertificateSpec>,
    /// The hosts that were already reported as unfit for a certificate.
    skipped_hosts: BTreeSet<String>,
    challenges: Vec<Challenge>,
    /// The challenges that the workers may not have received yet. The manager's later actions wait
    /// for them, because those actions make the CA validate.
    unconfirmed_challenges: Option<Arc<HttpChallenges>>,
    startup: StartupState,
    last_report: Arc<AcmeReport>,
    /// Whether an input may have changed the state since the last report.
    is_report_due: bool,
    /// The confirmations of requested renewals, which follow the next report.
    renewal_receipts: Vec<CertificateUpdate>,
    unix_time: UnixTime,
    actions: VecDeque<Action>,
}

/// The client's part in making the node ready.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum StartupState {
    Syncing,
    Installing,
    Done,
}

/// An operation that an [`AcmeClient`] requests.
#[derive(Debug)]
pub enum Action {
    /// Send a message to the control plane.
    ToControlPlane(CertificateUpdate),
    /// Send an HTTPS request to the CA, and report [`Input::Response`] with this ID.
    Request(u64, acme::Request),
    /// Run the command that creates or removes a TXT record.
    Command {
        /// The ID for [`Input::CommandDone`].
        id: u64,
        /// Whether to create the record.
        present: bool,
        /// The record's name.
        name: String,
        /// The record's text.
        value: String,
    },
    /// Make the DNS responder serve these zones.
    Zones(Zones),
    /// Serve the current [`Manager::certificates`].
    Install,
    /// Log an event of the manager.
    Event(acme::Event),
    /// Log that this host of an endpoint rule cannot get a certificate.
    HostSkipped(String),
    /// Log that a record could not be written.
    WriteFailed(WriteError),
}

impl AcmeClient {
    /// Creates the client from the snapshot and the records of a control plane that has not been
    /// polled yet. The first actions install the stored certificates, so a driver that performs them
    /// before it accepts connections fails no handshake after a restart.
    pub fn new(
        (now, unix_time): (Instant, UnixTime),
        manager: Manager,
        names: NamePolicy,
        ports: Vec<String>,
        snapshot: &Arc<Snapshot>,
        records: &records::Machine,
    ) -> Self {
        let mut client = Self {
            manager,
            names,
            port_names: ports,
            snapshot: Arc::clone(snapshot),
            certificate_specs: Vec::new(),
            skipped_hosts: BTreeSet::new(),
            challenges: Vec::new(),
            unconfirmed_challenges: None,
            startup: StartupState::Syncing,
            last_report: Arc::default(),
            is_report_due: true,
            renewal_receipts: Vec::new(),
            unix_time,
            actions: VecDeque::new(),
        };
        client.handle(now, Input::UnixTime(unix_time));
        for record in records.iter(Kind::ACME) {
            let value = records.get(Kind::ACME, &record.key).map(Bytes::copy_from_slice);
            client.handle(now, Input::Record { key: Bytes::copy_from_slice(&record.key), value });
        }
        client.update_names(now);
        // The manager orders nothing before the initial sync, so these actions need not wait.
        while let Some(action) = client.manager.poll() {
            client.handle_manager_action(action);
        }
        client
    }

    /// Handles the wall-clock time, or the result of a request or a command.
    pub fn handle(&mut self, now: Instant, input: Input) {
        if let Input::UnixTime(unix_time) = input {
            self.unix_time = unix_time;
        }
        self.is_report_due = true;
        self.manager.handle(now, input);
    }

    /// Handles a message from the control plane.
    pub fn receive(&mut self, now: Instant, message: ToAcme) {
        match message {
            ToAcme::Record(key, value) => self.handle(now, Input::Record { key, value }),
            ToAcme::Members(members) => {
                if self.startup == StartupState::Syncing {
                    self.startup = StartupState::Installing;
                }
                self.handle(now, Input::Members(members));
            }
            ToAcme::JoinFailed => self.handle(now, Input::JoinFailed),
            ToAcme::Snapshot(new) => {
                let served = new.challenges.as_ref();
                self.unconfirmed_challenges
                    .take_if(|sent| served.is_some_and(|challenges| Arc::ptr_eq(challenges, sent)));
                let old = core::mem::replace(&mut self.snapshot, Arc::clone(&new));
                if new.changes_certificate_names(&old) {
                    self.update_names(now);
                }
            }
            ToAcme::Flushed(id, success) => self.handle(now, Input::Flushed { id, success }),
            ToAcme::Renew(id, name) => {
                self.handle(now, Input::Renew(name.clone()));
                self.renewal_receipts.push(CertificateUpdate::RenewalRequested(id, name));
            }
            ToAcme::WriteFailed(why) => self.actions.push_back(Action::WriteFailed(why)),
        }
    }

    /// Fires the timers that have expired.
    pub fn tick(&mut self, now: Instant) {
        self.is_report_due = true;
        self.manager.tick(now);
    }

    /// Returns the next action.
    pub fn poll(&mut self) -> Option<Action> {
        while self.actions.is_empty() && self.unconfirmed_challenges.is_none() {
            let Some(action) = self.manager.poll() else {
                self.report_state();
                break;
            };
            self.handle_manager_action(action);
        }
        self.actions.pop_front()
    }

    /// Returns the manager, which has the certificates and the deadline for [`tick`](Self::tick).
    pub const fn manager(&self) -> &Manager {
        &self.manager
    }

    fn update_names(&mut self, now: Instant) {
        let (wanted, unfit) = self.names.certificate_specs(&self.snapshot);
        self.actions
            .extend(unfit.difference(&self.skipped_hosts).cloned().map(Action::HostSkipped));
        self.certificate_specs = wanted;
        self.skipped_hosts = unfit;
        self.serve_challenges();
        self.handle(now, Input::WantedCertificates(self.certificate_specs.clone()));
    }

    fn handle_manager_action(&mut self, action: acme::Action) {
        self.actions.push_back(match action {
            acme::Action::Request { id, request } => Action::Request(id, request),
            acme::Action::RunDnsCommand { id, present, name, value } => {
                Action::Command { id, present, name, value }
            }
            acme::Action::Write { key, value, expires } => {
                Action::ToControlPlane(CertificateUpdate::Write(key, value, expires))
            }
            acme::Action::Flush(id) => Action::ToControlPlane(CertificateUpdate::Flush(id)),
            acme::Action::CertificatesChanged => Action::Install,
            acme::Action::Event(event) => Action::Event(event),
            acme::Action::SetChallenges(challenges) => {
                self.challenges = challenges;
                return self.serve_challenges();
            }
        });
    }

    fn serve_challenges(&mut self) {
        let mut http =
            HttpChallenges::new(self.certificate_specs.iter().map(|wanted| &*wanted.name));
        let by_dns = self
            .certificate_specs
            .iter()
            .filter(|wanted| wanted.challenge_type == ChallengeType::Dns01);
        let names = by_dns.map(|wanted| &wanted.name).chain(&self.names.domains);
        let mut zones = Zones::new(names.map(String::as_str), self.names.name_server.as_deref());
        for challenge in &self.challenges {
            match challenge {
                Challenge::Http { host, token, response } => http.add(host, token, response),
                Challenge::Dns { name, value } => zones.add(name, value),
            }
        }
        let http = Arc::clone(self.unconfirmed_challenges.insert(Arc::new(http)));
        self.actions.push_back(Action::ToControlPlane(CertificateUpdate::Challenges(http)));
        self.actions.push_back(Action::Zones(zones));
    }

    /// Reports the client's state, after all actions of the manager have been performed.
    fn report_state(&mut self) {
        if core::mem::take(&mut self.is_report_due) {
            let rows = self
                .manager
                .status()
                .into_iter()
                .map(|status| self.certificate_row(status))
                .collect();
            let counters = self.manager.counters();
            let report = AcmeReport {
                rows,
                issued_count: counters.issued,
                failed_attempts: counters.failed,
                skipped_domains: self.skipped_hosts.clone(),
            };
            if report != *self.last_report {
                self.last_report = Arc::new(report);
                let update = CertificateUpdate::Acme(Arc::clone(&self.last_report));
                self.actions.push_back(Action::ToControlPlane(update));
            }
        }
        self.actions.extend(self.renewal_receipts.drain(..).map(Action::ToControlPlane));
        if self.startup == StartupState::Installing {
            self.startup = StartupState::Done;
            self.actions.push_back(Action::ToControlPlane(CertificateUpdate::Installed));
        }
    }

    fn certificate_row(&self, status: Status) -> Row {
        let (not_before, not_after) = status.validity.unzip();
        let row = Row {
            names: Vec::from([status.name.clone()]),
            name: status.name,
            source: "acme".into(),
            ports: self.port_names.clone(),
            challenge: Some(status.method.as_str().into()),
            not_before: not_before.map(UnixTime::as_unix),
            not_after: not_after.map(UnixTime::as_unix),
            next_attempt: status.next_attempt.map(UnixTime::as_unix),
            ordering_node: status.ordering_node,
            failures: status.failures,
            last_error: status.last_error,
            renewal: status.renewal,
            ..Row::default()
        };
        row.with_state_at(self.unix_time.as_unix())
    }
}
