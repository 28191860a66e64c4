//! Checks requests against a listener's private link (`spec/access.md`).

use super::access::Denial;
use crate::access::private_link::PrivateLink;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::unix_time::UnixTime;
use crate::protocols::head::{Fields, RequestHead, to_string_lossy};
use crate::protocols::http1::rules;
use crate::proxy::error_page::{ErrorPage, is_cross_site_frame, is_navigation};
use crate::proxy::local_response;
use http::Method;

/// What a request has presented, in place of the secrets themselves.
#[derive(Clone, Copy, Debug)]
pub enum PresentedSecret {
    /// The request is for the link's path, with the right key or without it.
    Key(bool),
    /// The request is for the service, with the right cookie or without it.
    Cookie(bool),
}

/// Compares a request's secrets with the link, and removes them from the request. This must precede
/// everything that logs, captures or forwards the request.
pub fn take_secrets(link: &PrivateLink, head: &mut RequestHead) -> PresentedSecret {
    let name = if is_https(&head.fields) { SECURE_COOKIE_NAME } else { COOKIE_NAME };
    let pairs = head.fields.all("cookie").flat_map(|list| list.split(|byte| *byte == b';'));
    let host = public_host(&head.fields);
    // A sibling host can add a cookie with the plain name, which must not lock the client out.
    let has_cookie = pairs
        .map(split_cookie_pair)
        .any(|(key, value)| key == name.as_bytes() && link.matches_cookie(host, value));
    head.fields.rewrite_values(|name, list| {
        rules::is(name, b"cookie").then(|| without_link_cookies(list))?
    });
    // An error page at the link's address can load resources, or have links.
    let is_link = |url: &[u8]| memchr::memmem::find(url, PrivateLink::PATH.as_bytes()).is_some();
    head.fields.retain(|name, value| {
        !(rules::is(name, b"cookie") && value.is_empty()
            || rules::is(name, b"referer") && (is_link(value) || link.is_key_in(value)))
    });
    // This also matches a link that was damaged when it was copied, and still contains the key.
    let rest = head.target().strip_prefix(PrivateLink::PATH.as_bytes());
    let rest = rest.filter(|rest| !rest.first().is_some_and(u8::is_ascii_alphanumeric));
    if rest.is_none() && !link.is_key_in(head.target()) {
        return PresentedSecret::Cookie(has_cookie);
    }
    let query = rest.and_then(|rest| rest.strip_prefix(b"?")).unwrap_or_default();
    let mut parameters = query.split(|byte| *byte == b'&');
    let key = parameters.find_map(|parameter| parameter.strip_prefix(b"key="));
    let has_key = key.is_some_and(|key| link.matches_key(key));
    head.set_target(PrivateLink::PATH.as_bytes());
    PresentedSecret::Key(has_key)
}

/// Answers a request for the link's path.
pub(super) fn exchange_key_for_cookie(
    link: &PrivateLink,
    has_key: bool,
    fields: &Fields,
    now: Option<UnixTime>,
) -> Denial {
    match link.seconds_left(now) {
        _ if !has_key => forbidden_response(fields, INVALID_DENIAL),
        Some(left) => redirect_with_cookie(link, fields, left),
        None => forbidden_response(fields, EXPIRED_DENIAL),
    }
}

/// Checks a request for the service.
pub(super) fn check_link_access(
    link: &PrivateLink,
    has_cookie: bool,
    head: &RequestHead,
    now: Option<UnixTime>,
    cors_preflight: bool,
) -> Result<(), Denial> {
    let problem = match link.seconds_left(now) {
        _ if !has_cookie && is_cross_site_frame(&head.fields) => FRAMED_DENIAL,
        _ if !has_cookie => PRIVATE_DENIAL,
        None => EXPIRED_DENIAL,
        Some(_) if is_cross_origin_forgery(head, cors_preflight) => CROSS_ORIGIN_DENIAL,
        Some(_) => return Ok(()),
    };
    Err(forbidden_response(&head.fields, problem))
}

/// Removes the headers with which a service would replace or delete the link's cookie.
pub fn strip_link_cookie_updates(fields: &mut Fields) {
    fields.retain(|name, value| {
        let pair = value.split(|byte| *byte == b';').next().unwrap_or_default();
        // Browsers send a cookie without a name as its bare value, such as `pico-link=1`.
        let pair = pair.trim_ascii().strip_prefix(b"=").unwrap_or(pair);
        !(rules::is(name, b"set-cookie") && is_link_cookie(pair))
    });
}

/// Returns a `Cookie` value without the link's cookies, or `None` if it has none.
fn without_link_cookies(list: &[u8]) -> Option<Vec<u8>> {
    let pairs = list.split(|byte| *byte == b';');
    pairs.clone().any(is_link_cookie).then(|| {
        let others: Vec<_> = pairs.filter(|pair| !is_link_cookie(pair)).collect();
        others.join(&b';').trim_ascii().to_vec()
    })
}

fn is_link_cookie(pair: &[u8]) -> bool {
    let (name, _) = split_cookie_pair(pair);
    [COOKIE_NAME, SECURE_COOKIE_NAME].iter().any(|own| name.eq_ignore_ascii_case(own.as_bytes()))
}

fn split_cookie_pair(pair: &[u8]) -> (&[u8], &[u8]) {
    let mut parts = pair.splitn(2, |byte| *byte == b'=').map(<[u8]>::trim_ascii);
    (parts.next().unwrap_or_default(), parts.next().unwrap_or_default())
}

