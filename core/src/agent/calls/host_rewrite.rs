//! Rewrites host names in request and response headers when the service receives a different `Host`
//! than the client sent.

use crate::basics::prelude::*;
use crate::protocols::head::{RequestHead, ResponseHead};
use crate::protocols::http1::rules::is;

/// The mapping between the origin that the client requested and the service's own origin.
#[derive(Debug)]
pub(super) struct HostRewrite {
    /// The scheme of the URL that the client requested.
    client_scheme: Vec<u8>,
    /// The host and port of the URL that the client requested.
    client_host: Vec<u8>,
    /// The `Host` value that is sent to the service.
    service_host: String,
    /// The service's port, such as `:8080`. The service may add it to the URLs in its response even
    /// if the `Host` header has no port.
    service_port: Vec<u8>,
    /// Whether the request's `Origin` was absent or was rewritten to the service's origin.
    is_same_origin: bool,
}

impl HostRewrite {
    /// Sets `Host` to `host`, and rewrites URLs with the client's own origin in `Origin`,
    /// `Referer`, `Destination` and `If`. URLs with other origins are unchanged.
    pub(super) fn rewrite_request(
        head: &mut RequestHead,
        host: &str,
        address: &str,
        tls: bool,
    ) -> Option<Box<Self>> {
        let fields = &mut head.fields;
        let client = fields.get("x-forwarded-host").or_else(|| fields.get("host"));
        let client = client.filter(|host| !host.is_empty()).map(<[u8]>::to_vec);
        let scheme = match fields.get("x-forwarded-proto") {
            None | Some(b"ws") => b"http".to_vec(),
            Some(b"wss") => b"https".to_vec(),
            Some(scheme) => scheme.to_vec(),
        };
        fields.retain(|name, _| !is(name, b"host"));
        fields.push_front(b"Host", host.as_bytes());
        let client = client.filter(|client| scheme.len() + client.len() <= ORIGIN_MAX)?;
        let port = split_host_port(address.as_bytes()).1.to_vec();
        let mut rewrite = Self {
            client_scheme: scheme,
            client_host: client,
            service_host: host.into(),
            service_port: port,
            is_same_origin: false,
        };
        let own = |url: &[u8]| {
            let (scheme, host, rest) = split_url(url)?;
            // Use the scheme on which the service is reached, because the service would treat a URL
            // with another scheme as cross-origin.
            let own = is(scheme, &rewrite.client_scheme)
                && is(strip_default_port(host), strip_default_port(&rewrite.client_host));
            let service = if tls { &b"https://"[..] } else { b"http://" };
            own.then(|| [service, rewrite.service_host.as_bytes(), rest].concat())
        };
        let is_origin = fields.get("origin").is_none_or(|origin| own(origin).is_some());
        fields.rewrite_values(|name, value| {
            let holds_url = is(name, b"origin") || is(name, b"referer") || is(name, b"destination");
            if is(name, b"if") {
                Some(rewrite_bracketed_urls(value, own))
            } else {
                holds_url.then(|| own(value))?
            }
        });
        rewrite.is_same_origin = is_origin;
        Some(Box::new(rewrite))
    }

    /// Translates response headers that refer to the service's own origin back to the origin that
    /// the client requested.
    pub(super) fn rewrite_response(&self, head: &mut ResponseHead) {
        head.fields.rewrite_values(|name, value| {
            if is(name, b"set-cookie") {
                self.rewrite_cookie_domain(value)
            } else if is(name, b"link") {
                Some(rewrite_bracketed_urls(value, |url| self.rewrite_url(url)))
            } else if is(name, b"refresh") {
                // A `Refresh` value looks like `5; url=...`. Skip the delay and any `url=` prefix
                // to find the start of the URL.
                let before = value.iter().take_while(|b| !b"hH/?".contains(b)).count();
                let (time, url) = value.split_at_checked(before)?;
                Some([time, &self.rewrite_url(url)?].concat())
            } else {
                let allows = self.is_same_origin && is(name, b"access-control-allow-origin");
                let names = allows || is(name, b"location") || is(name, b"content-location");
                names.then(|| self.rewrite_url(value))?
            }
        });
    }

