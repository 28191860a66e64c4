//! One request's view of the objects, and its writes.

use super::peers::Peers;
use super::{Body, Command, Context, Error, Output};
use crate::access::auth::EndpointPattern;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::seed::{Rng, fnv1a};
use crate::basics::unix_time::UnixTime;
use crate::cluster::api::management::{AuditEntry, CommonFields, Warnings};
use crate::cluster::management::{
    Entry, Index, Object, Registry, Tenant, credential_prefix, grants, owner_epoch, owning_tenant,
};
use crate::cluster::records::{self, Kind, NEVER_EXPIRES, Record};
use crate::interface::host::Port;
use crate::node::api::admin::Request;
use crate::node::api::domains::Checker;
use crate::node::api::query::Parameters;
use crate::routing::PlainNames as _;
use http::Method;
use serde::Serialize;
use serde_json::{Map, Value, json};

/// The context in which a handler runs.
pub(in crate::node) struct Transaction<'a> {
    pub(super) request: &'a Request,
    pub(super) command: &'a Command,
    pub(super) node: &'a Context<'a>,
    pub(super) records: &'a mut records::Machine,
    /// The objects as they were before the request.
    pub(super) index: &'a Index,
    pub(super) domain_checker: &'a mut Checker,
    pub(super) peers: &'a Peers,
    pub(super) rng: &'a mut Rng,
    /// This node's ID in version vectors.
    pub(super) writer_id: u32,
    /// The records to send to the other nodes.
    pub(super) written_records: Vec<Record>,
    /// Further records that the response relies on. An earlier request may have written them, and
    /// may not have reached every node.
    pub(super) required_records: Vec<Record>,
    /// The objects with only the grants that the request states, unless it states all its effects.
    pub(super) stated_objects: Option<Registry>,
    /// The reasons why the request looks mistaken.
    pub(super) doubts: Warnings,
    /// The entry for the audit log, once something has changed.
    pub(super) audit_entry: Option<AuditEntry>,
}

/// The parameters of a request for one page of a list.
pub(super) struct PageRequest {
    pub(super) after: String,
    pub(super) limit: usize,
    /// The tenant to which the list is restricted.
    pub(super) tenant: Option<String>,
}

