//! Parsers for configuration values: durations, sizes, numbers and addresses.

use crate::driver::srv;
use pico_core::internal::memory::MemoryBudget;
pub(super) use pico_core::internal::rules::parse_bool as flag;
pub use pico_core::internal::rules::parse_network_list as parse_networks;
use std::net::{IpAddr, Ipv6Addr, SocketAddr, ToSocketAddrs as _};
use std::time::Duration;

/// The error of a value that has the wrong format: the words that follow "expected".
#[derive(PartialEq, Eq, Debug)]
pub(super) struct Expected(String);

impl From<Expected> for String {
    fn from(Expected(what): Expected) -> Self {
        format!("expected {what}")
    }
}

/// Parses a duration such as `10s`, `1m30s`, `100ms`, `1.5h` or `1d`. Spaces between numbers and
/// units are allowed.
pub(super) fn parse_duration(text: &str) -> Result<Duration, String> {
    Ok(duration(text)?)
}

fn duration(text: &str) -> Result<Duration, Expected> {
    let wrong = || Expected(format!("a duration like 10s, 1m30s or 100ms, not {text:?}"));
    if !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit()) {
        let none = text.bytes().all(|byte| byte == b'0');
        let unit = || Expected(format!("a duration with a unit, such as {text}s or {text}ms"));
        return if none { Ok(Duration::ZERO) } else { Err(unit()) };
    }
    let mut total = Duration::ZERO;
    let mut rest = text.trim_end();
    while !rest.is_empty() {
        let digits = rest.find(|c: char| !is_number_char(c)).ok_or_else(wrong)?;
        let (number, after) = rest.split_at(digits);
        let letters = after.find(is_number_char).unwrap_or(after.len());
        let (unit, after) = after.split_at(letters);
        let unit_ms = match unit.trim().to_ascii_lowercase().as_str() {
            // Some tools write months as `M`.
            "m" if unit.contains('M') => return Err(wrong()),
            "ms" | "msec" => 1,
            "s" | "sec" | "secs" | "second" | "seconds" => 1_000,
            "m" | "min" | "mins" | "minute" | "minutes" => 60_000,
            "h" | "hr" | "hour" | "hours" => 3_600_000,
            "d" | "day" | "days" => 86_400_000,
            "w" | "week" | "weeks" => 7 * 86_400_000,
            "y" | "year" | "years" => 365 * 86_400_000,
            _ => return Err(wrong()),
        };
        let span =
            multiply_decimal(number, unit_ms).map(Duration::from_millis).ok_or_else(wrong)?;
        total = total.checked_add(span).filter(|sum| *sum <= FOREVER).ok_or_else(wrong)?;
        rest = after;
    }
    if text.is_empty() { Err(wrong()) } else { Ok(total) }
}

/// Returns whether `c` can be part of a decimal number.
fn is_number_char(c: char) -> bool {
    c.is_ascii_digit() || c == '.'
}

/// Multiplies `unit` by `number`, which may have up to three decimal places.
fn multiply_decimal(number: &str, unit: u64) -> Option<u64> {
    let (whole, part) = number.split_once('.').unwrap_or((number, "0"));
    let thousandths = format!("{part:0<3}").parse::<u64>().ok().filter(|_| part.len() <= 3)?;
    let whole = whole.parse::<u64>().ok()?.checked_mul(1_000)?.checked_add(thousandths)?;
    let units = u128::from(whole) * u128::from(unit) / 1_000;
    units.try_into().ok()
}

/// Parses a duration greater than zero.
pub fn parse_positive_duration(text: &str) -> Result<Duration, String> {
    Ok(positive_duration(text)?)
}

pub(super) fn positive_duration(text: &str) -> Result<Duration, Expected> {
    match duration(text)? {
        Duration::ZERO => Err(Expected("a duration greater than zero".into())),
        span => Ok(span),
    }
}

