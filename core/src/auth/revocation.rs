//! Revocation of tokens and tunnels by an operator (`spec/tokens.md`).
//!
//! A revocation is encoded as an [`entry`](Revocation::entry), which is the key of its replicated
//! record and also fits in a gossip directory.

use super::Grant;
use crate::routing::EndpointId;
use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use core::fmt::Write as _;

/// A record that an operator has revoked tokens or tunnels.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Revocation {
    /// The kind of object that was revoked.
    pub of: Revoked,
    /// The token ID, subject or endpoint that was revoked.
    pub name: RevokedName,
    /// The time of the revocation, in Unix seconds. Tokens issued later are not affected.
    pub at: u32,
    /// When the record can be discarded, in Unix seconds. Everything that it revokes has expired by
    /// then.
    pub until: u32,
}

/// The kind of object that a [`Revocation`] applies to.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum Revoked {
    /// The token with the given ID (`jti`), regardless of when it was issued.
    Token,
    /// Tokens with the given subject (`sub`).
    Subject,
    /// The revocation removes the given endpoint from what tokens grant access to.
    Endpoint,
    /// The revocation closes the open tunnels of the given endpoint.
    Tunnels,
}

/// A token ID, subject or endpoint, encoded to fit in a gossip directory entry.
///
/// Bytes other than lowercase letters, digits, `-`, `.` and `_` are escaped as `~` and two hex
/// digits. If the result is too long, its tail is replaced with a hash. The hash does not need to
/// resist collisions: a name that collides with a revoked name is only revoked too.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct RevokedName(Arc<str>);

impl Revocation {
    /// Encodes the revocation as a gossip directory entry.
    pub fn entry(&self) -> EndpointId {
        let of = char::from(self.of.letter());
        let text = format!("{PREFIX}{of}.{:08x}.{:08x}.{}", self.at, self.until, self.name.0);
        EndpointId::parse(text.as_bytes()).expect("an entry is a valid endpoint ID")
    }

    /// Returns `true` if the revocation closes a tunnel for `endpoint` that was authorized by
    /// `grant` (`None` for a tunnel without a token).
    pub fn ends(&self, endpoint: &EndpointId, grant: Option<&Grant>) -> bool {
        let is = |name: &str| RevokedName::new(name) == self.name;
        let is_old = |grant: &Grant| grant.issued <= u64::from(self.at);
        match self.of {
            Revoked::Token => grant.is_some_and(|grant| grant.id.as_ref() == Some(&self.name)),
            Revoked::Subject => grant.is_some_and(|grant| is_old(grant) && is(&grant.name)),
            Revoked::Endpoint => grant.is_some_and(is_old) && is(endpoint.as_str()),
            Revoked::Tunnels => is(endpoint.as_str()),
        }
    }

    /// Decodes a gossip directory entry. Returns `None` if the entry is not a revocation.
    pub fn read(entry: &EndpointId) -> Option<Self> {
        let mut parts = entry.as_str().strip_prefix(PREFIX)?.splitn(4, '.');
        let letter = parts.next()?.as_bytes();
        let of = Revoked::ALL.into_iter().find(|of| letter == [of.letter()])?;
        let mut time = || {
            let digits = parts.next()?;
            u32::from_str_radix(digits, 16).ok().filter(|_| digits.len() == 8)
        };
        let (at, until) = (time()?, time()?);
        let name = RevokedName(parts.next()?.into());
        Some(Self { of, name, at, until })
    }
}

impl Revoked {
    /// All kinds of revocation.
    pub const ALL: [Self; 4] = [Self::Token, Self::Subject, Self::Endpoint, Self::Tunnels];

    const fn letter(self) -> u8 {
        match self {
            Self::Token => b't',
            Self::Subject => b's',
            Self::Endpoint => b'e',
            Self::Tunnels => b'c',
        }
    }

    /// Returns the name of this kind in the admin API and in logs.
    pub const fn word(self) -> &'static str {
        match self {
            Self::Token => "token",
            Self::Subject => "subject",
            Self::Endpoint => "endpoint",
            Self::Tunnels => "tunnels",
        }
    }
}

