//! A connection under TLS 1.2 or 1.3 (`spec/tls.md`). No other file drives rustls.

use super::inbox::Inbox;
use super::{Event, Session};
use crate::log;
use bytes::{Buf as _, Bytes, BytesMut};
use pico_core::Outbox;
use pico_core::note::{Distrust, TlsError};
use rustls::client::UnbufferedClientConnection;
use rustls::pki_types::ServerName;
use rustls::server::UnbufferedServerConnection;
use rustls::unbuffered::{
    ConnectionState, EncodeError, EncodeTlsData, EncryptError, UnbufferedStatus, WriteTraffic,
};
use rustls::{CertificateError, ClientConfig, Error, ServerConfig, SupportedCipherSuite};
use std::collections::VecDeque;
use std::fmt;
use std::sync::Arc;

/// One end of such a connection.
pub struct Tls {
    side: Side,
    stage: Stage,
    /// Whether a client may speak HTTP without TLS.
    or_plain: bool,
    /// Whether the other has said that no more comes.
    ended: bool,
    /// Whether we have.
    finished: bool,
    /// Records that may be sealed before the machine hears that the connection is to end.
    records_left: u64,
    /// What came and is no whole record yet.
    inbox: Inbox,
    /// What is to be sent.
    outbox: Outbox,
    /// What came and was not told yet.
    heard: VecDeque<Event>,
}

enum Side {
    Server(UnbufferedServerConnection),
    Client(UnbufferedClientConnection),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stage {
    /// Nothing has come from the other.
    Fresh,
    Handshake,
    Open,
    Over(Distrust),
}

/// What is to be said as soon as rustls takes it.
#[derive(Clone, Copy)]
enum Say<'a> {
    Nothing,
    Bytes(&'a Outbox),
    End,
}

/// What one step of rustls came to.
enum Step {
    /// It has more to do.
    Again,
    /// So much was sealed, and nothing can be done before more comes.
    Rest(Sealed),
    /// No more comes from the other.
    End,
}

/// What was sealed at once.
#[derive(Default)]
struct Sealed {
    bytes: usize,
    records: u64,
}

impl Tls {
    /// The end that has accepted.
    pub fn accept(config: Arc<ServerConfig>) -> Result<Self, Error> {
        UnbufferedServerConnection::new(config).map(|server| Self::new(Side::Server(server)))
    }

    /// The end that has dialled, and wants to reach who is called so. What it has to send first is
    /// in its outbox.
    pub fn dial(config: Arc<ClientConfig>, name: ServerName<'static>) -> Result<Self, Error> {
        let client = UnbufferedClientConnection::new(config, name)?;
        let mut tls = Self::new(Side::Client(client));
        tls.run(Say::Nothing);
        Ok(tls)
    }

    /// The same, which also takes clients that speak plain HTTP, if they may.
    #[must_use]
    pub fn or_plain(self, or_plain: bool) -> Self {
        Self { or_plain, ..self }
    }

    fn new(side: Side) -> Self {
        Self {
            side,
            stage: Stage::Fresh,
            or_plain: false,
            ended: false,
            finished: false,
            records_left: u64::MAX,
            inbox: Inbox::default(),
            outbox: Outbox::new(),
            heard: VecDeque::new(),
        }
    }
}

impl Session for Tls {
    fn received(&mut self, bytes: BytesMut) {
        self.inbox.push(bytes);
    }

    fn poll(&mut self) -> Result<Option<Event>, Distrust> {
        loop {
            if let Some(event) = self.heard.pop_front() {
                return Ok(Some(event));
            }
            // Once opened and told, an empty list holds no memory.
            self.heard = VecDeque::new();
            if let Stage::Over(why) = self.stage {
                return Err(why);
            }
            if self.ended {
                self.inbox = Inbox::default();
                return Ok(None);
            }
            self.run(Say::Nothing);
            if self.heard.is_empty() && !matches!(self.stage, Stage::Over(_)) {
                // rustls waits for all of a message, in however many records it comes.
                if self.inbox.bytes.len() > WHOLE_MAX {
                    return Err(self.end(TlsError::Broken));
                }
                if !self.inbox.complete(record_length) {
                    return Ok(None);
                }
            }
        }
    }

