//! The runtime state of a listener, which maps an endpoint to a local service.

use super::Agent;
use super::names::NameId;
use super::persistence::Persistence;
use super::registration::Registration;
use super::settings::{self, HostHeader, Protocol};
use super::shared::Sharing;
use crate::endpoints::EndpointRule;
use crate::head::Fields;
use crate::host::{Action, Wire};
use crate::http1::rules;
use crate::http2;
use crate::note::Note;
use crate::routing::EndpointId;
use alloc::boxed::Box;
use alloc::string::{String, ToString as _};
use alloc::vec::Vec;

/// An endpoint and its service, shared by all tunnels that serve the endpoint.
#[derive(Debug)]
pub(super) struct Listener {
    /// The endpoint ID.
    pub(super) endpoint: EndpointId,
    /// The service's entry in the DNS cache.
    pub(super) service: NameId,
    /// The transport for HTTP/1 connections to the service.
    pub(super) wire: Wire,
    /// The HTTP version to use with the service.
    protocol: Protocol,
    /// The value that replaces the `Host` header, or `None` to keep the client's.
    pub(super) host: Option<String>,
    /// The service's host and port, used for requests without a `Host` header.
    pub(super) authority: String,
    /// The service's display name.
    pub(super) name: String,
    /// The access rule that the agent enforces for the service, if any.
    pub(super) rule: Option<Box<EndpointRule>>,
    /// The endpoint's public URLs as sent by a node, and whether the agent still has to report them
    /// to the user.
    urls: (Vec<String>, bool),
    /// The observed keep-alive behavior of the service.
    pub(super) persistence: Persistence,
    /// The HTTP/2 connections to the service, and the calls waiting for one.
    pub(super) sharing: Sharing,
    /// Whether the last attempt to connect to the service failed.
    pub(super) unreachable: bool,
}

impl Listener {
    /// Creates a listener from its settings. `service` is the service's entry in the DNS cache.
    pub(super) fn new(
        settings: settings::Listener,
        service: NameId,
        wire: Wire,
        protocol: Option<Protocol>,
        rule: Option<EndpointRule>,
    ) -> Self {
        let usual = if wire == Wire::Plain { Protocol::Auto(wire) } else { Protocol::Http1 };
        let authority = settings::authority(&settings.service.host, settings.service.port, wire);
        let host = match settings.host_header {
            HostHeader::Keep => None,
            HostHeader::Rewrite => Some(authority.clone()),
            HostHeader::Value(value) => Some(value),
        };
        let name = settings::service_name(&settings.service, wire);
        Self {
            endpoint: settings.endpoint,
            service,
            wire,
            protocol: protocol.unwrap_or(usual),
            host,
            authority,
            name,
            rule: rule.map(Box::new),
            urls: (Vec::new(), false),
            persistence: Persistence::default(),
            sharing: Sharing::default(),
            unreachable: false,
        }
    }

    /// Returns the transport to use if a request with these headers goes to the service over
    /// HTTP/2. Upgrades and requests with connection-bound authentication always use HTTP/1,
    /// because they need a dedicated connection.
    pub(super) fn http2(&self, fields: &Fields, upgrade: bool) -> Option<Wire> {
        let alone = upgrade || fields.get(rules::CONNECTION).is_some();
        let wire = match self.protocol {
            Protocol::Http2(wire) => Some(wire),
            Protocol::Auto(wire) => Some(wire).filter(|_| http2::is_grpc(fields)),
            Protocol::Http1 => None,
        };
        wire.filter(|_| !alone)
    }

    /// Returns the endpoint ID and the service's display name, for use in events.
    pub(super) fn names(&self) -> (String, String) {
        (self.endpoint.to_string(), self.name.clone())
    }
}

impl Agent {
    /// Stores the public URLs that a node sent for a listener, and reports them if they changed.
    pub(super) fn on_public_urls(&mut self, listener: usize, urls: Vec<String>) {
        let Some(held) = self.listeners.get_mut(listener) else { return };
        if held.urls.0 != urls {
            held.urls = (urls, true);
            self.report_urls(listener);
        }
    }

    /// Reports a listener's public URLs if they have changed and the listener is online.
    pub(super) fn report_urls(&mut self, listener: usize) {
        let online = self.tunnels(listener).any(Registration::is_online);
        let Some(held) = self.listeners.get_mut(listener).filter(|_| online) else { return };
        if core::mem::take(&mut held.urls.1) {
            let ((endpoint, service), urls) = (held.names(), held.urls.0.clone());
            self.actions.push_back(Action::Note(Note::PublicUrls { endpoint, service, urls }));
        }
    }
}
