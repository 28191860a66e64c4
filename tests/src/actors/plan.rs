//! Deterministic request plans, which client and service derive independently from the same seed.

use super::lifetime::Lifetimes;
use super::pace::Pace;
use crate::case::{Kind, Load};
use crate::draw::Draw as _;
use crate::rules::Visitor;
use core::time::Duration;
use pico_core::{Rng, Seed};
use pico_laws::choices::keyed;
use std::collections::BTreeSet;

/// The script for one request and its response, derived from the workload's seed, its load and the
/// request ID.
///
/// A request can have several special behaviors (`Kind`s), such as an upgrade or an abort.
/// Disabling one behavior in the load changes nothing else about any request. This holds because
/// each aspect of a plan has its own seed, and because conflicts between behaviors are resolved
/// before the disabled ones are removed.
#[derive(Clone, PartialEq, Eq, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "the flags are independent")]
pub struct Plan {
    /// The request ID.
    pub id: u64,
    /// Index of the target endpoint.
    pub endpoint: usize,
    /// Whether the `x-pico-endpoint` header selects the endpoint instead of `Host`.
    pub by_header: bool,
    /// What the request presents to the endpoint rules.
    pub visitor: Visitor,
    /// Whether the client sends its own `X-Request-Id`.
    pub own_id: bool,
    /// The special behaviors of this request. Empty for a plain request.
    pub kinds: BTreeSet<Kind>,
    /// The HTTP method.
    pub method: &'static str,
    /// The request body, or the data that the client sends after an upgrade.
    pub request: Body,
    /// The response status code.
    pub status: u16,
    /// The response body (the one that a GET would receive, if the method is HEAD), or the data
    /// that the service sends after an upgrade.
    pub response: Body,
    /// How long the service waits before responding.
    pub think: Duration,
    /// The pauses that the client makes while reading the response.
    pub reads: Pace,
    /// Number of later requests that the client pipelines after this one.
    pub follow: usize,
    /// Number of `103 Early Hints` responses before the final response.
    pub interim: usize,
    /// Whether the service declines `Expect: 100-continue` or the upgrade with a final response.
    pub refuses: bool,
    /// Whether the client sends data before the service accepts the upgrade.
    pub eager: bool,
    /// When the client aborts the request, if it does.
    pub abort: Option<Abort>,
    /// Number of response bytes after which the service aborts, if it does.
    pub cut: Option<usize>,
    /// Whether a planned abort, by the client or the service, uses a TCP reset instead of a FIN.
    pub aborts_with_reset: bool,
    /// What the client does with its connection after the response.
    pub after_response: AfterResponse,
    /// Whether the service sends `Connection: close` and closes after the response.
    pub last: bool,
}

/// The size, framing and pacing of a request or response body.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Body {
    /// Length of the body in bytes.
    pub len: usize,
    /// Whether the body uses chunked encoding.
    pub chunked: bool,
    /// Whether a trailer follows the body. Applies only to chunked bodies.
    pub trailer: bool,
    /// The pauses that the sender makes within the body.
    pub pace: Pace,
}

/// The conditions under which a client aborts a request. The first one met applies.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Abort {
    /// Abort this long after the request started.
    pub after: Duration,
    /// Abort once this many bytes of the response body have arrived.
    pub bytes: usize,
}

/// What a client does with its connection after a response.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum AfterResponse {
    /// The client reuses the connection for the next request.
    Keep,
    /// The client closes the connection without announcing it.
    Leave,
    /// The client sends `Connection: close` in the request and closes after the response.
    Announce,
}

/// Special behaviors that one request cannot combine. A request that has the first behavior of an
/// entry loses the behaviors listed after it.
const EXCLUDES: [(Kind, &[Kind]); 9] = [
    (Kind::Upgrade, &[Kind::Pipelined, Kind::HalfClose, Kind::Expects, Kind::Events, Kind::Early]),
    (Kind::Events, &[Kind::Pipelined, Kind::HalfClose, Kind::Expects]),
    (Kind::Expects, &[Kind::Pipelined, Kind::Early]),
    (
        Kind::ServiceHangs,
        &[Kind::ServiceCuts, Kind::ServiceCloses, Kind::ServiceBabbles, Kind::HalfClose],
    ),
    (Kind::ServiceCuts, &[Kind::ServiceCloses, Kind::ServiceBabbles]),
    (Kind::ServiceCloses, &[Kind::ServiceBabbles]),
    // Pico aborts the response to a half-closed connection if it stalls for a second. A slow reader
    // can cause such a stall, so the two behaviors are not combined.
    (Kind::HalfClose, &[Kind::Pipelined, Kind::ClientAborts, Kind::SlowReader]),
    (Kind::ClientAborts, &[Kind::Pipelined]),
    (Kind::Early, &[Kind::Pipelined]),
];