/// Parses a duration greater than zero that is typically days long, such as a token's lifetime.
/// Only the units that the error message suggests differ from [`parse_positive_duration`].
pub fn parse_long_duration(text: &str) -> Result<Duration, String> {
    if text.bytes().all(|byte| byte.is_ascii_digit()) && text.bytes().any(|byte| byte != b'0') {
        return Err(format!("expected a duration with a unit, such as {text}d or {text}h"));
    }
    parse_positive_duration(text)
}

/// Parses a timeout: a duration greater than zero, or `off`.
pub(super) fn parse_timeout(text: &str) -> Result<Duration, String> {
    Ok(or_off(text, positive_duration)?.unwrap_or(FOREVER))
}

/// Parses `off` as `None`, and any other text with `parse`.
pub(super) fn or_off<T>(
    text: &str,
    parse: impl FnOnce(&str) -> Result<T, Expected>,
) -> Result<Option<T>, String> {
    if text.eq_ignore_ascii_case("off") {
        return Ok(None);
    }
    parse(text).map(Some).map_err(|Expected(what)| format!("expected off, or {what}"))
}

/// Parses a size in bytes, such as `65536`, `64KiB`, `1MiB` or `64kB`. `64k` and `64Ki` are binary
/// units, which matches or approximates their meaning in nginx, systemd and Kubernetes.
pub fn parse_size(text: &str) -> Result<usize, String> {
    parse_size_up_to(text, GIB_64)
}

fn parse_size_up_to(text: &str, max: u64) -> Result<usize, String> {
    let wrong = || format!("expected a size like 64KiB or 1MiB, not {text:?}");
    let digits = text.find(|c: char| !is_number_char(c)).unwrap_or(text.len());
    let (number, unit) = text.split_at(digits);
    let unit: u64 = match unit.trim_start().to_ascii_lowercase().as_str() {
        "" | "b" => 1,
        "kb" => 1_000,
        "k" | "ki" | "kib" => 1 << 10,
        "mb" => 1_000_000,
        "m" | "mi" | "mib" => 1 << 20,
        "gb" => 1_000_000_000,
        "g" | "gi" | "gib" => 1 << 30,
        _ => return Err(wrong()),
    };
    let bytes = multiply_decimal(number, unit).filter(|bytes| *bytes <= max).ok_or_else(wrong)?;
    usize::try_from(bytes)
        .map_err(|_| format!("expected less than 4GiB on a 32-bit system, not {text:?}"))
}

/// Parses the memory limit of a process.
pub(crate) fn parse_memory_limit(text: &str) -> Result<MemoryBudget, String> {
    let bytes = parse_size_up_to(text, u64::MAX)?;
    if bytes < 32 << 20 {
        return Err(format!("expected a size of 32MiB or more, not {text:?}"));
    }
    Ok(MemoryBudget::new(bytes))
}

/// Parses a number from 1 to `max`.
pub fn parse_count(text: &str, max: usize) -> Result<usize, String> {
    Ok(count(text, max)?)
}

pub(super) fn count(text: &str, max: usize) -> Result<usize, Expected> {
    let number = text.parse().ok().filter(|number| (1..=max).contains(number));
    number.ok_or_else(|| Expected(format!("a number from 1 to {max}, not {text:?}")))
}

/// Parses a number of worker threads.
pub(super) fn parse_worker_count(text: &str) -> Result<u16, String> {
    parse_count(text, WORKERS_MAX).map(|number| u16::try_from(number).unwrap_or(1))
}

/// Parses a percentage into thousandths, so `20%` yields 200 and `0.5%` yields 5. The result must
/// be at least `least` and at most 10,000 (1000%).
pub(super) fn parse_percent_as_permille(text: &str, least: u32) -> Result<u32, Expected> {
    let wrong = || {
        let tenths =
            if least.is_multiple_of(10) { String::new() } else { format!(".{}", least % 10) };
        let also = if least <= 5 { " or 0.5%" } else { "" };
        Expected(format!("{}{tenths}% to 1000%, such as 20%{also}, not {text:?}", least / 10))
    };
    let number = text.strip_suffix('%').ok_or_else(wrong)?.trim_end();
    let (whole, tenths) = number.split_once('.').unwrap_or((number, "0"));
    let digits =
        |part: &str| (1..=4).contains(&part.len()) && part.bytes().all(|b| b.is_ascii_digit());
    if !digits(whole) || !digits(tenths) || tenths.len() > 1 {
        return Err(wrong());
    }
    let found = whole
        .parse()
        .ok()
        .zip(tenths.parse().ok())
        .map(|(whole, tenths): (u32, u32)| whole * 10 + tenths);
    found.filter(|found| (least..=10_000).contains(found)).ok_or_else(wrong)
}

