//! The static table of common field names in the RPC protocol (`spec/rpc.md`). Each name has a
//! lowercase and a conventionally capitalized spelling.
//!
//! A field's name is looked up once, on arrival. Searching, forwarding and encoding the field then
//! use its number instead of its text.

use super::same_name;

/// The result of looking up a field name in the static table. The default means "not found".
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub(crate) struct KnownName {
    /// The name's position in the table, starting at 1, regardless of case.
    index: u8,
    /// The name's one-byte code in RPC header blocks, or 0 if the table does not have the name with
    /// exactly this capitalization.
    code: u8,
}

/// The bit in a name's wire code that selects the capitalized spelling (`Content-Type`) instead of
/// the lowercase one.
const CAPITALIZED: u8 = 0x80;

impl KnownName {
    /// Looks up a field name in the static table.
    #[inline(always)]
    #[expect(clippy::inline_always, reason = "lets the compiler resolve constant names")]
    pub(crate) fn lookup(name: &[u8]) -> Self {
        let index = TABLES.index_by_hash.get(perfect_hash(name)).copied().unwrap_or(0);
        let code = if name.first().is_some_and(u8::is_ascii_uppercase) {
            index | CAPITALIZED
        } else {
            index
        };
        match spelling(code) {
            Some(known) if *known == *name => Self { index, code },
            Some(known) if same_name(known, name) => Self { index, code: 0 },
            Some(_) | None => Self::default(),
        }
    }

    /// Returns the name for a wire code, or `None` if the code is not assigned.
    pub(crate) fn from_code(code: u8) -> Option<Self> {
        let index = code & !CAPITALIZED;
        (1..=NAMES.len()).contains(&usize::from(index)).then_some(Self { index, code })
    }

    /// Returns the name's one-byte code in RPC header blocks, or `None` if the table does not have
    /// this exact spelling.
    pub(crate) fn code(self) -> Option<u8> {
        Some(self.code).filter(|code| *code != 0)
    }

    /// Returns the name's text from the table, or `None` if the table does not have this exact
    /// spelling.
    pub(super) fn spelling(self) -> Option<&'static [u8]> {
        spelling(self.code)
    }

    /// Returns the conventionally capitalized spelling of this name, if it is in the table.
    pub(super) fn capitalized(self) -> Option<Self> {
        (self.index != 0).then_some(Self { code: self.index | CAPITALIZED, ..self })
    }

    /// Returns the table index, which ignores case, or 0 for a name that is not in the table.
    pub(super) const fn index(self) -> u8 {
        self.index
    }

    /// Returns whether the field is known to need no processing by a proxy. Such a field is in the
    /// table and is not a hop-by-hop, `X-Pico-*`, forwarding or framing header.
    pub(super) fn is_end_to_end(self) -> bool {
        TABLES.end_to_end.get(usize::from(self.index)).is_some_and(|is| *is)
    }
}

#[inline]
fn spelling(code: u8) -> Option<&'static [u8]> {
    TABLES.spellings.get(usize::from(code)).copied().flatten()
}

/// A case-insensitive perfect hash of the names in the table. If a new name collides, compilation
/// fails and the multiplier has to be changed.
#[expect(clippy::indexing_slicing, reason = "the pattern guarantees at least two bytes")]
#[expect(clippy::as_conversions, clippy::cast_possible_truncation, reason = "`From` is not const")]
#[inline]
const fn perfect_hash(name: &[u8]) -> usize {
    let [first, .., last] = *name else { return 0 };
    let some = [first, name[name.len().saturating_sub(8)], name[name.len() - 2], last];
    let key = (u32::from_le_bytes(some) | 0x2020_2020).wrapping_add((name.len() as u32) << 5);
    (key.wrapping_mul(0x9a9e_994d) >> 22) as usize
}

