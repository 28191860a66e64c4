//! Compares who can reach each affected address before and after a change (`spec/management.md`).

use super::address::{Address, Destination};
use super::{Agents, EffectiveAccess, PUBLIC_AGENT_ADVICE, Way};
use crate::access::endpoints::audience::{Audience, Comparer, Requirement, Source};
use crate::access::endpoints::{EndpointPattern, Rule};
use crate::basics::prelude::*;
use crate::cluster::api::management::{AccessChange, Warnings};
use crate::cluster::management::owning_tenant;
use crate::node::api::management::summarize;
use crate::node::model::snapshot::Snapshot;
use crate::protocols::protection::Declaration;
use crate::routing::{EndpointId, PlainNames as _, TenantFilter};

/// The states of a node around one change.
#[derive(Clone, Copy)]
pub(in crate::node) struct Comparison<'a> {
    /// The node after the change.
    pub(in crate::node) after: EffectiveAccess<'a>,
    pub(in crate::node) before: &'a Snapshot,
    /// The state with only the grants that the change states. Any further access is a side effect.
    pub(in crate::node) stated: &'a Snapshot,
    /// The endpoints about which the author of the change may learn anything.
    pub(in crate::node) visible: TenantFilter<'a>,
}

/// The addresses that a change has made more open or unreachable.
#[derive(Default, Debug)]
pub(in crate::node) struct AccessChanges {
    /// The first changes, starting with the side effects and then the other warnings.
    pub(in crate::node) listed: Vec<AccessChange>,
    pub(in crate::node) total: usize,
    pub(in crate::node) warnings: Warnings,
    pub(in crate::node) has_side_effects: bool,
    /// Whether any address has changed in more than the entries of a list, such as its users.
    pub(in crate::node) is_major: bool,
}

/// Collects the results for each address.
#[derive(Default)]
struct Findings {
    comparer: Comparer,
    changes: Vec<AccessChange>,
    /// The number of changes that leave the summary of their audience as it was.
    minor_changes: usize,
    unbanned: BTreeSet<String>,
    locked_out: BTreeSet<String>,
    public_agents: BTreeSet<String>,
}

