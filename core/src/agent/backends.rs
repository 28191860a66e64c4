//! A backend is one service of a listener, with the settings for passing requests to it. Each
//! listener has a default backend, and one more for each of its path routes.

use super::calls::Diagnostics;
use super::capture::exchange::ServiceTls;
use super::dns_cache::NameId;
use super::header_rules::HeaderRules;
use super::in_process::InProcess;
use super::io::Io;
use super::listeners::ListenerKey;
use super::options::{BackendOptions, ForwardedHost};
use super::settings::{self, HostHeader, Protocol};
use crate::basics::id::{ConnId, ConnIds, ConnMap, Side};
use crate::basics::prelude::*;
use crate::interface::host::Transport;
use crate::protocols::head::Fields;
use crate::protocols::http1::rules;
use crate::protocols::http2;
use crate::routing::EndpointId;

/// Identifies a backend within the agent. A key is never reused.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct BackendKey {
    pub(super) listener: ListenerKey,
    slot: ConnId,
}

/// Issues the keys of backends.
#[derive(Debug)]
pub(super) struct BackendKeys(ConnIds);

impl BackendKeys {
    pub(super) const fn new() -> Self {
        Self(ConnIds::new(Side::Dialed))
    }

    pub(super) fn allocate(&mut self, listener: ListenerKey) -> BackendKey {
        BackendKey { listener, slot: self.0.issue() }
    }

    pub(super) fn release(&mut self, key: BackendKey) {
        self.0.release(key.slot);
    }
}

/// The state that one part of the agent keeps for each backend. A lookup is an index operation.
#[derive(Debug)]
pub(super) struct PerBackend<T>(ConnMap<T>);

impl<T> PerBackend<T> {
    pub(super) const fn new() -> Self {
        Self(ConnMap::new())
    }

    pub(super) fn insert(&mut self, key: BackendKey, value: T) {
        self.0.insert(key.slot, value);
    }

    pub(super) fn remove(&mut self, key: BackendKey) -> T {
        self.0.remove(key.slot).expect("a backend is removed once")
    }

    pub(super) fn at(&self, key: BackendKey) -> &T {
        self.0.get(key.slot).expect(KEY_INVARIANT)
    }

    pub(super) fn at_mut(&mut self, key: BackendKey) -> &mut T {
        self.0.get_mut(key.slot).expect(KEY_INVARIANT)
    }
}

/// A service, and how requests are passed to it.
#[derive(Debug)]
pub(super) struct Backend {
    pub(super) key: BackendKey,
    pub(super) endpoint: EndpointId,
    /// The service's entry in the DNS cache.
    pub(super) service: NameId,
    /// The transport for HTTP/1 connections to the service.
    pub(super) transport: Transport,
    pub(super) tls: Option<Arc<ServiceTls>>,
    /// The transport for all connections to the service, if it runs in this process.
    pub(super) in_process_transport: Option<Transport>,
    /// The HTTP version to use with the service.
    protocol: Protocol,
    /// The value that replaces the `Host` header, or `None` to keep the client's.
    pub(super) host_override: Option<String>,
    /// The service's host and port, used for requests without a `Host` header.
    pub(super) authority: String,
    /// The service's display name.
    pub(super) name: String,
    pub(super) forwarded_host: ForwardedHost,
    /// How long after its arrival a call keeps trying to connect to the service.
    pub(super) retry_for: Duration,
    /// The header rules, if there are any.
    pub(super) header_rules: Option<Box<HeaderRules>>,
    /// Whether the last attempt to connect to the service failed.
    pub(super) unreachable: bool,
    pub(super) diagnostics: Diagnostics,
}

impl Backend {
    /// Creates a backend and its entry in the DNS cache, which the caller must release later.
    pub(super) fn open(
        io: &mut Io,
        key: BackendKey,
        endpoint: &EndpointId,
        options: &BackendOptions,
        name: String,
    ) -> Self {
        let service = match &options.in_process {
            // The entry only identifies the service's pool. An IP address causes no lookups.
            Some(service) => io.dns_cache.add("0.0.0.0", service.index),
            None => io.dns_cache.add(&options.service.host, options.service.port),
        };
        Self::new(key, endpoint, service, options, name)
    }

    fn new(
        key: BackendKey,
        endpoint: &EndpointId,
        service: NameId,
        options: &BackendOptions,
        name: String,
    ) -> Self {
        let BackendOptions { transport, forwarded_host, retry_for, .. } = *options;
        let usual =
            if transport == Transport::Plain { Protocol::Auto(transport) } else { Protocol::Http1 };
        let authority = settings::authority(&options.service.host, options.service.port, transport);
        let host = match &options.host_header {
            HostHeader::Keep if forwarded_host == ForwardedHost::Public => None,
            HostHeader::Keep | HostHeader::Rewrite => Some(authority.clone()),
            HostHeader::Value(value) => Some(value.clone()),
        };
        Self {
            key,
            endpoint: endpoint.clone(),
            service,
            transport,
            tls: options.tls.clone(),
            in_process_transport: options.in_process.as_ref().map(InProcess::transport),
            protocol: options.protocol.unwrap_or(usual),
            host_override: host,
            authority,
            name,
            forwarded_host,
            retry_for,
            header_rules: (!options.headers.is_empty()).then(|| Box::new(options.headers.clone())),
            unreachable: false,
            diagnostics: Diagnostics::default(),
        }
    }

    /// Returns this backend with new options, unless its connections are invalid for them.
    pub(super) fn with_options(&self, options: &BackendOptions, name: String) -> Option<Self> {
        let new = Self::new(self.key, &self.endpoint, self.service, options, name);
        let is_compatible = self.has_same_service(&new);
        is_compatible.then_some(Self { unreachable: self.unreachable, ..new })
    }

    /// Returns whether both backends connect to the same service in the same way.
    pub(super) fn has_same_service(&self, other: &Self) -> bool {
        let transport =
            |backend: &Self| (backend.transport, backend.in_process_transport, backend.protocol);
        self.name == other.name && transport(self) == transport(other)
    }

    /// Returns the transport to use if a request with these headers goes to the service over
    /// HTTP/2. Upgrades and requests with connection-bound authentication always use HTTP/1,
    /// because they need a dedicated connection.
    pub(super) fn http2_transport(&self, fields: &Fields, upgrade: bool) -> Option<Transport> {
        let alone = upgrade || fields.get(rules::CONNECTION_ID_HEADER).is_some();
        let transport = match self.protocol {
            Protocol::Http2(transport) => Some(transport),
            Protocol::Auto(transport) => Some(transport).filter(|_| http2::is_grpc(fields)),
            Protocol::Http1 => None,
        };
        transport.filter(|_| !alone)
    }

    /// Returns `true` if the service listens on a Unix socket.
    pub(super) fn is_unix(&self) -> bool {
        self.in_process_transport.is_none() && settings::unix_socket_path(&self.name).is_some()
    }

    /// Returns the scheme and authority at which another program can reach the service, unless the
    /// service runs in this process.
    pub(super) fn origin(&self) -> Option<String> {
        let scheme = if self.transport == Transport::Plain { "http" } else { "https" };
        self.in_process_transport.is_none().then(|| alloc::format!("{scheme}://{}", self.authority))
    }
}

/// The invariant that makes the lookup of a stored key succeed.
pub(super) const KEY_INVARIANT: &str = "a backend outlives its connections and calls";
