//! The event loop of the ACME client. Keys are generated and requests are signed on this thread.
//! Each request and each DNS command runs on a short-lived thread, so that neither delays the
//! answers to challenges.

use super::dns::DnsServer;
use super::names::Names;
use crate::acme::{AwsLc, Requests, run_command};
use crate::config::{Acme, Server};
use crate::driver::mail::Post;
use crate::log;
use crate::run::watch::Watcher;
use crate::sys::clock::Clock;
use crate::sys::platform::Platform;
use crate::transport::tls::ManagedCertificate;
use bytes::Bytes;
use pico_core::internal::acme::{
    Action, Challenge, ExternalAccount, Input, Manager, Method, Options, Status, Wanted,
};
use pico_core::internal::certificates::{AcmeReport, CertificateUpdate, Row, ToAcme};
use pico_core::internal::challenges::{HttpChallenges, Zones};
use pico_core::internal::records::{self, Kind};
use pico_core::internal::server::{Message, ToNode, ToWorker};
use pico_core::{Machine as _, Seed, Wall};
use std::collections::BTreeMap;
use std::mem;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender};
use std::thread::Builder;
use std::time::Duration;

/// An input to the event loop.
pub(super) enum Event {
    Node(ToAcme),
    /// The endpoint rules or the certificate files have changed.
    Reloaded,
    /// A request or a command has finished.
    Finished(Input),
    Stop,
}

/// The recipients of the client's results.
pub(super) struct Outputs {
    pub(super) post: Post<Message>,
    /// Reports the expiry of each port's certificates.
    pub(super) watcher: Option<Watcher>,
    pub(super) dns: Option<DnsServer>,
    pub(super) events: Sender<Event>,
}

/// The ACME state machine and everything that performs its actions.
pub(super) struct Client {
    manager: Manager,
    clock: Clock,
    settings: Acme,
    names: Names,
    wanted: Vec<Wanted>,
    challenges: Vec<Challenge>,
    requests: Arc<Requests>,
    /// The certificates in use with their chains in PEM, so that only new ones are parsed.
    installed: BTreeMap<String, (String, ManagedCertificate)>,
    /// The names of the ports that serve the certificates.
    ports: Vec<String>,
    reported: Arc<AcmeReport>,
    has_joined: bool,
    outputs: Outputs,
}

impl Client {
    pub(super) fn new<P: Platform>(
        server: &Server,
        clock: Clock,
        seed: &Seed,
        outputs: Outputs,
    ) -> Self {
        let settings = server.acme.clone().expect("only a node with ACME settings has a plan");
        let mut options = Options::new(settings.directory.clone(), server.node.node_id.clone());
        (options.email, options.profile) = (settings.email.clone(), settings.profile.clone());
        let external = settings.external_account.clone();
        options.external_account =
            external.map(|(key_id, key)| ExternalAccount { key_id, hmac_key: key.0 });
        let ports = server.tls_ports.iter().filter(|port| settings.ports.contains(&port.port()));
        Self {
            manager: Manager::new(options, Box::new(AwsLc), &seed.fork("acme")),
            clock,
            names: Names::new(server, &settings),
            wanted: Vec::new(),
            challenges: Vec::new(),
            requests: Arc::new(Requests::new::<P>(settings.root_cas.clone())),
            installed: BTreeMap::new(),
            ports: ports.map(|port| port.name().into()).collect(),
            reported: Arc::default(),
            has_joined: false,
            settings,
            outputs,
        }
    }

    /// Loads the records of the previous run, and installs their certificates.
    pub(super) fn restore(&mut self, records: &records::Machine) {
        self.handle(Input::Wall(Clock::wall()));
        for record in records.iter(Kind::ACME) {
            let value = records.get(Kind::ACME, &record.key).map(Bytes::copy_from_slice);
            self.handle(Input::Record { key: Bytes::copy_from_slice(&record.key), value });
        }
        self.update_names();
        self.settle();
    }

    /// Runs until [`Event::Stop`].
    pub(super) fn run(mut self, events: &Receiver<Event>) {
        loop {
            let wait = self.manager.deadline().map(|due| due.since(self.clock.now()));
            let first = events.recv_timeout(wait.unwrap_or(WAKE_INTERVAL).min(WAKE_INTERVAL));
            self.handle(Input::Wall(Clock::wall()));
            let had_joined = self.has_joined;
            for event in first.into_iter().chain(events.try_iter()) {
                match event {
                    Event::Node(message) => self.on_message(message),
                    Event::Reloaded => self.update_names(),
                    Event::Finished(input) => self.handle(input),
                    Event::Stop => return,
                }
            }
            self.manager.tick(self.clock.now());
            self.settle();
            if self.has_joined && !had_joined {
                self.send_to_node(CertificateUpdate::Installed);
            }
        }
    }

    fn handle(&mut self, input: Input) {
        self.manager.handle(self.clock.now(), input);
    }

