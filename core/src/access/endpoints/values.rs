//! Parses the values of access rules, for files, flags and the management API alike.

use super::PathPattern;
use crate::access::login::AllowList;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use core::net::IpAddr;
use http::Method;
use ipnet::{IpNet, Ipv4Net};

/// The form of the items of a list.
#[derive(Debug)]
pub(super) struct Syntax {
    pub(super) placeholder: &'static str,
    /// Checks an item, and returns the form in which it is stored.
    check: fn(&str) -> Result<String, String>,
}

pub(super) const NETWORKS: Syntax =
    Syntax { placeholder: "CIDR,...", check: |text| network(text).map(|_| text.into()) };
pub(super) const METHODS: Syntax =
    Syntax { placeholder: "METHOD,...", check: |text| Ok(method(text)?.as_str().into()) };
pub(super) const PATHS: Syntax =
    Syntax { placeholder: "PATH,...", check: |text| path(text).map(|_| text.into()) };
pub(super) const ACCOUNTS: Syntax =
    Syntax { placeholder: "WHO,...", check: |text| AllowList::parse([text]).map(|_| text.into()) };

impl Syntax {
    /// Returns the items in `text`, in the form in which they are stored.
    pub(super) fn read(&self, text: &str) -> Result<Vec<String>, String> {
        if self.placeholder != NETWORKS.placeholder {
            return Ok([(self.check)(text)?].into());
        }
        let list = text.trim_end().strip_suffix(',').unwrap_or(text);
        list.split(',').map(|item| (self.check)(item.trim())).collect()
    }
}

/// Parses a boolean: `true`, `yes`, `on` or `1`, and their opposites, in any case.
pub fn switch(text: &str) -> Result<bool, String> {
    match text.to_ascii_lowercase().as_str() {
        "true" | "yes" | "on" | "1" => Ok(true),
        "false" | "no" | "off" | "0" => Ok(false),
        _ => Err(format!("expected true or false, not {text:?}")),
    }
}

pub(super) fn method(text: &str) -> Result<Method, String> {
    let method = Method::from_bytes(text.to_ascii_uppercase().as_bytes());
    method.map_err(|_| format!("expected a method such as GET, not {text:?}"))
}

/// Removes the duplicates from an allowlist of methods, and allows HEAD if GET is allowed.
pub(super) fn with_head(given: Vec<Method>) -> Vec<Method> {
    let mut methods = Vec::new();
    for method in given {
        let head = (method == Method::GET).then_some(Method::HEAD);
        for method in [method].into_iter().chain(head) {
            if !methods.contains(&method) {
                methods.push(method);
            }
        }
    }
    methods
}

/// Parses an exact path or a path prefix that ends in `*`.
pub(super) fn path(text: &str) -> Result<PathPattern, String> {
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
