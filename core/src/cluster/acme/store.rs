//! This node's copy of the ACME records, decoded (`spec/objects.md#acme-records`).

use super::crypto::{Crypto, Leaf};
use super::dates::DAY;
use super::jws;
use super::message::{Challenge, RenewalState};
use super::objects::Url;
use super::options::{CertificateSpec, ChallengeType};
use crate::basics::prelude::*;
use crate::basics::seed::fnv1a;
use crate::basics::time::Instant;
use crate::basics::unix_time::UnixTime;
use crate::cluster::records::NEVER_EXPIRES;
use data_encoding::BASE64URL_NOPAD;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// How long a record about a name is kept after it was written or its certificate expired.
const RETENTION: u64 = 90 * DAY;

/// A private key.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub(super) struct Key(pub(super) Vec<u8>);

impl TryFrom<String> for Key {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        BASE64URL_NOPAD.decode(text.as_bytes()).map(Self).map_err(|_| "invalid base64url")
    }
}

impl From<Key> for String {
    fn from(key: Key) -> Self {
        jws::base64(key.0)
    }
}

/// An account key, and its URL once it is registered.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Account {
    pub(super) key: Key,
    pub(super) url: Option<Url>,
    pub(super) created: u64,
    /// A deactivated account also loses its URL.
    #[serde(default)]
    pub(super) deactivated: bool,
}

/// An order that exists at the CA, and the key for its certificate.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct OpenOrder {
    pub(super) url: Url,
    pub(super) key: Key,
    /// The challenge that the CA may be validating. It stays published between attempts.
    pub(super) challenge: Option<Challenge>,
    /// Whether the CA has confirmed the request to validate the challenge.
    #[serde(default)]
    pub(super) accepted: bool,
}

/// The attempts to replace one certificate, or to obtain the first.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Attempts {
    /// The certificate's serial number. The record is void once the certificate is replaced.
    pub(super) serial: String,
    pub(super) order: Option<OpenOrder>,
    pub(super) failures: u32,
    /// The failures that delay all nodes.
    pub(super) rejections: u32,
    pub(super) error: Option<String>,
    pub(super) rejected_at: u64,
    /// The time until which the CA asked for this name not to be ordered.
    pub(super) retry_after: u64,
    /// How often the order was suspended because the CA was still working on it.
    pub(super) suspensions: u32,
    pub(super) resume_at: u64,
    /// Whether orders use the name's second challenge type. This outlasts the certificate.
    pub(super) fallback: bool,
    /// Why the challenge type that is not in use failed.
    pub(super) other_error: Option<String>,
}

/// The operator's request to replace one certificate now.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct RenewalRequest {
    pub(super) serial: String,
    /// The node that received the request, which goes first.
    pub(super) node: String,
    pub(super) state: RenewalState,
}

/// The CA's renewal information for one certificate.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Renewal {
    pub(super) serial: String,
    pub(super) window: Option<(u64, u64)>,
    pub(super) check_at: u64,
}

/// The limits on all orders of the account.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct OrderBudget {
    pub(super) updated_at: u64,
    /// When the bucket of orders will be full again.
    pub(super) full_at: u64,
    /// The time until which the CA asked for no requests.
    pub(super) retry_after: u64,
    /// The time until which custom domains wait after a rate limit on another name.
    pub(super) limited_until: u64,
}

/// A node's announcement that it is ordering.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct OrderClaim {
    /// A random ID, which changes with the challenge, for other nodes to acknowledge.
    pub(super) id: u32,
    pub(super) name: String,
    pub(super) challenge: Option<Challenge>,
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct IssuedCertificate {
    pub(super) chain: String,
    pub(super) key: Key,
    /// The certificate is not renewed before this time, whatever the CA suggests.
    pub(super) keep_until: u64,
}

/// A certificate with its private key.
#[derive(Clone, PartialEq, Eq)]
pub struct Certificate {
    /// The name that the certificate was ordered for.
    pub name: String,
    /// The chain, in PEM.
    pub chain: String,
    /// The private key, in PKCS #8 DER.
    pub key: Vec<u8>,
    /// The start of the validity period.
    pub not_before: UnixTime,
    /// The end of the validity period.
    pub not_after: UnixTime,
    pub(super) serial: String,
    /// The identifier for renewal information (RFC 9773, section 4.1).
    pub(super) ari_id: Option<String>,
    pub(super) keep_until: u64,
}

impl Certificate {
    /// Checks that a chain matches its key and `name`.
    pub(super) fn new(
        crypto: &dyn Crypto,
        name: &str,
        issued: IssuedCertificate,
    ) -> Result<Self, String> {
        let Leaf { names, not_before, not_after, authority_key_id, serial } =
            crypto.parse_leaf(&issued.chain, &issued.key.0)?;
        if !names.iter().any(|other| other.eq_ignore_ascii_case(name)) {
            return Err(format!("the certificate is not valid for {name}"));
        }
        let serial = jws::base64(serial);
        let ari_id = authority_key_id.map(|id| format!("{}.{serial}", jws::base64(id)));
        let IssuedCertificate { chain, key: Key(key), keep_until } = issued;
        Ok(Self {
            name: name.into(),
            chain,
            key,
            not_before,
            not_after,
            serial,
            ari_id,
            keep_until,
        })
    }
}

