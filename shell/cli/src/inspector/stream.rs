//! Keeps a stream within the size limit of a body, by discarding its oldest messages.

use super::parts::{self, Message};
use pico_core::Instant;
use pico_core::internal::capture::{Body, StreamKind};

/// The beginning of a body that is no longer stored.
#[derive(Default, Debug)]
pub(super) struct Discarded {
    pub(super) bytes: u64,
    /// The number of WebSocket or gRPC messages.
    pub(super) messages: usize,
    /// The end of the decompressed WebSocket messages, to which later messages can refer.
    pub(super) window: Vec<u8>,
}

impl Discarded {
    /// Reduces `body` to at most `limit` bytes. A larger message truncates the stream.
    pub(super) fn trim(&mut self, body: &mut Body, kind: StreamKind, limit: usize) {
        let len = body.bytes.len();
        if len <= limit {
            return;
        }
        // Free some more, so that the stream is not parsed again for every message.
        let wanted = len - limit / 4 * 3;
        let cut = match kind {
            StreamKind::WebSocket => {
                let messages = parts::websocket_messages(&body.bytes, &self.window);
                self.skip_messages(messages, wanted, len)
            }
            StreamKind::Grpc => {
                self.skip_messages(parts::grpc_messages(&body.bytes, None), wanted, len)
            }
            StreamKind::Events => {
                // Masking needs whole lines.
                let mut starts = (1..len).filter(|at| body.bytes[at - 1] == b'\n');
                let last = starts.clone().next_back();
                starts.find(|at| *at >= wanted).or(last).unwrap_or(0)
            }
        };
        self.bytes += cut as u64;
        body.bytes.drain(..cut);
        body.truncated |= body.bytes.len() > limit;
        body.bytes.truncate(limit);
        body.bytes.shrink_to(limit);
    }

    /// Returns when the message that ends at `end` in the stored bytes arrived, if that is known.
    pub(super) fn arrival_time(&self, body: &Body, end: usize) -> Option<Instant> {
        let end = self.bytes + end as u64;
        let count = body.arrivals.partition_point(|arrival| arrival.offset < end);
        body.arrivals[..count].last().map(|arrival| arrival.time)
    }

    /// Counts messages as discarded until they have `wanted` bytes, and returns their size. The
    /// last message, which ends at `len`, remains.
    fn skip_messages(
        &mut self,
        messages: impl Iterator<Item = Message>,
        wanted: usize,
        len: usize,
    ) -> usize {
        let mut cut = 0;
        let mut count = 0;
        for message in messages.take_while(|message| message.end < len) {
            count += 1;
            if !message.is_boundary {
                continue;
            }
            if message.is_inflated {
                self.window.extend(message.bytes);
                self.window.drain(..self.window.len().saturating_sub(DEFLATE_WINDOW_BYTES));
            }
            self.messages += std::mem::take(&mut count);
            cut = message.end;
            if cut >= wanted {
                break;
            }
        }
        self.window.shrink_to_fit();
        cut
    }
}

/// How far back deflate can refer (RFC 1951, section 2).
const DEFLATE_WINDOW_BYTES: usize = 32 * 1024;
