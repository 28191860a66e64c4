//! Rules for which header and trailer fields an intermediary forwards (RFC 9110, section 7.6).

use crate::basics::prelude::*;
pub(crate) use crate::protocols::head::same_name as is;
use crate::protocols::head::{
    Fields, ResponseHead, elements, is_grpc, parse_forwarded_ip, valid_name,
};
use http::StatusCode;

/// Removes hop-by-hop headers and the headers that `Connection` lists (RFC 9110, section 7.6.1).
///
/// Keeps these headers:
///
/// - `Upgrade`, if `upgrade` is set because an upgrade is in progress or [required](upgrades).
/// - `Content-Length` and `Host`, even if `Connection` lists them, because removing them would
///   change the meaning of the message.
/// - `Trailer`, because Pico forwards trailers. To forward `TE: trailers` too, call
///   [`accepts_trailers`] before this function and [`accept_trailers`] after it.
/// - `Proxy-Authenticate` and `Proxy-Authorization`. They concern the client and the proxy that
///   requested credentials (RFC 9110, section 11.7), which is never Pico.
pub fn strip_hop_by_hop(fields: &mut Fields, upgrade: bool) {
    strip_hop_by_hop_with(fields, upgrade, |_| false);
}

/// Like [`strip_hop_by_hop`], but also removes the fields whose names match the predicate `ours`.
/// The predicate is not called for known end-to-end fields.
pub(crate) fn strip_hop_by_hop_with(
    fields: &mut Fields,
    upgrade: bool,
    ours: impl Fn(&[u8]) -> bool,
) {
    let named = ConnectionOptions::from_headers(fields);
    let is_upgrade = |name: &[u8]| is(name, b"upgrade");
    fields.retain_by_name(|name| {
        if is_upgrade(name) { upgrade } else { !is_hop_by_hop(name) && !ours(name) }
    });
    if !named.0.is_empty() {
        fields.retain(|name, _| is_upgrade(name) || !named.contains(name));
    }
}

/// Returns whether a response with this status needs its `Upgrade` header forwarded (RFC 9110,
/// section 7.8). With any other status, the header only advertises what the sender supports on its
/// own connection.
pub fn upgrades(status: StatusCode) -> bool {
    [StatusCode::SWITCHING_PROTOCOLS, StatusCode::UPGRADE_REQUIRED].contains(&status)
}

/// Returns whether the sender of these headers accepts trailers (RFC 9110, section 10.1.4).
///
/// `TE` is hop-by-hop, so `Connection` must list it. Otherwise the header came from an earlier hop,
/// through an intermediary that does not understand it and may discard trailers.
pub fn accepts_trailers(fields: &Fields) -> bool {
    fields.has_token("te", "trailers") && fields.has_token("connection", "te")
}

/// Adds `TE: trailers`, which signals to the next hop that trailers will not be discarded.
///
/// Call this after the previous hop's headers were [stripped]. Any transfer codings in that hop's
/// `TE` are irrelevant to the next hop.
///
/// [stripped]: strip_hop_by_hop
pub fn accept_trailers(fields: &mut Fields) {
    fields.push(b"TE", TE_TRAILERS);
}

/// Returns whether the headers have the `TE: trailers` that [`accept_trailers`] adds.
pub(crate) fn has_te_trailers(fields: &Fields) -> bool {
    fields.get("te") == Some(TE_TRAILERS)
}

/// Returns whether a request uses connection-bound authentication. With NTLM and Negotiate (RFC
/// 4559, section 6), a server may treat all later requests on the connection as coming from the
/// same user.
pub(crate) fn uses_connection_auth(fields: &Fields) -> bool {
    let mut values = fields.all("authorization").chain(fields.all("proxy-authorization"));
    values.any(|list| elements(list).any(is_connection_bound))
}

/// Returns whether a response is an NTLM or Negotiate challenge, which the client must answer on
/// the same connection.
pub(crate) fn is_connection_auth_challenge(head: &ResponseHead) -> bool {
    let mut schemes = head.fields.all("www-authenticate").flat_map(elements);
    head.status == StatusCode::UNAUTHORIZED
        && schemes.any(|scheme| is_connection_bound(scheme) && scheme.contains(&b' '))
}

