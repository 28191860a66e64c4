//! Agent configuration.

mod access;
mod forwarding;
mod health_check;
mod http_version;
mod keys;
mod tcp;

use access::ServiceAccess;
use forwarding::Forwarding;
use health_check::ServiceHealth;
use http_version::HttpVersion;
pub(crate) use keys::KEYS;
use tcp::TcpListeners;
pub(crate) use tcp::{tcp_endpoint, tcp_listener};

use super::layers::{ListenerItem, Sources};
use super::server::{FIELDS_MAX, HEAD_MAX};
use super::tls::{file, name};
use super::value::flag;
use super::{ConfigErrors, Refusal, Setting, Warning};
use crate::driver::process;
use crate::log::{Level, Logs};
use crate::parse::address::{format_host_port, service};
use crate::parse::secret;
use crate::parse::suggest::unknown;
use crate::parse::yaml::{Entry, LISTENERS};
use crate::transport::proxy::{self, ProxyChoice, ProxyUrl};
use crate::transport::tls::{ClientTls, Profile, ReloadedConfig};
use crate::transport::wire::{ConnectRequest, DialProfile};
use pico_core::Limits;
use pico_core::agent::{HostHeader, Listener, Proxy, Server, Service, Settings, service_name};
use pico_core::endpoints::Users;
use pico_core::head::valid_value;
use pico_core::host::Wire;
use pico_core::internal::agent::{HealthCheck, Options};
use pico_core::routing::EndpointId;
use pico_core::rpc::Identity;
use rustls::pki_types::{DnsName, ServerName};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// The configuration of an agent.
#[derive(Clone, Debug)]
pub struct Agent {
    /// Log levels and format.
    pub logs: Logs,
    /// Resource limits and timeouts.
    pub limits: Limits,
    /// Settings for the agent's state machine.
    pub settings: Settings,
    /// The number of worker threads among which the listeners are divided.
    pub workers: u16,
    /// The optional access log file and its format.
    pub(crate) access_log: AccessLog,
    /// How long an HTTP/2 service may ignore a liveness probe before its gRPC streams fail.
    pub(crate) unresponsive_timeout: Duration,
    /// The file from which the token is read, if any.
    pub(crate) token_file: Option<PathBuf>,
    /// TLS and proxy settings for outbound connections. Each [`Wire::Profile`] is an index into
    /// this list.
    pub(crate) profiles: Vec<DialProfile>,
    /// Whether the connection to the server uses TLS.
    secure: bool,
    tls: ClientTls,
    proxy_url: ProxyUrl,
    /// Whether the agent connects to the server directly or through an HTTP proxy.
    pub(crate) proxy: ProxyChoice,
    /// Default TLS settings for `https://` services. A listener can override them.
    service_tls: ClientTls,
    /// Default HTTP version for services. A listener can override it.
    http_version: HttpVersion,
    /// Default `Host` header policy for services. A listener can override it.
    host_header: HostHeader,
    /// Default forwarding settings for services. A listener can override them.
    forwarding: Forwarding,
    /// The forwarding settings of the listeners from the file, by index in `settings.listeners`.
    listener_forwarding: BTreeMap<usize, Forwarding>,
    /// The address of the admin port, if the agent has one.
    pub(crate) admin: Option<AdminAddress>,
    /// Default access rules for services. A listener can override them.
    access: ServiceAccess,
    /// Which listeners serve TCP, and their options.
    tcp: TcpListeners,
    /// Default health check for services. A listener can override it.
    health: ServiceHealth,
    /// The health checks of the listeners that have one, by index.
    health_checks: BTreeMap<usize, HealthCheck>,
    /// HTTP Basic authentication users, keyed by file so that each file is read only once.
    pub(crate) users: BTreeMap<PathBuf, Users>,
    /// Warnings about values in the configuration file that were accepted but are probably
    /// mistakes.
    warnings: Vec<String>,
}

/// The value of `admin.bind-addr`.
#[derive(Clone, Debug)]
pub(crate) struct AdminAddress {
    pub(crate) address: SocketAddr,
    /// The host name, if the address was given as one.
    pub(crate) name: Option<String>,
}

/// Settings for the access log file.
#[derive(Clone, Default, Debug)]
pub(crate) struct AccessLog {
    pub(crate) file: Option<PathBuf>,
    pub(crate) json: bool,
}

