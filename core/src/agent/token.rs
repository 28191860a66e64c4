//! The agent's bearer token, which can be replaced at runtime.

use super::Agent;
use super::registration::{Registration, Stage};
use crate::head::valid_target;
use crate::{auth, rpc};
use core::time::Duration;

/// A bearer token with which an agent authenticates. Its `Debug` output omits the value, which is a
/// secret.
///
/// The string is `'static` because a process uses few tokens and keeps each until it exits.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Token(pub &'static str);

impl core::fmt::Debug for Token {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.write_str("Token")
    }
}

impl Agent {
    /// Replaces the agent's token and sends the new one on all open tunnels. Registrations that are
    /// backing off after a rejected token retry immediately.
    pub(super) fn replace_token(&mut self, Token(token): Token) {
        let is_new = self.token.as_deref() != Some(token);
        let has_valid_length = (1..=auth::TOKEN_MAX).contains(&token.len());
        if !is_new || !has_valid_length || !valid_target(token.as_bytes()) {
            return;
        }
        self.token = Some(token.into());
        self.token_generation += 1;
        self.feed_all_tunnels(|| rpc::Input::Token(auth::Token::new(token.as_bytes())));
        for at in 0..self.registrations.len() {
            if self.registrations.get(at).is_some_and(Registration::waits_for_token) {
                self.wait(at, Duration::ZERO);
            }
        }
    }
}

impl Registration {
    fn waits_for_token(&self) -> bool {
        matches!(self.stage, Stage::Waiting(_)) && self.refused.is_some()
    }
}
