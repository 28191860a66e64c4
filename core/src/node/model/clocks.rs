//! Compares the wall clocks of the cluster's nodes.

use crate::access::auth::{Revocation, Revoked};
use crate::basics::prelude::*;
use crate::basics::time::Instant;
use crate::cluster::gossip;
use crate::interface::log_event::LogEvent;

/// The clocks of the cluster at one moment. All offsets are seconds ahead of this node's clock.
#[derive(Debug)]
pub(in crate::node) struct Clocks<'a> {
    local_name: &'a str,
    /// The offset and the name of each node, including this one, in ascending order.
    offsets: Vec<(i64, &'a str)>,
    /// The median offset, if more than half of the clocks agree with it.
    majority_offset: Option<i64>,
}

/// A clock that differs from the others.
#[derive(Clone, Copy, Debug)]
pub(in crate::node) struct Skew<'a> {
    pub(in crate::node) node: &'a str,
    /// How far the clock is ahead of the reference.
    pub(in crate::node) seconds: i64,
    /// The node whose clock is the reference, or `None` for the majority.
    pub(in crate::node) reference: Option<&'a str>,
}

/// Reports when the skew of a clock starts and ends.
#[derive(Default, Debug)]
pub(in crate::node) struct SkewLog(BTreeMap<String, SkewPeriod>);

#[derive(Debug)]
struct SkewPeriod {
    first_seen: Instant,
    last_seen: Instant,
}

impl<'a> Clocks<'a> {
    pub(in crate::node) fn new(now: Instant, gossip: &'a gossip::Machine) -> Self {
        let local_name = gossip.me().id.as_str();
        let others = gossip.clock_offsets(now);
        let others = others.map(|(member, offset)| (offset, member.id.as_str()));
        let mut offsets: Vec<_> = others.chain([(0, local_name)]).collect();
        offsets.sort_unstable();
        let half = offsets.len() / 2;
        let median = offsets.get(half).map_or(0, |(offset, _)| *offset);
        let agreeing = offsets.iter().filter(|(offset, _)| !is_skew(offset - median)).count();
        Self { local_name, offsets, majority_offset: (agreeing > half).then_some(median) }
    }

    /// Iterates over the clocks that differ from the majority or, without one, from this node's.
    pub(in crate::node) fn skews(&self) -> impl Iterator<Item = Skew<'a>> {
        let reference = self.majority_offset.is_none().then_some(self.local_name);
        let all = self.offsets.iter().map(move |&(offset, node)| Skew {
            node,
            seconds: offset - self.majority_offset.unwrap_or(0),
            reference,
        });
        all.filter(|skew| is_skew(skew.seconds))
    }

    /// Returns how far this node is ahead of the majority or, without one, of the farthest clock.
    pub(in crate::node) fn own_skew(&self) -> i64 {
        let farthest =
            self.offsets.iter().map(|(offset, _)| *offset).max_by_key(|offset| offset.abs());
        -self.majority_offset.or(farthest).filter(|offset| is_skew(*offset)).unwrap_or(0)
    }

    /// Returns the seconds to add to this node's clock if a majority shows that it is wrong.
    pub(in crate::node) fn local_clock_correction(&self) -> i64 {
        self.majority_offset.filter(|offset| is_skew(*offset)).unwrap_or(0)
    }

    /// Moves the times of a new revocation forward, so that it covers the tokens that were issued
    /// by the other nodes' clocks, and no node considers it expired too early.
    pub(in crate::node) fn adjust_revocation_time(&self, revocation: &Revocation) -> Revocation {
        let shift = if depends_on_time(revocation) { self.plausible_lead() } else { 0 };
        let at = revocation.at.saturating_add(shift);
        let until = revocation.until.saturating_add(self.max_lead_within(i64::MAX));
        Revocation::with_duration(
            revocation.of,
            revocation.name.clone(),
            at,
            until.saturating_sub(at),
        )
    }

    /// Returns a clock that may be right, although it is too far ahead for `revocation` to cover.
    pub(in crate::node) fn uncovered_skew(&self, revocation: &Revocation) -> Option<Skew<'a>> {
        let is_in_doubt = self.majority_offset.is_none() && depends_on_time(revocation);
        self.skews().find(|skew| is_in_doubt && skew.seconds > self.plausible_offset())
    }

    /// Returns the seconds to add to this node's clock to cover the tokens issued so far.
    pub(in crate::node) fn plausible_lead(&self) -> u32 {
        self.max_lead_within(self.plausible_offset())
    }

    fn max_lead_within(&self, limit: i64) -> u32 {
        let latest =
            self.offsets.iter().map(|(offset, _)| *offset).rfind(|offset| *offset <= limit);
        let lead = latest.filter(|offset| *offset > ROUNDING_SECONDS);
        lead.map_or(0, |lead| u32::try_from(lead + ROUNDING_SECONDS).unwrap_or(u32::MAX))
    }

    fn plausible_offset(&self) -> i64 {
        self.local_clock_correction().max(0) + POSTDATE_MAX_SECONDS
    }
}

