//! Binds a node's ports and runs its state machines.

use super::invites::Invites;
use super::node_config::ConfigMonitor;
use super::{Failure, acme, dispatch, memory_limit, node_files, prefaces};
use crate::auth::fetcher;
use crate::auth::verifier::Verifier;
use crate::config::{Acme, FixedPort, Refusal, Server, Warning};
use crate::driver::mail::{Mailboxes, mailbox_index};
use crate::driver::process::{self, Threads};
use crate::driver::udp::{self, UdpPort};
use crate::driver::{Driver, DriverConfig, LogSink};
use crate::state::{RevocationsFile, StateDir, Writer, default_dir};
use crate::sys::clock::Clock;
#[cfg(unix)]
use crate::sys::hangup;
use crate::sys::listen;
use crate::sys::platform::Platform;
use crate::sys::udp::PublicSocket;
use crate::transport::stream::TransportFactory;
use crate::transport::stream::preface::Passthrough;
use crate::{admin, log, login};
use pico_core::Seed;
use pico_core::gossip::{self, NodeId};
use pico_core::host::{Address, Port};
use pico_core::id::{InstanceId, WorkerId};
use pico_core::internal::history::{self, Delivery};
use pico_core::internal::records::Record;
use pico_core::internal::server::{ToControlPlane, ToVerifier};
use pico_core::log_event::LogEvent;
use pico_core::node::{ControlPlane, Message, NodeConfig, StoredState, Worker};
use std::future::poll_fn;
use std::io;
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::sync::mpsc::Sender;
use std::sync::{Arc, OnceLock};
use std::task::Poll;
use std::time::Duration;

/// A node whose ports are bound and that is ready to run.
pub struct Plan {
    server: Server,
    clock: Clock,
    mailboxes: Mailboxes<Message>,
    log_sink: LogSink,
    seed: Seed,
    proxy: TcpListener,
    redirect: Option<TcpListener>,
    /// The listeners of `server.fixed_ports`, in the same order.
    fixed_listeners: Vec<TcpListener>,
    /// The further listeners that a socket unit has for a port, such as a separate one for IPv6.
    extra_listeners: Vec<(Port, TcpListener)>,
    udp: Vec<UdpPort>,
    passthrough: Arc<Passthrough>,
    upstream: TcpListener,
    admin: TcpListener,
    /// The sockets of the gossip port: a TCP listener for links and state synchronization with
    /// other nodes, and a UDP socket for gossip datagrams.
    gossip: (TcpListener, UdpSocket),
    gossip_settings: gossip::Settings,
    /// Holds the cluster keys. Each driver gets a fork.
    transports: TransportFactory,
    /// The state directory and the records that were found in it.
    state: Option<(StateDir, Vec<Record>)>,
    acme: Option<acme::BoundClient>,
    config_monitor: Option<ConfigMonitor>,
}

/// Binds a port. The error is a single line that starts with the configuration key of the address.
pub fn bind<T>(
    key: &str,
    address: SocketAddr,
    bind: fn(SocketAddr) -> io::Result<T>,
) -> Result<T, String> {
    bind(address).map_err(|error| {
        let hints = [
            (io::ErrorKind::AddrInUse, "; stop the process that uses it, or choose another port"),
            (io::ErrorKind::AddrNotAvailable, "; use an address of this machine"),
            (io::ErrorKind::PermissionDenied, "; ports below 1024 usually require privileges"),
        ];
        let hint =
            hints.iter().find(|(kind, _)| *kind == error.kind()).map_or("", |(_, hint)| hint);
        format!("{key}: cannot listen on {address}: {error}{hint}")
    })
}

