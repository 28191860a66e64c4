//! Tokens, by which agents, clients and operators show what they may do (`spec/tokens.md`): the keys
//! and rules of each port, and a machine that answers the workers by them.

mod claims;
mod fetch;
mod keys;
mod policy;
mod revocations;
mod rules;
mod source;
pub(crate) mod token;
mod verifier;

pub(crate) use fetch::{Fetch, fetcher};
pub(crate) use keys::Claims;
pub(crate) use policy::{Refusal, date, end};
pub(crate) use revocations::Saved;
pub use token::sign;
pub use verifier::{Timer, Verifier};

use crate::config::{decode, keys_in};
use crate::log;
use crate::mail::Post;
use crate::platform::Platform;
use crate::reload::{Change, Reloaded, read};
use keys::KeySet;
use pico_core::auth::Grant;
use pico_core::gossip::Ring;
use pico_core::host::{Address, Port};
use pico_core::server::Letter;
use policy::Policy;
use source::Source;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError, Weak};

/// The files that say which tokens a port takes.
#[derive(Clone, Default, Debug)]
pub struct Files {
    /// The keys of the cluster's own tokens.
    pub keys: Option<PathBuf>,
    /// The rules for those of others.
    pub rules: Option<PathBuf>,
}

/// A port that asks for tokens.
pub struct AuthPort {
    name: &'static str,
    port: Port,
    policy: Reloaded<Arc<Policy>>,
}

impl AuthPort {
    /// The port, whose keys begin so, if its files are configured; or all that is wrong with them.
    pub fn open(
        name: &'static str,
        port: Port,
        files: &Files,
    ) -> Result<Option<Arc<Self>>, Vec<String>> {
        let all: Vec<_> = files.keys.iter().chain(&files.rules).cloned().collect();
        if all.is_empty() {
            return Ok(None);
        }
        let (files, known) = (files.clone(), Mutex::default());
        let policy = Reloaded::open(all, move || files.load(name, &known).map(Arc::new))?;
        Ok(Some(Arc::new(Self { name, port, policy })))
    }

    /// The port, which takes what these keys of the cluster have signed, whatever any file says.
    pub fn ready(name: &'static str, port: Port, keys: &Ring) -> Arc<Self> {
        let own = Some((KeySet::own(keys), token::audience(name)));
        let policy = Reloaded::fixed(Arc::new(Policy { own, ..Policy::default() }));
        Arc::new(Self { name, port, policy })
    }

    /// Which port it is.
    pub const fn port(&self) -> Port {
        self.port
    }

    /// Looks whether the files have changed, and says whether other tokens may be valid now.
    fn look(&self) -> bool {
        let change = self.policy.look();
        match &change {
            Some(Change::Taken) => log::tokens_changed(self.name),
            Some(Change::Unusable(why)) => log::tokens_unusable(self.name, why),
            None => {}
        }
        let sources = &self.policy.get().sources;
        let taken = change == Some(Change::Taken);
        sources.iter().fold(taken, |any, source| {
            let changed = source.look().map_err(|why| log::tokens_unusable(self.name, &why));
            changed.unwrap_or(false) | any
        })
    }

    /// How many of its files and those that they name cannot be used.
    fn unusable(&self) -> u64 {
        let sources = &self.policy.get().sources;
        let unusable = sources.iter().map(|source| u64::from(source.is_unusable()));
        unusable.sum::<u64>() + u64::from(self.policy.is_unusable())
    }
}

/// Says nothing of the keys.
impl fmt::Debug for AuthPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("AuthPort").field(&self.port).finish()
    }
}

/// A rule's name, and what it makes of a token.
pub(crate) type Explained = (String, Result<Grant, Refusal>);

/// What each rule of a file makes of a token at this time, by its name; or why that cannot be said.
pub(crate) fn explain<P: Platform>(
    rules: &Path,
    token: &str,
    now: u64,
) -> Result<Vec<Explained>, String> {
    let files = Files { keys: None, rules: Some(rules.to_owned()) };
    // There, rules need no endpoints.
    let policy = files.load(token::ADMIN, &Mutex::default()).map_err(|wrong| wrong.join("; "))?;
    for source in &policy.sources {
        // The rule says that there are none, and not why.
        fetch::fetch_now::<P>(source).unwrap_or_else(|why| log::complain(&why));
    }
    policy.explain(token, now).ok_or_else(|| "expected exactly one JSON Web Token (JWT)".into())
}

/// Looks at the files of all ports, and tells the verifier of changes. Returns how many cannot be used.
pub(crate) fn look(ports: &[Arc<AuthPort>], post: &Post<Letter>) -> u64 {
    if ports.iter().fold(false, |any, port| port.look() | any) {
        post.send(Address::Verifier, Letter::VerifyAgain);
    }
    ports.iter().map(|port| port.unusable()).sum()
}

impl Files {
    /// What they say. Keys that were fetched before are `known`.
    fn load(&self, name: &str, known: &Mutex<Vec<Weak<Source>>>) -> Result<Policy, Vec<String>> {
        let (mut policy, mut wrong) = (Policy::default(), Vec::new());
        let text = |file: &PathBuf| {
            let text = read(file).and_then(|text| decode(&text));
            text.map_err(|why| format!("{}: {why}", file.display()))
        };
        if let Some(file) = &self.keys {
            match text(file).and_then(|text| keys_in(file, &text)) {
                Ok(keys) => {
                    let keys: Ring = keys.into_iter().collect();
                    policy.own = Some((KeySet::own(&keys), token::audience(name)));
                }
                Err(why) => wrong.push(format!("keys-file: {why}")),
            }
        }
        if let Some(file) = &self.rules {
            let mut known = known.lock().unwrap_or_else(PoisonError::into_inner);
            policy.sources = known.iter().filter_map(Weak::upgrade).collect();
            let rules = text(file).map_err(|why| vec![why]).and_then(|text| {
                rules::parse(file, &text, name != token::ADMIN, &mut policy.sources)
            });
            match rules {
                Ok(rules) => policy.rules = rules,
                Err(all) => wrong.extend(all.iter().map(|why| format!("rules-file: {why}"))),
            }
            // Those of before still count where this cannot be used.
            if wrong.is_empty() {
                policy.sources.retain(|one| policy.rules.iter().any(|rule| rule.keys.are_of(one)));
                *known = policy.sources.iter().map(Arc::downgrade).collect();
            }
        }
        if wrong.is_empty() { Ok(policy) } else { Err(wrong) }
    }
}
