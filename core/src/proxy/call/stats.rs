//! What a client's call contributes to the traffic statistics.

use super::{Call, ResponseProgress};
use crate::basics::id::InstanceId;
use crate::basics::prelude::*;
use crate::basics::reason::{Blame, Reason};
use crate::basics::time::Instant;
use crate::protocols::resume::record::Reader;
use crate::proxy::traffic::{Attempt, Billing, Cause, Client, Path, Sample, Slowness, Trace};
use crate::routing::{RouteKey, Target};

/// The settings that determine what a sample contains.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sampling {
    /// The latency from which a request is slow.
    pub(crate) slow: Duration,
    pub(crate) lists_clients: bool,
}

/// The course of a call, and how much of it has been reported. A call that succeeds at its first
/// attempt allocates nothing for it.
#[derive(Debug, Default)]
pub(crate) struct CallStats {
    /// The routing key that the client asked for.
    pub(crate) endpoint: Option<RouteKey>,
    pub(crate) path: Path,
    attempt: Option<Attempt>,
    /// The attempts before `attempt`.
    earlier_attempts: Vec<Attempt>,
    /// When the last request byte before the response arrived. Latency is measured from this time,
    /// so that a slow upload does not look like a slow service.
    pub(super) uploaded_at: Instant,
    /// When the headers of the service's final response arrived.
    pub(super) responded_at: Option<Instant>,
    /// Whether the service's FIN has passed in a record of a resumable connection.
    pub(super) has_fin: bool,
    /// The parser of the agent's records, on the owning node of a resumable connection.
    pub(super) record_reader: Option<Box<Reader>>,
    reported: Reported,
    is_hidden: bool,
}

/// What the samples of a call have reported so far.
#[derive(Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "the flags are independent")]
struct Reported {
    request: bool,
    cause: bool,
    open: bool,
    waiting: bool,
    bytes: (u64, u64),
}

impl CallStats {
    pub(super) fn new(began: Instant) -> Self {
        Self { uploaded_at: began, ..Self::default() }
    }

    /// Keeps a request that is meant for the node itself from counting as one for an unknown name.
    pub(crate) const fn exclude_from_counts(&mut self) {
        self.reported.request = true;
    }

    /// Also keeps the request out of the recent failures. A refused agent retries indefinitely, and
    /// would displace the requests of clients.
    pub(crate) const fn exclude_from_counts_and_traces(&mut self) {
        self.exclude_from_counts();
        self.is_hidden = true;
    }

    pub(super) fn begin_attempt(
        &mut self,
        now: Instant,
        target: Target,
        bypassed_node: Option<InstanceId>,
    ) {
        let previous =
            self.attempt.replace(Attempt { target, bypassed_node, started_at: now, reset: None });
        if let Some(previous) =
            previous.filter(|_| self.earlier_attempts.len() < TRACED_ATTEMPTS_MAX)
        {
            self.earlier_attempts.push(previous);
        }
    }

    pub(super) const fn record_attempt_reset(&mut self, now: Instant, reason: Reason) {
        if let Some(attempt) = &mut self.attempt {
            attempt.reset = Some((now, reason));
        }
    }

    /// Returns the part of the latency that passed before the attempt that was answered or is still
    /// pending.
    fn delay(&self, now: Instant) -> Duration {
        let current =
            self.attempt.filter(|attempt| self.responded_at.is_some() || attempt.reset.is_none());
        current.map_or(now, |attempt| attempt.started_at).since(self.uploaded_at)
    }
}

impl Call {
    /// Reports the progress of a call that is still open, if it has made any.
    pub(crate) fn sample_progress(&mut self, now: Instant, sampling: Sampling) -> Option<Sample> {
        self.stats.attempt?;
        let slow = sampling.slow;
        let is_overdue = self.wait_time(now).is_some_and(|wait| wait >= slow);
        let mut sample = self.sample(now, slow, false);
        sample.open_delta = update_gauge_flag(&mut self.stats.reported.open, true);
        sample.overdue_delta = update_gauge_flag(&mut self.stats.reported.waiting, is_overdue);
        let is_news = sample.counts_request || sample.cause.is_some() || sample.bytes != (0, 0);
        (is_news || sample.open_delta != 0 || sample.overdue_delta != 0).then(|| {
            sample.endpoint.clone_from(&self.stats.endpoint);
            sample.client = self.listed_client(sampling);
            sample
        })
    }

