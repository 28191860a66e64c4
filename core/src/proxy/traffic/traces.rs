//! Traces of recent failed, rejected and slow requests.

use super::{Cause, Diagnosis};
use crate::access::auth::invite::contains_invite;
use crate::access::auth::jwt::contains_jwt;
use crate::access::private_link::redact_key;
use crate::basics::id::InstanceId;
use crate::basics::occupancy::Occupancy;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::basics::time::Instant;
use crate::interface::log_event::Refuser;
use crate::routing::{RouteKey, Target};
use core::cmp::Reverse;

/// What happened to one request. It contains no header, body or query string.
#[derive(Clone, Debug)]
pub(crate) struct Trace {
    pub(crate) id: String,
    pub(crate) endpoint: Option<RouteKey>,
    pub(crate) method: Option<String>,
    pub(crate) path: Path,
    pub(crate) client: Option<IpAddr>,
    pub(crate) status: u16,
    /// Why the request did not succeed, or `None` if it was only slow.
    pub(crate) cause: Option<Cause>,
    /// The threshold that the latency reached, if the request was slow.
    pub(crate) slow_threshold: Option<Duration>,
    /// The part of the latency that was spent in failed attempts or waiting for an agent.
    pub(crate) delay: Duration,
    pub(crate) refused_by: Option<Refuser>,
    pub(crate) started_at: Instant,
    /// When the last request byte before the response arrived.
    pub(crate) uploaded_at: Instant,
    /// When the service's response headers arrived.
    pub(crate) responded_at: Option<Instant>,
    pub(crate) ended_at: Instant,
    pub(crate) bytes: (u64, u64),
    /// Each attempt, and the name of the other node that held its agent.
    pub(crate) attempts: Vec<(Attempt, Option<String>)>,
}

/// One attempt to deliver a request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Attempt {
    pub(crate) target: Target,
    /// The node that the attempt bypassed, if `target` is a shortcut.
    pub(crate) bypassed_node: Option<InstanceId>,
    pub(crate) started_at: Instant,
    /// When and why the target reset the attempt.
    pub(crate) reset: Option<(Instant, Reason)>,
}

/// The start of a request's path. It is stored inline, because every request needs one before its
/// outcome is known.
#[derive(Clone)]
pub(crate) struct Path {
    bytes: [u8; PATH_MAX_BYTES],
    /// The length of the whole path.
    len: usize,
}

/// A node's traces. When they are too many, an old trace is evicted if there is one. Otherwise the
/// tenant with the most traces loses the oldest of its longest queue, so neither a failing endpoint
/// nor a tenant with many endpoints can displace the traces of others.
#[derive(Debug, Default)]
pub(super) struct Traces {
    queues: BTreeMap<Key, VecDeque<Trace>>,
    /// The queues of each tenant, in the order of eviction.
    eviction_order: BTreeSet<(String, Reverse<usize>, Instant, Key)>,
    count_by_tenant: Occupancy,
    /// The queues by the time of their oldest trace.
    by_age: BTreeSet<(Instant, Key)>,
    len: usize,
}

/// An endpoint or `None` for all unknown names, and whether the requests were rejected.
type Key = (Option<RouteKey>, bool);

impl Trace {
    /// Returns whether the request was refused or ended because of its client, and was not slow.
    pub(crate) fn is_rejection(&self) -> bool {
        let by_client = |cause: Cause| !cause.is_error() && cause != Cause::StreamReset;
        self.slow_threshold.is_none() && self.cause.is_some_and(by_client)
    }

    /// Returns the outcome's name in the status API, and its explanation.
    pub(crate) fn diagnose(&self) -> (&'static str, Diagnosis) {
        match self.cause {
            Some(cause) if self.is_rejection() => ("rejected", self.diagnose_refusal(cause)),
            Some(cause) if cause.is_error() || self.slow_threshold.is_none() => {
                ("failed", Diagnosis::from_cause(cause))
            }
            Some(_) | None => ("slow", self.diagnose_latency()),
        }
    }