impl Agent {
    /// Loads a YAML configuration file. The file must list at least one listener.
    ///
    /// Unlike `pico agent`, this function ignores the `PICO_*` environment variables.
    pub fn from_file(path: &str) -> Result<Self, Refusal> {
        Ok(Self::load(Sources::file(path), true)?.0)
    }

    /// Loads the agent configuration from the defaults, the file, the environment and the flags, in
    /// increasing precedence. Also returns the effective value of each key.
    ///
    /// If `runnable` is set, the file must define at least one listener.
    pub(crate) fn load(sources: Sources, runnable: bool) -> Result<(Self, Vec<Setting>), Refusal> {
        let (mut agent, mut errors) = (Self::default(), ConfigErrors::default());
        let layers = KEYS.load(&mut agent, sources, &mut errors);
        if let (true, None, Some(file)) = (runnable, &layers.listed, &layers.file) {
            errors.add(format!("{file}: {LISTENERS}: expected at least one listener"));
        }
        let (mut before, mut by_tls) = (BTreeMap::new(), false);
        // An endpoint may be listed with several services, which then share its requests. Listing
        // the same endpoint and service twice is an error.
        let mut check_duplicate = |item: &ListenerItem, listener: &Listener| {
            let Service { host, port } = listener.service.clone();
            let Some(at) = before.insert((listener.endpoint.clone(), host, port), item.at) else {
                return Ok(());
            };
            let place = item.location(item.at);
            Err(format!("{place}: duplicate listener: same endpoint and addr as at {at}"))
        };
        for item in &layers.listeners {
            if agent.is_tcp(item) {
                let added = agent.add_tcp_item(item, &mut errors);
                errors.take(added.map_or(Ok(()), |listener| check_duplicate(item, &listener)));
                continue;
            }
            let found = item_listener(item, &mut agent, &mut errors);
            let Some((listener, tls, http_version)) = found else { continue };
            by_tls |= tls.is_some();
            let mut access = agent.access.clone();
            if let Err((entry, why)) = access.apply_listener(&item.entries) {
                errors.add(format!("{}: {}: {why}", item.location(entry.at), entry.name));
            }
            errors.take(check_duplicate(item, &listener));
            agent.add_health_check(&item.entries, false).unwrap_or_else(|(entry, why)| {
                errors.add(format!("{}: {}: {why}", item.location(entry.at), entry.name));
            });
            match access.rule(&listener.endpoint, &mut agent.users) {
                Ok(rule) => agent.settings.service_rules.push(rule),
                Err(why) => errors.add(format!("{}: access.{why}", item.location(item.at))),
            }
            if let Err(wrong) = agent.serve(listener, tls, http_version) {
                for why in wrong {
                    let key = format!("tls.{}", why.split([':', ' ']).next().unwrap_or_default());
                    let own = item.entries.iter().find(|entry| entry.name == key);
                    if own.is_none() && layers.is_given(&format!("service.{key}")) {
                        errors.add(format!("service.tls.{why}"));
                    } else {
                        let place = item.location(own.map_or(item.at, |entry| entry.at));
                        errors.add(format!("{place}: tls.{why}"));
                    }
                }
            }
        }
        if runnable && !by_tls && agent.service_tls != ClientTls::default() {
            errors.add(format!("service.tls: at least one listener's addr {NEEDS_HTTPS}"));
        }
        agent.tcp.http_keys.extend(tcp::HTTP_KEYS.iter().filter(|key| layers.is_given(key)));
        if runnable {
            agent.tcp.check(layers.listeners.len()).into_iter().for_each(|why| errors.add(why));
        }
        agent.check(&mut errors);
        layers.locate(&mut errors);
        errors.finish()?;
        agent.warnings.extend(layers.warnings());
        let mut settings = KEYS.settings(&layers);
        show_proxy(&agent.proxy, &agent.proxy_url, &mut settings);
        Ok((agent, settings))
    }

