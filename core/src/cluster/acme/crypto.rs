//! The cryptography that the host supplies, because core has no randomness and no X.509 parser.

use crate::basics::prelude::*;
use crate::basics::unix_time::UnixTime;

/// Keys, signatures and certificates. Keys are ECDSA P-256 keys in PKCS #8 DER. Errors are messages
/// for the operator.
pub trait Crypto {
    /// Generates a key.
    fn generate_key(&mut self) -> Result<Vec<u8>, String>;

    /// Returns the coordinates of the public key: x, then y.
    fn public_key(&self, key: &[u8]) -> Result<[u8; 64], String>;

    /// Returns an ES256 signature: r, then s.
    fn sign(&mut self, key: &[u8], message: &[u8]) -> Result<[u8; 64], String>;

    /// Computes SHA-256.
    fn sha256(&self, data: &[u8]) -> [u8; 32];

    /// Computes HMAC-SHA-256.
    fn hmac_sha256(&self, key: &[u8], data: &[u8]) -> [u8; 32];

    /// Returns a certificate signing request in DER, with an empty subject.
    fn csr(&mut self, key: &[u8], names: &[String]) -> Result<Vec<u8>, String>;

    /// Parses the first certificate of a PEM chain. Fails if it does not belong to `key`.
    fn parse_leaf(&self, chain: &str, key: &[u8]) -> Result<Leaf, String>;
}

/// The facts about a certificate that renewal depends on.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Leaf {
    /// The DNS names.
    pub names: Vec<String>,
    /// The start of the validity period.
    pub not_before: UnixTime,
    /// The end of the validity period.
    pub not_after: UnixTime,
    /// The key identifier of the authority key identifier extension.
    pub authority_key_id: Option<Vec<u8>>,
    /// The DER content of the serial number, including a leading zero.
    pub serial: Vec<u8>,
}
