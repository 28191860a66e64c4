//! Parsing of addresses written as `host:port` or as a URL.

use super::file_name::expand_home_str;
use pico_core::agent::Service;
use pico_core::internal::agent::UNIX_SCHEME;

/// Formats `host:port` as in a `Host` header, with an IPv6 address in brackets.
pub fn format_host_port(host: &str, port: u16) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

/// Parses a service address: a local port, `host:port`, a URL or `unix:PATH`. The flag in the
/// result is true if the service uses TLS.
pub fn parse_service(addr: &str) -> Result<(Service, bool), String> {
    if let Some(socket) = parse_unix_service(addr) {
        return Ok((socket?, false));
    }
    let port = addr.strip_prefix(':').unwrap_or(addr);
    if let Some((port, _)) =
        port.split_once('/').filter(|(number, _)| number.parse::<u16>().is_ok())
    {
        return Err(format!("expected a port without a slash or a path, such as {port}"));
    }
    let ((host, port), tls) = if !port.is_empty() && port.bytes().all(|byte| byte.is_ascii_digit())
    {
        let port = port.parse::<u16>().ok().filter(|port| *port > 0);
        let wrong = || format!("expected a port from 1 to 65535, not {addr:?}");
        (("localhost".to_owned(), port.ok_or_else(wrong)?), false)
    } else {
        let (authority, path, tls) = split_url(addr, &["http"])?;
        if !path.is_empty() {
            return Err(format!("expected an address without a path, not {addr:?}"));
        }
        (authority, tls)
    };
    Ok((Service { host, port }, tls))
}

/// Parses `unix:PATH` or `unix://PATH`. Returns `None` for other kinds of addresses, including a
/// port of the host `unix`.
pub fn parse_unix_service(addr: &str) -> Option<Result<Service, String>> {
    let is_port = |rest: &str| rest.trim_end_matches('/').parse::<u16>().is_ok();
    let (scheme, rest) = addr.split_at_checked(UNIX_SCHEME.len())?;
    if !scheme.eq_ignore_ascii_case(UNIX_SCHEME) || is_port(rest) {
        // These are the forms of nginx, Caddy and several HTTP clients.
        let is_foreign = ["://unix:/", "unix//", "+unix:"].iter().any(|form| addr.contains(form));
        return is_foreign
            .then(|| Err(format!("{UNIX_SYNTAX_MESSAGE}; TLS is not supported on a socket")));
    }
    let path = socket_path(rest.strip_prefix("//").unwrap_or(rest));
    Some(path.map(|path| Service { host: format!("{UNIX_SCHEME}{path}"), port: 0 }))
}

fn socket_path(text: &str) -> Result<String, String> {
    if !cfg!(unix) {
        return Err("Unix sockets are not supported on Windows; use a TCP port".into());
    }
    let path = expand_home_str(text);
    if !path.contains('/') || path.starts_with('@') || path.contains(char::is_control) {
        return Err(UNIX_SYNTAX_MESSAGE.into());
    }
    if socket2::SockAddr::unix(&path).is_err() {
        return Err(format!(
            "the socket's path is too long ({} bytes; the system allows about 100); use a \
             symbolic link or a relative path",
            path.len()
        ));
    }
    Ok(path)
}

const UNIX_SYNTAX_MESSAGE: &str = "expected a Unix socket as unix:/run/app.sock or unix:./app.sock";

type HostPort = (String, u16);

