//! The listeners of an agent, each of which maps an endpoint to a local service.

use super::calls::Findings;
use super::in_process::InProcess;
use super::io::Io;
use super::message::ListenerId;
use super::names::NameId;
use super::options::{ForwardedHost, ListenerOptions, TcpOptions};
use super::settings::{self, HostHeader, Protocol};
use super::status::Status;
use crate::endpoints::{Access, EndpointRule, PathPattern, Users};
use crate::head::Fields;
use crate::host::{Fault, Wire};
use crate::http1::{Defect, rules};
use crate::http2;
use crate::id::{ConnId, ConnIds, ConnMap, Side};
use crate::note::Note;
use crate::routing::EndpointId;
use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::{String, ToString as _};
use alloc::vec::Vec;
use core::time::Duration;
use http::Method;

/// Identifies a listener within the agent. Unlike a [`ListenerId`], a key is never reused.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct ListenerKey(ConnId);

impl ListenerKey {
    pub(super) fn number(self) -> u64 {
        self.0.number()
    }
}

/// The state that one part of the agent keeps for each listener. A lookup is an index operation.
///
/// A listener's entries are removed only after its last connection and call, so a key that is
/// stored with either is always present.
#[derive(Debug)]
pub(super) struct PerListener<T>(ConnMap<T>);

impl<T> PerListener<T> {
    pub(super) const fn new() -> Self {
        Self(ConnMap::new())
    }

    pub(super) fn insert(&mut self, key: ListenerKey, value: T) {
        self.0.insert(key.0, value);
    }

    pub(super) fn remove(&mut self, key: ListenerKey) -> T {
        self.0.remove(key.0).expect("a listener is removed once")
    }

    /// Looks up a key whose listener may have been removed.
    pub(super) fn find(&self, key: ListenerKey) -> Option<&T> {
        self.0.get(key.0)
    }

    pub(super) fn at(&self, key: ListenerKey) -> &T {
        self.find(key).expect("a listener outlives its connections and calls")
    }

    pub(super) fn at_mut(&mut self, key: ListenerKey) -> &mut T {
        self.0.get_mut(key.0).expect("a listener outlives its connections and calls")
    }

    pub(super) fn len(&self) -> usize {
        self.0.len()
    }

    pub(super) fn keys(&self) -> Vec<ListenerKey> {
        self.0.ids().map(ListenerKey).collect()
    }
}

/// The table of listeners.
#[derive(Debug)]
pub(super) struct Listeners {
    keys: ConnIds,
    /// The listeners that have not been asked to stop.
    ids: BTreeMap<ListenerId, ListenerKey>,
    all: PerListener<Listener>,
}

/// An endpoint, and how its requests are passed to its service.
#[derive(Debug)]
pub(super) struct Listener {
    pub(super) endpoint: EndpointId,
    /// The service's entry in the DNS cache.
    pub(super) service: NameId,
    /// The transport for HTTP/1 connections to the service.
    pub(super) wire: Wire,
    /// The transport for all connections to the service, if it runs in this process.
    pub(super) in_process: Option<Wire>,
    /// The HTTP version to use with the service.
    protocol: Protocol,
    /// The value that replaces the `Host` header, or `None` to keep the client's.
    pub(super) host: Option<String>,
    /// The service's host and port, used for requests without a `Host` header.
    pub(super) authority: String,
    /// The endpoint's first public URL, if the service runs in this process.
    pub(super) public_url: Option<String>,
    /// The service's display name.
    pub(super) name: String,
    /// The access rule that the agent enforces for the service, if any.
    pub(super) rule: Option<Box<EndpointRule>>,
    /// The options of a TCP endpoint, or `None` for an HTTP endpoint.
    pub(super) tcp: Option<TcpOptions>,
    /// Whether this public TCP listener has a private successor, and so accepts no connections.
    pub(super) withdrawn: bool,
    pub(super) forwarded_host: ForwardedHost,
    /// How long after its arrival a call keeps trying to connect to the service.
    pub(super) retry_for: Duration,
    /// Whether the last attempt to connect to the service failed.
    pub(super) unreachable: bool,
    pub(super) findings: Findings,
}

