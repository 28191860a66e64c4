//! The list of invariants, each with the function that checks it.

use super::protection::Law;
use super::{
    Checker, Invariant, Violation, acknowledged, answered, authorized, avoided, bounded, budgeted,
    bytes, certified, cleared, conserved, counted, diagnosed, evicted, fair, ghosts, granted,
    handshakes, history, isolated, limited, logged_in, managed, moved, once, placed, ports, prefix,
    quiet, recovered, replicas, replicated, rest, restarted, resumed, returned, revoked, ruled,
    running, sessions, streams, survived, told, truth, unharmed, visited, withdrawn,
};
use crate::run::{Phase, Run};

/// Returns a new checker for every invariant.
#[expect(clippy::too_many_lines, reason = "a table")]
pub fn checkers() -> Vec<Checker> {
    vec![
        Checker::new(
            49,
            "running",
            "a node exits only when it is stopped or has a namesake, and never for a newer one",
            running::check,
        ),
        Checker::new(
            18,
            "fair",
            "an endpoint within its limits is served whatever another endpoint does",
            with_state(fair::check),
        ),
        Checker::new(
            45,
            "budgeted",
            "a process buffers at most three quarters of its memory limit, and a paused download \
             continues unless the initial windows do not fit",
            with_state(budgeted::check),
        ),
        Checker::new(
            10,
            "bounded",
            "buffers stay within their windows, and a stalled stream never blocks another stream \
             for a second",
            with_state(bounded::check),
        ),
        // These come before invariant 6, because they name the cause of a failed request.
        Checker::new(
            44,
            "restarted",
            "a single server serves until just before it exits, waits for no WebSocket, and its \
             successor holds requests until the agents are back, as does a cluster after an \
             outage of all nodes",
            with_state(restarted::Checker::check),
        ),
        Checker::new(
            11,
            "drained",
            "a graceful shutdown or rolling restart loses no request: started requests complete, \
             and so do all others if another upstream is available",
            with_state(answered::during_shutdown),
        ),
        Checker::new(
            19,
            "retried",
            "a request that no service has seen fails over to a service that is up, whatever its \
             size and route",
            with_state(answered::during_dead_service),
        ),
        Checker::new(
            6,
            "answered",
            "each request gets exactly one complete response or one clean error before its \
             deadline, and a complete response unless a fault is on its path",
            with_state(answered::Checker::check),
        ),
        Checker::new(
            7,
            "once",
            "a GET, HEAD or OPTIONS request reaches a service at most four times, and any other \
             request at most once",
            with_state(once::Checker::check),
        ),
        Checker::new(
            8,
            "placed",
            "a request reaches only an upstream registered for its endpoint, over at most one hop \
             between nodes, and the response comes from a service that received the request",
            with_state(placed::Checker::check),
        ),
        Checker::new(
            9,
            "bytes",
            "every byte and header is correct, a truncated body never looks complete, and \
             hop-by-hop headers are not forwarded",
            with_state(bytes::Checker::check),
        ),
        Checker::new(
            20,
            "streams",
            "a TCP connection reaches one service of its endpoint, and delivers its bytes \
             complete and in order or is reset",
            streams::check,
        ),
        Checker::new(
            29,
            "survived",
            "an open TCP connection survives an outage of 90 s between agents and nodes",
            at_rest(survived::check),
        ),
        Checker::new(
            43,
            "avoided",
            "a silent agent or link swallows calls for at most 2 s while a healthy route exists",
            at_rest(avoided::check),
        ),
        Checker::new(
            51,
            "reserved",
            "a standby gets no call while a primary is usable",
            at_rest(replicas::check_standby),
        ),
        Checker::new(
            52,
            "sticky",
            "of two usable replicas of a sticky endpoint, a client always gets the same one",
            at_rest(replicas::check_sticky),
        ),
        Checker::new(
            30,
            "resumed",
            "a connection through a forwarder survives the faults of nodes and networks, and \
             frees its buffers when it ends",
            at_rest(resumed::check),
        ),
        Checker::new(
            33,
            "unharmed",
            "resumption neither ends nor freezes a connection that works without it, at round \
             trips of up to 10 s",
            at_rest(unharmed::check),
        ),
        Checker::new(
            28,
            "moved",
            "a draining node takes no endpoint offline whose agents can move to another node \
             within the grace period",
            at_rest(moved::check),
        ),
        Checker::new(
            12,
            "rest",
            "an idle cluster leaks no streams, timers, buffers or routes, and every drain \
             finishes",
            rest::check,
        ),
        Checker::new(
            13,
            "conserved",
            "request counters add up: accepted = answered + failed + in flight",
            conserved::check,
        ),
        Checker::new(
            1,
            "prefix",
            "a replica is a prefix of its owner's log, its (generation, incarnation, head) never \
             decreases, and only the owner writes the log",
            with_state(prefix::Checker::check),
        ),
        Checker::new(
            2,
            "ghosts",
            "a member that is dead or has left returns only by announcing a newer generation or \
             incarnation",
            with_state(ghosts::Checker::check),
        ),
        Checker::new(
            3,
            "truth",
            "after the faults heal, every live node has the correct membership and routes, \
             however long a partition lasted",
            with_state(truth::Checker::check),
        ),
        Checker::new(
            4,
            "isolated",
            "forged packets, replayed packets and packets from another cluster have no effect",
            with_state(isolated::check),
        ),
        Checker::new(
            5,
            "quiet",
            "no datagram exceeds the MTU, every queue, ring and table stays within its limit, and \
             a healthy cluster raises no suspicions",
            with_state(quiet::Checker::check),
        ),
        Checker::new(
            14,
            "returned",
            "after a node dies, its agents reconnect within 30 s and no node gets more than twice \
             its share of them; in an idle cluster, each agent has all its tunnels",
            at_rest(returned::check),
        ),
        Checker::new(
            15,
            "told",
            "a status API query about any node gets a complete response or one clean error within \
             the API's timeouts, and a complete response once all faults have healed; a \
             cluster-wide query names exactly the missing nodes",
            with_state(told::check),
        ),
        Checker::new(
            16,
            "handshakes",
            "concurrent TLS handshakes on a port stay within the limit, and no handshake exceeds \
             its timeout",
            handshakes::check,
        ),
        Checker::new(
            17,
            "authorized",
            "if nodes require tokens, requests without a valid token are rejected, valid tokens \
             are accepted, and revoked agents lose all tunnels within 3 s of the confirmation",
            with_state(authorized::Checker::check),
        ),
        Checker::new(
            25,
            "ruled",
            "no request or TCP connection that the rules in force deny reaches a service, and no \
             rule refuses one that they allow",
            at_rest(ruled::check),
        ),
        Checker::new(
            26,
            "limited",
            "quotas and rate limits are not exceeded, refuse nothing that is clearly within them, \
             and reserve nothing for closed connections",
            at_rest(limited::check),
        ),
        Checker::new(
            27,
            "certified",
            "orders stay within the CA's limits, and once all faults have healed, every node \
             serves a valid certificate for exactly the names that it needs",
            certified::check,
        ),
        Checker::new(
            23,
            "revoked",
            "a confirmed revocation is enforced until it is removed, and a confirmed removal is \
             final, across crashes too if the change was stored",
            with_state(revoked::Checker::check),
        ),
        Checker::new(
            46,
            "acknowledged",
            "a change that is confirmed without a warning is in effect on every known node, and a \
             read without a warning lacks no change that is 20 s old",
            with_state(acknowledged::Checker::check),
        ),
        Checker::new(
            31,
            "managed",
            "a confirmed change of a tenant's objects lasts and reaches all nodes, simultaneous \
             changes have one order, removed access never returns, and usage counts each request \
             once",
            with_state(managed::Checker::check),
        ),
        Checker::new(
            34,
            "ports",
            "a public port leads only to the tenant for whom it was reserved, and at rest, a node \
             listens on exactly the assigned ports",
            with_state(ports::Checker::check),
        ),
        Checker::new(
            24,
            "replicated",
            "after the faults, each record reaches all nodes and their disks within 45 s, and a \
             node that shuts down stores all its records",
            with_state(replicated::Checker::check),
        ),
        Checker::new(
            21,
            "history",
            "at rest, all nodes have the same history, which lists each connected agent once, and \
             the webhook's last event matches each endpoint's state",
            at_rest(history::check),
        ),
        Checker::new(
            22,
            "counted",
            "the traffic statistics count no request twice, and miss no response that a client \
             received unless a node has stopped",
            at_rest(counted::check),
        ),
        Checker::new(
            32,
            "logged-in",
            "any node continues a login, and a session admits exactly its user at its site until \
             it expires",
            with_state(logged_in::check),
        ),
        Checker::new(
            36,
            "restricted",
            "a visit reaches a service only if it passes all rules that apply",
            |run| Law::Restricted.check(run),
        ),
        Checker::new(
            38,
            "closed",
            "an endpoint opens only by a command that asks for that",
            |run| granted::check(run).and_then(|()| Law::Closed.check(run)),
        ),
        Checker::new(
            39,
            "owned",
            "a name has one owner, and keeps its protection when it changes hands",
            |run| Law::Owned.check(run),
        ),
        Checker::new(
            40,
            "established",
            "a node that lacks the cluster's rules admits nobody, and is not ready",
            |run| Law::Established.check(run),
        ),
        Checker::new(
            50,
            "recovered",
            "the first node to serve after an outage has every change that a majority of its \
             peers had stored, or that any of them had if it had left",
            with_state(recovered::Checker::check),
        ),
        Checker::new(
            37,
            "withdrawn",
            "an open connection carries no more data once its client's access has been withdrawn",
            withdrawn::check,
        ),
        Checker::new(
            35,
            "visited",
            "a visit that the rules admit is served to its end, whatever else the operator and \
             the users change",
            visited::check,
        ),
        Checker::new(
            41,
            "evicted",
            "UDP flows are evicted only at a limit, unanswered ones first and then the longest \
             idle of the largest tenant, and active sessions stay",
            with_state(evicted::check),
        ),
        Checker::new(
            42,
            "sessions",
            "while its agent runs, a UDP client keeps its source port at the service, and no \
             other client gets that port",
            at_rest(sessions::check),
        ),
        Checker::new(
            47,
            "diagnosed",
            "a fault that keeps failing requests or connections appears in the list of problems \
             within 30 s, with the right node or endpoint",
            at_rest(diagnosed::check),
        ),
        Checker::new(
            48,
            "cleared",
            "a minute after its cause, no endpoint is failing, and finally the list of problems \
             has only processes that are still down and settings that are still wrong",
            at_rest(cleared::check),
        ),
    ]
}

/// Returns all invariants, ordered by number.
pub fn invariants() -> Vec<Invariant> {
    let mut all: Vec<_> = checkers().iter().map(|checker| checker.invariant).collect();
    all.sort_by_key(|invariant| invariant.number);
    all
}

/// Runs a check only while the cluster is idle, when all requests and connections have ended.
fn at_rest(check: fn(&Run) -> Result<(), Violation>) -> impl FnMut(&Run) -> Result<(), Violation> {
    move |run| if run.phase == Phase::Idle { check(run) } else { Ok(()) }
}

/// Gives a check a state that lasts for the whole run.
fn with_state<S: Default>(
    check: fn(&mut S, &Run) -> Result<(), Violation>,
) -> impl FnMut(&Run) -> Result<(), Violation> {
    let mut state = S::default();
    move |run| check(&mut state, run)
}
