//! What an intermediary must and must not forward (RFC 9110, section 7.6).

pub(crate) use crate::head::same_name as is;
use crate::head::{Fields, ResponseHead, elements, valid_name};
use crate::short_bytes::equal;
use alloc::vec::Vec;
use http::StatusCode;

/// Removes what concerns one hop only: the hop-by-hop fields and those that `Connection` names
/// (RFC 9110, section 7.6.1). `Upgrade` stays if `upgrade` says that an upgrade is under way, or
/// [asked for](upgrades).
///
/// `Content-Length` and `Host` stay even if `Connection` names them: without them the message
/// would be another one. `Trailer` stays, because trailers are forwarded; for the same reason
/// [`accepts_trailers`] is to be asked first, and [`accept_trailers`] called afterwards.
/// `Proxy-Authenticate` and `Proxy-Authorization` stay: they are between the client and whichever
/// proxy asked (RFC 9110, section 11.7), and Pico never asks.
pub fn strip_hop_by_hop(fields: &mut Fields, upgrade: bool) {
    strip(fields, upgrade, |_| false);
}

/// The same, and removes those that are `ours` to remove, too, none of which is end-to-end.
pub(crate) fn strip(fields: &mut Fields, upgrade: bool, ours: impl Fn(&[u8]) -> bool) {
    let named = Named::by(fields);
    let is_upgrade = |name: &[u8]| is(name, b"upgrade");
    fields.retain_of_hop(|name| {
        if is_upgrade(name) { upgrade } else { !is_hop_by_hop(name) && !ours(name) }
    });
    if !named.0.is_empty() {
        fields.retain(|name, _| is_upgrade(name) || !named.holds(name));
    }
}

/// Whether the `Upgrade` of a response with this status is a part of what it says (RFC 9110,
/// section 7.8). That of another says what its sender could do, on a connection of its own.
pub fn upgrades(status: StatusCode) -> bool {
    [StatusCode::SWITCHING_PROTOCOLS, StatusCode::UPGRADE_REQUIRED].contains(&status)
}

/// Whether the sender of these fields will not discard trailers (RFC 9110, section 10.1.4). It
/// says so to the next hop, so `Connection` names it: else it came from further away, by somebody
/// who does not know the field and may discard them.
pub fn accepts_trailers(fields: &Fields) -> bool {
    fields.has_token("te", "trailers") && fields.has_token("connection", "te")
}

/// Says to the next hop that trailers will not be discarded: to us, who have [stripped] the fields
/// of the last hop, the transfer codings that it takes mean nothing.
///
/// [stripped]: strip_hop_by_hop
pub fn accept_trailers(fields: &mut Fields) {
    fields.push(b"TE", TRAILERS);
}

/// Whether somebody on the way here has called [`accept_trailers`].
pub(crate) fn keeps_trailers(fields: &Fields) -> bool {
    fields.get("te") == Some(TRAILERS)
}

/// Whether a request signs in the connection that it is sent on, and not only itself: with NTLM and
/// Negotiate (RFC 4559, section 6) a server may answer whatever comes there next as the same user.
pub(crate) fn signs_in_connection(fields: &Fields) -> bool {
    let mut values = fields.all("authorization").chain(fields.all("proxy-authorization"));
    values.any(|list| elements(list).any(is_of_connection))
}

/// Whether a response is the next step of that, to be answered on the same connection.
pub(crate) fn is_challenge(head: &ResponseHead) -> bool {
    let mut schemes = head.fields.all("www-authenticate").flat_map(elements);
    head.status == StatusCode::UNAUTHORIZED
        && schemes.any(|scheme| is_of_connection(scheme) && scheme.contains(&b' '))
}

fn is_of_connection(credentials: &[u8]) -> bool {
    let scheme = credentials.split(u8::is_ascii_whitespace).next().unwrap_or_default();
    is(scheme, b"ntlm") || is(scheme, b"negotiate")
}

/// The fields that `Connection` names, its options and the protected ones aside, in lower case and
/// in order.
#[derive(PartialEq, Eq, Debug, Default)]
pub(crate) struct Named(Vec<Vec<u8>>);

