//! The identity provider for browser login (`spec/login.md`): its discovery, and the exchange of an
//! authorization code for an identity. The rest of the login is in core.

pub mod claims;
mod github;
mod metadata;
mod oidc;
mod pool;
mod requests;
pub(crate) mod secrets;
mod service;
mod token_request;

pub(crate) use requests::{Error, parse_secure_url};
pub(crate) use service::Service;

use crate::http_client::Client;
use crate::sys::reload::Reloadable;
use crate::sys::thread::lock;
use crate::transport::tls::ClientTls;
use aws_lc_rs::digest::{SHA256, digest};
use metadata::Metadata;
use pico_core::internal::login::{self, CodeExchange, Identity, Settings};
use requests::Requests;
use serde_json::Value;
use std::sync::Mutex;
use std::time::Duration;
use token_request::{ClientAuth, TokenRequest};

/// A provider, and the node's registration as its client.
#[derive(Debug)]
pub struct Provider {
    /// The provider's issuer URL.
    pub issuer: String,
    pub(crate) protocol: Protocol,
    pub(crate) client_id: String,
    pub(crate) secret_file: Reloadable<secrets::Secrets>,
    /// The method that the provider has last accepted.
    pub(crate) client_auth: Mutex<Option<ClientAuth>>,
    /// The method with which the next login starts instead, because the last one could not try it.
    pub(crate) next_client_auth: Mutex<Option<ClientAuth>>,
    /// Whether every address counts as verified.
    pub(crate) trusts_email: bool,
    /// The scopes that replace the protocol's own, if any.
    pub(crate) base_scopes: Vec<String>,
    /// The scopes to request in addition.
    pub(crate) extra_scopes: Vec<String>,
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
    pub(crate) fn from_issuer(issuer: &str) -> Self {
        if issuer.trim_end_matches('/') == github::ISSUER { Self::Github } else { Self::Oidc }
    }
}

impl Provider {
    /// Returns the settings with which a node starts. Sessions are valid with them, but new logins
    /// have to wait for discovery.
    pub(crate) fn initial_settings(&self) -> Settings {
        self.settings(None)
    }

    /// Checks that the provider responds and does not reject the client, without a user. Returns
    /// the provider's error if it leaves open whether the client is accepted.
    pub fn check_registration(
        &self,
        mut client: Client,
        redirect_uri: &str,
    ) -> Result<Option<String>, Error> {
        client.tls = self.tls.clone();
        let requests = &mut Requests::new(&mut client, TIMEOUT);
        let metadata = self.discover(requests)?;
        // Most providers authenticate the client before they look up the code.
        let request = TokenRequest {
            client_id: &self.client_id,
            secret: &self.secret_file.get().current,
            code: "pico-doctor",
            pkce_verifier: &"0".repeat(43),
            redirect_uri,
        };
        let mut rejection = None;
        let mut doubt = None;
        for method in request.auth_methods(&metadata) {
            match request.send(requests, &metadata.token_url, method) {
                Ok(_) | Err(Error::CodeRejected(_)) => return Ok(None),
                // This is the response to a method that the provider does not implement.
                Err(Error::Refused { is_invalid_request: true, .. }) if rejection.is_some() => {}
                Err(Error::Refused { cause, .. }) => doubt = doubt.or(Some(cause)),
                Err(error @ Error::ClientRejected(_)) => rejection = rejection.or(Some(error)),
                Err(_) if doubt.is_some() => break,
                Err(error) => return Err(error),
            }
        }
        rejection.filter(|_| doubt.is_none()).map_or(Ok(doubt), Err)
    }

    fn settings(&self, metadata: Option<&Metadata>) -> Settings {
        let keys = self.secret_file.get().keys;
        let mut settings = Settings::new(self.issuer.clone(), self.client_id.clone(), keys, sha256);
        settings.lifetime = self.session_lifetime;
        settings.provider = metadata.map(|metadata| {
            let endpoint = metadata.authorization_url.to_string();
            let mut provider = login::Provider::new(endpoint, self.scope());
            provider.account_prompt = Some(metadata.account_prompt.into());
            provider
        });
        settings
    }

    fn scope(&self) -> String {
        let mut all = match (self.protocol, self.base_scopes.is_empty()) {
            (Protocol::Oidc, true) => oidc::SCOPES.to_vec(),
            (Protocol::Oidc, false) => vec!["openid"],
            (Protocol::Github, true) => github::SCOPES.to_vec(),
            (Protocol::Github, false) => Vec::new(),
        };
        for scope in self.base_scopes.iter().chain(&self.extra_scopes) {
            if !all.contains(&scope.as_str()) {
                all.push(scope);
            }
        }
        all.join(" ")
    }

    fn discover(&self, requests: &mut Requests<'_>) -> Result<Metadata, Error> {
        match self.protocol {
            Protocol::Oidc => oidc::discover(requests, &self.issuer),
            Protocol::Github => github::metadata(&self.issuer),
        }
    }

    /// Exchanges an authorization code for the identity of the user. The tokens are then discarded.
    fn redeem_code(
        &self,
        requests: &mut Requests<'_>,
        metadata: &Metadata,
        redemption: &CodeExchange,
    ) -> Result<Identity, Error> {
        let CodeExchange { code, pkce_verifier: verifier, nonce, redirect_uri, issuer, .. } =
            redemption;
        metadata.check_issuer(issuer.as_deref())?;
        let client_id = &self.client_id;
        let secret = &self.secret_file.get().current;
        let request =
            TokenRequest { client_id, secret, code, pkce_verifier: verifier, redirect_uri };
        let tokens = self.request_tokens(requests, metadata, &request)?;
        match &metadata.oidc {
            Some(oidc) => oidc.identify(requests, self, &tokens, nonce),
            None => github::identify(requests, &self.issuer, &tokens),
        }
    }

    /// Tries each method of client authentication, beginning with the one that worked last.
    fn request_tokens(
        &self,
        requests: &mut Requests<'_>,
        metadata: &Metadata,
        request: &TokenRequest<'_>,
    ) -> Result<Value, Error> {
        let mut methods = request.auth_methods(metadata);
        let untried = lock(&self.next_client_auth).take();
        let first = untried.or(*lock(&self.client_auth));
        methods.sort_by_key(|method| Some(*method) != first);
        let mut errors = Vec::new();
        for method in methods {
            match request.send(requests, &metadata.token_url, method) {
                Ok(tokens) => {
                    *lock(&self.client_auth) = Some(method);
                    return Ok(tokens);
                }
                Err(error @ (Error::ClientRejected(_) | Error::Refused { .. })) => {
                    errors.push(error);
                }
                Err(error @ Error::CodeRejected(_)) => {
                    // An earlier attempt may have used up the code, so the next login starts here.
                    *lock(&self.next_client_auth) = (!errors.is_empty()).then_some(method);
                    errors.push(error);
                    break;
                }
                Err(error) => {
                    errors.push(error);
                    break;
                }
            }
        }
        // The provider's real objection can be its response to a later method.
        errors.dedup_by_key(|error| error.to_string());
        for error in &errors[1..] {
            crate::log::login::failed(&error.to_string(), error.remedy());
        }
        Err(errors.swap_remove(0))
    }
}

fn sha256(bytes: &[u8]) -> [u8; 32] {
    digest(&SHA256, bytes).as_ref().try_into().expect("a SHA-256 digest has 32 bytes")
}

/// Maximum time for discovery, or for all requests of one login. A worker waits 30 s for a login.
const TIMEOUT: Duration = Duration::from_secs(20);
