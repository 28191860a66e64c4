//! Tests Pico's HTTP/2 server against clients from the `h2` crate.

use crate::http2::kit::{drive, fields, read, run, send};
use bytes::{Bytes, BytesMut};
use h2::client::SendRequest;
use h2::ext::Protocol;
use http::{HeaderMap, HeaderValue, Method, Request, StatusCode};
use pico_core::head::{Fields, ResponseHead};
use pico_core::http2::server::{Action, Input, Machine};
use pico_core::{Instant, Limits, Machine as _, Seed};
use pico_laws::choices::keyed;
use proptest::prelude::*;
use std::future::Future;
use std::sync::Arc;

/// Runs `test` with an `h2` client that is connected to an echo server built on Pico's state
/// machine.
fn with_client<T, F: Future<Output = T>>(test: impl FnOnce(SendRequest<Bytes>) -> F) -> T {
    run(async {
        let (mine, theirs) = tokio::io::duplex(100_000);
        let limits = Arc::new(Limits::default());
        let machine = Machine::new(Instant::ZERO, limits, Seed::from_u64(1));
        let served = drive(theirs, machine, serve);
        let (client, connection) = h2::client::handshake(mine).await.expect("a handshake");
        let spoken = async { tokio::join!(served, connection) };
        let tested = test(client);
        tokio::pin!(spoken, tested);
        tokio::select! {
            result = &mut tested => result,
            _ = &mut spoken => tested.await,
        }
    })
}

fn serve(machine: &mut Machine, action: Action) {
    let mut say = |input| machine.handle(Instant::ZERO, input);
    let head = |status: u16, fields: Fields| {
        ResponseHead::new(StatusCode::from_u16(status).expect("a status"), b"", fields)
    };
    match action {
        Action::Request(stream, request) => {
            let mut back = request.head.fields.clone();
            back.retain(|name, _| name.starts_with(b"x-"));
            let target = request.head.target();
            match target {
                b"/early" => say(Input::Respond { stream, head: head(403, back), end: true }),
                b"/cut" => {
                    say(Input::Respond { stream, head: head(200, back), end: false });
                    let bytes = BytesMut::from(&b"half"[..]);
                    say(Input::Data { stream, bytes, end: false });
                    say(Input::Abort(stream));
                }
                _ if request.upgrade => {
                    let accept = fields(&[("Upgrade", "websocket")]);
                    say(Input::Respond { stream, head: head(101, accept), end: false });
                }
                _ => {
                    say(Input::Respond { stream, head: head(103, Fields::new()), end: false });
                    say(Input::Respond { stream, head: head(200, back), end: request.end });
                }
            }
            say(Input::Credit(stream, 30_000));
        }
        Action::Data { stream, bytes, end } => {
            say(Input::Credit(stream, bytes.len()));
            say(Input::Data { stream, bytes, end });
        }
        Action::Trailers(stream, fields) => say(Input::Trailers(stream, fields)),
        Action::Malformed(stream, reason) => {
            let head = head(reason.codes().status, Fields::new());
            say(Input::Respond { stream, head, end: true });
        }
        Action::Canceled(stream, _) => say(Input::Abort(stream)),
        Action::Taken(..) | Action::Finished(_) | Action::Finish | Action::Closed(_) => {}
    }
}

fn post(path: &str) -> Request<()> {
    Request::post(format!("http://a.example{path}")).body(()).expect("a request")
}

