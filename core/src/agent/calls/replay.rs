//! Calls that the inspector starts. They have no tunnel, and their responses are only captured.

use super::{Call, CallContext, CallId, Request};
use crate::agent::capture::exchange::Replay;
use crate::agent::in_process::client_address;
use crate::agent::io::Timer;
use crate::agent::listeners::ListenerKey;
use crate::agent::message::Message;
use crate::agent::services::{Route, Services};
use crate::basics::id::StreamId;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::interface::host::recipient::Recipient;
use crate::protocols::rpc::{Reset, StreamEvent};
use crate::proxy::call::ResponseProgress;
use crate::proxy::drain::CallKind;

/// Sends a request to a listener's service, regardless of its access rule and of a pause. Reports a
/// refusal if the listener no longer exists or the call cannot be captured.
pub(in crate::agent) fn start(services: &mut Services, cx: &mut CallContext<'_>, replay: Replay) {
    let Replay { ids, endpoint, service, mut head, body, trailers } = replay;
    let end = body.is_empty() && trailers.is_none();
    let call = cx.listeners.find_http_backend(&endpoint, &service, &head).and_then(|backend| {
        let listener = cx.listeners.get(backend.key.listener);
        super::heads::prepare_replay(&mut head, backend);
        let route = Route::new(listener, backend, backend.http2_transport(&head.fields, false));
        let mut start = super::capture_start(cx.io.now(), (listener, backend), &head, route.http2);
        start.replay = Some(ids);
        let tap = cx.calls.recorder.as_mut()?.begin_capture(start, end, false)?;
        let peer = backend.in_process_transport.map(|_| client_address(&head));
        if let Some(rules) = &backend.header_rules {
            let client = Some(client_address(&head).ip()).filter(|ip| !ip.is_unspecified());
            rules.apply_to_replay(&head.method, client, &mut head.fields);
        }
        Some(Call {
            route,
            request: Request::new(head, end, None, None, peer),
            tunnel: None,
            stream: StreamId(0),
            admitted: None,
            is_resumable: false,
            started_at: cx.io.now(),
            retry_until: cx.io.now() + backend.retry_for,
            bytes_transferred: 0,
            response_progress: ResponseProgress::None,
            kind: CallKind::Request,
            mismatch_detector: super::MismatchDetector::Off,
            has_forwarded_continue: false,
            host_rewrite: None,
            prefix_rewrite: None,
            log_record: None,
            capture: Some(tap),
        })
    });
    let Some(call) = call else {
        return cx.io.send_message(Recipient::Inspector.address(), Message::ReplayRefused(ids.id));
    };
    if cx.calls.replays.len() >= REPLAYS_MAX
        && let Some(oldest) = cx.calls.replays.front().copied()
    {
        abort(services, cx, oldest, Reason::Canceled);
    }
    let id = cx.calls.insert(Box::new(call));
    cx.calls.replays.push_back(id);
    cx.io.timers.schedule(Timer::Replay(id), Some(cx.io.now() + REPLAY_TIMEOUT));
    // The response is discarded as it arrives, so it needs no flow control.
    services.on_stream_event(cx, id, StreamEvent::Credit(usize::MAX / 2));
    if !body.is_empty() {
        let bytes = BytesMut::from(&*body);
        let end = trailers.is_none();
        services.on_stream_event(cx, id, StreamEvent::Data { bytes, end });
    }
    if let Some(trailers) = trailers {
        services.on_stream_event(cx, id, StreamEvent::Trailers(trailers));
    }
    services.connect(cx, id);
}

/// Aborts a replay, as the server would abort a call.
pub(in crate::agent) fn abort(
    services: &mut Services,
    cx: &mut CallContext<'_>,
    id: CallId,
    reason: Reason,
) {
    services.on_stream_event(cx, id, StreamEvent::Reset(Reset { reason, started: true }));
}

/// Aborts the replays of one listener, or of all listeners.
pub(in crate::agent) fn abort_all(
    services: &mut Services,
    cx: &mut CallContext<'_>,
    listener: Option<ListenerKey>,
) {
    for id in cx.calls.replays.iter().copied().collect::<Vec<_>>() {
        let route = cx.calls.get_mut(id).map(|call| call.route);
        if route.is_some_and(|route| listener.is_none_or(|key| key == route.listener)) {
            abort(services, cx, id, Reason::Draining);
        }
    }
}

/// The maximum number of replays in flight on a worker. One more aborts the oldest.
const REPLAYS_MAX: usize = 16;
/// The maximum duration of a replay, which allows for a service that is stopped in a debugger.
const REPLAY_TIMEOUT: Duration = Duration::from_mins(10);
