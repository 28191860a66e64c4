//! Human-readable descriptions of requests, outcomes, faults and log events.

use crate::actors::tcp::{Script, TcpOutcome, TcpRecord};
use crate::actors::{
    Abort, AfterResponse, Arrival, Body, End, GIVE_UP, Outcome, Pace, Plan, Record,
};
use crate::case::{
    Answer, Chance, DiskFault, Fault, Intrusion, Kind, LinkChange, TcpWay, Traffic, Way,
};
use crate::run::Run;
use core::fmt::{Arguments, Write as _};
use pico_core::Instant;
use pico_core::log_event::{Departure, DisconnectReason, LogEvent};

/// Describes the planned behavior of a request's client and service.
pub fn plan(plan: &Plan, endpoint: &str) -> Vec<String> {
    let named = if plan.by_header { "x-pico-endpoint" } else { "Host" };
    let mut client = format!("{} to {endpoint}, selected by {named}", plan.method);
    if plan.is_upgrade() {
        put(
            &mut client,
            format_args!(", with an upgrade; the client then sends {}", body(&plan.request)),
        );
    } else if plan.is(Kind::Upgrade) {
        client += ", with an upgrade offer";
    } else if plan.request.len > 0 || plan.request.chunked {
        put(&mut client, format_args!(", with {}", body(&plan.request)));
    } else {
        client += ", without a body";
    }
    let ways = [
        (plan.is(Kind::Expects), "waits for 100 Continue"),
        (plan.is(Kind::SlowWriter), "writes with pauses"),
        (plan.reads != Pace::STEADY, "reads with pauses"),
        (plan.follow > 0, "pipelines more requests after it"),
        (plan.is(Kind::Unauthorized), "has no valid token"),
        (plan.visitor.uses_domain, "uses a custom domain"),
        (plan.visitor.login.is_some(), "presents a password"),
        (plan.is_half_closed(), "sends FIN and waits for the response"),
        (
            plan.after_response == AfterResponse::Announce,
            "announces that it will close the connection",
        ),
    ];
    for (_, way) in ways.iter().filter(|(is, _)| *is) {
        put(&mut client, format_args!("; the client {way}"));
    }
    if let Some(Abort { after, bytes }) = plan.abort {
        let how = if plan.aborts_with_reset { "RST" } else { "FIN" };
        put(
            &mut client,
            format_args!("; the client aborts with {how} after {after:?} or {bytes} bytes"),
        );
    }
    let mut service = "the service ".to_owned();
    if !plan.think.is_zero() {
        put(&mut service, format_args!("waits for {:?}, then ", plan.think));
    }
    if plan.is(Kind::ServiceHangs) {
        service += "never responds";
    } else if plan.is(Kind::ServiceCloses) {
        service += "closes its connection without responding";
    } else if plan.is(Kind::ServiceBabbles) {
        service += "responds with data that is not HTTP";
    } else {
        put(&mut service, format_args!("responds {}", plan.status));
        if plan.interim > 0 {
            put(&mut service, format_args!(" after {} interim responses", plan.interim));
        }
        if plan.is_upgrade() {
            put(&mut service, format_args!(", then sends {}", body(&plan.response)));
        } else if plan.body_len() > 0 {
            put(&mut service, format_args!(" with {}", body(&plan.response)));
        }
        if plan.is(Kind::Early) {
            service += ", before the request is complete";
        }
        if plan.refuses {
            service += ", and declines the expectation or upgrade";
        }
    }
    if let Some(cut) = plan.cut {
        let how = if plan.aborts_with_reset { "RST" } else { "FIN" };
        put(&mut service, format_args!("; the service aborts with {how} after {cut} bytes"));
    }
    let twice = if plan.is_read_only() { "may" } else { "must not" };
    vec![client, service, format!("the request {twice} be delivered twice")]
}

fn body(body: &Body) -> String {
    let mut text = format!("{} bytes", body.len);
    if body.chunked {
        text += " in chunks";
        if body.trailer {
            text += " and a trailer";
        }
    }
    if body.pace != Pace::STEADY {
        text += ", with pauses";
    }
    text
}

