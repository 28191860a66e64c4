//! Server (node) configuration.

mod acme;
mod bypasses;
mod cluster_keys;
#[cfg(feature = "cli")]
pub(super) mod discovery;
mod error_page;
mod fixed_ports;
mod history;
mod keys;
mod login;
mod login_digests;
mod open_agents;
mod proxies;
mod public_ports;
mod quotas;
mod trusted_proxies_file;
mod warnings;

pub use acme::Acme;
pub(crate) use fixed_ports::FixedPort;
pub use keys::KEYS;

use super::auth::Auth;
use super::layers::{BrokenLists, Sources};
use super::private_ca::CA_FILE_NAME;
use super::tls::Tls;
use super::{ConfigErrors, Refusal, Setting};
use crate::auth::AuthPort;
use crate::config::endpoints::EndpointsFile;
use crate::log::{Level, Logs, Part};
use crate::login::Provider;
use crate::parse::cluster_keys::keyring;
use crate::parse::config_error::ConfigError;
use crate::state::{RevocationsFile, default_dir};
use crate::sys::reload::Reloadable;
use crate::transport::stream::preface::ProxyProtocol;
use crate::transport::tls::TlsPort;
use pico_core::Limits;
use pico_core::gossip::{self, Keyring, NodeId, Timing};
use pico_core::host::Port;
use pico_core::id::InstanceId;
use pico_core::internal::challenges::DNS_CONNECTIONS_MAX;
use pico_core::internal::rules::NetworkSet;
use pico_core::internal::server::ErrorPage;
use pico_core::node::{NodeConfig, Trial};
use pico_core::quotas::Quota;
use std::collections::BTreeMap;
use std::mem;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// The configuration of one node.
#[derive(Clone, Debug)]
pub struct Server {
    /// Listen address of the proxy port, for clients.
    pub proxy: SocketAddr,
    /// Listen address of an optional plain HTTP port that redirects clients to HTTPS.
    pub redirect: Option<SocketAddr>,
    /// Listen address of the upstream port, for agents.
    pub upstream: SocketAddr,
    /// Listen address of the admin port, for operators.
    pub admin: SocketAddr,
    /// The host name in `admin.bind-addr`, if any.
    admin_host_name: Option<String>,
    /// Listen address of the gossip port, for TCP connections and UDP datagrams from other nodes.
    pub gossip: SocketAddr,
    /// The gossip address advertised to other nodes, if it differs from the listen address.
    pub gossip_advertised: Option<SocketAddr>,
    /// Maximum time to join the cluster and synchronize with the other nodes.
    pub join_timeout: Duration,
    /// Whether unencrypted traffic between nodes is allowed on a non-loopback address.
    pub insecure: bool,
    /// Whether the node ID was configured. If not, a random ID is generated at startup.
    pub has_node_id: bool,
    /// The name of the cluster.
    pub cluster_name: String,
    /// The keys that encrypt and authenticate traffic between nodes.
    pub keyring: Keyring,
    keys: Vec<gossip::Key>,
    keys_file: Option<PathBuf>,
    /// The source of later keys, if `cluster.keys-file` is set.
    pub(crate) cluster_keys: Option<Arc<Reloadable<Keyring>>>,
    tls: Tls,
    raw_acme: acme::RawSettings,
    /// The settings for automatic certificates, if they are enabled.
    pub acme: Option<Acme>,
    /// The ports that require a PROXY protocol header.
    pub proxy_protocol: ProxyProtocol,
    pub(crate) fixed_ports: Vec<FixedPort>,
    /// The ports of UDP endpoints.
    pub(crate) udp_ports: Vec<FixedPort>,
    /// Warnings about values that were accepted but are probably mistakes.
    value_warnings: Vec<String>,
    /// A hash of each key's value, to detect changes of the configuration file.
    pub(crate) value_hashes: BTreeMap<&'static str, u64>,
    auth: Auth,
    raw_login: login::RawSettings,
    pub(crate) login_digests: login_digests::LoginDigests,
    /// The provider for browser login.
    pub login: Option<Arc<Provider>>,
    /// Where the private CA for invites is, if there is one.
    pub(crate) ca_file: Option<PathBuf>,
    /// The directory in which the node keeps its records.
    pub(crate) state_dir: Option<PathBuf>,
    /// The directory that the node tries if it has no `state_dir`.
    pub(crate) default_state_dir: Option<PathBuf>,
    pub(crate) history: history::History,
    revocations_file: Option<PathBuf>,
    /// The revocations file and the revocations loaded from it.
    pub(crate) revocations: Option<RevocationsFile>,
    /// The ports that require tokens.
    pub(crate) auth_ports: Vec<Arc<AuthPort>>,
    /// The path of the file with per-endpoint rules. It is held here only until the file is loaded
    /// into `endpoints`.
    endpoints_file: Option<PathBuf>,
    pub(crate) endpoints: Option<Arc<EndpointsFile>>,
    /// The path of the template for error pages, until the file is loaded into `error_page`.
    error_page_file: Option<PathBuf>,
    pub(crate) error_page: Option<Arc<Reloadable<ErrorPage>>>,
    /// The path of the file of trusted proxies, until the file is loaded.
    trusted_proxies_path: Option<PathBuf>,
    pub(crate) trusted_proxies_file: Option<Arc<Reloadable<NetworkSet>>>,
    /// The ports that use TLS.
    pub(crate) tls_ports: Vec<Arc<TlsPort>>,
    /// Log levels and format.
    pub logs: Logs,
    /// The configuration of the node's state machines. Its gossip settings, storage, certificates
    /// and renderer are set when the node starts.
    pub node: NodeConfig,
}

