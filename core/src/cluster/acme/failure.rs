//! Why an order failed, which determines who waits, and for how long, before the next attempt.

use super::http::Response;
use super::objects::Problem;
use crate::basics::prelude::*;

/// The longest error text, in bytes. Errors are replicated, and the CA chooses their length.
const TEXT_MAX: usize = 1_000;

pub(super) struct Failure {
    pub(super) text: String,
    pub(super) cause: Cause,
    /// The CA's `Retry-After`, in seconds.
    pub(super) retry_after: Option<u64>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Cause {
    /// The CA is unreachable or faulty, or this node is. The order can be resumed, by another node
    /// too, without counting against a rate limit.
    Temporary,
    /// The CA asks all its clients, or this account, to wait.
    Overloaded,
    /// The CA asks for this name to wait. The order can be resumed afterwards.
    Deferred,
    /// The CA refused the request. The order is abandoned.
    Rejected,
    /// The CA could not validate the name. The order is abandoned, and another challenge type may
    /// work.
    Validation,
    /// The DNS command failed. Another node or another challenge type may work.
    Command,
    /// The CA has deactivated the account.
    Deactivated,
}

impl Failure {
    pub(super) fn new(cause: Cause, text: impl Into<String>) -> Self {
        let mut text = text.into();
        text.truncate(text.floor_char_boundary(TEXT_MAX));
        Self { text, cause, retry_after: None }
    }

    pub(super) fn temporary(text: impl Into<String>) -> Self {
        Self::new(Cause::Temporary, text)
    }

    pub(super) fn rejected(text: impl Into<String>) -> Self {
        Self::new(Cause::Rejected, text)
    }

    pub(super) fn validation(problem: Option<Problem>) -> Self {
        let problem = problem.unwrap_or_default();
        Self::new(Cause::Validation, format!("the CA could not validate the name: {problem}"))
    }

    /// Classifies an error response. `is_for_name` is whether the request concerned one name.
    pub(super) fn from_response(response: &Response, is_for_name: bool, now: u64) -> Self {
        let problem = Problem::from_response(response);
        let retry_after = response.retry_after(now);
        let is_limited = response.status == 429 || problem.kind() == "rateLimited";
        let cause = match response.status {
            _ if is_limited && is_for_name => Cause::Deferred,
            _ if is_limited => Cause::Overloaded,
            // Boulder adds `Retry-After` to every internal error, even if one name causes it.
            500 if is_for_name => Cause::Temporary,
            500.. if retry_after.is_some() => Cause::Overloaded,
            // Without a problem document, the response is probably from a proxy. A new account
            // may not have reached all servers of the CA.
            400..500 if !matches!(problem.kind(), "" | "badNonce" | "accountDoesNotExist") => {
                Cause::Rejected
            }
            _ => Cause::Temporary,
        };
        let text = format!("the CA responded with status {}: {problem}", response.status);
        Self { retry_after, ..Self::new(cause, text) }
    }

    /// Returns whether only this node backs off, so that another node can take over.
    pub(super) const fn is_local(&self) -> bool {
        matches!(self.cause, Cause::Temporary | Cause::Overloaded | Cause::Command)
    }
}

/// An error of the host's cryptography.
impl From<String> for Failure {
    fn from(text: String) -> Self {
        Self::temporary(text)
    }
}
