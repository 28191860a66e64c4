//! The items of the `listeners` list in the configuration file.

use super::health_check::NOT_FOR_TCP;
use super::listener::{ListenerSettings, Target};
use super::listener_keys::{ListenerKey, ListenerKind, Scope, Section};
use super::public_ports::{self, PortRequest};
use super::routes::is_route_key;
use super::{Agent, Folder, HttpVersion, KEYS, NEEDS_HTTPS, parse_endpoint_id, tcp};
use crate::auth::names::full_name;
use crate::config::ConfigErrors;
use crate::config::document::{Entry, is_access_restriction};
use crate::config::layers::Layers;
use crate::config::listener_item::ListenerItem;
use crate::config::value::flag;
use crate::parse::address::parse_service;
use crate::parse::config_error::ConfigError;
use crate::parse::yaml::Position;
use crate::transport::tls::ClientTls;
use pico_core::agent::{HealthProbe, HostHeader, ListenerOptions, Service};
use pico_core::head::valid_value;
use pico_core::host::Transport;
use pico_core::routing::EndpointId;
use std::collections::BTreeMap;

impl Agent {
    /// Adds the listeners of the configuration file. If `runnable` is set, they are the listeners
    /// that will run, so agent-wide TLS settings must apply to at least one of them.
    pub(super) fn add_listener_items(
        &mut self,
        layers: &Layers,
        runnable: bool,
        errors: &mut ConfigErrors,
    ) {
        self.defaults.access.share_networks();
        let mut reader = ItemReader {
            agent: self,
            layers,
            errors,
            positions: BTreeMap::new(),
            has_https: false,
        };
        let added: Vec<_> =
            layers.listeners.iter().filter_map(|item| reader.add_item(item)).collect();
        let has_https = reader.has_https;
        // After an error in a listener, the indexes of the lists can differ.
        if added.len() == layers.listeners.len() {
            self.add_route_items(&layers.listeners, added, errors);
        }
        let has_https =
            has_https || self.routes().any(|route| route.backend.transport != Transport::Plain);
        if runnable && !has_https && self.defaults.tls != ClientTls::default() {
            errors.report("service.tls", format!("at least one listener's addr {NEEDS_HTTPS}"));
        }
    }
}

/// Adds the items to an agent. Its `add` methods return the listener's settings, which its routes
/// inherit, or `None` if the listener or its rule is missing because of an error.
struct ItemReader<'a> {
    agent: &'a mut Agent,
    layers: &'a Layers,
    errors: &'a mut ConfigErrors,
    /// The position of each listener so far.
    positions: BTreeMap<ListenerAddress, Position>,
    has_https: bool,
}

/// The endpoint and service address that identify a listener.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct ListenerAddress {
    endpoint: EndpointId,
    host: String,
    port: u16,
    is_udp: bool,
}

