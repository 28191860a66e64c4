//! Fuzzes the parsing of the key and the cookie of a private link.

use crate::choices::Choices;
use http::Method;
use pico_core::UnixTime;
use pico_core::head::{Fields, RequestHead, valid_target, valid_value};
use pico_core::internal::agent::PrivateLink;
use pico_core::internal::link::{PresentedSecret, strip_link_cookie_updates, take_secrets};

/// Checks that only the real secrets are accepted, and that they are removed once accepted.
pub(super) fn request(data: &[u8]) {
    let mut choices = Choices::new(data);
    let link = PrivateLink::new(&[0; 32], UnixTime::from_unix(1));
    let mut fields = Fields::new();
    for _ in 0..choices.below(4) {
        let name = *choices.pick(&["Cookie", "cookie", "Set-Cookie", "X-Forwarded-Proto"]);
        let value = text(&mut choices);
        if valid_value(value.trim_ascii()) {
            fields.push(name.as_bytes(), value.trim_ascii());
        }
    }
    let target = text(&mut choices);
    let target = if valid_target(&target) { &target[..] } else { b"/" };
    let contains = |text: &[u8], secret: &str| {
        text.windows(secret.len()).any(|window| window == secret.as_bytes())
    };
    let mut head = RequestHead::new(Method::GET, target, fields.clone());
    match take_secrets(&link, &mut head) {
        PresentedSecret::Key(is_right) => {
            assert!(!is_right || contains(target, KEY));
            assert_eq!(head.target(), b"/pico/v1/link");
        }
        PresentedSecret::Cookie(is_right) => {
            assert!(!is_right || fields.all("cookie").any(|list| contains(list, COOKIE)));
            assert_eq!(head.target(), target);
        }
    }
    assert!(head.fields.all("cookie").all(valid_value));
    let again = take_secrets(&link, &mut head);
    assert!(matches!(again, PresentedSecret::Key(false) | PresentedSecret::Cookie(false)));
    strip_link_cookie_updates(&mut fields);
    assert!(!fields.all("set-cookie").any(|it| it.starts_with(b"__Host-pico-link=")));
}

/// Joins parts of links and cookies with arbitrary bytes.
fn text(choices: &mut Choices<'_>) -> Vec<u8> {
    let parts = [
        "/pico/v1/link",
        "?",
        "key=",
        "&",
        "__Host-",
        "pico-link",
        "=",
        "; ",
        "https",
        KEY,
        COOKIE,
    ];
    let mut text = Vec::new();
    for _ in 0..choices.below(10) {
        let part = choices.pick(&parts).as_bytes();
        text.extend_from_slice(if choices.chance(1, 4) { choices.bytes(8) } else { part });
    }
    text
}

const KEY: &str = "00000000000000000000000000";
/// The cookie of a request without a host.
const COOKIE: &str = "cpi804cmcv109d8vo23j1j4ln8";
