//! The cluster's own host names, against which the DNS records of a custom domain are checked.

use super::DomainRecords;
use crate::basics::prelude::*;
use crate::cluster::management::owning_tenant;
use crate::node::model::config::NodeConfig;
use crate::routing::{EndpointId, PublicUrl};

/// The names under which clients reach the cluster.
#[derive(Debug)]
pub(in crate::node) struct ClusterNames {
    public_url: Option<PublicUrl>,
    acme_domains: Vec<String>,
    challenge_zone: Option<String>,
}

impl ClusterNames {
    pub(super) fn new(config: &NodeConfig) -> Self {
        let public_url = config.public_url.clone();
        Self {
            public_url,
            acme_domains: config.acme_domains.clone(),
            challenge_zone: config.challenge_zone.clone(),
        }
    }

    /// Returns whether `host` is one of the cluster's domains, or lies below one.
    pub(in crate::node) fn contains(&self, host: &str) -> bool {
        let is_within = |own: &String| {
            let rest = host.strip_suffix(own.trim_start_matches("*."));
            rest.is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
        };
        self.public_url.as_ref().is_some_and(|url| url.endpoint(host.as_bytes()).is_some())
            || self.acme_domains.iter().any(is_within)
    }

    /// Returns the host name of an endpoint.
    pub(super) fn host_of(&self, endpoint: &EndpointId) -> Option<String> {
        self.public_url.as_ref()?.host(endpoint)
    }

    /// Returns names that resolve to the cluster. The first is the best target for a CNAME record.
    pub(super) fn dns_targets(&self, endpoint: &EndpointId) -> Vec<String> {
        let exact = self.acme_domains.iter().filter(|name| !name.starts_with('*')).cloned();
        self.host_of(endpoint).into_iter().chain(exact).take(TARGETS_MAX).collect()
    }

    /// Returns the public domain, if `host` lies below it.
    pub(super) fn public_domain_of(&self, host: &str) -> Option<&str> {
        let public = self.public_url.as_ref().filter(|url| url.endpoint(host.as_bytes()).is_some());
        public.map(PublicUrl::bare_host)
    }

    /// Returns whether `acme.domains` lists this name or wildcard.
    pub(super) fn has_acme_domain(&self, host: &str) -> bool {
        self.acme_domains.iter().any(|own| own == host)
    }

    /// Returns the name and the target of the CNAME record that lets the DNS responder answer the
    /// challenges of a wildcard. The record names no tenant, and so proves nothing.
    pub(super) fn challenge_record(&self, host: &str) -> Option<(String, String)> {
        let parent = host.strip_prefix("*.").filter(|_| !self.has_acme_domain(host))?;
        let target = format!("{parent}.{}", self.challenge_zone.as_ref()?);
        Some((format!("_acme-challenge.{parent}"), target))
    }

    /// Returns whether a domain leads to the cluster, or `None` if the answer is inconclusive.
    pub(super) fn resolves_to_cluster(&self, answer: &DomainRecords) -> Option<bool> {
        let DomainRecords { addresses, cluster, has_failed, .. } = answer;
        // A load balancer's name can resolve to different addresses in each response.
        let is_alias = self.cname_endpoint(answer).is_some();
        let is_reached = addresses.iter().any(|ip| is_alias || cluster.contains(ip));
        let is_known = !has_failed && (addresses.is_empty() || !cluster.is_empty());
        (is_reached || is_known).then_some(is_reached)
    }

    /// Returns whether a record names an endpoint of `tenant`, or the `claimed` endpoint, which can
    /// have a plain name. Addresses prove nothing, because all tenants share them.
    pub(super) fn proves_ownership(
        &self,
        answer: &DomainRecords,
        tenant: &str,
        claimed: &str,
    ) -> bool {
        let texts =
            answer.txt_records.iter().filter_map(|text| text.trim().parse::<EndpointId>().ok());
        texts.chain(self.cname_endpoint(answer)).any(|endpoint| {
            owning_tenant(endpoint.as_str()) == tenant || endpoint.as_str() == claimed
        })
    }

    /// Returns the endpoint to whose host name the domain's CNAME record points.
    fn cname_endpoint(&self, answer: &DomainRecords) -> Option<EndpointId> {
        let alias = answer.cname.as_ref()?;
        // Anybody's domain may point to a name of the server itself, such as www.pico.example.com.
        let is_shared = self.acme_domains.iter().any(|own| own.eq_ignore_ascii_case(alias));
        self.public_url.as_ref()?.endpoint(alias.as_bytes())?.ok().filter(|_| !is_shared)
    }
}

/// Returns the name of the TXT record that proves a claim to `host`.
pub(super) fn proof_record_name(host: &str) -> String {
    format!("_pico-challenge.{host}")
}

/// The number of the cluster's names that one check resolves.
const TARGETS_MAX: usize = 3;
