//! Lookups in long lists of IP networks.

use crate::basics::prelude::*;
use core::net::Ipv4Addr;
use ipnet::{IpAdd as _, IpNet, Ipv4Net};

/// Networks among which a lookup takes logarithmic time. Clones share their data.
#[derive(Clone, PartialEq, Eq, Default, Debug)]
pub struct NetworkSet(Arc<[IpNet]>);

impl NetworkSet {
    /// Creates the set. Its networks are sorted, and do not overlap.
    pub fn new(mut networks: Vec<IpNet>) -> Self {
        networks.sort_unstable();
        networks.dedup_by(|later, kept| kept.contains(&*later));
        Self(networks.into())
    }

    /// Returns whether the set has no network.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the networks, in order.
    pub fn networks(&self) -> &[IpNet] {
        &self.0
    }

    pub(crate) fn contains(&self, address: IpAddr) -> bool {
        find_in_sorted(&self.0, address).is_some()
    }

    /// Returns whether the set consists of the two networks that have all addresses.
    pub(super) fn is_everything(&self) -> bool {
        matches!(&*self.0, [v4, v6] if v4.prefix_len() == 0 && v6.prefix_len() == 0)
    }

    /// Returns a number that only the clones of this set share.
    pub(super) fn allocation_id(&self) -> usize {
        self.0.as_ptr().addr()
    }

    /// Returns whether every address of `network` is in one of the `sets`.
    pub(super) fn together_cover(sets: &[&Self], network: IpNet) -> bool {
        let mut next = network.network();
        loop {
            let found = sets.iter().find_map(|set| find_in_sorted(&set.0, next));
            let Some(found) = found else { return false };
            if found.broadcast() >= network.broadcast() {
                return true;
            }
            next = match found.broadcast() {
                IpAddr::V4(last) => IpAddr::V4(last.saturating_add(1_u32)),
                IpAddr::V6(last) => IpAddr::V6(last.saturating_add(1_u128)),
            };
        }
    }
}

/// The only entry of an allowlist that admits nobody, because an empty one admits everybody.
pub const NOBODY: IpNet = IpNet::V4(Ipv4Net::new_assert(Ipv4Addr::UNSPECIFIED, 32));

/// Returns whether an allowlist has an address. The long lists, which come from files, are sorted,
/// so only a refusal needs the linear search.
pub(super) fn allowlist_contains(list: &[IpNet], address: IpAddr) -> bool {
    list != [NOBODY]
        && (find_in_sorted(list, address).is_some()
            || list.iter().any(|network| network.contains(&address)))
}

/// Returns the network that contains `address`.
#[inline]
fn find_in_sorted(networks: &[IpNet], address: IpAddr) -> Option<&IpNet> {
    let after = networks.partition_point(|network| network.addr() <= address);
    networks.get(after.checked_sub(1)?).filter(|network| network.contains(&address))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::basics::seed::splitmix64;

    #[test]
    fn lookup_agrees_with_a_linear_search() {
        let address = |number: u8, is_v6: bool| {
            let v6 = IpAddr::from((u128::from(number) << 120).to_be_bytes());
            if is_v6 { v6 } else { IpAddr::from([number, 0, 0, 0]) }
        };
        for seed in 0..200_u64 {
            let network = |at: u64| {
                let [number, prefix, family, ..] = splitmix64(seed * 8 + at).to_le_bytes();
                IpNet::new(address(number, family % 2 == 0), prefix % 9).unwrap().trunc()
            };
            let all: Vec<_> = (0..seed % 8).map(network).collect();
            let set = NetworkSet::new(all.clone());
            for client in
                (0..=255).flat_map(|number| [address(number, false), address(number, true)])
            {
                assert_eq!(
                    set.contains(client),
                    all.iter().any(|network| network.contains(&client)),
                    "{all:?}"
                );
            }
        }
    }
}
