//! Decides when a client reads its token file or calls its token callback.

use super::callback::{Callback, TokenFuture};
use super::{Error, ErrorKind};
use crate::auth;
use crate::config::read_token;
use crate::parse::channel::{Channel, Token};
use crate::parse::invite;
use crate::sys::clock::Clock;
use pico_core::Instant;
use pico_core::head::valid_target;
use std::path::PathBuf;
use std::time::Duration;

/// Where new tokens come from.
#[derive(Default)]
pub(super) enum Source {
    /// The token, if there is one, never changes.
    #[default]
    Fixed,
    File(PathBuf),
    Callback(Callback),
}

/// A client's current token, and the schedule of its renewal.
#[derive(Default)]
pub(super) struct TokenRefresher {
    source: Source,
    /// How the tokens travel to the server.
    channel: Channel,
    current: Option<String>,
    /// When the next renewal starts, if one is planned.
    next_renewal_at: Option<Instant>,
    /// When the renewal in progress times out.
    renewal_deadline: Option<Instant>,
    /// When the last renewal ended.
    renewed_at: Option<Instant>,
    /// The minimum time between calls of the callback. It doubles while retries follow each other
    /// closely, so that reconnecting with a token that is always rejected cannot flood its issuer.
    min_interval: Duration,
    /// Whether the next call follows a failure, a rejection or a token that had already expired.
    is_retry: bool,
}

/// What the renewal of a token needs next.
pub(super) enum RenewalStep {
    /// Run this future, and pass its result to [`TokenRefresher::finish_renewal`].
    Start(TokenFuture),
    /// Cancel the future, and pass this result to [`TokenRefresher::finish_renewal`].
    Finish(Result<String, String>),
}

impl TokenRefresher {
    pub(super) fn new(source: Source, channel: Channel, current: Option<String>) -> Self {
        let next_renewal_at =
            matches!(source, Source::File(_)).then_some(Instant::ZERO + POLL_INTERVAL);
        let min_interval = BACKOFF_MIN;
        Self { source, channel, current, next_renewal_at, min_interval, ..Self::default() }
    }

    pub(super) fn current(&self) -> Option<&str> {
        self.current.as_deref()
    }

    pub(super) const fn is_renewable(&self) -> bool {
        !matches!(self.source, Source::Fixed)
    }

    /// Returns whether the callback has yet to supply a token.
    pub(super) const fn awaits_first_token(&self) -> bool {
        self.is_renewable() && self.current.is_none()
    }

    /// Plans a renewal as early as possible, unless one is in progress.
    pub(super) fn request_renewal(&mut self, now: Instant) {
        let earliest = match (&self.source, self.renewed_at) {
            _ if self.renewal_deadline.is_some() => return,
            (Source::Fixed, _) => return,
            (Source::Callback(_), Some(renewed)) => now.max(renewed + self.min_interval),
            (Source::Callback(_) | Source::File(_), _) => now,
        };
        self.is_retry = true;
        self.next_renewal_at = Some(self.next_renewal_at.map_or(earliest, |due| due.min(earliest)));
    }

    /// Plans a renewal for an operation that waits for it until `deadline`. This shortens the
    /// backoff, so that the operation fails with the result of a call and not with a timeout.
    pub(super) fn renew_before(&mut self, now: Instant, deadline: Option<Instant>) {
        self.request_renewal(now);
        let wait =
            deadline.map_or(OPERATION_DELAY_MAX, |at| OPERATION_DELAY_MAX.min(at.since(now) / 2));
        self.next_renewal_at = self.next_renewal_at.map(|due| due.min(now + wait));
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        self.renewal_deadline.or(self.next_renewal_at)
    }

    /// Starts a renewal or lets it time out, if the deadline has passed.
    pub(super) fn tick(&mut self, now: Instant) -> Option<RenewalStep> {
        if self.renewal_deadline.is_some_and(|until| until <= now) {
            return Some(RenewalStep::Finish(Err(format!(
                "no result within {CALLBACK_TIMEOUT:?}"
            ))));
        }
        self.next_renewal_at.take_if(|due| *due <= now)?;
        match &self.source {
            Source::Fixed => None,
            Source::File(file) => Some(RenewalStep::Finish(read_token(file, self.channel))),
            Source::Callback(callback) => {
                self.renewal_deadline = Some(now + CALLBACK_TIMEOUT);
                let is_soon = self.renewed_at.is_some_and(|at| now.since(at) <= BACKOFF_MAX * 2);
                self.min_interval = if self.is_retry && is_soon {
                    BACKOFF_MAX.min(self.min_interval * 2)
                } else {
                    BACKOFF_MIN
                };
                Some(RenewalStep::Start(callback.call()))
            }
        }
    }

    /// Ends a renewal and plans the next. Returns whether the token has changed.
    pub(super) fn finish_renewal(
        &mut self,
        now: Instant,
        result: Result<String, String>,
    ) -> Result<bool, Error> {
        self.renewal_deadline = None;
        self.renewed_at = Some(now);
        let mut result = result.and_then(|token| parse_token(token, self.channel));
        if let Source::File(_) = self.source {
            self.next_renewal_at = Some(now + POLL_INTERVAL);
        } else {
            result = result.map_err(|why| format!("the token callback failed: {why}"));
            let delay = match &result {
                Ok(token) => renewal_delay(token, Clock::unix_time().as_unix()),
                Err(_) => self.current.is_some().then_some(Duration::ZERO),
            };
            self.is_retry = delay == Some(Duration::ZERO);
            let delay =
                delay.map(
                    |delay| if self.is_retry { self.min_interval } else { delay.max(BACKOFF_MIN) },
                );
            self.next_renewal_at = delay.map(|delay| now + delay);
        }
        let token = result.map_err(|why| Error::new(ErrorKind::Token, &why))?;
        Ok(self.current.replace(token) != self.current)
    }
}

