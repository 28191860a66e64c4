//! Token (JWT) authentication for agents, clients and operators (`spec/tokens.md`): each port's
//! keys and rules, and the state machine that verifies tokens for the workers. Password hashes are
//! verified here too.

mod claims;
mod digests;
mod fetch;
mod jwk;
mod keys;
pub mod names;
pub(crate) mod passwords;
mod policy;
mod revocations;
mod rule_index;
mod rule_keys;
mod rules;
mod source;
pub mod token;
pub mod verifier;

pub(crate) use fetch::{FetchCallback, fetcher};
pub use keys::{Claims, KeySet};
pub use policy::{Refusal, has_audience, numeric_date, token_expiry};
pub use revocations::{issue_time, token_id};
pub(crate) use rules::check_key_url as check_url;
pub use token::sign;

use crate::driver::mail::Mailboxes;
use crate::log;
use crate::parse::cluster_keys::parse_key_file;
use crate::parse::config_error::ConfigError;
use crate::parse::text::{decode, read_rules};
use crate::sys::platform::Platform;
use crate::sys::reload::{Change, KEY_FILE_MAX, Reloadable, YAML_FILE_MAX, read_at_most};
use crate::sys::thread::lock;
use pico_core::gossip::Keyring;
use pico_core::host::Port;
use pico_core::internal::Principal;
use pico_core::internal::server::ToVerifier;
use pico_core::node::Message;
use policy::Policy;
use rules::EndpointsRequirement;
use source::KeySource;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, Weak};

/// The files that configure which tokens a port accepts.
#[derive(Clone, Default, Debug)]
pub struct Files {
    /// The keys that sign the cluster's own tokens.
    pub keys: Option<PathBuf>,
    /// The rules for tokens from external issuers (OIDC or JWKS).
    pub rules: Option<PathBuf>,
}

/// A port that requires tokens.
pub struct AuthPort {
    name: &'static str,
    port: Port,
    policy: Reloadable<Arc<Policy>>,
    has_rules_file: bool,
}

impl AuthPort {
    /// Loads a port's token keys and rules. `name` is the prefix of the port's configuration keys.
    ///
    /// Returns `None` if no files are configured, or all errors found in the files.
    pub fn open(
        name: &'static str,
        port: Port,
        files: &Files,
    ) -> Result<Option<Arc<Self>>, Vec<ConfigError>> {
        let all: Vec<_> = files.keys.iter().chain(&files.rules).cloned().collect();
        if all.is_empty() {
            return Ok(None);
        }
        let endpoints = if name == token::ADMIN {
            EndpointsRequirement::Unsupported
        } else {
            EndpointsRequirement::Required
        };
        let has_rules_file = files.rules.is_some();
        let files = files.clone();
        let has_loaded = AtomicBool::new(false);
        let known = Mutex::default();
        let policy = Reloadable::open(all, move || {
            let is_reload = has_loaded.swap(true, Ordering::Relaxed);
            files.load(name, endpoints, is_reload, &known).map(Arc::new)
        })?;
        Ok(Some(Arc::new(Self { name, port, policy, has_rules_file })))
    }

    /// Creates a port that accepts tokens signed with `keys` and reads no files.
    pub fn ready(name: &'static str, port: Port, keys: &Keyring) -> Arc<Self> {
        let cluster_keys = Some((KeySet::from_cluster_keys(keys).into(), token::audience(name)));
        let policy = Reloadable::fixed(Arc::new(Policy { cluster_keys, ..Policy::default() }));
        Arc::new(Self { name, port, policy, has_rules_file: false })
    }

    /// Returns the port that this configuration applies to.
    pub const fn port(&self) -> Port {
        self.port
    }

    /// Returns warnings about the port's rules, each starting with the configuration key.
    pub(crate) fn warnings(&self) -> Vec<String> {
        let locate = |why: &String| format!("{}.auth.rules-file: {why}", self.name);
        self.policy.get().rules.warnings.iter().map(locate).collect()
    }

    /// Returns the warnings that apply if endpoint IDs with dots are subdomains.
    pub(crate) fn subdomain_warnings(&self) -> Vec<String> {
        let policy = self.policy.get();
        let name = self.name;
        let templates = policy.rules.iter().flat_map(|rule| &rule.endpoints);
        let describe = |template| {
            format!(
                "{name}.auth.rules-file: endpoints: {template} allows subdomains of every other \
                 endpoint under proxy.public-url; put the claim last, as in *.{{owner}}"
            )
        };
        templates.filter(|template| template.has_wildcard_parent()).map(describe).collect()
    }

    /// Reloads the files if they changed. Returns whether the set of valid tokens may have changed.
    fn reload(&self) -> bool {
        let change = self.policy.reload_if_changed();
        match &change {
            Some(Change::Applied) => {
                log::token_policy_reloaded(self.name);
                self.warnings().iter().for_each(|warning| log::suspicious_setting(warning));
            }
            Some(Change::Invalid(why)) => log::token_policy_unusable(self.name, why),
            None => {}
        }
        let sources = &self.policy.get().sources;
        let taken = change == Some(Change::Applied);
        sources.iter().fold(taken, |any, source| {
            let changed =
                source.reload().map_err(|why| log::token_policy_unusable(self.name, &why));
            changed.unwrap_or(false) | any
        })
    }

    /// Returns the configuration key of each invalid file, including key files that the rules refer
    /// to.
    fn invalid_files(&self) -> impl Iterator<Item = String> {
        let sources =
            self.policy.get().sources.iter().filter(|source| source.is_unusable()).count();
        let count = sources + usize::from(self.policy.is_unusable());
        std::iter::repeat_n(format!("{}.auth", self.name), count)
    }
}

