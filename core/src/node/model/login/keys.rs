//! Authenticated encryption of the values that travel through the browser.

use crate::basics::prelude::*;
use crate::basics::seed::Rng;
use blake2::{Blake2s256, Digest as _};
use chacha20poly1305::aead::{Aead as _, Payload};
use chacha20poly1305::{KeyInit as _, XChaCha20Poly1305, XNonce};
use data_encoding::BASE64URL_NOPAD;

/// The keys that all nodes share. The first key encrypts, and all keys decrypt.
#[derive(Clone, PartialEq, Eq)]
pub struct Keys(Arc<[Key]>);

#[derive(PartialEq, Eq)]
struct Key {
    id: KeyId,
    bytes: [u8; 32],
}

/// Names the key with which a value was encrypted.
pub(crate) type KeyId = [u8; 4];

impl Keys {
    /// Derives one key from each secret. Returns `None` if there is no secret, or if a secret has
    /// fewer than [`SECRET_MIN`] bytes.
    pub fn derive<'a>(secrets: impl IntoIterator<Item = &'a [u8]>) -> Option<Self> {
        let derive = |secret: &[u8]| {
            let bytes = digest([&b"pico login key"[..], secret]);
            let id = digest([&b"pico login key ID"[..], &bytes]);
            (secret.len() >= SECRET_MIN).then_some(Key { id, bytes })
        };
        let keys = secrets.into_iter().map(derive).collect::<Option<Vec<_>>>()?;
        (!keys.is_empty()).then(|| Self(keys.into()))
    }

    /// Encrypts `plaintext`, so that it can be decrypted only with the same `context`.
    pub(super) fn seal(&self, rng: &mut Rng, context: &str, plaintext: &[u8]) -> String {
        let key = self.0.first().expect("`derive` requires a secret");
        let nonce: [u8; NONCE_BYTES] = random(rng);
        let ciphertext = XChaCha20Poly1305::new(&key.bytes.into())
            .encrypt(&XNonce::from(nonce), Payload { msg: plaintext, aad: context.as_bytes() })
            .expect("the plaintext is far below the cipher's size limit");
        BASE64URL_NOPAD.encode(&[&key.id[..], &nonce, &ciphertext].concat())
    }

    /// Decrypts the result of [`seal`](Self::seal).
    pub(super) fn open(&self, context: &str, text: &[u8]) -> Option<(KeyId, Vec<u8>)> {
        let sealed = BASE64URL_NOPAD.decode(text).ok()?;
        let (id, rest) = sealed.split_first_chunk()?;
        let (nonce, ciphertext) = rest.split_first_chunk::<NONCE_BYTES>()?;
        let key = self.0.iter().find(|key| key.id == *id)?;
        let plaintext = XChaCha20Poly1305::new(&key.bytes.into())
            .decrypt(&XNonce::from(*nonce), Payload { msg: ciphertext, aad: context.as_bytes() });
        Some((*id, plaintext.ok()?))
    }

    pub(crate) fn contains(&self, id: KeyId) -> bool {
        self.0.iter().any(|key| key.id == id)
    }
}

/// Omits the keys, which are secret.
impl fmt::Debug for Keys {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Keys(..)")
    }
}

/// Returns the first `N` bytes, at most 32, of the hash of a list of byte strings.
pub(super) fn digest<'a, const N: usize>(parts: impl IntoIterator<Item = &'a [u8]>) -> [u8; N] {
    let mut hasher = Blake2s256::new();
    for part in parts {
        hasher.update(crate::basics::varint::to_u64(part.len()).to_be_bytes());
        hasher.update(part);
    }
    let hash: [u8; 32] = hasher.finalize().into();
    *hash.first_chunk().expect("callers take at most 32 bytes")
}

pub(super) fn random<const N: usize>(rng: &mut Rng) -> [u8; N] {
    core::array::from_fn(|_| {
        let [byte, ..] = rng.next_u32().to_le_bytes();
        byte
    })
}

/// The minimum length of a client secret, in bytes. Anyone can obtain a ciphertext, and use it to
/// test guesses of the secret offline.
pub const SECRET_MIN: usize = 16;
const NONCE_BYTES: usize = 24;
