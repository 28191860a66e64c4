//! Recognizes the names of headers, parameters and fields that hold credentials.

/// Returns `true` for names such as `password_confirmation`, `apiKeys` or `X-Hub-Signature-256`,
/// but not for `author`, `token_type` or `max_tokens`.
pub(super) fn is_secret(name: &[u8]) -> bool {
    let words = split_words(name);
    let joined = words.concat();
    is_always_secret(&words)
        || SECRET_SUFFIXES.iter().any(|suffix| joined.ends_with(suffix))
        || words.last().is_some_and(|last| SECRET_LAST_WORDS.contains(&last.as_str()))
        || is_plural(&words)
}

/// Returns `true` for a name such as `tokens`, under which a number is a count and no credential.
pub(super) fn may_be_count(name: &[u8]) -> bool {
    let words = split_words(name);
    is_plural(&words) && !is_always_secret(&words)
}

/// Returns `true` if all values of a JSON object with this name are credentials.
pub(super) fn is_secret_object(name: &[u8]) -> bool {
    let words = split_words(name);
    is_always_secret(&words) || is_plural(&words)
}

/// Like [`is_secret`], for a query or form, where `key` and OAuth's `code` are also credentials.
pub(super) fn is_secret_parameter(name: &[u8]) -> bool {
    name.eq_ignore_ascii_case(b"key") || name.eq_ignore_ascii_case(b"code") || is_secret(name)
}

/// Like [`is_secret`], for a header, where most names that end in `-Key` are also credentials.
pub(super) fn is_secret_header(name: &[u8]) -> bool {
    let name_is = |other: &&str| name.eq_ignore_ascii_case(other.as_bytes());
    let is_key = split_words(name).last().is_some_and(|last| last == "key");
    (is_key || is_secret(name)) && !NON_SECRET_HEADERS.iter().any(name_is)
}

fn is_plural(words: &[String]) -> bool {
    let is_suffix = |name: &str| SECRET_SUFFIXES.iter().any(|suffix| name.ends_with(suffix));
    words.last().is_some_and(|last| last.ends_with('s'))
        && words.concat().strip_suffix('s').is_some_and(is_suffix)
        && !words.iter().any(|word| QUOTA_WORDS.contains(&word.as_str()))
}

fn is_always_secret(words: &[String]) -> bool {
    words.iter().any(|word| SECRET_WORDS.contains(&word.strip_suffix('s').unwrap_or(word)))
}

/// Splits the end of a name into lowercase words, at other characters than letters and where
/// camelCase starts a word.
fn split_words(name: &[u8]) -> Vec<String> {
    let mut words = Vec::<String>::new();
    let mut previous = b'_';
    for &byte in &name[name.len().saturating_sub(NAME_TAIL_BYTES)..] {
        let continues = previous.is_ascii_uppercase()
            || previous.is_ascii_lowercase() && byte.is_ascii_lowercase();
        if byte.is_ascii_alphabetic() {
            let letter = char::from(byte.to_ascii_lowercase());
            match words.last_mut().filter(|_| continues) {
                Some(word) => word.push(letter),
                None => words.push(letter.into()),
            }
        }
        previous = byte;
    }
    words
}

/// Words that mark a credential anywhere in a name, in the singular or plural.
const SECRET_WORDS: [&str; 13] = [
    "authorization",
    "cookie",
    "credential",
    "cvc",
    "cvv",
    "hmac",
    "jwt",
    "passcode",
    "passphrase",
    "passwd",
    "password",
    "secret",
    "signature",
];

/// The ends of names without their separators, as in `csrfmiddlewaretoken` or `api_key`.
const SECRET_SUFFIXES: [&str; 19] = [
    "accesskey",
    "apikey",
    "appkey",
    "assertion",
    "authkey",
    "cardnumber",
    "codeverifier",
    "encryptionkey",
    "licensekey",
    "masterkey",
    "password",
    "privatekey",
    "samlresponse",
    "secret",
    "sessid",
    "sessionid",
    "sessionkey",
    "signingkey",
    "token",
];

/// Words that mark a credential only at the end of a name.
const SECRET_LAST_WORDS: [&str; 13] = [
    "auth", "bearer", "csrf", "otp", "pass", "pin", "pw", "pwd", "session", "sig", "ssn", "totp",
    "xsrf",
];

/// Words that make a plural a quota, as in `X-RateLimit-Remaining-Tokens`.
const QUOTA_WORDS: [&str; 4] = ["limit", "max", "ratelimit", "remaining"];

/// Headers whose names suggest a credential, but that have none.
const NON_SECRET_HEADERS: [&str; 4] = [
    "access-control-allow-credentials",
    "idempotency-key",
    "sec-websocket-key",
    "x-idempotency-key",
];

/// How many bytes at the end of a name are considered.
const NAME_TAIL_BYTES: usize = 100;
