//! Configuration keys for browser login.

use super::Server;
use crate::config::key::{Key, key, list};
use crate::config::value::{append_parsed, flag, parse_long_duration, parse_optional, split_list};
use crate::config::{ConfigErrors, tls};
use crate::login::{Protocol, Provider, claims, parse_secure_url, secrets};
use crate::parse::config_error::ConfigError;
use crate::parse::suggest::parse_keyword;
use crate::sys::reload::Reloadable;
use crate::transport::tls::{ClientTls, ReloadedConfig};
use pico_core::internal::login;
use pico_core::internal::rules::clean;
use pico_core::routing::PublicUrl;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// The values of the `login` keys, before they are checked against each other.
#[derive(Clone, Debug)]
pub(super) struct RawSettings {
    issuer: Option<String>,
    protocol: Option<Protocol>,
    client_id: Option<String>,
    secret_file: Option<PathBuf>,
    trusts_email: bool,
    base_scopes: Vec<String>,
    scopes: Vec<String>,
    groups_claim: String,
    session_lifetime: Duration,
    root_cas: Option<PathBuf>,
}

pub(super) const KEYS: &[Key<Server>] = &[
    key("login.issuer", "URL", "")
        .security()
        .help("Issuer URL of the OpenID Connect provider for browser login, or https://github.com")
        .set(|s, text| tls::name(&mut s.raw_login.issuer, text)),
    key("login.client-id", "NAME", "")
        .help("Client ID of the application that is registered at the provider")
        .set(|s, text| {
            parse_optional(text, parse_ascii_word).map(|found| s.raw_login.client_id = found)
        }),
    key("login.client-secret-file", "FILE", "")
        .security()
        .help(
            "File with the application's client secret, which also protects the session cookies. \
               Further lines keep the sessions of earlier secrets valid",
        )
        .set(|s, text| tls::set_file(&mut s.raw_login.secret_file, text)),
    key("login.session-lifetime", "DURATION", "12h")
        .help("How long a login lasts before the provider is asked again")
        .set(|s, text| {
            let found = parse_long_duration(text)?;
            if !(LIFETIME_MIN..=LIFETIME_MAX).contains(&found) {
                return Err(format!("expected a duration from 5s to 30d, not {text:?}"));
            }
            s.raw_login.session_lifetime = found;
            Ok(())
        }),
    key("login.trust-email", "true|false", "false")
        .help("Treat every email address as verified. Safe only if users cannot choose theirs")
        .set(|s, text| flag(text).map(|found| s.raw_login.trusts_email = found)),
    list("login.base-scopes", "NAME", "")
        .help("Scopes to request instead of email and profile, or GitHub's user:email and read:org")
        .set(|s, text| append_parsed(&mut s.raw_login.base_scopes, text, parse_scopes)),
    list("login.scopes", "NAME", "")
        .help("Scopes to request in addition to openid, email and profile, such as groups")
        .set(|s, text| append_parsed(&mut s.raw_login.scopes, text, parse_scopes)),
    key("login.groups-claim", "NAME", "groups")
        .help("Claim with the groups of a user, or its path, such as realm_access.roles")
        .set(|s, text| parse_ascii_word(text).map(|found| s.raw_login.groups_claim = found)),
    key("login.protocol", "auto|oidc|github", "auto")
        .help(
            "Protocol of the provider. auto selects github only for https://github.com, so set \
               github for GitHub Enterprise",
        )
        .set(|s, text| {
            let known = [
                ("auto", None),
                ("oidc", Some(Protocol::Oidc)),
                ("github", Some(Protocol::Github)),
            ];
            parse_keyword(text, &known).map(|found| s.raw_login.protocol = found)
        }),
    key("login.tls.root-cas", "FILE", "")
        .security()
        .help("PEM file with CAs to trust for the provider, in addition to the system's")
        .set(|s, text| tls::set_file(&mut s.raw_login.root_cas, text)),
];

impl Server {
    /// Checks the `login` keys and loads their files.
    pub(super) fn open_login(&mut self, errors: &mut ConfigErrors) {
        if errors.concerns("login.") {
            return;
        }
        self.login = self.raw_login.load_provider(errors).map(Arc::new);
        self.node.login = self.login.as_ref().map(|login| Arc::new(login.initial_settings()));
        if self.login.is_some()
            && self.public_url().is_none()
            && !errors.concerns("proxy.public-url")
        {
            errors.report(
                "login.issuer",
                "the callback URL is derived from proxy.public-url, which is \
                 missing; set it, for example to https://*.example.com",
            );
        }
    }

    /// Returns the warnings about browser login.
    pub(super) fn login_warnings(&self) -> impl Iterator<Item = String> {
        let is_plain = self.login_callback().is_some_and(|url| parse_secure_url(&url).is_err());
        let plain = is_plain.then(|| {
            "login.issuer: proxy.public-url uses http://, so session cookies can be intercepted, \
             and one endpoint can set them for another; use https://"
                .into()
        });
        let unserved = self.missing_provider_warning().filter(|_| self.node.rules.uses_login());
        plain.into_iter().chain(unserved)
    }

