//! When a name is due for an order or for a check of its renewal information. All times are Unix
//! seconds.
//!
//! The constants keep a cluster below the rate limits of Let's Encrypt: 5 failed validations per
//! name and hour, and 300 orders per account in 3 hours.
//!
//! There are two exceptions, in which only the CA's `Retry-After` applies. Counting certificates
//! per registered domain would need the public suffix list. The two sides of a partition can
//! together fail more validations than the limit.

use super::dates::{DAY, HOUR, MINUTE};
use super::message::RenewalState;
use super::options::CertificateSpec;
use super::store::{Attempts, Certificate, OrderBudget, Store};
use crate::basics::seed::{fnv1a, splitmix64};
use crate::basics::time::Instant;

/// The largest tolerated difference between two clocks. Times that a node wrote while its clock
/// was further ahead are ignored, because they could otherwise block all orders.
pub(super) const SKEW_MAX: u64 = HOUR;
/// The longest time between two checks of a certificate's renewal information.
pub(super) const CHECK_INTERVAL_MAX: u64 = DAY;
/// The longest `Retry-After` that is obeyed for one name, and for all names. An early request costs
/// only another refusal, while a wrong header could let a certificate expire.
pub(super) const RETRY_AFTER_MAX: u64 = 6 * HOUR;
pub(super) const PAUSE_MAX: u64 = HOUR;
/// The longest time for which an open order is suspended.
pub(super) const SUSPENSION_MAX: u64 = 15 * MINUTE;

/// The first delays after rejections for a name without a certificate. They are short because the
/// operator is probably waiting for new DNS records to take effect.
const FIRST_DELAYS: [u64; 2] = [MINUTE, 4 * MINUTE];
/// The first delay of the exponential backoff after rejections.
const DELAY_MIN: u64 = 15 * MINUTE;
/// The token bucket for orders: its size, and the time in which it regains one order.
const ORDER_BURST: u64 = 140;
const ORDER_INTERVAL: u64 = 40;
/// The orders beyond the burst that new orders for custom domains cannot use up.
const ORDER_RESERVE: u64 = 10;

/// A view of the records at one time.
pub(super) struct Schedule<'a> {
    pub(super) store: &'a Store,
    pub(super) now: u64,
    /// When this node started.
    pub(super) started: u64,
}

