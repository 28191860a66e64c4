//! Limits a target whose service keeps ending calls early to its fair share of new calls.
//!
//! Such a target has few calls in flight, so load balancing would prefer it. An early end does not
//! prove a fault: a 404 can be correct, and some protocols close after one reply. The target is
//! therefore not ejected. It is skipped when it is ahead of its turn in a weighted round robin, and
//! only while another target behaves differently.

use super::key::RouteKey;
use super::outliers::Rank;
use super::routes::{Target, Upstream};
use crate::basics::time::Instant;
use alloc::collections::BTreeMap;
use core::time::Duration;

/// One worker's record of the targets whose latest calls ended early.
#[derive(Default, Debug)]
pub(crate) struct FastFailureTracker {
    endpoints: BTreeMap<RouteKey, Streaks>,
    /// The total number of streaks.
    streak_count: usize,
    next_sweep: Instant,
}

/// The streaks of one endpoint, of which there is at least one.
#[derive(Default, Debug)]
struct Streaks {
    targets: BTreeMap<Target, Streak>,
    /// The total weight of the endpoint's targets at the latest review.
    total_weight: u32,
    /// Whether any of the endpoint's services has sent data on a TCP connection.
    has_sent_data: bool,
}

/// A target's consecutive early ends.
#[derive(Default, Debug)]
struct Streak {
    length: u32,
    expires: Instant,
    /// How far the target is ahead of its share. Each of its calls adds the total weight, and each
    /// call of the endpoint subtracts the target's weight.
    share_surplus: u32,
}

impl FastFailureTracker {
    /// Returns `true` if [`rank_targets`](Self::rank_targets) could limit a target of `endpoint`.
    pub(crate) fn has_suspects(&self, now: Instant, endpoint: &RouteKey) -> bool {
        let streaks = self.endpoints.get(endpoint);
        streaks.is_some_and(|all| all.targets.values().any(|one| one.is_suspect(now)))
    }

    /// Adds the targets in `group` that must skip the next call to `ranks`.
    pub(crate) fn rank_targets(
        &mut self,
        now: Instant,
        endpoint: &RouteKey,
        group: &[Upstream],
        is_usable: impl Fn(Target) -> bool,
        ranks: &mut BTreeMap<Target, Rank>,
    ) {
        let Some(Streaks { targets, total_weight: weight, .. }) = self.endpoints.get_mut(endpoint)
        else {
            return;
        };
        let mut usable =
            group.iter().filter(|one| is_usable(one.place) && !ranks.contains_key(&one.place));
        *weight = usable.clone().map(|one| one.weight).fold(0, u32::saturating_add);
        if usable.all(|one| targets.get(&one.place).is_some_and(|streak| streak.is_suspect(now))) {
            return;
        }
        for one in group {
            if let Some(streak) =
                targets.get_mut(&one.place).filter(|streak| streak.is_suspect(now))
            {
                streak.share_surplus = streak.share_surplus.saturating_sub(one.weight);
                if streak.share_surplus >= one.weight {
                    ranks.entry(one.place).or_insert(Rank::Limited);
                }
            }
        }
    }

    /// Counts a call toward the share of its target.
    pub(crate) fn count_call(
        &mut self,
        endpoint: &RouteKey,
        Upstream { place: target, weight }: Upstream,
    ) {
        if let Some(all) = self.endpoints.get_mut(endpoint)
            && let Some(streak) = all.targets.get_mut(&target)
        {
            streak.share_surplus =
                streak.share_surplus.min(weight).saturating_add(all.total_weight);
        }
    }

    /// Records that the service behind `target` has ended a call early.
    pub(crate) fn record_failure(&mut self, now: Instant, endpoint: &RouteKey, target: Target) {
        if self.next_sweep <= now {
            self.sweep(now);
        }
        let is_known =
            self.endpoints.get(endpoint).is_some_and(|all| all.targets.contains_key(&target));
        if is_known || self.streak_count < STREAKS_MAX {
            self.streak_count += usize::from(!is_known);
            let all = self.endpoints.entry(endpoint.clone()).or_default();
            let streak = all.targets.entry(target).or_default();
            streak.length = streak.length.saturating_add(1);
            streak.expires = now + STREAK_LIFETIME;
        }
    }

    /// Ends the streak of a target that has served a call normally.
    pub(crate) fn end_streak(&mut self, endpoint: &RouteKey, target: Target) {
        if let Some(all) = self.endpoints.get_mut(endpoint) {
            self.streak_count -= usize::from(all.targets.remove(&target).is_some());
            if all.targets.is_empty() {
                self.endpoints.remove(endpoint);
            }
        }
    }

    /// Records that a service of `endpoint` has sent data on a TCP connection.
    pub(crate) fn record_data(&mut self, endpoint: &RouteKey) {
        if let Some(all) = self.endpoints.get_mut(endpoint) {
            all.has_sent_data = true;
        }
    }

    /// Returns `true` if a service of `endpoint` has sent data since the endpoint has had streaks.
    pub(crate) fn has_sent_data(&self, endpoint: &RouteKey) -> bool {
        self.endpoints.get(endpoint).is_some_and(|all| all.has_sent_data)
    }

    fn sweep(&mut self, now: Instant) {
        self.endpoints.retain(|_, all| {
            all.targets.retain(|_, streak| now < streak.expires);
            !all.targets.is_empty()
        });
        self.streak_count = self.endpoints.values().map(|all| all.targets.len()).sum();
        self.next_sweep = now + SWEEP_INTERVAL;
    }
}

impl Streak {
    fn is_suspect(&self, now: Instant) -> bool {
        self.length >= STREAK_LENGTH_MIN && now < self.expires
    }
}

/// The number of consecutive early ends from which a target is limited. It is low, because a false
/// positive only spreads calls evenly.
const STREAK_LENGTH_MIN: u32 = 3;
/// How long a streak lasts without another early end.
const STREAK_LIFETIME: Duration = Duration::from_mins(10);
const SWEEP_INTERVAL: Duration = Duration::from_secs(10);
/// The maximum number of streaks per worker.
const STREAKS_MAX: usize = 8_192;
