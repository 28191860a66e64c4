//! Operators' requests to add or remove revocations (`spec/admin.md`).

use super::Revocations;
use super::list::{CAPACITY_WARNING_THRESHOLD, REVOCATIONS_MAX};
use crate::access::auth::{Revocation, Revoked, TokenName};
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::unix_time::UnixTime;
use crate::cluster::api::management::Warnings;
use crate::cluster::api::revocations::{Propagation, RemovalReceipt, RevocationReceipt};
use crate::cluster::management::Registry;
use crate::cluster::records::{self, Kind, Record};
use crate::interface::host::Port;
use crate::node::api::admin::Edit;
use crate::node::api::admin::Response;
use crate::node::api::management::{Management, descendants, remaining_access};
use crate::node::api::node_view::ClusterView;
use crate::node::model::clocks::Clocks;
use crate::node::model::config::NodeConfig;
use crate::node::model::status::Paging;
use crate::proxy::local_response;

/// A change that has been made.
#[derive(Debug)]
pub(in crate::node::control_plane) enum AppliedEdit {
    /// A new revocation, and the number of tunnels that it closes.
    Add(Revocation, usize),
    Remove(Vec<Revocation>),
}

impl AppliedEdit {
    /// Returns the records that all nodes must have. For a new revocation, this first backdates the
    /// credentials that it would otherwise miss, and revokes those that a revoked one has created.
    pub(in crate::node::control_plane) fn backdate_and_collect_records(
        &self,
        records: &mut records::Machine,
        management: &Management,
    ) -> Vec<Record> {
        let changed = match self {
            Self::Add(added, _) => core::slice::from_ref(added),
            Self::Remove(all) => all,
        };
        let record = |revocation: &Revocation| {
            records.record(Kind::REVOCATION, revocation.key().as_bytes()).cloned()
        };
        let mut written: Vec<_> = changed.iter().filter_map(record).collect();
        if let Self::Add(added, _) = self {
            written.extend(management.backdate_credentials(added, records));
            written.extend(descendants::revoke(added, management.registry(), records));
        }
        written
    }
}

impl Revocations {
    /// Writes an operator's change. Returns the response instead if there is nothing to confirm.
    pub(in crate::node::control_plane) fn edit(
        &mut self,
        edit: Edit,
        records: &mut records::Machine,
    ) -> Result<AppliedEdit, Response> {
        match edit {
            Edit::Add { issuers, .. } if issuers.len() > 1 => Err(ambiguous_issuer_error(&issuers)),
            Edit::Add { revocation, tunnels, .. } => {
                let key = revocation.key();
                let expires = UnixTime::from_unix(revocation.until.into());
                let is_new = !self.list.is_expired(&revocation) && !self.list.contains(&revocation);
                let disconnects = revocation.of == Revoked::Tunnels;
                if is_new
                    && (self.list.len() >= REVOCATIONS_MAX && !disconnects
                        || records.put(Kind::REVOCATION, key.as_bytes(), &[], expires).is_err())
                {
                    return Err(refusal(Reason::Overloaded, FULL_MESSAGE));
                } else if disconnects {
                    // Closing tunnels has no lasting effect.
                    let revocation = (&revocation).into();
                    let receipt = RevocationReceipt { revocation, tunnels, extent: None };
                    return Err(Response::json(200, &receipt));
                }
                Ok(AppliedEdit::Add(revocation, tunnels))
            }
            Edit::Remove(of, name) => {
                let found = self.list.find_by_name(of, &name);
                found.first().ok_or_else(|| refusal(Reason::NotFound, NOT_REVOKED_MESSAGE))?;
                // An expired tombstone stays in force until its space is needed. Letting it expire
                // early thus changes nothing, except that removals make room in a full list.
                let expires = UnixTime::from_unix(self.list.now() + TOMBSTONE_SECONDS);
                for revocation in &found {
                    records
                        .delete_until(Kind::REVOCATION, revocation.key().as_bytes(), expires)
                        .map_err(|_| Response::Error(Reason::Internal))?;
                    // The record of an expired revocation may have been evicted already.
                    self.stop_enforcing(revocation);
                }
                Ok(AppliedEdit::Remove(found))
            }
        }
    }

