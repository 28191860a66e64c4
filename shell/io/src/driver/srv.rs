//! DNS SRV lookups (RFC 2782).
//!
//! The system resolver API returns only addresses. This module therefore queries the system's name
//! servers directly, on a blocking thread, and then resolves the SRV targets with the system
//! resolver.

use crate::sys::thread::spawn;
use simple_dns::rdata::RData;
use simple_dns::{CLASS, Name, Packet, PacketFlag, Question, RCODE, TYPE};
use std::fs;
use std::future::{Future, poll_fn};
use std::io::{self, ErrorKind, Read as _, Write as _};
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpStream, ToSocketAddrs as _, UdpSocket};
use std::sync::mpsc::channel;
use std::task::{Poll, Waker};
use std::time::Duration;

/// Returns whether `name` is an SRV name. These start with an underscore, which host names never do
/// (RFC 2782).
pub(crate) fn is_srv_name(name: &str) -> bool {
    name.starts_with('_')
}

/// Resolves an SRV name on a new thread and wakes `waker` when the result is ready. Dropping the
/// future abandons the lookup, and the thread exits when its queries finish or time out.
pub(crate) fn look_up(
    service: String,
    waker: Waker,
) -> impl Future<Output = io::Result<Vec<SocketAddr>>> {
    let (sender, found) = channel();
    let failed = sender.clone();
    let thread = spawn("pico-srv", move || {
        // The caller may have abandoned the lookup.
        let _ = sender.send(resolve_blocking(&service, &name_servers()));
        waker.wake();
    });
    if let Err(error) = thread {
        let _ = failed.send(Err(error));
    }
    poll_fn(move |_| found.try_recv().map_or(Poll::Pending, Poll::Ready))
}

/// Returns the name servers listed in `/etc/resolv.conf`, or those of the adapters on Windows.
pub fn name_servers() -> Vec<SocketAddr> {
    #[cfg(windows)]
    if let Some(all) = adapter_servers() {
        return all;
    }
    let text = fs::read_to_string("/etc/resolv.conf").unwrap_or_default();
    let mut all = parse_resolv_conf(&text);
    if all.is_empty() {
        // Like the system resolver, default to localhost if no name server is listed
        // (resolv.conf(5)).
        all.push((Ipv4Addr::LOCALHOST, PORT).into());
    }
    all
}

/// Returns the name servers of the connected network adapters, in the order of their metrics.
#[cfg(windows)]
fn adapter_servers() -> Option<Vec<SocketAddr>> {
    let mut adapters = ipconfig::get_adapters().ok()?;
    adapters.retain(|adapter| adapter.oper_status() == ipconfig::OperStatus::IfOperStatusUp);
    adapters.sort_by_key(ipconfig::Adapter::ipv4_metric);
    let mut all = Vec::new();
    for adapter in &adapters {
        for ip in adapter.dns_servers() {
            let address = match *ip {
                // Windows lists these placeholders for an adapter without an IPv6 name server.
                IpAddr::V6(ip) if ip.segments()[0] == 0xfec0 => continue,
                IpAddr::V6(ip) if ip.is_unicast_link_local() => {
                    std::net::SocketAddrV6::new(ip, PORT, 0, adapter.ipv6_if_index()).into()
                }
                IpAddr::V4(_) | IpAddr::V6(_) => SocketAddr::new(*ip, PORT),
            };
            if all.len() < SERVERS_MAX && !all.contains(&address) {
                all.push(address);
            }
        }
    }
    (!all.is_empty()).then_some(all)
}

fn parse_resolv_conf(text: &str) -> Vec<SocketAddr> {
    let address = |line: &str| {
        let mut words = line.split_ascii_whitespace();
        let named = words.next() == Some("nameserver");
        let ip: IpAddr = words.next().filter(|_| named)?.parse().ok()?;
        Some(SocketAddr::new(ip, PORT))
    };
    text.lines().filter_map(address).take(SERVERS_MAX).collect()
}

