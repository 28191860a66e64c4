//! The path routes of listeners, from `--route` and from the `routes` key (`spec/agent.md`).

mod draft;

use super::listener::ListenerSettings;
use super::profiles::describe_tls;
use super::{Agent, Folder, HttpVersion, NEEDS_HTTPS, items};
use crate::config::document::{Entry, ROUTES_KEY};
use crate::config::listener_item::ListenerItem;
use crate::config::{ConfigErrors, Refusal};
use crate::parse::address::parse_service;
use crate::parse::config_error::ConfigError;
pub(super) use draft::UnvalidatedRoute;
use pico_core::agent::{PathPrefix, Protocol, RouteOptions, Service};
use pico_core::internal::agent::HeaderRules;
use std::collections::BTreeMap;

/// Returns whether an entry of a listener belongs to its `routes`.
pub(super) fn is_route_key(name: &str) -> bool {
    name == ROUTES_KEY || name.strip_prefix(ROUTES_KEY).is_some_and(|rest| rest.starts_with('['))
}

impl Agent {
    /// Adds a route, as `PATH=SERVICE` with options, to the listener that is set next.
    pub fn add_route_flag(&mut self, text: &str) -> Result<(), Refusal> {
        let mut draft = self.new_route(&self.defaults);
        draft.apply_flag(text).map_err(|why| flag_error(&why))?;
        self.route_flags.push(draft);
        Ok(())
    }

    /// Gives the routes from the command line to the only listener.
    pub(super) fn apply_route_flags(&mut self) -> Result<(), Refusal> {
        let mut drafts = std::mem::take(&mut self.route_flags).into_iter();
        drafts.try_for_each(|draft| self.add_route(0, &draft)).map_err(|why| flag_error(&why))
    }

    /// Returns whether a route from the command line leads to an HTTPS service.
    pub(super) fn has_https_route_flag(&self) -> bool {
        let addresses = self.route_flags.iter().filter_map(|draft| draft.addr.as_deref());
        addresses.map(parse_service).any(|found| matches!(found, Ok((_, true))))
    }

    /// Iterates over the routes of all listeners.
    pub(super) fn routes(&self) -> impl Iterator<Item = &RouteOptions> {
        self.options.listeners.iter().flat_map(|listener| &listener.routes)
    }

    /// Adds the routes and header rules of the file's listeners, and checks that the listeners of
    /// each endpoint serve the same paths. `settings` has an entry for each item.
    pub(super) fn add_route_items(
        &mut self,
        items: &[ListenerItem],
        settings: Vec<ListenerSettings>,
        errors: &mut ConfigErrors,
    ) {
        let mut first_of_endpoint = BTreeMap::new();
        for (index, (item, mut settings)) in items.iter().zip(settings).enumerate() {
            let listener = &mut self.options.listeners[index];
            if listener.tcp.is_some() {
                continue;
            }
            items::read_headers(item, &mut settings, errors);
            listener.headers.clone_from(&settings.headers);
            let entries: Vec<_> =
                item.entries.iter().filter(|entry| is_route_key(&entry.name)).collect();
            let is_same_route = |a: &&Entry, b: &&Entry| {
                a.name != ROUTES_KEY && a.name.split('.').next() == b.name.split('.').next()
            };
            // The first route beyond the limit reports it.
            for route in entries.chunk_by(is_same_route).take(ROUTES_MAX + 1) {
                errors.ok_or_record(self.add_route_item(index, item, &settings, route));
            }
            let endpoint = self.options.listeners[index].endpoint.clone();
            let first = *first_of_endpoint.entry(endpoint).or_insert(index);
            if first != index && errors.0.is_empty() {
                errors.ok_or_record(self.check_replicas(items, first, index));
            }
        }
    }

    /// Adds one route, which is either a text like that of the flag, or the keys of a mapping.
    fn add_route_item(
        &mut self,
        index: usize,
        item: &ListenerItem,
        settings: &ListenerSettings,
        entries: &[&Entry],
    ) -> Result<(), String> {
        let mut draft = self.new_route(settings);
        for entry in entries.iter().filter(|entry| !entry.expands_to_empty) {
            let result = match entry.name.split_once('.') {
                None => draft.apply_flag(&entry.text),
                Some((_, key)) if entry.is_list_item && !draft::is_list_key(key) => {
                    Err("expected one value, not a list".into())
                }
                Some((_, key)) => draft.set(key, &entry.text),
            };
            result.map_err(|why| item.value_error(entry, why))?;
        }
        let location =
            item.location(entries.first().map_or(item.position, |entry| entry.value_position));
        self.add_route(index, &draft).map_err(|why| format!("{location}: {ROUTES_KEY}: {why}"))
    }

    /// Returns a route that inherits the settings of `listener`. The protocol and TLS belong to one
    /// service, so the route takes them from the agent.
    fn new_route(&self, listener: &ListenerSettings) -> UnvalidatedRoute {
        let is_http = self.defaults.protocol.layer4_name().is_none();
        UnvalidatedRoute::new(ListenerSettings {
            protocol: if is_http { self.defaults.protocol } else { HttpVersion::Auto },
            tls: self.defaults.tls.clone(),
            headers: HeaderRules::default(),
            spa: false,
            ..listener.clone()
        })
    }

