//! Parses and validates `proxy.ports`, the range of the public ports (`spec/ports.md`).

use super::Server;
use crate::config::ConfigErrors;
use crate::config::value::parse_listen_address;
use crate::driver::process::ephemeral_ports;
use pico_core::node::PortRange;

/// Parses `20000-29999`, `:20000-29999` or `10.0.0.1:20000-29999`. An empty text disables the ports.
pub(super) fn parse(text: &str) -> Result<Option<PortRange>, String> {
    if text.is_empty() {
        return Ok(None);
    }
    let (host, numbers) = text.rsplit_once(':').map_or((None, text), |(host, it)| (Some(host), it));
    let (first, last) = numbers.split_once('-').unwrap_or((numbers, numbers));
    let [first, last] = [first, last].map(|it| it.trim().parse::<u16>().ok().filter(|it| *it > 0));
    let numbers = first.zip(last).map(|(first, last)| first..=last).filter(|it| !it.is_empty());
    let wrong = || format!("expected one range of ports, such as 20000-29999, not {text:?}");
    // Firewalls write a range as `FIRST:LAST`, and a resolver would take the number for an address.
    let is_number = host.is_some_and(|it| it.parse::<u32>().is_ok());
    let numbers = numbers.filter(|_| !is_number).ok_or_else(wrong)?;
    let ip = host
        .map(|host| parse_listen_address(&format!("{host}:{}", numbers.start())))
        .transpose()?;
    Ok(Some(PortRange::new(ip.map(|address| address.ip()), numbers)))
}

impl Server {
    /// Reports the node's other ports within the range. A tenant's clients would reach those.
    pub(super) fn check_public_ports(&self, errors: &mut ConfigErrors) {
        let Some(PortRange { numbers, .. }) = &self.options.public_ports else { return };
        let tcp = self.fixed_ports.iter().map(|it| (it.address, "proxy.tcp"));
        let udp = self.udp_ports.iter().map(|it| (it.address, "proxy.udp"));
        let own = self.tcp_addresses().into_iter().chain(self.udp_addresses());
        let mut all = own.chain(tcp).chain(udp);
        if let Some((address, key)) = all.find(|(address, _)| numbers.contains(&address.port())) {
            let port = address.port();
            errors.add(format!("proxy.ports: {key} uses port {port}; choose a range without it"));
        }
    }

    /// Describes why the public ports may not work.
    pub(super) fn public_port_warnings(&self) -> Vec<String> {
        let Some(PortRange { ip, numbers, .. }) = &self.options.public_ports else {
            return Vec::new();
        };
        let (first, last) = (numbers.start(), numbers.end());
        let overlap = ephemeral_ports().filter(|it| it.start() <= last && first <= it.end());
        let overlap = overlap.map(|it| {
            format!(
                "proxy.ports overlaps the system's ephemeral ports {}-{}, so an outgoing \
                 connection can occupy a public port; choose a range such as 20000-29999",
                it.start(),
                it.end()
            )
        });
        let is_behind = self.proxy.ip().is_loopback() && !self.node.trusted_proxies.is_empty();
        let hidden = (is_behind && ip.is_none()).then(|| {
            format!(
                "proxy.ports listens on loopback, like proxy.bind-addr; to listen on all \
                 addresses, set it to :{first}-{last}"
            )
        });
        overlap.into_iter().chain(hidden).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn range_has_an_optional_address() {
        for (text, ip, numbers) in [
            ("20000-29999", None, 20_000..=29_999),
            ("25565", None, 25_565..=25_565),
            (":1 - 2", "::".parse().ok(), 1..=2),
            ("[::1]:1-2", "::1".parse().ok(), 1..=2),
        ] {
            assert_eq!(parse(text), Ok(Some(PortRange::new(ip, numbers))), "{text}");
        }
        for wrong in ["0-9", "9-1", "1-65536", "1-2,4-5", "-", "10.0.0.1", "20000:29999"] {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
    }
}
