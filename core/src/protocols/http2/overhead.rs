//! Protects the requests to a server that closes a connection after very few *overhead frames*.
//!
//! Tomcat counts resets, SETTINGS, PING and short DATA frames against the requests of a connection.
//! Three resets, eight probes or two short messages can exceed its limit, which fails all streams.
//! It also runs only 20 streams at once, although it announces 100. A connection to such a *strict*
//! server therefore carries one request at a time, gets no regular liveness probes, and is not
//! reused after an overhead frame.

use super::actions::CommonAction;
use super::connection::Connection;
use super::settings;

/// How a server reacts to overhead frames.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Tolerance {
    /// The server's preface has not arrived.
    Unknown {
        has_sent_overhead: bool,
    },
    Lenient,
    Strict,
}

impl<A: CommonAction> Connection<A> {
    /// Classifies a server by its first SETTINGS frame. Tomcat limits the streams and leaves the
    /// sizes at their defaults, whereas most other servers announce a window or a frame size.
    pub(super) fn classify_server(&mut self, payload: &[u8]) {
        let Tolerance::Unknown { has_sent_overhead } = self.tolerance else { return };
        let has = |wanted| settings::parse(payload).any(|(setting, _)| setting == wanted);
        let has_sizes = has(settings::INITIAL_WINDOW_SIZE) || has(settings::MAX_FRAME_SIZE);
        let is_strict = has(settings::MAX_CONCURRENT_STREAMS) && !has_sizes;
        self.tolerance = if is_strict { Tolerance::Strict } else { Tolerance::Lenient };
        if has_sent_overhead {
            self.on_overhead_sent();
        }
    }

    /// Records a frame that a strict server would count against later requests.
    pub(super) fn on_overhead_sent(&mut self) {
        match &mut self.tolerance {
            Tolerance::Unknown { has_sent_overhead } => *has_sent_overhead = true,
            Tolerance::Lenient => {}
            Tolerance::Strict => self.drain(),
        }
    }
}

/// A shorter DATA frame is overhead unless it ends its stream (Tomcat's `overheadDataThreshold`).
pub(super) const SHORT_DATA_BYTES: usize = 1024;
