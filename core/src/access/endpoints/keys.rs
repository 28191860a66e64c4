//! An access rule as people write it and as the cluster stores it (`spec/access.md`).
//!
//! The endpoints file, the management API, `pico rule` and the agent's configuration all fill a
//! [`RuleKeys`] through the table [`KEYS`], and then call [`RuleKeys::validate`]. The dashboard's
//! form is derived from the same table.

use super::networks::{NOBODY, NetworkSet};
use super::protected_paths::ProtectedPaths;
use super::rule::Inheritance;
use super::users::add_stored_user;
use super::values::{self, Syntax};
use super::{Authentication, Rule, Users};
use crate::access::auth::{EndpointPattern, verifies_client_tokens};
use crate::access::login::AllowList;
use crate::basics::port::Port;
use crate::basics::prelude::*;
use crate::protocols::colleagues::is_user_name;
use core::ops::Not;
use serde::{Deserialize, Serialize};
use thiserror::Error;

/// The keys of a [`Rule`], as text.
///
/// A key of a later version may be a restriction, so a stored rule with an unknown key is invalid.
#[derive(Clone, PartialEq, Eq, Default, Debug, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "kebab-case")]
#[expect(clippy::struct_excessive_bools, reason = "the keys are independent")]
pub struct RuleKeys {
    /// The required authentication, or `None` for that of the proxy port.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub access: Option<AccessMode>,
    /// The hash of each user's password, in a managed rule.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) users: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    allow: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    public_paths: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    open_paths: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    protected_paths: Vec<String>,
    #[serde(skip_serializing_if = "Not::not")]
    cors_preflight: bool,
    #[serde(skip_serializing_if = "Not::not")]
    shared_cache: bool,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    methods: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    paths: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    networks: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    deny_networks: Vec<String>,
    /// The values that [`Self::share_networks`] has converted, by their key.
    #[serde(skip)]
    shared_networks: BTreeMap<&'static str, Vec<NetworkSet>>,
    #[serde(skip_serializing_if = "Not::not")]
    passthrough: bool,
    /// Whether the rule applies together with the rule that it would replace, or that would
    /// override it.
    #[serde(skip_serializing_if = "Not::not")]
    pub(crate) inherit: bool,
    /// Whether this rule is the intersection of concurrent versions.
    #[serde(skip_serializing_if = "Not::not")]
    pub(crate) conflict: bool,
}

/// The values of the key `access`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum AccessMode {
    /// A bearer token.
    Token,
    /// No authentication.
    Public,
    /// HTTP Basic authentication.
    Basic,
    /// Browser login, or a bearer token.
    Login,
}

/// A key that has the same form in files, flags and the API. Only `access` and the users do not.
#[derive(Debug)]
pub struct Key {
    /// The name of the key, and of its flag.
    pub name: &'static str,
    /// The description of the flag.
    pub help: &'static str,
    /// The first version of Pico whose nodes know the key in a managed rule.
    pub(crate) since_version: [u32; 3],
    /// The key in the agent's configuration, or `None` if only nodes can enforce it.
    pub agent: Option<AgentKey>,
    field: Field,
}

/// A rule's key as `service.access.NAME`, and as `access.NAME` in a listener.
#[derive(Debug)]
pub struct AgentKey {
    /// What the key does, which determines the listeners that can have it.
    pub effect: Effect,
    /// The description in the agent's help and in the configuration reference.
    pub help: &'static str,
}

/// What a key does to the clients of a listener.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Effect {
    /// Refuses clients of any protocol.
    RestrictsClients,
    /// Refuses the clients of HTTP and TCP by their identity, which UDP clients cannot prove.
    RestrictsUsers,
    /// Refuses HTTP requests, and so cannot be enforced on TCP or UDP.
    RestrictsRequests,
    /// Makes an exception to another key for HTTP requests.
    ExemptsRequests,
}