impl Server {
    /// Loads a YAML configuration file.
    ///
    /// Unlike `pico server`, this function ignores the `PICO_*` environment variables.
    pub fn from_file(path: &str) -> Result<Self, Refusal> {
        Ok(Self::load(Sources::from_file(path), false)?.0)
    }

    /// Loads the server configuration from the defaults, the file, the environment and the flags,
    /// in increasing precedence. Also returns the effective value of each key.
    ///
    /// If `reject_expired` is set, expired certificates are errors. Otherwise the node serves them.
    pub fn load(sources: Sources, reject_expired: bool) -> Result<(Self, Vec<Setting>), Refusal> {
        Self::load_or_list_errors(sources, reject_expired).map_err(|all| Refusal::from_errors(&all))
    }

    pub(super) fn load_or_list_errors(
        sources: Sources,
        reject_expired: bool,
    ) -> Result<(Self, Vec<Setting>), Vec<ConfigError>> {
        let mut server = Self::default();
        let mut errors = ConfigErrors::default();
        server.ca_file = sources.path().map(|file| Path::new(file).with_file_name(CA_FILE_NAME));
        let broken_lists = sources.broken_lists;
        let layers = KEYS.load(&mut server, sources, &mut errors);
        server.validate(broken_lists, &mut errors);
        if reject_expired {
            server.tls.refuse_expired(&mut errors);
        }
        layers.add_locations(&mut errors);
        for guard in &layers.ignored_guards {
            errors.add(guard.message.clone());
        }
        if !errors.0.is_empty() {
            return Err(errors.0);
        }
        server.restrict_agents(layers.is_given("upstream.bind-addr"));
        server.value_warnings = layers.warnings();
        if layers.is_given(SECURITY_LEVEL_KEY) && !server.node.has_level_three_rules {
            server.value_warnings.push(LOWER_LEVEL_MESSAGE.into());
        }
        server.value_hashes = KEYS.hash_values(&layers);
        server.login_digests = login_digests::LoginDigests::new(&server, &layers);
        Ok((server, KEYS.effective_settings(&layers)))
    }

    /// Lowers the per-worker connection limit to fit the file descriptor limit, reserving some
    /// descriptors for agents and operators.
    pub fn fit_to_descriptor_limit(&mut self, descriptors: u64) {
        let has_dns = self.acme.as_ref().is_some_and(|acme| acme.dns_address.is_some());
        let dns = u64::try_from(DNS_CONNECTIONS_MAX).ok().filter(|_| has_dns).unwrap_or(0);
        // A public port needs up to three descriptors, but a range is rarely used up.
        let ports = self.node.public_ports.as_ref().map_or(0, |range| range.numbers.len());
        let ports = u64::try_from(3 * ports).unwrap_or(u64::MAX).min(descriptors / 4);
        let share = descriptors.saturating_sub(RESERVED_FDS + dns + ports)
            / u64::from(self.node.workers.max(1));
        // Each worker holds two descriptors for each listener.
        let listeners = u64::try_from(2 * self.fixed_ports.len()).unwrap_or(u64::MAX);
        let share = share.saturating_sub(listeners);
        let most =
            usize::try_from(share.saturating_sub(RESERVED_FDS)).unwrap_or(usize::MAX).max(16);
        let limits = self.limits_mut();
        limits.connections = limits.connections.min(most);
    }

