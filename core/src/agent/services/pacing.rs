//! Paces the new HTTP/1 connections that one client's requests open to a service.
//!
//! A browser opens six connections to a server, and development servers have a `listen` backlog for
//! just that many. Over HTTP/2, the same browser sends all requests at once. The kernel completes a
//! connection before the service accepts it, so only a response proves that it has left the backlog.
//!
//! Each client can therefore have six unanswered connections. It gets more, in small steps, if the
//! service seems to work on its requests instead of queuing them:
//!
//! - The service has not responded for a while, as with long polls.
//! - The service is slow, but responds out of order, or its latency does not grow with the number
//!   of requests. TCP Vegas detects a queue in the latter way.
//! - The service is very slow for some requests, and has responded out of order before.

use crate::agent::backends::BackendKey;
use crate::agent::calls::CallId;
use crate::basics::prelude::*;
use crate::basics::time::Instant;

/// A client's address, and the backend to which it sends requests.
pub(super) type Client = (BackendKey, IpAddr);

/// Decides when calls may open a connection.
#[derive(Default, Debug)]
pub(super) struct Pacer {
    /// The clients that have calls in `tickets`.
    bursts: BTreeMap<Client, Burst>,
    /// The calls that wait for their turn, or whose connection is unanswered.
    tickets: BTreeMap<CallId, (Client, Ticket)>,
    next_ticket: Ticket,
}

/// The position of a call in the order of arrival, which is also the order of the dials.
type Ticket = u64;

/// The calls of one client that need a new connection.
#[derive(Debug)]
struct Burst {
    waiting: BTreeMap<Ticket, CallId>,
    /// The connections that may still be in the service's backlog.
    unanswered: BTreeMap<Ticket, Dial>,
    /// When the service last accepted a connection, or the client was last below its limit.
    progressed_at: Instant,
    /// The shortest time from a dial to its response.
    min_latency: Duration,
    /// An estimate of how many requests the service has handled without queuing them.
    concurrency: usize,
    /// Whether a response has overtaken another, which a single-threaded service cannot cause.
    has_reordered: bool,
}

#[derive(Debug)]
struct Dial {
    call: CallId,
    started_at: Instant,
    is_connected: bool,
}

impl Pacer {
    /// Queues a call that needs a new connection.
    pub(super) fn enqueue(&mut self, now: Instant, client: Client, call: CallId) {
        self.forget(call);
        let ticket = self.next_ticket;
        self.next_ticket += 1;
        self.tickets.insert(call, (client, ticket));
        self.bursts.entry(client).or_insert_with(|| Burst::new(now)).waiting.insert(ticket, call);
    }

    /// Records that a client's [next call](Self::next_waiting) starts to dial.
    pub(super) fn start_dial(&mut self, now: Instant, client: Client) {
        let Some(burst) = self.bursts.get_mut(&client) else { return };
        if burst.unanswered.len() < UNANSWERED_MAX {
            burst.progressed_at = now;
        }
        if let Some((ticket, call)) = burst.waiting.pop_first() {
            burst.unanswered.insert(ticket, Dial { call, started_at: now, is_connected: false });
        }
    }

    /// Records that the kernel has completed a call's connection.
    pub(super) fn on_connected(&mut self, call: CallId) {
        if let Some((client, ticket)) = self.tickets.get(&call)
            && let Some(burst) = self.bursts.get_mut(client)
            && let Some(dial) = burst.unanswered.get_mut(ticket)
        {
            dial.is_connected = true;
        }
    }

    /// Records that the service has accepted a call's connection. Returns the client that may
    /// continue.
    pub(super) fn on_accepted(&mut self, now: Instant, call: CallId) -> Option<Client> {
        let (client, ticket) = *self.tickets.get(&call)?;
        let burst = self.bursts.get_mut(&client)?;
        let latency = now.since(burst.unanswered.get(&ticket)?.started_at);
        let mut overtaken = 0;
        // A backlog is a FIFO queue, so the service has also accepted the earlier connections.
        for (_, dial) in burst.unanswered.extract_if(..ticket, |_, dial| dial.is_connected) {
            self.tickets.remove(&dial.call);
            overtaken += 1;
        }
        burst.record_response(now, latency, overtaken);
        self.forget(call);
        Some(client)
    }

