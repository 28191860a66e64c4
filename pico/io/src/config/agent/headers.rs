//! The keys `request-headers` and `response-headers` (`spec/agent.md`).

use super::Agent;
use crate::config::ConfigErrors;
use crate::config::key::{Key, key};
use crate::config::listener_item::ListenerItem;
use crate::parse::yaml::is_headers_key;
use pico_core::agent::ListenerOptions;
use pico_core::endpoints::Authentication;
use pico_core::internal::agent::{HeaderRule, HeaderRules};
use pico_core::internal::rules::clean;

/// Adds a rule to the list that the key `name` selects. A JSON array holds several rules, for an
/// environment variable, and an empty text clears the list.
pub(super) fn add_rule(rules: &mut HeaderRules, name: &str, text: &str) -> Result<(), String> {
    let list = if name.ends_with(REQUEST) { &mut rules.request } else { &mut rules.response };
    if text.is_empty() {
        list.clear();
        return Ok(());
    }
    for text in serde_json::from_str(text).unwrap_or_else(|_| vec![text.to_owned()]) {
        // A name never starts with a quote, so one must be from cmd.exe or a web page.
        let is_quoted = text.starts_with(['\'', '"', '‘', '“']);
        list.push(HeaderRule::parse(&if is_quoted { clean(&text) } else { text })?);
    }
    if list.len() > RULES_MAX {
        Err(format!("expected at most {RULES_MAX} headers"))
    } else {
        Ok(())
    }
}

impl Agent {
    /// Reads the rules of the HTTP listener at `index`.
    pub(super) fn add_header_item(
        &mut self,
        index: usize,
        item: &ListenerItem,
        errors: &mut ConfigErrors,
    ) {
        for entry in item.entries.iter().filter(|entry| is_header_key(&entry.name)) {
            let rules = self.listener_headers.entry(index).or_default();
            item.parse_value(entry, errors, |text| add_rule(rules, &entry.name, text));
        }
    }

    /// Gives the listener at `index` its rules, and lets its routes inherit them.
    pub(super) fn apply_headers(&self, index: usize, listener: &mut ListenerOptions) {
        let own = self.listener_headers.get(&index);
        listener.headers =
            own.map_or_else(|| self.headers.clone(), |it| it.merged_with_parent(&self.headers));
        for route in &mut listener.routes {
            route.backend.headers = route.backend.headers.merged_with_parent(&listener.headers);
        }
    }
}

/// Returns whether an entry of a listener or route is one of its own header rules.
pub(super) fn is_header_key(name: &str) -> bool {
    is_headers_key(name) && !name.contains('.')
}

/// Returns the warnings about the rules of a listener and its routes.
pub(super) fn warnings(listener: &ListenerOptions) -> impl Iterator<Item = String> {
    let routes = listener.routes.iter().map(|route| &route.backend.headers);
    let foreign = routes.chain([&listener.headers]).flat_map(HeaderRules::foreign_syntax_warnings);
    foreign.chain(exposed_credentials_warning(listener))
}

/// Returns a warning if anyone can use the credentials that a listener adds to requests.
fn exposed_credentials_warning(listener: &ListenerOptions) -> Option<String> {
    let routes = listener.routes.iter().map(|route| &route.backend.headers);
    let logs_in =
        routes.chain([&listener.headers]).any(|rules| rules.sets_request_header("authorization"));
    let is_public = listener.rule.as_ref().is_none_or(|rule| {
        let is_open =
            rule.authentication == Authentication::Public || !rule.public_paths.is_empty();
        is_open && rule.networks.is_empty()
    });
    (logs_in && is_public && listener.tcp.is_none()).then(|| {
        format!(
            "{}: a header rule sets Authorization on a public listener, so every visitor acts with \
             these credentials; restrict access, for example with --private or --basic-auth",
            listener.endpoint
        )
    })
}

/// The agent-wide keys.
pub(super) const KEYS: &[Key<Agent>] = &[
    key("service.request-headers", "NAME:VALUE...", "")
        .help(
            "Set a header of requests to services. {client_ip} stands for the client's address. An \
             empty value removes the header",
        )
        .set(|a, text| add_rule(&mut a.headers, REQUEST, text)),
    key("service.response-headers", "NAME:VALUE...", "")
        .help("Set a header of services' responses. An empty value removes the header")
        .set(|a, text| add_rule(&mut a.headers, "response-headers", text)),
];

const REQUEST: &str = "request-headers";
/// The maximum number of rules in one list, which the agent compares with every header.
const RULES_MAX: usize = 64;
