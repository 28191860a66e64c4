//! The account with which a user has logged in.

use crate::basics::prelude::*;

/// What the provider has confirmed about a user.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct Identity {
    /// The provider's permanent ID of the account.
    pub subject: String,
    /// The user's email address, only if the provider has verified it.
    pub email: Option<String>,
    /// The groups of which the user is a member.
    pub groups: Vec<String>,
    /// Whether the provider has left out the groups, as Entra ID does if there are more than 200.
    pub are_groups_omitted: bool,
}

impl Identity {
    /// Returns the name for logs and pages: the email address, or else the subject.
    pub fn name(&self) -> &str {
        self.email.as_deref().unwrap_or(&self.subject)
    }
}
