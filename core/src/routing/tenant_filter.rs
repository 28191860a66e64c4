//! Selects the endpoints of one tenant (`spec/management.md`).

use super::EndpointId;
use alloc::collections::BTreeMap;

/// Selects the endpoints `NAME` and `NAME-*` or, without a name, all endpoints.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TenantFilter<'a> {
    pub(crate) name: Option<&'a str>,
    /// Is set if the filter also selects the plain names.
    plain_names: Option<&'a dyn PlainNames>,
}

/// Knows which names belong to no tenant (`spec/management.md`).
pub(crate) trait PlainNames: core::fmt::Debug {
    /// Returns whether an endpoint ID, or a pattern of the form `NAME-*`, is a plain name.
    fn is_plain(&self, endpoint: &str) -> bool;
}

impl<'a> TenantFilter<'a> {
    pub(crate) const ALL: Self = Self { name: None, plain_names: None };

    pub(crate) const fn for_tenant(name: &'a str) -> Self {
        Self { name: Some(name), plain_names: None }
    }

    /// Also selects the plain names.
    pub(crate) const fn with_plain_names(self, names: &'a dyn PlainNames) -> Self {
        Self { plain_names: Some(names), ..self }
    }

    /// Creates the filter for the value of the parameter `tenant`.
    pub(crate) fn parse(value: Option<&'a str>, names: &'a dyn PlainNames) -> Self {
        let with_plain = value.and_then(|text| text.strip_suffix(PLAIN_SUFFIX));
        Self { name: with_plain.or(value), plain_names: with_plain.map(|_| names) }
    }

    /// Returns the name with which all selected IDs start, if there is one.
    pub(crate) fn prefix(self) -> Option<&'a str> {
        self.name.filter(|_| self.plain_names.is_none())
    }

    pub(crate) const fn is_all(self) -> bool {
        self.name.is_none()
    }

    /// Returns whether an endpoint is selected.
    pub(crate) fn includes(self, id: &EndpointId) -> bool {
        self.name.is_none_or(|name| name == id.tenant_name())
            || self.plain_names.is_some_and(|names| names.is_plain(id.as_str()))
    }

    /// Iterates in order over the selected entries of a map, without visiting the others if there
    /// is a prefix. `keys` returns the map's keys for an ID, in order, and `id` is its inverse.
    pub(crate) fn entries<'m, K: Ord, V, const N: usize>(
        self,
        map: &'m BTreeMap<K, V>,
        keys: fn(&EndpointId) -> [K; N],
        id: fn(&K) -> &EndpointId,
    ) -> impl Iterator<Item = (&'m K, &'m V)> + use<'a, 'm, K, V, N> {
        let ranges = self.prefix().into_iter().flat_map(move |name| {
            // `-` is the lowest character in an ID, and `.` is the next.
            let [first, end] =
                ["", "."].map(|suffix| keys(&EndpointId([name, suffix].concat().into())));
            first.into_iter().zip(end).map(|(first, end)| map.range(first..end))
        });
        let all = self.prefix().is_none().then(|| map.range::<K, _>(..));
        ranges.chain(all).flatten().filter(move |(key, _)| self.includes(id(key)))
    }
}

/// Follows the name in the parameter `tenant` to select the plain names too.
pub(crate) const PLAIN_SUFFIX: &str = "*";
