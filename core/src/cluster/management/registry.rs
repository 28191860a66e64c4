//! The managed objects that are in effect.

use super::{Creator, Scope, TenantLimits, owning_tenant};
use crate::access::auth::EndpointPattern;
use crate::access::auth::principal::Principal;
use crate::access::endpoints::Rule;
use crate::access::endpoints::rules::managed_rules_for;
use crate::basics::memory::Account;
use crate::basics::prelude::*;
use crate::basics::seed::fnv1a;
use crate::basics::shared_map::SharedMap;
use crate::routing::{EndpointId, PlainNames, Protocol, RouteKey};
use alloc::borrow::Cow;

/// What a node enforces. Clones share their data, and each map can list its changes since a clone.
#[derive(Clone, Default, Debug)]
pub struct Registry {
    /// Grows with each change, so that a recipient can acknowledge it.
    pub serial: u64,
    /// Whether the node knows that it may lack changes, and so must not admit anybody.
    pub is_pending: bool,
    /// The current and the deleted tenants, by name.
    pub tenants: SharedMap<TenantState>,
    /// The names of the suspended tenants. Usually there are none, which makes the check free.
    pub suspended: SharedMap<()>,
    /// The credentials of current tenants, by `TENANT/ID`, including expired ones.
    pub credentials: SharedMap<ActiveCredential>,
    /// The keys of those credentials that can serve plain names.
    pub(crate) plain_name_credentials: SharedMap<()>,
    /// The keys of the credentials that were deleted, alone or with their tenant.
    pub deleted_credentials: SharedMap<()>,
    /// The tenant whose credential serves each plain name, by the name's bounded form.
    pub(crate) plain_name_users: SharedMap<Arc<str>>,
    /// The rules, by endpoint ID or by the pattern `NAME-*`.
    pub rules: SharedMap<Rule>,
    /// The keys of the rules that enable TLS passthrough.
    pub passthrough_rules: SharedMap<()>,
    /// The endpoint of each custom domain.
    pub domains: SharedMap<EndpointId>,
    /// The wildcards among the custom domains, without `*.`.
    pub wildcards: SharedMap<EndpointId>,
    /// The custom domains that DNS has led to the cluster, which may get certificates.
    pub verified_domains: SharedMap<EndpointId>,
    /// The custom domains of each endpoint, sorted.
    pub domains_by_endpoint: SharedMap<Vec<String>>,
    /// The public ports that are open, by the keys of their records.
    pub ports: SharedMap<OpenPort>,
    /// The open ports of each endpoint.
    pub ports_by_endpoint: SharedMap<BTreeSet<u16>>,
    /// When the connections of each port were last ended, by the key of the port's record.
    pub port_disconnections: SharedMap<u64>,
}

/// A public port on which every node listens.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct OpenPort {
    /// The port number.
    pub number: u16,
    /// The endpoint to which all connections and flows go.
    pub endpoint: EndpointId,
    /// TCP, UDP or both.
    pub protocols: Vec<Protocol>,
    /// Those of the protocols that only agents have requested.
    pub agent_protocols: Vec<Protocol>,
    /// The port's tenant, if the endpoint is a plain name.
    pub plain_name_user: Option<Arc<str>>,
}

/// The state of a name that belongs or has belonged to a tenant.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct TenantState {
    /// How often a tenant with this name has been deleted.
    pub epoch: u32,
    /// The time of the last deletion, in Unix seconds, or 0.
    pub deleted_at: u64,
    /// Whether the tenant exists now.
    pub exists: bool,
    /// Whether the tenant is suspended.
    pub suspended: bool,
    /// The tenant's limits.
    pub limits: TenantLimits,
}

/// A credential in the form that the verifier checks.
#[derive(PartialEq, Eq, Debug)]
pub struct ActiveCredential {
    /// The hash of the token.
    pub hash: String,
    /// What the token allows.
    pub scope: Scope,
    /// The endpoints that the token covers.
    pub endpoints: Vec<EndpointPattern>,
    /// Whether the token also covers the names without a tenant.
    pub plain_names: bool,
    /// When the credential was created, in Unix seconds.
    pub created: u64,
    /// The issue time with which revocations are compared, in Unix seconds.
    pub issued: u64,
    /// When the token expires, in Unix seconds.
    pub expires: Option<u64>,
    /// Who created the credential, if that is known.
    pub created_by: Option<Creator>,
}

impl Registry {
    /// Returns the tenant with this name, if it exists.
    pub fn tenant(&self, name: &str) -> Option<&TenantState> {
        self.tenants.get(name).filter(|tenant| tenant.exists)
    }

    /// Returns the name of the tenant that owns an endpoint ID or pattern, if that tenant exists.
    pub(crate) fn tenant_of(&self, endpoint: &str) -> Option<Arc<str>> {
        self.tenant(owning_tenant(endpoint)).map(|_| owning_tenant(endpoint).into())
    }

    /// Returns the name to whose limits and usage an endpoint counts, if that is a tenant's name.
    pub(crate) fn charged_tenant<'a>(&'a self, endpoint: &'a EndpointId) -> &'a str {
        let name = endpoint.tenant_name();
        if self.plain_name_users.is_empty() || self.tenant(name).is_some() {
            return name;
        }
        self.plain_name_user(endpoint.as_str()).unwrap_or(name)
    }

    /// Returns the tenant whose credential serves a plain name, even if that tenant is deleted.
    pub(crate) fn plain_name_user(&self, name: &str) -> Option<&str> {
        if self.plain_name_users.is_empty() {
            return None;
        }
        self.plain_name_users.get(&bounded_text(name)).map(|tenant| &**tenant)
    }

