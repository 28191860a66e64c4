//! The public ports that listeners request (`spec/management.md`).

use super::{Agent, ListenerKind};
use crate::auth::token::{credential_scope, unverified_claims};
use crate::config::value::flag;
use pico_core::internal::management::is_credential;
use pico_core::routing::EndpointId;

/// A listener's request for a public port.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct PublicPort {
    /// The listener's endpoint.
    pub endpoint: EndpointId,
    /// Whether the listener serves UDP instead of TCP.
    pub is_udp: bool,
    /// The port number, or `None` if the server chooses it.
    pub number: Option<u16>,
}

/// The value of a listener's `public-port`.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(super) enum PortRequest {
    #[default]
    Off,
    Any,
    Number(u16),
}

impl PortRequest {
    pub(super) fn parse(text: &str) -> Result<Self, String> {
        match (text.parse(), flag(text)) {
            (Ok(number @ 1..), _) => Ok(Self::Number(number)),
            (_, Ok(true)) => Ok(Self::Any),
            (_, Ok(false)) if text != "0" => Ok(Self::Off),
            _ => Err("expected true, false or a port from 1 to 65535".into()),
        }
    }

    pub(super) fn to_port(self, endpoint: &EndpointId, kind: ListenerKind) -> Option<PublicPort> {
        let number = match self {
            Self::Off => return None,
            Self::Any => None,
            Self::Number(number) => Some(number),
        };
        Some(PublicPort { endpoint: endpoint.clone(), is_udp: kind == ListenerKind::Udp, number })
    }
}

impl Agent {
    /// Returns the ports that the listeners request.
    pub fn public_ports(&self) -> &[PublicPort] {
        &self.public_ports
    }

    /// Requests a port for the only listener, if it serves TCP or UDP. The error follows the name
    /// of the flag.
    pub fn request_public_port(&mut self, number: Option<u16>) -> Result<(), String> {
        let Some(listener) = self.options.listeners.last_mut() else { return Ok(()) };
        let Some(tcp) = listener.tcp else { return Ok(()) };
        if tcp.private {
            return Err(format!("{PRIVATE_CONFLICT}; remove this flag, or --private and --allow"));
        }
        listener.public_port = true;
        let endpoint = listener.endpoint.clone();
        self.public_ports = vec![PublicPort { endpoint, is_udp: tcp.udp, number }];
        self.check_port_credential()
    }

    /// Fails if a listener requests a port, but the agent cannot call the tenants' API.
    pub(super) fn check_port_credential(&self) -> Result<(), String> {
        let can_manage = |token: &str| {
            is_credential(token.as_bytes())
                && unverified_claims(token).as_ref().map(credential_scope) == Some("manage")
        };
        let has_access = self.tenant_api.is_some() && self.token().is_some_and(can_manage);
        let Some(port) = self.public_ports.first().filter(|_| !has_access) else { return Ok(()) };
        let protocol = if port.is_udp { " --udp" } else { "" };
        Err(format!(
            "needs a login from pico invite, with a token of the scope manage; otherwise omit \
             it, and ask the server's operator to run: pico port add {}{protocol}",
            port.endpoint
        ))
    }
}

pub(super) const KEY: &str = "public-port";
pub(super) const PRIVATE_CONFLICT: &str =
    "the clients of a port have no token, so a private endpoint would refuse them";
