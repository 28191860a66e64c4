//! The routes under `/ports` (`spec/management.md`).

use super::filter::Filter;
use super::transaction::common_fields;
use super::{Body, Error, Output, Transaction, access_review, names, reservations};
use crate::access::endpoints::EndpointPattern;
use crate::access::endpoints::audience::Requirement;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::varint::{to_u64, to_usize};
use crate::cluster::api::management as api;
use crate::cluster::management::port::{PublicPort, Reservation, Target, format_ranges, key};
use crate::cluster::management::{Entry, OpenPort, PortIndex};
use crate::cluster::records::{Kind, Record};
use crate::node::api::audience::{Agents, Way};
use crate::protocols::protection::PUBLIC_PORT_HEADER;
use crate::routing::{EndpointId, Peers, Protocol, RouteKey, port_url};
use serde_json::{Value, json};

/// The body of a request that assigns a port.
struct Assignment {
    target: Target,
    /// Whether the operator takes a port that is resting or has another holder.
    force: bool,
}

pub(in crate::node) fn list(tx: &mut Transaction<'_>) -> Result<Output, Error> {
    let filter = Filter::parse_with_endpoint(tx, &["active", "failed"])?;
    let tenant = filter.page_request.tenant.as_deref();
    let is_listed = |number| {
        is_assigned(tx, number)
            && tenant.is_none_or(|_| {
                reservation(tx, number).and_then(|reserved| reserved.tenant.as_deref()) == tenant
            })
    };
    let keys = tx
        .records
        .iter_after(Kind::PORT, filter.page_request.after.as_bytes())
        .map(Record::key_text);
    Ok(filter.build_page("ports", keys.filter(|key| key.parse().is_ok_and(is_listed)), |key| {
        let port = to_api(tx, key.parse().ok()?, Entry::read(tx.records, key));
        Some((port.status.clone(), json!(port)))
    }))
}

pub(in crate::node) fn get(tx: &mut Transaction<'_>) -> Result<Output, Error> {
    let number = port_from_path(tx)?;
    is_assigned(tx, number).then_some(()).ok_or_else(|| not_found(number))?;
    Ok(Output::new(&to_api(tx, number, read_entry(tx, number))))
}

/// Gives an endpoint a port for some protocols, unless it has one. Takes nothing from any endpoint.
/// An agent's request grants nothing by itself: the port leads to the agents that declare it.
pub(in crate::node) fn create(tx: &mut Transaction<'_>) -> Result<Output, Error> {
    tx.parameters()?.reject_unknown()?;
    let mut body = tx.body(&())?;
    let given =
        body.take_positive("port", u16::MAX.into())?.and_then(|number| u16::try_from(number).ok());
    let mut assignment = Assignment::parse(tx, body)?;
    let number = given.map_or_else(|| choose_port(tx, &assignment.target), Ok)?;
    let target = &mut assignment.target;
    if tx.command.head.fields.get(PUBLIC_PORT_HEADER).is_some() {
        target.grant_only(|_| false);
    }
    match current_target(tx, number) {
        Some(old) if old.endpoint == target.endpoint => {
            let added = target.clone();
            target.tcp = target.tcp || old.tcp;
            target.udp = target.udp || old.udp;
            target.grant_only(|protocol| added.is_granted(protocol) || old.is_granted(protocol));
        }
        Some(old) if !assignment.force => {
            return Err(Error::conflict(format!(
                "port {number} leads to the endpoint {}; delete the port first, or give a TCP and a \
                 UDP listener the same name to let them share it",
                old.endpoint
            )));
        }
        Some(_) | None => {}
    }
    assign(tx, number, assignment)
}

/// Handles PUT and PATCH.
pub(in crate::node) fn put(tx: &mut Transaction<'_>) -> Result<Output, Error> {
    let number = port_from_path(tx)?;
    let current = current_target(tx, number);
    if current.is_none() && tx.is_patch() {
        return Err(not_found(number));
    }
    tx.check_preconditions(&visible_entry(tx, number))?;
    let fields = current
        .map(|target| json!({ "endpoint": target.endpoint, "protocols": protocol_names(target) }));
    let mut body = tx.body(&fields)?;
    if body.take_positive("port", u16::MAX.into())?.is_some_and(|given| given != u64::from(number))
    {
        return Err(Error::invalid("port", "expected the same number as in the path"));
    }
    let mut assignment = Assignment::parse(tx, body)?;
    // Writing back a port that was read must not turn an agent's request into a grant.
    if let Some(old) = current.filter(|old| old.endpoint == assignment.target.endpoint) {
        assignment.target.grant_only(|protocol| !old.is_of_agent(protocol));
    }
    assign(tx, number, assignment)
}