#[derive(Debug)]
enum Field {
    List(&'static Syntax, fn(&mut RuleKeys) -> &mut Vec<String>),
    Switch(fn(&mut RuleKeys) -> &mut bool),
}

/// Why a rule is invalid.
#[derive(PartialEq, Eq, Debug, Error)]
#[error("{key}: {message}")]
pub struct InvalidRule {
    /// The key to correct.
    pub key: &'static str,
    /// The cause and the remedy.
    pub message: String,
}

/// All keys, other than `access` and the users.
pub const KEYS: &[Key] = &[
    Key {
        name: "networks",
        help: "Allow only these client addresses",
        since_version: [0, 1, 3],
        agent: Some(AgentKey {
            effect: Effect::RestrictsClients,
            help: "Allow only clients from these networks (IP allowlist in CIDR notation)",
        }),
        field: Field::List(&values::NETWORK_SYNTAX, |keys| &mut keys.networks),
    },
    Key {
        name: "deny-networks",
        help: "Refuse these client addresses, even if networks allows them",
        since_version: [0, 1, 4],
        agent: Some(AgentKey {
            effect: Effect::RestrictsClients,
            help: "Refuse these client addresses, even if service.access.networks allows them",
        }),
        field: Field::List(&values::NETWORK_SYNTAX, |keys| &mut keys.deny_networks),
    },
    Key {
        name: "shared-cache",
        help: "Let a CDN cache responses although networks restricts the clients",
        since_version: [0, 1, 5],
        agent: Some(AgentKey {
            effect: Effect::ExemptsRequests,
            help: "Let a CDN cache responses although service.access.networks restricts the \
                   clients",
        }),
        field: Field::Switch(|keys| &mut keys.shared_cache),
    },
    Key {
        name: "methods",
        help: "Allow only these methods",
        since_version: [0, 1, 3],
        agent: Some(AgentKey {
            effect: Effect::RestrictsRequests,
            help: "Allow only these HTTP methods",
        }),
        field: Field::List(&values::METHOD_SYNTAX, |keys| &mut keys.methods),
    },
    Key {
        name: "paths",
        help: "Allow only these paths, such as '/hooks/*'",
        since_version: [0, 1, 3],
        agent: Some(AgentKey {
            effect: Effect::RestrictsRequests,
            help: "Allow only these paths, such as /hooks/new or /hooks/*",
        }),
        field: Field::List(&values::PATH_SYNTAX, |keys| &mut keys.paths),
    },
    Key {
        name: "allow",
        help: "Require a login as ann@example.com, '*@example.com', group:NAME or the user bob",
        since_version: [0, 1, 3],
        agent: Some(AgentKey {
            effect: Effect::RestrictsUsers,
            help: "For HTTP, require a browser login as one of these accounts, such as \
                   ann@example.com, *@example.com or group:support. The server must have a login \
                   provider. For TCP, allow only the agent's user and these users, such as bob",
        }),
        field: Field::List(&values::ACCOUNT_SYNTAX, |keys| &mut keys.allow),
    },
    Key {
        name: "public-paths",
        help: "Require no password, login or token for these paths",
        since_version: [0, 1, 3],
        agent: Some(AgentKey {
            effect: Effect::ExemptsRequests,
            help: "Require no password, login or link for these paths, such as /hooks/*",
        }),
        field: Field::List(&values::PATH_SYNTAX, |keys| &mut keys.public_paths),
    },
    Key {
        name: "open-paths",
        help: "Like public-paths, but also allow addresses outside of networks",
        since_version: [0, 2, 0],
        agent: Some(AgentKey {
            effect: Effect::ExemptsRequests,
            help: "Require no password, login, link or allowed network for these paths",
        }),
        field: Field::List(&values::PATH_SYNTAX, |keys| &mut keys.open_paths),
    },
    Key {
        name: "protected-paths",
        help: "Require the password, login or allowlist only for these paths, such as '/admin/*'",
        since_version: [0, 1, 6],
        agent: Some(AgentKey {
            effect: Effect::ExemptsRequests,
            help: "Require the password, login, link or allowlist only for these paths, such as \
                   /admin/*. The rest of the site is public",
        }),
        field: Field::List(&values::PATH_SYNTAX, |keys| &mut keys.protected_paths),
    },
    Key {
        name: "cors-preflight",
        help: "Require no password, login or token for CORS preflights",
        since_version: [0, 1, 3],
        agent: Some(AgentKey {
            effect: Effect::ExemptsRequests,
            help: "Pass CORS preflight requests to the service without a password, login or link",
        }),
        field: Field::Switch(|keys| &mut keys.cors_preflight),
    },
    Key {
        name: "passthrough",
        help: "Pass TLS connections through to the service",
        since_version: [0, 1, 3],
        agent: None,
        field: Field::Switch(|keys| &mut keys.passthrough),
    },
    Key {
        name: "inherit",
        help: "Also apply the wider rule, instead of replacing it",
        since_version: [0, 1, 5],
        agent: None,
        field: Field::Switch(|keys| &mut keys.inherit),
    },
];

impl RuleKeys {
    /// Returns the keys of a rule that admits nobody.
    pub(crate) fn deny_all() -> Self {
        Self { access: Some(AccessMode::Basic), ..Self::default() }
    }