impl RevokedName {
    /// Encodes `text`, escaping and truncating it as needed.
    pub fn new(text: &str) -> Self {
        let mut name = String::new();
        for byte in text.bytes() {
            match byte {
                b'a'..=b'z' | b'0'..=b'9' | b'-' | b'.' | b'_' => name.push(char::from(byte)),
                _ => write!(name, "~{byte:02x}").expect("writing to a String cannot fail"),
            }
        }
        if name.len() > BYTES_MAX {
            let hash = text
                .bytes()
                .fold(FNV_OFFSET, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(FNV_PRIME));
            name.truncate(BYTES_MAX - 18);
            write!(name, "~~{hash:016x}").expect("writing to a String cannot fail");
        }
        Self(name.into())
    }

    /// Returns the decoded name. A truncated name ends with an ellipsis.
    pub fn text(&self) -> String {
        let (name, cut) = self.0.split_once("~~").map_or((&*self.0, ""), |(name, _)| (name, "…"));
        let mut parts = name.split('~');
        let mut bytes: Vec<u8> = parts.next().unwrap_or_default().into();
        for part in parts {
            let (digits, rest) = part.split_at_checked(2).unwrap_or((part, ""));
            bytes.extend(u8::from_str_radix(digits, 16));
            bytes.extend(rest.bytes());
        }
        format!("{}{cut}", String::from_utf8_lossy(&bytes))
    }
}

/// The prefix that marks an entry in a node's gossiped endpoint list as a revocation rather than an
/// endpoint.
const PREFIX: &str = "~.";
/// The maximum length of an encoded name. Revocations are gossiped as endpoint IDs, so the whole
/// entry must fit in an ID's 128 bytes.
const BYTES_MAX: usize = 128 - (PREFIX.len() + 2 + 9 + 9);
/// The offset basis of the 64-bit FNV-1a hash.
const FNV_OFFSET: u64 = 0xcbf2_9ce4_8422_2325;
/// The prime of the 64-bit FNV-1a hash.
const FNV_PRIME: u64 = 0x0100_0000_01b3;

#[cfg(test)]
mod tests {
    use super::*;

    fn said(name: &str) -> Revocation {
        let (at, until) = (1_766_480_000, 4_102_444_800);
        Revocation { of: Revoked::Subject, name: RevokedName::new(name), at, until }
    }

    #[test]
    fn an_entry_says_what_was_ended() {
        let revocation = said("system:serviceaccount:Shop:ci");
        let entry = "~.s.694a5880.f4865700.system~3aserviceaccount~3a~53hop~3aci";
        assert_eq!(revocation.entry().as_str(), entry);
        assert_eq!(Revocation::read(&revocation.entry()), Some(revocation.clone()));
        assert_eq!(revocation.name.text(), "system:serviceaccount:Shop:ci");
        for of in Revoked::ALL {
            let one = Revocation { of, ..revocation.clone() };
            assert_eq!(Revocation::read(&one.entry()), Some(one));
        }
    }

    #[test]
    fn long_names_are_cut_and_stay_apart() {
        for name in ["x".repeat(300), "ü".repeat(20), "é~.~".repeat(9)] {
            let (one, other) = (said(&name), said(&(name.clone() + "y")));
            assert_ne!(one, other);
            assert_eq!(Revocation::read(&one.entry()), Some(one.clone()), "{}", one.entry());
            let text = one.name.text();
            assert!(name.starts_with(text.trim_end_matches(['…', '\u{fffd}'])), "{text}");
        }
    }

    #[test]
    fn other_entries_say_nothing_of_this_kind() {
        for entry in [
            "shop",
            "~.",
            "~.s",
            "~.x.694a5c80.f4865700.ci",
            "~.s.694a5c8.f4865700.ci",
            "~.s.694a5c80.ci",
            "~s.694a5c80.f4865700.ci",
        ] {
            assert_eq!(Revocation::read(&entry.parse().unwrap()), None, "{entry}");
        }
    }
}
