//! The request that exchanges an authorization code for tokens (RFC 6749, section 4.1.3).

use super::metadata::Metadata;
use super::requests::{Error, Requests, parse_json, unexpected_status};
use crate::folder::target::percent_encode;
use crate::http_client::Url;
use data_encoding::BASE64;
use http::Method;
use serde_json::Value;

pub(super) struct TokenRequest<'a> {
    pub(super) client_id: &'a str,
    pub(super) secret: &'a str,
    pub(super) code: &'a str,
    pub(super) pkce_verifier: &'a str,
    pub(super) redirect_uri: &'a str,
}

/// A way to present the client secret.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum ClientAuth {
    /// `client_secret_basic`, percent-encoded as RFC 6749 requires in section 2.3.1.
    Basic,
    /// `client_secret_post`.
    Form,
    /// `client_secret_basic`, for providers that do not decode it.
    UnencodedBasic,
}

impl TokenRequest<'_> {
    /// Returns the methods to try. Discovery lists those of the provider, but a client can be
    /// registered for only one of them.
    pub(super) fn auth_methods(&self, metadata: &Metadata) -> Vec<ClientAuth> {
        let mut all = vec![ClientAuth::Basic, ClientAuth::Form];
        if [self.client_id, self.secret].iter().any(|text| percent_encode(text) != *text) {
            all.push(ClientAuth::UnencodedBasic);
        }
        all.retain(|method| metadata.accepts_basic_auth || *method == ClientAuth::Form);
        all
    }

    /// Sends the request, and returns the tokens.
    pub(super) fn send(
        &self,
        requests: &mut Requests<'_>,
        url: &Url,
        method: ClientAuth,
    ) -> Result<Value, Error> {
        let Self { client_id, secret, code, pkce_verifier, redirect_uri } = *self;
        let mut fields = vec![
            ("grant_type", "authorization_code"),
            ("code", code),
            ("code_verifier", pkce_verifier),
            ("redirect_uri", redirect_uri),
        ];
        let credentials = match method {
            ClientAuth::Basic => {
                Some(format!("{}:{}", percent_encode(client_id), percent_encode(secret)))
            }
            ClientAuth::UnencodedBasic => Some(format!("{client_id}:{secret}")),
            ClientAuth::Form => {
                fields.extend([("client_id", client_id), ("client_secret", secret)]);
                None
            }
        };
        let header = credentials
            .map(|credentials| format!("Basic {}", BASE64.encode(credentials.as_bytes())));
        let form: Vec<_> = fields
            .iter()
            .map(|(name, value)| format!("{name}={}", percent_encode(value)))
            .collect();
        let (status, body) =
            requests.send(Method::POST, url, header.as_deref(), Some(form.join("&")))?;
        let body = parse_json(url, &body);
        let [error, description] = ["error", "error_description"].map(|name| {
            let text = body.as_ref().ok()?[name].as_str()?;
            Some(self.redact(text, header.as_deref().unwrap_or(secret)))
        });
        let name = error.clone().unwrap_or_else(|| format!("status {status}"));
        let cause = description.map_or_else(|| name.clone(), |text| format!("{name}: {text}"));
        // Gitea and Pocket ID tell a wrong secret from a wrong code only in words.
        let blames_client = status == 401
            || CLIENT_ERRORS.contains(&name.as_str())
            || ["secret", "credentials", "client id"]
                .iter()
                .any(|word| cause.to_lowercase().contains(word));
        // GitHub reports errors with status 200.
        Err(match (status, error.as_deref()) {
            (200, None) => return body,
            (_, Some("invalid_grant" | "bad_verification_code")) => Error::CodeRejected(cause),
            (429 | 500.., Some(_)) => {
                Error::Unavailable(format!("{url}: status {status}: {cause}"))
            }
            _ if blames_client => Error::ClientRejected(cause),
            (400, _) | (_, Some(_)) => {
                Error::Refused { cause, is_invalid_request: name == "invalid_request" }
            }
            _ => unexpected_status(url, status),
        })
    }

    /// Makes the text of an error safe to log. Providers repeat parts of the request in it.
    fn redact(&self, text: &str, authorization: &str) -> String {
        let text = format!("{text:.400}").replace(char::is_control, " ");
        if contains_secret(&text, self.secret) || contains_secret(&text, authorization) {
            return REDACTED.into();
        }
        let is_safe = |word: &str| {
            !contains_secret(word, self.code) && !contains_secret(word, self.pkce_verifier)
        };
        let words = text.split_whitespace().map(|word| if is_safe(word) { word } else { REDACTED });
        words.collect::<Vec<_>>().join(" ")
    }
}

/// Returns whether `text` contains a part of `secret`, as it is or percent-encoded.
fn contains_secret(text: &str, secret: &str) -> bool {
    let length = secret.len().clamp(1, SECRET_MATCH_MIN_BYTES);
    [secret, &percent_encode(secret)]
        .iter()
        .flat_map(|form| form.as_bytes().windows(length))
        .any(|part| text.as_bytes().windows(length).any(|window| window == part))
}

/// The errors of RFC 6749 and of GitHub that always concern the client's registration.
const CLIENT_ERRORS: [&str; 3] =
    ["invalid_client", "incorrect_client_credentials", "redirect_uri_mismatch"];
/// The length from which a match with a secret is unlikely to be chance.
const SECRET_MATCH_MIN_BYTES: usize = 8;
const REDACTED: &str = "[redacted]";