impl Named {
    /// Those that a head names. They are of one hop in its trailers too.
    pub(crate) fn by(fields: &Fields) -> Self {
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

    /// Removes them from a trailer section.
    pub(crate) fn strip(&self, trailers: &mut Fields) {
        if !self.0.is_empty() {
            trailers.retain(|name, _| !self.holds(name));
        }
    }

    /// Whether this is one of them.
    pub(crate) fn holds(&self, name: &[u8]) -> bool {
        let lower =
            |other: &Vec<u8>| other.iter().copied().cmp(name.iter().map(u8::to_ascii_lowercase));
        self.0.binary_search_by(lower).is_ok()
    }
}

/// Whether `Connection` has no more options than a head may have fields: more cannot be meant.
pub(crate) fn has_few_options(fields: &Fields) -> bool {
    let lists = || fields.all("connection");
    lists().map(<[u8]>::len).sum::<usize>() <= OPTIONS_MAX
        || lists().flat_map(elements).nth(OPTIONS_MAX).is_none()
}

/// Removes from a trailer section what must not come after the body (RFC 9110, section 6.5.1):
/// who merges it into the head would take it for something that was checked there.
pub fn strip_trailers(fields: &mut Fields) {
    fields.retain(|name, _| may_trail(name));
}

/// The same of a response. Behind a status of gRPC any name may be that of metadata, which nobody
/// merges into a head.
pub(crate) fn strip_response_trailers(fields: &mut Fields) {
    if fields.get("grpc-status").is_none() {
        return strip_trailers(fields);
    }
    strip(fields, false, |name| is_pico(name) || is(name, b"content-length"));
}

/// Whether a field may come after the body: it frames nothing, routes nothing, is not of one hop
/// and tells nothing about the way, about who asks, or how the message is to be handled.
pub(crate) fn may_trail(name: &[u8]) -> bool {
    const EARLY: [&[u8]; 32] = [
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
    let early = EARLY.iter().any(|other| reads_as(name, other));
    !early && !is_hop_by_hop(name) && !is_pico(name) && !tells_of_client(name)
}

/// By which of its client's connections a request came, in hexadecimal digits: said where somebody
/// has signed in on that, so that the same connection to the service goes on with it.
pub(crate) const CONNECTION: &str = "x-pico-connection";

/// The address of a client behind a trusted proxy, as the node says that it was asked by. Where there is
/// no such field, the only address in `X-Forwarded-For` is the client's.
pub(crate) const CLIENT: &str = "x-pico-client";

/// Whether a field is from the node that a client has reached, for the agent that serves it.
pub(crate) fn is_for_agent(name: &[u8]) -> bool {
    [CONNECTION, CLIENT].iter().any(|known| is(name, known.as_bytes()))
}

/// Whether a field is between Pico and those who speak to it: `x-pico-*`.
pub(crate) fn is_pico(name: &[u8]) -> bool {
    name.get(..7).is_some_and(|start| reads_as(start, b"x-pico-"))
}

/// Whether a field says what the last hop saw of a client, which a client cannot say itself.
pub(crate) fn tells_of_client(name: &[u8]) -> bool {
    reads_as(name, b"forwarded")
        || reads_as(name, b"x-real-ip")
        || reads_as(name, b"x-request-id")
        || name.get(..12).is_some_and(|start| reads_as(start, b"x-forwarded-"))
}

/// Whether a field is of one hop, `Upgrade` aside.
pub(crate) fn is_hop_by_hop(name: &[u8]) -> bool {
    match name.len() {
        2 => is(name, b"te"),
        10 => is(name, b"connection") || reads_as(name, b"keep-alive"),
        14 => reads_as(name, b"http2-settings"),
        16 => reads_as(name, b"proxy-connection"),
        17 => reads_as(name, b"transfer-encoding"),
        _ => false,
    }
}

/// Whether a field asks for another method or path than its request has, which some services heed.
pub(crate) fn overrides(name: &[u8]) -> bool {
    const OVERRIDES: [&[u8]; 5] = [
        b"x-original-url",
        b"x-rewrite-url",
        b"x-http-method",
        b"x-http-method-override",
        b"x-method-override",
    ];
    OVERRIDES.iter().any(|other| reads_as(name, other))
}

/// Whether a field frames no message, and some services would take it for one that does.
pub(crate) fn seems_to_frame(name: &[u8]) -> bool {
    let seems = |other: &[u8]| reads_as(name, other) && !is(name, other);
    match name.len() {
        14 => seems(b"content-length"),
        17 => seems(b"transfer-encoding"),
        _ => false,
    }
}

/// Whether a service that makes variables of names, as behind CGI, would take one name for the
/// other, which is in lower case and has no mark but `-`: some do so with `-` only, some with `_` too,
/// and some with all that is no letter and no digit.
#[inline]
pub(crate) fn reads_as(name: &[u8], other: &[u8]) -> bool {
    // Most differ in their first letter, or in the one behind `x-`.
    let may_be = |at: usize| {
        name.get(at).zip(other.get(at)).is_none_or(|(a, b)| a | 0x20 == *b || *b == b'-')
    };
    name.len() == other.len() && may_be(0) && may_be(2) && same_variable(name, other)
}

#[inline(never)]
fn same_variable(name: &[u8], other: &[u8]) -> bool {
    let plain =
        |byte: &u8| if byte.is_ascii_alphanumeric() { byte.to_ascii_lowercase() } else { b'-' };
    equal(name, other) || name.iter().zip(other).all(|(byte, known)| plain(byte) == *known)
}

/// What `TE` says of trailers.
const TRAILERS: &[u8] = b"trailers";

/// Options of all `Connection` fields of a head together: as many as a head may have fields, by the
/// default of [`Limits::head_fields`](crate::Limits::head_fields).
const OPTIONS_MAX: usize = 100;
