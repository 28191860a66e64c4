//! The secrets of a private link (`spec/private-links.md`).

use crate::basics::prelude::*;
use crate::basics::wall::Wall;
use data_encoding::BASE32_DNSSEC;
use subtle::ConstantTimeEq as _;

/// The secrets of a private link, and when they expire. The `Debug` output omits the secrets.
#[derive(Clone, PartialEq, Eq)]
pub struct PrivateLink {
    key: String,
    cookie: String,
    expires: Wall,
}

impl PrivateLink {
    /// The path that exchanges the link's key for its cookie.
    pub(crate) const PATH: &str = "/pico/v1/link";

    /// Creates a link from bytes that must come from a cryptographic random number generator.
    pub fn new(random: &[u8; 32], expires: Wall) -> Self {
        let (key, cookie) = random.split_at(16);
        Self { key: BASE32_DNSSEC.encode(key), cookie: BASE32_DNSSEC.encode(cookie), expires }
    }

    /// Returns the path and query of the link, which contain its key.
    pub fn target(&self) -> String {
        alloc::format!("{}?key={}", Self::PATH, self.key)
    }

    /// Returns the first second in which the link admits nobody.
    pub const fn expires(&self) -> Wall {
        self.expires
    }

    /// Returns the remaining lifetime, or `None` if the link has expired or the time is unknown.
    pub(crate) fn seconds_left(&self, now: Option<Wall>) -> Option<u64> {
        self.expires.as_unix().checked_sub(now?.as_unix()).filter(|left| *left > 0)
    }

    pub(crate) fn has_key(&self, key: &[u8]) -> bool {
        self.key.as_bytes().ct_eq(key).into()
    }

    pub(crate) fn has_cookie(&self, value: &[u8]) -> bool {
        self.cookie.as_bytes().ct_eq(value).into()
    }

    pub(crate) fn cookie(&self) -> &str {
        &self.cookie
    }
}

impl core::fmt::Debug for PrivateLink {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_struct("PrivateLink").field("expires", &self.expires).finish_non_exhaustive()
    }
}
