//! What the driver logs about logins that fail in core, or that lose groups.

use crate::access::login::{Identity, query};
use crate::basics::prelude::*;
use crate::routing::EndpointId;

/// An event of a login. Its texts come from the provider or the browser.
#[derive(Clone, Debug)]
pub enum LoginEvent {
    /// A list does not admit a user.
    Denied {
        /// The endpoint that the user has requested.
        endpoint: EndpointId,
        /// The identity in the user's session.
        user: Box<Identity>,
        /// The first entries of the list. An agent reveals only its groups.
        entries: Vec<String>,
        /// Whether the list is an agent's instead of a rule's.
        by_agent: bool,
    },
    /// The session has no room for all groups of this user.
    GroupsDropped(Box<Identity>),
    /// The subject or the address is too long for a session.
    NameTooLong,
    /// The provider has returned the browser with an error (RFC 6749, section 4.1.2.1).
    ProviderRefused {
        /// The error code.
        error: String,
        /// The provider's explanation, which may be empty.
        description: String,
    },
}

impl LoginEvent {
    /// Describes the error in the query of a callback.
    pub(super) fn provider_refused(query: &[u8]) -> Self {
        let form: Vec<_> =
            query.iter().map(|&byte| if byte == b'+' { b' ' } else { byte }).collect();
        let text =
            |name| format!("{:.300}", query::all_values(&form, name).next().unwrap_or_default());
        Self::ProviderRefused { error: text("error"), description: text("error_description") }
    }
}