impl ItemReader<'_> {
    fn add_item(&mut self, item: &ListenerItem) -> Option<ListenerSettings> {
        let settings = self.add_by_kind(item)?;
        let restricts =
            |entry: &Entry| is_access_restriction(&entry.name) && entry.name != "access.public";
        if item.entries.iter().any(restricts) {
            self.agent.restricted_in_file.extend(self.agent.options.listeners.last().cloned());
        }
        Some(settings)
    }

    fn add_by_kind(&mut self, item: &ListenerItem) -> Option<ListenerSettings> {
        let is_path = |entry: &&Entry| entry.name == "addr" && Folder::is_path(&entry.text);
        if let Some(addr) = item.entries.iter().find(is_path) {
            return self.add_folder(item, addr);
        }
        match self.protocol_of(item) {
            HttpVersion::Auto | HttpVersion::Http1 | HttpVersion::Http2 => self.add_http(item),
            HttpVersion::Tcp => self.add_raw(item, ListenerKind::Tcp),
            HttpVersion::Udp => self.add_raw(item, ListenerKind::Udp),
        }
    }

    fn protocol_of(&self, item: &ListenerItem) -> HttpVersion {
        if let Some(entry) = item.first_value("protocol") {
            return HttpVersion::parse(&entry.text).unwrap_or_default();
        }
        let scheme = item.first_value("addr").and_then(|addr| addr.text.split_once("://"));
        let implied = scheme.and_then(|(scheme, _)| HttpVersion::parse(scheme).ok());
        let implied = implied.filter(|protocol| protocol.layer4_name().is_some());
        implied.unwrap_or(self.agent.defaults.protocol)
    }

    fn add_http(&mut self, item: &ListenerItem) -> Option<ListenerSettings> {
        let mut settings = self.read_keys(item, ListenerKind::Http);
        let [endpoint, addr] = item.require_endpoint_and_addr(self.errors)?;
        let id = self.read_endpoint(item, endpoint, parse_endpoint_id);
        let service = item.parse_value(addr, self.errors, |text| {
            parse_service(text).map_err(|why| Folder::add_path_hint(text, why))
        });
        self.read_host_header(item, &mut settings);
        let (service, secure) = service?;
        if let Some(entry) = item.entries.iter().find(|entry| entry.name.starts_with("tls."))
            && !secure
        {
            self.errors.add(item.value_error(entry, format!("addr {NEEDS_HTTPS}")));
        }
        let mut listener = ListenerOptions::new(id?, service);
        self.has_https |= secure;
        self.errors.ok_or_record(settings.access.apply_listener_overrides(item));
        self.check_duplicate(item, &listener.endpoint, &listener.service, ListenerKind::Http);
        self.errors.ok_or_record(read_health_check(item, ListenerKind::Http, &mut settings));
        let rule = self.agent.compile_http_rule(&mut settings.access, &listener.endpoint);
        let rule = self.errors.ok_or_record(rule.map_err(|why| item.error("access.", &why)));
        let has_valid_rule = rule.is_some();
        let target = if secure { Target::Https } else { Target::Http };
        // Without its rule, the listener is added only to report its other errors.
        listener.rule = rule.flatten();
        let added = self.agent.add_listener(listener, target, &settings);
        added.map_err(|wrong| self.report_tls_errors(item, wrong)).ok()?;
        has_valid_rule.then_some(settings)
    }

    fn add_folder(&mut self, item: &ListenerItem, addr: &Entry) -> Option<ListenerSettings> {
        let mut settings = self.read_keys(item, ListenerKind::Folder);
        let folder = item.parse_value(addr, self.errors, Folder::parse);
        let endpoint = item.require("endpoint", self.errors)?;
        let id = self.read_endpoint(item, endpoint, parse_endpoint_id)?;
        let mut folder = folder?;
        folder.site.spa = settings.spa;
        self.errors.ok_or_record(settings.access.apply_listener_overrides(item));
        let rule = self.agent.compile_http_rule(&mut settings.access, &id);
        let rule = self.errors.ok_or_record(rule.map_err(|why| item.error("access.", &why)))?;
        let listener = Agent::in_process_listener(id.as_str());
        let mut listener = self.errors.ok_or_record(listener.map_err(|why| why.0))?;
        listener.rule = rule;
        let service = Service { host: folder.service().name, port: 0 };
        self.check_duplicate(item, &id, &service, ListenerKind::Folder);
        let added = self.agent.add_listener(listener, Target::Folder(folder), &settings);
        self.errors.ok_or_record(added.map_err(|why| ConfigError::join(why, "", "")))?;
        Some(settings)
    }

    fn add_raw(&mut self, item: &ListenerItem, kind: ListenerKind) -> Option<ListenerSettings> {
        let mut settings = self.read_keys(item, kind);
        let [endpoint, addr] = item.require_endpoint_and_addr(self.errors)?;
        let id = self.read_endpoint(item, endpoint, tcp::parse_tcp_endpoint);
        let is_udp = kind == ListenerKind::Udp;
        let parse = if is_udp { tcp::parse_udp_service } else { tcp::parse_tcp_service };
        let service = item.parse_value(addr, self.errors, parse);
        let listener = ListenerOptions::new(id?, service?);
        self.errors.ok_or_record(settings.access.apply_listener_overrides(item));
        if let Some(entry) = item.first_value(public_ports::KEY) {
            self.errors.ok_or_record(read_value(item, entry, &mut settings));
            if settings.public_port != PortRequest::Off && settings.access.is_private_tcp() {
                self.errors.add(item.value_error(entry, public_ports::PRIVATE_CONFLICT));
            }
            self.agent.public_ports.extend(settings.public_port.to_port(&listener.endpoint, kind));
        }
        if !is_udp {
            self.errors.ok_or_record(read_health_check(item, kind, &mut settings));
        }
        let has_http_key = settings.access.first_http_only_key().is_some();
        let added = self.agent.add_raw_listener(listener.clone(), kind, &mut settings);
        match &added {
            Err(why) if is_udp || !has_http_key => self.errors.add(item.error("", why)),
            // `read_keys` has reported a TCP listener's own HTTP restrictions.
            Err(_) if self.agent.defaults.access.first_http_only_key().is_none() => {}
            Err(why) => self.errors.add(item.error("service.", why)),
            Ok(()) => {}
        }
        self.check_duplicate(item, &listener.endpoint, &listener.service, kind);
        added.is_ok().then_some(settings)
    }

    /// Parses an endpoint's name, which can be short.
    fn read_endpoint(
        &mut self,
        item: &ListenerItem,
        entry: &Entry,
        parse: fn(&str) -> Result<EndpointId, String>,
    ) -> Option<EndpointId> {
        let token = self.agent.token();
        item.parse_value(entry, self.errors, |text| {
            let given = parse(text)?;
            full_name(token, text).map_or(Ok(given), |full| parse(&full))
        })
    }

    /// Reports the keys that a listener of this kind cannot have, and returns the defaults with
    /// those values applied that are not [read later](is_read_later).
    fn read_keys(&mut self, item: &ListenerItem, kind: ListenerKind) -> ListenerSettings {
        let mut settings = self.agent.defaults.clone();
        for entry in &item.entries {
            let key = ListenerKey::find(&entry.name).filter(|key| key.has_scope(Scope::Listener));
            match key {
                Some(key) if !key.applies_to(kind) => {
                    if let Some(why) = misplaced_key_error(key, kind, entry) {
                        self.errors.add(item.value_error(entry, why));
                    }
                }
                Some(key) if is_read_later(key, kind) => {}
                // A TLS key can be empty only as `${VAR:}`, which clears the default.
                Some(key) if entry.expands_to_empty && key.section != Section::Tls => {}
                Some(_) => {
                    self.errors.ok_or_record(read_value(item, entry, &mut settings));
                }
                None if is_route_key(&entry.name) => {
                    if matches!(kind, ListenerKind::Tcp | ListenerKind::Udp) {
                        self.errors.add(item.value_error(entry, tcp::ONLY_HTTP));
                    }
                }
                None if KEYS.is_listener_key(&entry.name) => {}
                None => self.errors.add(item.unknown_key_error(entry, KEYS.allowed_in_listener)),
            }
        }
        settings
    }

    fn read_host_header(&mut self, item: &ListenerItem, settings: &mut ListenerSettings) {
        let is_value = |entry: &&Entry| entry.name == "host-header" && !entry.expands_to_empty;
        let Some(entry) = item.entries.iter().rfind(is_value) else { return };
        let Err(error) = read_value(item, entry, settings) else { return };
        // The first configuration format (format 1) accepted any valid header value as
        // `host-header`. To keep such files working, log a warning for these values instead of
        // failing.
        if entry.text.is_empty() || !valid_value(entry.text.as_bytes()) {
            self.errors.add(error);
            settings.host_header = HostHeader::Keep;
        } else {
            self.agent.warnings.push(format!("{error}; using the value as is"));
            settings.host_header = HostHeader::Value(entry.text.clone());
        }
    }

    /// An endpoint may be listed with several services, which then share its requests. Listing the
    /// same endpoint and service twice is an error.
    fn check_duplicate(
        &mut self,
        item: &ListenerItem,
        endpoint: &EndpointId,
        service: &Service,
        kind: ListenerKind,
    ) {
        let key = ListenerAddress {
            endpoint: endpoint.clone(),
            host: service.host.clone(),
            port: service.port,
            is_udp: kind == ListenerKind::Udp,
        };
        if let Some(at) = self.positions.insert(key, item.position) {
            let why = format!("duplicate listener: same endpoint and addr as at {at}");
            self.errors.add(item.error("", &why));
        }
    }

    /// Reports each error at the key that has caused it, which is the listener's or the agent's.
    fn report_tls_errors(&mut self, item: &ListenerItem, errors: Vec<ConfigError>) {
        for error in errors {
            let error = error.in_section("tls.");
            let own = item.entries.iter().find(|entry| entry.name == error.key);
            if own.is_none() && self.layers.is_given(&format!("service.{}", error.key)) {
                self.errors.add(error.in_section("service."));
            } else {
                let position = own.map_or(item.position, |entry| entry.value_position);
                self.errors.add(error.at(item.location(position)));
            }
        }
    }
}

