//! HTML error pages for browsers (`spec/errors.md`).

mod template;

pub use template::{ErrorPage, InvalidTemplate, escape_html};

use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::protocols::head::{Fields, ResponseHead, elements};
use crate::proxy::local_response::Reply;
use core::fmt::Display;

/// Returns whether a browser will display the response to a request as a page.
///
/// `Accept` alone cannot tell, because some HTTP libraries list `text/html` by default. Browsers
/// send `Sec-Fetch-Mode` only to HTTPS and loopback origins. For other origins, they send
/// `Upgrade-Insecure-Requests` with navigations, but not with the requests of scripts. A
/// navigation that a service worker forwards keeps that header, but can get the mode `same-origin`.
pub(crate) fn is_navigation(fields: &Fields) -> bool {
    match fields.get("sec-fetch-mode") {
        None | Some(b"same-origin") => {
            fields.get("upgrade-insecure-requests").is_some_and(|value| value == b"1")
                && fields.all("accept").flat_map(elements).any(accepts_html)
        }
        Some(mode) => mode == b"navigate",
    }
}

/// Returns whether another site has caused a request for a frame. If that site embeds the frame, the
/// browser neither sends nor stores cookies with `SameSite=Lax`.
pub(crate) fn is_cross_site_frame(fields: &Fields) -> bool {
    matches!(fields.get("sec-fetch-dest"), Some(b"iframe" | b"frame" | b"embed" | b"object"))
        && matches!(fields.get("sec-fetch-site"), Some(b"cross-site"))
}

/// Returns whether an element of `Accept` names HTML, with a weight above zero.
fn accepts_html(element: &[u8]) -> bool {
    let mut parts = element.split(|byte| *byte == b';').map(<[u8]>::trim_ascii);
    let is_zero_weight = |part: &[u8]| matches!(part, [b'q' | b'Q', b'=', weight @ ..] if weight.iter().all(|b| b"0.".contains(b)));
    parts.next().is_some_and(|name| name.eq_ignore_ascii_case(b"text/html"))
        && !parts.any(is_zero_weight)
}

/// Turns the head of a JSON error response into a complete response with an HTML page. `why` is the
/// JSON message, and `html` is trusted HTML that follows the message.
pub(crate) fn respond(
    page: &ErrorPage,
    head: ResponseHead,
    (reason, why): (Reason, &dyn Display),
    request_id: &str,
    html: &str,
) -> Reply {
    let wants_password =
        head.fields.get("www-authenticate").is_some_and(|value| value.starts_with(b"Basic"));
    let explanation = if reason == Reason::Unauthenticated && wants_password {
        Some(PASSWORD_PAGE)
    } else {
        reason.cause().page
    };
    let (title, message) = match explanation {
        Some((title, message)) => (title, message.into()),
        None => (head.status.canonical_reason().unwrap_or("Error"), to_sentence(why)),
    };
    render(page, head, reason, &Text { title, message: &message, html }, request_id)
}

/// What an error page tells the visitor.
pub(crate) struct Text<'a> {
    pub(crate) title: &'a str,
    pub(crate) message: &'a str,
    /// Trusted HTML that follows the message.
    pub(crate) html: &'a str,
}

/// Like [`respond`], with the given text.
pub(crate) fn render(
    page: &ErrorPage,
    mut head: ResponseHead,
    reason: Reason,
    Text { title, message, html }: &Text<'_>,
    request_id: &str,
) -> Reply {
    let codes = reason.codes();
    let body = page.render_with([&codes.status, &codes.code, title, message, &request_id], html);
    let fields = &mut head.fields;
    fields.set(b"content-type", b"text/html; charset=utf-8");
    fields.set(b"content-length", format!("{}", body.len()).as_bytes());
    fields.set(b"cache-control", b"no-store");
    fields.set(b"x-content-type-options", b"nosniff");
    fields.set(b"Vary", VARY);
    (head, BytesMut::from(body.as_bytes()))
}

/// Keeps a cache from serving a JSON error response to a browser. Other statuses than these are not
/// cacheable by default (RFC 9110, section 15.1).
pub(crate) fn add_vary_header(head: &mut ResponseHead) {
    if matches!(head.status.as_u16(), 404 | 405 | 501) {
        head.fields.set(b"Vary", VARY);
    }
}

/// Capitalizes an error message and ends it with a period.
pub(crate) fn to_sentence(why: &dyn Display) -> String {
    let mut text = format!("{why}.");
    if let Some(first) = text.get_mut(..1) {
        first.make_ascii_uppercase();
    }
    text
}

/// The title and message for missing or wrong HTTP Basic credentials.
const PASSWORD_PAGE: (&str, &str) = (
    "Sign-in required",
    "This site requires a valid username and password. Reload the page to enter them.",
);

/// The request headers that select between HTML and JSON.
const VARY: &[u8] = b"Accept, Sec-Fetch-Mode, Upgrade-Insecure-Requests";
