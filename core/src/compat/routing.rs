//! The released interface of the routing table, in which an [`EndpointId`] is an encoded routing key.

use crate::routing::routes::Route;
use crate::routing::{EndpointId, Protocol, RouteChange, RouteKey, Routes, Target, Upstream};

/// A change to the routing table. Superseded by [`RouteChange`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Change {
    /// Adds an upstream to an endpoint, or updates the upstream with the same target.
    Put(EndpointId, Upstream),
    /// Removes the upstream with this target from an endpoint.
    Remove(EndpointId, Target),
}

#[doc(hidden)]
impl From<Change> for RouteChange {
    fn from(change: Change) -> Self {
        let (key, target, weight) = match change {
            Change::Put(key, Upstream { place: target, weight }) => (key, target, Some(weight)),
            Change::Remove(key, target) => (key, target, None),
        };
        Self { key: RouteKey::decode(key), target, weight }
    }
}

#[doc(hidden)]
impl From<RouteChange> for Change {
    fn from(RouteChange { key, target, weight }: RouteChange) -> Self {
        let key = key.encode().into_owned();
        let Some(weight) = weight else { return Self::Remove(key, target) };
        Self::Put(key, Upstream { place: target, weight })
    }
}

impl Routes {
    /// Returns the upstreams that serve `endpoint`. Superseded by [`Self::upstreams`].
    #[doc(hidden)]
    pub fn get(&self, endpoint: &EndpointId) -> &[Upstream] {
        self.upstreams(&RouteKey::decode(endpoint.clone()))
    }

    /// Iterates over all endpoints and their upstreams. Superseded by [`Self::entries`].
    #[doc(hidden)]
    pub fn iter(&self) -> impl Iterator<Item = (&EndpointId, &[Upstream])> {
        self.raw_entries().map(released)
    }

    /// Iterates in order over the endpoints that sort after `after`, and their upstreams.
    #[doc(hidden)]
    pub fn after<'a>(
        &'a self,
        after: Option<&EndpointId>,
    ) -> impl Iterator<Item = (&'a EndpointId, &'a [Upstream])> + use<'a> {
        self.entries_after(after.cloned().map(RouteKey::decode).as_ref()).map(released)
    }

    /// Applies one change to the table. Superseded by [`Self::update`].
    #[doc(hidden)]
    pub fn apply(&mut self, change: &Change) {
        self.update(&change.clone().into());
    }
}

fn released<'a>((key, route): (&'a RouteKey, &'a Route)) -> (&'a EndpointId, &'a [Upstream]) {
    (route.encoded_key.as_ref().unwrap_or(&key.id), &route.upstreams)
}

impl EndpointId {
    /// Returns the reserved ID under which nodes route the TCP endpoint with this ID, if it can exist.
    #[doc(hidden)]
    pub fn tcp_key(&self) -> Option<Self> {
        Some(RouteKey::new(Protocol::Tcp, self.clone()).ok()?.encode().into_owned())
    }

    /// If this is the [routing key](Self::tcp_key) of a TCP endpoint, returns that endpoint's ID.
    #[doc(hidden)]
    pub fn tcp_name(&self) -> Option<&str> {
        self.as_str().strip_prefix(Protocol::Tcp.prefix())
    }
}
