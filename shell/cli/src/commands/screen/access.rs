//! Describes who can reach a listener.

use pico_core::log_event::{ListenerAccess, Restriction};

/// Returns the lines for a listener. `name` precedes each text, and may be empty.
pub(super) fn lines(name: &str, service: &str, access: &ListenerAccess) -> Vec<String> {
    let mut lines = vec![format!("Access     {name}{}", describe(service, access))];
    if !access.public_paths.is_empty() {
        let paths = access.public_paths.join(", ");
        lines.push(format!("Public     {name}the agent requires no credentials for {paths}"));
    }
    if !access.protected_paths.is_empty() {
        let paths = access.protected_paths.join(", ");
        lines
            .push(format!("Public     {name}the agent requires no credentials outside of {paths}"));
    }
    if access.restrictions.contains(&Restriction::PublicPaths) {
        lines.push(format!("Public     {name}the server requires no credentials for some paths"));
    }
    if access.shared && !access.standby {
        lines.push(format!("Shared     {name}{SHARED_ENDPOINT_MESSAGE}"));
    }
    lines
}

fn describe(service: &str, access: &ListenerAccess) -> String {
    if access.takes_over {
        let clients = describe_clients(service, access);
        return format!(
            "nobody while another agent serves this name; then this one takes over for {clients}"
        );
    } else if access.standby {
        return "nobody: another agent has taken this name".into();
    }
    let clients = describe_clients(service, access);
    let is_served = !access.restrictions.contains(&Restriction::Blocked);
    // Clients can also reach the name through the other agent, whose rules are unknown.
    let varies = access.shared && is_served && !access.restrictions.is_empty();
    format!("{}{clients}", if varies { VARIES_BY_AGENT_MESSAGE } else { "" })
}

fn describe_clients(service: &str, access: &ListenerAccess) -> String {
    let has = |restriction| access.restrictions.contains(&restriction);
    let is_raw = service.starts_with("tcp://") || service.starts_with("udp://");
    if has(Restriction::Undeclared) && is_raw {
        return "nobody while another agent serves this name with --public-port".into();
    }
    if has(Restriction::Undeclared) {
        let exception = if has(Restriction::PublicPaths) { ", except for some paths" } else { "" };
        return format!("nobody{exception}: {UNDECLARED_MESSAGE}");
    }
    if has(Restriction::Blocked) && service.starts_with("udp://") {
        return UDP_NEEDS_PORT_MESSAGE.into();
    }
    if has(Restriction::Blocked) {
        return "nobody: the server rejects every client of this listener".into();
    }
    let conditions = [
        (has(Restriction::Private), "with your token (private)"),
        (has(Restriction::Token) && !has(Restriction::Private), "with a token"),
        (has(Restriction::Password), "with a password"),
        (has(Restriction::Login), "with the login of an allowed account"),
        (has(Restriction::Link), "with the private link"),
        (has(Restriction::Certificate), "with a client certificate"),
        (has(Restriction::Networks), "from the allowed networks"),
        (has(Restriction::Local), "on the server's machine"),
    ];
    let conditions: Vec<_> =
        conditions.iter().filter(|condition| condition.0).map(|condition| condition.1).collect();
    let clients = if conditions.is_empty() {
        "anyone who can reach the server".into()
    } else {
        format!("only clients {}", conditions.join(" and "))
    };
    let is_partial = has(Restriction::PublicPaths) || !access.protected_paths.is_empty();
    let exempt = if is_partial && !conditions.is_empty() { ", except on public paths" } else { "" };
    let requests = if has(Restriction::Requests) { ", for some methods or paths" } else { "" };
    let denied = if has(Restriction::Denylist) { "; some networks are denied" } else { "" };
    let is_local_site = has(Restriction::Local) && !service.starts_with("tcp://");
    let advice = if is_local_site { "; add --public to admit anyone" } else { "" };
    format!("{clients}{exempt}{requests}{denied}{advice}")
}

pub(super) const UNDECLARED_MESSAGE: &str = "add --public to admit anyone, or --private, \
    --basic-auth or --allow (in a file: access.public: true)";
const UDP_NEEDS_PORT_MESSAGE: &str = "nobody: this name needs a port (--public-port, pico port \
    add --udp, or the server's proxy.udp), and a rule with access: public if the server would require credentials";
const VARIES_BY_AGENT_MESSAGE: &str = "depends on the agent; this one admits ";
const SHARED_ENDPOINT_MESSAGE: &str = "another agent also serves this name, and may accept other \
    clients or passwords; unless that is intended, stop it or choose another name";
