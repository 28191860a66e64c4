//! Loads a port's certificate files into a rustls server configuration.

use super::client_verifier::ClientVerifier;
use super::crl::Crls;
use super::pair::{self, CertifiedPair};
use super::pem::{Pem, Source};
use super::sni_resolver::SniResolver;
use super::{ManagedCertificates, provider, unexpected_error};
use crate::parse::config_error::ConfigError;
use crate::sys::file_watch::read_complete;
use crate::sys::reload::{KEY_FILE_MAX, Reloadable, read, read_at_most};
use rustls::crypto::aws_lc_rs::Ticketer;
use rustls::server::NoServerSessionStorage;
use rustls::version::{TLS12, TLS13};
use rustls::{RootCertStore, ServerConfig};
use std::path::PathBuf;
use std::sync::Arc;

/// The TLS files and settings of one port.
#[derive(Clone, Default, Debug)]
pub struct Files {
    /// Certificate files, each with its chain. TLS is enabled if there is at least one.
    pub cert: Vec<PathBuf>,
    /// Private key files, in any order. Keys inside the certificate files are also used.
    pub key: Vec<PathBuf>,
    /// The CA certificates for verifying client certificates (mTLS).
    pub client_ca: Option<PathBuf>,
    /// Whether a client certificate is required. With `client_ca`, it is required by default.
    pub client_auth: Option<ClientAuth>,
    /// Certificate revocation lists (CRLs) for client certificates.
    pub crl: Option<PathBuf>,
    /// Whether the port also accepts plain HTTP.
    pub accept_plain: bool,
    /// Whether to offer HTTP/2 in ALPN.
    pub http2: bool,
}

/// Whether clients must present a certificate (mTLS).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ClientAuth {
    /// A client certificate is optional, but must be valid if presented.
    Optional,
    /// A valid client certificate is required.
    Required,
}

/// The automatic certificates, if a port serves them.
pub(super) type Managed = Option<Arc<ManagedCertificates>>;

/// The result of loading a port's TLS files.
pub(super) struct LoadedConfig {
    pub(super) config: Arc<ServerConfig>,
    pub(super) client_verifier: Option<Arc<ClientVerifier>>,
    /// Each certificate's file and summary.
    pub(super) files: Vec<(PathBuf, pair::CertificateSummary)>,
}

impl LoadedConfig {
    /// Wraps a configuration that was not loaded from files.
    pub(super) fn from_config(config: Arc<ServerConfig>) -> Arc<Self> {
        Arc::new(Self { config, client_verifier: None, files: Vec::new() })
    }
}

impl Files {
    /// Returns whether TLS is enabled, or an error if the settings are incomplete or inconsistent.
    pub(super) fn enabled(&self, is_managed: bool) -> Result<bool, ConfigError> {
        let clients = self.client_auth.is_some() || self.crl.is_some();
        if clients && self.client_ca.is_none() {
            return Err(ConfigError::sentence(
                CLIENT_CA,
                "is missing: client-auth and crl require a CA for client certificates",
            ));
        }
        if self.accept_plain && self.client_ca.is_some() && self.client_auth != OPTIONAL_CLIENT_AUTH
        {
            return Err(ConfigError::new(
                "accept-plain",
                "plain HTTP would bypass the required client certificate: set client-auth to \
                 optional, or remove accept-plain",
            ));
        }
        let any = clients || self.accept_plain || self.client_ca.is_some() || !self.key.is_empty();
        if is_managed && self.key.is_empty() {
            return Ok(true);
        }
        if any && self.cert.is_empty() {
            return Err(ConfigError::sentence(
                CERT,
                "is missing: the port's other TLS settings require a certificate",
            ));
        }
        Ok(!self.cert.is_empty())
    }

    /// Returns the certificate files that contain a certificate expired at `now`, in Unix seconds.
    pub fn expired(&self, now: u64) -> impl Iterator<Item = &PathBuf> {
        self.cert.iter().filter(move |file| {
            let bytes = read_at_most(file, KEY_FILE_MAX).unwrap_or_default();
            let found = Pem::parse(&bytes).unwrap_or_default().certificates;
            found.iter().filter_map(super::validity).any(|(_, end)| end < now)
        })
    }

    /// Iterates over all TLS files, each with the name of its setting without the prefix, such as
    /// `cert`.
    fn all(&self) -> impl Iterator<Item = (&'static str, &PathBuf)> {
        let all = self.cert.iter().map(|file| (CERT, file));
        let all = all.chain(self.key.iter().map(|file| (KEY, file)));
        let all = all.chain(self.client_ca.iter().map(|file| (CLIENT_CA, file)));
        all.chain(self.crl.iter().map(|file| (CRL, file)))
    }

    /// Loads the files into a reloadable configuration, or returns all errors.
    pub(super) fn open(
        &self,
        managed: Managed,
    ) -> Result<Reloadable<Arc<LoadedConfig>>, Vec<ConfigError>> {
        let files = self.clone();
        let all = self.all().map(|(_, file)| file.clone());
        Reloadable::open(all.collect(), move || files.load(managed.clone()).map(Arc::new))
    }