    /// Gives the node the user's default state directory if its admin port accepts changes. Returns
    /// that directory, unless `state-dir` is set.
    pub fn use_default_state_dir(&mut self) -> Option<&Path> {
        if self.state_dir.is_none() && self.node.token_ports.contains(&Port::Admin) {
            self.default_state_dir = default_dir::path();
        }
        self.default_state_dir.as_deref()
    }

    /// Makes the node part of a cluster for tests. It needs no state directory, and is a trial
    /// server unless its configuration has `security-level: 3`.
    pub fn make_disposable(&mut self) {
        self.node.is_disposable = true;
        if !self.node.has_level_three_rules {
            self.node.trial = Trial::Always;
        }
    }

    /// Makes the proxy port accept the header with which a local balancer names remote clients.
    pub const fn expect_local_balancer(&mut self) {
        self.proxy_protocol.from_local_balancer = true;
    }

    /// Protects the loopback ports against DNS rebinding, by restricting the host names that they
    /// accept.
    pub(crate) fn restrict_hosts(&mut self) {
        let is_loopback = |address: SocketAddr| address.ip().to_canonical().is_loopback();
        if is_loopback(self.admin) && !self.node.token_ports.contains(&Port::Admin) {
            self.node.admin_hosts.get_or_insert_default();
        }
        if let Some(names) = &mut self.node.admin_hosts {
            names.extend(self.admin_host_name.take());
        }
        self.node.check_gossip_host = is_loopback(self.gossip);
    }

    fn limits_mut(&mut self) -> &mut Limits {
        Arc::make_mut(&mut self.node.limits)
    }

