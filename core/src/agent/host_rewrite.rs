//! Hosts in heads, where a service is told another one than its client asked for.

use crate::head::{RequestHead, ResponseHead};
use crate::http1::rules::is;
use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;

/// What a client calls a service, and what the service calls itself.
#[derive(Debug)]
pub(super) struct HostRewrite {
    /// The origin that the client asked: its scheme and host.
    scheme: Vec<u8>,
    client: Vec<u8>,
    /// The host that the service is told.
    service: String,
    /// The port at which it is reached, with its colon: it may add that to a name without one.
    port: Vec<u8>,
}

impl HostRewrite {
    /// Puts `host` in the place of the one that the client named, wherever the client speaks of
    /// this very origin: what it says of others stays.
    pub(super) fn request(
        head: &mut RequestHead,
        host: &str,
        address: &str,
        tls: bool,
    ) -> Option<Box<Self>> {
        let fields = &mut head.fields;
        let client = fields.get("x-forwarded-host").or_else(|| fields.get("host"));
        let client = client.filter(|host| !host.is_empty()).map(<[u8]>::to_vec);
        let scheme = fields.get("x-forwarded-proto").unwrap_or(b"http").to_vec();
        fields.retain(|name, _| !is(name, b"host"));
        fields.push_front(b"Host", host.as_bytes());
        let client = client.filter(|client| scheme.len() + client.len() <= ORIGIN_MAX)?;
        let port = split_host(address.as_bytes()).1.to_vec();
        let rewrite = Self { scheme, client, service: host.into(), port };
        fields.rewrite(|name, value| {
            let speaks = is(name, b"origin") || is(name, b"referer") || is(name, b"destination");
            let (scheme, host, rest) = split_url(value).filter(|_| speaks)?;
            // The service would take another scheme than its own for another origin.
            let own = is(scheme, &rewrite.scheme) && is(bare(host), bare(&rewrite.client));
            let service = if tls { &b"https://"[..] } else { b"http://" };
            own.then(|| [service, rewrite.service.as_bytes(), rest].concat())
        });
        Some(Box::new(rewrite))
    }

    /// Takes that back in what the service says of itself.
    pub(super) fn response(&self, head: &mut ResponseHead) {
        const LINKS: [&[u8]; 3] =
            [b"location", b"content-location", b"access-control-allow-origin"];
        head.fields.rewrite(|name, value| {
            if is(name, b"set-cookie") {
                self.cookie(value)
            } else if is(name, b"link") {
                let parts = value.split(|b| *b == b'<');
                let parts = parts.map(|part| self.url(part).unwrap_or_else(|| part.to_vec()));
                Some(parts.collect::<Vec<_>>().join(&b'<'))
            } else if is(name, b"refresh") {
                let at = memchr::memchr(b'=', value)? + 1;
                let quote = matches!(value.get(at), Some(b'\'' | b'"'));
                let (time, url) = value.split_at_checked(at + usize::from(quote))?;
                Some([time, &self.url(url)?].concat())
            } else {
                LINKS.iter().find(|link| is(name, link)).and_then(|_| self.url(value))
            }
        });
    }

    /// A URL of the service as the client reaches it.
    fn url(&self, url: &[u8]) -> Option<Vec<u8>> {
        let (_, host, rest) = split_url(url)?;
        let (name, port) = split_host(bare(host));
        let told = split_host(bare(self.service.as_bytes())).1;
        let own = self.is_own(name) && (port == told || port == self.port);
        own.then(|| [&self.scheme, &b"://"[..], &self.client, rest].concat())
    }

    /// Whether the service is called so: each machine has several names for itself.
    fn is_own(&self, name: &[u8]) -> bool {
        let own = split_host(self.service.as_bytes()).0;
        let is_loopback = |name| LOOPBACK.iter().any(|known| is(name, known));
        is(name, own) || is_loopback(name) && is_loopback(own)
    }

    /// A cookie for the service's own name becomes one for the client's.
    fn cookie(&self, value: &[u8]) -> Option<Vec<u8>> {
        let domain = |part: &[u8]| {
            let (name, domain) = part.trim_ascii().split_at_checked(DOMAIN.len())?;
            let domain = domain.strip_prefix(b".").unwrap_or(domain);
            (self.is_own(domain) && is(name, DOMAIN)).then_some(())
        };
        let parts = || value.split(|b| *b == b';');
        parts().skip(1).find_map(domain)?;
        let rewrite = [b" ", DOMAIN, split_host(&self.client).0].concat();
        let parts: Vec<&[u8]> =
            parts().map(|part| domain(part).map_or(part, |()| &rewrite[..])).collect();
        Some(parts.join(&b';'))
    }
}

