//! The `host-header` setting.

use crate::config::value::flag;
use pico_core::agent::HostHeader;
use rustls::pki_types::{DnsName, ServerName};

/// Parses a `host-header` value: `keep`, `rewrite` or a fixed host.
pub(super) fn parse_host_header(text: &str) -> Result<HostHeader, String> {
    let lower = text.to_ascii_lowercase();
    // Treat a keyword with one letter missing as a typo. Other near matches could be real host
    // names.
    let short =
        |word: &&&str| lower.len() < word.len() && strsim::damerau_levenshtein(&lower, word) == 1;
    match lower.as_str() {
        "keep" | "preserve" => Ok(HostHeader::Keep),
        "rewrite" => Ok(HostHeader::Rewrite),
        _ if text.is_empty()
            || flag(text).is_ok()
            || !text.bytes().all(|b| b.is_ascii_graphic() && !b"/\"'".contains(&b)) =>
        {
            Err(format!("expected keep, rewrite or a host, not {text:?}"))
        }
        _ => match ["keep", "rewrite"].iter().find(short) {
            Some(word) => {
                Err(format!("did you mean {word}? To use {text} as a host name, add a port"))
            }
            None => Ok(HostHeader::Value(text.to_owned())),
        },
    }
}

/// Returns the name in a fixed `Host` header, if it is a DNS name and so can be sent as SNI.
pub(super) fn sni_name(header: &HostHeader) -> Option<ServerName<'static>> {
    let HostHeader::Value(value) = header else { return None };
    let name = value.split(':').next()?;
    DnsName::try_from(name.to_owned()).ok().map(ServerName::DnsName)
}
