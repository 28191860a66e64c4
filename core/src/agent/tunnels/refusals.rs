//! Decides whether a listener retries after a node has refused it.

use super::attempts::Failure;
use super::redundancy::RegistrationGroup;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::interface::log_event::DisconnectReason;
use crate::protocols::protection::{LOGIN_UNSUPPORTED, REMOTE_AGENT};
use crate::protocols::tcp;
use crate::protocols::tunnel::Refusal;

/// The facts about the whole agent that decide whether a refusal is permanent.
#[derive(Debug)]
pub(super) struct RefusalPolicy {
    /// Whether the token can be replaced at runtime, in which case a rejected token is not fatal.
    can_refresh_token: bool,
    /// Whether any listener has ever been online.
    ever_online: bool,
}

/// What a registration does after a refusal.
pub(super) enum Verdict {
    Retry(Failure),
    /// Retries, and does so at once when the token of this generation has been replaced.
    AwaitToken {
        generation: usize,
        failure: Failure,
    },
    Reject {
        status: u16,
        code: String,
    },
}

impl RefusalPolicy {
    pub(super) const fn new(can_refresh_token: bool) -> Self {
        Self { can_refresh_token, ever_online: false }
    }

    pub(super) const fn on_online(&mut self) {
        self.ever_online = true;
    }

    /// Judges an HTTP error response to a handshake with the token of this `generation`.
    pub(super) fn judge(
        &self,
        group: &mut RegistrationGroup,
        refusal: &Refusal,
        generation: usize,
    ) -> Verdict {
        let status = refusal.status;
        let mut code = refusal.error_code();
        // If the agent has been online before, this one node may have switched to TLS.
        let may_be_one_node = self.ever_online && code == Reason::BadRequest.codes().code;
        // A refusal from a proxy in front of the node may be transient. So may a refusal of a
        // listener that the server has accepted before: a node's clock can jump, and its keys or
        // rules can be wrong for a while.
        let is_permanent = Refusal::is_permanent(status)
            && refusal.is_from_node()
            && !group.was_online
            && !may_be_one_node;
        // A node without TCP support takes the end of the path for a part of the endpoint ID.
        if group.tcp.is_some() && code == Reason::InvalidEndpoint.codes().code {
            if group.take_unsupported_retry() {
                return Verdict::Retry(DisconnectReason::Reason(Reason::NotImplemented).into());
            }
            code = tcp::UNSUPPORTED_ERROR_CODE.into();
        }
        if refusal.is_for_remote_agent() {
            code = REMOTE_AGENT.into();
        }
        let failure = Failure {
            retry_after: refusal.retry_after,
            gateway_error: refusal.gateway_fault(),
            ..DisconnectReason::Status(status).into()
        };
        // If the token can be replaced, a later token may be accepted or grant more endpoints.
        // A listener that has been online keeps retrying anyway, so a new token should wake it.
        let awaits_token = self.can_refresh_token || group.was_online;
        if awaits_token && matches!(status, 401 | 403) && code != REMOTE_AGENT {
            return Verdict::AwaitToken { generation, failure };
        }
        if is_permanent { Verdict::Reject { status, code } } else { Verdict::Retry(failure) }
    }
}

/// Judges a node that cannot log users in. The next attempt may reach a node that can, if this is a
/// cluster or if a node has accepted the listener before.
pub(super) fn judge_missing_login(group: &mut RegistrationGroup, is_cluster: bool) -> Verdict {
    let was_accepted = group.unsupported_retries_remaining.is_none();
    if (is_cluster || was_accepted) && group.take_unsupported_retry() {
        return Verdict::Retry(DisconnectReason::Reason(Reason::UpgradeRequired).into());
    }
    Verdict::Reject { status: 501, code: LOGIN_UNSUPPORTED.into() }
}
