//! The path routes of listeners, from `--route` and from the `routes` key (`spec/agent.md`).

mod draft;

use super::{Agent, Folder, HttpVersion, NEEDS_HTTPS, headers};
use crate::config::listener_item::ListenerItem;
use crate::config::{ConfigErrors, Refusal};
use crate::parse::address::parse_service;
use crate::parse::yaml::{Entry, ROUTES_KEY};
use draft::UnvalidatedRoute;
use pico_core::agent::{PathPrefix, Protocol, RouteOptions, Service};
use pico_core::endpoints::EndpointRule;
use std::collections::BTreeMap;

/// The routes of an agent's listeners.
#[derive(Clone, Default, Debug)]
pub(super) struct Routes {
    /// The routes of each listener that has any, by index in `settings.listeners`.
    by_listener: BTreeMap<usize, Vec<Route>>,
    /// The routes from the command line, until their listener is set.
    from_flags: Vec<UnvalidatedRoute>,
}

#[derive(Clone, Debug)]
struct Route {
    options: RouteOptions,
    folder: Option<Folder>,
}

impl Routes {
    /// Removes the routes of all listeners.
    pub(super) fn clear(&mut self) {
        self.by_listener.clear();
    }

    /// Returns the options of the routes of the listener at `index`.
    pub(super) fn options(&self, index: usize) -> Vec<RouteOptions> {
        let options = |Route { options, folder }: &Route| {
            let mut options = options.clone();
            options.backend.in_process = folder.as_ref().map(Folder::service);
            options
        };
        self.for_listener(index).iter().map(options).collect()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &RouteOptions> {
        self.by_listener.values().flatten().map(|route| &route.options)
    }

    pub(super) fn folders(&self) -> impl Iterator<Item = &Folder> {
        self.by_listener.values().flatten().filter_map(|route| route.folder.as_ref())
    }

    pub(super) fn folders_mut(&mut self) -> impl Iterator<Item = &mut Folder> {
        self.by_listener.values_mut().flatten().filter_map(|route| route.folder.as_mut())
    }

    /// Returns whether a route from the command line leads to an HTTPS service.
    pub(super) fn has_https_flag_route(&self) -> bool {
        let addresses = self.from_flags.iter().filter_map(|draft| draft.addr.as_deref());
        addresses.map(parse_service).any(|found| matches!(found, Ok((_, true))))
    }

    fn for_listener(&self, index: usize) -> &[Route] {
        self.by_listener.get(&index).map_or(&[], Vec::as_slice)
    }
}

/// Returns whether an entry of a listener belongs to its `routes`.
pub(super) fn is_route_key(name: &str) -> bool {
    name == ROUTES_KEY || name.strip_prefix(ROUTES_KEY).is_some_and(|rest| rest.starts_with('['))
}

impl Agent {
    /// Adds a route, as `PATH=SERVICE` with options, to the listener that is set next.
    #[doc(hidden)]
    pub fn add_route_flag(&mut self, text: &str) -> Result<(), Refusal> {
        let mut draft = self.new_route(None);
        draft.apply_flag(text).map_err(|why| flag_error(&why))?;
        self.routes.from_flags.push(draft);
        Ok(())
    }

    /// Gives the routes from the command line to the only listener.
    pub(super) fn apply_route_flags(&mut self) -> Result<(), Refusal> {
        let mut drafts = std::mem::take(&mut self.routes.from_flags).into_iter();
        drafts.try_for_each(|draft| self.add_route(0, draft)).map_err(|why| flag_error(&why))
    }

