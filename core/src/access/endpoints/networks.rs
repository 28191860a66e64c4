//! Lookups in long lists of IP networks, and comparisons between such lists.

use super::values::parse_network_list;
use crate::basics::prelude::*;
use blake2::{Blake2s256, Digest as _};
use core::cmp::Reverse;
use core::net::{Ipv4Addr, Ipv6Addr};
use core::str::FromStr;
use ipnet::{IpNet, Ipv4Net};

/// The networks of an allowlist or a denylist.
///
/// A lookup takes logarithmic time, and a test for equality constant time. Clones share their data.
#[derive(Clone, Debug)]
pub struct NetworkSet(Arc<Contents>);

#[derive(Debug)]
struct Contents {
    networks: Box<[IpNet]>,
    fingerprint: Fingerprint,
}

/// A collision-resistant hash of the networks of a set.
pub(super) type Fingerprint = [u8; 32];

/// Compares sets. Many endpoints can share the same long sets, so the result for those is kept.
#[derive(Default, Debug)]
pub(super) struct Differences {
    /// The networks of the first set in the key that none of the other sets covers.
    known: BTreeMap<Vec<Fingerprint>, Arc<[IpNet]>>,
}

impl NetworkSet {
    /// Creates the set of the addresses that are in any of the `networks`.
    pub fn new(mut networks: Vec<IpNet>) -> Self {
        for network in &mut networks {
            *network = network.trunc();
        }
        networks.sort_unstable();
        networks.dedup_by(|later, kept| kept.contains(&*later));
        let mut hasher = Blake2s256::new();
        for network in &networks {
            hasher.update([network.max_prefix_len(), network.prefix_len()]);
            match network.addr() {
                IpAddr::V4(address) => hasher.update(address.octets()),
                IpAddr::V6(address) => hasher.update(address.octets()),
            }
        }
        let fingerprint = hasher.finalize().into();
        Self(Arc::new(Contents { networks: networks.into(), fingerprint }))
    }

    /// Returns whether the set has no network.
    pub fn is_empty(&self) -> bool {
        self.0.networks.is_empty()
    }

    /// Returns the networks, which are sorted and do not overlap.
    pub fn networks(&self) -> &[IpNet] {
        &self.0.networks
    }

    /// Returns whether one of the networks contains `address`.
    #[inline]
    pub fn contains(&self, address: IpAddr) -> bool {
        self.find(address).is_some()
    }

    /// Returns the network that contains `address`.
    #[inline]
    pub(crate) fn find(&self, address: IpAddr) -> Option<&IpNet> {
        let networks = self.networks();
        let after = networks.partition_point(|network| network.addr() <= address);
        networks.get(after.checked_sub(1)?).filter(|network| network.contains(&address))
    }

    /// Returns whether the set consists of the two networks that have all addresses.
    pub(super) fn is_everything(&self) -> bool {
        matches!(self.networks(), [v4, v6] if v4.prefix_len() == 0 && v6.prefix_len() == 0)
    }

    pub(super) fn fingerprint(&self) -> Fingerprint {
        self.0.fingerprint
    }

    /// Returns whether the set has `0.0.0.0/0` or `::/0`, which can only be at one of its ends.
    fn has_whole_family(&self) -> bool {
        let ends = [self.networks().first(), self.networks().last()];
        ends.into_iter().flatten().any(|network| network.prefix_len() == 0)
    }

    /// Returns the lowest address of the set that is not below `start`.
    fn first_address_from(&self, start: IpAddr) -> Option<IpAddr> {
        let position = self.networks().partition_point(|network| network.broadcast() < start);
        Some(self.networks().get(position)?.addr().max(start))
    }

    /// Returns those of the sorted `networks` that the set does not cover, in one pass over both.
    fn subtract_from(&self, networks: &[IpNet]) -> Arc<[IpNet]> {
        let mut own = self.networks().iter().peekable();
        let is_uncovered = |network: &IpNet| {
            while own.next_if(|entry| *entry < network && !entry.contains(network)).is_some() {}
            match own.peek() {
                Some(entry) if *entry == network || entry.contains(network) => false,
                Some(entry) if network.contains(*entry) => end_of_cover(&[self], network).is_none(),
                Some(_) | None => true,
            }
        };
        networks.iter().copied().filter(is_uncovered).collect()
    }
}

