//! The part of a node's configuration that can change at run time.

use crate::access::endpoints::Rules;
use crate::basics::prelude::*;
use crate::cluster::challenges::HttpChallenges;
use crate::cluster::management::{Registry, owning_tenant};
use crate::interface::host::Port;
use crate::node::model::certificates::Row;
use crate::node::model::config::{NodeConfig, ProxyNetworks};
use crate::proxy::error_page::ErrorPage;
use crate::routing::{ManagedHosts, Protocol, PublicUrl, RouteKey, ServerNames, port_url};

/// The configuration that can change while a node runs.
///
/// The control plane owns it. After each change, the control plane sends the same snapshot to the
/// workers, the preface and the ACME client. A field that has not changed keeps its `Arc`, so that
/// a recipient can skip it by comparing pointers.
#[derive(Clone, Default, Debug)]
#[non_exhaustive]
pub struct Snapshot {
    /// The endpoint rules for the proxy port: those of the file, and then those of the registry.
    pub rules: Arc<Rules>,
    /// The rules of the endpoints file alone.
    pub file_rules: Arc<Rules>,
    /// The tenants, credentials, rules and domains of the management API.
    pub registry: Arc<Registry>,
    /// The names with automatic certificates and their pending HTTP challenges, if the node has an
    /// ACME client.
    pub challenges: Option<Arc<HttpChallenges>>,
    /// The certificates from files.
    pub certificate_files: Arc<Vec<Row>>,
    /// The template of the error pages for browsers.
    pub error_page: ErrorPage,
    pub(crate) proxies: ProxyNetworks,
    /// The settings for browser login, if the node has a provider.
    pub login: Option<Arc<crate::node::model::login::Settings>>,
    pub(crate) server_names: ServerNames,
    /// Whether the proxy port requires tokens.
    pub(crate) requires_tokens: bool,
    /// Whether a node is missing, and no other node responds.
    pub(crate) is_cut_off: bool,
}

impl Snapshot {
    /// Returns the snapshot with which all parts of a node start.
    #[doc(hidden)]
    pub fn initial(config: &NodeConfig) -> Arc<Self> {
        let registry = Registry { is_pending: config.starts_pending(), ..Registry::default() };
        let public_host = config.public_url.as_ref().map(PublicUrl::bare_host);
        let rules = Arc::new(config.adapt_rules(&config.rules));
        let mut snapshot = Self {
            rules: Arc::clone(&rules),
            file_rules: rules,
            registry: Arc::new(registry),
            challenges: None,
            certificate_files: Arc::default(),
            error_page: config.error_page.clone(),
            proxies: ProxyNetworks::new(config),
            login: config.login.clone(),
            requires_tokens: config.token_ports.contains(&Port::Proxy),
            is_cut_off: false,
            server_names: ServerNames {
                public_domain: public_host.map(|host| host.to_ascii_lowercase().into()),
                acme_domains: config.acme_domains.as_slice().into(),
                certificate_wildcards: Arc::default(),
            },
        };
        snapshot.set_certificate_files(Arc::clone(&config.certificate_files));
        Arc::new(snapshot)
    }

    pub(in crate::node) fn set_certificate_files(&mut self, rows: Arc<Vec<Row>>) {
        let on_proxy_port = rows.iter().filter(|row| row.ports.iter().any(|port| port == "proxy"));
        let names = on_proxy_port.flat_map(|row| &row.names);
        let wildcards = names.filter(|name| name.starts_with("*."));
        self.server_names.certificate_wildcards =
            wildcards.map(|name| name.to_ascii_lowercase()).collect();
        self.certificate_files = rows;
        self.combine_rules();
    }

    pub(in crate::node) fn set_file_rules(&mut self, rules: Arc<Rules>) {
        self.file_rules = rules;
        self.combine_rules();
    }

    pub(in crate::node) fn set_registry(&mut self, registry: Arc<Registry>) {
        self.registry = registry;
        self.combine_rules();
    }

