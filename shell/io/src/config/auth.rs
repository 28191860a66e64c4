//! Token authentication keys, shared by the proxy, upstream and admin ports.

use super::ConfigErrors;
use super::tls::PerPort;
use crate::auth::{AuthPort, Files};
use std::sync::Arc;

/// The authentication key and rules files of each port.
pub(super) type Auth = PerPort<Files>;

impl Auth {
    /// Loads the authentication files and returns the ports that require tokens. Files that cannot
    /// be loaded are reported as configuration errors.
    pub(super) fn open(&self, errors: &mut ConfigErrors) -> Vec<Arc<AuthPort>> {
        let mut opened = Vec::new();
        for (name, port, files) in self.ports() {
            let port = AuthPort::open(name, port, files);
            opened.extend(errors.ok_or_record_all(&format!("{name}.auth."), port).flatten());
        }
        opened
    }
}

/// Defines the token authentication keys of a port, given the key prefix and the field that stores
/// the port's [`Files`].
macro_rules! port_auth {
    ($name:literal, $($files:ident).+) => {
        &[
            key(concat!($name, ".keys-file"), "FILE", "").security()
                .help("Require a token from pico token create, signed with one of the keys in \
                       this file")
                .set(|s, text| tls::set_file(&mut s.$($files).+.keys, text)),
            key(concat!($name, ".rules-file"), "FILE", "").security()
                .help("Require a JWT that matches a rule in this file. The rules list trusted \
                       issuers (OIDC, JWKS) and the endpoints that their tokens may use")
                .set(|s, text| tls::set_file(&mut s.$($files).+.rules, text)),
        ]
    };
}
pub(super) use port_auth;
