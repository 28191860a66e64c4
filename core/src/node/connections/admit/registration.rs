//! Validates the request with which an agent registers an endpoint.

use super::Admission;
use crate::access::auth::Token;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::cluster::history::AgentReport;
use crate::interface::host::Port;
use crate::node::connections::shortcuts;
use crate::node::model::access::Access;
use crate::protocols::colleagues::Colleagues;
use crate::protocols::head::{RequestHead, ResponseHead};
use crate::protocols::http1::server::Request;
use crate::protocols::protection::{self, Declaration, Protection, SharingTerms};
use crate::protocols::replica::Replica;
use crate::protocols::resume::handshake::{Digest, DurationHeaderName, Secret};
use crate::protocols::tcp::{PRIVATE_REGISTRATION_SUFFIX, REGISTRATION_SUFFIX};
use crate::protocols::tunnel::node;
use crate::protocols::tunnel::shortcut::ShortcutHeader;
use crate::protocols::udp;
use crate::routing::{EndpointId, Protocol, RouteKey, TunnelState};

/// An agent registration that has passed admission.
#[derive(Debug)]
pub(in crate::node) struct AdmittedRegistration {
    pub(in crate::node) key: RouteKey,
    /// The handshake response that opens the tunnel.
    pub(in crate::node) response: ResponseHead,
    /// The agent's token and its permissions, if the port requires a token.
    pub(in crate::node) token: Option<(Token, Access)>,
    /// The shortcut that the agent has been granted, if any.
    pub(in crate::node) shortcut: Option<ShortcutHeader>,
    pub(in crate::node) arrival: Arrival,
    pub(in crate::node) origin: AgentOrigin,
}

/// The facts about a registration that are needed only until the history has recorded them.
#[derive(Debug)]
pub(in crate::node) struct Arrival {
    /// The agent's address, which a trusted proxy may have supplied.
    pub(in crate::node) address: IpAddr,
    pub(in crate::node) on_proxy_port: bool,
    pub(in crate::node) agent_report: AgentReport,
}

/// What an agent states in its registration.
#[derive(Debug)]
pub(in crate::node) struct AgentOrigin {
    /// Whether the tunnel accepts only calls from the user of the agent's token.
    pub(in crate::node) private: bool,
    /// The other users whom a private tunnel accepts.
    pub(in crate::node) colleagues: Option<Box<Colleagues>>,
    pub(in crate::node) resumption: Option<Box<ResumptionTerms>>,
    /// Whether the agent may receive the calls that the entry node has not checked.
    pub(in crate::node) is_declared: bool,
    /// The tunnel's state, which starts with what the handshake states.
    pub(in crate::node) state: TunnelState,
}

/// What the agent of a TCP endpoint states so that its connections can be resumed.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(in crate::node) struct ResumptionTerms {
    /// The digest of the listener's key, which the tickets of its TCP connections name.
    pub(in crate::node) listener_digest: Option<Digest>,
    /// How long the agent had been running when it registered.
    pub(in crate::node) uptime: Option<Duration>,
}

impl Admission {
    /// Returns whether a request on the proxy port is an agent registration. A request with the
    /// endpoint header is always proxied to that endpoint, whatever its path.
    pub(in crate::node) fn is_registration(&self, head: &RequestHead) -> bool {
        self.config.agents_on_proxy_port
            && head.target().starts_with(LISTENER_PATH)
            && !self.config.selects_by_header(&head.fields)
    }

    /// Returns the routing key of a registration that is refused because the node is draining.
    pub(in crate::node) fn returning_agent_key(&self, head: &RequestHead) -> Option<RouteKey> {
        self.draining.then(|| registered_endpoint(head))?.ok().map(|(key, _)| key)
    }

    /// Returns whether `port` refuses an agent because the agent is on another machine.
    pub(in crate::node) fn refuses_remote_agent(&self, port: Port, head: &RequestHead) -> bool {
        !self.is_client_local(head) && self.config.local_agent_ports.contains(&port)
    }

