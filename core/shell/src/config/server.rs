//! How a node is set up.

mod keys;
mod quotas;

pub(crate) use keys::KEYS;

use super::auth::Auth;
use super::cluster_keys::{keys_of, ring};
use super::tls::Tls;
use super::{Level, Logs, Mistakes, Part, Refusal, Setting};
use crate::auth::{AuthPort, Saved};
use crate::endpoints::EndpointsFile;
use crate::tls::TlsPort;
use clap::ArgMatches;
use pico_core::Limits;
use pico_core::auth::Revocation;
use pico_core::gossip::{self, Pace, Ring};
use pico_core::host::Port;
use pico_core::quotas::Quota;
use pico_core::server::Settings;
use std::collections::BTreeSet;
use std::mem;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// How one node is set up.
#[derive(Clone, Debug)]
pub struct Server {
    /// Where clients connect.
    pub proxy: SocketAddr,
    /// Where clients connect without TLS, to be sent to that.
    pub redirect: Option<SocketAddr>,
    /// Where agents connect.
    pub upstream: SocketAddr,
    /// Where operators connect.
    pub admin: SocketAddr,
    /// Where other nodes connect, and send datagrams.
    pub gossip: SocketAddr,
    /// Where other nodes reach that, if it is not where it is bound.
    pub gossip_advertised: Option<SocketAddr>,
    /// Where other nodes may be found: hosts and ports.
    pub join: Vec<(String, u16)>,
    /// Whether the node ends if nobody is found there.
    pub abort: bool,
    /// How long it may take to catch up with whoever is found.
    pub join_timeout: Duration,
    /// Whether nodes may speak to each other in the clear, beyond this machine.
    pub insecure: bool,
    /// Whether somebody has named the node.
    pub named: bool,
    /// Threads that carry requests.
    pub workers: u16,
    /// The cluster's name.
    pub cluster: String,
    /// The cluster's keys.
    pub ring: Ring,
    keys: Vec<gossip::Key>,
    keys_file: Option<PathBuf>,
    tls: Tls,
    auth: Auth,
    revocations_file: Option<PathBuf>,
    /// What keeps revocations, and those that it has kept.
    pub(crate) revocations: Option<(Saved, BTreeSet<Revocation>)>,
    /// The ports that ask for tokens.
    pub(crate) auth_ports: Vec<Arc<AuthPort>>,
    /// What is said of endpoints, and the file that says it.
    endpoints_file: Option<PathBuf>,
    pub(crate) endpoints: Option<Arc<EndpointsFile>>,
    /// The ports that speak TLS.
    pub(crate) tls_ports: Vec<Arc<TlsPort>>,
    /// What is logged.
    pub logs: Logs,
    /// What the node's machines need to know.
    pub node: Settings,
    limits: Limits,
}

impl Server {
    /// The defaults, overridden by the file, the environment and the flags; and what each key
    /// came to be. If it is to be `valid`, certificates must not have expired: a node shows them all
    /// the same.
    pub(crate) fn load(matches: &ArgMatches, valid: bool) -> Result<(Self, Vec<Setting>), Refusal> {
        let (mut server, mut mistakes) = (Self::default(), Mistakes::default());
        let layers = KEYS.load(&mut server, matches, &mut mistakes);
        server.check(&mut mistakes);
        if valid {
            server.tls.refuse_expired(&mut mistakes);
        }
        layers.locate(&mut mistakes);
        mistakes.end()?;
        Ok((server, KEYS.settings(&layers)))
    }

    /// Takes no more connections than there are descriptors for: the last ones are for agents and
    /// operators.
    pub(crate) fn fit(&mut self, descriptors: u64) {
        let share = descriptors.saturating_sub(OTHER_FILES) / u64::from(self.workers.max(1));
        let most = usize::try_from(share.saturating_sub(OTHER_FILES)).unwrap_or(usize::MAX).max(16);
        self.limits.connections = self.limits.connections.min(most);
        self.node.limits = Arc::new(self.limits.clone());
    }

