//! The check of the DNS records, and the DNS queries of `pico doctor`.

use super::context::Context;
use super::origin::Origin;
use super::probe::check_tcp_connect;
use super::{Outcome, Problem, caa, join_with_commas};
use crate::commands::local_node::reachable_address;
use pico_io::driver::resolver::resolve_blocking;
use pico_io::driver::srv;
use pico_io::sys::platform::Platform;
use simple_dns::rdata::RData;
use simple_dns::{Packet, PacketFlag, RCODE, TYPE};
use std::fmt::Display;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

/// Checks that the server's names resolve, that the challenge zones are delegated, and that
/// CAA records allow the CA.
pub(super) fn check(cx: &mut Context) -> Result<Outcome, Problem> {
    if let Some(skipped) = cx.skip_if_proxied() {
        return Ok(skipped);
    }
    let mut found = Vec::new();
    let mut origins = cx.origins.clone();
    let mut problems = Vec::new();
    for origin in &mut origins {
        match resolve(cx, &origin.host, &origin.record_name) {
            Ok(addresses) => origin.addresses = addresses,
            Err(problem) => problems.push(problem),
        }
        let text = format!("{} is {}", origin.record_name, join_with_commas(&origin.addresses));
        if origin.host.parse::<IpAddr>().is_err() && !found.contains(&text) {
            found.push(text);
        }
    }
    Problem::all(problems)?;
    cx.origins = origins;
    let mut problems = Vec::new();
    for result in resolve_other_wildcards(cx) {
        match result {
            Ok(origin) => {
                let addresses = join_with_commas(&origin.addresses);
                found.push(format!("{} is {addresses}", origin.record_name));
                cx.origins.insert(1, origin);
            }
            Err(problem) => problems.push(problem),
        }
    }
    let node = cx.target.node().filter(|node| node.config_value("acme.dns.bind-addr").is_some());
    let wildcards = node.iter().flat_map(|node| node.acme_domains());
    for domain in wildcards.filter_map(|name| name.strip_prefix("*.")) {
        let zone = format!("_acme-challenge.{}", domain.trim_end_matches('.')).to_lowercase();
        let server =
            node.and_then(|node| node.config_value("acme.dns.name-server")).unwrap_or(domain);
        match check_delegation(cx, &zone, server.trim_end_matches('.')) {
            Ok((text, addresses)) => {
                found.push(text);
                cx.challenge_zones.push((zone, addresses));
            }
            Err(problem) => problems.push(problem),
        }
    }
    match caa::check(cx, cx.acme_domains()) {
        Ok(text) => found.extend(text),
        Err(problem) => problems.push(problem),
    }
    Problem::all(problems)?;
    if found.is_empty() {
        return Ok(Outcome::Skipped("the server has no host name".into()));
    }
    Ok(Outcome::Passed(found.join("; ")))
}

/// Resolves the wildcards in `acme.domains` other than that of the public URL. A wildcard that
/// covers custom domains needs no record of its own.
fn resolve_other_wildcards(cx: &Context) -> Vec<Result<Origin, Problem>> {
    let is_needed = |domain: &&str| {
        let is_below = |host: &String| host.split_once('.').is_some_and(|parts| parts.1 == *domain);
        !is_below(&cx.public_origin().record_name) && !cx.custom_domains.hosts.iter().any(is_below)
    };
    let domains = cx.acme_domains().filter_map(|name| name.strip_prefix("*."));
    domains
        .filter(is_needed)
        .map(|domain| cx.public_origin().for_wildcard(domain, &cx.resolver))
        .collect()
}

