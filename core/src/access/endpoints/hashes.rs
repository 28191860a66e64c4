//! Distinguishes password hashes from plain passwords in a users file (`spec/access.md`).
//!
//! A hash that is mistaken for a plain password would let in anyone who has seen the file, so
//! unsupported formats are recognized too.

use crate::basics::prelude::*;

/// A well-formed password hash in a supported format. Its `Debug` output omits the text.
#[derive(Clone, PartialEq, Eq)]
pub struct PasswordHash {
    /// The hash function.
    pub scheme: Scheme,
    /// The hash as `htpasswd` writes it, including the prefix and the salt.
    pub text: Arc<str>,
}

/// A supported password hash function.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Scheme {
    /// bcrypt (`htpasswd -B`).
    Bcrypt,
    /// Apache's variant of MD5 crypt (`htpasswd -m`).
    Apr1,
}

/// Why a line of a users file is invalid. The messages never quote the line.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum InvalidUser {
    /// The line exceeds the length limit.
    #[error("expected at most 255 bytes for NAME:PASSWORD")]
    TooLong,
    /// The password looks like a hash of this kind.
    #[error(
        "the password looks like {0}, which is not supported: create a bcrypt hash with htpasswd \
         -B, or write {{PLAIN}} before the password if it is not a hash"
    )]
    Unsupported(&'static str),
    /// The hash still has the escaping of a Compose file, a Makefile or a shell.
    #[error("the hash is quoted or escaped: remove the quotes, and write each $$ or \\$ as $")]
    EscapedHash,
    /// The hash has a supported prefix, but not the right form.
    #[error("the hash is incomplete or damaged: create it again with htpasswd -B")]
    Malformed,
    /// Verifying the hash would take too long, or bcrypt does not allow the cost.
    #[error(
        "expected a bcrypt cost from 4 to {BCRYPT_COST_MAX}: create the hash with htpasswd -B -C 10"
    )]
    InvalidCost,
    /// The user already has a hash. More would multiply the cost of a wrong password.
    #[error("an earlier line has a hash for the same user: remove one of the lines")]
    DuplicateHash,
}

/// The part of a line after the user name.
pub(super) enum Password<'a> {
    Plain(&'a str),
    Hashed(PasswordHash),
}

impl<'a> Password<'a> {
    /// Classifies `text`, or returns an error if it looks like a hash that cannot be verified.
    pub(super) fn parse(text: &'a str) -> Result<Self, InvalidUser> {
        if let Some(plain) = text.strip_prefix("{PLAIN}") {
            return Ok(Self::Plain(plain));
        }
        // Apache and nginx ignore further fields after a hash.
        let field = text.split(':').next().unwrap_or_default().trim();
        let scheme = if let Some(rest) = strip_any_prefix(field, &["$2y$", "$2a$", "$2b$"]) {
            check_bcrypt(rest)?;
            Scheme::Bcrypt
        } else if let Some(rest) = field.strip_prefix("$apr1$") {
            check_apr1(rest)?;
            Scheme::Apr1
        } else {
            let first_word = field.split_whitespace().next().unwrap_or_default();
            let error =
                unusable_hash_error(text.trim()).or_else(|| unusable_hash_error(first_word));
            let locked = matches!(field, "*" | "!" | "!!" | "!*") && field == text.trim();
            let locked = locked.then_some(InvalidUser::Unsupported("a marker of a locked account"));
            return error.or(locked).map_or(Ok(Self::Plain(text)), Err);
        };
        Ok(Self::Hashed(PasswordHash { scheme, text: field.into() }))
    }
}

impl fmt::Debug for PasswordHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.scheme.fmt(f)
    }
}

/// Checks the cost, the 22 characters of salt and the 31 characters of digest.
fn check_bcrypt(text: &str) -> Result<(), InvalidUser> {
    let (cost, rest) = text.split_once('$').ok_or(InvalidUser::Malformed)?;
    let (salt, digest) = rest.split_at_checked(22).ok_or(InvalidUser::Malformed)?;
    // The unused bits of each part's last character are zero.
    let is_complete = is_crypt64(rest, 53)
        && salt.ends_with(|last| ".Oeu".contains(last))
        && digest.ends_with(|last| ".CGKOSWaeimquy26".contains(last));
    if !is_complete || cost.len() != 2 || !cost.bytes().all(|byte| byte.is_ascii_digit()) {
        return Err(InvalidUser::Malformed);
    }
    let is_allowed = cost.parse().is_ok_and(|cost| (4..=BCRYPT_COST_MAX).contains(&cost));
    if is_allowed { Ok(()) } else { Err(InvalidUser::InvalidCost) }
}

