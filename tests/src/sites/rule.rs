//! The access rules of sites.

use super::Visit;
use crate::case::{Member, Role};
use crate::draw::Draw as _;
use core::net::IpAddr;
use pico_core::Rng;
use serde_json::{Value, json};

/// A rule in the endpoints file, in the management API or at an agent.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "the keys are independent")]
pub struct Rule {
    /// The only `user:password` that the rule admits.
    pub password: Option<&'static str>,
    /// Whether only GET is allowed.
    pub is_read_only: bool,
    /// Whether the allowed paths exclude `/admin`.
    pub hides_admin: bool,
    /// The index of the only client on the allowlist.
    pub allowed: Option<usize>,
    /// Whether `/api/*` is exempt from the allowlist and from passwords.
    pub opens_api: bool,
    /// The index of the client on the denylist.
    pub denied: Option<usize>,
    /// Whether the rule has `inherit: true`.
    pub inherits: bool,
}

impl Rule {
    /// Returns a rule with only a password.
    pub const fn with_password(password: &'static str) -> Self {
        Self {
            password: Some(password),
            is_read_only: false,
            hides_admin: false,
            allowed: None,
            opens_api: false,
            denied: None,
            inherits: false,
        }
    }

    /// Generates a rule with one or two restrictions.
    pub(super) fn draw(rng: &mut Rng, clients: usize) -> Self {
        let mut rule = Self { inherits: rng.chance(1, 4), ..Self::default() };
        for _ in 0..=rng.below(2) {
            match rng.below(7) {
                0 | 1 => rule.password = Some(*rng.pick(&PASSWORDS)),
                2 => rule.is_read_only = true,
                3 => rule.hides_admin = true,
                4 => {
                    rule.allowed = Some(rng.index(clients));
                    rule.opens_api = rng.chance(1, 2);
                }
                _ => rule.denied = Some(rng.index(clients)),
            }
        }
        rule
    }

    /// Returns whether the rule has nothing but a denylist.
    pub(super) fn is_ban(&self) -> bool {
        Self { denied: None, inherits: false, ..*self } == Self::default()
    }

    /// Returns whether the rule replaces the wider rules.
    pub(super) fn is_final(&self) -> bool {
        !self.inherits && !self.is_ban()
    }

    /// Returns whether a visit is for one of the rule's `open-paths`.
    pub(super) fn is_open_to(&self, visit: &Visit) -> bool {
        self.opens_api && visit.kind.is_http() && visit.path.starts_with("/api/")
    }

    /// Returns whether the rule's networks, methods and paths allow a visit.
    pub(super) fn allows(&self, visit: &Visit) -> bool {
        let is_http = visit.kind.is_http();
        self.denied != Some(visit.client)
            && self.allowed.is_none_or(|client| client == visit.client || self.is_open_to(visit))
            && (!self.is_read_only || is_http && visit.method == "GET")
            && (!self.hides_admin || is_http && visit.path != "/admin")
    }

    /// Returns the keys that the file and the API have in common.
    pub(super) fn keys(&self) -> Value {
        let mut keys = json!({});
        if self.inherits {
            keys["inherit"] = json!(true);
        }
        if self.is_read_only {
            keys["methods"] = json!(["GET"]);
        }
        if self.hides_admin {
            keys["paths"] = json!(["/page", "/api/*"]);
        }
        if let Some(client) = self.allowed {
            keys["networks"] = json!([address_of(client).to_string()]);
        }
        if self.opens_api {
            keys["open-paths"] = json!(["/api/*"]);
        }
        if let Some(client) = self.denied {
            keys["deny-networks"] = json!([address_of(client).to_string()]);
        }
        keys
    }
}

pub(super) fn address_of(client: usize) -> IpAddr {
    Member { role: Role::Client, at: client }.ip()
}

/// The passwords of the server's rules.
pub(super) const PASSWORDS: [&str; 2] = ["ann:first password", "ann:second password"];
/// The password of a closed rule, which no visitor has.
pub(super) const NOBODY: &str = "";
/// The passwords of an agent's rule.
pub(super) const AGENT_PASSWORDS: [&str; 2] = ["guest:third password", "guest:fourth password"];
