//! The cluster's shared encryption keys.

use crate::basics::prelude::*;
use data_encoding::{BASE64, HEXLOWER_PERMISSIVE};

/// A 32-byte random secret shared by all nodes of a cluster.
///
/// Generate a key with `pico keygen` or `openssl rand -base64 32`, and pass the text to
/// [`Key::parse`]. Alternatively, pass random bytes from the operating system to [`Key::new`].
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Key([u8; 32]);

/// The error returned when a string is not a valid cluster key. It omits the input, which may be a
/// secret.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("expected 32 bytes in base64 (44 characters) or in hexadecimal (64 digits)")]
pub struct ParseKeyError;

impl Key {
    /// Creates a key from raw bytes.
    pub const fn new(bytes: [u8; 32]) -> Self {
        Self(bytes)
    }

    /// Parses a 32-byte key from padded base64 (RFC 4648, section 4) or hexadecimal.
    pub fn parse(text: &str) -> Result<Self, ParseKeyError> {
        let bytes: Vec<u8> = match text.len() {
            44 => BASE64.decode(text.as_bytes()).map_err(|_| ParseKeyError)?,
            64 => HEXLOWER_PERMISSIVE.decode(text.as_bytes()).map_err(|_| ParseKeyError)?,
            _ => return Err(ParseKeyError),
        };
        bytes.try_into().map(Self).map_err(|_| ParseKeyError)
    }

    /// Returns the raw secret bytes.
    pub const fn bytes(&self) -> &[u8; 32] {
        &self.0
    }

    /// Returns the secret in base64. Keep the result out of logs and error messages.
    pub fn reveal(&self) -> alloc::string::String {
        BASE64.encode(&self.0)
    }
}

/// Redacts the secret key bytes.
impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Key(..)")
    }
}

/// The cluster's keyring. The first key encrypts, and every key is tried for decryption. With an
/// empty keyring, nodes communicate in plaintext.
///
/// To rotate a key without downtime, complete each of these steps on all nodes: append the new key,
/// move it to the front, and remove the old key. Use at most 8 keys.
///
/// # Examples
///
/// ```
/// use pico_core::gossip::{Key, Keyring};
///
/// # let old_key = Key::new([1; 32]);
/// # let new_key = Key::new([2; 32]);
/// let keys = Keyring::from_iter([new_key, old_key]);
/// assert_eq!(keys.first(), Some(&new_key));
/// ```
#[derive(Clone, Default, Debug)]
pub struct Keyring(Arc<[Key]>);

impl Keyring {
    /// Returns `true` if the keyring has no keys.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the primary key, which is used for encryption.
    pub fn first(&self) -> Option<&Key> {
        self.0.first()
    }

    /// Returns an iterator over all keys, starting with the primary key.
    pub fn iter(&self) -> impl Iterator<Item = &Key> {
        self.0.iter()
    }

    /// Returns the number of keys.
    pub fn len(&self) -> usize {
        self.0.len()
    }
}

impl FromIterator<Key> for Keyring {
    fn from_iter<I: IntoIterator<Item = Key>>(keys: I) -> Self {
        Self(keys.into_iter().collect())
    }
}

/// The maximum number of keys in a keyring. This bounds the decryption attempts per datagram.
pub const KEYS_MAX: usize = 8;

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::format;

    #[test]
    fn a_key_is_read_in_base64_and_in_hexadecimal() {
        let key = Key::new(core::array::from_fn(|at| u8::try_from(at * 7).unwrap()));
        let hex = HEXLOWER_PERMISSIVE.encode(&key.0);
        for text in [key.reveal(), hex.clone(), hex.to_uppercase()] {
            assert_eq!(Key::parse(&text), Ok(key));
        }
        let base64 = key.reveal();
        let short = BASE64.encode(&[1; 31]);
        let long = BASE64.encode(&[1; 33]);
        for wrong in ["", "x", &base64[1..], &hex[1..], &short, &long, &"!".repeat(44)] {
            assert_eq!(Key::parse(wrong), Err(ParseKeyError), "{wrong}");
        }
    }

    #[test]
    fn debug_output_omits_key_material() {
        let keyring: Keyring = [Key::new([0x41; 32])].into_iter().collect();
        assert_eq!(format!("{keyring:?}"), "Keyring([Key(..)])");
        assert!(!format!("{ParseKeyError}").contains('A'));
    }
}
