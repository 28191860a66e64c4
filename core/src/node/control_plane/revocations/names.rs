//! Recognizes a revocation that probably misses its target (`spec/management.md`).

use super::Revocations;
use crate::access::auth::{CREDENTIAL_ISSUER, Revocation, Revoked, TokenName};
use crate::basics::prelude::*;
use crate::cluster::api::management::Warnings;
use crate::cluster::management::{Creator, Registry};
use crate::node::api::admin::{Edit, Response};
use crate::node::api::audience::{EffectiveAccess, similar_tenant};
use crate::node::api::management::Error;
use crate::routing::EndpointId;

impl Revocations {
    /// Refuses a revocation for a name that the cluster does not know, if the caller wants that.
    pub(in crate::node::control_plane) fn check_name(
        &self,
        edit: &Edit,
        access: EffectiveAccess<'_>,
    ) -> Result<(), Response> {
        let Edit::Add { revocation, tunnels: 0, checks_name: true, .. } = edit else {
            return Ok(());
        };
        let is_repeated = !self.list.find_by_name(revocation.of, &revocation.name).is_empty();
        if is_repeated {
            return Ok(());
        }
        let mut doubts = Warnings::default();
        if self.has_unknown_issuer(revocation) {
            doubts.add("unknown_issuer", ["no token rule of this node has this issuer"]);
        }
        let name = revocation.name.without_issuer().text();
        let doubt = match revocation.of {
            Revoked::Token => check_token(access, &name),
            Revoked::Subject => check_subject(access, &name),
            Revoked::Endpoint => check_endpoint(access, &name),
            Revoked::Tunnels => None,
        };
        doubts.add("unknown_name", doubt);
        match doubts.texts.first() {
            Some(first) => Err(Error::confirmation_required(first, &doubts).into()),
            None => Ok(()),
        }
    }

    /// Returns whether a revocation is limited to an issuer whose tokens this node does not accept.
    pub(super) fn has_unknown_issuer(&self, revocation: &Revocation) -> bool {
        let Some(issuer) = revocation.name.issuer() else { return false };
        let own = [TokenName::no_issuer(), TokenName::new(CREDENTIAL_ISSUER)];
        let mut known = own.iter().chain(&self.trusted_issuers).chain(&self.login_issuer);
        !known.any(|known| *known == issuer)
    }
}

fn check_token(access: EffectiveAccess<'_>, id: &str) -> Option<String> {
    let registry = &access.snapshot.registry;
    let mut keys = registry.credentials.iter().map(|(key, _)| key);
    let is_credential = keys.any(|key| key.rsplit('/').next() == Some(id));
    if is_credential || is_generated_id(id) || creators(registry).any(|one| one.token_id == id) {
        return None;
    }
    let advice = if id.contains(['.', '/']) {
        "if you meant a file, check its path".into()
    } else {
        format!("if you meant a user, run pico revoke subject {id}")
    };
    Some(format!("no credential, and no tunnel on this node, has the token ID {id}; {advice}"))
}

/// Returns whether an ID has 128 bits in hex, as a UUID and the ID of a token that Pico has signed
/// do. Nodes have no list of signed tokens, so the form is the only evidence.
fn is_generated_id(id: &str) -> bool {
    let digits = id.trim_start_matches("sha256-").replace('-', "");
    digits.len() == 32 && digits.bytes().all(|byte| byte.is_ascii_hexdigit())
}

fn check_subject(access: EffectiveAccess<'_>, name: &str) -> Option<String> {
    let registry = &access.snapshot.registry;
    // This includes deleted tenants.
    if registry.tenants.get(name).is_some()
        || access.history.is_some_and(|history| history.has_subject(name))
        || creators(registry).any(|creator| creator.actor == name)
    {
        return None;
    }
    // A profile is named `USER@HOST`.
    let user = name.split('@').next().unwrap_or_default();
    let meant = if registry.tenant(user).is_some() {
        Some(user)
    } else {
        similar_tenant(registry, user, |_| true)
    };
    let advice = match meant {
        Some(tenant) => format!("did you mean {tenant}?"),
        None => "that is normal only for a browser user, a client or an operator".into(),
    };
    Some(format!("no tenant or recent agent has the subject {name}; {advice}"))
}

fn check_endpoint(access: EffectiveAccess<'_>, name: &str) -> Option<String> {
    let id: EndpointId = name.parse().ok()?;
    if access.is_known(&id) || access.has_rule(&id) {
        return None;
    }
    let candidates = access.known_endpoints(None, |_| true);
    let advice = match access.likely_endpoint(&(&id).into(), &candidates, |_| true) {
        Some(endpoint) => format!("did you mean {endpoint}?"),
        None => "see pico status endpoints".into(),
    };
    Some(format!("no endpoint is named {name}; {advice}"))
}

fn creators(registry: &Registry) -> impl Iterator<Item = &Creator> {
    registry.credentials.iter().filter_map(|(_, credential)| credential.created_by.as_ref())
}
