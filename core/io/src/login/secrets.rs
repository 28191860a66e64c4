//! The client secrets in `login.client-secret-file`, from which the cookie keys are derived.

use crate::log;
use crate::parse::text::decode;
use crate::sys::reload::{Change, Reloaded, read};
use pico_core::internal::login::{Keys, SECRET_MIN};
use std::fmt;
use std::path::{Path, PathBuf};

/// A file with one secret per line, which is reloaded when it changes.
pub(crate) struct SecretFile(Reloaded<Secrets>);

#[derive(Clone)]
pub(super) struct Secrets {
    /// The first secret, which authenticates the node to the provider.
    pub(super) current: String,
    /// The keys derived from all secrets.
    pub(super) keys: Keys,
}

impl SecretFile {
    pub(crate) fn open(file: PathBuf) -> Result<Self, String> {
        let files = vec![file.clone()];
        let make = move || load(&file).map_err(|why| vec![format!("{}: {why}", file.display())]);
        Reloaded::open(files, make).map(Self).map_err(|errors| errors.concat())
    }

    /// Calls `apply` if the file has new valid secrets. Returns `true` if the file is invalid.
    pub(super) fn reload_if_changed(&self, apply: impl FnOnce()) -> bool {
        match self.0.reload_if_changed() {
            Some(Change::Applied) => {
                apply();
                log::login::secret_reloaded();
            }
            Some(Change::Invalid(why)) => log::login::secret_unusable(&why),
            None => {}
        }
        self.0.is_unusable()
    }

    /// Returns the most recent valid secrets.
    pub(super) fn get(&self) -> Secrets {
        self.0.get()
    }
}

/// Omits the secrets.
impl fmt::Debug for SecretFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("SecretFile").finish_non_exhaustive()
    }
}

fn load(file: &Path) -> Result<Secrets, String> {
    let text = decode(&read(file)?)?;
    let lines: Vec<_> = text.lines().map(str::trim).filter(|line| !line.is_empty()).collect();
    // Every line yields a key that is accepted, so a comment would let anyone forge cookies.
    let is_secret = |line: &&str| {
        line.bytes().all(|byte| byte.is_ascii_graphic()) && !line.starts_with(['#', '{', '"'])
    };
    let (Some(current), true) = (lines.first(), lines.iter().all(is_secret)) else {
        return Err("expected the client secret on a line of its own, without comments, JSON, \
                    quotes or spaces"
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
    Ok(Secrets { current: (*current).into(), keys })
}

/// A rotation needs only two.
const SECRETS_MAX: usize = 4;