impl<'a> Transaction<'a> {
    /// Returns a name from the request's path.
    pub(super) fn path_param(&self, position: usize) -> &'a str {
        self.command.path_params.get(position).map_or("", String::as_str)
    }

    pub(super) fn registry(&self) -> &'a Registry {
        self.index.registry()
    }

    /// Returns the caller's name, if the caller is a tenant.
    pub(super) fn caller_tenant(&self) -> Option<&'a str> {
        self.request.caller.tenant()
    }

    /// Returns whether the caller is a tenant who also manages the names without a tenant.
    pub(super) fn has_plain_names(&self) -> bool {
        self.request.caller.principal().is_some_and(|holder| holder.covers_plain_names)
    }

    /// Returns the tenants that have a valid credential with plain names.
    pub(super) fn plain_name_holders(&self) -> BTreeSet<&'a str> {
        grants::plain_name_holders(self.registry(), self.node.revocations, self.request.received_at)
    }

    /// Returns the name in whose audit log a change of the rule or a domain of `endpoint` appears.
    fn audited_tenant<'e>(&'e self, endpoint: &'e str) -> &'e str {
        if let Some(caller) = self.caller_tenant() {
            return caller;
        }
        let holders = self.plain_name_holders();
        match holders.first() {
            Some(holder) if holders.len() == 1 && self.registry().is_plain(endpoint) => holder,
            Some(_) | None => owning_tenant(endpoint),
        }
    }

    /// Returns the epoch of the owner of `endpoint`.
    pub(super) fn owner_epoch(&self, endpoint: &str) -> u32 {
        owner_epoch(self.registry(), endpoint)
    }

    pub(super) fn is_patch(&self) -> bool {
        self.command.head.method == Method::PATCH
    }

    /// Returns whether the caller has shown with `If-Match` that it expects an existing object.
    pub(super) fn has_if_match(&self) -> bool {
        self.command.head.fields.get("if-match").is_some()
    }

    /// Fails if the caller's credential was deleted or revoked, or its tenant was suspended, while
    /// the request was queued or deferred.
    pub(super) fn require_active_caller(&self) -> Result<(), Error> {
        let Some(holder) = self.request.caller.principal() else { return Ok(()) };
        let now = self.request.received_at;
        let grant = &holder.grant;
        // The admin token of an invite has the subject and the ID of the invite's credential.
        let id = grant.id.as_ref().map_or("", |id| id.split_issuer().0);
        let credential = self.registry().credentials.get(&(credential_prefix(&grant.name) + id));
        let is_revoked = credential.is_some_and(|credential| {
            grants::is_revoked(self.node.revocations, &grant.name, id, credential.issued, now)
        });
        let current =
            grants::restrict_principal(self.registry(), Port::Admin, Arc::clone(holder), now);
        if is_revoked || current.is_err() {
            let why = "the credential is no longer valid";
            return Err(Error::from_reason(Reason::Unauthenticated, why));
        }
        Ok(())
    }

    /// Fails if the caller is a tenant who does not own `endpoint`. Without plain names, the error
    /// depends only on the name, so it reveals nothing about other tenants.
    pub(super) fn require_owner(&self, endpoint: &str) -> Result<(), Error> {
        let Some(name) = self.caller_tenant() else { return Ok(()) };
        if self.has_plain_names() && self.registry().is_plain(endpoint) {
            return Ok(());
        }
        self.parse_tenant_pattern(name, endpoint)
            .map(drop)
            .map_err(|why| Error::from_reason(Reason::Forbidden, why))
    }

    /// Parses an endpoint ID or pattern, if the tenant `name` may use all endpoints that it matches.
    pub(super) fn parse_tenant_pattern(
        &self,
        name: &str,
        text: &str,
    ) -> Result<EndpointPattern, String> {
        let own: Vec<_> =
            default_endpoints(name).iter().flat_map(|own| EndpointPattern::parse(own)).collect();
        let pattern =
            EndpointPattern::parse(text).ok().filter(|pattern| pattern.is_within(&own, false));
        match pattern {
            Some(pattern) if pattern.is_within(&own, self.node.config.public_url.is_some()) => {
                Ok(pattern)
            }
            Some(_) => Err(format!("{text:?} is a subdomain of a name that {name} does not own")),
            None if text.contains(['-', '.', '*']) || self.has_plain_names() => {
                Err(format!("{name} owns only {name} and {name}-*, not {text:?}"))
            }
            None => Err(format!(
                "{name} owns only {name} and {name}-*, not {text:?}; did you mean {name}-{text}?"
            )),
        }
    }

    pub(super) fn require_operator(&self) -> Result<(), Error> {
        let refusal =
            || Error::from_reason(Reason::Forbidden, "only the server's operator can do this");
        self.caller_tenant().map_or(Ok(()), |_| Err(refusal()))
    }

    /// Fails if a node of the cluster would not enforce a new object.
    pub(super) fn require_object_support(&self) -> Result<(), Error> {
        let Some(peer) = self.peers.without_object_support(self.node.peers).next() else {
            return Ok(());
        };
        let why = match (self.caller_tenant(), self.records.shares_secrets()) {
            (Some(_), _) => "a node of the server would not enforce this; ask its operator".into(),
            (None, true) => format!(
                "node {peer} would not enforce this object, because it has not finished starting; retry"
            ),
            (None, false) => format!(
                "node {peer} would not enforce this object, because objects are replicated only \
                 with encryption; set cluster.keys-file on all nodes"
            ),
        };
        Err(Error::new(409, "unsupported_node", format!("nothing was changed: {why}")).transient())
    }

    /// Fails if the caller is a tenant who may not create another object. `exists` has an item for
    /// each of the tenant's records of that type, which is `false` for a deleted object.
    pub(super) fn require_capacity(
        &self,
        what: &str,
        exists: impl Iterator<Item = bool>,
    ) -> Result<(), Error> {
        if self.caller_tenant().is_none() {
            return Ok(());
        }
        let (live, all) =
            exists.fold((0, 0), |(live, all), is_live| (live + usize::from(is_live), all + 1));
        let why = if live >= OBJECTS_MAX {
            format!("a tenant can have at most {OBJECTS_MAX} {what}; delete one first")
        } else if all >= RECORDS_MAX {
            format!("this tenant has already created {RECORDS_MAX} {what}; ask the operator")
        } else {
            return Ok(());
        };
        Err(Error::new(409, "limit_reached", why))
    }

    /// Evaluates `If-Match` and `If-None-Match` (RFC 9110, section 13.1). Also refuses a query
    /// string, whose parameters the caller would expect to have an effect.
    pub(super) fn check_preconditions<T: Object>(&self, entry: &Entry<T>) -> Result<(), Error> {
        Parameters::from_query(&self.command.query)?.reject_unknown()?;
        self.check_entity_tags(entry)
    }

    /// Like [`Self::check_preconditions`], for a route that has read its own parameters.
    pub(super) fn check_entity_tags<T: Object>(&self, entry: &Entry<T>) -> Result<(), Error> {
        let current = entry.object.as_ref().map(|_| common_fields(entry).etag);
        let matches = |name| {
            let value = String::from_utf8_lossy(self.command.head.fields.get(name)?);
            // A proxy that compresses responses weakens their tags, which still name one version.
            let mut tags =
                value.split(',').map(|tag| tag.trim().trim_start_matches("W/").trim_matches('"'));
            Some(current.as_ref().is_some_and(|own| tags.any(|tag| tag == "*" || tag == own)))
        };
        let why = match (matches("if-match"), matches("if-none-match")) {
            (Some(false), _) => "the object has changed since it was read; read it again",
            (_, Some(true)) => "the object already exists",
            _ => return Ok(()),
        };
        Err(Error::new(412, "precondition_failed", why))
    }

    /// Returns the new fields of an object. A PATCH applies its body to `current`.
    pub(super) fn body(&self, current: &impl Serialize) -> Result<Body, Error> {
        let body = Body::parse(&self.request.body)?;
        Ok(if self.is_patch() { body.apply_as_patch(to_json_fields(current)) } else { body })
    }

    /// Parses the parameters of a list. A tenant's lists contain only its own objects.
    pub(super) fn page_request(&self) -> Result<PageRequest, Error> {
        self.page_request_from(self.parameters()?)
    }

    pub(super) fn parameters(&self) -> Result<Parameters, Error> {
        Ok(Parameters::from_query(&self.command.query)?)
    }

    /// Like [`Self::page_request`], for a list that has taken its own parameters.
    pub(super) fn page_request_from(
        &self,
        mut parameters: Parameters,
    ) -> Result<PageRequest, Error> {
        let after = parameters.take("after").unwrap_or_default();
        let limit = parameters.take_limit()?;
        let tenant = parameters
            .take_with("tenant", |text| crate::cluster::management::parse_tenant_name(text).ok())?;
        parameters.reject_unknown()?;
        if let Some((own, name)) = self.caller_tenant().zip(tenant.as_ref()) {
            self.parse_tenant_pattern(own, name)
                .map_err(|why| Error::from_reason(Reason::Forbidden, why))?;
        }
        Ok(PageRequest {
            after,
            limit,
            tenant: tenant.or_else(|| self.caller_tenant().map(String::from)),
        })
    }

    /// Sets or deletes the object of `entry`, which `endpoint` assigns to a tenant, and records the
    /// change for the audit log. An equal object is not a change.
    pub(super) fn save_and_audit<T: Object>(
        &mut self,
        (key, endpoint): (&str, &str),
        entry: &mut Entry<T>,
        object: Option<T>,
    ) -> Result<(), Error> {
        self.require_on_all_nodes(Kind::TENANT, owning_tenant(endpoint));
        if entry.object == object {
            self.require_on_all_nodes(T::KIND, key);
            return self.rewrite_unchanged(key, entry);
        }
        let old = to_json_fields(&entry.object);
        let new = to_json_fields(&object);
        let (action, names) = match (&entry.object, &object) {
            (_, None) => ("delete", BTreeSet::new()),
            (None, Some(_)) => {
                self.require_object_support().map(|()| ("create", BTreeSet::new()))?
            }
            (Some(_), Some(_)) => ("update", old.keys().chain(new.keys()).collect()),
        };
        self.write_next_version(key, entry, object, NEVER_EXPIRES)?;
        let fields =
            names.into_iter().filter(|name| old.get(*name) != new.get(*name)).cloned().collect();
        let is_of_endpoint = [Kind::RULE, Kind::DOMAIN].contains(&T::KIND);
        let owner = if is_of_endpoint { self.audited_tenant(endpoint) } else { endpoint };
        let change = self.new_audit_entry(action, format!("{} {key}", T::NAME), owner);
        self.audit_entry = Some(AuditEntry { fields, ..change });
        Ok(())
    }

    /// Makes the response wait until every node has a record, although this request may leave the
    /// record unchanged.
    pub(super) fn require_on_all_nodes(&mut self, kind: Kind, key: &str) {
        self.required_records.extend(self.records.record(kind, key.as_bytes()).cloned());
    }

    /// Returns the audit log's entry for a change of an object that belongs to `endpoint`.
    pub(super) fn new_audit_entry(
        &self,
        action: &str,
        object: String,
        endpoint: &str,
    ) -> AuditEntry {
        let tenant = Some(owning_tenant(endpoint).into());
        let epoch = self.owner_epoch(endpoint);
        AuditEntry { action: action.into(), object, tenant, epoch, ..AuditEntry::default() }
    }

    /// Writes the next version of an entry. The record can be evicted after `expires`.
    pub(super) fn write_next_version<T: Object>(
        &mut self,
        key: &str,
        entry: &mut Entry<T>,
        object: Option<T>,
        expires: UnixTime,
    ) -> Result<(), Error> {
        let unix = self.request.received_at;
        if object.is_none() {
            entry.deleted = entry.deleted.max(unix);
        } else if entry.object.is_none() {
            entry.created = unix.max(self.earliest_creation::<T>(key));
        }
        entry.object = object;
        entry.updated = unix;
        entry.etag = None;
        self.store(key, entry, expires)
    }

    /// Returns the earliest creation time for a new object. A rule that is older than its tenant
    /// counts as taken over, so a clock that is behind must not date a rule before its tenant.
    fn earliest_creation<T: Object>(&self, key: &str) -> u64 {
        if T::KIND != Kind::RULE {
            return 0;
        }
        let tenant = Entry::<Tenant>::read(self.records, owning_tenant(key));
        if tenant.object.is_some() { tenant.created } else { 0 }
    }

    /// Writes an unchanged tenant or rule again. Another node may have granted access that this
    /// request removes, and only a new version takes part in the merge.
    fn rewrite_unchanged<T: Object>(
        &mut self,
        key: &str,
        entry: &mut Entry<T>,
    ) -> Result<(), Error> {
        if ![Kind::TENANT, Kind::RULE].contains(&T::KIND) {
            return Ok(());
        }
        entry.etag = Some(common_fields(entry).etag);
        self.store(key, entry, NEVER_EXPIRES)
    }

    pub(super) fn store<T: Object>(
        &mut self,
        key: &str,
        entry: &mut Entry<T>,
        expires: UnixTime,
    ) -> Result<(), Error> {
        entry.seen.advance(self.writer_id);
        let value = entry.encode();
        if value.len() > OBJECT_MAX_BYTES {
            let why = if T::KIND == Kind::RULE {
                super::rules::TOO_LARGE_MESSAGE.into()
            } else {
                format!("the object exceeds {OBJECT_MAX_BYTES} bytes")
            };
            return Err(Error::invalid("body", why));
        }
        // Deeply nested metadata can exceed the parser's depth limit once it is part of an entry.
        if serde_json::from_slice::<Value>(&value).is_err() {
            return Err(Error::invalid("body", "the object is nested too deeply"));
        }
        let written = self.records.put(T::KIND, key.as_bytes(), &value, expires);
        written.map_err(|why| Error::new(409, "limit_reached", format!("{why}")))?;
        self.written_records.extend(self.records.record(T::KIND, key.as_bytes()).cloned());
        Ok(())
    }
}

