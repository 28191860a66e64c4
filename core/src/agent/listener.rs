//! A listener: an endpoint, the service behind it, and the connections to that.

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

/// One endpoint and the way to its service, however many tunnels serve it.
#[derive(Debug)]
pub(super) struct Listener {
    /// Its name.
    pub(super) endpoint: EndpointId,
    /// Where its service is.
    pub(super) service: NameId,
    /// How that is spoken with.
    pub(super) wire: Wire,
    /// By which version of HTTP.
    protocol: Protocol,
    /// What `Host` becomes, unless it stays.
    pub(super) host: Option<String>,
    /// The service's host and port, for requests without `Host`.
    pub(super) authority: String,
    /// What people know the service by.
    pub(super) name: String,
    /// Who may ask it for what, if its owner says so.
    pub(super) rule: Option<Box<EndpointRule>>,
    /// By which URLs clients reach it, as a node says; and whether people have yet to be told.
    urls: (Vec<String>, bool),
    /// How long the service keeps its connections.
    pub(super) persistence: Persistence,
    /// Those that many calls share.
    pub(super) sharing: Sharing,
    /// Whether the last dial to the service failed.
    pub(super) unreachable: bool,
}

impl Listener {
    /// As it was configured; its service's name is `service`.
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

    /// The wire by which a request with these fields goes out by HTTP/2, if it does. Whoever has
    /// signed in on a connection has one to himself, as does an upgrade.
    pub(super) fn http2(&self, fields: &Fields, upgrade: bool) -> Option<Wire> {
        let alone = upgrade || fields.get(rules::CONNECTION).is_some();
        let wire = match self.protocol {
            Protocol::Http2(wire) => Some(wire),
            Protocol::Auto(wire) => Some(wire).filter(|_| http2::is_grpc(fields)),
            Protocol::Http1 => None,
        };
        wire.filter(|_| !alone)
    }

    /// What people know it by: its endpoint, and the service behind that.
    pub(super) fn names(&self) -> (String, String) {
        (self.endpoint.to_string(), self.name.clone())
    }
}

impl Agent {
    /// A node says by which URLs clients reach a listener.
    pub(super) fn urls_told(&mut self, listener: usize, urls: Vec<String>) {
        let Some(held) = self.listeners.get_mut(listener) else { return };
        if held.urls.0 != urls {
            held.urls = (urls, true);
            self.tell_urls(listener);
        }
    }

    /// Tells people what nodes have said of that, once the listener is online.
    pub(super) fn tell_urls(&mut self, listener: usize) {
        let online = self.tunnels(listener).any(Registration::is_online);
        let Some(held) = self.listeners.get_mut(listener).filter(|_| online) else { return };
        if core::mem::take(&mut held.urls.1) {
            let ((endpoint, service), urls) = (held.names(), held.urls.0.clone());
            self.actions.push_back(Action::Note(Note::PublicUrls { endpoint, service, urls }));
        }
    }
}