/// Returns whether a key has a step of its own, after the listener's endpoint and address.
fn is_read_later(key: &ListenerKey, kind: ListenerKind) -> bool {
    match key.section {
        Section::Connection => match key.name() {
            "host-header" | public_ports::KEY => true,
            // For TCP and UDP, the value has only selected the kind.
            "protocol" => kind != ListenerKind::Http,
            _ => false,
        },
        Section::Forwarding | Section::Tls => false,
        Section::Headers | Section::Health | Section::Access => true,
    }
}

/// Returns the error for a key that does not apply to a kind of listener, unless it is tolerated.
fn misplaced_key_error(
    key: &ListenerKey,
    kind: ListenerKind,
    entry: &Entry,
) -> Option<&'static str> {
    use ListenerKind::{Folder, Http, Tcp, Udp};
    Some(match (kind, key.name()) {
        (Folder, _) | (Http, "spa") | (Udp, "proxy-protocol") if entry.expands_to_empty => {
            return None;
        }
        (Http, "spa") if flag(&entry.text) == Ok(false) => return None,
        // `add_raw_listener` refuses these keys if they are set.
        (Udp, "access.private" | "access.allow") => return None,
        (Folder, _) => "does not apply to a folder",
        (Http, "proxy-protocol") => tcp::ONLY_TCP,
        (Http, public_ports::KEY) => {
            "applies only to TCP and UDP listeners; an HTTP endpoint has a URL"
        }
        (Http, _) if key.kinds == [Folder] => "applies only to a folder",
        (Http, _) => "does not apply to HTTP listeners",
        (Tcp | Udp, _) if key.is_http_only() => tcp::ONLY_HTTP,
        (Tcp, _) => "does not apply to TCP listeners",
        (Udp, _) => tcp::NOT_FOR_UDP,
    })
}

