//! The handles through which a program controls a client's thread.

use super::callback::{Callback, TokenCallback};
use super::connection::LazyForwardConfig;
use super::events::{Events, Subscriber};
use super::job::{Job, JobKind, Status};
use super::linger::Linger;
use super::tokens::{Source, TokenRefresher};
use super::watch::Watch;
use super::worker::{self, Inbox, Input};
use super::{EndpointOptions, Error, ErrorKind, Protocol};
use crate::config::{self, AGENT_KEYS, Agent, FORWARD_KEYS, Refusal};
use crate::driver::in_process::{Listener, Stream};
use crate::driver::process;
use crate::parse::channel::Channel;
use crate::sys::platform::Platform;
use crate::sys::thread::{lock, spawn};
use crate::transport::tls::SuppliedTls;
use pico_core::endpoints::Authentication;
use pico_core::internal::agent::PrivateLink;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;
use std::{fmt, io};

/// The configuration of a [`Client`].
pub struct ClientOptions {
    /// Configuration keys of the agent, with their values.
    pub settings: Vec<(String, String)>,
    /// The source of tokens, if it is not one of `settings`.
    pub token_callback: Option<TokenCallback>,
    /// The TLS settings that are not files.
    pub tls: SuppliedTls,
    /// The URL of the proxy port, if it differs from `connect.url`.
    pub proxy_port_url: Option<String>,
    /// The embedding product, as `name/version`.
    pub product: Option<String>,
    /// How long a tunnel or a connection may take to open.
    pub open_timeout: Duration,
}

/// A handle to a thread that runs tunnels and connections. The thread shuts down gracefully when
/// the last clone is dropped.
#[derive(Clone)]
pub struct Client(Arc<Shared>);

struct Shared {
    agent: Agent,
    forward_config: Arc<LazyForwardConfig>,
    last_job_id: AtomicU64,
    inbox: Inbox,
    linger: Mutex<Linger>,
    exited: Arc<Watch<bool>>,
    /// The thread, and a channel that disconnects when the thread exits.
    thread: Option<(JoinHandle<()>, Mutex<Receiver<io::Error>>)>,
}

/// A handle to an endpoint's tunnels. Dropping it drains them.
#[derive(Debug)]
pub struct Tunnel {
    id: u64,
    client: Client,
    status: Arc<Watch<Status>>,
    /// Whether dropping the handle drains the job.
    drains_on_drop: bool,
    link: Option<PrivateLink>,
}

/// Reports the exit of a client's thread, even after a panic.
struct ExitGuard(Arc<Watch<bool>>, Sender<io::Error>);

impl Client {
    /// Checks the configuration and starts the thread, without connecting.
    pub fn start<P: Platform>(options: ClientOptions) -> Result<Self, Error> {
        let ClientOptions {
            settings,
            token_callback,
            tls,
            proxy_port_url: tcp_server,
            product,
            open_timeout: timeout,
        } = options;
        let mut agent = load_agent_config(&settings, &tls)?;
        if let Some(product) = product {
            agent.options.identity.agent.insert_str(0, &format!("{product} "));
        }
        agent.options.instance = Some(process::random_seed()?.into_rng().next_u64());
        process::raise_macos_descriptors();
        let source = match (token_callback, agent.token_file.take()) {
            (Some(_), _) if agent.options.token.is_some() => {
                let why = "a token callback conflicts with a token or a token file; set only one";
                return Err(Error::new(ErrorKind::Config, why));
            }
            (Some(callback), _) => Source::Callback(Callback::new(callback)),
            // Reading a pipe again would block the client's thread.
            (None, Some(file)) if file.is_file() => Source::File(file),
            (None, _) => Source::Fixed,
        };
        // Tunnels and connections present the same token.
        let mut channel_to_server = agent.channel();
        if let Some(url) = &tcp_server
            && agent.channel_to(url) == Channel::Plain
        {
            channel_to_server = Channel::Plain;
        }
        if let Err(why) = channel_to_server.check(agent.token_requires_tls) {
            return Err(Error::new(ErrorKind::Config, &format!("tcp_server: {why}")));
        }
        let token = agent.options.token.take().map(|token| token.0);
        let tokens = TokenRefresher::new(source, channel_to_server, token);
        agent.options.can_refresh_token = tokens.is_renewable();
        let forward =
            Arc::new(LazyForwardConfig::new(forward_settings(&settings, tcp_server), tls));

        let (inbox, mailbox) = worker::mailbox();
        let own = inbox.clone();
        let exited = Arc::default();
        let (sender, errors) = channel();
        let exit = ExitGuard(Arc::clone(&exited), sender);
        let (started, starts) = channel();
        let thread = spawn("pico-client", move || {
            let exit = exit;
            let result = P::block_on(async move {
                _ = started.send(());
                worker::run::<P>((own, mailbox), tokens, timeout).await;
            });
            result.unwrap_or_else(|error| _ = exit.1.send(error));
        })?;
        if starts.recv().is_err() {
            return Err(errors.recv().map_or_else(|_| Error::closed(), Error::from));
        }
        let last_job = AtomicU64::new(0);
        let thread = Some((thread, Mutex::new(errors)));
        let shared = Shared {
            agent,
            forward_config: forward,
            last_job_id: last_job,
            inbox,
            linger: Mutex::default(),
            exited,
            thread,
        };
        Ok(Self(Arc::new(shared)))
    }

