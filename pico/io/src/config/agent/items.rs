//! The items of the `listeners` list in the configuration file.

use super::health_check::ServiceHealth;
use super::host_header::parse_host_header;
use super::{
    Agent, Folder, HttpVersion, KEYS, NEEDS_HTTPS, folder, parse_endpoint_id, routes, tcp,
};
use crate::config::ConfigErrors;
use crate::config::layers::Layers;
use crate::config::listener_item::ListenerItem;
use crate::config::tls::{name, set_file};
use crate::config::value::flag;
use crate::parse::address::parse_service;
use crate::parse::yaml::Entry;
use crate::transport::tls::ClientTls;
use pico_core::agent::{HostHeader, Listener, Service};
use pico_core::head::valid_value;
use pico_core::host::Transport;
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
        let (mut before, mut by_tls) = (BTreeMap::new(), false);
        // An endpoint may be listed with several services, which then share its requests. Listing
        // the same endpoint and service twice is an error.
        let mut check_duplicate = |item: &ListenerItem, listener: &Listener, is_udp: bool| {
            let Service { host, port } = listener.service.clone();
            let Some(at) =
                before.insert((listener.endpoint.clone(), host, port, is_udp), item.position)
            else {
                return Ok(());
            };
            let location = item.location(item.position);
            Err(format!("{location}: duplicate listener: same endpoint and addr as at {at}"))
        };
        for item in &layers.listeners {
            let is_path = |entry: &&Entry| entry.name == "addr" && Folder::is_path(&entry.text);
            if let Some(addr) = item.entries.iter().find(is_path) {
                let added = self.add_folder_item((item, addr), errors);
                errors.ok_or_record(
                    added.map_or(Ok(()), |listener| check_duplicate(item, &listener, false)),
                );
                continue;
            }
            if self.is_tcp_or_udp(item) {
                let added = self.add_tcp_item(item, errors);
                let is_udp = self.protocol_of(item) == HttpVersion::Udp;
                errors.ok_or_record(added.map_or(Ok(()), |it| check_duplicate(item, &it, is_udp)));
                continue;
            }
            let found = parse_listener_item(item, self, errors);
            let Some((listener, tls, http_version)) = found else { continue };
            by_tls |= tls.is_some();
            let mut access = self.access.clone();
            errors.ok_or_record(access.apply_listener_overrides(item));
            errors.ok_or_record(check_duplicate(item, &listener, false));
            errors.ok_or_record(self.add_health_check(item, false));
            if let Err(why) = self.apply_http_access(&access, &listener.endpoint) {
                errors.add(format!("{}: access.{why}", item.location(item.position)));
            }
            if let Err(wrong) = self.add_listener(listener, tls, http_version) {
                for why in wrong {
                    let key = format!("tls.{}", why.split([':', ' ']).next().unwrap_or_default());
                    let own = item.entries.iter().find(|entry| entry.name == key);
                    if own.is_none() && layers.is_given(&format!("service.{key}")) {
                        errors.add(format!("service.tls.{why}"));
                    } else {
                        let location =
                            item.location(own.map_or(item.position, |entry| entry.value_position));
                        errors.add(format!("{location}: tls.{why}"));
                    }
                }
            }
        }
        self.add_route_items(&layers.listeners, errors);
        by_tls |= self.routes.iter().any(|route| route.backend.transport != Transport::Plain);
        if runnable && !by_tls && self.service_tls != ClientTls::default() {
            errors.add(format!("service.tls: at least one listener's addr {NEEDS_HTTPS}"));
        }
    }
}

/// Parses one item of the `listeners` list. Returns `None` if its endpoint or address is missing or
/// invalid.
fn parse_listener_item(
    item: &ListenerItem,
    agent: &mut Agent,
    errors: &mut ConfigErrors,
) -> Option<(Listener, Option<ClientTls>, HttpVersion)> {
    let (mut tls, mut http_version) = (agent.service_tls.clone(), agent.http_version);
    let mut forwarding = agent.forwarding;
    let mut host_header = None;
    for entry in &item.entries {
        match entry.name.as_str() {
            "host-header" | "protocol" | "forwarded-host" | "retry-for"
                if entry.expands_to_empty => {}
            "forwarded-host" => {
                item.parse_value(entry, errors, |text| forwarding.set_host(text));
            }
            "retry-for" => {
                item.parse_value(entry, errors, |text| forwarding.set_retry_for(text));
            }
            "host-header" => host_header = Some(entry),
            "endpoint" | "addr" => {}
            name if name.starts_with("access.") && KEYS.is_listener_key(name) => {}
            "proxy-protocol" => errors.add(item.value_error(entry, tcp::ONLY_TCP)),
            super::public_ports::KEY => {
                let why = "applies only to TCP and UDP listeners; an HTTP endpoint has a URL";
                errors.add(item.value_error(entry, why));
            }
            "protocol" => {
                http_version =
                    item.parse_value(entry, errors, HttpVersion::parse).unwrap_or(http_version);
            }
            "tls.root-cas" => drop(set_file(&mut tls.root_cas, &entry.text)),
            "tls.cert" => drop(set_file(&mut tls.cert, &entry.text)),
            "tls.key" => drop(set_file(&mut tls.key, &entry.text)),
            "tls.server-name" => drop(name(&mut tls.server_name, &entry.text)),
            "tls.insecure-skip-verify" => {
                tls.insecure = item.parse_value(entry, errors, flag).unwrap_or(tls.insecure);
            }
            "spa" if entry.expands_to_empty || flag(&entry.text) == Ok(false) => {}
            "spa" => {
                errors.add(format!(
                    "{}: {}",
                    item.location(entry.value_position),
                    folder::SPA_NEEDS_FOLDER
                ));
            }
            name if ServiceHealth::has_key(name) || routes::is_route_key(name) => {}
            name if super::headers::is_header_key(name) => {}
            _ => errors.add(item.unknown_key_error(entry, KEYS.allowed_in_listener)),
        }
    }
    let [endpoint, addr] = ["endpoint", "addr"].map(|name| item.require(name, errors));
    let (endpoint, addr) = (endpoint?, addr?);
    let id = item.parse_value(endpoint, errors, parse_endpoint_id);
    let service = item.parse_value(addr, errors, |text| {
        parse_service(text).map_err(|why| Folder::add_path_hint(text, why))
    });
    let host_header = host_header.map_or(agent.host_header.clone(), |entry| {
        parse_host_header(&entry.text).unwrap_or_else(|why| {
            // The first configuration format (format 1) accepted any valid header value as
            // `host-header`. To keep such files working, log a warning for these values instead of
            // failing.
            if entry.text.is_empty() || !valid_value(entry.text.as_bytes()) {
                errors.add(item.value_error(entry, why));
                return HostHeader::Keep;
            }
            agent.warnings.push(format!("{}; using the value as is", item.value_error(entry, why)));
            HostHeader::Value(entry.text.clone())
        })
    });
    let (service, secure) = service?;
    if let Some(entry) = item.entries.iter().find(|entry| entry.name.starts_with("tls."))
        && !secure
    {
        errors.add(item.value_error(entry, format!("addr {NEEDS_HTTPS}")));
    }
    let listener = Listener { endpoint: id?, service, host_header };
    agent.listener_forwarding.insert(agent.settings.listeners.len(), forwarding);
    Some((listener, secure.then_some(tls), http_version))
}
