//! Listeners for TCP and UDP endpoints (`spec/tcp.md`, `spec/udp.md`).

use super::health_check::NOT_FOR_TCP;
use super::listener::{ListenerSettings, Target};
use super::listener_keys::{ListenerKey, ListenerKind, Section};
use super::{Agent, HttpVersion, parse_endpoint_id};
use crate::config::Refusal;
use crate::config::layers::Layers;
use crate::parse::address::{parse_authority, parse_service, parse_unix_service};
use crate::parse::config_error::ConfigError;
use crate::transport::tls::ClientTls;
use pico_core::agent::{ListenerOptions, Service, TcpOptions};
use pico_core::internal::server::{Protocol, RouteKey};
use pico_core::routing::EndpointId;

impl Agent {
    /// Replaces all listeners with a TCP listener.
    pub fn set_only_tcp_listener(&mut self, listener: ListenerOptions) -> Result<(), Refusal> {
        if !matches!(self.defaults.protocol, HttpVersion::Auto | HttpVersion::Tcp) {
            return Err(Refusal("service.protocol: pico agent tcp supports only tcp".into()));
        }
        if self.defaults.health.is_http() {
            return Err(Refusal(format!("service.health-check: {NOT_FOR_TCP}")));
        }
        self.set_only_raw_listener(listener, ListenerKind::Tcp)
    }

    /// Replaces all listeners with a UDP listener.
    pub fn set_only_udp_listener(&mut self, listener: ListenerOptions) -> Result<(), Refusal> {
        if !matches!(self.defaults.protocol, HttpVersion::Auto | HttpVersion::Udp) {
            return Err(Refusal("service.protocol: pico agent udp supports only udp".into()));
        }
        if self.defaults.health.probe.is_some() {
            return Err(Refusal(format!("service.health-check: {NOT_FOR_UDP}")));
        }
        self.set_only_raw_listener(listener, ListenerKind::Udp)
    }

    fn set_only_raw_listener(
        &mut self,
        listener: ListenerOptions,
        kind: ListenerKind,
    ) -> Result<(), Refusal> {
        self.clear_listeners();
        self.add_raw_listener(listener, kind, &mut self.defaults.clone())
            .map_err(|why| Refusal(format!("service.{why}")))?;
        self.check_replaced_listeners()?;
        let mut unused = self.unused_key_errors(1);
        if self.defaults.tls != ClientTls::default() {
            unused.push(ConfigError::new("service.tls", ONLY_HTTP));
        }
        if unused.is_empty() { Ok(()) } else { Err(Refusal::from_errors(&unused)) }
    }

    /// Adds a TCP or UDP listener. Fails if it has a restriction that raw data would bypass.
    pub(super) fn add_raw_listener(
        &mut self,
        mut listener: ListenerOptions,
        kind: ListenerKind,
        settings: &mut ListenerSettings,
    ) -> Result<(), String> {
        let access = &mut settings.access;
        let http_key = access.first_http_only_key();
        let target = if kind == ListenerKind::Udp {
            let user_key = if access.is_set("allow") { "allow" } else { "private" };
            if let Some(key) = http_key.or(access.is_private_tcp().then_some(user_key)) {
                return Err(format!(
                    "access.{key}: cannot be enforced on a UDP listener; use access.networks"
                ));
            }
            Target::Udp
        } else if let Some(key) = http_key {
            return Err(format!("access.{key}: cannot be enforced on a TCP listener"));
        } else {
            Target::Tcp
        };
        listener.colleagues =
            access.take_colleagues(&listener.endpoint).map_err(|why| format!("access.{why}"))?;
        if access.public && access.private {
            return Err(PUBLIC_CONFLICT.into());
        } else if access.public {
            self.warnings.push(format!("{}: {PUBLIC_ONLY_HTTP}", listener.endpoint));
        }
        listener.rule = self.compile_rule(access, &listener.endpoint, None)?;
        self.add_listener(listener, target, settings).map_err(|why| ConfigError::join(why, "", ""))
    }

    pub(crate) fn has_udp_listeners(&self) -> bool {
        self.count_udp_listeners() > 0
    }

    /// Returns an error for each agent-wide key that applies to none of the `total` listeners.
    pub(super) fn unused_key_errors(&self, total: usize) -> Vec<ConfigError> {
        let tcp = self.raw_listeners().filter(|options| !options.udp).count();
        let udp = self.count_udp_listeners();
        let mut errors = Vec::new();
        if self.defaults.proxy_protocol.is_some() && tcp == 0 {
            let why = if udp == 0 { ONLY_TCP } else { NO_PROXY_PROTOCOL_FOR_UDP };
            errors.push(ConfigError::new("service.proxy-protocol", why));
        }
        if total > 0 && tcp + udp == total {
            errors.extend(self.given_http_keys.iter().map(|key| ConfigError::new(key, ONLY_HTTP)));
        }
        errors
    }

    fn count_udp_listeners(&self) -> usize {
        self.raw_listeners().filter(|options| options.udp).count()
    }

