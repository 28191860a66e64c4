//! Decides which workers of a node accept connections.
//!
//! If a client and its agent's tunnel are on different workers, each call wakes two threads, which
//! costs as much as the rest of the call. A new connection also wakes every worker that is
//! listening (thundering herd). Therefore only as many workers accept connections as the node's
//! load requires.

use crate::sys::clock::Clock;
use crate::sys::thread::lock;
use pico_core::Instant;
use std::sync::{Arc, Mutex};
use std::task::Waker;
use std::time::Duration;

/// The load information shared by all workers of a node.
#[derive(Debug)]
pub(crate) struct ConnectionBalancer {
    workers: Vec<WorkerLoad>,
    /// Maximum number of connections per worker.
    connections_per_worker: usize,
    /// Whether any worker has started closing its ports. From then on every worker accepts
    /// connections, because none can rely on another one still listening.
    draining: bool,
}

#[derive(Debug)]
struct WorkerLoad {
    connections: usize,
    /// The worker's recent CPU load in percent of a core, and when that value expires. It has to
    /// expire because an idle worker does not update it.
    load: (u32, Instant),
    /// Whether the worker has stopped accepting because it holds too many connections compared with
    /// the worker that holds the fewest. It resumes when the difference has fallen to half of the
    /// allowed maximum. Without this hysteresis, workers would alternate on every connection.
    has_excess_connections: bool,
    /// Whether the worker is at its limit of TLS handshakes. It queries the balancer again when a
    /// handshake ends.
    is_at_handshake_limit: bool,
    /// Whether the worker is listening for connections or has been woken to listen. Always true for
    /// at least one worker.
    is_listening: bool,
    waker: Waker,
}

/// One worker's handle for querying the connection balancer and reporting its own load.
pub(crate) struct BalancerHandle {
    balancer: Arc<Mutex<ConnectionBalancer>>,
    worker_index: usize,
    last_sample: LoadSample,
    /// The number of consecutive sampling periods in which this worker was saturated.
    saturated_periods: u32,
}

/// A CPU load sample: when it was taken, and the thread's total CPU time at that point.
#[derive(Clone, Copy, Default)]
struct LoadSample {
    at: Instant,
    cpu_time: Duration,
    /// The load in the period that this sample ends.
    load: u32,
}

impl ConnectionBalancer {
    /// Creates a balancer with one waker per worker, which makes that worker poll its listeners.
    /// `connections` is the connection limit per worker.
    pub(crate) fn new(wakers: impl Iterator<Item = Waker>, connections: usize) -> Self {
        let idle = |waker| WorkerLoad {
            connections: 0,
            load: (0, Instant::ZERO),
            has_excess_connections: false,
            is_at_handshake_limit: false,
            is_listening: true,
            waker,
        };
        Self {
            workers: wakers.map(idle).collect(),
            connections_per_worker: connections,
            draining: false,
        }
    }

    /// Returns whether worker `me` should accept now. Also wakes every other worker that should
    /// accept but is not listening.
    fn should_accept(&mut self, me: usize, now: Instant) -> bool {
        let load: u32 = self.workers.iter().map(|worker| worker.load(now)).sum();
        let fewest = self.workers.iter().map(|worker| worker.connections).min().unwrap_or(0);
        let slack = CONNECTION_LEAD_MAX.min(self.connections_per_worker / 8);
        for one in &mut self.workers {
            one.has_excess_connections = one.connections
                > fewest + if one.has_excess_connections { slack / 2 } else { slack };
        }
        let has_capacity = |one: &WorkerLoad| {
            one.connections < self.connections_per_worker && !one.is_at_handshake_limit
        };
        let is_eligible = |one: &WorkerLoad| {
            has_capacity(one) && !one.has_excess_connections && one.load(now) < SATURATED_LOAD
        };
        let all = self.draining || !self.workers.iter().any(is_eligible);
        let mut needed = if load < BUSY_LOAD { 1 } else { load.div_ceil(TARGET_LOAD) };
        let mut accepts = false;
        for (at, worker) in self.workers.iter_mut().enumerate() {
            let chosen = all || needed > 0 && is_eligible(worker);
            needed = needed.saturating_sub(chosen.into());
            if at == me {
                worker.is_listening = chosen;
                accepts = chosen;
            } else if chosen && !std::mem::replace(&mut worker.is_listening, true) {
                worker.waker.wake_by_ref();
            }
        }
        accepts
    }
}

impl WorkerLoad {
    fn load(&self, now: Instant) -> u32 {
        if now < self.load.1 { self.load.0 } else { 0 }
    }
}