/// Returns whether the sender of a final response may still read the rest of the request body (RFC
/// 9110, section 7.5). Any other status rejects that body, and a gRPC response ends its call.
pub(crate) fn accepts_request_body(head: &ResponseHead) -> bool {
    head.status.is_success() && !is_grpc(&head.fields) || is_connection_auth_challenge(head)
}

fn is_connection_bound(credentials: &[u8]) -> bool {
    let scheme = credentials.split(u8::is_ascii_whitespace).next().unwrap_or_default();
    is(scheme, b"ntlm") || is(scheme, b"negotiate")
}

/// The field names that a `Connection` header lists, in lowercase and sorted. Excludes `close`,
/// `keep-alive`, and the protected fields `Content-Length` and `Host`.
#[derive(PartialEq, Eq, Debug, Default)]
pub(crate) struct ConnectionOptions(Vec<Vec<u8>>);

impl ConnectionOptions {
    /// Collects the names from a head's `Connection` headers. They also apply to the message's
    /// trailers.
    pub(crate) fn from_headers(fields: &Fields) -> Self {
        if fields.all("connection").all(|options| is(options, b"keep-alive")) {
            return Self::default();
        }
        let kept: [&[u8]; 4] = [b"close", b"keep-alive", b"content-length", b"host"];
        let options = fields.all("connection").flat_map(elements);
        let names =
            options.filter(|name| valid_name(name) && !kept.iter().any(|other| is(name, other)));
        let mut names: Vec<_> = names.map(<[u8]>::to_ascii_lowercase).collect();
        names.sort_unstable();
        Self(names)
    }

    /// Removes the fields that the `Connection` header lists from a trailer section.
    pub(crate) fn strip(&self, trailers: &mut Fields) {
        if !self.0.is_empty() {
            trailers.retain(|name, _| !self.contains(name));
        }
    }

    /// Returns whether `Connection` lists `name`.
    pub(crate) fn contains(&self, name: &[u8]) -> bool {
        let lower =
            |other: &Vec<u8>| other.iter().copied().cmp(name.iter().map(u8::to_ascii_lowercase));
        self.0.binary_search_by(lower).is_ok()
    }
}

/// Returns whether `Connection` has at most [`CONNECTION_OPTIONS_MAX`] options. No legitimate
/// message lists more options than a head can have fields.
pub(crate) fn connection_options_within_limit(fields: &Fields) -> bool {
    let lists = || fields.all("connection");
    lists().map(<[u8]>::len).sum::<usize>() <= CONNECTION_OPTIONS_MAX
        || lists().flat_map(elements).nth(CONNECTION_OPTIONS_MAX).is_none()
}

/// Removes the fields that are not allowed in trailers (RFC 9110, section 6.5.1). Otherwise such
/// fields could bypass header validation, because some recipients merge trailers into the headers.
pub fn strip_trailers(fields: &mut Fields) {
    fields.retain(|name, _| is_allowed_in_trailers(name));
}

/// Like [`strip_trailers`], for a response. Trailers with `grpc-status` are gRPC metadata, which
/// may have any name and is never merged into the headers, so fewer fields are removed.
pub(crate) fn strip_response_trailers(fields: &mut Fields) {
    if fields.get("grpc-status").is_none() {
        return strip_trailers(fields);
    }
    strip_hop_by_hop_with(fields, false, |name| {
        is_pico_header(name) || is(name, b"content-length")
    });
}

/// Returns whether a field is allowed in trailers. Framing, routing, hop-by-hop, forwarding,
/// authentication and message control fields are not.
pub(crate) fn is_allowed_in_trailers(name: &[u8]) -> bool {
    const FORBIDDEN_TRAILERS: [&[u8]; 32] = [
        b"age",
        b"authorization",
        b"cache-control",
        b"client-cert",
        b"client-cert-chain",
        b"content-encoding",
        b"content-length",
        b"content-range",
        b"content-type",
        b"cookie",
        b"expect",
        b"expires",
        b"host",
        b"if-match",
        b"if-modified-since",
        b"if-none-match",
        b"if-range",
        b"if-unmodified-since",
        b"location",
        b"max-forwards",
        b"pragma",
        b"proxy-authenticate",
        b"proxy-authorization",
        b"range",
        b"retry-after",
        b"set-cookie",
        b"trailer",
        b"upgrade",
        b"vary",
        b"via",
        b"warning",
        b"www-authenticate",
    ];
    let early = FORBIDDEN_TRAILERS.iter().any(|other| normalizes_to(name, other));
    !early && !is_hop_by_hop(name) && !is_pico_header(name) && !is_forwarding_header(name)
}

