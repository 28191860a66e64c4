//! The error that a server reports in a GOAWAY frame (RFC 9113, section 6.8).

use super::frame::ErrorCode;
use crate::basics::prelude::*;

/// The error code and the debug text of a GOAWAY frame.
#[derive(Debug)]
pub(crate) struct GoAwayError {
    code: u32,
    text: String,
}

impl GoAwayError {
    /// Parses the payload of a GOAWAY frame. Returns `None` for a graceful shutdown.
    pub(super) fn parse(payload: &[u8]) -> Option<Self> {
        let (code, text) = payload.get(4..)?.split_first_chunk()?;
        let code = u32::from_be_bytes(*code);
        let text = String::from_utf8_lossy(text.get(..TEXT_BYTES_MAX).unwrap_or(text)).into_owned();
        (code != ErrorCode::NoError.to_u32()).then_some(Self { code, text })
    }

    /// Returns whether the server objects to the frames or the load that it has received.
    pub(crate) fn is_enhance_your_calm(&self) -> bool {
        self.code == ErrorCode::EnhanceYourCalm.to_u32()
    }
}

/// Writes the code's name, and the text in quotes with its control characters escaped.
impl fmt::Display for GoAwayError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match usize::try_from(self.code).ok().and_then(|code| CODE_NAMES.get(code)) {
            Some(name) => f.write_str(name)?,
            None => write!(f, "error {:#x}", self.code)?,
        }
        if self.text.is_empty() { Ok(()) } else { write!(f, " \"{}\"", self.text.escape_debug()) }
    }
}

/// The names of the error codes, by number (RFC 9113, section 7).
const CODE_NAMES: [&str; 14] = [
    "NO_ERROR",
    "PROTOCOL_ERROR",
    "INTERNAL_ERROR",
    "FLOW_CONTROL_ERROR",
    "SETTINGS_TIMEOUT",
    "STREAM_CLOSED",
    "FRAME_SIZE_ERROR",
    "REFUSED_STREAM",
    "CANCEL",
    "COMPRESSION_ERROR",
    "CONNECT_ERROR",
    "ENHANCE_YOUR_CALM",
    "INADEQUATE_SECURITY",
    "HTTP_1_1_REQUIRED",
];
/// How much of the debug text is kept for the log.
const TEXT_BYTES_MAX: usize = 200;