pub(in crate::node) fn delete(tx: &mut Transaction<'_>) -> Result<Output, Error> {
    let number = port_from_path(tx)?;
    let mut entry = read_entry(tx, number);
    let own = reservation(tx, number);
    let is_known = tx.caller_tenant().is_none() && entry.updated > 0 && own.is_none();
    if !is_known && !own.is_some_and(|reserved| reserved.used) {
        return Err(not_found(number));
    }
    let mut parameters = tx.parameters()?;
    // Every deletion disconnects, so this parameter has no effect.
    parameters.take_parsed::<bool>("disconnect")?;
    parameters.reject_unknown()?;
    tx.check_entity_tags(&visible_entry(tx, number))?;
    tx.require_on_all_nodes(Kind::PORT, &key(number));
    if is_assigned(tx, number) {
        // This also ends the connections on a node that sees the port again only once it has reopened.
        let next = tx.registry().last_disconnection(number).saturating_add(1);
        entry.disconnected = Some(next.max(tx.request.received_at));
        let rest = own.cloned().and_then(Reservation::without_target);
        save(tx, number, &mut entry, rest, "delete")?;
    }
    Ok(Output::deleted())
}

/// Marks the port in a response as failed, if a node has since failed to listen on it.
pub(in crate::node) fn mark_bind_failure<'a>(
    output: &mut Output,
    failures: impl Iterator<Item = (&'a str, &'a str, &'a BTreeSet<u16>)>,
) {
    let number = output.fields.get("port").and_then(Value::as_u64);
    if let Some(why) =
        number.and_then(|number| bind_failure_message(u16::try_from(number).ok()?, failures))
    {
        output.fields.extend([("status".into(), "failed".into()), ("message".into(), why.into())]);
    }
}

/// Iterates over the nodes that cannot listen on a port, with each cause and its ports. Only this
/// node and its live peers count.
pub(in crate::node) fn live_bind_failures<'a>(
    ports: &'a PortIndex,
    (me, peers): (&'a str, Option<&'a Peers>),
) -> impl Iterator<Item = (&'a str, &'a str, &'a BTreeSet<u16>)> {
    let is_live = move |id: &str| {
        id == me || peers.is_some_and(|peers| peers.values().any(|peer| peer.id == id))
    };
    let nodes = ports.bind_failures.iter().filter(move |(node, _)| is_live(node));
    nodes
        .flat_map(|(node, all)| all.iter().map(|(why, ports)| (node.as_str(), why.as_str(), ports)))
}

impl Assignment {
    fn parse(tx: &Transaction<'_>, mut body: Body) -> Result<Self, Error> {
        let expected = "the ID of a TCP or UDP endpoint, such as acme-db";
        let text: Option<String> = body.take("endpoint", expected)?;
        let protocols = body.take_list_or("protocols", INVALID_PROTOCOLS_MESSAGE)?;
        let force = body.take("force", "true or false")?.unwrap_or(false);
        body.reject_unknown(&["agent_protocols", "tenant", "urls", "status", "message"])?;
        let key = text.and_then(|text| RouteKey::new(Protocol::Tcp, text.parse().ok()?).ok());
        let key = key.ok_or_else(|| Error::invalid("endpoint", format!("expected {expected}")))?;
        if protocols.iter().any(|protocol| protocol != "tcp" && protocol != "udp") {
            return Err(Error::invalid("protocols", INVALID_PROTOCOLS_MESSAGE));
        }
        tx.require_owner(key.id.as_str())?;
        if force {
            tx.require_operator()?;
        }
        let has = |name: &str| protocols.iter().any(|protocol| protocol == name);
        let tcp = has("tcp") || protocols.is_empty();
        let udp = has("udp");
        let endpoint = key.id.as_str().into();
        Ok(Self { target: Target { endpoint, tcp, udp, agent_protocols: BTreeSet::new() }, force })
    }
}

