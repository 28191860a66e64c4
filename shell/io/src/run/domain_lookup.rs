//! Queries a custom domain's DNS records (`spec/management.md`). Queries go only to the system's
//! name servers, never to those of the domain.

use crate::driver::mail::Mailboxes;
use crate::driver::srv;
use crate::sys::thread::spawn;
use pico_core::host::Address;
use pico_core::node::{DomainLookup, DomainRecords, Message};
use simple_dns::rdata::RData;
use simple_dns::{Packet, RCODE, ResourceRecord, TYPE};
use std::fs;
use std::net::{IpAddr, ToSocketAddrs as _};
use std::path::PathBuf;

/// Runs a lookup on a new thread. The control plane limits the number of lookups, and its timeout
/// covers a thread that cannot start.
pub(super) fn start(lookup: DomainLookup, mailboxes: Mailboxes<Message>) {
    _ = spawn("pico-domain", move || {
        mailboxes.send(Address::Node, Message::domain_looked_up(&lookup, look_up(&lookup)));
    });
}

fn look_up(
    DomainLookup { host, proof_name, challenge, cluster, .. }: &DomainLookup,
) -> DomainRecords {
    let aliases = query_cnames(host);
    let delegations = challenge.as_deref().map_or(Some(vec![]), query_cnames);
    let texts = proof_name.as_ref().and_then(|name| {
        query(name, TYPE::TXT, |record| {
            if let RData::TXT(text) = record.rdata { String::try_from(text).ok() } else { None }
        })
    });
    let hosts_file = fs::read_to_string(hosts_path()).unwrap_or_default();
    let addresses = resolve(host, &hosts_file);
    // The system resolver does not distinguish a missing name from a failure.
    let is_missing = || {
        let address =
            |record: ResourceRecord<'_>| matches!(record.rdata, RData::A(_)).then_some(());
        query(host, TYPE::A, address).is_some_and(|found| found.is_empty())
    };
    let cluster = cluster.iter().filter(|_| !addresses.is_empty());
    let mut records = DomainRecords::default();
    records.has_failed =
        aliases.is_none() || delegations.is_none() || addresses.is_empty() && !is_missing();
    records.cname = aliases.into_iter().flatten().next();
    records.challenge = delegations.into_iter().flatten().next();
    records.txt_records = texts.unwrap_or_default();
    records.cluster = cluster.flat_map(|name| resolve(name, &hosts_file)).collect();
    records.addresses = addresses;
    records
}

/// Returns the targets of a name's own CNAME records, or `None` if the query fails.
fn query_cnames(name: &str) -> Option<Vec<String>> {
    query(name, TYPE::CNAME, |record| {
        let RData::CNAME(target) = record.rdata else { return None };
        record.name.to_string().eq_ignore_ascii_case(name).then(|| target.0.to_string())
    })
}

fn hosts_path() -> PathBuf {
    let windows = std::env::var_os("SystemRoot").filter(|_| cfg!(windows)).map(PathBuf::from);
    windows.map_or_else(|| "/etc/hosts".into(), |root| root.join(r"System32\drivers\etc\hosts"))
}

/// Returns the addresses of a name. With a search domain appended, any name could match the
/// cluster's wildcard record. A trailing dot prevents that, but also bypasses the hosts file.
fn resolve(name: &str, hosts_file: &str) -> Vec<IpAddr> {
    let listed = |line: &str| {
        let mut words = line.split('#').next()?.split_ascii_whitespace();
        let address = words.next()?;
        words.any(|word| word.eq_ignore_ascii_case(name)).then(|| address.parse().ok())?
    };
    let mut all: Vec<IpAddr> = hosts_file.lines().filter_map(listed).collect();
    if all.is_empty() {
        let found = (format!("{name}."), 0).to_socket_addrs().into_iter().flatten();
        all.extend(found.map(|address| address.ip()));
    }
    all.truncate(RECORDS_MAX);
    all
}

/// Returns the records that `read` accepts, or `None` if all name servers fail.
fn query<T>(
    name: &str,
    kind: TYPE,
    read: impl Fn(ResourceRecord<'_>) -> Option<T>,
) -> Option<Vec<T>> {
    srv::name_servers().into_iter().find_map(|server| {
        let bytes = srv::send_query(name, kind, server).ok()?;
        let response = Packet::parse(&bytes).ok()?;
        let is_final = [RCODE::NoError, RCODE::NameError].contains(&response.rcode());
        is_final.then(|| response.answers.into_iter().filter_map(&read).take(RECORDS_MAX).collect())
    })
}

/// The number of records per query that are examined.
const RECORDS_MAX: usize = 64;
