//! Runs an agent's workers.

use super::agent_reload::{self, ReloadOptions};
use super::exposed_ports::ExposedPorts;
use super::folders::Folders;
use super::merged_sinks::merged_sinks;
use super::watch::Watcher;
use super::{Failure, agent_admin, dispatch, memory_limit, token_file, users_file};
use crate::config::{Agent, Refusal};
use crate::driver::mail::Mailboxes;
use crate::driver::process::{self, Threads};
use crate::driver::{Driver, DriverConfig, LogSink, udp};
use crate::sys::clock::Clock;
use crate::sys::platform::Platform;
use crate::transport::stream::TransportFactory;
use pico_core::Seed;
use pico_core::agent::{AgentMachine as Machine, Message};
use pico_core::host::Address;
use pico_core::id::WorkerId;
use std::cell::Cell;
use std::io;
use std::sync::Arc;

/// A configured agent that is ready to run.
pub struct Plan {
    agent: Agent,
    clock: Clock,
    mailboxes: Mailboxes<Message>,
    log_sink: LogSink,
    seed: Seed,
    admin: Option<agent_admin::BoundPort>,
    /// The transport factory, of which each worker gets a clone.
    transports: TransportFactory,
    reload: Option<ReloadOptions>,
    folders: Folders,
}

/// The reason why an agent stopped.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ExitReason {
    /// The agent shut down gracefully on request.
    Drained,
    /// The server permanently refused every endpoint.
    Refused,
}

impl Plan {
    /// Prepares an agent that reports its events to `log_sink`, and binds its admin port if it has
    /// one.
    pub fn new(mut agent: Agent, log_sink: LogSink) -> Result<Self, Failure> {
        let folders = Folders::start(&mut agent)?;
        let clock = Clock::start();
        let seed = process::random_seed()?;
        let mailboxes = Mailboxes::new(agent.workers);
        let admin = agent.admin.as_ref().map(agent_admin::BoundPort::new).transpose()?;
        let transports = TransportFactory::plain().with_dial_profiles(agent.profiles.clone());
        Ok(Self {
            agent,
            clock,
            mailboxes,
            log_sink,
            seed,
            admin,
            transports,
            reload: None,
            folders,
        })
    }

    /// Makes the agent apply the changes of its configuration file.
    #[must_use]
    pub fn with_reload(self, reload: ReloadOptions) -> Self {
        Self { reload: Some(reload), ..self }
    }