/// Checks the salt of up to 8 bytes and the 22 characters of digest.
fn check_apr1(text: &str) -> Result<(), InvalidUser> {
    match text.split_once('$') {
        Some((salt, digest)) if salt.len() <= 8 && is_crypt64(digest, 22) => Ok(()),
        Some(_) | None => Err(InvalidUser::Malformed),
    }
}

/// Returns the error for `text` if it looks like a hash, given that it is not a usable one.
fn unusable_hash_error(text: &str) -> Option<InvalidUser> {
    let unquoted = text.trim_matches(['"', '\'']);
    // A leading `!` or `*` locks an account in `/etc/shadow`.
    let bare = unquoted.trim_start_matches(['!', '*']);
    let unescaped = unquoted.replace("\\$", "$").replace("$$", "$");
    let last_field = bare.rsplit_once(':').map(|(_, last)| last);
    let kind = if strip_any_prefix(&unescaped, &["$2y$", "$2a$", "$2b$", "$apr1$"]).is_some() {
        return Some(InvalidUser::EscapedHash);
    } else if strip_any_prefix(&unescaped, &CRYPT_PREFIXES).is_some() || is_modular_crypt(bare) {
        "a hash other than bcrypt or apr1"
    } else if has_scheme_label(bare) {
        "a hash with a label such as {SHA}"
    } else if is_des_crypt(bare) {
        "a DES crypt hash"
    } else if last_field.is_some_and(|last| is_hex(last, 32) || is_hex(last, 64)) {
        "an htdigest hash"
    } else if unquoted.starts_with('*') && is_hex(bare, 40) {
        "a MySQL hash"
    } else {
        return None;
    };
    Some(InvalidUser::Unsupported(kind))
}

/// Recognizes `…$salt$digest`, the form of crypt(3), PHC strings, Django and Werkzeug.
fn is_modular_crypt(text: &str) -> bool {
    let is_base64 = |byte: u8| byte.is_ascii_alphanumeric() || b"./+=_-".contains(&byte);
    text.rsplit_once('$').is_some_and(|(start, digest)| {
        start.contains('$') && digest.len() >= DIGEST_LEN_MIN && digest.bytes().all(is_base64)
    })
}

/// Recognizes `{SCHEME}digest`, the form of LDAP, Dovecot and Spring.
fn has_scheme_label(text: &str) -> bool {
    let Some((label, digest)) = text.strip_prefix('{').and_then(|rest| rest.split_once('}')) else {
        return false;
    };
    let is_name = label.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
    strip_any_prefix(label, &["SHA", "SSHA", "MD5", "SMD5", "CRYPT"]).is_some()
        || is_name && (digest.len() >= DIGEST_LEN_MIN || label.eq_ignore_ascii_case("crypt"))
}

/// Recognizes traditional and extended DES crypt, which have no distinctive prefix.
///
/// Words followed by digits are taken for a password. About one hash in 2,000 has that form.
fn is_des_crypt(text: &str) -> bool {
    let letters = text.trim_end_matches(|digit: char| digit.is_ascii_digit());
    let letters = letters.strip_prefix(|first: char| first.is_ascii_uppercase()).unwrap_or(letters);
    let mut words = letters.split(|capital: char| capital.is_ascii_uppercase());
    let is_words = letters.bytes().all(|byte| byte.is_ascii_alphabetic())
        && words.next().is_some()
        && words.all(|rest| rest.len() >= 3);
    let fits =
        is_crypt64(text, 13) || text.strip_prefix('_').is_some_and(|hash| is_crypt64(hash, 19));
    // The last character holds only four bits.
    fits && text.ends_with(|last| ".26AEIMQUYcgkosw".contains(last)) && !is_words
}

fn is_crypt64(text: &str, length: usize) -> bool {
    let is_digit = |byte: u8| byte.is_ascii_alphanumeric() || b"./".contains(&byte);
    text.len() == length && text.bytes().all(is_digit)
}

fn is_hex(text: &str, length: usize) -> bool {
    text.len() == length && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

fn strip_any_prefix<'a>(text: &'a str, prefixes: &[&str]) -> Option<&'a str> {
    prefixes.iter().find_map(|prefix| text.strip_prefix(prefix))
}

