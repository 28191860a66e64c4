//! Fuzzes a TLS client or server with arbitrary bytes from its peer. The bytes arrive before,
//! during or after a valid handshake.

use super::wire::tls_ends;
use crate::choices::Choices;
use crate::tls::surround;
use bytes::{Buf as _, BytesMut};
use pico_core::log_event::HandshakeError;
use pico_core::{Outbox, UnixTime};
use pico_io::transport::stream::{Event, Session as _, Tls};

/// The observed result of a TLS session: the data that it delivered, and whether and why it ended.
#[derive(PartialEq, Eq, Debug, Default)]
struct Outcome {
    open: bool,
    bytes: Vec<u8>,
    ended: bool,
    error: Option<HandshakeError>,
    answer: usize,
}

/// Checks that a TLS session's result does not depend on how its input is split into reads. The
/// first bytes of `data` select how far a valid handshake proceeds, and the peer then sends the
/// rest.
pub(super) fn receive(data: &[u8]) {
    let mut choices = Choices::new(data);
    let (dialled, steps) = (choices.chance(1, 2), choices.below(6));
    let finishes = choices.chance(1, 4);
    let cuts = [choices.between(1, 64), usize::MAX];
    let rest = choices.bytes(60_000);
    let [one, other] = cuts.map(|cut| {
        surround(7, UnixTime::from_unix(1));
        let [mut dialler, mut acceptor] = tls_ends();
        for _ in 0..steps {
            pass(&mut dialler, &mut acceptor);
            pass(&mut acceptor, &mut dialler);
        }
        let mut end = if dialled { dialler } else { acceptor };
        if finishes {
            end.finish();
        }
        drain(&mut end);
        let mut outcome = Outcome::default();
        for part in rest.chunks(cut.min(rest.len().max(1))) {
            outcome.receive(&mut end, part);
        }
        outcome
    });
    assert_eq!(one, other, "the result depends on chunking");
}

fn pass(from: &mut Tls, to: &mut Tls) {
    let bytes = drain(from);
    if !bytes.is_empty() {
        to.received(bytes);
        while to.poll().expect("the handshake is valid").is_some() {}
    }
}

fn drain(tls: &mut Tls) -> BytesMut {
    let all: Vec<u8> = tls.outbox().pieces().flatten().copied().collect();
    tls.sent(all.len());
    BytesMut::from(&all[..])
}

impl Outcome {
    fn receive(&mut self, end: &mut Tls, part: &[u8]) {
        if self.error.is_some() {
            return;
        }
        end.received(BytesMut::from(part));
        loop {
            match end.poll() {
                Ok(Some(Event::Open | Event::Negotiated(_))) => self.open = true,
                Ok(Some(Event::Bytes(bytes))) => self.bytes.extend_from_slice(&bytes),
                Ok(Some(Event::End)) => self.ended = true,
                Ok(Some(event @ (Event::Truncated | Event::Expiring))) => {
                    panic!("unexpected {event:?}")
                }
                Ok(None) => break,
                Err(why) => {
                    self.error = Some(why);
                    assert_eq!(end.poll(), Err(why), "the error must be permanent");
                    let mut more = Outbox::new();
                    more.put(b"more");
                    assert_eq!(end.seal(&more), 0, "a failed session must not encrypt data");
                    break;
                }
            }
        }
        self.answer += drain(end).remaining();
        assert!(self.answer < ANSWER_MAX, "sent {} bytes in reply to arbitrary input", self.answer);
    }
}

/// An upper bound on the bytes that a session may send in reply to arbitrary input, including the
/// rest of a handshake.
const ANSWER_MAX: usize = 64 * 1024;
