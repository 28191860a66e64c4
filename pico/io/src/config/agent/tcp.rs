//! Listeners for TCP and UDP endpoints (`spec/tcp.md`, `spec/udp.md`).

use super::access::ServiceAccess;
use super::health_check::{NOT_FOR_TCP, ServiceHealth};
use super::public_ports::{self, PublicPort};
use super::{Agent, HttpVersion, KEYS, parse_endpoint_id};
use crate::config::listener_item::ListenerItem;
use crate::config::{ConfigErrors, Refusal};
use crate::parse::address::{parse_authority, parse_service, parse_unix_service};
use crate::parse::suggest::parse_keyword;
use crate::parse::yaml::Entry;
use crate::transport::tls::ClientTls;
use pico_core::agent::{HostHeader, Listener, ListenerOptions, Service, TcpOptions};
use pico_core::internal::agent::ProxyProtocol;
use pico_core::internal::server::{Protocol, RouteKey};
use pico_core::routing::EndpointId;
use std::collections::{BTreeMap, BTreeSet};

/// The settings of an agent's TCP and UDP listeners.
#[derive(Clone, Default, Debug)]
pub(super) struct TcpListeners {
    /// The default for `proxy-protocol`. A listener can override it.
    pub(super) proxy_protocol: Option<ProxyProtocol>,
    /// The options of each TCP listener, by endpoint, host and port.
    options: BTreeMap<(EndpointId, String, u16), TcpOptions>,
    /// The indexes of the UDP listeners, which can have the address of a TCP listener.
    udp_indexes: BTreeSet<usize>,
    /// Those of [`HTTP_KEYS`] that the user has set.
    pub(super) http_keys: Vec<&'static str>,
}

impl TcpListeners {
    /// Returns the options of a listener, or `None` if it serves HTTP.
    pub(super) fn get(&self, index: usize, listener: &ListenerOptions) -> Option<TcpOptions> {
        if self.udp_indexes.contains(&index) {
            let mut options = TcpOptions::default();
            options.udp = true;
            return Some(options);
        }
        let Service { host, port } = listener.service.clone();
        self.options.get(&(listener.endpoint.clone(), host, port)).copied()
    }

    pub(super) fn has_private(&self) -> bool {
        self.options.values().any(|tcp| tcp.private)
    }

    pub(super) fn clear(&mut self) {
        self.options.clear();
        self.udp_indexes.clear();
    }

    /// Rejects agent-wide keys that apply to none of the `total` listeners.
    pub(super) fn reject_unused_keys(&self, total: usize) -> Vec<String> {
        let unused = self.proxy_protocol.filter(|_| self.options.is_empty());
        let http_keys = self
            .http_keys
            .iter()
            .filter(|_| self.options.len() + self.udp_indexes.len() == total && total > 0);
        let why = if self.udp_indexes.is_empty() { ONLY_TCP } else { NO_PROXY_PROTOCOL_FOR_UDP };
        let unused = unused.map(|_| format!("service.proxy-protocol: {why}"));
        unused.into_iter().chain(http_keys.map(|key| format!("{key}: {ONLY_HTTP}"))).collect()
    }
}

impl Agent {
    /// Replaces all listeners with a TCP listener.
    #[doc(hidden)]
    pub fn set_only_tcp_listener(&mut self, listener: Listener) -> Result<(), Refusal> {
        if !matches!(self.http_version, HttpVersion::Auto | HttpVersion::Tcp) {
            return Err(Refusal("service.protocol: pico agent tcp supports only tcp".into()));
        }
        if self.health.is_http() {
            return Err(Refusal(format!("service.health-check: {NOT_FOR_TCP}")));
        }
        self.clear_listeners();
        self.health_checks.extend(self.health.to_check().map(|check| (0, check)));
        let access = self.access.clone();
        self.add_tcp_listener(listener, &access, self.tcp.proxy_protocol)
            .map_err(|why| Refusal(format!("service.{why}")))?;
        self.check_only_raw_listener()
    }

    /// Replaces all listeners with a UDP listener.
    #[doc(hidden)]
    pub fn set_only_udp_listener(&mut self, listener: Listener) -> Result<(), Refusal> {
        if !matches!(self.http_version, HttpVersion::Auto | HttpVersion::Udp) {
            return Err(Refusal("service.protocol: pico agent udp supports only udp".into()));
        }
        if self.health.to_check().is_some() {
            return Err(Refusal(format!("service.health-check: {NOT_FOR_UDP}")));
        }
        self.clear_listeners();
        let access = self.access.clone();
        self.add_udp_listener(listener, &access)
            .map_err(|why| Refusal(format!("service.{why}")))?;
        self.check_only_raw_listener()
    }

