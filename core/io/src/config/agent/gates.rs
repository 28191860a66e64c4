//! The private links and allow lists of an agent's HTTP listeners (`spec/private-links.md`).

use crate::driver::process;
use crate::sys::clock::Clock;
use pico_core::Wall;
use pico_core::internal::agent::{Gate, ListenerOptions, PrivateLink};
use pico_core::internal::login::AllowList;
use pico_core::routing::EndpointId;
use std::collections::BTreeMap;
use std::time::Duration;

/// The `access` keys of a listener that an endpoint rule cannot express.
#[derive(Clone, Debug)]
pub(super) struct GateKeys {
    /// The lifetime of the link, if the listener is private.
    pub(super) link: Option<Duration>,
    pub(super) allow: Option<AllowList>,
    pub(super) cors_preflight: bool,
}

/// The gates of all listeners, and the secrets of their links.
#[derive(Clone, Default, Debug)]
pub struct Gates {
    /// By index in `settings.listeners`.
    keys: BTreeMap<usize, GateKeys>,
    /// Listeners that share an endpoint also share its requests, and so need the same link.
    secrets: BTreeMap<EndpointId, Secret>,
}

#[derive(Clone)]
struct Secret {
    random: [u8; 32],
    /// When the secret was generated, in Unix seconds.
    created: u64,
}

impl Gates {
    /// Sets the keys of the listener at `index`, and generates its link if it needs one.
    pub(super) fn add(
        &mut self,
        index: usize,
        endpoint: &EndpointId,
        keys: GateKeys,
    ) -> Result<(), String> {
        if keys.link.is_some() && !self.secrets.contains_key(endpoint) {
            let random = process::random();
            let random = random.map_err(|why| format!("private: cannot generate a link: {why}"))?;
            self.secrets.insert(endpoint.clone(), Secret { random, created: Clock::unix_now() });
        }
        if keys.link.is_some() || keys.allow.is_some() || keys.cors_preflight {
            self.keys.insert(index, keys);
        }
        Ok(())
    }

    /// Keeps the links of the endpoints that were also private before a reload.
    pub(crate) fn keep_links(&mut self, previous: &Self) {
        for (endpoint, secret) in &mut self.secrets {
            if let Some(kept) = previous.secrets.get(endpoint) {
                secret.clone_from(kept);
            }
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.keys.is_empty()
    }

    /// Returns whether any listener has a private link.
    pub fn has_links(&self) -> bool {
        !self.secrets.is_empty()
    }

    /// Completes the options of the listener at `index`.
    pub(super) fn apply(&self, index: usize, listener: &mut ListenerOptions) {
        let Some(keys) = self.keys.get(&index) else { return };
        let link = keys.link.map(|lifetime| {
            let secret = self.secrets.get(&listener.endpoint).expect("`add` generates the secret");
            // Round up, because `created` is rounded down.
            let expires = secret.created.saturating_add(lifetime.as_secs()).saturating_add(1);
            Gate::Link(PrivateLink::new(&secret.random, Wall::from_unix(expires)))
        });
        listener.gate = link.or_else(|| keys.allow.clone().map(Gate::Login));
        listener.cors_preflight = keys.cors_preflight;
    }
}

impl std::fmt::Debug for Secret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Secret")
    }
}
