//! Helpers that drive the HTTP/2 state machines over in-memory streams.

use bytes::{Bytes, BytesMut};
use http::HeaderMap;
use pico_core::head::Fields;
use pico_core::host::{Event, Fault, Protocol};
use pico_core::{Instant, Outbox};
use std::future::Future;
use std::future::poll_fn;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};

/// Runs an async test on a single-threaded runtime.
pub(crate) fn run<T>(test: impl Future<Output = T>) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread().build().expect("a runtime");
    runtime.block_on(test)
}

/// Drives a state machine on `io` until it closes, and passes its actions to `act`.
pub(crate) async fn drive<M: Protocol>(
    mut io: DuplexStream,
    mut machine: M,
    mut act: impl FnMut(&mut M, M::Action),
) {
    let now = Instant::ZERO;
    let mut input = BytesMut::new();
    loop {
        let mut finishes = false;
        loop {
            while let Some(action) = machine.poll() {
                if M::closes(&action) {
                    return;
                }
                finishes |= M::finishes(&action);
                act(&mut machine, action);
            }
            let bytes = waiting(machine.outbox());
            if bytes.is_empty() {
                break;
            }
            let written = io.write_all(&bytes).await;
            let sent = Event::Sent(bytes.len());
            let event = written.map_or(Event::Lost(Fault::Reset), |()| sent);
            machine.handle(now, event.into());
        }
        if finishes {
            drop(io.shutdown().await);
        }
        input.reserve(64 * 1024);
        let event = match io.read_buf(&mut input).await {
            Ok(0) | Err(_) => Event::Eof,
            Ok(_) => Event::Received(input.split()),
        };
        machine.handle(now, event.into());
    }
}

fn waiting(outbox: &Outbox) -> Vec<u8> {
    outbox.pieces().flatten().copied().collect()
}

/// Sends a body and optional trailers as fast as the peer's flow control allows.
pub(crate) async fn send(
    stream: &mut h2::SendStream<Bytes>,
    mut body: Bytes,
    trailers: Option<HeaderMap>,
) -> Result<(), h2::Error> {
    while !body.is_empty() {
        stream.reserve_capacity(body.len());
        let capacity = poll_fn(|cx| stream.poll_capacity(cx)).await;
        let Some(capacity) = capacity.transpose()? else { return Ok(()) };
        stream.send_data(body.split_to(capacity.min(body.len())), false)?;
    }
    match trailers {
        Some(trailers) => stream.send_trailers(trailers),
        None => stream.send_data(Bytes::new(), true),
    }
}

/// Reads a whole body and its trailers.
pub(crate) async fn read(
    stream: &mut h2::RecvStream,
) -> Result<(Vec<u8>, Option<HeaderMap>), h2::Error> {
    let mut all = Vec::new();
    while let Some(piece) = stream.data().await.transpose()? {
        all.extend_from_slice(&piece);
        stream.flow_control().release_capacity(piece.len())?;
    }
    Ok((all, stream.trailers().await?))
}

pub(crate) fn fields(list: &[(&str, &str)]) -> Fields {
    let mut fields = Fields::new();
    for (name, value) in list {
        fields.push(name.as_bytes(), value.as_bytes());
    }
    fields
}
