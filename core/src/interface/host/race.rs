//! Parallel attempts to connect to a host's addresses (Happy Eyeballs, RFC 8305).

use crate::basics::id::ConnId;
use crate::basics::prelude::*;
use crate::interface::host::Fault;

/// The addresses that are being tried or remain to be tried.
#[derive(Debug)]
pub struct AddressRace {
    untried: VecDeque<SocketAddr>,
    running: Vec<(ConnId, SocketAddr)>,
    /// The most informative failure so far.
    best_error: Fault,
}

impl AddressRace {
    /// Alternates between the address families, starting with the resolver's first choice.
    pub fn new(addresses: &[SocketAddr]) -> Self {
        let family = addresses.first().map(SocketAddr::is_ipv4);
        let (preferred, mut others): (VecDeque<SocketAddr>, _) =
            addresses.iter().partition(|address| Some(address.is_ipv4()) == family);
        let pairs = preferred.into_iter().flat_map(|address| [Some(address), others.pop_front()]);
        let mut untried: VecDeque<_> = pairs.flatten().collect();
        untried.extend(others);
        Self { untried, running: Vec::new(), best_error: Fault::Unreachable }
    }

    /// Passes the next address to `dial`, if an address is left.
    pub fn start_next(&mut self, dial: impl FnOnce(SocketAddr) -> ConnId) {
        self.running.extend(self.untried.pop_front().map(|to| (dial(to), to)));
    }

    /// Records the failure of an attempt.
    pub fn on_failure(&mut self, conn: ConnId, fault: Fault) {
        self.running.retain(|(other, _)| *other != conn);
        // The proxy's other addresses would refuse the same request and credentials.
        if matches!(fault, Fault::Proxy(_)) {
            self.untried.clear();
        }
        let rank = |fault| {
            [
                matches!(fault, Fault::Proxy(_)),
                matches!(fault, Fault::Tls(_)),
                matches!(fault, Fault::Refused | Fault::Reset),
                fault != Fault::Unreachable,
            ]
        };
        if rank(fault) > rank(self.best_error) {
            self.best_error = fault;
        }
    }

    /// Returns the connections to close so that only `conn` continues. Their addresses are tried
    /// again if `conn` fails.
    pub fn cancel_others(&mut self, conn: ConnId) -> Vec<ConnId> {
        let (conns, addresses): (_, Vec<_>) =
            self.running.extract_if(.., |(other, _)| *other != conn).unzip();
        self.untried.extend(addresses);
        conns
    }

    /// Drops all but the next `count` of the addresses that remain to be tried.
    pub(crate) fn truncate(&mut self, count: usize) {
        self.untried.truncate(count);
    }

    /// Returns the attempts in progress.
    pub(crate) fn running(&self) -> &[(ConnId, SocketAddr)] {
        &self.running
    }

    /// Returns the error to report once all attempts have failed.
    pub fn failure(&self) -> Option<Fault> {
        (self.running.is_empty() && self.untried.is_empty()).then_some(self.best_error)
    }
}

/// The time that a TCP handshake gets before the next address is dialed (RFC 8305, section 5).
pub const ATTEMPT_DELAY: Duration = Duration::from_millis(250);
