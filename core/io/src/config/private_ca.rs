//! The private CA that a node's invites include (`spec/profiles.md`).

use crate::sys::reload::read;
use crate::transport::tls::x509;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use std::path::Path;

/// Reads the certificates in a PEM file, and ignores any private key in it.
pub fn read_certificates(file: &Path) -> Result<Vec<Vec<u8>>, String> {
    let bytes = read(file).map_err(|why| format!("{}: {why}", file.display()))?;
    let all = CertificateDer::pem_slice_iter(&bytes)
        .map(|der| der.ok().filter(|der| x509::public_key(der).is_some()).map(|der| der.to_vec()));
    let all = all.collect::<Option<Vec<_>>>().filter(|all| !all.is_empty());
    all.ok_or_else(|| format!("{}: expected CA certificates in PEM format", file.display()))
}

/// The name of the private CA's file, next to the configuration file.
pub const CA_FILE_NAME: &str = "ca.pem";
