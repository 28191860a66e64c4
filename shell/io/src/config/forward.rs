//! The configuration of `pico forward`.

use super::agent::parse_tcp_endpoint;
use super::document::LISTENERS_KEY;
use super::key::{Key, Keys, key};
use super::layers::Sources;
use super::listener_item::ListenerItem;
use super::tls::{self, client_tls, set_file};
use super::value::{parse_duration, parse_positive_duration};
use super::{ConfigErrors, ProfileInUse, Refusal, SavedLogin, Setting, Warning};
use crate::auth::names::full_name;
use crate::log::{Format, Levels, Logs, Part};
use crate::parse::address::{format_host_port, split_url};
use crate::parse::channel::{Channel, Token};
use crate::parse::config_error::ConfigError;
use crate::parse::{invite, secret};
use crate::transport::proxy::{self, ProxyChoice, ProxyUrl};
use crate::transport::stream::{ConnectRequest, DialProfile};
use crate::transport::tls::{ClientTls, Profile, SuppliedTls};
use pico_core::Limits;
use pico_core::agent::{BearerToken, Proxy, Server};
use pico_core::head::valid_target;
use pico_core::host::Transport;
use pico_core::internal::forward::Options;
use pico_core::internal::memory::MemoryBudget;
use pico_core::routing::EndpointId;
use std::collections::BTreeSet;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, ToSocketAddrs as _};
use std::path::PathBuf;
use std::time::Duration;

/// The configuration of `pico forward`.
#[derive(Clone, Debug)]
pub struct Forward {
    /// The log format and levels.
    pub logs: Logs,
    pub(crate) limits: Limits,
    /// The server to connect to.
    pub server: Server,
    /// The token to present.
    pub token: Option<String>,
    /// Whether the initial token is that of an HTTPS invite.
    token_requires_tls: bool,
    /// The file that contains the token.
    pub token_file: Option<PathBuf>,
    /// Each endpoint with the local addresses to listen on.
    pub listeners: Vec<(EndpointId, Vec<SocketAddr>)>,
    /// Whether an endpoint's name can be short. The libraries use names exactly as given.
    pub accepts_short_names: bool,
    /// The transport to the server, unless it is plain TCP.
    pub(crate) dial_profile: Option<DialProfile>,
    pub(crate) proxy: ProxyChoice,
    /// The problems that do not prevent a start.
    pub warnings: Vec<Warning>,
    /// The user's profile, if it supplies the server.
    pub login_profile: Option<ProfileInUse>,
    /// The user's profile, if it also supplies the token.
    pub(crate) saved_login: Option<SavedLogin>,
    /// Whether the connection to the server uses TLS.
    pub(crate) secure: bool,
    tls: ClientTls,
    proxy_url: ProxyUrl,
    grace_period: Duration,
    /// Shared by all forwarders with this configuration or a clone of it.
    budget: MemoryBudget,
}

impl Forward {
    /// Loads the configuration from the defaults, the file, the environment and the flags, in
    /// increasing precedence. Also returns the effective value of each key.
    pub fn load(sources: Sources) -> Result<(Self, Vec<Setting>), Refusal> {
        let mut forward = Self::default();
        let mut errors = ConfigErrors::default();
        let layers = KEYS.load(&mut forward, sources, &mut errors);
        for item in &layers.listeners {
            let Some((endpoint, all)) = parse_listener_item(item, &mut errors) else { continue };
            let addr = all[0];
            if addr.port() != 0 && forward.listeners.iter().any(|(_, other)| other[0] == addr) {
                errors.add(format!(
                    "{}: another listener has the addr {addr}",
                    item.location(item.position)
                ));
            }
            forward.listeners.push((endpoint, all));
        }
        // A listener on `[::1]:PORT` takes that address from a listener on `PORT`.
        let named: BTreeSet<_> = forward.listeners.iter().map(|(_, all)| all[0]).collect();
        for (_, all) in &mut forward.listeners {
            let first = all[0];
            all.retain(|addr| *addr == first || addr.port() == 0 || !named.contains(addr));
        }
        errors.ok_or_record(forward.read_token());
        errors.ok_or_record_all("tls.", forward.select_transport(&layers.supplied_tls));
        let requires_tls = forward.token_requires_tls || layers.profile_token_requires_tls;
        if let Err(why) = forward.channel().check(requires_tls) {
            errors.report("url", why);
        }
        // TLS variables may be meant for other commands, but a flag or a key in the file is not.
        let mut settings = KEYS.effective_settings(&layers);
        let is_explicit = |row: &&Setting| {
            row.key.starts_with("tls.") && row.from != "default" && !row.from.starts_with("PICO_")
        };
        for Setting { key, .. } in settings.iter().filter(is_explicit) {
            let for_proxy = matches!(&forward.proxy, ProxyChoice::Via(proxy, _) if proxy.tls);
            if !(forward.secure || for_proxy && key == "tls.root-cas") {
                errors.report(key, "url must start with https:// to use TLS options");
            }
        }
        layers.add_locations(&mut errors);
        errors.finish()?;
        forward.login_profile.clone_from(&layers.profile);
        let login = layers.profile.as_ref().filter(|_| layers.has_token_from_profile);
        forward.saved_login = login
            .zip(forward.token.as_ref())
            .map(|(profile, token)| SavedLogin::for_forwarder(profile, token));
        forward.warnings.extend(layers.warnings().into_iter().map(Warning::Setting));
        if let ProxyChoice::Via(proxy, _) = &forward.proxy
            && let Some(row) = settings.iter_mut().find(|row| row.key == PROXY_URL)
        {
            row.value = proxy.to_string();
        }
        Ok((forward, settings))
    }

