//! Recognizes invites (`spec/profiles.md`), which are as secret as the tokens in them.

/// The text that the tenants' API puts before an invite, so that the verifier selects the user's
/// token even if the invite also has an admin token. Readers ignore any text before an invite.
pub const TENANT_API_PREFIX: &[u8] = b"tenant:";

/// Iterates over the offsets in `text` at which an invite of any version appears to start. The
/// invite may be incomplete, or continue on another line.
pub fn invite_offsets(text: &[u8]) -> impl Iterator<Item = usize> {
    memchr::memchr2_iter(b'p', b'P', text).filter(move |at| {
        let (before, rest) = text.split_at_checked(*at).unwrap_or_default();
        let Some(([name @ .., version], rest)) = rest.split_first_chunk::<5>() else {
            return false;
        };
        let starts_with_url = || {
            rest.get(..ENCODED_URL_PREFIX.len())
                .is_some_and(|start| start.eq_ignore_ascii_case(ENCODED_URL_PREFIX))
        };
        let is_long_word = || {
            !before.last().is_some_and(u8::is_ascii_alphanumeric)
                && rest
                    .get(..ALPHANUMERIC_RUN_MIN)
                    .is_some_and(|run| run.iter().all(u8::is_ascii_alphanumeric))
        };
        name.eq_ignore_ascii_case(b"pico")
            && version.is_ascii_digit()
            && (starts_with_url() || is_long_word())
    })
}

/// Returns whether `text` appears to contain an invite or its beginning.
pub fn contains_invite(text: &str) -> bool {
    invite_offsets(text.as_bytes()).next().is_some()
}

/// The encoding of the first two bytes of the URL field, which `pico invite` writes first.
const ENCODED_URL_PREFIX: &[u8] = b"aea";
/// The number of letters and digits after the version that no ordinary name has.
const ALPHANUMERIC_RUN_MIN: usize = 48;
