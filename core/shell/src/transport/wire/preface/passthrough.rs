//! The preface that selects TLS passthrough by server name (`spec/passthrough.md`).

use super::{Facts, Preface, Verdict, Wire};
use pico_core::endpoints::EndpointRules;
use pico_core::internal::client_hello::{self, HELLO_MAX, Parsed};
use pico_core::internal::passthrough;
use pico_core::routing::PublicUrl;
use pico_core::server::Settings;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, PoisonError, RwLock};

/// Peeks at the `ClientHello`, and bypasses the port's TLS if the server name selects an endpoint
/// whose rule has `passthrough: true`. All workers share one instance.
#[derive(Debug)]
pub struct Passthrough {
    rules: RwLock<Arc<EndpointRules>>,
    /// Whether any rule enables passthrough, so that other nodes never take the lock.
    is_used: AtomicBool,
    public_url: Option<PublicUrl>,
}

impl Passthrough {
    /// Creates the preface with the initial rules of a node.
    pub fn new(settings: &Settings) -> Self {
        Self {
            rules: RwLock::new(Arc::clone(&settings.endpoints)),
            is_used: passthrough::is_used(&settings.endpoints).into(),
            public_url: settings.public_url.clone(),
        }
    }

    /// Replaces the rules for new connections.
    pub fn set_rules(&self, rules: &Arc<EndpointRules>) {
        let is_used = passthrough::is_used(rules);
        *self.rules.write().unwrap_or_else(PoisonError::into_inner) = Arc::clone(rules);
        self.is_used.store(is_used, Ordering::Release);
    }
}

impl Preface for Passthrough {
    fn is_enabled(&self) -> bool {
        self.is_used.load(Ordering::Acquire)
    }

    fn limit(&self) -> usize {
        HELLO_MAX
    }

    fn inspect(&self, bytes: &[u8], facts: &mut Facts) -> Verdict {
        let name = match client_hello::parse(bytes) {
            Parsed::Need(total) => return Verdict::Need(total),
            Parsed::Name(name) => name,
            // The port's own transport serves the connection or reports what is wrong with it.
            Parsed::NoName => return Verdict::Continue(0),
        };
        let rules = self.rules.read().unwrap_or_else(PoisonError::into_inner);
        let Some(endpoint) = passthrough::select(&rules, self.public_url.as_ref(), &name) else {
            return Verdict::Continue(0);
        };
        (facts.info.endpoint, facts.info.server_name) = (Some(endpoint), Some(name));
        Verdict::Select(0, Wire::Plain)
    }
}