/// Describes the delegation of `zone`, and returns the addresses of its servers.
fn check_delegation(
    cx: &Context,
    zone: &str,
    expected: &str,
) -> Result<(String, Vec<IpAddr>), Problem> {
    let record = format!("the DNS record: {zone}. NS {expected}.");
    let delegation = cx.resolver.lookup_delegation(zone);
    // A stopped node does not answer for its zone. The check of the ports reports that.
    if matches!(delegation, Ok(Delegation::Unanswered) | Err(_))
        && cx
            .target
            .node()
            .is_some_and(|node| check_tcp_connect(reachable_address(node.server.admin)).is_err())
    {
        return Ok((format!("{zone} cannot be checked until the node runs"), Vec::new()));
    }
    let cause = || {
        let addresses = cx.resolver.lookup_addresses(expected).ok()?;
        addresses
            .iter()
            .find_map(|ip| cx.path_diagnostics().explain_name_server_failure(expected, *ip))
    };
    let unanswered = |why: &dyn Display| {
        let fix = format!("open port 53 (UDP and TCP) in the firewall, and check {record}");
        Problem::new(format!("the DNS server cannot resolve {zone} ({why})"), fix)
            .caused_by(cause())
    };
    // The resolver has answered for other names, so a timeout is that of the delegation.
    match delegation.map_err(|why| unanswered(&why))? {
        Delegation::Servers(servers) => {
            let addresses = servers.iter().map(|server| resolve(cx, server, server));
            let addresses = addresses.collect::<Result<Vec<_>, _>>()?.concat();
            Ok((format!("{zone} is delegated to {}", servers.join(", ")), addresses))
        }
        // A wildcard CNAME record also matches this name, but delegates nothing.
        Delegation::Alias(target) if !target.starts_with("_acme-challenge.") => Err(Problem::new(
            format!("{zone} is an alias for {target}"),
            format!("create {record}"),
        )),
        Delegation::Alias(target) => {
            Ok((format!("{zone} is an alias for {target}"), resolve(cx, expected, expected)?))
        }
        Delegation::Unanswered => Err(unanswered(&"SERVFAIL")),
        Delegation::Missing => Err(Problem::new(
            format!("{zone} is not delegated, so the CA cannot validate the wildcard"),
            format!("create {record} If it exists, {PROPAGATION_HINT}"),
        )),
    }
}

/// Returns the addresses of `host`, whose DNS record is called `name`.
fn resolve(cx: &Context, host: &str, name: &str) -> Result<Vec<IpAddr>, Problem> {
    let addresses =
        cx.resolver.lookup_addresses(host).map_err(|why| resolver_problem(host, &why))?;
    if addresses.is_empty() {
        let fix = format!("create the DNS record: {name}. A <the server's public address>");
        let fix = format!("{}. If it exists, {PROPAGATION_HINT}", cx.target.operator_fix(&fix));
        return Err(Problem::new(format!("{name} does not resolve"), fix));
    }
    Ok(addresses)
}

/// Resolves names with the system's resolver, or with one DNS server.
pub(super) struct Resolver {
    server: Option<SocketAddr>,
    system_lookup: fn(&str, u16) -> io::Result<Vec<SocketAddr>>,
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
        Self { server, system_lookup: resolve_blocking::<P> }
    }

    pub(super) fn is_system(&self) -> bool {
        self.server.is_none()
    }

    /// Returns the addresses of `host`, which are none if the name does not exist.
    pub(super) fn lookup_addresses(&self, host: &str) -> io::Result<Vec<IpAddr>> {
        if let Ok(ip) = host.parse() {
            return Ok(vec![ip]);
        }
        if self.server.is_none() {
            // The system's interface does not distinguish a missing name from other failures.
            let found = (self.system_lookup)(host, 0).unwrap_or_default();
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
    pub(super) fn lookup_delegation(&self, zone: &str) -> io::Result<Delegation> {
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
        servers.truncate(NAME_SERVERS_MAX);
        Ok(if !servers.is_empty() {
            Delegation::Servers(servers)
        } else if response.rcode() == RCODE::ServerFailure {
            Delegation::Unanswered
        } else {
            Delegation::Missing
        })
    }

    /// Returns the CAA records of `domain`, or of its target if it is an alias.
    pub(super) fn lookup_caa(&self, domain: &str) -> io::Result<Vec<caa::Record>> {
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
        let servers = self.server.map_or_else(srv::name_servers, |server| vec![server]);
        let mut result = Err(io::ErrorKind::NotFound.into());
        for server in servers.iter().chain(&servers) {
            result = result.or_else(|_| srv::send_query(name, kind, *server));
        }
        result.map_err(explain_timeout)
    }
}

/// Checks that `server` is authoritative for `zone` over UDP and TCP. The error names the protocol.
pub(super) fn check_authoritative(zone: &str, server: SocketAddr) -> Result<(), String> {
    let check = |protocol: &str, response: io::Result<Vec<u8>>| {
        let bytes = response.map_err(|why| format!("{protocol}: {}", explain_timeout(why)))?;
        if parse(&bytes).is_ok_and(|packet| packet.has_flags(PacketFlag::AUTHORITATIVE_ANSWER)) {
            return Ok(());
        }
        Err(format!("{protocol}: the server there is not authoritative for the zone"))
    };
    check("UDP", srv::send_query(zone, TYPE::SOA, server))?;
    let query = srv::build_query(zone, TYPE::SOA);
    check("TCP", query.and_then(|(query, _)| srv::query_tcp(&query, server)))
}

pub(super) fn resolver_problem(name: &str, why: &io::Error) -> Problem {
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

pub(super) const PROPAGATION_HINT: &str = "wait until DNS caches expire";
pub(super) const PORT: u16 = 53;
/// Maximum number of a zone's name servers that are checked.
const NAME_SERVERS_MAX: usize = 16;