/// The internal header that carries the ID of the client's connection, in hexadecimal. The node
/// that the client connected to sets it after NTLM or Negotiate authentication. The agent then
/// keeps using the same connection to the service, to which that authentication is bound.
pub(crate) const CONNECTION_ID_HEADER: &str = "x-pico-connection";

/// The internal header that passes the client's IP address from the node to the agent when the
/// client is behind a trusted proxy. If this header is absent, `X-Forwarded-For` contains only the
/// client's address.
pub(crate) const CLIENT_IP_HEADER: &str = "x-pico-client";

/// The internal header that passes to the agent the addresses for which a local proxy that is not
/// trusted claims to act.
pub(crate) const FORWARDED_HEADER: &str = "x-pico-forwarded";

/// The header in which a client sends credentials for Pico, if `Authorization` is for the service.
/// A node passes it to the agent if it has a password that is not for the node.
pub(crate) const PICO_AUTHORIZATION_HEADER: &str = "x-pico-authorization";

/// The header of a TCP call that carries the client's address and the address it connected to.
pub(crate) const ADDRESSES_HEADER: &str = "x-pico-addresses";

/// The header of a TCP call that identifies the user whose token the entry node has verified.
pub(crate) const USER_HEADER: &str = "x-pico-user";

/// The header of a TCP call that names the user whose login the entry node has verified.
pub(crate) const COLLEAGUE_HEADER: &str = "x-pico-colleague";

/// The internal header that carries the identity in a session that the entry node has verified.
pub(crate) const IDENTITY_HEADER: &str = "x-pico-identity";

/// The internal header by which the nodes on a call's path announce that they keep forwarding the
/// request body after the end of the response. In a response, it asks them to do so.
pub(crate) const DUPLEX_HEADER: &str = "x-pico-duplex";

/// The internal response header that carries the error code when an agent denies a request, so that
/// the node can send a browser its error page instead.
#[doc(hidden)]
pub const ERROR_HEADER: &str = "x-pico-error";

/// The header that negotiates and resumes a TCP connection (`spec/resumption.md`).
pub(crate) const RESUME_HEADER: &str = "x-pico-resume";
/// The header in which an attempt to resume states how long its agent has been silent.
pub(crate) const SILENCE_HEADER: &str = "x-pico-silence";

/// The header that states whether the entry node has checked a call (`spec/link.md`).
pub(crate) const CHECKED_HEADER: &str = "x-pico-checked";

/// The header that names the entry node of a UDP flow (`spec/udp.md`).
pub(crate) const ENTRY_HEADER: &str = "x-pico-entry";
/// The header with which a UDP flow asks only for an existing session.
pub(crate) const SESSION_HEADER: &str = "x-pico-session";

/// The header that names a replica, in a handshake or as the recipient of a call.
pub(crate) const REPLICA_HEADER: &str = "x-pico-replica";

/// Returns the address of a forwarded request's client, unless the entry node does not know it.
pub(crate) fn client_ip(fields: &Fields) -> Option<IpAddr> {
    // The node appends its own peer to `X-Forwarded-For`. Earlier entries can be forged.
    let last_hop = || fields.all("x-forwarded-for").last()?.rsplit(|byte| *byte == b',').next();
    parse_forwarded_ip(fields.get(CLIENT_IP_HEADER).or_else(last_hop)?.trim_ascii())
}

/// Returns whether a field is one of the internal headers that travel to the agent's tunnel.
pub(crate) fn is_header_for_agent(name: &[u8]) -> bool {
    [
        CONNECTION_ID_HEADER,
        CLIENT_IP_HEADER,
        FORWARDED_HEADER,
        PICO_AUTHORIZATION_HEADER,
        ADDRESSES_HEADER,
        USER_HEADER,
        DUPLEX_HEADER,
        RESUME_HEADER,
        SILENCE_HEADER,
        IDENTITY_HEADER,
        ENTRY_HEADER,
        SESSION_HEADER,
        CHECKED_HEADER,
        COLLEAGUE_HEADER,
        REPLICA_HEADER,
    ]
    .iter()
    .any(|known| is(name, known.as_bytes()))
}

