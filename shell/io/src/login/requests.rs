//! Requests to the provider, and their errors.

use crate::auth::check_url;
use crate::http_client::{Client, Request, Url};
use crate::parse::text::decode_json;
use crate::sys::clock::Clock;
use http::Method;
use pico_core::Instant;
use serde_json::Value;
use std::time::Duration;

/// Why the provider supplied no account.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
pub enum Error {
    /// The provider did not respond, or responded with a server error.
    #[error("{0}")]
    Unavailable(String),
    /// The provider rejected the authorization code, which has expired or was already used.
    #[error("the provider rejected the authorization code ({0})")]
    CodeRejected(String),
    /// The provider rejected the client's registration.
    #[error("the provider rejected this node as a client ({0})")]
    ClientRejected(String),
    /// The provider refused a token request with an error that can concern the client or the code.
    #[error("the provider refused the token request ({cause})")]
    Refused {
        /// The error's code and description.
        cause: String,
        /// Whether the code is `invalid_request`.
        is_invalid_request: bool,
    },
    /// A response or the configuration is invalid.
    #[error("{0}")]
    Invalid(String),
}

impl Error {
    /// Returns what the operator can do about the error.
    pub fn remedy(&self) -> &'static str {
        match self {
            Self::Unavailable(_) => {
                "check that the provider works and that this machine can reach it, and set \
                 login.tls.root-cas if the provider has a private CA"
            }
            Self::CodeRejected(_) => "log in again",
            Self::ClientRejected(_) | Self::Refused { .. } => {
                "compare login.client-id, login.client-secret-file and the callback URL with the \
                 application at the provider, and check that the secret has not expired"
            }
            Self::Invalid(_) => "check login.issuer and the application at the provider",
        }
    }
}

/// An HTTP client for a series of requests that share one deadline.
pub(super) struct Requests<'a> {
    client: &'a mut Client,
    clock: Clock,
    deadline: Instant,
}

impl<'a> Requests<'a> {
    pub(super) fn new(client: &'a mut Client, timeout: Duration) -> Self {
        let clock = Clock::start();
        Self { client, clock, deadline: clock.now() + timeout }
    }

    /// Fetches a document. `token` is an access token. A request with a token is retried once,
    /// because its failure would affect a whole session.
    pub(super) fn get(&mut self, url: &Url, token: Option<&str>) -> Result<Vec<u8>, Error> {
        let authorization = token.map(|token| format!("Bearer {token}"));
        let mut attempt = || match self.send(Method::GET, url, authorization.as_deref(), None)? {
            (200, body) => Ok(body),
            (status, _) => Err(unexpected_status(url, status)),
        };
        match attempt() {
            Err(error) if token.is_some() => attempt().map_err(|_| error),
            result => result,
        }
    }

    /// Fetches a JSON document.
    pub(super) fn get_json(&mut self, url: &Url, token: Option<&str>) -> Result<Value, Error> {
        parse_json(url, &self.get(url, token)?)
    }

    /// Sends a request, and returns the status and body of the response.
    pub(super) fn send(
        &mut self,
        method: Method,
        url: &Url,
        authorization: Option<&str>,
        form: Option<String>,
    ) -> Result<(u16, Vec<u8>), Error> {
        // A redirect must not send a secret or a token elsewhere.
        let is_public = authorization.is_none() && form.is_none();
        self.client.redirects_max = if is_public { REDIRECTS_MAX } else { 0 };
        self.client.timeout = self.deadline.since(self.clock.now());
        let headers = [
            ("Accept", Some("application/json")),
            ("Accept-Encoding", Some("identity")),
            ("Authorization", authorization),
            ("Content-Type", form.as_ref().map(|_| "application/x-www-form-urlencoded")),
        ];
        let mut request = Request::new(method, url.clone()).body(form.unwrap_or_default());
        for (name, value) in headers {
            if let Some(value) = value {
                request = request.header(name, value).map_err(Error::Invalid)?;
            }
        }
        let response = self.client.send(request);
        let response = response.map_err(|why| Error::Unavailable(format!("{url}: {why}")))?;
        Ok((response.head.status.as_u16(), response.body))
    }
}

/// Parses a URL of the provider, which must use HTTPS unless its host is loopback.
pub(crate) fn parse_secure_url(text: &str) -> Result<Url, String> {
    let url = Url::parse(text)?;
    let has_scheme = text.starts_with("https://") || text.starts_with("http://");
    if !has_scheme || text.contains('#') || check_url(&url.to_string()).is_err() {
        return Err(format!("expected an https:// URL without a fragment, not {text:?}"));
    }
    Ok(url)
}

/// Returns the access token in a token response.
pub(super) fn access_token(tokens: &Value) -> Result<&str, Error> {
    let missing = || Error::Invalid("the token response has no access token".into());
    tokens["access_token"].as_str().ok_or_else(missing)
}

pub(super) fn parse_json(url: &Url, body: &[u8]) -> Result<Value, Error> {
    decode_json(body)
        .ok_or_else(|| Error::Invalid(format!("{url}: the response is not valid JSON")))
}

pub(super) fn unexpected_status(url: &Url, status: u16) -> Error {
    let why = format!("{url}: expected status 200, received {status}");
    if status >= 500 || status == 429 { Error::Unavailable(why) } else { Error::Invalid(why) }
}

const REDIRECTS_MAX: usize = 5;