/// Describes the outcome of a request from the client's point of view.
pub fn ended(record: &Record) -> String {
    let took = record.ended.since(record.began);
    let how = match &record.outcome {
        Outcome::Complete { service } => format!("with a complete response from {service}"),
        Outcome::Error { status, code } => format!("with the error {status} {code}"),
        Outcome::Broken { begun: true, .. } => "with a truncated response".into(),
        Outcome::Broken { begun: false, reused } => {
            let of = if *reused { " reused" } else { "" };
            format!("when its{of} connection closed before a response")
        }
        Outcome::Unreachable => "because the client could not connect".into(),
        Outcome::Aborted => "because the client aborted it, as planned".into(),
        Outcome::Silence => "because the client timed out".into(),
        Outcome::Wrong(why) => format!("with an incorrect response: {why}"),
    };
    format!("at {} the request finished after {took:.1?}, {how}", time(record.ended))
}

/// Describes the planned behavior of a TCP connection's client and service.
pub fn tcp_plan(run: &Run, id: u64) -> Vec<String> {
    let plan = run.tcp_plans().of(id);
    let way = tcp_way(run.tcp_way(id), run.forwarders.contains_key(&id));
    let script = |who: &str, script: Script| {
        let end = if script.resets { "resets the connection" } else { "FIN" };
        let pause = if script.pause.is_zero() {
            String::new()
        } else {
            format!("waits for {:?}, then ", script.pause)
        };
        let pace = if script.pace == Pace::STEADY { "" } else { " with pauses" };
        format!("the {who} {pause}sends {} bytes{pace}, and {end}", script.bytes)
    };
    vec![
        format!("a TCP connection to {} through {way}", run.work.endpoints[plan.endpoint]),
        script("client", plan.client),
        script("service", plan.service),
    ]
}

/// Names a way in to a TCP endpoint. A forwarder uses a WebSocket.
pub const fn tcp_way(way: TcpWay, has_forwarder: bool) -> &'static str {
    match way {
        TcpWay::Connect => "CONNECT",
        TcpWay::Websocket if has_forwarder => "pico forward",
        TcpWay::Websocket => "a WebSocket",
        TcpWay::FixedPort => "a fixed port",
        TcpWay::Passthrough => "TLS passthrough",
        TcpWay::Postgres => "TLS passthrough for PostgreSQL",
    }
}

/// Describes the outcome of a TCP connection from the point of view of one end.
pub fn tcp_ended(record: &TcpRecord) -> String {
    let how = match &record.outcome {
        TcpOutcome::Complete => "was complete".into(),
        TcpOutcome::Refused => "was refused".into(),
        TcpOutcome::Broken => "was reset".into(),
        TcpOutcome::Wrong(why) => format!("was incorrect ({why})"),
    };
    let took = record.ended.since(record.began);
    format!("at {} the connection {how}, after {took:.1?}", time(record.ended))
}

/// Describes a request's outcome together with its planned behavior, for a violation report.
pub fn verdict(record: &Record, plan: &Plan) -> String {
    let took = record.ended.since(record.began);
    let (came, whole) = (record.received, plan.body_len());
    let part = format!("got {came} of {whole} response bytes");
    let mut text = match &record.outcome {
        Outcome::Complete { service } => {
            format!("got a complete response from {service} after {took:.1?}")
        }
        Outcome::Error { status, code } => {
            format!("got the error {} after {took:.1?}", format!("{status} {code}").trim_end())
        }
        Outcome::Broken { begun: true, .. } => {
            format!("{part}, and the connection closed after {took:.1?}")
        }
        Outcome::Broken { begun: false, .. } => {
            format!("got no response, and the connection closed after {took:.1?}")
        }
        Outcome::Unreachable => "could not connect".into(),
        Outcome::Aborted => "was aborted by the client, as planned".into(),
        Outcome::Silence if record.head.is_some() => {
            format!("{part}, then no data for {GIVE_UP:?}")
        }
        Outcome::Silence => {
            format!("got no response within {GIVE_UP:?} after sending {} bytes", record.sent)
        }
        Outcome::Wrong(why) => format!("got an incorrect response: {why}"),
    };
    if !record.leaked.is_empty() {
        put(&mut text, format_args!("; leaked hop-by-hop headers: {}", record.leaked.join(", ")));
    }
    format!("{text}; {}", plan_summary(plan))
}

