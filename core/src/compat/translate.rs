//! Translation of inputs and actions between two message types.

use crate::interface::host::{Action, Input};

impl<L> Input<L> {
    /// Converts the message in this input, if it is one. Returns `None` if `convert` does.
    #[doc(hidden)]
    pub fn translate<M>(self, convert: impl FnOnce(L) -> Option<M>) -> Option<Input<M>> {
        Some(match self {
            Self::Accepted { conn, port, peer } => Input::Accepted { conn, port, peer },
            Self::Negotiated { conn, certificate } => Input::Negotiated { conn, certificate },
            Self::Connected { conn, peer } => Input::Connected { conn, peer },
            Self::Unreachable { conn, fault } => Input::Unreachable { conn, fault },
            Self::Received { conn, bytes } => Input::Received { conn, bytes },
            Self::Eof { conn } => Input::Eof { conn },
            Self::Truncated { conn } => Input::Truncated { conn },
            Self::Expiring { conn } => Input::Expiring { conn },
            Self::Sent { conn, count } => Input::Sent { conn, count },
            Self::Lost { conn, fault } => Input::Lost { conn, fault },
            Self::Unlistened(port) => Input::Unlistened(port),
            Self::Resolved { ask, result } => Input::Resolved { ask, result },
            Self::Datagram { from, bytes } => Input::Datagram { from, bytes },
            Self::Wall(unix_time) => Input::Wall(unix_time),
            Self::Letter(letter) => Input::Letter(convert(letter)?),
        })
    }
}

impl<L> Action<L> {
    /// Converts the message in this action, if it sends one. Returns `None` if `convert` does.
    #[doc(hidden)]
    pub fn translate<M>(self, convert: impl FnOnce(L) -> Option<M>) -> Option<Action<M>> {
        Some(match self {
            Self::Dial { conn, to, wire: transport } => Action::Dial { conn, to, wire: transport },
            Self::Resolve { ask, host, port } => Action::Resolve { ask, host, port },
            Self::Write(conn) => Action::Write(conn),
            Self::Read(conn) => Action::Read(conn),
            Self::Finish(conn) => Action::Finish(conn),
            Self::Close(conn) => Action::Close(conn),
            Self::Unlisten(port) => Action::Unlisten(port),
            Self::Datagram { to, bytes } => Action::Datagram { to, bytes },
            Self::Note(event) => Action::Note(event),
            Self::Done => Action::Done,
            Self::Letter { to, letter } => Action::Letter { to, letter: convert(letter)? },
        })
    }
}

/// Implements `Machine` and `Host` for a tuple struct that wraps a host and uses the message type
/// `$letter`. The closures implement `handle`, `tick` and `poll`.
macro_rules! wrap_host {
    ($wrapper:ident, $letter:ty, $handle:expr, $tick:expr, $poll:expr) => {
        impl $crate::Machine for $wrapper {
            type Input = $crate::interface::host::Input<$letter>;
            type Action = $crate::interface::host::Action<$letter>;

            fn handle(&mut self, now: $crate::Instant, input: Self::Input) {
                let handle: fn(&mut Self, $crate::Instant, Self::Input) = $handle;
                handle(self, now, input);
            }

            fn tick(&mut self, now: $crate::Instant) {
                let tick: fn(&mut Self, $crate::Instant) = $tick;
                tick(self, now);
            }

            fn poll(&mut self) -> Option<Self::Action> {
                let poll: fn(&mut Self) -> Option<Self::Action> = $poll;
                poll(self)
            }

            fn deadline(&self) -> Option<$crate::Instant> {
                self.0.deadline()
            }
        }

        impl $crate::interface::host::Host for $wrapper {
            type Letter = $letter;

            fn outbox(&self, conn: $crate::basics::id::ConnId) -> Option<&$crate::Outbox> {
                self.0.outbox(conn)
            }

            fn room(&self, conn: $crate::basics::id::ConnId) -> usize {
                self.0.read_capacity(conn)
            }

            fn awaits_rest(&self, conn: $crate::basics::id::ConnId) -> bool {
                self.0.awaits_rest(conn)
            }

            fn min_rtt(&self, conn: $crate::basics::id::ConnId) -> Option<core::time::Duration> {
                self.0.min_rtt(conn)
            }

            fn is_contended(&self, conn: $crate::basics::id::ConnId) -> bool {
                self.0.is_contended(conn)
            }

            fn socket_options(&self, conn: $crate::id::ConnId) -> $crate::host::SocketOptions<'_> {
                let unix_path = self.0.socket_options(conn).unix_path;
                $crate::host::SocketOptions { unix_path, ..Default::default() }
            }

            fn poll_event(&mut self) -> Option<$crate::interface::event::Event> {
                self.0.poll_event()
            }
        }
    };
}
pub(super) use wrap_host;
