//! Discovery and ID tokens of an OIDC provider.

use super::Provider;
use super::claims::{self, ExpectedClaims};
use super::metadata::Metadata;
use super::requests::{Error, Requests, access_token, parse_secure_url};
use crate::auth::{Claims, KeySet};
use crate::http_client::Url;
use crate::log;
use crate::parse::text::decode_json;
use crate::sys::clock::Clock;
use crate::sys::thread::lock;
use jsonwebtoken::{Algorithm, decode_header};
use pico_core::internal::login::Identity;
use serde_json::Value;
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

/// The part of a provider's metadata with which a node identifies users.
pub(super) struct Oidc {
    userinfo_url: Option<Url>,
    jwks_url: Url,
    keys: Mutex<Arc<KeySet>>,
}

/// Fetches the provider's discovery document and signing keys.
pub(super) fn discover(requests: &mut Requests<'_>, issuer: &str) -> Result<Metadata, Error> {
    let at = format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/'));
    let invalid = |why: String| Error::Invalid(format!("{at}: {why}"));
    let found = requests.get_json(&parse_secure_url(&at).map_err(invalid)?, None)?;
    let named = found["issuer"].as_str().unwrap_or_default();
    if named != issuer {
        let why = format!("the issuer is \"{named:.200}\", and login.issuer must match it exactly");
        return Err(invalid(why));
    }
    let url = |name: &str| {
        let text = found[name].as_str().ok_or_else(|| invalid(format!("{name} is missing")))?;
        parse_secure_url(text).map_err(|why| invalid(format!("{name}: {why:.300}")))
    };
    let lists = |name: &str, item: &str| {
        found[name].as_array().map(|all| all.iter().any(|value| value.as_str() == Some(item)))
    };
    let accepts = |method| lists("token_endpoint_auth_methods_supported", method);
    let is_form_only = accepts("client_secret_basic") == Some(false);
    // Google and Entra ID support `select_account` without listing it.
    let has_chooser = lists("prompt_values_supported", "select_account")
        .unwrap_or_else(|| ACCOUNT_CHOOSERS.iter().any(|prefix| issuer.starts_with(prefix)));
    let authorization = url("authorization_endpoint")?;
    let token = url("token_endpoint")?;
    let userinfo = found["userinfo_endpoint"].is_string().then(|| url("userinfo_endpoint"));
    let userinfo = userinfo.transpose()?;
    let jwks = url("jwks_uri")?;
    let keys = Mutex::new(fetch_keys(requests, &jwks)?);
    Ok(Metadata {
        authorization_url: authorization,
        token_url: token,
        accepts_basic_auth: !is_form_only,
        account_prompt: if has_chooser { "select_account" } else { "login" },
        callback_issuer: issuer.into(),
        sends_issuer: found["authorization_response_iss_parameter_supported"] == true,
        oidc: Some(Oidc { userinfo_url: userinfo, jwks_url: jwks, keys }),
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
        let Provider { issuer, client_id, groups_claim, trusts_email, .. } = provider;
        let token = tokens["id_token"].as_str().ok_or_else(|| invalid_token("it is missing"))?;
        let id = self.verify_signature(requests, token, invalid_token)?;
        let expected = ExpectedClaims { issuer, client_id, nonce, now: Clock::unix_now() };
        let subject = claims::check_id_token(&id, expected).map_err(invalid_token)?;
        let has_groups = claims::find(&id, groups_claim).is_some();
        let are_groups_omitted = !has_groups && claims::has_groups_overage(&id, groups_claim);
        let has_email = claims::has_email_status(&id)
            || *trusts_email && claims::string_claim(&id, "email").is_some();
        let is_complete = has_email && (has_groups || are_groups_omitted);
        let url = self.userinfo_url.as_ref().filter(|_| !is_complete);
        let userinfo = match url.map(|url| self.fetch_userinfo(requests, url, tokens)).transpose() {
            Ok(userinfo) => userinfo,
            // Claims only ever add access, so the login can continue without some.
            Err(why) if has_email || has_groups => {
                log::login::userinfo_unavailable(&why.to_string());
                None
            }
            Err(why) => return Err(why),
        };
        if userinfo.as_ref().is_some_and(|info| claims::string_claim(info, "sub") != Some(subject))
        {
            return Err(Error::Invalid("the userinfo response describes another subject".into()));
        }
        // An address and its verification must come from the same source.
        let source = userinfo.as_ref().filter(|_| !has_email).unwrap_or(&id);
        // With `xms_edov`, Entra ID states whether the account's organization owns the domain.
        let is_trusted = *trusts_email && !source.contains_key("xms_edov");
        let email = claims::verified_email(issuer, source)
            .or_else(|| claims::string_claim(source, "email").filter(|_| is_trusted));
        let sources: Vec<_> = std::iter::once(&id).chain(&userinfo).collect();
        let mut user = Identity {
            subject: subject.into(),
            email: email.map(Into::into),
            groups: read_groups(&sources, groups_claim, subject),
            are_groups_omitted,
            is_incomplete: url.is_some() && userinfo.is_none(),
            ..Identity::default()
        };
        if email.is_none() {
            let text = |name| {
                sources
                    .iter()
                    .find_map(|source| claims::string_claim(source, name))
                    .map(String::from)
            };
            user.label = DISPLAY_NAME_CLAIMS.into_iter().find_map(text);
            user.unverified_email = text("email");
        }
        if let Some(email) = &user.unverified_email {
            log::login::email_unverified(subject, &format!("{email:.255}"));
        }
        Ok(user)
    }

    /// Fetches the user's claims, which are JSON or a signed JWT (OIDC Core, section 5.3.2).
    fn fetch_userinfo(
        &self,
        requests: &mut Requests<'_>,
        url: &Url,
        tokens: &Value,
    ) -> Result<Claims, Error> {
        let body = requests.get(url, Some(access_token(tokens)?))?;
        if let Some(claims) = decode_json(&body) {
            return Ok(claims);
        }
        let invalid = |why: &str| {
            Error::Invalid(format!("{url}: the response is not a JSON object, and {why}"))
        };
        self.verify_signature(requests, String::from_utf8_lossy(&body).trim(), invalid)
    }

    fn verify_signature(
        &self,
        requests: &mut Requests<'_>,
        token: &str,
        invalid: impl Fn(&str) -> Error,
    ) -> Result<Claims, Error> {
        if token.starts_with("eyJ") && token.split('.').count() == 5 {
            return Err(invalid("it is encrypted; turn off token encryption at the provider"));
        }
        let header = decode_header(token).map_err(|_| {
            invalid(&format!("it is not a JWT with a supported signature; {SIGNING_ADVICE}"))
        })?;
        let algorithm = header.alg;
        if matches!(algorithm, Algorithm::HS256 | Algorithm::HS384 | Algorithm::HS512) {
            return Err(invalid(&format!("it is signed with {algorithm:?}; {SIGNING_ADVICE}")));
        }
        let cached = Arc::clone(&lock(&self.keys));
        if let Ok(claims) = cached.verify(&header, token.as_bytes()) {
            return Ok(claims);
        }
        // The provider may have rotated its keys. This needs no rate limit, because the token comes
        // from the provider and not from a client.
        let keys = fetch_keys(requests, &self.jwks_url)?;
        *lock(&self.keys) = Arc::clone(&keys);
        keys.verify(&header, token.as_bytes()).map_err(|_| {
            invalid(&format!("none of the provider's keys verifies its {algorithm:?} signature"))
        })
    }
}

fn fetch_keys(requests: &mut Requests<'_>, url: &Url) -> Result<Arc<KeySet>, Error> {
    let keys = KeySet::parse(&requests.get(url, None)?, true);
    keys.map(Arc::new).map_err(|why| Error::Invalid(format!("{url}: {why}; {SIGNING_ADVICE}")))
}

/// Returns the groups in the first source that has the claim `name`.
fn read_groups(sources: &[&Claims], name: &str, subject: &str) -> Vec<String> {
    let Some(claim) = sources.iter().find_map(|source| claims::find(source, name)) else {
        // Many providers have no groups, so only a claim that the operator has named is expected.
        if name != "groups" {
            let names: BTreeSet<_> =
                sources.iter().flat_map(|source| source.keys().cloned()).collect();
            let why = format!("the only claims are {:.1000}", Vec::from_iter(names).join(", "));
            log::login::groups_unusable(subject, name, &why);
        }
        return Vec::new();
    };
    let groups = claims::groups(claim);
    if groups.contains(&None) {
        log::login::groups_unusable(subject, name, "a value is neither a string nor an integer");
    }
    groups.into_iter().flatten().collect()
}

fn invalid_token(why: &str) -> Error {
    Error::Invalid(format!("the ID token is invalid: {why}"))
}

pub(super) const SCOPES: &[&str] = &["openid", "email", "profile"];
/// The claims by which a user recognizes an account, the best one first.
const DISPLAY_NAME_CLAIMS: [&str; 5] =
    ["preferred_username", "upn", "cognito:username", "nickname", "name"];
const SIGNING_ADVICE: &str = "select a signing key for RS256 or ES256 at the provider";
const ACCOUNT_CHOOSERS: [&str; 2] =
    ["https://accounts.google.com", "https://login.microsoftonline.com/"];
