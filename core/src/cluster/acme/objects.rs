//! The JSON objects that a CA sends (RFC 8555, section 7.1, and RFC 9773).

use super::dates;
use super::failure::Failure;
use super::http::Response;
use crate::basics::prelude::*;
use serde::Deserialize;
use serde::de::DeserializeOwned;

/// The longest URL that is accepted from a CA.
const URL_MAX: usize = 2_048;

/// Parses the body of a successful response. `what` names the object in the error.
pub(super) fn parse<T: DeserializeOwned>(response: &Response, what: &str) -> Result<T, Failure> {
    serde_json::from_slice(&response.body)
        .map_err(|error| Failure::temporary(format!("the CA sent an invalid {what}: {error}")))
}

/// An HTTPS URL. Requests never go to any other kind of URL that a CA names.
#[derive(Clone, PartialEq, Eq, Debug, Deserialize, serde::Serialize)]
#[serde(try_from = "String")]
pub(super) struct Url(String);

impl Url {
    /// Returns the `Location` of a response.
    pub(super) fn location(response: &Response) -> Result<Self, Failure> {
        let location = response.header("location").unwrap_or_default();
        Self::try_from(String::from(location)).map_err(|error| {
            Failure::temporary(format!("the CA sent an invalid Location: {error}"))
        })
    }

    pub(super) fn as_str(&self) -> &str {
        &self.0
    }
}

impl TryFrom<String> for Url {
    type Error = &'static str;

    fn try_from(url: String) -> Result<Self, Self::Error> {
        let is_plain = url.len() <= URL_MAX && url.bytes().all(|byte| byte.is_ascii_graphic());
        if is_plain && url.starts_with("https://") {
            Ok(Self(url))
        } else {
            Err("not an HTTPS URL")
        }
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Directory {
    pub(super) new_nonce: Url,
    pub(super) new_account: Url,
    pub(super) new_order: Url,
    pub(super) renewal_info: Option<Url>,
}

/// The status of an account, an order, an authorization or a challenge.
#[derive(Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum State {
    Pending,
    Ready,
    Processing,
    Valid,
    /// Invalid, deactivated, expired or revoked.
    #[serde(other)]
    Invalid,
}

#[derive(Deserialize)]
pub(super) struct Account {
    pub(super) status: State,
}

#[derive(Deserialize)]
pub(super) struct Order {
    pub(super) status: State,
    pub(super) authorizations: Option<Vec<Url>>,
    pub(super) finalize: Option<Url>,
    pub(super) certificate: Option<Url>,
    pub(super) error: Option<Problem>,
}

#[derive(Deserialize)]
pub(super) struct Authorization {
    pub(super) status: State,
    pub(super) challenges: Option<Vec<Challenge>>,
}

#[derive(Deserialize)]
pub(super) struct Challenge {
    #[serde(rename = "type")]
    pub(super) kind: String,
    pub(super) url: Url,
    pub(super) status: Option<State>,
    pub(super) token: Option<String>,
    pub(super) error: Option<Problem>,
}

impl Challenge {
    /// Returns whether the CA has given up. step-ca validates once, and then leaves the challenge
    /// pending with an error. A CA that retries reports `processing` (RFC 8555, section 8.2).
    pub(super) const fn has_failed(&self) -> bool {
        matches!(
            (self.status, &self.error),
            (Some(State::Invalid), _) | (Some(State::Pending) | None, Some(_))
        )
    }
}

/// An error from the CA (RFC 7807).
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Problem {
    #[serde(rename = "type")]
    kind: String,
    detail: String,
}

impl Problem {
    /// Returns the problem in an error response, which is empty if the body is not one.
    pub(super) fn from_response(response: &Response) -> Self {
        serde_json::from_slice(&response.body).unwrap_or_default()
    }

    /// Returns the type without its namespace, such as `badNonce`.
    pub(super) fn kind(&self) -> &str {
        self.kind.rsplit(':').next().unwrap_or_default()
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.kind(), self.detail.as_str()) {
            ("", "") => f.write_str("no details"),
            ("", text) | (text, "") => f.write_str(text),
            (kind, detail) => write!(f, "{detail} ({kind})"),
        }
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct RenewalInfo {
    suggested_window: Window,
}

#[derive(Deserialize)]
struct Window {
    start: String,
    end: String,
}

impl RenewalInfo {
    /// Returns the suggested window in Unix seconds, or `None` if it is invalid.
    pub(super) fn window(&self) -> Option<(u64, u64)> {
        let start = dates::parse_rfc3339(&self.suggested_window.start)?;
        let end = dates::parse_rfc3339(&self.suggested_window.end)?;
        (start <= end).then_some((start, end))
    }
}