    /// Removes all grants, so that the rule admits nobody. Its restrictions remain for its next
    /// version.
    pub(crate) fn close(&mut self) {
        // A ban must keep covering the endpoints that have other rules.
        self.inherit |= self.only_denies_networks();
        self.access = Some(AccessMode::Basic);
        self.users.clear();
        self.allow.clear();
        self.public_paths.clear();
        self.open_paths.clear();
        self.protected_paths.clear();
        self.cors_preflight = false;
        self.passthrough = false;
        self.conflict = false;
    }

    /// Returns whether this stored rule is the result of [`Self::close`].
    pub(crate) fn is_closed(&self) -> bool {
        self.access == Some(AccessMode::Basic) && self.users.is_empty() && !self.conflict
    }

    /// Returns a rule that admits nobody wherever one of the `versions` has had an effect.
    pub(crate) fn deny_all_in_place_of<'a>(versions: impl IntoIterator<Item = &'a Self>) -> Self {
        let mut closed = Self::deny_all();
        let mut denied = BTreeSet::new();
        for version in versions {
            closed.inherit |= version.inherit;
            denied.extend(&version.deny_networks);
        }
        // Without `inherit`, the result replaces a wider denylist, as each of the versions does.
        if closed.inherit {
            let valid = denied.into_iter().filter(|text| values::parse_network(text).is_ok());
            closed.deny_networks = valid.cloned().collect();
        }
        closed
    }

    /// Converts the lists of networks now, so that the rules from all clones of these keys share
    /// them. The keys must not be stored afterwards.
    pub fn share_networks(&mut self) -> Result<(), InvalidRule> {
        let allowed = self.network_sets("networks", &self.networks)?;
        let denied = self.network_sets("deny-networks", &self.deny_networks)?;
        let lists = [("networks", allowed), ("deny-networks", denied)];
        self.shared_networks = lists.into_iter().filter(|(_, sets)| !sets.is_empty()).collect();
        self.networks = Vec::new();
        self.deny_networks = Vec::new();
        Ok(())
    }

    /// Completes and checks a rule that someone has written. If the rule `has_users` from a file,
    /// the caller must add them to the result.
    pub fn validate(
        &mut self,
        endpoint: EndpointPattern,
        has_users: bool,
        requires_tokens: bool,
    ) -> Result<Rule, InvalidRule> {
        let implied = (!self.allow.is_empty()).then_some(AccessMode::Login);
        self.access = self.access.or(has_users.then_some(AccessMode::Basic)).or(implied);
        match (self.access == Some(AccessMode::Basic), has_users) {
            (true, false) => Err(invalid("users", "is required, because access is basic")),
            (false, true) => Err(invalid("users", "has no effect unless access is basic")),
            _ => self.compile(endpoint, requires_tokens),
        }
    }

    /// Checks that a node whose `token_ports` require tokens can verify those that the rule needs.
    pub fn check_verifiable(&self, token_ports: &[Port]) -> Result<(), InvalidRule> {
        if verifies_client_tokens(token_ports) {
            Ok(())
        } else if self.access == Some(AccessMode::Token) {
            Err(invalid("access", NO_TOKENS_MESSAGE))
        } else if self.names_colleagues() {
            Err(invalid("allow", NO_TOKENS_MESSAGE))
        } else {
            Ok(())
        }
    }

    /// Returns whether `allow` lists a user of this server.
    pub(crate) fn names_colleagues(&self) -> bool {
        self.allow.iter().any(|entry| is_user_name(entry))
    }

    /// Returns whether `allow` lists an account of the login provider.
    pub(crate) fn names_accounts(&self) -> bool {
        !self.allow.iter().all(|entry| is_user_name(entry))
    }