    /// Returns a function that starts a graceful shutdown of the running agent.
    pub fn drain(&self) -> impl Fn() + Send + 'static {
        let mailboxes = self.mailboxes.clone();
        move || mailboxes.send_to_workers(Message::Drain)
    }

    /// Returns the workers' clock.
    pub const fn clock(&self) -> Clock {
        self.clock
    }

    /// Returns the workers' mailboxes.
    pub fn mailboxes(&self) -> Mailboxes<Message> {
        self.mailboxes.clone()
    }

    /// Runs the agent until it stops. The first worker runs on this thread, and the others on their
    /// own threads.
    ///
    /// If `signals` is set, the first shutdown signal drains the agent and the second exits the
    /// process.
    pub fn run<P: Platform>(self, signals: bool) -> Result<ExitReason, Failure> {
        self.run_with_hook::<P>(signals, || ())
    }

    /// Like [`Self::run`], but also invokes a callback once the signal handlers are installed.
    pub fn run_with_hook<P: Platform>(
        mut self,
        signals: bool,
        on_signals_installed: impl FnOnce(),
    ) -> Result<ExitReason, Failure> {
        self.require_udp_support::<P>()?;
        let drain = signals.then(|| self.drain());
        let mailboxes = self.mailboxes.clone().with_services(&self.agent.services);
        let mut workers = self.build_workers(mailboxes.clone())?.into_iter();
        let count = u16::try_from(workers.len()).unwrap_or(u16::MAX);
        let exposed = Arc::new(ExposedPorts::new(&self.agent, self.clock));
        let _watchers = self.watch_files(mailboxes, count, signals, &exposed)?;
        let _memory_watcher = memory_limit::watch()?;
        let serve =
            |admin: agent_admin::BoundPort| admin.run::<P>(self.clock, &self.mailboxes, count);
        let _admin = self.admin.take().map(serve).transpose()?;
        // The workers have their own copies of the settings. Free the original, which is large if
        // there are many endpoints.
        drop(self);
        let Some((machine, driver_config)) = workers.next() else { return Ok(ExitReason::Drained) };
        let mut threads = Threads::default();
        for (number, (machine, driver_config)) in (1..).zip(workers) {
            let name = format!("pico-worker-{number}");
            threads.spawn::<P, _>(&name, driver_config, move || machine, Machine::failed)?;
        }
        let refused = Cell::new(false);
        P::block_on(async {
            let signals = drain.is_some().then(P::signals).transpose()?;
            on_signals_installed();
            let mut driver = Driver::<P, _>::new(machine, driver_config)?;
            let refused = &refused;
            let first = async move {
                (&mut driver).await;
                refused.set(driver.host().failed());
            };
            process::run_until_shutdown::<P>(
                vec![Box::pin(first), threads.all_exited()],
                signals.zip(drain),
            )
            .await
        })
        .flatten()?;
        let all = threads.join()?.into_iter().all(|refused| refused) && refused.get();
        Ok(if all { ExitReason::Refused } else { ExitReason::Drained })
    }

    /// Starts an agent with one worker, and returns the future that runs it. Call this inside
    /// [`Platform::block_on`]. The caller is responsible for new tokens.
    pub(crate) fn start<P: Platform>(self) -> Result<impl Future<Output = ()>, Failure> {
        let users = users_file::watch(&self.agent, self.mailboxes.clone())?;
        let mailboxes = self.mailboxes.clone().with_services(&self.agent.services);
        let (machine, driver_config) = self.build_workers(mailboxes)?.swap_remove(0);
        let driver = Driver::<P, _>::new(machine, driver_config)?;
        let exposed = ExposedPorts::new(&self.agent, self.clock);
        let memory_watcher = memory_limit::watch()?;
        Ok(async move {
            driver.await;
            drop((users, exposed, memory_watcher));
        })
    }

    /// Refuses UDP listeners that the runtime cannot serve, both now and at each reload.
    fn require_udp_support<P: Platform>(&mut self) -> io::Result<()> {
        if self.agent.has_udp_listeners() {
            udp::check_support::<P>()?;
        }
        if let Some(mut reload) = self.reload.take() {
            let load = reload.load;
            reload.load = Box::new(move || {
                let (agent, settings) = load()?;
                if agent.has_udp_listeners() {
                    udp::check_support::<P>().map_err(|error| Refusal(error.to_string()))?;
                }
                Ok((agent, settings))
            });
            self.reload = Some(reload);
        }
        Ok(())
    }

    /// Starts the threads that reload the agent's files. If `signals` is set, SIGHUP reloads a
    /// watched configuration file immediately.
    #[cfg_attr(not(unix), expect(unused_variables, reason = "only Unix has SIGHUP"))]
    fn watch_files(
        &mut self,
        mailboxes: Mailboxes<Message>,
        workers: u16,
        signals: bool,
        exposed: &Arc<ExposedPorts>,
    ) -> io::Result<Vec<Watcher>> {
        let agent = &self.agent;
        let Some(reload) = self.reload.take() else {
            let token = token_file::watch(agent, mailboxes.clone())?;
            return Ok(token.into_iter().chain(users_file::watch(agent, mailboxes)?).collect());
        };
        let workers = (mailboxes, self.transports.clone(), workers);
        let folders = std::mem::take(&mut self.folders);
        let watcher = agent_reload::watch(reload, agent, Arc::clone(exposed), folders, workers)?;
        #[cfg(unix)]
        if signals {
            let watcher = watcher.clone();
            crate::sys::hangup::install_handler(move || watcher.force_reload())?;
        }
        Ok(vec![watcher])
    }

    /// Creates the workers and assigns listeners round-robin. Each listener belongs to one worker.
    /// Unless listeners can be added later, each worker has at least one listener.
    fn build_workers(
        &self,
        mailboxes: Mailboxes<Message>,
    ) -> Result<Vec<(Machine, DriverConfig<Message>)>, Refusal> {
        let mut shared = self.agent.options.clone();
        shared.instance.get_or_insert_with(|| self.seed.fork("instance").into_rng().next_u64());
        let listeners = std::mem::take(&mut shared.listeners);
        let mut workers = self.agent.workers.max(1);
        if self.reload.is_some() {
            // An edit of the file can correct a rejected endpoint or token.
            shared.keep_running = true;
            shared.can_refresh_token = true;
        } else {
            workers = workers.min(listeners.len().try_into().unwrap_or(u16::MAX)).max(1);
        }
        // A quarter of the descriptors stays free for tunnels that reconnect, lookups and files.
        if let Some(most) =
            process::descriptor_limit().and_then(|limit| usize::try_from(limit).ok())
        {
            shared.socket_limit = most / 4 * 3 / usize::from(workers);
        }
        let mailboxes = dispatch::for_agent(mailboxes, self.clock, workers);
        let worker = |(me, log_sink): (u16, _)| {
            let mut options = shared.clone();
            options.worker = self.admin.is_some().then_some(WorkerId(me));
            options.capture = self.agent.inspector.capture_options(WorkerId(me), workers);
            options
                .listeners
                .extend(listeners.iter().skip(me.into()).step_by(workers.into()).cloned());
            let limits = Arc::new(self.agent.limits.clone());
            let seed = self.seed.fork_at("agent", u64::from(me));
            let machine = Machine::new(self.clock.now(), options, seed, limits)
                .map_err(|why| Refusal(why.to_string()))?;
            let me = Address::Worker(WorkerId(me));
            let transports = self.transports.clone();
            Ok((
                machine,
                DriverConfig {
                    transports,
                    log_sink,
                    ..DriverConfig::plain(self.clock, &mailboxes, me)
                },
            ))
        };
        (0..).zip(merged_sinks(workers, &self.log_sink)).map(worker).collect()
    }
}