    /// Returns the options of the state machine for one endpoint.
    pub(crate) fn options(&self, endpoint: EndpointId) -> Options {
        let proxy = match self.proxy.clone() {
            ProxyChoice::Via(to, _) => {
                Some(Proxy { host: to.host, port: to.port, wire: PROFILE_TRANSPORT })
            }
            ProxyChoice::Direct | ProxyChoice::Unusable(..) => None,
        };
        Options {
            full_name: self.full_name(&endpoint),
            endpoint,
            server: self.server.clone(),
            transport: if self.secure { PROFILE_TRANSPORT } else { Transport::Plain },
            proxy,
            token: self.token.clone().map(BearerToken),
            grace_period: self.grace_period,
            memory_budget: self.budget.clone(),
        }
    }

    /// Returns the name to try if the server refuses `endpoint`.
    fn full_name(&self, endpoint: &EndpointId) -> Option<EndpointId> {
        let token = self.token.as_deref().filter(|_| self.accepts_short_names);
        parse_tcp_endpoint(&full_name(token, endpoint.as_str())?).ok()
    }

    /// Returns the server's address as messages show it.
    pub fn server_name(&self) -> String {
        format_host_port(&self.server.host, self.server.port)
    }

    /// Returns how the token travels to the server.
    pub fn channel(&self) -> Channel {
        Channel::new(&self.server.host, self.secure, matches!(self.proxy, ProxyChoice::Via(..)))
    }

    fn set_token(&mut self, token: Option<Token>) {
        self.token_requires_tls = token.as_ref().is_some_and(|token| token.requires_tls);
        self.token = token.map(|token| token.text);
    }

    fn read_token(&mut self) -> Result<(), ConfigError> {
        if let Some(file) = &self.token_file {
            if self.token.is_some() {
                return Err(ConfigError::new(
                    "token-file",
                    "conflicts with token; set only one of them",
                ));
            }
            let token = secret::read_token("token-file", file, invite::TOKEN_TAG)
                .map_err(|why| ConfigError::complete("token-file", why))?;
            self.set_token(Some(token));
        }
        if self.token.as_ref().is_some_and(|token| !valid_target(token.as_bytes())) {
            let key = if self.token_file.is_some() { "token-file" } else { "token" };
            return Err(ConfigError::new(
                key,
                "expected only visible ASCII characters, without spaces",
            ));
        }
        Ok(())
    }

    /// Selects the HTTP proxy and loads the TLS files.
    fn select_transport(&mut self, supplied: &SuppliedTls) -> Result<(), Vec<ConfigError>> {
        let Server { host, port, .. } = &self.server;
        self.proxy = self.proxy_url.choose((host, *port), self.secure, proxy::env_var);
        let open = || Profile::open_with(&self.tls, host, supplied);
        let tls = self.secure.then(open).transpose()?;
        self.dial_profile = match &self.proxy {
            ProxyChoice::Via(proxy, _) => {
                let target = format_host_port(host, *port);
                let mut request = ConnectRequest::new(&target, proxy.credentials.as_deref(), tls);
                if proxy.tls {
                    let root_cas = self.tls.root_cas.clone();
                    let roots = ClientTls { root_cas, ..ClientTls::default() };
                    request = request.by_tls(Profile::open(&roots, &proxy.host)?);
                }
                Some(DialProfile::Connect(request))
            }
            ProxyChoice::Unusable(variable, why) => {
                let warning = format!("{variable}: {why}; connecting without a proxy");
                self.warnings.push(Warning::Setting(warning));
                tls.map(DialProfile::Tls)
            }
            ProxyChoice::Direct => tls.map(DialProfile::Tls),
        };
        Ok(())
    }
}

impl Default for Forward {
    fn default() -> Self {
        Self {
            logs: Logs::default(),
            // A node responds only after the agent has connected, which may take several attempts.
            limits: Limits { handshake_timeout: Duration::from_secs(30), ..Limits::default() },
            server: Server { host: "localhost".into(), port: 8001, prefix: String::new() },
            token: None,
            token_requires_tls: false,
            token_file: None,
            listeners: Vec::new(),
            accepts_short_names: false,
            dial_profile: None,
            proxy: ProxyChoice::default(),
            warnings: Vec::new(),
            login_profile: None,
            saved_login: None,
            secure: false,
            tls: ClientTls::default(),
            proxy_url: ProxyUrl::default(),
            grace_period: Duration::from_secs(10),
            budget: crate::sys::memory::default_budget(),
        }
    }
}