    /// Loads the files that the configuration refers to, and validates constraints that involve
    /// several keys.
    fn validate(&mut self, broken_lists: BrokenLists, errors: &mut ConfigErrors) {
        let keys = mem::take(&mut self.keys);
        if let Some(file) = &self.keys_file {
            self.cluster_keys =
                errors.ok_or_record_all("", cluster_keys::open(keys, file)).map(Arc::new);
            self.keyring = self.cluster_keys.as_ref().map(|keys| keys.get()).unwrap_or_default();
        } else {
            self.keyring = errors.ok_or_record(keyring(keys)).unwrap_or_default();
        }
        let loopback = self.gossip.ip().to_canonical().is_loopback();
        // If an invalid cluster key was already reported, do not also report a missing key.
        if !loopback
            && self.keyring.is_empty()
            && !self.insecure
            && !errors.concerns("cluster.keys")
        {
            let why = format!(
                "{} is not a loopback address, and traffic between nodes is unencrypted without \
                 cluster.keys; set a key (see pico keygen), bind to loopback, or set \
                 cluster.insecure to true on a private network",
                self.gossip
            );
            errors.add(ConfigError::new("gossip.bind-addr", why).with_related_key("cluster.keys"));
        }
        self.tls.proxy.http2 = self.node.http2;
        self.check_acme(errors);
        self.tls_ports = self.tls.open(self.acme.as_ref(), errors);
        self.auth_ports = self.auth.open(errors);
        if let Some(read) = self.revocations_file.take().map(RevocationsFile::read) {
            let read = read.map_err(|why| ConfigError::new("cluster.revocations-file", why));
            self.revocations = errors.ok_or_record(read);
        }
        self.node.token_ports = self.auth_ports.iter().map(|port| port.port()).collect();
        self.node.quotas.workers = self.node.workers;
        for quota in [Quota::TokenRequests, Quota::TokenTunnels, Quota::TokenEndpoints] {
            let port = if quota == Quota::TokenRequests { Port::Proxy } else { Port::Upstream };
            if self.node.quotas.get(quota).is_some() && !self.node.token_ports.contains(&port) {
                let (keys, rules) = if port == Port::Proxy {
                    ("proxy.auth.keys-file", "proxy.auth.rules-file")
                } else {
                    ("upstream.auth.keys-file", "upstream.auth.rules-file")
                };
                let why = format!(
                    "a per-token limit requires token authentication; set {keys} or {rules}"
                );
                errors.add(ConfigError::new(quota.key(), why).with_related_key(keys));
            }
        }
        if let Some(file) = self.endpoints_file.take() {
            match EndpointsFile::open(file, self.node.token_ports.clone(), broken_lists) {
                Ok(file) => {
                    self.node.rules = Arc::new(self.node.adapt_rules(&file.rules()));
                    self.endpoints = Some(file);
                }
                Err(all) => {
                    for why in all {
                        errors.report("proxy.endpoints-file", why);
                    }
                }
            }
        }
        if self.node.requires_state && self.state_dir.is_none() && !errors.concerns("state-dir") {
            errors.report("require-state", "state-dir is missing");
        }
        self.open_error_page(errors);
        self.open_trusted_proxies(errors);
        // The node decides by the other conditions of a trial. It does not know of empty files.
        if self.node.has_level_three_rules
            || self.endpoints.is_some()
            || self.trusted_proxies_file.is_some()
            || self.state_dir.is_some()
        {
            self.node.trial = Trial::Never;
        }
        self.open_login(errors);
        self.node.proxy_requires_certificate = bypasses::requires_certificate(&self.tls.proxy);
        if self.node.forward_client_cert && self.tls.proxy.client_ca.is_none() {
            let why = "client certificates are not enabled; set proxy.tls.client-ca";
            errors.report("proxy.tls.forward-client-cert", why);
        }
        let https = self.tls_ports.iter().any(|port| port.port() == Port::Proxy);
        if self.redirect.is_some() && !https && !errors.concerns("proxy.tls.") {
            errors.report(
                "proxy.redirect-addr",
                "proxy.tls.cert is missing; redirecting to HTTPS requires a \
                 certificate on the proxy port, from a file or from acme.domains",
            );
        }
        self.check_agent_certificates(errors);
        self.check_open_agent_ports(errors);
        self.check_proxy_protocol(errors);
        self.check_fixed_ports(errors);
        self.skip_own_ports(errors);
        self.history.check_webhook(errors);
        self.node.history = self.history.options();
        if self.node.drain_delay > self.node.grace_period {
            let why =
                "must not be longer than grace-period; lower drain-delay or raise grace-period";
            errors.add(ConfigError::sentence("drain-delay", why));
        }
        self.node.log_requests = self.logs.levels.of(Part::Request) >= Level::Info;
    }
}

impl Default for Server {
    fn default() -> Self {
        let all = |port| SocketAddr::from(([0_u16; 8], port));
        let loopback = |port| SocketAddr::from(([127, 0, 0, 1], port));
        let gossip = loopback(8004);
        Self {
            proxy: all(8001),
            redirect: None,
            upstream: all(8002),
            admin: loopback(8003),
            admin_host_name: None,
            gossip,
            gossip_advertised: None,
            join_timeout: Timing::default().catch_up,
            insecure: false,
            has_node_id: false,
            cluster_name: "pico".into(),
            keyring: Keyring::default(),
            keys: Vec::new(),
            keys_file: None,
            cluster_keys: None,
            tls: Tls::default(),
            raw_acme: acme::RawSettings::default(),
            acme: None,
            proxy_protocol: ProxyProtocol::default(),
            fixed_ports: Vec::new(),
            udp_ports: Vec::new(),
            value_warnings: Vec::new(),
            value_hashes: BTreeMap::new(),
            auth: Auth::default(),
            raw_login: login::RawSettings::default(),
            login_digests: login_digests::LoginDigests::default(),
            login: None,
            ca_file: None,
            state_dir: None,
            default_state_dir: None,
            history: history::History::default(),
            revocations_file: None,
            revocations: None,
            tls_ports: Vec::new(),
            auth_ports: Vec::new(),
            endpoints_file: None,
            endpoints: None,
            error_page_file: None,
            error_page: None,
            trusted_proxies_path: None,
            trusted_proxies_file: None,
            logs: Logs::default(),
            node: default_node_config(gossip),
        }
    }
}

