//! The listeners of an agent, each of which maps an endpoint to local services.

use super::backends::{Backend, BackendKey, BackendKeys, KEY_INVARIANT};
use super::io::Io;
use super::message::ListenerId;
use super::options::{ListenerOptions, RouteOptions, TcpOptions};
use super::path_routes::PathRoutes;
use super::status::Status;
use crate::access::endpoints::{Authentication, Rule, Users};
use crate::access::private_link::PrivateLink;
use crate::basics::id::{ConnId, ConnIds, ConnMap, Side};
use crate::basics::prelude::*;
use crate::interface::host::Fault;
use crate::interface::log_event::{LogEvent, ServiceRole};
use crate::protocols::colleagues::caller;
use crate::protocols::head::{Fields, RequestHead};
use crate::protocols::http1::Defect;
use crate::protocols::protection::Declaration;
use crate::protocols::replica::ReplicaRole;
use crate::routing::EndpointId;
use core::iter;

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
    backend_keys: BackendKeys,
    /// The listeners that have not been asked to stop.
    keys_by_id: BTreeMap<ListenerId, ListenerKey>,
    all: PerListener<Listener>,
}

/// An endpoint, and the services that handle its requests.
#[derive(Debug)]
pub(super) struct Listener {
    pub(super) endpoint: EndpointId,
    /// The default backend, which serves the paths without a route. Only this backend identifies
    /// the listener in events and determines its health.
    pub(super) backend: Backend,
    pub(super) routes: PathRoutes,
    /// The endpoint's first public URL, if one of its services runs in this process.
    pub(super) public_url: Option<String>,
    /// The access rule that the agent enforces for the service, if any.
    pub(super) access_rule: Option<Box<Rule>>,
    /// What the listener declares in its handshakes.
    pub(super) declaration: Option<Declaration>,
    /// Whether the listener serves the calls that no node has checked.
    pub(super) is_declared: bool,
    pub(super) role: ReplicaRole,
    /// The options of a TCP endpoint, or `None` for an HTTP endpoint.
    pub(super) tcp: Option<TcpOptions>,
    /// The other users whom a private TCP listener admits.
    pub(super) colleagues: BTreeSet<String>,
    /// Whether this public TCP listener has a private successor, and so accepts no connections.
    pub(super) withdrawn: bool,
    /// The ID that the listener had until it was replaced or removed.
    pub(super) former_id: Option<ListenerId>,
}

impl Listeners {
    pub(super) const fn new() -> Self {
        Self {
            keys: ConnIds::new(Side::Dialed),
            backend_keys: BackendKeys::new(),
            keys_by_id: BTreeMap::new(),
            all: PerListener::new(),
        }
    }

    /// Adds a listener without its routes. Returns `None` if `id` is in use.
    pub(super) fn add(
        &mut self,
        io: &mut Io,
        id: ListenerId,
        options: ListenerOptions,
    ) -> Option<ListenerKey> {
        if self.keys_by_id.contains_key(&id) {
            return None;
        }
        let key = ListenerKey(self.keys.issue());
        let backend_key = self.backend_keys.allocate(key);
        let backend = Backend::open(
            io,
            backend_key,
            &options.endpoint,
            &options.backend(),
            options.service_name(),
        );
        self.all.insert(key, Listener::new(backend, options));
        self.keys_by_id.insert(id, key);
        Some(key)
    }

    /// Applies new options to a listener, except for its routes. Returns `false`, and changes
    /// nothing, if they need a new listener. Only a new tunnel can carry a new declaration.
    pub(super) fn update(&mut self, key: ListenerKey, options: &ListenerOptions) -> bool {
        let old = self.all.at_mut(key);
        let Some(backend) = old.backend.with_options(&options.backend(), options.service_name())
        else {
            return false;
        };
        let new = Listener::new(backend, options.clone());
        // A node learns a declaration from the handshake. For TCP and UDP, only the request for a
        // public port affects its routes.
        let keeps_declaration = if new.tcp.is_some() {
            old.is_declared == new.is_declared
        } else {
            old.declaration == new.declaration
        };
        let is_compatible = old.can_update_to(&new) && keeps_declaration;
        if is_compatible {
            let public_url = old.public_url.take();
            let routes = core::mem::take(&mut old.routes);
            *old = Listener { routes, public_url, ..new };
        }
        is_compatible
    }

    /// Replaces the routes of a listener, and returns the keys of the new backends.
    pub(super) fn set_routes(
        &mut self,
        io: &mut Io,
        key: ListenerKey,
        routes: &[RouteOptions],
    ) -> Vec<BackendKey> {
        let Listener { endpoint, routes: own, backend, .. } = self.all.at_mut(key);
        backend.diagnostics.role =
            if routes.is_empty() { ServiceRole::Only } else { ServiceRole::Main };
        own.set(io, &mut self.backend_keys, (key, &*endpoint), routes)
    }

