//! Parses and validates `proxy.ports`, the numbers of the public ports (`spec/management.md`).

use super::Server;
use crate::config::ConfigErrors;
use crate::config::value::{parse_listen_address, split_list};
use crate::driver::process::ephemeral_ports;
use pico_core::node::PortRange;
use std::net::IpAddr;
use std::ops::RangeInclusive;

/// Adds the items of a comma-separated list. An empty text disables the ports.
pub(super) fn append(ports: &mut Option<PortRange>, text: &str) -> Result<(), String> {
    if text.is_empty() {
        *ports = None;
        return Ok(());
    }
    for item in split_list(text) {
        let (ip, numbers) = parse_item(item)?;
        let all = ports.get_or_insert_with(|| PortRange::new(None, []));
        if let (Some(earlier), Some(ip)) = (all.ip, ip)
            && earlier != ip
        {
            return Err(format!("expected one address for all ports, not {earlier} and {ip}"));
        }
        all.ip = all.ip.or(ip);
        all.numbers.extend(numbers);
    }
    Ok(())
}

/// Parses `25565`, `20000-29999`, `:20000-29999` or `10.0.0.1:20000-29999`.
fn parse_item(text: &str) -> Result<(Option<IpAddr>, RangeInclusive<u16>), String> {
    let (host, numbers) =
        text.rsplit_once(':').map_or((None, text), |(host, numbers)| (Some(host), numbers));
    let (first, last) = numbers.split_once('-').unwrap_or((numbers, numbers));
    let [first, last] =
        [first, last].map(|text| text.trim().parse::<u16>().ok().filter(|number| *number > 0));
    let numbers =
        first.zip(last).map(|(first, last)| first..=last).filter(|range| !range.is_empty());
    let wrong =
        || format!("expected a port or a range, such as 25565 or 20000-29999, not {text:?}");
    // Firewalls write a range as `FIRST:LAST`, and a resolver would take the number for an address.
    let is_number = host.is_some_and(|host| host.parse::<u32>().is_ok());
    let numbers = numbers.filter(|_| !is_number).ok_or_else(wrong)?;
    let address = host
        .map(|host| parse_listen_address(&format!("{host}:{}", numbers.start())))
        .transpose()?;
    Ok((address.map(|address| address.ip()), numbers))
}

impl Server {
    /// Removes the node's other ports from the public ports. A tenant's clients would reach those.
    pub(super) fn skip_own_ports(&mut self, errors: &mut ConfigErrors) {
        let tcp = self.fixed_ports.iter().map(|port| (port.address, "proxy.tcp"));
        let udp = self.udp_ports.iter().map(|port| (port.address, "proxy.udp"));
        let own = self.tcp_addresses().into_iter().chain(self.udp_addresses());
        let Some(PortRange { numbers, .. }) = &mut self.node.public_ports else { return };
        for (address, key) in own.chain(tcp).chain(udp) {
            let port = address.port();
            if numbers.remove(&port) && numbers.is_empty() {
                errors.report(
                    "proxy.ports",
                    format!("no port is left, because {key} uses port {port}"),
                );
            }
        }
    }

    /// Describes why the public ports may not work.
    pub(crate) fn public_port_warnings(&self) -> Vec<String> {
        let Some(ports) = &self.node.public_ports else { return Vec::new() };
        let pool = ports.pool();
        let overlap =
            ephemeral_ports().filter(|range| pool.iter().any(|port| range.contains(port)));
        let overlap = overlap.map(|range| {
            format!(
                "proxy.ports overlaps the system's ephemeral ports {}-{}, so an outgoing \
                 connection can occupy a public port; choose a range such as 20000-29999",
                range.start(),
                range.end()
            )
        });
        let is_behind = self.proxy.ip().is_loopback() && self.trusted_proxies().next().is_some();
        let hidden = (is_behind && ports.ip.is_none()).then(|| HIDDEN_MESSAGE.to_owned());
        overlap.into_iter().chain(hidden).collect()
    }
}

const HIDDEN_MESSAGE: &str = "proxy.ports listens on loopback, like proxy.bind-addr; to listen on \
    all addresses, put a colon before the first port, as in :20000-29999";

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<Option<PortRange>, String> {
        let mut ports = None;
        append(&mut ports, text).map(|()| ports)
    }

    #[test]
    fn list_has_ports_ranges_and_an_optional_address() {
        for (text, ip, numbers) in [
            ("25565", None, &[25_565][..]),
            ("4-5, 1,4,", None, &[1, 4, 5]),
            (":1 - 2", "::".parse().ok(), &[1, 2]),
            ("7,[::1]:1-2,[::1]:9", "::1".parse().ok(), &[1, 2, 7, 9]),
        ] {
            let expected = PortRange::new(ip, numbers.iter().copied());
            assert_eq!(parse(text), Ok(Some(expected)), "{text}");
        }
        for wrong in
            ["0-9", "9-1", "1-65536", "1,,2", "1 2", "-", "10.0.0.1", "20000:29999", ":1,[::1]:2"]
        {
            assert!(parse(wrong).is_err(), "{wrong}");
        }
    }
}