    /// Explains a refusal by the key that has caused it, because many keys share one error code.
    fn diagnose_refusal(&self, cause: Cause) -> Diagnosis {
        let (text, remedy) = match self.refused_by.as_ref().and_then(|refuser| refuser.key) {
            Some("public") => (
                "the endpoint is neither public nor protected",
                "Start the agent with --public or with a protection, or protect the endpoint with \
                 a rule.",
            ),
            Some("networks") => (
                "the client's address is not on the rule's allowlist",
                "Add the address to the allowlist. pico explain ENDPOINT shows where it is set.",
            ),
            Some("deny-networks") => (
                "the client's address is on the rule's denylist",
                "Remove the address from the denylist. pico explain ENDPOINT shows where it is \
                 set, and whether it denies every address.",
            ),
            Some("users") if cause == Cause::Pico(Reason::Unauthenticated) => (
                "the rule requires the password of one of its users",
                "Give the client a valid user name and password.",
            ),
            Some(_) | None => return Diagnosis::from_cause(cause),
        };
        Diagnosis { cause: cause.code(), text: text.into(), remedy }
    }

    /// Explains where a slow request spent most of its time.
    fn diagnose_latency(&self) -> Diagnosis {
        let threshold = self.slow_threshold.unwrap_or_default();
        let latency = self.responded_at.unwrap_or(self.ended_at).since(self.uploaded_at);
        let delay = self.delay;
        let service_time = latency.saturating_sub(delay);
        if delay > latency / 2 {
            self.diagnose_delay()
        } else if self.responded_at.is_none() {
            Diagnosis::unanswered(threshold)
        } else if service_time >= threshold && delay <= latency / 10 {
            Diagnosis::slow(threshold)
        } else if service_time >= threshold {
            Diagnosis::partly_delayed(format!(
                "the request was delayed by {delay:.1?}, and the service then took \
                 {service_time:.1?} to accept and answer it"
            ))
        } else {
            Diagnosis::delayed(format!(
                "the response took {service_time:.1?}, and the request was delayed by {delay:.1?} \
                 before that attempt"
            ))
        }
    }

    /// Attributes the delay to failed attempts or to the wait for an agent, whichever is longer.
    fn diagnose_delay(&self) -> Diagnosis {
        let delay_end = self.uploaded_at + self.delay;
        let failures = self.attempts.iter().filter_map(|(attempt, _)| {
            let (failed_at, reason) = attempt.reset.filter(|(at, _)| *at <= delay_end)?;
            Some((failed_at.since(attempt.started_at.max(self.uploaded_at)), reason))
        });
        let lost: Duration = failures.clone().map(|(duration, _)| duration).sum();
        let waited = self.delay.saturating_sub(lost);
        let longest = failures.max_by_key(|(duration, _)| *duration);
        let Some((duration, reason)) = longest.filter(|_| lost >= waited) else {
            return Diagnosis {
                remedy: "Check with pico status history whether an agent was online. If one was, \
                         the node was slow to verify the password or token; check its CPU load.",
                ..Diagnosis::delayed(format!(
                    "the request waited {waited:.1?} for an agent or for authentication"
                ))
            };
        };
        let cause = Cause::Pico(reason);
        let mut diagnosis = Diagnosis::delayed(format!(
            "a failed attempt delayed the request: {} after {duration:.1?}",
            cause.code()
        ));
        if reason == Reason::ServiceUnreachable {
            diagnosis.remedy = cause.remedy();
        }
        diagnosis
    }
}

impl Path {
    /// Stores the path of a request target, without its authority, query and path parameters, all of
    /// which can contain credentials.
    #[inline]
    pub(crate) fn set(&mut self, target: &[u8]) {
        let mut path = target;
        if !target.starts_with(b"/") {
            let start = memchr::memmem::find(target, b"://").map_or(target.len(), |at| at + 3);
            let rest = target.get(start..).unwrap_or_default();
            let end = memchr::memchr3(b'/', b'?', b'#', rest).unwrap_or(rest.len());
            path = rest.get(end..).unwrap_or_default();
        }
        self.len = memchr::memchr3(b'?', b'#', b';', path).unwrap_or(path.len());
        let kept = ..self.len.min(PATH_MAX_BYTES);
        if let (Some(to), Some(from)) = (self.bytes.get_mut(kept), path.get(kept)) {
            to.copy_from_slice(from);
        }
    }

    /// Returns whether this is the path with which `pico doctor` tests names that no agent serves.
    pub(crate) fn is_doctor_probe(&self) -> bool {
        self.bytes.get(..self.len) == Some(b"/pico-doctor")
    }

    /// Returns the path as text, in which tokens are redacted.
    pub(crate) fn text(&self) -> String {
        let text = String::from_utf8_lossy(self.bytes.get(..self.len).unwrap_or(&self.bytes));
        let text = redact_key(text.into_owned());
        // The header of a JWT starts with `eyJ`, and may have been cut off before its end.
        let is_token = |segment: &str| {
            segment.starts_with("eyJ") || contains_jwt(segment) || contains_invite(segment)
        };
        let segments = text.split('/').map(|one| if is_token(one) { "[token]" } else { one });
        segments.collect::<Vec<_>>().join("/") + if self.len > PATH_MAX_BYTES { "…" } else { "" }
    }
}