impl Skew<'_> {
    pub(in crate::node) fn describe(&self) -> String {
        let amount = match self.seconds.unsigned_abs() {
            seconds @ ..120 => format!("{seconds}s"),
            seconds @ 120..7_200 => format!("{}m", (seconds + 30) / 60),
            seconds @ 7_200..172_800 => format!("{}h", (seconds + 1_800) / 3_600),
            seconds => format!("{}d", (seconds + 43_200) / 86_400),
        };
        let direction = if self.seconds > 0 { "ahead of" } else { "behind" };
        let reference = self.reference.unwrap_or("most nodes");
        format!("the clock of {} is {amount} {direction} that of {reference}", self.node)
    }
}

impl SkewLog {
    /// Compares the clocks with the previous call, which was about a second earlier. Returns the
    /// events to log.
    pub(in crate::node) fn update(&mut self, now: Instant, clocks: &Clocks<'_>) -> Vec<LogEvent> {
        let mut events = Vec::new();
        for Skew { node, seconds, reference } in clocks.skews() {
            let episode =
                self.0.entry(node.into()).or_insert(SkewPeriod { first_seen: now, last_seen: now });
            let was_reported = episode.is_reported();
            episode.last_seen = now;
            if episode.is_reported() && !was_reported {
                let reference = reference.map(String::from);
                events.push(LogEvent::ClockSkew { node: node.into(), seconds, reference });
            }
        }
        for (node, episode) in
            self.0.extract_if(.., |_, period| now.since(period.last_seen) >= END_AFTER)
        {
            if episode.is_reported() {
                events.push(LogEvent::ClockSkewEnded { node });
            }
        }
        events
    }
}

impl SkewPeriod {
    fn is_reported(&self) -> bool {
        self.last_seen.since(self.first_seen) >= REPORT_AFTER
    }
}

const fn is_skew(seconds: i64) -> bool {
    seconds.abs() > TOLERANCE_SECONDS
}

const fn depends_on_time(revocation: &Revocation) -> bool {
    matches!(revocation.of, Revoked::Subject | Revoked::Endpoint)
}

/// The largest difference between clocks that agree. It exceeds the error of a reading.
const TOLERANCE_SECONDS: i64 = 5;
/// The resolution of a reading.
const ROUNDING_SECONDS: i64 = 1;
/// How far a minority can move a revocation forward. New tokens are rejected until that time.
const POSTDATE_MAX_SECONDS: i64 = 3_600;
/// How long a skew must last to be logged. Readings are briefly stale after a machine resumes.
const REPORT_AFTER: Duration = Duration::from_secs(2);
/// How long a skew must be absent to have ended, so that one near the tolerance is logged once.
const END_AFTER: Duration = Duration::from_secs(10);
