//! Revocation of tokens and tunnels by an operator (`spec/tokens.md`).
//!
//! A revocation is encoded as the key of its replicated record.

use super::Grant;
use crate::basics::prelude::*;
use crate::basics::seed::fnv1a;
use crate::routing::EndpointId;
use core::fmt::Write as _;
use core::ops::RangeInclusive;
use strum::{IntoStaticStr, VariantArray};

/// A record that an operator has revoked tokens or tunnels.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct Revocation {
    /// The kind of object that was revoked.
    pub of: Revoked,
    /// The token ID, subject or endpoint that was revoked.
    pub name: TokenName,
    /// The time of the revocation, in Unix seconds. Tokens issued later are not affected.
    pub at: u32,
    /// When the record can be discarded, in Unix seconds. Everything that it revokes has expired by
    /// then.
    pub until: u32,
}

/// The kind of object that a [`Revocation`] applies to.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, IntoStaticStr, VariantArray)]
#[strum(serialize_all = "snake_case")]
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

/// A token ID, subject or endpoint, encoded to fit in a revocation's key.
///
/// Bytes other than lowercase letters, digits, `-`, `.` and `_` are escaped as `~` and two hex
/// digits. If the result is too long, its tail is replaced with a hash. The hash does not need to
/// resist collisions: a name that collides with a revoked name is only revoked too.
///
/// A token ID or subject can be [limited to one issuer](Self::with_issuer).
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct TokenName(Arc<str>);

impl Revocation {
    /// Encodes the revocation with its issuer, for records, files and page cursors.
    pub fn key(&self) -> String {
        let Self { of, name, at, until } = self;
        format!("{PREFIX}{}.{at:08x}.{until:08x}.{}", char::from(of.code_letter()), name.0)
    }

    /// Decodes the result of [`key`](Self::key).
    #[doc(hidden)]
    pub fn from_key(key: &[u8]) -> Option<Self> {
        let mut parts =
            key.splitn(2, |byte| char::from(*byte) == ISSUER_SEPARATOR).map(EndpointId::parse);
        let mut revocation = Self::read(&parts.next()?.ok()?)?;
        if let Some(issuer) = parts.next() {
            let issuer = issuer.ok().filter(|_| revocation.of.supports_issuer())?;
            revocation.name = revocation.name.join_issuer(issuer.as_str());
        }
        Some(revocation)
    }

    /// Creates a revocation that starts at `at` and lasts for `seconds`.
    pub(crate) fn with_duration(of: Revoked, name: TokenName, at: u32, seconds: u32) -> Self {
        Self { of, name, at, until: at.saturating_add(seconds) }
    }

    /// Returns when the revocation stops applying, in Unix seconds. One of ten years or more is
    /// permanent, so that no wrong clock can lift it.
    pub(crate) fn expires_at(&self) -> u64 {
        if self.until.saturating_sub(self.at) >= PERMANENT_SECONDS {
            u64::MAX
        } else {
            self.until.into()
        }
    }

    /// Returns the revocation in the form that is enforced, in which addresses are in lowercase.
    pub(crate) fn normalized(&self) -> Self {
        let name =
            if self.of == Revoked::Subject { self.name.normalized() } else { self.name.clone() };
        Self { name, ..*self }
    }

    /// Returns the range that holds all revocations of exactly this kind and name.
    pub(crate) fn range_for_name(of: Revoked, name: &TokenName) -> RangeInclusive<Self> {
        let bound = |time| Self { of, name: name.clone(), at: time, until: time };
        bound(0)..=bound(u32::MAX)
    }

    /// Returns `true` if the revocation closes a tunnel for `endpoint` that was authorized by
    /// `grant` (`None` for a tunnel without a token).
    pub fn ends(&self, endpoint: &EndpointId, grant: Option<&Grant>) -> bool {
        let is_endpoint = || TokenName::new(endpoint.as_str()) == self.name;
        match self.of {
            Revoked::Token | Revoked::Subject => grant.is_some_and(|one| self.revokes_token(one)),
            Revoked::Endpoint => {
                grant.is_some_and(|one| self.postdates_grant(one)) && is_endpoint()
            }
            Revoked::Tunnels => is_endpoint(),
        }
    }

