//! Runs a simulated driver in the production order, with the production scheduler.
//!
//! As with real sockets, a connection is woken only for a direction in which it has blocked. A
//! wakeup that the scheduler loses therefore stalls the connection.

use super::turn::DriverTurn;
use core::fmt::Debug;
use core::mem;
use pico_core::Outbox;
use pico_core::host::{Fault, Host, Input};
use pico_core::id::ConnId;
use pico_io::driver::ready::Token;
use pico_io::driver::sockets::scheduler::{Io, ScheduleState, Scheduler};
use pico_io::transport::stream::{Channel, Event, Origin, Stop};

/// The readiness of a socket, as a runtime would track it.
#[derive(Default, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "the flags are independent")]
pub(super) struct Readiness {
    /// Whether the connect has completed but has not been reported yet.
    pub(super) connected: bool,
    pub(super) read_blocked: bool,
    pub(super) write_blocked: bool,
    /// Whether input may have arrived that the scheduler could read in this turn.
    unread: bool,
}

impl Readiness {
    /// Wakes the directions of a connection that have blocked.
    pub(super) fn wake<L>(&mut self, conn: ConnId, scheduler: &mut Scheduler<L>) {
        if mem::take(&mut self.read_blocked) {
            self.unread = true;
            scheduler.wake(Token::Read(conn));
        }
        if mem::take(&mut self.write_blocked) {
            scheduler.wake(Token::Write(conn));
        }
    }
}

impl<H: Host> Io<H> for DriverTurn<'_, H::Letter>
where
    H::Letter: Debug + 'static,
{
    fn scheduler(&mut self) -> &mut Scheduler<H::Letter> {
        self.sockets.scheduler.as_mut().expect("the driver uses the production order")
    }

    fn connection(&mut self, conn: ConnId) -> Option<(&mut Channel, &mut ScheduleState)> {
        self.sockets.conns.get_mut(conn).map(|held| (&mut held.channel, &mut held.slot))
    }

    fn read(&mut self, host: &H, conn: ConnId) -> Result<Event, Stop> {
        let turn = Io::<H>::scheduler(self).turn();
        let (channel, slot, stream) = self.stream(conn).ok_or(Stop::Pending)?;
        if mem::take(&mut stream.readiness.connected) {
            return Ok(channel.connected());
        }
        let found = channel.read(&mut slot.usage.meter(turn, stream), host.read_capacity(conn));
        if let Some(held) = self.sockets.conns.get_mut(conn) {
            held.readiness.unread = found.is_ok();
        }
        if let Ok(Event::Bytes(bytes)) = &found {
            self.bytes += bytes.len() as u64;
        }
        found
    }

    fn write(&mut self, _: &H, conn: ConnId, outbox: Option<&Outbox>) -> Result<usize, Stop> {
        let turn = Io::<H>::scheduler(self).turn();
        let (channel, slot, stream) = self.stream(conn).ok_or(Stop::Pending)?;
        // The unread input could end with a FIN. A request that is written nevertheless counts as
        // started, so it would fail instead of being retried.
        let too_early = stream.readiness.unread && channel.is_open() && channel.is_reading();
        assert!(
            !too_early || outbox.is_none_or(Outbox::is_empty),
            "the scheduler writes to {conn:?} before it has read the connection's input"
        );
        let count = channel.write(&mut slot.usage.meter(turn, stream), outbox)?;
        self.bytes += count as u64;
        Ok(count)
    }

    fn poll_source(&mut self, _: &H, token: Token) -> Result<Input<H::Letter>, Stop> {
        let found = match token {
            Token::Mailbox => self.sockets.inbox.pop_front(),
            Token::Datagram if self.is_spent() => return Err(Stop::Later),
            Token::Datagram => match self.receive() {
                None if self.is_spent() => return Err(Stop::Later),
                found => found,
            },
            Token::Accept(_) => self.accept(1, 1).or_else(|| self.unlistened()),
            Token::ResumeAccepting
            | Token::Udp(_)
            | Token::PublicPort(_)
            | Token::Read(_)
            | Token::Write(_)
            | Token::DnsLookup(_)
            | Token::Timer => {
                unreachable!("the simulated driver never polls {token:?}")
            }
        };
        let (input, cause) = found.ok_or(Stop::Pending)?;
        self.cause = Some(cause);
        Ok(input)
    }

    /// Messages are never buffered, because each has its own simulated delay.
    fn deliver(&mut self) -> bool {
        false
    }

    fn on_handshake_done(&mut self, conn: ConnId, _: Origin) {
        self.sockets.end_handshake(conn);
    }

    fn fail(&mut self, conn: ConnId, fault: Fault) {
        if let Some((lost, _)) = self.lost(conn, fault) {
            Io::<H>::scheduler(self).push_input(lost);
        }
    }
}
