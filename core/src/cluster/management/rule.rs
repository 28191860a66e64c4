//! An access rule as it is stored, and its conversion to the form that workers enforce.

use super::Object;
use crate::access::auth::EndpointPattern;
use crate::access::endpoints::authentication::Authentication;
use crate::access::endpoints::managed::ActiveRule;
use crate::access::endpoints::users::add_stored_user;
use crate::access::endpoints::{Access, EndpointRule, Users, values};
use crate::access::login::AllowList;
use crate::cluster::records::Kind;
use alloc::boxed::Box;
use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::ops::Not;
use serde::{Deserialize, Serialize};

/// The keys of a rule (`spec/access.md`). An empty list imposes no restriction.
///
/// A key of a later version may be a restriction, so a rule with an unknown key admits nobody.
#[derive(Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Rule {
    /// The required authentication, or `None` for that of the proxy port.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub access: Option<AccessMode>,
    /// The hash of each user's password.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub users: BTreeMap<String, String>,
    /// The accounts that can log in.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub allow: Vec<String>,
    /// The paths that need no credentials.
    #[serde(rename = "public-paths", skip_serializing_if = "Vec::is_empty")]
    pub public_paths: Vec<String>,
    /// Whether CORS preflight requests need no credentials.
    #[serde(rename = "cors-preflight", skip_serializing_if = "Not::not")]
    pub cors_preflight: bool,
    /// The allowed methods.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub methods: Vec<String>,
    /// The allowed paths.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub paths: Vec<String>,
    /// The allowed client networks.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub networks: Vec<String>,
    /// Whether TLS connections pass through to the service.
    #[serde(skip_serializing_if = "Not::not")]
    pub passthrough: bool,
    /// Whether this rule is the intersection of concurrent versions.
    #[serde(skip_serializing_if = "Not::not")]
    pub conflict: bool,
}

/// The values of a rule's `access` key.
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

impl Rule {
    /// Returns a rule that admits nobody.
    pub(super) fn closed() -> Self {
        Self { access: Some(AccessMode::Basic), ..Self::default() }
    }

    /// Validates the rule and prepares it for enforcement. An error starts with the key.
    pub(crate) fn activate(
        &self,
        endpoint: EndpointPattern,
        requires_tokens: bool,
    ) -> Result<ActiveRule, String> {
        let mut methods = Vec::new();
        parse_each("methods", &self.methods, |text| values::add_method(&mut methods, text))?;
        let paths = parse_each("paths", &self.paths, values::path)?;
        let networks = parse_each("networks", &self.networks, values::network)?;
        let access = self.required_access(requires_tokens)?;
        let rule = EndpointRule { endpoint, access, methods, paths, networks };
        let needs_credentials = self.access.map_or(requires_tokens, |it| it != AccessMode::Public);
        if self.passthrough && (needs_credentials || rule.needs_http()) {
            return Err("passthrough: the node cannot read encrypted requests; set access to \
                public, and remove methods and paths"
                .into());
        }
        let keys = self.authentication()?;
        let authentication = (keys != Authentication::default()).then(|| Box::new(keys));
        Ok(ActiveRule { rule, passthrough: self.passthrough, authentication })
    }

    fn authentication(&self) -> Result<Authentication, String> {
        let is_login = self.access == Some(AccessMode::Login);
        if !is_login && !self.allow.is_empty() {
            return Err("allow: has no effect unless access is login".into());
        }
        let allow = is_login.then(|| AllowList::parse(self.allow.iter().map(String::as_str)));
        Ok(Authentication {
            allow: allow.transpose().map_err(|why| format!("allow: {why}"))?,
            public_paths: parse_each("public-paths", &self.public_paths, values::path)?,
            cors_preflight: self.cors_preflight,
        })
    }

    fn required_access(&self, requires_tokens: bool) -> Result<Access, &'static str> {
        match self.access {
            Some(AccessMode::Basic) => {
                let mut users = Users::default();
                for (name, hash) in &self.users {
                    add_stored_user(&mut users, name, hash).map_err(|_| "users: invalid hash")?;
                }
                Ok(Access::Basic(users))
            }
            _ if !self.users.is_empty() => Err("users: has no effect unless access is basic"),
            Some(AccessMode::Token) if !requires_tokens => Err("access: the proxy port does not \
                verify tokens; set proxy.auth.keys-file or proxy.auth.rules-file"),
            Some(AccessMode::Login) => Ok(Access::Basic(Users::default())),
            Some(AccessMode::Public) => Ok(Access::Public),
            Some(AccessMode::Token) | None => Ok(Access::Token),
        }
    }

    /// Returns the rule that admits only what both rules admit, or `None` if no client remains.
    fn narrow(mut self, other: Self) -> Option<Self> {
        use AccessMode::{Basic, Login, Public, Token};
        match (self.access, other.access) {
            (Some(Basic), Some(Basic)) => {
                self.users.retain(|name, hash| other.users.get(name) == Some(hash));
            }
            (Some(Login), Some(Login)) => self.allow = common(self.allow, other.allow)?,
            (Some(Public), _) | (None, Some(Token)) => {
                (self.access, self.users, self.allow) = (other.access, other.users, other.allow);
            }
            (_, Some(Public)) | (None | Some(Token), None | Some(Token)) => {}
            // The port may require a token, which a password or a login would replace.
            (Some(Basic | Login), _) | (_, Some(Basic | Login)) => return None,
        }
        self.public_paths.retain(|path| other.public_paths.contains(path));
        Some(Self {
            methods: common(self.methods, other.methods)?,
            paths: common(self.paths, other.paths)?,
            networks: common(self.networks, other.networks)?,
            passthrough: self.passthrough && other.passthrough,
            cors_preflight: self.cors_preflight && other.cors_preflight,
            ..self
        })
    }
}

impl Object for Rule {
    const KIND: Kind = Kind::RULE;
    const NAME: &str = "rule";

    fn intersect(later: Option<Self>, earlier: Option<Self>) -> Option<Self> {
        if later == earlier {
            return later;
        }
        // After a deletion, the rule for `NAME-*` applies, which can have any restriction.
        let rule = later.zip(earlier).and_then(|(later, earlier)| later.narrow(earlier));
        Some(Self { conflict: true, ..rule.unwrap_or_else(Self::closed) })
    }
}

fn parse_each<T>(
    key: &str,
    items: &[String],
    mut parse: impl FnMut(&str) -> Result<T, String>,
) -> Result<Vec<T>, String> {
    items.iter().map(|item| parse(item).map_err(|why| format!("{key}: {why}"))).collect()
}

/// Intersects two allowlists, of which an empty one allows everything. Returns `None` if they have
/// no item in common.
fn common(mut one: Vec<String>, other: Vec<String>) -> Option<Vec<String>> {
    if one.is_empty() {
        return Some(other);
    }
    one.retain(|item| other.is_empty() || other.contains(item));
    (!one.is_empty()).then_some(one)
}
