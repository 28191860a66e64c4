//! Keeps the host of one endpoint from reaching the service or the cache entries of another
//! (`spec/routing.md`).

use super::Admission;
use crate::protocols::head::{Fields, RequestHead};
use crate::routing::own_hosts::{OwnHosts, is_under_localhost};
use crate::routing::{EndpointId, host_of};

impl Admission {
    /// Returns whether a cache could store the response of `endpoint` under another endpoint's URL.
    pub(in crate::node) fn has_host_of_other_endpoint(
        &self,
        endpoint: &EndpointId,
        head: &RequestHead,
    ) -> bool {
        let own_hosts = self.own_hosts(endpoint);
        let authority = head.absolute().ok().flatten().map(|absolute| absolute.authority);
        let mut hosts = head.fields.all("host").chain(authority);
        hosts.any(|host| own_hosts.selects_other(host, &|name| self.is_known_endpoint(name)))
    }

    /// Returns whether any client may pass on the host with which it has selected `endpoint`.
    #[inline]
    pub(in crate::node) fn has_own_host(&self, endpoint: &EndpointId, head: &RequestHead) -> bool {
        if self.snapshot.rules.hosts.has_wildcard(endpoint) {
            return false;
        }
        self.config.public_url.is_none() || !host_of(head).is_ok_and(is_under_localhost)
    }

    /// Replaces the hosts of a forwarded request that the service of `endpoint` must not receive.
    pub(in crate::node) fn replace_foreign_hosts(
        &self,
        endpoint: &EndpointId,
        fields: &mut Fields,
        is_client_local: bool,
    ) {
        let own_hosts = OwnHosts { is_client_local, ..self.own_hosts(endpoint) };
        own_hosts.replace_foreign_hosts(fields, &|name| self.is_known_endpoint(name));
    }

    fn own_hosts<'a>(&'a self, endpoint: &'a EndpointId) -> OwnHosts<'a> {
        let public = self.config.public_url.as_ref();
        OwnHosts { endpoint, hosts: &self.snapshot.rules.hosts, public, is_client_local: false }
    }

    /// Returns whether an endpoint is online, or has a rule or a history.
    fn is_known_endpoint(&self, name: &str) -> bool {
        // The worker renews the routes before each input. Without them, any name could be in use.
        self.routes.upgrade().is_none_or(|routes| routes.is_known(name))
            || self.snapshot.rules.combine(name).is_some_and(|rule| rule.has_specific_rule())
    }
}
