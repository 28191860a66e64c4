//! Constructs public types as downstream code does. Each literal lists all fields, and uses `..`
//! only for types that provide a default for that purpose.

use bytes::{Bytes, BytesMut};
use http::{Method, StatusCode};
use pico_core::agent::{self, HostHeader};
use pico_core::head::{Fields, RequestHead, ResponseHead};
use pico_core::host::{self, Address, Fault, Port, Wire};
use pico_core::http1::server as http1;
use pico_core::id::{AskId, Boot, ConnId, ConnIds, Side, StreamId, WorkerId};
use pico_core::note::{Distrust, Gone, Missing, Note, Why};
use pico_core::routing::{Change, EndpointId, Place, Upstream};
use pico_core::rpc::{self, Identity, Reset, Word};
use pico_core::server::{self, CallId, Letter, Sought};
use pico_core::{Limits, Reason, Wall};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

fn conn() -> ConnId {
    ConnIds::new(Side::Accepted).issue()
}

fn peer() -> SocketAddr {
    ([192, 0, 2, 1], 80).into()
}

fn endpoint() -> EndpointId {
    "shop".parse().expect("a name")
}

fn request() -> RequestHead {
    RequestHead::new(Method::GET, b"/", Fields::new())
}

fn response() -> ResponseHead {
    ResponseHead::new(StatusCode::OK, b"OK", Fields::new())
}

fn bytes() -> BytesMut {
    "some".into()
}

#[test]
fn released_settings_structs_keep_their_fields() {
    let service = agent::Service { host: "localhost".into(), port: 3_000 };
    let host_header = HostHeader::Value("shop.test".into());
    let listener = agent::Listener { endpoint: endpoint(), service, host_header };
    let server = agent::Server { host: "pico.test".into(), port: 8_002, prefix: "/pico".into() };
    let identity = Identity { id: "me".into(), agent: "mine/1".into() };
    let mut settings = agent::Settings::new(server, identity, vec![listener]);
    settings.token = Some("secret".into());
    assert_eq!(settings.check(), Ok(()));
    let limits = Arc::new(Limits { streams: 2, ..Limits::default() });
    let settings = server::Settings { limits, boot: Boot(1), ..Default::default() };
    assert_eq!(settings.limits.streams, 2);
}

#[test]
fn released_host_inputs_and_actions_still_compile() {
    use host::{Action, Input};
    let (conn, peer, fault, ask) = (conn(), peer(), Fault::Reset, AskId(1));
    let told: [Input<()>; 12] = [
        Input::Accepted { conn, port: Port::Proxy, peer },
        Input::Connected { conn, peer },
        Input::Unreachable { conn, fault },
        Input::Received { conn, bytes: bytes() },
        Input::Eof { conn },
        Input::Sent { conn, count: 1 },
        Input::Lost { conn, fault },
        Input::Unlistened(Port::Upstream),
        Input::Resolved { ask, result: Ok(vec![peer]) },
        Input::Datagram { from: peer, bytes: bytes() },
        Input::Wall(Wall::from_unix(1)),
        Input::Letter(()),
    ];
    let to = Address::Worker(WorkerId(0));
    let asked: [Action<()>; 11] = [
        Action::Dial { conn, to: peer, wire: Wire::Plain },
        Action::Resolve { ask, host: "localhost".into(), port: 80 },
        Action::Write(conn),
        Action::Read(conn),
        Action::Finish(conn),
        Action::Close(conn),
        Action::Unlisten(Port::Admin),
        Action::Datagram { to: peer, bytes: Bytes::new() },
        Action::Letter { to, letter: () },
        Action::Note(Note::Deserted),
        Action::Done,
    ];
    drop((told, asked));
}

