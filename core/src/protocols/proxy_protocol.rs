//! The PROXY protocol, versions 1 and 2 (`spec/tls.md`).
//!
//! A proxy that forwards a TCP connection sends one header before the client's first byte, to pass
//! on the addresses of the original connection.

use crate::basics::prelude::*;
use core::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use core::str::FromStr;

/// The result of parsing the start of a connection.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ParseResult {
    /// The header is incomplete. Parse again once this many bytes have arrived in total.
    Incomplete(usize),
    /// The header is complete.
    Header {
        /// The size of the header. The bytes after it belong to the client.
        length: usize,
        /// The addresses of the original connection. `None` means that the socket's own addresses
        /// apply, as in a health check.
        addresses: Option<Addresses>,
    },
}

/// The two ends of the connection that a proxy accepted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Addresses {
    /// The client's address.
    pub source: SocketAddr,
    /// The address to which the client connected.
    pub destination: SocketAddr,
}

/// Why a connection does not start with a valid header.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Error {
    /// The first bytes match neither version.
    Missing,
    /// The header starts correctly, but violates the protocol.
    Malformed,
    /// A version 2 header exceeds [`HEADER_MAX`].
    TooLarge,
}

/// Parses a header of either version from the bytes received so far.
///
/// The result does not depend on how the bytes were split into reads, or on the bytes after the
/// header. IPv4-mapped IPv6 addresses are returned as IPv4 addresses.
pub fn parse(bytes: &[u8]) -> Result<ParseResult, Error> {
    let may_start_with = |signature: &[u8]| bytes.iter().zip(signature).all(|(a, b)| a == b);
    if bytes.starts_with(V1_SIGNATURE) {
        parse_v1(bytes)
    } else if let Some(rest) = bytes.strip_prefix(V2_SIGNATURE) {
        parse_v2(rest)
    } else if may_start_with(V1_SIGNATURE) || may_start_with(V2_SIGNATURE) {
        Ok(ParseResult::Incomplete(bytes.len() + 1))
    } else {
        Err(Error::Missing)
    }
}

/// Encodes a version 1 (text) header. If only one address is IPv4, it is mapped to IPv6.
pub fn encode_v1(source: SocketAddr, destination: SocketAddr) -> Vec<u8> {
    let addresses = match IpPair::new(source, destination) {
        IpPair::V4(from, to) => format!("TCP4 {from} {to}"),
        IpPair::V6(from, to) => format!("TCP6 {from} {to}"),
    };
    format!("PROXY {addresses} {} {}\r\n", source.port(), destination.port()).into_bytes()
}

/// Encodes a version 2 (binary) header. If only one address is IPv4, it is mapped to IPv6.
pub fn encode_v2(source: SocketAddr, destination: SocketAddr) -> Vec<u8> {
    let (family, length, addresses) = match IpPair::new(source, destination) {
        IpPair::V4(from, to) => (TCP4, 12, [from.octets(), to.octets()].concat()),
        IpPair::V6(from, to) => (TCP6, 36, [from.octets(), to.octets()].concat()),
    };
    let from = source.port().to_be_bytes();
    let to = destination.port().to_be_bytes();
    [V2_SIGNATURE, &[V2_COMMAND_PROXY, family, 0, length], &addresses, &from, &to].concat()
}

/// Encodes a version 2 header for a connection that has no client, such as a health check.
pub(crate) fn encode_v2_local() -> Vec<u8> {
    [V2_SIGNATURE, &[V2_COMMAND_LOCAL, 0, 0, 0]].concat()
}

/// Two IP addresses of the same family, as a header requires.
enum IpPair {
    V4(Ipv4Addr, Ipv4Addr),
    V6(Ipv6Addr, Ipv6Addr),
}

impl IpPair {
    fn new(source: SocketAddr, destination: SocketAddr) -> Self {
        let widen = |ip| match ip {
            IpAddr::V4(ip) => ip.to_ipv6_mapped(),
            IpAddr::V6(ip) => ip,
        };
        match (source.ip().to_canonical(), destination.ip().to_canonical()) {
            (IpAddr::V4(from), IpAddr::V4(to)) => Self::V4(from, to),
            (from, to) => Self::V6(widen(from), widen(to)),
        }
    }
}