/// Parses `[HOST:]PORT` like `ssh -L`. Returns at least one address, with IPv4 addresses first.
pub fn parse_local_addresses(text: &str) -> Result<Vec<SocketAddr>, String> {
    if let Ok(address) = text.parse() {
        return Ok(vec![address]);
    }
    let wrong = || format!("expected a port or an address like 127.0.0.1:15432, not {text:?}");
    let (host, port) = text.rsplit_once(':').unwrap_or(("localhost", text));
    let port: u16 = port.parse().map_err(|_| wrong())?;
    let bracketed = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
    match bracketed.unwrap_or(host) {
        "" | "*" => Ok(vec![(Ipv6Addr::UNSPECIFIED, port).into()]),
        host if host.eq_ignore_ascii_case("localhost") => {
            Ok(vec![(Ipv4Addr::LOCALHOST, port).into(), (Ipv6Addr::LOCALHOST, port).into()])
        }
        host if host.contains(':') && bracketed.is_none() => Err(wrong()),
        host => {
            let found: BTreeSet<_> = (host, port).to_socket_addrs().into_iter().flatten().collect();
            if found.is_empty() {
                return Err(format!(
                    "cannot resolve {host}; check the host name, or use an IP address"
                ));
            }
            Ok(found.into_iter().collect())
        }
    }
}

/// Parses one item of the `listeners` list.
fn parse_listener_item(
    item: &ListenerItem,
    errors: &mut ConfigErrors,
) -> Option<(EndpointId, Vec<SocketAddr>)> {
    for entry in &item.entries {
        if !KEYS.is_listener_key(&entry.name) {
            errors.add(item.unknown_key_error(entry, KEYS.allowed_in_listener));
        } else if entry.is_list_item {
            let why = format!("expected one value; add an item to {LISTENERS_KEY}");
            errors.add(item.value_error(entry, why));
        }
    }
    let [endpoint, addr] = item.require_endpoint_and_addr(errors)?;
    let id = item.parse_value(endpoint, errors, parse_tcp_endpoint);
    id.zip(item.parse_value(addr, errors, parse_local_addresses))
}

/// The transport that refers to [`Forward::dial_profile`].
const PROFILE_TRANSPORT: Transport = Transport::Profile(0);
const PROXY_URL: &str = "proxy-url";

/// All configuration keys of `pico forward`.
pub static KEYS: Keys<Forward> = Keys {
    groups: &[
        ("Server connection", SERVER),
        ("Server TLS", client_tls!("tls", tls)),
        ("Shutdown and logging", PROCESS),
    ],
    common: &[
        ("url", "URL of the proxy port"),
        ("token-file", "File with the token to present to the server"),
        ("tls.root-cas", "Additional CAs to trust for the server"),
    ],
    secret_names: &["token", PROXY_URL],
    allowed_in_listener: &["endpoint", "addr"],
    unsupported: &[],
};

const SERVER: &[Key<Forward>] = &[
    key("url", "URL", "http://localhost:8001").help("URL of the server's proxy port").set(
        |f, text| {
            let ((host, port), path, secure) = split_url(text, &["http", "ws"])?;
            if !valid_target(format!("{host}{path}").as_bytes()) || path.contains(['?', '#']) {
                return Err("expected a URL without a query, spaces or non-ASCII characters".into());
            }
            let prefix = path.trim_end_matches('/').to_owned();
            f.server = Server { host, port, prefix };
            f.secure = secure;
            Ok(())
        },
    ),
    key("token", "TOKEN", "")
        .help("Token to present to the server, or an invite")
        .set(|f, text| secret::parse_token(text).map(|token| f.set_token(token))),
    key("token-file", "FILE", "")
        .help("File that contains the token on a single line. The file is reloaded when it changes")
        .set(|f, text| set_file(&mut f.token_file, text)),
    key("timeout", "DURATION", "(5s to connect, 30s for the handshake)")
        .help("Timeout for connecting to one server address and, separately, for the handshake")
        .set(|f, text| {
            let found = parse_positive_duration(text)?;
            f.limits.dial_timeout = found;
            f.limits.handshake_timeout = found;
            Ok(())
        }),
    Key::proxy_url(PROXY_URL, |f, text| ProxyUrl::parse(text).map(|found| f.proxy_url = found)),
];

const PROCESS: &[Key<Forward>] = &[
    key("grace-period", "DURATION", "10s")
        .help("Maximum time for open connections to finish after a shutdown signal")
        .set(|f, text| parse_duration(text).map(|found| f.grace_period = found)),
    key("log.level", "LEVEL", "info")
        .help(
            "Log level: off, error, warn, info or debug. Override it per component (request, \
               process) as in info,request=warn",
        )
        .set(|f, text| {
            Levels::parse(text, &[Part::Request, Part::Process]).map(|found| f.logs.levels = found)
        }),
    Key::log_format(|f, text| Format::parse(text).map(|found| f.logs.format = found)),
];
