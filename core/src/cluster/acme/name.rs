//! Names for which an ACME CA can issue certificates.

use crate::basics::prelude::*;

/// Parses a DNS name or a wildcard. Returns it in lowercase and without a trailing dot.
pub fn parse_certificate_name(text: &str) -> Result<String, String> {
    let name = text.strip_suffix('.').unwrap_or(text).to_ascii_lowercase();
    let base = name.strip_prefix("*.").unwrap_or(&name);
    let is_label = |label: &str| {
        (1..=LABEL_MAX).contains(&label.len())
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
            && !label.starts_with('-')
            && !label.ends_with('-')
    };
    let is_number = |label: &str| label.bytes().all(|byte| byte.is_ascii_digit());
    let why = if base.trim_matches(['[', ']']).parse::<IpAddr>().is_ok() {
        "is an IP address; automatic certificates require a DNS name"
    } else if !base.is_ascii() {
        "is not ASCII; write an internationalized name in its Punycode form (xn--...)"
    } else if base.contains(['/', ':']) {
        "is not a host name; write it like example.com, without a scheme, port or path"
    } else if base.contains('*') {
        "is not a valid wildcard; only the whole first label can be *, as in *.example.com"
    } else if !base.split('.').all(is_label) || base.rsplit('.').next().is_some_and(is_number) {
        "is not a host name; expected labels of 1 to 63 letters, digits and inner hyphens, as in \
         my-app.example.com"
    } else if base.len() > NAME_MAX {
        "is too long; the limit is 237 characters"
    } else {
        return Ok(name);
    };
    Err(format!("{text:?} {why}"))
}

/// Returns whether a name cannot exist in the public DNS, so that no public CA issues for it.
pub fn is_private(name: &str) -> bool {
    let name = name.strip_prefix("*.").unwrap_or(name);
    name.rsplit_once('.').is_none_or(|(_, top)| PRIVATE_TLDS.contains(&top))
}

const LABEL_MAX: usize = 63;
/// A DNS name has up to 253 characters, of which `_acme-challenge.` needs 16.
const NAME_MAX: usize = 237;
/// Top-level domains that are reserved, or commonly used in private networks.
const PRIVATE_TLDS: [&str; 10] =
    ["arpa", "corp", "example", "home", "internal", "invalid", "lan", "local", "localhost", "test"];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_normalized_or_rejected_with_their_cause() {
        assert_eq!(parse_certificate_name("*.Example.COM.").as_deref(), Ok("*.example.com"));
        assert!(parse_certificate_name("xn--bcher-kva.example").is_ok());
        for (text, cause) in [
            ("192.0.2.1", "IP address"),
            ("[2001:db8::1]", "IP address"),
            ("b\u{fc}cher.example", "Punycode"),
            ("https://example.com", "scheme"),
            ("example.com:443", "port"),
            ("*.*.example.com", "wildcard"),
            ("*", "wildcard"),
            ("a_b.example.com", "labels"),
            ("-a.example.com", "labels"),
            ("a..com", "labels"),
            ("1.2.3", "labels"),
            ("", "labels"),
            (&"a.".repeat(120), "too long"),
        ] {
            assert!(parse_certificate_name(text).unwrap_err().contains(cause), "{text}");
        }
    }
}
