//! Parses and validates `proxy.tcp` and `proxy.udp`, the fixed ports (`spec/tcp.md`).

use super::Server;
use crate::config::ConfigErrors;
use crate::config::value::{flag, parse_listen_address};
use crate::parse::config_error::ConfigError;
use crate::parse::suggest::unknown_key_error;
use pico_core::internal::server::{Protocol, RouteKey};
use pico_core::routing::EndpointId;
use std::net::{IpAddr, SocketAddr};

/// A port whose connections or datagrams all go to one endpoint.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct FixedPort {
    pub(crate) address: SocketAddr,
    pub(crate) endpoint: EndpointId,
    /// Whether connections start with a PROXY protocol header.
    pub(crate) proxy_protocol: bool,
    /// The port as it was configured. It selects the line of an error.
    text: String,
}

/// Appends ports that are separated by semicolons. An empty text clears the list.
pub(super) fn append_ports(ports: &mut Vec<FixedPort>, text: &str) -> Result<(), String> {
    if text.is_empty() {
        ports.clear();
    }
    for item in text.split_terminator(';') {
        ports.push(FixedPort::parse(item)?);
    }
    Ok(())
}

impl FixedPort {
    /// Parses `bind-addr=:5432,endpoint=db`. A mapping in a file arrives in this form too.
    fn parse(text: &str) -> Result<Self, String> {
        let mut bind_addr = None;
        let mut id = None;
        let mut proxy_protocol = None;
        for pair in text.split(',') {
            let wrong = || format!("expected bind-addr=:5432,endpoint=db, not {text:?}");
            let (key, value) = pair.split_once('=').ok_or_else(wrong)?;
            let key = key.trim();
            let value = value.trim();
            let is_repeated = match key {
                "bind-addr" => {
                    parse_listen_address(value).map(|address| bind_addr.replace(address).is_some())
                }
                "endpoint" => parse_endpoint(value).map(|endpoint| id.replace(endpoint).is_some()),
                "proxy-protocol" => {
                    flag(value).map(|is_on| proxy_protocol.replace(is_on).is_some())
                }
                _ => return Err(unknown_key_error(key, KEYS.into_iter())),
            };
            if is_repeated.map_err(|why| format!("{key}: {why}"))? {
                return Err(format!("duplicate key {key}; separate several ports with semicolons"));
            }
        }
        Ok(Self {
            address: bind_addr.ok_or("bind-addr is missing")?,
            endpoint: id.ok_or("endpoint is missing")?,
            proxy_protocol: proxy_protocol.unwrap_or(false),
            text: text.trim().into(),
        })
    }
}

fn parse_endpoint(text: &str) -> Result<EndpointId, String> {
    text.parse().and_then(|id| RouteKey::new(Protocol::Tcp, id)).map(|key| key.id).map_err(|_| {
        format!("expected 1 to 123 letters, digits, '-', '.', '_' or '~' (not first), not {text:?}")
    })
}

impl Server {
    /// Reports the fixed ports whose address another port already has.
    pub(super) fn check_fixed_ports(&self, errors: &mut ConfigErrors) {
        check_ports("proxy.tcp", &self.fixed_ports, self.tcp_addresses(), errors);
        check_ports("proxy.udp", &self.udp_ports, self.udp_addresses(), errors);
        if let Some(port) = self.udp_ports.iter().find(|port| port.proxy_protocol) {
            let why = format!("{}: proxy-protocol applies only to TCP", port.text);
            errors.add(ConfigError::new("proxy.udp", why).with_value(&port.text));
        }
    }

    /// Returns the node's own TCP ports, with their keys.
    pub(super) fn tcp_addresses(&self) -> Vec<(SocketAddr, &'static str)> {
        let mut all = vec![
            (self.proxy, "proxy.bind-addr"),
            (self.upstream, "upstream.bind-addr"),
            (self.admin, "admin.bind-addr"),
            (self.gossip, "gossip.bind-addr"),
        ];
        all.extend(self.redirect.map(|address| (address, "proxy.redirect-addr")));
        all
    }

    pub(super) fn udp_addresses(&self) -> Vec<(SocketAddr, &'static str)> {
        let dns = self.acme.as_ref().and_then(|acme| Some((acme.dns_address?, DNS_KEY)));
        [(self.gossip, "gossip.bind-addr")].into_iter().chain(dns).collect()
    }

    /// Describes each fixed port whose connections the current rules would all reject.
    pub(super) fn fixed_port_warnings(&self) -> impl Iterator<Item = String> {
        let tcp = self.fixed_ports.iter().map(|port| ("proxy.tcp", port));
        let all = tcp.chain(self.udp_ports.iter().map(|port| ("proxy.udp", port)));
        let rules = &self.node.rules;
        let requires_tokens = self.node.token_ports.contains(&pico_core::host::Port::Proxy);
        let closed = all.filter(move |(_, port)| {
            let rule = rules.of_raw(port.endpoint.as_str());
            rule.map_or(requires_tokens, |rule| rule.closes_ports(requires_tokens))
        });
        closed.map(|(key, FixedPort { address, endpoint, .. })| {
            format!(
                "{key}: {address} rejects all connections, because it cannot check tokens, \
                 passwords, methods or paths; in proxy.endpoints-file, give endpoint {endpoint} a \
                 rule with access: public, and restrict it with networks"
            )
        })
    }
}

