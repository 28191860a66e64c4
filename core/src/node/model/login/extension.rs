//! The optional parts of a session's identity.
//!
//! Groups extend to the end of a session, so the extension has the form of a group.
//! It is longer than any name, so no list can match it and no provider can forge it.

use super::session::{NAME_MAX, decode_string};
use crate::access::login::Identity;
use crate::basics::prelude::*;
use crate::basics::varint::{self, Cursor};
use data_encoding::BASE64URL_NOPAD;

/// Shortens the parts, so that the extension leaves room for a few groups.
pub(super) fn truncate(user: &mut Identity) {
    user.github_login.take_if(|name| name.len() > TEXT_MAX);
    for text in [&mut user.label, &mut user.unverified_email].into_iter().flatten() {
        while text.len() > TEXT_MAX {
            text.pop();
        }
    }
    let mut size = 0;
    user.other_emails.retain(|email| {
        size += email.len() + 2;
        size <= EMAILS_BYTES
    });
}

/// Returns the extension, unless the user needs none.
pub(super) fn encode(user: &Identity) -> Option<String> {
    let mut out = vec![u8::from(user.is_incomplete)];
    for text in [&user.github_login, &user.unverified_email, &user.label] {
        varint::put_length_prefixed(&mut out, text.as_deref().unwrap_or_default().as_bytes());
    }
    for email in &user.other_emails {
        varint::put_length_prefixed(&mut out, email.as_bytes());
    }
    out.iter().any(|byte| *byte != 0).then(|| {
        out.resize(out.len().max((NAME_MAX + 1) * 3 / 4), 0);
        BASE64URL_NOPAD.encode(&out)
    })
}

/// Replaces the extension among the user's groups, if there is one, with its parts.
pub(super) fn decode(mut user: Identity) -> Option<Identity> {
    let Some(text) = user.groups.pop_if(|last| last.len() > NAME_MAX) else { return Some(user) };
    let bytes = BASE64URL_NOPAD.decode(text.as_bytes()).ok()?;
    let from = &mut Cursor::new(&bytes);
    user.is_incomplete = from.read_bool().ok()?;
    let mut next = || decode_string(from).filter(|text| !text.is_empty());
    user.github_login = next();
    user.unverified_email = next();
    user.label = next();
    user.other_emails = core::iter::from_fn(next).collect();
    Some(user)
}

/// The maximum length of a username, a label or an unverified address, in bytes.
const TEXT_MAX: usize = 80;
/// The room for further verified addresses.
const EMAILS_BYTES: usize = 512;