    /// Returns the URLs at which clients reach an agent of an endpoint. A port that an agent has
    /// requested counts only if this agent `is_declared`.
    pub(in crate::node) fn urls(
        &self,
        public: Option<&PublicUrl>,
        key: &RouteKey,
        is_declared: bool,
    ) -> Vec<String> {
        if key.protocol == Protocol::Http {
            return public.map(|url| url.urls_for(&key.id, &self.rules.hosts)).unwrap_or_default();
        }
        let ports = self.registry.ports_of(key);
        let ports = ports.filter(|port| is_declared || !port.needs_declaration(key.protocol));
        ports.map(|port| port_url(public, key, port.number)).collect()
    }

    /// Returns whether workers handle all requests in the same way with either snapshot, apart from
    /// the effects of the registry.
    pub(in crate::node) fn is_equivalent_for_workers(&self, other: &Self) -> bool {
        let Self {
            file_rules,
            challenges,
            error_page,
            proxies,
            login,
            is_cut_off,
            server_names,
            rules: _,
            registry: _,
            certificate_files: _,
            requires_tokens: _,
        } = self;
        Arc::ptr_eq(file_rules, &other.file_rules)
            && *challenges == other.challenges
            && *error_page == other.error_page
            && *proxies == other.proxies
            && *is_cut_off == other.is_cut_off
            && *server_names == other.server_names
            && login.as_ref().map(Arc::as_ptr) == other.login.as_ref().map(Arc::as_ptr)
    }

    /// Returns whether a call that `before` admits may have to end.
    pub(in crate::node) fn changes_access(&self, before: &Self) -> bool {
        let new = &self.registry;
        let old = &before.registry;
        !Arc::ptr_eq(&self.file_rules, &before.file_rules)
            || self.login.as_ref().map(Arc::as_ptr) != before.login.as_ref().map(Arc::as_ptr)
            || !new.rules.changes_since(&old.rules).is_empty()
            || !new.suspended.changes_since(&old.suspended).is_empty()
            || !new.port_disconnections.changes_since(&old.port_disconnections).is_empty()
            || new.ports.changes_since(&old.ports).iter().any(|key| old.ports.get(key).is_some())
    }

    /// Returns whether other names may need automatic certificates than with `before`.
    pub(in crate::node) fn changes_certificate_names(&self, before: &Self) -> bool {
        let new = &self.registry;
        let old = &before.registry;
        // An endpoint's own rule can override the passthrough of its pattern.
        let is_exception =
            |key| new.passthrough_rules.get(&[owning_tenant(key), "-*"].concat()).is_some();
        !Arc::ptr_eq(&self.file_rules, &before.file_rules)
            || self.certificate_files != before.certificate_files
            || new.verified_domains != old.verified_domains
            || new.passthrough_rules != old.passthrough_rules
            || new.rules.changes_since(&old.rules).into_iter().any(is_exception)
    }

    fn combine_rules(&mut self) {
        let Registry {
            rules,
            passthrough_rules: passthrough,
            domains,
            domains_by_endpoint: hosts,
            wildcards,
            ..
        } = &*self.registry;
        let hosts = self.file_rules.hosts.with_managed(ManagedHosts {
            domains: domains.clone(),
            names_by_endpoint: hosts.clone(),
            wildcards: wildcards.clone(),
            server_names: self.server_names.clone(),
        });
        self.rules =
            Arc::new(self.file_rules.with_managed(rules.clone(), !passthrough.is_empty(), hosts));
    }

    /// Returns whether clients can reach any agent of an endpoint without HTTP: by a port or TLS
    /// passthrough.
    pub(in crate::node) fn has_direct_way(&self, key: &RouteKey, config: &NodeConfig) -> bool {
        key.protocol == Protocol::Tcp && self.rules.is_passthrough(&key.id)
            || config.has_fixed_port(key)
            || self.registry.ports_of(key).any(|port| !port.needs_declaration(key.protocol))
    }
}
