//! The bytes of one connection between its machine and its socket: one loop that reads and one
//! that writes, for every wire and for every driver, also the simulated one.

use super::under_tls::ProxyTls;
use super::{Event, Wire};
use bytes::BytesMut;
use pico_core::Outbox;
use pico_core::host::{Fault, Input, Port};
use pico_core::id::ConnId;
use pico_core::note::{Distrust, ProxyError};
use std::mem;
use std::net::SocketAddr;

/// A socket, as a wire uses it.
pub trait Socket {
    /// Takes what has arrived. No bytes are the peer's FIN.
    fn read(&mut self) -> Result<BytesMut, Stop>;

    /// Offers what waits in `outbox`, in one call, and returns how many bytes were taken: at least
    /// one.
    fn write(&mut self, outbox: &Outbox) -> Result<usize, Stop>;

    /// Sends the FIN. One that cannot be sent is one that the peer's reset, still to be read,
    /// explains.
    fn finish(&mut self);
}

/// Why there is no more to be had from a socket.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Stop {
    /// It will wake its driver when there is.
    Pending,
    /// Its share of this turn is used up.
    Later,
    /// It is broken.
    Broken(Fault),
}

/// Who began a connection.
#[derive(Clone, Copy, Debug)]
pub enum Origin {
    /// The machine, which dialled there.
    Dialled(SocketAddr),
    /// Somebody there, by one of our ports: the driver counted it, and must give its identity
    /// back.
    Accepted(Port, SocketAddr),
}

