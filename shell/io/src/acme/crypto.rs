//! The cryptography of the ACME client.

use crate::transport::tls::{ManagedCertificate, x509};
use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{ECDSA_P256_SHA256_FIXED_SIGNING as ES256, EcdsaKeyPair, KeyPair as _};
use aws_lc_rs::{digest, hmac};
use pico_core::UnixTime;
use pico_core::internal::acme::{Crypto, Leaf};
use rcgen::{CertificateParams, DistinguishedName, KeyPair};

/// ECDSA P-256 and SHA-256 from aws-lc-rs, with certificate requests from rcgen.
#[derive(Debug)]
pub(crate) struct AwsLc;

impl Crypto for AwsLc {
    fn generate_key(&mut self) -> Result<Vec<u8>, String> {
        let key = EcdsaKeyPair::generate_pkcs8(&ES256, &SystemRandom::new());
        Ok(key.map_err(|_| "cannot generate a private key")?.as_ref().to_vec())
    }

    fn public_key(&self, key: &[u8]) -> Result<[u8; 64], String> {
        // The first byte marks an uncompressed point (SEC 1, section 2.3.3).
        let point = load_key_pair(key)?.public_key().as_ref().last_chunk().copied();
        point.ok_or_else(|| BAD_KEY.into())
    }

    fn sign(&mut self, key: &[u8], message: &[u8]) -> Result<[u8; 64], String> {
        let signature = load_key_pair(key)?.sign(&SystemRandom::new(), message).ok();
        let signature = signature.and_then(|signature| signature.as_ref().try_into().ok());
        signature.ok_or_else(|| "cannot sign the request".into())
    }

    fn sha256(&self, data: &[u8]) -> [u8; 32] {
        digest::digest(&digest::SHA256, data).as_ref().try_into().expect("SHA-256 has 32 bytes")
    }

    fn hmac_sha256(&self, key: &[u8], data: &[u8]) -> [u8; 32] {
        let tag = hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, key), data);
        tag.as_ref().try_into().expect("SHA-256 has 32 bytes")
    }

    fn csr(&mut self, key: &[u8], names: &[String]) -> Result<Vec<u8>, String> {
        let failed = |error| format!("cannot create a certificate request: {error}");
        let key = KeyPair::try_from(key).map_err(failed)?;
        let mut params = CertificateParams::new(names).map_err(failed)?;
        params.distinguished_name = DistinguishedName::new();
        Ok(params.serialize_request(&key).map_err(failed)?.der().to_vec())
    }

    fn parse_leaf(&self, chain: &str, key: &[u8]) -> Result<Leaf, String> {
        // Loading the chain as for TLS ensures that an accepted certificate can also be served.
        let certificate = ManagedCertificate::new(chain, key)?;
        let (not_before, not_after) = certificate.summary.validity;
        Ok(Leaf {
            not_before: UnixTime::from_unix(not_before),
            not_after: UnixTime::from_unix(not_after),
            authority_key_id: x509::authority_key_id(certificate.leaf()),
            serial: x509::serial(certificate.leaf()).ok_or("the serial number is malformed")?,
            names: certificate.summary.names,
        })
    }
}

fn load_key_pair(key: &[u8]) -> Result<EcdsaKeyPair, String> {
    EcdsaKeyPair::from_pkcs8(&ES256, key).map_err(|_| BAD_KEY.into())
}

const BAD_KEY: &str = "the stored private key is not an ECDSA P-256 key";

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{Issuer, KeyIdMethod, date_time_ymd};

    #[test]
    fn chain_inspection_reads_the_leaf_and_requires_the_matching_key() {
        let key = AwsLc.generate_key().unwrap();
        let mut ca = CertificateParams::default();
        ca.key_identifier_method = KeyIdMethod::PreSpecified(vec![1, 2, 3]);
        let issuer = Issuer::new(ca, KeyPair::generate().unwrap());
        let mut params = CertificateParams::new(["*.Example.com".to_owned()]).unwrap();
        params.serial_number = Some(vec![0x87, 0x65].into());
        params.use_authority_key_identifier_extension = true;
        params.not_before = date_time_ymd(2030, 1, 1);
        params.not_after = date_time_ymd(2030, 1, 2);
        let chain = params.signed_by(&KeyPair::try_from(&*key).unwrap(), &issuer).unwrap().pem();

        let leaf = AwsLc.parse_leaf(&chain, &key).unwrap();
        assert_eq!(leaf.names, ["*.example.com"]);
        assert_eq!(
            [leaf.not_before, leaf.not_after].map(UnixTime::as_unix),
            [1_893_456_000, 1_893_542_400]
        );
        assert_eq!(
            (leaf.authority_key_id, leaf.serial),
            (Some(vec![1, 2, 3]), vec![0, 0x87, 0x65])
        );
        assert!(AwsLc.parse_leaf(&chain, &AwsLc.generate_key().unwrap()).is_err());
        assert!(AwsLc.parse_leaf("<html>", &key).is_err());
    }
}
