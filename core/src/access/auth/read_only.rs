//! The mark of a read-only admin token (`spec/scopes.md`).
//!
//! [`Grant`] is released and cannot gain a field. The admin port has no other use for a grant's
//! endpoints, so a reserved endpoint name is the mark.

use super::{EndpointPattern, Grant};

/// Restricts a grant for the admin port to requests that change nothing.
pub fn make_read_only(grant: Grant) -> Grant {
    Grant { endpoints: [EndpointPattern(MARK.into())].into(), ..grant }
}

/// Returns whether a grant for the admin port allows only requests that change nothing.
pub fn is_read_only(grant: &Grant) -> bool {
    grant.endpoints.iter().any(|pattern| pattern.as_str() == MARK)
}

const MARK: &str = "~read-only";
