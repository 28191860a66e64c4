//! Control messages from the rest of the process to an agent.

use super::capture::Batch;
use super::capture::exchange::Replay;
use super::options::ListenerOptions;
use super::settings::SettingsError;
use super::status::Status;
use crate::access::endpoints::Users;
use crate::access::endpoints::passwords::{PasswordCheck, PasswordResult};
use crate::basics::id::WorkerId;
use crate::basics::prelude::*;
use crate::protocols::head::valid_target;

/// A control message for an agent.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Message {
    /// Shut down gracefully. The agent asks the server to send no new calls, lets calls in flight
    /// finish, and aborts any that remain after the grace period. It then emits
    /// [`Action::Done`](crate::host::Action::Done).
    Drain,
    /// Refuse new calls (`true`) or accept them again (`false`). Tunnels and calls in flight are
    /// unaffected.
    Pause(bool),
    /// Sent by the driver after sleep or a route change: test the tunnels, and skip any backoff.
    NetworkChanged,
    /// Replace the agent's token. Registrations whose previous token was rejected retry
    /// immediately.
    Token(Token),
    /// Replace a list of HTTP Basic authentication users (the first field) with a new list (the
    /// second), in every listener's rule that uses it.
    Users(Users, Users),
    /// Add a listener, which starts connecting immediately. The message is ignored during a
    /// graceful shutdown, or if the ID is in use. Create it with [`Message::add_listener`].
    #[non_exhaustive]
    AddListener(ListenerId, Box<ListenerOptions>),
    /// Replace the listener with this ID, or add it if there is none. If possible, the listener is
    /// updated in place. Otherwise the old listener keeps serving until the new one is online, and
    /// is then removed gracefully. Create the message with [`Message::replace_listener`].
    #[non_exhaustive]
    ReplaceListener(ListenerId, Box<ListenerOptions>),
    /// Remove a listener gracefully: its calls in flight can finish within the grace period. The ID
    /// can be reused immediately. The message is ignored if no listener has this ID.
    RemoveListener(ListenerId),
    /// Sent by the agent to its driver: compare a password with its hash.
    CheckPassword(Box<PasswordCheck>),
    /// The response to a [`Message::CheckPassword`] of any agent in the process.
    PasswordChecked(PasswordResult),
    /// Sent by the admin port: respond with [`Message::Status`].
    StatusRequest,
    /// Sent by an agent to the admin port at [`Address::Node`](crate::host::Address::Node), on
    /// request and when the agent finishes.
    Status(WorkerId, Box<Status>),
    /// Sent by an agent to the inspector, which must respond with [`Message::CaptureAck`].
    Captured(WorkerId, Box<Batch>),
    /// Sent by the inspector: the agent may send its next batch.
    CaptureAck,
    /// Sent by the inspector: send a request to a listener's service, and capture the call.
    Replay(Box<Replay>),
    /// Sent by an agent to the inspector if it has not started the replay with this ID.
    ReplayRefused(u64),
}

impl Message {
    /// Creates a [`Message::AddListener`], or returns an error if the options are invalid.
    pub fn add_listener(id: ListenerId, options: ListenerOptions) -> Result<Self, SettingsError> {
        options.check()?;
        Ok(Self::AddListener(id, Box::new(options)))
    }

    /// Creates a [`Message::ReplaceListener`], or returns an error if the options are invalid.
    pub fn replace_listener(
        id: ListenerId,
        options: ListenerOptions,
    ) -> Result<Self, SettingsError> {
        options.check()?;
        Ok(Self::ReplaceListener(id, Box::new(options)))
    }
}

/// Identifies a listener in messages. The sender chooses the ID when it adds the listener, because
/// several listeners can have the same endpoint.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub struct ListenerId(pub u64);

/// A bearer token with which an agent authenticates. Its `Debug` output omits the value, which is a
/// secret.
#[derive(Clone, PartialEq, Eq)]
pub struct Token(pub String);

impl Token {
    /// Returns `true` if the token can be sent in an HTTP header.
    pub(crate) fn is_well_formed(&self) -> bool {
        !self.0.is_empty() && valid_target(self.0.as_bytes())
    }
}

impl core::fmt::Debug for Token {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.write_str("Token")
    }
}