/// How far a connection is, whatever its socket.
#[derive(Debug)]
pub struct Channel {
    wire: Wire,
    /// What lies below the wire, if it leads through a proxy that speaks TLS itself.
    proxy: Option<Box<ProxyTls>>,
    origin: Origin,
    /// Whether the machine was told of it.
    known: bool,
    /// Whether anything has come for the wire.
    begun: bool,
    /// What came before it was clear that nothing protects it, or with a proxy's answer.
    early: BytesMut,
    reading: Reading,
    finish: Finish,
    /// Bytes that the wire has sealed, and the socket has not taken all of: the machine is told of
    /// them only then, or it would close a connection whose last words are still here.
    sealed: usize,
    /// Writing broke it; what the peer had sent before is still to be read.
    cut: Option<Fault>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Reading {
    On,
    /// The machine had no room; it will say when it has.
    Paused,
    /// The peer has said that no more comes.
    Over,
    /// A handshake has failed, and the peer is told so: what it still sends is thrown away. To
    /// close while it sends would reset the connection, and it might never read why.
    Discard,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Finish {
    No,
    Asked,
    /// The wire has said so; the socket has still to take that.
    Said,
    Done,
}

impl Channel {
    /// A connection that was accepted, or is being dialled.
    pub fn new(origin: Origin, wire: Wire) -> Self {
        let known = matches!(origin, Origin::Accepted(..)) && wire.is_open();
        let (reading, finish) = (Reading::On, Finish::No);
        let early = BytesMut::new();
        let proxy = if let Wire::Connect(connect) = &wire { connect.proxy_tls() } else { None };
        let proxy = proxy.map(Box::new);
        Self {
            wire,
            proxy,
            origin,
            known,
            begun: false,
            early,
            reading,
            finish,
            sealed: 0,
            cut: None,
        }
    }

    /// What was dialled has a socket. Whoever dialled hears of it at once, before any handshake:
    /// how long it took says how far away the other is.
    pub fn connected(&mut self) -> Event {
        self.known = true;
        Event::Open
    }

    /// The next that came for a machine with so much `room`.
    pub fn read(&mut self, socket: &mut impl Socket, room: usize) -> Result<Event, Stop> {
        if self.proxy.as_mut().is_some_and(|proxy| mem::take(&mut proxy.expires)) {
            return Ok(Event::Expiring);
        }
        let Some(mut proxy) = self.proxy.take() else { return self.read_from(socket, room) };
        let found = self.read_from(&mut proxy.over(socket), room);
        self.proxy = Some(proxy);
        found
    }

    fn read_from(&mut self, socket: &mut impl Socket, room: usize) -> Result<Event, Stop> {
        loop {
            // A handshake is no concern of the machine's, nor of its room.
            let full = room == 0 && self.wire.is_open();
            if full && self.reading == Reading::On {
                self.reading = Reading::Paused;
            }
            if full || self.reading == Reading::Over {
                return Err(self.cut.map_or(Stop::Pending, Stop::Broken));
            }
            if self.reading == Reading::Discard {
                return Err(discard(socket));
            }
            let Some(session) = self.wire.session() else {
                if !self.early.is_empty() {
                    return Ok(Event::Bytes(mem::take(&mut self.early)));
                }
                let bytes = socket.read()?;
                if !bytes.is_empty() {
                    return Ok(Event::Bytes(bytes));
                }
                if let Some(fault) = self.cut {
                    return Err(Stop::Broken(fault));
                }
                self.reading = Reading::Over;
                return Ok(Event::End);
            };
            match session.poll() {
                Ok(Some(Event::Plain(bytes))) => {
                    (self.wire, self.early, self.known) = (Wire::Plain, bytes, true);
                    return Ok(Event::Open);
                }
                Ok(Some(event)) => {
                    let known = mem::replace(&mut self.known, true);
                    if event == Event::End {
                        self.reading = Reading::Over;
                    }
                    if !known || event != Event::Open {
                        return Ok(event);
                    }
                    // What follows is no bytes, and the machine waits for it before it has any room.
                    if self.is_tls()
                        && let Some(session) = self.wire.session()
                        && let Ok(Some(event)) = session.poll()
                    {
                        return Ok(event);
                    }
                }
                Ok(None) if self.pass_proxy() => {
                    if self.wire.is_open() {
                        return Ok(Event::Negotiated(None));
                    }
                }
                Ok(None) => {
                    // Its part of a handshake. If that breaks, reading tells.
                    let _ = self.flush(socket);
                    let bytes = socket.read()?;
                    match self.wire.session() {
                        Some(session) if !bytes.is_empty() => {
                            self.begun = true;
                            session.received(bytes);
                        }
                        Some(_) | None => return self.truncated(),
                    }
                }
                Err(_) if self.is_tls() && !self.known => {
                    (self.reading, self.finish) = (Reading::Discard, Finish::Asked);
                    let _ = self.flush(socket).and_then(|()| self.end(socket));
                }
                Err(why) => {
                    // Why it ends, if the other is to know.
                    let _ = self.flush(socket);
                    return Err(Stop::Broken(fault(why)));
                }
            }
        }
    }

    /// Writes what the socket takes of `outbox`, and the FIN after the last byte if it was asked
    /// for. Returns how many bytes the socket has taken.
    pub fn write(
        &mut self,
        socket: &mut impl Socket,
        outbox: Option<&Outbox>,
    ) -> Result<usize, Stop> {
        let Some(mut proxy) = self.proxy.take() else { return self.write_to(socket, outbox) };
        let written = self.write_to(&mut proxy.over(socket), outbox);
        self.proxy = Some(proxy);
        written
    }

    fn write_to(
        &mut self,
        socket: &mut impl Socket,
        outbox: Option<&Outbox>,
    ) -> Result<usize, Stop> {
        self.flush(socket)?;
        if self.sealed > 0 {
            return Ok(mem::take(&mut self.sealed));
        }
        let Some(outbox) = outbox.filter(|outbox| !outbox.is_empty()) else {
            self.end(socket)?;
            return Err(Stop::Pending);
        };
        if self.cut.is_some() {
            return Err(Stop::Pending);
        }
        let is_tls = self.is_tls();
        let Some(session) = self.wire.session() else {
            return socket.write(outbox).inspect_err(|stop| self.cut = stop.fault());
        };
        self.sealed = session.seal(outbox);
        let (records, broken) = (session.outbox().len(), is_tls && session.cut().is_some());
        let flushed = self.flush(socket);
        // What a broken socket has refused whole never arrives. One that seals them again commits them.
        let left = self.wire.session().map(|session| session.outbox());
        if self.cut.is_none() || left.map(|left| left.len() - left.committed()) != Some(records) {
            outbox.commit(self.sealed);
        }
        flushed?;
        match mem::take(&mut self.sealed) {
            // It can say nothing more, and nobody who waits would hear of that.
            0 if broken => Err(Stop::Broken(Fault::Reset)),
            0 => Err(Stop::Pending),
            taken => Ok(taken),
        }
    }

    /// The machine will say no more: [`write`](Self::write) sends the FIN after the last byte.
    pub fn finish(&mut self) {
        if self.finish == Finish::No {
            self.finish = Finish::Asked;
        }
    }

    /// Sends the FIN if it was asked for. Every byte of the machine must have been taken.
    pub fn end(&mut self, socket: &mut impl Socket) -> Result<(), Stop> {
        if !matches!(self.finish, Finish::Asked | Finish::Said) {
            return Ok(());
        }
        if let Some(session) = self.wire.session()
            && self.reading != Reading::Discard
        {
            if !session.is_open() {
                return Err(Stop::Pending);
            }
            session.finish();
            self.finish = Finish::Said;
            self.flush(socket)?;
        }
        socket.finish();
        self.finish = Finish::Done;
        Ok(())
    }

    /// Goes on reading after there was no room. Returns whether it had stopped.
    pub fn resume(&mut self) -> bool {
        let paused = self.is_paused();
        if paused {
            self.reading = Reading::On;
        }
        paused
    }

    /// Why the other is not trusted, if that is why the connection is broken.
    pub fn distrust(&mut self) -> Option<Distrust> {
        match self.origin {
            Origin::Dialled(_) if !self.known => None,
            Origin::Dialled(_) | Origin::Accepted(..) => self.wire.session()?.cut(),
        }
    }

    /// Whether anything has come for the wire.
    pub const fn has_read(&self) -> bool {
        self.begun
    }

    /// Whether it is protected by TLS.
    pub const fn is_tls(&self) -> bool {
        matches!(self.wire, Wire::Tls(_))
    }

    /// How the machine is told of what came.
    pub fn input<L>(&self, conn: ConnId, event: Event) -> Input<L> {
        match (event, self.origin) {
            (Event::Open, Origin::Dialled(peer)) => Input::Connected { conn, peer },
            (Event::Open, Origin::Accepted(port, peer)) => Input::Accepted { conn, port, peer },
            (Event::Negotiated(certificate), _) => Input::Negotiated { conn, certificate },
            (Event::Truncated, _) => Input::Truncated { conn },
            (Event::Expiring, _) => Input::Expiring { conn },
            (Event::Bytes(bytes) | Event::Plain(bytes), _) => Input::Received { conn, bytes },
            (Event::End, _) => Input::Eof { conn },
        }
    }

    /// How the machine is told that the connection broke, if it knows of it or asked for it.
    pub fn lost<L>(&self, conn: ConnId, fault: Fault) -> Option<Input<L>> {
        match self.origin {
            _ if self.known => Some(Input::Lost { conn, fault }),
            Origin::Dialled(_) => Some(Input::Unreachable { conn, fault }),
            Origin::Accepted(..) => None,
        }
    }

    /// Who began it.
    pub const fn origin(&self) -> Origin {
        self.origin
    }

    /// The address of the other end.
    pub const fn peer(&self) -> SocketAddr {
        let (Origin::Dialled(peer) | Origin::Accepted(_, peer)) = self.origin;
        peer
    }

    /// Whether the machine was told of it.
    pub const fn is_known(&self) -> bool {
        self.known
    }

    /// Whether its bytes are on the socket as the machine has them.
    pub const fn is_plain(&self) -> bool {
        matches!(self.wire, Wire::Plain)
    }

    /// Whether what the machine says can go.
    pub fn is_open(&self) -> bool {
        self.wire.is_open()
    }

    /// Whether the wire itself has something to send that the socket did not take.
    pub fn is_flushed(&mut self) -> bool {
        self.wire.session().is_none_or(|session| session.outbox().is_empty())
            && self.proxy.as_ref().is_none_or(|proxy| proxy.is_flushed())
    }

    /// Whether more is read: there was room, and the peer has not said that nothing comes.
    pub fn is_reading(&self) -> bool {
        self.reading == Reading::On
    }

    /// Whether reading rests because there was no room.
    pub fn is_paused(&self) -> bool {
        self.reading == Reading::Paused
    }

    /// Whether the FIN was sent, or nothing but the wire's own last word is missing before it.
    pub fn is_finished(&self) -> bool {
        matches!(self.finish, Finish::Said | Finish::Done)
    }

    /// Goes on with what lies behind a proxy, if that has just opened the way.
    fn pass_proxy(&mut self) -> bool {
        let Wire::Connect(connect) = &mut self.wire else { return false };
        let Some(opened) = connect.opened() else { return false };
        (self.wire, self.early) = opened;
        true
    }

    /// The peer has sent a FIN that it did not announce under the keys.
    fn truncated(&mut self) -> Result<Event, Stop> {
        if let Some(fault) = self.cut {
            return Err(Stop::Broken(fault));
        }
        // Many who speak HTTP end so.
        if self.is_tls() && self.is_open() {
            self.reading = Reading::Over;
            return Ok(Event::Truncated);
        }
        let asks = matches!(self.wire, Wire::Connect(_));
        Err(Stop::Broken(if asks { Fault::Proxy(ProxyError::Ended) } else { Fault::Reset }))
    }

    /// Sends what the wire has sealed, and what it has to say itself.
    fn flush(&mut self, socket: &mut impl Socket) -> Result<(), Stop> {
        while let Some(session) = self.wire.session()
            && !session.outbox().is_empty()
        {
            if self.cut.is_some() {
                return Err(Stop::Pending);
            }
            let written = socket.write(session.outbox());
            session.sent(written.inspect_err(|stop| self.cut = stop.fault())?);
        }
        Ok(())
    }
}

/// How a machine is told that the other end is not what it should be.
const fn fault(why: Distrust) -> Fault {
    match why {
        Distrust::Tls(why) => Fault::Tls(why),
        Distrust::Proxy(why) => Fault::Proxy(why),
        Distrust::Datagram
        | Distrust::Clear
        | Distrust::Key
        | Distrust::Late
        | Distrust::Cut
        | Distrust::Forged => Fault::Reset,
    }
}

/// Waits until a peer that was refused has gone.
fn discard(socket: &mut impl Socket) -> Stop {
    loop {
        match socket.read() {
            Ok(bytes) if !bytes.is_empty() => {}
            Ok(_) => return Stop::Broken(Fault::Reset),
            Err(stop) => return stop,
        }
    }
}

impl Stop {
    /// How it is broken, if it is.
    const fn fault(self) -> Option<Fault> {
        match self {
            Self::Pending | Self::Later => None,
            Self::Broken(fault) => Some(fault),
        }
    }
}
