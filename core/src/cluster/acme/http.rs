//! HTTP messages between the manager and the CA.

use super::dates;
use crate::basics::prelude::*;

/// A request to the CA.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Request {
    /// `GET` or `POST`.
    pub method: http::Method,
    /// An absolute URL.
    pub url: String,
    /// The body of a `POST`, of type `application/jose+json`.
    pub body: Option<Bytes>,
}

impl Request {
    pub(super) fn get(url: impl Into<String>) -> Self {
        Self { method: http::Method::GET, url: url.into(), body: None }
    }

    pub(super) fn post(url: impl Into<String>, body: String) -> Self {
        Self { method: http::Method::POST, url: url.into(), body: Some(body.into()) }
    }
}

/// A response from the CA.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Response {
    /// The status code.
    pub status: u16,
    /// The headers, with names in any case.
    pub headers: Vec<(String, String)>,
    /// The body.
    pub body: Bytes,
}

impl Response {
    pub(super) const fn is_success(&self) -> bool {
        matches!(self.status, 200..=299)
    }

    pub(super) fn header(&self, name: &str) -> Option<&str> {
        let (_, value) = self.headers.iter().find(|(key, _)| key.eq_ignore_ascii_case(name))?;
        Some(value.trim())
    }

    /// Returns `Retry-After` in seconds from `now`.
    pub(super) fn retry_after(&self, now: u64) -> Option<u64> {
        let value = self.header("retry-after")?;
        value.parse().ok().or_else(|| Some(dates::parse_http(value)?.saturating_sub(now)))
    }
}
