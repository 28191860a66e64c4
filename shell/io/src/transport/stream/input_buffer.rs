//! The receive buffer of a transport: bytes read from the socket but not parsed yet.

use bytes::BytesMut;
use std::mem;

/// Received bytes, which may end in an incomplete record.
///
/// The bytes are a slice of the driver's read buffer, which stays allocated as long as any slice of
/// it exists. An incomplete record is therefore copied before waiting for more input, so that an
/// idle connection does not pin a read buffer. When more input arrives, only the rest of that
/// record is copied.
#[derive(Debug, Default)]
pub(super) struct InputBuffer {
    /// The contiguous bytes that are available for parsing.
    pub(super) bytes: BytesMut,
    /// Whether `bytes` has been copied out of the driver's read buffer.
    copied: bool,
    /// Input received after `bytes` and not yet appended to it.
    queued: BytesMut,
}

impl InputBuffer {
    /// Adds bytes received from the socket.
    pub(super) fn push(&mut self, bytes: BytesMut) {
        if self.bytes.is_empty() {
            self.bytes = bytes;
            self.copied = false;
        } else if self.queued.is_empty() {
            self.queued = bytes;
        } else {
            self.queued.extend_from_slice(&bytes);
        }
    }

    /// Appends queued input to the bytes being parsed, for use when the parser needs more. Returns
    /// whether any input was queued.
    ///
    /// The `length` callback computes the size of the first record from its prefix. Only the
    /// missing part of that record is appended, or all queued input if the record is already
    /// complete.
    pub(super) fn refill(&mut self, length: impl Fn(&[u8]) -> usize) -> bool {
        if self.queued.is_empty() {
            if !mem::replace(&mut self.copied, true) {
                self.bytes = BytesMut::from(&self.bytes[..]);
            }
            return false;
        }
        if self.bytes.is_empty() {
            self.bytes = mem::take(&mut self.queued);
            self.copied = false;
            return true;
        }
        let missing = length(&self.bytes).checked_sub(self.bytes.len()).filter(|more| *more > 0);
        let missing = missing.map_or(self.queued.len(), |missing| missing.min(self.queued.len()));
        self.bytes.extend_from_slice(&self.queued.split_to(missing));
        if self.queued.is_empty() {
            // Even an empty slice would keep the read buffer allocated.
            self.queued = BytesMut::new();
        }
        true
    }

    /// Takes all buffered bytes, to hand them to the next transport.
    pub(super) fn take(&mut self) -> BytesMut {
        let mut all = mem::take(&mut self.bytes);
        all.unsplit(mem::take(&mut self.queued));
        all
    }
}