/// Lookup tables that are computed from [`NAMES`] at compile time.
struct NameTables {
    /// Maps the perfect hash of a field name to the name's index in the static table.
    index_by_hash: [u8; 1024],
    /// Maps a wire code to the text of the field name.
    spellings: [Option<&'static [u8]>; 256],
    /// Maps an index to whether the field is [end-to-end](KnownName::is_end_to_end).
    end_to_end: [bool; 256],
}

#[expect(clippy::indexing_slicing, reason = "errors here occur at compile time")]
#[expect(clippy::as_conversions, reason = "`From` is not const")]
static TABLES: NameTables = {
    let mut slots = [0; 1024];
    let mut spellings = [None; 256];
    let mut end_to_end = [false; 256];
    let mut index = 0_u8;
    while (index as usize) < NAMES.len() {
        let (lower, usual) = NAMES[index as usize];
        let lower = lower.as_bytes();
        let usual = usual.as_bytes();
        index += 1;
        assert!(slots[perfect_hash(lower)] == 0, "hash collision: change the multiplier in `slot`");
        slots[perfect_hash(lower)] = index;
        spellings[index as usize] = Some(lower);
        spellings[(index | CAPITALIZED) as usize] = Some(usual);
        end_to_end[index as usize] = !matches!(
            lower,
            b"connection"
                | b"content-length"
                | b"forwarded"
                | b"keep-alive"
                | b"te"
                | b"transfer-encoding"
                | b"upgrade"
                | b"x-forwarded-for"
                | b"x-forwarded-host"
                | b"x-forwarded-port"
                | b"x-forwarded-proto"
                | b"x-pico-endpoint"
                | b"x-real-ip"
                | b"x-request-id"
        );
    }
    NameTables { index_by_hash: slots, spellings, end_to_end }
};

/// The field names, starting at index 1. Their order is part of the wire protocol.
const NAMES: [(&str, &str); 119] = [
    ("host", "Host"),
    ("user-agent", "User-Agent"),
    ("accept", "Accept"),
    ("accept-encoding", "Accept-Encoding"),
    ("accept-language", "Accept-Language"),
    ("content-type", "Content-Type"),
    ("content-length", "Content-Length"),
    ("cookie", "Cookie"),
    ("set-cookie", "Set-Cookie"),
    ("authorization", "Authorization"),
    ("cache-control", "Cache-Control"),
    ("date", "Date"),
    ("server", "Server"),
    ("vary", "Vary"),
    ("etag", "ETag"),
    ("last-modified", "Last-Modified"),
    ("location", "Location"),
    ("expires", "Expires"),
    ("age", "Age"),
    ("via", "Via"),
    ("x-forwarded-for", "X-Forwarded-For"),
    ("x-forwarded-proto", "X-Forwarded-Proto"),
    ("x-forwarded-host", "X-Forwarded-Host"),
    ("x-pico-endpoint", "X-Pico-Endpoint"),
    ("connection", "Connection"),
    ("upgrade", "Upgrade"),
    ("te", "TE"),
    ("trailer", "Trailer"),
    ("transfer-encoding", "Transfer-Encoding"),
    ("expect", "Expect"),
    ("keep-alive", "Keep-Alive"),
    ("referer", "Referer"),
    ("origin", "Origin"),
    ("pragma", "Pragma"),
    ("range", "Range"),
    ("if-none-match", "If-None-Match"),
    ("if-modified-since", "If-Modified-Since"),
    ("if-match", "If-Match"),
    ("if-unmodified-since", "If-Unmodified-Since"),
    ("if-range", "If-Range"),
    ("accept-ranges", "Accept-Ranges"),
    ("content-range", "Content-Range"),
    ("content-encoding", "Content-Encoding"),
    ("content-language", "Content-Language"),
    ("content-disposition", "Content-Disposition"),
    ("content-location", "Content-Location"),
    ("accept-charset", "Accept-Charset"),
    ("allow", "Allow"),
    ("link", "Link"),
    ("retry-after", "Retry-After"),
    ("www-authenticate", "WWW-Authenticate"),
    ("proxy-authenticate", "Proxy-Authenticate"),
    ("proxy-authorization", "Proxy-Authorization"),
    ("max-forwards", "Max-Forwards"),
    ("forwarded", "Forwarded"),
    ("x-real-ip", "X-Real-IP"),
    ("x-request-id", "X-Request-ID"),
    ("x-correlation-id", "X-Correlation-ID"),
    ("x-forwarded-port", "X-Forwarded-Port"),
    ("x-requested-with", "X-Requested-With"),
    ("x-csrf-token", "X-CSRF-Token"),
    ("x-api-key", "X-API-Key"),
    ("x-powered-by", "X-Powered-By"),
    ("traceparent", "Traceparent"),
    ("tracestate", "Tracestate"),
    ("baggage", "Baggage"),
    ("idempotency-key", "Idempotency-Key"),
    ("priority", "Priority"),
    ("early-data", "Early-Data"),
    ("alt-svc", "Alt-Svc"),
    ("server-timing", "Server-Timing"),
    ("timing-allow-origin", "Timing-Allow-Origin"),
    ("strict-transport-security", "Strict-Transport-Security"),
    ("content-security-policy", "Content-Security-Policy"),
    ("x-content-type-options", "X-Content-Type-Options"),
    ("x-frame-options", "X-Frame-Options"),
    ("x-xss-protection", "X-XSS-Protection"),
    ("referrer-policy", "Referrer-Policy"),
    ("permissions-policy", "Permissions-Policy"),
    ("clear-site-data", "Clear-Site-Data"),
    ("cross-origin-opener-policy", "Cross-Origin-Opener-Policy"),
    ("cross-origin-embedder-policy", "Cross-Origin-Embedder-Policy"),
    ("cross-origin-resource-policy", "Cross-Origin-Resource-Policy"),
    ("access-control-allow-origin", "Access-Control-Allow-Origin"),
    ("access-control-allow-credentials", "Access-Control-Allow-Credentials"),
    ("access-control-allow-headers", "Access-Control-Allow-Headers"),
    ("access-control-allow-methods", "Access-Control-Allow-Methods"),
    ("access-control-expose-headers", "Access-Control-Expose-Headers"),
    ("access-control-max-age", "Access-Control-Max-Age"),
    ("access-control-request-headers", "Access-Control-Request-Headers"),
    ("access-control-request-method", "Access-Control-Request-Method"),
    ("sec-fetch-dest", "Sec-Fetch-Dest"),
    ("sec-fetch-mode", "Sec-Fetch-Mode"),
    ("sec-fetch-site", "Sec-Fetch-Site"),
    ("sec-fetch-user", "Sec-Fetch-User"),
    ("sec-ch-ua", "Sec-CH-UA"),
    ("sec-ch-ua-mobile", "Sec-CH-UA-Mobile"),
    ("sec-ch-ua-platform", "Sec-CH-UA-Platform"),
    ("sec-websocket-key", "Sec-WebSocket-Key"),
    ("sec-websocket-version", "Sec-WebSocket-Version"),
    ("sec-websocket-protocol", "Sec-WebSocket-Protocol"),
    ("sec-websocket-extensions", "Sec-WebSocket-Extensions"),
    ("sec-websocket-accept", "Sec-WebSocket-Accept"),
    ("upgrade-insecure-requests", "Upgrade-Insecure-Requests"),
    ("dnt", "DNT"),
    ("save-data", "Save-Data"),
    ("last-event-id", "Last-Event-ID"),
    ("from", "From"),
    ("nel", "NEL"),
    ("report-to", "Report-To"),
    ("warning", "Warning"),
    ("content-digest", "Content-Digest"),
    ("grpc-status", "Grpc-Status"),
    ("grpc-message", "Grpc-Message"),
    ("grpc-encoding", "Grpc-Encoding"),
    ("grpc-accept-encoding", "Grpc-Accept-Encoding"),
    ("grpc-timeout", "Grpc-Timeout"),
    ("x-ratelimit-limit", "X-RateLimit-Limit"),
    ("x-ratelimit-remaining", "X-RateLimit-Remaining"),
];

#[cfg(test)]
mod tests {
    use super::*;
    use crate::protocols::http1::rules;

