//! The manual proxy settings of Windows and macOS (`spec/agent.md`).

#[cfg(windows)]
mod windows;

use super::no_proxy::split_host_port;
use crate::parse::address::format_host_port;
use ipnet::IpNet;
use std::collections::BTreeMap;
use std::net::IpAddr;

/// The system's proxy for HTTPS, and the servers that bypass it.
#[derive(Clone, PartialEq, Eq)]
pub struct SystemProxy {
    address: String,
    exceptions: Vec<String>,
}

impl SystemProxy {
    /// The variable that replaces the system's settings. A Windows service needs it, because its
    /// account does not have the settings of the user who has installed it.
    pub const VARIABLE: &str = "PICO_SYSTEM_PROXY";

    /// Reads the settings of this system, if it has any.
    pub fn read() -> Option<Self> {
        if let Ok(text) = std::env::var(Self::VARIABLE) {
            let (address, exceptions) = text.split_once(';').unwrap_or((&text, ""));
            return Self::from_windows(address, exceptions);
        }
        cfg_select! {
            windows => { windows::read() }
            target_os = "macos" => {
                // The bindings of the system's library expose the exceptions only to unsafe code.
                let output = std::process::Command::new("/usr/sbin/scutil").arg("--proxy").output();
                Self::from_scutil(&String::from_utf8_lossy(&output.ok()?.stdout))
            }
            _ => { None }
        }
    }

    /// Parses the Windows settings. `servers` is one address for all protocols, or a list such as
    /// `http=a:80;https=b:80`.
    pub fn from_windows(servers: &str, exceptions: &str) -> Option<Self> {
        let for_https = entries(servers).find_map(|entry| {
            let (protocol, address) = entry.split_once('=')?;
            protocol.eq_ignore_ascii_case("https").then_some(address)
        });
        let address = for_https.or_else(|| entries(servers).find(|entry| !entry.contains('=')));
        let address = address.filter(|address| !address.is_empty())?.to_owned();
        Some(Self { address, exceptions: entries(exceptions).map(str::to_owned).collect() })
    }

    /// Parses the registry value that `netsh winhttp set proxy` writes: a version, a counter and
    /// flags, then the servers and the exceptions, each after its length. Numbers have 32 bits.
    pub fn from_winhttp(value: &[u8]) -> Option<Self> {
        /// `PROXY_TYPE_PROXY`.
        const HAS_PROXY: u32 = 0x2;
        let (flags, rest) = value.get(8..)?.split_first_chunk()?;
        let (servers, rest) = split_text(rest)?;
        let (exceptions, _) = split_text(rest)?;
        let is_enabled = u32::from_le_bytes(*flags) & HAS_PROXY != 0;
        Self::from_windows(servers, exceptions).filter(|_| is_enabled)
    }

    /// Parses the output of `scutil --proxy` on macOS.
    pub fn from_scutil(text: &str) -> Option<Self> {
        let mut path = Vec::new();
        let mut values = BTreeMap::new();
        let mut exceptions = Vec::new();
        // The first line opens the outer dictionary. Nested ones are for single interfaces.
        for line in text.lines().skip(1).map(str::trim) {
            match (line.split_once(" : "), &path[..]) {
                (Some((key, value)), _) if value.ends_with('{') => path.push(key),
                (Some((key, value)), []) => _ = values.insert(key, value),
                (Some((_, value)), ["ExceptionsList"]) => exceptions.push(value.to_owned()),
                (None, _) if line == "}" => _ = path.pop(),
                _ => {}
            }
        }
        let is_set = |key| values.get(key) == Some(&"1");
        exceptions
            .extend(is_set("ExcludeSimpleHostnames").then(|| DOTLESS_HOSTS_EXCEPTION.to_owned()));
        let host = values.get("HTTPSProxy")?;
        let port = values.get("HTTPSPort")?.parse().ok()?;
        is_set("HTTPSEnable").then(|| Self { address: format_host_port(host, port), exceptions })
    }

    /// Returns the settings as a value of [`Self::VARIABLE`].
    pub fn to_variable(&self) -> String {
        format!("{};{}", self.address, self.exceptions.join(";"))
    }

    /// Returns the proxy's address, unless the server is an exception.
    pub fn address_for(&self, host: &str, port: u16) -> Option<&str> {
        let host = host.trim_end_matches('.').to_ascii_lowercase();
        let is_exception =
            |entry: &String| matches_exception(&entry.trim().to_ascii_lowercase(), &host, port);
        (!self.exceptions.iter().any(is_exception)).then_some(&self.address)
    }
}

fn entries(list: &str) -> impl Iterator<Item = &str> {
    list.split(|c: char| c == ';' || c.is_whitespace()).filter(|entry| !entry.is_empty())
}

fn split_text(bytes: &[u8]) -> Option<(&str, &[u8])> {
    let (length, rest) = bytes.split_first_chunk()?;
    let (text, rest) = rest.split_at_checked(u32::from_le_bytes(*length).try_into().ok()?)?;
    Some((str::from_utf8(text).ok()?, rest))
}

/// Returns whether an exception applies. Unlike in `NO_PROXY`, a name excludes its subdomains.
fn matches_exception(entry: &str, host: &str, port: u16) -> bool {
    let address = host.parse::<IpAddr>().ok();
    if entry == DOTLESS_HOSTS_EXCEPTION {
        return address.is_none() && !host.contains('.');
    }
    if let Some(network) = parse_network(entry) {
        return address.is_some_and(|address| network.contains(&address));
    }
    let (pattern, only_port) =
        split_host_port(entry.trim_start_matches("https://").trim_end_matches('/'));
    let matches_host = if pattern.starts_with('.') {
        host.ends_with(pattern)
    } else {
        matches_wildcards(pattern, host)
    };
    matches_host && only_port.is_none_or(|only| only == port)
}

/// Parses a network. macOS omits the final zeros of an IPv4 address, as in `169.254/16`.
fn parse_network(entry: &str) -> Option<IpNet> {
    let (address, bits) = entry.split_once('/')?;
    (0..4).find_map(|zeros| format!("{address}{}/{bits}", ".0".repeat(zeros)).parse().ok())
}

/// Matches a pattern in which `*` stands for any text.
fn matches_wildcards(pattern: &str, text: &str) -> bool {
    let Some((start, pattern)) = pattern.split_once('*') else { return pattern == text };
    let (middle, end) = pattern.rsplit_once('*').unwrap_or(("", pattern));
    let between = text.strip_prefix(start).and_then(|rest| rest.strip_suffix(end));
    between.is_some_and(|between| {
        middle.split('*').try_fold(between, |rest, part| Some(rest.split_once(part)?.1)).is_some()
    })
}

/// The exception for host names without a dot.
const DOTLESS_HOSTS_EXCEPTION: &str = "<local>";