    /// Converts the keys to the form that is enforced, on a node whose proxy port `requires_tokens`
    /// or does not.
    pub(crate) fn compile(
        &self,
        endpoint: EndpointPattern,
        requires_tokens: bool,
    ) -> Result<Rule, InvalidRule> {
        let Self {
            access,
            users,
            allow,
            public_paths,
            open_paths,
            protected_paths,
            cors_preflight,
            shared_cache,
            methods,
            paths,
            networks,
            deny_networks,
            passthrough,
            shared_networks: _,
            inherit: _,
            conflict: _,
        } = self;
        let protected = parse_each("protected-paths", protected_paths, values::parse_path_pattern)?;
        let public = parse_each("public-paths", public_paths, values::parse_path_pattern)?;
        let open = parse_each("open-paths", open_paths, values::parse_path_pattern)?;
        let rule = Rule {
            endpoint,
            authentication: authentication(*access, users, allow)?,
            public_paths: public.into_iter().chain(open.clone()).collect(),
            open_paths: open.into_iter().collect(),
            protected_paths: ProtectedPaths::new(protected),
            cors_preflight: *cors_preflight,
            shared_cache: *shared_cache,
            methods: values::add_implied_head(parse_each(
                "methods",
                methods,
                values::parse_method,
            )?),
            paths: parse_each("paths", paths, values::parse_path_pattern)?.into_iter().collect(),
            networks: self.network_sets("networks", networks)?,
            deny_networks: self.network_sets("deny-networks", deny_networks)?,
            inheritance: self.inheritance(),
            states_token: *access == Some(AccessMode::Token),
            http_only: false,
            passthrough: *passthrough,
        };
        let depends_on_path = rule.protected_paths.is_partial() || !rule.open_paths.is_empty();
        let needs_token = requires_tokens || rule.states_token;
        if rule.passthrough && rule.authentication.is_required(needs_token) {
            Err(invalid("passthrough", PASSTHROUGH_CREDENTIALS_MESSAGE))
        } else if rule.passthrough && (rule.needs_http() || depends_on_path) {
            Err(invalid("passthrough", PASSTHROUGH_REQUESTS_MESSAGE))
        } else if rule.protected_paths.is_partial()
            && !(rule.authentication.is_required(false) || rule.has_allowlist())
        {
            Err(invalid("protected-paths", NOTHING_TO_LIMIT_MESSAGE))
        } else {
            Ok(rule)
        }
    }

    /// Converts the `items` of a key whose value is a list of networks.
    fn network_sets(
        &self,
        key: &'static str,
        items: &[String],
    ) -> Result<Vec<NetworkSet>, InvalidRule> {
        let mut sets = self.shared_networks.get(key).cloned().unwrap_or_default();
        if !items.is_empty() {
            let mut networks = parse_each(key, items, values::parse_network)?;
            if key == "networks" {
                networks.retain(|network| *network != NOBODY);
            }
            sets.reserve_exact(1);
            sets.push(NetworkSet::new(networks));
        }
        Ok(sets)
    }

    pub(crate) fn inheritance(&self) -> Inheritance {
        if self.inherit {
            Inheritance::Stated
        } else if self.only_denies_networks() {
            Inheritance::Implied
        } else {
            Inheritance::Off
        }
    }

    /// Returns whether both versions leave the same decisions to a wider rule. Otherwise they
    /// cannot be merged, because that rule can have any restriction and any grant.
    fn inherits_like(&self, other: &Self) -> bool {
        let inherits = |keys: &Self| keys.inheritance() != Inheritance::Off;
        if !inherits(self) || !inherits(other) {
            return inherits(self) == inherits(other);
        }
        self.access.is_some() && other.access.is_some()
            || self.access == other.access
                && self.public_paths == other.public_paths
                && self.open_paths == other.open_paths
                && self.cors_preflight == other.cors_preflight
    }

    fn only_denies_networks(&self) -> bool {
        let rest = || Self { deny_networks: Vec::new(), conflict: false, ..self.clone() };
        !self.deny_networks.is_empty() && rest() == Self::default()
    }