    /// What no key alone can know.
    fn check(&mut self, mistakes: &mut Mistakes) {
        let limits = &self.limits;
        let first = limits.streams.saturating_mul(limits.window_bytes).saturating_mul(2);
        if first > limits.tunnel_bytes {
            mistakes.add(format!(
                "upstream.limit.tunnel-window must be at least {first} bytes (128KiB times \
                 upstream.limit.streams); raise it, or lower upstream.limit.streams"
            ));
        }
        if let Some(file) = &self.keys_file {
            self.keys.extend(mistakes.take(keys_of("cluster.keys-file", file)).unwrap_or_default());
        }
        self.ring = mistakes.take(ring(mem::take(&mut self.keys))).unwrap_or_default();
        let near = self.gossip.ip().to_canonical().is_loopback();
        // A key that is wrong is mistake enough.
        if !near && self.ring.is_empty() && !self.insecure && !mistakes.speak_of("cluster.keys") {
            mistakes.add(format!(
                "gossip.bind-addr: {} is not a loopback address, and traffic between nodes is \
                 unencrypted without cluster.keys; set a key (see pico keygen), bind to \
                 loopback, or set cluster.insecure to true on a private network",
                self.gossip
            ));
        }
        self.tls.proxy.http2 = self.node.http2;
        self.tls_ports = self.tls.open(mistakes);
        self.auth_ports = self.auth.open(mistakes);
        if let Some(saved) = self.revocations_file.take().map(Saved::new) {
            let kept = saved.read().map_err(|why| format!("cluster.revocations-file: {why}"));
            self.revocations = mistakes.take(kept).map(|kept| (saved, kept));
        }
        self.node.tokens = self.auth_ports.iter().map(|port| port.port()).collect();
        self.node.quotas.workers = self.workers;
        for quota in [Quota::TokenRequests, Quota::TokenTunnels, Quota::TokenEndpoints] {
            let port = if quota == Quota::TokenRequests { Port::Proxy } else { Port::Upstream };
            if self.node.quotas.get(quota).is_some() && !self.node.tokens.contains(&port) {
                let name = if port == Port::Proxy { "proxy" } else { "upstream" };
                mistakes.add(format!(
                    "{}: a per-token limit requires token authentication; set \
                     {name}.auth.keys-file or {name}.auth.rules-file",
                    quota.key()
                ));
            }
        }
        if let Some(file) = self.endpoints_file.take() {
            let asks = self.node.tokens.contains(&Port::Proxy);
            match EndpointsFile::open(file, asks) {
                Ok(found) => self.endpoints = Some(found),
                Err(wrong) => {
                    for why in wrong {
                        mistakes.add(format!("proxy.endpoints-file: {why}"));
                    }
                }
            }
            self.node.endpoints =
                self.endpoints.as_ref().map(|file| file.rules()).unwrap_or_default();
        }
        if self.node.client_cert && self.tls.proxy.client_ca.is_none() {
            let why = "client certificates are not enabled; set proxy.tls.client-ca";
            mistakes.add(format!("proxy.tls.forward-client-cert: {why}"));
        }
        let https = self.tls_ports.iter().any(|port| port.port() == Port::Proxy);
        if self.redirect.is_some() && !https && !mistakes.speak_of("proxy.tls.") {
            mistakes.add(
                "proxy.redirect-addr: proxy.tls.cert is missing; redirecting to HTTPS requires a \
                 certificate on the proxy port"
                    .into(),
            );
        }
        if self.node.drain_delay > self.node.grace_period {
            mistakes.add(
                "drain-delay must not be longer than grace-period; lower drain-delay or raise \
                 grace-period"
                    .into(),
            );
        }
        self.node.limits = Arc::new(self.limits.clone());
        self.node.log_requests = self.logs.levels.of(Part::Request) >= Level::Info;
    }
}

impl Default for Server {
    fn default() -> Self {
        let all = |port| SocketAddr::from(([0_u16; 8], port));
        let loopback = |port| SocketAddr::from(([127, 0, 0, 1], port));
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        Self {
            proxy: all(8001),
            redirect: None,
            upstream: all(8002),
            admin: loopback(8003),
            gossip: loopback(8004),
            gossip_advertised: None,
            join: Vec::new(),
            abort: false,
            join_timeout: Pace::default().catch_up,
            insecure: false,
            named: false,
            workers: u16::try_from(cores.min(WORKERS_USUAL)).unwrap_or(1),
            cluster: "pico".into(),
            ring: Ring::default(),
            keys: Vec::new(),
            keys_file: None,
            tls: Tls::default(),
            auth: Auth::default(),
            revocations_file: None,
            revocations: None,
            tls_ports: Vec::new(),
            auth_ports: Vec::new(),
            endpoints_file: None,
            endpoints: None,
            logs: Logs::default(),
            node: Settings { via: false, ..Settings::default() },
            limits: Limits::default(),
        }
    }
}

/// Descriptors of a process that are no connections, and connections of a worker that it takes beyond
/// its limit.
const OTHER_FILES: u64 = 64;
pub(super) const WORKERS_MAX: usize = 1024;
/// Workers at most, unless somebody says how many: each new connection wakes all that are idle.
const WORKERS_USUAL: usize = 16;
/// The most that a node can be set to take of a head.
pub(super) const HEAD_MAX: usize = 1 << 20;
pub(super) const FIELDS_MAX: usize = 10_000;
