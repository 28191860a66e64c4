//! The released form of a [`Principal`]: a [`Grant`] that encodes the role in reserved names, and
//! plain names as the last pattern `*`.

use crate::access::auth::principal::{Principal, Role, TokenError};
use crate::access::auth::{CREDENTIAL_ISSUER, EndpointPattern, Grant};
use crate::basics::port::Port;
use crate::basics::reason::Reason;

impl Grant {
    /// Returns whether the token is a tenant's credential. Its name is then that of the tenant.
    #[doc(hidden)]
    pub fn is_credential(&self) -> bool {
        self.subject
            .as_ref()
            .is_some_and(|subject| subject.split_issuer().1 == Some(CREDENTIAL_ISSUER))
    }
}

impl Principal {
    /// Converts the grant that a verifier has returned for `port`.
    pub fn from_grant(port: Port, grant: Grant) -> Self {
        let role = match port {
            _ if grant.is_credential() && grant.endpoints.is_empty() => Role::TenantReader,
            _ if grant.is_credential() => Role::Tenant,
            Port::Admin if grant.endpoints.iter().any(|pattern| pattern.as_str() == READ_ONLY) => {
                Role::Reader
            }
            Port::Admin => Role::Operator,
            Port::Proxy | Port::Upstream | Port::Gossip | Port::Redirect => Role::User,
        };
        let matches_all = grant.endpoints.last().is_some_and(|pattern| pattern.as_str() == "*");
        let plain_names = grant.is_credential() && matches_all;
        Self { covers_plain_names: plain_names, ..Self::new(role, grant) }
    }

    pub(super) fn to_grant(&self) -> Grant {
        let mut grant = self.grant.clone();
        if self.role == Role::Reader {
            grant.endpoints = [EndpointPattern(READ_ONLY.into())].into();
        }
        grant
    }
}

impl TokenError {
    /// Converts the error that a verifier has returned for `port`. On the admin port, `Closed`
    /// represents a suspension.
    pub(super) fn from_released(port: Port, reason: Reason) -> Self {
        if port == Port::Admin && reason == Reason::Closed {
            Self::TenantSuspended
        } else {
            Self::Other(reason)
        }
    }

    pub(super) const fn to_released(self) -> Reason {
        match self {
            Self::TenantSuspended => Reason::Closed,
            Self::Other(reason) => reason,
        }
    }
}

const READ_ONLY: &str = "~read-only";

#[cfg(test)]
mod tests {
    use super::*;
    use crate::access::auth::TokenName;
    use crate::cluster::management::grants::revocation_name;

    #[test]
    fn token_errors_survive_conversion() {
        for error in [TokenError::TenantSuspended, Reason::Unauthenticated.into()] {
            assert_eq!(TokenError::from_released(Port::Admin, error.to_released()), error);
        }
    }

    #[test]
    fn only_a_credential_that_matches_every_name_has_plain_names() {
        let has_plain_names = |subject, pattern| {
            let endpoints = [EndpointPattern::parse(pattern).unwrap()].into();
            let grant = Grant { endpoints, subject: Some(subject), ..Grant::default() };
            Principal::from_grant(Port::Upstream, grant).covers_plain_names
        };
        assert!(has_plain_names(revocation_name("alice"), "*"));
        assert!(!has_plain_names(revocation_name("alice"), "alice-*"));
        assert!(!has_plain_names(TokenName::new("alice"), "*"));
    }
}
