//! The state that all parts of a manager use: the clocks, the records and the action queue.

use super::crypto::Crypto;
use super::message::{Action, Event};
use super::options::Options;
use super::peers::Peers;
use super::schedule::Schedule;
use super::session::Context;
use super::store::{Change, OrderClaim, Store};
use crate::basics::prelude::*;
use crate::basics::seed::Rng;
use crate::basics::time::{Instant, Monotonic};
use crate::basics::unix_time::UnixTime;

/// The number of this node's writes that are remembered until the host reports them back.
const UNCONFIRMED_WRITES_MAX: usize = 256;

pub(super) struct NodeState {
    pub(super) options: Options,
    pub(super) crypto: Box<dyn Crypto + Send + Sync>,
    pub(super) rng: Rng,
    pub(super) clock: Monotonic,
    pub(super) store: Store,
    /// The other live nodes.
    pub(super) live_nodes: BTreeSet<String>,
    /// The claim that remains between tasks while an order waits for a slow DNS command.
    pub(super) parked_claim: Option<OrderClaim>,
    pub(super) actions: VecDeque<Action>,
    /// The latest reading of the wall clock, and when it was received.
    clock_reading: Option<(UnixTime, Instant)>,
    started: Instant,
    unconfirmed_writes: VecDeque<(Bytes, Option<Bytes>)>,
    last_id: u64,
}

impl NodeState {
    pub(super) fn new(options: Options, crypto: Box<dyn Crypto + Send + Sync>, rng: Rng) -> Self {
        Self {
            store: Store::new(&options.directory, &options.node),
            options,
            crypto,
            rng,
            clock: Monotonic::default(),
            live_nodes: BTreeSet::new(),
            parked_claim: None,
            actions: VecDeque::new(),
            clock_reading: None,
            started: Instant::ZERO,
            unconfirmed_writes: VecDeque::new(),
            last_id: 0,
        }
    }

    /// Sets the wall clock. Returns false if the reading only confirms the extrapolated time.
    pub(super) fn set_unix_time(&mut self, unix_time: UnixTime) -> bool {
        if self.clock_reading.is_none() {
            self.started = self.clock.now();
        } else if self.unix_time().abs_diff(unix_time.as_unix()) <= 1 {
            return false;
        }
        self.clock_reading = Some((unix_time, self.clock.now()));
        true
    }

    /// Applies a record from the host.
    pub(super) fn receive_record(&mut self, key: Bytes, value: Option<Bytes>) {
        let record = (key, value);
        if let Some(position) = self.unconfirmed_writes.iter().position(|own| *own == record) {
            self.unconfirmed_writes.remove(position);
            // The echo of a write must not undo a later write to the same key.
            if self.unconfirmed_writes.iter().skip(position).any(|(key, _)| *key == record.0) {
                return;
            }
        }
        self.apply(&record.0, record.1.as_deref());
    }

    /// Applies a change of this node, and asks the host to replicate it.
    pub(super) fn write(&mut self, change: &Change<'_>) {
        let (key, value, expires) = self.store.encode(change, self.unix_time());
        if self.unconfirmed_writes.len() == UNCONFIRMED_WRITES_MAX {
            self.unconfirmed_writes.pop_front();
        }
        self.unconfirmed_writes.push_back((key.clone(), value.clone()));
        self.actions.push_back(Action::Write { key: key.clone(), value: value.clone(), expires });
        self.apply(&key, value.as_deref());
    }

    pub(super) fn certificates_changed(&mut self) {
        if !self.actions.contains(&Action::CertificatesChanged) {
            self.actions.push_back(Action::CertificatesChanged);
        }
    }

    pub(super) fn log(&mut self, event: Event) {
        self.actions.push_back(Action::Event(event));
    }

    /// Returns an ID for a request, a command or a flush.
    pub(super) const fn next_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    pub(super) fn context(&mut self) -> Context<'_> {
        let now = self.unix_time();
        Context { options: &self.options, crypto: &mut *self.crypto, now }
    }

    pub(super) const fn has_unix_time(&self) -> bool {
        self.clock_reading.is_some()
    }

    pub(super) fn uptime(&self) -> Duration {
        self.clock.now() - self.started
    }

    /// Returns the time in Unix seconds.
    pub(super) fn unix_time(&self) -> u64 {
        self.unix_time_at(self.clock.now())
    }

    /// Converts an instant to Unix seconds.
    pub(super) fn unix_time_at(&self, at: Instant) -> u64 {
        let (unix_time, read) =
            self.clock_reading.unwrap_or((UnixTime::from_unix(0), Instant::ZERO));
        (unix_time.as_unix() + (at - read).as_secs()).saturating_sub((read - at).as_secs())
    }

    /// Converts Unix seconds to an instant. Times before the latest reading become the time of that
    /// reading.
    pub(super) fn instant_of(&self, time: u64) -> Instant {
        let (unix_time, read) =
            self.clock_reading.unwrap_or((UnixTime::from_unix(0), Instant::ZERO));
        read + Duration::from_secs(time.saturating_sub(unix_time.as_unix()))
    }

    pub(super) fn schedule(&self) -> Schedule<'_> {
        Schedule {
            store: &self.store,
            now: self.unix_time(),
            started: self.unix_time_at(self.started),
        }
    }

    pub(super) fn peers(&self) -> Peers<'_> {
        let store = &self.store;
        let node = &self.options.node;
        let live_nodes = &self.live_nodes;
        Peers { store, node, live_nodes, now: self.clock.now() }
    }

    fn apply(&mut self, key: &[u8], value: Option<&[u8]>) {
        if self.store.apply(&*self.crypto, self.clock.now(), key, value) {
            self.certificates_changed();
        }
    }
}
