//! `pico agent`: runs an agent that opens tunnels to a server.

use super::merged_notes::merged_notes;
use super::pause::Pause;
use super::{Failure, token_file, users_file};
use crate::clock::Clock;
use crate::config::{Agent, Level, Part, ProxyChoice, Refusal, Server};
use crate::driver::{Driver, Notes, Wiring};
use crate::log::{self, AccessFile};
use crate::mail::Post;
use crate::names::format_host_port;
use crate::platform::Platform;
use crate::process::{self, Threads};
use crate::screen::{PresentedToken, Screen, Show, access_line};
use crate::wire::{DialProfile, Wires};
use pico_core::Seed;
use pico_core::agent::{Agent as Machine, Letter, Settings};
use pico_core::host::{Address, Wire};
use pico_core::id::WorkerId;
use pico_core::note::Note;
use std::cell::Cell;
use std::io;
use std::sync::Arc;

pub(super) fn run<P: Platform>(mut agent: Agent, show: Show) -> Result<(), Failure> {
    log::start(agent.logs);
    fit_connections(&mut agent.settings)?;
    agent.warn();
    let access_log = agent.access_log.clone();
    if let Some(file) = access_log.file.clone() {
        let wrong = |why| format!("access-log.file: {}: {why}", file.display());
        AccessFile::start(file.clone()).map_err(|why| Refusal(wrong(why)))?;
    }
    let logged = access_log.file.is_some() || agent.logs.levels.of(Part::Request) >= Level::Info;
    agent.settings.log_requests &= logged || show != Show::Nothing;
    let (first, file) = (agent.settings.token.clone(), agent.token_file.clone());
    PresentedToken { first, file }.explain();
    let screen = Arc::new(Screen::open(show, &agent.settings, curl_target(&agent)));
    if let ProxyChoice::By(proxy, from) = &agent.proxy {
        screen.using_proxy(&proxy.to_string(), from);
        log::using_proxy(&proxy.to_string(), from);
    }
    let shown = Arc::clone(&screen);
    let notes: Notes = Arc::new(move |note| {
        if let (Note::Request(request), Some(_)) = (&note, &access_log.file) {
            AccessFile::add(&access_line(request, access_log.json));
        }
        shown.show(&note);
        log::event(&note);
    });
    let plan = Plan::new(agent, notes)?;
    log::on_stdout_closed(plan.drain());
    let pause = Pause::listen_for_signals(plan.post.clone(), screen)?;
    // Read the keyboard only after the signal handlers are installed. An earlier signal would exit
    // without restoring the terminal.
    match plan.run_with_hook::<P>(true, || pause.listen_for_keys())? {
        Ended::Drained => Ok(()),
        Ended::Refused => {
            let why =
                "the server permanently refused every endpoint; see the reason reported above";
            Err(Failure::Runtime(io::Error::other(why)))
        }
    }
}

/// Lowers the number of tunnels per endpoint to fit the file descriptor limit.
///
/// Each tunnel needs one descriptor, so this fails if the limit does not allow one tunnel per
/// endpoint. Beyond that minimum, tunnels may use only half of the descriptors, which leaves the
/// rest for connections to services.
fn fit_connections(settings: &mut Settings) -> Result<(), Refusal> {
    let endpoints = settings.listeners.len();
    let most = process::raise_descriptors().and_then(|most| usize::try_from(most).ok());
    let most = most.unwrap_or(usize::MAX);
    if endpoints >= most {
        return Err(Refusal(format!(
            "{endpoints} endpoints need one connection each, but the file descriptor limit is \
             {most}; raise ulimit -n, or split the endpoints across several agents"
        )));
    }
    let tunnels = (most / 2 / endpoints.max(1)).max(1);
    if tunnels < settings.tunnels {
        settings.tunnels = tunnels;
        log::descriptor_limit_low(most, settings.tunnels);
    }
    // Linux becomes slow at finding a free ephemeral port once half of them are in use.
    let wanted = u64::try_from(endpoints.saturating_mul(settings.tunnels)).unwrap_or(u64::MAX);
    if let Some(ports) = process::ephemeral_port_count().filter(|ports| wanted > ports / 2) {
        log::ephemeral_ports_low(endpoints, ports);
    }
    Ok(())
}

/// Returns the curl arguments that reach the endpoints, if the server appears to use the default
/// ports. Assumes that the proxy port uses TLS if the upstream port does.
fn curl_target(agent: &Agent) -> Option<String> {
    let (defaults, server) = (Server::default(), &agent.settings.server);
    if server.port != defaults.upstream.port() || !server.prefix.is_empty() {
        return None;
    }
    let place = format_host_port(&server.host, defaults.proxy.port());
    Some(match (agent.settings.wire, agent.root_cas()) {
        (Wire::Plain | Wire::Cluster, _) => format!("http://{place}/"),
        (Wire::Profile(_), None) => format!("https://{place}/"),
        (Wire::Profile(_), Some(file)) => format!("--cacert '{}' https://{place}/", file.display()),
    })
}

