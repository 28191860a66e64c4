//! Coverage points: situations that at least one run in a batch of random simulations (a swarm)
//! must reach. A point that no run reaches is untested.
//!
//! Most points are detected from the records of a finished run (`observe`). Situations that leave
//! no record are reported with [`sometimes!`](crate::sometimes!) when they occur.

mod cluster;
mod observe;

use crate::case::Case;
use crate::kernel::Trace;
use crate::run::Run;
use core::cell::Cell;
use core::fmt;

macro_rules! points {
    ($($point:ident: $name:literal, $description:literal;)*) => {
        /// A coverage point: a situation that some run must reach.
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
        pub enum Point {
            $(#[doc = $description] $point,)*
        }

        impl Point {
            /// All coverage points.
            pub const ALL: &[Self] = &[$(Self::$point),*];

            /// Returns the name under which the point is reported.
            pub const fn name(self) -> &'static str {
                match self { $(Self::$point => $name,)* }
            }

            /// Returns a one-line description of the point.
            pub const fn description(self) -> &'static str {
                match self { $(Self::$point => $description,)* }
            }
        }
    };
}

points! {
    Reused: "connection-reused",
        "a request was answered on a reused connection";
    Pipelined: "pipelined",
        "a pipelined request was answered";
    Shared: "connection-shared",
        "an HTTP/2 request was answered while others were in flight on its connection";
    Interim: "interim-response",
        "an interim response arrived before the final response";
    Refused: "expectation-refused",
        "a service rejected `Expect: 100-continue`, and the client sent no body";
    Early: "answered-while-uploading",
        "a service responded before the request was complete, and the whole response arrived";
    HalfClosed: "half-closed",
        "a client sent FIN after its request and got a complete response";
    TunnelEnded: "upgrade-closed-by-halves",
        "an upgraded connection was closed by FIN in one direction and then in the other";
    CreditStalled: "credit-stalled-a-stream",
        "a client read so slowly that a response had to wait for flow-control credit";
    Streamed: "long-event-stream",
        "an event stream lasted more than five seconds";
    AcrossWorkers: "call-crossed-workers",
        "a call passed from one worker to a tunnel of another worker";
    NotStarted: "not-started-seen",
        "a tunnel reset a call and reported that the service never received it";
    Elsewhere: "retried-on-another-upstream",
        "a request reached two services, and the second one answered it";
    CutSignalled: "cut-body-signalled",
        "a service aborted its response, and the client detected the truncation";
    ServiceLost: "service-closed-unanswered",
        "a service closed its connection without responding, and the client got an error";
    Babbled: "service-babbled",
        "a service responded with data that is not HTTP, and the client got an error";
    TimedOut: "service-timed-out",
        "a service never responded, and the client got an error in time";
    Aborted: "client-aborted",
        "a client aborted during a response, and the service's connection was closed";
    NoUpstream: "no-upstream",
        "a request was for an endpoint that had no upstream at that time";
    Waited: "waited-for-an-agent",
        "a request arrived before any agent of its endpoint had registered, and was answered";
    DialRefused: "dial-refused-and-retried",
        "an agent's connection attempt was refused, and a retry succeeded";
    NameFailed: "name-failed-then-found",
        "a client's DNS lookup failed, and a later lookup succeeded";
    NameKept: "name-failed-but-known",
        "DNS lookups failed, and an agent reconnected to a cached address";
    Silence: "reconnected-after-silence",
        "an agent closed a tunnel after a heartbeat timeout and reconnected";
    Drained: "drained-with-calls",
        "a drain started with calls in flight and aborted none of them";
    DrainUpgrade: "drained-with-an-upgrade",
        "an upgraded connection completed although its node or agent began shutting down";
    Returned: "agent-came-back",
        "an agent died, restarted and opened a tunnel again";
    Renamed: "agent-came-back-renamed",
        "an agent died and reconnected under a different name";
    NodeReturned: "node-came-back",
        "a node died and restarted, and agents reconnected to it";
    PowerLost: "power-lost-under-load",
        "a machine lost power with requests in flight";
    PausedLate: "paused-and-answered-late",
        "a node or agent was paused during a request, and the response arrived afterward";
    LeftNode: "balancer-sent-to-a-node-that-left",
        "a load balancer sent a connection to a node that was shutting down or dead";
    SentAgain: "packet-sent-again",
        "a lost packet was retransmitted";
    Forwarded: "call-crossed-nodes",
        "a request was answered over a link between two nodes";
    LinkLost: "link-lost-with-a-call",
        "one of the two nodes that carried a call died during the call";
    DrainForwarded: "drained-with-a-forwarded-upgrade",
        "an upgraded connection across two nodes completed although one began shutting down";
    Refuted: "suspicion-refuted",
        "a suspected node refuted the suspicion";
    CameBack: "held-dead-and-back",
        "a node was declared dead and then rediscovered without having restarted";
    Namesake: "namesake-ended",
        "the older of two nodes with the same ID exited";
    Adopted: "generation-adopted",
        "a node whose wall clock was set back adopted a generation above its previous one";
    Unready: "ready-by-time-out",
        "a node timed out waiting for its initial sync and started serving";
    Snapshot: "snapshot-fetched",
        "a node fell too far behind a growing log and fetched a snapshot";
    Strange: "another-cluster-heard",
        "a node received packets from another cluster";
    Replayed: "packets-replayed",
        "an attacker replayed old packets";
    Deaf: "datagrams-blocked",
        "UDP between two nodes was blocked for ten seconds, and neither was declared dead";
    DiskFull: "disk-full",
        "a node's write failed because its disk was full";
    DiskError: "disk-error",
        "an operation on a node's disk failed with an I/O error";
    StateRewritten: "state-rewritten",
        "a node replaced its records file, as it does after a failed write";
    WriteInterrupted: "write-interrupted",
        "a node died during a write to its disk, and restarted";
    WriteLost: "unsynced-write-lost",
        "a power loss discarded a sector that was written but not synced";
    RecordsRecovered: "records-recovered",
        "a node restarted with records from its disk";
    RevocationKept: "revocation-outlived-all-nodes",
        "a confirmed revocation was in effect after all nodes had restarted";
    RemovalKept: "removal-outlived-its-node",
        "a node confirmed the removal of a revocation, and restarted";
    RevokedLate: "revoked-by-a-late-clock",
        "a node whose wall clock was behind confirmed a revocation";
    OutageReported: "outage-reported",
        "the webhook reported the end of an outage";
    DeadNodeMissing: "cluster-query-named-a-dead-node",
        "a cluster-wide query listed a dead node as missing";
    SilentNodeMissing: "cluster-query-timed-out-a-node",
        "a cluster-wide query listed a node that did not respond in time";
    QueriedAtRest: "cluster-query-at-rest",
        "the response to a query was compared with the state of an idle cluster";
    Shortcut: "shortcut", "an agent opened a shortcut to an entry node";
    ToldAcross: "operator-told-of-another-node",
        "an operator queried one node about another node and got a response";
    ToldNothing: "operator-told-that-a-node-is-silent",
        "an operator queried one node about an unreachable node and got an error in time";
    CustomDomain: "custom-domain", "a request for a custom domain reached its service";
    PasswordHashed: "password-hashed", "a request waited for a password hash and reached its service";
    RuleDenied: "rule-denied", "a rule refused a request for its network, method, path or protocol";
    RulesChanged: "rules-changed-under-a-request",
        "the decision on a request changed with new rules while the request was in flight";
    RateLimited: "rate-limited", "a request exceeded a rate limit";
    ConnectionLimited: "connection-limited", "a client exceeded its quota of connections";
    TunnelLimited: "tunnel-limited", "an agent exceeded a quota of tunnels";
    Unhealthy: "service-unhealthy", "an agent's health check found a sick service";
    ByConnect: "tcp-by-connect", "a TCP connection through CONNECT, with a token, ended cleanly";
    ByWebsocket: "tcp-by-websocket", "a TCP connection through a WebSocket ended cleanly";
    ByFixedPort: "tcp-by-fixed-port", "a TCP connection through a fixed port ended cleanly";
    ByPassthrough: "tcp-by-passthrough", "a TCP connection through TLS passthrough ended cleanly";
    ByPostgres: "tcp-by-postgres", "a TCP connection that began like PostgreSQL ended cleanly";
    ByProxyHeader: "tcp-by-proxy-protocol", "a TCP connection with a PROXY header ended cleanly";
    WildcardCertified: "certified-by-dns", "the CA validated a wildcard at a node's DNS responder";
    DomainCertified: "certified-by-http", "the CA validated a custom domain at a node's HTTP port";
    ValidationFailed: "validation-failed", "the CA could not validate a name, and the nodes retried";
    ManagedDomain: "site-by-managed-domain", "a visit of a managed domain was served";
    WildcardDomain: "site-by-wildcard-domain", "a visit of a wildcard domain was served";
    PlainName: "site-by-plain-name", "a visit of a plain name was served";
    PrivateSite: "site-by-owners-token", "a credential reached its tenant's private endpoint";
    PathRoute: "site-by-path-route", "a visit was served by the service of a path route";
    PublicTcpPort: "site-by-public-tcp-port", "a connection to a public port was served";
    PublicUdpPort: "site-by-public-udp-port", "a datagram to a public port was answered";
    IdleFlowEvicted: "idle-udp-flow-evicted", "a finished UDP visit made room for a new flow";
    OtherTenantsFlowEvicted: "udp-flow-evicted-for-another-tenant",
        "a UDP flow made room for a flow of another tenant";
    UdpSessionSurvived: "udp-session-outlived-a-node",
        "a UDP client kept its source port although a node exited meanwhile";
    LoginServed: "site-by-login", "a request with a session reached its service";
    PausedDownload: "download-paused-across-a-change",
        "a paused download completed although the configuration changed meanwhile";
    IdleWebSocket: "websocket-idle-across-a-change",
        "an idle WebSocket still worked although the configuration changed meanwhile";
    RaceLost: "idle-connection-closed-under-a-request",
        "a request was sent on an idle connection just as the connection was closed";
}