    /// Iterates over the options of the TCP and UDP listeners.
    fn raw_listeners(&self) -> impl Iterator<Item = TcpOptions> {
        self.options.listeners.iter().filter_map(|listener| listener.tcp)
    }
}

/// Returns the agent-wide keys that are set and that have no effect on TCP and UDP listeners.
/// Restrictions and TLS keys have their own errors.
pub(super) fn given_http_keys(layers: &Layers) -> Vec<String> {
    let http_only = |section| {
        ListenerKey::agent_wide(section)
            .filter(|row| row.is_http_only() && !row.key.is_security_setting)
            .map(|row| format!("service.{}", row.name()))
    };
    let sections = [Section::Connection, Section::Forwarding, Section::Headers, Section::Health];
    let mut keys: Vec<_> = sections.into_iter().flat_map(http_only).collect();
    keys.extend(["service.timeout.body".into(), "service.keep-alive".into()]);
    keys.extend(http_only(Section::Access));
    keys.push("access-log.query".into());
    keys.retain(|key| layers.is_given(key));
    keys
}

/// Builds a TCP listener from the `ENDPOINT` and `SERVICE` arguments.
pub fn parse_tcp_listener(endpoint: &str, addr: &str) -> Result<ListenerOptions, Refusal> {
    let (endpoint, service) =
        super::parse_arguments(parse_tcp_endpoint(endpoint), parse_tcp_service(addr))?;
    Ok(ListenerOptions::new(endpoint, service))
}

/// Builds a UDP listener from the `ENDPOINT` and `SERVICE` arguments.
pub fn parse_udp_listener(endpoint: &str, addr: &str) -> Result<ListenerOptions, Refusal> {
    let (endpoint, service) =
        super::parse_arguments(parse_tcp_endpoint(endpoint), parse_udp_service(addr))?;
    Ok(ListenerOptions::new(endpoint, service))
}

/// Parses the ID of a TCP endpoint.
pub fn parse_tcp_endpoint(text: &str) -> Result<EndpointId, String> {
    let id = parse_endpoint_id(text)?;
    let wrong = "the ID of a TCP endpoint has at most 123 characters and does not start with '~'";
    RouteKey::new(Protocol::Tcp, id).map(|key| key.id).map_err(|_| wrong.into())
}

/// Parses the address of a TCP service: a local port, `host:port` or `unix:PATH`, with an optional
/// `tcp://`.
pub(super) fn parse_tcp_service(text: &str) -> Result<Service, String> {
    let addr = without_scheme(text, "tcp");
    if let Some(socket) = parse_unix_service(addr) {
        return socket;
    }
    if addr.starts_with(['/', '.']) {
        return Err("expected a port or HOST:PORT; for a Unix socket, write unix:PATH".into());
    }
    // The error does not repeat a URL, which may contain a password.
    if addr.contains("//") {
        return Err("expected a port or HOST:PORT for a TCP service, not a URL".into());
    }
    let port = addr.rsplit_once(':').map_or(addr, |(_, port)| port);
    let is_port = |text: &str| text.parse::<u16>().is_ok();
    if port.split_once('-').is_some_and(|(first, last)| is_port(first) && is_port(last)) {
        return Err(PORT_RANGE_MESSAGE.into());
    }
    if !addr.bytes().all(|byte| byte.is_ascii_digit()) && !addr.starts_with(':') {
        parse_authority(addr, None)?;
    }
    Ok(parse_service(addr)?.0)
}

/// Parses the address of a UDP service: a local port, or `host:port` with an optional `udp://`.
pub(super) fn parse_udp_service(text: &str) -> Result<Service, String> {
    let addr = without_scheme(text, "udp");
    if addr.contains('/') || parse_unix_service(addr).is_some() {
        return Err("expected a port or HOST:PORT for a UDP service".into());
    }
    parse_tcp_service(addr)
}

fn without_scheme<'a>(addr: &'a str, scheme: &str) -> &'a str {
    addr.split_once("://")
        .filter(|(found, _)| found.eq_ignore_ascii_case(scheme))
        .map_or(addr, |(_, rest)| rest)
}

pub(super) const ONLY_HTTP: &str = "applies only to HTTP listeners, not to TCP or UDP";
const PORT_RANGE_MESSAGE: &str = "expected one port, not a range; for each port, run an agent or \
    add a listener with its own endpoint name";
pub(super) const NOT_FOR_UDP: &str = "does not apply to UDP listeners";
const NO_PROXY_PROTOCOL_FOR_UDP: &str = "applies only to TCP listeners; a UDP service cannot get \
    the client's address, so filter clients with access.networks or access.deny-networks";
pub(super) const ONLY_TCP: &str =
    "applies only to TCP listeners; an HTTP service gets the client's address in X-Forwarded-For";

const PUBLIC_CONFLICT: &str = "access.public: conflicts with access.private (--private) and \
    access.allow (--allow); set only one of them";
const PUBLIC_ONLY_HTTP: &str = "access.public (--public) opens only HTTP endpoints; to admit \
    clients without a token, use --public-port, or a rule with access: public";
