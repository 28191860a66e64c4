//! The identity provider for browser login (`spec/login-provider.md`): its discovery, and the
//! exchange of an authorization code for an identity. The rest of the login is in core.

pub mod claims;
mod github;
mod metadata;
mod oidc;
mod pool;
mod requests;
pub(crate) mod secrets;
mod service;

pub(crate) use requests::{Error, secure_url};
pub(crate) use service::Service;

use crate::http_client::Client;
use crate::sys::reload::Reloaded;
use crate::transport::tls::ClientTls;
use aws_lc_rs::digest::{SHA256, digest};
use data_encoding::BASE64;
use metadata::Metadata;
use pico_core::internal::login::{self, Identity, Redemption, Settings};
use requests::{Requests, encode};
use serde_json::Value;
use std::time::Duration;

/// A provider, and the node's registration as its client.
#[derive(Debug)]
pub struct Provider {
    /// The provider's issuer URL.
    pub issuer: String,
    pub(crate) protocol: Protocol,
    pub(crate) client_id: String,
    pub(crate) secret_file: Reloaded<secrets::Secrets>,
    /// The scopes to request in addition to the protocol's own.
    pub(crate) scopes: Vec<String>,
    pub(crate) groups_claim: String,
    pub(crate) session_lifetime: Duration,
    pub(crate) tls: ClientTls,
}

/// How a provider reports who has logged in.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Protocol {
    /// With an ID token.
    Oidc,
    /// Through GitHub's REST API.
    Github,
}

impl Protocol {
    /// Returns the protocol of an issuer for which none is configured.
    pub(crate) fn of(issuer: &str) -> Self {
        if issuer.trim_end_matches('/') == github::ISSUER { Self::Github } else { Self::Oidc }
    }
}

impl Provider {
    /// Returns the settings with which a node starts. Sessions are valid with them, but new logins
    /// have to wait for discovery.
    pub(crate) fn initial_settings(&self) -> Settings {
        self.settings(None)
    }

    /// Checks that the provider responds and does not reject the client, without a user.
    pub fn check(&self, mut client: Client, redirect_uri: &str) -> Result<(), Error> {
        client.tls = self.tls.clone();
        let requests = &mut Requests::new(&mut client, TIMEOUT);
        let metadata = self.discover(requests)?;
        // Most providers authenticate the client before they look up the code.
        let grant = ["pico-doctor", &"0".repeat(43), redirect_uri];
        match self.request_tokens(requests, &metadata, grant) {
            Ok(_) | Err(Error::Code) => Ok(()),
            Err(error) => Err(error),
        }
    }

    fn settings(&self, metadata: Option<&Metadata>) -> Settings {
        let keys = self.secret_file.get().keys;
        let mut settings = Settings::new(self.issuer.clone(), self.client_id.clone(), keys, sha256);
        settings.lifetime = self.session_lifetime;
        settings.provider = metadata.map(|metadata| {
            let endpoint = metadata.authorization.to_string();
            let mut provider = login::Provider::new(endpoint, self.scope());
            provider.account_prompt = Some(metadata.account_prompt.into());
            provider
        });
        settings
    }

    fn scope(&self) -> String {
        let own = match self.protocol {
            Protocol::Oidc => oidc::SCOPES,
            Protocol::Github => github::SCOPES,
        };
        let more = self.scopes.iter().map(String::as_str).filter(|scope| !own.contains(scope));
        own.iter().copied().chain(more).collect::<Vec<_>>().join(" ")
    }

    fn discover(&self, requests: &mut Requests<'_>) -> Result<Metadata, Error> {
        match self.protocol {
            Protocol::Oidc => oidc::discover(requests, &self.issuer),
            Protocol::Github => github::metadata(&self.issuer),
        }
    }

    /// Exchanges an authorization code for the identity of the user. The tokens are then discarded.
    fn redeem(
        &self,
        requests: &mut Requests<'_>,
        metadata: &Metadata,
        redemption: &Redemption,
    ) -> Result<Identity, Error> {
        let Redemption { code, verifier, nonce, redirect_uri, issuer, .. } = redemption;
        metadata.check_issuer(issuer.as_deref())?;
        let tokens = self.request_tokens(requests, metadata, [code, verifier, redirect_uri])?;
        match &metadata.oidc {
            Some(oidc) => oidc.identify(requests, self, &tokens, nonce),
            None => github::identify(requests, &self.issuer, &tokens),
        }
    }

    fn request_tokens(
        &self,
        requests: &mut Requests<'_>,
        metadata: &Metadata,
        [code, verifier, redirect_uri]: [&str; 3],
    ) -> Result<Value, Error> {
        let secret = self.secret_file.get().current;
        let mut fields = vec![
            ("grant_type", "authorization_code"),
            ("code", code),
            ("code_verifier", verifier),
            ("redirect_uri", redirect_uri),
        ];
        if !metadata.accepts_basic_auth {
            fields.extend([("client_id", &*self.client_id), ("client_secret", &*secret)]);
            return requests.post_form(&metadata.token, None, &fields);
        }
        // RFC 6749, section 2.3.1.
        let credentials = format!("{}:{}", encode(&self.client_id), encode(&secret));
        let authorization = format!("Basic {}", BASE64.encode(credentials.as_bytes()));
        requests.post_form(&metadata.token, Some(&authorization), &fields)
    }
}

fn sha256(bytes: &[u8]) -> [u8; 32] {
    digest(&SHA256, bytes).as_ref().try_into().expect("a SHA-256 digest has 32 bytes")
}

/// Maximum time for discovery, or for all requests of one login. A worker waits 30 s for a login.
const TIMEOUT: Duration = Duration::from_secs(20);
