//! The DNS queries of `pico doctor`.

use super::{Problem, caa};
use pico_io::driver::names::resolve_blocking;
use pico_io::driver::srv;
use pico_io::sys::platform::Platform;
use simple_dns::rdata::RData;
use simple_dns::{Packet, PacketFlag, RCODE, TYPE};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

/// Resolves names with the system's resolver, or with one DNS server.
pub(super) struct Resolver {
    server: Option<SocketAddr>,
    system: fn(&str, u16) -> io::Result<Vec<SocketAddr>>,
}

/// What a recursive resolver reports about a challenge zone.
pub(super) enum Delegation {
    /// NS records name these servers.
    Servers(Vec<String>),
    /// A CNAME record points to this name.
    Alias(String),
    /// The resolver failed, as it does if the delegated servers do not respond.
    Unanswered,
    Missing,
}

impl Resolver {
    pub(super) fn new<P: Platform>(server: Option<SocketAddr>) -> Self {
        Self { server, system: resolve_blocking::<P> }
    }

    pub(super) fn is_system(&self) -> bool {
        self.server.is_none()
    }

    /// Returns the addresses of `host`, which are none if the name does not exist.
    pub(super) fn addresses(&self, host: &str) -> io::Result<Vec<IpAddr>> {
        if let Ok(ip) = host.parse() {
            return Ok(vec![ip]);
        }
        if self.server.is_none() {
            // The system's interface does not distinguish a missing name from other failures.
            let found = (self.system)(host, 0).unwrap_or_default();
            let mut all: Vec<_> = found.iter().map(SocketAddr::ip).collect();
            all.sort_unstable();
            all.dedup();
            return Ok(all);
        }
        // DNS servers need not know these names (RFC 6761, section 6.3).
        if host == "localhost" || host.ends_with(".localhost") {
            return Ok(vec![Ipv4Addr::LOCALHOST.into()]);
        }
        let mut all = Vec::new();
        for kind in [TYPE::A, TYPE::AAAA] {
            let bytes = self.query(host, kind)?;
            let response = parse(&bytes)?;
            if ![RCODE::NoError, RCODE::NameError].contains(&response.rcode()) && all.is_empty() {
                return Err(io::Error::other(format!("it returned {:?}", response.rcode())));
            }
            for record in &response.answers {
                if let RData::A(a) = &record.rdata {
                    all.push(Ipv4Addr::from(a.address).into());
                } else if let RData::AAAA(aaaa) = &record.rdata {
                    all.push(Ipv6Addr::from(aaaa.address).into());
                }
            }
        }
        Ok(all)
    }

    /// Finds out where `zone` is delegated to.
    pub(super) fn delegation(&self, zone: &str) -> io::Result<Delegation> {
        let bytes = self.query(zone, TYPE::NS)?;
        let response = parse(&bytes)?;
        let mut servers = Vec::new();
        // The parent zone's own server responds with a referral, in the authority section.
        for record in response.answers.iter().chain(&response.name_servers) {
            if !record.name.to_string().eq_ignore_ascii_case(zone) {
                continue;
            }
            if let RData::NS(server) = &record.rdata {
                servers.push(server.0.to_string().to_ascii_lowercase());
            } else if let RData::CNAME(target) = &record.rdata {
                return Ok(Delegation::Alias(target.0.to_string().to_ascii_lowercase()));
            }
        }
        servers.truncate(SERVERS_MAX);
        Ok(if !servers.is_empty() {
            Delegation::Servers(servers)
        } else if response.rcode() == RCODE::ServerFailure {
            Delegation::Unanswered
        } else {
            Delegation::Missing
        })
    }

    /// Returns the CAA records of `domain`, or of its target if it is an alias.
    pub(super) fn caa(&self, domain: &str) -> io::Result<Vec<caa::Record>> {
        let bytes = self.query(domain, TYPE::CAA)?;
        let response = parse(&bytes)?;
        // An authoritative server refuses queries for the domains above its zones.
        if ![RCODE::NoError, RCODE::NameError, RCODE::Refused].contains(&response.rcode()) {
            return Err(io::Error::other(format!("it returned {:?}", response.rcode())));
        }
        let records = response.answers.iter().filter_map(|record| {
            if let RData::CAA(data) = &record.rdata { Some(caa::Record::new(data)) } else { None }
        });
        Ok(records.collect())
    }

    /// Returns the first response from any of the name servers. Each gets two attempts, because a
    /// resolver can take long to give up on a delegation.
    fn query(&self, name: &str, kind: TYPE) -> io::Result<Vec<u8>> {
        let servers = self.server.map_or_else(srv::servers, |server| vec![server]);
        let mut result = Err(io::ErrorKind::NotFound.into());
        for server in servers.iter().chain(&servers) {
            result = result.or_else(|_| srv::send_query(name, kind, *server));
        }
        result.map_err(explain_timeout)
    }
}

/// Checks that `server` is authoritative for `zone` over UDP and TCP. The error names the protocol.
pub(super) fn check_authority(zone: &str, server: SocketAddr) -> Result<(), String> {
    let check = |protocol: &str, response: io::Result<Vec<u8>>| {
        let bytes = response.map_err(|why| format!("{protocol}: {}", explain_timeout(why)))?;
        if parse(&bytes).is_ok_and(|it| it.has_flags(PacketFlag::AUTHORITATIVE_ANSWER)) {
            return Ok(());
        }
        Err(format!("{protocol}: the server there is not authoritative for the zone"))
    };
    check("UDP", srv::send_query(zone, TYPE::SOA, server))?;
    let query = srv::build_query(zone, TYPE::SOA);
    check("TCP", query.and_then(|(query, _)| srv::query_tcp(&query, server)))
}

pub(super) fn resolver_failed(name: &str, why: &io::Error) -> Problem {
    let fix = "check the network and the domain's name servers, or pass another --dns-server";
    Problem::new(format!("the DNS server cannot resolve {name}: {why}"), fix)
}

fn parse(bytes: &[u8]) -> io::Result<Packet<'_>> {
    Packet::parse(bytes).map_err(|_| io::Error::other("the response is invalid"))
}

/// Unix reports a socket's timeout as "resource temporarily unavailable".
fn explain_timeout(error: io::Error) -> io::Error {
    if error.kind() == io::ErrorKind::WouldBlock { io::ErrorKind::TimedOut.into() } else { error }
}

pub(super) const PROPAGATION: &str = "wait until DNS caches expire";
pub(super) const PORT: u16 = 53;
/// Maximum number of a zone's name servers that are checked.
const SERVERS_MAX: usize = 16;
