//! Refuses the forwarded calls that their entry node cannot have checked (`spec/link.md`).

use super::Admission;
use crate::access::endpoints::EffectiveRule;
use crate::protocols::head::{Fields, RequestHead};
use crate::protocols::http1::rules::USER_HEADER;
use crate::protocols::protection::{SECURITY_LEVEL, SECURITY_LEVEL_HEADER};
use crate::protocols::tcp::call::parse_addresses;
use crate::routing::{Protocol, RouteKey};

/// What an entry node enforces, as it states in the handshake of a link.
#[derive(Clone, Copy, Default, Debug)]
pub(in crate::node) struct EntryChecks {
    /// Whether the node applies managed rules.
    pub(in crate::node) has_objects: bool,
    /// False for a node of 0.1.6 below security level 3, which checks less.
    pub(in crate::node) is_strict: bool,
    /// Whether the node is too old to know all keys of a rule. Gossip refuses such a node, but it
    /// can learn routes from a node of 0.1.6.
    pub(in crate::node) is_outdated: bool,
}

impl EntryChecks {
    pub(in crate::node) fn from_headers(headers: &Fields) -> Self {
        Self {
            has_objects: headers.get(OBJECTS_HEADER).is_some(),
            is_strict: headers.get(SECURITY_LEVEL_HEADER) == Some(SECURITY_LEVEL),
            is_outdated: headers.get(SECURITY_LEVEL_HEADER).is_none(),
        }
    }

    pub(in crate::node) fn write_headers(self, headers: &mut Fields) {
        if self.has_objects {
            headers.push(OBJECTS_HEADER.as_bytes(), b"1");
        }
        if self.is_strict {
            headers.push(SECURITY_LEVEL_HEADER.as_bytes(), SECURITY_LEVEL);
        }
    }
}

impl Admission {
    /// Returns whether the entry node of a call enforces everything that this node would.
    pub(in crate::node) fn is_checked_by(
        &self,
        entry: EntryChecks,
        key: &RouteKey,
        head: &RequestHead,
    ) -> bool {
        if entry.is_strict && (entry.has_objects || self.snapshot.registry.rules.is_empty()) {
            return true;
        }
        let rule = self.rule(&key.id, key.protocol != Protocol::Http);
        let rule = rule.as_ref();
        let misses_rule = !entry.has_objects && rule.is_some_and(EffectiveRule::has_managed_rule);
        let misses_layer =
            !entry.is_strict && rule.is_some_and(EffectiveRule::depends_on_unstated_inherit);
        // An entry node names the user only after it has verified a token for the endpoint.
        let misses_token = !entry.is_strict
            && key.protocol == Protocol::Tcp
            && self.config.requires_tcp_token(rule)
            && head.fields.get(USER_HEADER).is_none()
            && !self.may_be_direct(key, head);
        !(entry.is_outdated && rule.is_some() || misses_rule || misses_layer || misses_token)
    }

    /// Returns whether a TCP client has connected to a port at which the endpoint needs no token.
    fn may_be_direct(&self, key: &RouteKey, head: &RequestHead) -> bool {
        let port = parse_addresses(head).destination.port();
        let mut fixed_ports = self.config.fixed_ports.iter();
        self.snapshot.rules.is_passthrough(&key.id)
            || self.snapshot.registry.ports_of(key).any(|public| public.number == port)
            || fixed_ports.any(|(address, id)| address.port() == port && *id == key.id)
    }
}

const OBJECTS_HEADER: &str = "x-pico-objects";
