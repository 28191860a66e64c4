//! Parses the values of access rules, for files, flags and the management API alike.

use super::PathPattern;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::net::IpAddr;
use http::Method;
use ipnet::{IpNet, Ipv4Net};

/// Adds a method to an allowlist. Allowing GET also allows HEAD.
pub fn add_method(methods: &mut Vec<Method>, text: &str) -> Result<(), String> {
    let method = Method::from_bytes(text.to_ascii_uppercase().as_bytes());
    let method = method.map_err(|_| format!("expected a method such as GET, not {text:?}"))?;
    let head = (method == Method::GET).then_some(Method::HEAD);
    for method in [method].into_iter().chain(head) {
        if !methods.contains(&method) {
            methods.push(method);
        }
    }
    Ok(())
}

/// Parses an exact path or a path prefix that ends in `*`.
pub fn path(text: &str) -> Result<PathPattern, String> {
    let path = PathPattern::parse(text);
    path.ok_or_else(|| format!("expected a path such as /hooks/new or /hooks/*, not {text:?}"))
}

/// Parses a network in CIDR notation, or a single address.
pub fn network(text: &str) -> Result<IpNet, String> {
    let whole = |address: IpAddr| IpNet::from(address);
    let found = text.parse().or_else(|_| text.parse().map(whole)).map_err(|_| {
        format!("expected a network like 10.0.0.0/8, fd00::/8 or an address, not {text:?}")
    })?;
    if found.trunc() != found {
        return Err(format!("{text} has host bits set; did you mean {}?", found.trunc()));
    }
    let mapped = match (found.addr().to_canonical(), found.prefix_len().checked_sub(96)) {
        (IpAddr::V4(address), Some(prefix)) => Ipv4Net::new(address, prefix).ok(),
        (IpAddr::V4(_) | IpAddr::V6(_), _) => None,
    };
    Ok(mapped.map_or(found, IpNet::V4))
}