    /// Brings an endpoint online whose connections go to the returned listener.
    pub async fn listen(
        &self,
        endpoint: &EndpointOptions,
        protocol: Protocol,
    ) -> Result<(Tunnel, Listener), Error> {
        let mut agent = endpoint.build_agent_config(&self.0.agent, protocol, "localhost:80")?;
        let listener = agent.serve_in_process(0, "in-process");
        Ok((self.open_tunnel(&endpoint.name, agent).await?, listener))
    }

    /// Brings an endpoint online whose connections go to the service at the address `service`.
    pub async fn forward(
        &self,
        endpoint: &EndpointOptions,
        protocol: Protocol,
        service: &str,
    ) -> Result<Tunnel, Error> {
        let agent = endpoint.build_agent_config(&self.0.agent, protocol, service)?;
        self.open_tunnel(&endpoint.name, agent).await
    }

    /// Opens a connection to a TCP endpoint.
    pub async fn connect(&self, endpoint: &str) -> Result<Stream, Error> {
        let id = config::parse_tcp_endpoint(endpoint)
            .map_err(|why| Refusal(format!("endpoint: {why}")))?;
        let work = JobKind::Connection(Arc::clone(&self.0.forward_config), id);
        let (mut job, stream) = self.open_job(endpoint, work).await?;
        // From now on, the connection ends with its stream.
        job.drains_on_drop = false;
        stream.ok_or_else(Error::closed)
    }

    /// Makes the last drop of the client wait for the output of `stream`.
    pub fn track_output(&self, stream: &Stream) {
        lock(&self.0.linger).track(stream);
    }

    /// Subscribes to the client's events.
    pub fn events(&self) -> Events {
        let (subscriber, events) = Subscriber::new();
        self.0.inbox.send(Input::Subscribe(subscriber));
        events
    }

    /// Drains all tunnels and connections, and waits until they have closed.
    pub async fn shutdown(&self) {
        self.0.inbox.send(Input::Shutdown);
        self.0.exited.wait(|exited| exited.then_some(())).await;
    }

    /// Starts an agent with one listener, and waits until it is online.
    async fn open_tunnel(&self, endpoint: &str, agent: Box<Agent>) -> Result<Tunnel, Error> {
        let rule = agent.options.listeners.last().and_then(|listener| listener.rule.clone());
        let (mut tunnel, _) = self.open_job(endpoint, JobKind::Tunnel(agent)).await?;
        if let Some(Authentication::Link(link)) = rule.map(|rule| rule.authentication) {
            tunnel.link = Some(*link);
        }
        Ok(tunnel)
    }