fn parse_token(text: String, channel: Channel) -> Result<String, String> {
    let invited = invite::extract_token(&text, invite::TOKEN_TAG)?;
    let token = channel.admit(invited.unwrap_or(Token::bare(text)))?;
    let token = token.trim();
    if token.is_empty() {
        return Err("the token is empty".into());
    }
    let is_valid = valid_target(token.as_bytes());
    let wrong = "a token must consist of visible ASCII characters, without spaces";
    is_valid.then(|| token.to_owned()).ok_or_else(|| wrong.into())
}

/// Returns half of the token's remaining lifetime, which leaves time to retry a failed renewal.
/// Returns `None` if the token does not expire.
fn renewal_delay(token: &str, unix_now: u64) -> Option<Duration> {
    let (expires, _) = auth::token_expiry(token, unix_now)?;
    Some((Duration::from_secs(expires.saturating_sub(unix_now)) / 2).min(RENEWAL_DELAY_MAX))
}

/// The polling interval of the token file.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const CALLBACK_TIMEOUT: Duration = Duration::from_secs(30);
const BACKOFF_MIN: Duration = Duration::from_millis(250);
const BACKOFF_MAX: Duration = Duration::from_secs(30);
/// The maximum time for which the backoff delays an operation of the program.
const OPERATION_DELAY_MAX: Duration = Duration::from_secs(2);
/// Limits the error of the monotonic clock, which stops while a machine sleeps.
const RENEWAL_DELAY_MAX: Duration = Duration::from_hours(24);

#[cfg(test)]
mod tests {
    use super::*;
    use data_encoding::BASE64URL_NOPAD;

    fn tokens() -> TokenRefresher {
        let callback = Callback::new(Box::new(|| Box::pin(std::future::pending())));
        TokenRefresher::new(Source::Callback(callback), Channel::Protected, None)
    }

    fn token(lifetime_s: u64) -> String {
        let claims = format!(r#"{{"exp":{}}}"#, Clock::unix_time().as_unix() + lifetime_s);
        format!("eyJhbGciOiJIUzI1NiJ9.{}.c2ln", BASE64URL_NOPAD.encode(claims.as_bytes()))
    }

    /// Runs the planned renewal at its deadline, and returns that time.
    fn renew(tokens: &mut TokenRefresher, result: Result<&str, &str>) -> Instant {
        let now = tokens.deadline().unwrap();
        assert!(matches!(tokens.tick(now), Some(RenewalStep::Start(_))));
        let finished = tokens.finish_renewal(now, result.map(Into::into).map_err(Into::into));
        assert_eq!(finished.is_ok(), result.is_ok());
        now
    }

    #[test]
    fn a_token_is_renewed_before_it_expires_and_a_failure_is_retried() {
        let token = token(36_000);
        let mut tokens = tokens();
        assert_eq!(tokens.deadline(), None);
        tokens.request_renewal(Instant::ZERO);
        renew(&mut tokens, Ok(&token));
        let failed = renew(&mut tokens, Err("down"));
        assert!((17_000..=18_000).contains(&failed.since(Instant::ZERO).as_secs()));
        assert_eq!(tokens.current(), Some(&*token));
        assert_eq!(renew(&mut tokens, Ok("opaque")), failed + BACKOFF_MIN);
        assert_eq!(tokens.deadline(), None);
    }

    #[test]
    fn frequent_renewals_do_not_delay_a_retry() {
        let mut tokens = tokens();
        tokens.request_renewal(Instant::ZERO);
        for _ in 0..10 {
            renew(&mut tokens, Ok(&token(100)));
        }
        let failed = renew(&mut tokens, Err("down"));
        let retried = renew(&mut tokens, Err("down"));
        assert_eq!(retried, failed + BACKOFF_MIN);
        assert_eq!(tokens.deadline(), Some(retried + BACKOFF_MIN * 2));
    }

    #[test]
    fn repeated_token_rejections_back_off_the_renewal_callback() {
        let mut tokens = tokens();
        let mut now = Instant::ZERO;
        let mut gap = Duration::ZERO;
        for _ in 0..12 {
            tokens.request_renewal(now);
            let before = std::mem::replace(&mut now, renew(&mut tokens, Ok("rejected")));
            gap = now.since(before);
        }
        assert_eq!(gap, BACKOFF_MAX);
    }

    #[test]
    fn backoff_never_outlasts_an_operation_that_waits_for_a_token() {
        for timeout in [100, 3_000, 10_000].map(Duration::from_millis) {
            let mut tokens = tokens();
            let mut now = Instant::ZERO;
            for attempt in 0..12 {
                tokens.renew_before(now, Some(now + timeout));
                let called = renew(&mut tokens, Err("down"));
                assert!(called <= now + timeout / 2 && (attempt == 0 || called > now));
                now = called;
            }
        }
    }

    #[test]
    fn a_callback_that_hangs_times_out() {
        let mut tokens = tokens();
        tokens.request_renewal(Instant::ZERO);
        assert!(matches!(tokens.tick(Instant::ZERO), Some(RenewalStep::Start(_))));
        tokens.request_renewal(Instant::ZERO);
        assert!(tokens.tick(Instant::ZERO).is_none());
        assert!(matches!(
            tokens.tick(tokens.deadline().unwrap()),
            Some(RenewalStep::Finish(Err(_)))
        ));
    }
}