/// Returns the defaults of `pico server`, with a placeholder for the node's identity.
fn default_node_config(gossip_address: SocketAddr) -> NodeConfig {
    let id = NodeId::parse(b"pico").expect("a valid node ID");
    let mut node = NodeConfig::new(gossip::Settings::new(id, InstanceId(1), gossip_address, 0));
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    node.workers = u16::try_from(cores.min(WORKERS_DEFAULT_MAX)).unwrap_or(1);
    node.memory = crate::sys::memory::default_budget();
    // The driver uses Noise, and `validate` requires cluster keys beyond loopback.
    node.gossip_port_is_secured = true;
    node.is_drain_delay_set = false;
    // `restrict_hosts` decides both, once the addresses are known.
    node.admin_hosts = None;
    node.check_gossip_host = false;
    node
}

/// The key with which stored configurations select a security level.
pub const SECURITY_LEVEL_KEY: &str = "security-level";
const LOWER_LEVEL_MESSAGE: &str = "security-level: 1 and 2 have no effect, because an endpoint is \
    always closed unless it is protected or declared public; remove this setting";

/// The number of file descriptors to keep in reserve. The process reserves this many for files
/// other than connections. Each worker also reserves this many for connections that it accepts
/// beyond its connection limit.
const RESERVED_FDS: u64 = 64;
/// Maximum number of workers by default. Each new connection wakes every idle worker.
const WORKERS_DEFAULT_MAX: usize = 16;
/// The largest allowed value of `proxy.limit.head`.
pub(super) const HEAD_MAX: usize = 1 << 20;
pub(super) const FIELDS_MAX: usize = 10_000;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sys::draft;

    fn load(name: &str, text: &str) -> Result<(Server, Vec<Setting>), Refusal> {
        let files = vec![(name.into(), text.into())];
        draft::with_files(files, || Server::load(Sources::from_file(name), false))
    }

    #[test]
    fn security_level_is_accepted_and_warns_below_three() {
        for (level, is_three) in [("1", false), ("2", false), ("3", true)] {
            let file = format!("/level-{level}.yaml");
            let (server, _) = load(&file, &format!("security-level: {level}")).unwrap();
            assert_eq!(server.node.has_level_three_rules, is_three);
            assert_eq!(server.value_warnings.is_empty(), is_three);
        }
        assert!(load("/level-4.yaml", "security-level: 4").is_err());
    }

    #[test]
    fn unset_security_level_is_neither_listed_nor_reported() {
        let (server, settings) = load("/no-level.yaml", "workers: 1").unwrap();
        assert!(server.value_warnings.is_empty());
        assert!(settings.iter().all(|setting| setting.key != SECURITY_LEVEL_KEY));
    }

    #[test]
    fn empty_security_setting_is_an_error() {
        let Refusal(why) = load("/empty.yaml", "upstream:\n  auth:\n    keys-file:\n").unwrap_err();
        assert!(why.contains("upstream.auth.keys-file"), "{why}");
    }

    #[test]
    fn only_an_explicit_address_admits_remote_agents_without_authentication() {
        for (index, (text, expected)) in [
            ("workers: 1", &[Port::Upstream][..]),
            ("upstream:\n  bind-addr: :8002\n", &[]),
            ("proxy: {agents: true, bind-addr: '127.0.0.1:0'}", &[Port::Upstream, Port::Proxy]),
        ]
        .into_iter()
        .enumerate()
        {
            let (server, _) = load(&format!("/remote-{index}.yaml"), text).unwrap();
            assert_eq!(server.node.local_agent_ports, expected, "{text}");
            assert_eq!(server.describe_open_upstream_port().is_some(), expected.is_empty());
        }
    }

    #[test]
    fn agents_on_a_public_proxy_port_must_authenticate() {
        let Refusal(why) = load("/agents.yaml", "proxy:\n  agents: true\n").unwrap_err();
        assert!(why.contains("proxy.agents"), "{why}");
        let on_loopback = "proxy:\n  agents: true\n  bind-addr: 127.0.0.1:0\n";
        assert!(load("/local-agents.yaml", on_loopback).is_ok());
    }
}