    /// Reports the rest of a call that has ended, with a trace if it did not succeed or was slow.
    pub(crate) fn sample_end(&mut self, now: Instant, sampling: Sampling) -> Sample {
        let slow = sampling.slow;
        // Any client can send this path, so it must not hide a refusal.
        let has_no_agent =
            matches!(self.record.reason, Some(Reason::NoUpstream | Reason::MissingEndpoint));
        if has_no_agent && self.stats.attempt.is_none() && self.stats.path.is_doctor_probe() {
            return Sample::default();
        }
        let mut sample = self.sample(now, slow, true);
        sample.open_delta = update_gauge_flag(&mut self.stats.reported.open, false);
        sample.overdue_delta = update_gauge_flag(&mut self.stats.reported.waiting, false);
        let is_slow = self.latency(now, slow).is_some_and(|latency| latency >= slow);
        if (is_slow || self.stats.reported.cause) && !self.stats.is_hidden {
            sample.trace = Some(Box::new(self.trace(now, is_slow.then_some(slow))));
        }
        sample.endpoint = self.stats.endpoint.take();
        sample.client = self.listed_client(sampling).filter(|_| !self.stats.is_hidden);
        sample
    }

    #[inline]
    fn listed_client(&self, sampling: Sampling) -> Option<Box<(Client, bool)>> {
        let record = &self.record;
        let address = record.client.filter(|_| sampling.lists_clients)?;
        let is_refused = matches!(record.status, 401 | 403 | 429)
            || record.refused_by.is_some()
            || record.reason.is_some_and(Reason::is_denial);
        Some(Box::new((Client::new(address, record.subject.as_deref()), is_refused)))
    }

    /// Takes the counts that have not been reported yet.
    #[inline]
    fn sample(&mut self, now: Instant, slow: Duration, has_ended: bool) -> Sample {
        let has_response = self.stats.responded_at.is_some();
        let mut sample = Sample { routed: self.stats.attempt.is_some(), ..Sample::default() };
        if has_ended || has_response {
            sample.counts_request = !core::mem::replace(&mut self.stats.reported.request, true);
            sample.cause = self.cause().filter(|_| !self.stats.reported.cause);
            self.stats.reported.cause |= sample.cause.is_some();
        }
        if sample.counts_request {
            let latency = self.latency(now, slow);
            sample.latency = latency.map(|one| u32::try_from(one.as_micros()).unwrap_or(u32::MAX));
            sample.slow = latency.filter(|latency| *latency >= slow).map(|latency| {
                let delay = self.stats.delay(now);
                let was_answered_in_time = has_response && latency.saturating_sub(delay) < slow;
                if delay > latency / 2 || was_answered_in_time {
                    Slowness::Delayed
                } else {
                    Slowness::LastAttempt
                }
            });
            sample.service_4xx = has_response && (400..500).contains(&self.record.status);
        }
        let received = self.record.bytes_in;
        let sent = self.record.bytes_out;
        let before = core::mem::replace(&mut self.stats.reported.bytes, (received, sent));
        sample.bytes = (received.saturating_sub(before.0), sent.saturating_sub(before.1));
        sample.billing = self.billing(has_ended);
        sample
    }

    /// Decides what counts as usage.
    #[inline]
    fn billing(&self, has_ended: bool) -> Billing {
        if self.stats.responded_at.is_some() {
            return match (self.is_upgraded(), self.record.is_resumption) {
                (false, _) => Billing::Request,
                (true, false) => Billing::Connection,
                (true, true) => Billing::Resumption,
            };
        }
        let was_sent = self.stats.attempt.is_some_and(|attempt| attempt.reset.is_none());
        let is_accepted = was_sent && matches!(self.record.reason, None | Some(Reason::Canceled));
        if is_accepted && has_ended && !self.record.is_tcp() {
            Billing::Request
        } else if is_accepted || !self.request_body.can_replay() {
            Billing::Upload
        } else {
            Billing::Nothing
        }
    }

