//! The calls that an agent is asked for, and their wait for a tunnel that has as many as it may, or may
//! be dead.

use super::AgentConnection;
use crate::reason::Reason;
use crate::routing::Routes;
use crate::rpc::{Reset, Word};
use crate::server::connection::Action;
use crate::server::letter::CallId;
use crate::server::tunnel::streams::patience;
use crate::time::Instant;
use crate::tunnel::stage::Stage;

impl AgentConnection {
    /// A caller's word, of a call that `waits` or not if the tunnel has as many as it may, and for
    /// less long if the `routes` know of others that could serve it too.
    pub(in crate::server) fn asked(
        &mut self,
        now: Instant,
        call: CallId,
        word: Word,
        waits: bool,
        routes: &Routes,
    ) {
        let now = self.clock.advance(now);
        if let (Stage::Open(tunnel), Some(registration)) = (&self.stage, &mut self.registration) {
            if matches!(word, Word::Request { .. }) && registration.called(now) {
                self.actions.push_back(Action::Silent);
                return self.bounce(call, Reason::NotMine);
            }
            let others = || routes.get(&registration.endpoint).len() > 1;
            let until = match (&word, registration.suspected) {
                // Another node cannot know that this tunnel is drawn only if nothing else serves.
                (Word::Request { .. }, Some(due)) if !waits && others() => Some(due.max(now)),
                (Word::Request { .. }, Some(_)) if !tunnel.is_busy() => None,
                (Word::Request { .. }, _) if registration.paused => None,
                _ => (waits && (tunnel.is_busy() || self.streams.is_awaited()))
                    // The wait for a response begins behind it, and is to be the longer one.
                    .then(|| {
                        now + patience(others()).min(self.settings.limits.response_timeout / 2)
                    }),
            };
            let mut word = Some(word);
            if let Some(until) = until {
                word = word.and_then(|word| self.streams.wait(call, word, until, tunnel.most()));
            }
            if let Some(input) = word.and_then(|word| self.streams.ask(call, word, tunnel)) {
                self.stage.rpc(now, input);
            }
        } else if matches!(word, Word::Request { .. }) {
            // It came too late.
            self.bounce(call, Reason::UpstreamLost);
        }
    }

    /// Answers a call that was not made.
    pub(super) fn bounce(&mut self, call: CallId, reason: Reason) {
        let reset = Reset { reason, started: false };
        self.actions.push_back(Action::Answer(call, Word::Reset(reset)));
    }

    /// Makes the calls that have waited, as far as the tunnel takes them. Returns whether it took any.
    pub(super) fn admit(&mut self, now: Instant) -> bool {
        let mut any = false;
        while let Stage::Open(tunnel) = &self.stage
            && !self.is_suspected()
            && let Some(inputs) = self.streams.next(tunnel)
        {
            inputs.for_each(|input| self.stage.rpc(now, input));
            any = true;
        }
        any
    }
}