    /// Returns the response to a change that this node enforces and has stored. It is an error if
    /// a new revocation may miss tokens.
    pub(in crate::node::control_plane) fn receipt(
        &self,
        change: AppliedEdit,
        partial: Option<&str>,
        cluster: &ClusterView<'_>,
        registry: &Registry,
        records: &records::Machine,
    ) -> Response {
        let is_isolated =
            !cluster.join_failures.is_empty() || cluster.missing_rules_warning.is_some();
        let mut warnings = Warnings::default();
        warnings.add("node_isolated", is_isolated.then_some(ISOLATED_MESSAGE));
        warnings.add("nodes_unreachable", partial.filter(|_| !is_isolated));
        let (revocation, tunnels) = match change {
            AppliedEdit::Add(revocation, tunnels) => (revocation, tunnels),
            AppliedEdit::Remove(all) => {
                let removed = all.iter().take(Paging::MOST).map(Into::into).collect();
                let extent = self.propagation(self.open_ports(None), warnings, records);
                return Response::json(200, &RemovalReceipt { removed, extent });
            }
        };
        let clocks = cluster.clocks();
        if let Some(skew) = clocks.uncovered_skew(&revocation) {
            let why = format!(
                "the revocation is in effect but may miss recent tokens, because {}: correct the \
                 clocks and repeat the request, or revoke the tokens by ID",
                skew.describe()
            );
            return refusal(Reason::Internal, &why);
        }
        let named = self.list.find_by_name(revocation.of, &revocation.name);
        if named
            .iter()
            .any(|other| other.until > revocation.until && revocation.expires_at() < u64::MAX)
        {
            warnings.add("revocation_outlasted", [LONGER_REVOCATION_MESSAGE]);
        }
        let worst = clocks.skews().max_by_key(|skew| skew.seconds.abs());
        warnings.add("clock_skew", worst.map(|skew| skew.describe() + "; synchronize the clocks"));
        let active = self.list.active();
        remaining_access::after_revocation(&revocation, registry, active, records, &mut warnings);
        let open_ports = self.open_ports(Some(revocation.of));
        for port in &open_ports {
            // A public proxy port is common, and matters only if an endpoint is to be locked.
            if port != "proxy" || revocation.of == Revoked::Endpoint {
                let text = format!(
                    "the {port} port requires no tokens, so revocations have no effect there"
                );
                warnings.add("port_open", [text]);
            }
        }
        if self.has_unknown_issuer(&revocation) {
            warnings.add("unknown_issuer", [UNKNOWN_ISSUER_MESSAGE]);
        }
        let extent = Some(self.propagation(open_ports, warnings, records));
        Response::json(
            200,
            &RevocationReceipt { revocation: (&revocation).into(), tunnels, extent },
        )
    }

    /// Returns the names of the ports on which a change has no effect. `added` is the kind of the
    /// revocation, unless the change is a removal.
    fn open_ports(&self, added: Option<Revoked>) -> Vec<String> {
        let has_keys = self.token_ports.contains(&Port::Upstream);
        // Logins accept sessions and tokens, even if the proxy port requires no tokens.
        let affects_logins = self.login_issuer.is_some()
            && added.is_some_and(|kind| kind != Revoked::Token || has_keys);
        let mut ports = Vec::new();
        if !has_keys {
            ports.push("upstream".into());
        }
        if !self.token_ports.contains(&Port::Proxy) && !affects_logins {
            ports.push("proxy".into());
        }
        ports
    }

    fn propagation(
        &self,
        open_ports: Vec<String>,
        mut warnings: Warnings,
        records: &records::Machine,
    ) -> Propagation {
        let count = self.list.len();
        if count >= CAPACITY_WARNING_THRESHOLD {
            let text = format!(
                "the list holds {count} of at most {REVOCATIONS_MAX} revocations; remove those \
                 whose tokens have expired"
            );
            warnings.add("near_limit", [text]);
        }
        Propagation {
            stored: records.has_storage(),
            open_ports,
            older_nodes: 0,
            warnings: warnings.texts,
            warning_codes: warnings.codes,
        }
    }
}

/// Adjusts a new revocation to the clocks of the cluster, or refuses it if it is misspelled.
pub(in crate::node::control_plane) fn prepare_edit(
    mut edit: Edit,
    config: &NodeConfig,
    registry: &Registry,
    clocks: &Clocks<'_>,
) -> Result<Edit, Response> {
    if let Edit::Add { revocation, .. } = &mut edit {
        let meant = config
            .endpoint_at(&revocation.name.text())
            .filter(|_| !revocation.of.supports_issuer());
        let why = misspelling_hint(revocation, registry)
            .map(|why| why + ", or name an issuer to keep this spelling");
        if let Some(why) = why.or(meant.map(|id| format!("expected {id}, not its host name"))) {
            return Err(refusal(Reason::InvalidQuery, &format!("nothing was revoked: {why}")));
        }
        *revocation = clocks.adjust_revocation_time(revocation);
    }
    Ok(edit)
}