impl Plan {
    /// Binds all ports and prepares the node to run. If several ports fail, the error lists them
    /// all.
    pub fn bind(mut server: Server, log_sink: LogSink) -> Result<Self, Failure> {
        let mut wrong = Vec::new();
        let mut report = |why| wrong.push(why);
        let proxy = bind("proxy.bind-addr", server.proxy, listen::bind).map_err(&mut report);
        let upstream =
            bind("upstream.bind-addr", server.upstream, listen::bind).map_err(&mut report);
        let admin = bind("admin.bind-addr", server.admin, listen::bind).map_err(&mut report);
        let gossip =
            bind("gossip.bind-addr", server.gossip, listen::bind_both).map_err(&mut report);
        // Bind the redirect port last, so that a conflict with another port is reported against
        // `proxy.redirect-addr`.
        let redirect = server.redirect.map(|at| bind("proxy.redirect-addr", at, listen::bind));
        let redirect = redirect.transpose().map_err(&mut report);
        let fixed =
            server.fixed_ports.iter().map(|port| bind("proxy.tcp", port.address, listen::bind));
        let fixed: Vec<_> = fixed.filter_map(|bound| bound.map_err(&mut report).ok()).collect();
        let udp = server.udp_ports.iter().filter_map(|FixedPort { address, endpoint, .. }| {
            let socket =
                bind("proxy.udp", *address, PublicSocket::bind).map_err(&mut report).ok()?;
            let limits = (server.node.limits.connections, server.node.udp_reply_rate);
            let tenant = endpoint.tenant_name().into();
            Some(UdpPort { socket, endpoint: endpoint.clone(), tenant, limits })
        });
        let udp = udp.collect();
        let acme = acme::BoundClient::bind(&server).map_err(&mut report).ok().flatten();
        let (Ok(proxy), Ok(upstream), Ok(admin), Ok(gossip), Ok(redirect), true) =
            (proxy, upstream, admin, gossip, redirect, wrong.is_empty())
        else {
            return Err(Refusal(wrong.join("\n")).into());
        };
        if redirect.is_some() && server.node.https_port.is_none() {
            server.node.https_port = Some(proxy.local_addr()?.port());
        }
        if let Some(acme) = server.acme.as_ref().filter(|_| server.node.public_url.is_none()) {
            let port = server.node.https_port.unwrap_or(proxy.local_addr()?.port());
            server.node.public_url = acme.public_url(port);
        }
        server.node.acme_domains =
            server.acme.iter().flat_map(|acme| acme.domains.clone()).collect();
        server.node.challenge_zone = server.acme.as_ref().and_then(Acme::challenge_zone);
        server.node.proxy_address = Some(proxy.local_addr()?);
        for (port, bound) in server.fixed_ports.iter().zip(&fixed) {
            server.node.fixed_ports.push((bound.local_addr()?, port.endpoint.clone()));
        }
        server.node.udp_endpoints =
            server.udp_ports.iter().map(|port| port.endpoint.clone()).collect();
        let mailboxes =
            Mailboxes::new(server.node.workers).with_balancer(server.node.limits.connections);
        let clock = Clock::start();
        let seed = process::random_seed()?;
        // Generate the instance ID of this process. The ID 0 is reserved to mean no instance.
        let instance = InstanceId(seed.fork("boot").into_rng().next_u64().max(1));
        server.node.instance_id = instance;
        server.restrict_hosts();
        server.node.build_info.started_ms = Clock::milliseconds_since_1970();
        if !server.has_node_id {
            server.node.node_id = format!("pico-{:08x}", instance.0 >> 32);
        }
        let gossip_settings = gossip_settings(&server, gossip.0.local_addr()?)?;
        let state = match (&server.state_dir, &server.default_state_dir) {
            (Some(path), _) => StateDir::open(path).map(Some),
            (None, Some(path)) => default_dir::open(path, !server.node.seeds.is_empty()),
            (None, None) => Ok(None),
        };
        let state = state.map_err(|why| Refusal(format!("state-dir: {why}")))?;
        let records = state.as_ref().map_or(&[][..], |(_, records)| records);
        // Write the revocations file now, so that an unwritable file fails at startup and not at
        // the first revocation.
        if let Some(file) = &mut server.revocations {
            let written = file.rewrite_at_startup(records, Clock::unix_now());
            written.map_err(|why| Refusal(format!("cluster.revocations-file: {why}")))?;
        }
        Ok(Self {
            extra_listeners: adopt_extra_listeners(&server)?,
            transports: TransportFactory::of(&server.keyring, &server.cluster_name, seed.clone()),
            passthrough: Arc::new(Passthrough::new(&server.node)),
            server,
            clock,
            mailboxes,
            log_sink,
            seed,
            proxy,
            redirect,
            fixed_listeners: fixed,
            udp,
            upstream,
            admin,
            gossip,
            gossip_settings,
            state,
            acme,
            config_monitor: None,
        })
    }

