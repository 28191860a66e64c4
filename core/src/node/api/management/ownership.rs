//! A name has one owner (`spec/management.md`).
//!
//! Names without a tenant belong to the operator, who can delegate them to one tenant. Every
//! request that gives such names to a tenant, or takes them back, goes through this module.

use super::output::summarize;
use super::{Error, Output, Transaction};
use crate::access::endpoints::keys::RuleKeys;
use crate::basics::prelude::*;
use crate::cluster::api::management::Warnings;
use crate::cluster::management::domain::split_key;
use crate::cluster::management::{
    Entry, Tenant, credential_prefix, owning_tenant, tenant_rule_records,
};
use crate::cluster::records::{Kind, NEVER_EXPIRES, Record};

/// What a tenant takes over when it is created or recovered.
pub(super) struct Takeover {
    tenant: String,
    /// The keys of the rules for the tenant's names.
    rules: Vec<String>,
    /// The keys of further rules that are taken over, but are no reason for a warning.
    unreported_rules: Vec<String>,
    /// Descriptions of everything else that uses those names.
    other_uses: Vec<String>,
}

impl Takeover {
    pub(super) fn find(tx: &Transaction<'_>, tenant: &str) -> Self {
        let keys = tenant_rule_records(tx.records, tenant, "").map(Record::key_text);
        let rules =
            keys.filter(|key| tx.registry().rules.get(key).is_some()).map(String::from).collect();
        Self {
            tenant: tenant.into(),
            rules,
            unreported_rules: Vec::new(),
            other_uses: other_uses(tx, tenant),
        }
    }

    /// Takes the rules that the tenant's own deletion has closed without counting them as a use.
    pub(super) fn ignoring_closed_rules(mut self, tx: &Transaction<'_>) -> Self {
        let is_closed = |key: &mut String| {
            Entry::<RuleKeys>::read(tx.records, key).object.is_some_and(|rule| rule.is_closed())
        };
        self.unreported_rules = self.rules.extract_if(.., is_closed).collect();
        self
    }

    /// Takes the names. That fails unless they are unused or `adopt` is set.
    pub(super) fn apply(&self, tx: &mut Transaction<'_>, adopt: bool) -> Result<(), Error> {
        if let Some(uses) = self.describe()
            && !adopt
        {
            let why = format!(
                "nothing was changed: {uses}; to give the tenant these names, set adopt (--adopt)"
            );
            return Err(Error::conflict(why).with_detail("field", "adopt"));
        }
        tx.require_object_support()?;
        // The tenant's deletion voids only the current generation, even on a node that misses all
        // other writes of that request.
        let generation = tx.owner_epoch(&self.tenant).saturating_add(1);
        for key in self.rules.iter().chain(&self.unreported_rules) {
            let mut entry = Entry::<RuleKeys>::read(tx.records, key);
            // A rule that cannot be decoded admits nobody in any epoch.
            if let Some(rule) = entry.object.clone() {
                entry.generation = entry.generation.max(generation);
                tx.write_next_version(key, &mut entry, Some(rule), NEVER_EXPIRES)?;
            }
        }
        Ok(())
    }

    pub(super) fn warn(&self, output: &mut Output) {
        if let Some(uses) = self.describe() {
            let text = format!(
                "{uses}; the tenant now controls these names with their domains, history and \
                 rules (except those in the endpoints file), other tenants' agents lose them, and \
                 their earlier public ports are closed"
            );
            output.add_warning("plain_name_taken", &text);
        }
    }

    fn describe(&self) -> Option<String> {
        let rules = self.rules.iter().map(|key| format!("rule {key}"));
        let uses: Vec<_> = rules.chain(self.other_uses.iter().cloned()).collect();
        let name = &self.tenant;
        (!uses.is_empty())
            .then(|| format!("{name} or {name}-* is already in use ({})", summarize(&uses)))
    }
}

/// Warns if the names of a tenant that does not exist are in use, other than by a user with that
/// name and a signed token.
pub(super) fn names_of_others(tx: &Transaction<'_>, name: &str) -> Warnings {
    let mut warnings = Warnings::default();
    let endpoints = tx.node.access.known_endpoints(Some(name), |_| true);
    // Rules alone take nothing from anybody, as when an invite is repeated before its first use.
    let is_own = endpoints.is_empty()
        || tx.node.history.is_some_and(|history| {
            history.has_subject(name)
                && endpoints.iter().all(|id| history.was_last_served_by(id, name))
        });
    if !is_own && tx.caller_tenant().is_none() {
        warnings.add("names_in_use", Takeover::find(tx, name).describe());
    }
    warnings
}

