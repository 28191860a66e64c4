//! The keys `request-headers` and `response-headers` (`spec/agent.md`).

use pico_core::agent::ListenerOptions;
use pico_core::endpoints::Authentication;
use pico_core::internal::agent::{HeaderRule, HeaderRules};
use pico_core::internal::rules::clean;

/// Adds a rule to a list. A JSON array holds several rules, for an environment variable, and an
/// empty text clears the list.
pub(super) fn add_rule(list: &mut Vec<HeaderRule>, text: &str) -> Result<(), String> {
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
        Err(format!(
            "expected at most {RULES_MAX} headers; remove some, or set them in the service"
        ))
    } else {
        Ok(())
    }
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
        is_open && (rule.networks.is_empty() || !rule.open_paths.is_empty())
    });
    (logs_in && is_public && listener.tcp.is_none()).then(|| {
        format!(
            "{}: a header rule sets Authorization on a public listener, so every client acts with \
             these credentials; restrict access, for example with --private or --basic-auth",
            listener.endpoint
        )
    })
}

/// The maximum number of rules in one list, which the agent compares with every header.
const RULES_MAX: usize = 64;