/// Resolves an SRV name to the addresses of all its targets. Priorities are ignored, because the
/// caller contacts every address anyway.
fn resolve_blocking(service: &str, servers: &[SocketAddr]) -> io::Result<Vec<SocketAddr>> {
    let mut all = Vec::new();
    for (target, port) in query_targets(service, servers)? {
        // Skip a target that does not resolve. Try the fully qualified name first, to bypass the
        // search domains. Then try without the trailing dot, which is the only form that
        // `/etc/hosts` matches.
        let fully_qualified = format!("{target}.");
        let found = [fully_qualified.as_str(), target.as_str()].into_iter().find_map(|name| {
            let found: Vec<_> = (name, port).to_socket_addrs().into_iter().flatten().collect();
            (!found.is_empty()).then_some(found)
        });
        let found = found.into_iter().flatten();
        all.extend(found.filter(|found| !all.contains(found)).collect::<Vec<_>>());
    }
    Ok(all)
}

/// Queries the SRV records of `service` and returns their target hosts and ports.
fn query_targets(service: &str, servers: &[SocketAddr]) -> io::Result<Vec<(String, u16)>> {
    let mut failed = io::Error::from(ErrorKind::NotFound);
    for _ in 0..ATTEMPTS_PER_SERVER {
        for server in servers {
            // If this name server fails, try the next one.
            match send_query(service, TYPE::SRV, *server).and_then(|answer| parse_response(&answer))
            {
                Ok(found) => return found.ok_or_else(|| ErrorKind::NotFound.into()),
                Err(error) => failed = error,
            }
        }
    }
    Err(failed)
}

/// Sends a query to one name server and returns the raw response. Falls back to TCP if the UDP
/// response is truncated.
pub fn send_query(name: &str, kind: TYPE, server: SocketAddr) -> io::Result<Vec<u8>> {
    let (query, id) = build_query(name, kind)?;
    let answer = query_udp(&query, id, server)?;
    let truncated = Packet::parse(&answer).is_ok_and(|got| got.has_flags(PacketFlag::TRUNCATION));
    if truncated { query_tcp(&query, server) } else { Ok(answer) }
}

/// Returns a recursive query and its random ID.
pub fn build_query(name: &str, kind: TYPE) -> io::Result<(Vec<u8>, u16)> {
    let id = u16::try_from(getrandom::u32()? & 0xffff).unwrap_or_default();
    let mut query = Packet::new_query(id);
    query.set_flags(PacketFlag::RECURSION_DESIRED);
    let name = Name::new(name).map_err(|error| invalid_data(&error))?;
    query.questions.push(Question::new(name, kind.into(), CLASS::IN.into(), false));
    Ok((query.build_bytes_vec().map_err(|error| invalid_data(&error))?, id))
}

fn query_udp(query: &[u8], id: u16, server: SocketAddr) -> io::Result<Vec<u8>> {
    let unspecified = if server.is_ipv6() { "[::]:0" } else { "0.0.0.0:0" };
    let socket = UdpSocket::bind(unspecified)?;
    // A connected UDP socket receives datagrams only from this server.
    socket.connect(server)?;
    socket.set_read_timeout(Some(TIMEOUT))?;
    socket.send(query)?;
    let mut buffer = vec![0; DATAGRAM_MAX];
    for _ in 0..DATAGRAMS_EXAMINED_MAX {
        let count = socket.recv(&mut buffer)?;
        let got = buffer.get(..count).unwrap_or_default();
        let ours = |got: &Packet<'_>| got.id() == id && got.has_flags(PacketFlag::RESPONSE);
        if Packet::parse(got).is_ok_and(|got| ours(&got)) {
            return Ok(got.to_vec());
        }
    }
    Err(ErrorKind::InvalidData.into())
}

/// Sends a query over TCP and returns the raw response.
pub fn query_tcp(query: &[u8], server: SocketAddr) -> io::Result<Vec<u8>> {
    let mut stream = TcpStream::connect_timeout(&server, TIMEOUT)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.set_write_timeout(Some(TIMEOUT))?;
    let length = u16::try_from(query.len()).map_err(io::Error::other)?;
    stream.write_all(&[&length.to_be_bytes(), query].concat())?;
    let mut length = [0; 2];
    stream.read_exact(&mut length)?;
    let mut answer = vec![0; usize::from(u16::from_be_bytes(length))];
    stream.read_exact(&mut answer)?;
    Ok(answer)
}

