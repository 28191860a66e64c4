//! Parses files of networks: denylists, allowlists and trusted proxies (`spec/access.md`).

use crate::parse::text::{decode, invisible_char_name};
use crate::sys::file_watch::read_complete;
use crate::sys::reload::{Reloadable, read};
use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use pico_core::internal::rules::{NOBODY, NetworkSet, parse_network};
use std::path::{Path, PathBuf};

/// What a file does to the addresses that it lists.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Purpose {
    Allow,
    Deny,
}

/// Loads a file of networks. If the file is broken, also returns the error. Until the file loads, a
/// denylist then has every address, and an allowlist has none.
pub(super) fn open(file: PathBuf, purpose: Purpose) -> (Reloadable<NetworkSet>, Option<String>) {
    let load = move |file: &Path| parse(&decode(read_complete(file)?)?, purpose);
    let fallback = match purpose {
        Purpose::Allow => Vec::new(),
        Purpose::Deny => vec![Ipv4Net::default().into(), Ipv6Net::default().into()],
    };
    let (list, error) = Reloadable::from_file_or(file.clone(), load, NetworkSet::new(fallback));
    // During an attack, fail2ban appends so often that the file never counts as complete.
    if purpose == Purpose::Deny {
        list.set_tightener(move |bans| add_bans(&bans, &decode(read(&file).ok()?).ok()?));
    }
    (list, error)
}

/// Returns `bans` with the complete lines of `text`, unless those add nothing.
fn add_bans(bans: &NetworkSet, text: &str) -> Option<NetworkSet> {
    let (lines, _) = text.rsplit_once('\n')?;
    let added = parse(lines, Purpose::Deny).ok()?;
    let all = NetworkSet::new([bans.networks(), added.networks()].concat());
    (all != *bans && all.networks().len() <= NETWORKS_MAX).then_some(all)
}

fn parse(text: &str, purpose: Purpose) -> Result<NetworkSet, String> {
    // Counting first is fast, and needs no memory beside that of the text.
    let count = entries(text, purpose).take(NETWORKS_MAX + 1).count();
    if count > NETWORKS_MAX {
        return Err(format!(
            "expected at most {NETWORKS_MAX} networks; merge adjacent networks, or split a rule's \
             list into several files"
        ));
    }
    let mut networks = Vec::with_capacity(count);
    for (line, entry) in entries(text, purpose) {
        let network = parse_item(entry, purpose).map_err(|why| format!("line {line}: {why}"))?;
        if purpose == Purpose::Deny || network != NOBODY {
            networks.push(network);
        }
    }
    Ok(NetworkSet::new(networks))
}

/// Iterates over the entries of a file, each with the number of its line.
fn entries(text: &str, purpose: Purpose) -> impl Iterator<Item = (usize, &str)> {
    let lines = (1..).zip(text.lines()).filter(|(_, line)| !line.is_empty());
    lines.flat_map(move |(number, line)| {
        // A lone carriage return ends a comment too.
        let parts = line.split('\r').filter_map(|part| part.split(['#', ';']).next());
        let parts =
            parts.map(move |part| if purpose == Purpose::Deny { strip_count(part) } else { part });
        let entries = parts.flat_map(|part| part.split(SEPARATORS));
        entries.filter(|entry| !entry.is_empty()).map(move |entry| (number, entry))
    })
}

/// Removes the last column in which some published denylists count the reports of each address.
fn strip_count(line: &str) -> &str {
    let rest = line.trim_matches(SEPARATORS).trim_end_matches(|c: char| c.is_ascii_digit());
    if rest.ends_with(SEPARATORS) { rest } else { line }
}

fn parse_item(item: &str, purpose: Purpose) -> Result<IpNet, String> {
    match item.parse::<IpNet>() {
        // Published lists often have host bits set. To deny the whole network is the safer reading.
        Ok(network) if purpose == Purpose::Deny => parse_network(&network.trunc().to_string()),
        Ok(_) => parse_network(item),
        Err(_) => parse_network(item).map_err(|_| describe_invalid_entry(item)),
    }
}

/// Explains why an entry is invalid. The text omits the entry, because a wrong file can be secret.
fn describe_invalid_entry(entry: &str) -> String {
    let expected = "expected an address, or a network like 10.0.0.0/8";
    if entry.starts_with('{') {
        return format!(
            "{expected}; JSON is not supported, so extract the networks first, for Spamhaus with: \
             jq -r '.cidr // empty'"
        );
    }
    if entry.starts_with("```") {
        return format!("{expected}, but found a Markdown fence; remove it");
    }
    match entry.chars().find_map(invisible_char_name) {
        Some(name) => format!("{expected}, but found {name}; remove it"),
        None => expected.into(),
    }
}

const SEPARATORS: [char; 3] = [',', ' ', '\t'];
/// The maximum number of entries in one file, which then take 18 MB. Published ban lists have
/// over 200,000.
const NETWORKS_MAX: usize = 1_000_000;

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<NetworkSet, String> {
        super::parse(text, Purpose::Deny)
    }

    #[test]
    fn only_denylists_ignore_a_trailing_count_and_host_bits() {
        assert_eq!(parse("192.0.2.7 192.0.2.9\t12\n"), parse("192.0.2.7\n192.0.2.9"));
        assert!(parse("12").is_err() && parse("12 192.0.2.7").is_err());
        for text in ["192.0.2.7 12", "192.0.2.7/8"] {
            assert!(parse(text).is_ok() && super::parse(text, Purpose::Allow).is_err());
        }
    }

    #[test]
    fn published_lists_are_read_with_their_comments() {
        let set = |all: &[&str]| {
            NetworkSet::new(all.iter().map(|text| parse_network(text).unwrap()).collect())
        };
        let text =
            "# a list\r\n1.10.16.0/20 ; SBL1\r\n\r\n192.0.2.7\t# host\n10.1.2.3/8, fd00::/8\n";
        assert_eq!(parse(text), Ok(set(&["1.10.16.0/20", "192.0.2.7", "10.0.0.0/8", "fd00::/8"])));
        assert_eq!(parse("# a list\r192.0.2.7\r"), Ok(set(&["192.0.2.7"])));
        assert_eq!(parse(""), Ok(set(&[])));
        assert!(parse("10.0.0.0/8\n<html>").unwrap_err().starts_with("line 2: "));
    }

    #[test]
    fn file_beyond_the_limit_is_refused_before_it_is_parsed() {
        let error = |count| parse(&"x,".repeat(count)).unwrap_err();
        assert!(error(NETWORKS_MAX).starts_with("line 1: "));
        assert!(error(NETWORKS_MAX + 1).contains("several files"));
    }

    #[test]
    fn incomplete_denylist_adds_its_complete_lines_and_lifts_no_ban() {
        let bans = parse("192.0.2.7").unwrap();
        assert_eq!(add_bans(&bans, "192.0.2.9\n64.0.0.0/2"), parse("192.0.2.7 192.0.2.9").ok());
        assert_eq!(add_bans(&bans, "192.0.2.7\n"), None);
    }

    #[test]
    fn error_names_an_invisible_character() {
        assert!(parse("192.0.2.7\u{a0}# host").unwrap_err().contains("U+00A0"));
    }

    #[test]
    fn error_for_json_names_the_conversion() {
        let why = parse(r#"{"cidr":"1.10.16.0/20","sblid":"SBL1"}"#).unwrap_err();
        assert!(why.starts_with("line 1: ") && why.contains("jq -r"), "{why}");
    }
}