/// Returns whether a field name is reserved for Pico (`x-pico-*`).
pub(crate) fn is_pico_header(name: &[u8]) -> bool {
    name.get(..7).is_some_and(|start| normalizes_to(start, b"x-pico-"))
}

/// Returns whether a field is a forwarding header, such as `Forwarded` or `X-Forwarded-For`, in
/// which a proxy describes the client. A client must not be able to set such a header.
pub(crate) fn is_forwarding_header(name: &[u8]) -> bool {
    normalizes_to(name, b"forwarded")
        || normalizes_to(name, b"x-real-ip")
        || normalizes_to(name, b"x-request-id")
        || name.get(..12).is_some_and(|start| normalizes_to(start, b"x-forwarded-"))
}

/// Returns whether a field is hop-by-hop. `Upgrade` is excluded, because callers handle it
/// separately.
pub(crate) fn is_hop_by_hop(name: &[u8]) -> bool {
    match name.len() {
        2 => is(name, b"te"),
        10 => is(name, b"connection") || normalizes_to(name, b"keep-alive"),
        14 => normalizes_to(name, b"http2-settings"),
        16 => normalizes_to(name, b"proxy-connection"),
        17 => normalizes_to(name, b"transfer-encoding"),
        _ => false,
    }
}

/// Returns whether a field is one that some services use to override the request's method or path,
/// such as `X-HTTP-Method-Override`.
pub(crate) fn is_override_header(name: &[u8]) -> bool {
    const OVERRIDES: [&[u8]; 7] = [
        // WSGI servers remove this prefix from the path.
        b"script-name",
        b"x-script-name",
        b"x-original-url",
        b"x-rewrite-url",
        b"x-http-method",
        b"x-http-method-override",
        b"x-method-override",
    ];
    OVERRIDES.iter().any(|other| normalizes_to(name, other))
}

/// Returns whether a field name is a variant of a framing header, such as `Content_Length`, which
/// some services would mistake for the real header.
pub(crate) fn resembles_framing_header(name: &[u8]) -> bool {
    let seems = |other: &[u8]| normalizes_to(name, other) && !is(name, other);
    match name.len() {
        14 => seems(b"content-length"),
        17 => seems(b"transfer-encoding"),
        _ => false,
    }
}

/// Returns whether `name` equals `other` after header name normalization. `other` must be lowercase
/// and contain no punctuation except `-`.
///
/// Services behind CGI and similar interfaces convert header names to variable names. Some then
/// treat `_` like `-`, and some do so for every character that is not a letter or digit.
#[inline]
pub(crate) fn normalizes_to(name: &[u8], other: &[u8]) -> bool {
    // Fast path: most names differ in the first letter, or in the letter after `x-`.
    let may_be = |at: usize| {
        name.get(at).zip(other.get(at)).is_none_or(|(a, b)| a | 0x20 == *b || *b == b'-')
    };
    name.len() == other.len() && may_be(0) && may_be(2) && eq_normalized(name, other)
}

#[inline(never)]
fn eq_normalized(name: &[u8], other: &[u8]) -> bool {
    let plain =
        |byte: &u8| if byte.is_ascii_alphanumeric() { byte.to_ascii_lowercase() } else { b'-' };
    name == other || name.iter().zip(other).all(|(byte, known)| plain(byte) == *known)
}

/// The `TE` value that indicates support for trailers.
const TE_TRAILERS: &[u8] = b"trailers";

/// Maximum total number of options in a head's `Connection` headers. Equal to the default of
/// [`Limits::head_fields`](crate::Limits::head_fields).
const CONNECTION_OPTIONS_MAX: usize = 100;

/// Maximum number of interim responses per request. It is far above any legitimate use, and stops a
/// service from delaying its final response forever.
pub(crate) const INTERIM_RESPONSES_MAX: usize = 1000;
