//! Credentials other than a password that a listener can require (`spec/access.md`).

use crate::access::login::{AllowList, Identity};
use crate::access::private_link::PrivateLink;
use crate::basics::wall::Wall;

/// What a client of an HTTP listener must present.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Gate {
    /// The cookie that a private link sets (`spec/private-links.md`).
    Link(PrivateLink),
    /// The identity of a listed user, which the entry node has verified.
    Login(AllowList),
}

/// How a call has passed a listener's access checks, if they can end it later.
#[derive(Debug)]
pub(super) enum Visitor {
    /// The client has opened the private link.
    Guest,
    User(Identity),
    /// The request is a CORS preflight, which needs no credentials.
    Preflight,
}

impl Gate {
    /// Returns whether a call in flight may continue. `now` is `None` until the time is known.
    pub(super) fn admits(&self, visitor: Option<&Visitor>, now: Option<Wall>) -> bool {
        match (self, visitor) {
            (Self::Link(link), Some(Visitor::Guest)) => link.seconds_left(now).is_some(),
            (Self::Login(allow), Some(Visitor::User(user))) => allow.allows(user),
            (_, visitor) => matches!(visitor, Some(Visitor::Preflight)),
        }
    }
}