    pub(crate) fn has_udp_listeners(&self) -> bool {
        !self.tcp.udp_indexes.is_empty()
    }

    fn check_only_raw_listener(&self) -> Result<(), Refusal> {
        let mut unused = self.tcp.reject_unused_keys(1);
        if self.service_tls != ClientTls::default() {
            unused.push(format!("service.tls: {ONLY_HTTP}"));
        }
        if unused.is_empty() { Ok(()) } else { Err(Refusal(unused.join("\n"))) }
    }

    /// Returns whether an item of the `listeners` list is a TCP or UDP listener.
    pub(super) fn is_tcp_or_udp(&self, item: &ListenerItem) -> bool {
        self.protocol_of(item).layer4_name().is_some()
    }

    pub(super) fn protocol_of(&self, item: &ListenerItem) -> HttpVersion {
        let find =
            |name| item.entries.iter().find(|entry| entry.name == name && !entry.expands_to_empty);
        let scheme =
            find("addr").and_then(|addr| HttpVersion::parse(addr.text.split_once("://")?.0).ok());
        match find("protocol") {
            Some(entry) => HttpVersion::parse(&entry.text).unwrap_or_default(),
            None => scheme.filter(|it| it.layer4_name().is_some()).unwrap_or(self.http_version),
        }
    }

    /// Adds a TCP or UDP listener from the `listeners` list, and returns it unless it is invalid.
    pub(super) fn add_tcp_item(
        &mut self,
        item: &ListenerItem,
        errors: &mut ConfigErrors,
    ) -> Option<Listener> {
        let (mut version, mut forwarding) = (self.tcp.proxy_protocol, self.forwarding);
        let is_udp = self.protocol_of(item) == HttpVersion::Udp;
        for entry in &item.entries {
            match entry.name.as_str() {
                "proxy-protocol" | "retry-for" if entry.expands_to_empty => {}
                name if is_udp && (name == "proxy-protocol" || ServiceHealth::has_key(name)) => {
                    errors.add(item.value_error(entry, NOT_FOR_UDP));
                }
                "retry-for" => {
                    item.parse_value(entry, errors, |text| forwarding.set_retry_for(text));
                }
                "proxy-protocol" => {
                    version =
                        item.parse_value(entry, errors, parse_proxy_protocol).unwrap_or(version);
                }
                "endpoint"
                | "addr"
                | "protocol"
                | public_ports::KEY
                | "access.private"
                | "access.networks"
                | "access.deny-networks" => {}
                other if ServiceHealth::has_key(other) => {}
                other if KEYS.is_listener_key(other) || super::routes::is_route_key(other) => {
                    errors.add(item.value_error(entry, ONLY_HTTP));
                }
                _ => errors.add(item.unknown_key_error(entry, KEYS.allowed_in_listener)),
            }
        }
        let [endpoint, addr] = ["endpoint", "addr"].map(|name| item.require(name, errors));
        let (endpoint, addr) = (endpoint?, addr?);
        let id = item.parse_value(endpoint, errors, parse_tcp_endpoint);
        let service = item.parse_value(
            addr,
            errors,
            if is_udp { parse_udp_service } else { parse_tcp_service },
        );
        let listener = Listener { endpoint: id?, service: service?, host_header: HostHeader::Keep };
        let mut access = self.access.clone();
        errors.ok_or_record(access.apply_listener_overrides(item));
        let is_request =
            |entry: &&Entry| entry.name == public_ports::KEY && !entry.expands_to_empty;
        if let Some(entry) = item.entries.iter().find(is_request) {
            let parse = |text: &str| PublicPort::parse(&listener.endpoint, is_udp, text);
            let port = item.parse_value(entry, errors, parse).flatten();
            if port.is_some() && access.private {
                errors.add(item.value_error(entry, public_ports::PRIVATE_CONFLICT));
            }
            self.public_ports.extend(port);
        }
        self.listener_forwarding.insert(self.settings.listeners.len(), forwarding);
        if is_udp {
            let added = self.add_udp_listener(listener.clone(), &access);
            errors.ok_or_record(
                added.map_err(|why| format!("{}: {why}", item.location(item.position))),
            );
            return Some(listener);
        }
        errors.ok_or_record(self.add_health_check(item, true));
        let added = self.add_tcp_listener(listener.clone(), &access, version);
        // The listener's own HTTP restrictions were reported above.
        if self.access.first_http_only_key().is_some() {
            errors.ok_or_record(
                added.map_err(|why| format!("{}: service.{why}", item.location(item.position))),
            );
        }
        Some(listener)
    }

