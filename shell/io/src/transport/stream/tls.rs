//! TLS 1.2 and 1.3 sessions (`spec/tls.md`). This is the only module that drives rustls
//! connections.

use super::input_buffer::InputBuffer;
use super::{Event, Session};
use crate::log;
use crate::transport::tls::Rejection;
use bytes::{Buf as _, Bytes, BytesMut};
use pico_core::Outbox;
use pico_core::internal::client_hello::{self, ParseResult};
use pico_core::log_event::{HandshakeError, TlsError};
use rustls::client::UnbufferedClientConnection;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::UnbufferedServerConnection;
use rustls::unbuffered::{
    ConnectionState, EncodeError, EncodeTlsData, EncryptError, UnbufferedStatus, WriteTraffic,
};
use rustls::{
    CertificateError, ClientConfig, CommonState, Error, ServerConfig, SupportedCipherSuite,
};
use std::collections::VecDeque;
use std::fmt;
use std::sync::Arc;

/// The client or server side of a TLS session.
#[expect(clippy::struct_excessive_bools, reason = "the flags are independent of each other")]
pub struct Tls {
    side: Side,
    stage: Stage,
    /// Whether to encrypt one record at a time, because the records wait in memory if the socket
    /// blocks.
    pub(super) saves_memory: bool,
    /// Whether to fail without telling the peer why.
    pub(crate) omits_alerts: bool,
    /// Whether the peer has sent `close_notify`.
    has_received_close_notify: bool,
    /// Whether we have queued `close_notify`.
    has_sent_close_notify: bool,
    /// The number of records that can still be encrypted before [`Event::Expiring`] is emitted.
    records_left: u64,
    /// Received bytes that rustls has not consumed yet, such as an incomplete record.
    input: InputBuffer,
    /// TLS records waiting for the socket.
    outbox: Outbox,
    /// Events that `poll` has not returned yet.
    events: VecDeque<Event>,
    /// The explanation of the failure, if a certificate or a setting caused it.
    pub(crate) rejection: Option<Box<Rejection>>,
    /// The server name (SNI) of the client during the handshake. rustls does not expose it.
    pub(super) server_name: ParseResult,
}

enum Side {
    Server(UnbufferedServerConnection),
    Client(UnbufferedClientConnection),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stage {
    /// No bytes have been received from the peer yet.
    New,
    Handshake,
    Open,
    Failed(HandshakeError),
}

/// What to encrypt as soon as rustls is ready to write: nothing, application data, or
/// `close_notify`.
#[derive(Clone, Copy)]
enum Output<'a> {
    Nothing,
    /// At most this many bytes of the outbox.
    Bytes(&'a Outbox, usize),
    CloseNotify,
}

/// The outcome of one step of the rustls state machine.
enum Step {
    /// rustls has more work to do.
    Continue,
    /// rustls encrypted this much output and is now waiting for more input.
    Idle(EncryptedAmount),
    /// The peer has sent `close_notify`.
    PeerClosed,
}

/// The amount of plaintext encrypted in one step.
#[derive(Default)]
struct EncryptedAmount {
    bytes: usize,
    records: u64,
}

impl Tls {
    /// Creates the server side of a session, for an accepted connection.
    pub fn accept(config: Arc<ServerConfig>) -> Result<Self, Error> {
        UnbufferedServerConnection::new(config).map(|server| Self::new(Side::Server(server)))
    }

    /// Creates the client side of a session with the server `name`. The `ClientHello` is queued in
    /// the outbox.
    pub fn dial(config: Arc<ClientConfig>, name: ServerName<'static>) -> Result<Self, Error> {
        let client = UnbufferedClientConnection::new(config, name)?;
        let mut tls = Self::new(Side::Client(client));
        tls.process_records(Output::Nothing);
        Ok(tls)
    }

    fn new(side: Side) -> Self {
        Self {
            server_name: if matches!(side, Side::Server(_)) {
                ParseResult::Incomplete(1)
            } else {
                ParseResult::NoServerName
            },
            side,
            stage: Stage::New,
            has_received_close_notify: false,
            has_sent_close_notify: false,
            saves_memory: false,
            omits_alerts: false,
            records_left: u64::MAX,
            input: InputBuffer::default(),
            outbox: Outbox::new(),
            events: VecDeque::new(),
            rejection: None,
        }
    }

    /// Returns whether the input so far ends in the middle of a record.
    pub(super) fn has_partial_record(&self) -> bool {
        !self.input.bytes.is_empty()
    }
}

impl Session for Tls {
    fn received(&mut self, bytes: BytesMut) {
        self.input.push(bytes);
    }