/// Returns the port that the endpoint has, or else an idle port of its tenant. Only the operator
/// can go on to a free port.
fn choose_port(tx: &mut Transaction<'_>, target: &Target) -> Result<u16, Error> {
    let open = tx.registry().ports_by_endpoint.get(&target.endpoint).into_iter().flatten();
    let open = open.filter_map(|number| Some((*number, current_target(tx, *number)?)));
    let lacks = |existing: &Target| target.tcp && !existing.tcp || target.udp && !existing.udp;
    if let Some((number, _)) = open.min_by_key(|(_, existing)| lacks(existing)) {
        return Ok(number);
    }
    let range = &reservations::port_range(tx)?.numbers;
    let tenant = owning_tenant(tx, target);
    let own: Vec<_> =
        tenant.iter().flat_map(|name| tx.index.ports.reserved_for(name, tx.registry())).collect();
    let mut idle: Vec<_> =
        own.iter().filter(|(n, reserved)| reserved.target.is_none() && range.contains(n)).collect();
    // The clients of a deleted port should not reach the tenant's next service.
    if idle.iter().any(|(_, reserved)| !reserved.used) {
        idle.retain(|(_, reserved)| !reserved.used);
    }
    let choices = match (tx.caller_tenant(), own.len()) {
        _ if !idle.is_empty() => idle.iter().map(|(number, _)| *number).collect(),
        (None, _) => reservations::free_ports(tx)?,
        (Some(name), count) => {
            let cause = if count == 0 {
                format!("{name} has no public ports; ")
            } else {
                format!("{name} has no idle public port; delete one with pico port delete, or ")
            };
            let more = count + SUGGESTED_PORT_COUNT;
            let why = format!(
                "{cause}ask the server's operator to run: pico tenant set {name} --ports {more}"
            );
            return Err(Error::new(409, "limit_reached", why));
        }
    };
    // An unreachable node would choose the lowest number too.
    let at = if tx.node.has_unreachable_nodes {
        to_usize(tx.rng.below(to_u64(choices.len())))
    } else {
        0
    };
    Ok(*choices.get(at).expect("there is a choice"))
}

fn assign(tx: &mut Transaction<'_>, number: u16, assignment: Assignment) -> Result<Output, Error> {
    let Assignment { target, force } = assignment;
    let old = current_target(tx, number);
    if old != Some(&target) {
        let range = &reservations::port_range(tx)?.numbers;
        if tx.caller_tenant().is_none() && !range.contains(&number) {
            let why = format!(
                "expected a number within proxy.ports, which is {}; to use another port, add it to \
                 that key and restart the nodes",
                format_ranges(range.iter().copied())
            );
            return Err(Error::invalid("port", why));
        }
        tx.require_object_support()?;
    }
    let tenant = owning_tenant(tx, &target);
    let mut entry = read_entry(tx, number);
    // A name without a tenant can belong to anybody, so only its own port is certain to be its own.
    let is_same = tenant.is_none() && old.is_some_and(|old| old.endpoint == target.endpoint);
    let kept = reservation(tx, number)
        .filter(|reserved| is_same || tenant.is_some() && reserved.tenant == tenant);
    if kept.is_none() {
        require_available(tx, number, force)?;
    }
    // An agent asks for its port before it registers its name.
    if old.is_none_or(|old| old.endpoint != target.endpoint)
        && target.agent_protocols.is_empty()
        && let Ok(pattern) = EndpointPattern::parse(&target.endpoint)
    {
        names::check_endpoint(tx, &pattern);
    }
    if let Some(open) = tx.registry().ports.get(&key(number))
        && let Ok(endpoint) = target.endpoint.parse::<EndpointId>()
        && endpoint != open.endpoint
    {
        let agent_protocols = target.protocols().filter(|one| target.is_of_agent(*one)).collect();
        let moved = OpenPort { endpoint, agent_protocols, ..open.clone() };
        access_review::check(tx, |_| {}, |objects| objects.ports.set(&key(number), Some(moved)))?;
    } else {
        access_review::check_doubts(tx)?;
    }
    let tenant = kept.map_or(tenant, |reserved| reserved.tenant.clone());
    let epoch = tenant.as_deref().map_or(0, |name| tx.owner_epoch(name));
    let name_epoch = tx.owner_epoch(&target.endpoint);
    let port = PublicPort::Reserved(Reservation {
        tenant,
        epoch,
        name_epoch,
        used: true,
        target: Some(target),
        conflict: false,
    });
    save(tx, number, &mut entry, Some(port), if old.is_some() { "update" } else { "create" })?;
    Ok(Output::new(&to_api(tx, number, entry)).with_created_status(old.is_none()))
}