impl Comparison<'_> {
    /// Compares the addresses whose managed objects differ. Apart from the endpoints of a pattern,
    /// the cost depends only on the number of those objects.
    pub(in crate::node) fn of_objects(self) -> AccessChanges {
        let new = &self.after.snapshot.registry;
        let old = &self.before.registry;
        let mut names: BTreeSet<String> =
            new.rules.changes_since(&old.rules).into_iter().map(String::from).collect();
        for tenant in new.suspended.changes_since(&old.suspended) {
            names.extend([tenant.into(), format!("{tenant}-*")]);
        }
        let tenants: BTreeSet<_> =
            names.iter().filter_map(|name| name.strip_suffix("-*")).collect();
        let mut endpoints: BTreeSet<EndpointId> =
            names.iter().filter_map(|name| name.parse().ok()).collect();
        for tenant in tenants.iter().filter_map(|name| name.parse().ok()) {
            let online = self.after.routes.ids_with_prefix(&tenant);
            endpoints.extend(online.filter(|id| id.tenant_name() == tenant.as_str()).cloned());
        }
        if let Some(history) = self.after.history {
            endpoints
                .extend(tenants.iter().flat_map(|name| history.served_endpoints(name)).cloned());
        }
        // Report only the endpoints that have a rule, or have had an agent.
        let has_rule = |id: &EndpointId| new.rules.get(id.as_str()).or(old.rules.get(id.as_str()));
        endpoints.retain(|id| has_rule(id).is_some() || self.after.is_known(id));
        let mut addresses = self.addresses_of(&endpoints);
        addresses.extend(tenants.iter().map(|tenant| Address::Site(format!("{tenant}-*"))));
        let domains = new.domains.changes_since(&old.domains).into_iter();
        addresses.extend(domains.map(|host| Address::Domain(host.into())));
        for key in new.ports.changes_since(&old.ports) {
            for port in new.ports.get(key).into_iter().chain(old.ports.get(key)) {
                let protocols = port.protocols.iter();
                addresses.extend(protocols.map(|one| Address::PublicPort(port.number, *one)));
            }
        }
        self.compare(&addresses)
    }

    /// Compares the addresses whose rules or domains in the endpoints file differ.
    pub(in crate::node) fn of_file(self) -> AccessChanges {
        let [old, new] = [self.before, self.after.snapshot].map(|snapshot| &snapshot.file_rules);
        let patterns = changed_patterns(&old.in_order(), &new.in_order());
        let (single, wide): (Vec<_>, Vec<_>) =
            patterns.into_iter().partition(|one| one.is_single());
        let mut endpoints: BTreeSet<EndpointId> =
            single.iter().filter_map(|pattern| pattern.as_str().parse().ok()).collect();
        if !wide.is_empty() {
            let online = self.after.routes.entries().map(|(key, _)| &key.id);
            let affected = online.filter(|id| wide.iter().any(|one| one.fits(id)));
            endpoints.extend(affected.take(SCANNED_MAX).cloned());
        }
        let mut addresses = self.addresses_of(&endpoints);
        addresses.extend(wide.iter().map(|pattern| Address::Site(pattern.as_str().into())));
        if old.hosts != new.hosts {
            let hosts = old.hosts.file_names().chain(new.hosts.file_names());
            addresses.extend(hosts.map(Address::Domain));
        }
        self.compare(&addresses)
    }

    fn addresses_of(self, endpoints: &BTreeSet<EndpointId>) -> BTreeSet<Address> {
        let before = EffectiveAccess { snapshot: self.before, ..self.after };
        let of_both = |id| before.addresses_of(id).into_iter().chain(self.after.addresses_of(id));
        endpoints.iter().flat_map(of_both).collect()
    }

    fn compare(self, addresses: &BTreeSet<Address>) -> AccessChanges {
        let mut findings = Findings::default();
        for address in addresses {
            self.compare_address(address, &mut findings);
        }
        findings.finish()
    }

    fn compare_address(self, address: &Address, findings: &mut Findings) {
        let view = |snapshot| EffectiveAccess { snapshot, ..self.after };
        let old_destination = self.resolve(view(self.before), address);
        let new_destination = self.resolve(self.after, address);
        let old = old_destination.as_ref().map(|to| to.audience(view(self.before)));
        let new = new_destination.as_ref().map(|to| to.audience(self.after));
        let Some(destination) = new_destination.as_ref().or(old_destination.as_ref()) else {
            return;
        };
        let describe = || AccessChange {
            address: self.after.display(address),
            endpoint: destination.name.clone(),
            before: old.as_ref().map_or_else(|| "nobody".into(), Audience::summary),
            after: new.as_ref().map_or_else(|| "nobody".into(), Audience::summary),
            ..AccessChange::default()
        };
        let (Some(old), Some(new)) = (&old, &new) else {
            // Adding or removing an address is what its request states.
            let change = AccessChange { opened: new.is_some(), ..describe() };
            if change.before != change.after {
                findings.changes.push(change);
            }
            return;
        };
        let is_locked_out = findings.note_remaining_access(self, destination, old, new);
        if let Some(lost) = findings.comparer.lost_condition(old, new) {
            let mut change = AccessChange { opened: true, ..describe() };
            if change.before == change.after {
                findings.minor_changes += 1;
                change.after = format!("{} ({})", change.after, lost.requirement.relaxation());
            }
            change.side_effect = self.resolve(view(self.stated), address).is_some_and(|to| {
                let stated = to.audience(view(self.stated));
                findings.comparer.lost_condition(&stated, new).is_some()
            });
            let replaces_credentials =
                credentials(old).is_some_and(|before| Some(before) != credentials(new));
            if replaces_credentials {
                change.warning_code = Some("credentials_changed".into());
            } else if change.side_effect {
                change.warning_code = Some("access_widened".into());
            }
            findings.changes.push(change);
        } else if new.is_nobody() && !old.is_nobody() {
            let mut change = describe();
            let registry = &self.after.snapshot.registry;
            let is_suspended = registry.suspended.get(owning_tenant(&destination.name)).is_some();
            let is_known = destination.name.parse().is_ok_and(|id| self.after.is_known(&id));
            if is_known && !is_suspended && !is_locked_out {
                change.warning_code = Some("access_closed".into());
            }
            findings.changes.push(change);
        }
    }

    fn resolve(self, view: EffectiveAccess<'_>, address: &Address) -> Option<Destination> {
        let mut destination = view.resolve(address)?;
        let tenant = owning_tenant(&destination.name);
        let registry = &view.snapshot.registry;
        let is_visible = destination
            .name
            .trim_end_matches('*')
            .parse()
            .map_or_else(|_| self.visible.is_all(), |id| self.visible.includes(&id));
        // A deleted tenant's agents lose their tunnels, unless another user owns their tokens.
        if self.before.registry.tenant(tenant).is_some()
            && registry.is_plain(tenant)
            && destination.agents == Agents::Declared(Declaration::Public)
        {
            destination.agents = Agents::Offline;
        }
        is_visible.then_some(destination)
    }
}