    /// Returns this version without its omissions: a key that it lacks keeps its `previous` value,
    /// and a new rule inherits. The result admits only the clients that this version names.
    pub(crate) fn stated_over(&self, previous: Option<&Self>) -> Self {
        let Some(previous) = previous else { return Self { inherit: true, ..self.clone() } };
        let list = |field: fn(&Self) -> &Vec<String>| {
            field(if field(self).is_empty() { previous } else { self }).clone()
        };
        let credentials = if self.access.is_some() { self } else { previous };
        // A new list names the paths to protect or the networks to deny, and not those that it drops.
        let deny_networks = [&previous.deny_networks[..], &self.deny_networks].concat();
        let protected_paths = [&previous.protected_paths[..], &self.protected_paths].concat();
        Self {
            access: credentials.access,
            users: credentials.users.clone(),
            allow: credentials.allow.clone(),
            public_paths: list(|keys| &keys.public_paths),
            open_paths: list(|keys| &keys.open_paths),
            protected_paths,
            cors_preflight: self.cors_preflight || previous.cors_preflight,
            methods: list(|keys| &keys.methods),
            paths: list(|keys| &keys.paths),
            networks: list(|keys| &keys.networks),
            deny_networks,
            inherit: previous.inheritance() != Inheritance::Off,
            ..self.clone()
        }
    }

    /// Returns the rule that admits only what both rules admit, or `None` if no client remains.
    pub(crate) fn restrict_to(self, other: Self) -> Option<Self> {
        use AccessMode::{Basic, Login, Public, Token};
        let (access, users, allow) = match (self.access, other.access) {
            _ if !self.inherits_like(&other) => return None,
            // The other paths may need the credentials of a wider rule or of the port.
            _ if self.protected_paths != other.protected_paths => return None,
            (Some(Basic), Some(Basic)) => {
                let is_common =
                    |(name, hash): &(String, String)| other.users.get(name) == Some(hash);
                (self.access, self.users.into_iter().filter(is_common).collect(), self.allow)
            }
            (Some(Login), Some(Login)) => {
                (self.access, self.users, intersect_allowlists(self.allow, other.allow)?)
            }
            (Some(Public), _) | (None, Some(Token)) => (other.access, other.users, other.allow),
            (_, Some(Public)) | (None | Some(Token), None | Some(Token)) => {
                (self.access, self.users, self.allow)
            }
            // The port may require a token, which a password or a login would replace.
            (Some(Basic | Login), _) | (_, Some(Basic | Login)) => return None,
        };
        let public_paths = self.public_paths.into_iter();
        let open_paths = self.open_paths.into_iter();
        let denied: BTreeSet<_> =
            self.deny_networks.into_iter().chain(other.deny_networks).collect();
        Some(Self {
            access,
            users,
            allow,
            public_paths: public_paths.filter(|path| other.public_paths.contains(path)).collect(),
            open_paths: open_paths.filter(|path| other.open_paths.contains(path)).collect(),
            protected_paths: self.protected_paths,
            cors_preflight: self.cors_preflight && other.cors_preflight,
            shared_cache: self.shared_cache && other.shared_cache,
            methods: intersect_allowlists(self.methods, other.methods)?,
            paths: intersect_allowlists(self.paths, other.paths)?,
            networks: intersect_allowlists(self.networks, other.networks)?,
            deny_networks: denied.into_iter().collect(),
            shared_networks: BTreeMap::new(),
            passthrough: self.passthrough && other.passthrough,
            inherit: self.inherit || other.inherit,
            conflict: true,
        })
    }
}

impl AccessMode {
    /// All modes, by name.
    pub const ALL: [(&str, Self); 4] = [
        ("token", Self::Token),
        ("public", Self::Public),
        ("basic", Self::Basic),
        ("login", Self::Login),
    ];
}