    #[test]
    fn known_header_names_match_in_any_case_and_have_codes_for_two_spellings() {
        for (index, (lower, usual)) in (1..).zip(NAMES) {
            for name in [lower, usual] {
                let known = KnownName::lookup(name.as_bytes());
                assert_eq!(KnownName::from_code(known.code().unwrap()), Some(known));
                assert_eq!((known.index(), known.spelling()), (index, Some(name.as_bytes())));
            }
            let upper = KnownName::lookup(lower.to_uppercase().as_bytes());
            assert_eq!(
                (upper.index(), upper.code().is_some()),
                (index, lower.to_uppercase() == usual)
            );
            for at in 0..lower.len() {
                let mut other = lower.as_bytes().to_vec();
                other[at] = if other[at] == b'-' { b'\r' } else { b'_' };
                assert_eq!(KnownName::lookup(&other), KnownName::default());
            }
        }
        assert_eq!([KnownName::lookup(b""), KnownName::lookup(b"a")], [KnownName::default(); 2]);
        assert_eq!([0, CAPITALIZED, 120].map(KnownName::from_code), [None; 3]);
    }

    #[test]
    fn end_to_end_flag_agrees_with_the_header_filtering_rules() {
        for name in NAMES.map(|(name, _)| name.as_bytes()) {
            let rules = [
                rules::is_hop_by_hop,
                rules::is_pico_header,
                rules::is_forwarding_header,
                rules::resembles_framing_header,
            ];
            let ours = rules.iter().any(|rule| rule(name))
                || matches!(name, b"upgrade" | b"content-length");
            assert_eq!(KnownName::lookup(name).is_end_to_end(), !ours, "{}", name.escape_ascii());
        }
        assert!(!KnownName::default().is_end_to_end());
    }
}