/// Fails unless the caller may give a port to another holder. The error reveals nothing to a tenant.
fn require_available(tx: &Transaction<'_>, number: u16, force: bool) -> Result<(), Error> {
    let ports = &tx.index.ports;
    let registry = tx.registry();
    if let Some(name) = tx.caller_tenant() {
        let own = format_ranges(ports.reserved_for(name, registry).map(|(number, _)| number));
        let own = if own.is_empty() { "no public ports" } else { &own };
        let why = format!(
            "port {number} is not reserved for {name}, who has {own}; only the server's operator \
             can assign it, with pico port add ENDPOINT {number}"
        );
        return Err(Error::from_reason(Reason::Forbidden, why));
    }
    let state = match reservation(tx, number) {
        _ if force || ports.is_free(number, registry, tx.request.received_at) => return Ok(()),
        Some(Reservation { tenant: Some(name), .. }) => {
            format!("is reserved for the tenant {name}")
        }
        Some(_) => "is assigned outside of any tenant".into(),
        None => "was released less than 30 days ago".into(),
    };
    let why = format!(
        "port {number} {state}, so other clients may still connect to it; choose another port, or \
         take this one with force (pico port add --force)"
    );
    Err(Error::conflict(why).with_detail("field", "force"))
}

/// Saves an entry, and describes the change to the audit log in the terms of the API.
fn save(
    tx: &mut Transaction<'_>,
    number: u16,
    entry: &mut Entry<PublicPort>,
    port: Option<PublicPort>,
    action: &str,
) -> Result<(), Error> {
    let [old, new] = [&entry.object, &port].map(|port| match port {
        Some(PublicPort::Reserved(port)) => (port.tenant.clone(), port.target.clone()),
        Some(PublicPort::Free | PublicPort::Contested) | None => (None, None),
    });
    let tenant = if port.is_some() { new.0 } else { old.0 };
    tx.save_and_audit((&key(number), tenant.as_deref().unwrap_or_default()), entry, port)?;
    if let Some(change) = &mut tx.audit_entry {
        let differs = |(a, b): (Target, Target)| {
            [
                ("endpoint", a.endpoint != b.endpoint),
                ("protocols", protocol_names(&a) != protocol_names(&b)),
                ("agent_protocols", a.agent_protocols != b.agent_protocols),
            ]
        };
        let fields = old.1.zip(new.1).filter(|_| action == "update").into_iter().flat_map(differs);
        change.fields =
            fields.filter(|(_, differs)| *differs).map(|(name, _)| name.into()).collect();
        change.action = action.into();
        change.object = format!("port {number}");
        change.tenant = tenant;
    }
    Ok(())
}

fn port_from_path(tx: &Transaction<'_>) -> Result<u16, Error> {
    let number = tx.path_param(0).parse().ok().filter(|number| *number > 0);
    number.ok_or_else(|| Error::invalid("port", "expected a number from 1 to 65535"))
}

/// Returns the tenant who would hold a new port for `target`.
fn owning_tenant(tx: &Transaction<'_>, target: &Target) -> Option<String> {
    let owner = || Some(String::from(&*tx.registry().tenant_of(&target.endpoint)?));
    tx.caller_tenant().map(String::from).or_else(owner)
}

/// Returns a port's reservation, if the caller may see it.
fn reservation<'a>(tx: &Transaction<'a>, number: u16) -> Option<&'a Reservation> {
    let found = tx.index.ports.reservation(number, tx.registry());
    found.filter(|reserved| {
        tx.caller_tenant().is_none_or(|name| reserved.tenant.as_deref() == Some(name))
    })
}

fn current_target<'a>(tx: &Transaction<'a>, number: u16) -> Option<&'a Target> {
    reservation(tx, number)?.target.as_ref()
}

/// Returns whether the port exists as an object of the caller's API.
fn is_assigned(tx: &Transaction<'_>, number: u16) -> bool {
    let is_visible = tx.caller_tenant().is_none() || reservation(tx, number).is_some();
    current_target(tx, number).is_some()
        || is_visible && tx.index.ports.has_conflict(number, tx.registry(), tx.request.received_at)
}

/// Returns a port's entry, without an object unless the port exists for the caller.
fn visible_entry(tx: &Transaction<'_>, number: u16) -> Entry<PublicPort> {
    let mut entry = read_entry(tx, number);
    entry.object.take_if(|_| !is_assigned(tx, number));
    entry
}

fn read_entry(tx: &Transaction<'_>, number: u16) -> Entry<PublicPort> {
    Entry::read(tx.records, &key(number))
}

fn protocol_names(target: &Target) -> Vec<String> {
    target.protocols().map(|protocol| protocol.name().into()).collect()
}