/// Returns how rare a special behavior is: on average, one request in this many has it.
const fn rarity(kind: Kind) -> u64 {
    match kind {
        Kind::ClientAborts | Kind::Events => 25,
        Kind::SlowWriter | Kind::SlowReader | Kind::Expects | Kind::Interim => 8,
        Kind::Pipelined => 5,
        Kind::Unauthorized => 12,
        Kind::HalfClose | Kind::Upgrade | Kind::Early => 10,
        Kind::ServiceCuts | Kind::ServiceCloses | Kind::ServiceBabbles => 40,
        Kind::ServiceHangs => 60,
    }
}

impl Plan {
    /// Derives from `seed` the plan for the request with this ID. `endpoints` is the number of
    /// endpoints from which the target is chosen.
    pub fn of(seed: &Seed, id: u64, load: &Load, endpoints: usize) -> Self {
        let seed = seed.fork_at("plan", id);
        let is_small = id < load.requests
            && seed.fork("small").into_rng().chance(load.small.millionths(), 1_000_000);
        let body_bytes = if is_small { load.body_bytes.min(SMALL_BODY) } else { load.body_bytes };
        let mut plan = Self::plain(&seed, id, body_bytes, endpoints);
        if let Some(time) = load.response_time {
            plan.think = time.0;
        }
        if load.sessions {
            plan.kinds.insert(Kind::Upgrade);
            plan.accept_upgrade(&mut seed.fork("session").into_rng(), body_bytes);
            return plan;
        }
        if plan.endpoint < load.greedy_endpoints {
            plan.kinds.insert(Kind::ServiceHangs);
            return plan;
        }
        if load.has_paused_downloads(plan.endpoint) {
            plan.pause_download(&mut seed.fork("paused").into_rng());
            return plan;
        }
        // If the load enables no special behavior, every request is plain and none has to be drawn.
        if is_small || load.kinds.is_empty() {
            return plan;
        }
        let drawn =
            |kind: &Kind| seed.fork(&format!("{kind:?}")).into_rng().below(rarity(*kind)) == 0;
        let mut kinds: BTreeSet<Kind> = Kind::ALL.into_iter().filter(drawn).collect();
        for (kind, others) in EXCLUDES {
            if kinds.contains(&kind) {
                kinds.retain(|other| !others.contains(other));
            }
        }
        if kinds.iter().any(|kind| kind.is_failure()) {
            kinds.remove(&Kind::Pipelined);
        }
        kinds.retain(|kind| load.kinds.contains(kind));
        // Apply upgrades, event streams and `Expect: 100-continue` first, because they determine
        // what is sent. The other behaviors only modify how it is sent.
        let first = |kind: &Kind| matches!(kind, Kind::Upgrade | Kind::Events | Kind::Expects);
        let (first, then): (Vec<Kind>, Vec<Kind>) = kinds.iter().partition(|kind| first(kind));
        plan.kinds = kinds;
        for kind in first.into_iter().chain(then) {
            let mut rng = seed.fork("details").fork(&format!("{kind:?}")).into_rng();
            plan.apply_kind(kind, &mut rng, load.body_bytes);
        }
        plan
    }

    fn plain(seed: &Seed, id: u64, most: usize, endpoints: usize) -> Self {
        let mut rng = seed.fork("plain").into_rng();
        let method = *rng.pick(&["GET", "GET", "POST", "POST", "PUT", "DELETE", "HEAD"]);
        let mut request = Body::draw(&mut seed.fork("request").into_rng(), most);
        if !matches!(method, "POST" | "PUT") {
            request = Body { len: 0, chunked: false, ..request };
        }
        let longest = *rng.pick(&[0, 0, 20, 400]);
        let after_response = match rng.below(16) {
            0 => AfterResponse::Leave,
            1 => AfterResponse::Announce,
            _ => AfterResponse::Keep,
        };
        Self {
            id,
            endpoint: seed.fork("endpoint").into_rng().index(endpoints),
            by_header: rng.chance(1, 3),
            visitor: Visitor::default(),
            own_id: rng.chance(1, 4),
            kinds: BTreeSet::new(),
            method,
            request,
            status: *rng.pick(&[200, 200, 200, 201, 204, 404, 500]),
            response: Body::draw(&mut seed.fork("response").into_rng(), most),
            think: rng.span(Duration::ZERO, Duration::from_millis(longest)),
            reads: Pace::STEADY,
            follow: 0,
            interim: 0,
            refuses: false,
            eager: false,
            abort: None,
            cut: None,
            aborts_with_reset: rng.chance(1, 2),
            after_response,
            last: rng.chance(1, 16),
        }
    }

