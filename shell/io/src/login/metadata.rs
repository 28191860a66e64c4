//! The result of discovery.

use super::oidc::Oidc;
use super::requests::Error;
use crate::http_client::Url;

/// The endpoints of a provider, and the variations of OAuth 2.0 that it uses.
pub(super) struct Metadata {
    pub(super) authorization_url: Url,
    pub(super) token_url: Url,
    /// Whether the client secret can be sent in a header instead of the form.
    pub(super) accepts_basic_auth: bool,
    /// The value of `prompt` that lets the user choose another account.
    pub(super) account_prompt: &'static str,
    /// The `iss` parameter of the provider's callbacks (RFC 9207).
    pub(super) callback_issuer: String,
    /// Whether every callback has that parameter.
    pub(super) sends_issuer: bool,
    /// The keys and endpoints for ID tokens, which GitHub does not issue.
    pub(super) oidc: Option<Oidc>,
}

impl Metadata {
    /// Checks the `iss` parameter of a callback (RFC 9207, section 2.4).
    pub(super) fn check_issuer(&self, issuer: Option<&str>) -> Result<(), Error> {
        if issuer.map_or(!self.sends_issuer, |issuer| issuer == self.callback_issuer) {
            return Ok(());
        }
        let expected = &self.callback_issuer;
        Err(Error::Invalid(format!("the iss parameter of the callback is not {expected}")))
    }
}
