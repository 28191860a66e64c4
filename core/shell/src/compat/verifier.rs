//! The token verifier, with the released message type.

use crate::auth::{AuthPort, Timer, verifier};
use pico_core::host::{Address, App, Event, Input, Io, Raw};
use pico_core::id::ConnId;
use pico_core::server::Letter;
use pico_core::{Instant, Machine as _};
use std::sync::Arc;

/// Verifies the tokens presented to a node. It exchanges messages with the workers and owns no
/// connections.
pub struct Verifier {
    io: Io<Self>,
    inner: verifier::Verifier,
}

impl Verifier {
    /// Creates a verifier that neither fetches keys nor saves revocations.
    pub fn offline(now: Instant, ports: Vec<Arc<AuthPort>>, workers: u16) -> Self {
        let inner = verifier::Verifier::offline(now, ports, workers);
        let mut verifier = Self { io: Io::default(), inner };
        verifier.io.clock.advance(now);
        verifier.settle();
        verifier
    }
}

impl App for Verifier {
    type Machine = Raw;
    type Own = ();
    type Key = Timer;
    type Letter = Letter;

    fn io(&self) -> &Io<Self> {
        &self.io
    }

    fn io_mut(&mut self) -> &mut Io<Self> {
        &mut self.io
    }

    fn react(&mut self, input: Input<Letter>) {
        if let Some(input) = input.translate(|letter| letter.into_message(Address::Verifier)) {
            self.inner.handle(self.io.clock.now(), input);
        }
    }

    fn act(&mut self, _: ConnId, _: Event) {}

    fn fire(&mut self, _: Timer) {
        self.inner.tick(self.io.clock.now());
    }

    fn settle(&mut self) {
        while let Some(action) = self.inner.poll() {
            self.io.actions.extend(action.translate(Letter::from_message));
        }
        // One timer stands for all timers of the wrapped verifier.
        if let Some(deadline) = self.inner.deadline() {
            self.io.timers.set(Timer::Clock, deadline);
        }
    }
}