impl Listeners {
    pub(super) const fn new() -> Self {
        Self { keys: ConnIds::new(Side::Dialed), ids: BTreeMap::new(), all: PerListener::new() }
    }

    /// Adds a listener. Returns `None` if `id` is in use.
    pub(super) fn add(
        &mut self,
        io: &mut Io,
        id: ListenerId,
        options: ListenerOptions,
    ) -> Option<ListenerKey> {
        if self.ids.contains_key(&id) {
            return None;
        }
        let service = match &options.in_process {
            // The entry only identifies the service's pool. An IP address causes no lookups.
            Some(service) => io.names.add("0.0.0.0", service.index),
            None => io.names.add(&options.service.host, options.service.port),
        };
        let listener = Listener::new(service, options);
        let key = ListenerKey(self.keys.issue());
        self.all.insert(key, listener);
        self.ids.insert(id, key);
        Some(key)
    }

    /// Applies new options to a listener. Returns `false`, and changes nothing, if they need a new
    /// listener.
    pub(super) fn update(&mut self, key: ListenerKey, options: &ListenerOptions) -> bool {
        let old = self.all.at_mut(key);
        let new = Listener::new(old.service, options.clone());
        let is_compatible = old.can_become(&new);
        if is_compatible {
            let public_url = old.public_url.take();
            *old = Listener { unreachable: old.unreachable, public_url, ..new };
        }
        is_compatible
    }

    /// Makes `id` available again, and returns the key of the listener that had it.
    pub(super) fn release_id(&mut self, id: ListenerId) -> Option<ListenerKey> {
        self.ids.remove(&id)
    }

    /// Gives a listener the access rule of its successor, so that a new restriction applies at once.
    /// The rule of another service could be weaker than this service needs, and is not adopted.
    pub(super) fn adopt_rule(&mut self, key: ListenerKey, successor: &ListenerOptions) {
        let listener = self.all.at_mut(key);
        if listener.name == successor.service_name() {
            listener.rule = successor.rule.clone().map(Box::new);
            let is_private = |tcp: Option<TcpOptions>| tcp.is_some_and(|tcp| tcp.private);
            listener.withdrawn = is_private(successor.tcp) && !is_private(listener.tcp);
        }
    }

    pub(super) fn key_of(&self, id: ListenerId) -> Option<ListenerKey> {
        self.ids.get(&id).copied()
    }

    pub(super) fn remove(&mut self, key: ListenerKey) -> Listener {
        self.keys.release(key.0);
        self.all.remove(key)
    }

    pub(super) fn get(&self, key: ListenerKey) -> &Listener {
        self.all.at(key)
    }

    pub(super) fn get_mut(&mut self, key: ListenerKey) -> &mut Listener {
        self.all.at_mut(key)
    }

    /// Returns the HTTP listener that has this endpoint and service, unless it is being removed.
    pub(super) fn find_http(&self, endpoint: &EndpointId, service: &str) -> Option<ListenerKey> {
        self.ids.values().copied().find(|key| {
            let listener = self.get(*key);
            listener.endpoint == *endpoint && listener.name == service && listener.tcp.is_none()
        })
    }

    /// Adds the state of the listeners' services to `status`, except for `uncounted`.
    pub(super) fn count(&self, status: &mut Status, uncounted: &BTreeSet<ListenerKey>) {
        for key in self.all.keys().into_iter().filter(|key| !uncounted.contains(key)) {
            status.unreachable += usize::from(self.get(key).unreachable);
        }
    }

    /// Replaces the list of HTTP Basic authentication users `old` with the list `new`, in every
    /// access rule that uses it.
    pub(super) fn replace_users(&mut self, old: &Users, new: &Users) {
        for key in self.all.keys() {
            if let Some(rule) = &mut self.all.at_mut(key).rule
                && let Access::Basic(users) = &mut rule.access
                && users.is(old)
            {
                users.clone_from(new);
            }
        }
    }