/// Returns the action and the object with which the audit log describes a change.
pub(in crate::node::control_plane) fn audit_text(edit: &Edit) -> (&'static str, String) {
    let (action, of, name) = match edit {
        Edit::Add { revocation, .. } => ("revoke", revocation.of, &revocation.name),
        Edit::Remove(of, name) => ("unrevoke", *of, name),
    };
    (action, format!("{} {}", of.name(), name.without_issuer().text()))
}

/// Returns advice if a revocation without an issuer evidently misses what it is meant to revoke.
fn misspelling_hint(
    Revocation { of, name, .. }: &Revocation,
    objects: &Registry,
) -> Option<String> {
    let text = Some(name.text()).filter(|_| of.supports_issuer() && name.issuer().is_none())?;
    let is_entry = ["*@", "@", "group:", "user:"].iter().any(|start| text.starts_with(start));
    if *of == Revoked::Subject
        && (is_entry || text.split([',', ';', ' ']).filter(|word| word.contains('@')).count() > 1)
    {
        return Some("name one address or subject, without the syntax of an allow list".into());
    }
    let is_wrapper = |c: char| c.is_whitespace() || "\"'<>,;“”‘’\u{200b}\u{feff}".contains(c);
    let last = text.trim_end_matches(is_wrapper).rsplit(['<', ':']).next()?;
    let plain = last.trim_matches(is_wrapper).trim_end_matches('.');
    let lowercase = plain.to_ascii_lowercase();
    let is_id = |key: &str| key.split_once('/').is_some_and(|(_, id)| id == lowercase);
    let meant = match of {
        // Identity providers put prefixes such as `system:` in subjects.
        _ if text.contains(':') && !text.starts_with("mailto:") => return None,
        Revoked::Subject if objects.tenant(&lowercase).is_some() => &lowercase,
        _ if objects.credentials.iter().any(|(key, _)| is_id(key)) => {
            let is_right = *of == Revoked::Token && text == lowercase;
            return (!is_right).then(|| format!("revoke the token {lowercase} instead"));
        }
        Revoked::Subject if plain.contains('@') => plain,
        Revoked::Token | Revoked::Subject | Revoked::Endpoint | Revoked::Tunnels => {
            text.trim_matches(is_wrapper)
        }
    };
    (meant != text).then(|| format!("revoke {meant} instead"))
}

/// Returns an error response with the message `why`.
fn refusal(reason: Reason, why: &str) -> Response {
    let (head, body) = local_response::error_with_message(reason, &why, "");
    Response::Json(head.status.as_u16(), body.freeze())
}

/// Returns the response to a request that would close the tunnels of several issuers.
fn ambiguous_issuer_error(issuers: &BTreeSet<TokenName>) -> Response {
    let names = issuers.iter().take(LISTED_ISSUERS_MAX).map(TokenName::text);
    let why = format!(
        "nothing was revoked, because tokens of {} issuers have this name ({}): choose one with \
         --issuer (the issuer parameter), or all with --issuer '*'",
        issuers.len(),
        names.collect::<Vec<_>>().join(", ")
    );
    refusal(Reason::InvalidQuery, &why)
}

/// The maximum number of issuers in an error message.
const LISTED_ISSUERS_MAX: usize = 8;

const ISOLATED_MESSAGE: &str = "this node cannot join the cluster, so the other nodes lack this \
    change: repeat it on one of them, and see pico status";
const LONGER_REVOCATION_MESSAGE: &str =
    "an earlier revocation of this name lasts longer: see pico revoke remove";
const UNKNOWN_ISSUER_MESSAGE: &str =
    "no token rule of this node has this issuer; check its spelling";
const FULL_MESSAGE: &str = "nothing was revoked, because the revocation list is full: remove \
    entries with pico revoke remove, or rotate the signing key";
const NOT_REVOKED_MESSAGE: &str =
    "no revocation has this type, name and issuer: see pico status revocations";
/// The minimum time for which a removed revocation is remembered, so that all nodes learn of the
/// removal.
const TOMBSTONE_SECONDS: u64 = 60 * 60;
