//! The keys `allow`, `public-paths` and `cors-preflight` of endpoint rules (`spec/access.md`).
//! [`EndpointRule`] is released and cannot gain a field, so the rule set holds them separately.
//!
//! [`EndpointRule`]: super::EndpointRule

use super::{EndpointRules, PathPattern, managed, path_of, paths};
use crate::access::login::AllowList;
use crate::protocols::head::{Fields, RequestHead};
use crate::protocols::http1::rules::{self, is_override_header};
use crate::routing::EndpointId;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use http::Method;

/// Who can log in, and which requests need no credentials.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Authentication {
    /// The accounts that `access: login` admits. The rule's own `access` is then a password without
    /// users, so that a way in that does not support login admits nobody.
    pub allow: Option<AllowList>,
    /// The paths that need no credentials.
    pub public_paths: Vec<PathPattern>,
    /// Whether CORS preflight requests need no credentials.
    pub cors_preflight: bool,
}

impl Authentication {
    /// Returns whether an HTTP request needs no credentials. If so, removes the headers with which
    /// the request could select another method or path at the service.
    pub(crate) fn exempt(&self, head: &mut RequestHead) -> bool {
        let is_exempt = self.admits_preflight(head) || self.has_public_path(head);
        if is_exempt {
            head.fields.retain(|name, _| !is_override_header(name));
        }
        is_exempt
    }

    /// Returns whether the request is a preflight that needs neither credentials nor an entry in
    /// `methods`.
    pub(crate) fn admits_preflight(&self, head: &RequestHead) -> bool {
        self.cors_preflight && is_preflight(head)
    }

    fn has_public_path(&self, head: &RequestHead) -> bool {
        let path = path_of(head).and_then(paths::normalize);
        path.is_some_and(|path| self.public_paths.iter().any(|pattern| pattern.fits(&path)))
    }
}

/// Sets the keys of the rules at these positions.
pub fn configure(rules: EndpointRules, keys: BTreeMap<usize, Authentication>) -> EndpointRules {
    EndpointRules { authentication: keys.into(), ..rules }
}

/// Returns whether a rule of the endpoints file has `access: login`.
pub fn uses_login(rules: &EndpointRules) -> bool {
    rules.authentication.values().any(|keys| keys.allow.is_some())
}

impl EndpointRules {
    /// Returns the accounts that may use `endpoint`, if its rule has `access: login`.
    pub(crate) fn allow_list(&self, endpoint: &EndpointId) -> Option<&AllowList> {
        self.authentication(endpoint)?.allow.as_ref()
    }

    /// Returns the keys of the rule that applies to `endpoint`, if the rule has any of them.
    pub(crate) fn authentication(&self, endpoint: &EndpointId) -> Option<&Authentication> {
        match self.index.first(endpoint.as_str()) {
            Some(at) => self.authentication.get(&at),
            None => managed::find(&self.managed, endpoint.as_str())?.authentication.as_deref(),
        }
    }
}

/// Returns whether a request is a CORS preflight as browsers send it: without a body or an upgrade.
pub(crate) fn is_preflight(head: &RequestHead) -> bool {
    let has = |name| head.fields.get(name).is_some();
    head.method == Method::OPTIONS
        && has("origin")
        && has("access-control-request-method")
        && !has("transfer-encoding")
        && !has("upgrade")
        && head.fields.all("content-length").all(|length| length == b"0")
}

/// Removes all but the CORS headers from the response to a preflight. Many services answer
/// `OPTIONS` like `GET`, and the client has presented no credentials.
pub(crate) fn strip_preflight_response(fields: &mut Fields) {
    const CORS: &[u8] = b"access-control-";
    fields.retain(|name, _| {
        name.get(..CORS.len()).is_some_and(|start| start.eq_ignore_ascii_case(CORS))
            || [&b"allow"[..], b"date", b"vary"].iter().any(|kept| rules::is(name, kept))
    });
}
