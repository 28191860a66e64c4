//! Header rewriting for the requests and responses that a node proxies.

use crate::basics::prelude::*;
use crate::basics::seed::splitmix64;
use crate::node::model::config::{NodeConfig, Proxies};
use crate::protocols::bearer::is_api_key;
use crate::protocols::head::{
    Absolute, Fields, Line, RequestHead, ResponseHead, elements, is_valid_authority,
};
use crate::protocols::http1::rules;
use data_encoding::{BASE64, HEXLOWER};
use http::{Method, Version};

/// Prepares a client request for the upstream: removes hop-by-hop headers and adds forwarding
/// headers (RFC 9110, section 7.6).
pub(super) fn rewrite_request(head: &mut RequestHead, context: &RequestContext<'_>) {
    to_origin_form(head);
    let fields = &mut head.fields;
    let proxied =
        if context.is_trusted_proxy { ProxyHeaders::read(fields) } else { ProxyHeaders::default() };
    let client =
        context.is_trusted_proxy.then(|| context.proxies.client_address(context.peer, fields));
    // Most proxies pass a client's own `X-Real-IP` through, so keep it only if it matches the
    // client address.
    let real = client.flatten().filter(|client| {
        let claimed =
            fields.single_value("x-real-ip").and_then(|text| core::str::from_utf8(text).ok());
        claimed
            .and_then(|text| text.parse::<IpAddr>().ok())
            .is_some_and(|claimed| claimed.to_canonical() == *client)
    });
    // The node never sends trailers to an HTTP/1.0 client.
    let trailers = context.version != Version::HTTP_10 && rules::accepts_trailers(fields);
    // Admission has removed the node's own password, so this one is for the agent. A token is not.
    let is_password = |line: &Line| {
        let value = fields.bytes_at(line.value);
        let has_scheme = |scheme: &[u8]| {
            value.get(..scheme.len()).is_some_and(|start| start.eq_ignore_ascii_case(scheme))
        };
        has_scheme(b"basic ") || is_api_key(value) && has_scheme(b"bearer ")
    };
    let password = fields.find_line(rules::PICO_AUTHORIZATION_HEADER).filter(is_password);
    rules::strip_hop_by_hop_with(fields, context.upgrade, |name| {
        rules::is_pico_header(name) || rules::is_forwarding_header(name)
    });
    if let Some(password) = password {
        fields.push_line(password);
    }
    if trailers {
        rules::accept_trailers(fields);
    }
    let host = fields.find_line("host").map(|line| line.value);
    let client =
        client.map(|address| address.map_or_else(|| "unknown".into(), |ip| format!("{ip}")));
    if let Some(client) = &client {
        fields.push(rules::CLIENT_IP_HEADER.as_bytes(), client.as_bytes());
    }
    if let Some(real) = real {
        fields.push(b"X-Real-IP", format!("{real}").as_bytes());
    }
    if context.config.forward_client_cert {
        forward_client_cert(fields, context);
    }
    if context.version == Version::HTTP_10 {
        // `Expect` is ignored in HTTP/1.0, but would take effect once forwarded as HTTP/1.1 (RFC
        // 9110, section 10.1.1).
        fields.retain(|name, _| !name.eq_ignore_ascii_case(b"expect"));
    }
    if context.config.via {
        push_via(fields, version_number(context.version), &context.config.node_id);
    } else {
        // Some services send less content or disable compression when a request has a `Via` header.
        fields.push(b"CDN-Loop", CDN_LOOP_ID);
    }
    proxied.other_headers.iter().for_each(|line| fields.push_line(*line));
    match client.filter(|_| context.forwards_only_client) {
        Some(client) => fields.push(b"X-Forwarded-For", client.as_bytes()),
        None => {
            fields.push_parts(
                b"X-Forwarded-For",
                &[&proxied.forwarded_for, context.peer_text.as_bytes()],
            );
        }
    }
    fields
        .push(b"X-Forwarded-Proto", proxied.scheme.as_deref().unwrap_or(context.scheme.as_bytes()));
    if let Some(value) = proxied.host.map(|host| fields.append_to_buffer(&host)).or(host) {
        fields.push_with_value_span(b"X-Forwarded-Host", value);
    }
    fields.push(b"X-Request-Id", context.request_id.as_bytes());
}

/// Forwards the client certificate in `Client-Cert`, and removes any such headers that the client
/// sent itself (RFC 9440). A trusted proxy's headers are kept, but only in their standard spelling.
fn forward_client_cert(fields: &mut Fields, context: &RequestContext<'_>) {
    let is_untrusted = |name: &[u8]| {
        [&b"client-cert"[..], b"client-cert-chain"].iter().any(|other| {
            rules::normalizes_to(name, other)
                && !(context.is_trusted_proxy && name.eq_ignore_ascii_case(other))
        })
    };
    fields.retain(|name, _| !is_untrusted(name));
    if let Some(certificate) = context.client_certificate.filter(|_| !context.is_trusted_proxy) {
        fields.push(b"Client-Cert", format!(":{}:", BASE64.encode(certificate)).as_bytes());
    }
}

