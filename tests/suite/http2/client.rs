//! Tests Pico's HTTP/2 client against a server from the `h2` crate.

use crate::http2::kit::{drive, fields, read, run, send};
use bytes::{Bytes, BytesMut};
use http::{HeaderValue, Method, Response};
use pico_core::head::{Fields, RequestHead};
use pico_core::http2::client::{Action, Input, Machine};
use pico_core::{Instant, Limits, Machine as _, Reason};
use pico_laws::choices::keyed;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::io::DuplexStream;

/// The response to a request, or its failure.
#[derive(Default, PartialEq, Debug)]
struct Answer {
    status: u16,
    body: Vec<u8>,
    trailers: Fields,
    failed: Option<(Reason, bool)>,
}

/// Runs an `h2` server that echoes the headers, body and trailers of each request.
async fn serve(io: DuplexStream) {
    let mut builder = h2::server::Builder::new();
    builder.max_concurrent_streams(10).initial_window_size(20_000);
    let mut connection = builder.handshake::<_, Bytes>(io).await.expect("a handshake");
    while let Some(Ok((request, mut respond))) = connection.accept().await {
        tokio::spawn(async move {
            let (head, mut body) = request.into_parts();
            assert_eq!(head.uri.authority().expect("a host"), "a.example");
            if head.uri.path() == "/refused" {
                return respond.send_reset(h2::Reason::REFUSED_STREAM);
            }
            let alone = head.uri.path() == "/alone";
            let mut response = Response::new(());
            *response.headers_mut() = head.headers;
            if alone {
                let status = HeaderValue::from_static("5");
                response.headers_mut().insert("grpc-status", status);
            }
            let mut stream = respond.send_response(response, alone).expect("an open stream");
            if !alone {
                let (all, trailers) = read(&mut body).await.expect("a whole request");
                let trailers = trailers.unwrap_or_default();
                send(&mut stream, all.into(), Some(trailers))
                    .await
                    .expect("the client reads the response");
            }
        });
    }
}

/// Sends a request for each path as soon as a stream is available, and returns all outcomes.
fn ask(paths: &[&str], bodies: &[Vec<u8>]) -> Vec<Answer> {
    let mut machine = Machine::new(Instant::ZERO, Arc::new(Limits::default()));
    let mut answers: BTreeMap<u32, Answer> = BTreeMap::new();
    let mut left = paths.iter().zip(bodies);
    let mut next = move |machine: &mut Machine, most: usize| {
        for _ in 0..most {
            let Some(stream) = machine.next_stream() else { return };
            let Some((path, body)) = left.next() else {
                return machine.handle(Instant::ZERO, Input::Drain);
            };
            let list = [("Host", "a.example"), ("X-Some", "value"), ("TE", "trailers")];
            let head = RequestHead::new(Method::POST, path.as_bytes(), fields(&list));
            let mut say = |input| machine.handle(Instant::ZERO, input);
            say(Input::Request { stream, head, end: false });
            say(Input::Data { stream, bytes: BytesMut::from(&body[..]), end: false });
            say(Input::Trailers(stream, fields(&[("X-Sum", "1")])));
        }
    };
    // Start with one request, because the server's stream limit is unknown until it replies.
    next(&mut machine, 1);
    run(async {
        let (mine, theirs) = tokio::io::duplex(100_000);
        let served = tokio::spawn(serve(theirs));
        let act = |machine: &mut Machine, action| {
            let credit = |stream, count| Input::Credit(stream, count);
            match action {
                Action::Response { stream, head, .. } => {
                    assert_eq!(head.fields.get("x-some"), Some(&b"value"[..]));
                    answers.entry(stream).or_default().status = head.status.as_u16();
                    machine.handle(Instant::ZERO, credit(stream, 30_000));
                }
                Action::Data { stream, bytes, .. } => {
                    answers.entry(stream).or_default().body.extend_from_slice(&bytes);
                    machine.handle(Instant::ZERO, credit(stream, bytes.len()));
                }
                Action::Trailers(stream, trailers) => {
                    answers.entry(stream).or_default().trailers = trailers;
                }
                Action::Failed { stream, reason, started } => {
                    answers.entry(stream).or_default().failed = Some((reason, started));
                }
                Action::Taken(..) | Action::Finished(_) | Action::Finish | Action::Closed(_) => {}
            }
            next(machine, usize::MAX);
        };
        drive(mine, machine, act).await;
        served.await.expect("the server exits without an error");
    });
    answers.into_values().collect()
}

#[test]
fn concurrent_request_bodies_are_echoed_intact_by_an_h2_server() {
    let bodies = (0..200).map(|number| keyed(number, 0, (number * number * 7 % 200_000) as usize));
    let bodies: Vec<Vec<u8>> = bodies.collect();
    let answers = ask(&["/"; 200], &bodies);
    assert_eq!(answers.len(), 200);
    for (answer, body) in answers.iter().zip(&bodies) {
        assert_eq!((answer.status, answer.failed), (200, None));
        assert!(answer.body == *body, "{} bytes of {}", answer.body.len(), body.len());
        assert_eq!(answer.trailers, fields(&[("x-sum", "1")]));
    }
}

#[test]
fn headers_only_response_succeeds_and_refused_stream_fails_as_unprocessed() {
    let body = keyed(1, 0, 100_000);
    let answers = ask(&["/alone", "/refused", "/"], &[body.clone(), body.clone(), body.clone()]);
    assert_eq!((answers[0].status, answers[0].failed), (200, None));
    assert_eq!(answers[1].failed, Some((Reason::ConnectionLost, false)));
    assert_eq!(answers[2].body, body);
}
