//! The parts of the listeners' rules that the released [`EndpointRule`] cannot express, such as
//! private links (`spec/private-links.md`).

use crate::driver::process;
use crate::sys::clock::Clock;
use pico_core::UnixTime;
use pico_core::auth::EndpointPattern;
use pico_core::endpoints::{Access, Authentication, EndpointRule, Rule};
use pico_core::internal::agent::PrivateLink;
use std::collections::BTreeMap;
use std::time::Duration;

/// The complete rules of those listeners that need one, and the secrets of their links.
#[derive(Clone, Default, Debug)]
pub struct ListenerAccessRules {
    /// Each rule with the lifetime of its link, by index in `settings.listeners`.
    rules: BTreeMap<usize, (Rule, Option<Duration>)>,
    /// Listeners that share an endpoint also share its requests, and so need the same link.
    link_secrets: BTreeMap<EndpointPattern, Secret>,
}

#[derive(Clone)]
struct Secret {
    random: [u8; 32],
    /// When the secret was generated, in Unix seconds.
    created: u64,
}

impl ListenerAccessRules {
    /// Sets the rule of the listener at `index`, and generates its link if that has a lifetime.
    /// Returns the released part of the rule, unless that part restricts nothing.
    pub(super) fn add(
        &mut self,
        index: usize,
        rule: Rule,
        link: Option<Duration>,
    ) -> Result<Option<EndpointRule>, String> {
        if link.is_some() && !self.link_secrets.contains_key(&rule.endpoint) {
            let random = process::random_bytes();
            let random = random.map_err(|why| format!("private: cannot generate a link: {why}"))?;
            self.link_secrets
                .insert(rule.endpoint.clone(), Secret { random, created: Clock::unix_now() });
        }
        let mut released = EndpointRule::from(rule.clone());
        if matches!(rule.authentication, Authentication::Login(_)) {
            released.access = Access::Public;
        }
        let (open, part) = (
            Rule::new(rule.endpoint.clone(), Authentication::Public),
            Rule::from(released.clone()),
        );
        if link.is_some() || part != rule {
            self.rules.insert(index, (rule, link));
        }
        Ok((part != open).then_some(released))
    }

    /// Keeps the links of the endpoints that were also private before a reload.
    pub(crate) fn keep_links(&mut self, previous: &Self) {
        for (endpoint, secret) in &mut self.link_secrets {
            if let Some(kept) = previous.link_secrets.get(endpoint) {
                secret.clone_from(kept);
            }
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.rules.is_empty()
    }

    /// Returns whether any listener has a private link.
    pub fn has_links(&self) -> bool {
        !self.link_secrets.is_empty()
    }

    /// Completes the `released` part of a listener's rule, which a program may have changed.
    pub(super) fn complete_rule(&self, index: usize, released: Option<Rule>) -> Option<Rule> {
        let Some((mut rule, link)) = self.rules.get(&index).cloned() else { return released };
        let part =
            released.unwrap_or_else(|| Rule::new(rule.endpoint.clone(), Authentication::Public));
        if let Some(lifetime) = link {
            let secret = self.link_secrets.get(&rule.endpoint).expect("`add` generates the secret");
            // Round up, because `created` is rounded down.
            let expires = secret.created.saturating_add(lifetime.as_secs()).saturating_add(1);
            let link = PrivateLink::new(&secret.random, UnixTime::from_unix(expires));
            rule.authentication = Authentication::Link(link.into());
        } else if !matches!(rule.authentication, Authentication::Login(_)) {
            rule.authentication = part.authentication;
        }
        rule.methods = part.methods;
        rule.paths = part.paths;
        rule.networks = part.networks;
        Some(rule)
    }
}

impl std::fmt::Debug for Secret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Secret")
    }
}
