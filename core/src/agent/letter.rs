//! Control messages from the rest of the process to an agent.

use super::Token;
use crate::endpoints::Users;

/// A control message for an [`Agent`](super::Agent).
#[doc(alias = "Message", alias = "Command")]
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Letter {
    /// Shut down gracefully. The agent asks the server to send no new calls, lets calls in flight
    /// finish, and aborts any that remain after the grace period. It then emits
    /// [`Action::Done`](crate::host::Action::Done).
    Drain,
    /// Refuse new calls (`true`) or accept them again (`false`). Tunnels and calls in flight are
    /// unaffected.
    Pause(bool),
    /// Replace the agent's token. Registrations whose previous token was rejected retry
    /// immediately.
    Token(Token),
    /// Replace a list of HTTP Basic authentication users (the first field) with a new list (the
    /// second), in every rule of [`Settings::service_rules`](super::Settings::service_rules) that
    /// uses it. Like tokens, the lists live until the process exits.
    Users(&'static [Users; 2]),
}