/// Parses the targets from an SRV response, or returns `None` for NXDOMAIN. The root target (`.`)
/// means that the service is not available, and is skipped.
fn parse_response(answer: &[u8]) -> io::Result<Option<Vec<(String, u16)>>> {
    let answer = Packet::parse(answer).map_err(|error| invalid_data(&error))?;
    let code = answer.rcode();
    if code == RCODE::NameError {
        return Ok(None);
    }
    if code != RCODE::NoError {
        return Err(io::Error::other(format!("the name server returned {code:?}")));
    }
    let parse_target = |data: &RData<'_>| {
        let RData::SRV(srv) = data else { return None };
        let available = srv.port > 0 && !srv.target.get_labels().is_empty();
        available.then(|| (srv.target.to_string(), srv.port))
    };
    let targets = answer.answers.iter().filter_map(|record| parse_target(&record.rdata));
    Ok(Some(targets.take(TARGETS_MAX).collect()))
}

fn invalid_data(error: &simple_dns::SimpleDnsError) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, error.to_string())
}

/// The DNS port.
const PORT: u16 = 53;
/// Maximum number of name servers queried, the same as in the system resolver.
const SERVERS_MAX: usize = 3;
/// The number of attempts per name server.
const ATTEMPTS_PER_SERVER: u32 = 2;
/// The timeout for each network operation of a DNS query.
const TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of datagrams examined while waiting for the response to a query.
const DATAGRAMS_EXAMINED_MAX: u32 = 8;
/// The size of the UDP receive buffer. Name servers truncate responses at 512 bytes, and the query
/// is then repeated over TCP.
const DATAGRAM_MAX: usize = 4_096;
/// Maximum number of SRV targets resolved per name.
const TARGETS_MAX: usize = 64;

#[cfg(test)]
mod tests {
    use super::*;
    use simple_dns::ResourceRecord;
    use simple_dns::rdata::SRV;
    use std::net::TcpListener;
    use std::thread;

    /// Builds a response to `query` with one SRV record for each port of `host`.
    fn answer(
        query: &[u8],
        host: &'static str,
        ports: &[u16],
        flags: PacketFlag,
        code: RCODE,
    ) -> Vec<u8> {
        let query = Packet::parse(query).expect("a query");
        let mut reply = Packet::new_reply(query.id());
        reply.set_flags(flags | PacketFlag::RESPONSE);
        *reply.rcode_mut() = code;
        let asked = query.questions.first().expect("a question");
        assert_eq!(asked.qtype, TYPE::SRV.into());
        assert_eq!(asked.qname.to_string(), SERVICE);
        for port in ports {
            let target = Name::new_unchecked(host);
            let data = RData::SRV(SRV { priority: 1, weight: 1, port: *port, target });
            reply.answers.push(ResourceRecord::new(asked.qname.clone(), CLASS::IN, 30, data));
        }
        reply.build_bytes_vec().expect("a reply")
    }

    /// Starts a mock name server that answers every query with these records, after first sending
    /// an unrelated datagram.
    fn server(
        host: &'static str,
        ports: &'static [u16],
        flags: PacketFlag,
        code: RCODE,
    ) -> SocketAddr {
        let socket = UdpSocket::bind("127.0.0.1:0").expect("loopback");
        let at = socket.local_addr().expect("the socket is bound");
        thread::spawn(move || {
            let mut buffer = [0; 512];
            while let Ok((count, from)) = socket.recv_from(&mut buffer) {
                socket.send_to(b"unrelated", from).expect("the send succeeds");
                let reply = answer(&buffer[..count], host, ports, flags, code);
                socket.send_to(&reply, from).expect("the send succeeds");
            }
        });
        at
    }

