//! An access rule, in the form that nodes and agents enforce (`spec/access.md`).

use super::forwarded::ForwardedAddresses;
use super::networks::{NetworkSet, is_allowlist};
use super::preflight::is_preflight;
use super::protected_paths::ProtectedPaths;
use super::{Lookup, PathPattern, PathSet, Users, basic_credentials, look_up};
use crate::access::auth::EndpointPattern;
use crate::access::auth::jwt::is_pico_token;
use crate::access::login::AllowList;
use crate::access::private_link::PrivateLink;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::protocols::bearer::{Token, find_api_key};
use crate::protocols::head::{Fields, RequestHead};
use crate::protocols::http1::rules::is_override_header;
use crate::protocols::protection::Restriction;
use http::Method;

/// The restrictions on the clients of some endpoints. An empty list imposes no restriction.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
#[expect(clippy::struct_excessive_bools, reason = "the keys are independent")]
pub struct Rule {
    /// The endpoints to which the rule applies.
    pub endpoint: EndpointPattern,
    /// The credentials that clients must present.
    pub authentication: Authentication,
    /// The paths that need no credentials.
    pub public_paths: PathSet,
    /// Those of the `public_paths` to which `networks` does not apply either.
    #[doc(hidden)]
    pub open_paths: PathSet,
    /// The paths to which `authentication` and `networks` are limited.
    #[doc(hidden)]
    pub protected_paths: ProtectedPaths,
    /// Whether CORS preflight requests need no credentials.
    pub cors_preflight: bool,
    /// The allowed HTTP methods. The type is that of version 1 of the `http` crate.
    pub methods: Vec<Method>,
    /// The allowed request paths.
    pub paths: PathSet,
    /// The allowed client networks. A client must be in one of the sets, which other rules can
    /// share.
    pub networks: Vec<NetworkSet>,
    /// Whether shared caches may store the responses that only `networks` restricts.
    #[doc(hidden)]
    pub shared_cache: bool,
    /// The client networks that are refused, even if `networks` allows them.
    #[doc(hidden)]
    pub deny_networks: Vec<NetworkSet>,
    /// Whether the rule applies together with other rules.
    #[doc(hidden)]
    pub inheritance: Inheritance,
    /// Whether the rule has `access: token`, and does not merely follow the proxy port.
    pub(crate) states_token: bool,
    /// Whether the password or login of a pattern leaves TCP and UDP endpoints alone. In the file and
    /// in older records it does not, because it may be all that closes their ports.
    pub(crate) http_only: bool,
    /// Whether TLS connections pass through to the service (`spec/tls.md`).
    #[doc(hidden)]
    pub passthrough: bool,
}

/// The value of a rule's key `inherit`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Inheritance {
    /// The rule replaces wider rules, and the endpoints file overrides it.
    Off,
    /// The rule lacks the key, but inherits because it only denies networks.
    Implied,
    /// The rule has the key.
    Stated,
    /// The rule is in the endpoints file and lacks the key. It inherits the restrictions of wider
    /// rules, and managed rules cannot loosen it.
    Unstated,
}

/// The credentials that a rule requires.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Authentication {
    /// Whatever the node's proxy port requires: a bearer token if the port requires tokens, and
    /// otherwise nothing. An agent never checks tokens.
    Token,
    /// No credentials.
    Public,
    /// The password of one of these users.
    Basic(Users),
    /// A browser login as one of these accounts, or the token of one of these users.
    #[doc(hidden)]
    Login(Box<AllowList>),
    /// The cookie of this private link, which only an agent can check (`spec/access.md`).
    #[doc(hidden)]
    Link(Box<PrivateLink>),
}

