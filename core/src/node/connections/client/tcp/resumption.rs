//! The entry node's part in a resumable TCP connection (`spec/resumption.md`).

use crate::basics::reason::Reason;
use crate::protocols::head::Fields;
use crate::protocols::resume::ResumeReason;
use crate::protocols::resume::handshake::Grant;
use crate::protocols::resume::record::{Readers, ScanSummary};

/// The result of negotiating resumption.
#[derive(Debug)]
pub(super) enum Resumption {
    Off,
    Requested,
    Granted(Readers),
}

impl Resumption {
    /// Adds the agent's grant to the response's `fields`. All further data consists of records.
    pub(super) fn grant(&mut self, grant: Grant, fields: &mut Fields) {
        grant.write_header(fields);
        *self = Self::Granted(Readers::default());
    }

    /// Summarizes the records in the client's data, if the connection is resumable.
    pub(super) fn scan_caller_records(&mut self, bytes: &[u8]) -> Option<ScanSummary> {
        if let Self::Granted(readers) = self { Some(readers.caller.scan(bytes)) } else { None }
    }

    /// Summarizes the records in the agent's data, if the connection is resumable.
    pub(super) fn scan_callee_records(&mut self, bytes: &[u8]) -> Option<ScanSummary> {
        if let Self::Granted(readers) = self { Some(readers.callee.scan(bytes)) } else { None }
    }

    /// Returns whether the agent has announced that the connection cannot move to another call.
    pub(super) const fn is_pinned_to_call(&self) -> bool {
        matches!(self, Self::Granted(readers) if readers.callee.is_pinned_to_call())
    }

    /// Returns the reason that the client receives when its connection is aborted for `reason`.
    pub(super) const fn close_reason(&self, reason: Reason) -> Reason {
        match (self, reason) {
            (Self::Granted(_), Reason::IdleTimeout) => ResumeReason::IdleTimeout.to_wire(),
            _ => reason,
        }
    }
}
