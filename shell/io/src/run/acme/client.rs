//! The event loop of the ACME client. Keys are generated and requests are signed on this thread.
//! Each request and each DNS command runs on a short-lived thread, so that neither delays the
//! answers to challenges.

use super::dns::DnsServer;
use super::export::Export;
use crate::acme::{AwsLc, Requests, run_command};
use crate::config::{Acme, Server};
use crate::driver::mail::Mailboxes;
use crate::log;
use crate::run::watch::Watcher;
use crate::sys::clock::Clock;
use crate::sys::platform::Platform;
use crate::sys::thread::spawn;
use crate::transport::tls::ManagedCertificate;
use pico_core::internal::acme::{ChallengeType, ExternalAccount, Input, Manager, Options};
use pico_core::internal::certificates::{AcmeClient, Action, NamePolicy, ToAcme};
use pico_core::internal::records;
use pico_core::internal::server::{Snapshot, ToControlPlane};
use pico_core::node::Message;
use pico_core::{Machine as _, Seed};
use std::collections::BTreeMap;
use std::mem;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender};
use std::time::Duration;

/// An input to the event loop.
pub(crate) enum Event {
    Node(ToAcme),
    /// A request or a command has finished.
    Finished(Input),
    Stop,
}

/// The recipients of the client's results.
pub(super) struct Outputs {
    pub(super) mailboxes: Mailboxes<Message>,
    /// Reports the expiry of each port's certificates.
    pub(super) expiry_watcher: Option<Watcher>,
    pub(super) dns: Option<DnsServer>,
    pub(super) events: Sender<Event>,
}

/// The ACME state machine and everything that performs its actions.
pub(super) struct Client {
    machine: AcmeClient,
    clock: Clock,
    settings: Acme,
    requests: Arc<Requests>,
    /// The certificates in use with their chains in PEM, so that only new ones are parsed.
    installed: BTreeMap<String, (String, ManagedCertificate)>,
    export: Option<Export>,
    outputs: Outputs,
}

impl Client {
    /// Creates the client, and installs the certificates among the node's `records`.
    pub(super) fn new<P: Platform>(
        server: &Server,
        (clock, seed): (Clock, &Seed),
        outputs: Outputs,
        snapshot: &Arc<Snapshot>,
        records: &records::Machine,
    ) -> Self {
        let settings = server.acme.clone().expect("only a node with ACME settings has a plan");
        let mut options = Options::new(settings.directory.clone(), server.node.node_id.clone());
        options.email.clone_from(&settings.email);
        options.profile.clone_from(&settings.profile);
        let external = settings.external_account.clone();
        options.external_account =
            external.map(|(key_id, key)| ExternalAccount { key_id, hmac_key: key.0 });
        let manager = Manager::new(options, Box::new(AwsLc), &seed.fork("acme"));
        let command = (!settings.dns_command.is_empty()).then_some(ChallengeType::Dns01Command);
        let names = NamePolicy {
            domains: settings.domains.clone(),
            has_public_ca: settings.has_public_ca(),
            has_http_port: server.redirect.is_some(),
            dns_challenge_type: command.or(outputs.dns.is_some().then_some(ChallengeType::Dns01)),
            name_server: settings.name_server.clone(),
        };
        let ports = server.tls_ports.iter().filter(|port| settings.ports.contains(&port.port()));
        let ports = ports.map(|port| port.name().into()).collect();
        let mut client = Self {
            machine: AcmeClient::new(
                (clock.now(), Clock::unix_time()),
                manager,
                names,
                ports,
                snapshot,
                records,
            ),
            clock,
            requests: Arc::new(Requests::new::<P>(settings.root_cas.clone())),
            installed: BTreeMap::new(),
            export: settings.export_dir.clone().map(Export::new),
            settings,
            outputs,
        };
        client.perform_actions();
        client
    }

    /// Runs until [`Event::Stop`].
    pub(super) fn run(mut self, events: &Receiver<Event>) {
        loop {
            let wait = self.machine.manager().deadline().map(|due| due.since(self.clock.now()));
            let first = events.recv_timeout(wait.unwrap_or(WAKE_INTERVAL).min(WAKE_INTERVAL));
            self.handle(Input::UnixTime(Clock::unix_time()));
            for event in first.into_iter().chain(events.try_iter()) {
                match event {
                    Event::Node(message) => self.machine.receive(self.clock.now(), message),
                    Event::Finished(input) => self.handle(input),
                    Event::Stop => return,
                }
            }
            self.machine.tick(self.clock.now());
            self.perform_actions();
        }
    }

    fn handle(&mut self, input: Input) {
        self.machine.handle(self.clock.now(), input);
    }

    /// Performs the pending actions.
    fn perform_actions(&mut self) {
        while let Some(action) = self.machine.poll() {
            match action {
                Action::ToControlPlane(update) => {
                    self.outputs
                        .mailboxes
                        .send_to_control_plane(ToControlPlane::Certificates(update));
                }
                Action::Request(id, request) => {
                    let requests = Arc::clone(&self.requests);
                    let finish = move |result| Input::Response { id, result };
                    self.spawn(move || requests.send(request), finish);
                }
                Action::Command { id, present, name, value } => {
                    let command = self.settings.dns_command.clone();
                    let finish = move |result| Input::CommandDone { id, result };
                    self.spawn(move || run_command(&command, present, &name, &value), finish);
                }
                Action::Zones(zones) => {
                    if let Some(dns) = &self.outputs.dns {
                        dns.set_zones(zones);
                    }
                }
                Action::Install => self.install_certificates(),
                Action::Event(event) => log::acme::event(&event),
                Action::HostSkipped(host) => log::acme::host_skipped(&host),
                Action::WriteFailed(why) => log::acme::write_failed(&why),
            }
        }
        self.export.iter_mut().for_each(Export::flush);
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
        if let Err(error) = spawn("pico-acme-io", run) {
            self.handle(finish(Err(format!("cannot start a thread: {error}"))));
        }
    }

    fn install_certificates(&mut self) {
        let mut before = mem::take(&mut self.installed);
        for certificate in self.machine.manager().certificates() {
            let name = &certificate.name;
            let chain = &certificate.chain;
            let mut current = before.remove(name);
            if current.as_ref().is_none_or(|(known, _)| known != chain) {
                match ManagedCertificate::new(chain, &certificate.key) {
                    Ok(new) => {
                        log::acme::certificate_installed(name, certificate.not_after);
                        if let Some(export) = &mut self.export {
                            export.add(name, chain, &certificate.key);
                        }
                        current = Some((chain.clone(), new));
                    }
                    Err(why) => log::acme::certificate_unusable(name, &why),
                }
            }
            self.installed.extend(current.map(|current| (name.clone(), current)));
        }
        let all = self.installed.iter().map(|(name, (_, loaded))| (name.clone(), loaded.clone()));
        self.settings.certificates.replace(all.collect());
        self.outputs.expiry_watcher.iter().for_each(Watcher::wake);
    }
}

/// The longest time between two readings of the wall clock, which can jump.
const WAKE_INTERVAL: Duration = Duration::from_secs(10);