    /// Translates a URL with the service's origin to the client's origin. Returns `None` for other
    /// URLs.
    fn rewrite_url(&self, url: &[u8]) -> Option<Vec<u8>> {
        let (_, host, rest) = split_url(url)?;
        let (name, port) = split_host_port(strip_default_port(host));
        let sent_port = split_host_port(strip_default_port(self.service_host.as_bytes())).1;
        let own = self.is_service_host(name) && (port == sent_port || port == self.service_port);
        own.then(|| [&self.client_scheme, &b"://"[..], &self.client_host, rest].concat())
    }

    /// Returns `true` if `name` is the service's host name.
    fn is_service_host(&self, name: &[u8]) -> bool {
        is_same_host(name, split_host_port(self.service_host.as_bytes()).0)
    }

    /// Rewrites a cookie's `Domain` attribute to the host that the client requested. Applies only
    /// if the domain matches the service's host but not the requested host.
    fn rewrite_cookie_domain(&self, value: &[u8]) -> Option<Vec<u8>> {
        let own = split_host_port(self.service_host.as_bytes()).0;
        let is_above = |domain: &[u8]| {
            let dots = memchr::memchr_iter(b'.', own);
            dots.filter_map(|at| own.get(at + 1..)).any(|above| is(above, domain))
        };
        let is_ours = |attribute: &[u8]| {
            let mut parts = attribute.splitn(2, |b| *b == b'=').map(<[u8]>::trim_ascii);
            let (Some(name), Some(domain)) = (parts.next(), parts.next()) else { return false };
            let domain = domain.strip_prefix(b".").unwrap_or(domain);
            let client = split_host_port(&self.client_host).0.to_ascii_lowercase();
            let covers = client.ends_with(&[b".", &domain.to_ascii_lowercase()[..]].concat());
            is(name, b"domain") && (self.is_service_host(domain) || is_above(domain) && !covers)
        };
        let mut parts: Vec<&[u8]> = value.split(|b| *b == b';').collect();
        let at = parts.iter().skip(1).rposition(|attribute| is_ours(attribute))? + 1;
        let rewrite = [b" domain=", split_host_port(&self.client_host).0].concat();
        *parts.get_mut(at)? = &rewrite;
        Some(parts.join(&b';'))
    }
}

/// Returns `true` if a URL has the host and the port of `authority`.
pub(super) fn has_authority(url: &[u8], authority: &str) -> bool {
    let Some((_, host, _)) = split_url(url) else { return false };
    let (name, port) = split_host_port(strip_default_port(host));
    let (own_name, own_port) = split_host_port(strip_default_port(authority.as_bytes()));
    is_same_host(name, own_name) && port == own_port
}

/// Compares two host names. All loopback names are equivalent.
fn is_same_host(name: &[u8], other: &[u8]) -> bool {
    let is_loopback = |name| LOOPBACK_HOSTS.iter().any(|known| is(name, known));
    is(name, other) || is_loopback(name) && is_loopback(other)
}

/// Applies `change` to each URL that follows a `<` in a header value, as in `Link` and `If`.
fn rewrite_bracketed_urls(value: &[u8], change: impl Fn(&[u8]) -> Option<Vec<u8>>) -> Vec<u8> {
    let parts = value.split(|b| *b == b'<');
    parts.map(|part| change(part).unwrap_or_else(|| part.to_vec())).collect::<Vec<_>>().join(&b'<')
}

