//! Reloads the agent's token file or saved login, and warns before the token expires.

use super::watch::Watcher;
use crate::config::{Agent, Forward, Renewal, SavedLogin, read_token};
use crate::driver::mail::Mailboxes;
use crate::sys::clock::Clock;
use crate::{auth, log};
use pico_core::agent::{BearerToken, Message};
use std::io;
use std::path::Path;
use std::time::Duration;

/// Sends each new token in the agent's token file or profile to the workers, and logs a warning if
/// the current token is about to expire.
pub(super) fn watch(agent: &Agent, mailboxes: Mailboxes<Message>) -> io::Result<Option<Watcher>> {
    let Some(mut current) = agent.token().map(String::from) else { return Ok(None) };
    let file = agent.token_file.clone();
    let channel = agent.channel();
    let mut end = Expiry::from_token(&current);
    end.warn_if_due(file.as_deref());
    let mut login =
        agent.saved_login.clone().map(|login| LoginWatch { login, seen: current.clone() });
    if file.is_none() && login.is_none() && end.0.is_none() {
        return Ok(None);
    }
    let poll = move || {
        // Ignore read errors: the file may be in the middle of an update.
        let found = file.as_ref().and_then(|file| read_token(file, channel).ok());
        let found = found.or_else(|| login.as_mut()?.poll());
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

/// Follows the profile that has supplied the token of an agent or a forwarder.
pub struct LoginWatch {
    login: SavedLogin,
    /// The token that the profile had at the last poll.
    seen: String,
}

impl LoginWatch {
    /// Returns `None` unless the forwarder's token comes from a profile.
    pub fn for_forwarder(config: &Forward) -> Option<Self> {
        Some(Self { login: config.saved_login.clone()?, seen: config.token.clone()? })
    }

    /// Returns the profile's token if it is new, and belongs to the same user and server.
    pub fn poll(&mut self) -> Option<String> {
        let (token, is_usable) = match self.login.read()? {
            Renewal::SameUser(token) => (token, true),
            Renewal::Foreign(token) => (token, false),
        };
        if token == self.seen {
            return None;
        }
        log::login_changed(&self.login.profile, is_usable);
        self.seen.clone_from(&token);
        is_usable.then_some(token)
    }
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
