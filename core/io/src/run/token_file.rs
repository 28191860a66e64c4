//! Reloads the agent's token file and warns before the token expires.

use super::watch::Watcher;
use crate::config::{Agent, read_token};
use crate::driver::mail::Mailboxes;
use crate::sys::clock::Clock;
use crate::{auth, log};
use pico_core::agent::{BearerToken, Message};
use std::io;
use std::path::Path;
use std::time::Duration;

/// Sends each new token in the agent's token file to the workers, and logs a warning if the current
/// token is about to expire.
pub(super) fn watch(agent: &Agent, mailboxes: Mailboxes<Message>) -> io::Result<Option<Watcher>> {
    let Some(mut current) = agent.settings.token.clone() else { return Ok(None) };
    let file = agent.token_file.clone();
    let mut end = Expiry::from_token(&current);
    end.warn_if_due(file.as_deref());
    if file.is_none() && end.0.is_none() {
        return Ok(None);
    }
    let poll = move || {
        // Ignore read errors: the file may be in the middle of an update.
        let found = file.as_ref().and_then(|file| read_token(file).ok());
        if let Some(token) = found.filter(|found| *found != current) {
            mailboxes.send_to_workers(Message::Token(BearerToken(token.clone())));
            end = Expiry::from_token(&token);
            current = token;
        }
        end.warn_if_due(file.as_deref());
        POLL_INTERVAL
    };
    Watcher::spawn(POLL_INTERVAL, poll).map(Some)
}

/// A token's expiration time and the time of the next warning, or `None` if no warning is pending.
struct Expiry(Option<(u64, u64)>);

impl Expiry {
    /// Schedules expiration warnings for `token`, if it has an expiration time.
    fn from_token(token: &str) -> Self {
        Self(auth::token_expiry(token, Clock::unix_time().as_unix()))
    }

    /// Logs an expiration warning if one is due. Warnings repeat daily, with a final one when the
    /// token expires.
    fn warn_if_due(&mut self, file: Option<&Path>) {
        let now = Clock::unix_time().as_unix();
        let Some((expires, _)) = self.0.filter(|(_, next)| *next <= now) else { return };
        log::token_expiring(file, &Clock::utc(expires).unwrap_or_default(), expires <= now);
        log::flush();
        self.0 = (now < expires).then_some((expires, expires.min(now + DAY)));
    }
}

/// The polling interval of the token file. It also bounds how long an agent whose token was
/// rejected waits to pick up a new one.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const DAY: u64 = 24 * 60 * 60;
