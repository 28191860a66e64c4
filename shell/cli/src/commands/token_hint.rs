//! Explains why a server refuses the agent's token.

use pico_core::internal::agent::REMOTE_AGENT_MESSAGE;
use pico_core::internal::management::is_credential;
use pico_io::auth::names::full_name;
use pico_io::auth::token;
use pico_io::config::{Agent, TokenOrigin};
use pico_io::log;
use pico_io::sys::clock::Clock;
use pico_io::sys::thread::lock;
use std::path::PathBuf;
use std::sync::{Arc, Mutex};

/// The token that the agent presents, kept to diagnose authentication failures.
pub(crate) struct PresentedToken {
    origin: TokenOrigin,
    /// The file from which the agent reloads its token.
    pub(crate) file: Option<PathBuf>,
    /// Whether the agent uses a profile.
    uses_profile: bool,
}

impl PresentedToken {
    /// Returns the token of an agent's configuration.
    pub(crate) fn from_config(agent: &Agent) -> Self {
        Self {
            origin: agent.token_origin(),
            file: agent.token_file.clone(),
            uses_profile: agent.login.is_some(),
        }
    }

    /// Makes messages about a refused token inspect this token and explain the cause. Returns a
    /// function that replaces the token.
    pub(crate) fn install_diagnosis(self) -> impl Fn(Self) + Send + Sync {
        let current = Arc::new(Mutex::new(self));
        let shared = Arc::clone(&current);
        log::outage::set_token_diagnoser(move |status, endpoint| {
            lock(&shared).diagnose(status, endpoint)
        });
        move |new| *lock(&current) = new
    }

    /// Inspects the agent's token to explain a 401 or 403 response. Returns a suffix for the message,
    /// which may be empty.
    fn diagnose(&self, status: u16, endpoint: &str) -> String {
        let Some(token) = self.origin.latest() else {
            // A server that requires a token returns 401 to an agent that has none.
            if status == 401 {
                return ": this port requires a token; run pico login, or set connect.token-file"
                    .into();
            }
            return format!(": {REMOTE_AGENT_MESSAGE}");
        };
        let now = Clock::unix_now();
        // A server compares the name only with a token that it has verified.
        let compared = if status == 401 { "" } else { endpoint };
        let why = token::diagnose(&token, compared, now).unwrap_or_else(|| {
            match endpoint.rsplit_once('.') {
                _ if status == 401 && is_credential(token.as_bytes()) => {
                    CREDENTIAL_DELETED_MESSAGE.into()
                }
                _ if status == 401 => UNKNOWN_TOKEN_MESSAGE.into(),
                Some((_, parent)) => {
                    format!("{ENDPOINT_NOT_ALLOWED_MESSAGE}, which is a name below {parent}")
                }
                None => ENDPOINT_NOT_ALLOWED_MESSAGE.into(),
            }
        });
        if let Some(name) = full_name(Some(&token), endpoint).filter(|_| status == 403) {
            return format!(": {why}; did you mean {name}?");
        }
        match &self.file {
            Some(file) if status == 403 => format!(
                ": {why}; change the name, or write another token to {} (no restart needed)",
                file.display()
            ),
            Some(file) => {
                format!(": {why}; write a valid token to {} (no restart needed)", file.display())
            }
            None if self.uses_profile && status == 401 => {
                let fix =
                    "ask for a new invite, run pico login, and restart the agent if it exited";
                format!(": {why}; {fix}")
            }
            None => format!(": {why}"),
        }
    }
}

const ENDPOINT_NOT_ALLOWED_MESSAGE: &str = "the token does not allow this endpoint";
const CREDENTIAL_DELETED_MESSAGE: &str =
    "the credential was deleted or revoked, or belongs to another server";
const UNKNOWN_TOKEN_MESSAGE: &str =
    "the token is revoked or signed with an unknown key (see the server's log)";