impl Default for NetworkSet {
    fn default() -> Self {
        Self::new(Vec::new())
    }
}

impl PartialEq for NetworkSet {
    fn eq(&self, other: &Self) -> bool {
        self.0.fingerprint == other.0.fingerprint
    }
}

impl Eq for NetworkSet {}

/// Parses a list such as `192.0.2.0/24, 2001:db8::1`.
impl FromStr for NetworkSet {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        parse_network_list(text).map(Self::new)
    }
}

impl Differences {
    /// Returns the first `limit` networks of `set` that the `others` together do not cover.
    pub(super) fn uncovered(
        &mut self,
        set: &NetworkSet,
        mut others: Vec<&NetworkSet>,
        limit: usize,
    ) -> Vec<IpNet> {
        if others.contains(&set) {
            return Vec::new();
        }
        others.sort_by_key(|other| Reverse(other.networks().len()));
        let mut key = vec![set.fingerprint()];
        let mut remaining: Option<Arc<[IpNet]>> = None;
        for other in &others {
            let networks = remaining.as_deref().unwrap_or(set.networks());
            if is_worth_a_pass(networks.len(), other.networks().len()) {
                key.push(other.fingerprint());
                let known = self.known.entry(key.clone());
                let rest = Arc::clone(known.or_insert_with(|| other.subtract_from(networks)));
                remaining = Some(rest);
            }
        }
        uncovered(remaining.as_deref().unwrap_or(set.networks()), &others).take(limit).collect()
    }
}

/// Returns whether to pass over two lists once and keep the result, instead of searching them for
/// each endpoint. A search is faster if one list is much shorter. Such a list can also differ for
/// each endpoint, unless it is too long for a managed rule.
fn is_worth_a_pass(one_len: usize, other_len: usize) -> bool {
    one_len.min(other_len) > (one_len.max(other_len) / 16).clamp(8, 4_096)
}

/// Returns whether a list of allowed networks restricts clients, as `0.0.0.0/0` does not.
pub fn is_allowlist(sets: &[NetworkSet]) -> bool {
    !sets.is_empty() && !sets.iter().any(NetworkSet::has_whole_family)
}

/// Iterates over those of the sorted `networks` that the `sets` together do not cover. The number
/// of steps between two results is at most the length of the shorter side.
pub(super) fn uncovered<'a>(
    mut networks: &'a [IpNet],
    sets: &'a [&'a NetworkSet],
) -> impl Iterator<Item = IpNet> + 'a {
    core::iter::from_fn(move || {
        loop {
            let (first, later) = networks.split_first()?;
            networks = later;
            let Some(end) = end_of_cover(sets, first) else { return Some(*first) };
            networks = later.get(later.partition_point(|network| network.broadcast() <= end)..)?;
        }
    })
}

/// Returns whether some address is in a set of each of the `allowlists`, and in none of the
/// `denylists`. A search that exceeds [`SEARCH_STEPS_MAX`] assumes that there is one.
///
/// This is a leapfrog join: each list in turn advances the candidate past what it refuses.
pub(super) fn admit_any_address(allowlists: &[&[NetworkSet]], denylists: &[&NetworkSet]) -> bool {
    let advance = |mut candidate: IpAddr| {
        for sets in allowlists {
            candidate = sets.iter().filter_map(|set| set.first_address_from(candidate)).min()?;
        }
        denylists.iter().find_map(|set| set.find(candidate)).map_or(Some(candidate), address_after)
    };
    let mut candidate = IpAddr::V4(Ipv4Addr::UNSPECIFIED);
    for _ in 0..SEARCH_STEPS_MAX {
        match advance(candidate) {
            None => return false,
            Some(next) if next == candidate => break,
            Some(next) => candidate = next,
        }
    }
    true
}

/// If the `sets` together cover `network`, returns the last address of the entry that completes it.
fn end_of_cover(sets: &[&NetworkSet], network: &IpNet) -> Option<IpAddr> {
    let mut next = network.addr();
    loop {
        let found = sets.iter().find_map(|set| set.find(next))?;
        if found.broadcast() >= network.broadcast() {
            return Some(found.broadcast());
        }
        next = address_after(found)?;
    }
}