    fn cause(&self) -> Option<Cause> {
        if self.stats.responded_at.is_none() {
            return self.record.reason.map(Cause::Pico);
        }
        if self.record.status >= 500 {
            let failure = self.record.reason.filter(|reason| reason.is_service_offline());
            return Some(failure.map_or(Cause::Service5xx, Cause::Pico));
        }
        // Leaving is how a client normally ends a stream.
        let is_normal = |reason: &Reason| reason.cause().blame == Blame::Nobody;
        let cause = Cause::Pico(self.record.failure().filter(|reason| !is_normal(reason))?);
        if self.is_rejected_by_tcp_service() {
            // A UDP service has no handshake, and refuses a flow with an ICMP error.
            let is_udp = self.record.is_udp;
            let reason = if is_udp { Reason::ServiceUnreachable } else { Reason::BadResponse };
            return Some(Cause::Pico(reason));
        }
        if cause == Cause::Pico(Reason::ServiceReset) {
            // After its FIN, a service's reset only shows that it has closed its socket.
            return self.is_service_sending().then_some(Cause::StreamReset);
        }
        // A timeout before the service's first byte means that it has never served the connection.
        let is_silent = cause == Cause::Pico(Reason::UpstreamTimeout) && self.record.bytes_out == 0;
        let is_established = self.is_upgraded() && !is_silent;
        Some(if is_established && cause.is_error() { Cause::StreamReset } else { cause })
    }

    /// Returns whether a TCP service has failed the TLS negotiation, or has reset a new connection.
    #[cold]
    fn is_rejected_by_tcp_service(&self) -> bool {
        let reset = self.stats.attempt.and_then(|attempt| attempt.reset);
        let is_new = reset
            .zip(self.stats.responded_at)
            .is_some_and(|((at, _), opened)| at < opened + NEW_CONNECTION_PERIOD);
        let failure = self.record.failure().filter(|_| self.record.is_tcp());
        failure == Some(Reason::BadResponse)
            || failure == Some(Reason::ServiceReset) && is_new && self.is_service_sending()
    }

    fn is_service_sending(&self) -> bool {
        self.response_progress < ResponseProgress::Ended && !self.stats.has_fin
    }

    /// Returns how long the service took to respond. If it never did, returns how long the client
    /// waited before the request timed out or, if that wait was slow, before the client left.
    fn latency(&self, now: Instant, slow: Duration) -> Option<Duration> {
        if let Some(responded) = self.stats.responded_at {
            return Some(responded - self.stats.uploaded_at);
        }
        let reason = self.record.reason?;
        if reason == Reason::UpstreamTimeout {
            return Some(now - self.stats.uploaded_at);
        }
        self.wait_time(now).filter(|wait| *wait >= slow && !Cause::Pico(reason).is_error())
    }

    /// Returns how long a complete request has been waiting for the service's response.
    fn wait_time(&self, now: Instant) -> Option<Duration> {
        let is_sent =
            self.stats.attempt.is_some() && (self.wants_upgrade || self.request_body.has_ended());
        (is_sent && self.stats.responded_at.is_none()).then(|| now - self.stats.uploaded_at)
    }

    #[cold]
    fn trace(&self, now: Instant, slow_threshold: Option<Duration>) -> Trace {
        let record = &self.record;
        let trail = &self.stats;
        let method = record.method.as_ref().map(http::Method::as_str);
        let attempts = trail.earlier_attempts.iter().chain(&trail.attempt);
        Trace {
            id: record.id.clone(),
            endpoint: trail.endpoint.clone(),
            method: method.map(|method| method.chars().take(METHOD_MAX_BYTES).collect()),
            path: trail.path.clone(),
            client: record.client,
            status: record.status,
            cause: self.cause(),
            slow_threshold,
            delay: trail.delay(now),
            refused_by: record.refused_by.clone(),
            started_at: record.started_at,
            uploaded_at: trail.uploaded_at,
            responded_at: trail.responded_at,
            ended_at: now,
            bytes: (record.bytes_in, record.bytes_out),
            attempts: attempts.map(|attempt| (*attempt, None)).collect(),
        }
    }
}

/// Sets a flag that counts toward a gauge, and returns the change of the gauge.
fn update_gauge_flag(flag: &mut bool, value: bool) -> i8 {
    i8::from(value) - i8::from(core::mem::replace(flag, value))
}

/// How long a TCP connection counts as new. After that, its service may be one that only receives.
const NEW_CONNECTION_PERIOD: Duration = Duration::from_secs(5);
/// The maximum number of attempts that a trace lists before the last one.
const TRACED_ATTEMPTS_MAX: usize = 7;
/// The number of bytes of a method that a trace keeps.
const METHOD_MAX_BYTES: usize = 24;