    /// Adds the routes and header rules of the file's listeners, and checks that the listeners of
    /// each endpoint serve the same paths.
    pub(super) fn add_route_items(&mut self, items: &[ListenerItem], errors: &mut ConfigErrors) {
        // After an error in a listener, the indexes of the lists differ.
        if [self.settings.listeners.len(), self.settings.service_rules.len()] != [items.len(); 2] {
            return;
        }
        let mut first_of_endpoint = BTreeMap::new();
        for (index, item) in items.iter().enumerate() {
            if self.is_tcp_or_udp(item) && !self.folders.contains_key(&index) {
                continue;
            }
            self.add_header_item(index, item, errors);
            let entries: Vec<_> = item.entries.iter().filter(|it| is_route_key(&it.name)).collect();
            let is_same_route = |a: &&Entry, b: &&Entry| {
                a.name != ROUTES_KEY && a.name.split('.').next() == b.name.split('.').next()
            };
            for route in entries.chunk_by(is_same_route) {
                errors.ok_or_record(self.add_route_item(index, item, route));
            }
            let endpoint = self.settings.listeners[index].endpoint.clone();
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
        entries: &[&Entry],
    ) -> Result<(), String> {
        let mut draft = self.new_route(Some(index));
        for entry in entries.iter().filter(|entry| !entry.expands_to_empty) {
            let result = match entry.name.split_once('.') {
                None => draft.apply_flag(&entry.text),
                Some((_, key)) if headers::is_header_key(key) => {
                    headers::add_rule(&mut draft.headers, key, &entry.text)
                }
                Some(_) if entry.is_list_item => Err("expected one value, not a list".into()),
                Some((_, key)) => draft.set(key, &entry.text),
            };
            result.map_err(|why| item.value_error(entry, why))?;
        }
        let location =
            item.location(entries.first().map_or(item.position, |entry| entry.value_position));
        self.add_route(index, draft).map_err(|why| format!("{location}: {ROUTES_KEY}: {why}"))
    }

    /// Returns a route with the settings that it inherits from the agent and from its listener.
    fn new_route(&self, listener: Option<usize>) -> UnvalidatedRoute {
        let listener = listener.filter(|index| !self.folders.contains_key(index));
        let host_header = listener.map(|index| &self.settings.listeners[index].host_header);
        let forwarding = listener.and_then(|index| self.listener_forwarding.get(&index));
        let is_http = self.http_version.layer4_name().is_none();
        UnvalidatedRoute {
            host_header: host_header.unwrap_or(&self.host_header).clone(),
            forwarding: *forwarding.unwrap_or(&self.forwarding),
            http_version: if is_http { self.http_version } else { HttpVersion::Auto },
            tls: self.service_tls.clone(),
            ..UnvalidatedRoute::default()
        }
    }

    fn add_route(&mut self, index: usize, draft: UnvalidatedRoute) -> Result<(), String> {
        let (Some(prefix), Some(addr)) = (draft.prefix.clone(), draft.addr.clone()) else {
            return Err("expected a route with the keys path and addr".into());
        };
        let others = self.routes.for_listener(index);
        if others.iter().any(|other| other.options.prefix == prefix) {
            return Err(format!("{prefix} has two routes; remove one of them"));
        }
        if others.len() >= ROUTES_MAX {
            return Err(format!("expected at most {ROUTES_MAX} routes for one listener"));
        }
        let route = if Folder::is_path(&addr) {
            folder_route(&prefix, &addr, &draft)
        } else {
            self.service_route(index, &prefix, &addr, draft)
        };
        let route = route.map_err(|why| format!("{prefix}: {why}"))?;
        self.routes.by_listener.entry(index).or_default().push(route);
        Ok(())
    }

    fn service_route(
        &mut self,
        index: usize,
        prefix: &PathPrefix,
        addr: &str,
        draft: UnvalidatedRoute,
    ) -> Result<Route, String> {
        let (service, secure) =
            parse_service(addr).map_err(|why| Folder::add_path_hint(addr, why))?;
        if draft.spa {
            return Err(super::folder::SPA_NEEDS_FOLDER.into());
        }
        if !secure && draft.service_keys.iter().any(|key| key.starts_with("tls.")) {
            return Err(format!("the address {NEEDS_HTTPS}"));
        }
        let tls = secure.then_some(draft.tls);
        let transports = self.add_service_transports(tls, &service, &draft.host_header);
        let (transport, http2) =
            transports.map_err(|wrong| format!("tls.{}", wrong.join("; tls.")))?;
        let mut options = RouteOptions::new(prefix.clone(), service);
        options.strip_prefix = draft.strip_prefix == Some(true);
        let backend = &mut options.backend;
        (backend.transport, backend.protocol) =
            (transport, Some(draft.http_version.to_protocol(http2)));
        (backend.host_header, backend.headers) = (draft.host_header, draft.headers);
        draft.forwarding.apply_to_backend(backend);
        backend
            .validate(&self.settings.listeners[index].endpoint)
            .map_err(|why| why.to_string())?;
        Ok(Route { options, folder: None })
    }

    /// Checks two listeners of one endpoint. The server picks either one regardless of the request,
    /// so a request that only one of them serves would fail at random.
    fn check_replicas(
        &mut self,
        items: &[ListenerItem],
        first: usize,
        second: usize,
    ) -> Result<(), String> {
        let rules = [first, second].map(|index| self.settings.service_rules[index].as_ref());
        let paths = rules.map(|rule| rule.map_or(&[][..], |rule: &EndpointRule| &rule.paths));
        let methods = rules.map(|rule| rule.map_or(&[][..], |rule: &EndpointRule| &rule.methods));
        let prefixes = [first, second].map(|index| -> Vec<_> {
            self.routes.for_listener(index).iter().map(|route| &route.options.prefix).collect()
        });
        let describe = |key: &str| {
            let (item, other) = (&items[second], items[first].position);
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

/// Creates a route to a folder. The folder's server removes the prefix itself, because it needs the
/// prefix for its redirects and listings.
fn folder_route(
    prefix: &PathPrefix,
    addr: &str,
    draft: &UnvalidatedRoute,
) -> Result<Route, String> {
    if let Some(key) = draft.service_keys.first() {
        return Err(format!("{key}: does not apply to a folder"));
    }
    if draft.strip_prefix == Some(false) {
        return Err("strip-prefix: a route to a folder always strips its prefix".into());
    }
    let mut folder = Folder::parse(addr)?;
    (folder.site.mount_prefix, folder.site.spa) = (Some(prefix.clone()), draft.spa);
    let placeholder = Service { host: "localhost".into(), port: 80 };
    let mut options = RouteOptions::new(prefix.clone(), placeholder);
    options.backend.protocol = Some(Protocol::Http1);
    options.backend.headers.clone_from(&draft.headers);
    Ok(Route { options, folder: Some(folder) })
}

fn is_same_set<T: PartialEq>([one, other]: [&[T]; 2]) -> bool {
    one.iter().all(|it| other.contains(it)) && other.iter().all(|it| one.contains(it))
}

fn flag_error(why: &str) -> Refusal {
    Refusal(crate::parse::invite::redact(&format!("--route: {why}")).into())
}

/// The maximum number of routes of a listener, which the agent searches linearly.
const ROUTES_MAX: usize = 256;