/// The `X-Forwarded-*` headers from a trusted proxy in front of this node.
#[derive(Default)]
struct ProxyHeaders {
    /// The `X-Forwarded-For` values, each followed by a comma and a space.
    forwarded_for: Vec<u8>,
    /// The scheme that the client used.
    scheme: Option<Vec<u8>>,
    /// The host that the client requested.
    host: Option<Vec<u8>>,
    /// The remaining headers, such as `X-Forwarded-User`, `X-Forwarded-Prefix` and
    /// `X-Forwarded-Port`.
    other_headers: Vec<Line>,
}

impl ProxyHeaders {
    /// Reads the `X-Forwarded-*` headers.
    ///
    /// This must run before the headers named in `Connection` are removed. Otherwise a client whose
    /// proxy passes `Connection` through could erase the forwarding chain. Only the standard
    /// spellings are read, because only those are known to come from the proxy. Of several schemes
    /// or hosts the last one is used, because earlier ones may come from the client.
    fn read(fields: &Fields) -> Self {
        let mut forwarded_for = Vec::new();
        for part in fields.all("x-forwarded-for").filter(|part| !part.is_empty()) {
            forwarded_for.extend_from_slice(part);
            forwarded_for.extend_from_slice(b", ");
        }
        let last = |name| fields.all(name).flat_map(elements).last();
        let scheme = last("x-forwarded-proto").filter(|scheme| is_valid_scheme(scheme));
        let host = last("x-forwarded-host").filter(|host| is_valid_authority(host));
        let others = fields.lines().filter(|(name, _)| {
            let start = name.get(..FORWARDED_PREFIX.len());
            let known = [&b"x-forwarded-for"[..], b"x-forwarded-proto", b"x-forwarded-host"];
            start.is_some_and(|start| start.eq_ignore_ascii_case(FORWARDED_PREFIX))
                && !known.iter().any(|known| rules::normalizes_to(name, known))
        });
        let others = others.map(|(_, line)| line).collect();
        Self {
            forwarded_for,
            scheme: scheme.map(<[u8]>::to_vec),
            host: host.map(<[u8]>::to_vec),
            other_headers: others,
        }
    }
}

const FORWARDED_PREFIX: &[u8] = b"x-forwarded-";

/// Pico's identifier in the `CDN-Loop` header (RFC 8586).
pub(super) const CDN_LOOP_ID: &[u8] = b"pico";

/// Returns whether `scheme` is a syntactically valid URI scheme (RFC 3986, section 3.1).
fn is_valid_scheme(scheme: &[u8]) -> bool {
    let first = scheme.first().is_some_and(u8::is_ascii_alphabetic);
    first && scheme.iter().all(|b| b.is_ascii_alphanumeric() || b"+-.".contains(b))
}

/// Returns the version number as it appears after `HTTP/`.
pub(super) fn version_number(version: Version) -> &'static str {
    match version {
        Version::HTTP_10 => "1.0",
        Version::HTTP_2 => "2.0",
        _ => "1.1",
    }
}

/// Converts an absolute-form request target to origin form, and moves its authority into `Host`
/// (RFC 9112, sections 3.2.1, 3.2.2 and 3.2.4). Later hops then see only one host.
fn to_origin_form(head: &mut RequestHead) {
    let Ok(Some(Absolute { authority, origin })) = head.absolute() else { return };
    let authority = authority.to_vec();
    let target = match origin {
        [] if head.method == Method::OPTIONS => b"*".to_vec(),
        [b'/', ..] => origin.to_vec(),
        [..] => [b"/", origin].concat(),
    };
    head.fields.set(b"Host", &authority);
    head.set_target(&target);
}

/// Prepares an upstream's response for the client.
pub(super) fn rewrite_response(head: &mut ResponseHead, config: &NodeConfig) {
    rules::strip_hop_by_hop_with(
        &mut head.fields,
        rules::upgrades(head.status),
        rules::is_pico_header,
    );
    if config.via && !head.status.is_informational() {
        push_via(&mut head.fields, "1.1", &config.node_id);
    }
}

/// Adds a `Via` header for a message that this node received with HTTP `version`.
fn push_via(fields: &mut Fields, version: &str, node: &str) {
    fields.push_parts(b"Via", &[version, " ", node].map(str::as_bytes));
}