/// Splits `[scheme://]host[:port][/path]` into host and port, path, and whether the scheme uses
/// TLS. The scheme must be `https`, `wss` or one of `schemes`.
pub fn split_url<'a>(text: &'a str, schemes: &[&str]) -> Result<(HostPort, &'a str, bool), String> {
    let is_name = |name: &&str| name.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'_');
    if let Some(name) = text.strip_prefix('$').filter(is_name) {
        return Err(format!(
            "expected an address, not {text:?}; to use an environment variable in a file, write \
             ${{{name}}}"
        ));
    }
    let parts = text.split_once("://").map(|(scheme, rest)| (scheme.to_ascii_lowercase(), rest));
    let (rest, port, tls) = match parts.as_ref().map(|(scheme, rest)| (scheme.as_str(), *rest)) {
        // Errors quote only the scheme, because the rest of the URL may contain a password. Text
        // with an `@` is not a real scheme and may contain a password too.
        Some((scheme, _)) if scheme.contains('@') => return Err(HAS_USERINFO_MESSAGE.into()),
        Some(("https" | "wss", rest)) => (rest, Some(443), true),
        Some((scheme, rest)) if schemes.contains(&scheme) => (rest, Some(80), false),
        Some((scheme, _)) => {
            return Err(format!("expected {}://, not {scheme}://", schemes.join(":// or ")));
        }
        None => match text.split_once("//") {
            Some((scheme @ ("http" | "https" | "ws" | "wss"), _)) => {
                return Err(format!("expected {scheme}://, not {scheme}//"));
            }
            _ => (text, None, false),
        },
    };
    let (authority, path) = split_path(rest, port).map_err(|why| {
        // Check whether the address lacks only a port, which a scheme would have implied.
        let lacks = port.is_none() && split_path(rest, Some(443)).is_ok();
        if lacks { format!("{why}; add a port, or write https://{rest}") } else { why }
    })?;
    Ok((authority, path, tls))
}

/// Splits the part of a URL after the scheme into host, port and path.
fn split_path(text: &str, port: Option<u16>) -> Result<(HostPort, &str), String> {
    let (authority, path) = text.split_at(text.find('/').unwrap_or(text.len()));
    let path = if path == "/" { "" } else { path };
    Ok((parse_authority(authority, port)?, path))
}

/// Parses `host:port`. An IPv6 address must be in brackets. The port is optional if there is a
/// `default`.
pub fn parse_authority(text: &str, default: Option<u16>) -> Result<HostPort, String> {
    if text.contains('@') {
        return Err(HAS_USERINFO_MESSAGE.into());
    }
    let wrong = || format!("expected host:port, not {text:?}");
    let (host, port) = match text.strip_prefix('[') {
        Some(rest) => rest.split_once(']').ok_or_else(wrong)?,
        None => text.split_at(text.find(':').unwrap_or(text.len())),
    };
    let port = match port.strip_prefix(':') {
        Some(port) => port.parse().ok().filter(|port| *port > 0).ok_or_else(wrong)?,
        None if port.is_empty() => default.ok_or_else(wrong)?,
        None => return Err(wrong()),
    };
    if host.is_empty() || host.contains(['?', '#', ' ']) {
        return Err(wrong());
    }
    Ok((host.to_owned(), port))
}

/// The error for an address that contains `@`. It omits the address, which may contain a password.
const HAS_USERINFO_MESSAGE: &str = "expected host:port, without a user name or password";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn service_address_is_a_port_a_host_and_port_or_a_url() {
        let authority = |addr| parse_service(addr).map(|(service, _)| (service.host, service.port));
        let local = |host: &str, port| Ok((host.to_owned(), port));
        assert_eq!(authority("3000"), local("localhost", 3000));
        assert_eq!(authority(":3000"), local("localhost", 3000));
        assert_eq!(authority("HTTPS://web"), local("web", 443));
        assert_eq!(authority("10.0.0.1:80"), local("10.0.0.1", 80));
        assert_eq!(authority("[::1]:80"), local("::1", 80));
        assert_eq!(authority("http://web"), local("web", 80));
        assert_eq!(authority("http://web:81/"), local("web", 81));
        assert_eq!(authority("https://web"), local("web", 443));
        assert_eq!(authority("unix:80"), local("unix", 80));
        assert!(authority("$PORT").unwrap_err().ends_with("${PORT}"));
        for wrong in ["", "0", "70000", "web", "http://web/x", "https//web", "ftp://web", "a@b:1"] {
            assert!(authority(wrong).is_err(), "{wrong:?}");
        }
    }
}
