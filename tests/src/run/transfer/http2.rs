//! As much of HTTP/2 as one stream needs (RFC 9113). The sender obeys its peer's windows. Its own
//! windows are larger than any body that a test completes, so only Pico's can limit a transfer.

use bytes::{Buf as _, BufMut as _, BytesMut};
use pico_core::Outbox;

#[derive(Clone, Debug)]
pub(super) struct Http2 {
    input: BytesMut,
    /// The bytes of the client's preface that have yet to arrive.
    preface_left: usize,
    /// A service's response headers, until the request has arrived.
    response: Option<Vec<u8>>,
    connection_window: usize,
    /// The stream's initial window, and the sum of its updates.
    stream_credit: [usize; 2],
    sent: usize,
}

impl Http2 {
    pub(super) fn for_client() -> Self {
        Self {
            input: BytesMut::new(),
            preface_left: 0,
            response: None,
            connection_window: DEFAULT_WINDOW,
            stream_credit: [DEFAULT_WINDOW, 0],
            sent: 0,
        }
    }

    pub(super) fn for_service(response: &[(&str, &str)]) -> Self {
        let response = Some(headers(response, false));
        Self { preface_left: PREFACE.len(), response, ..Self::for_client() }
    }

    /// Returns the frames with which either end begins.
    pub(super) fn settings() -> Vec<u8> {
        let window = OWN_WINDOW.to_be_bytes();
        let setting = [&INITIAL_WINDOW_SIZE.to_be_bytes()[..], &window].concat();
        [frame(SETTINGS, 0, 0, &setting), frame(WINDOW_UPDATE, 0, 0, &window)].concat()
    }

    /// Returns a client's connection preface, settings and request headers.
    pub(super) fn request(fields: &[(&str, &str)], is_complete: bool) -> Vec<u8> {
        [PREFACE, &Self::settings(), &headers(fields, is_complete)].concat()
    }

    /// Handles the peer's bytes, and returns the number of body bytes in the frames that they complete.
    pub(super) fn receive(&mut self, bytes: &[u8], outbox: &mut Outbox) -> usize {
        let skipped = self.preface_left.min(bytes.len());
        self.preface_left -= skipped;
        self.input.put(&bytes[skipped..]);
        let mut body_bytes = 0;
        while let Some(&[high, middle, low, kind, flags, .., stream]) = self.input.get(..HEADER_LEN)
        {
            let length = usize::from(high) << 16 | usize::from(middle) << 8 | usize::from(low);
            if self.input.len() < HEADER_LEN + length {
                break;
            }
            self.input.advance(HEADER_LEN);
            let mut payload = self.input.split_to(length);
            match (kind, flags & ACK != 0) {
                (DATA, _) => body_bytes += length,
                (HEADERS, _) => outbox.put(&self.response.take().unwrap_or_default()),
                (SETTINGS, false) => {
                    while payload.has_remaining() {
                        let name = payload.get_u16();
                        let value = payload.get_u32();
                        if name == INITIAL_WINDOW_SIZE {
                            self.stream_credit[0] = value as usize;
                        }
                    }
                    outbox.put(&frame(SETTINGS, ACK, 0, &[]));
                }
                (PING, false) => outbox.put(&frame(PING, ACK, 0, &payload)),
                (WINDOW_UPDATE, _) if stream == 0 => {
                    self.connection_window += payload.get_u32() as usize;
                }
                (WINDOW_UPDATE, _) => self.stream_credit[1] += payload.get_u32() as usize,
                _ => {}
            }
        }
        body_bytes
    }

    /// Writes the header of a DATA frame with at most `most` bytes, and returns its length. Returns 0
    /// if nothing may be sent.
    pub(super) fn begin_data(&mut self, most: usize, outbox: &mut Outbox) -> usize {
        let stream_window = self.stream_credit.iter().sum::<usize>().saturating_sub(self.sent);
        let length = most.min(FRAME_MAX).min(stream_window).min(self.connection_window);
        if length == 0 || self.response.is_some() {
            return 0;
        }
        self.connection_window -= length;
        self.sent += length;
        outbox.put(&frame_header(DATA, 0, STREAM, length));
        length
    }
}

/// Encodes short fields as literals (RFC 7541, section 6.2.2).
fn headers(fields: &[(&str, &str)], ends_stream: bool) -> Vec<u8> {
    let mut block = Vec::new();
    for (name, value) in fields {
        block.push(0);
        for text in [name, value] {
            block.push(u8::try_from(text.len()).expect("the field is short"));
            block.extend(text.bytes());
        }
    }
    frame(HEADERS, END_HEADERS | u8::from(ends_stream), STREAM, &block)
}

fn frame(kind: u8, flags: u8, stream: u8, payload: &[u8]) -> Vec<u8> {
    [&frame_header(kind, flags, stream, payload.len()), payload].concat()
}

const fn frame_header(kind: u8, flags: u8, stream: u8, length: usize) -> [u8; HEADER_LEN] {
    let [.., high, middle, low] = length.to_be_bytes();
    [high, middle, low, kind, flags, 0, 0, 0, stream]
}

const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const HEADER_LEN: usize = 9;
const FRAME_MAX: usize = 16_384;
const DEFAULT_WINDOW: usize = 65_535;
const OWN_WINDOW: u32 = 1 << 30;
const STREAM: u8 = 1;

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const WINDOW_UPDATE: u8 = 8;
const ACK: u8 = 1;
const END_HEADERS: u8 = 4;
const INITIAL_WINDOW_SIZE: u16 = 4;
