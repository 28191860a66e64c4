//! The order of reads and writes in an event loop turn. The scheduler performs no I/O itself, so
//! the production driver and the simulator run the same code.
//!
//! The kernel's code and the state machine's code each fill the CPU's instruction cache. To switch
//! between them less often, the driver reads or writes a *batch* of sockets in a row and then
//! passes all results to the state machine. A turn that transfers large bodies alternates between
//! reading and writing several times. The reads before each switch are a *burst*.

use super::budget::Usage;
use crate::driver::ready::Token;
use crate::transport::stream::{Channel, Event, Origin, Stop};
use pico_core::Outbox;
use pico_core::host::{BATCH, Fault, Host, Input};
use pico_core::id::ConnId;
use std::collections::VecDeque;
use std::mem;

/// The I/O operations that a [`Scheduler`] orders.
pub trait Io<H: Host> {
    /// Returns the driver's scheduler.
    fn scheduler(&mut self) -> &mut Scheduler<H::Letter>;

    /// Returns a connection's transport and scheduling state, or `None` if it is closed.
    fn connection(&mut self, conn: ConnId) -> Option<(&mut Channel, &mut ScheduleState)>;

    /// Completes a pending connect, or calls [`Channel::read`] within the connection's budget.
    fn read(&mut self, host: &H, conn: ConnId) -> Result<Event, Stop>;

    /// Calls [`Channel::write`] within the connection's budget.
    fn write(&mut self, host: &H, conn: ConnId, outbox: Option<&Outbox>) -> Result<usize, Stop>;

    /// Returns the next input from an event source that is not a connection.
    fn poll_source(&mut self, host: &H, token: Token) -> Result<Input<H::Letter>, Stop>;

    /// Delivers the buffered outgoing messages. Returns whether there were any.
    fn deliver(&mut self) -> bool;

    /// Handles the successful end of a connection's handshake.
    fn on_handshake_done(&mut self, conn: ConnId, origin: Origin);

    /// Drops a broken connection, and queues the input that reports it.
    fn fail(&mut self, conn: ConnId, fault: Fault);
}

/// The queues of a driver's pending reads, writes and inputs.
#[derive(Debug)]
pub struct Scheduler<L> {
    turn: u64,
    /// Inputs queued for the state machine.
    inputs: VecDeque<Input<L>>,
    /// Event sources that still have to be polled in this turn.
    this_turn: VecDeque<Token>,
    /// Event sources to poll in the next turn without waiting for a wakeup.
    next_turn: Vec<Token>,
    /// Connections that may have data to write. May contain duplicates.
    pending_writes: VecDeque<ConnId>,
    /// The connections of the current batch, whose results the state machine has not received yet.
    batch: Vec<ConnId>,
    /// Connections whose reading was paused in this turn for lack of read capacity.
    paused_reads: Vec<ConnId>,
    /// Connections whose reading is postponed until the data read so far has been written.
    deferred_reads: VecDeque<ConnId>,
    /// The bytes read in the current burst.
    burst_bytes: usize,
    burst_max: usize,
    /// Whether the state machine has received input since it was last polled, and so may have more
    /// to write.
    needs_poll: bool,
    /// The number of reads that have advanced a TLS handshake in this turn.
    handshake_steps: usize,
}

/// The scheduling state of one connection.
#[derive(Default, Debug)]
pub struct ScheduleState {
    /// The bytes that the socket has transferred in the current turn.
    pub usage: Usage,
    in_batch: bool,
    /// Whether reading is postponed to a later burst. Writes also wait, because the unread input
    /// may contain the peer's FIN.
    is_read_deferred: bool,
}

impl<L> Scheduler<L> {
    /// Creates a scheduler that switches to writing after reading `burst_max` bytes.
    pub const fn new(burst_max: usize) -> Self {
        Self {
            turn: 0,
            inputs: VecDeque::new(),
            this_turn: VecDeque::new(),
            next_turn: Vec::new(),
            pending_writes: VecDeque::new(),
            batch: Vec::new(),
            paused_reads: Vec::new(),
            deferred_reads: VecDeque::new(),
            burst_bytes: 0,
            burst_max,
            needs_poll: false,
            handshake_steps: 0,
        }
    }

