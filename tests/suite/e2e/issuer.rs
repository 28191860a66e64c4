//! A mock token issuer: signing keys and an HTTP server for the JWKS.

use data_encoding::BASE64URL_NOPAD;
use jsonwebtoken::jwk::Jwk;
use jsonwebtoken::{Algorithm, EncodingKey, Header, encode};
use rcgen::{
    KeyPair, PKCS_ECDSA_P256_SHA256, PKCS_ECDSA_P384_SHA384, PKCS_ED25519, PKCS_RSA_SHA256,
};
use serde_json::{Value, json};
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::{SocketAddr, TcpListener};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;

/// A key pair that signs JWTs.
pub(crate) struct Signer {
    pub(crate) id: &'static str,
    pub(crate) algorithm: Algorithm,
    pub(crate) key: EncodingKey,
    pub(crate) public: Vec<u8>,
}

impl Signer {
    #[expect(clippy::wildcard_enum_match_arm, reason = "most of them sign with P-256")]
    pub(crate) fn new(id: &'static str, algorithm: Algorithm) -> Self {
        let kind = match algorithm {
            Algorithm::ES384 => &PKCS_ECDSA_P384_SHA384,
            Algorithm::EdDSA => &PKCS_ED25519,
            Algorithm::RS256 => &PKCS_RSA_SHA256,
            _ => &PKCS_ECDSA_P256_SHA256,
        };
        let pair = KeyPair::generate_for(kind).expect("a key");
        let (pem, public) = (pair.serialize_pem(), pair.public_key_raw().to_vec());
        let key = match algorithm {
            Algorithm::EdDSA => EncodingKey::from_ed_pem(pem.as_bytes()),
            Algorithm::RS256 => EncodingKey::from_rsa_pem(pem.as_bytes()),
            _ => EncodingKey::from_ec_pem(pem.as_bytes()),
        };
        Self { id, algorithm, key: key.expect("a valid signing key"), public }
    }

    /// Returns the public key as a JWK.
    pub(crate) fn public(&self) -> Value {
        if self.algorithm == Algorithm::EdDSA {
            let x = BASE64URL_NOPAD.encode(&self.public);
            return json!({"kty": "OKP", "crv": "Ed25519", "kid": self.id, "x": x});
        }
        let mut key = Jwk::from_encoding_key(&self.key, self.algorithm).expect("a public key");
        key.common.key_id = Some(self.id.to_owned());
        serde_json::to_value(key).expect("valid JSON")
    }

    pub(crate) fn set(&self) -> String {
        json!({ "keys": [self.public()] }).to_string()
    }

    pub(crate) fn sign(&self, claims: Value) -> String {
        self.sign_as(Some(self.id), claims)
    }

    #[expect(clippy::needless_pass_by_value, reason = "claims are made for this")]
    pub(crate) fn sign_as(&self, id: Option<&str>, claims: Value) -> String {
        let header = Header { kid: id.map(str::to_owned), ..Header::new(self.algorithm) };
        encode(&header, &claims, &self.key).expect("a token")
    }
}

/// An issuer's JWKS server on the loopback interface.
pub(crate) struct Source {
    pub(crate) address: SocketAddr,
    pub(crate) count: Arc<AtomicUsize>,
    pub(crate) body: Arc<Mutex<String>>,
}

impl Source {
    /// Starts a server that responds with `status` and `body`. If `status` is 0, the server keeps
    /// connections open without responding.
    pub(crate) fn start(status: u16, body: &str) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
        let address = listener.local_addr().expect("the socket is bound");
        let count = Arc::new(AtomicUsize::new(0));
        let body = Arc::new(Mutex::new(body.to_owned()));
        let (asked, says) = (Arc::clone(&count), Arc::clone(&body));
        thread::spawn(move || {
            let kept = Mutex::new(Vec::new());
            for mut stream in listener.incoming().flatten() {
                let mut lines = BufReader::new(stream.try_clone().expect("a socket")).lines();
                while lines.next().is_some_and(|line| line.is_ok_and(|line| !line.is_empty())) {}
                asked.fetch_add(1, Ordering::Relaxed);
                if status == 0 {
                    kept.lock().expect("the lock is not poisoned").push(stream);
                    continue;
                }
                let body = says.lock().expect("the lock is not poisoned").clone();
                let length = body.len();
                let _ =
                    write!(stream, "HTTP/1.1 {status} X\r\ncontent-length: {length}\r\n\r\n{body}");
            }
        });
        Self { address, count, body }
    }

    /// Replaces the body of future responses.
    pub(crate) fn say(&self, body: &str) {
        body.clone_into(&mut self.body.lock().expect("the lock is not poisoned"));
    }

    pub(crate) fn count(&self) -> usize {
        self.count.load(Ordering::Relaxed)
    }
}
