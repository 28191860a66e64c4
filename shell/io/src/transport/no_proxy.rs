//! Matching of `NO_PROXY` entries. A server bypasses the proxy if curl, Go or Python would match it
//! against an entry (`spec/agent.md`).

use ipnet::IpNet;
use std::net::IpAddr;

/// Returns whether `host` refers to the local machine.
pub(super) fn is_local(host: &str) -> bool {
    match host.parse::<IpAddr>() {
        Ok(address) => {
            let address = address.to_canonical();
            address.is_loopback() || address.is_unspecified()
        }
        Err(_) => is_in_domain(host, "localhost"),
    }
}

/// Returns whether any entry in a `NO_PROXY` list matches the host and port.
pub(super) fn list_matches(list: &str, host: &str, port: u16) -> bool {
    let entries = list.split(|c: char| c == ',' || c.is_whitespace());
    entries.filter(|entry| !entry.is_empty()).any(|entry| entry_matches(entry, host, port))
}

fn entry_matches(entry: &str, host: &str, port: u16) -> bool {
    if entry == "*" {
        return true;
    }
    let address = host.parse::<IpAddr>();
    if let (Ok(network), Ok(address)) = (entry.parse::<IpNet>(), &address) {
        return network.contains(&address.to_canonical());
    }
    let (name, at) = split_host_port(entry);
    let here = at.is_none_or(|at| at == port);
    here && match (address, name.parse::<IpAddr>()) {
        (Ok(address), Ok(named)) => address.to_canonical() == named.to_canonical(),
        (Err(_), Err(_)) => {
            is_in_domain(host, name.trim_start_matches('*').trim_start_matches('.'))
        }
        (Ok(_), Err(_)) | (Err(_), Ok(_)) => false,
    }
}

/// Splits an entry into a host and an optional port. The colons of an IPv6 address do not start a
/// port.
pub(super) fn split_host_port(entry: &str) -> (&str, Option<u16>) {
    let (name, port) = match entry.rsplit_once(':') {
        Some((name, port)) if !name.contains(':') || name.ends_with(']') => {
            (name, port.parse().ok())
        }
        Some(_) | None => (entry, None),
    };
    if port.is_none() { (strip_brackets(entry), None) } else { (strip_brackets(name), port) }
}

/// Strips the brackets from an IPv6 address.
fn strip_brackets(name: &str) -> &str {
    name.strip_prefix('[').and_then(|name| name.strip_suffix(']')).unwrap_or(name)
}

/// Returns whether `host` is the domain `name` or one of its subdomains.
fn is_in_domain(host: &str, name: &str) -> bool {
    let [host, name] = [host, name].map(|name| name.trim_end_matches('.').to_ascii_lowercase());
    let front = host.strip_suffix(&name).filter(|_| !name.is_empty());
    front.is_some_and(|front| front.is_empty() || front.ends_with('.'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_proxy_matching_follows_curl_go_and_python() {
        for (list, host, named) in [
            ("example.com", "example.com", true),
            ("example.com", "pico.example.com", true),
            ("example.com", "badexample.com", false),
            ("example.com", "example.com.evil.test", false),
            (".example.com", "example.com", true),
            (".example.com", "a.b.example.com", true),
            ("*.example.com", "pico.example.com", true),
            ("EXAMPLE.com.", "pico.Example.Com", true),
            ("example.com", "pico.example.com.", true),
            ("other.test, example.com", "example.com", true),
            ("other.test example.com", "example.com", true),
            (" , ,,", "example.com", false),
            ("", "example.com", false),
            (".", "example.com", false),
            ("com", "example.com", true),
            ("*", "example.com", true),
            ("other.test,*", "192.0.2.7", true),
            ("example.com:443", "example.com", true),
            ("example.com:8443", "example.com", false),
            (".example.com:443", "pico.example.com", true),
            ("example.com:https", "example.com", false),
            ("192.0.2.7", "192.0.2.7", true),
            ("192.0.2.7", "192.0.2.77", false),
            ("192.0.2.7:443", "192.0.2.7", true),
            ("192.0.2.7:80", "192.0.2.7", false),
            ("0.2.7", "192.0.2.7", false),
            ("192.0.2.0/24", "192.0.2.7", true),
            ("192.0.2.9/24", "192.0.2.7", true),
            ("192.0.3.0/24", "192.0.2.7", false),
            ("192.0.2.0/24", "pico.example.com", false),
            ("192.0.2.0/33", "192.0.2.7", false),
            ("2001:db8::7", "2001:db8::7", true),
            ("2001:db8:0::7", "2001:db8::7", true),
            ("[2001:db8::7]", "2001:db8::7", true),
            ("[2001:db8::7]:443", "2001:db8::7", true),
            ("[2001:db8::7]:80", "2001:db8::7", false),
            ("2001:db8::/32", "2001:db8::7", true),
            ("2001:db8::/32", "192.0.2.7", false),
            ("192.0.2.0/24", "::ffff:192.0.2.7", true),
        ] {
            assert_eq!(list_matches(list, host, 443), named, "{host} by {list:?}");
        }
    }

    #[test]
    fn loopback_names_and_addresses_are_local() {
        for host in ["localhost", "LOCALHOST.", "a.localhost", "127.0.0.1", "127.9.9.9", "::1"] {
            assert!(is_local(host), "{host}");
        }
        for host in ["localhost.example.com", "notlocalhost", "192.0.2.7", "2001:db8::1"] {
            assert!(!is_local(host), "{host}");
        }
    }
}