    fn seal(&mut self, outbox: &Outbox) -> usize {
        // After its end rustls would take bytes, and send none.
        if !self.outbox.is_empty() || !self.is_open() || self.finished {
            return 0;
        }
        self.run(Say::Bytes(outbox))
    }

    fn finish(&mut self) {
        if self.is_open() && !self.finished {
            self.run(Say::End);
            self.finished = true;
        }
    }

    fn sent(&mut self, count: usize) {
        self.outbox.advance(count);
    }

    fn outbox(&self) -> &Outbox {
        &self.outbox
    }

    fn is_open(&self) -> bool {
        self.stage == Stage::Open
    }

    /// Who goes away is nobody's distrust: that is how many clients end, and how load balancers
    /// see whether a port is open.
    fn cut(&mut self) -> Option<Distrust> {
        match self.stage {
            Stage::Over(why) => Some(why),
            Stage::Fresh | Stage::Handshake | Stage::Open => None,
        }
    }
}

impl Tls {
    /// Understands what came, and then says what is to be said: what the other wants may have to be
    /// said first, such as new keys. Returns how many bytes were taken.
    fn run(&mut self, say: Say<'_>) -> usize {
        // What several records hold is told at once, as it would be without TLS.
        let (mut bytes, mut end) = (BytesMut::new(), false);
        let sealed = loop {
            if self.speaks_clear() {
                self.answer_clear();
                break Sealed::default();
            }
            // Only the first byte of all decides that.
            if self.stage == Stage::Fresh && !self.inbox.bytes.is_empty() {
                self.stage = Stage::Handshake;
            }
            let step = self.step(say, &mut bytes);
            if self.stage == Stage::Handshake && !self.is_handshaking() {
                self.stage = Stage::Open;
                self.records_left = self.records_max() / 2;
                let certificate = self.certificate();
                self.heard.extend([Event::Open, Event::Negotiated(certificate)]);
            }
            match step {
                Ok(Step::Again) => {}
                Ok(Step::Rest(sealed)) => break sealed,
                Ok(Step::End) => end = true,
                Err(error) => {
                    // The alert that tells the other. A step more than that, and rustls would stumble
                    // over the same bytes again. If its keys are used up it would say that all is
                    // well, and what is cut must not look complete.
                    let mut speaks = !self.finished && error != Error::EncryptError;
                    while speaks && self.has_words() {
                        speaks = self.step(Say::Nothing, &mut BytesMut::new()).is_ok();
                    }
                    self.end(reason(&error));
                    break Sealed::default();
                }
            }
        };
        if !bytes.is_empty() {
            self.heard.push_back(Event::Bytes(bytes));
        }
        if end {
            self.ended = true;
            self.heard.push_back(Event::End);
        }
        let before = self.records_left;
        self.records_left = before.saturating_sub(sealed.records);
        if self.records_left == 0 && before > 0 {
            self.heard.push_back(Event::Expiring);
        }
        sealed.bytes
    }

    /// Whether the other begins with a word, as HTTP does, and not with a record.
    fn speaks_clear(&self) -> bool {
        // Some clients begin with an empty line.
        let speaks =
            |byte: &u8| byte.is_ascii_alphabetic() || self.or_plain && b"\r\n".contains(byte);
        self.stage == Stage::Fresh && self.inbox.bytes.first().is_some_and(speaks)
    }

    fn answer_clear(&mut self) {
        if self.or_plain {
            return self.heard.push_back(Event::Plain(self.inbox.take()));
        }
        if matches!(self.side, Side::Server(_)) {
            self.outbox.put(USE_HTTPS.as_bytes());
        }
        self.end(TlsError::Clear);
    }

    fn is_handshaking(&self) -> bool {
        match &self.side {
            Side::Server(server) => server.is_handshaking(),
            Side::Client(client) => client.is_handshaking(),
        }
    }

    /// How many records its keys may protect. Those of TLS 1.3 are renewed before they are used up.
    fn records_max(&self) -> u64 {
        let suite = match &self.side {
            Side::Server(server) => server.negotiated_cipher_suite(),
            Side::Client(client) => client.negotiated_cipher_suite(),
        };
        match suite {
            Some(SupportedCipherSuite::Tls12(suite)) => suite.common.confidentiality_limit,
            Some(SupportedCipherSuite::Tls13(_)) | None => u64::MAX,
        }
    }

