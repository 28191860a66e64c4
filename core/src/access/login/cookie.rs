//! The cookies of a login, which services can neither read nor set.

use crate::basics::prelude::*;
use crate::protocols::head::Fields;

/// A cookie that a node sets on an endpoint's host.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Cookie {
    /// Holds the encrypted session.
    Session,
    /// Holds a random value that binds all logins in progress to one browser.
    BrowserBinding,
}

impl Cookie {
    /// Iterates over the cookie's first few values in a request. `is_secure` selects the name.
    pub(crate) fn values(self, fields: &Fields, is_secure: bool) -> impl Iterator<Item = &[u8]> {
        let name = self.name(is_secure).as_bytes();
        let pairs = fields.all("cookie").flat_map(|line| line.split(|byte| *byte == b';'));
        let value = move |pair| <[u8]>::trim_ascii(pair).strip_prefix(name)?.strip_prefix(b"=");
        pairs.filter_map(value).take(VALUES_MAX)
    }

    /// Sets the cookie in a response. A lifetime of 0 seconds deletes the cookie.
    pub(crate) fn set(self, fields: &mut Fields, is_secure: bool, value: &str, seconds: u64) {
        let name = self.name(is_secure);
        let secure = if is_secure { "; Secure" } else { "" };
        // With `Strict`, the browser would omit the cookie when it returns from the provider.
        let line =
            format!("{name}={value}; Path=/; Max-Age={seconds}; HttpOnly; SameSite=Lax{secure}");
        fields.push(b"set-cookie", line.as_bytes());
    }

    /// Browsers accept the prefix, which keeps other hosts from setting a cookie, only over HTTPS.
    const fn name(self, is_secure: bool) -> &'static str {
        match (self, is_secure) {
            (Self::Session, true) => "__Host-pico-session",
            (Self::Session, false) => "pico-session",
            (Self::BrowserBinding, true) => "__Host-pico-login",
            (Self::BrowserBinding, false) => "pico-login",
        }
    }
}

/// Returns whether a request has a cookie of a login.
pub(crate) fn is_present(fields: &Fields) -> bool {
    fields.all("cookie").any(contains_login_cookie)
}

/// Removes the cookies of a login from a request, and leaves all others as they are.
pub(crate) fn strip_request(fields: &mut Fields) {
    if !is_present(fields) {
        return;
    }
    let is_cookie = |name: &[u8]| name.eq_ignore_ascii_case(b"cookie");
    fields.rewrite_values(|name, line| {
        (is_cookie(name) && contains_login_cookie(line)).then(|| {
            let others = line.split(|byte| *byte == b';').filter(|pair| !is_login_cookie(pair));
            others.collect::<Vec<_>>().join(&b';').trim_ascii().to_vec()
        })
    });
    fields.retain(|name, line| !(is_cookie(name) && line.is_empty()));
}

/// Removes the headers of a service's response that would set or delete a cookie of a login.
pub(crate) fn strip_response(fields: &mut Fields) {
    if fields.all("set-cookie").any(is_login_cookie) {
        fields.retain(|name, line| {
            !(name.eq_ignore_ascii_case(b"set-cookie") && is_login_cookie(line))
        });
    }
}

fn contains_login_cookie(line: &[u8]) -> bool {
    is_login_cookie(line)
        || memchr::memchr_iter(b';', line).any(|at| line.get(at + 1..).is_some_and(is_login_cookie))
}

/// Returns whether the text starts with the name of a cookie of a login.
fn is_login_cookie(text: &[u8]) -> bool {
    // A browser returns the nameless cookie `=name=value` as `name=value`.
    let text = text.trim_ascii_start();
    let text = text.strip_prefix(b"=").map_or(text, <[u8]>::trim_ascii_start);
    let text = text.strip_prefix(b"__Host-").unwrap_or(text);
    let Some(text) = text.strip_prefix(b"pico-") else { return false };
    let rest = text.strip_prefix(b"session").or_else(|| text.strip_prefix(b"login"));
    rest.is_some_and(|rest| rest.trim_ascii_start().starts_with(b"="))
}

/// The maximum number of values that are tried. Without the prefix, a browser can have several.
const VALUES_MAX: usize = 4;
