//! The rules of the management API, which apply to endpoints without a rule in the file.

use super::EndpointRule;
use super::authentication::Authentication;
use crate::basics::shared_map::SharedMap;
use alloc::boxed::Box;

/// A managed rule in the form that workers enforce.
#[derive(PartialEq, Eq, Debug)]
pub struct ActiveRule {
    /// The restrictions.
    pub rule: EndpointRule,
    /// Whether TLS connections pass through to the service.
    pub passthrough: bool,
    /// The keys for login and its exceptions, if the rule has any.
    pub authentication: Option<Box<Authentication>>,
}

/// Returns the rule for an endpoint ID: its own, or else the one for `NAME-*`.
pub(crate) fn find<'a>(rules: &'a SharedMap<ActiveRule>, endpoint: &str) -> Option<&'a ActiveRule> {
    if rules.is_empty() {
        return None;
    }
    rules.get(endpoint).or_else(|| rules.get(&[endpoint.split_once('-')?.0, "-*"].concat()))
}
