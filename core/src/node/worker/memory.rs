//! Measures a worker's buffers, and resets calls when the memory budget is exceeded.

use super::Worker;
use crate::basics::id::ConnId;
use crate::basics::memory::{Buffer, BufferOwner};
use crate::basics::prelude::*;
use crate::basics::time::Instant;
use crate::interface::resource_limit::ResourceLimit;
use crate::node::message::CallId;
use crate::protocols::rpc::StreamEvent;
use crate::routing::EndpointId;

impl Worker {
    /// Counts the data in a stream event that another worker has sent.
    pub(super) fn count_forwarded_data(&mut self, event: &StreamEvent) {
        if let StreamEvent::Data { bytes, .. } = event {
            self.ledger.on_received(self.clock.now(), bytes.len());
        }
    }

    /// Runs the ledger's measurement, if it is due.
    pub(super) fn tick_ledger(&mut self, now: Instant) {
        let Some(measurement) = self.ledger.begin_measurement(now) else { return };
        let mut buffers = Vec::new();
        for conn in &measurement.holders {
            buffers.clear();
            self.list_buffers(*conn, &mut buffers);
            self.ledger.record(now, *conn, &buffers);
        }
        for (conn, owner) in self.ledger.end_measurement(now, &measurement) {
            let endpoint = self.endpoint_of_buffer(conn, owner);
            self.report_limit(ResourceLimit::Memory, endpoint.as_ref());
            self.with_connection(conn, |connection, now| connection.shed_buffer(now, owner));
        }
    }

    fn endpoint_of_buffer(&self, conn: ConnId, owner: BufferOwner) -> Option<EndpointId> {
        let BufferOwner::Call(serial) = owner else { return None };
        let call = self.conns.get(conn)?.connection().call(serial)?;
        Some(call.stats.endpoint.as_ref()?.id.clone())
    }

    fn list_buffers(&mut self, conn: ConnId, buffers: &mut Vec<Buffer>) {
        let Some(entry) = self.conns.get_mut(conn) else { return };
        entry.awaits_measurement = false;
        entry.connection().list_buffers(buffers);
        for buffer in buffers {
            if let BufferOwner::Call(serial) = buffer.owner {
                buffer.bytes += self.shaper.delayed_bytes(CallId { worker: self.id, conn, serial });
            }
        }
    }
}
