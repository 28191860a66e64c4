//! Keeps the [`Registry`] in step with the records.

use super::{
    ActiveCredential, Credential, DomainIndex, Entry, PortIndex, Registry, Scope, Tenant,
    TenantState, owning_tenant,
};
use crate::access::auth::EndpointPattern;
use crate::access::endpoints::Rule;
use crate::access::endpoints::keys::RuleKeys;
use crate::basics::prelude::*;
use crate::cluster::records::{self, Kind, Record};

/// Decodes the records of managed objects. The result does not depend on the order of their arrival.
#[derive(Debug)]
pub struct Index {
    registry: Registry,
    pub(crate) domains: DomainIndex,
    pub(crate) ports: PortIndex,
    requires_tokens: bool,
}

impl Index {
    /// Creates an empty index. `requires_tokens` is whether the proxy port verifies tokens.
    pub fn new(requires_tokens: bool) -> Self {
        Self {
            registry: Registry::default(),
            domains: DomainIndex::default(),
            ports: PortIndex::default(),
            requires_tokens,
        }
    }

    /// Applies a record that has changed.
    pub fn apply(&mut self, record: &Record, records: &records::Machine) {
        let key = record.key_text();
        self.registry.serial += 1;
        match record.kind {
            Kind::TENANT => self.apply_tenant(key, record, records),
            Kind::CREDENTIAL => self.apply_credential(key, record),
            Kind::RULE => self.apply_rule(key, record),
            Kind::DOMAIN => self.domains.apply(record, records, &mut self.registry),
            Kind::PORT => self.ports.apply(record, &mut self.registry),
            _ => {}
        }
    }

    /// Sets [`Registry::is_pending`].
    pub(crate) fn set_pending(&mut self, is_pending: bool) {
        self.registry.serial += u64::from(self.registry.is_pending != is_pending);
        self.registry.is_pending = is_pending;
    }

    /// Sets the tenant to which a plain name is charged.
    pub(crate) fn set_plain_name_user(&mut self, name: &str, tenant: Option<Arc<str>>) {
        if self.registry.plain_name_users.get(name) != tenant.as_ref() {
            self.registry.serial += 1;
            self.registry.plain_name_users.set(name, tenant);
        }
    }

    /// Returns the objects that are in effect.
    pub const fn registry(&self) -> &Registry {
        &self.registry
    }

    fn apply_tenant(&mut self, name: &str, record: &Record, records: &records::Machine) {
        let Some(Entry { generation, deleted, object, .. }) = Entry::<Tenant>::decode(record)
        else {
            return;
        };
        let exists = object.is_some();
        let Tenant { suspended, limits, .. } = object.unwrap_or_default();
        let before = self.registry.tenants.get(name).map(|tenant| (tenant.epoch, tenant.exists));
        let state =
            TenantState { epoch: generation, deleted_at: deleted, exists, suspended, limits };
        self.registry.tenants.set(name, Some(state));
        self.registry.suspended.set(name, suspended.then_some(()));
        self.ports.on_tenant_changed(name, &mut self.registry);
        if before == Some((generation, exists)) {
            return;
        }
        let keys = self.domains.keys_for_tenant(name);
        let mut owned: Vec<_> =
            keys.filter_map(|key| records.record(Kind::DOMAIN, key.as_bytes())).collect();
        owned.extend(records.iter_prefix(Kind::CREDENTIAL, credential_prefix(name), ""));
        owned.extend(tenant_rule_records(records, name, ""));
        for record in owned {
            self.apply(record, records);
        }
    }

    fn apply_credential(&mut self, key: &str, record: &Record) {
        let tenant = key.split_once('/').and_then(|(name, _)| self.registry.tenant(name));
        let entry = Entry::<Credential>::decode(record);
        let current = owner_epoch(&self.registry, key.split('/').next().unwrap_or_default());
        let deleted =
            entry.as_ref().filter(|entry| entry.object.is_none() || entry.generation < current);
        let deleted = deleted.map(|_| ());
        let entry =
            entry.filter(|entry| tenant.is_some_and(|tenant| tenant.epoch == entry.generation));
        let active = entry.and_then(|Entry { object, created, .. }| {
            let scope = object.as_ref()?.effective_scope();
            let endpoints = object.as_ref()?.patterns().flat_map(EndpointPattern::parse).collect();
            // An edited backup can list `*` as an endpoint, which must not cover other tenants' names.
            let plain_names = object.as_ref()?.patterns().any(|pattern| pattern == "*");
            let Credential { hash, expires, issued, created_by, .. } = object?;
            Some(ActiveCredential {
                hash,
                scope,
                endpoints,
                plain_names,
                created,
                issued: issued.unwrap_or(created),
                expires,
                created_by,
            })
        });
        let serves_plain_names = active
            .as_ref()
            .is_some_and(|credential| credential.plain_names && credential.scope != Scope::Read);
        self.registry.plain_name_credentials.set(key, serves_plain_names.then_some(()));
        self.registry.credentials.set(key, active);
        self.registry.deleted_credentials.set(key, deleted);
    }

    fn apply_rule(&mut self, key: &str, record: &Record) {
        let Ok(pattern) = EndpointPattern::parse(key) else { return };
        let entry = Entry::<RuleKeys>::decode(record);
        let http_only = entry.as_ref().is_some_and(|entry| entry.http_only);
        let rule = if let Some(entry) = entry {
            entry.object.filter(|_| entry.generation >= owner_epoch(&self.registry, key))
        } else {
            // The unknown rule may inherit, so the endpoints file must not override it.
            let mut closed = RuleKeys::deny_all();
            closed.inherit = true;
            Some(closed)
        };
        let compile = |rule: &RuleKeys| rule.compile(pattern.clone(), self.requires_tokens).ok();
        let active = rule.and_then(|rule| {
            compile(&rule).or_else(|| compile(&RuleKeys::deny_all_in_place_of([&rule])))
        });
        let active = active.map(|rule| Rule { http_only, ..rule });
        let passes_through = active.as_ref().is_some_and(|rule| rule.passthrough);
        self.registry.passthrough_rules.set(key, passes_through.then_some(()));
        self.registry.rules.set(key, active);
    }
}

/// Returns how often the owner of an endpoint has been deleted. Objects of earlier epochs are void.
pub(crate) fn owner_epoch(registry: &Registry, endpoint: &str) -> u32 {
    registry.tenants.get(owning_tenant(endpoint)).map_or(0, |tenant| tenant.epoch)
}

/// Returns the start of the keys of a tenant's credentials.
pub(crate) fn credential_prefix(name: &str) -> String {
    format!("{name}/")
}

/// Iterates over the records of a tenant's rules whose key follows `after`, including deleted ones.
pub(crate) fn tenant_rule_records<'a>(
    records: &'a records::Machine,
    name: &str,
    after: &str,
) -> impl Iterator<Item = &'a Record> + use<'a> {
    let own = records.record(Kind::RULE, name.as_bytes()).filter(|_| name > after);
    own.into_iter().chain(records.iter_prefix(Kind::RULE, format!("{name}-"), after))
}