    /// Returns whether the revocation invalidates a token for all endpoints.
    pub(crate) fn revokes_token(&self, grant: &Grant) -> bool {
        let is = |name: &TokenName| name.split_issuer().0 == self.name.split_issuer().0;
        let is_named = match self.of {
            Revoked::Token => grant.id.as_ref().is_some_and(is),
            // `name` may be truncated, and `subject` holds the ID of a token without a subject.
            Revoked::Subject if self.postdates_grant(grant) && !grant.name.is_empty() => {
                grant.subject.as_ref().is_some_and(is)
                    || TokenName::of_subject(&grant.name).any(|name| is(&name))
            }
            Revoked::Subject | Revoked::Endpoint | Revoked::Tunnels => false,
        };
        is_named
            && self.name.issuer().is_none_or(|issuer| {
                issuer == grant.issuer() || issuer == grant.subject_namespace()
            })
    }

    fn postdates_grant(&self, grant: &Grant) -> bool {
        grant.issued <= u64::from(self.at)
    }

    /// Decodes a key without its issuer.
    fn read(entry: &EndpointId) -> Option<Self> {
        let mut parts = entry.as_str().strip_prefix(PREFIX)?.splitn(4, '.');
        let letter = parts.next()?.as_bytes();
        let of = *Revoked::VARIANTS.iter().find(|of| letter == [of.code_letter()])?;
        let mut time = || {
            let digits = parts.next()?;
            u32::from_str_radix(digits, 16).ok().filter(|_| digits.len() == 8)
        };
        let at = time()?;
        let until = time()?;
        let name = TokenName(parts.next()?.into());
        Some(Self { of, name, at, until })
    }
}

impl Revoked {
    /// Returns whether revocations of this kind can be limited to one issuer.
    pub(crate) const fn supports_issuer(self) -> bool {
        matches!(self, Self::Token | Self::Subject)
    }

    const fn code_letter(self) -> u8 {
        match self {
            Self::Token => b't',
            Self::Subject => b's',
            Self::Endpoint => b'e',
            Self::Tunnels => b'c',
        }
    }

    /// Returns the name of this kind in the admin API and in logs.
    pub fn name(self) -> &'static str {
        self.into()
    }
}

