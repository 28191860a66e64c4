//! The private links of an agent's listeners (`spec/access.md`).

use super::Agent;
use crate::driver::process;
use crate::sys::clock::Clock;
use pico_core::UnixTime;
use pico_core::endpoints::Authentication;
use pico_core::internal::agent::PrivateLink;
use pico_core::routing::EndpointId;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::time::Duration;

/// The secrets of the private links. Listeners that share an endpoint also share its requests, and
/// so need the same link.
#[derive(Clone, Default, Debug)]
pub struct PrivateLinks {
    secrets: BTreeMap<EndpointId, Secret>,
}

#[derive(Clone)]
struct Secret {
    random: [u8; 32],
    /// When the secret was generated, in Unix seconds.
    created: u64,
}

impl PrivateLinks {
    /// Returns a link to `endpoint`, and generates its secret if there is none yet.
    pub(super) fn create(
        &mut self,
        endpoint: &EndpointId,
        lifetime: Duration,
    ) -> Result<PrivateLink, String> {
        let secret = match self.secrets.entry(endpoint.clone()) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(slot) => {
                let random = process::random_bytes()
                    .map_err(|why| format!("private: cannot generate a link: {why}"))?;
                slot.insert(Secret { random, created: Clock::unix_now() })
            }
        };
        // Round up, because `created` is rounded down.
        Ok(secret.link(lifetime.as_secs().saturating_add(1)))
    }

    /// Returns whether any listener has a private link.
    pub fn has_links(&self) -> bool {
        !self.secrets.is_empty()
    }
}

impl Agent {
    /// Keeps the links of the endpoints that were also private before a reload. Their lifetimes
    /// still count from the creation of the previous secrets.
    pub(crate) fn keep_links(&mut self, previous: &PrivateLinks) {
        for listener in &mut self.options.listeners {
            if let Some(rule) = &mut listener.rule
                && let Authentication::Link(link) = &mut rule.authentication
                && let Some(new) = self.links.secrets.get(&listener.endpoint)
                && let Some(kept) = previous.secrets.get(&listener.endpoint)
            {
                **link = kept.link(link.expires().as_unix().saturating_sub(new.created));
            }
        }
        for (endpoint, secret) in &mut self.links.secrets {
            if let Some(kept) = previous.secrets.get(endpoint) {
                secret.clone_from(kept);
            }
        }
    }
}

impl Secret {
    fn link(&self, lifetime_seconds: u64) -> PrivateLink {
        let expires = self.created.saturating_add(lifetime_seconds);
        PrivateLink::new(&self.random, UnixTime::from_unix(expires))
    }
}

impl std::fmt::Debug for Secret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Secret")
    }
}