/// Omits the key, which is a secret.
impl fmt::Debug for Certificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut fields = f.debug_struct("Certificate");
        fields.field("name", &self.name).field("not_after", &self.not_after).finish_non_exhaustive()
    }
}

/// A change that this node makes.
pub(super) enum Change<'a> {
    Account(&'a Account),
    OrderBudget(OrderBudget),
    Certificate { name: &'a str, issued: &'a IssuedCertificate, not_after: UnixTime },
    Attempts(&'a str, &'a Attempts),
    Renewal(&'a str, &'a Renewal),
    Request(&'a str, &'a RenewalRequest),
    OrderClaim(Option<&'a OrderClaim>),
    Acknowledge(&'a [u32]),
}

/// The decoded records. Those of other CAs are ignored, except for certificates.
#[derive(Default)]
pub(super) struct Store {
    /// Identifies the CA in keys, so that nodes with different CAs do not replace each other's
    /// certificates during a rolling change.
    ca: String,
    node: String,
    /// There is more than one account if a node ordered before it could reach the others.
    accounts: BTreeMap<String, Account>,
    budget: OrderBudget,
    /// Certificates by name and CA.
    certificates: BTreeMap<String, BTreeMap<String, Certificate>>,
    attempts: BTreeMap<String, Attempts>,
    renewals: BTreeMap<String, Renewal>,
    renewal_requests: BTreeMap<String, RenewalRequest>,
    /// An index of the challenges in `attempts`.
    challenges: BTreeMap<String, Challenge>,
    /// Claims by node, with the time at which they were received.
    claims: BTreeMap<String, (OrderClaim, Instant)>,
    acknowledgments: BTreeMap<String, Vec<u32>>,
}

impl Store {
    pub(super) fn new(directory: &str, node: &str) -> Self {
        let ca = format!("{:016x}", fnv1a(directory.as_bytes()));
        Self { ca, node: node.into(), ..Self::default() }
    }

    /// Applies a record, and returns whether it changed a certificate. A malformed value counts as
    /// a deletion.
    pub(super) fn apply(
        &mut self,
        crypto: &dyn Crypto,
        now: Instant,
        key: &[u8],
        value: Option<&[u8]>,
    ) -> bool {
        let mut parts = str::from_utf8(key).unwrap_or_default().splitn(3, '/');
        let [kind, ca, name] = core::array::from_fn(|_| parts.next().unwrap_or_default());
        match kind {
            "certificate" => {
                let new =
                    decode(value).and_then(|stored| Certificate::new(crypto, name, stored).ok());
                let by_ca = self.certificates.entry(name.into()).or_default();
                let is_changed = by_ca.get(ca) != new.as_ref();
                by_ca.insert_or_remove(ca.into(), new);
                return is_changed;
            }
            // Challenges are answered for every CA.
            "claim" => {
                _ = self
                    .claims
                    .insert_or_remove(name.into(), decode(value).map(|claim| (claim, now)));
            }
            "acknowledged" => _ = self.acknowledgments.insert_or_remove(name.into(), decode(value)),
            _ if ca != self.ca => {}
            "account" => _ = self.accounts.insert_or_remove(name.into(), decode(value)),
            "budget" => self.budget = decode(value).unwrap_or_default(),
            "attempts" => {
                self.attempts.insert_or_remove(name.into(), decode(value));
                let order = self.attempts.get(name).and_then(|attempts| attempts.order.as_ref());
                self.challenges
                    .insert_or_remove(name.into(), order.and_then(|order| order.challenge.clone()));
            }
            "request" => _ = self.renewal_requests.insert_or_remove(name.into(), decode(value)),
            "renewal" => _ = self.renewals.insert_or_remove(name.into(), decode(value)),
            _ => {}
        }
        false
    }

    /// Returns the key, value and expiry time of the record for a change.
    pub(super) fn encode(&self, change: &Change<'_>, now: u64) -> (Bytes, Option<Bytes>, UnixTime) {
        let ca = &self.ca;
        let node = &self.node;
        let after = |start: u64, span: u64| UnixTime::from_unix(start.saturating_add(span));
        let retained = after(now, RETENTION);
        let (key, value, expires) = match change {
            Change::Account(account) => {
                (format!("account/{ca}/{}", account.created), encode(account), NEVER_EXPIRES)
            }
            Change::OrderBudget(budget) => (format!("budget/{ca}"), encode(budget), retained),
            Change::Certificate { name, issued, not_after } => {
                let expires = after(not_after.as_unix(), RETENTION);
                (format!("certificate/{ca}/{name}"), encode(issued), expires)
            }
            Change::Attempts(name, attempts) => {
                (format!("attempts/{ca}/{name}"), encode(attempts), retained)
            }
            Change::Renewal(name, renewal) => {
                (format!("renewal/{ca}/{name}"), encode(renewal), retained)
            }
            Change::Request(name, request) => {
                (format!("request/{ca}/{name}"), encode(request), retained)
            }
            Change::OrderClaim(claim) => {
                (format!("claim//{node}"), claim.and_then(encode), after(now, DAY))
            }
            Change::Acknowledge(ids) => {
                (format!("acknowledged//{node}"), encode(ids), after(now, DAY))
            }
        };
        (key.into(), value, expires)
    }

    pub(super) fn accounts(&self) -> impl Iterator<Item = &Account> {
        self.accounts.values()
    }

    pub(super) const fn budget(&self) -> OrderBudget {
        self.budget
    }

    /// Returns the certificate from the configured CA.
    pub(super) fn certificate(&self, name: &str) -> Option<&Certificate> {
        self.certificates.get(name)?.get(&self.ca)
    }

    /// Returns the certificate to serve. After a change of CA, that is the old CA's certificate
    /// until the new CA has issued one.
    pub(super) fn served_certificate(&self, name: &str, now: u64) -> Option<&Certificate> {
        let latest = || {
            self.certificates.get(name)?.values().max_by_key(|certificate| certificate.not_after)
        };
        self.certificate(name)
            .filter(|certificate| now < certificate.not_after.as_unix())
            .or_else(latest)
    }

    /// Returns the attempts to replace the current certificate.
    pub(super) fn attempts(&self, name: &str) -> Option<&Attempts> {
        self.attempts.get(name).filter(|attempts| attempts.serial == self.serial(name))
    }

    /// Returns a copy of [`Self::attempts`] to change and write.
    pub(super) fn clone_attempts(&self, name: &str) -> Attempts {
        let first = || Attempts {
            serial: self.serial(name).to_string(),
            fallback: self.uses_fallback(name),
            ..Attempts::default()
        };
        self.attempts(name).cloned().unwrap_or_else(first)
    }

    /// Returns the challenge type for the next order.
    pub(super) fn challenge_type(&self, wanted: &CertificateSpec) -> ChallengeType {
        wanted
            .fallback
            .filter(|_| self.uses_fallback(&wanted.name))
            .unwrap_or(wanted.challenge_type)
    }

    /// Returns the challenge of a name's open order.
    pub(super) fn challenge(&self, name: &str) -> Option<&Challenge> {
        self.challenges.get(name).filter(|_| self.attempts(name).is_some())
    }

    /// Returns the challenges of all open orders.
    pub(super) fn challenges(&self) -> impl Iterator<Item = &Challenge> {
        self.challenges.keys().filter_map(|name| self.challenge(name))
    }

    /// Returns the request to replace the current certificate.
    pub(super) fn renewal_request(&self, name: &str) -> Option<&RenewalRequest> {
        self.renewal_requests.get(name).filter(|request| request.serial == self.serial(name))
    }

    /// Returns the node at which the operator is waiting for the result of a renewal.
    pub(super) fn requesting_node(&self, name: &str) -> Option<&str> {
        self.renewal_request(name)
            .filter(|request| request.state != RenewalState::Failed)
            .map(|request| &*request.node)
    }

    pub(super) fn renewal_state(&self, name: &str) -> Option<RenewalState> {
        let state =
            || self.renewal_request(name).map_or(RenewalState::Issued, |request| request.state);
        self.renewal_requests.contains_key(name).then(state)
    }

    /// Returns the renewal information for the current certificate.
    pub(super) fn renewal_info(&self, name: &str) -> Option<&Renewal> {
        self.renewals.get(name).filter(|renewal| renewal.serial == self.serial(name))
    }

    pub(super) fn claims(&self) -> impl Iterator<Item = (&str, &OrderClaim, Instant)> {
        self.claims.iter().map(|(node, (claim, received))| (node.as_str(), claim, *received))
    }

    pub(super) fn has_acknowledged(&self, node: &str, claim: u32) -> bool {
        self.acknowledgments.get(node).is_some_and(|ids| ids.contains(&claim))
    }

    /// Returns the serial number of the current certificate, which is empty if there is none.
    pub(super) fn serial(&self, name: &str) -> &str {
        self.certificate(name).map_or("", |certificate| &certificate.serial)
    }

    fn uses_fallback(&self, name: &str) -> bool {
        self.attempts.get(name).is_some_and(|attempts| attempts.fallback)
    }
}

fn decode<T: DeserializeOwned>(value: Option<&[u8]>) -> Option<T> {
    serde_json::from_slice(value?).ok()
}

fn encode<T: Serialize>(value: &T) -> Option<Bytes> {
    serde_json::to_vec(value).ok().map(Bytes::from)
}