impl Findings {
    /// Notes the effects that have warnings of their own. Returns whether the owner of a TCP
    /// endpoint can no longer connect.
    fn note_remaining_access(
        &mut self,
        Comparison { after, visible, .. }: Comparison<'_>,
        Destination { name, way, .. }: &Destination,
        old: &Audience<'_>,
        new: &Audience<'_>,
    ) -> bool {
        if self.unbanned.len() <= NETWORKS_MAX {
            // A tenant may not read the operator's lists.
            let mut known = old.clone();
            known
                .conditions
                .retain(|one| visible.is_all() || !matches!(one.source, Source::FileRule(_)));
            let networks = self.comparer.unbanned(&known, new, NETWORKS_MAX + 1);
            self.unbanned.extend(networks.iter().map(ToString::to_string));
        }
        if *way == Way::Http && name.parse().is_ok_and(|id| after.hides_public_agent(&id)) {
            self.public_agents.insert(name.clone());
        }
        let needed_token = old.has(|one| {
            matches!(one, Requirement::Token | Requirement::Private(_) | Requirement::Colleagues(_))
        });
        let refuses_tokens = new.has(|one| {
            matches!(
                one,
                Requirement::Password(_) | Requirement::Methods(_) | Requirement::Paths(_)
            )
        });
        let is_locked_out = *way == Way::Connect && needed_token && refuses_tokens;
        if is_locked_out {
            self.locked_out.insert(name.clone());
        }
        is_locked_out
    }

    fn finish(self) -> AccessChanges {
        let Self { mut changes, minor_changes, unbanned, locked_out, public_agents, .. } = self;
        changes.sort_by_key(|change| (!change.side_effect, change.warning_code.is_none()));
        let mut lines_by_code = BTreeMap::<&str, Vec<String>>::new();
        for change in &changes {
            if let Some(code) = &change.warning_code {
                lines_by_code.entry(code).or_default().push(change.to_string());
            }
        }
        let mut warnings = Warnings::default();
        for (code, lines) in lines_by_code {
            warnings.add(code, [summarize(&lines)]);
        }
        if !unbanned.is_empty() {
            let more = if unbanned.len() > NETWORKS_MAX { " and more" } else { "" };
            let networks = unbanned.into_iter().take(NETWORKS_MAX).collect::<Vec<_>>().join(", ");
            let text = format!("the denylist no longer covers {networks}{more}");
            warnings.add("networks_unbanned", [text]);
        }
        if !locked_out.is_empty() {
            let names = summarize(locked_out);
            let text =
                format!("the owner is locked out of the TCP endpoints {names}, {LOCKOUT_CAUSE}");
            warnings.add("owner_locked_out", [text]);
        }
        if !public_agents.is_empty() {
            let names = summarize(public_agents);
            let text =
                format!("only a rule keeps {names} from being public; {PUBLIC_AGENT_ADVICE}");
            warnings.add("public_agent", [text]);
        }
        let total = changes.len();
        let has_side_effects = changes.iter().any(|change| change.side_effect);
        changes.truncate(LISTED_MAX);
        let is_major = total > minor_changes;
        AccessChanges { listed: changes, total, warnings, has_side_effects, is_major }
    }
}

/// Identifies the credentials that the server requires: their kind and, unless any token will do,
/// their rule.
fn credentials<'a>(audience: &Audience<'a>) -> Option<impl PartialEq + use<'a>> {
    let condition = audience.conditions.iter().find(|one| one.is_rule_credential())?;
    let rule = match (condition.requirement, condition.source) {
        (Requirement::Token, _) | (_, Source::Other(_)) => None,
        (_, Source::FileRule(rule) | Source::ManagedRule(rule)) => Some(&rule.endpoint),
    };
    Some((core::mem::discriminant(&condition.requirement), rule))
}

/// Returns the patterns of the rules that differ between two versions of the file.
fn changed_patterns<'a>(old: &[&'a Rule], new: &[&'a Rule]) -> BTreeSet<&'a EndpointPattern> {
    let is_equal = |(old, new): &(&&Rule, &&Rule)| old == new;
    let start = old.iter().zip(new).take_while(is_equal).count();
    let [old, new] = [old, new].map(|rules| rules.get(start..).unwrap_or_default());
    let end = old.iter().rev().zip(new.iter().rev()).take_while(is_equal).count();
    let changed = [old, new].into_iter().flat_map(|rules| rules.iter().rev().skip(end));
    changed.map(|rule| &rule.endpoint).collect()
}

/// The maximum number of addresses that a response or a log line lists.
const LISTED_MAX: usize = 50;
/// The maximum number of networks that a warning names.
const NETWORKS_MAX: usize = 10;
/// The maximum number of endpoints that are compared after a reload, which a ban list can cause
/// every few seconds. The pattern of each changed rule stands for the others.
const SCANNED_MAX: usize = 10_000;
const LOCKOUT_CAUSE: &str = "because pico forward cannot pass a password, methods or paths; give \
    each a rule without these keys and without inherit (pico rule set NAME --unset inherit), and \
    repeat any networks of the wider rule in it";