    fn on_message(&mut self, message: ToAcme) {
        match message {
            ToAcme::Record(key, value) => self.handle(Input::Record { key, value }),
            ToAcme::Members(members) => {
                self.has_joined = true;
                self.handle(Input::Members(members));
            }
            ToAcme::JoinFailed => self.handle(Input::JoinFailed),
            ToAcme::WriteFailed(why) => log::acme::write_failed(&why),
        }
    }

    fn update_names(&mut self) {
        self.wanted = self.names.wanted();
        self.serve_challenges();
        self.handle(Input::Wanted(self.wanted.clone()));
    }

    /// Performs the pending actions, and reports the resulting state.
    fn settle(&mut self) {
        while let Some(action) = self.manager.poll() {
            match action {
                Action::Request { id, request } => {
                    let requests = Arc::clone(&self.requests);
                    let finish = move |result| Input::Response { id, result };
                    self.spawn(move || requests.send(request), finish);
                }
                Action::Command { id, present, name, value } => {
                    let command = self.settings.dns_command.clone();
                    let finish = move |result| Input::CommandDone { id, result };
                    self.spawn(move || run_command(&command, present, &name, &value), finish);
                }
                Action::Write { key, value, expires } => {
                    self.send_to_node(CertificateUpdate::Write(key, value, expires));
                }
                Action::Challenges(challenges) => {
                    self.challenges = challenges;
                    self.serve_challenges();
                }
                Action::CertificatesChanged => self.install(),
                Action::Event(event) => log::acme::event(&event),
            }
        }
        self.report();
        log::flush();
    }

    /// Runs `work` on a new thread, and passes its result to the state machine.
    fn spawn<T>(
        &mut self,
        work: impl FnOnce() -> Result<T, String> + Send + 'static,
        finish: impl Fn(Result<T, String>) -> Input + Copy + Send + 'static,
    ) {
        let events = self.outputs.events.clone();
        let run = move || _ = events.send(Event::Finished(finish(work())));
        if let Err(error) = Builder::new().name("pico-acme-io".into()).spawn(run) {
            self.handle(finish(Err(format!("cannot start a thread: {error}"))));
        }
    }

    fn serve_challenges(&self) {
        let mut http = HttpChallenges::new(self.wanted.iter().map(|wanted| &*wanted.name));
        let by_dns = self.wanted.iter().filter(|wanted| wanted.method == Method::Dns01);
        let names = by_dns.map(|wanted| &wanted.name).chain(&self.settings.domains);
        let mut zones = Zones::new(names.map(String::as_str), self.settings.name_server.as_deref());
        for challenge in &self.challenges {
            match challenge {
                Challenge::Http { host, token, response } => http.add(host, token, response),
                Challenge::Dns { name, value } => zones.add(name, value),
            }
        }
        self.outputs.post.send_to_workers(Message::Worker(ToWorker::Challenges(Arc::new(http))));
        if let Some(dns) = &self.outputs.dns {
            dns.serve(zones);
        }
    }

    fn install(&mut self) {
        let mut before = mem::take(&mut self.installed);
        for certificate in self.manager.certificates() {
            let (name, chain) = (&certificate.name, &certificate.chain);
            let mut current = before.remove(name);
            if current.as_ref().is_none_or(|(known, _)| known != chain) {
                match ManagedCertificate::new(chain, &certificate.key) {
                    Ok(new) => {
                        log::acme::installed(name, certificate.not_after);
                        current = Some((chain.clone(), new));
                    }
                    Err(why) => log::acme::unusable(name, &why),
                }
            }
            self.installed.extend(current.map(|current| (name.clone(), current)));
        }
        let all = self.installed.iter().map(|(name, (_, loaded))| (name.clone(), loaded.clone()));
        self.settings.certificates.replace(all.collect());
        self.outputs.watcher.iter().for_each(Watcher::wake);
    }

    fn report(&mut self) {
        let now = Clock::wall().as_unix();
        let rows = self.manager.status().into_iter().map(|one| self.row(one).with_state_at(now));
        let counters = self.manager.counters();
        let report =
            AcmeReport { rows: rows.collect(), issued: counters.issued, failed: counters.failed };
        if report != *self.reported {
            self.reported = Arc::new(report);
            self.send_to_node(CertificateUpdate::Acme(Arc::clone(&self.reported)));
        }
    }

    fn row(&self, status: Status) -> Row {
        let (not_before, not_after) = status.validity.unzip();
        let challenge = if status.method == Method::Http01 { "http-01" } else { "dns-01" };
        Row {
            names: vec![status.name.clone()],
            name: status.name,
            source: "acme".into(),
            ports: self.ports.clone(),
            challenge: Some(challenge.into()),
            not_before: not_before.map(Wall::as_unix),
            not_after: not_after.map(Wall::as_unix),
            next_attempt: status.next_attempt.map(Wall::as_unix),
            ordering_node: status.ordering_node,
            failures: status.failures,
            last_error: status.last_error,
            ..Row::default()
        }
    }

    fn send_to_node(&self, update: CertificateUpdate) {
        self.outputs.post.to_node(ToNode::Certificates(update));
    }
}

/// The longest time between two readings of the wall clock, which can jump.
const WAKE_INTERVAL: Duration = Duration::from_secs(10);