/// Parses a listen address: `host:port`, or `:port` or `*:port` for all interfaces. A host name is
/// resolved with a blocking DNS lookup.
pub(super) fn parse_listen_address(text: &str) -> Result<SocketAddr, String> {
    let wrong = || format!("expected an address like 127.0.0.1:8000 or :8000, not {text:?}");
    if let Ok(address) = text.parse() {
        return Ok(address);
    }
    if let Some(("" | "*", port)) = text.split_once(':') {
        let port = port.parse().map_err(|_| wrong())?;
        return Ok((IpAddr::from(Ipv6Addr::UNSPECIFIED), port).into());
    }
    let named = text.split_once(':').filter(|(_, port)| port.parse::<u16>().is_ok());
    let (host, _) = named.filter(|(host, _)| !host.is_empty()).ok_or_else(wrong)?;
    let found = text.to_socket_addrs().ok().and_then(|mut all| all.next());
    found.ok_or_else(|| format!("cannot resolve {host}; check the host name, or use an IP address"))
}

/// Parses an IP address and port that other machines can connect to. Rejects unspecified and
/// multicast addresses and port 0.
pub(super) fn parse_reachable_address(text: &str) -> Result<SocketAddr, String> {
    let found = text.parse().ok().filter(|found: &SocketAddr| {
        !found.ip().is_unspecified() && !found.ip().is_multicast() && found.port() > 0
    });
    found.ok_or_else(|| {
        format!("expected a reachable IP address and port like 10.0.0.1:8004, not {text:?}")
    })
}

type Parse<T> = fn(&str) -> Result<T, String>;

/// Parses a value that an empty text unsets.
pub(super) fn parse_optional<T>(text: &str, parse: Parse<T>) -> Result<Option<T>, String> {
    (!text.is_empty()).then(|| parse(text)).transpose()
}

/// Adds items to a list, which an empty text clears.
pub(super) fn append_parsed<T>(
    list: &mut Vec<T>,
    text: &str,
    parse: Parse<Vec<T>>,
) -> Result<(), String> {
    match parse_optional(text, parse)? {
        Some(items) => list.extend(items),
        None => list.clear(),
    }
    Ok(())
}

/// Splits a comma-separated list, allowing a trailing comma.
pub(super) fn split_list(text: &str) -> impl Iterator<Item = &str> {
    text.trim_end().strip_suffix(',').unwrap_or(text).split(',').map(str::trim)
}

/// Parses a comma-separated list of seed nodes. Each is a `host:port`, or a DNS SRV name without a
/// port, which is returned with port 0.
pub(super) fn parse_seed_nodes(text: &str) -> Result<Vec<(String, u16)>, String> {
    let wrong = |text: &str| format!("expected HOST:PORT, such as node-1:8004, not {text:?}");
    let place = |text: &str| {
        if text.contains('@') {
            // Do not quote the value in the error: it may contain a password.
            return Err("expected HOST:PORT, without a user name or password".into());
        }
        if srv::is_srv_name(text) && !text.contains([':', '/']) {
            return Ok((text.to_owned(), 0));
        }
        let (host, port) = text.rsplit_once(':').ok_or_else(|| wrong(text))?;
        let bare = host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
        let port = port.parse::<u16>().ok().filter(|port| *port > 0);
        let host = bare.unwrap_or(host);
        match port {
            Some(port)
                if !host.is_empty() && !host.contains(['/', ' ']) && !srv::is_srv_name(host) =>
            {
                Ok((host.to_owned(), port))
            }
            Some(_) | None => Err(wrong(text)),
        }
    };
    split_list(text).map(place).collect()
}