fn not_found(number: u16) -> Error {
    Error::not_found("port", &number.to_string())
}

fn to_api(tx: &Transaction<'_>, port: u16, entry: Entry<PublicPort>) -> api::Port {
    let mut view = api::Port { port, common: common_fields(&entry), ..api::Port::default() };
    view.tenant = reservation(tx, port).and_then(|reserved| reserved.tenant.clone());
    let mut problem = Some(CONFLICT_MESSAGE.into());
    if let Some(PublicPort::Reserved(reservation)) = entry.object
        && let Some(target) = &reservation.target
        && let Ok(id) = target.endpoint.parse::<EndpointId>()
    {
        let public = tx.node.config.public_url.as_ref();
        let keys = RouteKey::for_all_protocols(&id);
        let keys =
            keys.iter().filter(|key| target.protocols().any(|protocol| protocol == key.protocol));
        view.urls = keys.map(|key| port_url(public, key, port)).collect();
        problem = unreachable_reason(tx, port, &reservation, &id)
            .or_else(|| missing_flag_reason(tx, target));
        view.protocols = protocol_names(target);
        view.agent_protocols = target.agent_protocols.iter().cloned().collect();
        view.endpoint = Some(target.endpoint.clone());
        view.tenant = reservation.tenant;
    }
    view.status = if problem.is_some() { "failed" } else { "active" }.into();
    view.message = match problem {
        Some(problem) => problem,
        None if view.agent_protocols.is_empty() => "the port is open".into(),
        None if view.agent_protocols == view.protocols => AGENT_PORT_MESSAGE.into(),
        None => format!("for {}, {AGENT_PORT_MESSAGE}", view.agent_protocols.concat()),
    };
    view
}

/// Returns why some or all clients of a port do not reach its endpoint.
fn unreachable_reason(
    tx: &Transaction<'_>,
    number: u16,
    port: &Reservation,
    id: &EndpointId,
) -> Option<String> {
    let nodes = (&*tx.node.config.node_id, Some(tx.node.peers));
    let audience =
        tx.node.access.audience(id.as_str(), Way::Direct(Protocol::Tcp), Agents::Offline);
    if port.is_endpoint_taken_over(tx.registry()) {
        Some(format!(
            "the port is closed, because a new tenant has taken the name {id}; to reopen it, the \
             operator runs pico port add {id} {number} --force"
        ))
    } else if tx.registry().is_endpoint_suspended(id) || port.is_plain_name_suspended(tx.registry())
    {
        Some("the port rejects all clients, because its tenant is suspended".into())
    } else if let Some(Requirement::Impossible(why)) =
        audience.obstacle().map(|one| one.requirement)
    {
        Some(format!(
            "the port rejects all clients, because {why}; give {id} a rule with only access: \
             public and networks"
        ))
    } else {
        bind_failure_message(number, live_bind_failures(&tx.index.ports, nodes))
    }
}

/// Returns why a port rejects all clients, if its agents now run without asking for it.
fn missing_flag_reason(tx: &Transaction<'_>, target: &Target) -> Option<String> {
    // The agent that sends the request is about to declare the port.
    if tx.command.head.fields.get(PUBLIC_PORT_HEADER).is_some() {
        return None;
    }
    let id = &target.endpoint;
    let lacks_flag = |protocol| {
        let agents = tx.node.access.agents_of(id, protocol);
        target.is_of_agent(protocol) && agents != Agents::Offline && !agents.is_declared(protocol)
    };
    let is_closed = target.protocols().all(lacks_flag);
    is_closed.then(|| {
        format!(
            "the port rejects all clients, because the agent of {id} runs without --public-port"
        )
    })
}

fn bind_failure_message<'a>(
    number: u16,
    mut all: impl Iterator<Item = (&'a str, &'a str, &'a BTreeSet<u16>)>,
) -> Option<String> {
    let (node, why, _) = all.find(|(.., numbers)| numbers.contains(&number))?;
    Some(format!("node {node} cannot listen on port {number}: {why}"))
}

/// The number of further ports that an error suggests.
const SUGGESTED_PORT_COUNT: usize = 16;
const AGENT_PORT_MESSAGE: &str = "the port leads only to agents with --public-port";
const INVALID_PROTOCOLS_MESSAGE: &str = "expected tcp, udp or both";
const CONFLICT_MESSAGE: &str = "the port is closed, because the sides of a partition gave it to \
    different endpoints or tenants; assign it again, or delete it";
