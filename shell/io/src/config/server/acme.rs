//! The `acme.*` keys, which configure automatic certificates.

use super::Server;
use crate::config::key::{Key, key, list};
use crate::config::value::{
    flag, parse_host_name, parse_listen_address, parse_optional, split_list,
};
use crate::config::{ConfigErrors, tls};
use crate::http_client::Url;
use crate::parse::config_error::ConfigError;
use crate::parse::secret::read_secret_line;
use crate::transport::tls::{ClientTls, ManagedCertificates};
use data_encoding::BASE64URL_NOPAD;
use pico_core::host::Port;
use pico_core::internal::acme::{is_private, parse_certificate_name};
use pico_core::routing::PublicUrl;
use std::fmt;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The validated settings of a node that obtains certificates from an ACME CA.
#[derive(Clone, Debug)]
pub struct Acme {
    /// The names in `acme.domains`, in lowercase and without repetitions.
    pub domains: Vec<String>,
    pub(crate) email: Option<String>,
    pub(crate) directory: String,
    pub(crate) root_cas: Option<PathBuf>,
    pub(crate) profile: Option<String>,
    /// The key ID and the HMAC key for external account binding.
    pub(crate) external_account: Option<(String, Secret)>,
    /// The listen address of the DNS responder.
    pub dns_address: Option<SocketAddr>,
    /// The host name of the DNS responder.
    pub name_server: Option<String>,
    /// The program that publishes DNS records, and its first arguments. Empty if there is none.
    pub(crate) dns_command: Vec<String>,
    /// The directory that receives a copy of each certificate and its key.
    pub(crate) export_dir: Option<PathBuf>,
    /// The ports that serve the certificates.
    pub(crate) ports: Vec<Port>,
    pub(crate) certificates: Arc<ManagedCertificates>,
}

/// Bytes that `Debug` omits.
#[derive(Clone)]
pub(crate) struct Secret(pub(crate) Vec<u8>);

/// The values of the keys, before they are validated together.
#[derive(Clone, Default, Debug)]
pub(super) struct RawSettings {
    domains: Vec<String>,
    accept_terms: bool,
    email: Option<String>,
    /// `None` stands for Let's Encrypt.
    directory: Option<String>,
    root_cas: Option<PathBuf>,
    profile: Option<String>,
    key_id: Option<String>,
    hmac_key: Option<Secret>,
    hmac_key_file: Option<PathBuf>,
    dns_address: Option<SocketAddr>,
    name_server: Option<String>,
    dns_command: Vec<String>,
    export_dir: Option<PathBuf>,
    upstream: bool,
    admin: bool,
}