    fn load(&self, managed: Managed) -> Result<LoadedConfig, Vec<ConfigError>> {
        let mut wrong = Vec::new();
        let mut pems = Vec::new();
        for (key, file) in self.all() {
            let bytes = match key {
                CRL => read_complete(file),
                // A bundle of CAs can include their CRLs.
                CLIENT_CA => read(file),
                _ => read_at_most(file, KEY_FILE_MAX),
            };
            let parse = if key == CRL { Pem::parse_crls } else { Pem::parse };
            let pem = bytes.and_then(|bytes| parse(&bytes).map_err(String::from));
            match pem {
                Ok(pem) => pems.push((key, file, pem)),
                Err(why) => wrong.push(ConfigError::in_file(key, file, &why)),
            }
        }
        if !wrong.is_empty() {
            return Err(wrong);
        }
        self.build(pems, managed)
    }

    fn build(
        &self,
        pems: Vec<(&'static str, &PathBuf, Pem)>,
        managed: Managed,
    ) -> Result<LoadedConfig, Vec<ConfigError>> {
        let provider = provider();
        let mut chains = Vec::new();
        let mut keys = Vec::new();
        let mut cas = Vec::new();
        let mut roots = RootCertStore::empty();
        let mut crls = Crls::default();
        let mut wrong = Vec::new();
        for (name, file, pem) in pems {
            let mut take = |result: Result<(), String>| {
                if let Err(why) = result {
                    wrong.push(ConfigError::in_file(name, file, &why));
                }
            };
            if name == KEY && pem.keys.is_empty() {
                take(Err(pair::NOT_A_KEY.into()));
            }
            for key in &pem.keys {
                take(
                    pair::load_signing_key(key, &provider, Source::File).map(|key| keys.push(key)),
                );
            }
            match name {
                CERT => chains.push((file, pem.certificates)),
                CLIENT_CA if pem.certificates.is_empty() => {
                    take(Err(pair::NO_CA.into()));
                }
                CLIENT_CA => {
                    for certificate in pem.certificates {
                        take(pair::add_root(&mut roots, &certificate));
                        cas.push(certificate);
                    }
                }
                CRL if pem.crls.is_empty() => {
                    take(Err("the file contains no X509 CRL: expected a revocation list".into()));
                }
                _ => {}
            }
            // Apply the lists in any file, because bundles often contain both CAs and their lists.
            for list in &pem.crls {
                take(crls.add(list, &roots.roots));
            }
        }
        // Do not match keys to certificates while a file is unreadable: the errors would be
        // misleading.
        if !wrong.is_empty() {
            return Err(wrong);
        }
        let mut pairs = Vec::new();
        let mut files = Vec::new();
        for (file, chain) in chains {
            match CertifiedPair::new(&chain, &keys) {
                Ok(pair) => {
                    files.push((file.clone(), pair.summary.clone()));
                    pairs.push(pair);
                }
                Err(why) => wrong.push(ConfigError::in_file(CERT, file, &why)),
            }
        }
        if !wrong.is_empty() {
            return Err(wrong);
        }
        let verifier = self.client_ca.as_ref().map(|file| {
            ClientVerifier::new(cas, crls, self.client_auth == OPTIONAL_CLIENT_AUTH)
                .ok_or_else(|| vec![ConfigError::in_file(CLIENT_CA, file, ALL_REVOKED)])
        });
        let client_verifier = verifier.transpose()?.map(Arc::new);
        self.build_server_config(SniResolver { files: pairs, managed }, client_verifier.clone())
            .map(|config| LoadedConfig { config: Arc::new(config), client_verifier, files })
            .map_err(|error| vec![unexpected_error(error)])
    }

    fn build_server_config(
        &self,
        resolver: SniResolver,
        verifier: Option<Arc<ClientVerifier>>,
    ) -> Result<ServerConfig, rustls::Error> {
        let provider = provider();
        let builder = ServerConfig::builder_with_provider(Arc::clone(&provider))
            .with_protocol_versions(&[&TLS13, &TLS12])?;
        let clients = verifier.is_some();
        let builder = match verifier {
            Some(verifier) => builder.with_client_cert_verifier(verifier),
            None => builder.with_no_client_auth(),
        };
        let mut config = builder.with_cert_resolver(Arc::new(resolver));
        let known = self.http2.then_some("h2").into_iter().chain(["http/1.1", "http/1.0"]);
        config.alpn_protocols = known.map(Vec::from).collect();
        if clients {
            // Disable session resumption with mTLS: a resumed session skips certificate
            // verification, so it would bypass revocation.
            config.session_storage = Arc::new(NoServerSessionStorage {});
            config.send_tls13_tickets = 0;
        } else {
            config.ticketer = Ticketer::new()?;
        }
        Ok(config)
    }
}

const ALL_REVOKED: &str = "all of its CAs are revoked: add a valid CA";
const OPTIONAL_CLIENT_AUTH: Option<ClientAuth> = Some(ClientAuth::Optional);
const CERT: &str = "cert";
const KEY: &str = "key";
const CLIENT_CA: &str = "client-ca";
const CRL: &str = "crl";
