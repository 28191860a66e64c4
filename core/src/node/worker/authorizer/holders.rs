//! An index of the connections that a revocation can affect, so that a worker need not scan all of
//! its connections for each revocation.

use crate::access::auth::{Grant, Revocation, Revoked, TokenName};
use crate::basics::id::ConnId;
use crate::basics::prelude::*;
use crate::basics::seed::fnv1a;
use crate::cluster::management::{grants, owning_tenant};
use crate::routing::EndpointId;

/// The connections that hold verified tokens, by the names under which the tokens can be revoked.
///
/// A lookup can return connections that the revocation does not affect, but never misses one.
#[derive(Debug, Default)]
pub(super) struct TokenHolders {
    /// The connection is always `Some`. `None` serves as the lower bound of a lookup.
    by_key: BTreeSet<(Key, Option<ConnId>)>,
    by_conn: BTreeMap<ConnId, Vec<Key>>,
    /// The connections that have presented a session.
    pub(super) session_conns: BTreeSet<ConnId>,
    /// The connections that can use a credential without another verification.
    pub(super) credential_conns: BTreeSet<ConnId>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Key {
    /// The hash of a token ID, subject or endpoint, without its issuer.
    Name(u64),
    /// The token covers too many endpoints to list.
    AnyEndpoint,
    /// The hash of the name that owns a tunnel's endpoint, or all endpoints of a client's token.
    Owner(u64),
    /// The token covers the endpoints of several owners.
    AnyOwner,
    /// The connection has presented too many tokens to list.
    Any,
}

impl Key {
    fn name(name: &TokenName) -> Self {
        Self::Name(fnv1a(name.split_issuer().0.as_bytes()))
    }

    fn owner(endpoint: &str) -> Self {
        Self::Owner(fnv1a(owning_tenant(endpoint).as_bytes()))
    }

    fn of_token(grant: &Grant) -> impl Iterator<Item = Self> {
        let subject = TokenName::of_subject(&grant.name).map(|name| Self::name(&name));
        grant.id.iter().chain(&grant.subject).map(Self::name).chain(subject)
    }
}

impl TokenHolders {
    /// Records the only token of a tunnel.
    pub(super) fn set_tunnel(&mut self, conn: ConnId, endpoint: &EndpointId, grant: &Grant) {
        self.remove_keys(conn);
        self.add_tunnel(conn, endpoint);
        let endpoint = Key::name(&TokenName::new(endpoint.as_str()));
        Key::of_token(grant).chain([endpoint]).for_each(|key| self.insert(conn, key));
    }

    /// Records a tunnel, which need not have a token.
    pub(super) fn add_tunnel(&mut self, conn: ConnId, endpoint: &EndpointId) {
        self.insert(conn, Key::owner(endpoint.as_str()));
    }

    /// Records a token of a client, which may still use the tokens that it presented earlier.
    pub(super) fn add_client(&mut self, conn: ConnId, grant: &Grant) {
        if self.by_conn.get(&conn).is_some_and(|keys| keys.len() >= KEYS_MAX) {
            return self.insert(conn, Key::Any);
        }
        let mut owners = grants::pattern_owners(grant).filter(|name| !name.contains('*'));
        if let Some(first) = owners.next() {
            let is_only = owners.all(|name| name == first);
            self.insert(conn, if is_only { Key::owner(first) } else { Key::AnyOwner });
        }
        let endpoint = match &grant.endpoints[..] {
            [only] if only.is_single() => Key::name(&TokenName::new(only.as_str())),
            _ => Key::AnyEndpoint,
        };
        Key::of_token(grant).chain([endpoint]).for_each(|key| self.insert(conn, key));
    }

    /// Records the names by which a client's session at `endpoint` can be revoked.
    pub(super) fn add_session(
        &mut self,
        conn: ConnId,
        endpoint: &EndpointId,
        names: impl Iterator<Item = TokenName>,
    ) {
        self.session_conns.insert(conn);
        if self.by_conn.get(&conn).is_some_and(|keys| keys.len() >= KEYS_MAX) {
            return self.insert(conn, Key::Any);
        }
        for name in names.chain([TokenName::new(endpoint.as_str())]) {
            self.insert(conn, Key::name(&name));
        }
    }

    fn insert(&mut self, conn: ConnId, key: Key) {
        if self.by_key.insert((key, Some(conn))) {
            let keys = self.by_conn.entry(conn).or_default();
            keys.reserve_exact(1);
            keys.push(key);
        }
    }

    /// Forgets a connection.
    pub(super) fn remove(&mut self, conn: ConnId) {
        self.session_conns.remove(&conn);
        self.credential_conns.remove(&conn);
        self.remove_keys(conn);
    }

    fn remove_keys(&mut self, conn: ConnId) {
        for key in self.by_conn.remove(&conn).unwrap_or_default() {
            self.by_key.remove(&(key, Some(conn)));
        }
    }

    /// Returns the connections that `revocation` may affect.
    pub(super) fn find_by_revocation(&self, revocation: &Revocation) -> BTreeSet<ConnId> {
        let wildcard = (revocation.of == Revoked::Endpoint).then_some(Key::AnyEndpoint);
        let keys = [Key::name(&revocation.name), Key::Any].into_iter().chain(wildcard);
        self.find_by_keys(keys)
    }

    /// Returns the connections that the suspension or deletion of a tenant may affect.
    pub(super) fn find_by_tenant(&self, name: &str) -> BTreeSet<ConnId> {
        self.find_by_keys([Key::owner(name), Key::AnyOwner, Key::Any].into_iter())
    }

    fn find_by_keys(&self, keys: impl Iterator<Item = Key>) -> BTreeSet<ConnId> {
        let with = |key| self.by_key.range((key, None)..).take_while(move |found| found.0 == key);
        keys.flat_map(with).filter_map(|found| found.1).collect()
    }
}

/// The number of keys beyond which a connection is checked for every revocation.
const KEYS_MAX: usize = 16;

#[cfg(test)]
mod tests {
    use super::*;
    use crate::basics::id::{ConnIds, Side};

    #[test]
    fn revocation_lookup_finds_only_matching_connections_and_memory_is_bounded() {
        let grant = |number: usize| Grant {
            id: Some(TokenName::new(&number.to_string())),
            ..Grant::default()
        };
        let revocation =
            |name| Revocation { of: Revoked::Token, name: TokenName::new(name), at: 0, until: 1 };
        let mut holders = TokenHolders::default();
        let mut ids = ConnIds::new(Side::Accepted);
        let tunnel = ids.issue();
        let client = ids.issue();
        for number in 0..100 {
            holders.set_tunnel(tunnel, &"a".parse().unwrap(), &grant(number));
        }
        assert_eq!(Vec::from_iter(holders.find_by_revocation(&revocation("98"))), []);
        assert_eq!(Vec::from_iter(holders.find_by_revocation(&revocation("99"))), [tunnel]);
        (0..100).for_each(|number| holders.add_client(client, &grant(number)));
        assert_eq!(Vec::from_iter(holders.find_by_revocation(&revocation("98"))), [client]);
        assert!(holders.by_key.len() < 2 * KEYS_MAX);
        holders.remove(tunnel);
        holders.remove(client);
        assert!(holders.by_key.is_empty() && holders.by_conn.is_empty());
    }
}