    /// What a client has shown for itself.
    fn certificate(&self) -> Option<Bytes> {
        let Side::Server(server) = &self.side else { return None };
        server.peer_certificates()?.first().map(|shown| Bytes::copy_from_slice(shown))
    }

    /// Whether rustls has something to send that it has not handed out.
    fn has_words(&self) -> bool {
        match &self.side {
            Side::Server(server) => server.wants_write(),
            Side::Client(client) => client.wants_write(),
        }
    }

    /// rustls forgets an error once it was told.
    fn end(&mut self, why: TlsError) -> Distrust {
        self.stage = Stage::Over(Distrust::Tls(why));
        self.inbox = Inbox::default();
        Distrust::Tls(why)
    }

    /// Adds to `bytes` what a record holds.
    fn step(&mut self, say: Say<'_>, bytes: &mut BytesMut) -> Result<Step, Error> {
        let (records, outbox) = (&mut self.inbox.bytes, &mut self.outbox);
        let most = records.len();
        let read = |record: &[u8]| {
            // Once, for all that may come of these records.
            bytes.reserve(if bytes.is_empty() { most } else { record.len() });
            bytes.extend_from_slice(record);
        };
        let (discard, step) = match &mut self.side {
            Side::Server(server) => take(server.process_tls_records(records), say, read, outbox),
            Side::Client(client) => take(client.process_tls_records(records), say, read, outbox),
        };
        records.advance(discard);
        step
    }
}

/// Says nothing of the keys.
impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Tls").field(&self.stage).finish()
    }
}

/// Does what rustls asks for. Returns how many bytes of the records it is done with, too.
fn take<D>(
    status: UnbufferedStatus<'_, '_, D>,
    say: Say<'_>,
    mut read: impl FnMut(&[u8]),
    outbox: &mut Outbox,
) -> (usize, Result<Step, Error>) {
    let UnbufferedStatus { mut discard, state } = status;
    let step = state.and_then(|state| match state {
        ConnectionState::ReadTraffic(mut traffic) => {
            while let Some(record) = traffic.next_record() {
                let record = record?;
                discard += record.discard;
                read(record.payload);
            }
            Ok(Step::Again)
        }
        ConnectionState::EncodeTlsData(message) => encode(message, outbox).map(|()| Step::Again),
        ConnectionState::TransmitTlsData(message) => {
            message.done();
            Ok(Step::Again)
        }
        ConnectionState::WriteTraffic(mut traffic) => match say {
            Say::Nothing => Ok(Step::Rest(Sealed::default())),
            Say::Bytes(bytes) => seal(&mut traffic, bytes, outbox).map(Step::Rest),
            Say::End => {
                put(outbox, ALERT, |room| traffic.queue_close_notify(room))?;
                Ok(Step::Rest(Sealed::default()))
            }
        },
        ConnectionState::PeerClosed => Ok(Step::End),
        ConnectionState::BlockedHandshake | ConnectionState::Closed => {
            Ok(Step::Rest(Sealed::default()))
        }
        // Early data is not taken.
        ConnectionState::ReadEarlyData(_) | _ => Err(Error::General("an unknown state".into())),
    });
    (discard, step)
}

/// How long the first record is that begins so, or as much of it as says that.
fn record_length(records: &[u8]) -> usize {
    match records {
        [_, _, _, high, low, ..] => HEAD + usize::from(u16::from_be_bytes([*high, *low])),
        _ => HEAD,
    }
}

/// A message of the handshake, whose length only a failure tells.
fn encode<D>(mut message: EncodeTlsData<'_, D>, outbox: &mut Outbox) -> Result<(), Error> {
    let Err(EncodeError::InsufficientSize(size)) = message.encode(&mut []) else { return Ok(()) };
    let mut bytes = BytesMut::zeroed(size.required_size);
    let length = message.encode(&mut bytes).map_err(|error| Error::General(error.to_string()))?;
    bytes.truncate(length);
    outbox.push(bytes);
    Ok(())
}

