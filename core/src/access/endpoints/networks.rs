//! A large set of IP networks.

use crate::basics::prelude::*;
use ipnet::IpNet;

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

    pub(crate) fn networks(&self) -> &[IpNet] {
        &self.0
    }

    pub(crate) fn contains(&self, address: IpAddr) -> bool {
        self.find(address).is_some()
    }

    /// Returns the network that contains `address`.
    #[inline]
    pub(super) fn find(&self, address: IpAddr) -> Option<&IpNet> {
        let after = self.0.partition_point(|network| network.addr() <= address);
        self.0.get(after.checked_sub(1)?).filter(|network| network.contains(&address))
    }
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