    /// Returns the name and listening socket of each port, except the redirect port and the fixed
    /// ports.
    pub fn ports(&self) -> [(&'static str, &TcpListener); 4] {
        [
            ("proxy", &self.proxy),
            ("upstream", &self.upstream),
            ("admin", &self.admin),
            ("gossip", &self.gossip.0),
        ]
    }

    /// Logs the address of each port, and the warnings about the configuration.
    pub fn log_ports(&self) -> io::Result<()> {
        for (port, bound) in self.ports() {
            let tls = self.server.tls_ports.iter().any(|secure| secure.name() == port);
            log::listening(port, bound.local_addr()?, tls);
        }
        if let Some(redirect) = &self.redirect {
            log::listening("redirect", redirect.local_addr()?, false);
        }
        for (address, endpoint) in &self.server.node.fixed_ports {
            log::listening_for_endpoint("tcp", *address, endpoint);
        }
        for port in &self.udp {
            log::listening_for_endpoint("udp", port.socket.address(), &port.endpoint);
        }
        self.acme.iter().try_for_each(acme::BoundClient::log_port)?;
        if let Some(url) = self.server.login_callback() {
            log::login::enabled(&url);
        }
        self.server.warnings().iter().for_each(Warning::log);
        log::flush();
        Ok(())
    }

    /// Makes the node report the changes of its configuration file.
    #[must_use]
    pub fn with_config_monitor(self, config_monitor: Option<ConfigMonitor>) -> Self {
        Self { config_monitor, ..self }
    }

    /// Makes a single server without a stored history hold requests briefly after its start,
    /// because it cannot know whether a previous process had agents.
    #[must_use]
    pub fn expecting_agents(mut self) -> Self {
        self.server.node.startup_hold = STARTUP_HOLD;
        self
    }

    /// Returns a function that starts a graceful shutdown of the running node.
    pub fn drain(&self) -> impl Fn() + Send + 'static {
        let mailboxes = self.mailboxes.clone();
        move || mailboxes.send(Address::Node, Message::drain())
    }

    /// Returns the node's mailboxes.
    pub(crate) fn mailboxes(&self) -> Mailboxes<Message> {
        self.mailboxes.clone()
    }

    /// Fails if the node has fixed UDP ports that the runtime cannot serve.
    fn check_udp_support<P: Platform>(&self) -> io::Result<()> {
        if self.udp.is_empty() {
            return Ok(());
        }
        udp::check_support::<P>()
            .map_err(|error| io::Error::new(error.kind(), format!("proxy.udp: {error}")))
    }