    /// Forgets a call that could not connect. Returns the calls that fail with it: those that wait
    /// behind it, unless their client has reached the service.
    pub(super) fn on_unreachable(&mut self, call: CallId) -> Vec<CallId> {
        let burst = self.tickets.get(&call).and_then(|(client, _)| self.bursts.get(client));
        let mut failed = Vec::new();
        if let Some(burst) = burst.filter(|burst| burst.connecting() == burst.unanswered.len()) {
            failed.extend(burst.waiting.values().copied());
        }
        self.forget(call);
        for waiting in &failed {
            self.forget(*waiting);
        }
        failed
    }

    /// Forgets a call that no longer needs or has a new connection.
    pub(super) fn forget(&mut self, call: CallId) {
        let Some((client, ticket)) = self.tickets.remove(&call) else { return };
        let Some(burst) = self.bursts.get_mut(&client) else { return };
        burst.waiting.remove(&ticket);
        burst.unanswered.remove(&ticket);
        if burst.waiting.is_empty() && burst.unanswered.is_empty() {
            self.bursts.remove(&client);
        }
    }

    /// Returns the clients with waiting calls, and how many connections each may open beyond its
    /// limit. Call this once per [`STEP_INTERVAL`].
    pub(super) fn step(&mut self, now: Instant) -> Vec<(Client, usize)> {
        let blocked = self.bursts.iter_mut().filter(|(_, burst)| !burst.waiting.is_empty());
        blocked.map(|(client, burst)| (*client, burst.step(now))).collect()
    }

    /// Returns the call of a client that has waited longest.
    pub(super) fn next_waiting(&self, client: Client) -> Option<CallId> {
        self.bursts.get(&client)?.waiting.values().next().copied()
    }

    /// Returns `true` if a client has reached its limit of unanswered connections.
    pub(super) fn is_at_limit(&self, client: Client) -> bool {
        self.bursts.get(&client).is_some_and(|burst| burst.unanswered.len() >= UNANSWERED_MAX)
    }
}

impl Burst {
    const fn new(now: Instant) -> Self {
        Self {
            waiting: BTreeMap::new(),
            unanswered: BTreeMap::new(),
            progressed_at: now,
            min_latency: Duration::MAX,
            concurrency: 0,
            has_reordered: false,
        }
    }

    /// Records a response that has arrived before those of `overtaken` earlier connections.
    fn record_response(&mut self, now: Instant, latency: Duration, overtaken: usize) {
        self.progressed_at = now;
        self.min_latency = self.min_latency.min(latency);
        let was_queued = overtaken == 0 && latency > self.min_latency + self.min_latency / 4;
        let is_fast = self.min_latency < FAST_LATENCY;
        self.has_reordered |= overtaken > 0;
        // A few cheap requests, such as health checks, make the shortest latency meaningless.
        let is_slow_request = self.has_reordered && latency >= SLOW_LATENCY;
        if is_slow_request || !(was_queued || is_fast) {
            self.concurrency += 1 + overtaken;
        } else {
            self.concurrency = self.concurrency.saturating_sub(1);
        }
    }

    /// Returns how many connections the client may open beyond its limit.
    fn step(&mut self, now: Instant) -> usize {
        if now.since(self.progressed_at) >= SILENCE_MAX {
            self.concurrency = self.concurrency.max(self.unanswered.len());
        }
        if self.unanswered.len() >= self.concurrency * 2 {
            return 0;
        }
        // Dials do not complete while the backlog is full, which stops the growth.
        self.concurrency.div_ceil(GROWTH_DIVISOR).saturating_sub(self.connecting())
    }

    fn connecting(&self) -> usize {
        self.unanswered.values().filter(|dial| !dial.is_connected).count()
    }
}

/// The number of connections that a browser opens to one server. On Linux, that many fit the
/// backlog of 5 that Python's servers have.
const UNANSWERED_MAX: usize = 6;
/// The time without a response after which a service is assumed to have accepted its connections.
/// It exceeds the time that a slow single-threaded server needs for one file.
const SILENCE_MAX: Duration = Duration::from_millis(500);
/// A service that responds within this time releases enough calls with its responses. More
/// connections would overflow its backlog whenever it pauses.
const FAST_LATENCY: Duration = Duration::from_millis(40);
/// A latency that six requests for files do not reach at a threaded development server, which needs
/// less than 10 ms for each.
const SLOW_LATENCY: Duration = Duration::from_millis(150);
/// The time between two steps, in which a service can accept the connections of the first.
pub(super) const STEP_INTERVAL: Duration = Duration::from_millis(20);
/// A step adds this fraction of the estimated concurrency, so that 1,000 connections take a second.
const GROWTH_DIVISOR: usize = 8;
