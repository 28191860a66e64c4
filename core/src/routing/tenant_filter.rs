//! Selects the endpoints of one tenant (`spec/scopes.md`).

use super::EndpointId;
use super::endpoint::TCP_PREFIX;
use crate::basics::sorted_map::SortedMap;
use alloc::format;
use core::ops::Bound::{Excluded, Included};

/// Selects the endpoints `NAME` and `NAME-*` of both protocols or, without a name, all endpoints.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TenantFilter<'a>(pub(crate) Option<&'a str>);

impl<'a> TenantFilter<'a> {
    pub(crate) const ALL: Self = Self(None);

    pub(crate) const fn is_all(self) -> bool {
        self.0.is_none()
    }

    /// Returns whether the endpoint with this routing key is selected.
    pub(crate) fn includes(self, key: &EndpointId) -> bool {
        self.0.is_none_or(|name| name == key.tenant_name())
    }

    /// Iterates in order over the selected entries of a map, without visiting the others.
    pub(crate) fn entries<'m, V>(
        self,
        map: &'m SortedMap<EndpointId, V>,
    ) -> impl Iterator<Item = (&'m EndpointId, &'m V)> + use<'a, 'm, V> {
        // `-` is the lowest character in an ID, and `.` is the next.
        let ranges = self.0.into_iter().flat_map(move |name| {
            ["", TCP_PREFIX].map(|prefix| {
                let (first, end) = (format!("{prefix}{name}"), format!("{prefix}{name}."));
                map.range::<str, _>((Included(first.as_str()), Excluded(end.as_str())))
            })
        });
        ranges.chain(self.is_all().then(|| map.range::<str, _>(..))).flatten()
    }
}

impl EndpointId {
    /// Returns the name of the tenant that owns this routing key, if such a tenant exists.
    pub(crate) fn tenant_name(&self) -> &str {
        let id = self.tcp_name().unwrap_or(self.as_str());
        id.split_once('-').map_or(id, |(name, _)| name)
    }
}