/// Parses a list of host names.
pub(super) fn parse_host_names(text: &str) -> Result<Vec<String>, String> {
    split_list(text).map(parse_host_name).collect()
}

/// Parses a host name without a port, and removes any trailing dot.
pub(super) fn parse_host_name(text: &str) -> Result<String, String> {
    let name = text.strip_suffix('.').unwrap_or(text);
    let letter = |b: u8| b.is_ascii_alphanumeric() || b"-_".contains(&b);
    if name.split('.').all(|label| !label.is_empty() && label.bytes().all(letter)) {
        Ok(name.into())
    } else {
        Err(format!("expected a host name like pico.internal, without a port, not {text:?}"))
    }
}

/// Parses a node or cluster name. The name must be valid unquoted in an HTTP header and short
/// enough for gossip messages.
pub(super) fn parse_name(text: &str) -> Result<String, String> {
    let fine = |c: char| c.is_ascii_alphanumeric() || "-._~".contains(c);
    if (1..=NAME_MAX).contains(&text.len()) && text.chars().all(fine) {
        Ok(text.to_owned())
    } else {
        Err(format!("expected 1 to {NAME_MAX} letters, digits, '-', '.', '_' or '~', not {text:?}"))
    }
}

/// The duration that represents "never": 100 years, which is far from overflowing any clock.
pub(super) const FOREVER: Duration = Duration::from_hours(24 * 365 * 100);
const WORKERS_MAX: usize = 1024;

/// Maximum length of a node or cluster name in bytes (`spec/gossip.md`).
const NAME_MAX: usize = 64;
const GIB_64: u64 = 64 << 30;