    /// Replaces all listeners with `listener`. `tls` is true if its service uses TLS.
    pub(crate) fn set_only_listener(
        &mut self,
        listener: Listener,
        tls: bool,
    ) -> Result<(), Refusal> {
        self.clear_listeners();
        if self.http_version == HttpVersion::Tcp {
            return Err(Refusal("service.protocol: use pico agent tcp for a TCP service".into()));
        }
        if let Some(unused) = self.tcp.check(1).pop() {
            return Err(Refusal(unused));
        }
        self.health_checks.extend(self.health.to_check().map(|check| (0, check)));
        let rule = self.access.rule(&listener.endpoint, &mut self.users);
        let rule = rule.map_err(|why| Refusal(format!("service.access.{why}")))?;
        self.settings.service_rules = vec![rule];
        if !tls && self.service_tls != ClientTls::default() {
            return Err(Refusal(format!("service.tls: SERVICE {NEEDS_HTTPS}")));
        }
        let tls = tls.then(|| self.service_tls.clone());
        let with_key = |why: String| format!("service.tls.{why}");
        self.serve(
            Listener { host_header: self.host_header.clone(), ..listener },
            tls,
            self.http_version,
        )
        .map_err(|wrong| Refusal(wrong.into_iter().map(with_key).collect::<Vec<_>>().join("\n")))
    }

    fn clear_listeners(&mut self) {
        self.settings.listeners.clear();
        self.settings.service_wires.clear();
        self.settings.service_protocols.clear();
        self.settings.service_rules.clear();
        self.listener_forwarding.clear();
        self.tcp.clear();
        self.health_checks.clear();
    }

    /// Returns the options of the agent's state machine.
    pub(crate) fn options(&self) -> Options {
        let mut options = Options::from(self.settings.clone());
        options.unresponsive_timeout = self.unresponsive_timeout;
        for (index, listener) in options.listeners.iter_mut().enumerate() {
            listener.health_check = self.health_checks.get(&index).cloned();
            listener.tcp = self.tcp.get(listener);
            self.listener_forwarding.get(&index).unwrap_or(&self.forwarding).apply(listener);
        }
        options
    }

    /// Returns the warnings that the agent logs at startup and that `pico config` prints.
    pub(crate) fn warnings(&self) -> Vec<Warning> {
        let mut all: Vec<_> = self.warnings.iter().cloned().map(Warning::Setting).collect();
        for (listener, wire) in self.settings.listeners.iter().zip(&self.settings.service_wires) {
            if self.tls_of(*wire).is_some_and(|profile| profile.config.tls.insecure) {
                all.push(Warning::VerificationDisabled(service_name(&listener.service, *wire)));
            }
        }
        if let ProxyChoice::Unusable(variable, why) = &self.proxy {
            all.push(Warning::ProxyUnusable((*variable).to_owned(), why.clone()));
        }
        all
    }

    /// Returns the file of CAs that are trusted for the server in addition to the system's root
    /// CAs.
    pub(crate) fn root_cas(&self) -> Option<&Path> {
        self.tls.root_cas.as_deref()
    }

    /// Returns the TLS profile of a transport, or `None` if the transport is not a direct TLS
    /// connection.
    fn tls_of(&self, wire: Wire) -> Option<&Profile> {
        let Wire::Profile(number) = wire else { return None };
        match self.profiles.get(usize::try_from(number).ok()?)? {
            DialProfile::Tls(profile) => Some(profile),
            DialProfile::Connect(_) => None,
        }
    }

    /// Adds a listener. The agent connects to its service over TLS if `tls` is set.
    pub(crate) fn serve(
        &mut self,
        listener: Listener,
        tls: Option<ClientTls>,
        http_version: HttpVersion,
    ) -> Result<(), Vec<String>> {
        let (mut wire, mut http2) = (Wire::Plain, Wire::Plain);
        if let Some(tls) = tls {
            // The HTTP version is negotiated with ALPN, so each version needs its own TLS profile.
            wire = self.add_tls_profile(&tls, &listener)?;
            http2 = self.add_tls_profile(&ClientTls { http2: true, ..tls }, &listener)?;
        }
        self.settings.listeners.push(listener);
        self.settings.service_wires.push(wire);
        self.settings.service_protocols.push(http_version.to_protocol(http2));
        Ok(())
    }

    /// Adds a TLS profile for a listener's service and returns the transport that refers to it.
    fn add_tls_profile(
        &mut self,
        tls: &ClientTls,
        listener: &Listener,
    ) -> Result<Wire, Vec<String>> {
        let dialed = tls.name(&listener.service.host).map_err(|why| vec![why])?;
        let profile = match virtual_host(&listener.host_header) {
            Some(name) if tls.server_name.is_none() => {
                Profile { config: self.tls_config(tls, Some(dialed))?, name }
            }
            Some(_) | None => Profile { config: self.tls_config(tls, None)?, name: dialed },
        };
        Ok(self.add(DialProfile::Tls(profile)))
    }

