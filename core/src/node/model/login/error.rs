//! Why a request gets neither access nor the next step of a login.

use super::Failure;
use crate::access::login::Identity;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use thiserror::Error;

/// A failure that the user sees. The messages can contain text from the provider.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub(crate) enum Error {
    #[error(
        "this endpoint requires a login, which applies only to its own pages, or a client token"
    )]
    Required,
    #[error(
        "the form was not submitted, because you are not logged in or your session has expired"
    )]
    FormNotSubmitted,
    #[error("this site requires a login, which does not work in a frame on another site")]
    InsideFrame,
    #[error("this endpoint requires a login, but the server has no login provider")]
    NotConfigured,
    #[error("this endpoint requires a login, which works only at its public URL or custom domain")]
    WrongHost,
    #[error(
        "a page of another origin cannot use the login of this endpoint; serve both on one host"
    )]
    ForeignOrigin,
    #[error("you are logged in as {0}, but this account has no access to this site")]
    Denied(String),
    #[error(
        "you are logged in as {0}, but the provider has not sent your groups, because you are a \
         member of too many; ask the administrator to allow your address, or to limit the groups \
         that the provider sends"
    )]
    GroupsOmitted(String),
    #[error(
        "you are logged in as {0}, but a request for your addresses or groups has failed at the \
         provider; reload the page to retry"
    )]
    Incomplete(String),
    #[error("your session has expired or was revoked")]
    SessionEnded,
    #[error("your login has not reached the agent, because a node of the cluster is too old")]
    IdentityLost,
    #[error("the login provider is unavailable; try again in a moment")]
    ProviderUnavailable,
    #[error("the provider has refused the login ({0})")]
    Refused(String),
    #[error("the provider has rejected the authorization code, which is valid only once")]
    CodeRejected,
    #[error("the provider's response is invalid; the server's log has the details")]
    InvalidResponse,
    #[error("this address belongs to no login in progress; open the site again")]
    InvalidState,
    #[error("the login has taken too long, or the clocks of the server's nodes differ")]
    TicketExpired,
    #[error(
        "the browser has not returned the login cookie; open the site in its own tab, in a \
         browser that accepts its cookies"
    )]
    MissingCookie,
}

impl Error {
    /// Returns the error for a user whom a list does not admit. `has_groups` is set if the list
    /// names a group.
    pub(crate) fn denied(user: &Identity, has_groups: bool) -> Self {
        let name = describe_account(user, has_groups);
        if user.is_incomplete {
            Self::Incomplete(name)
        } else if has_groups && user.are_groups_omitted {
            Self::GroupsOmitted(name)
        } else {
            Self::Denied(name)
        }
    }

    pub(crate) const fn reason(&self) -> Reason {
        match self {
            Self::Required
            | Self::FormNotSubmitted
            | Self::InsideFrame
            | Self::WrongHost
            | Self::SessionEnded
            | Self::CodeRejected
            | Self::InvalidResponse
            | Self::IdentityLost
            | Self::TicketExpired
            | Self::MissingCookie => Reason::Unauthenticated,
            Self::NotConfigured
            | Self::ForeignOrigin
            | Self::Denied(_)
            | Self::GroupsOmitted(_)
            | Self::Incomplete(_)
            | Self::Refused(_) => Reason::Forbidden,
            Self::ProviderUnavailable => Reason::VerifierUnavailable,
            Self::InvalidState => Reason::BadRequest,
        }
    }

    /// Returns whether the user merely lacks a session, and so needs no other account.
    pub(crate) const fn is_missing_session(&self) -> bool {
        matches!(
            self,
            Self::Required | Self::FormNotSubmitted | Self::SessionEnded | Self::InsideFrame
        )
    }

    /// Returns the title of the error page, and the label of its link to a new login, if that helps.
    pub(crate) const fn page_labels(&self) -> (&'static str, Option<&'static str>) {
        match self {
            Self::InsideFrame => ("Login required", Some("Open in a new tab")),
            Self::Required | Self::FormNotSubmitted | Self::SessionEnded => {
                ("Login required", Some("Log in"))
            }
            Self::NotConfigured | Self::WrongHost => ("Login required", None),
            Self::ForeignOrigin => ("Access denied", None),
            Self::Denied(_) | Self::GroupsOmitted(_) | Self::Incomplete(_) => {
                ("Access denied", Some("Use another account"))
            }
            Self::ProviderUnavailable => ("Temporarily unavailable", None),
            Self::IdentityLost | Self::InvalidState => ("Login failed", None),
            Self::Refused(_)
            | Self::CodeRejected
            | Self::InvalidResponse
            | Self::TicketExpired
            | Self::MissingCookie => ("Login failed", Some("Try again")),
        }
    }
}

/// Names an account, with the facts that the endpoint's owner needs to correct a list.
fn describe_account(user: &Identity, with_groups: bool) -> String {
    const LISTED_GROUPS_MAX: usize = 10;
    let mut facts = Vec::new();
    if let Some(email) = &user.unverified_email {
        facts.push(format!("the provider has not verified {email}"));
    } else if user.email.is_none() {
        facts.push("no email address".into());
    }
    if let Some(first) = user.groups.chunks(LISTED_GROUPS_MAX).next().filter(|_| with_groups) {
        let more = if user.groups.len() > LISTED_GROUPS_MAX { " and more" } else { "" };
        facts.push(format!("member of {}{more}", first.join(", ")));
    }
    let name = user.display_name();
    if facts.is_empty() { name.into() } else { format!("{name} ({})", facts.join("; ")) }
}

impl From<Failure> for Error {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::Unavailable => Self::ProviderUnavailable,
            Failure::Rejected => Self::CodeRejected,
            Failure::Invalid => Self::InvalidResponse,
        }
    }
}