impl Schedule<'_> {
    /// Returns when a name is due for an order.
    pub(super) fn order_due_at(&self, wanted: &CertificateSpec) -> u64 {
        let name = &wanted.name;
        let budget = self.budget();
        let attempts =
            self.store.attempts(name).filter(|attempts| self.is_plausible(attempts.rejected_at));
        let token_at = |burst: u64| budget.full_at.saturating_sub((burst - 1) * ORDER_INTERVAL);
        let allowed_at = if self.is_preferred(wanted)
            || attempts.is_some_and(|attempts| attempts.order.is_some())
        {
            token_at(ORDER_BURST + ORDER_RESERVE)
        } else {
            token_at(ORDER_BURST).max(budget.limited_until)
        };
        let certificate = self.store.certificate(name);
        let renew_at = match self.store.renewal_request(name) {
            Some(request) if request.state == RenewalState::Requested => return allowed_at,
            Some(_) => 0,
            None => certificate.map_or(0, |certificate| self.renew_at(certificate)),
        };
        let retry_at = attempts.map_or(0, |attempts| self.retry_at(attempts, certificate));
        let resume_at = attempts.map(|attempts| attempts.resume_at);
        let resume_at = resume_at.filter(|at| *at <= self.now + SUSPENSION_MAX + MINUTE);
        renew_at.max(retry_at).max(resume_at.unwrap_or(0)).max(allowed_at).max(budget.retry_after)
    }

    /// Returns when the renewal information for `name` is due for a check, if it can have any.
    pub(super) fn renewal_check_at(&self, name: &str) -> Option<u64> {
        let certificate =
            self.store.certificate(name).filter(|certificate| certificate.ari_id.is_some())?;
        let check_at = self.store.renewal_info(name).map(|renewal| renewal.check_at);
        let check_at =
            check_at.filter(|at| self.is_plausible(at.saturating_sub(CHECK_INTERVAL_MAX)));
        let check_at = check_at.unwrap_or(0).max(self.budget().retry_after);
        (check_at.max(self.now) < self.renew_at(certificate)).then_some(check_at)
    }

    /// Returns the key by which due names are ordered. Tenants take turns, by the time of their
    /// last order. Renewals come before new names, and a name that is slow or keeps failing cannot
    /// starve the others.
    pub(super) fn priority(
        &self,
        wanted: &CertificateSpec,
        last_order: Option<Instant>,
    ) -> (bool, bool, Option<Instant>, u32, u64) {
        let name = &wanted.name;
        let expiry = self
            .store
            .served_certificate(name, self.now)
            .map_or(u64::MAX, |certificate| certificate.not_after.as_unix());
        (
            self.store.requesting_node(name).is_none(),
            !wanted.is_server_name,
            last_order,
            self.setbacks(name),
            expiry,
        )
    }

    /// Returns whether a due order goes before the checks of renewal information.
    pub(super) fn is_urgent(&self, wanted: &CertificateSpec) -> bool {
        self.is_preferred(wanted) || self.setbacks(&wanted.name) == 0
    }

    /// Returns whether a name's certificate has at most a sixth of its lifetime left.
    pub(super) fn is_expiring(&self, name: &str) -> bool {
        let certificate = self.store.served_certificate(name, self.now);
        certificate.is_some_and(|certificate| {
            certificate.not_after.as_unix() <= self.now + lifetime(certificate) / 6
        })
    }

    pub(super) fn budget(&self) -> OrderBudget {
        let budget =
            Some(self.store.budget()).filter(|budget| self.is_plausible(budget.updated_at));
        let budget = budget.unwrap_or_default();
        let retry_after = budget.retry_after.min(budget.updated_at + PAUSE_MAX);
        OrderBudget { updated_at: self.now, retry_after, ..budget }
    }

    /// Returns the budget that remains after one more order.
    pub(super) fn budget_after_order(&self) -> OrderBudget {
        let budget = self.budget();
        OrderBudget {
            full_at: budget.full_at.max(self.now).saturating_add(ORDER_INTERVAL),
            ..budget
        }
    }

    /// Returns the time before which a certificate obtained now is not renewed. This prevents a
    /// loop of orders if the CA's certificates or windows are due immediately.
    pub(super) fn earliest_renewal(&self, not_after: u64) -> u64 {
        self.now + (not_after.saturating_sub(self.now) / 3).min(6 * HOUR)
    }

    fn is_preferred(&self, wanted: &CertificateSpec) -> bool {
        wanted.is_server_name || self.store.requesting_node(&wanted.name).is_some()
    }

    fn setbacks(&self, name: &str) -> u32 {
        self.store
            .attempts(name)
            .map_or(0, |attempts| attempts.failures.saturating_add(attempts.suspensions))
    }

    fn renew_at(&self, certificate: &Certificate) -> u64 {
        let end = certificate.not_after.as_unix();
        let lifetime = lifetime(certificate);
        let window = self.store.renewal_info(&certificate.name).and_then(|renewal| renewal.window);
        let at = match window {
            // A random point in the window, on which all nodes agree.
            Some((from, to)) => {
                let random = splitmix64(fnv1a(certificate.serial.as_bytes()));
                let at = from.saturating_add(random % to.saturating_sub(from).max(1));
                at.min(end - lifetime / 6)
            }
            None if lifetime < 10 * DAY => end - lifetime / 2,
            None => end - lifetime / 3,
        };
        at.max(certificate.keep_until.min(end))
    }

    fn retry_at(&self, attempts: &Attempts, certificate: Option<&Certificate>) -> u64 {
        let Some(earlier) = attempts.rejections.checked_sub(1) else { return 0 };
        let backoff = |earlier: u32| (DELAY_MIN << earlier.min(7)).min(DAY);
        let mut delay = match (certificate, earlier) {
            (None, 0) => FIRST_DELAYS[0],
            (None, 1) => FIRST_DELAYS[1],
            (None, _) => backoff(earlier - 2),
            (Some(certificate), _) => {
                match certificate.not_after.as_unix().checked_sub(attempts.rejected_at) {
                    // Attempts become more frequent as the expiry approaches.
                    Some(left) => backoff(earlier)
                        .min((left / 4).max(DELAY_MIN.min(lifetime(certificate) / 20 + 1))),
                    None => backoff(earlier),
                }
            }
        };
        // An operator who restarts a node has probably fixed the cause.
        if self.started > attempts.rejected_at {
            delay = delay.min(DELAY_MIN);
        }
        let asked = attempts.retry_after.saturating_sub(attempts.rejected_at).min(RETRY_AFTER_MAX);
        attempts.rejected_at.saturating_add(delay.max(asked))
    }

    fn is_plausible(&self, written_at: u64) -> bool {
        written_at <= self.now + SKEW_MAX
    }
}

fn lifetime(certificate: &Certificate) -> u64 {
    certificate.not_after.as_unix().saturating_sub(certificate.not_before.as_unix())
}