    fn profile(&self, tls: &ClientTls, host: &str) -> Result<Profile, Vec<String>> {
        let name = tls.name(host).map_err(|why| vec![why])?;
        Ok(Profile { config: self.tls_config(tls, None)?, name })
    }

    /// Returns a TLS configuration that also accepts certificates for `alias`.
    fn tls_config(
        &self,
        tls: &ClientTls,
        alias: Option<ServerName<'static>>,
    ) -> Result<Arc<ReloadedConfig>, Vec<String>> {
        // Reuse an identical TLS configuration: many services may share the same settings, and the
        // system's list of root CAs is large.
        let is_same = |config: &ReloadedConfig| config.tls == *tls && config.alias == alias;
        let config = self.profiles.iter().find_map(|known| match known {
            DialProfile::Tls(known) if is_same(&known.config) => Some(Arc::clone(&known.config)),
            DialProfile::Tls(_) | DialProfile::Connect(_) => None,
        });
        config.map_or_else(|| ReloadedConfig::open_with_alias(tls, alias), Ok)
    }

    fn add(&mut self, profile: DialProfile) -> Wire {
        self.profiles.push(profile);
        Wire::Profile(u32::try_from(self.profiles.len() - 1).unwrap_or(u32::MAX))
    }

    /// Selects the HTTP proxy and the TLS settings for the connection to the server.
    fn check_server(&mut self, errors: &mut ConfigErrors) {
        let Server { host, port, .. } = self.settings.server.clone();
        self.proxy = self.proxy_url.choose((&host, port), self.secure, proxy::variable);
        let mut report = |wrong: Vec<String>| {
            for why in wrong {
                errors.add(format!("connect.tls.{why}"));
            }
        };
        let tls = self.secure.then(|| self.profile(&self.tls, &host).map_err(&mut report).ok());
        let tls = tls.flatten();
        if let Some(profile) = tls.clone() {
            self.settings.wire = self.add(DialProfile::Tls(profile));
        }
        // An HTTPS proxy is verified against the same root CAs as the server.
        let roots = ClientTls { root_cas: self.tls.root_cas.clone(), ..ClientTls::default() };
        let mut used = self.secure;
        if let ProxyChoice::By(proxy, _) = self.proxy.clone() {
            let mut request =
                ConnectRequest::new(&format_host_port(&host, port), proxy.user.as_deref(), tls);
            if proxy.tls {
                used |= self.tls == roots;
                if let Ok(profile) = self.profile(&roots, &proxy.host).map_err(report) {
                    request = request.by_tls(profile);
                }
            }
            let wire = self.add(DialProfile::Connect(request));
            self.settings.proxy = Some(Proxy { host: proxy.host, port: proxy.port, wire });
        }
        if !used && self.tls != ClientTls::default() {
            errors
                .add("connect.tls: connect.url must start with https:// to use TLS options".into());
        }
    }

    /// Reads the token file and validates constraints that involve several keys.
    fn check(&mut self, errors: &mut ConfigErrors) {
        if let Some(file) = &self.token_file {
            if self.settings.token.is_some() {
                errors.add(
                    "connect.token-file: conflicts with connect.token; set only one of them".into(),
                );
            }
            self.settings.token = errors.take(read_token(file));
            self.settings.fresh_tokens = true;
        }
        self.check_server(errors);
        errors.take(self.settings.check().map_err(|why| why.to_string()));
    }
}