    /// Validates an agent's registration request. The token is checked separately.
    pub(in crate::node) fn validate_registration(
        &self,
        request: &Request,
        port: Port,
        peer: IpAddr,
    ) -> Result<AdmittedRegistration, Reason> {
        let (key, is_private) = registered_endpoint(&request.head)?;
        if is_private && !self.config.token_ports.contains(&Port::Upstream) {
            return Err(Reason::InvalidEndpoint);
        }
        let mut response = self.accept_tunnel_upgrade(request)?;
        node::push_instance_id(&mut response.fields, self.config.instance_id);
        let shortcut = shortcuts::granted_shortcut(&self.config, &request.head.fields);
        let shortcut = shortcut.filter(|_| key.protocol == Protocol::Http);
        if let Some(shortcut) = shortcut {
            shortcut.write_header(&mut response.fields);
        }
        let wants_access_reports = shortcut.is_none()
            && request.head.fields.get(protection::ACCESS_REPORTS_HEADER).is_some();
        if wants_access_reports {
            response.fields.push(protection::ACCESS_REPORTS_HEADER.as_bytes(), b"1");
        }
        if self.snapshot.login.is_some() {
            crate::access::login::wire::announce_support(&mut response.fields);
        }
        response
            .fields
            .push(protection::SECURITY_LEVEL_HEADER.as_bytes(), protection::SECURITY_LEVEL);
        let protection = match (is_private, key.protocol) {
            (true, _) => Protection::Exclusive,
            (false, Protocol::Tcp | Protocol::Udp) => {
                Protection::from_filter_header(&request.head.fields).unwrap_or_default()
            }
            (false, Protocol::Http) => http_protection(&request.head),
        };
        let is_http = key.protocol == Protocol::Http;
        let declaration = Declaration::from_headers(&request.head.fields, is_http);
        let agent_report = AgentReport::read(&request.head.fields);
        let colleagues = Colleagues::from_headers(&request.head.fields).filter(|_| is_private);
        let sharing = SharingTerms::from_headers(&request.head.fields);
        let state = TunnelState {
            has_colleagues: colleagues.is_some(),
            protection,
            declaration,
            sharing: (sharing.machine.is_some() || sharing.run.is_some()).then(|| sharing.into()),
            instance: agent_report.instance,
            replica: Replica::from_headers(&request.head.fields),
            wants_access_reports,
            ..TunnelState::default()
        };
        let arrival = Arrival {
            address: self.proxies().client_address(peer, &request.head.fields).unwrap_or(peer),
            on_proxy_port: port == Port::Proxy,
            agent_report,
        };
        let resumption = ResumptionTerms {
            listener_digest: Secret::from_headers(&request.head.fields).map(Secret::digest),
            uptime: DurationHeaderName::Uptime.read(&request.head.fields),
        };
        let origin = AgentOrigin {
            private: is_private,
            colleagues: colleagues.map(Box::new),
            resumption: (resumption != ResumptionTerms::default()).then(|| resumption.into()),
            is_declared: protection >= Protection::Password
                || declaration.is_some_and(|declaration| declaration.admits_unchecked(is_http)),
            state,
        };
        Ok(AdmittedRegistration { key, response, token: None, shortcut, arrival, origin })
    }
}

/// Returns the protection of an HTTP agent. An open agent never serves beside one with a password.
fn http_protection(head: &RequestHead) -> Protection {
    let stated = Protection::from_headers(&head.fields);
    if stated == Protection::Unspecified { Protection::Yield } else { stated }
}

/// Returns the routing key that a registration request names, and whether the path is
/// that of a private TCP endpoint.
fn registered_endpoint(head: &RequestHead) -> Result<(RouteKey, bool), Reason> {
    let path = head.target().split(|byte| *byte == b'?').next().unwrap_or_default();
    let endpoint = path.strip_prefix(LISTENER_PATH).ok_or(Reason::NotFound)?;
    let private = endpoint.strip_suffix(PRIVATE_REGISTRATION_SUFFIX.as_bytes());
    let tcp = private.or_else(|| endpoint.strip_suffix(REGISTRATION_SUFFIX.as_bytes()));
    let udp = endpoint.strip_suffix(udp::REGISTRATION_SUFFIX.as_bytes());
    let raw = tcp.map(|id| (Protocol::Tcp, id)).or(udp.map(|id| (Protocol::Udp, id)));
    let (protocol, id) = raw.unwrap_or((Protocol::Http, endpoint));
    Ok((RouteKey::new(protocol, EndpointId::parse(id)?)?, private.is_some()))
}

/// The path prefix that agents connect to. The endpoint ID follows it.
const LISTENER_PATH: &[u8] = b"/pico/v1/listener/";