/// A configured agent that is ready to run.
pub struct Plan {
    agent: Agent,
    clock: Clock,
    post: Post<Letter>,
    notes: Notes,
    seed: Seed,
}

/// The reason why an agent stopped.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[doc(alias = "ExitReason")]
pub enum Ended {
    /// The agent shut down gracefully on request.
    Drained,
    /// The server permanently refused every endpoint.
    Refused,
}

impl Plan {
    /// Prepares an agent that reports its events to `notes`.
    pub fn new(agent: Agent, notes: Notes) -> Result<Self, Failure> {
        let (clock, seed) = (Clock::start(), process::seed()?);
        let post = Post::new(agent.workers);
        Ok(Self { agent, clock, post, notes, seed })
    }

    /// Returns a function that starts a graceful shutdown of the running agent.
    pub fn drain(&self) -> impl Fn() + Send + 'static {
        let post = self.post.clone();
        move || post.send_to_workers(Letter::Drain)
    }

    /// Runs the agent until it stops. The first worker runs on this thread, and the others on their
    /// own threads.
    ///
    /// If `signals` is set, the first shutdown signal drains the agent and the second exits the
    /// process.
    pub fn run<P: Platform>(self, signals: bool) -> Result<Ended, Failure> {
        self.run_with_hook::<P>(signals, || ())
    }

    /// Like [`Self::run`], but also invokes a callback once the signal handlers are installed.
    fn run_with_hook<P: Platform>(
        self,
        signals: bool,
        on_signals_installed: impl FnOnce(),
    ) -> Result<Ended, Failure> {
        let drain = signals.then(|| self.drain());
        let file = self.agent.token_file.clone();
        let token = self.agent.settings.token.clone();
        let watch = |token| token_file::watch(file, token, self.post.clone());
        let _watch = token.map(watch).transpose()?;
        let _users = users_file::watch(&self.agent.users, self.post.clone())?;
        let mut workers = self.workers()?.into_iter();
        // The workers have their own copies of the settings. Free the original, which is large if
        // there are many endpoints.
        drop(self);
        let Some((machine, wiring)) = workers.next() else { return Ok(Ended::Drained) };
        let mut threads = Threads::default();
        for (number, (machine, wiring)) in (1..).zip(workers) {
            let name = format!("pico-worker-{number}");
            threads.spawn::<P, _>(name, wiring, move || machine, Machine::failed)?;
        }
        let refused = Cell::new(false);
        P::block_on(async {
            let signals = drain.is_some().then(P::signals).transpose()?;
            on_signals_installed();
            let (mut driver, refused) = (Driver::<P, _>::new(machine, wiring)?, &refused);
            let first = async move {
                (&mut driver).await;
                refused.set(driver.host().failed());
            };
            process::run_until_shutdown::<P>(
                vec![Box::pin(first), threads.ended()],
                signals.zip(drain),
            )
            .await
        })
        .flatten()?;
        let all = threads.join()?.into_iter().all(|refused| refused) && refused.get();
        Ok(if all { Ended::Refused } else { Ended::Drained })
    }

    /// Creates the workers and assigns listeners round-robin. Each listener belongs to one worker,
    /// and each worker has at least one listener.
    fn workers(&self) -> Result<Vec<(Machine, Wiring<Letter>)>, Refusal> {
        let listeners = u16::try_from(self.agent.settings.listeners.len()).unwrap_or(u16::MAX);
        let workers = self.agent.workers.min(listeners).max(1);
        let profiles: Arc<[DialProfile]> = self.agent.profiles.clone().into();
        let worker = |(me, notes)| {
            let mut settings = self.agent.settings.clone();
            settings.listeners = round_robin_share(settings.listeners, me, workers);
            settings.service_wires = round_robin_share(settings.service_wires, me, workers);
            settings.service_protocols = round_robin_share(settings.service_protocols, me, workers);
            settings.service_rules = round_robin_share(settings.service_rules, me, workers);
            let limits = Arc::new(self.agent.limits.clone());
            let seed = self.seed.fork_at("agent", u64::from(me));
            let machine = Machine::new(self.clock.now(), settings, seed, limits)
                .map_err(|why| Refusal(why.to_string()))?;
            let me = Address::Worker(WorkerId(me));
            let wires = Wires::plain().dialling(Arc::clone(&profiles));
            Ok((machine, Wiring { wires, notes, ..Wiring::plain(self.clock, &self.post, me) }))
        };
        (0..).zip(merged_notes(workers, &self.notes)).map(worker).collect()
    }
}

/// Returns one worker's round-robin share of a list.
fn round_robin_share<T>(all: Vec<T>, worker: u16, workers: u16) -> Vec<T> {
    all.into_iter().skip(worker.into()).step_by(workers.into()).collect()
}
