//! A record, its encoding, and the order that decides between two versions.

use crate::basics::prelude::*;
use crate::basics::seed::{fnv1a, splitmix64};
use crate::basics::unix_time::UnixTime;
use crate::basics::varint::{self, Cursor};
use crate::cluster::gossip::Malformed;

/// The type of a record. Each kind has its own keys and its own size limit.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct Kind(u8);

impl Kind {
    /// Revocations of tokens and tunnels.
    pub const REVOCATION: Self = Self(0);
    /// The histories of endpoints, divided by the hash of the key.
    pub const ENDPOINT_HISTORY: [Self; 2] = [Self(1), Self(2)];
    /// The history of nodes, and of the failed connections that belong to no endpoint.
    pub const NODE_HISTORY: Self = Self(3);
    /// The nodes that are gone for good, although they have not left.
    pub const DEPARTURE: Self = Self(4);
    /// Facts about this node's own storage, which are never replicated.
    pub const LOCAL: Self = Self(7);
    /// The ACME account, certificates and orders.
    pub const ACME: Self = Self(8);
    /// Tenants.
    pub const TENANT: Self = Self(9);
    /// The credentials of tenants.
    pub const CREDENTIAL: Self = Self(10);
    /// The access rules of the management API.
    pub const RULE: Self = Self(11);
    /// The custom domains of the management API.
    pub const DOMAIN: Self = Self(12);
    /// The audit log.
    pub const AUDIT: Self = Self(13);
    /// The usage of tenants and credentials.
    pub const USAGE: Self = Self(14);
    /// Public ports.
    pub const PORT: Self = Self(15);

    /// Returns the kind with this number, or `None` if the number is 16 or more.
    pub const fn new(number: u8) -> Option<Self> {
        if number < 16 { Some(Self(number)) } else { None }
    }

    /// Returns whether records of this kind are history, which can be large and is not urgent.
    pub const fn is_history(self) -> bool {
        matches!(self.0, 1..=3)
    }

    /// Returns whether records of this kind are managed objects.
    pub const fn is_managed_object(self) -> bool {
        matches!(self.0, 9..=12 | 15)
    }

    /// Returns the size limit of this kind, given the usual limit.
    pub(super) const fn size_limit(self, usual: usize) -> usize {
        match self {
            Self::AUDIT => usual / 4,
            Self(9..=12) | Self::USAGE => usual.saturating_mul(8),
            _ => usual,
        }
    }

    /// Returns whether records of this kind are replicated only in a cluster with keys.
    pub const fn is_secret(self) -> bool {
        self.0 >= 8
    }
}

/// One version of a replicated value.
#[derive(Clone, PartialEq, Eq)]
pub struct Record {
    /// The record's type.
    pub kind: Kind,
    /// Identifies the record within its kind. Has 1 to [`KEY_MAX`] bytes.
    pub key: Arc<[u8]>,
    /// The version, below 2^60. The highest version of a key wins.
    pub version: u64,
    /// When the record expires, or [`NEVER_EXPIRES`].
    pub expires: UnixTime,
    /// Up to [`VALUE_MAX`] bytes, or `None` for a tombstone, which marks the key as deleted.
    pub value: Option<Arc<[u8]>>,
}

impl Record {
    /// Appends the record's encoding to `out`.
    pub fn encode(&self, out: &mut Vec<u8>) {
        out.push(self.kind.0);
        varint::put_length_prefixed(out, &self.key);
        varint::put(out, self.version);
        varint::put(out, self.expires.as_unix());
        out.push(u8::from(self.value.is_some()));
        if let Some(value) = &self.value {
            varint::put_length_prefixed(out, value);
        }
    }

    /// Decodes a sequence of records that fills `bytes`.
    pub fn decode_all(bytes: &[u8]) -> Result<Vec<Self>, Malformed> {
        Self::decode_rest(Cursor::new(bytes))
    }

    pub(super) fn decode_rest(mut from: Cursor<'_>) -> Result<Vec<Self>, Malformed> {
        let mut records = Vec::new();
        while !from.is_empty() {
            records.push(Self::decode(&mut from)?);
        }
        Ok(records)
    }

    fn decode(from: &mut Cursor<'_>) -> Result<Self, Malformed> {
        let kind = Kind::new(from.read_u8()?).ok_or(Malformed)?;
        let key = from.read_length_prefixed()?.into();
        let version = from.read_varint()?;
        let expires = from.read_varint()?;
        let value =
            if from.read_bool()? { Some(from.read_length_prefixed()?.into()) } else { None };
        let record = Self { kind, key, version, expires: UnixTime::from_unix(expires), value };
        let valid = record.has_valid_size()
            && version < VERSION_LIMIT
            && expires <= NEVER_EXPIRES.as_unix();
        if valid { Ok(record) } else { Err(Malformed) }
    }

    /// Returns the key as text, or an empty string if the key is not UTF-8.
    pub fn key_text(&self) -> &str {
        core::str::from_utf8(&self.key).unwrap_or_default()
    }

    pub(super) fn has_valid_size(&self) -> bool {
        (1..=KEY_MAX).contains(&self.key.len()) && self.value_len() <= VALUE_MAX
    }

    /// Returns whether this record replaces `other`, which has the same kind and key.
    pub fn supersedes(&self, other: &Self) -> bool {
        self.precedence() > other.precedence()
    }

    fn precedence(&self) -> (u64, bool, UnixTime, Option<&[u8]>) {
        (self.version, self.value.is_none(), self.expires, self.value.as_deref())
    }

    /// Returns the number of bytes that the record counts toward the limit of its kind.
    pub fn cost(&self) -> usize {
        OVERHEAD + self.key.len() + self.value_len()
    }

    fn value_len(&self) -> usize {
        self.value.as_ref().map_or(0, |value| value.len())
    }

    /// Returns the record's term in the digest of a set.
    pub(super) fn hash(&self) -> u64 {
        let mut bytes = Vec::with_capacity(self.cost());
        self.encode(&mut bytes);
        splitmix64(fnv1a(&bytes))
    }
}

/// Omits the value, which can be a secret.
impl fmt::Debug for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Record")
            .field("kind", &self.kind.0)
            .field("key", &format_args!("\"{}\"", self.key.escape_ascii()))
            .field("version", &self.version)
            .field("expires", &self.expires.as_unix())
            .field("value_len", &self.value.as_ref().map(|value| value.len()))
            .finish()
    }
}

/// The maximum size of a key, in bytes.
pub const KEY_MAX: usize = 1_024;
/// The maximum size of a value, in bytes.
pub const VALUE_MAX: usize = 64 << 10;
/// The expiry time of a record that does not expire.
pub const NEVER_EXPIRES: UnixTime = UnixTime::from_unix(u64::MAX);
/// The exclusive upper bound of versions.
pub(super) const VERSION_LIMIT: u64 = 1 << 60;
/// The approximate memory that a record needs in addition to its key and value. Counting it makes
/// the size limit a limit on the number of records too.
const OVERHEAD: usize = 256;