impl Default for Path {
    fn default() -> Self {
        Self { bytes: [0; PATH_MAX_BYTES], len: 0 }
    }
}

impl fmt::Debug for Path {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.text().fmt(f)
    }
}

impl Traces {
    /// Adds a trace of `endpoint`, which is `None` if the request named no known endpoint.
    pub(super) fn add(&mut self, endpoint: Option<RouteKey>, trace: Trace) {
        let now = trace.ended_at;
        self.update_queue((endpoint, trace.is_rejection()), |queue| queue.push_back(trace));
        if self.len > TRACES_MAX {
            let old = self.by_age.first().filter(|(ended, _)| now.since(*ended) >= EVICTION_AGE);
            if let Some(key) = old.map(|(_, key)| key).or_else(|| self.longest_queue()).cloned() {
                self.update_queue(key, |queue| drop(queue.pop_front()));
            }
        }
    }

    /// Removes the traces of the endpoints that `is_erased` selects, including unknown names.
    pub(super) fn erase(&mut self, is_erased: impl Fn(&RouteKey) -> bool) {
        let keys = self.queues.keys().filter(|(id, _)| id.as_ref().is_none_or(&is_erased));
        let is_kept = |trace: &Trace| !trace.endpoint.as_ref().is_some_and(&is_erased);
        for key in keys.cloned().collect::<Vec<_>>() {
            self.update_queue(key, |queue| queue.retain(is_kept));
        }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Trace> {
        self.queues.values().flatten()
    }

    /// Returns the longest queue of the tenant with the most traces, or the oldest if all have one.
    fn longest_queue(&self) -> Option<&Key> {
        let Some(name) = self.count_by_tenant.largest_above(1) else {
            return self.by_age.first().map(|(_, key)| key);
        };
        let first = (String::from(name), Reverse(usize::MAX), Instant::ZERO, (None, false));
        self.eviction_order.range(first..).next().map(|(.., key)| key)
    }

    fn update_queue(&mut self, key: Key, change: impl FnOnce(&mut VecDeque<Trace>)) {
        let tenant = key.0.as_ref().map_or("", |key| key.id.tenant_name());
        let rank = |queue: &VecDeque<Trace>| {
            Some((String::from(tenant), Reverse(queue.len()), queue.front()?.ended_at, key.clone()))
        };
        let mut queue = self.queues.remove(&key).unwrap_or_default();
        if let Some(rank) = rank(&queue) {
            self.eviction_order.remove(&rank);
            self.by_age.remove(&(rank.2, rank.3));
        }
        let before = queue.len();
        change(&mut queue);
        self.len = self.len - before + queue.len();
        self.count_by_tenant
            .set(tenant, self.count_by_tenant.amount_of(tenant) - before + queue.len());
        if queue.capacity() > 2 * queue.len() {
            queue.shrink_to_fit();
        }
        if let Some(rank) = rank(&queue) {
            self.by_age.insert((rank.2, key.clone()));
            self.eviction_order.insert(rank);
            self.queues.insert(key, queue);
        }
    }
}

/// The number of bytes of a path that a trace keeps.
const PATH_MAX_BYTES: usize = 96;
/// The maximum number of traces on a node.
const TRACES_MAX: usize = 10_000;
/// The age from which a trace is evicted before all newer ones.
const EVICTION_AGE: Duration = Duration::from_mins(15);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn traced_path_omits_credentials() {
        let long = "/x".repeat(100);
        for (target, expected) in [
            ("/a/b?key=secret", "/a/b"),
            ("/a;jsessionid=secret", "/a"),
            ("/a#secret", "/a"),
            ("http://user:sec;ret@host/a?b", "/a"),
            ("http://user:secret@host?key=/secret", ""),
            ("/reset/eyJhbGciOiJIUzI1NiJ9.e30.c2ln/now", "/reset/[token]/now"),
            ("/join/pico1aeabq2duoryhg", "/join/[token]"),
            ("*", ""),
            (&long, &("/x".repeat(48) + "…")),
        ] {
            let mut path = Path::default();
            path.set(target.as_bytes());
            assert_eq!(path.text(), expected);
        }
    }
}
