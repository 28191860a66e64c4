//! The values of the header that negotiates and resumes a connection.

use crate::basics::prelude::*;
use crate::basics::seed::Rng;
use crate::protocols::head::Fields;
use crate::protocols::http1::rules::{RESUME_HEADER, SILENCE_HEADER};
use blake2::{Blake2s256, Digest as _};
use data_encoding::HEXLOWER;

/// The end of the path at which a forwarder resumes. A node without resumption rejects the path.
pub(crate) const PATH_SUFFIX: &str = "/resume";

/// 128 random bits. The `Debug` output omits them.
#[derive(Clone, Copy)]
pub(crate) struct Secret([u8; 16]);

/// The public name of a [`Secret`]. Comparing digests reveals nothing about the secrets.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Digest([u8; 16]);

/// What a forwarder needs to resume a connection.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Ticket {
    /// The digest of the key of the listener that holds the connection.
    pub(crate) listener_digest: Digest,
    pub(crate) secret: Secret,
}

/// What a forwarder asks for.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Request {
    /// A new connection, which should be resumable.
    New,
    /// An existing connection. The number increases with each attempt.
    Resume(Ticket, u64),
}

/// An agent's confirmation that a call carries a resumable connection.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Grant {
    pub(crate) ticket: Ticket,
    /// How long the connection may be suspended.
    pub(crate) suspension_timeout: Duration,
}

/// A header whose value is a duration. Comparing the two tells an agent's successor from a replica.
#[derive(Clone, Copy, Debug)]
pub(crate) enum DurationHeaderName {
    /// In a registration: how long the agent has been running.
    Uptime,
    /// In an attempt: how long the forwarder has received nothing from its agent.
    Silence,
}

impl DurationHeaderName {
    pub(crate) fn read(self, fields: &Fields) -> Option<Duration> {
        str::from_utf8(fields.single_value(self.as_str())?)
            .ok()?
            .parse()
            .ok()
            .map(Duration::from_millis)
    }

    pub(crate) fn write(self, age: Duration, fields: &mut Fields) {
        fields.push(self.as_str().as_bytes(), age.as_millis().to_string().as_bytes());
    }

    const fn as_str(self) -> &'static str {
        match self {
            Self::Uptime => "x-pico-uptime",
            Self::Silence => SILENCE_HEADER,
        }
    }
}

impl Secret {
    pub(crate) fn generate(rng: &mut Rng) -> Self {
        Self((u128::from(rng.next_u64()) << 64 | u128::from(rng.next_u64())).to_be_bytes())
    }

    /// Reads a listener's key from its registration.
    pub(crate) fn from_headers(fields: &Fields) -> Option<Self> {
        decode_hex(resume_header_value(fields)?).map(Self)
    }

    pub(crate) fn write_header(self, fields: &mut Fields) {
        fields.push(RESUME_HEADER.as_bytes(), HEXLOWER.encode(&self.0).as_bytes());
    }

    pub(crate) fn digest(self) -> Digest {
        let digest: [u8; 32] = Blake2s256::digest(self.0).into();
        Digest(*digest.first_chunk().expect("the digest has 32 bytes"))
    }
}

impl core::fmt::Debug for Secret {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.write_str("Secret")
    }
}

impl Request {
    pub(crate) fn from_headers(fields: &Fields) -> Option<Self> {
        match resume_header_value(fields)? {
            OFFER_HEADER_VALUE => Some(Self::New),
            other => Ticket::parse(other).map(|(ticket, attempt)| Self::Resume(ticket, attempt)),
        }
    }

    pub(crate) fn write_header(self, fields: &mut Fields) {
        let value = match self {
            Self::New => OFFER_HEADER_VALUE.into(),
            Self::Resume(ticket, attempt) => ticket.format(attempt),
        };
        fields.push(RESUME_HEADER.as_bytes(), value.as_bytes());
    }

    pub(crate) const fn is_resumption(self) -> bool {
        matches!(self, Self::Resume(..))
    }
}

impl Grant {
    pub(crate) fn from_headers(fields: &Fields) -> Option<Self> {
        let (ticket, millis) = Ticket::parse(resume_header_value(fields)?)?;
        Some(Self { ticket, suspension_timeout: Duration::from_millis(millis) })
    }

    pub(crate) fn write_header(self, fields: &mut Fields) {
        let millis = self.suspension_timeout.as_millis().try_into().unwrap_or(u64::MAX);
        fields.push(RESUME_HEADER.as_bytes(), self.ticket.format(millis).as_bytes());
    }
}

impl Ticket {
    fn parse(text: &str) -> Option<(Self, u64)> {
        let (listener, rest) = text.split_once('.')?;
        let (secret, number) = rest.split_once('.')?;
        let ticket = Self {
            listener_digest: Digest(decode_hex(listener)?),
            secret: Secret(decode_hex(secret)?),
        };
        Some((ticket, number.parse().ok()?))
    }

    fn format(self, number: u64) -> String {
        let [listener, secret] =
            [self.listener_digest.0, self.secret.0].map(|bytes| HEXLOWER.encode(&bytes));
        format!("{listener}.{secret}.{number}")
    }
}

fn resume_header_value(fields: &Fields) -> Option<&str> {
    str::from_utf8(fields.single_value(RESUME_HEADER)?).ok()
}

fn decode_hex(text: &str) -> Option<[u8; 16]> {
    HEXLOWER.decode(text.as_bytes()).ok()?.try_into().ok()
}

const OFFER_HEADER_VALUE: &str = "v1";