/// The reason for rejecting a request, and an optional response header such as `Allow` or
/// `WWW-Authenticate`.
pub(crate) type RuleRejection = (Reason, Option<(&'static str, String)>);

impl Rule {
    /// Creates a rule whose only restriction is `authentication`.
    pub fn new(endpoint: EndpointPattern, authentication: Authentication) -> Self {
        Self {
            endpoint,
            authentication,
            public_paths: PathSet::default(),
            open_paths: PathSet::default(),
            protected_paths: ProtectedPaths::default(),
            cors_preflight: false,
            methods: Vec::new(),
            paths: PathSet::default(),
            networks: Vec::new(),
            shared_cache: false,
            deny_networks: Vec::new(),
            inheritance: Inheritance::Off,
            states_token: false,
            http_only: false,
            passthrough: false,
        }
    }

    /// Checks the client's address, which is `None` if it is unknown.
    pub(crate) fn check_client_address(&self, client: Option<IpAddr>) -> Result<(), RuleRejection> {
        let is_allowed = self.networks.is_empty() || self.lists_address(client);
        if is_allowed && !self.denies_address(client) {
            Ok(())
        } else {
            Err((Reason::Forbidden, None))
        }
    }

    /// Returns whether the allowlist admits all addresses that an untrusted proxy has forwarded.
    /// `shared-cache` states that the listed proxies may serve anybody.
    pub(crate) fn allows_forwarded(&self, forwarded: &ForwardedAddresses) -> bool {
        forwarded.iter().all(|address| self.lists_address(address)) || !self.has_private_allowlist()
    }

    fn lists_address(&self, client: Option<IpAddr>) -> bool {
        client.is_some_and(|client| self.networks.iter().any(|set| set.contains(client)))
    }

    pub(crate) fn denies_address(&self, client: Option<IpAddr>) -> bool {
        self.deny_networks.iter().any(|set| client.is_none_or(|client| set.contains(client)))
    }

    /// Returns the key that has refused a client's address.
    pub(crate) fn address_key(&self, client: Option<IpAddr>) -> &'static str {
        if self.denies_address(client) { "deny-networks" } else { "networks" }
    }

    /// Returns the key that decides which credentials are valid.
    pub(crate) const fn credentials_key(&self) -> &'static str {
        match self.authentication {
            Authentication::Token | Authentication::Public => "access",
            Authentication::Basic(_) => "users",
            Authentication::Login(_) => "allow",
            Authentication::Link(_) => "private",
        }
    }

    /// Returns whether the rule applies together with the rules that it would replace.
    #[doc(hidden)]
    pub fn inherits(&self) -> bool {
        self.inheritance != Inheritance::Off
    }

    /// Returns whether the rule has `access`, or a key that implies it.
    pub(crate) const fn states_access(&self) -> bool {
        self.states_token || !matches!(self.authentication, Authentication::Token)
    }

    pub(crate) const fn has_exemptions(&self) -> bool {
        self.cors_preflight || !self.public_paths.is_empty()
    }

    pub(super) fn allows_method(&self, method: &Method) -> bool {
        self.methods.is_empty() || self.methods.contains(method)
    }

    /// Checks the path of a request, and then `method`, unless it is `None`.
    pub(crate) fn check_request(
        &self,
        head: &RequestHead,
        method: Option<&Method>,
    ) -> Result<(), RuleRejection> {
        if !self.paths.is_empty() && !self.paths.matches(head) {
            return Err((Reason::NotFound, None));
        }
        if method.is_some_and(|method| !self.allows_method(method)) {
            let methods: Vec<_> = self.methods.iter().map(Method::as_str).collect();
            return Err((Reason::MethodNotAllowed, Some(("allow", methods.join(", ")))));
        }
        Ok(())
    }

    /// Returns whether a request is a CORS preflight that needs no credentials.
    pub(crate) fn admits_preflight(&self, head: &RequestHead) -> bool {
        self.cors_preflight && is_preflight(head)
    }

    /// Returns whether the path of a request needs no credentials.
    pub(crate) fn has_public_path(&self, head: &RequestHead) -> bool {
        self.public_paths.matches(head)
    }

    /// Returns whether the path of a request is exempt from `networks`.
    pub(crate) fn has_open_path(&self, head: &RequestHead) -> bool {
        self.open_paths.matches(head)
    }

    /// Iterates over the paths that only the key `public-paths` lists.
    pub(super) fn only_public_paths(&self) -> impl Iterator<Item = &PathPattern> {
        self.public_paths.iter().filter(|path| !self.open_paths.contains(path))
    }

    /// Removes an `Authorization` header that can hold a password or a token for this rule. Clients
    /// also send it with the requests that need no credentials.
    pub(crate) fn strip_credentials(&self, fields: &mut Fields) {
        let has_token = || {
            Token::find(fields, "authorization").is_some_and(|value| value.is_ok_and(is_pico_token))
        };
        let is_own = match &self.authentication {
            Authentication::Basic(users) => self.has_password(users, fields),
            Authentication::Token => self.states_token && has_token(),
            Authentication::Login(list) => !list.colleagues().is_empty() && has_token(),
            Authentication::Public | Authentication::Link(_) => false,
        };
        if is_own {
            fields.retain(|name, _| !name.eq_ignore_ascii_case(b"authorization"));
        }
    }

    /// Returns whether `Authorization` can hold the password of one of `users`.
    fn has_password(&self, users: &Users, fields: &Fields) -> bool {
        match basic_credentials(fields, "authorization") {
            Some(text) => match look_up(users, &text, &self.endpoint) {
                Lookup::Accepted => true,
                Lookup::NeedsHashCheck(check) => check.hash_belongs_to_user,
                Lookup::Rejected => false,
            },
            None => find_api_key(fields, "authorization").is_some_and(|key| users.has_user_of(key)),
        }
    }

    /// Returns whether the rule restricts methods or paths, which only HTTP requests have.
    #[doc(hidden)]
    pub const fn needs_http(&self) -> bool {
        !(self.methods.is_empty() && self.paths.is_empty())
    }

    /// Returns whether `networks` restricts the clients.
    pub(crate) fn has_allowlist(&self) -> bool {
        is_allowlist(&self.networks)
    }

    /// Returns whether the rule has an allowlist that a shared cache must not bypass.
    pub(crate) fn has_private_allowlist(&self) -> bool {
        let mut networks = self.networks.iter().flat_map(NetworkSet::networks);
        !self.shared_cache && networks.any(|network| network.prefix_len() > 0)
    }

    /// Returns the accounts that can log in, if the rule requires a login.
    pub(crate) fn allow_list(&self) -> Option<&AllowList> {
        if let Authentication::Login(list) = &self.authentication { Some(list) } else { None }
    }

    pub(crate) fn private_link(&self) -> Option<&PrivateLink> {
        if let Authentication::Link(link) = &self.authentication { Some(link) } else { None }
    }

    /// Returns the restrictions that the rule itself imposes, apart from those of the port.
    pub(crate) fn restrictions(&self) -> impl Iterator<Item = Restriction> {
        let credentials = match self.authentication {
            Authentication::Token => self.states_token.then_some(Restriction::Token),
            Authentication::Public => None,
            Authentication::Basic(_) => Some(Restriction::Password),
            Authentication::Login(_) => Some(Restriction::Login),
            Authentication::Link(_) => Some(Restriction::Link),
        };
        credentials
            .into_iter()
            .chain(self.has_allowlist().then_some(Restriction::Networks))
            .chain(self.needs_http().then_some(Restriction::Requests))
    }
}

impl Authentication {
    /// Returns whether clients need credentials, given whether the proxy port requires tokens.
    #[doc(hidden)]
    pub const fn is_required(&self, requires_tokens: bool) -> bool {
        match self {
            Self::Token => requires_tokens,
            Self::Public => false,
            Self::Basic(_) | Self::Login(_) | Self::Link(_) => true,
        }
    }
}

/// Removes the headers with which a request could select another method or path at the service
/// than the rule has checked.
pub(crate) fn strip_override_headers(fields: &mut Fields) {
    fields.retain(|name, _| !is_override_header(name));
}

/// Returns the HTTP Basic authentication challenge for `endpoint`.
pub(crate) fn basic_challenge(endpoint: &str) -> RuleRejection {
    let wanted = format!("Basic realm=\"{endpoint}\", charset=\"UTF-8\"");
    (Reason::Unauthenticated, Some(("www-authenticate", wanted)))
}