fn parse_v1(bytes: &[u8]) -> Result<ParseResult, Error> {
    let bytes = bytes.get(..V1_HEADER_MAX).unwrap_or(bytes);
    let Some(end) = memchr::memchr(b'\n', bytes) else {
        let need = bytes.len() + 1;
        return if need > V1_HEADER_MAX {
            Err(Error::Malformed)
        } else {
            Ok(ParseResult::Incomplete(need))
        };
    };
    let line = bytes.get(V1_SIGNATURE.len()..end).and_then(|line| line.strip_suffix(b"\r"));
    let mut fields = line.ok_or(Error::Malformed)?.split(|byte| *byte == b' ');
    let addresses = match fields.next() {
        Some(b"TCP4") => Some(parse_v1_addresses::<Ipv4Addr>(fields).ok_or(Error::Malformed)?),
        Some(b"TCP6") => Some(parse_v1_addresses::<Ipv6Addr>(fields).ok_or(Error::Malformed)?),
        // The rest of the line must be ignored.
        Some(b"UNKNOWN") => None,
        _ => return Err(Error::Malformed),
    };
    Ok(ParseResult::Header { length: end + 1, addresses })
}

/// Parses exactly two addresses and two ports.
fn parse_v1_addresses<'a, Ip: FromStr + Into<IpAddr>>(
    mut fields: impl Iterator<Item = &'a [u8]>,
) -> Option<Addresses> {
    let mut next = || str::from_utf8(fields.next()?).ok();
    let ips: [Ip; 2] = [next()?.parse().ok()?, next()?.parse().ok()?];
    let ports = [parse_v1_port(next()?)?, parse_v1_port(next()?)?];
    fields.next().is_none().then(|| Addresses::new(ips, ports))
}

/// Parses a decimal port without a sign or leading zeros.
fn parse_v1_port(text: &str) -> Option<u16> {
    text.parse().ok().filter(|_| text == "0" || !text.starts_with(['0', '+']))
}

/// Parses the bytes that follow the signature.
fn parse_v2(bytes: &[u8]) -> Result<ParseResult, Error> {
    let Some((&[command, family, high, low], rest)) = bytes.split_first_chunk() else {
        return Ok(ParseResult::Incomplete(V2_FIXED_BYTES));
    };
    let size = usize::from(u16::from_be_bytes([high, low]));
    let length = V2_FIXED_BYTES + size;
    // The family of a LOCAL header must be ignored.
    if command != V2_COMMAND_LOCAL
        && (command != V2_COMMAND_PROXY || family >> 4 > 3 || family & 0xf > 2)
    {
        return Err(Error::Malformed);
    }
    if length > HEADER_MAX {
        return Err(Error::TooLarge);
    }
    let Some(block) = rest.get(..size) else { return Ok(ParseResult::Incomplete(length)) };
    let addresses = match (command, family) {
        (V2_COMMAND_PROXY, TCP4) => Some(parse_v2_addresses::<4>(block).ok_or(Error::Malformed)?),
        (V2_COMMAND_PROXY, TCP6) => Some(parse_v2_addresses::<16>(block).ok_or(Error::Malformed)?),
        _ => None,
    };
    Ok(ParseResult::Header { length, addresses })
}

/// Reads two addresses of `N` bytes and two ports, and ignores the TLVs that follow them.
fn parse_v2_addresses<const N: usize>(block: &[u8]) -> Option<Addresses>
where
    IpAddr: From<[u8; N]>,
{
    let (source, block) = block.split_first_chunk::<N>()?;
    let (destination, block) = block.split_first_chunk::<N>()?;
    let &[a, b, c, d] = block.first_chunk()?;
    Some(Addresses::new([*source, *destination], [[a, b], [c, d]].map(u16::from_be_bytes)))
}

impl Addresses {
    fn new([source, destination]: [impl Into<IpAddr>; 2], [from, to]: [u16; 2]) -> Self {
        Self {
            source: SocketAddr::new(source.into().to_canonical(), from),
            destination: SocketAddr::new(destination.into().to_canonical(), to),
        }
    }
}

/// The maximum size of a header, in bytes. Version 2 allows 64 KiB, but cloud load balancers send
/// about 100 bytes.
pub const HEADER_MAX: usize = 4096;

const V1_SIGNATURE: &[u8] = b"PROXY ";
/// The maximum size of a version 1 header, including the line end.
const V1_HEADER_MAX: usize = 107;
const V2_SIGNATURE: &[u8] = b"\r\n\r\n\0\r\nQUIT\n";
/// The size of the signature, the command, the family and the length.
const V2_FIXED_BYTES: usize = 16;
/// The version and command of a connection that the proxy opened for itself.
const V2_COMMAND_LOCAL: u8 = 0x20;
/// The version and command of a connection that the proxy forwards.
const V2_COMMAND_PROXY: u8 = 0x21;
const TCP4: u8 = 0x11;
const TCP6: u8 = 0x21;