pub(super) const KEYS: &[Key<Server>] = &[
    list("acme.domains", "NAME", "")
        .security()
        .help(
            "Obtain and renew a certificate for this name, such as example.com or \
               *.example.com, and enable HTTPS on the proxy port",
        )
        .set(|s, text| {
            let domains = &mut s.raw_acme.domains;
            if text.is_empty() {
                domains.clear();
                return Ok(());
            }
            for name in split_list(text).map(parse_certificate_name) {
                let name = name?;
                if !domains.contains(&name) {
                    domains.push(name);
                }
            }
            Ok(())
        }),
    key("acme.accept-terms", "true|false", "false")
        .help(
            "Agree to the CA's terms of service, which is required. Exact hosts in endpoint \
               rules then get certificates too",
        )
        .set(|s, text| flag(text).map(|found| s.raw_acme.accept_terms = found)),
    key("acme.email", "EMAIL", "")
        .help("Contact address for the account at the CA")
        .set(|s, text| parse_optional(text, parse_email).map(|found| s.raw_acme.email = found)),
    key("acme.directory", "URL", LETS_ENCRYPT).help("Directory URL of the ACME CA").set(
        |s, text| {
            tls::name(&mut s.raw_acme.directory, if text == LETS_ENCRYPT { "" } else { text })
        },
    ),
    key("acme.root-cas", "FILE", "")
        .help("CA certificates to trust for acme.directory, in addition to the system's root CAs")
        .set(|s, text| tls::set_file(&mut s.raw_acme.root_cas, text)),
    key("acme.profile", "NAME", "")
        .help("Certificate profile to request, such as shortlived. If not set, the CA chooses")
        .set(|s, text| tls::name(&mut s.raw_acme.profile, text)),
    key("acme.eab.key-id", "NAME", "")
        .help("Key ID for external account binding (EAB), if the CA requires it")
        .set(|s, text| tls::name(&mut s.raw_acme.key_id, text)),
    key("acme.eab.hmac-key", "KEY", "")
        .help("HMAC key for external account binding, in base64url as the CA provides it")
        .set(|s, text| {
            s.raw_acme.hmac_key = (!text.is_empty()).then(|| Secret(text.into()));
            Ok(())
        }),
    key("acme.eab.hmac-key-file", "FILE", "")
        .help("File with the HMAC key, instead of acme.eab.hmac-key")
        .set(|s, text| tls::set_file(&mut s.raw_acme.hmac_key_file, text)),
    key("acme.dns.bind-addr", "HOST:PORT", "")
        .help(
            "Address on which to answer DNS challenges (UDP and TCP), usually :53. Delegate \
               _acme-challenge.DOMAIN to the nodes with an NS record",
        )
        .set(|s, text| {
            parse_optional(text, parse_listen_address).map(|found| s.raw_acme.dns_address = found)
        }),
    key("acme.dns.name-server", "NAME", "(the domain itself)")
        .help("Host name to which that NS record points")
        .set(|s, text| {
            parse_optional(text, parse_name_server).map(|found| s.raw_acme.name_server = found)
        }),
    key("acme.dns.command", "COMMAND", "")
        .help(
            "Program that publishes DNS challenges, instead of acme.dns.bind-addr. It receives \
               the arguments present or cleanup, the name of the TXT record, and its value",
        )
        .set(|s, text| parse_command(text).map(|found| s.raw_acme.dns_command = found)),
    key("acme.export-dir", "DIR", "")
        .help(
            "Directory that receives each certificate with its private key as NAME.pem, for a \
               web server in front of the node",
        )
        .set(|s, text| tls::set_file(&mut s.raw_acme.export_dir, text)),
];

pub(super) const UPSTREAM: &[Key<Server>] = &[key("upstream.tls.acme", "true|false", "false")
    .help("Enable TLS with the automatic certificates of acme.domains")
    .set(|s, text| flag(text).map(|found| s.raw_acme.upstream = found))];

pub(super) const ADMIN: &[Key<Server>] = &[key("admin.tls.acme", "true|false", "false")
    .help("Enable TLS with the automatic certificates of acme.domains")
    .set(|s, text| flag(text).map(|found| s.raw_acme.admin = found))];

impl Server {
    /// Validates the ACME keys, and sets `acme` if they enable automatic certificates.
    pub(super) fn check_acme(&mut self, errors: &mut ConfigErrors) {
        let keys = std::mem::take(&mut self.raw_acme);
        let is_managed = self.auth.admin.keys.is_some() || self.auth.admin.rules.is_some();
        let for_rules = keys.accept_terms && (self.endpoints_file.is_some() || is_managed);
        // An invalid name was already reported, and must not cause errors about a missing one.
        if keys.domains.is_empty() && !for_rules && !errors.concerns("acme.domains") {
            if let Some(key) = keys.first_set_key() {
                errors.report(
                    key,
                    "acme.domains is missing; list the names that need certificates, or \
                     remove this key",
                );
            }
            return;
        }
        let key = if keys.domains.is_empty() { "acme.accept-terms" } else { "acme.domains" };
        if self.state_dir.is_none() && !errors.concerns("state-dir") {
            let why = "state-dir is missing; without it, every restart would order new \
                       certificates and soon reach the CA's rate limits";
            errors.add(ConfigError::new(key, why).with_related_key("state-dir"));
        }
        let is_clustered =
            !self.node.seeds.is_empty() || !self.gossip.ip().to_canonical().is_loopback();
        if is_clustered && self.keyring.is_empty() && !errors.concerns("cluster.keys") {
            errors.report(
                key,
                "cluster.keys is missing; nodes share certificates and their private keys \
                 only over encrypted connections (see pico keygen)",
            );
        }
        keys.check_ca(errors);
        keys.check_challenges(self.redirect.is_some(), errors);
        let others = [(Port::Upstream, keys.upstream), (Port::Admin, keys.admin)];
        let others = others.into_iter().filter_map(|(port, enabled)| enabled.then_some(port));
        self.acme = Some(Acme {
            external_account: errors.ok_or_record(keys.external_account()).flatten(),
            ports: [Port::Proxy].into_iter().chain(others).collect(),
            certificates: Arc::new(ManagedCertificates::new(keys.domains.clone())),
            domains: keys.domains,
            email: keys.email,
            directory: keys.directory.unwrap_or_else(|| LETS_ENCRYPT.into()),
            root_cas: keys.root_cas,
            profile: keys.profile,
            dns_address: keys.dns_address,
            name_server: keys.name_server,
            dns_command: keys.dns_command,
            export_dir: keys.export_dir,
        });
    }

