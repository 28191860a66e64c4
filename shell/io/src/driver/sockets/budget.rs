//! Caps the bytes that one socket transfers per event loop turn, so that it cannot starve the
//! others.

use crate::transport::stream::{Socket, Stop};
use bytes::BytesMut;
use pico_core::Outbox;

/// The bytes read from and written to a socket in one turn.
#[derive(Default, Debug)]
pub struct Usage {
    turn: u64,
    read: usize,
    written: usize,
}

struct MeteredSocket<'a, S>(S, &'a mut Usage);

impl Usage {
    /// Returns the number of bytes read in the given turn.
    pub const fn bytes_read_in(&self, turn: u64) -> usize {
        if self.turn == turn { self.read } else { 0 }
    }

    /// Wraps `socket`, so that it returns [`Stop::Later`] once its budget for `turn` is used up.
    pub fn meter(&mut self, turn: u64, socket: impl Socket) -> impl Socket {
        if self.turn != turn {
            *self = Self { turn, read: 0, written: 0 };
        }
        MeteredSocket(socket, self)
    }
}

impl<S: Socket> Socket for MeteredSocket<'_, S> {
    fn read(&mut self) -> Result<BytesMut, Stop> {
        if self.1.read >= BYTES_PER_TURN {
            return Err(Stop::Later);
        }
        self.0.read().inspect(|bytes| self.1.read += bytes.len())
    }

    fn write(&mut self, outbox: &Outbox) -> Result<usize, Stop> {
        if self.1.written >= BYTES_PER_TURN {
            return Err(Stop::Later);
        }
        self.0.write(outbox).inspect(|count| self.1.written += count)
    }

    fn write_last(&mut self, outbox: &Outbox) -> Result<usize, Stop> {
        self.0.write_last(outbox)
    }

    fn finish(&mut self) {
        self.0.finish();
    }
}

/// Maximum bytes read from or written to one socket per turn. Transferring this much takes 1 to
/// 2 ms. With a smaller budget, a tunnel could not keep up with the many connections that it
/// carries, and large bodies would cost more CPU time.
const BYTES_PER_TURN: usize = 4 * 1024 * 1024;
