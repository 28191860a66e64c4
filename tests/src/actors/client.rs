//! A simulated client that uses either HTTP/1.1 or HTTP/2.

use super::http1_client::Http1Client;
use super::http2_client::Http2Client;
use super::record::{ActorClock, Record, Stray};
use super::workload::ClientConfig;
use core::time::Duration;
use pico_core::host::{Action, Host, Input};
use pico_core::id::ConnId;
use pico_core::{Instant, Machine, Outbox, Seed};

/// A simulated client that can have several requests in flight.
#[derive(Debug)]
pub enum Client {
    /// An HTTP/1.1 client: each request has its own connection or is pipelined on one.
    Http1(Box<Http1Client>),
    /// An HTTP/2 client: requests are multiplexed on shared connections.
    Http2(Box<Http2Client>),
}

impl Client {
    /// Creates a client that makes the requests in `config`.
    pub fn new(actor_clock: ActorClock, seed: &Seed, config: ClientConfig) -> Self {
        if config.http2 {
            Self::Http2(Box::new(Http2Client::new(actor_clock, seed, config)))
        } else {
            Self::Http1(Box::new(Http1Client::new(actor_clock, seed, config)))
        }
    }

    /// Returns the records of all finished requests.
    pub fn records(&self) -> &[Record] {
        match self {
            Self::Http1(client) => client.records(),
            Self::Http2(client) => client.records(),
        }
    }

    /// Returns the data that the client received while it expected no response.
    pub fn strays(&self) -> &[Stray] {
        match self {
            Self::Http1(client) => client.strays(),
            Self::Http2(_) => &[],
        }
    }

    /// Returns whether all requests have finished.
    pub fn is_over(&self) -> bool {
        match self {
            Self::Http1(client) => client.is_over(),
            Self::Http2(client) => client.is_over(),
        }
    }
}

impl Machine for Client {
    type Input = Input<()>;
    type Action = Action<()>;

    fn handle(&mut self, now: Instant, input: Input<()>) {
        match self {
            Self::Http1(client) => client.handle(now, input),
            Self::Http2(client) => client.handle(now, input),
        }
    }

    fn tick(&mut self, now: Instant) {
        match self {
            Self::Http1(client) => client.tick(now),
            Self::Http2(client) => client.tick(now),
        }
    }

    fn poll(&mut self) -> Option<Action<()>> {
        match self {
            Self::Http1(client) => client.poll(),
            Self::Http2(client) => client.poll(),
        }
    }

    fn deadline(&self) -> Option<Instant> {
        match self {
            Self::Http1(client) => client.deadline(),
            Self::Http2(client) => client.deadline(),
        }
    }
}

impl Host for Client {
    type Letter = ();

    fn outbox(&self, conn: ConnId) -> Option<&Outbox> {
        match self {
            Self::Http1(client) => client.outbox(conn),
            Self::Http2(client) => client.outbox(conn),
        }
    }

    fn read_capacity(&self, conn: ConnId) -> usize {
        match self {
            Self::Http1(client) => client.read_capacity(conn),
            Self::Http2(client) => client.read_capacity(conn),
        }
    }
}

/// How long a client waits without progress before it gives up. Exceeds every timeout in Pico.
pub const GIVE_UP: Duration = Duration::from_secs(150);
/// The same for an upgrade, which a silent tunnel holds for 210 s.
pub(super) const GIVE_UP_UPGRADE: Duration = Duration::from_secs(280);