    fn poll(&mut self) -> Result<Option<Event>, HandshakeError> {
        loop {
            if let Some(event) = self.events.pop_front() {
                return Ok(Some(event));
            }
            // Free the drained event queue, so that an idle connection holds no memory for it.
            self.events = VecDeque::new();
            if let Stage::Failed(why) = self.stage {
                return Err(why);
            }
            if self.has_received_close_notify {
                self.input = InputBuffer::default();
                return Ok(None);
            }
            if !self.is_open() || !self.input.bytes.is_empty() {
                self.process_records(Output::Nothing);
            }
            if self.events.is_empty() && !matches!(self.stage, Stage::Failed(_)) {
                // rustls waits for a complete message, however many records it spans, so limit the
                // buffered input.
                if self.input.bytes.len() > MESSAGE_BUFFER_MAX {
                    return Err(self.fail(TlsError::Broken));
                }
                if !self.input.refill(record_length) {
                    return Ok(None);
                }
            }
        }
    }

    fn seal(&mut self, outbox: &Outbox) -> usize {
        // After `close_notify`, rustls would accept data without sending it.
        if !self.outbox.is_empty() || !self.is_open() || self.has_sent_close_notify {
            return 0;
        }
        let most = if self.saves_memory { RECORD_MAX } else { ENCRYPT_AHEAD };
        self.process_records(Output::Bytes(outbox, most))
    }