    /// Removes and returns the backends of a listener's former routes that are no longer in use.
    pub(super) fn take_retired_backends(
        &mut self,
        key: ListenerKey,
        is_used: impl Fn(BackendKey) -> bool,
    ) -> Vec<Backend> {
        let retired = self.all.at_mut(key).routes.take_retired_backends(is_used);
        self.release_keys(retired)
    }

    /// Makes `id` available again, and returns the key of the listener that had it.
    pub(super) fn release_id(&mut self, id: ListenerId) -> Option<ListenerKey> {
        let key = self.keys_by_id.remove(&id)?;
        self.all.at_mut(key).former_id = Some(id);
        Some(key)
    }

    /// Gives a listener the access rule of its successor, so that a new restriction applies at once.
    /// The rule of another service could be weaker than this service needs, and is not adopted.
    /// If this returns `true`, the listener must also get the routes that the rule is meant for.
    pub(super) fn adopt_successor_rule(
        &mut self,
        key: ListenerKey,
        successor: &ListenerOptions,
    ) -> bool {
        let listener = self.all.at_mut(key);
        listener.colleagues.retain(|name| successor.colleagues.contains(name));
        let is_same_service = listener.backend.name == successor.service_name();
        if is_same_service {
            listener.access_rule = successor.rule.clone().map(Box::new);
            listener.is_declared = successor.is_declared();
            let is_private = |tcp: Option<TcpOptions>| tcp.is_some_and(|tcp| tcp.private);
            listener.withdrawn = is_private(successor.tcp) && !is_private(listener.tcp);
        }
        is_same_service
    }

    pub(super) fn key_of(&self, id: ListenerId) -> Option<ListenerKey> {
        self.keys_by_id.get(&id).copied()
    }

    /// Removes a listener, and returns all of its backends.
    pub(super) fn remove(&mut self, key: ListenerKey) -> Vec<Backend> {
        self.keys.release(key.0);
        let Listener { backend, routes, .. } = self.all.remove(key);
        self.release_keys(iter::once(backend).chain(routes.into_backends()).collect())
    }

    pub(super) fn get(&self, key: ListenerKey) -> &Listener {
        self.all.at(key)
    }

    pub(super) fn backend(&self, key: BackendKey) -> &Backend {
        let listener = self.get(key.listener);
        if listener.backend.key == key {
            return &listener.backend;
        }
        listener.routes.find_backend(key).expect(KEY_INVARIANT)
    }

    /// Returns `true` if a backend belongs to a path route.
    pub(super) fn is_route_backend(&self, key: BackendKey) -> bool {
        self.get(key.listener).backend.key != key
    }

    /// Returns the backend named `service` of an HTTP listener for `endpoint`, unless it is being
    /// removed. If several routes lead to the service, prefers the route that `head` has taken.
    pub(super) fn find_http_backend(
        &self,
        endpoint: &EndpointId,
        service: &str,
        head: &RequestHead,
    ) -> Option<&Backend> {
        let listeners = self.keys_by_id.values().map(|key| self.get(*key));
        listeners
            .filter(|listener| listener.endpoint == *endpoint && listener.tcp.is_none())
            .find_map(|listener| {
                let taken = listener.routes.backend_that_served(head).into_iter();
                taken.chain(listener.backends()).find(|backend| backend.name == service)
            })
    }

    /// Adds the state of the listeners' services to `status`, except for `uncounted`.
    pub(super) fn add_to_status(&self, status: &mut Status, uncounted: &BTreeSet<ListenerKey>) {
        for key in self.all.keys().into_iter().filter(|key| !uncounted.contains(key)) {
            status.unreachable_services +=
                self.get(key).backends().filter(|backend| backend.unreachable).count();
        }
    }

    /// Replaces the list of HTTP Basic authentication users `old` with the list `new`, in every
    /// access rule that uses it. Returns the listeners of those rules.
    pub(super) fn replace_users(&mut self, old: &Users, new: &Users) -> Vec<ListenerKey> {
        let mut changed = Vec::new();
        for key in self.all.keys() {
            if let Some(rule) = &mut self.all.at_mut(key).access_rule
                && let Authentication::Basic(users) = &mut rule.authentication
                && users.ptr_eq(old)
            {
                users.clone_from(new);
                changed.push(key);
            }
        }
        changed
    }