/// Omits the keys.
impl fmt::Debug for AuthPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("AuthPort").field(&self.port).finish()
    }
}

/// A rule's name and its verdict on a token.
pub type RuleVerdict = (String, Result<Principal, Refusal>);

/// Evaluates a token at time `now` against each rule for its issuer in a rules file. Fails if the
/// file is invalid or the token is not a JWT.
pub fn explain_token<P: Platform>(
    rules: &Path,
    token: &str,
    now: u64,
) -> Result<Vec<RuleVerdict>, String> {
    let files = Files { keys: None, rules: Some(rules.to_owned()) };
    let policy = files.load("", EndpointsRequirement::Optional, false, &Mutex::default());
    let policy = policy.map_err(|wrong| ConfigError::join(wrong, "", "; "))?;
    for source in &policy.sources {
        // Print the fetch error here, because the rule's verdict only reports that keys are
        // missing.
        fetch::fetch_now::<P>(source).unwrap_or_else(|why| log::write_stderr(&log::escape(&why)));
    }
    policy.explain(token, now).ok_or_else(|| "expected exactly one JSON Web Token (JWT)".into())
}

/// Reloads the files of all ports and notifies the verifier of changes. Returns the configuration
/// key of each invalid file.
pub(crate) fn reload_if_changed(
    ports: &[Arc<AuthPort>],
    mailboxes: &Mailboxes<Message>,
) -> Vec<String> {
    if ports.iter().fold(false, |any, port| port.reload() | any) {
        mailboxes.send_to_verifier(ToVerifier::VerifyAgain);
        ports
            .iter()
            .flat_map(|port| port.digest_messages())
            .for_each(|digest| mailboxes.send_to_control_plane(digest));
    }
    ports.iter().flat_map(|port| port.invalid_files()).collect()
}

/// Returns whether a file of keys or rules contains only blank lines and comments.
fn is_blank(text: &[u8]) -> bool {
    let mut lines = text.split(|byte| *byte == b'\n').map(<[u8]>::trim_ascii);
    lines.all(|line| line.is_empty() || line.starts_with(b"#") || line == b"---")
}

fn is_blank_file(file: &Path) -> bool {
    read_at_most(file, YAML_FILE_MAX).is_ok_and(|text| is_blank(&text))
}

impl Files {
    /// Builds a port's token policy from its key and rules files. Key sources that are already in
    /// `known` are reused, so that their cached keys survive a reload.
    fn load(
        &self,
        name: &str,
        endpoints: EndpointsRequirement,
        is_reload: bool,
        known: &Mutex<Vec<Weak<KeySource>>>,
    ) -> Result<Policy, Vec<ConfigError>> {
        let mut policy = Policy::default();
        let mut wrong = Vec::new();
        // An emptied file withdraws all its keys or rules. At startup, an empty file is an error.
        let is_used = |file: &&PathBuf| !(is_reload && is_blank_file(file));
        if let Some(file) = self.keys.as_ref().filter(is_used) {
            let text = read_at_most(file, KEY_FILE_MAX).and_then(decode);
            let text = text.map_err(|why| format!("{}: {why}", file.display()));
            match text.and_then(|text| parse_key_file(file, &text)) {
                Ok(keys) => {
                    let keys: Keyring = keys.into_iter().collect();
                    policy.cluster_keys =
                        Some((KeySet::from_cluster_keys(&keys).into(), token::audience(name)));
                }
                Err(why) => wrong.push(ConfigError::new("keys-file", why)),
            }
        }
        if let Some(file) = self.rules.as_ref().filter(is_used) {
            let mut known = lock(known);
            policy.sources = known.iter().filter_map(Weak::upgrade).collect();
            let rules = read_rules(file).map_err(|why| vec![why]).and_then(|text| {
                rules::parse(file, &text, endpoints, is_reload, &mut policy.sources)
            });
            match rules {
                Ok(rules) => policy.rules = rules,
                Err(all) => {
                    wrong.extend(all.into_iter().map(|why| ConfigError::new("rules-file", why)));
                }
            }
            // If loading failed, keep the previous key sources, because the previous policy stays
            // in effect.
            if wrong.is_empty() {
                *known = policy.sources.iter().map(Arc::downgrade).collect();
            }
        }
        if wrong.is_empty() { Ok(policy) } else { Err(wrong) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sys::file_watch::assume_complete;
    use std::fs;

    #[test]
    fn reload_tolerates_a_broken_key_file_and_ignores_a_briefly_empty_file() {
        let folder = std::env::temp_dir().join(format!("pico-rules-{}", std::process::id()));
        fs::create_dir_all(&folder).unwrap();
        let path = folder.join("rules");
        let rule = |keys| format!("- {{issuer: i, audience: a, keys: {keys}, endpoints: a}}\n");
        let files = Files { keys: None, rules: Some(path.clone()) };
        let open = || AuthPort::open("upstream", Port::Upstream, &files);
        fs::write(&path, rule("missing.json")).unwrap();
        assert!(open().is_err(), "at startup, a broken key file is an error");

        let valid = rule("https://issuer.test/keys");
        fs::write(&path, &valid).unwrap();
        let port = open().unwrap().unwrap();
        fs::write(&path, "").unwrap();
        assert!(!port.reload(), "the file may be partly written");

        fs::write(&path, rule("missing.json")).unwrap();
        assert!(assume_complete(|| port.reload()));
        let sources = &port.policy.get().sources;
        assert!(sources.len() == 1 && sources[0].is_unusable());
        assert_eq!(port.invalid_files().count(), 1);
        fs::remove_dir_all(&folder).unwrap();
    }
}