    /// Starts a turn.
    pub fn begin_turn(&mut self) {
        self.turn += 1;
        self.paused_reads.clear();
        self.burst_bytes = 0;
        self.handshake_steps = 0;
    }

    /// Ends a turn, and returns whether the next turn has work without a wakeup.
    pub fn end_turn(&mut self) -> bool {
        self.this_turn.extend(self.next_turn.drain(..));
        !self.is_idle()
    }

    /// Returns the number of the current turn.
    pub const fn turn(&self) -> u64 {
        self.turn
    }

    /// Returns whether no event source waits to be polled.
    pub fn is_idle(&self) -> bool {
        self.this_turn.is_empty()
    }

    /// Queues an event source for polling.
    pub fn wake(&mut self, token: Token) {
        self.this_turn.push_back(token);
    }

    /// Queues an input for the state machine.
    pub fn push_input(&mut self, input: Input<L>) {
        self.inputs.push_back(input);
    }

    /// Queues a connection for writing.
    pub fn queue_write(&mut self, conn: ConnId) {
        self.pending_writes.push_back(conn);
    }
}

/// Performs I/O until there is an input for the state machine. Returns `None` if the state machine
/// must be polled first, or if the turn has no more work.
pub fn next_input<H: Host>(io: &mut impl Io<H>, host: &H) -> Option<Input<H::Letter>> {
    loop {
        let queues = io.scheduler();
        if let Some(input) = queues.inputs.pop_front() {
            queues.needs_poll = true;
            return Some(input);
        }
        match queues.this_turn.front().copied() {
            Some(Token::Read(_)) => read_batch(io, host),
            Some(Token::Write(conn)) => {
                queues.this_turn.pop_front();
                queues.queue_write(conn);
            }
            Some(token) => match io.poll_source(host, token) {
                Ok(input) => {
                    io.scheduler().needs_poll = true;
                    return Some(input);
                }
                Err(stop) => {
                    let queues = io.scheduler();
                    queues.this_turn.pop_front();
                    queues.next_turn.extend((stop == Stop::Later).then_some(token));
                }
            },
            None if read_deferred(io) || io.deliver() => {}
            None if !io.scheduler().pending_writes.is_empty() => write_batch(io, host),
            None if resume_paused(io, host) => {}
            None => {
                let queues = io.scheduler();
                if mem::take(&mut queues.needs_poll) || queues.deferred_reads.is_empty() {
                    return None;
                }
                queues.burst_bytes = 0;
            }
        }
    }
}

/// Resumes reading from a connection that was paused for lack of read capacity.
pub fn resume_reading<H: Host>(io: &mut impl Io<H>, conn: ConnId) {
    if io.connection(conn).is_some_and(|(channel, _)| channel.resume()) {
        io.scheduler().wake(Token::Read(conn));
    }
}

/// Sends a FIN after the last byte of the connection's outbox.
pub fn shutdown_write<H: Host>(io: &mut impl Io<H>, host: &H, conn: ConnId) {
    let Some((channel, &mut ScheduleState { is_read_deferred: deferred, .. })) =
        io.connection(conn)
    else {
        return;
    };
    channel.finish();
    // Send the FIN now if possible, so that the shutdown is clean even if the state machine closes
    // the connection next or has already dropped it.
    if host.outbox(conn).is_none_or(Outbox::is_empty)
        && let Err(Stop::Broken(fault)) = io.write(host, conn, None)
        && !deferred
    {
        return io.fail(conn, fault);
    }
    io.scheduler().queue_write(conn);
}