    /// Returns the warning that applies once a rule has `access: login`.
    pub(crate) fn missing_provider_warning(&self) -> Option<String> {
        self.login.is_none().then(|| {
            "proxy.endpoints-file: a rule has access: login, but no provider is configured, so \
             nobody can log in; set login.issuer, login.client-id and login.client-secret-file"
                .into()
        })
    }

    /// Returns the URL to register at the provider, if there is a provider.
    pub fn login_callback(&self) -> Option<String> {
        self.login.as_ref().and(self.public_url()).as_ref().map(login::callback_url)
    }

    /// Returns `proxy.public-url`, or its default with automatic certificates.
    fn public_url(&self) -> Option<PublicUrl> {
        let port = self.node.https_port.unwrap_or(self.proxy.port());
        self.node.public_url.clone().or_else(|| self.acme.as_ref()?.public_url(port))
    }
}

impl RawSettings {
    fn load_provider(&self, errors: &mut ConfigErrors) -> Option<Provider> {
        let (Some(issuer), Some(client_id), Some(secret_file)) =
            (&self.issuer, &self.client_id, &self.secret_file)
        else {
            self.report_missing(errors);
            return None;
        };
        let protocol = self.protocol.unwrap_or_else(|| Protocol::from_issuer(issuer));
        if self.trusts_email && (protocol == Protocol::Github || issuer == claims::GOOGLE) {
            errors.report(
                "login.trust-email",
                "users of GitHub and Google can choose their addresses, so only \
                 verified ones are safe; remove this key",
            );
        }
        let issuer =
            parse_issuer(issuer, protocol).map_err(|why| ConfigError::new("login.issuer", why));
        let id = client_id.clone();
        let secret_file =
            Reloadable::from_file(secret_file.clone(), move |path| secrets::load(path, &id))
                .map_err(|why| ConfigError::new("login.client-secret-file", why));
        let tls = ClientTls { root_cas: self.root_cas.clone(), ..ClientTls::default() };
        if tls.root_cas.is_some() {
            errors.ok_or_record_all("login.tls.", ReloadedConfig::open(&tls));
        }
        let issuer = errors.ok_or_record(issuer);
        let secret_file = errors.ok_or_record(secret_file);
        Some(Provider {
            issuer: issuer?,
            protocol,
            client_id: client_id.clone(),
            secret_file: secret_file?,
            client_auth: Mutex::default(),
            next_client_auth: Mutex::default(),
            trusts_email: self.trusts_email,
            base_scopes: self.base_scopes.clone(),
            extra_scopes: self.scopes.clone(),
            groups_claim: self.groups_claim.clone(),
            session_lifetime: self.session_lifetime,
            tls,
        })
    }

    /// Reports the required keys that are missing, unless all are.
    fn report_missing(&self, errors: &mut ConfigErrors) {
        let required = [
            ("login.issuer", self.issuer.is_some()),
            ("login.client-id", self.client_id.is_some()),
            ("login.client-secret-file", self.secret_file.is_some()),
        ];
        let Some((given, _)) = required.iter().find(|(_, is_set)| *is_set) else { return };
        for (missing, _) in required.iter().filter(|(_, is_set)| !is_set) {
            errors.report(given, format!("browser login also requires {missing}"));
        }
    }
}

impl Default for RawSettings {
    fn default() -> Self {
        Self {
            issuer: None,
            protocol: None,
            client_id: None,
            secret_file: None,
            trusts_email: false,
            base_scopes: Vec::new(),
            scopes: Vec::new(),
            groups_claim: "groups".into(),
            session_lifetime: login::Settings::LIFETIME,
            root_cas: None,
        }
    }
}

fn parse_issuer(text: &str, protocol: Protocol) -> Result<String, String> {
    let text = clean(text);
    let (scheme, rest) =
        text.split_once("://").ok_or("expected a URL that starts with https://")?;
    let text = &format!("{}://{rest}", scheme.to_ascii_lowercase());
    parse_secure_url(text)?;
    if text.contains('?') {
        return Err("expected a URL without a query".into());
    }
    if let Some(issuer) = text.strip_suffix("/.well-known/openid-configuration") {
        return Err(format!("expected the issuer and not its discovery document; use {issuer}"));
    }
    let tenant = text.strip_prefix(ENTRA_ID).and_then(|path| path.split('/').next());
    if matches!(tenant, Some("common" | "organizations" | "consumers")) {
        return Err(format!("expected the issuer of one tenant: {ENTRA_ID}TENANT-ID/v2.0"));
    }
    Ok(match protocol {
        // The issuer is compared exactly, and some end with a slash.
        Protocol::Oidc => text.into(),
        Protocol::Github => text.trim_end_matches('/').into(),
    })
}

fn parse_scopes(text: &str) -> Result<Vec<String>, String> {
    split_list(text).flat_map(str::split_whitespace).map(parse_ascii_word).collect()
}

fn parse_ascii_word(text: &str) -> Result<String, String> {
    let text = clean(text);
    let is_word = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_graphic());
    is_word.then_some(text).ok_or_else(|| "expected ASCII text without spaces".into())
}

const ENTRA_ID: &str = "https://login.microsoftonline.com/";
/// A shorter session could expire before the browser has returned to its page.
const LIFETIME_MIN: Duration = Duration::from_secs(5);
const LIFETIME_MAX: Duration = Duration::from_hours(30 * 24);