/// Describes the planned behavior of a request in one line.
pub fn plan_summary(plan: &Plan) -> String {
    let lines = self::plan(plan, &format!("endpoint-{}", plan.endpoint));
    format!("planned: {}", lines.join("; "))
}

/// Describes a request from the service's point of view.
pub fn arrived(service: &str, arrival: &Arrival) -> String {
    let end = match arrival.end {
        End::Open => "the exchange is still open",
        End::Answered => "the whole response was sent",
        End::Fin => "FIN arrived too early",
        End::Lost => "the connection was lost",
        End::Broke => "the service aborted, as planned",
    };
    let (at, received) = (time(arrival.began), arrival.received);
    let mut text =
        format!("at {at} the request reached {service}: {received} bytes arrived, and {end}");
    if let Some(ended) = arrival.ended {
        put(&mut text, format_args!(" at {}", time(ended)));
    }
    if let Some(wrong) = &arrival.wrong {
        put(&mut text, format_args!("; incorrect: {wrong}"));
    }
    if !arrival.leaked.is_empty() {
        put(&mut text, format_args!("; leaked hop-by-hop headers: {}", arrival.leaked.join(", ")));
    }
    text
}

/// Describes a fault.
pub fn fault(fault: &Fault) -> String {
    let mut text = match fault {
        Fault::Crash { who, .. } => format!("{who} crashes"),
        Fault::PowerLoss { who, .. } => format!("{who} loses power"),
        Fault::Stop { who, apart: Some(apart), .. } => {
            format!("{who} shut down gracefully one at a time, {apart} apart")
        }
        Fault::Stop { who, apart: None, .. } => format!("{who} shuts down gracefully"),
        Fault::Pause { who, .. } => format!("{who} gets no CPU time"),
        Fault::Slow { who, times, .. } => format!("{who} runs {times} times slower"),
        Fault::Overload { who, .. } => format!("the workers of {who} are saturated"),
        Fault::Sick { who, .. } => format!("{who} responds to every request with 503"),
        Fault::Disk { who, how: DiskFault::Full, .. } => format!("the disk of {who} is full"),
        Fault::Disk { who, how: DiskFault::Errors, .. } => format!("the disk of {who} fails"),
        Fault::Disk { who, how: DiskFault::Slow, .. } => format!("the disk of {who} is slow"),
        Fault::Drift { who, ppm } => format!("the clock of {who} is {ppm} ppm fast"),
        Fault::ClockBack { who, by, .. } => format!("the wall clock of {who} is set back by {by}"),
        Fault::WrongDate { who, by, back, .. } => {
            let way = if *back { "behind" } else { "ahead" };
            format!("the wall clock of {who} is {by} {way}")
        }
        Fault::Renewal { who, .. } => format!("{who} gets new certificates"),
        Fault::Revoke { who, .. } => format!("the tokens of {who} are revoked"),
        Fault::Namesake { who, of, .. } => format!("{who} starts with the node ID of {of}"),
        Fault::Recycled { who, .. } => {
            format!("{who} dies, and a node of another cluster reuses its address")
        }
        Fault::Turnover { who, every, .. } => format!("every {every} one of {who} is replaced"),
        Fault::Intruder { who, how, .. } => {
            let what = match how {
                Intrusion::Replay => "receives replayed packets",
                Intrusion::Garbage => "receives garbage",
                Intrusion::Stranger => "receives packets from another cluster",
                Intrusion::Mirror => "receives its own packets",
                Intrusion::Future => "receives unknown protocol versions and message types",
            };
            format!("{who} {what}")
        }
        Fault::Churn { who, endpoints, .. } => {
            format!("{who} announces {endpoints} more endpoints")
        }
        Fault::Cut { from, to, both, only, flaps, .. } => {
            let what = match only {
                Traffic::All => "all traffic is blocked",
                Traffic::Datagrams => "UDP is blocked",
                Traffic::Streams => "TCP is blocked",
            };
            let way = if *both { "between" } else { "from" };
            let and = if *both { "and" } else { "to" };
            let flaps = flaps.map(|span| format!(", flapping every {span}")).unwrap_or_default();
            format!("{what} {way} {from} {and} {to}{flaps}")
        }
        Fault::Weather { from, to, both, link: weather, .. } => {
            let way = if *both { "between" } else { "from" };
            let and = if *both { "and" } else { "to" };
            format!("the link {way} {from} {and} {to} has {}", link(weather))
        }
        Fault::Reset { who, dial, way, byte } => {
            format!("connection {dial} of {who} is reset at byte {byte} {}", direction(*way))
        }
        Fault::Stall { who, dial, way, byte, .. } => {
            format!("connection {dial} of {who} stalls at byte {byte} {}", direction(*way))
        }
        Fault::Refuse { who, dial } => format!("connection attempt {dial} of {who} is refused"),
        Fault::Blackhole { who, dial } => {
            format!("connection attempt {dial} of {who} gets no response")
        }
        Fault::Names { who, answer, .. } => {
            let how = match answer {
                Answer::Fails => "fail",
                Answer::Never => "get no response",
                Answer::Partial => "return only one address",
                Answer::Stale => "return a stale address first",
                Answer::Own => "return only the caller's own address",
            };
            format!("DNS lookups of {who} {how}")
        }
    };
    let is_rolling = matches!(fault, Fault::Stop { apart: Some(_), .. });
    if let Some(at) = fault.at() {
        let when = if is_rolling { "starting at" } else { "at" };
        put(&mut text, format_args!(", {when} {:.3} s", at.0.as_secs_f64()));
    }
    if let Some(lasts) = fault.lasts() {
        put(&mut text, format_args!(", for {lasts}"));
    }
    if let Some(back) = fault.back() {
        let what = if matches!(fault, Fault::Revoke { .. }) {
            "gets a new token"
        } else if is_rolling {
            "each restarts"
        } else {
            "restarts"
        };
        put(&mut text, format_args!(", and {what} {back} later"));
    }
    text
}

