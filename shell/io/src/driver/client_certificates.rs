//! Finds the open connections whose client certificates a reload has withdrawn (`spec/tls.md`).
//!
//! The state machines recheck all other access, but never see a certificate's chain.

use super::connection::Connection;
use super::connection_table::ConnectionTable;
use crate::sys::platform::Platform;
use crate::transport::stream::{Origin, TransportFactory};
use crate::transport::tls::ClientVerifier;
use pico_core::Instant;
use pico_core::host::Port;
use pico_core::id::ConnId;
use std::sync::Arc;
use std::time::Duration;

/// The progress of a driver in checking its connections against the latest CAs and CRLs.
pub(super) struct ClientCertificateMonitor {
    verifiers: Vec<(Port, Arc<ClientVerifier>)>,
    /// The connections that were accepted with an earlier verifier.
    unchecked: Vec<ConnId>,
    /// Those of them that had not completed their handshake at the last attempt.
    handshaking: Vec<ConnId>,
    /// `None` if no port verifies client certificates.
    next_poll: Option<Instant>,
}

impl ClientCertificateMonitor {
    pub(super) fn new(transports: &TransportFactory) -> Self {
        let verifiers: Vec<_> = transports.client_verifiers().collect();
        let next_poll = (!verifiers.is_empty()).then_some(Instant::ZERO);
        Self { verifiers, unchecked: Vec::new(), handshaking: Vec::new(), next_poll }
    }

    /// Checks the next connections, and returns those that must close.
    #[cold]
    pub(super) fn poll<P: Platform>(
        &mut self,
        now: Instant,
        transports: &TransportFactory,
        connections: &ConnectionTable<P>,
    ) -> Vec<ConnId> {
        let current: Vec<_> = transports.client_verifiers().collect();
        if current.iter().zip(&self.verifiers).any(|(new, old)| !Arc::ptr_eq(&new.1, &old.1)) {
            self.verifiers = current;
            self.unchecked = connections.open_ids().collect();
            self.handshaking.clear();
        } else if self.unchecked.is_empty() {
            self.unchecked = std::mem::take(&mut self.handshaking);
        }
        let mut refused = Vec::new();
        for conn in self.unchecked.split_off(self.unchecked.len().saturating_sub(BATCH_SIZE)) {
            let Some(Connection { channel, .. }) = connections.get(conn) else { continue };
            let Origin::Accepted(port, _) = channel.origin() else { continue };
            let Some((_, verifier)) = self.verifiers.iter().find(|(own, _)| *own == port) else {
                continue;
            };
            if !channel.is_known() {
                self.handshaking.push(conn);
            } else if !verifier.still_accepts(channel.client_chain()) {
                refused.push(conn);
            }
        }
        let pause = if self.unchecked.is_empty() { POLL_INTERVAL } else { BATCH_INTERVAL };
        self.next_poll = Some(now + pause);
        refused
    }

    pub(super) const fn deadline(&self) -> Option<Instant> {
        self.next_poll
    }
}

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Each check verifies signatures, so other connections get a turn after this many.
const BATCH_SIZE: usize = 16;
const BATCH_INTERVAL: Duration = Duration::from_millis(1);