    /// Returns the name under which an endpoint shares memory and links with others: its tenant's
    /// name, or its own ID if it has no tenant.
    pub(crate) fn sharing_party<'a>(&'a self, endpoint: &'a EndpointId) -> &'a str {
        let tenant = self.charged_tenant(endpoint);
        if self.tenant(tenant).is_some() { tenant } else { endpoint.as_str() }
    }

    /// Returns the memory account of an endpoint's calls.
    pub(crate) fn memory_account(&self, endpoint: &EndpointId) -> Account {
        let account = Account::for_party(self.sharing_party(endpoint).as_bytes());
        account.with_endpoint(endpoint.as_str().as_bytes())
    }

    /// Returns whether a credential with plain names, whose grant matches every name, must not use
    /// `endpoint`, because it belongs to another tenant.
    pub(crate) fn denies_plain_name_access(
        &self,
        holder: &Principal,
        endpoint: &EndpointId,
    ) -> bool {
        holder.covers_plain_names
            && endpoint.tenant_name() != holder.grant.name
            && !self.is_plain(endpoint.as_str())
    }

    /// Returns whether a credential has lost its plain names, because its tenant is suspended.
    pub(crate) fn suspends_plain_names(&self, holder: &Principal) -> bool {
        holder.covers_plain_names && self.suspended.get(&holder.grant.name).is_some()
    }

    /// Returns a tenant's limits, if they restrict its endpoints or tunnels.
    pub(crate) fn tunnel_limits(&self, name: &str) -> Option<TenantLimits> {
        Some(self.tenant(name)?.limits)
            .filter(|limits| limits.endpoints.or(limits.tunnels).is_some())
    }

    /// Returns the rule for an endpoint ID: its own, or else the one for `NAME-*`.
    pub fn rule(&self, endpoint: &str) -> Option<&Rule> {
        managed_rules_for(&self.rules, endpoint).next()
    }

    /// Iterates over the public ports that lead to a TCP or UDP endpoint.
    pub(crate) fn ports_of<'a>(&'a self, key: &'a RouteKey) -> impl Iterator<Item = &'a OpenPort> {
        let numbers = self.ports_by_endpoint.get(key.id.as_str()).into_iter().flatten();
        numbers.filter_map(|number| self.port_to(key, *number))
    }

    /// Returns the public port with this number, if it leads to a TCP or UDP endpoint.
    pub(crate) fn port_to(&self, key: &RouteKey, number: u16) -> Option<&OpenPort> {
        let port = self.ports.get(&super::port::key(number))?;
        (port.endpoint == key.id && port.protocols.contains(&key.protocol)).then_some(port)
    }

    /// Returns whether an endpoint has a port that leads only to the agents that ask for it.
    pub(crate) fn has_agent_port(&self, key: &RouteKey) -> bool {
        self.ports_of(key).any(|port| port.needs_declaration(key.protocol))
    }

    /// Sets the endpoint of a custom domain or wildcard, or removes the name.
    pub(crate) fn set_domain(&mut self, host: &str, new: Option<&EndpointId>) {
        let old = self.domains.get(host).cloned();
        if old.as_ref() == new {
            return;
        }
        if let Some(old) = &old {
            edit_hosts(self, old, |hosts| hosts.retain(|own| own != host));
        }
        if let Some(new) = new {
            edit_hosts(self, new, |hosts| hosts.push(host.into()));
        }
        if let Some(parent) = host.strip_prefix("*.") {
            self.wildcards.set(parent, new.cloned());
        }
        self.domains.set(host, new.cloned());
    }

    /// Returns a number that grows whenever the connections of a public port must end.
    pub(crate) fn last_disconnection(&self, port: u16) -> u64 {
        if self.port_disconnections.is_empty() {
            return 0;
        }
        self.port_disconnections.get(&super::port::key(port)).copied().unwrap_or_default()
    }

    /// Returns whether an endpoint belongs to a suspended tenant.
    pub(crate) fn is_endpoint_suspended(&self, endpoint: &EndpointId) -> bool {
        !self.suspended.is_empty() && self.suspended.get(owning_tenant(endpoint.as_str())).is_some()
    }
}

impl OpenPort {
    /// Returns whether the port leads only to the agents that ask for a public port.
    pub(crate) fn needs_declaration(&self, protocol: Protocol) -> bool {
        self.agent_protocols.contains(&protocol)
    }
}

impl PlainNames for Registry {
    fn is_plain(&self, endpoint: &str) -> bool {
        // A name with a dot can be a subdomain of a tenant's name.
        let name = owning_tenant(endpoint);
        !endpoint.contains('.') && !name.contains(['*', '~']) && self.tenant(name).is_none()
    }
}

fn edit_hosts(registry: &mut Registry, endpoint: &EndpointId, edit: impl FnOnce(&mut Vec<String>)) {
    let mut hosts =
        registry.domains_by_endpoint.get(endpoint.as_str()).cloned().unwrap_or_default();
    edit(&mut hosts);
    hosts.sort();
    registry.domains_by_endpoint.set(endpoint.as_str(), (!hosts.is_empty()).then_some(hosts));
}

/// Returns a form of a plain name that fits into a directory entry together with a tenant's name.
pub(crate) fn bounded_name(endpoint: &EndpointId) -> Cow<'_, str> {
    bounded_text(endpoint.as_str())
}

fn bounded_text(name: &str) -> Cow<'_, str> {
    if name.len() <= BOUNDED_NAME_MAX {
        return name.into();
    }
    format!("{name:.63}.{:016x}", fnv1a(name.as_bytes())).into()
}

const BOUNDED_NAME_MAX: usize = 80;