    /// Records the public URLs that a node has sent for a listener.
    pub(super) fn set_public_urls(&mut self, key: ListenerKey, urls: &[String]) {
        let listener = self.all.at_mut(key);
        if listener.backends().any(|backend| backend.in_process_transport.is_some()) {
            let is_http = |url: &&String| url.starts_with("https://") || url.starts_with("http://");
            listener.public_url =
                urls.iter().filter(is_http).find(|url| !url.contains('*')).cloned();
        }
    }

    /// Records that a connection to a backend's service was established.
    pub(super) fn set_reachable(&mut self, io: &mut Io, key: BackendKey) {
        let backend = self.backend_mut(key);
        if core::mem::take(&mut backend.unreachable) {
            let endpoint = backend.endpoint.clone();
            io.log(LogEvent::ServiceReachable { endpoint, service: backend.name.clone() });
        }
    }

    /// Reports that a backend's service is unreachable, unless the previous attempt also failed.
    pub(super) fn set_unreachable(&mut self, io: &mut Io, key: BackendKey, fault: Fault) {
        let backend = self.backend_mut(key);
        if !core::mem::replace(&mut backend.unreachable, true) {
            let endpoint = backend.endpoint.to_string();
            let service = backend.name.clone();
            io.log(LogEvent::ServiceUnreachable { endpoint, service, fault });
        }
    }

    /// Reports that a backend's service sent an invalid response.
    pub(super) fn report_invalid_response(&self, io: &mut Io, key: BackendKey, defect: Defect) {
        let backend = self.backend(key);
        let has_address = backend.in_process_transport.is_none() && !backend.is_unix();
        let service = if has_address { &backend.authority } else { &backend.name };
        let endpoint = backend.endpoint.to_string();
        let service = service.clone();
        io.log(LogEvent::BadResponse { endpoint, service, defect });
    }

    pub(super) fn backend_mut(&mut self, key: BackendKey) -> &mut Backend {
        let listener = self.all.at_mut(key.listener);
        if listener.backend.key == key {
            return &mut listener.backend;
        }
        listener.routes.find_backend_mut(key).expect(KEY_INVARIANT)
    }

    fn release_keys(&mut self, backends: Vec<Backend>) -> Vec<Backend> {
        for backend in &backends {
            self.backend_keys.release(backend.key);
        }
        backends
    }
}

impl Listener {
    fn new(backend: Backend, options: ListenerOptions) -> Self {
        let declaration = options.declaration();
        let is_declared = options.is_declared();
        let ListenerOptions { endpoint, rule, tcp, colleagues, role, .. } = options;
        Self {
            endpoint,
            backend,
            routes: PathRoutes::default(),
            public_url: None,
            tcp,
            colleagues,
            declaration,
            is_declared,
            role,
            withdrawn: false,
            former_id: None,
            access_rule: rule.map(Box::new),
        }
    }

    /// Iterates over the default backend and those of the current routes.
    fn backends(&self) -> impl Iterator<Item = &Backend> {
        iter::once(&self.backend).chain(self.routes.backends())
    }

    /// Returns whether this listener's tunnels are valid for `new`.
    fn can_update_to(&self, new: &Self) -> bool {
        // The kind of credentials decides which nodes are usable, and the listener's precedence.
        let credentials = |listener: &Self| {
            listener.access_rule.as_ref()?.restrictions().find(|kind| kind.is_credential())
        };
        // A tunnel is registered as either public or private, and for one protocol.
        let kind = |listener: &Self| listener.tcp.map(|tcp| (tcp.private, tcp.udp));
        self.endpoint == new.endpoint
            && self.role == new.role
            && kind(self) == kind(new)
            && self.colleagues == new.colleagues
            && credentials(self) == credentials(new)
    }

    /// Returns whether both listeners pass the same clients to the same service.
    pub(super) fn serves_same_calls(&self, other: &Self) -> bool {
        self.backend.has_same_service(&other.backend)
            && self.tcp.map(TcpOptions::transport) == other.tcp.map(TcpOptions::transport)
            && self.access_rule == other.access_rule
    }

    /// Returns the users whom the listener admits beside its own, or `None` unless it is private.
    /// The nodes check the list of the handshake, which a reload can have shortened since.
    pub(super) fn private_colleagues(&self) -> Option<&BTreeSet<String>> {
        self.tcp.is_some_and(|tcp| tcp.private).then_some(&self.colleagues)
    }

    /// Returns whether the listener refuses the user whom the nodes have named in a TCP call.
    pub(super) fn refuses_caller(&self, fields: &Fields) -> bool {
        self.private_colleagues()
            .is_some_and(|listed| caller(fields).is_some_and(|name| !listed.contains(name)))
    }

    pub(super) fn private_link(&self) -> Option<&PrivateLink> {
        self.access_rule.as_ref()?.private_link()
    }
}