    /// Adds a TCP listener. Fails if `access` has a restriction that raw bytes would bypass.
    fn add_tcp_listener(
        &mut self,
        listener: Listener,
        access: &ServiceAccess,
        proxy_protocol: Option<ProxyProtocol>,
    ) -> Result<(), String> {
        if let Some(key) = access.first_http_only_key() {
            return Err(format!("access.{key}: cannot be enforced on a TCP listener"));
        }
        let mut options = TcpOptions::default();
        options.private = access.private;
        self.set_access_rule(access, &listener.endpoint, None)?;
        options.proxy_protocol = proxy_protocol;
        options.half_open = crate::sys::half_open::IS_SUPPORTED;
        let Service { host, port } = listener.service.clone();
        self.tcp.options.insert((listener.endpoint.clone(), host, port), options);
        self.add_listener(listener, None, HttpVersion::Tcp).map_err(|why| why.concat())
    }

    /// Adds a UDP listener. Fails if `access` has a restriction that needs credentials.
    fn add_udp_listener(
        &mut self,
        listener: Listener,
        access: &ServiceAccess,
    ) -> Result<(), String> {
        if let Some(key) = access.first_http_only_key().or(access.private.then_some("private")) {
            return Err(format!(
                "access.{key}: cannot be enforced on a UDP listener; use access.networks"
            ));
        }
        self.set_access_rule(access, &listener.endpoint, None)?;
        self.tcp.udp_indexes.insert(self.settings.listeners.len());
        self.add_listener(listener, None, HttpVersion::Udp).map_err(|why| why.concat())
    }
}

/// Builds a TCP listener from the `ENDPOINT` and `SERVICE` arguments.
pub fn parse_tcp_listener(endpoint: &str, addr: &str) -> Result<Listener, Refusal> {
    let (endpoint, service) =
        super::parse_arguments(parse_tcp_endpoint(endpoint), parse_tcp_service(addr))?;
    Ok(Listener { endpoint, service, host_header: HostHeader::Keep })
}

/// Builds a UDP listener from the `ENDPOINT` and `SERVICE` arguments.
pub fn parse_udp_listener(endpoint: &str, addr: &str) -> Result<Listener, Refusal> {
    let (endpoint, service) =
        super::parse_arguments(parse_tcp_endpoint(endpoint), parse_udp_service(addr))?;
    Ok(Listener { endpoint, service, host_header: HostHeader::Keep })
}

/// Parses a `proxy-protocol` value.
pub(super) fn parse_proxy_protocol(text: &str) -> Result<Option<ProxyProtocol>, String> {
    let (v1, v2) = (Some(ProxyProtocol::V1), Some(ProxyProtocol::V2));
    parse_keyword(text, &[("off", None), ("v1", v1), ("v2", v2)])
}

/// Parses the ID of a TCP endpoint.
pub fn parse_tcp_endpoint(text: &str) -> Result<EndpointId, String> {
    let id = parse_endpoint_id(text)?;
    let wrong = "the ID of a TCP endpoint has at most 123 characters and does not start with '~'";
    RouteKey::new(Protocol::Tcp, id).map(|key| key.id).map_err(|_| wrong.into())
}

/// Parses the address of a TCP service: a local port, `host:port` or `unix:PATH`, with an optional
/// `tcp://`.
fn parse_tcp_service(text: &str) -> Result<Service, String> {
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
fn parse_udp_service(text: &str) -> Result<Service, String> {
    let addr = without_scheme(text, "udp");
    if addr.contains('/') || parse_unix_service(addr).is_some() {
        return Err("expected a port or HOST:PORT for a UDP service".into());
    }
    parse_tcp_service(addr)
}

fn without_scheme<'a>(addr: &'a str, scheme: &str) -> &'a str {
    addr.split_once("://").filter(|it| it.0.eq_ignore_ascii_case(scheme)).map_or(addr, |it| it.1)
}

/// The agent-wide keys that have no effect on TCP listeners.
pub(super) const HTTP_KEYS: &[&str] = &[
    "service.host-header",
    "service.forwarded-host",
    "service.request-headers",
    "service.response-headers",
    "service.timeout.body",
    "service.keep-alive",
    "service.access.link-lifetime",
    "service.access.public-paths",
    "service.access.cors-preflight",
    "service.access.shared-cache",
    "access-log.query",
];

const ONLY_HTTP: &str = "applies only to HTTP listeners, not to TCP or UDP";
const PORT_RANGE_MESSAGE: &str = "expected one port, not a range; for each port, run an agent or \
    add a listener with its own endpoint name";
const NOT_FOR_UDP: &str = "does not apply to UDP listeners";
const NO_PROXY_PROTOCOL_FOR_UDP: &str = "applies only to TCP listeners; a UDP service cannot get \
    the client's address, so filter clients with access.networks or access.deny-networks";
pub(super) const ONLY_TCP: &str =
    "applies only to TCP listeners; an HTTP service gets the client's address in X-Forwarded-For";