/// The scheme of a URL of HTTP, which may be left out; its host and port; and what follows.
fn split_url(url: &[u8]) -> Option<(&[u8], &[u8], &[u8])> {
    let (scheme, rest) = url.split_at_checked(url.iter().position(|b| b":/".contains(b))?)?;
    let http = is(scheme, b"http") || is(scheme, b"https");
    let rest = if http { rest.strip_prefix(b"://") } else { url.strip_prefix(b"//") }?;
    let end = rest.iter().position(|b| b"/?#>'\"".contains(b)).unwrap_or(rest.len());
    let (authority, rest) = rest.split_at_checked(end)?;
    Some((scheme, authority, rest))
}

/// A host and port without the port that nobody writes.
fn bare(authority: &[u8]) -> &[u8] {
    let usual = [&b":80"[..], b":443"];
    usual.iter().find_map(|port| authority.strip_suffix(*port)).unwrap_or(authority)
}

/// A host, and its port with the colon.
fn split_host(authority: &[u8]) -> (&[u8], &[u8]) {
    let colon = authority.iter().rposition(|b| *b == b':').filter(|_| !authority.ends_with(b"]"));
    authority.split_at(colon.unwrap_or(authority.len()))
}

const LOOPBACK: [&[u8]; 3] = [b"localhost", b"127.0.0.1", b"[::1]"];
const DOMAIN: &[u8] = b"domain=";
/// Bytes of a scheme, the longest name of a host and a port. A response may repeat them many times.
const ORIGIN_MAX: usize = 5 + 255 + 6;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::head::Fields;
    use http::{Method, StatusCode};

    const SHOP: &[u8] = b"shop.example.com:8001";

    fn told(fields: &[(&str, &str)]) -> (RequestHead, Option<Box<HostRewrite>>) {
        let mut all = Fields::new();
        all.push(b"host", SHOP);
        for (name, value) in fields {
            all.push(name.as_bytes(), value.as_bytes());
        }
        let mut head = RequestHead::new(Method::POST, b"/", all);
        let rewrite = HostRewrite::request(&mut head, "localhost:3000", "127.0.0.1:8080", false);
        (head, rewrite)
    }

    #[test]
    fn a_service_hears_its_own_name_where_the_client_says_the_one_that_it_asked() {
        let (head, _) = told(&[
            ("Origin", "http://SHOP.example.com:8001"),
            ("Referer", "http://shop.example.com:8001/a?b"),
            ("Destination", "http://shop.example.com:8001/c"),
        ]);
        assert_eq!(head.fields.get("destination"), Some(&b"http://localhost:3000/c"[..]));
        assert_eq!(head.fields.get("host"), Some(&b"localhost:3000"[..]));
        assert_eq!(head.fields.get("origin"), Some(&b"http://localhost:3000"[..]));
        assert_eq!(head.fields.get("referer"), Some(&b"http://localhost:3000/a?b"[..]));
        for other in ["http://evil.example", "null", "https://shop.example.com:8001", "http://x"] {
            let (head, _) = told(&[("Origin", other)]);
            assert_eq!(head.fields.get("origin"), Some(other.as_bytes()), "of others nothing");
        }
    }

    #[test]
    fn what_is_too_long_for_a_host_is_put_into_no_response() {
        let (head, rewrite) = told(&[("X-Forwarded-Host", &"a".repeat(ORIGIN_MAX))]);
        assert_eq!(head.fields.get("host"), Some(&b"localhost:3000"[..]));
        assert!(rewrite.is_none());
    }

    #[test]
    fn a_client_is_sent_where_it_came_from() {
        let (_, rewrite) = told(&[("X-Forwarded-Proto", "https")]);
        let answered = |name: &str, value: &str| {
            let mut fields = Fields::new();
            fields.push(name.as_bytes(), value.as_bytes());
            let mut head = ResponseHead::new(StatusCode::FOUND, b"", fields);
            rewrite.as_ref().unwrap().response(&mut head);
            String::from_utf8(head.fields.iter().next().unwrap().1.to_vec()).unwrap()
        };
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
            ("Refresh", "0; url='URL'"),
        ] {
            assert_eq!(answered(name, &value.replace("URL", own)), value.replace("URL", home));
        }
        let cookie = "a=b; Path=/; Domain=.localhost; Secure";
        let ours = "a=b; Path=/; domain=shop.example.com; Secure";
        assert_eq!(answered("Set-Cookie", cookie), ours);
        assert_eq!(answered("Set-Cookie", "a=localhost"), "a=localhost");
    }
}
