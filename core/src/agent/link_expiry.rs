//! Detects when the private links of an agent's listeners expire (`spec/access.md`).
//!
//! Links expire by the wall clock, because monotonic time stops while a laptop sleeps.

use super::io::{Io, Timer};
use super::listeners::{Listener, ListenerKey};
use crate::basics::prelude::*;
use crate::basics::unix_time::UnixTime;
use core::mem;

/// The expiry of each listener's link.
#[derive(Default, Debug)]
pub(super) struct LinkExpiry(BTreeMap<ListenerKey, Entry>);

#[derive(Debug)]
struct Entry {
    expires: UnixTime,
    /// The result of the last check. It can revert, because the clock can be set back.
    has_expired: bool,
}

impl LinkExpiry {
    /// Tracks the link of a listener that is new or has changed.
    pub(super) fn track(&mut self, io: &mut Io, key: ListenerKey, listener: &Listener) {
        let Some(link) = listener.private_link() else { return self.remove(key) };
        let expires = link.expires();
        self.0.entry(key).or_insert(Entry { expires, has_expired: false }).expires = expires;
        io.timers.schedule(Timer::LinkExpiry, Some(io.now()));
    }

    pub(super) fn remove(&mut self, key: ListenerKey) {
        self.0.remove(&key);
    }

    /// Returns the listeners whose links have expired since the last call.
    pub(super) fn poll_expired(&mut self, io: &mut Io) -> Vec<ListenerKey> {
        let mut expired = Vec::new();
        let Some(now) = io.unix_time() else { return expired };
        for (key, entry) in &mut self.0 {
            let left = entry.expires.as_unix().saturating_sub(now.as_unix());
            let had_expired = mem::replace(&mut entry.has_expired, left == 0);
            if left > 0 {
                let wait = Duration::from_secs(left).min(TIMER_DELAY_MAX);
                io.timers.schedule(Timer::LinkExpiry, Some(io.now() + wait));
            } else if !had_expired {
                expired.push(*key);
            }
        }
        expired
    }
}

/// The longest timer, which keeps a distant expiry within the range of monotonic time.
const TIMER_DELAY_MAX: Duration = Duration::from_hours(1);