/// The connection details and settings needed to add forwarding headers to a request.
pub(super) struct RequestContext<'a> {
    /// The node's settings.
    pub(super) config: &'a NodeConfig,
    pub(super) proxies: Proxies<'a>,
    /// The IP address of the connection's peer.
    pub(super) peer: IpAddr,
    /// The peer's address as text, for `X-Forwarded-For`.
    pub(super) peer_text: &'a str,
    /// The scheme of the connection: `http` or `https`.
    pub(super) scheme: &'static str,
    /// Whether the peer is a trusted proxy.
    pub(super) is_trusted_proxy: bool,
    /// Whether `X-Forwarded-For` omits the trusted proxies, and all that precedes the client.
    pub(super) forwards_only_client: bool,
    /// The HTTP version of the request.
    pub(super) version: Version,
    /// Whether the request offers a protocol upgrade.
    pub(super) upgrade: bool,
    /// The client certificate, if one was presented.
    pub(super) client_certificate: Option<&'a [u8]>,
    /// The request's ID.
    pub(super) request_id: &'a str,
}

/// Returns the client's `X-Request-Id` if it is short and has only safe characters, and generates
/// an ID otherwise.
pub(super) fn request_id(fields: &Fields, salt: u64) -> String {
    let plain = |b: &u8| b.is_ascii_alphanumeric() || b"-._~+/=:;@{|}".contains(b);
    let mut given = fields.all("x-request-id");
    match (given.next(), given.next()) {
        (Some(id), None) if (1..=128).contains(&id.len()) && id.iter().all(plain) => {
            id.iter().copied().map(char::from).collect()
        }
        _ => generate_request_id(salt),
    }
}