impl BalancerHandle {
    /// Creates the handle for the worker with index `worker_index`.
    pub(crate) fn new(balancer: Arc<Mutex<ConnectionBalancer>>, worker_index: usize) -> Self {
        Self { balancer, worker_index, last_sample: LoadSample::default(), saturated_periods: 0 }
    }

    /// Reports this worker's state and returns whether it should listen for connections. If not,
    /// another worker is listening, and this worker is woken when it is needed again.
    pub(crate) fn should_accept(&self, now: Instant, connections: usize, full: bool) -> bool {
        self.update(|me| {
            me.connections = connections;
            me.is_at_handshake_limit = full;
        });
        lock(&self.balancer).should_accept(self.worker_index, now)
    }

    /// Reports this worker's current number of connections.
    pub(crate) fn set_connections(&self, connections: usize) {
        self.update(|me| me.connections = connections);
    }

    /// Reports that this worker is closing a port. From now on every worker accepts until it has
    /// closed its own listeners.
    pub(crate) fn drain(&self, now: Instant) {
        let mut balancer = lock(&self.balancer);
        balancer.draining = true;
        balancer.should_accept(usize::MAX, now);
    }

    /// Samples this worker's CPU load at the start of an event loop turn, at most once per
    /// [`SAMPLE_PERIOD`].
    ///
    /// Returns the time of the previous sample if the worker is saturated and should move
    /// connections to other workers.
    pub(crate) fn sample_load(&mut self, now: Instant) -> Option<Instant> {
        if now.since(self.last_sample.at) < SAMPLE_PERIOD {
            return None;
        }
        self.measure(now, Clock::thread_cpu_time()?)
    }

    fn measure(&mut self, now: Instant, cpu_time: Duration) -> Option<Instant> {
        let last = self.last_sample;
        let load = (cpu_time.saturating_sub(last.cpu_time) * FULL_LOAD).as_nanos()
            / now.since(last.at).as_nanos();
        let load = u32::try_from(load).unwrap_or(FULL_LOAD).min(FULL_LOAD);
        self.last_sample = LoadSample { at: now, cpu_time, load };
        // A tunnel stays on its worker for good, so one busy period must not send it elsewhere. The
        // first period is always busy, because it includes the start of the process.
        let sustained_load = load.min(last.load);
        self.update(|me| me.load = (sustained_load, now + SAMPLE_TTL));
        self.saturated_periods = if load < SATURATED_LOAD { 0 } else { self.saturated_periods + 1 };
        if self.saturated_periods < SHED_AFTER_PERIODS {
            return None;
        }
        self.saturated_periods = 0;
        let balancer = lock(&self.balancer);
        balancer.workers.iter().any(|worker| worker.load(now) < TARGET_LOAD).then_some(last.at)
    }

    fn update(&self, change: impl FnOnce(&mut WorkerLoad)) {
        lock(&self.balancer).workers.get_mut(self.worker_index).map(change);
    }
}

