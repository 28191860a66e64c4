//! TLS configuration keys, shared by all ports and by all outbound connections.

use super::key::{Keys, key};
use super::{Acme, ConfigErrors, tls};
use crate::parse::config_error::ConfigError;
use crate::parse::suggest::parse_keyword;
use crate::sys::clock::Clock;
use crate::transport::tls::{ClientAuth, ClientTls, Files, TlsPort};
use pico_core::host::Port;
use std::path::PathBuf;
use std::sync::Arc;

/// The settings of each port that can have TLS and tokens.
#[derive(Clone, Default, Debug)]
pub(super) struct PerPort<T> {
    pub(super) proxy: T,
    pub(super) upstream: T,
    pub(super) admin: T,
}

/// The TLS files of each port.
pub(super) type Tls = PerPort<Files>;

impl<T> PerPort<T> {
    pub(super) fn ports(&self) -> [(&'static str, Port, &T); 3] {
        [
            ("proxy", Port::Proxy, &self.proxy),
            ("upstream", Port::Upstream, &self.upstream),
            ("admin", Port::Admin, &self.admin),
        ]
    }
}

impl Tls {
    /// Reports every expired certificate as an error, even if the TLS files have other errors.
    pub(super) fn refuse_expired(&self, errors: &mut ConfigErrors) {
        let now = Clock::unix_now();
        for (name, _, files) in self.ports() {
            for file in files.expired(now) {
                let why = "the certificate has expired; renew it";
                errors.add(ConfigError::in_file(&format!("{name}.tls.cert"), file, why));
            }
        }
    }

    /// Loads the TLS files and returns the ports that use TLS. Files that cannot be loaded are
    /// reported as configuration errors.
    pub(super) fn open(&self, acme: Option<&Acme>, errors: &mut ConfigErrors) -> Vec<Arc<TlsPort>> {
        let mut found = Vec::new();
        for (name, port, files) in self.ports() {
            let acme = acme.filter(|acme| acme.ports.contains(&port));
            let managed = acme.map(|acme| Arc::clone(&acme.certificates));
            let port = TlsPort::open_with_managed(name, port, files, managed);
            found.extend(errors.ok_or_record_all(&format!("{name}.tls."), port).flatten());
        }
        found
    }
}

/// Defines the TLS keys of a port, given the key prefix and the field that stores the port's
/// [`Files`].
macro_rules! port_tls {
    ($name:literal, $($files:ident).+) => {
        &[
            list(concat!($name, ".cert"), "FILE", "").security()
                .help("Enable TLS with this certificate chain (PEM). If there are several, SNI \
                       selects the certificate")
                .set(|s, text| tls::append_paths(&mut s.$($files).+.cert, text)),
            list(concat!($name, ".key"), "FILE", "")
                .help("Private key (PEM), if it is not in the certificate file. Several keys may \
                       be given in any order")
                .set(|s, text| tls::append_paths(&mut s.$($files).+.key, text)),
            key(concat!($name, ".client-ca"), "FILE", "").security()
                .help("Enable mTLS: accept client certificates issued by the CAs in this file")
                .set(|s, text| tls::set_file(&mut s.$($files).+.client_ca, text)),
            key(concat!($name, ".client-auth"), "optional|required", "(required)")
                .help("Whether a client certificate is required or optional when client-ca is set")
                .set(|s, text| tls::set_client_auth(&mut s.$($files).+.client_auth, text)),
            key(concat!($name, ".crl"), "FILE", "").security()
                .help("Certificate revocation lists (CRLs) for client certificates")
                .set(|s, text| tls::set_file(&mut s.$($files).+.crl, text)),
            key(concat!($name, ".accept-plain"), "true|false", "false")
                .help("Also accept plain HTTP on this port, for use while migrating to HTTPS")
                .set(|s, text| flag(text).map(|found| s.$($files).+.accept_plain = found)),
        ]
    };
}
pub(super) use port_tls;

/// Defines the TLS keys for outbound connections, given the key prefix and the field that stores
/// the [`ClientTls`].
macro_rules! client_tls {
    ($name:literal $(, $tls:ident)?) => {
        &[
            key(concat!($name, ".root-cas"), "FILE", "")
                .help("CA certificates to trust in addition to the system's root CAs")
                .set(|s, text| tls::set_file(&mut s.$($tls.)?root_cas, text)),
            key(concat!($name, ".cert"), "FILE", "")
                .help("Client certificate chain to present for mTLS")
                .set(|s, text| tls::set_file(&mut s.$($tls.)?cert, text)),
            key(concat!($name, ".key"), "FILE", "")
                .help("Private key of the client certificate, if it is not in the certificate file")
                .set(|s, text| tls::set_file(&mut s.$($tls.)?key, text)),
            key(concat!($name, ".server-name"), "NAME", "")
                .help("Name to verify in the peer's certificate and send as SNI, if it differs \
                       from the host in the URL")
                .set(|s, text| tls::name(&mut s.$($tls.)?server_name, text)),
        ]
    };
}
pub(super) use client_tls;

/// The TLS keys of commands that act as clients, such as `pico status` and `pico bench`.
pub static CLIENT_TLS_KEYS: Keys<ClientTls> = Keys {
    groups: &[("TLS", client_tls!("tls"))],
    common: &[],
    secret_names: &[],
    allowed_in_listener: &[],
    unsupported: &[],
};

/// Appends comma-separated paths to `files`. An empty value clears the list.
pub(super) fn append_paths(files: &mut Vec<PathBuf>, text: &str) -> Result<(), String> {
    if text.is_empty() {
        files.clear();
        return Ok(());
    }
    for file in text.split(',').map(str::trim) {
        if file.is_empty() {
            return Err(format!("expected a comma-separated list of files, not {text:?}"));
        }
        files.push(file.into());
    }
    Ok(())
}

/// Parses the value of a key that names one file. No folder serves that file from then on.
#[expect(clippy::unnecessary_wraps, reason = "the signature must match `Key::set`")]
pub(super) fn set_file(file: &mut Option<PathBuf>, text: &str) -> Result<(), String> {
    *file = Some(crate::parse::file_name::expand_home(text.as_ref())).filter(|_| !text.is_empty());
    if let Some(file) = file {
        crate::folder::hide(file);
    }
    Ok(())
}

#[expect(clippy::unnecessary_wraps, reason = "the signature must match `Key::set`")]
pub(super) fn name(name: &mut Option<String>, text: &str) -> Result<(), String> {
    *name = Some(text.to_owned()).filter(|_| !text.is_empty());
    Ok(())
}

pub(super) fn set_client_auth(auth: &mut Option<ClientAuth>, text: &str) -> Result<(), String> {
    let known = [("optional", ClientAuth::Optional), ("required", ClientAuth::Required)];
    parse_keyword(text, &known).map(|found| *auth = Some(found))
}