/// Prefixes that identify a hash even if the rest is damaged.
const CRYPT_PREFIXES: [&str; 7] = ["$1$", "$2x$", "$5$", "$6$", "$7$", "$y$", "$argon2"];
/// The length from which text can be a digest. A 128-bit digest has 22 characters in Base64.
const DIGEST_LEN_MIN: usize = 20;
/// The highest bcrypt cost. Each step doubles the time, and 15 takes about two seconds.
const BCRYPT_COST_MAX: u8 = 15;

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::format;

    const BCRYPT: &str = "abcdefghijklmnopqrstuu/LVz6MZlItEy42I2juLihZ66HnQx/cy";
    const APR1: &str = "$apr1$H6uskkkW$LyEjAbLzPSldSIGrphZ///";

    #[test]
    fn supported_hashes_are_validated() {
        let scheme = |text: &str| match Password::parse(text)? {
            Password::Hashed(hash) => Ok(hash.scheme),
            Password::Plain(_) => panic!("{text} is not a plain password"),
        };
        for (text, expected) in [
            (format!("$2y$04${BCRYPT}"), Ok(Scheme::Bcrypt)),
            (format!("$2a$10${BCRYPT}:a comment"), Ok(Scheme::Bcrypt)),
            (format!(" $2b$15${BCRYPT} "), Ok(Scheme::Bcrypt)),
            (APR1.into(), Ok(Scheme::Apr1)),
            (format!("$2y$03${BCRYPT}"), Err(InvalidUser::InvalidCost)),
            (format!("$2y$16${BCRYPT}"), Err(InvalidUser::InvalidCost)),
            (format!("$2y$+5${BCRYPT}"), Err(InvalidUser::Malformed)),
            (format!("$2y$10${}", &BCRYPT[1..]), Err(InvalidUser::Malformed)),
            (format!("$2y$10${}", BCRYPT.replace("uu", "uv")), Err(InvalidUser::Malformed)),
            (format!("{APR1} # ann"), Err(InvalidUser::Malformed)),
            (APR1.replace('$', "$$"), Err(InvalidUser::EscapedHash)),
            (APR1.replace('$', "\\$"), Err(InvalidUser::EscapedHash)),
            (format!("'{APR1}'"), Err(InvalidUser::EscapedHash)),
        ] {
            assert_eq!(scheme(&text), expected, "{text}");
        }
    }

    #[test]
    fn unsupported_hashes_are_rejected_unless_labeled_as_plain_text() {
        for text in [
            "abJnggxhB/yWI",
            "abJnggxhB/yWI:19000:0:99999:7:::",
            "abJnggxhB/yWI # ann",
            "_J9..rasmBYk8r9AiWNc",
            "staff area:5f4dcc3b5aa765d61d8327deb882cf99",
            "{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g=",
            "{ssha}DkMTwBl+a/3DQTxCYEApdUtNXGgdUac3",
            "{PBKDF2-SHA256}AAAIAGJhc2U2NGJhc2U2NGJhc2U2NA==",
            "{crypt}abJnggxhB/yWI",
            "$6$salt$short",
            "$$6$$salt$$short",
            "$argon2id$v=19$m=65536,t=3,p=4$c2FsdA$RdescudvJCsgt3ub+b+dWRWJTmaaJObG",
            "$P$984478476IagS59wHZvyQMArzfx58u.",
            "$future$1$c2FsdA$RdescudvJCsgt3ub+b+dWRWJTmaaJObG",
            "pbkdf2:sha256:260000$salt$5f4dcc3b5aa765d61d8327deb882cf99",
            "*2470C0C06DEE42FD1618BB99005ADCA2EC9D1E19",
            &format!("$2x$10${BCRYPT}"),
            &format!("{{bcrypt}}$2a$10${BCRYPT}"),
            &format!("!{APR1}"),
            "*",
            "!",
        ] {
            assert!(matches!(Password::parse(text), Err(InvalidUser::Unsupported(_))), "{text}");
            let labeled = format!("{{PLAIN}}{text}");
            assert!(
                matches!(Password::parse(&labeled), Ok(Password::Plain(plain)) if plain == text)
            );
        }
    }

    #[test]
    fn plain_passwords_are_not_mistaken_for_hashes() {
        for text in [
            "open sesame",
            "a:b",
            "!:b",
            "correcthorses",
            "Password12346",
            "1234567890122",
            "MyPassword123",
            "SuperSecret12",
            "myPassword122",
            "$uper$ecret",
            "pa$$word",
            "{curly}braces",
            "5f4dcc3b5aa765d61d8327deb882cf99",
            "RdescudvJCsgt3ub+b+dWRWJTmaaJObG",
            "bücher",
        ] {
            assert!(
                matches!(Password::parse(text), Ok(Password::Plain(plain)) if plain == text),
                "{text}"
            );
        }
    }
}