/// The CPU load, in percent of a core, that each accepting worker should carry. Once one worker is
/// not enough, the node's total load divided by this value gives the number of workers that accept.
const TARGET_LOAD: u32 = 50;
/// The node's total CPU load, in percent of a core, at which more than one worker starts to accept
/// connections.
const BUSY_LOAD: u32 = 80;
/// The CPU load, in percent of a core, at which a worker is saturated and stops accepting
/// connections.
const SATURATED_LOAD: u32 = 90;
/// The CPU load of a fully used core, in percent.
const FULL_LOAD: u32 = 100;
/// The interval over which a worker's CPU load is measured.
const SAMPLE_PERIOD: Duration = Duration::from_millis(100);
/// How long a load sample remains valid.
const SAMPLE_TTL: Duration = Duration::from_millis(300);
/// The number of consecutive sampling periods that a worker must be saturated before it asks
/// connections to move to other workers.
const SHED_AFTER_PERIODS: u32 = 10;
/// A worker stops accepting once it holds this many connections more than the worker with the
/// fewest. The imbalance is limited because idle connections may become active later, and not all
/// of them can be moved to another worker.
const CONNECTION_LEAD_MAX: usize = 256;

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicBool, Ordering};
    use std::task::Wake;

    #[derive(Default)]
    struct Woken(AtomicBool);

    impl Wake for Woken {
        fn wake(self: Arc<Self>) {
            self.0.store(true, Ordering::Relaxed);
        }
    }

    fn held(handle: &BalancerHandle) -> usize {
        lock(&handle.balancer).workers[handle.worker_index].connections
    }

    /// Simulates the drivers of a node: a worker that is not listening queries the balancer only
    /// after being woken.
    struct Node {
        workers: Vec<(BalancerHandle, Arc<Woken>, bool)>,
        now: Instant,
    }

    impl Node {
        fn new(workers: usize, connections: usize) -> Self {
            let woken: Vec<Arc<Woken>> = (0..workers).map(|_| Arc::default()).collect();
            let balancer =
                ConnectionBalancer::new(woken.iter().cloned().map(Waker::from), connections);
            let balancer = Arc::new(Mutex::new(balancer));
            let handle =
                |(at, woken)| (BalancerHandle::new(Arc::clone(&balancer), at), woken, true);
            Self {
                workers: woken.into_iter().enumerate().map(handle).collect(),
                now: Instant::ZERO,
            }
        }

        /// Returns the workers that would accept a new connection now.
        fn accepting(&mut self) -> Vec<usize> {
            for _ in 0..2 {
                for (handle, woken, listens) in &mut self.workers {
                    if woken.0.swap(false, Ordering::Relaxed) || *listens {
                        *listens = handle.should_accept(self.now, held(handle), false);
                    }
                }
            }
            (0..self.workers.len()).filter(|at| self.workers[*at].2).collect()
        }

        /// Runs one sampling period with the given loads on the first workers, and returns the
        /// workers that should shed connections.
        fn run(&mut self, loads: &[u32]) -> Vec<usize> {
            self.now = self.now + SAMPLE_PERIOD;
            let all = 0..self.workers.len();
            let sheds = |at: &usize| {
                let handle = &mut self.workers[*at].0;
                let load = loads.get(*at).map_or(0, |load| *load);
                handle
                    .measure(self.now, handle.last_sample.cpu_time + SAMPLE_PERIOD * load / 100)
                    .is_some()
            };
            all.filter(sheds).collect()
        }
    }

    #[test]
    fn accepting_workers_scale_with_load_and_exclude_saturated_workers() {
        let mut node = Node::new(8, 65_536);
        assert_eq!(node.accepting(), [0]);
        for (loads, accepting) in [
            (&[79, 0, 0, 0][..], &[0][..]),
            (&[80, 0, 0, 0], &[0, 1]),
            (&[100, 0, 0, 0], &[1, 2]),
            (&[100, 100, 50, 0], &[2, 3, 4, 5, 6]),
            (&[100; 8], &[0, 1, 2, 3, 4, 5, 6, 7]),
        ] {
            node.run(loads);
            node.run(loads);
            assert_eq!(node.accepting(), accepting, "{loads:?}");
        }
        node.now = node.now + SAMPLE_TTL;
        assert_eq!(node.accepting(), [0]);
    }

    #[test]
    fn one_busy_period_sends_no_connection_to_another_worker() {
        let mut node = Node::new(2, 65_536);
        for load in [100, 10, 100, 10] {
            node.run(&[load]);
            assert_eq!(node.accepting(), [0]);
        }
    }

    #[test]
    fn connections_are_spread_evenly_within_the_per_worker_limit() {
        for (limit, slack) in [(65_536, 256), (80, 10), (4, 0)] {
            let mut node = Node::new(3, limit);
            let mut turns = Vec::new();
            for _ in 0..3 * limit.min(1_000) {
                let [at] = node.accepting()[..] else { panic!("expected one accepting worker") };
                turns.push(at);
                let handle = &node.workers[at].0;
                handle.set_connections(held(handle) + 1);
                let held = || node.workers.iter().map(|worker| held(&worker.0));
                assert!(held().max().unwrap() <= held().min().unwrap() + slack + 1);
                assert!(held().all(|held| held <= limit));
            }
            let accepted = turns.len();
            turns.dedup();
            assert!(turns.len() * slack / 2 <= accepted, "workers alternate too often");
        }
    }

    #[test]
    fn other_workers_accept_when_a_worker_is_full_or_draining() {
        let mut node = Node::new(4, 65_536);
        assert_eq!(node.accepting(), [0]);
        node.workers[0].2 = node.workers[0].0.should_accept(node.now, 0, true);
        node.run(&[0]);
        node.now = node.now + SAMPLE_TTL;
        assert_eq!(node.accepting(), [1]);
        node.workers[1].0.drain(node.now);
        assert_eq!(node.accepting(), [0, 1, 2, 3]);
    }

    #[test]
    fn saturated_worker_sheds_connections_only_if_another_has_capacity() {
        let shed = |loads: &[u32]| {
            let mut node = Node::new(2, 65_536);
            (1..=20).filter(|_| node.run(loads) == [0]).collect::<Vec<_>>()
        };
        assert_eq!(shed(&[95, 40]), [10, 20]);
        assert!(shed(&[85, 0]).is_empty());
        assert!(!shed(&[95, 60]).contains(&20));
    }
}