/// Reads once from each of the next few connections in the `this_turn` queue. Connections that
/// produced input stay in the queue, to be read again.
fn read_batch<H: Host>(io: &mut impl Io<H>, host: &H) {
    let mut bytes = 0;
    while bytes < BATCH_BYTES
        && io.scheduler().batch.len() < BATCH
        && let Some(&Token::Read(conn)) = io.scheduler().this_turn.front()
        && io.connection(conn).is_none_or(|(_, slot)| !slot.in_batch)
    {
        io.scheduler().this_turn.pop_front();
        if defer_read(io, conn) {
            continue;
        }
        match read(io, host, conn) {
            Ok(Some(count)) => bytes += count,
            // Any input other than data ends the batch, because it may change how the state machine
            // treats the other connections.
            Ok(None) => break,
            Err(Stop::Later) => io.scheduler().next_turn.push(Token::Read(conn)),
            Err(Stop::Broken(fault)) => io.fail(conn, fault),
            Err(Stop::Pending) => {}
        }
    }
    end_batch(io, |queues, conn| queues.this_turn.push_front(Token::Read(conn)));
}

/// Reads from a connection and queues the resulting input. Returns its size if it is data.
fn read<H: Host>(io: &mut impl Io<H>, host: &H, conn: ConnId) -> Result<Option<usize>, Stop> {
    let &mut Scheduler { turn, handshake_steps, .. } = io.scheduler();
    let (channel, slot) = io.connection(conn).ok_or(Stop::Pending)?;
    let was_open = channel.is_open();
    let before = slot.usage.bytes_read_in(turn);
    let is_handshaking = !was_open && channel.is_tls();
    // TLS handshakes that have already started get a larger budget per turn than new ones.
    // Otherwise, when many clients connect at once, all handshakes would advance slowly and time
    // out.
    let most = if channel.has_read() { 8 } else { 1 } * HANDSHAKE_STEPS_PER_TURN;
    if is_handshaking && handshake_steps >= most {
        return Err(Stop::Later);
    }
    let found = io.read(host, conn);
    let (channel, slot) = io.connection(conn).ok_or(Stop::Pending)?;
    slot.in_batch = found.is_ok();
    let stepped = is_handshaking && slot.usage.bytes_read_in(turn) > before;
    let opened = matches!(found, Ok(Event::Open)) || channel.is_open() != was_open;
    // Schedule a write if the connection has just opened, to send the output buffered so far, or if
    // the transport has unsent bytes of its own.
    let write = opened || !channel.is_flushed();
    let paused = channel.is_paused();
    let origin = channel.origin();
    let notice = if opened { channel.take_notice(conn) } else { None };
    let input = found.map(|event| channel.input(conn, event));

    let queues = io.scheduler();
    queues.handshake_steps += usize::from(stepped);
    if paused {
        queues.paused_reads.push(conn);
    }
    if write {
        queues.queue_write(conn);
    }
    if let Some(message) = notice.and_then(|notice| host.notice(notice)) {
        queues.push_input(Input::Letter(message));
    }
    let size = input.map(|input| {
        let size =
            if let Input::Received { bytes, .. } = &input { Some(bytes.len()) } else { None };
        queues.burst_bytes += size.unwrap_or(0);
        queues.batch.push(conn);
        queues.push_input(input);
        size
    });
    if opened {
        io.on_handshake_done(conn, origin);
    }
    size
}

/// Postpones reading from a connection if the burst is complete and the connection has already read
/// an eighth of a burst in this turn. Returns whether the connection was postponed.
///
/// Connections that have read less are all read before anything is written, so that no request is
/// sent to a peer whose FIN has already arrived.
fn defer_read<H: Host>(io: &mut impl Io<H>, conn: ConnId) -> bool {
    let &mut Scheduler { turn, burst_bytes, burst_max, .. } = io.scheduler();
    if burst_bytes < burst_max {
        return false;
    }
    let Some((_, slot)) = io.connection(conn) else { return false };
    let deferred = slot.usage.bytes_read_in(turn) >= burst_max / 8;
    slot.is_read_deferred = deferred;
    io.scheduler().deferred_reads.extend(deferred.then_some(conn));
    deferred
}

