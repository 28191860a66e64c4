//! The location of an issuer's signing keys, and a cache of the keys last loaded from there.

use super::is_blank;
use super::keys::{KeySet, KeySetError};
use crate::log;
use crate::sys::file_watch::FileWatch;
use crate::sys::reload::{KEY_FILE_MAX, read_at_most};
use crate::sys::thread::lock;
use crate::transport::tls::ClientTls;
use pico_core::Instant;
use std::fmt;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// The keys that a rule verifies signatures with.
pub(super) enum Keys {
    /// Keys written inline in the rule.
    Fixed(Arc<KeySet>),
    /// Keys loaded from a file or URL, which may change.
    Loaded(Arc<KeySource>),
}

/// A reloadable set of an issuer's keys.
pub struct KeySource {
    pub(super) location: Location,
    state: Mutex<State>,
    watch: Mutex<FileWatch>,
    /// Every token that waits for a fetch holds a clone, so the reference count is their number.
    waiters: Arc<()>,
}

/// A token's place among those that wait for a source's keys. Dropping it frees the place.
pub(super) struct WaitSlot {
    _waiter: Arc<()>,
}

/// The location of an issuer's keys.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Location {
    /// A local file.
    File(PathBuf),
    /// An HTTP or HTTPS URL.
    Url(Remote),
}

/// A URL for keys, and the settings for fetching it.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Remote {
    pub(super) url: String,
    /// Whether `url` is the issuer's URL, from which OIDC discovery finds the JWKS URL.
    pub(super) discover: bool,
    pub(super) tls: ClientTls,
    /// A file with the bearer token to send when fetching keys.
    pub(super) token_file: Option<PathBuf>,
}

#[derive(Default)]
struct State {
    keys: Option<Arc<KeySet>>,
    /// The raw bytes that the keys were parsed from.
    raw_keys: Vec<u8>,
    /// Whether the keys have changed since the verifier last checked.
    changed: bool,
    /// When an unknown key ID last triggered a fetch.
    last_miss_at: Option<Instant>,
    /// Whether a fetch is in progress.
    fetching: bool,
    /// Whether any fetch has finished.
    fetched: bool,
    /// The start times of the latest fetch and of the latest successful fetch.
    fetch_starts: [Option<Instant>; 2],
}

impl Keys {
    /// Returns the current keys, or `None` if none have been loaded yet.
    pub(super) fn now(&self) -> Option<Arc<KeySet>> {
        match self {
            Self::Fixed(keys) => Some(Arc::clone(keys)),
            Self::Loaded(source) => lock(&source.state).keys.clone(),
        }
    }

    /// Returns the key source if the keys come from a URL, in which case another fetch may find
    /// newer keys.
    pub(super) fn remote(&self) -> Option<&Arc<KeySource>> {
        match self {
            Self::Loaded(source) if matches!(source.location, Location::Url(_)) => Some(source),
            Self::Fixed(_) | Self::Loaded(_) => None,
        }
    }
}

impl KeySource {
    pub(super) fn new(location: Location) -> Self {
        let files = match &location {
            Location::File(file) => vec![file.clone()],
            Location::Url(_) => Vec::new(),
        };
        let watch = Mutex::new(FileWatch::new(files));
        Self { location, state: Mutex::default(), watch, waiters: Arc::default() }
    }

    /// Marks a fetch as started. Returns `false` if one is in progress or the source is not a URL.
    pub(super) fn begin_fetch(&self, now: Instant) -> bool {
        let mut state = lock(&self.state);
        if state.fetching || !matches!(self.location, Location::Url(_)) {
            return false;
        }
        state.fetching = true;
        state.fetch_starts[0] = Some(now);
        true
    }

    /// Marks a fetch as started because a token names an unknown key. Anyone can send such a token,
    /// so these fetches are rate limited. Returns whether the caller should fetch.
    pub(super) fn begin_fetch_on_miss(&self, now: Instant) -> bool {
        let recently =
            lock(&self.state).last_miss_at.is_some_and(|missed| now - missed < MISS_FETCH_INTERVAL);
        if recently || !self.begin_fetch(now) {
            return false;
        }
        lock(&self.state).last_miss_at = Some(now);
        true
    }

    /// Returns whether the current keys come from a fetch that started at or after `presented`, the
    /// time at which a token arrived.
    pub(super) fn was_fetched_since(&self, presented: Instant) -> bool {
        lock(&self.state).fetch_starts[1].is_some_and(|fetch_starts| fetch_starts >= presented)
    }

