//! Which workers of a node accept connections (`spec/limits.md`, "Workers").
//!
//! A call between two threads wakes each of them once, which costs as much as all else, and a new
//! connection wakes all who wait for one. So as few accept as the node's load needs.

use crate::clock::Clock;
use pico_core::Instant;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Waker;
use std::time::Duration;

/// What the workers of a node know of each other.
#[derive(Debug)]
pub(crate) struct ConnectionBalancer {
    workers: Vec<WorkerLoad>,
    /// Connections that each may hold.
    limit: usize,
    /// No agent is asked to move before then: each move leaves a tunnel behind, with its long calls.
    moves_after: Instant,
    /// Whether one of them has closed a port, and cannot be counted on.
    draining: bool,
}

#[derive(Debug)]
struct WorkerLoad {
    connections: usize,
    /// Hundredths of a core that it has used of late, and until when that is believed: one that has
    /// nothing to do does not say so.
    load: (u32, Instant),
    /// Whether it has so many more than another that it rests until that has half caught up: else they
    /// would take turns for each connection.
    ahead: bool,
    /// Whether it can begin no more handshakes. It asks again when it can.
    full: bool,
    /// Whether it waits for connections, or was woken to. That is always so of at least one.
    listens: bool,
    waker: Waker,
}

/// How one worker asks the balancer, and tells it of itself.
pub(crate) struct BalancerHandle {
    balancer: Arc<Mutex<ConnectionBalancer>>,
    me: usize,
    measured: LoadSample,
    /// For how many periods in a row it has been saturated.
    saturated: u32,
}

/// When a load was measured last, in which turn, and how long the thread had run by then.
#[derive(Clone, Copy, Default)]
struct LoadSample {
    at: Instant,
    turn: u64,
    ran: Duration,
}

impl ConnectionBalancer {
    /// That of workers who may hold so many connections each, and are woken so to look at their ports.
    pub(crate) fn new(wakers: impl Iterator<Item = Waker>, connections: usize) -> Self {
        let idle = |waker| WorkerLoad {
            connections: 0,
            load: (0, Instant::ZERO),
            ahead: false,
            full: false,
            listens: true,
            waker,
        };
        Self {
            workers: wakers.map(idle).collect(),
            limit: connections,
            moves_after: Instant::ZERO,
            draining: false,
        }
    }