/// Splits an HTTP, HTTPS or scheme-relative URL into its scheme, its authority and the remainder.
pub(super) fn split_url(url: &[u8]) -> Option<(&[u8], &[u8], &[u8])> {
    let (scheme, rest) = url.split_at_checked(url.iter().position(|b| b":/".contains(b))?)?;
    let http = is(scheme, b"http") || is(scheme, b"https");
    let rest = if http { rest.strip_prefix(b"://") } else { url.strip_prefix(b"//") }?;
    let end = rest.iter().position(|b| b"/?#>'\"".contains(b)).unwrap_or(rest.len());
    let (authority, rest) = rest.split_at_checked(end)?;
    Some((scheme, authority, rest))
}

/// Strips a default port (`:80` or `:443`) from an authority.
pub(super) fn strip_default_port(authority: &[u8]) -> &[u8] {
    let usual = [&b":80"[..], b":443"];
    usual.iter().find_map(|port| authority.strip_suffix(*port)).unwrap_or(authority)
}

/// Splits an authority into the host and the port, which keeps its colon.
fn split_host_port(authority: &[u8]) -> (&[u8], &[u8]) {
    let colon = authority.iter().rposition(|b| *b == b':').filter(|_| !authority.ends_with(b"]"));
    authority.split_at(colon.unwrap_or(authority.len()))
}