    /// Lets a token wait for the fetch in progress. Returns `None` if there is no fetch, or if too
    /// many tokens wait for it already.
    pub(super) fn acquire_wait_slot(&self) -> Option<WaitSlot> {
        let may_wait =
            lock(&self.state).fetching && Arc::strong_count(&self.waiters) <= WAITING_MAX;
        may_wait.then(|| WaitSlot { _waiter: Arc::clone(&self.waiters) })
    }

    /// Marks the fetch as finished, whether or not it succeeded.
    pub(super) fn finish_fetch(&self) {
        let mut state = lock(&self.state);
        // Tokens in use remain accepted until the first fetch finishes, so even its failure counts.
        state.changed |= !state.fetched;
        state.fetching = false;
        state.fetched = true;
    }

    /// Returns whether the first fetch has yet to finish.
    pub(super) fn awaits_first_fetch(&self) -> bool {
        !lock(&self.state).fetched
    }

    /// Reloads the keys if the source is a file, and returns whether they changed. Each error is
    /// returned only once.
    pub(super) fn reload(&self) -> Result<bool, String> {
        let Location::File(file) = &self.location else { return Ok(false) };
        let mut watch = lock(&self.watch);
        let Some(text) = watch.poll(|| read_at_most(file, KEY_FILE_MAX)) else { return Ok(false) };
        let error = text.and_then(|text| self.store_keys(text)).err();
        let is_new = watch.record(error.as_deref());
        match error {
            None => Ok(lock(&self.state).changed),
            Some(why) if is_new => Err(format!("{}: {why}", file.display())),
            Some(_) => Ok(false),
        }
    }

    /// Returns whether the key file was invalid at the last reload.
    pub(super) fn is_unusable(&self) -> bool {
        lock(&self.watch).has_failed()
    }

    /// Parses and stores keys that were read or fetched.
    pub(super) fn store_keys(&self, text: Vec<u8>) -> Result<(), String> {
        let (is_same, had_keys) = {
            let state = lock(&self.state);
            (state.raw_keys == text, state.keys.is_some())
        };
        if !(is_same && had_keys) {
            let public = matches!(self.location, Location::Url(_));
            // Removing the last usable key must not leave it in effect.
            let is_withdrawn = |why: &KeySetError| {
                matches!(why, KeySetError::NoSigningKey(_)) || !public && is_blank(&text)
            };
            let keys = match KeySet::parse(&text, public) {
                Err(why) if had_keys && is_withdrawn(&why) => {
                    log::signing_keys_ignored(&self.location.to_string(), &why.to_string());
                    KeySet::default()
                }
                read => read.map_err(|why| why.to_string())?,
            };
            if !keys.skip_reasons.is_empty() {
                log::signing_keys_ignored(
                    &self.location.to_string(),
                    &keys.skip_reasons.join("; "),
                );
            }
            let mut state = lock(&self.state);
            state.keys = Some(Arc::new(keys));
            state.raw_keys = text;
            state.changed = true;
        }
        let mut state = lock(&self.state);
        state.fetch_starts[1] = state.fetch_starts[0];
        Ok(())
    }

    /// Returns whether the keys have changed since the previous call.
    pub(super) fn take_changed(&self) -> bool {
        std::mem::take(&mut lock(&self.state).changed)
    }
}

impl fmt::Display for Location {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File(file) => write!(f, "{}", file.display()),
            Self::Url(remote) => f.write_str(&remote.url),
        }
    }
}

impl fmt::Debug for KeySource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("KeySource").field(&self.location).finish()
    }
}

/// Maximum time that a token waits for a key fetch.
pub(super) const KEY_WAIT_TIMEOUT: Duration = Duration::from_secs(1);
/// Minimum interval between fetches triggered by unknown key IDs, which anyone can put in a token.
const MISS_FETCH_INTERVAL: Duration = Duration::from_secs(30);
/// Maximum number of tokens that wait for one source. It is half of what a worker has pending for
/// one endpoint, so that a slow issuer leaves room for that endpoint's tokens from other issuers.
const WAITING_MAX: usize = 512;

#[cfg(test)]
mod tests {
    use super::*;

    fn fetching() -> KeySource {
        let source = KeySource::new(Location::File(PathBuf::new()));
        lock(&source.state).fetching = true;
        source
    }

    #[test]
    fn limit_on_tokens_waiting_for_keys_is_per_issuer() {
        let slow = fetching();
        let other = fetching();
        let mut waiting: Vec<_> = (0..5_000).map_while(|_| slow.acquire_wait_slot()).collect();
        assert_eq!(waiting.len(), WAITING_MAX);
        assert!(other.acquire_wait_slot().is_some());
        waiting.pop();
        assert!(slow.acquire_wait_slot().is_some());
        slow.finish_fetch();
        assert!(slow.acquire_wait_slot().is_none(), "there is nothing to wait for");
    }
}