    /// Records the public URLs that a node has sent for a listener.
    pub(super) fn set_public_urls(&mut self, key: ListenerKey, urls: &[String]) {
        let listener = self.all.at_mut(key);
        if listener.in_process.is_some() {
            let is_http = |url: &&String| url.starts_with("https://") || url.starts_with("http://");
            listener.public_url =
                urls.iter().filter(is_http).find(|url| !url.contains('*')).cloned();
        }
    }

    /// Records that a connection to a listener's service was established.
    pub(super) fn set_reachable(&mut self, key: ListenerKey) {
        self.all.at_mut(key).unreachable = false;
    }

    /// Reports that a listener's service is unreachable, unless the previous attempt also failed.
    pub(super) fn set_unreachable(&mut self, io: &mut Io, key: ListenerKey, fault: Fault) {
        let listener = self.all.at_mut(key);
        if !core::mem::replace(&mut listener.unreachable, true) {
            let (endpoint, service) = (listener.endpoint.to_string(), listener.name.clone());
            io.note(Note::ServiceUnreachable { endpoint, service, fault });
        }
    }
}

impl Listener {
    fn new(entry: NameId, options: ListenerOptions) -> Self {
        let name = options.service_name();
        let ListenerOptions { endpoint, service, host_header, wire, protocol, rule, tcp, .. } =
            options;
        let usual = if wire == Wire::Plain { Protocol::Auto(wire) } else { Protocol::Http1 };
        let authority = settings::authority(&service.host, service.port, wire);
        let host = match host_header {
            HostHeader::Keep if options.forwarded_host == ForwardedHost::Public => None,
            HostHeader::Keep | HostHeader::Rewrite => Some(authority.clone()),
            HostHeader::Value(value) => Some(value),
        };
        Self {
            endpoint,
            service: entry,
            wire,
            in_process: options.in_process.as_ref().map(InProcess::wire),
            protocol: protocol.unwrap_or(usual),
            host,
            authority,
            public_url: None,
            name,
            tcp,
            withdrawn: false,
            rule: rule.map(Box::new),
            forwarded_host: options.forwarded_host,
            retry_for: options.retry_for,
            unreachable: false,
            findings: Findings::default(),
        }
    }

    /// Returns whether this listener's tunnels, calls and pooled connections are valid for `new`.
    fn can_become(&self, new: &Self) -> bool {
        // A tunnel is registered as either public or private.
        let transport =
            |it: &Self| (it.wire, it.in_process, it.protocol, it.tcp.map(|tcp| tcp.private));
        (&self.endpoint, &self.name) == (&new.endpoint, &new.name)
            && transport(self) == transport(new)
            && self.restrictions() == new.restrictions()
            // Only TCP calls record their client, to be checked against the new networks.
            && (self.tcp.is_some() || new.allows_clients_of(self))
    }

    fn allows_clients_of(&self, other: &Self) -> bool {
        let [own, others] =
            [self, other].map(|it| it.rule.as_ref().map_or(&[][..], |rule| &rule.networks));
        own.is_empty()
            || !others.is_empty()
                && others.iter().all(|part| own.iter().any(|it| it.contains(part)))
    }

    /// Returns the parts of the access rule that cannot be checked again for a call in flight.
    fn restrictions(&self) -> (&Access, &[Method], &[PathPattern]) {
        match &self.rule {
            Some(rule) => (&rule.access, &rule.methods, &rule.paths),
            None => (&Access::Public, &[], &[]),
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

    /// Returns the scheme and authority at which another program can reach the service, unless the
    /// service runs in this process.
    pub(super) fn origin(&self) -> Option<String> {
        let scheme = if self.wire == Wire::Plain { "http" } else { "https" };
        self.in_process.is_none().then(|| alloc::format!("{scheme}://{}", self.authority))
    }

    /// Reports that the service sent an invalid response.
    pub(super) fn report_defect(&self, io: &mut Io, defect: Defect) {
        let service = if self.in_process.is_some() { &self.name } else { &self.authority };
        let (endpoint, service) = (self.endpoint.to_string(), service.clone());
        io.note(Note::BadResponse { endpoint, service, defect });
    }
}