impl Default for Agent {
    fn default() -> Self {
        let server = Server { host: "localhost".into(), port: 8002, prefix: String::new() };
        let me = Identity {
            id: process::host_name().unwrap_or_else(|| "pico-agent".into()),
            agent: concat!("pico/", env!("CARGO_PKG_VERSION")).into(),
        };
        let mut settings = Settings::new(server, me, Vec::new());
        settings.log_requests = true;
        let logs = Logs { levels: Level::Warn.into(), ..Logs::default() };
        // Accept the largest headers that any node can be configured to forward.
        let limits = Limits { head_bytes: HEAD_MAX, head_fields: FIELDS_MAX, ..Limits::default() };
        Self {
            logs,
            limits,
            settings,
            workers: 1,
            access_log: AccessLog::default(),
            unresponsive_timeout: Duration::from_secs(20),
            token_file: None,
            profiles: Vec::new(),
            secure: false,
            tls: ClientTls::default(),
            proxy_url: ProxyUrl::default(),
            proxy: ProxyChoice::default(),
            service_tls: ClientTls::default(),
            http_version: HttpVersion::default(),
            host_header: HostHeader::Keep,
            forwarding: Forwarding::default(),
            listener_forwarding: BTreeMap::new(),
            admin: None,
            warnings: Vec::new(),
            access: ServiceAccess::default(),
            tcp: TcpListeners::default(),
            health: ServiceHealth::default(),
            health_checks: BTreeMap::new(),
            users: BTreeMap::new(),
        }
    }
}

/// Replaces the masked value of `connect.proxy-url` in `settings` with the effective proxy URL,
/// without credentials.
fn show_proxy(choice: &ProxyChoice, url: &ProxyUrl, settings: &mut [Setting]) {
    let Some(setting) = settings.iter_mut().find(|setting| setting.key == proxy::KEY) else {
        return;
    };
    match choice {
        ProxyChoice::By(proxy, from) => {
            setting.value = proxy.to_string();
            if *from != proxy::KEY {
                (*from).clone_into(&mut setting.from);
            }
        }
        ProxyChoice::Direct if *url == ProxyUrl::Off => "off".clone_into(&mut setting.value),
        ProxyChoice::Direct | ProxyChoice::Unusable(..) => {}
    }
}

/// Reads the agent's current token from `file`.
pub(crate) fn read_token(file: &Path) -> Result<String, String> {
    secret::token("connect.token-file", file)
}

/// Builds a listener from the `ENDPOINT` and `SERVICE` arguments. `addr` is a port, `host:port` or
/// a URL. The flag in the result is true if the service uses TLS.
pub(crate) fn listener(endpoint: &str, addr: &str) -> Result<(Listener, bool), Refusal> {
    let endpoint = endpoint_id(endpoint).map_err(|why| format!("ENDPOINT: {why}"));
    let service = service(addr).map_err(|why| format!("SERVICE: {why}"));
    match (endpoint, service) {
        (Ok(endpoint), Ok((service, tls))) => {
            Ok((Listener { endpoint, service, host_header: HostHeader::Keep }, tls))
        }
        (Err(one), Err(other)) => Err(Refusal(format!("{one}\n{other}"))),
        (Err(one), Ok(_)) | (Ok(_), Err(one)) => Err(Refusal(one)),
    }
}

fn endpoint_id(text: &str) -> Result<EndpointId, String> {
    let wrong = || format!("expected 1 to 128 letters, digits, '-', '.', '_' or '~', not {text:?}");
    EndpointId::parse(text.as_bytes()).map_err(|_| wrong())
}

/// The end of the error message for TLS options on a service address that does not use TLS.
const NEEDS_HTTPS: &str = "must start with https:// to use TLS options";

