//! Generates the request or response body that an actor sends.

use super::heads::TRAILER;
use super::plan::Body;
use super::wire::chunk;
use crate::draw::Draw as _;
use core::time::Duration;
use pico_core::Rng;

/// Progress of writing one body.
#[derive(Debug)]
pub(super) struct BodyWriter {
    body: Body,
    at: usize,
    /// The byte offset in the body at which the writer last paused.
    paused_at: usize,
    /// Body offset at which to abort instead of completing the body.
    cut: Option<usize>,
    trailer: String,
    ended: bool,
}

/// The next step in writing a body.
#[derive(Debug)]
pub(super) enum Step {
    /// Write these bytes.
    Bytes(Vec<u8>),
    /// Pause for this long.
    Pause(Duration),
    /// Abort now, leaving the body incomplete.
    Cut,
    /// The body is complete.
    Done,
}

impl BodyWriter {
    /// Creates a writer for `body`. `trailer` is the trailer value, used if the body has one.
    pub(super) fn new(body: Body, trailer: String) -> Self {
        let ended = body.len == 0 && !body.chunked;
        Self { body, at: 0, paused_at: 0, cut: None, trailer, ended }
    }

    /// Creates a writer that sends no body and no framing.
    pub(super) fn empty(body: Body) -> Self {
        Self::new(Body { len: 0, chunked: false, ..body }, String::new())
    }

    /// Makes the writer abort once it has written `at` bytes of the body.
    pub(super) fn cut(mut self, at: usize) -> Self {
        self.cut = Some(at);
        self.ended = false;
        self
    }

    pub(super) const fn is_ended(&self) -> bool {
        self.ended
    }

    /// Returns the next step, with bytes already framed for the wire. `content` supplies the body
    /// bytes for a given offset and length.
    pub(super) fn step(
        &mut self,
        rng: &mut Rng,
        content: impl Fn(usize, usize) -> Vec<u8>,
    ) -> Step {
        let Self { body, at, .. } = self;
        if self.ended {
            return Step::Done;
        }
        if self.cut == Some(*at) {
            return Step::Cut;
        }
        if *at == body.len {
            self.ended = true;
            return Step::Bytes(self.end());
        }
        let pause = body.pace.pause_at(*at);
        if self.paused_at != *at && !pause.is_zero() {
            self.paused_at = *at;
            return Step::Pause(pause);
        }
        let most = (self.cut.unwrap_or(body.len) - *at).min(PIECE_MAX);
        let bytes = content(*at, rng.piece(most.min(body.pace.until_pause(*at))));
        *at += bytes.len();
        self.ended = *at == body.len && !body.chunked && self.cut.is_none();
        Step::Bytes(if body.chunked { chunk(&bytes) } else { bytes })
    }

    fn end(&self) -> Vec<u8> {
        match self.body {
            Body { chunked: false, .. } => Vec::new(),
            Body { trailer: false, .. } => b"0\r\n\r\n".to_vec(),
            Body { .. } => format!("0\r\n{TRAILER}: {}\r\n\r\n", self.trailer).into_bytes(),
        }
    }
}

const PIECE_MAX: usize = 20_000;
