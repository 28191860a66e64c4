//! The path routes of a listener, which send some of its requests to other backends
//! (`spec/agent.md`).

use super::backends::{Backend, BackendKey, BackendKeys};
use super::io::Io;
use super::listeners::ListenerKey;
use super::options::RouteOptions;
use crate::access::endpoints::prefix::{PathPrefix, Traversal};
use crate::access::endpoints::{normalize_path, path_of};
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::interface::log_event::ServiceRole;
use crate::protocols::head::RequestHead;
use crate::routing::EndpointId;
use core::cmp::Reverse;
use core::mem;

/// The routes of one listener.
#[derive(Default, Debug)]
pub(super) struct PathRoutes {
    /// The current routes, with the longest prefix first.
    routes: Vec<PathRoute>,
    /// The backends of removed routes, which may still have calls.
    retired_backends: Vec<Backend>,
}

/// A path prefix and the backend that serves it.
#[derive(Debug)]
pub(super) struct PathRoute {
    pub(super) prefix: PathPrefix,
    pub(super) strip_prefix: bool,
    pub(super) backend: Backend,
}

impl PathRoutes {
    /// Replaces the routes, and returns the keys of the new backends. A route keeps its backend,
    /// and so its connections, if they are valid for its new options.
    pub(super) fn set(
        &mut self,
        io: &mut Io,
        keys: &mut BackendKeys,
        (listener, endpoint): (ListenerKey, &EndpointId),
        wanted: &[RouteOptions],
    ) -> Vec<BackendKey> {
        let mut old = mem::take(&mut self.routes);
        let mut added = Vec::new();
        for RouteOptions { prefix, strip_prefix, backend: options } in wanted {
            let same = old.iter().position(|route| route.prefix == *prefix);
            let same = same.map(|at| old.swap_remove(at).backend);
            let kept =
                same.as_ref().and_then(|backend| backend.with_options(options, options.name()));
            let mut backend = kept.unwrap_or_else(|| {
                self.retired_backends.extend(same);
                let key = keys.allocate(listener);
                added.push(key);
                Backend::open(io, key, endpoint, options, options.name())
            });
            backend.diagnostics.role = ServiceRole::Route;
            let prefix = prefix.clone();
            let strip_prefix = *strip_prefix;
            self.routes.push(PathRoute { prefix, strip_prefix, backend });
        }
        self.routes.sort_by_key(|route| Reverse(route.prefix.segments()));
        self.retired_backends.extend(old.into_iter().map(|route| route.backend));
        added
    }

    /// Removes and returns the backends of removed routes, except those that are still in use.
    pub(super) fn take_retired_backends(
        &mut self,
        is_used: impl Fn(BackendKey) -> bool,
    ) -> Vec<Backend> {
        self.retired_backends.extract_if(.., |backend| !is_used(backend.key)).collect()
    }

    /// Returns all backends, including those of removed routes.
    pub(super) fn into_backends(self) -> impl Iterator<Item = Backend> {
        self.routes.into_iter().map(|route| route.backend).chain(self.retired_backends)
    }

    /// Returns the route of a request, or `None` if the default backend serves the request.
    ///
    /// Fails for a path with dot segments that could leave or enter a route.
    #[inline]
    pub(super) fn select(&self, head: &RequestHead) -> Result<Option<&PathRoute>, Reason> {
        if self.routes.is_empty() {
            return Ok(None);
        }
        let Some(path) = path_of(head) else { return Ok(None) };
        let Some(path) = normalize_path(path) else { return self.select_unnormalized(path) };
        Ok(self.routes.iter().find(|route| route.prefix.covers(&path)))
    }

    /// Selects the route of a path that cannot be normalized as a whole, such as `/sale/50%`.
    #[cold]
    fn select_unnormalized(&self, path: &[u8]) -> Result<Option<&PathRoute>, Reason> {
        let found = self.routes.iter().find(|PathRoute { prefix, .. }| {
            normalize_path(prefix.split(path).0).is_some_and(|start| prefix.covers(&start))
        });
        let traversal = Traversal::from_path(path);
        let is_ambiguous = match found {
            Some(_) => traversal.may_escape_prefix(),
            None => self.routes.iter().any(|route| traversal.may_enter_prefix(&route.prefix)),
        };
        if is_ambiguous { Err(Reason::BadRequest) } else { Ok(found) }
    }

    /// Returns the backend of the route from which a service has received a request, whose path may
    /// lack the prefix.
    pub(super) fn backend_that_served(&self, head: &RequestHead) -> Option<&Backend> {
        let stripped = head.fields.get("x-forwarded-prefix").unwrap_or_default();
        let has_stripped = |route: &&PathRoute| {
            route.strip_prefix && stripped.ends_with(route.prefix.as_str().as_bytes())
        };
        let route = self.routes.iter().find(has_stripped).or_else(|| self.select(head).ok()?)?;
        Some(&route.backend)
    }

    /// Iterates over the backends of the current routes.
    pub(super) fn backends(&self) -> impl Iterator<Item = &Backend> {
        self.routes.iter().map(|route| &route.backend)
    }

    pub(super) fn find_backend(&self, key: BackendKey) -> Option<&Backend> {
        self.backends().chain(&self.retired_backends).find(|backend| backend.key == key)
    }

    pub(super) fn find_backend_mut(&mut self, key: BackendKey) -> Option<&mut Backend> {
        let current = self.routes.iter_mut().map(|route| &mut route.backend);
        current.chain(&mut self.retired_backends).find(|backend| backend.key == key)
    }
}
