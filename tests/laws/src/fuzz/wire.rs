//! Fuzzes both ends of a connection that is encrypted with cluster keys or TLS. The simulated
//! network splits the bytes arbitrarily and sometimes corrupts one.

use crate::choices::Choices;
use crate::tls::{self, Term, surround};
use bytes::{Buf as _, BytesMut};
use pico_core::gossip::{Key, Keyring};
use pico_core::host::{self, Port};
use pico_core::log_event::HandshakeError;
use pico_core::{Outbox, Seed, UnixTime};
use pico_io::transport::stream::{Event, Session, Tls, Transport, TransportFactory};

/// One end of the encrypted connection.
pub(super) struct End {
    session: Box<dyn Session>,
    /// The plaintext that is waiting to be encrypted.
    outbox: Outbox,
    /// All plaintext submitted for sending so far.
    submitted: Vec<u8>,
    finished: bool,
    /// The plaintext received so far.
    got: Vec<u8>,
    open: bool,
    ended: bool,
    error: Option<HandshakeError>,
}

/// Runs a script decoded from `data` on a connection that uses cluster keys, which may not match.
pub(super) fn play(data: &[u8]) {
    let mut choices = Choices::new(data);
    let rings: [&[u8]; 4] = [&[1], &[1, 2], &[2, 1], &[2]];
    let (mine, others) = (*choices.pick(&rings), *choices.pick(&rings));
    let name = if choices.chance(1, 8) { "other" } else { "pico" };
    let keys_match = others.contains(&mine[0]) && name == "pico";
    let mut ends = [
        End::new(transports(mine, "pico", 1).dialled(host::Transport::Cluster)),
        End::new(transports(others, name, 2).default_transport(Port::Gossip)),
    ];
    let altered = run_script(&mut choices, &mut ends);
    let [dialler, acceptor] = &ends;
    check_ends(&ends, altered, keys_match);
    if !keys_match {
        let why = acceptor.error.expect("the acceptor detects the mismatch");
        assert!(why == HandshakeError::Key || altered[0], "{why:?}");
    } else if altered == [false; 2] {
        assert!(dialler.open && dialler.error.is_none() && acceptor.error.is_none());
        let spoken = !dialler.submitted.is_empty() || dialler.finished;
        assert_eq!(
            acceptor.open, spoken,
            "the acceptor opens only after the dialer has authenticated"
        );
        assert_eq!(acceptor.ended, dialler.finished);
    }
}

/// Runs a script decoded from `data` on a TLS connection with a valid certificate.
pub(super) fn play_tls(data: &[u8]) {
    let mut choices = Choices::new(data);
    surround(choices.byte().into(), UnixTime::from_unix(1));
    let mut ends = tls_ends().map(End::of);
    let altered = run_script(&mut choices, &mut ends);
    check_ends(&ends, altered, true);
    for (at, end) in ends.iter().enumerate() {
        if altered == [false; 2] {
            assert!(end.open && end.error.is_none(), "{:?}", end.error);
            assert_eq!(end.ended, ends[1 - at].finished);
        }
    }
}

/// Creates a TLS client session and a matching server session.
pub(super) fn tls_ends() -> [Tls; 2] {
    let term = Term { from: UnixTime::from_unix(0), until: UnixTime::from_unix(2) };
    let dialler = Tls::dial(tls::client(), tls::name());
    [dialler, Tls::accept(tls::server(term))]
        .map(|end| end.expect("the test TLS configuration is valid"))
}

/// Runs the script in `choices` on both ends, then delivers all remaining bytes. Returns, for each
/// end, whether its bytes were corrupted in transit.
fn run_script(choices: &mut Choices<'_>, ends: &mut [End; 2]) -> [bool; 2] {
    let mut altered = [false; 2];
    while !choices.is_empty() {
        let at = choices.below(2);
        let [one, two] = &mut *ends;
        let (from, to) = if at == 0 { (one, two) } else { (two, one) };
        match choices.below(16) {
            0..=2 => from.submit(choices.bytes(300)),
            3 => from.submit(&vec![choices.byte(); choices.below(100_000)]),
            4..=11 => from.send(to, choices.size(40_000), None),
            12 if !altered[at] && !from.session.outbox().is_empty() => {
                altered[at] = true;
                from.send(to, 1, Some(choices.byte().max(1)));
            }
            13 if choices.chance(1, 4) => from.finished = true,
            _ => from.send(to, 1, None),
        }
    }
    for _ in 0..4 {
        let [one, two] = &mut *ends;
        one.send(two, usize::MAX, None);
        two.send(one, usize::MAX, None);
    }
    altered
}