/// Returns the address that follows `network`, in the order in which IPv6 follows IPv4.
fn address_after(network: &IpNet) -> Option<IpAddr> {
    match network.broadcast() {
        IpAddr::V4(Ipv4Addr::BROADCAST) => Some(Ipv6Addr::UNSPECIFIED.into()),
        IpAddr::V4(last) => Some(Ipv4Addr::from_bits(last.to_bits() + 1).into()),
        IpAddr::V6(last) => Some(Ipv6Addr::from_bits(last.to_bits().checked_add(1)?).into()),
    }
}

/// The network `0.0.0.0/32`, which is no client's address. Allowlists leave it out.
pub const NOBODY: IpNet = IpNet::V4(Ipv4Net::new_assert(Ipv4Addr::UNSPECIFIED, 32));

/// Bounds the search for an admitted address, which reports repeat for every endpoint. Only long
/// lists that refuse each other's entries one by one need more steps.
const SEARCH_STEPS_MAX: usize = 256;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::basics::seed::splitmix64;

    fn address(number: u8, is_v6: bool) -> IpAddr {
        let v6 = IpAddr::from((u128::from(number) << 120).to_be_bytes());
        if is_v6 { v6 } else { IpAddr::from([number, 0, 0, 0]) }
    }

    /// Iterates over one address of each of the smallest networks that [`random_list`] returns.
    fn clients() -> impl Iterator<Item = IpAddr> {
        (0..=255).flat_map(|number| [address(number, false), address(number, true)])
    }

    fn random_list(seed: u64) -> Vec<IpNet> {
        let [length, shortest, ..] = splitmix64(seed).to_le_bytes();
        let shortest = shortest % 8;
        let network = |at: u8| {
            let random = splitmix64(seed * 256 + u64::from(at));
            let [number, prefix, family, ..] = random.to_le_bytes();
            let prefix = shortest + prefix % (9 - shortest);
            IpNet::new(address(number, family % 2 == 0), prefix).unwrap()
        };
        (0..length >> (8 - shortest.max(1))).map(network).collect()
    }

    fn lists(networks: &[IpNet], client: IpAddr) -> bool {
        networks.iter().any(|network| network.contains(&client))
    }

    #[test]
    fn lookups_and_comparisons_agree_with_a_linear_search() {
        let mut differences = Differences::default();
        for seed in 0..200_u64 {
            let all = [0, 1, 2].map(|at| random_list(seed + at));
            let [first, second, third] = all.clone().map(NetworkSet::new);
            for client in clients() {
                assert_eq!(first.contains(client), lists(&all[0], client), "{seed}");
            }

            let others = || clients().filter(|at| !second.contains(*at) && !third.contains(*at));
            let mut expected: Vec<_> = others().filter_map(|at| first.find(at)).copied().collect();
            expected.sort_unstable();
            expected.dedup();
            let found = differences.uncovered(&first, vec![&second, &third], usize::MAX);
            assert_eq!(found, expected, "{seed}");

            let is_admitted = |at| first.contains(at) && second.contains(at) && !third.contains(at);
            let allowlists = [core::slice::from_ref(&first), core::slice::from_ref(&second)];
            let admits = admit_any_address(&allowlists, &[&third]);
            assert_eq!(admits, clients().any(is_admitted), "{seed}");
        }
        assert!(!differences.known.is_empty());
    }

    #[test]
    fn long_sets_are_compared_once_for_all_rules_that_share_them() {
        let hosts = |numbers: core::ops::Range<u32>| {
            let host = |number: u32| IpAddr::from((number * 2).to_be_bytes()).into();
            NetworkSet::new(numbers.map(host).collect())
        };
        let old = hosts(0..2_000);
        let new = hosts(0..2_001);
        let mut differences = Differences::default();
        for rule in 0..10 {
            let own = hosts(rule * 100..rule * 100 + 100);
            assert_eq!(differences.uncovered(&new, vec![&own, &old], 9), new.networks()[2_000..]);
            assert_eq!(differences.uncovered(&new, vec![&own], 1).len(), 1);
            assert!(differences.uncovered(&own, vec![&old], 1).is_empty());
        }
        assert_eq!(differences.known.len(), 1);
    }
}
