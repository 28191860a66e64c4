//! Per-endpoint access rules and custom domains on the proxy port (`spec/access.md`).

pub(crate) mod authentication;
pub(crate) mod digest;
pub(crate) mod hashes;
pub(crate) mod index;
pub(crate) mod managed;
pub(crate) mod passthrough;
pub(crate) mod passwords;
mod paths;
pub(crate) mod prefix;
pub(crate) mod users;
pub(crate) mod values;

pub use paths::PathPattern;
pub(crate) use paths::{normalize as normalize_path, unescaped};
pub use users::Users;
pub(crate) use users::{Lookup, basic_credentials, look_up};

use crate::access::auth::EndpointPattern;
use crate::basics::reason::Reason;
use crate::basics::shared_map::SharedMap;
use crate::protocols::head::{Fields, RequestHead};
use crate::protocols::http1::rules;
use crate::protocols::protection::Restriction;
use crate::routing::{EndpointId, Hosts};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use authentication::Authentication;
use core::net::IpAddr;
use http::Method;
use index::PatternIndex;
use ipnet::IpNet;
use managed::ActiveRule;

/// The access rules and custom domains of all endpoints. By default there are none, and the proxy
/// port's settings apply to every endpoint.
#[derive(Clone, Default, Debug)]
pub struct EndpointRules {
    rules: Arc<[EndpointRule]>,
    index: Arc<PatternIndex>,
    /// The positions of the rules that enable TLS passthrough.
    passthrough: Arc<BTreeSet<usize>>,
    /// The keys for login and its exceptions, by the positions of the rules that have any.
    authentication: Arc<BTreeMap<usize, Authentication>>,
    managed: SharedMap<ActiveRule>,
    has_managed_passthrough: bool,
    /// The custom domains of the endpoints.
    pub hosts: Hosts,
}

/// An access rule, which restricts the clients, methods and paths of matching endpoints. An empty
/// list imposes no restriction.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct EndpointRule {
    /// The endpoints to which the rule applies.
    pub endpoint: EndpointPattern,
    /// The authentication that clients must provide.
    pub access: Access,
    /// The allowed HTTP methods.
    pub methods: Vec<Method>,
    /// The allowed request paths.
    pub paths: Vec<PathPattern>,
    /// The allowlist of client networks.
    pub networks: Vec<IpNet>,
}

/// The reason for rejecting a request, and an optional response header such as `Allow` or
/// `WWW-Authenticate`.
pub(crate) type Refused = (Reason, Option<(&'static str, String)>);

/// The authentication that an endpoint requires from clients.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub enum Access {
    /// A bearer token, if the proxy port requires tokens.
    #[default]
    Token,
    /// No authentication.
    Public,
    /// HTTP Basic authentication as one of these users.
    Basic(Users),
}

impl EndpointRules {
    /// Creates a rule set. For each endpoint, the first matching rule applies.
    pub fn new(rules: Vec<EndpointRule>, hosts: Hosts) -> Self {
        let mut index = PatternIndex::default();
        for rule in &rules {
            index.push(&rule.endpoint);
        }
        Self { rules: rules.into(), index: index.into(), hosts, ..Self::default() }
    }

    /// Returns these rules followed by those of the management API, without copying either.
    pub(crate) fn with_managed(
        &self,
        managed: SharedMap<ActiveRule>,
        has_managed_passthrough: bool,
        hosts: Hosts,
    ) -> Self {
        Self { managed, has_managed_passthrough, hosts, ..self.clone() }
    }

    /// Returns the first rule that matches `endpoint`.
    pub fn of(&self, endpoint: &EndpointId) -> Option<&EndpointRule> {
        match self.index.first(endpoint.as_str()) {
            Some(at) => self.rules.get(at),
            None => managed::find(&self.managed, endpoint.as_str()).map(|active| &active.rule),
        }
    }

    /// Returns whether one rule of the file matches all endpoints that an ID or pattern matches.
    pub(crate) fn covers(&self, pattern: &str) -> bool {
        self.index.first(pattern).is_some()
    }
}

impl EndpointRule {
    /// Checks the client address, path and method of a request, but not its credentials. `client`
    /// is `None` if the address is unknown.
    pub(crate) fn check(&self, head: &RequestHead, client: Option<IpAddr>) -> Result<(), Refused> {
        if !self.allows_client(client) {
            return Err((Reason::Forbidden, None));
        }
        if !self.paths.is_empty() {
            // An invalid or ambiguous path becomes empty, and so matches no pattern.
            let path = path_of(head).and_then(paths::normalize).unwrap_or_default();
            if !self.paths.iter().any(|pattern| pattern.fits(&path)) {
                return Err((Reason::NotFound, None));
            }
        }
        if !self.methods.is_empty() && !self.methods.contains(&head.method) {
            let methods: Vec<_> = self.methods.iter().map(Method::as_str).collect();
            return Err((Reason::MethodNotAllowed, Some(("allow", methods.join(", ")))));
        }
        Ok(())
    }

    /// Returns whether the rule restricts methods or paths, which only HTTP requests have.
    pub(crate) const fn needs_http(&self) -> bool {
        !(self.methods.is_empty() && self.paths.is_empty())
    }

    /// Returns the restrictions that the rule itself imposes, apart from those of the port.
    pub(crate) fn restrictions(&self) -> impl Iterator<Item = Restriction> {
        let widest = self.networks.iter().map(IpNet::prefix_len).min();
        let all = [
            (Restriction::Password, matches!(self.access, Access::Basic(_))),
            (Restriction::Networks, widest.is_some_and(|prefix| prefix > 0)),
            (Restriction::Requests, self.needs_http()),
        ];
        all.into_iter().filter_map(|(restriction, applies)| applies.then_some(restriction))
    }

    /// Returns `true` if the rule's networks include the client.
    pub(crate) fn allows_client(&self, client: Option<IpAddr>) -> bool {
        let is_near = |network: &IpNet| client.is_some_and(|client| network.contains(&client));
        self.networks.is_empty() || self.networks.iter().any(is_near)
    }

    /// Strips headers that override the method or path, which would let a client bypass the rule.
    pub(crate) fn strip_overrides(&self, fields: &mut Fields) {
        if self.needs_http() {
            fields.retain(|name, _| !rules::is_override_header(name));
        }
    }
}

/// Returns the HTTP Basic authentication challenge for `endpoint`.
pub(crate) fn basic_challenge(endpoint: &str) -> Refused {
    let wanted = format!("Basic realm=\"{endpoint}\", charset=\"UTF-8\"");
    (Reason::Unauthenticated, Some(("www-authenticate", wanted)))
}

/// Returns the path of the request target, or `None` if the target is not a path, as in `OPTIONS
/// *`.
pub(crate) fn path_of(head: &RequestHead) -> Option<&[u8]> {
    let absolute = head.absolute().ok()?;
    let target = absolute.map_or(head.target(), |absolute| absolute.origin);
    let path = target.split(|byte| *byte == b'?').next().unwrap_or_default();
    match path {
        [] if head.method != Method::OPTIONS => Some(b"/"),
        [b'/', ..] => Some(path),
        [..] => None,
    }
}