#[test]
fn released_http1_inputs_and_actions_still_compile() {
    use http1::{Action, Input};
    let told = [
        Input::Received(bytes()),
        Input::Eof,
        Input::Lost,
        Input::Sent(1),
        Input::Respond { head: response(), end: false },
        Input::Data { bytes: bytes(), end: true },
        Input::Trailers(Fields::new()),
        Input::Abort,
        Input::Wall(Wall::from_unix(1)),
        Input::Credit(1),
        Input::Last,
        Input::Drain,
    ];
    let asked = |action| match action {
        Action::Request(http1::Request { head, version: _, end, upgrade }) => {
            (head.target().len(), end || upgrade)
        }
        Action::Malformed(reason) | Action::Canceled(reason) | Action::Closed(reason) => {
            (0, reason == Reason::Closed)
        }
        Action::Data { bytes, end } => (bytes.len(), end),
        Action::Trailers(fields) => (fields.iter().count(), true),
        Action::Taken(count) => (count, false),
        Action::Finished | Action::Finish => (0, true),
        _ => (0, false),
    };
    assert_eq!(asked(Action::Data { bytes: bytes(), end: true }), (4, true));
    drop(told);
}

#[test]
fn released_rpc_inputs_and_actions_still_compile() {
    use rpc::{Action, Input};
    let stream = StreamId(1);
    let reset = Reset { reason: Reason::Canceled, started: false };
    let words = [
        Word::Request { head: request(), end: true },
        Word::Response { head: response(), end: false },
        Word::Data { bytes: bytes(), end: true },
        Word::Trailers(Fields::new()),
        Word::Reset(reset),
        Word::Credit(1),
    ];
    let word = words[5].clone();
    let told: [Input<u8>; 8] = [
        Input::Received(bytes()),
        Input::MessageEnd,
        Input::Open { stream, tag: 1, head: request(), end: true },
        Input::Tag { stream, tag: 1 },
        Input::Say { stream, word: word.clone() },
        Input::Room(1),
        Input::Drain,
        Input::Lost(Reason::Closed),
    ];
    let asked: [Action<u8>; 7] = [
        Action::Ready(Identity::default()),
        Action::Opened { stream, head: request(), end: true },
        Action::Said { stream, tag: Some(1), word },
        Action::RoundTrip(Duration::ZERO),
        Action::PeerDrains,
        Action::Drained,
        Action::Closed(Reason::Closed),
    ];
    drop((told, asked));
}

#[test]
fn released_route_changes_and_worker_messages_still_compile() {
    let place = Place::Tunnel { worker: WorkerId(0), conn: conn() };
    let changes = [
        Change::Put(endpoint(), Upstream { place, weight: 1 }),
        Change::Remove(endpoint(), Place::Node(Boot(2))),
    ];
    let call = CallId { worker: WorkerId(0), conn: conn(), serial: 1 };
    let sought = Sought { call, endpoint: endpoint(), tried: None, head: request(), end: true };
    let letters = [
        Letter::Ask { to: conn(), call, word: Word::Credit(1) },
        Letter::Answer { call, word: Word::Credit(1) },
        Letter::Seek(Box::new(sought)),
        Letter::Routes(Arc::default()),
        Letter::Peers(Arc::default()),
        Letter::Ready(true),
        Letter::Drain,
    ];
    drop((changes, letters));
}

#[test]
fn released_log_event_variants_still_compile() {
    let (name, why) = (String::new, Why::Status(503));
    let (peer, rtt, retry) = (peer(), Duration::ZERO, Duration::ZERO);
    let notes = [
        Note::Registered { endpoint: name(), peer },
        Note::Unregistered { endpoint: name(), reason: Reason::Closed },
        Note::Refused { port: Port::Proxy, peer, reason: Reason::Overloaded, suppressed: 0 },
        Note::Online { endpoint: name(), service: name(), node: name(), rtt },
        Note::Moving { endpoint: name(), service: name(), node: name() },
        Note::Offline { endpoint: name(), service: name(), server: name(), why, retry },
        Note::Rejected { endpoint: name(), service: name(), status: 401, code: name() },
        Note::ServiceUnreachable { endpoint: name(), service: name(), fault: Fault::Refused },
        Note::NodeFound { node: name(), addr: peer },
        Note::NodeGone { node: name(), why: Gone::Left },
        Note::Alone { seed: name(), why: Missing::Oneself },
        Note::Deserted,
        Note::LinkUp { node: name(), again: false },
        Note::LinkDown { node: name(), why: None },
        Note::Joined { nodes: 1, complete: true },
        Note::Rebalancing { held: 2, share: 1 },
        Note::Namesake { peer },
        Note::Untrusted { peer, why: Distrust::Key, suppressed: 0 },
        Note::Draining { calls: 0 },
        Note::Drained { cut: 0 },
    ];
    drop(notes);
}
