//! The role of the author of a change, in its stored format.

use crate::basics::prelude::*;
use serde::{Deserialize, Serialize};

/// Whether an operator or a tenant has made a change.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ActorRole {
    /// An operator.
    Operator,
    /// A tenant, with one of its credentials.
    Tenant,
    /// A role from a newer version, or none. It does not count as a tenant.
    #[serde(untagged)]
    Other(String),
}

impl ActorRole {
    /// Returns the name that records, responses and logs use.
    pub fn name(&self) -> &str {
        match self {
            Self::Operator => "operator",
            Self::Tenant => "tenant",
            Self::Other(name) => name,
        }
    }
}

impl Default for ActorRole {
    fn default() -> Self {
        Self::Other(String::new())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_role_is_stored_as_its_name_even_if_it_is_unknown() {
        let unknown = ActorRole::Other("auditor".into());
        for role in [ActorRole::Operator, ActorRole::Tenant, ActorRole::default(), unknown] {
            let json = serde_json::to_string(&role).unwrap();
            assert_eq!(json, format!("\"{}\"", role.name()));
            assert_eq!(serde_json::from_str::<ActorRole>(&json).unwrap(), role);
        }
    }
}