    fn finish(&mut self) {
        if self.is_open() && !self.has_sent_close_notify {
            self.process_records(Output::CloseNotify);
            self.has_sent_close_notify = true;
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

    /// A disconnect alone is not a TLS error: many clients close this way, and so do the TCP health
    /// checks of load balancers.
    fn cut(&mut self) -> Option<HandshakeError> {
        match self.stage {
            Stage::Failed(why) => Some(why),
            Stage::New | Stage::Handshake | Stage::Open => None,
        }
    }
}

impl Tls {
    /// Processes the received records and then encrypts the given output. Input comes first because
    /// it may require a reply, such as a key update, ahead of the output. Returns the number of
    /// plaintext bytes consumed.
    fn process_records(&mut self, output: Output<'_>) -> usize {
        // Merge the plaintext of all records into one event, as a read without TLS would.
        let mut bytes = BytesMut::new();
        let mut end = false;
        let sealed = loop {
            if self.is_plain_http() {
                self.reject_plain_http();
                break EncryptedAmount::default();
            }
            // Only the first byte of the connection is used to detect plain HTTP.
            if self.stage == Stage::New && !self.input.bytes.is_empty() {
                self.stage = Stage::Handshake;
            }
            if matches!(self.server_name, ParseResult::Incomplete(size)
                if size <= self.input.bytes.len())
            {
                self.server_name = client_hello::parse(&self.input.bytes);
            }
            let step = self.step(output, &mut bytes);
            if self.stage == Stage::Handshake && !self.common_state().is_handshaking() {
                self.stage = Stage::Open;
                self.server_name = ParseResult::NoServerName;
                self.records_left = self.records_max() / 2;
                let certificate = self.client_certificate();
                self.events.extend([Event::Open, Event::Negotiated(certificate)]);
            }
            match step {
                Ok(Step::Continue) => {}
                Ok(Step::Idle(sealed)) => break sealed,
                Ok(Step::PeerClosed) => end = true,
                Err(error) => {
                    // After a TLS error, run rustls only to collect the alert for the peer, because
                    // processing more input would fail on the same bytes again. Send nothing if the
                    // keys have reached their record limit: rustls would send `close_notify` and
                    // make the truncated stream look complete.
                    let mut send_alert = !self.omits_alerts
                        && !self.has_sent_close_notify
                        && error != Error::EncryptError;
                    while send_alert && self.common_state().wants_write() {
                        send_alert = self.step(Output::Nothing, &mut BytesMut::new()).is_ok();
                    }
                    let is_client = matches!(self.side, Side::Client(_));
                    self.rejection = Rejection::from_session_error(&error, is_client).map(Box::new);
                    log::tls::clear_last_rejection();
                    self.fail(classify_error(&error));
                    break EncryptedAmount::default();
                }
            }
        };
        if !bytes.is_empty() {
            self.events.push_back(Event::Bytes(bytes));
        }
        if end {
            self.has_received_close_notify = true;
            self.events.push_back(Event::End);
        }
        let before = self.records_left;
        self.records_left = before.saturating_sub(sealed.records);
        if self.records_left == 0 && before > 0 {
            self.events.push_back(Event::Expiring);
        }
        sealed.bytes
    }

    /// Returns whether the peer's first byte looks like plain HTTP rather than a TLS record.
    fn is_plain_http(&self) -> bool {
        self.stage == Stage::New && self.input.bytes.first().is_some_and(u8::is_ascii_alphabetic)
    }

    fn reject_plain_http(&mut self) {
        if matches!(self.side, Side::Server(_)) {
            self.outbox.put(USE_HTTPS_RESPONSE.as_bytes());
        }
        self.fail(TlsError::Clear);
    }

    /// Returns the state that a client and a server have in common.
    fn common_state(&self) -> &CommonState {
        match &self.side {
            Side::Server(server) => server,
            Side::Client(client) => client,
        }
    }

    /// Returns the number of records that the session keys can safely encrypt. TLS 1.3 has no
    /// limit, because it updates its keys in time.
    fn records_max(&self) -> u64 {
        match self.common_state().negotiated_cipher_suite() {
            Some(SupportedCipherSuite::Tls12(suite)) => suite.common.confidentiality_limit,
            Some(SupportedCipherSuite::Tls13(_)) | None => u64::MAX,
        }
    }

    /// Returns the client's leaf certificate, if the client presented one.
    fn client_certificate(&self) -> Option<Bytes> {
        self.client_chain().first().map(|leaf| Bytes::copy_from_slice(leaf))
    }

    pub(super) fn client_chain(&self) -> &[CertificateDer<'static>] {
        let Side::Server(server) = &self.side else { return &[] };
        server.peer_certificates().unwrap_or_default()
    }

    /// Fails the session and stores the error, because rustls reports an error only once.
    fn fail(&mut self, why: TlsError) -> HandshakeError {
        self.stage = Stage::Failed(HandshakeError::Tls(why));
        self.input = InputBuffer::default();
        HandshakeError::Tls(why)
    }

    /// Runs one step of the rustls state machine, appending any decrypted data to `bytes`.
    fn step(&mut self, output: Output<'_>, bytes: &mut BytesMut) -> Result<Step, Error> {
        let records = &mut self.input.bytes;
        let outbox = &mut self.outbox;
        let most = records.len();
        let read = |record: &[u8]| {
            // Allocate once for the plaintext of all buffered records.
            bytes.reserve(if bytes.is_empty() { most } else { record.len() });
            bytes.extend_from_slice(record);
        };
        let (discard, step) = match &mut self.side {
            Side::Server(server) => {
                handle_state(server.process_tls_records(records), output, read, outbox)
            }
            Side::Client(client) => {
                handle_state(client.process_tls_records(records), output, read, outbox)
            }
        };
        records.advance(discard);
        step
    }
}

/// Omits the keys.
impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Tls").field(&self.stage).finish()
    }
}

/// Handles one rustls connection state. Returns the number of input bytes to discard and the
/// outcome of the step.
fn handle_state<D>(
    status: UnbufferedStatus<'_, '_, D>,
    output: Output<'_>,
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
            Ok(Step::Continue)
        }
        ConnectionState::EncodeTlsData(message) => {
            encode_handshake(message, outbox).map(|()| Step::Continue)
        }
        ConnectionState::TransmitTlsData(message) => {
            message.done();
            Ok(Step::Continue)
        }
        ConnectionState::WriteTraffic(mut traffic) => match output {
            Output::Nothing => Ok(Step::Idle(EncryptedAmount::default())),
            Output::Bytes(bytes, most) => {
                encrypt_records(&mut traffic, bytes, most, outbox).map(Step::Idle)
            }
            Output::CloseNotify => {
                append_record(outbox, ALERT_LEN, |capacity| traffic.queue_close_notify(capacity))?;
                Ok(Step::Idle(EncryptedAmount::default()))
            }
        },
        ConnectionState::PeerClosed => Ok(Step::PeerClosed),
        ConnectionState::BlockedHandshake | ConnectionState::Closed => {
            Ok(Step::Idle(EncryptedAmount::default()))
        }
        // Early data (0-RTT) is not supported.
        ConnectionState::ReadEarlyData(_) | _ => Err(Error::General("unexpected TLS state".into())),
    });
    (discard, step)
}

/// Returns the total length of the first TLS record, or the header size if the header is
/// incomplete.
fn record_length(records: &[u8]) -> usize {
    match records {
        [_, _, _, high, low, ..] => HEADER_LEN + usize::from(u16::from_be_bytes([*high, *low])),
        _ => HEADER_LEN,
    }
}

