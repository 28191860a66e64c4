//! Parsing of the certificate subjects and names given on the command line.

use rustls::pki_types::ServerName;
use std::fmt;
use std::net::IpAddr;

/// The subject of a certificate.
#[derive(PartialEq, Eq, Debug)]
pub(super) enum Subject {
    /// A server with one or more names.
    Server(Vec<AltName>),
    /// A client with this common name.
    Client(String),
}

/// A subject alternative name of a server certificate.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum AltName {
    /// A lowercase DNS name whose first label may be `*`.
    Dns(String),
    Ip(IpAddr),
}

impl Subject {
    /// Parses a server's names and removes duplicates. The error lists every invalid name.
    pub(super) fn server<'a>(names: impl Iterator<Item = &'a String>) -> Result<Self, String> {
        let mut known = Vec::new();
        let mut wrong = Vec::new();
        for name in names {
            match AltName::parse(name) {
                Ok(name) if known.contains(&name) => {}
                Ok(name) => known.push(name),
                Err(why) => wrong.push(why),
            }
        }
        if wrong.is_empty() { Ok(Self::Server(known)) } else { Err(wrong.join("\n")) }
    }

    /// Validates a client name, which also becomes part of the certificate's file name.
    pub(super) fn client(name: &str) -> Result<Self, String> {
        let known = |byte: u8| byte.is_ascii_alphanumeric() || b"-._@".contains(&byte);
        let begins = name.bytes().next().is_some_and(|byte| byte.is_ascii_alphanumeric());
        if !begins || !name.bytes().all(known) || name.len() > 64 {
            return Err(format!(
                "expected up to 64 letters, digits, '-', '.', '_' or '@', starting with a letter \
                 or digit, not {name:?}"
            ));
        }
        Ok(Self::Client(name.to_owned()))
    }

    /// Returns the name of the certificate and key files without the extension.
    pub(super) fn file_stem(&self) -> String {
        match self {
            Self::Client(name) => format!("{name}-client"),
            Self::Server(names) => {
                let first = names.first().map(AltName::to_string).unwrap_or_default();
                match &*first.replace('*', "wildcard").replace(':', "_") {
                    // Avoid overwriting `ca.pem` and `ca.key`.
                    "ca" => "ca-server".to_owned(),
                    stem => stem.to_owned(),
                }
            }
        }
    }
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Client(name) => write!(f, "client {name}"),
            Self::Server(names) => {
                let names: Vec<_> = names.iter().map(AltName::to_string).collect();
                f.write_str(&names.join(", "))
            }
        }
    }
}

impl AltName {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        let bare = text.strip_prefix('[').and_then(|text| text.strip_suffix(']')).unwrap_or(text);
        if let Ok(ip) = bare.parse() {
            return Ok(Self::Ip(ip));
        }
        let name = text.strip_suffix('.').unwrap_or(text).to_ascii_lowercase();
        let host = name.strip_prefix("*.").unwrap_or(&name);
        if let Ok(ServerName::DnsName(_)) = ServerName::try_from(host) {
            return Ok(Self::Dns(name));
        }
        let hint = if !text.is_ascii() {
            "; write non-ASCII names in Punycode (xn--…)"
        } else if text.contains([':', '/']) {
            "; remove the scheme, port and path"
        } else {
            ""
        };
        Err(format!("expected a host name, *.example.com or an IP address, not {text:?}{hint}"))
    }

    /// Returns whether this is a wildcard directly below a top-level domain, such as `*.com`, which
    /// most clients reject.
    pub(super) fn is_top_level_wildcard(&self) -> bool {
        matches!(self, Self::Dns(name) if name.starts_with("*.") && name.matches('.').count() == 1)
    }
}

impl fmt::Display for AltName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Dns(name) => f.write_str(name),
            Self::Ip(ip) => ip.fmt(f),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn server_names_are_normalized_and_validated() {
        let parsed = |text| AltName::parse(text).map(|name| name.to_string());
        for (text, name) in [
            ("localhost", "localhost"),
            ("Pico.Example.COM.", "pico.example.com"),
            ("*.example.com", "*.example.com"),
            ("10.0.0.1", "10.0.0.1"),
            ("[::1]", "::1"),
        ] {
            assert_eq!(parsed(text).as_deref(), Ok(name));
        }
        for wrong in [
            "",
            "*",
            "*.",
            "a.*.b",
            "a b",
            "https://a",
            "a:1",
            "../a",
            "a/b",
            "käse.de",
            "*.1.2.3.4",
        ] {
            assert!(parsed(wrong).is_err(), "{wrong:?}");
        }
    }

    #[test]
    fn file_names_cannot_overwrite_the_ca_or_leave_the_directory() {
        let server = |name| Subject::Server(vec![AltName::parse(name).unwrap()]).file_stem();
        assert_eq!(["CA", "*.a.b", "::1"].map(server), ["ca-server", "wildcard.a.b", "__1"]);
        for wrong in ["", ".", "../x", "-x", "a/b", "a b", "a\nb"] {
            assert!(Subject::client(wrong).is_err(), "{wrong:?}");
        }
        assert_eq!(Subject::client("ca").unwrap().file_stem(), "ca-client");
    }
}
