//! The headers that carry a login from a node to an agent, and on to a service.

use super::{Identity, query};
use crate::basics::prelude::*;
use crate::protocols::head::Fields;
use crate::protocols::http1::rules::{self, IDENTITY_HEADER};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};

/// Announces in the response to a tunnel's handshake that the node supports login.
pub(crate) fn announce_support(fields: &mut Fields) {
    fields.push(LOGIN_HEADER.as_bytes(), b"1");
}

/// Returns whether the response to a tunnel's handshake announces login.
pub(crate) fn is_support_announced(fields: &Fields) -> bool {
    fields.get(LOGIN_HEADER) == Some(b"1")
}

/// Adds a verified identity to a request for an agent.
pub(crate) fn write_identity(fields: &mut Fields, user: &Identity) {
    let parameters = [("sub", user.subject.as_str())]
        .into_iter()
        .chain(user.email.as_deref().map(|email| ("email", email)))
        .chain(user.other_emails.iter().map(|email| ("other-email", email.as_str())))
        .chain(user.github_login.as_deref().map(|name| ("github", name)))
        .chain(user.may_lack_groups().then_some(("partial", "1")))
        .chain(user.groups.iter().map(|group| ("group", group.as_str())))
        .chain(user.are_groups_omitted.then_some(("omitted", "1")));
    fields.push(IDENTITY_HEADER.as_bytes(), query::encode(parameters).as_bytes());
}

/// Returns the identity that the entry node has verified, if any.
pub(crate) fn read_identity(fields: &Fields) -> Option<Identity> {
    let value = fields.single_value(IDENTITY_HEADER)?;
    Some(Identity {
        subject: query::single_value(value, "sub").filter(|subject| !subject.is_empty())?,
        email: query::single_value(value, "email"),
        groups: query::all_values(value, "group").collect(),
        are_groups_omitted: query::single_value(value, "omitted").is_some(),
        are_groups_truncated: query::single_value(value, "partial").is_some(),
        other_emails: query::all_values(value, "other-email").collect(),
        github_login: query::single_value(value, "github"),
        ..Identity::default()
    })
}

/// Marks an agent's 401 or 403 as one that a login can resolve. `groups` are the groups that the
/// agent admits, which the node then prefers if a cookie has no room for all groups of a user.
pub(crate) fn mark_login_required<'a>(fields: &mut Fields, groups: impl Iterator<Item = &'a str>) {
    let groups = groups.take(GROUPS_MAX).map(|group| ("group", group));
    fields.push(
        LOGIN_HEADER.as_bytes(),
        query::encode([("v", "1")].into_iter().chain(groups)).as_bytes(),
    );
}

/// Returns the groups in the [`mark_login_required`] of a response, or `None` if the response has
/// no mark.
pub(crate) fn read_login_required(fields: &Fields) -> Option<Vec<String>> {
    Some(query::all_values(fields.get(LOGIN_HEADER)?, "group").take(GROUPS_MAX).collect())
}

/// Replaces the headers that name the user to a service, in all their spellings.
pub(crate) fn set_forwarded_identity(fields: &mut Fields, user: Option<&Identity>) {
    fields
        .retain(|name, _| !FORWARDED_HEADERS.iter().any(|known| rules::normalizes_to(name, known)));
    let Some(user) = user else { return };
    fields.push(b"X-Forwarded-User", escape(&user.subject).as_bytes());
    if let Some(email) = &user.email {
        fields.push(b"X-Forwarded-Email", escape(email).as_bytes());
    }
    if user.may_lack_groups() {
        fields.push(b"X-Forwarded-Groups-Incomplete", b"true");
    }
    if !user.groups.is_empty() {
        let groups: Vec<_> = user.groups.iter().map(|group| escape(group)).collect();
        fields.push(b"X-Forwarded-Groups", groups.join(",").as_bytes());
    }
}

/// Percent-encodes what would change the meaning of a value in a list header.
fn escape(text: &str) -> String {
    const ESCAPED_CHARS: &AsciiSet = &CONTROLS.add(b'%').add(b',');
    const ESCAPED_CHARS_WITH_SPACE: &AsciiSet = &ESCAPED_CHARS.add(b' ');
    // Recipients trim the elements of a list.
    let is_padded = text.starts_with(' ') || text.ends_with(' ');
    utf8_percent_encode(text, if is_padded { ESCAPED_CHARS_WITH_SPACE } else { ESCAPED_CHARS })
        .collect()
}

/// The header of the announcement and of the mark.
const LOGIN_HEADER: &str = "x-pico-login";
/// The maximum number of groups in a mark.
pub(crate) const GROUPS_MAX: usize = 64;
/// The last two are not set by Pico, but services behind other login proxies trust them too.
const FORWARDED_HEADERS: [&[u8]; 6] = [
    b"x-forwarded-user",
    b"x-forwarded-email",
    b"x-forwarded-groups",
    b"x-forwarded-groups-incomplete",
    b"x-forwarded-preferred-username",
    b"x-forwarded-access-token",
];