    #[test]
    fn srv_lookup_returns_the_address_and_port_of_each_record() {
        let at = server("localhost", &[7001, 7002], NOT_TRUNCATED, RCODE::NoError);
        let found = resolve_blocking(SERVICE, &[at]).expect("the lookup succeeds");
        for port in [7001, 7002] {
            assert!(found.iter().any(|f| f.port() == port && f.ip().is_loopback()), "{found:?}");
        }
    }

    #[test]
    fn srv_lookup_of_a_missing_service_finds_nothing() {
        let at = server("localhost", &[], NOT_TRUNCATED, RCODE::NameError);
        assert_eq!(
            resolve_blocking(SERVICE, &[at]).expect_err("NXDOMAIN").kind(),
            ErrorKind::NotFound
        );
        // An SRV record whose target is the DNS root (`.`) also means that the service does not
        // exist.
        let at = server("", &[7001], NOT_TRUNCATED, RCODE::NoError);
        assert_eq!(resolve_blocking(SERVICE, &[at]).expect("an empty result"), []);
    }

    #[test]
    fn failing_name_server_falls_back_to_the_next() {
        for code in [RCODE::ServerFailure, RCODE::Refused] {
            let broken = server("localhost", &[], NOT_TRUNCATED, code);
            let servers = [broken, server("localhost", &[7001], NOT_TRUNCATED, RCODE::NoError)];
            let found = resolve_blocking(SERVICE, &servers).expect("the lookup succeeds");
            assert!(found.iter().any(|found| found.port() == 7001), "{found:?}");
            let error = resolve_blocking(SERVICE, &[broken]).expect_err("the only server fails");
            assert!(error.to_string().contains(&format!("{code:?}")), "{error}");
        }
        // NXDOMAIN is a final answer, so the second name server is not queried.
        let servers = [
            server("localhost", &[], NOT_TRUNCATED, RCODE::NameError),
            server("localhost", &[7001], NOT_TRUNCATED, RCODE::NoError),
        ];
        assert_eq!(
            resolve_blocking(SERVICE, &servers).expect_err("NXDOMAIN").kind(),
            ErrorKind::NotFound
        );
    }

    #[test]
    fn truncated_dns_response_is_retried_over_tcp() {
        // Retry if the mock server's UDP port is already in use for TCP.
        let (at, listener) = (0..100)
            .find_map(|_| {
                let at = server("localhost", &[7001], PacketFlag::TRUNCATION, RCODE::NoError);
                Some((at, TcpListener::bind(at).ok()?))
            })
            .expect("a port that is free for UDP and TCP");
        thread::spawn(move || {
            let (mut stream, _) = listener.accept().expect("the resolver connects");
            let mut length = [0; 2];
            stream.read_exact(&mut length).expect("a length");
            let mut query = vec![0; usize::from(u16::from_be_bytes(length))];
            stream.read_exact(&mut query).expect("a query");
            let ports = [7001, 7002, 7003];
            let reply = answer(&query, "localhost", &ports, NOT_TRUNCATED, RCODE::NoError);
            let length = u16::try_from(reply.len()).expect("the reply fits in 64 KiB");
            stream
                .write_all(&[&length.to_be_bytes(), &reply[..]].concat())
                .expect("the send succeeds");
        });
        let found = resolve_blocking(SERVICE, &[at]).expect("the lookup succeeds");
        assert!(found.iter().any(|found| found.port() == 7003), "{found:?}");
    }

    #[test]
    fn name_servers_are_parsed_from_resolv_conf() {
        let text = "search example.com\nnameserver 10.0.0.53\n# nameserver 10.0.0.54\n\
                    options ndots:2\nnameserver 2001:db8::53\nnameserver\nnameserver x\n";
        let listed: Vec<String> =
            parse_resolv_conf(text).iter().map(SocketAddr::to_string).collect();
        assert_eq!(listed, ["10.0.0.53:53", "[2001:db8::53]:53"]);
    }

    const NOT_TRUNCATED: PacketFlag = PacketFlag::empty();
    const SERVICE: &str = "_pico-gossip._tcp.example.com";
}