/// A set of coverage points that were reached.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
pub struct Reached(u128);

impl Reached {
    /// Adds a point to the set.
    pub const fn add(&mut self, point: Point) {
        self.0 |= bit(point);
    }

    /// Returns whether the set contains `point`.
    pub const fn has(self, point: Point) -> bool {
        self.0 & bit(point) != 0
    }

    /// Iterates over the points in the set.
    pub fn points(self) -> impl Iterator<Item = Point> {
        Point::ALL.iter().copied().filter(move |point| self.has(*point))
    }
}

impl fmt::Debug for Reached {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.points().map(Point::name)).finish()
    }
}

/// Simulates a case, and returns the finished run and the coverage points that it reached.
pub fn play(case: Case, trace: Trace) -> (Run, Reached) {
    SEEN.set(Reached::default());
    let run = Run::play(case, trace);
    let mut reached = SEEN.take();
    observe::observe(&run, &mut reached);
    (run, reached)
}

/// Records that the run on this thread reached a point. Called by
/// [`sometimes!`](crate::sometimes!).
pub fn note(point: Point) {
    let mut seen = SEEN.get();
    seen.add(point);
    SEEN.set(seen);
}

/// Records a coverage point, optionally under a condition: `sometimes!(NotStarted if
/// !reset.started)`.
#[macro_export]
macro_rules! sometimes {
    ($point:ident if $condition:expr) => {
        if $condition {
            $crate::sometimes::note($crate::sometimes::Point::$point);
        }
    };
    ($point:ident) => {
        $crate::sometimes::note($crate::sometimes::Point::$point)
    };
}

const fn bit(point: Point) -> u128 {
    1 << point as u32
}

const _: () = assert!(Point::ALL.len() <= 128, "`Reached` has only 128 bits");

thread_local! {
    static SEEN: Cell<Reached> = const { Cell::new(Reached(0)) };
}