/// Encodes a handshake message into `outbox`. rustls reports the required size only through an
/// error, so the first attempt uses an empty buffer.
fn encode_handshake<D>(
    mut message: EncodeTlsData<'_, D>,
    outbox: &mut Outbox,
) -> Result<(), Error> {
    let Err(EncodeError::InsufficientSize(size)) = message.encode(&mut []) else { return Ok(()) };
    let mut bytes = BytesMut::zeroed(size.required_size);
    let length = message.encode(&mut bytes).map_err(|error| Error::General(error.to_string()))?;
    bytes.truncate(length);
    outbox.push(bytes);
    Ok(())
}

/// Encrypts up to `most` bytes of `from` into `to`. A long or single segment is encrypted
/// directly from the outbox, and several short ones are copied together to share a record.
fn encrypt_records<D>(
    traffic: &mut WriteTraffic<'_, D>,
    from: &Outbox,
    most: usize,
    to: &mut Outbox,
) -> Result<EncryptedAmount, Error> {
    let mut sealed = EncryptedAmount::default();
    let mut encrypt = |plain: &[u8]| {
        sealed.bytes += plain.len();
        sealed.records += 1;
        append_record(to, plain.len(), |capacity| traffic.encrypt(plain, capacity))
    };
    let mut short = Vec::new();
    let mut left = most;
    for piece in from.pieces() {
        for part in piece[..piece.len().min(left)].chunks(RECORD_MAX) {
            left -= part.len();
            if !short.is_empty()
                && (part.len() > COALESCE_MAX || short.len() + part.len() > RECORD_MAX)
            {
                encrypt(&short)?;
                short.clear();
            }
            if part.len() > COALESCE_MAX || part.len() == from.len() {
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

/// Appends the record that `write` produces for `length` bytes of plaintext. Retries with a larger
/// buffer if the estimated size is too small.
fn append_record(
    outbox: &mut Outbox,
    length: usize,
    mut write: impl FnMut(&mut [u8]) -> Result<usize, EncryptError>,
) -> Result<(), Error> {
    let mut bytes = BytesMut::zeroed(length + RECORD_OVERHEAD_MAX);
    let mut written = write(&mut bytes);
    if let Err(EncryptError::InsufficientSize(size)) = written {
        bytes = BytesMut::zeroed(size.required_size);
        written = write(&mut bytes);
    }
    // The buffer is large enough now, so an error means that the keys have reached their record
    // limit.
    bytes.truncate(written.map_err(|_| Error::EncryptError)?);
    outbox.push(bytes);
    Ok(())
}

/// Maps a rustls error to the error that is reported to the user.
#[expect(clippy::wildcard_enum_match_arm, reason = "rustls errors are non-exhaustive")]
fn classify_error(error: &Error) -> TlsError {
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
                // No setting accepts a certificate without names, and its rejection is logged.
                if !presented.is_empty() {
                    log::tls::certificate_name_mismatch(&expected.to_str(), presented);
                }
                TlsError::WrongName
            }
            CertificateError::NotValidForName => TlsError::WrongName,
            _ => TlsError::BadCertificate,
        },
        _ => TlsError::Broken,
    }
}

/// Maximum bytes buffered for an incomplete TLS message: enough for the largest message and the
/// framing of its records.
const MESSAGE_BUFFER_MAX: usize = 128 * 1024;
/// The size of a TLS record header.
const HEADER_LEN: usize = 5;
/// Maximum plaintext bytes per TLS record.
const RECORD_MAX: usize = 16 * 1024;
/// Maximum plaintext bytes encrypted ahead of writing to the socket.
const ENCRYPT_AHEAD: usize = 4 * RECORD_MAX;
/// An upper bound on the bytes that a record adds to its plaintext, in any TLS version.
const RECORD_OVERHEAD_MAX: usize = 64;
/// Segments up to this size are copied into a shared record instead of getting their own.
const COALESCE_MAX: usize = 4 * 1024;
/// The payload size of a TLS alert.
const ALERT_LEN: usize = 2;
/// The response to a client that sends plain HTTP to a TLS port, in the format of `spec/errors.md`.
const USE_HTTPS_RESPONSE: &str = "HTTP/1.1 400 Bad Request\r\n\
    content-type: application/json\r\n\
    content-length: 101\r\n\
    connection: close\r\n\
    \r\n\
    {\"error\":\"this port requires HTTPS: use https://, not http://\",\"code\":\"bad_request\",\
    \"request_id\":\"\"}\n";
