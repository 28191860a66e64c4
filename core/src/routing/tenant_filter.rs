//! Selects the endpoints of one tenant (`spec/scopes.md`).

use super::EndpointId;
use crate::basics::sorted_map::SortedMap;

/// Selects the endpoints `NAME` and `NAME-*` or, without a name, all endpoints.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TenantFilter<'a>(pub(crate) Option<&'a str>);

impl<'a> TenantFilter<'a> {
    pub(crate) const ALL: Self = Self(None);

    pub(crate) const fn is_all(self) -> bool {
        self.0.is_none()
    }

    /// Returns whether an endpoint is selected.
    pub(crate) fn includes(self, id: &EndpointId) -> bool {
        self.0.is_none_or(|name| name == id.tenant_name())
    }

    /// Iterates in order over the selected entries of a map, without visiting the others. `keys`
    /// returns the map's keys for an ID, in order.
    pub(crate) fn entries<'m, K: Ord, V, const N: usize>(
        self,
        map: &'m SortedMap<K, V>,
        keys: fn(&EndpointId) -> [K; N],
    ) -> impl Iterator<Item = (&'m K, &'m V)> + use<'a, 'm, K, V, N> {
        let ranges = self.0.into_iter().flat_map(move |name| {
            // `-` is the lowest character in an ID, and `.` is the next.
            let [first, end] = ["", "."].map(|it| keys(&EndpointId([name, it].concat().into())));
            first.into_iter().zip(end).map(|(first, end)| map.range(first..end))
        });
        ranges.chain(self.is_all().then(|| map.range::<K, _>(..))).flatten()
    }
}
