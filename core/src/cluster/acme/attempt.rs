//! Records how an attempt to obtain a certificate starts and ends, from which all nodes derive the
//! time and the challenge type of the next attempt.

use super::dates::MINUTE;
use super::failure::{Cause, Failure};
use super::message::RenewalState;
use super::node_state::NodeState;
use super::options::CertificateSpec;
use super::schedule::{PAUSE_MAX, RETRY_AFTER_MAX, SUSPENSION_MAX};
use super::store::{Attempts, Change, OrderBudget, RenewalRequest};
use crate::basics::prelude::*;

/// The first suspension of an order, in seconds. Each further one is twice as long.
const SUSPENSION_MIN: u64 = 5;
/// Rate limits lengthen the backoff only up to this number of rejections, or four hours.
const DEFERRALS_MAX: u32 = 5;

/// Ends all waiting times if the operator has requested this attempt.
pub(super) fn start_requested_renewal(local: &mut NodeState, name: &str) {
    if local.store.renewal_state(name) != Some(RenewalState::Requested) {
        return;
    }
    let mut attempts = local.store.clone_attempts(name);
    attempts.other_error = None;
    skip_backoff(&mut attempts);
    local.write(&Change::Attempts(name, &attempts));
    local.write(&Change::OrderBudget(OrderBudget { retry_after: 0, ..local.schedule().budget() }));
    set_renewal_state(local, name, RenewalState::Ordering);
}

/// Leaves the open order for later, so that other names get their turn.
pub(super) fn suspend(local: &mut NodeState, name: &str, retry_after: u64) {
    let mut attempts = local.store.clone_attempts(name);
    let backoff = SUSPENSION_MIN << attempts.suspensions.min(8);
    attempts.resume_at = local.unix_time() + backoff.max(retry_after).min(SUSPENSION_MAX);
    attempts.suspensions = attempts.suspensions.saturating_add(1);
    local.write(&Change::Attempts(name, &attempts));
}

/// Makes the other names wait if a failure may concern them too.
pub(super) fn pause_other_names(local: &mut NodeState, failure: &Failure) {
    let Some(retry_after) = failure.retry_after else { return };
    let mut budget = local.schedule().budget();
    if failure.cause == Cause::Overloaded {
        budget.retry_after = local.unix_time() + retry_after.min(PAUSE_MAX);
    } else if failure.cause == Cause::Deferred {
        // A response does not show whether its rate limit also applies to other names.
        budget.limited_until = local.unix_time() + retry_after.min(MINUTE);
    } else {
        return;
    }
    local.write(&Change::OrderBudget(budget));
}

/// Records a failed attempt.
pub(super) fn record_failure(local: &mut NodeState, wanted: &CertificateSpec, failure: &Failure) {
    let name = &wanted.name;
    let now = local.unix_time();
    let retry_after = failure.retry_after.unwrap_or(0);
    let mut attempts = local.store.clone_attempts(name);
    attempts.failures = attempts.failures.saturating_add(1);
    attempts.error = Some(failure.text.clone());
    if !failure.is_local() {
        if failure.cause != Cause::Deferred || attempts.rejections < DEFERRALS_MAX {
            attempts.rejections = attempts.rejections.saturating_add(1);
        }
        attempts.rejected_at = now;
        attempts.retry_after = now + retry_after.min(RETRY_AFTER_MAX);
    } else if retry_after > 0 {
        attempts.resume_at = now + retry_after.min(SUSPENSION_MAX);
    }
    if matches!(failure.cause, Cause::Rejected | Cause::Validation) {
        attempts.order = None;
        attempts.suspensions = 0;
    }
    let is_requested = local.store.renewal_state(name) == Some(RenewalState::Ordering);
    let mut is_final = true;
    if wanted.fallback.is_some() && matches!(failure.cause, Cause::Validation | Cause::Command) {
        attempts.fallback = !attempts.fallback;
        let error = format!("{}: {}", local.store.challenge_type(wanted).as_str(), failure.text);
        if let Some(other) = attempts.other_error.replace(error.clone()) {
            attempts.error = Some(format!("{error}; {other}"));
        } else if is_requested || attempts.rejections <= 1 {
            skip_backoff(&mut attempts);
            is_final = false;
        }
    }
    local.write(&Change::Attempts(name, &attempts));
    if is_requested && is_final {
        set_renewal_state(local, name, RenewalState::Failed);
    }
}

const fn skip_backoff(attempts: &mut Attempts) {
    attempts.rejected_at = 0;
    attempts.retry_after = 0;
    attempts.resume_at = 0;
}

fn set_renewal_state(local: &mut NodeState, name: &str, state: RenewalState) {
    if let Some(request) = local.store.renewal_request(name).cloned() {
        local.write(&Change::Request(name, &RenewalRequest { state, ..request }));
    }
}
