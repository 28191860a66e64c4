//! What has been seen of how long a service keeps the idle connections of one endpoint.
//!
//! Some end them without a word, and a request that meets the end of one may have been read: if it
//! may not run twice, nobody can say whether to send it again. So such a request goes only where a
//! connection is sure to be still there.

use crate::time::Instant;
use core::time::Duration;

/// How connections have lasted so far (RFC 9112, section 9.3).
#[derive(Default, Debug)]
pub(super) struct Persistence {
    /// The longest time that one was idle and still there.
    survived: Duration,
    /// Until when it is held against the service that it ended one, and how long that had been idle.
    ended: Option<(Instant, Duration)>,
    /// Whether it has ever answered a second request on one.
    pub(super) answers_again: bool,
}

impl Persistence {
    /// A connection is still there after this time.
    pub(super) fn survived(&mut self, idle: Duration) {
        self.survived = self.survived.max(idle);
    }

    /// The service has ended one, and perhaps `lost` a request by that. The soonest end counts.
    pub(super) fn ended(&mut self, now: Instant, idle: Duration, lost: bool) {
        let until = now + if lost && !self.answers_again { NEVER_KEPT } else { REMEMBERED };
        match self.ended.filter(|(until, _)| now < *until) {
            Some((_, soonest)) if idle > soonest.saturating_add(SLOW_CLOSE) => {}
            Some((longer, _)) => self.ended = Some((until.max(longer), idle)),
            None => self.ended = Some((until, idle)),
        }
    }

    /// Whether one that was idle for so long is sure to be there: others were for at least twice
    /// that, and for as long as a busy service may take to close.
    pub(super) fn is_sure(&self, now: Instant, idle: Duration) -> bool {
        let twice = idle.saturating_mul(2);
        let lasts = |span: Duration| span >= twice.saturating_add(SLOW_CLOSE);
        lasts(self.survived) && self.ended.is_none_or(|(until, idle)| now >= until || lasts(idle))
    }
}

/// How late a service may end a connection that it meant to end behind an answer.
pub(super) const SLOW_CLOSE: Duration = Duration::from_millis(250);
/// How long it is held against a service that it ended a connection; and that it lost a request so,
/// if it has never answered a second one.
const REMEMBERED: Duration = Duration::from_mins(1);
const NEVER_KEPT: Duration = Duration::from_hours(1);
