//! Discovery and ID tokens of an OIDC provider.

use super::Provider;
use super::claims::{self, Expected};
use super::metadata::Metadata;
use super::requests::{Error, Requests, access_token, secure_url};
use crate::auth::{Claims, KeySet};
use crate::http_client::Url;
use crate::log;
use crate::sys::clock::Clock;
use crate::sys::thread::lock;
use jsonwebtoken::decode_header;
use pico_core::internal::login::Identity;
use serde_json::Value;
use std::sync::{Arc, Mutex};

/// The part of a provider's metadata with which a node identifies users.
pub(super) struct Oidc {
    userinfo: Option<Url>,
    jwks: Url,
    keys: Mutex<Arc<KeySet>>,
}

/// Fetches the provider's discovery document and signing keys.
pub(super) fn discover(requests: &mut Requests<'_>, issuer: &str) -> Result<Metadata, Error> {
    let at = format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/'));
    let invalid = |why: String| Error::Invalid(format!("{at}: {why}"));
    let found = requests.get_json(&secure_url(&at).map_err(invalid)?, None)?;
    let named = found["issuer"].as_str().unwrap_or_default();
    if named != issuer {
        let why = format!("the issuer is \"{named:.200}\", and login.issuer must match it exactly");
        return Err(invalid(why));
    }
    let url = |name: &str| {
        let text = found[name].as_str().ok_or_else(|| invalid(format!("{name} is missing")))?;
        secure_url(text).map_err(|why| invalid(format!("{name}: {why:.300}")))
    };
    let lists = |name: &str, item: &str| {
        found[name].as_array().map(|all| all.iter().any(|it| it.as_str() == Some(item)))
    };
    let accepts = |method| lists("token_endpoint_auth_methods_supported", method);
    let is_form_only = accepts("client_secret_basic") == Some(false);
    // Google and Entra ID support `select_account` without listing it.
    let has_chooser = lists("prompt_values_supported", "select_account")
        .unwrap_or_else(|| ACCOUNT_CHOOSERS.iter().any(|prefix| issuer.starts_with(prefix)));
    let (authorization, token) = (url("authorization_endpoint")?, url("token_endpoint")?);
    let userinfo = found["userinfo_endpoint"].is_string().then(|| url("userinfo_endpoint"));
    let (userinfo, jwks) = (userinfo.transpose()?, url("jwks_uri")?);
    let keys = Mutex::new(fetch_keys(requests, &jwks)?);
    Ok(Metadata {
        authorization,
        token,
        accepts_basic_auth: !is_form_only,
        account_prompt: if has_chooser { "select_account" } else { "login" },
        callback_issuer: issuer.into(),
        sends_issuer: found["authorization_response_iss_parameter_supported"] == true,
        oidc: Some(Oidc { userinfo, jwks, keys }),
    })
}

impl Oidc {
    /// Verifies the ID token in a token response, and returns the user's identity.
    pub(super) fn identify(
        &self,
        requests: &mut Requests<'_>,
        provider: &Provider,
        tokens: &Value,
        nonce: &str,
    ) -> Result<Identity, Error> {
        let Provider { issuer, client_id, groups_claim, .. } = provider;
        let token = tokens["id_token"].as_str().ok_or_else(|| invalid_token("it is missing"))?;
        let id = self.verify_signature(requests, token)?;
        let expected = Expected { issuer, client_id, nonce, now: Clock::unix_now() };
        let subject = claims::check(&id, expected).map_err(invalid_token)?;
        let groups = claims::groups(&id, groups_claim);
        let are_groups_omitted = groups.is_none() && claims::has_overage(&id, groups_claim);
        let has_email = claims::has_email_status(&id);
        let is_complete = has_email && (groups.is_some() || are_groups_omitted);
        let userinfo = self.userinfo.as_ref().filter(|_| !is_complete);
        let userinfo = match userinfo.map(|url| fetch_userinfo(requests, url, tokens)).transpose() {
            Ok(userinfo) => userinfo,
            // Groups only ever add access, so the login can continue without them.
            Err(why) if has_email || groups.is_some() => {
                log::login::userinfo_unavailable(&why.to_string());
                None
            }
            Err(why) => return Err(why),
        };
        if userinfo.as_ref().is_some_and(|it| claims::text(it, "sub") != Some(subject)) {
            return Err(Error::Invalid("the userinfo response describes another subject".into()));
        }
        // An address and its verification must come from the same source.
        let source = userinfo.as_ref().filter(|_| !has_email).unwrap_or(&id);
        let email = claims::verified_email(issuer, source);
        if email.is_none() && [&id, source].iter().any(|it| it.contains_key("email")) {
            log::login::email_unverified(subject);
        }
        let groups = groups.or_else(|| claims::groups(userinfo.as_ref()?, groups_claim));
        Ok(Identity {
            subject: subject.into(),
            email: email.map(Into::into),
            groups: groups.unwrap_or_default(),
            are_groups_omitted,
        })
    }

    fn verify_signature(&self, requests: &mut Requests<'_>, token: &str) -> Result<Claims, Error> {
        let header = decode_header(token).map_err(|_| invalid_token("it is not a signed JWT"))?;
        let cached = Arc::clone(&lock(&self.keys));
        if let Ok(claims) = cached.verify(&header, token.as_bytes()) {
            return Ok(claims);
        }
        // The provider may have rotated its keys. This needs no rate limit, because the token comes
        // from the provider and not from a client.
        let keys = fetch_keys(requests, &self.jwks)?;
        *lock(&self.keys) = Arc::clone(&keys);
        keys.verify(&header, token.as_bytes())
            .map_err(|_| invalid_token("none of the provider's public keys verifies its signature"))
    }
}

fn fetch_keys(requests: &mut Requests<'_>, url: &Url) -> Result<Arc<KeySet>, Error> {
    let keys = KeySet::read(&requests.get(url, None)?, true);
    keys.map(Arc::new).map_err(|why| Error::Invalid(format!("{url}: {why}")))
}

fn fetch_userinfo(requests: &mut Requests<'_>, url: &Url, tokens: &Value) -> Result<Claims, Error> {
    let token = access_token(tokens)?;
    serde_json::from_value(requests.get_json(url, Some(token))?)
        .map_err(|_| Error::Invalid(format!("{url}: expected a JSON object")))
}

fn invalid_token(why: &str) -> Error {
    Error::Invalid(format!("the ID token is invalid: {why}"))
}

pub(super) const SCOPES: &[&str] = &["openid", "email", "profile"];
const ACCOUNT_CHOOSERS: [&str; 2] =
    ["https://accounts.google.com", "https://login.microsoftonline.com/"];