/// Returns the patterns of all endpoints that a tenant owns.
pub(super) fn default_endpoints(tenant: &str) -> [String; 2] {
    [format!("{tenant}-*"), tenant.into()]
}

impl PageRequest {
    /// Builds a page from the items that follow [`Self::after`], each with its cursor.
    pub(super) fn build_page<K: Serialize, T: Serialize>(
        &self,
        name: &str,
        mut all: impl Iterator<Item = (K, T)>,
    ) -> Output {
        let page = all.by_ref().take(self.limit).map(|(key, item)| (key, json!(item)));
        let (keys, items): (Vec<_>, Vec<_>) = page.unzip();
        Output::page(name, items, json!(all.next().and(keys.last())))
    }
}

/// Returns the fields that all objects have in responses.
pub(super) fn common_fields<T: Object>(entry: &Entry<T>) -> CommonFields {
    // The tag must not depend on the object, which can contain hashes of passwords.
    let version = format!("{}", json!([entry.generation, entry.seen]));
    let etag = entry.etag.clone().unwrap_or_else(|| format!("{:016x}", fnv1a(version.as_bytes())));
    CommonFields { created: entry.created, updated: entry.updated, etag, ..CommonFields::default() }
}

/// Returns the fields of a value that serializes as a JSON object.
pub(super) fn to_json_fields(object: &impl Serialize) -> Map<String, Value> {
    if let Value::Object(fields) = json!(object) { fields } else { Map::new() }
}

/// The number of credentials, of rules and of domains up to which a tenant can create more.
const OBJECTS_MAX: usize = 100;
/// The same limit including deleted objects, whose records are kept so that they cannot return.
pub(super) const RECORDS_MAX: usize = 5_000;
/// The maximum size of a stored object.
const OBJECT_MAX_BYTES: usize = 16 << 10;
