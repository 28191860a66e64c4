//! The search for endpoints in the lists of the admin API.

use super::hosts::normalize;
use super::{EndpointId, Hosts, PublicUrl};
use crate::basics::prelude::*;

/// A text that selects endpoints by a part of their ID or of a host name, in any letter case.
#[derive(Clone, Default, Debug)]
pub struct Search {
    text: String,
    /// The host name if `text` is a URL, and otherwise `text`.
    host: String,
    /// The endpoints that have a matching custom domain.
    by_domain: BTreeSet<EndpointId>,
    public_url: Option<PublicUrl>,
}

impl From<&str> for Search {
    fn from(text: &str) -> Self {
        let text = text.trim().to_ascii_lowercase();
        let address = text.split_once("://").map_or(text.as_str(), |(_, rest)| rest);
        let host =
            address.split(['/', '?', '#']).next().and_then(|host| normalize(host.as_bytes()));
        let host = host.filter(|host| !host.is_empty()).map_or_else(|| text.clone(), String::from);
        Self { text, host, ..Self::default() }
    }
}

impl Search {
    /// Returns the same search, extended to the host names of endpoints.
    pub(crate) fn with_hosts(&self, hosts: &Hosts, public_url: Option<&PublicUrl>) -> Self {
        let mut search = self.clone();
        if !self.host.is_empty() {
            search.by_domain.extend(hosts.endpoints_with_name_part(&self.host).cloned());
            search.by_domain.extend(hosts.find(self.host.as_bytes()).cloned());
        }
        // All endpoints share the public domain, so a single word must not match its labels.
        search.public_url = public_url.filter(|_| self.host.contains('.')).cloned();
        search
    }

    pub(crate) fn matches_endpoint(&self, id: &EndpointId) -> bool {
        let own_host = || self.public_url.as_ref()?.host(id);
        self.host.is_empty()
            || id.as_str().contains(&self.host)
            || self.by_domain.contains(id)
            || own_host().is_some_and(|host| host.contains(&self.host))
    }

    /// Returns whether another kind of name, such as an agent's, contains the text.
    pub(crate) fn matches_name(&self, name: &str) -> bool {
        name.to_ascii_lowercase().contains(&self.text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn search_finds_ids_host_names_and_urls() {
        let ids = ["shop", "blog"].map(|id| id.parse::<EndpointId>().unwrap());
        let public_url = PublicUrl::parse("https://*.example.com").unwrap();
        let mut hosts = Hosts::default();
        hosts.add("www.store.test", &ids[0]).unwrap();
        hosts.add("*.diary.test", &ids[1]).unwrap();
        for (text, expected) in [
            ("", [true, true]),
            (" SHO", [true, false]),
            ("shop.", [true, false]),
            ("shop.exam", [true, false]),
            ("https://blog.example.com:8443/shop?a", [false, true]),
            ("store", [true, false]),
            ("diary", [false, true]),
            ("ann.diary.test", [false, true]),
            ("example", [false, false]),
            ("/", [false, false]),
        ] {
            let search = Search::from(text).with_hosts(&hosts, Some(&public_url));
            assert_eq!(ids.each_ref().map(|id| search.matches_endpoint(id)), expected, "{text}");
        }
    }
}