    /// Adjusts the plan to add one special behavior, such as an upgrade or an abort.
    fn apply_kind(&mut self, kind: Kind, rng: &mut Rng, most: usize) {
        match kind {
            Kind::ClientAborts => {
                let millis = *rng.pick(&[1, 30, 1000]);
                let after = rng.span(Duration::ZERO, Duration::from_millis(millis));
                self.abort = Some(Abort { after, bytes: rng.index(self.body_len() + 1) });
            }
            Kind::SlowWriter => self.request.pace = slow(rng, self.request.len),
            Kind::SlowReader => self.reads = slow(rng, self.body_len()),
            Kind::Pipelined => {
                self.follow = 1 + rng.index(4);
                (self.after_response, self.last) = (AfterResponse::Keep, false);
            }
            Kind::HalfClose => self.after_response = AfterResponse::Leave,
            Kind::Expects => {
                if self.request.len == 0 {
                    self.method = "POST";
                    self.request = Body { len: rng.piece(most.max(1)), ..self.request };
                }
                self.refuses = rng.chance(1, 5);
            }
            Kind::Upgrade => self.upgrade(rng, most),
            Kind::Events => {
                let (every, count) = (rng.piece(300), 2 + rng.index(7));
                let pause = rng.span(Duration::from_millis(500), Duration::from_secs(6));
                let chunked = rng.chance(3, 4);
                let pace = Pace::new(every, pause);
                self.response = Body { len: every * count, chunked, pace, ..self.response };
                self.require_body();
            }
            Kind::Early
            | Kind::ServiceCloses
            | Kind::ServiceBabbles
            | Kind::ServiceHangs
            | Kind::Unauthorized => {}
            Kind::Interim => self.interim = 1 + rng.index(3),
            Kind::ServiceCuts => {
                if !self.is_upgrade() {
                    self.require_body();
                    self.response.len = self.response.len.max(1);
                }
                self.cut = Some(rng.index(self.response.len));
            }
        }
    }

    fn pause_download(&mut self, rng: &mut Rng) {
        self.kinds.insert(Kind::SlowReader);
        self.method = "GET";
        self.status = 200;
        self.request = Body { len: 0, chunked: false, ..self.request };
        // Some responses arrive completely while their client pauses.
        self.response.len = 300_000 + rng.index(300_000);
        self.reads = Pace::new(self.response.len / 2 + 1, Duration::from_secs(20));
    }

    fn upgrade(&mut self, rng: &mut Rng, most: usize) {
        self.refuses = rng.chance(1, 6);
        if self.refuses {
            self.method = "GET";
            self.request = Body { len: 0, chunked: false, ..self.request };
        } else {
            self.accept_upgrade(rng, most);
        }
    }

    fn accept_upgrade(&mut self, rng: &mut Rng, most: usize) {
        self.method = "GET";
        (self.request, self.response) = (Body::upgraded(rng, most), Body::upgraded(rng, most));
        self.status = 101;
        self.eager = rng.chance(1, 4);
        // After an upgrade, only a reset distinguishes an abort from a normal end.
        self.aborts_with_reset = true;
        // Make some upgraded streams last for seconds, so that they are still open when a graceful
        // shutdown starts.
        if rng.chance(1, 4) {
            let (parts, pause) = (2 + rng.index(7), Duration::from_millis(500));
            let pause = rng.span(pause, Duration::from_secs(6));
            self.response.len = self.response.len.max(parts);
            self.response.pace = Pace::new(self.response.len.div_ceil(parts), pause);
        }
    }