    /// Runs the node until it has drained. The control plane runs on this thread, and each worker
    /// on a thread of its own, so that changes and queries do not delay requests.
    ///
    /// If `signals` is set, the first shutdown signal drains the node and the second exits the
    /// process.
    pub fn run<P: Platform>(mut self, signals: bool) -> io::Result<()> {
        self.check_udp_support::<P>()?;
        let _memory_watcher = memory_limit::watch()?;
        self.server.node.build_info.runtime = P::NAME;
        let mut threads = Threads::default();
        let invites =
            Invites::new(&self.server, self.proxy.local_addr()?, self.upstream.local_addr()?);
        let invites = Arc::new(invites);
        self.server.node.invites = Some(Arc::<Invites>::clone(&invites));
        let (config, writer) = self.configure()?;
        let mut node = ControlPlane::new(self.clock.now(), &config, &self.seed.fork("node"))
            .map_err(io::Error::other)?;
        // The verifier must have the revocations before any worker can send it a token.
        if let Some(update) = node.take_revocation_update() {
            self.mailboxes.send_to_verifier(update);
        }
        // Sockets from the previous process already have clients.
        self.passthrough.set_rules(&node.snapshot().rules);
        let start = |provider| login::Service::start::<P>(provider, self.mailboxes.clone());
        let login = self.server.login.clone().map(start).transpose()?;
        let recipients = dispatch::Recipients {
            login: login.clone(),
            storage: writer.as_ref().map(Writer::storage),
            acme: self.acme.as_ref().map(acme::BoundClient::inbox),
            webhook: self.start_webhook::<P>()?,
            passthrough: Arc::clone(&self.passthrough),
        };
        let dispatcher = dispatch::for_node(self.mailboxes.clone(), self.clock, recipients);
        for (port, worker) in self.udp.drain(..).zip((0..config.workers).cycle()) {
            if let Some(mailbox) = dispatcher.mailbox(Address::Worker(WorkerId(worker))) {
                mailbox.add_udp_port(port);
            }
        }
        let workers = (0..config.workers).map(WorkerId).map(|id| {
            let worker = Worker::new(self.clock.now(), id, &config, &self.seed);
            Ok((worker, self.driver_config(&config, &dispatcher, Address::Worker(id))?))
        });
        let workers = workers.collect::<io::Result<Vec<_>>>()?;
        let datagrams = Some(self.gossip.1.try_clone()?);
        let node = (
            node,
            DriverConfig { datagrams, ..self.driver_config(&config, &dispatcher, Address::Node)? },
        );
        let verifier = self.start_verifier::<P>()?;
        let files = Arc::clone(&config.certificate_files);
        let is_detected = self.server.gossip_advertised.is_none() && !config.seeds.is_empty();
        if is_detected {
            super::seed_route::check(
                config.gossip.addr.ip(),
                config.seeds.clone(),
                self.mailboxes.clone(),
            )?;
        }
        drop(config);
        let transports = self.transports.clone();
        let mailboxes = self.mailboxes.clone();
        let monitor = self.config_monitor.take();
        let watcher =
            node_files::watch(&self.server, transports, mailboxes, files, invites, login, monitor)?;
        let acme = self.acme.take().map(|acme| {
            let outputs = (self.mailboxes.clone(), watcher.clone());
            let snapshot = node.0.snapshot();
            acme.start::<P>(
                &self.server,
                (self.clock, &self.seed),
                outputs,
                snapshot,
                node.0.records(),
            )
        });
        let acme = acme.transpose()?;
        #[cfg(unix)]
        if let Some(watcher) = watcher.clone().filter(|_| signals) {
            hangup::install_handler(move || watcher.force_reload())?;
        }
        let drain = signals.then(|| self.drain());
        // Drop these handles so that the ports close when the workers drop their copies during a
        // drain.
        let Self { gossip, proxy, redirect, fixed_listeners, upstream, admin, .. } = self;
        drop((proxy, redirect, fixed_listeners, self.extra_listeners, upstream, admin, gossip));
        P::block_on(async {
            // Install the signal handlers before any worker starts, so that even an early signal
            // drains gracefully.
            let signals = drain.is_some().then(P::signals).transpose()?;
            let mut node = Box::pin(Driver::<P, _>::new(node.0, node.1)?);
            // Inherited sockets already have probes of `/ready`, which must not overtake the control
            // plane's first messages to the workers.
            let first_turn = poll_fn(|cx| Poll::Ready(node.as_mut().poll(cx))).await;
            for (id, (worker, driver_config)) in workers.into_iter().enumerate() {
                let name = format!("pico-worker-{id}");
                threads.spawn::<P, _>(&name, driver_config, move || worker, |_| ())?;
            }
            let mut tasks = vec![threads.all_exited()];
            if first_turn.is_pending() {
                tasks.push(node);
            }
            process::run_until_shutdown::<P>(tasks, signals.zip(drain)).await
        })??;
        threads.join()?;
        drop((writer, acme, watcher));
        dispatcher.send_to_verifier(ToVerifier::Stop);
        verifier.join().map(|_| ())
    }