    /// Whether this worker is to accept now. Whoever else is, and does not listen, is woken.
    fn accepts(&mut self, me: usize, now: Instant) -> bool {
        let load: u32 = self.workers.iter().map(|worker| worker.load(now)).sum();
        let fewest = self.workers.iter().map(|worker| worker.connections).min().unwrap_or(0);
        let slack = SLACK.min(self.limit / 8);
        for one in &mut self.workers {
            one.ahead = one.connections > fewest + if one.ahead { slack / 2 } else { slack };
        }
        let has_room = |one: &WorkerLoad| one.connections < self.limit && !one.full;
        let is_fit = |one: &WorkerLoad| has_room(one) && !one.ahead && one.load(now) < SATURATED;
        let all = self.draining || !self.workers.iter().any(is_fit);
        let mut needed = if load < BUSY { 1 } else { load.div_ceil(HALF) };
        let mut accepts = false;
        for (at, worker) in self.workers.iter_mut().enumerate() {
            let chosen = all || needed > 0 && is_fit(worker);
            needed = needed.saturating_sub(chosen.into());
            if at == me {
                (worker.listens, accepts) = (chosen, chosen);
            } else if chosen && !std::mem::replace(&mut worker.listens, true) {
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
    /// The worker in this place.
    pub(crate) fn new(balancer: Arc<Mutex<ConnectionBalancer>>, me: usize) -> Self {
        Self { balancer, me, measured: LoadSample::default(), saturated: 0 }
    }

    /// Whether it is to wait for connections. If not, another does, and it is woken when it is to again.
    pub(crate) fn accepts(&self, now: Instant, connections: usize, full: bool) -> bool {
        self.tell(|me| (me.connections, me.full) = (connections, full));
        self.lock().accepts(self.me, now)
    }

    /// Which of the clients and agents that it has served of late are to go on by other connections: a
    /// quarter, which is another from turn to turn because some cannot go. Agents only where there is no
    /// client; and never the last, which would gain nothing.
    pub(crate) fn shed<T>(
        &self,
        clients: Vec<T>,
        agents: Vec<T>,
    ) -> impl Iterator<Item = T> + use<T> {
        let (LoadSample { at: now, turn, .. }, mut balancer) = (self.measured, self.lock());
        let some = match (clients.len(), agents.len()) {
            (0, 2..) if now >= balancer.moves_after => {
                balancer.moves_after = now + MOVE_PAUSE;
                agents
            }
            (0, _) | (1, 0) => Vec::new(),
            _ => clients,
        };
        let first = usize::try_from(turn).unwrap_or(0) % some.len().clamp(1, 4);
        some.into_iter().skip(first).step_by(4)
    }

    /// It has so many connections.
    pub(crate) fn holds(&self, connections: usize) {
        self.tell(|me| me.connections = connections);
    }

    /// It closes a port: from now on all accept, until they have closed theirs.
    pub(crate) fn drain(&self, now: Instant) {
        let mut balancer = self.lock();
        balancer.draining = true;
        balancer.accepts(usize::MAX, now);
    }

    /// A turn begins. If some of its connections are to go to other workers, returns the turn since which
    /// they have been in use.
    pub(crate) fn begin(&mut self, now: Instant, turn: u64) -> Option<u64> {
        if now.since(self.measured.at) < PERIOD {
            return None;
        }
        self.measure(now, turn, Clock::thread_time()?)
    }

    fn measure(&mut self, now: Instant, turn: u64, ran: Duration) -> Option<u64> {
        let last = std::mem::replace(&mut self.measured, LoadSample { at: now, turn, ran });
        let load =
            (ran.saturating_sub(last.ran) * WHOLE).as_nanos() / now.since(last.at).as_nanos();
        let load = u32::try_from(load).unwrap_or(WHOLE).min(WHOLE);
        self.tell(|me| me.load = (load, now + BELIEVED));
        self.saturated = if load < SATURATED { 0 } else { self.saturated + 1 };
        if self.saturated < PATIENCE {
            return None;
        }
        self.saturated = 0;
        self.lock().workers.iter().any(|worker| worker.load(now) < HALF).then_some(last.turn)
    }

    fn tell(&self, change: impl FnOnce(&mut WorkerLoad)) {
        self.lock().workers.get_mut(self.me).map(change);
    }

    fn lock(&self) -> MutexGuard<'_, ConnectionBalancer> {
        self.balancer.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Loads, in hundredths of a core: what each worker is counted on for, once one is not enough; from which
/// on that is so; and at which one has no time for more.
const HALF: u32 = 50;
const BUSY: u32 = 80;
const SATURATED: u32 = 90;
const WHOLE: u32 = 100;
/// Over how long a load is measured, and for how long it is believed.
const PERIOD: Duration = Duration::from_millis(100);
const BELIEVED: Duration = Duration::from_millis(300);
/// Periods for which a worker is saturated before it lets connections go.
const PATIENCE: u32 = 10;
/// How long no other agents are asked to move when some were.
const MOVE_PAUSE: Duration = Duration::from_mins(10);
/// Connections that a worker may have more than another, and still accept: those that are quiet now may
/// be busy later, and not all can be asked to go.
const SLACK: usize = 256;

#[cfg(test)]
mod tests {
    use super::*;
    use std::ops::Range;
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
        handle.lock().workers[handle.me].connections
    }

    /// Workers as their drivers have them: who does not listen asks nothing before it is woken.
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

        /// Who would accept one who connects now.
        fn accepting(&mut self) -> Vec<usize> {
            for _ in 0..2 {
                for (handle, woken, listens) in &mut self.workers {
                    if woken.0.swap(false, Ordering::Relaxed) || *listens {
                        *listens = handle.accepts(self.now, held(handle), false);
                    }
                }
            }
            (0..self.workers.len()).filter(|at| self.workers[*at].2).collect()
        }

        /// The first workers have these loads for a period. Returns who is to let connections go.
        fn run(&mut self, loads: &[u32]) -> Vec<usize> {
            self.now = self.now + PERIOD;
            let all = 0..self.workers.len();
            let sheds = |at: &usize| {
                let (handle, load) =
                    (&mut self.workers[*at].0, loads.get(*at).map_or(0, |load| *load));
                handle.measure(self.now, 0, handle.measured.ran + PERIOD * load / 100).is_some()
            };
            all.filter(sheds).collect()
        }
    }

    #[test]
    fn as_many_accept_as_the_load_needs_and_none_who_is_saturated() {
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
            assert_eq!(node.accepting(), accepting, "{loads:?}");
        }
        node.now = node.now + BELIEVED;
        assert_eq!(node.accepting(), [0]);
    }

    #[test]
    fn connections_are_spread_before_a_worker_has_many_or_is_full() {
        for (limit, slack) in [(65_536, 256), (80, 10), (4, 0)] {
            let (mut node, mut turns) = (Node::new(3, limit), Vec::new());
            for _ in 0..3 * limit.min(1_000) {
                let [at] = node.accepting()[..] else { panic!("one at a time") };
                turns.push(at);
                let handle = &node.workers[at].0;
                handle.holds(held(handle) + 1);
                let held = || node.workers.iter().map(|worker| held(&worker.0));
                assert!(held().max().unwrap() <= held().min().unwrap() + slack + 1);
                assert!(held().all(|held| held <= limit));
            }
            let accepted = turns.len();
            turns.dedup();
            assert!(turns.len() * slack / 2 <= accepted, "each accepts many in a row");
        }
    }

    #[test]
    fn others_accept_when_one_is_full_or_closes_a_port() {
        let mut node = Node::new(4, 65_536);
        assert_eq!(node.accepting(), [0]);
        node.workers[0].2 = node.workers[0].0.accepts(node.now, 0, true);
        node.run(&[0]);
        node.now = node.now + BELIEVED;
        assert_eq!(node.accepting(), [1]);
        node.workers[1].0.drain(node.now);
        assert_eq!(node.accepting(), [0, 1, 2, 3]);
    }

    #[test]
    fn one_that_stays_saturated_lets_connections_go_while_another_has_time() {
        let shed = |loads: &[u32]| {
            let mut node = Node::new(2, 65_536);
            (1..=20).filter(|_| node.run(loads) == [0]).collect::<Vec<_>>()
        };
        assert_eq!(shed(&[95, 40]), [10, 20]);
        assert!(shed(&[85, 0]).is_empty());
        assert!(!shed(&[95, 60]).contains(&20));
    }

    #[test]
    fn a_quarter_of_its_clients_go_and_agents_seldom() {
        let mut node = Node::new(2, 65_536);
        let mut shed = |at: usize, minutes, clients: Range<u8>, agents: Range<u8>| {
            let handle = &mut node.workers[at].0;
            (handle.measured.at, handle.measured.turn) =
                (node.now + Duration::from_mins(minutes), minutes);
            handle.shed(clients.collect(), agents.collect()).collect::<Vec<_>>()
        };
        assert_eq!(shed(0, 0, 0..8, 10..12), [0, 4]);
        assert_eq!(shed(0, 1, 0..8, 10..12), [1, 5]);
        assert_eq!(shed(0, 3, 0..1, 10..11), [0]);
        assert!(shed(0, 3, 0..1, 0..0).is_empty() && shed(0, 3, 0..0, 10..11).is_empty());
        assert_eq!(shed(0, 4, 0..0, 10..12), [10]);
        assert!(shed(1, 13, 0..0, 10..12).is_empty());
        assert_eq!(shed(1, 15, 0..0, 10..12), [11]);
    }
}