/// Parses a rate in bytes or bits per second, and returns bytes per second.
pub fn parse_bandwidth(text: &str) -> Result<usize, String> {
    let amount = text.strip_suffix("/s").unwrap_or(text);
    let bytes = match ["bit", "bps"].iter().find_map(|unit| amount.strip_suffix(unit)) {
        Some(bits) => parse_size(&format!("{bits}B")).ok().map(|bits| bits / 8),
        // `10Mb` can mean bits or bytes.
        None => {
            parse_size(amount).ok().filter(|_| !amount.ends_with('b') || amount.ends_with("ib"))
        }
    };
    let expected = "expected bytes or bits per second, such as 500kB, 10MiB or 50Mbit";
    bytes.filter(|bytes| *bytes > 0).ok_or_else(|| expected.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_sums_of_numbers_with_units() {
        assert_eq!(parse_duration("10s"), Ok(Duration::from_secs(10)));
        assert_eq!(parse_duration("1m30s"), Ok(Duration::from_secs(90)));
        assert_eq!(parse_duration("100ms"), Ok(Duration::from_millis(100)));
        assert_eq!(parse_duration("0s"), Ok(Duration::ZERO));
        assert_eq!(parse_duration("0"), Ok(Duration::ZERO));
        assert_eq!(parse_duration("1.5h"), Ok(Duration::from_mins(90)));
        assert_eq!(parse_duration("1d"), Ok(Duration::from_hours(24)));
        assert_eq!(parse_duration("1y 2w 5min"), Ok(Duration::from_mins(379 * 24 * 60 + 5)));
        assert_eq!(parse_duration("1 Min 30 S"), Ok(Duration::from_secs(90)));
        for wrong in
            ["", "10", "s", "1M", "-1s", "1.2345s", "1..5s", "1 0s", "99999999999999999999s"]
        {
            assert!(parse_duration(wrong).is_err(), "{wrong:?}");
        }
        assert!(parse_timeout("0s").is_err());
        assert_eq!(parse_timeout("off"), Ok(FOREVER));
        let message = "expected off, or a duration with a unit, such as 5s or 5ms";
        assert_eq!(parse_timeout("5"), Err(message.into()));
    }

    #[test]
    fn sizes_are_bytes_or_carry_a_unit() {
        assert_eq!(parse_size("65536"), Ok(65536));
        assert_eq!(parse_size("64KiB"), Ok(65536));
        assert_eq!(parse_size("64 kB"), Ok(64_000));
        assert_eq!(
            [parse_size("64k"), parse_size("64Ki"), parse_size("0.5M")],
            [Ok(65536), Ok(65536), Ok(1 << 19)]
        );
        assert_eq!(parse_size("1MiB"), Ok(1 << 20));
        for wrong in ["", "KiB", "1TiB", "-1", "99999999999GiB"] {
            assert!(parse_size(wrong).is_err(), "{wrong:?}");
        }
    }

    #[test]
    fn percentages_have_at_most_one_decimal() {
        assert_eq!(parse_percent_as_permille("20%", 1), Ok(200));
        assert_eq!(parse_percent_as_permille("0.5%", 1), Ok(5));
        assert_eq!(parse_percent_as_permille("1000%", 1), Ok(10_000));
        for wrong in ["", "%", "20", "0%", "0.05%", ".5%", "5.%", "-1%", "1001%", "99999%", "a%"] {
            assert!(parse_percent_as_permille(wrong, 1).is_err(), "{wrong:?}");
        }
        let message = "expected 10% to 1000%, such as 20%, not \"9.9%\"";
        assert_eq!(
            parse_percent_as_permille("9.9%", 100).map_err(String::from),
            Err(message.into())
        );
        let message = "expected 0.1% to 1000%, such as 20% or 0.5%, not \"0%\"";
        assert_eq!(parse_percent_as_permille("0%", 1).map_err(String::from), Err(message.into()));
    }

    #[test]
    fn seed_node_is_a_host_and_port_or_an_srv_name() {
        let text = "node-1:8004, [::1]:8004,10.0.0.1:1,_pico-gossip._tcp.example.com";
        let found = parse_seed_nodes(text).unwrap();
        let meant = [
            ("node-1", 8004),
            ("::1", 8004),
            ("10.0.0.1", 1),
            ("_pico-gossip._tcp.example.com", 0),
        ];
        assert_eq!(found, meant.map(|(host, port)| (host.to_owned(), port)));
        for wrong in
            ["node-1", "a:1 b:2", ":8004", "node-1:0", "http://x:1", "_x._tcp.example.com:8004", ""]
        {
            assert!(parse_seed_nodes(wrong).is_err(), "{wrong:?}");
        }
    }

    #[test]
    fn network_is_a_cidr_prefix_or_a_single_address() {
        let written =
            "10.0.0.0/8, 192.0.2.7,fd00::/8,::1, ::ffff:10.0.0.0/104, ::ffff:1.2.3.4,::/0,";
        let found = parse_networks(written).unwrap();
        let shown: Vec<_> = found.iter().map(ToString::to_string).collect();
        let meant = "10.0.0.0/8 192.0.2.7/32 fd00::/8 ::1/128 10.0.0.0/8 1.2.3.4/32 ::/0";
        assert_eq!(shown.join(" "), meant);
        let lines = "# office\r\n10.0.0.0/8 # VPN, too\n\n192.0.2.7 fd00::/8\n";
        assert_eq!(parse_networks(lines).unwrap(), found[..3]);
        for wrong in ["", "10.0.0.0/33", "10/8", "::/129", "localhost", "# 10.0.0.0/8", ",", "0/0"]
        {
            assert!(
                parse_networks(wrong).unwrap_err().starts_with("expected a network"),
                "{wrong:?}"
            );
        }
        let message = "10.1.0.0/8 has host bits set; did you mean 10.0.0.0/8?";
        assert_eq!(parse_networks("10.1.0.0/8"), Err(message.into()));
    }

    #[test]
    fn an_address_without_a_host_is_all_interfaces() {
        assert_eq!(parse_listen_address(":8001"), Ok("[::]:8001".parse().unwrap()));
        assert_eq!(parse_listen_address("*:8001"), parse_listen_address(":8001"));
        assert_eq!(parse_listen_address("127.0.0.1:0"), Ok("127.0.0.1:0".parse().unwrap()));
        for wrong in ["", ":", "8001", "127.0.0.1", ":99999", "127.0.0.1:x"] {
            assert!(parse_listen_address(wrong).is_err(), "{wrong:?}");
        }
    }
}