    fn add_route(&mut self, index: usize, draft: &UnvalidatedRoute) -> Result<(), String> {
        let (Some(prefix), Some(addr)) = (&draft.prefix, &draft.addr) else {
            return Err("expected a route with the keys path and addr".into());
        };
        let others = &self.options.listeners[index].routes;
        if others.iter().any(|other| other.prefix == *prefix) {
            return Err(format!("{prefix} has two routes; remove one of them"));
        }
        if others.len() >= ROUTES_MAX {
            return Err(format!(
                "expected at most {ROUTES_MAX} routes for one listener; use several endpoints"
            ));
        }
        let route = if Folder::is_path(addr) {
            self.folder_route(index, prefix, addr, draft)
        } else {
            self.service_route(index, prefix, addr, draft)
        };
        let mut route = route.map_err(|why| format!("{prefix}: {why}"))?;
        let listener = &mut self.options.listeners[index];
        route.backend.headers = route.backend.headers.merged_with_parent(&listener.headers);
        listener.routes.push(route);
        Ok(())
    }

    fn service_route(
        &mut self,
        index: usize,
        prefix: &PathPrefix,
        addr: &str,
        draft: &UnvalidatedRoute,
    ) -> Result<RouteOptions, String> {
        let (service, secure) =
            parse_service(addr).map_err(|why| Folder::add_path_hint(addr, why))?;
        let settings = &draft.settings;
        if settings.spa {
            return Err("spa: applies only to a folder".into());
        }
        if !secure && draft.service_keys.iter().any(|key| key.starts_with("tls.")) {
            return Err(format!("the address {NEEDS_HTTPS}"));
        }
        let tls = secure.then(|| settings.tls.clone());
        let described = tls.as_ref().map(|tls| describe_tls(tls, &settings.host_header));
        let transports = self.add_service_transports(tls, &service, &settings.host_header);
        let (transport, http2) =
            transports.map_err(|wrong| ConfigError::join(wrong, "tls.", "; "))?;
        let mut options = RouteOptions::new(prefix.clone(), service);
        options.strip_prefix = draft.strip_prefix == Some(true);
        let backend = &mut options.backend;
        backend.transport = transport;
        backend.tls = described;
        backend.protocol = Some(settings.protocol.to_protocol(http2));
        settings.apply_to_route(backend);
        backend.validate(&self.options.listeners[index].endpoint).map_err(|why| why.to_string())?;
        Ok(options)
    }

    /// Creates a route to a folder. The folder's server removes the prefix itself, because it needs
    /// the prefix for its redirects and listings.
    fn folder_route(
        &mut self,
        index: usize,
        prefix: &PathPrefix,
        addr: &str,
        draft: &UnvalidatedRoute,
    ) -> Result<RouteOptions, String> {
        if let Some(key) = draft.service_keys.first() {
            return Err(format!("{key}: does not apply to a folder"));
        }
        if draft.strip_prefix == Some(false) {
            return Err("strip-prefix: a route to a folder always strips its prefix".into());
        }
        let mut folder = Folder::parse(addr)?;
        folder.site.mount_prefix = Some(prefix.clone());
        folder.site.spa = draft.settings.spa;
        let placeholder = Service { host: "localhost".into(), port: 80 };
        let mut options = RouteOptions::new(prefix.clone(), placeholder);
        options.backend.in_process = Some(folder.service());
        options.backend.protocol = Some(Protocol::Http1);
        options.backend.headers.clone_from(&draft.settings.headers);
        let route_index = self.options.listeners[index].routes.len();
        self.add_folder(index, Some(route_index), folder);
        Ok(options)
    }

    /// Checks two listeners of one endpoint. The server picks either one regardless of the request,
    /// so a request that only one of them serves would fail at random.
    fn check_replicas(
        &mut self,
        items: &[ListenerItem],
        first: usize,
        second: usize,
    ) -> Result<(), String> {
        let listeners = [first, second].map(|index| &self.options.listeners[index]);
        let rules = listeners.map(|listener| listener.rule.as_ref());
        let paths = rules.map(|rule| rule.map_or(&[][..], |rule| &*rule.paths));
        let methods = rules.map(|rule| rule.map_or(&[][..], |rule| &rule.methods));
        let prefixes = listeners.map(|listener| -> Vec<_> {
            listener.routes.iter().map(|route| &route.prefix).collect()
        });
        let describe = |key: &str| {
            let item = &items[second];
            let other = items[first].position;
            format!(
                "{}: this listener has the same endpoint as the one at {other} but different \
                 {key}, and each request goes to either of them at random",
                item.location(item.position)
            )
        };
        if !is_same_set(prefixes.each_ref().map(Vec::as_slice)) {
            return Err(describe(ROUTES_KEY) + "; give both listeners the same routes");
        }
        // Releases have accepted files with these differences, so they are only warnings.
        if !is_same_set(paths) {
            let advice = "use one listener with routes, such as routes: [{path: /api, addr: 8000}]";
            self.warnings.push(format!("{}; {advice}", describe("access.paths")));
        }
        if !is_same_set(methods) {
            self.warnings.push(describe("access.methods"));
        }
        Ok(())
    }
}

fn is_same_set<T: PartialEq>([one, other]: [&[T]; 2]) -> bool {
    one.iter().all(|item| other.contains(item)) && other.iter().all(|item| one.contains(item))
}

fn flag_error(why: &str) -> Refusal {
    Refusal(crate::parse::invite::redact(&format!("--route: {why}")).into())
}

/// The maximum number of routes of a listener, which the agent searches linearly.
const ROUTES_MAX: usize = 256;
