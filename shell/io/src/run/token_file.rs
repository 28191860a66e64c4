//! Reloads the token file or saved login of an agent or a forwarder, and warns before an agent's
//! token expires.

use super::watch::Watcher;
use crate::config::{Agent, Forward, Renewal, SavedLogin, read_token};
use crate::driver::mail::Mailboxes;
use crate::parse::channel::Channel;
use crate::sys::clock::Clock;
use crate::{auth, log};
use pico_core::agent::{BearerToken, Message};
use pico_core::internal::forward;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Sends each new token in the agent's token file or profile to the workers, and logs a warning if
/// the current token is about to expire.
pub(super) fn watch(agent: &Agent, mailboxes: Mailboxes<Message>) -> io::Result<Option<Watcher>> {
    let Some(token) = agent.token() else { return Ok(None) };
    let mut source = TokenSource {
        file: agent.token_file.clone(),
        channel: agent.channel(),
        login: agent.saved_login.clone(),
        seen_in_login: Some(token.into()),
        current: Some(token.into()),
    };
    let mut end = Expiry::from_token(token);
    end.warn_if_due(source.file.as_deref());
    if source.is_fixed() && end.0.is_none() {
        return Ok(None);
    }
    let poll = move || {
        if let Some(token) = source.poll() {
            mailboxes.send_to_workers(Message::Token(BearerToken(token.clone())));
            end = Expiry::from_token(&token);
        }
        end.warn_if_due(source.file.as_deref());
        POLL_INTERVAL
    };
    Watcher::spawn(POLL_INTERVAL, poll).map(Some)
}

/// Sends each new token in a forwarder's token file or profile to its state machines.
pub fn watch_forwarder_token(
    config: &Forward,
    mailboxes: Mailboxes<forward::Message>,
) -> io::Result<Option<Watcher>> {
    let mut source = TokenSource {
        file: config.token_file.clone(),
        channel: config.channel(),
        login: config.saved_login.clone(),
        seen_in_login: config.token.clone(),
        current: config.token.clone(),
    };
    if source.is_fixed() {
        return Ok(None);
    }
    let poll = move || {
        if let Some(token) = source.poll() {
            mailboxes.send_to_workers(forward::Message::Token(BearerToken(token)));
        }
        POLL_INTERVAL
    };
    Watcher::spawn(POLL_INTERVAL, poll).map(Some)
}

/// The file or profile that has supplied a token.
struct TokenSource {
    file: Option<PathBuf>,
    channel: Channel,
    login: Option<SavedLogin>,
    /// The token that the profile had at the last poll.
    seen_in_login: Option<String>,
    current: Option<String>,
}

impl TokenSource {
    const fn is_fixed(&self) -> bool {
        self.file.is_none() && self.login.is_none()
    }

    /// Returns the token if it has changed.
    fn poll(&mut self) -> Option<String> {
        // Ignore read errors: the file may be in the middle of an update.
        let found = self.file.as_ref().and_then(|file| read_token(file, self.channel).ok());
        let token = found.or_else(|| self.poll_login())?;
        if self.current.as_ref() == Some(&token) {
            return None;
        }
        self.current = Some(token.clone());
        Some(token)
    }

    /// Returns the profile's token if it is new, and belongs to the same user and server.
    fn poll_login(&mut self) -> Option<String> {
        let login = self.login.as_ref()?;
        let (token, is_usable) = match login.read()? {
            Renewal::SameUser(token) => (token, true),
            Renewal::Foreign(token) => (token, false),
        };
        if self.seen_in_login.as_ref() == Some(&token) {
            return None;
        }
        log::login_changed(&login.profile, is_usable);
        self.seen_in_login = Some(token.clone());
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