/// Parses one item of the `listeners` list. Returns `None` if its endpoint or address is missing or
/// invalid.
fn item_listener(
    item: &ListenerItem,
    agent: &mut Agent,
    errors: &mut ConfigErrors,
) -> Option<(Listener, Option<ClientTls>, HttpVersion)> {
    let (mut tls, mut http_version) = (agent.service_tls.clone(), agent.http_version);
    let mut forwarding = agent.forwarding;
    let place = |at| item.location(at);
    let locate = |entry: &Entry, why| format!("{}: {}: {why}", place(entry.at), entry.name);
    let (mut endpoint, mut addr, mut host_header) = (None, None, None);
    for entry in &item.entries {
        match entry.name.as_str() {
            "endpoint" => endpoint = Some(entry),
            "addr" => addr = Some(entry),
            "host-header" | "protocol" | "forwarded-host" | "retry-for" if entry.unset => {}
            "forwarded-host" => {
                errors.take(forwarding.set_host(&entry.text).map_err(|why| locate(entry, why)));
            }
            "retry-for" => {
                let result = forwarding.set_retry_for(&entry.text);
                errors.take(result.map_err(|why| locate(entry, why)));
            }
            "host-header" => host_header = Some(entry),
            "access.methods" | "access.paths" | "access.networks" | "access.users-file" => {}
            "proxy-protocol" => {
                errors.add(format!("{}: {}: {}", place(entry.at), entry.name, tcp::ONLY_TCP));
            }
            "protocol" => match HttpVersion::parse(&entry.text) {
                Ok(found) => http_version = found,
                Err(why) => errors.add(format!("{}: {}: {why}", place(entry.at), entry.name)),
            },
            "tls.root-cas" => drop(file(&mut tls.root_cas, &entry.text)),
            "tls.cert" => drop(file(&mut tls.cert, &entry.text)),
            "tls.key" => drop(file(&mut tls.key, &entry.text)),
            "tls.server-name" => drop(name(&mut tls.server_name, &entry.text)),
            "tls.insecure-skip-verify" => match flag(&entry.text) {
                Ok(found) => tls.insecure = found,
                Err(why) => errors.add(format!("{}: {}: {why}", place(entry.at), entry.name)),
            },
            name if ServiceHealth::has_key(name) => {}
            _ => errors.add(unknown_key(item, entry)),
        }
    }
    let endpoint = errors.take(endpoint.ok_or_else(|| missing_key(item, "endpoint")));
    let addr = errors.take(addr.ok_or_else(|| missing_key(item, "addr")));
    let (endpoint, addr) = (endpoint?, addr?);
    let id = errors.take(endpoint_id(&endpoint.text).map_err(|why| locate(endpoint, why)));
    let service = errors.take(service(&addr.text).map_err(|why| locate(addr, why)));
    let host_header = host_header.map_or(agent.host_header.clone(), |entry| {
        host_header_of(&entry.text).unwrap_or_else(|why| {
            // The first configuration format (format 1) accepted any valid header value as
            // `host-header`. To keep such files working, log a warning for these values instead of
            // failing.
            if entry.text.is_empty() || !valid_value(entry.text.as_bytes()) {
                errors.add(locate(entry, why));
                return HostHeader::Keep;
            }
            agent.warnings.push(format!("{}; using the value as is", locate(entry, why)));
            HostHeader::Value(entry.text.clone())
        })
    });
    let (service, secure) = service?;
    if let Some(entry) = item.entries.iter().find(|entry| entry.name.starts_with("tls."))
        && !secure
    {
        errors.add(locate(entry, format!("addr {NEEDS_HTTPS}")));
    }
    let listener = Listener { endpoint: id?, service, host_header };
    agent.listener_forwarding.insert(agent.settings.listeners.len(), forwarding);
    Some((listener, secure.then_some(tls), http_version))
}

fn unknown_key(item: &ListenerItem, entry: &Entry) -> String {
    format!("{}: {}", item.location(entry.key), unknown(&entry.name, KEYS.listener.iter().copied()))
}

pub(super) fn missing_key(item: &ListenerItem, name: &str) -> String {
    format!("{}: this listener is missing the required key {name}", item.location(item.at))
}

/// Returns the name in a fixed `Host` header, if it is a DNS name and so can be sent as SNI.
fn virtual_host(header: &HostHeader) -> Option<ServerName<'static>> {
    let HostHeader::Value(value) = header else { return None };
    let name = value.split(':').next()?;
    DnsName::try_from(name.to_owned()).ok().map(ServerName::DnsName)
}

/// Parses a `host-header` value: `keep`, `rewrite` or a fixed host.
fn host_header_of(text: &str) -> Result<HostHeader, String> {
    let lower = text.to_ascii_lowercase();
    // Treat a keyword with one letter missing as a typo. Other near matches could be real host
    // names.
    let short =
        |word: &&&str| lower.len() < word.len() && strsim::damerau_levenshtein(&lower, word) == 1;
    match lower.as_str() {
        "keep" | "preserve" => Ok(HostHeader::Keep),
        "rewrite" => Ok(HostHeader::Rewrite),
        _ if text.is_empty()
            || flag(text).is_ok()
            || !text.bytes().all(|b| b.is_ascii_graphic() && !b"/\"'".contains(&b)) =>
        {
            Err(format!("expected keep, rewrite or a host, not {text:?}"))
        }
        _ => match ["keep", "rewrite"].iter().find(short) {
            Some(word) => {
                Err(format!("did you mean {word}? To use {text} as a host name, add a port"))
            }
            None => Ok(HostHeader::Value(text.to_owned())),
        },
    }
}
