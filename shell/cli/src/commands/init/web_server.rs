//! Finds the web server that already has the ports 80 and 443 of this machine.

use std::collections::BTreeSet;
use std::fs;
use std::io::{Read as _, Write as _};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream};
use std::time::Duration;

/// The program with which Pico shares the machine.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum WebServer {
    /// Pico has the ports itself.
    None,
    Nginx,
    Caddy,
    /// Pico avoids the ports of this program.
    Other,
}

/// The addresses on which programs listen for TCP connections.
pub(super) struct ListeningSockets(BTreeSet<SocketAddr>);

impl WebServer {
    /// The values of the flag. Without it, the web server is detected.
    pub(super) const NAMES: [&str; 4] = ["nginx", "caddy", "other", "none"];

    pub(super) fn from_name(name: &str) -> Self {
        match name {
            "nginx" => Self::Nginx,
            "caddy" => Self::Caddy,
            "other" => Self::Other,
            _ => Self::None,
        }
    }

    /// Identifies the program by its `Server` header. The owner of a socket is visible only to
    /// root, and so is whether a port below 1024 can be bound.
    pub(super) fn detect(listeners: &ListeningSockets, domain: &str) -> Self {
        let [http, https] = [HTTP_PORT, HTTPS_PORT].map(|port| {
            let ip = *listeners.addresses_on(port).first()?;
            Some(fetch_server_header((ip, port).into(), domain).unwrap_or_default())
        });
        let is_nginx = |name: &str| name.starts_with("nginx") || name.starts_with("openresty");
        // nginx names itself also in response to plain HTTP on a TLS port, and Caddy does not.
        match (http.as_deref(), https.as_deref()) {
            (None, None) => Self::None,
            (_, Some(name)) | (Some(name), None) if is_nginx(name) => Self::Nginx,
            (Some("caddy"), None | Some("")) => Self::Caddy,
            _ => Self::Other,
        }
    }

    /// Returns the name of a web server that forwards requests to Pico.
    pub(super) const fn proxy_name(self) -> Option<&'static str> {
        match self {
            Self::Nginx => Some("nginx"),
            Self::Caddy => Some("Caddy"),
            Self::None | Self::Other => None,
        }
    }
}

impl ListeningSockets {
    /// Reads Linux's tables of sockets. Other systems get a test of the web ports on loopback.
    pub(super) fn read() -> Self {
        let Ok(mut table) = fs::read_to_string("/proc/net/tcp") else {
            let all =
                [HTTP_PORT, HTTPS_PORT].map(|port| SocketAddr::from((Ipv4Addr::UNSPECIFIED, port)));
            return Self(all.into_iter().filter(|address| connect(*address).is_some()).collect());
        };
        table += &fs::read_to_string("/proc/net/tcp6").unwrap_or_default();
        Self(table.lines().filter_map(parse_listener).collect())
    }

    /// Returns the addresses on which `port` is in use, with IPv4 first.
    pub(super) fn addresses_on(&self, port: u16) -> Vec<IpAddr> {
        self.0.iter().filter(|address| address.port() == port).map(SocketAddr::ip).collect()
    }

    /// Returns `preferred`, or else the first free port from `next` on.
    pub(super) fn find_free_port(&self, preferred: u16, next: u16) -> u16 {
        let mut ports = [preferred].into_iter().chain(next..u16::MAX);
        ports.find(|port| self.addresses_on(*port).is_empty()).unwrap_or(preferred)
    }
}

/// Parses a line of `/proc/net/tcp` or `tcp6`, in which an address consists of native 32-bit words.
fn parse_listener(line: &str) -> Option<SocketAddr> {
    let mut fields = line.split_whitespace();
    let (hex, port) = fields.nth(1)?.split_once(':')?;
    let state = fields.nth(1)?;
    let mut bytes = Vec::new();
    for start in (0..hex.len()).step_by(8) {
        bytes.extend(u32::from_str_radix(hex.get(start..start + 8)?, 16).ok()?.to_ne_bytes());
    }
    let ip = match <[u8; 4]>::try_from(&bytes[..]) {
        Ok(four) => IpAddr::from(four),
        Err(_) => IpAddr::from(<[u8; 16]>::try_from(&bytes[..]).ok()?).to_canonical(),
    };
    (state == TCP_LISTEN_STATE).then_some((ip, u16::from_str_radix(port, 16).ok()?).into())
}

/// Returns the first `Server` header in lowercase.
fn fetch_server_header(bound: SocketAddr, domain: &str) -> Option<String> {
    let mut stream = connect(bound)?;
    stream.set_read_timeout(Some(TIMEOUT)).ok()?;
    stream.write_all(format!("HEAD / HTTP/1.0\r\nHost: {domain}\r\n\r\n").as_bytes()).ok()?;
    let mut response = Vec::new();
    // A reset or a timeout can follow the headers.
    let _ = stream.take(RESPONSE_BYTES_MAX).read_to_end(&mut response);
    let response = String::from_utf8_lossy(&response).to_lowercase();
    response.lines().find_map(|line| Some(line.strip_prefix("server:")?.trim().to_owned()))
}

fn connect(mut bound: SocketAddr) -> Option<TcpStream> {
    if bound.ip().is_unspecified() {
        let is_v4 = bound.is_ipv4();
        bound.set_ip(if is_v4 { Ipv4Addr::LOCALHOST.into() } else { Ipv6Addr::LOCALHOST.into() });
    }
    TcpStream::connect_timeout(&bound, TIMEOUT).ok()
}

pub(super) const HTTP_PORT: u16 = 80;
pub(super) const HTTPS_PORT: u16 = 443;
/// Linux's `TCP_LISTEN`.
const TCP_LISTEN_STATE: &str = "0A";
const TIMEOUT: Duration = Duration::from_secs(5);
const RESPONSE_BYTES_MAX: u64 = 8 << 10;
