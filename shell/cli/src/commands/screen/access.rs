//! Describes who can reach a listener.

use pico_core::internal::rules::describe_audience;
use pico_core::log_event::{ListenerAccess, Restriction};

/// Returns the lines for a listener. `name` precedes each text, and may be empty.
pub(super) fn lines(name: &str, service: &str, access: &ListenerAccess) -> Vec<String> {
    let mut lines = vec![format!("Access     {name}{}", describe(service, access))];
    if !access.colleagues.is_empty() {
        let note = if !access.restrictions.contains(&Restriction::Login) {
            COLLEAGUES_REFUSED_MESSAGE
        } else if access.restrictions.contains(&Restriction::Token) {
            " (the endpoint's rule refuses some of them)"
        } else {
            ""
        };
        lines.push(format!("Allowed    {name}{}{note}", access.colleagues.join(", ")));
    }
    if !access.public_paths.is_empty() {
        let paths = access.public_paths.join(", ");
        lines.push(format!("Public     {name}the agent does not protect {paths}"));
    }
    if !access.protected_paths.is_empty() {
        let paths = access.protected_paths.join(", ");
        lines.push(if access.protects_all_paths {
            format!("Access     {name}the agent's own protection covers only {paths}")
        } else {
            format!("Public     {name}the agent does not protect the paths outside of {paths}")
        });
    }
    if access.restrictions.contains(&Restriction::PublicPaths) {
        lines.push(format!("Public     {name}the server does not protect some paths"));
    }
    if access.outranked {
        return lines;
    }
    if access.role.standby {
        lines.push(format!("Standby    {name}serves only while no other agent can"));
    }
    if access.role.sticky {
        lines.push(format!("Sticky     {name}each client address stays with one agent"));
    } else if access.shared {
        lines.push(format!("Shared     {name}{SHARED_ENDPOINT_MESSAGE}"));
    }
    lines
}

fn describe(service: &str, access: &ListenerAccess) -> String {
    if access.takes_over {
        let clients = describe_clients(service, access);
        return format!(
            "nobody while another agent serves this name; then this one takes over, for: {clients}"
        );
    } else if access.outranked {
        return "nobody: another agent has taken this name".into();
    }
    let clients = describe_clients(service, access);
    let is_served = !access.restrictions.contains(&Restriction::Blocked);
    // Clients can also reach the name through the other agent, whose rules are unknown.
    let varies = access.shared && is_served && !access.restrictions.is_empty();
    format!("{}{clients}", if varies { VARIES_BY_AGENT_MESSAGE } else { "" })
}

/// Returns the listener's audience, with advice if the user probably expects a wider one.
fn describe_clients(service: &str, access: &ListenerAccess) -> String {
    let has = |restriction| access.restrictions.contains(&restriction);
    let is_tcp = service.starts_with("tcp://");
    let is_udp = service.starts_with("udp://");
    let mut restrictions = access.restrictions.clone();
    // The agent's own protection leaves the other paths public.
    if !access.protected_paths.is_empty() && !access.protects_all_paths {
        restrictions.push(Restriction::PublicPaths);
    }
    let clients = describe_audience(&restrictions, false);
    if has(Restriction::Undeclared) && (is_tcp || is_udp) {
        format!("{clients} while another agent serves this name with --public-port")
    } else if has(Restriction::Undeclared) {
        format!("{clients}: {UNDECLARED_MESSAGE}")
    } else if has(Restriction::Blocked) && is_udp {
        format!("{clients}: {UDP_NEEDS_PORT_MESSAGE}")
    } else if has(Restriction::Blocked) {
        format!("{clients}: the server rejects every client of this listener")
    } else if has(Restriction::Local) && !is_tcp {
        format!("{clients}; add --public to admit anyone")
    } else if access.restrictions.is_empty() {
        format!("{clients} who can reach the server")
    } else {
        clients
    }
}

pub(super) const UNDECLARED_MESSAGE: &str = "add --public to admit anyone, or --private, \
    --basic-auth or --allow (in a file: access.public: true)";
pub(super) const VISITOR_REFUSED_MESSAGE: &str =
    "a visitor was refused, because the site is not published";
const UDP_NEEDS_PORT_MESSAGE: &str = "this name needs a port (--public-port, pico port \
    add --udp, or the server's proxy.udp), and a rule with access: public if the server would require credentials";
const COLLEAGUES_REFUSED_MESSAGE: &str =
    " (refused by the endpoint's rule, or by a node that is too old)";
const VARIES_BY_AGENT_MESSAGE: &str = "depends on the agent; for this one: ";
const SHARED_ENDPOINT_MESSAGE: &str = "another agent also serves this name, and may accept other \
    clients or passwords; unless that is intended, stop it or choose another name; an app with \
    sessions needs --sticky or --standby";