/// Generates a request ID from `salt`. Different salts give different IDs.
pub(super) fn generate_request_id(salt: u64) -> String {
    HEXLOWER.encode_mut_str(&splitmix64(salt).to_be_bytes(), &mut [0; 16]).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    type List = &'static [(&'static str, &'static str)];

    /// Builds a request with the given target and headers, and returns its head as rewritten for
    /// the upstream.
    fn forwarded(method: Method, target: &[u8], list: &[(&str, &str)]) -> RequestHead {
        forwarded_by(false, method, target, list)
    }

    fn forwarded_by(
        trusted: bool,
        method: Method,
        target: &[u8],
        list: &[(&str, &str)],
    ) -> RequestHead {
        let mut fields = Fields::new();
        for (name, value) in list {
            fields.push(name.as_bytes(), value.as_bytes());
        }
        let mut head = RequestHead::new(method, target, fields);
        let trusted_proxies =
            trusted.then(|| "192.0.2.0/24".parse().unwrap()).into_iter().collect();
        let config = NodeConfig { node_id: "n".into(), trusted_proxies, ..NodeConfig::for_test() };
        let networks = crate::node::model::config::ProxyNetworks::new(&config);
        let context = RequestContext {
            config: &config,
            proxies: config.proxies(&networks),
            peer: IpAddr::from([192, 0, 2, 1]),
            peer_text: "192.0.2.1",
            scheme: "http",
            is_trusted_proxy: trusted,
            forwards_only_client: false,
            version: Version::HTTP_11,
            upgrade: false,
            client_certificate: None,
            request_id: "id",
        };
        rewrite_request(&mut head, &context);
        head
    }

    #[test]
    fn an_absolute_target_becomes_origin_form_and_its_authority_the_host() {
        for (method, target, origin) in [
            (Method::GET, "http://b.c:80/p?q", "/p?q"),
            (Method::GET, "HTTPS://b.c:80?q", "/?q"),
            (Method::GET, "http://b.c:80", "/"),
            (Method::OPTIONS, "http://b.c:80", "*"),
            (Method::OPTIONS, "http://b.c:80/", "/"),
        ] {
            let head = forwarded(method, target.as_bytes(), &[("X", "y"), ("host", "a")]);
            assert_eq!(head.target(), origin.as_bytes(), "{target}");
            assert!(head.fields.all("host").eq([b"b.c:80"]), "{head:?}");
            assert_eq!(head.fields.get("x-forwarded-host"), Some(&b"b.c:80"[..]));
        }
        let old = forwarded(Method::GET, b"http://b/", &[]);
        assert_eq!(old.fields.get("host"), Some(&b"b"[..]));
        let plain = forwarded(Method::GET, b"/http://b/", &[("Host", "a")]);
        assert_eq!(plain.target(), b"/http://b/");
        assert_eq!(plain.fields.get("x-forwarded-host"), Some(&b"a"[..]));
    }

    #[test]
    fn untrusted_forwarding_headers_are_removed_in_any_spelling() {
        let head = forwarded(
            Method::GET,
            b"/",
            &[
                ("Host", "a"),
                ("Forwarded", "for=1"),
                ("X-Real-IP", "1"),
                ("x_real_ip", "1"),
                ("X-Forwarded-For", "1"),
                ("X_Forwarded_For", "1"),
                ("X-Forwarded_Proto", "https"),
                ("X-Forwarded-Port", "1"),
                ("X-Forwarded-Host", "1"),
                ("X_Request_Id", "1"),
                ("X_Pico_Endpoint", "1"),
                ("X-Pico-Endpoint", "1"),
                ("X_Forwarded", "stays"),
                ("X-Forwarder", "stays"),
                ("X-Picot", "stays"),
            ],
        );
        let names = head.fields.iter().map(|(name, _)| String::from_utf8_lossy(name));
        let names: alloc::vec::Vec<_> = names.collect();
        let (old, new) = names.split_at(4);
        assert_eq!(old, ["Host", "X_Forwarded", "X-Forwarder", "X-Picot"]);
        let expected = [
            "CDN-Loop",
            "X-Forwarded-For",
            "X-Forwarded-Proto",
            "X-Forwarded-Host",
            "X-Request-Id",
        ];
        assert_eq!(new, expected);
        assert_eq!(head.fields.get("x-forwarded-for"), Some(&b"192.0.2.1"[..]));
    }
    #[test]
    fn valid_forwarding_headers_from_a_trusted_proxy_are_kept() {
        const FOR: &str = "X-Forwarded-For";
        const PROTO: &str = "x-forwarded-proto";
        const HOST: &str = "X-FORWARDED-HOST";
        let ours: [&str; 3] = ["192.0.2.1", "http", "a"];
        let users = forwarded_by(
            true,
            Method::GET,
            b"/",
            &[
                ("X-Forwarded-User", "ann"),
                ("x-forwarded-groups", "a"),
                ("x-forwarded-groups", "b"),
                ("X-Forwarded_User", "eve"),
                ("Connection", "x-forwarded-user"),
            ],
        );
        assert!(users.fields.all("x-forwarded-user").eq([b"ann"]), "{users:?}");
        assert!(users.fields.all("x-forwarded-groups").eq([b"a", b"b"]), "{users:?}");
        assert!(users.fields.iter().all(|(name, _)| name != b"X-Forwarded_User"), "{users:?}");
        for (claimed, passes) in [("2001:db8::1", true), ("2001:db8::2", false)] {
            let list = [(FOR, "2001:db8::1"), ("X-Real-IP", claimed)];
            let head = forwarded_by(true, Method::GET, b"/", &list);
            assert_eq!(head.fields.get("x-real-ip"), passes.then_some(claimed.as_bytes()));
        }
        let expected: &[(List, [&str; 3])] = &[
            (&[], ours),
            (&[(FOR, "1")], ["1, 192.0.2.1", "http", "a"]),
            (&[(FOR, "1, ::1"), (FOR, ""), (FOR, "x y")], ["1, ::1, x y, 192.0.2.1", "http", "a"]),
            (&[(FOR, "1"), ("Connection", "x-forwarded-for")], ["1, 192.0.2.1", "http", "a"]),
            (&[("X_Forwarded_For", "1"), ("X_Forwarded-Proto", "https")], ours),
            (&[(PROTO, "https"), (HOST, "b.c:1")], ["192.0.2.1", "https", "b.c:1"]),
            (
                &[(PROTO, "https"), (PROTO, "https"), (HOST, "b"), (HOST, "c")],
                ["192.0.2.1", "https", "c"],
            ),
            (&[(PROTO, "https,http"), (HOST, "b, c")], ["192.0.2.1", "http", "c"]),
            (&[(PROTO, ""), (HOST, "")], ours),
            (&[(HOST, "u@b"), ("Forwarded", "for=1"), ("X-Real-IP", "1")], ours),
        ];
        for (list, [chain, scheme, host]) in expected {
            let list = [&[("Host", "a")], *list].concat();
            let head = forwarded_by(true, Method::GET, b"/", &list);
            let all = |name| head.fields.all(name).collect::<Vec<_>>();
            assert_eq!(all("x-forwarded-for"), [chain.as_bytes()], "{list:?}");
            assert_eq!(all("x-forwarded-proto"), [scheme.as_bytes()], "{list:?}");
            assert_eq!(all("x-forwarded-host"), [host.as_bytes()], "{list:?}");
            let plain = |name: &[u8]| !name.contains(&b'_');
            assert!(head.fields.iter().all(|(name, _)| plain(name)), "{head:?}");
            assert!(all("forwarded").is_empty() && all("x-real-ip").is_empty(), "{head:?}");
        }
    }
}
