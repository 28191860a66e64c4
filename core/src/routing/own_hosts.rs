//! The host names that belong to an endpoint (`spec/domains.md`).
//!
//! A client can also select an endpoint with a header, or with the first label of any host. The
//! host of such a request is the client's free choice.

use super::{EndpointId, Hosts, PublicUrl, host_name};
use crate::basics::prelude::*;
use crate::protocols::head::Fields;

/// An endpoint's public host name and its custom domains.
pub(crate) struct OwnHosts<'a> {
    pub(crate) endpoint: &'a EndpointId,
    pub(crate) hosts: &'a Hosts,
    pub(crate) public: Option<&'a PublicUrl>,
}

impl OwnHosts<'_> {
    /// Replaces every other host in a forwarded request. The service behind a wildcard domain is
    /// usually a proxy, which would route such a host to a site that is not meant to be public.
    #[cold]
    pub(crate) fn replace_foreign_hosts(&self, fields: &mut Fields) {
        let own = |name| fields.single_value(name).filter(|host| self.contains(host));
        let host = match (own("host"), own("x-forwarded-host")) {
            (Some(_), Some(_)) => return,
            (Some(host), None) | (None, Some(host)) => host.to_vec(),
            (None, None) => self.default_host().into_bytes(),
        };
        fields.set(b"Host", &host);
        fields.set(b"X-Forwarded-Host", &host);
        fields.retain(|name, _| !name.eq_ignore_ascii_case(b"x-forwarded-server"));
    }

    /// Returns whether a host, which can have a port, belongs to the endpoint.
    pub(crate) fn contains(&self, host: &[u8]) -> bool {
        // The label of a wildcard could otherwise encode another name.
        let is_plain =
            host.iter().all(|byte| byte.is_ascii_alphanumeric() || b"-_.:".contains(byte));
        let by_public_url = || self.public?.endpoint(host_name(host)?)?.ok();
        is_plain
            && self.hosts.find(host).cloned().or_else(by_public_url).as_ref() == Some(self.endpoint)
    }

    fn default_host(&self) -> String {
        let Self { endpoint, hosts, public } = *self;
        let domains =
            hosts.managed_names(endpoint).map(|name| name.replace('*', endpoint.as_str()));
        let mut names = public.and_then(|public| public.host(endpoint)).into_iter().chain(domains);
        names.find(|name| self.contains(name.as_bytes())).unwrap_or_else(|| NO_HOST.into())
    }
}

/// A name that no site has (RFC 6761, section 6.4).
const NO_HOST: &str = "pico.invalid";