fn direction(way: Way) -> &'static str {
    match way {
        Way::Up => "of the sent data",
        Way::Down => "of the received data",
    }
}

fn link(link: &LinkChange) -> String {
    let mut parts = Vec::new();
    if let Some(loss) = link.loss.filter(|loss| *loss != Chance::NEVER) {
        let rows = if link.burst > Some(1) { " in bursts" } else { "" };
        parts.push(format!("a loss of {} packets per million{rows}", loss.millionths()));
    }
    parts.extend(link.latency.map(|latency| format!("a latency of {latency}")));
    if let Some(rate) = link.rate.filter(|rate| *rate > 0) {
        parts.push(format!("a bandwidth of {rate} bytes/s"));
    }
    if parts.is_empty() { "other properties".into() } else { parts.join(", ") }
}

/// Describes a log event, or returns `None` if explanations omit it.
#[expect(clippy::wildcard_enum_match_arm, reason = "most events add nothing to the trace")]
pub fn log_event(event: &LogEvent) -> Option<String> {
    Some(match event {
        LogEvent::Registered { endpoint, subject, .. } if subject.is_empty() => {
            format!("registers an upstream for {endpoint}")
        }
        LogEvent::Registered { endpoint, subject, .. } => {
            format!("registers an upstream of {subject} for {endpoint}")
        }
        LogEvent::Unregistered { endpoint, reason } => {
            format!("loses an upstream for {endpoint}: {}", reason.codes().code)
        }
        LogEvent::Refused { reason, .. } => format!("refuses a peer: {}", reason.codes().code),
        LogEvent::AgentRefused { endpoint, reason, .. } => {
            format!("refuses an upstream for {endpoint}: {}", reason.codes().code)
        }
        LogEvent::Denied { endpoint, rule, reason, .. } => {
            format!(
                "denies a request for {endpoint} by the rule for {rule}: {}",
                reason.codes().code
            )
        }
        LogEvent::Online { node, .. } => format!("is online at {node}"),
        LogEvent::Moving { node, .. } => format!("is asked by {node} to reconnect elsewhere"),
        LogEvent::Offline { server, why, retry, .. } => {
            let why = down(*why);
            format!("is offline: {server}: {why}; retrying in {retry:.1?}")
        }
        LogEvent::TunnelUp { node, .. } => format!("opens another tunnel, to {node}"),
        LogEvent::TunnelDown { node, server, why, retry, .. } => {
            let (why, at) = (down(*why), if node.is_empty() { server } else { node });
            format!("loses a tunnel: {at}: {why}; retrying in {retry:.1?}")
        }
        LogEvent::PublicUrls { urls, .. } => {
            format!("receives its public URLs: {}", urls.join(", "))
        }
        LogEvent::Rejected { status, code, .. } => format!("is rejected: {status} {code}"),
        LogEvent::ServiceUnreachable { service, fault, .. } => {
            format!("cannot reach its service at {service}: {fault}")
        }
        LogEvent::BadResponse { service, defect, .. } => {
            format!("gets an invalid response from its service at {service}: {defect}")
        }
        LogEvent::Exceeded { quota, owner, .. } => {
            format!("enforces the quota {quota} on {owner}")
        }
        LogEvent::Revoked { what, name } => format!("applies the revocation of {what} {name}"),
        LogEvent::NodeFound { node, .. } => format!("discovers {node}"),
        LogEvent::NodeGone { node, why: Departure::Dead } => format!("declares {node} dead"),
        LogEvent::NodeGone { node, why: Departure::Left } => format!("detects that {node} left"),
        LogEvent::NodeGone { node, why: Departure::Restarted } => {
            format!("detects that {node} restarted")
        }
        LogEvent::SeedFailed { seed, why } => format!("finds no node at {seed}: {why}"),
        LogEvent::JoinFailed => "exits because it found no other node in time".into(),
        LogEvent::LinkUp { node, again: false } => format!("opens a link to {node}"),
        LogEvent::LinkUp { node, again: true } => format!("restores its link to {node}"),
        LogEvent::LinkDown { node, why: Some(why) } => {
            format!("loses its link to {node}: {}", down(*why))
        }
        LogEvent::LinkDown { node, why: None } => format!("closes its link to {node}"),
        LogEvent::Rebalancing { held, share } => {
            format!("rebalances: it has {held} upstreams, and its share is {share}")
        }
        LogEvent::Joined { nodes, .. } => format!("is ready, with {nodes} known nodes"),
        LogEvent::Untrusted { peer, why, .. } => format!("does not trust {peer}: {why}"),
        LogEvent::TlsFailed { peer, why, .. } => {
            format!("fails the TLS handshake with {peer}: {why}")
        }
        LogEvent::DuplicateNodeId { .. } => "exits because of a duplicate node ID".into(),
        LogEvent::Draining { calls } => format!("starts draining, with {calls} calls in flight"),
        LogEvent::Drained { cut } => format!("finishes draining; {cut} calls were aborted"),
        _ => return None,
    })
}

/// Describes why a tunnel or a link is down.
pub(super) fn down(why: DisconnectReason) -> String {
    match why {
        DisconnectReason::Fault(fault) => fault.to_string(),
        DisconnectReason::Reason(reason) => reason.codes().code.to_owned(),
        DisconnectReason::Status(status) => format!("status {status}"),
        DisconnectReason::LookupTimeout => "the DNS lookup timed out".into(),
        DisconnectReason::TlsTimeout => "the TLS handshake timed out".into(),
        DisconnectReason::HandshakeTimeout => "the WebSocket handshake timed out".into(),
    }
}

/// Formats a simulated instant as seconds since the start of the run.
pub fn time(at: Instant) -> String {
    format!("{:.6} s", at.since(Instant::ZERO).as_secs_f64())
}

/// Appends formatted text to a string.
fn put(text: &mut String, what: Arguments<'_>) {
    text.write_fmt(what).expect("writing to a String cannot fail");
}
