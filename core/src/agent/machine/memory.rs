//! Measures an agent's buffers, and resets calls when the memory budget is exceeded.

use super::AgentMachine;
use crate::agent::io::BufferHolder;
use crate::basics::memory::{Buffer, BufferOwner};
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::time::Instant;
use crate::interface::resource_limit::ResourceLimit;

impl AgentMachine {
    /// Runs the ledger's measurement, if it is due.
    pub(super) fn tick_ledger(&mut self, now: Instant) {
        let Some(measurement) = self.io.ledger.begin_measurement(now) else { return };
        let mut buffers = Vec::new();
        for holder in &measurement.holders {
            buffers.clear();
            self.list_buffers(*holder, &mut buffers);
            self.io.ledger.record(now, *holder, &buffers);
        }
        for (holder, owner) in self.io.ledger.end_measurement(now, &measurement) {
            self.io.report_limit(ResourceLimit::Memory, None);
            self.shed_buffer(holder, owner);
        }
    }

    fn list_buffers(&mut self, holder: BufferHolder, buffers: &mut Vec<Buffer>) {
        match holder {
            BufferHolder::Conn(conn) => {
                self.io.on_measured(conn);
                if let Some(tunnel) = self.tunnels.uplinks.tunnel(conn) {
                    return tunnel.list_buffers(buffers);
                }
                self.with_call_context(|services, cx| services.list_buffers(cx, conn, buffers));
            }
            BufferHolder::Request(id) => self.with_call_context(|_, cx| {
                let bytes = cx.calls.get_mut(id).map_or(0, |call| call.request.buffered_bytes());
                buffers.push(cx.describe_buffer(Some(id), 0, bytes));
            }),
        }
    }

    fn shed_buffer(&mut self, holder: BufferHolder, owner: BufferOwner) {
        match (holder, owner) {
            (BufferHolder::Request(id), _) => {
                self.with_call_context(|services, cx| services.abort(cx, id, Reason::Overloaded));
            }
            (BufferHolder::Conn(conn), BufferOwner::Call(stream)) => {
                self.with_call_context(|services, cx| services.shed_buffer(cx, conn, stream));
            }
            (BufferHolder::Conn(conn), BufferOwner::Stream(stream)) => {
                self.tunnels.uplinks.shed_stream(&mut self.io, conn, stream);
            }
            (BufferHolder::Conn(_), BufferOwner::Connection) => {
                debug_assert!(false, "shared buffers are never selected");
            }
        }
    }
}