/// Seals what there is to say, as much as may wait for the socket. Pieces are sealed as they lie,
/// but for short ones, which share a record.
fn seal<D>(
    traffic: &mut WriteTraffic<'_, D>,
    from: &Outbox,
    to: &mut Outbox,
) -> Result<Sealed, Error> {
    let mut sealed = Sealed::default();
    let mut encrypt = |plain: &[u8]| {
        sealed.bytes += plain.len();
        sealed.records += 1;
        put(to, plain.len(), |room| traffic.encrypt(plain, room))
    };
    let mut short = Vec::new();
    let mut left = AHEAD;
    for piece in from.pieces() {
        for part in piece[..piece.len().min(left)].chunks(RECORD) {
            left -= part.len();
            if !short.is_empty() && (part.len() > SHORT || short.len() + part.len() > RECORD) {
                encrypt(&short)?;
                short.clear();
            }
            if part.len() > SHORT {
                encrypt(part)?;
            } else {
                short.extend_from_slice(part);
            }
        }
    }
    if !short.is_empty() {
        encrypt(&short)?;
    }
    Ok(sealed)
}

/// Adds what `write` makes of `length` bytes, for which it may need more room than is likely.
fn put(
    outbox: &mut Outbox,
    length: usize,
    mut write: impl FnMut(&mut [u8]) -> Result<usize, EncryptError>,
) -> Result<(), Error> {
    let mut bytes = BytesMut::zeroed(length + OVERHEAD);
    let mut written = write(&mut bytes);
    if let Err(EncryptError::InsufficientSize(size)) = written {
        bytes = BytesMut::zeroed(size.required_size);
        written = write(&mut bytes);
    }
    // The room is enough by now: the keys may protect no more records.
    bytes.truncate(written.map_err(|_| Error::EncryptError)?);
    outbox.push(bytes);
    Ok(())
}

/// What people are told of an error.
#[expect(clippy::wildcard_enum_match_arm, reason = "the list is open, and long")]
fn reason(error: &Error) -> TlsError {
    match error {
        Error::AlertReceived(alert) => TlsError::Refused(u8::from(*alert)),
        Error::NoCertificatesPresented => TlsError::NoCertificate,
        Error::PeerIncompatible(_) | Error::NoApplicationProtocol => TlsError::Incompatible,
        Error::InvalidCertificate(error) => match error {
            CertificateError::Expired
            | CertificateError::ExpiredContext { .. }
            | CertificateError::NotValidYet
            | CertificateError::NotValidYetContext { .. } => TlsError::Expired,
            CertificateError::Revoked => TlsError::Revoked,
            CertificateError::UnknownIssuer => TlsError::UnknownIssuer,
            CertificateError::NotValidForNameContext { expected, presented } => {
                log::wrong_name(&expected.to_str(), presented);
                TlsError::WrongName
            }
            CertificateError::NotValidForName => TlsError::WrongName,
            _ => TlsError::BadCertificate,
        },
        _ => TlsError::Broken,
    }
}

/// Bytes that may wait until a message is whole: the longest one, in records of its own size.
const WHOLE_MAX: usize = 128 * 1024;
/// Bytes that say of what kind a record is, and how long.
const HEAD: usize = 5;
/// Bytes in one record at most.
const RECORD: usize = 16 * 1024;
/// Bytes that are sealed before the socket takes them.
const AHEAD: usize = 4 * RECORD;
/// Bytes by which a record is longer than what is in it, in any version.
const OVERHEAD: usize = 64;
/// Bytes that are copied to share a record, rather than sealed in one of their own.
const SHORT: usize = 4 * 1024;
/// Bytes of an alert.
const ALERT: usize = 2;
/// What a client is told that asks by plain HTTP, as by `spec/errors.md`.
const USE_HTTPS: &str = "HTTP/1.1 400 Bad Request\r\n\
    content-type: application/json\r\n\
    content-length: 102\r\n\
    connection: close\r\n\
    \r\n\
    {\"error\":\"this port speaks HTTPS: ask by https://, not http://\",\"code\":\"bad_request\",\
    \"request_id\":\"\"}\n";