    /// Starts a job and waits until it has opened.
    async fn open_job(
        &self,
        endpoint: &str,
        work: JobKind,
    ) -> Result<(Tunnel, Option<Stream>), Error> {
        let id = self.0.last_job_id.fetch_add(1, Ordering::Relaxed);
        let status = Arc::default();
        self.0.inbox.send(Input::Start(Box::new(Job::new(
            id,
            endpoint,
            work,
            Arc::clone(&status),
        ))));
        let handle = Tunnel { id, client: self.clone(), status, drains_on_drop: true, link: None };
        let opened = |status: &mut Status| {
            status.open_result.take().or_else(|| status.closed.then(|| Err(Error::closed())))
        };
        let stream = handle.status.wait(opened).await?;
        Ok((handle, stream))
    }
}

/// Loads the agent's configuration, which may have only the keys that a client uses.
fn load_agent_config(settings: &[(String, String)], tls: &SuppliedTls) -> Result<Agent, Refusal> {
    let sources = AGENT_KEYS.sources_with_overrides(None, settings)?.with_tls(tls.clone());
    let applies = |key: &str| {
        key.starts_with("connect.") || key.starts_with("service.") || key == "grace-period"
    };
    if let Some((key, _)) = settings.iter().find(|(key, _)| !applies(key)) {
        return Err(Refusal(format!(
            "{key} applies only to the pico command; a client accepts connect.*, service.* and \
             grace-period"
        )));
    }
    let (mut agent, _) = Agent::load(sources, false)?;
    if !agent.secure && !tls.is_empty() {
        return Err(Refusal("server must start with https:// to use TLS options".into()));
    }
    agent.options.log_requests = false;
    // Warn if an agent without a password shares a protected endpoint.
    agent.options.report_access = true;
    Ok(agent)
}

/// Translates the agent's keys into those of `pico forward`, without the token.
fn forward_settings(agent: &[(String, String)], url: Option<String>) -> Vec<(String, String)> {
    let translate = |(key, value): &(String, String)| {
        let key = key.strip_prefix("connect.").unwrap_or(key);
        let is_shared = !key.starts_with("token") && FORWARD_KEYS.names().any(|name| name == key);
        is_shared.then(|| (key.to_owned(), value.clone()))
    };
    // A connection gets the same grace period as a tunnel.
    let mut all = vec![("grace-period".to_owned(), "1m".to_owned())];
    all.extend(agent.iter().filter_map(translate).chain(url.map(|url| ("url".into(), url))));
    all
}

impl Tunnel {
    /// Returns the client that runs the tunnel.
    pub const fn client(&self) -> &Client {
        &self.client
    }

    /// Returns the endpoint's first public URL, if the server has sent any.
    pub fn url(&self) -> Option<String> {
        self.status.read(|status| status.urls.first().cloned())
    }

    /// Returns the link of a private HTTP endpoint. It is relative if the public URL is unknown.
    pub fn private_link(&self) -> Option<String> {
        let url = self.url().unwrap_or_default();
        Some(format!("{}{}", url.trim_end_matches('/'), self.link.as_ref()?.target()))
    }

    /// Asks the server to send no new calls.
    pub fn drain(&self) {
        self.client.0.inbox.send(Input::Drain(self.id));
    }

    /// Waits until the tunnels have closed for good.
    pub async fn closed(&self) {
        self.status.wait(|status| status.closed.then_some(())).await;
    }
}

impl Drop for Tunnel {
    fn drop(&mut self) {
        if self.drains_on_drop {
            self.drain();
        }
    }
}

impl Drop for Shared {
    /// Waits for the thread, because the program may be about to exit while its last
    /// responses are still on their way to the server.
    fn drop(&mut self) {
        self.inbox.send(Input::Shutdown);
        let linger = std::mem::take(&mut *lock(&self.linger));
        if let Some((thread, exit)) = self.thread.take()
            && let Ok(exit) = exit.into_inner()
            && linger
                .wait(|time| !matches!(exit.recv_timeout(time), Err(RecvTimeoutError::Timeout)))
        {
            _ = thread.join();
        }
    }
}

impl Drop for ExitGuard {
    fn drop(&mut self) {
        self.0.update(|exited| *exited = true);
    }
}

/// Omits the settings, which contain secrets.
impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let server = &self.0.agent.options.server;
        f.debug_struct("Client").field("server", server).finish_non_exhaustive()
    }
}