/// Describes what uses the names of a tenant that does not exist, apart from managed rules.
fn other_uses(tx: &Transaction<'_>, tenant: &str) -> Vec<String> {
    let mut uses = BTreeSet::new();
    for (key, _) in tx.node.routes.entries().filter(|(key, _)| key.id.tenant_name() == tenant) {
        uses.insert(format!("endpoint {}", key.id));
    }
    // An offline agent may return, and the tenant could read its history.
    if let Some(history) = tx.node.history {
        uses.extend(history.served_endpoints(tenant).map(|id| format!("endpoint {id}")));
    }
    for rule in tx.node.snapshot.rules.file() {
        if owning_tenant(rule.endpoint.as_str()) == tenant {
            uses.insert(format!("rule {} in the endpoints file", rule.endpoint.as_str()));
        }
    }
    // The rules that allowed a deleted user would admit the name's next holder.
    if tx.owner_epoch(tenant) > 0 {
        let managed = tx.registry().rules.iter().map(|(_, rule)| rule);
        for rule in managed.chain(tx.node.snapshot.rules.file()) {
            if rule.allow_list().is_some_and(|list| list.has_colleague(tenant)) {
                uses.insert(format!("rule {} allows {tenant}", rule.endpoint.as_str()));
            }
        }
    }
    let domains = &tx.index.domains;
    let mut keys: Vec<_> = domains.keys_for_tenant(tenant).collect();
    // A domain can also lead one of the tenant's own host names to somebody else.
    let is_own_host = |key: &&str| {
        let endpoint = tx.node.config.endpoint_at(key.trim_start_matches("*."));
        endpoint.is_some_and(|id| id.tenant_name() == tenant)
    };
    for prefix in [tenant.into(), format!("*.{tenant}")] {
        let similar = domains.keys_after(&prefix).take_while(|key| key.starts_with(&prefix));
        keys.extend(similar.filter(is_own_host));
    }
    for key in keys {
        if let Some(endpoint) = domains.endpoint(key) {
            uses.insert(format!("domain {} of {endpoint}", split_key(key).0));
        }
    }
    for (_, port) in tx.registry().ports.iter() {
        if port.endpoint.tenant_name() == tenant {
            uses.insert(format!("port {}", port.number));
        }
    }
    for (address, endpoint) in &tx.node.config.fixed_ports {
        if endpoint.tenant_name() == tenant {
            uses.insert(format!("fixed port {}", address.port()));
        }
    }
    // An interrupted recovery leaves credentials that become valid once the tenant exists.
    for record in tx.records.iter_prefix(Kind::CREDENTIAL, credential_prefix(tenant), "") {
        if tx.registry().deleted_credentials.get(record.key_text()).is_none() {
            uses.insert(format!("credential {}", record.key_text()));
        }
    }
    uses.into_iter().collect()
}

/// Closes the rules that a tenant has taken over, before the tenant is deleted, and returns their
/// keys. Erasing them would publish the former owner's services, and keeping them would keep the
/// tenant's passwords.
pub(super) fn close_adopted_rules(
    tx: &mut Transaction<'_>,
    name: &str,
    tenant: &Entry<Tenant>,
) -> Result<Vec<String>, Error> {
    let mut adopted = adopted_rules(tx, name, tenant);
    for (key, entry) in &mut adopted {
        let mut rule = entry.object.clone().unwrap_or_default();
        rule.close();
        entry.generation = entry.generation.max(tenant.generation.saturating_add(1));
        tx.write_next_version(key, entry, Some(rule), NEVER_EXPIRES)?;
    }
    Ok(adopted.into_keys().collect())
}

/// Returns the rules that a tenant has taken over, by their keys.
pub(super) fn adopted_rules(
    tx: &Transaction<'_>,
    name: &str,
    tenant: &Entry<Tenant>,
) -> BTreeMap<String, Entry<RuleKeys>> {
    let has_holder = tx.plain_name_holders().iter().any(|holder| *holder != name);
    let mut adopted = BTreeMap::new();
    for record in tenant_rule_records(tx.records, name, "") {
        let Some(entry) = Entry::<RuleKeys>::decode(record) else { continue };
        // A takeover by version 0.1.4, or during a partition, has not raised the generation.
        let is_older =
            entry.created < tenant.created && tx.registry().rules.get(record.key_text()).is_some();
        if entry.generation > tenant.generation || has_holder && is_older {
            adopted.insert(String::from(record.key_text()), entry);
        }
    }
    adopted
}

/// Fails unless the caller may give `tenant` a valid credential with plain names. Returns a warning
/// if another tenant has such a credential too.
pub(super) fn check_delegation(
    tx: &Transaction<'_>,
    tenant: &str,
) -> Result<Option<String>, Error> {
    if !tx.has_plain_names() {
        tx.require_operator()?;
    }
    let mut holders = tx.plain_name_holders();
    let is_holder = holders.remove(tenant);
    // A tenant must not learn the names of other tenants.
    let Some(other) = holders.first().filter(|_| tx.caller_tenant().is_none()) else {
        return Ok(None);
    };
    if !is_holder {
        let why = format!(
            "the tenant {other} already has the plain names; first delete or revoke its \
             credentials with plain names, which pico credential list {other} shows"
        );
        return Err(Error::conflict(why).with_detail("field", "plain_names"));
    }
    Ok(Some(format!(
        "the tenant {other} also has the plain names, so each tenant can serve and call the \
         other's plain names, and change their rules"
    )))
}