fn check_ports(
    key: &str,
    ports: &[FixedPort],
    own: Vec<(SocketAddr, &str)>,
    errors: &mut ConfigErrors,
) {
    if ports.len() > PORTS_MAX {
        return errors.report(key, format!("expected at most {PORTS_MAX} ports"));
    }
    let mut taken: Vec<_> =
        own.into_iter().map(|(address, key)| (address, key.to_owned())).collect();
    for FixedPort { address, endpoint, text, .. } in ports {
        if let Some((_, owner)) =
            taken.iter().find(|(other, _)| addresses_conflict(*address, *other))
        {
            let fix = if owner == DNS_KEY { DNS_CONFLICT_FIX } else { "choose another port" };
            let why = format!("{text}: {owner} already uses this port; {fix}");
            errors.add(ConfigError::new(key, why).with_value(text));
        }
        taken.push((*address, format!("endpoint {endpoint}")));
    }
}

/// Returns whether two listen addresses conflict. `[::]` includes all IPv4 addresses.
fn addresses_conflict(a: SocketAddr, b: SocketAddr) -> bool {
    let covers =
        |all: IpAddr, one: IpAddr| all.is_unspecified() && (all.is_ipv6() || one.is_ipv4());
    let shares_ip = a.ip() == b.ip() || covers(a.ip(), b.ip()) || covers(b.ip(), a.ip());
    shares_ip && a.port() == b.port() && a.port() != 0
}

const DNS_KEY: &str = "acme.dns.bind-addr";
/// DNS clients and CAs both need port 53, so another port is no solution.
const DNS_CONFLICT_FIX: &str =
    "replace that key with acme.dns.command, or give each listener its own IP address";
const KEYS: [&str; 3] = ["bind-addr", "endpoint", "proxy-protocol"];
/// The maximum number of fixed ports. A worker scans its listeners for each new connection.
const PORTS_MAX: usize = 1024;

#[cfg(test)]
mod tests {
    use super::*;

    fn load(text: &str) -> Result<Vec<FixedPort>, String> {
        let mut server = Server::default();
        let mut errors = ConfigErrors::default();
        append_ports(&mut server.fixed_ports, text)?;
        server.validate(crate::config::layers::BrokenLists::Fail, &mut errors);
        errors.finish().map(|()| server.fixed_ports).map_err(|refusal| refusal.0)
    }

    #[test]
    fn ports_can_share_a_number_on_different_addresses() {
        let ports = load("bind-addr=127.0.0.1:22,endpoint=A; endpoint=b, bind-addr=[::1]:22");
        let ports =
            ports.unwrap().into_iter().map(|port| format!("{} {}", port.address, port.endpoint));
        assert_eq!(ports.collect::<Vec<_>>(), ["127.0.0.1:22 a", "[::1]:22 b"]);
    }

    #[test]
    fn conflict_with_the_dns_responder_names_its_alternative() {
        let port = FixedPort::parse("bind-addr=:53,endpoint=dns").unwrap();
        let own = vec![(port.address, DNS_KEY)];
        let mut errors = ConfigErrors::default();
        check_ports("proxy.udp", &[port], own, &mut errors);
        let why = errors.finish().unwrap_err().0;
        assert!(why.contains("acme.dns.command"), "{why}");
    }

    #[test]
    fn invalid_ports_are_reported_with_their_cause() {
        for (text, cause) in [
            (":5432", "expected bind-addr=:5432,endpoint=db"),
            ("bind-addr=:5432", "endpoint is missing"),
            ("endpoint=db", "bind-addr is missing"),
            ("bind-addr=5432,endpoint=db", "bind-addr: expected an address"),
            ("bind-addr=:1,endpoint=~db", "endpoint: expected"),
            ("bind-adr=:1,endpoint=db", "did you mean bind-addr?"),
            ("bind-addr=:1,endpoint=a,bind-addr=:2", "duplicate key bind-addr"),
            ("bind-addr=127.0.0.1:8001,endpoint=db", "proxy.bind-addr already uses"),
            ("bind-addr=127.0.0.1:1,endpoint=a;bind-addr=:1,endpoint=b", "endpoint a already uses"),
            ("bind-addr=:1,endpoint=db,proxy-protocol=true", "set proxy.layer4-proxies"),
        ] {
            let why = load(text).unwrap_err();
            assert!(why.contains(cause), "{text}: {why}");
        }
    }
}
