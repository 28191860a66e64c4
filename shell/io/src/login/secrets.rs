//! The client secrets in `login.client-secret-file`, from which the cookie keys are derived.

use crate::parse::text::decode;
use crate::sys::reload::{SECRET_FILE_MAX, read_at_most};
use pico_core::internal::digests::digest;
use pico_core::internal::login::{Keys, SECRET_MIN};
use std::collections::BTreeSet;
use std::path::Path;

/// The contents of the file, which has one secret per line.
#[derive(Clone)]
pub(crate) struct Secrets {
    /// The first secret, which authenticates the node to the provider.
    pub(super) current: String,
    /// The keys derived from all secrets.
    pub(super) keys: Keys,
    /// What nodes compare: the set of secrets, and which one is the first.
    pub(crate) digest: String,
}

pub(crate) fn load(file: &Path, client_id: &str) -> Result<Secrets, String> {
    let text = decode(read_at_most(file, SECRET_FILE_MAX)?)?;
    let lines: Vec<_> = text.lines().map(str::trim).filter(|line| !line.is_empty()).collect();
    // Every line yields a key that is accepted, so a comment would let anyone forge cookies.
    let is_secret = |line: &&str| {
        line.bytes().all(|byte| byte.is_ascii_graphic())
            && !line.starts_with(['#', '{', '"', '\''])
            && !line.to_ascii_lowercase().contains("secret=")
            && *line != client_id
    };
    let (Some(current), true) = (lines.first(), lines.iter().all(is_secret)) else {
        return Err("expected the client secret on a line of its own, without the client ID, a \
                    variable name, comments, JSON, quotes or spaces"
            .into());
    };
    if lines.len() > SECRETS_MAX {
        return Err(format!("expected at most {SECRETS_MAX} secrets; remove the oldest"));
    }
    let keys = Keys::derive(lines.iter().map(|line| line.as_bytes())).ok_or_else(|| {
        format!(
            "a secret must have at least {SECRET_MIN} characters, because it also protects the \
             session cookies; generate a longer one at the provider"
        )
    })?;
    let digest = digest(&serde_json::json!([current, lines.iter().collect::<BTreeSet<_>>()]));
    Ok(Secrets { current: (*current).into(), keys, digest })
}

/// A rotation needs only two.
const SECRETS_MAX: usize = 4;