impl TokenName {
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
            let hash = fnv1a(text.as_bytes());
            name.truncate(BYTES_MAX - 18);
            write!(name, "~~{hash:016x}").expect("writing to a String cannot fail");
        }
        Self(name.into())
    }

    /// Returns the names under which a subject can be revoked: its own, and that of its lowercase
    /// form if it is an email address.
    #[doc(hidden)]
    pub fn of_subject(text: &str) -> impl Iterator<Item = Self> + use<> {
        let has_case = text.contains('@') && text.contains(|c: char| c.is_ascii_uppercase());
        [Self::new(text)].into_iter().chain(has_case.then(|| Self::new(&text.to_ascii_lowercase())))
    }

    /// Returns the name with an email address in lowercase, unless the address was truncated.
    pub(crate) fn normalized(&self) -> Self {
        let (name, issuer) = self.split_issuer();
        if !name.contains("~40") || self.is_truncated() {
            return self.clone();
        }
        let folded = Self::new(&self.without_issuer().text().to_ascii_lowercase());
        issuer.map_or_else(|| folded.clone(), |issuer| folded.join_issuer(issuer))
    }

    pub(crate) fn is_truncated(&self) -> bool {
        self.split_issuer().0.contains("~~")
    }

    /// Returns the name that stands for the issuer of tokens without an `iss` claim.
    pub fn no_issuer() -> Self {
        Self::new("-")
    }

    /// Limits the name to the tokens of one issuer (`iss`).
    #[must_use]
    pub fn with_issuer(&self, issuer: &Self) -> Self {
        self.join_issuer(issuer.split_issuer().0)
    }

    /// Returns the name for the tokens of all issuers.
    #[must_use]
    pub fn without_issuer(&self) -> Self {
        Self(self.split_issuer().0.into())
    }

    /// Returns the issuer to which the name is limited, if any.
    pub fn issuer(&self) -> Option<Self> {
        self.split_issuer().1.map(|issuer| Self(issuer.into()))
    }

    fn join_issuer(&self, issuer: &str) -> Self {
        Self(format!("{}{ISSUER_SEPARATOR}{issuer}", self.split_issuer().0).into())
    }

    /// Returns the encoded name and the encoded issuer.
    pub(crate) fn split_issuer(&self) -> (&str, Option<&str>) {
        self.0
            .split_once(ISSUER_SEPARATOR)
            .map_or((&self.0, None), |(name, issuer)| (name, Some(issuer)))
    }

    /// Returns the decoded name, followed by `of` and the issuer if there is one. A truncated name
    /// ends with an ellipsis.
    pub fn text(&self) -> String {
        if let Some(issuer) = self.issuer() {
            return format!("{} of {}", self.without_issuer().text(), issuer.text());
        }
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

/// The start of every key.
const PREFIX: &str = "~.";
/// The separator between a name and its issuer. Encoded names never contain it.
const ISSUER_SEPARATOR: char = '@';
/// The duration from which a revocation is permanent, in seconds.
pub const PERMANENT_SECONDS: u32 = 10 * 365 * 24 * 60 * 60;
/// The maximum length of an encoded name. A key without its issuer has the syntax of an endpoint
/// ID, and so at most 128 bytes.
const BYTES_MAX: usize = 128 - (PREFIX.len() + 2 + 9 + 9);

#[cfg(test)]
mod tests {
    use super::*;

    fn said(name: &str) -> Revocation {
        let at = 1_766_480_000;
        let until = 4_102_444_800;
        Revocation { of: Revoked::Subject, name: TokenName::new(name), at, until }
    }

    #[test]
    fn revocation_round_trips_through_its_key() {
        let revocation = said("system:serviceaccount:Shop:ci");
        let entry = "~.s.694a5880.f4865700.system~3aserviceaccount~3a~53hop~3aci";
        assert_eq!(revocation.key(), entry);
        assert_eq!(Revocation::from_key(entry.as_bytes()), Some(revocation.clone()));
        assert_eq!(revocation.name.text(), "system:serviceaccount:Shop:ci");
        for &of in Revoked::VARIANTS {
            let one = Revocation { of, ..revocation.clone() };
            assert_eq!(Revocation::from_key(one.key().as_bytes()), Some(one));
        }
    }

    #[test]
    fn key_keeps_the_issuer() {
        let mut scoped = said("ci@x");
        scoped.name = scoped.name.with_issuer(&TokenName::new("https://a"));
        assert_eq!(scoped.key(), "~.s.694a5880.f4865700.ci~40x@https~3a~2f~2fa");
        assert_eq!(Revocation::from_key(scoped.key().as_bytes()), Some(scoped.clone()));
        assert_eq!(scoped.name.text(), "ci@x of https://a");
        for key in ["~.s.00000001.00000002.a@", "~.e.00000001.00000002.a@b", "a@b"] {
            assert_eq!(Revocation::from_key(key.as_bytes()), None, "{key}");
        }
    }

    #[test]
    fn long_names_are_truncated_and_stay_distinct() {
        for name in ["x".repeat(300), "ü".repeat(20), "é~.~".repeat(9)] {
            let one = said(&name);
            let other = said(&(name.clone() + "y"));
            assert_ne!(one, other);
            assert_eq!(Revocation::from_key(one.key().as_bytes()), Some(one.clone()));
            let text = one.name.text();
            assert!(name.starts_with(text.trim_end_matches(['…', '\u{fffd}'])), "{text}");
        }
    }

    #[test]
    fn other_texts_do_not_parse_as_revocations() {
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
