//! The trait that every state machine implements, and the event loop that drives it.

use crate::basics::prelude::*;
use crate::basics::time::Instant;

/// A sans-IO state machine: it consumes timestamped inputs and produces actions.
///
/// Every implementation follows three rules:
///
/// 1. Input enters only through [`handle`](Self::handle) and [`tick`](Self::tick).
/// 2. Output leaves only through [`poll`](Self::poll) or an [`Outbox`](crate::Outbox).
/// 3. All other methods take `&self`.
///
/// An execution is therefore fully described by a list of `(Instant, Input)` pairs, which tests can
/// replay and shrink.
pub trait Machine {
    /// The events that the machine consumes.
    type Input;
    /// The operations that the machine requests.
    type Action;

    /// Processes one input. This method never fails: a misbehaving peer results in an action that
    /// carries a [`Reason`](crate::Reason).
    fn handle(&mut self, now: Instant, input: Self::Input);

    /// Fires the timers that have expired at `now`. Early and repeated ticks have no effect.
    fn tick(&mut self, now: Instant);

    /// Returns the next pending action. Call this until it returns `None` before waiting for I/O.
    fn poll(&mut self) -> Option<Self::Action>;

    /// Returns when [`tick`](Self::tick) must next be called, or `None` if no timer is set.
    fn deadline(&self) -> Option<Instant>;
}

/// Pops the next action. If the queue is empty and the machine is `idle`, frees the queue's memory.
#[inline]
pub(crate) fn next_action<A>(actions: &mut VecDeque<A>, idle: bool) -> Option<A> {
    if !actions.is_empty() {
        return actions.pop_front();
    }
    if idle && actions.capacity() > 0 {
        *actions = VecDeque::new();
    }
    // Reset the ring buffer so that the next action reuses the first slot, which is in the CPU
    // cache.
    actions.clear();
    None
}

/// The driver's side of one event loop iteration: it supplies inputs and executes actions.
///
/// Both methods receive the machine so that the driver can query how much to read
/// ([`Host::read_capacity`](crate::host::Host::read_capacity)) and what to write
/// ([`Host::outbox`](crate::host::Host::outbox)).
pub trait Driver<M: Machine> {
    /// Returns the next input, or `None` if no more input is ready.
    fn next(&mut self, machine: &M) -> Option<M::Input>;

    /// Executes one action. Its result, if any, is reported as a later input.
    fn act(&mut self, machine: &M, action: M::Action);
}

/// Runs one event loop iteration and returns the machine's next deadline.
///
/// Ticks the machine, then alternates between feeding it inputs and executing its actions until
/// there are none of either. Actions are executed only after all ready inputs have been handled, so
/// their output is batched into one write.
///
/// The runtimes, the simulator and the fuzz targets all call this function. They differ only in
/// their [`Driver`].
pub fn drive<M: Machine>(
    machine: &mut M,
    now: Instant,
    driver: &mut impl Driver<M>,
) -> Option<Instant> {
    machine.tick(now);
    loop {
        let mut moved = false;
        while let Some(input) = driver.next(machine) {
            machine.handle(now, input);
            moved = true;
        }
        while let Some(action) = machine.poll() {
            driver.act(machine, action);
            // An action can make more input ready (a write produces `Sent`), so loop again.
            moved = true;
        }
        if !moved {
            return machine.deadline();
        }
    }
}