    /// Returns the configuration of the node's state machines, without its storage and invites.
    pub fn node_config(&self) -> NodeConfig {
        let mut config = self.server.node.clone();
        config.gossip = self.gossip_settings.clone();
        config.acme = self.acme.is_some();
        config.certificate_files =
            Arc::new(node_files::certificate_file_rows(&self.server.tls_ports));
        admin::enable_admin_pages(&mut config);
        config
    }

    /// Completes the node's configuration, and starts the thread that writes its state, if it
    /// keeps any.
    fn configure(&mut self) -> io::Result<(NodeConfig, Option<Writer>)> {
        let mut config = self.node_config();
        let (dir, records) = self.state.take().unzip();
        let file = self.server.revocations.take();
        if dir.is_none() && file.is_none() {
            return Ok((config, None));
        }
        config.stores_only_revocations = dir.is_none();
        let records = records.unwrap_or_default();
        let revocations = file.iter().flat_map(RevocationsFile::entries).cloned().collect();
        config.storage = Some(StoredState::new(Clock::unix_time(), records, revocations));
        let mailboxes = self.mailboxes.clone();
        let report = move |success| mailboxes.send(Address::Node, Message::stored(success));
        Ok((config, Some(Writer::start(dir, file, report)?)))
    }

    /// Starts the threads that send the webhook's requests, if there is a webhook.
    fn start_webhook<P: Platform>(&self) -> io::Result<Option<Sender<Delivery>>> {
        let mailboxes = self.mailboxes.clone();
        let report = move |endpoint, outcome| {
            mailboxes.send_to_control_plane(ToControlPlane::History(Box::new(
                history::Input::Delivered(endpoint, outcome),
            )));
        };
        self.server
            .history
            .receiver
            .as_ref()
            .map(|receiver| receiver.start::<P>(report))
            .transpose()
    }

    /// Starts the token verifier thread, if any port requires tokens. Browser login needs it too,
    /// because it passes revocations to the workers.
    fn start_verifier<P: Platform>(&self) -> io::Result<Threads<()>> {
        let mut threads = Threads::default();
        let ports = self.server.auth_ports.clone();
        if !ports.is_empty() || self.server.login.is_some() {
            let clock = self.clock;
            let workers = self.server.node.workers;
            let fetch = fetcher::<P>(self.mailboxes.clone());
            let driver_config = DriverConfig::plain(clock, &self.mailboxes, Address::Verifier);
            let make = move || Verifier::new(clock.now(), ports, workers, fetch);
            threads.spawn::<P, _>("pico-tokens", driver_config, make, |_| ())?;
        }
        Ok(threads)
    }

    /// Builds the sockets and transports for one state machine. Every worker listens on the proxy,
    /// upstream and gossip ports. Only the first worker listens on the admin port.
    fn driver_config(
        &self,
        config: &NodeConfig,
        mailboxes: &Mailboxes<Message>,
        me: Address,
    ) -> io::Result<DriverConfig<Message>> {
        let mut ports = Vec::new();
        if let Address::Worker(worker) = me {
            // Fixed ports count as listeners of the proxy port, and so share its limits and drain.
            for listener in self.fixed_listeners.iter().chain([&self.proxy]) {
                ports.push((Port::Proxy, listener.try_clone()?));
            }
            if let Some(redirect) = &self.redirect {
                ports.push((Port::Redirect, redirect.try_clone()?));
            }
            ports.push((Port::Upstream, self.upstream.try_clone()?));
            ports.push((Port::Gossip, self.gossip.0.try_clone()?));
            if worker == WorkerId(0) {
                ports.push((Port::Admin, self.admin.try_clone()?));
            }
            for (port, listener) in &self.extra_listeners {
                if *port != Port::Admin || worker == WorkerId(0) {
                    ports.push((*port, listener.try_clone()?));
                }
            }
        }
        let at = u64::try_from(mailbox_index(me)).unwrap_or(u64::MAX);
        let seed = self.seed.fork_at("wires", at);
        let tls_ports = self.server.tls_ports.clone();
        let transports =
            self.transports.clone_for_driver(seed).with_tls(tls_ports, config.limits.connections);
        let Server { proxy_protocol, fixed_ports, .. } = &self.server;
        let fixed =
            fixed_ports.iter().map(|port| (port.endpoint.clone(), port.proxy_protocol)).collect();
        let passthrough = Arc::clone(&self.passthrough);
        let transports = prefaces::install(transports, config, *proxy_protocol, fixed, passthrough);
        let log_sink = Arc::clone(&self.log_sink);
        Ok(DriverConfig {
            ports,
            transports,
            log_sink,
            ..DriverConfig::plain(self.clock, mailboxes, me)
        })
    }
}

