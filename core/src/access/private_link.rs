//! The secrets of a private link (`spec/access.md`).

use crate::basics::prelude::*;
use crate::basics::unix_time::UnixTime;
use blake2::{Blake2s256, Digest as _};
use data_encoding::BASE32_DNSSEC;
use subtle::ConstantTimeEq as _;

/// The secrets of a private link, and when they expire. The `Debug` output omits the secrets.
#[derive(Clone, PartialEq, Eq)]
pub struct PrivateLink {
    key: String,
    /// The secret from which the cookie of each host is derived.
    cookie_secret: [u8; 16],
    expires: UnixTime,
}

impl PrivateLink {
    /// The path that exchanges the link's key for its cookie.
    pub(crate) const PATH: &str = "/pico/v1/link";

    /// Creates a link from bytes that must come from a cryptographic random number generator.
    pub fn new(random: &[u8; 32], expires: UnixTime) -> Self {
        let (key, secret) = random.split_last_chunk().expect("32 bytes are two halves of 16");
        Self { key: BASE32_DNSSEC.encode(key), cookie_secret: *secret, expires }
    }

    /// Returns the path and query of the link, which contain its key.
    pub fn target(&self) -> String {
        alloc::format!("{}?key={}", Self::PATH, self.key)
    }

    /// Returns the first second in which the link admits nobody.
    pub const fn expires(&self) -> UnixTime {
        self.expires
    }

    /// Returns the remaining lifetime, or `None` if the link has expired or the time is unknown.
    pub(crate) fn seconds_left(&self, now: Option<UnixTime>) -> Option<u64> {
        self.expires.as_unix().checked_sub(now?.as_unix()).filter(|left| *left > 0)
    }

    pub(crate) fn matches_key(&self, key: &[u8]) -> bool {
        self.key.as_bytes().ct_eq(key).into()
    }

    /// Returns whether `text` contains the key, in any letter case.
    pub(crate) fn is_key_in(&self, text: &[u8]) -> bool {
        let words = text.split(|byte| !byte.is_ascii_alphanumeric());
        let mut words = words.filter(|word| word.len() >= self.key.len());
        words.any(|word| {
            word.to_ascii_lowercase().windows(self.key.len()).any(|window| self.matches_key(window))
        })
    }

    pub(crate) fn has_same_cookies(&self, other: &Self) -> bool {
        self.cookie_secret == other.cookie_secret
    }

    pub(crate) fn matches_cookie(&self, host: &[u8], value: &[u8]) -> bool {
        self.cookie(host).as_bytes().ct_eq(value).into()
    }

    /// Returns the cookie for a host. A domain can pass to another owner, who then receives the
    /// cookies that browsers have stored for it. These must not open the endpoint's other names.
    pub(crate) fn cookie(&self, host: &[u8]) -> String {
        // Browsers send a cookie to every port of its host.
        let without_digits = host.iter().rposition(|byte| !byte.is_ascii_digit());
        let name = without_digits.and_then(|last| host.get(..=last)?.strip_suffix(b":"));
        let name = name.unwrap_or(host);
        let name = name.strip_suffix(b".").unwrap_or(name);
        // BLAKE2 resists length extension, so a secret prefix makes it a MAC.
        let mut hash = Blake2s256::new_with_prefix(self.cookie_secret);
        hash.update(name.to_ascii_lowercase());
        BASE32_DNSSEC.encode(hash.finalize().split_at(16).0)
    }
}

/// Cuts a path for a log where the key of any link may start. Chat and mail programs can escape or
/// replace a link's `?`, which moves the key from the query into the path.
pub(crate) fn redact_key(mut path: String) -> String {
    /// The shortest remainder of a key that is removed.
    const PART: usize = 16;
    let bytes = path.split('?').next().unwrap_or_default().as_bytes();
    let after = |at: usize, marker: &str| {
        let (start, rest) = bytes.get(at..)?.split_at_checked(marker.len())?;
        let part = rest.get(..PART).filter(|_| start.eq_ignore_ascii_case(marker.as_bytes()))?;
        (marker == PrivateLink::PATH || part.iter().all(u8::is_ascii_alphanumeric))
            .then_some(at + marker.len())
    };
    let markers = [PrivateLink::PATH, "key=", "key%3D", "key%253D"];
    let end = memchr::memchr3_iter(b'/', b'k', b'K', bytes)
        .find_map(|at| markers.into_iter().find_map(|marker| after(at, marker)));
    if let Some(end) = end {
        path.replace_range(end.., "[redacted]");
    }
    path
}

impl core::fmt::Debug for PrivateLink {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_struct("PrivateLink").field("expires", &self.expires).finish_non_exhaustive()
    }
}