/// Resumes reading from the next postponed connection, unless the burst is complete. Returns
/// whether a connection was resumed.
fn read_deferred<H: Host>(io: &mut impl Io<H>) -> bool {
    let Scheduler { burst_bytes, burst_max, deferred_reads: deferred, .. } = io.scheduler();
    let Some(conn) = deferred.pop_front_if(|_| burst_bytes < burst_max) else { return false };
    if let Some((_, slot)) = io.connection(conn) {
        slot.is_read_deferred = false;
        io.scheduler().wake(Token::Read(conn));
        io.scheduler().queue_write(conn);
    }
    true
}

/// Resumes reading from connections that were paused in this turn and have read capacity again. The
/// state machine may not have noticed so short a pause, in which case it does not request a read
/// with `Action::Read`.
fn resume_paused<H: Host>(io: &mut impl Io<H>, host: &H) -> bool {
    let mut paused = mem::take(&mut io.scheduler().paused_reads);
    for conn in paused.extract_if(.., |conn| host.read_capacity(*conn) > 0) {
        resume_reading(io, conn);
    }
    io.scheduler().paused_reads = paused;
    !io.scheduler().is_idle()
}

/// Writes once to each of the next few connections in the `pending_writes` queue. Connections that
/// accepted bytes stay in the queue, to be written again.
fn write_batch<H: Host>(io: &mut impl Io<H>, host: &H) {
    while io.scheduler().batch.len() < BATCH
        && let Some(conn) = io.scheduler().pending_writes.pop_front()
    {
        // Skip a connection that is already in this batch: the state machine has not advanced its
        // outbox yet, so the same bytes would be sent twice.
        if io.connection(conn).is_some_and(|(_, slot)| !slot.in_batch && !slot.is_read_deferred) {
            write(io, host, conn);
        }
    }
    end_batch(io, |queues, conn| queues.pending_writes.push_front(conn));
}

/// Writes a connection's outbox to its socket and queues the resulting input.
fn write<H: Host>(io: &mut impl Io<H>, host: &H, conn: ConnId) {
    let outbox = host.outbox(conn);
    let written = io.write(host, conn, outbox);
    let Some((channel, slot)) = io.connection(conn) else { return };
    match written {
        Ok(count) => {
            slot.in_batch = true;
            // Mark the written bytes as committed, so that the state machine does not change them
            // or treat them as unsent. It handles other inputs before it is notified of this write.
            outbox.inspect(|outbox| outbox.commit(count));
            io.scheduler().push_input(Input::Sent { conn, count });
            io.scheduler().batch.push(conn);
        }
        Err(Stop::Pending) => {}
        Err(Stop::Later) => io.scheduler().next_turn.push(Token::Write(conn)),
        // The peer may have sent data before it reset the connection. Read that data first; the
        // read then ends with the same error.
        Err(Stop::Broken(Fault::Reset)) if channel.is_reading() && host.read_capacity(conn) > 0 => {
            io.scheduler().wake(Token::Read(conn));
        }
        Err(Stop::Broken(fault)) => io.fail(conn, fault),
    }
}

/// Passes the batch's open connections to `requeue`, last first.
fn end_batch<H: Host>(io: &mut impl Io<H>, requeue: impl Fn(&mut Scheduler<H::Letter>, ConnId)) {
    while let Some(conn) = io.scheduler().batch.pop() {
        if let Some((_, slot)) = io.connection(conn) {
            slot.in_batch = false;
            requeue(io.scheduler(), conn);
        }
    }
}

/// The number of bytes of large bodies that the production driver reads before it switches to
/// writing. This much data is still in the CPU cache when it is written. A smaller value would make
/// each write too small to be efficient.
pub const BURST_BYTES: usize = 512 * 1024;
/// The number of bytes at which a batch of reads ends: one full read buffer.
const BATCH_BYTES: usize = crate::sys::platform::READ_MAX;
/// The number of TLS handshake steps (reads that advance a handshake) per turn, after which new
/// handshakes wait. A step takes up to 1 ms, during which the worker serves no other connection.
const HANDSHAKE_STEPS_PER_TURN: usize = 8;