/// Returns the host that the client has requested. The node replaces that of another endpoint.
fn public_host(fields: &Fields) -> &[u8] {
    fields.get("x-forwarded-host").or_else(|| fields.get("host")).unwrap_or_default()
}

fn is_https(fields: &Fields) -> bool {
    fields.get("x-forwarded-proto").is_some_and(|scheme| scheme.eq_ignore_ascii_case(b"https"))
}

/// Returns whether a page of another origin has opened a WebSocket or sent an unsafe request.
/// `SameSite` does not prevent that, because all endpoints under one domain are the same site.
fn is_cross_origin_forgery(head: &RequestHead, cors_preflight: bool) -> bool {
    let fields = &head.fields;
    let is_json = |kind: &[u8]| kind.starts_with(b"application/json");
    // Browsers send these requests only after the service has approved a preflight.
    let needs_preflight =
        head.method != Method::POST || fields.single_value("content-type").is_some_and(is_json);
    let is_harmless = head.method.is_safe() || cors_preflight && needs_preflight;
    (fields.get("upgrade").is_some() || !is_harmless) && !is_same_origin(fields)
}

/// Returns whether a request comes from the endpoint's own pages, or not from a browser.
fn is_same_origin(fields: &Fields) -> bool {
    if let Some(site) = fields.get("sec-fetch-site") {
        return site == b"same-origin" || site == b"none";
    }
    let host = public_host(fields);
    fields.all("origin").all(|origin| {
        // A proxy that the node does not trust can have terminated TLS.
        let plain = origin.strip_prefix(b"http://").filter(|_| !is_https(fields));
        origin
            .strip_prefix(b"https://")
            .or(plain)
            .is_some_and(|origin_host| origin_host.eq_ignore_ascii_case(host))
    })
}

/// Sets the cookie, and removes the key from the browser's address bar.
fn redirect_with_cookie(link: &PrivateLink, request: &Fields, seconds: u64) -> Denial {
    let (name, secure) =
        if is_https(request) { (SECURE_COOKIE_NAME, "; Secure") } else { (COOKIE_NAME, "") };
    let value = link.cookie(public_host(request));
    let cookie =
        format!("{name}={value}; Max-Age={seconds}; Path=/; HttpOnly; SameSite=Lax{secure}");
    let mut reply = local_response::plain_text(303, "");
    reply.0.fields.push(b"location", b"/");
    reply.0.fields.push(b"set-cookie", cookie.as_bytes());
    finish_with_privacy_headers(reply, None)
}

/// Creates a 403 response. The agent renders the page itself and omits `x-pico-error`, because a
/// node would replace the response with a page about tokens.
fn forbidden_response(
    request: &Fields,
    DenialText { title, page_text: page, error_message: error }: DenialText,
) -> Denial {
    let id = request.get("x-request-id").map(to_string_lossy).unwrap_or_default();
    let reply = if is_navigation(request) {
        let codes = Reason::Forbidden.codes();
        let html = ErrorPage::default().render([&codes.status, &codes.code, &title, &page, &id]);
        let mut reply = local_response::plain_text(codes.status, &html);
        reply.0.fields.set(b"content-type", b"text/html; charset=utf-8");
        reply
    } else {
        local_response::error_with_message(Reason::Forbidden, &error, &id)
    };
    finish_with_privacy_headers(reply, Some(Reason::Forbidden))
}

fn finish_with_privacy_headers(mut reply: local_response::Reply, reason: Option<Reason>) -> Denial {
    reply.0.fields.push(b"cache-control", b"no-store");
    reply.0.fields.push(b"referrer-policy", b"no-referrer");
    Denial::Reply(Box::new(reply), reason)
}

/// Why a request is refused: the title and text of a page, and the message for programs.
#[derive(Clone, Copy)]
struct DenialText {
    title: &'static str,
    page_text: &'static str,
    error_message: &'static str,
}

const PRIVATE_DENIAL: DenialText = DenialText {
    title: "This site is private",
    page_text: "Open the link that its owner sent you, or ask for a new link. Your browser must \
        accept cookies from this site.",
    error_message: "this endpoint is private; open its link, and send the cookie that the link \
        sets",
};
const FRAMED_DENIAL: DenialText = DenialText {
    page_text: "A private site does not work in a frame on another site. Open its link in a new \
        tab.",
    ..PRIVATE_DENIAL
};
const INVALID_DENIAL: DenialText = DenialText {
    title: "This link is not valid",
    page_text: "The link is incomplete or has been replaced. Ask the site's owner for a new link.",
    error_message: "the link is incomplete or has been replaced; ask for a new link",
};
const EXPIRED_DENIAL: DenialText = DenialText {
    title: "This link has expired",
    page_text: "Ask the site's owner for a new link.",
    error_message: "the link has expired; ask for a new link",
};
const CROSS_ORIGIN_DENIAL: DenialText = DenialText {
    title: "Access denied",
    page_text: "This site is private, and does not accept forms from other sites.",
    error_message: "this endpoint is private, and does not accept this request from another origin",
};

/// The prefix keeps other hosts and plain HTTP responses from setting the cookie.
const SECURE_COOKIE_NAME: &str = "__Host-pico-link";
const COOKIE_NAME: &str = "pico-link";