/// Adopts the listeners of a socket unit that remain after each port has taken one.
fn adopt_extra_listeners(server: &Server) -> io::Result<Vec<(Port, TcpListener)>> {
    let mut ports = vec![
        (Port::Proxy, server.proxy),
        (Port::Upstream, server.upstream),
        (Port::Admin, server.admin),
    ];
    ports.extend(server.redirect.map(|address| (Port::Redirect, address)));
    let mut all = Vec::new();
    for (port, address) in ports {
        all.extend(listen::adopt_remaining(address)?.into_iter().map(|listener| (port, listener)));
    }
    Ok(all)
}

/// Builds the node's gossip settings. The advertised address is
/// `gossip.advertise-addr` if set, and is otherwise derived from `bound`.
fn gossip_settings(server: &Server, bound: SocketAddr) -> Result<gossip::Settings, Failure> {
    let id = NodeId::parse(server.node.node_id.as_bytes());
    let id = id.map_err(|_| Refusal("cluster.node-id: invalid node ID".into()))?;
    let addr = match server.gossip_advertised {
        Some(addr) => addr,
        None if bound.ip().is_unspecified() => {
            let ip = listen::reachable_ip(bound.ip()).map_err(|error| {
                let why = "cannot detect an IP address that other nodes can reach";
                Refusal(format!("gossip.bind-addr: {why}: {error}; set gossip.advertise-addr"))
            })?;
            SocketAddr::new(ip, bound.port())
        }
        None => SocketAddr::new(bound.ip().to_canonical(), bound.port()),
    };
    let generation = Clock::milliseconds_since_1970();
    let mut gossip = gossip::Settings::new(id, server.node.instance_id, addr, generation);
    gossip.cluster.clone_from(&server.cluster_name);
    gossip.keys = server.keyring.clone();
    gossip.timing.catch_up = server.join_timeout;
    Ok(gossip)
}

/// Wraps an event sink to detect fatal events: a duplicate node ID or a failed join. Returns the
/// new sink and a cell that receives the error message.
pub fn watch_fatal_events(
    log_sink: LogSink,
    join_timeout: Duration,
) -> (LogSink, Arc<OnceLock<String>>) {
    let end = Arc::new(OnceLock::new());
    let seen = Arc::clone(&end);
    let watching: LogSink = Arc::new(move |event| {
        if let LogEvent::DuplicateNodeId { peer } = event {
            let why = "has the same cluster.node-id; give this node a unique ID";
            seen.get_or_init(|| format!("exiting because the running node at {peer} {why}"));
        } else if let LogEvent::JoinFailed = event {
            let why = "cluster.abort-if-join-fails: no node in cluster.join was found within";
            seen.get_or_init(|| {
                format!("{why} {join_timeout:?}; check the addresses, firewall and cluster keys")
            });
        }
        log_sink(event);
    });
    (watching, end)
}

/// The time in which agents of all versions reconnect after a prompt restart.
const STARTUP_HOLD: Duration = Duration::from_secs(2);
