//! A request of the HTTP client, and how a redirect changes it.

use super::Url;
use http::{Method, StatusCode};
use pico_core::head::{Fields, RequestHead, ResponseHead, valid_name, valid_value};

/// An HTTP request whose body is in memory.
#[derive(Clone)]
pub struct Request {
    method: Method,
    pub(super) url: Url,
    headers: Fields,
    pub(super) body: Vec<u8>,
}

impl Request {
    /// Creates a request without headers or a body.
    pub fn new(method: Method, url: Url) -> Self {
        Self { method, url, headers: Fields::new(), body: Vec::new() }
    }

    /// Adds a header. The error never quotes the value, which may be a secret.
    pub fn header(mut self, name: &str, value: &str) -> Result<Self, String> {
        if !valid_name(name.as_bytes()) || is_one_of(name.as_bytes(), &RESERVED_HEADERS) {
            return Err(format!("{name:?} is not a header that can be set"));
        }
        if !valid_value(value.as_bytes()) {
            return Err(format!("the value of the {name} header contains control characters"));
        }
        self.headers.push(name.as_bytes(), value.as_bytes());
        Ok(self)
    }

    /// Sets the body.
    #[must_use]
    pub fn body(self, body: impl Into<Vec<u8>>) -> Self {
        Self { body: body.into(), ..self }
    }

    pub(super) fn head(&self) -> RequestHead {
        let mut fields = Fields::new();
        fields.push(b"Host", self.url.authority().as_bytes());
        if self.headers.get("user-agent").is_none() {
            fields.push(b"User-Agent", concat!("pico/", env!("CARGO_PKG_VERSION")).as_bytes());
        }
        self.headers.iter().for_each(|(name, value)| fields.push(name, value));
        // Some servers answer 411 if these methods have no length, even without a body.
        if !self.body.is_empty()
            || matches!(self.method, Method::POST | Method::PUT | Method::PATCH)
        {
            fields.push(b"Content-Length", self.body.len().to_string().as_bytes());
        }
        RequestHead::new(self.method.clone(), self.url.target.as_bytes(), fields)
    }

    /// Changes the request as a redirect asks (RFC 9110, section 15.4). Returns `false` if
    /// `response` is not a redirect.
    pub(super) fn follow_redirect(&mut self, response: &ResponseHead) -> Result<bool, String> {
        let becomes_get = match response.status {
            StatusCode::MOVED_PERMANENTLY | StatusCode::FOUND => self.method == Method::POST,
            StatusCode::SEE_OTHER => self.method != Method::HEAD,
            StatusCode::TEMPORARY_REDIRECT | StatusCode::PERMANENT_REDIRECT => false,
            _ => return Ok(false),
        };
        let Some(location) = response.fields.get("location") else { return Ok(false) };
        let url = self.url.join(location)?;
        // The caller chose plain HTTP for this host at most, typically because it is loopback.
        if !url.secure && (self.url.secure || url.host != self.url.host) {
            return Err(format!("expected https://, not http://{}", url.authority()));
        }
        if becomes_get {
            self.method = Method::GET;
            self.body.clear();
            self.headers.retain(|name, _| !name.to_ascii_lowercase().starts_with(b"content-"));
        }
        if !url.same_origin(&self.url) {
            self.headers.retain(|name, _| is_one_of(name, &CROSS_ORIGIN_HEADERS));
        }
        self.url = url;
        Ok(true)
    }
}

fn is_one_of(name: &[u8], names: &[&str]) -> bool {
    names.iter().any(|known| name.eq_ignore_ascii_case(known.as_bytes()))
}

/// The headers that control framing and the connection, which only the client sets.
const RESERVED_HEADERS: [&str; 6] =
    ["host", "content-length", "transfer-encoding", "connection", "upgrade", "te"];
/// The headers that follow a redirect to another origin. Any other header may hold a credential.
const CROSS_ORIGIN_HEADERS: [&str; 5] =
    ["accept", "accept-encoding", "content-encoding", "content-type", "user-agent"];

#[cfg(test)]
mod tests {
    use super::*;

    fn follow(from: &str, location: &str) -> Result<String, String> {
        let mut fields = Fields::new();
        fields.push(b"Location", location.as_bytes());
        let mut request = Request::new(Method::GET, Url::parse(from)?);
        assert!(request.follow_redirect(&ResponseHead::new(StatusCode::FOUND, b"", fields))?);
        Ok(request.url.to_string())
    }

    #[test]
    fn locations_are_resolved_against_the_request_url() {
        for (location, expected) in [
            ("c", "https://a.test/a/c"),
            ("../c?x=/y#z", "https://a.test/c?x=/y"),
            ("?r", "https://a.test/a/b?r"),
            ("//B.test?r", "https://b.test/?r"),
            ("https://[::1]:443", "https://[::1]/"),
            ("https://b.test:80/", "https://b.test:80/"),
        ] {
            assert_eq!(follow("https://a.test/a/b?q", location).as_deref(), Ok(expected));
        }
        assert_eq!(follow("http://a.test:1", "http://a.test:80").as_deref(), Ok("http://a.test/"));
    }

    #[test]
    fn unsafe_redirects_are_errors() {
        for location in ["http://a.test/", "ftp://a.test/", "https://me:secret@a.test/", "/a b"] {
            assert!(!follow("https://a.test", location).unwrap_err().contains("secret"));
        }
        assert!(follow("http://localhost", "http://a.test/").is_err());
    }

    #[test]
    fn headers_cannot_be_injected() {
        assert!(Url::parse("https://a.test/\r\nX:1").is_err());
        let request = Request::new(Method::GET, Url::parse("https://a.test").unwrap());
        for (name, value) in [("X", "1\r\nY: 2"), ("X: 1", ""), ("Content-Length", "1")] {
            assert!(request.clone().header(name, value).is_err(), "{name}");
        }
    }
}