/// Applies a listener's own health check keys. A TCP listener inherits an HTTP check as a TCP check.
fn read_health_check(
    item: &ListenerItem,
    kind: ListenerKind,
    settings: &mut ListenerSettings,
) -> Result<(), String> {
    let is_tcp = kind == ListenerKind::Tcp;
    if is_tcp && settings.health.is_http() {
        settings.health.probe = Some(HealthProbe::Tcp);
    }
    for entry in values_in(item, Section::Health) {
        read_value(item, entry, settings)?;
        if is_tcp && settings.health.is_http() {
            return Err(item.value_error(entry, NOT_FOR_TCP));
        }
    }
    Ok(())
}

/// Applies a listener's own header rules, which replace the default rules for the same headers.
pub(super) fn read_headers(
    item: &ListenerItem,
    settings: &mut ListenerSettings,
    errors: &mut ConfigErrors,
) {
    let defaults = std::mem::take(&mut settings.headers);
    for entry in values_in(item, Section::Headers) {
        errors.ok_or_record(read_value(item, entry, settings));
    }
    settings.headers = settings.headers.merged_with_parent(&defaults);
}

/// Iterates over the entries that set a key of `section`.
fn values_in(item: &ListenerItem, section: Section) -> impl Iterator<Item = &Entry> {
    item.entries.iter().filter(move |entry| {
        !entry.expands_to_empty
            && ListenerKey::find(&entry.name).is_some_and(|key| key.section == section)
    })
}

/// Applies an entry whose name is that of a [`ListenerKey`].
fn read_value(
    item: &ListenerItem,
    entry: &Entry,
    settings: &mut ListenerSettings,
) -> Result<(), String> {
    let row = ListenerKey::find(&entry.name).expect("the caller selects the entry by its key");
    row.key.set(settings, &entry.text).map_err(|why| item.value_error(entry, why))
}
