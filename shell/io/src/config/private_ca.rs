//! The private CA that a node's invites include (`spec/profiles.md`).

use crate::sys::reload::{KEY_FILE_MAX, read_at_most};
use crate::transport::tls::{parse_certificates, x509};
use std::path::Path;

/// Reads the certificates in a PEM file, and ignores any private key in it.
pub fn read_certificates(file: &Path) -> Result<Vec<Vec<u8>>, String> {
    let describe = |why: &str| format!("{}: {why}", file.display());
    let bytes = read_at_most(file, KEY_FILE_MAX).map_err(|why| describe(&why))?;
    let certificates = parse_certificates(&bytes).map_err(|why| describe(&String::from(why)))?;
    if certificates.iter().any(|der| x509::public_key(der).is_none()) {
        return Err(describe("a certificate is malformed; copy the file again from its source"));
    }
    Ok(certificates.iter().map(|der| der.to_vec()).collect())
}

/// The name of the private CA's file, next to the configuration file.
pub const CA_FILE_NAME: &str = "ca.pem";