    /// Makes an upgraded connection or an event stream long-lived, unless it is planned to fail.
    pub(super) fn prolong(&mut self, lifetimes: Lifetimes) {
        if self.kinds.iter().any(|kind| kind.is_failure()) {
            return;
        }
        let (len, pace) = (lifetimes.bytes(self.id), Lifetimes::PACE);
        if self.is_upgrade() {
            self.request = Body { len, pace, ..self.request };
        }
        if self.is_upgrade() || self.is(Kind::Events) {
            self.response = Body { len, pace, ..self.response };
        }
    }

    /// Adjusts the method and status so that the response can have a body.
    fn require_body(&mut self) {
        if self.method == "HEAD" {
            self.method = "GET";
        }
        if self.status == 204 {
            self.status = 200;
        }
    }

    /// Returns whether the request has the special behavior `kind`.
    pub fn is(&self, kind: Kind) -> bool {
        self.kinds.contains(&kind)
    }

    /// Returns whether the service accepts an upgrade.
    pub fn is_upgrade(&self) -> bool {
        self.status == 101
    }

    /// Returns whether the client sends a FIN after its request.
    pub fn is_half_closed(&self) -> bool {
        self.is(Kind::HalfClose)
    }

    /// Returns whether the request changes nothing, and may therefore run twice.
    pub fn is_read_only(&self) -> bool {
        matches!(self.method, "GET" | "HEAD" | "OPTIONS")
    }

    /// Returns whether the service fails this request on purpose.
    pub fn is_failed(&self) -> bool {
        self.kinds.iter().any(|kind| kind.is_failure() && *kind != Kind::ClientAborts)
    }

    /// Returns whether the request can be pipelined: nothing in its plan prevents reuse of the
    /// connection.
    pub fn can_be_pipelined(&self) -> bool {
        let alone = |kind: &Kind| {
            kind.is_failure()
                || matches!(
                    kind,
                    Kind::HalfClose
                        | Kind::Expects
                        | Kind::Upgrade
                        | Kind::Events
                        | Kind::Early
                        | Kind::Unauthorized
                )
        };
        self.after_response == AfterResponse::Keep && !self.last && !self.kinds.iter().any(alone)
    }

    /// Returns the number of response body bytes that the client must receive.
    pub fn body_len(&self) -> usize {
        if self.method == "HEAD" || self.status == 204 { 0 } else { self.response.len }
    }

    /// Returns bytes `from..from + len` of the request body.
    pub fn request_bytes(&self, from: usize, len: usize) -> Vec<u8> {
        keyed(self.id * 2 + 1, from as u64, len.min(self.request.len.saturating_sub(from)))
    }

    /// Returns bytes `from..from + len` of the response body.
    pub fn response_bytes(&self, from: usize, len: usize) -> Vec<u8> {
        keyed(self.id * 2 + 2, from as u64, len.min(self.response.len.saturating_sub(from)))
    }
}

impl Body {
    fn draw(rng: &mut Rng, most: usize) -> Self {
        let len = if most == 0 || rng.chance(1, 6) { 0 } else { rng.piece(most) };
        let (chunked, trailer) = (rng.chance(1, 2), rng.chance(1, 4));
        Self { len, chunked, trailer, pace: Pace::STEADY }
    }

    /// Generates the data that one side sends after an upgrade.
    fn upgraded(rng: &mut Rng, most: usize) -> Self {
        let Self { len, .. } = Self::draw(rng, most);
        let pace = if rng.chance(1, 2) { slow(rng, len) } else { Pace::STEADY };
        Self { len, chunked: false, trailer: false, pace }
    }
}

impl Kind {
    /// Returns whether this special behavior ends a request without a complete response.
    fn is_failure(self) -> bool {
        match self {
            Self::ClientAborts
            | Self::ServiceCuts
            | Self::ServiceCloses
            | Self::ServiceBabbles
            | Self::ServiceHangs => true,
            Self::SlowWriter
            | Self::SlowReader
            | Self::Pipelined
            | Self::HalfClose
            | Self::Expects
            | Self::Upgrade
            | Self::Events
            | Self::Early
            | Self::Interim
            | Self::Unauthorized => false,
        }
    }
}

/// Generates a schedule of up to about twenty pauses for a body of `len` bytes.
fn slow(rng: &mut Rng, len: usize) -> Pace {
    let most = *rng.pick(&[5, 50, 1000]);
    let pause = rng.span(Duration::ZERO, Duration::from_millis(most));
    Pace::new((len / (1 + rng.index(20))).max(1), pause)
}

/// The largest body of a small request.
const SMALL_BODY: usize = 500;
