//! The preface that selects TLS passthrough by server name (`spec/tls.md`).

use super::{ConnectionMetadata, Preface, Rejection, Transport, Verdict};
use pico_core::endpoints::Rules;
use pico_core::internal::client_hello::{self, HELLO_MAX, ParseResult};
use pico_core::internal::postgres::{self, FirstMessage};
use pico_core::internal::server::Snapshot;
use pico_core::node::NodeConfig;
use pico_core::routing::PublicUrl;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, PoisonError, RwLock};

/// Peeks at the `ClientHello`, and bypasses the port's TLS if the server name selects an endpoint
/// whose rule has `passthrough: true`. All workers share one instance.
#[derive(Debug)]
pub struct Passthrough {
    rules: RwLock<Arc<Rules>>,
    /// Whether any rule enables passthrough, so that other nodes never take the lock.
    has_enabled_rule: AtomicBool,
    public_url: Option<PublicUrl>,
}

impl Passthrough {
    /// Creates the preface with the initial rules of a node.
    pub fn new(config: &NodeConfig) -> Self {
        Self {
            rules: RwLock::new(Arc::clone(&Snapshot::initial(config).rules)),
            has_enabled_rule: config.rules.uses_passthrough().into(),
            public_url: config.public_url.clone(),
        }
    }

    /// Replaces the rules for new connections.
    pub fn set_rules(&self, rules: &Arc<Rules>) {
        let is_used = rules.uses_passthrough();
        *self.rules.write().unwrap_or_else(PoisonError::into_inner) = Arc::clone(rules);
        self.has_enabled_rule.store(is_used, Ordering::Release);
    }
}

impl Preface for Passthrough {
    fn is_enabled(&self) -> bool {
        self.has_enabled_rule.load(Ordering::Acquire)
    }

    fn limit(&self) -> usize {
        HELLO_MAX
    }

    fn inspect(&self, bytes: &[u8], facts: &mut ConnectionMetadata) -> Verdict {
        if !facts.info.is_postgres
            && let Some(verdict) = negotiate_postgres(bytes, facts)
        {
            return verdict;
        }
        // The port's own transport serves any other connection or reports what is wrong with it.
        let otherwise = if facts.info.is_postgres {
            Verdict::Reject(UNKNOWN_NAME)
        } else {
            Verdict::Continue(0)
        };
        let name = match client_hello::parse(bytes) {
            ParseResult::Incomplete(total) => return Verdict::NeedBytes(total),
            ParseResult::ServerName(name) => name,
            ParseResult::NoServerName => return otherwise,
        };
        let rules = self.rules.read().unwrap_or_else(PoisonError::into_inner);
        let Some(endpoint) = rules.select_passthrough(self.public_url.as_ref(), &name) else {
            return otherwise;
        };
        facts.info.endpoint = Some(endpoint);
        facts.info.server_name = Some(name);
        Verdict::SelectTransport(0, Transport::Plain)
    }
}

/// Answers the messages that a PostgreSQL client sends before its `ClientHello`. Returns `None` for
/// other protocols.
fn negotiate_postgres(bytes: &[u8], facts: &mut ConnectionMetadata) -> Option<Verdict> {
    Some(match postgres::parse(bytes) {
        FirstMessage::Other => return None,
        FirstMessage::Incomplete => Verdict::NeedBytes(bytes.len() + 1),
        FirstMessage::Plaintext => Verdict::RejectWithReply(PLAINTEXT, postgres_error_response()),
        // Someone on the path may have injected these bytes (CVE-2021-23214).
        FirstMessage::Tls | FirstMessage::Gssapi
            if bytes.len() > postgres::ENCRYPTION_REQUEST_BYTES =>
        {
            Verdict::Reject(EARLY_DATA)
        }
        FirstMessage::Gssapi => Verdict::Reply(postgres::DECLINE_ENCRYPTION),
        FirstMessage::Tls => {
            facts.info.is_postgres = true;
            Verdict::Reply(postgres::ACCEPT_TLS)
        }
    })
}

/// Builds the `ErrorResponse` for a client without TLS. By default, clients also retry without TLS
/// after any failed handshake, so the message covers those failures too.
fn postgres_error_response() -> Vec<u8> {
    const FIELDS: &[u8] = b"SFATAL\0VFATAL\0C08004\0\
        MPico routes PostgreSQL connections by their TLS server name\0\
        HConnect with TLS to the host name of a passthrough endpoint. Its agent must be online, \
        and its database must have ssl = on.\0\0";
    let length = u32::try_from(4 + FIELDS.len()).expect("the message is short");
    [&b"E"[..], &length.to_be_bytes(), FIELDS].concat()
}

const UNKNOWN_NAME: Rejection = Rejection {
    port: "proxy",
    reason: "the server name of a PostgreSQL client selects no passthrough endpoint",
    hint: "connect by host name with a client that sends SNI, such as libpq 14 or later, and set \
           passthrough: true in the endpoint's rule",
};
const PLAINTEXT: Rejection = Rejection {
    port: "proxy",
    reason: "a PostgreSQL client sent a startup or cancel request without TLS",
    hint: "passthrough needs a TLS server name; connect with sslmode=require, and cancel queries \
           with pg_cancel_backend, or use pico forward or a fixed port",
};
const EARLY_DATA: Rejection = Rejection {
    port: "proxy",
    reason: "a PostgreSQL client sent data before the answer to its request for encryption",
    hint: "the client must wait for the answer, or use sslnegotiation=direct",
};