    /// Describes the ACME settings that are valid but probably mistakes.
    pub(super) fn acme_warnings(&self) -> Vec<String> {
        let Some(acme) = &self.acme else { return Vec::new() };
        let private = acme
            .domains
            .iter()
            .filter(|name| acme.has_public_ca() && is_private(name))
            .map(|name| {
                format!(
                    "acme.domains: Let's Encrypt issues no certificate for {name}, which is not a \
                 public name; set acme.directory to a private CA, or use pico cert"
                )
            });
        let example = "a".parse().ok().and_then(|id| self.node.public_url.as_ref()?.of(&id));
        let plain = example.filter(|url| url.starts_with("http://")).map(|_| {
            "proxy.public-url: the URL starts with http://, but the proxy port serves HTTPS; \
             change it to https://"
                .to_owned()
        });
        private.chain(plain).collect()
    }
}

impl Acme {
    /// Returns a zone of the DNS responder. A wildcard's zone is certain to be delegated to it.
    pub(crate) fn challenge_zone(&self) -> Option<String> {
        let wildcard = self.domains.iter().find_map(|name| name.strip_prefix("*."));
        let domain = wildcard.or(self.domains.first().map(String::as_str));
        Some(format!("_acme-challenge.{}", domain.filter(|_| self.dns_address.is_some())?))
    }

    /// Returns whether the CA is known to refuse names that cannot exist in the public DNS.
    pub fn has_public_ca(&self) -> bool {
        self.directory == LETS_ENCRYPT
    }

    /// Returns the public URL that the first wildcard implies, if clients connect to `port`.
    pub(crate) fn public_url(&self, port: u16) -> Option<PublicUrl> {
        let wildcard = self.domains.iter().find(|name| name.starts_with("*."))?;
        let port = if port == 443 { String::new() } else { format!(":{port}") };
        PublicUrl::parse(&format!("https://{wildcard}{port}"))
    }
}

