//! The clients for which a local proxy that is not trusted claims to act (`spec/access.md`).
//!
//! An allowlist often includes the own machine or network, and with it any proxy there. The
//! addresses that such a proxy forwards must pass the list too. Anybody can forge these addresses,
//! so they never admit a client, and are not used for anything else.

use crate::basics::address::is_local;
use crate::basics::prelude::*;
use crate::protocols::head::{Fields, parse_forwarded_ip};
use crate::protocols::http1::rules::FORWARDED_HEADER;

/// The addresses that must pass an allowlist besides the client's. `None` is an unknown address.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub(crate) struct ForwardedAddresses(Vec<Option<IpAddr>>);

impl ForwardedAddresses {
    /// Reads the headers of a local peer that is not a trusted proxy. Most proxies set only some of
    /// them, and pass the others on from their client, so all of them count.
    pub(crate) fn from_peer(fields: &Fields) -> Self {
        let mut addresses = Self::default();
        addresses.add_chain(hops(fields, "x-forwarded-for", parse_forwarded_ip));
        addresses.add_chain(hops(fields, "x-real-ip", parse_forwarded_ip));
        addresses.add_chain(hops(fields, "forwarded", parse_forwarded_element));
        addresses
    }

    /// Reads the entries of `X-Forwarded-For` that precede `client`, a local address that a trusted
    /// proxy has named.
    pub(crate) fn from_trusted_proxy(fields: &Fields, client: IpAddr) -> Self {
        let mut addresses = Self::default();
        // Most requests name only the client, and need no allocation.
        if entries(fields, "x-forwarded-for").nth(1).is_some() {
            let mut chain = hops(fields, "x-forwarded-for", parse_forwarded_ip);
            let position = chain.iter().rposition(|hop| *hop == Some(client));
            chain.truncate(position.unwrap_or(0));
            addresses.add_chain(chain);
        }
        addresses
    }

    /// Reads the header in which the entry node passes the addresses to an agent.
    pub(crate) fn from_node(fields: &Fields) -> Self {
        let mut addresses = Self::default();
        for text in entries(fields, FORWARDED_HEADER) {
            addresses.add(parse_forwarded_ip(text));
        }
        addresses
    }

    /// Adds the header for the agent, unless there are no addresses.
    pub(crate) fn write(&self, fields: &mut Fields) {
        if self.is_empty() {
            return;
        }
        let to_text =
            |hop: Option<IpAddr>| hop.map_or_else(|| "unknown".into(), |ip| ip.to_string());
        let list: Vec<String> = self.iter().map(to_text).collect();
        fields.push(FORWARDED_HEADER.as_bytes(), list.join(", ").as_bytes());
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = Option<IpAddr>> {
        self.0.iter().copied()
    }

    /// Adds the hops from the nearest one up to the first that is not local. Earlier entries
    /// describe that client's own network, such as the machines behind an office proxy.
    fn add_chain(&mut self, chain: Vec<Option<IpAddr>>) {
        for hop in chain.into_iter().rev() {
            self.add(hop);
            if !hop.is_some_and(is_local) {
                break;
            }
        }
    }

    fn add(&mut self, hop: Option<IpAddr>) {
        // The addresses beyond the limit count as unknown, which no allowlist admits.
        let hop = if self.0.len() < ADDRESSES_MAX { hop } else { None };
        if !self.0.contains(&hop) {
            self.0.push(hop);
        }
    }
}

/// Returns the addresses in a header, starting with the most distant hop.
fn hops(fields: &Fields, name: &str, parse: fn(&[u8]) -> Option<IpAddr>) -> Vec<Option<IpAddr>> {
    entries(fields, name).map(parse).collect()
}

/// Splits at every comma, so that a client's stray quote cannot hide what a proxy has appended.
fn entries<'a>(fields: &'a Fields, name: &'a str) -> impl Iterator<Item = &'a [u8]> {
    let parts = fields.all(name).flat_map(|list| list.split(|byte| *byte == b','));
    parts.map(<[u8]>::trim_ascii).filter(|part| !part.is_empty())
}

/// Returns the address in the `for` parameter of an element of `Forwarded` (RFC 7239, section 4).
fn parse_forwarded_element(element: &[u8]) -> Option<IpAddr> {
    let mut pairs = core::str::from_utf8(element).ok()?.split(';');
    let value = pairs.find_map(|pair| {
        let (name, value) = pair.trim().split_once('=')?;
        name.eq_ignore_ascii_case("for").then_some(value)
    })?;
    parse_forwarded_ip(value.trim_matches('"').as_bytes())
}

/// More addresses than any real chain of local proxies has. Each call in flight stores them.
const ADDRESSES_MAX: usize = 8;