const LOOPBACK_HOSTS: [&[u8]; 5] = [b"localhost", b"127.0.0.1", b"[::1]", b"0.0.0.0", b"[::]"];
/// The maximum length of the client's scheme, host and port. It is limited because a rewritten
/// response can repeat them many times.
const ORIGIN_MAX: usize = 5 + 255 + 6;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocols::head::Fields;
    use http::{Method, StatusCode};

    const SHOP: &[u8] = b"shop.example.com:8001";

    fn told(fields: &[(&str, &str)]) -> (RequestHead, Option<Box<HostRewrite>>) {
        let mut all = Fields::new();
        all.push(b"host", SHOP);
        for (name, value) in fields {
            all.push(name.as_bytes(), value.as_bytes());
        }
        let mut head = RequestHead::new(Method::POST, b"/", all);
        let rewrite =
            HostRewrite::rewrite_request(&mut head, "localhost:3000", "127.0.0.1:8080", false);
        (head, rewrite)
    }

    fn answer(rewrite: &HostRewrite, name: &str, value: &str) -> String {
        let mut fields = Fields::new();
        fields.push(name.as_bytes(), value.as_bytes());
        let mut head = ResponseHead::new(StatusCode::FOUND, b"", fields);
        rewrite.rewrite_response(&mut head);
        String::from_utf8(head.fields.iter().next().unwrap().1.to_vec()).unwrap()
    }

    #[test]
    fn request_headers_are_rewritten_from_the_public_host_to_the_service_host() {
        let (head, _) = told(&[
            ("Origin", "http://SHOP.example.com:8001"),
            ("Referer", "http://shop.example.com:8001/a?b"),
            ("Destination", "http://shop.example.com:8001/c"),
            ("If", "<http://shop.example.com:8001/c> (<urn:x>)"),
        ]);
        assert_eq!(head.fields.get("if"), Some(&b"<http://localhost:3000/c> (<urn:x>)"[..]));
        assert_eq!(head.fields.get("destination"), Some(&b"http://localhost:3000/c"[..]));
        assert_eq!(head.fields.get("host"), Some(&b"localhost:3000"[..]));
        assert_eq!(head.fields.get("origin"), Some(&b"http://localhost:3000"[..]));
        assert_eq!(head.fields.get("referer"), Some(&b"http://localhost:3000/a?b"[..]));
        for other in ["http://evil.example", "null", "https://shop.example.com:8001", "http://x"] {
            let (head, _) = told(&[("Origin", other)]);
            assert_eq!(head.fields.get("origin"), Some(other.as_bytes()), "origin is unchanged");
        }
    }

    #[test]
    fn overlong_forwarded_host_disables_response_rewriting() {
        let (head, rewrite) = told(&[("X-Forwarded-Host", &"a".repeat(ORIGIN_MAX))]);
        assert_eq!(head.fields.get("host"), Some(&b"localhost:3000"[..]));
        assert!(rewrite.is_none());
    }

    #[test]
    fn response_urls_and_cookies_are_rewritten_to_the_public_host() {
        let (_, rewrite) = told(&[("X-Forwarded-Proto", "wss")]);
        let answered = |name: &str, value: &str| answer(rewrite.as_ref().unwrap(), name, value);
        let home = "https://shop.example.com:8001/login";
        assert_eq!(answered("Location", "http://localhost:3000/login"), home);
        assert_eq!(answered("Location", "/login"), "/login");
        assert_eq!(answered("Location", "http://localhost:4000/"), "http://localhost:4000/");
        assert_eq!(answered("Location", "//localhost:3000/login"), home);
        assert_eq!(answered("Location", "http://127.0.0.1:3000/login"), home);
        assert_eq!(answered("Location", "http://127.0.0.1/"), "http://127.0.0.1/");
        assert_eq!(answered("Location", "http://localhost:8080/login"), home);
        assert_eq!(answered("Set-Cookie", "a=; Domain=127.0.0.1"), "a=; domain=shop.example.com");
        assert_eq!(answered("X-Other", "http://localhost:3000/"), "http://localhost:3000/");
        let own = "http://localhost:3000/login";
        for (name, value) in [
            ("Link", "<URL>; rel=next, <http://a>, <URL>"),
            ("Refresh", "0; url=URL"),
            ("Refresh", "0; Url = 'URL'"),
            ("Refresh", "0; URL"),
        ] {
            assert_eq!(answered(name, &value.replace("URL", own)), value.replace("URL", home));
        }
        let cookie = "a=b; Path=/; Domain=.localhost; Secure";
        let ours = "a=b; Path=/; domain=shop.example.com; Secure";
        assert_eq!(answered("Set-Cookie", cookie), ours);
        assert_eq!(answered("Set-Cookie", "a=localhost"), "a=localhost");
        let named = answered("Set-Cookie", "domain=localhost; Domain = localhost");
        assert_eq!(named, "domain=localhost; domain=shop.example.com");
        assert_eq!(
            answered("Refresh", "0; a?to=http://localhost:3000"),
            "0; a?to=http://localhost:3000"
        );
    }

    #[test]
    fn cors_allow_origin_is_rewritten_to_the_request_origin() {
        let own = "http://localhost:3000";
        let client = "http://shop.example.com:8001";
        for origin in [own, client] {
            let (_, rewrite) = told(&[("Origin", origin)]);
            assert_eq!(answer(&rewrite.unwrap(), "Access-Control-Allow-Origin", own), origin);
        }
    }

    #[test]
    fn cookie_for_a_parent_domain_of_the_service_is_rewritten_for_the_client() {
        let (_, rewrite) = told(&[]);
        let mut rewrite = rewrite.unwrap();
        for (service, domain, becomes) in [
            ("app.corp.test", ".corp.test", "shop.example.com"),
            ("app.corp.test", "orp.test", "orp.test"),
            ("app.example.com", "example.com", "example.com"),
        ] {
            rewrite.service_host = service.into();
            let cookie = answer(&rewrite, "Set-Cookie", &alloc::format!("a=b; domain={domain}"));
            assert_eq!(cookie.strip_prefix("a=b; domain="), Some(becomes));
        }
    }

    /// A node closes a tunnel that carries an invalid header value, so a rewrite must never produce
    /// one.
    #[test]
    fn rewritten_header_values_stay_valid() {
        let (_, rewrite) = told(&[]);
        let rewrite = rewrite.unwrap();
        let words = ["", " ", ";", "<", "=", "domain=localhost", "http://localhost:3000"];
        for number in 0..words.len().pow(5) {
            let word = |place| words[number / words.len().pow(place) % words.len()];
            let value: String = (0..5).map(word).collect();
            for name in ["Set-Cookie", "Link", "Refresh", "Location"] {
                let value = answer(&rewrite, name, value.trim());
                assert!(crate::protocols::head::valid_value(value.as_bytes()), "{name}: {value:?}");
            }
        }
    }
}