impl RawSettings {
    /// Returns the name of a key that has no effect without names to order.
    fn first_set_key(&self) -> Option<&'static str> {
        let keys = [
            ("upstream.tls.acme", self.upstream),
            ("admin.tls.acme", self.admin),
            ("acme.accept-terms", self.accept_terms),
            ("acme.email", self.email.is_some()),
            ("acme.directory", self.directory.is_some()),
            ("acme.dns.bind-addr", self.dns_address.is_some()),
            ("acme.dns.command", !self.dns_command.is_empty()),
            ("acme.export-dir", self.export_dir.is_some()),
        ];
        keys.into_iter().find_map(|(key, is_given)| is_given.then_some(key))
    }

    fn check_ca(&self, errors: &mut ConfigErrors) {
        if !self.accept_terms && !errors.concerns("acme.accept-terms") {
            let terms = match self.directory {
                None => {
                    "Let's Encrypt's subscriber agreement (https://letsencrypt.org/repository/)"
                }
                Some(_) => "the terms of service of the CA in acme.directory",
            };
            errors.report(
                "acme.accept-terms",
                format!(
                    "certificates require your agreement to {terms}; set this key \
                 to true if you agree"
                ),
            );
        }
        match self.directory.as_deref().map(Url::parse) {
            Some(Ok(url)) if !url.to_string().starts_with("https://") => {
                errors.report(
                    "acme.directory",
                    format!("expected an https:// URL like {LETS_ENCRYPT}"),
                );
            }
            Some(Err(why)) => errors.report("acme.directory", why),
            Some(Ok(_)) | None => {}
        }
        if self.root_cas.is_some() {
            let tls = ClientTls { root_cas: self.root_cas.clone(), ..ClientTls::default() };
            errors.ok_or_record_all("acme.", tls.open());
        }
    }

    /// Checks that the CA can validate every name.
    fn check_challenges(&self, has_http: bool, errors: &mut ConfigErrors) {
        let program = self.dns_command.first().map(Path::new);
        if let Some(program) = program {
            if self.dns_address.is_some() {
                let why = "acme.dns.bind-addr is also set; remove one of the two";
                errors.report("acme.dns.command", why);
            }
            // A bare name is searched in `PATH` when the command runs.
            if program.components().count() > 1 && !program.is_file() {
                let program = program.display();
                errors
                    .report("acme.dns.command", format!("{program} is not a file; check the path"));
            }
        }
        if self.dns_address.is_some() || program.is_some() || errors.concerns("acme.dns.") {
            return;
        }
        if let Some(name) = self.domains.iter().find(|name| name.starts_with("*.")) {
            let why = format!(
                "the wildcard {name} requires a DNS challenge; set acme.dns.bind-addr (usually \
                 :53) or acme.dns.command"
            );
            errors.add(ConfigError::new("acme.domains", why).with_value(name));
        } else if !has_http && !errors.concerns("proxy.redirect-addr") {
            let (key, name) = match self.domains.first() {
                Some(name) => ("acme.domains", name.as_str()),
                None => ("acme.accept-terms", "the hosts of endpoint rules"),
            };
            errors.report(
                key,
                format!(
                    "the CA cannot validate {name}; set proxy.redirect-addr (usually :80) for \
                 HTTP challenges, or acme.dns.bind-addr or acme.dns.command for DNS challenges"
                ),
            );
        }
    }

    fn external_account(&self) -> Result<Option<(String, Secret)>, ConfigError> {
        let (key, text) = match (&self.hmac_key, &self.hmac_key_file) {
            (Some(_), Some(_)) => {
                let why = "acme.eab.hmac-key is also set; remove one of the two";
                return Err(ConfigError::new("acme.eab.hmac-key-file", why));
            }
            (Some(text), None) => ("acme.eab.hmac-key", String::from_utf8_lossy(&text.0).into()),
            (None, Some(file)) => {
                let key = "acme.eab.hmac-key-file";
                (key, read_secret_line(key, file).map_err(|why| ConfigError::complete(key, why))?)
            }
            (None, None) if self.key_id.is_none() => return Ok(None),
            (None, None) => {
                let why =
                    "the HMAC key is missing; set acme.eab.hmac-key-file or acme.eab.hmac-key";
                return Err(ConfigError::new("acme.eab.key-id", why));
            }
        };
        let missing =
            || ConfigError::new(key, "acme.eab.key-id is missing; the CA provides both values");
        let id = self.key_id.clone().ok_or_else(missing)?;
        // Some CAs provide the key in standard base64, or with padding.
        let text = text.trim().trim_end_matches('=').replace('+', "-").replace('/', "_");
        match BASE64URL_NOPAD.decode(text.as_bytes()) {
            Ok(bytes) if !bytes.is_empty() => Ok(Some((id, Secret(bytes)))),
            Ok(_) | Err(_) => {
                Err(ConfigError::new(key, "expected a key in base64url, as the CA provides it"))
            }
        }
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret")
    }
}

/// Accepts one address that needs no escaping in a `mailto:` URL.
fn parse_email(text: &str) -> Result<String, String> {
    let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"!$'*+-._~=".contains(&byte);
    match text.split_once('@') {
        Some((user, host))
            if !user.is_empty() && user.bytes().all(is_plain) && parse_host_name(host).is_ok() =>
        {
            Ok(text.into())
        }
        Some(_) | None => Err(format!("expected one address like you@example.com, not {text:?}")),
    }
}

fn parse_name_server(text: &str) -> Result<String, String> {
    let name = parse_certificate_name(text).ok().filter(|name| !name.starts_with('*'));
    name.ok_or_else(|| format!("expected a host name like ns.example.com, not {text:?}"))
}

/// Splits a command at spaces, unless all of it names a file. No shell is involved.
fn parse_command(text: &str) -> Result<Vec<String>, String> {
    if Path::new(text).is_file() {
        // Without a directory, the program would be searched in `PATH`.
        return Ok(vec![Path::new(".").join(text).to_string_lossy().into()]);
    }
    if text.contains(['"', '\'', '|', ';', '$', '&', '<', '>']) {
        return Err("expected a program and its arguments, without quotes or other shell syntax; \
            put the commands in a script"
            .into());
    }
    Ok(text.split_whitespace().map(Into::into).collect())
}

const LETS_ENCRYPT: &str = "https://acme-v02.api.letsencrypt.org/directory";
