//! The parts of the listeners' rules that the released [`EndpointRule`] cannot express, such as
//! private links (`spec/private-links.md`).

use super::listener::ListenerRule;
use crate::driver::process;
use crate::sys::clock::Clock;
use pico_core::UnixTime;
use pico_core::auth::EndpointPattern;
use pico_core::endpoints::{Access, Authentication, EndpointRule, Rule};
use pico_core::internal::agent::PrivateLink;
use std::collections::BTreeMap;
use std::time::Duration;

/// The secrets of the private links. Listeners that share an endpoint also share its requests, and
/// so need the same link.
#[derive(Clone, Default, Debug)]
pub struct PrivateLinks {
    secrets: BTreeMap<EndpointPattern, Secret>,
}

/// A listener's whole rule.
#[derive(Clone, Debug)]
pub(super) struct CompleteRule {
    rule: Rule,
    /// The lifetime of the listener's private link, if it has one.
    link: Option<Duration>,
}

#[derive(Clone)]
struct Secret {
    random: [u8; 32],
    /// When the secret was generated, in Unix seconds.
    created: u64,
}

impl PrivateLinks {
    /// Splits off the released part of a listener's rule, and generates its link if that has a
    /// lifetime.
    pub(super) fn add_rule(
        &mut self,
        rule: Rule,
        link: Option<Duration>,
    ) -> Result<ListenerRule, String> {
        if link.is_some() && !self.secrets.contains_key(&rule.endpoint) {
            let random = process::random_bytes();
            let random = random.map_err(|why| format!("private: cannot generate a link: {why}"))?;
            self.secrets
                .insert(rule.endpoint.clone(), Secret { random, created: Clock::unix_now() });
        }
        let mut released = EndpointRule::from(rule.clone());
        if matches!(rule.authentication, Authentication::Login(_)) {
            released.access = Access::Public;
        }
        let open = Rule::new(rule.endpoint.clone(), Authentication::Public);
        let part = Rule::from(released.clone());
        let needs_more = link.is_some() || part != rule;
        Ok(ListenerRule {
            released: (part != open).then_some(released),
            complete: needs_more.then(|| Box::new(CompleteRule { rule, link })),
        })
    }

    /// Keeps the links of the endpoints that were also private before a reload.
    pub(crate) fn keep_links(&mut self, previous: &Self) {
        for (endpoint, secret) in &mut self.secrets {
            if let Some(kept) = previous.secrets.get(endpoint) {
                secret.clone_from(kept);
            }
        }
    }

    /// Returns whether any listener has a private link.
    pub fn has_links(&self) -> bool {
        !self.secrets.is_empty()
    }

    /// Completes the `released` part of a listener's rule, which a program may have changed.
    pub(super) fn complete_rule(&self, complete: &CompleteRule, released: Option<Rule>) -> Rule {
        let CompleteRule { mut rule, link } = complete.clone();
        let part =
            released.unwrap_or_else(|| Rule::new(rule.endpoint.clone(), Authentication::Public));
        if let Some(lifetime) = link {
            let secret = self.secrets.get(&rule.endpoint).expect("`add_rule` generates the secret");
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
        rule
    }
}

impl std::fmt::Debug for Secret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Secret")
    }
}