/// Asserts the integrity, authentication and delivery properties that hold for every encrypted
/// connection.
fn check_ends(ends: &[End; 2], altered: [bool; 2], keys_match: bool) {
    let [dialler, acceptor] = ends;
    for ((from, to), altered) in [(dialler, acceptor), (acceptor, dialler)].into_iter().zip(altered)
    {
        assert!(
            from.submitted.starts_with(&to.got),
            "the received bytes differ from the sent bytes"
        );
        assert!(keys_match || !to.open, "a peer without the key was accepted");
        let whole = to.got.len() == from.submitted.len();
        let sound = keys_match && !altered && from.error.is_none() && to.error.is_none();
        let both = from.open && to.open;
        assert!(
            !sound || !both || whole,
            "received {} of {} bytes",
            to.got.len(),
            from.submitted.len()
        );
        assert!(!to.ended || (from.finished && whole), "premature end of stream");
    }
}

fn transports(keys: &[u8], name: &str, seed: u64) -> TransportFactory {
    let keyring: Keyring = keys.iter().map(|byte| Key::new([*byte; 32])).collect();
    TransportFactory::of(&keyring, name, Seed::from_u64(seed))
}

impl End {
    fn new(transport: Transport) -> Self {
        let Transport::Noise(noise) = transport else { unreachable!("the ring has keys") };
        Self::of(*noise)
    }

    fn of(session: impl Session + 'static) -> Self {
        Self {
            session: Box::new(session),
            outbox: Outbox::new(),
            submitted: Vec::new(),
            finished: false,
            got: Vec::new(),
            open: false,
            ended: false,
            error: None,
        }
    }

    fn submit(&mut self, bytes: &[u8]) {
        if !self.finished {
            self.submitted.extend_from_slice(bytes);
            self.outbox.push(BytesMut::from(bytes));
        }
    }

    /// Encrypts the pending plaintext and delivers up to `most` bytes to the other end.
    fn send(&mut self, to: &mut End, most: usize, change: Option<u8>) {
        let mut left = most;
        loop {
            let taken = self.session.seal(&self.outbox);
            self.outbox.advance(taken);
            if self.finished && self.outbox.is_empty() {
                self.session.finish();
            }
            let Some(piece) = self.session.outbox().pieces().next() else { return };
            let count = piece.len().min(left);
            if count == 0 {
                return;
            }
            let mut bytes = BytesMut::from(&piece[..count]);
            self.session.sent(count);
            left -= count;
            if let Some(change) = change {
                bytes[0] ^= change;
            }
            to.receive(bytes);
        }
    }

    fn receive(&mut self, bytes: BytesMut) {
        if self.error.is_some() {
            return;
        }
        self.session.received(bytes);
        loop {
            match self.session.poll() {
                Ok(Some(Event::Open)) => {
                    assert!(!self.open, "the session opened twice");
                    self.open = true;
                }
                Ok(Some(Event::Bytes(bytes))) => {
                    assert!(self.open && !self.ended && !bytes.is_empty());
                    self.got.extend_from_slice(&bytes);
                }
                Ok(Some(Event::End)) => {
                    assert!(self.open && !self.ended);
                    self.ended = true;
                }
                Ok(Some(Event::Negotiated(_))) => assert!(self.open && self.got.is_empty()),
                Ok(Some(event @ (Event::Truncated | Event::Expiring))) => {
                    panic!("unexpected {event:?}")
                }
                Ok(None) => return,
                Err(why) => {
                    self.error = Some(why);
                    assert_eq!(self.session.poll(), Err(why), "the error must be permanent");
                    return;
                }
            }
        }
    }
}