#[test]
fn concurrent_request_bodies_are_echoed_intact_to_an_h2_client() {
    with_client(|client| async move {
        let exchanges = (0..300_u64).map(|number| {
            let client = client.clone();
            async move {
                let len = usize::try_from(number * number * 10 % 300_000)
                    .expect("the length fits in usize");
                let body = Bytes::from(keyed(number, 0, len));
                let mut client = client.ready().await.expect("a connection");
                let (response, mut stream) =
                    client.send_request(post("/"), false).expect("a stream");
                let mut trailers = HeaderMap::new();
                trailers.insert("x-number", HeaderValue::from(number));
                let sent = send(&mut stream, body.clone(), Some(trailers.clone()));
                let answered = async {
                    let response = response.await?;
                    assert_eq!(response.status(), 200);
                    read(&mut response.into_body()).await
                };
                let (sent, answered) = tokio::join!(sent, answered);
                sent.expect("the request body is sent");
                assert_eq!(answered.expect("a whole answer"), (body.to_vec(), Some(trailers)));
            }
        });
        let mut running = tokio::task::JoinSet::new();
        exchanges.for_each(|exchange| drop(running.spawn(exchange)));
        while let Some(done) = running.join_next().await {
            done.expect("the exchange succeeds");
        }
    });
}

#[test]
fn aborted_body_is_a_stream_error_but_an_early_response_is_not() {
    with_client(|client| async move {
        let mut client = client.ready().await.expect("a connection");
        let (response, _) = client.send_request(post("/cut"), true).expect("a stream");
        let mut body = match response.await {
            Ok(response) => response.into_body(),
            Err(error) => return assert_eq!(error.reason(), Some(h2::Reason::INTERNAL_ERROR)),
        };
        let error = read(&mut body).await.expect_err("the body is truncated");
        assert_eq!(error.reason(), Some(h2::Reason::INTERNAL_ERROR));
        let (response, stream) = client.send_request(post("/early"), false).expect("a stream");
        assert_eq!(response.await.expect("an answer").status(), 403);
        drop(stream);
        let (response, _) = client.send_request(post("/"), true).expect("a stream");
        assert_eq!(response.await.expect("an answer").status(), 200);
    });
}

#[test]
fn a_websocket_passes_bytes_both_ways() {
    with_client(|client| async move {
        let mut client = client.ready().await.expect("a connection");
        // Complete one request first, so that the client has received the setting that enables
        // extended CONNECT.
        let (response, _) = client.send_request(post("/"), true).expect("a stream");
        response.await.expect("an answer");
        assert!(client.is_extended_connect_protocol_enabled());
        let mut request = post("/chat");
        *request.method_mut() = Method::CONNECT;
        request.extensions_mut().insert(Protocol::from_static("websocket"));
        let (response, mut stream) = client.send_request(request, false).expect("a stream");
        let response = response.await.expect("an answer");
        assert_eq!(response.status(), 200);
        let body = Bytes::from(keyed(1, 0, 200_000));
        let mut back = response.into_body();
        let (sent, came) = tokio::join!(send(&mut stream, body.clone(), None), read(&mut back));
        sent.expect("the bytes are sent");
        assert_eq!(came.expect("the bytes are echoed").0, body);
    });
}

fn value() -> impl Strategy<Value = Vec<u8>> {
    let byte = prop_oneof![8 => b'!'..=b'~', 1 => Just(b' '), 1 => 0x80..=0xff_u8];
    prop::collection::vec(byte, 0..120).prop_map(|bytes| bytes.trim_ascii().to_vec())
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(pico_support::effort::cases(64)))]

    #[test]
    fn arbitrary_headers_round_trip_with_an_h2_client(
        heads in prop::collection::vec(
            prop::collection::vec(("x-[a-z0-9]{1,3}", value()), 0..20),
            1..20,
        ),
    ) {
        with_client(|client| async move {
            let mut client = client.ready().await.expect("a connection");
            for head in heads {
                let mut request = post("/");
                for (name, value) in &head {
                    let name = http::HeaderName::from_bytes(name.as_bytes()).expect("a name");
                    let value = HeaderValue::from_bytes(value).expect("a value");
                    request.headers_mut().append(name, value);
                }
                let sent = request.headers().clone();
                let (response, _) = client.send_request(request, true).expect("a stream");
                assert_eq!(response.await.expect("an answer").headers(), &sent);
            }
        });
    }
}