impl Key {
    /// Returns the key with this name.
    pub fn find(name: &str) -> Option<&'static Self> {
        KEYS.iter().find(|key| key.name == name)
    }

    /// Adds the items in `text` to a list, or sets a switch.
    pub fn set(&self, keys: &mut RuleKeys, text: &str) -> Result<(), String> {
        match self.field {
            Field::List(syntax, list) => list(keys).extend(syntax.parse_items(text)?),
            Field::Switch(switch) => *switch(keys) = values::parse_bool(text)?,
        }
        Ok(())
    }

    /// Like [`Self::set`], for a value that is already deployed. An item that cannot match is kept
    /// for [`Self::warnings`], so that it does not invalidate the other items and rules.
    pub fn set_lenient(&self, keys: &mut RuleKeys, text: &str) -> Result<(), String> {
        self.set(keys, text).or_else(|why| match self.field {
            Field::List(syntax, list) if (syntax.is_valid_stored)(text) => {
                list(keys).push(text.into());
                Ok(())
            }
            Field::List(..) | Field::Switch(_) => Err(why),
        })
    }

    /// Describes the items of this key that probably do not match what their author meant.
    pub fn warnings(&self, keys: &mut RuleKeys) -> Vec<String> {
        let Field::List(syntax, list) = self.field else { return Vec::new() };
        let all = list(keys).iter().filter_map(|item| syntax.warning(item));
        all.map(|why| [self.name, &why].join(": ")).collect()
    }

    /// Restores the default.
    pub fn unset(&self, keys: &mut RuleKeys) {
        keys.shared_networks.remove(self.name);
        match self.field {
            Field::List(_, list) => list(keys).clear(),
            Field::Switch(switch) => *switch(keys) = false,
        }
    }

    /// Returns whether the key differs from its default.
    pub fn is_set(&self, keys: &RuleKeys) -> bool {
        let mut without = keys.clone();
        self.unset(&mut without);
        without != *keys
    }

    /// Returns the placeholder for the key's values in help texts, or `None` for a switch.
    pub const fn placeholder(&self) -> Option<&'static str> {
        if let Field::List(syntax, _) = self.field { Some(syntax.placeholder) } else { None }
    }

    /// Returns the placeholder for one item in the agent's help, or `None` for a switch.
    pub const fn item_placeholder(&self) -> Option<&'static str> {
        if let Field::List(syntax, _) = self.field { Some(syntax.item_placeholder) } else { None }
    }

    /// Returns the error for an empty list. Ignoring the key would silently remove a restriction.
    pub fn empty_list_error(&self) -> &'static str {
        if self.name == "allow" { AllowList::EMPTY_MESSAGE } else { EMPTY_LIST_MESSAGE }
    }
}

fn authentication(
    access: Option<AccessMode>,
    hashes: &BTreeMap<String, String>,
    allow: &[String],
) -> Result<Authentication, InvalidRule> {
    Ok(match access {
        Some(AccessMode::Login) => {
            let list = AllowList::parse(allow.iter().map(String::as_str));
            Authentication::Login(list.map_err(|why| invalid("allow", why))?.into())
        }
        _ if !allow.is_empty() => Err(invalid("allow", "has no effect unless access is login"))?,
        Some(AccessMode::Basic) => {
            let mut users = Users::default();
            for (name, hash) in hashes {
                add_stored_user(&mut users, name, hash)
                    .or(Err(invalid("users", "invalid hash")))?;
            }
            Authentication::Basic(users)
        }
        Some(AccessMode::Public) => Authentication::Public,
        Some(AccessMode::Token) | None => Authentication::Token,
    })
}

fn parse_each<T>(
    key: &'static str,
    items: &[String],
    parse: fn(&str) -> Result<T, String>,
) -> Result<Vec<T>, InvalidRule> {
    items.iter().map(|item| parse(item).map_err(|why| invalid(key, why))).collect()
}

/// Intersects two allowlists, of which an empty one allows everything. Returns `None` if they have
/// no item in common.
fn intersect_allowlists(mut one: Vec<String>, other: Vec<String>) -> Option<Vec<String>> {
    if one.is_empty() {
        return Some(other);
    }
    one.retain(|item| other.is_empty() || other.contains(item));
    (!one.is_empty()).then_some(one)
}

fn invalid(key: &'static str, why: impl Into<String>) -> InvalidRule {
    InvalidRule { key, message: why.into() }
}

const EMPTY_LIST_MESSAGE: &str = "expected at least one value; remove the key to use the default";
const NO_TOKENS_MESSAGE: &str = "needs tokens, which this server does not verify; set \
    upstream.auth.keys-file, or use a password";
const NOTHING_TO_LIMIT_MESSAGE: &str = "protects nothing without a password, a login or an \
    allowlist of its own; the key never limits those of another rule";
const PASSTHROUGH_CREDENTIALS_MESSAGE: &str = "the node cannot read tokens or passwords in \
    encrypted requests; set access to public, and let the service authenticate its clients";
const PASSTHROUGH_REQUESTS_MESSAGE: &str =
    "the node cannot check methods or paths in encrypted requests; remove those keys";
