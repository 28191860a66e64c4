//! The connection of one health check.

use super::banner::{BannerPrefix, BannerReader};
use crate::agent::io::{Connection, next_deadline};
use crate::agent::listeners::ListenerKey;
use crate::basics::limits::Limits;
use crate::basics::machine::Machine as _;
use crate::basics::outbox::Outbox;
use crate::basics::prelude::*;
use crate::basics::time::Instant;
use crate::interface::host::Event;
use crate::interface::log_event::HealthFailure;
use crate::protocols::head::RequestHead;
use crate::protocols::http1::client as http1;
use crate::protocols::http2::client as http2;
use http::StatusCode;

/// A connection to a service that carries at most one request. It is never pooled, so each check
/// also shows that the service accepts connections.
#[derive(Debug)]
pub(super) struct Probe {
    pub(super) listener: ListenerKey,
    /// Whether the TCP handshake is left incomplete.
    pub(super) half_open: bool,
    pub(super) banner_prefix: BannerPrefix,
    stage: Stage,
}

#[derive(Debug)]
enum Stage {
    Dialing,
    /// The connection is established, and has no request.
    Connected,
    ReadingBanner(Box<BannerReader>),
    Http1(Box<http1::Machine>),
    Http2(Box<http2::Machine>),
}

/// A step of a probe's exchange.
pub(super) enum Progress {
    /// The check has this result. Only the first result of a probe counts.
    Result(Result<(), HealthFailure>),
    /// The exchange is over, and the connection can be closed.
    Done,
}

impl Probe {
    pub(super) const fn new(listener: ListenerKey, half_open: bool) -> Self {
        Self { listener, half_open, banner_prefix: BannerPrefix::EMPTY, stage: Stage::Dialing }
    }

    /// Records that the connection is established.
    pub(super) fn set_connected(&mut self) {
        self.stage = Stage::Connected;
    }

    /// Starts the exchange with a TCP service.
    pub(super) fn start_banner_read(&mut self, greeting: BannerReader) {
        self.stage = Stage::ReadingBanner(Box::new(greeting));
    }

    pub(super) fn banner_reader(&self) -> Option<&BannerReader> {
        if let Stage::ReadingBanner(greeting) = &self.stage { Some(greeting) } else { None }
    }

    /// Sends a request over HTTP/1, or over HTTP/2 if `scheme` is set.
    pub(super) fn send_request(
        &mut self,
        now: Instant,
        head: RequestHead,
        scheme: Option<&'static str>,
        limits: Arc<Limits>,
    ) {
        self.stage = if let Some(scheme) = scheme {
            let mut http = http2::Machine::new(now, limits).with_scheme(scheme);
            let stream = http.next_stream().expect("a new connection has a free stream");
            http.handle(now, http2::Input::Request { stream, head, end: true });
            http.handle(now, http2::Input::Credit(stream, BODY_MAX));
            Stage::Http2(Box::new(http))
        } else {
            let mut http = http1::Machine::new(now, limits);
            http.handle(now, http1::Input::Request { head, end: true, upgrade: false });
            http.handle(now, http1::Input::Credit(BODY_MAX));
            Stage::Http1(Box::new(http))
        };
    }

    /// Returns the next step of the exchange.
    ///
    /// The body is read and discarded, because services log an error if a client closes early.
    pub(super) fn poll(&mut self) -> Option<Progress> {
        loop {
            let progress = match &mut self.stage {
                Stage::Dialing | Stage::Connected => return None,
                Stage::ReadingBanner(greeting) => {
                    return greeting.is_done().then_some(Progress::Done);
                }
                Stage::Http1(http) => match http.poll()? {
                    http1::Action::Response { head, .. } => classify_status(head.status),
                    http1::Action::Failed { reason, .. } => {
                        Some(Progress::Result(Err(HealthFailure::Response(reason))))
                    }
                    http1::Action::Idle | http1::Action::Finish | http1::Action::Closed(_) => {
                        Some(Progress::Done)
                    }
                    http1::Action::Data { .. }
                    | http1::Action::Trailers(_)
                    | http1::Action::Taken(_) => None,
                },
                Stage::Http2(http) => match http.poll()? {
                    http2::Action::Response { head, .. } => classify_status(head.status),
                    http2::Action::Failed { reason, .. } => {
                        Some(Progress::Result(Err(HealthFailure::Response(reason))))
                    }
                    http2::Action::Finished(_)
                    | http2::Action::Finish
                    | http2::Action::Closed(_) => Some(Progress::Done),
                    http2::Action::Data { .. }
                    | http2::Action::Trailers(..)
                    | http2::Action::Taken(..) => None,
                },
            };
            if progress.is_some() {
                return progress;
            }
        }
    }
}

/// Returns the result for a response status, or `None` for an interim response. Like Kubernetes,
/// the agent accepts a redirect. It does not follow the redirect.
fn classify_status(status: StatusCode) -> Option<Progress> {
    let passes = status.is_success() || status.is_redirection();
    let result = if passes { Ok(()) } else { Err(HealthFailure::Status(status.as_u16())) };
    (!status.is_informational()).then_some(Progress::Result(result))
}

impl Connection for Probe {
    fn on_socket_event(&mut self, now: Instant, event: Event) {
        if let Event::Received(bytes) = &event {
            self.banner_prefix.extend(bytes);
        }
        match &mut self.stage {
            Stage::Dialing | Stage::Connected => {}
            Stage::ReadingBanner(greeting) => greeting.on_socket_event(event),
            Stage::Http1(http) => http.handle(now, event.into()),
            Stage::Http2(http) => http.handle(now, event.into()),
        }
    }

    /// The timeout of a check belongs to its listener, because a check can dial several addresses.
    fn tick(&mut self, now: Instant) -> bool {
        match &mut self.stage {
            Stage::Dialing | Stage::Connected | Stage::ReadingBanner(_) => {}
            Stage::Http1(http) => http.tick(now),
            Stage::Http2(http) => http.tick(now),
        }
        false
    }

    fn deadline(&self) -> Option<Instant> {
        match &self.stage {
            Stage::Dialing | Stage::Connected | Stage::ReadingBanner(_) => None,
            Stage::Http1(http) => next_deadline(None, http.deadline()),
            Stage::Http2(http) => next_deadline(None, http.deadline()),
        }
    }

    fn outbox(&self) -> Option<&Outbox> {
        match &self.stage {
            Stage::Dialing | Stage::Connected => None,
            Stage::ReadingBanner(greeting) => Some(&greeting.outbox),
            Stage::Http1(http) => Some(http.outbox()),
            Stage::Http2(http) => Some(http.outbox()),
        }
    }

    fn read_capacity(&self) -> usize {
        match &self.stage {
            Stage::Dialing | Stage::Connected => 0,
            Stage::ReadingBanner(greeting) => greeting.read_capacity,
            Stage::Http1(http) => http.read_capacity(),
            Stage::Http2(http) => http.read_capacity(),
        }
    }

    fn is_dialing(&self) -> bool {
        matches!(self.stage, Stage::Dialing)
    }
}

/// The number of bytes of a response body that a probe reads. A longer body is cut off when the
/// check times out, which does not change its result.
const BODY_MAX: usize = 1 << 20;
