# Mutation tests: deliberate bugs in core, and the tests that must detect each one.
# `.ci/full mutants` applies them one at a time. `find` must occur exactly once in `file`; leading
# whitespace is not part of it.

# The tunnel RPC
- name: credit-that-came-is-not-passed-on
  file: core/src/rpc/receive.rs
  find: self.release_credit(id);
  replace: let _ = id;
  killed-by: { tests: [rpc::calls, rpc::laws] }
- name: credit-is-granted-twice
  file: core/src/rpc/stream.rs
  find: self.left += owed;
  replace: self.left += owed / 2;
  killed-by: { tests: [rpc::calls, rpc::laws] }
- name: a-large-window-is-granted-by-halves
  file: core/src/rpc/stream.rs
  find: owed < GRANT.min(self.size / 2)
  replace: owed < self.size / 2
  killed-by: { tests: [rpc::windows] }
- name: a-window-falls-behind-slow-start
  file: core/src/rpc/flow.rs
  find: if early { size / 4 } else { size }
  replace: if early && size == 0 { 0 } else { size }
  killed-by: { tests: [rpc::window_growth] }
- name: a-window-grows-for-a-slow-consumer
  file: core/src/rpc/stream.rs
  find: self.unread > self.size / 8
  replace: self.unread > self.size
  killed-by: { tests: [rpc::window_growth] }
- name: a-window-grows-when-a-slow-consumer-catches-up
  file: core/src/rpc/stream.rs
  find: waited.max(span / times)
  replace: waited.min(span / times)
  killed-by: { tests: [rpc::window_growth] }
- name: a-window-takes-one-byte-too-many
  file: core/src/rpc/stream.rs
  find: count <= self.left
  replace: count <= self.left + 1
  killed-by: { tests: [rpc::vectors, rpc::tables, rpc::laws] }
- name: a-window-takes-one-byte-too-few
  file: core/src/rpc/stream.rs
  find: count <= self.left
  replace: count < self.left
  killed-by: { tests: [rpc::laws] }
- name: a-reset-is-not-passed-on
  file: core/src/rpc/receive.rs
  find: self.deliver_reset(id, reset);
  replace: let _ = reset;
  killed-by: { tests: [rpc::tables] }
- name: frames-after-a-reset-are-taken
  file: core/src/rpc/receive.rs
  find: |-
    self.deliver_reset(id, reset);
                self.remove(id);
  replace: self.deliver_reset(id, reset);
  killed-by: { tests: [rpc::tables] }
- name: the-end-of-a-data-frame-is-forgotten
  file: core/src/rpc/receive.rs
  find: |-
    if end {
                    stream.inbound = Stage::Ended;
  replace: |-
    if end && !end {
                    stream.inbound = Stage::Ended;
  killed-by: { tests: [rpc::tables] }
- name: data-after-the-end-is-taken
  file: core/src/rpc/receive.rs
  find: |-
    else { return Ok(false) };
            if !matches!(stream.inbound, Stage::Body | Stage::Raw) {
  replace: |-
    else { return Ok(false) };
            if !matches!(stream.inbound, Stage::Body | Stage::Raw | Stage::Ended) {
  killed-by: { tests: [rpc::tables] }
- name: a-call-that-was-never-opened-is-taken-for-one-that-is-over
  file: core/src/rpc/receive.rs
  find: if id.0 >= calls.next {
  replace: if id.0 > calls.next {
  killed-by: { tests: [rpc::tables] }
- name: one-stream-too-many-is-taken
  file: core/src/rpc/receive.rs
  find: if self.remote.open >= self.limits.streams {
  replace: if self.remote.open > self.limits.streams {
  killed-by: { tests: [rpc::calls, rpc::vectors, rpc::laws] }
- name: a-peer-that-drains-is-called
  file: core/src/rpc/machine.rs
  find: |-
    let refusal = if self.peer_drains {
                Some(Reason::Draining)
            } else if !may_open {
  replace: |-
    let refusal = if !may_open && !self.peer_drains {
  killed-by: { tests: [rpc::life] }
- name: a-drain-is-over-before-its-calls-are
  file: core/src/rpc/machine.rs
  find: self.our_drain == Drain::Acknowledged && self.remote.open == 0
  replace: self.our_drain == Drain::Acknowledged
  killed-by: { tests: [rpc::life] }
- name: a-heartbeat-is-not-set-again
  file: core/src/rpc/heartbeat.rs
  find: |-
    self.heartbeat.next_ping =
                self.clock.now() + self.limits.heartbeat.saturating_mul(quarters) / 4;
  replace: ""
  killed-by: { tests: [rpc::calls] }
- name: a-pong-is-no-sign-of-life
  file: core/src/rpc/receive.rs
  find: |-
    if !bytes.is_empty() {
                self.reset_heartbeat_timeout();
  replace: |-
    if bytes.len() > 16 {
                self.reset_heartbeat_timeout();
  killed-by: { tests: [rpc::life] }
- name: a-sleeper-is-excused-for-ever
  file: core/src/rpc/machine.rs
  find: self.heartbeat.extended = true;
  replace: ""
  killed-by: { tests: [rpc::calls] }
- name: a-pong-to-an-older-ping-is-taken
  file: core/src/rpc/receive.rs
  find: if payload == self.heartbeat.pings.to_be_bytes()
  replace: if payload.len() == self.heartbeat.pings.to_be_bytes().len()
  killed-by: { tests: [rpc::tables, rpc::calls, rpc::vectors] }
- name: what-waits-to-be-sent-counts-as-sent
  file: core/src/rpc/send.rs
  find: message < self.taken
  replace: message <= self.taken
  killed-by: { tests: [rpc::calls] }
- name: an-end-overtakes-the-data-in-front-of-it
  file: core/src/rpc/send.rs
  find: |-
    stream.tail = tail;
            if !stream.has_queued_data() {
  replace: |-
    stream.tail = tail;
            if !stream.has_queued_data() || stream.has_queued_data() {
  killed-by: { tests: [rpc::calls, rpc::laws] }
- name: a-stream-that-waits-takes-two-turns
  file: core/src/rpc/send.rs
  find: |-
    if !stream.has_queued_data() {
                while self.room > 0
  replace: |-
    if !stream.has_queued_data() || self.room == 0 {
                while self.room > 0
  killed-by: { tests: [rpc::life] }
- name: a-ping-that-was-answered-still-waits
  file: core/src/rpc/receive.rs
  find: let Some(sent) = self.heartbeat.ping_sent_at.take()
  replace: let Some(sent) = self.heartbeat.ping_sent_at
  killed-by: { tests: [rpc::life] }
- name: a-window-that-grew-is-never-given-back
  file: core/src/rpc/machine.rs
  find: self.grown -= stream.window.size() - self.ours.window;
  replace: ""
  killed-by: { tests: [rpc::life] }

# HTTP/1
- name: a-body-is-read-one-byte-short
  file: core/src/http1/body.rs
  find: Body::Length(length) => Self::Length(length),
  replace: Body::Length(length) => Self::Length(length.saturating_sub(1)),
  killed-by: { tests: [http1::server, http1::server_end] }
- name: a-chunk-line-may-be-one-byte-too-long
  file: core/src/http1/body.rs
  find: limits.chunk_line_bytes.saturating_sub(self.partial.len())
  replace: (limits.chunk_line_bytes + 1).saturating_sub(self.partial.len())
  killed-by: { tests: [http1::framing] }
- name: an-early-error-does-not-say-close
  file: core/src/http1/server/writing.rs
  find: unread || fails && (self.exchange.expects || !rules::is_challenge(head))
  replace: unread && fails
  killed-by: { tests: [http1::server, http1::server_end] }
- name: a-connection-that-shall-close-is-kept
  file: core/src/http1/framing.rs
  find: keeps && !closes
  replace: keeps || !closes
  killed-by: { tests: [http1::server, http1::client] }
- name: a-trailer-may-be-any-field
  file: core/src/http1/rules.rs
  find: "!early && !is_hop_by_hop(name)"
  replace: "(early || !early) && !is_hop_by_hop(name)"
  killed-by: { tests: [http1::rules] }
- name: a-pipelined-request-is-swallowed
  file: core/src/http1/server/reading.rs
  find: self.conn.reading = Reading::Head(HeadProgress::default());
  replace: |-
    self.conn.reading = Reading::Head(HeadProgress::default());
            self.conn.input.clear();
  killed-by: { tests: [http1::server, http1::server_end] }
- name: a-connection-is-closed-without-lingering
  file: core/src/http1/server/ending.rs
  find: (Lifecycle::Closing(reason), Reading::Discard, Writing::Idle) if self.conn.eof => {
  replace: (Lifecycle::Closing(reason), Reading::Discard, Writing::Idle) => {
  killed-by: { tests: [http1::server, http1::server_end] }
- name: lingering-has-no-end
  file: core/src/http1/server/ending.rs
  find: self.conn.timers.set(Timer::Linger, last.min(now + limits.linger_timeout.max(pause)));
  replace: let _ = last.min(now + limits.linger_timeout.max(pause));
  killed-by: { tests: [http1::server, http1::server_end] }
- name: a-body-time-out-is-not-set-again
  file: core/src/http1/server/ending.rs
  find: conn.time(Timer::Body, conn.wants_body(), listens || moved == Activity::In, read_timeout);
  replace: conn.time(Timer::Body, conn.wants_body(), false, read_timeout);
  killed-by: { tests: [http1::server, http1::server_end] }
- name: an-idle-connection-is-kept-for-ever
  file: core/src/http1/server/reading.rs
  find: self.set_head_timer(self.conn.limits.idle_timeout);
  replace: ""
  killed-by: { tests: [http1::server, http1::server_end] }
- name: the-time-for-a-head-goes-on-behind-it
  file: core/src/http1/server/reading.rs
  find: |-
    self.conn.credit = 0;
            self.conn.timers.clear(Timer::Head);
  replace: self.conn.credit = 0;
  killed-by: { tests: [http1::server, http1::server_end] }
- name: keep-alive-is-forwarded
  file: core/src/http1/rules.rs
  find: 10 => is(name, b"connection") || normalizes_to(name, b"keep-alive"),
  replace: 10 => is(name, b"connection"),
  killed-by: { tests: [http1::rules] }
- name: a-field-that-connection-names-is-forwarded
  file: core/src/http1/rules.rs
  find: if !named.0.is_empty() {
  replace: if named.0.len() > 1_000 {
  killed-by: { tests: [http1::rules] }
- name: the-fin-of-an-upgraded-client-is-lost
  file: core/src/http1/connection.rs
  find: |-
    if self.input.is_empty() && self.eof {
                self.reading = Reading::RawDone;
  replace: |-
    if self.input.is_empty() && self.eof && self.lost > 0 {
                self.reading = Reading::RawDone;
  killed-by: { tests: [http1::server_end] }
- name: bytes-count-as-taken-before-the-socket-took-them
  file: core/src/http1/connection.rs
  find: let left = self.unreported.min(self.outbox.len().saturating_add(held));
  replace: let left = self.unreported.min(held);
  killed-by: { tests: [http1::server, http1::server_end] }
- name: a-body-without-its-end-looks-complete
  file: core/src/http1/connection.rs
  find: if !decoder.ends_at_close() => return Err(BodyError::Short)
  replace: if !decoder.ends_at_close() && !self.eof => return Err(BodyError::Short)
  killed-by: { tests: [http1::cut::a_truncated_body_never_looks_complete] }
- name: a-reused-connection-that-was-closed-counts-as-started
  file: core/src/http1/client/ending.rs
  find: self.exchange.sent && !self.reused
  replace: self.exchange.sent
  killed-by: { tests: [http1::client] }
- name: a-request-that-was-sealed-counts-as-unsent
  file: core/src/http1/client/mod.rs
  find: self.conn.outbox.committed() > 0
  replace: self.conn.outbox.committed() > self.conn.outbox.len()
  killed-by: { tests: [laws::fuzz_corpus] }
- name: a-stream-that-was-sealed-counts-as-unsent
  file: core/src/http2/ending.rs
  find: "|| sealed.contains(id)"
  replace: "|| sealed.contains(&0)"
  killed-by: { tests: [laws::fuzz_corpus] }
- name: a-connection-is-used-again-although-its-server-said-close
  file: core/src/http1/client/reading.rs
  find: self.exchange.persist &= persistent &&
  replace: self.exchange.persist &= (persistent || !persistent) &&
  killed-by: { tests: [http1::client] }
- name: a-switch-to-anything-is-taken
  file: core/src/http1/client/reading.rs
  find: "framing::accepts_offered_upgrade(&head.fields, &self.exchange.offered)"
  replace: "framing::accepts_offered_upgrade(&head.fields, &self.exchange.offered) | true"
  killed-by: { tests: [http1::client::upgrade_to_a_protocol_that_was_not_offered_fails] }
- name: a-host-may-be-anything
  file: core/src/http1/framing.rs
  find: host.is_empty() || valid_authority(host)
  replace: host.is_empty() || !host.is_empty()
  killed-by: { tests: [http1::framing::host_header_must_be_one_host_with_an_optional_port] }
- name: a-target-may-have-a-fragment
  file: core/src/http1/framing.rs
  find: "if formed && !target.contains(&b'#')"
  replace: if formed
  killed-by: { tests: [http1::framing::malformed_request_lines_and_headers_are_rejected] }
- name: a-client-that-pauses-in-its-body-makes-the-service-late
  file: core/src/call/mod.rs
  find: "&& !(owes && self.upload.awaits_sender())"
  replace: "&& !(owes && !self.upload.awaits_sender())"
  killed-by: { tests: [http1::duties::requests::response_timeout_starts_only_after_the_request_body] }
- name: who-waits-to-be-asked-for-a-body-makes-nobody-late
  file: core/src/http1/server/mod.rs
  find: self.conn.wants_body() && !self.exchange.expects
  replace: self.conn.wants_body()
  killed-by: { tests: [http1::duties::expect::client_waiting_for_100_continue_from_a_silent_service_gets_504] }
- name: a-request-that-begins-no-call-has-the-id-of-the-next
  file: core/src/server/client/mod.rs
  find: self.salt.wrapping_add(self.requests)
  replace: self.salt
  killed-by: { tests: [http1::duties::requests::every_request_on_a_connection_gets_a_distinct_id] }
- name: what-a-drain-cuts-has-no-line
  file: core/src/server/worker/count.rs
  find: connection::Action::Note(note) => self.note(*note),
  replace: connection::Action::Note(_) => {}
  killed-by: { tests: [server::drain] }
- name: strangers-write-the-log
  file: core/src/throttle.rs
  find: self.quiet_until.is_some_and(|until| now < until)
  replace: self.quiet_until.is_some_and(|until| until < now)
  killed-by: { tests: [server::status::refusal_logs_are_rate_limited] }
- name: who-waits-to-be-asked-for-a-body-is-late
  file: core/src/http1/server/ending.rs
  find: if self.exchange.expects { response_timeout
  replace: if self.exchange.expects && self.eof { response_timeout
  killed-by: { tests: [http1::server::body_timeout_is_paused, http1::server::wait_for_100_continue] }
- name: who-waits-to-be-asked-for-a-body-waits-for-ever
  file: core/src/http1/server/ending.rs
  find: response_timeout.min(idle_timeout)
  replace: response_timeout.max(idle_timeout)
  killed-by: { tests: [http1::server::wait_for_100_continue_is_bounded] }
- name: a-fin-in-a-request-resets-the-connection
  file: core/src/http1/server/ending.rs
  find: |-
    self.conn.outbox = Outbox::new();
                self.conn.close_by_fin(Reason::ConnectionLost);
  replace: self.conn.close(Reason::ConnectionLost);
  killed-by: { tests: [http1::server_end::fin_during] }
- name: who-stops-sending-at-a-response-is-cut
  file: core/src/http1/server/reading.rs
  find: if matches!(self.conn.writing, Writing::Idle | Writing::Awaiting) {
  replace: if self.conn.eof {
  killed-by: { tests: [http1::server_end::client_that_stops_uploading_at_an_early_response_gets_the_whole_response] }
- name: trailers-that-connection-names-pass
  file: core/src/http1/rules.rs
  find: if !self.0.is_empty() {
  replace: if self.0.len() > 1_000 {
  killed-by: { tests: [http1::server::trailers_named_in_connection_are_removed] }
- name: somebody-elses-word-on-trailers-is-passed-on
  file: core/src/http1/rules.rs
  find: fields.has_token("te", "trailers") && fields.has_token("connection", "te")
  replace: fields.has_token("te", "trailers")
  killed-by: { tests: [http1::rules::te_trailers_counts_only_when_connection_lists_te] }
- name: a-426-does-not-say-what-it-wants
  file: core/src/http1/rules.rs
  find: "[StatusCode::SWITCHING_PROTOCOLS, StatusCode::UPGRADE_REQUIRED].contains(&status)"
  replace: "[StatusCode::SWITCHING_PROTOCOLS].contains(&status)"
  killed-by: { tests: [http1::rules::only_101_and_426_responses_keep_the_upgrade_header] }
- name: a-service-that-is-done-with-is-reset
  file: core/src/agent/io.rs
  find: idle.then_some(Action::Finish(conn))
  replace: "(idle && cut).then_some(Action::Finish(conn))"
  killed-by: { tests: [agent::forward::finished_service_connection_is_closed_with_fin] }
- name: a-date-is-written-beside-another
  file: core/src/http1/server/writing.rs
  find: self.wall.filter(|_| !dated)
  replace: self.wall.filter(|_| dated || !dated)
  killed-by: { tests: [server::fields::date_header_is_added, server::fields::node_responses_have_a_date] }

# WebSocket
- name: a-mask-is-never-applied
  file: core/src/ws/machine.rs
  find: key = key.map(|key| codec::mask(&mut segment, key));
  replace: let _ = (&mut segment, &mut key);
  killed-by: { tests: [ws::machine, ws::oracle] }
- name: a-mask-is-used-again
  file: core/src/ws/masking_keys.rs
  find: "self.generated += 1;\n        rng.word()"
  replace: rng.clone().word()
  killed-by: { tests: [ws::machine] }
- name: a-mask-starts-over-with-each-piece
  file: core/src/ws/codec.rs
  find: mask_bytes(rest, &mut key);
  replace: mask_bytes(rest, &mut key.clone());
  killed-by: { tests: [ws::spec, ws::oracle] }
- name: a-close-is-not-answered
  file: core/src/ws/machine.rs
  find: self.control(Control::Close, body);
  replace: drop(body);
  killed-by: { tests: [ws::spec] }
- name: a-ping-is-not-answered
  file: core/src/ws/machine.rs
  find: |-
    self.pending_ping = Some(Box::new(payload));
                    self.send_pong();
  replace: self.pending_ping = Some(Box::new(payload));
  killed-by: { tests: [ws::spec, ws::oracle] }
- name: fragments-do-not-know-of-each-other
  file: core/src/ws/reader.rs
  find: self.message = Some(kind);
  replace: ""
  killed-by: { tests: [ws::spec] }

# Routing
- name: the-choice-ignores-the-load
  file: core/src/routing/choose.rs
  find: Some(if is_less_loaded(other, first, loads) { *other } else { *first })
  replace: Some(if is_less_loaded(other, first, &Loads::new()) { *other } else { *first })
  killed-by: { tests: [laws::vocabulary] }
- name: a-node-that-was-not-reached-is-not-tried-again
  file: core/src/routing/choose.rs
  find: upstream.place.is_remote() && self.failure == Failure::Unreached
  replace: upstream.place.is_remote() && self.failure == Failure::Stale
  killed-by: { tests: [server::links_dialled] }
- name: what-may-have-run-goes-to-the-same-node-again
  file: core/src/call/retry.rs
  find: "} else if self.is_lost() && !started {"
  replace: "} else if self.is_lost() {"
  killed-by: { tests: [server::links_lost] }
- name: a-call-that-ended-still-weighs
  file: core/src/routing/choose.rs
  find: "*calls = calls.saturating_sub(1);"
  replace: ""
  killed-by: { tests: [server::calls] }
- name: an-upstream-that-was-removed-remains
  file: core/src/routing/routes.rs
  find: Change::Remove(..) => others.collect(),
  replace: Change::Remove(..) => held.into(),
  killed-by: { tests: [laws::vocabulary] }
- name: the-last-label-names-the-endpoint
  file: core/src/routing/endpoint.rs
  find: name.iter().position(|b| *b == b'.')
  replace: name.iter().rposition(|b| *b == b'.')
  killed-by: { tests: [project::spec_routing] }

# The server
- name: a-post-that-was-delivered-is-tried-again
  file: core/src/call/retry.rs
  find: live && harmless && left
  replace: live && (harmless || left) && left
  killed-by: { tests: [server::calls] }
- name: what-never-started-is-not-tried-again
  file: core/src/call/retry.rs
  find: let harmless = !self.started || idempotent;
  replace: let harmless = idempotent;
  killed-by: { tests: [server::calls] }
- name: a-second-try-goes-where-the-first-went
  file: core/src/call/retry.rs
  find: "endpoint, tried: Some(tried), head"
  replace: "endpoint, tried: None, head"
  killed-by: { tests: [server::calls] }
- name: a-call-is-left-behind-when-its-client-vanishes
  file: core/src/server/client/exchange.rs
  find: call.abandon(&mut client.call_actions);
  replace: let _ = Call::abandon;
  killed-by: { tests: [server::calls] }
- name: a-route-stays-when-its-tunnel-dies
  file: core/src/server/tunnel/agent.rs
  find: |-
    self.leave(reason);
            self.stage
  replace: self.stage
  killed-by: { tests: [server::calls] }
- name: a-letter-to-another-worker-is-lost
  file: core/src/server/worker/calls.rs
  find: "self.actions.push_back(message.send(worker));"
  replace: let _ = (worker, message);
  killed-by: { tests: [server::calls] }
- name: an-answer-from-another-worker-is-lost
  file: core/src/server/worker/mod.rs
  find: "ToWorker::CalleeEvent { call, word } => self.callee_event(call, word),"
  replace: "ToWorker::CalleeEvent { .. } => {}"
  killed-by: { tests: [server::calls] }
- name: a-call-to-a-tunnel-that-is-gone-is-not-answered
  file: core/src/server/worker/calls.rs
  find: self.send_to_caller(call, Word::Reset(reset));
  replace: let _ = reset;
  killed-by: { tests: [server::calls] }
- name: a-client-is-shown-what-is-between-pico-and-its-agent
  file: core/src/server/client/forward.rs
  find: "rules::upgrades(head.status), rules::is_pico"
  replace: "rules::upgrades(head.status), |_| false"
  killed-by: { tests: [server::calls] }
- name: credit-is-kept-from-the-callee
  file: core/src/call/mod.rs
  find: out.push_back(Action::ToCallee(place, Word::Credit(count)));
  replace: let _ = (place, count);
  killed-by: { tests: [server::calls] }
- name: a-drain-forgets-its-delay
  file: core/src/server/worker/drain.rs
  find: Lifecycle::Lingering(now + delay, last)
  replace: Lifecycle::Lingering(now, last)
  killed-by: { tests: [server::drain] }
- name: a-drain-does-not-tell-agents
  file: core/src/server/tunnel/agent.rs
  find: if self.admission.drain() {
  replace: if self.admission.drain() && self.stage.is_closed() {
  killed-by: { tests: [server::drain] }
- name: a-drain-cuts-calls-when-its-delay-is-over
  file: core/src/server/node/mod.rs
  find: self.clock.now() + self.settings.grace_period
  replace: self.clock.now() + self.settings.drain_delay
  killed-by: { tests: [server::drain] }
- name: a-drain-does-not-wait-for-every-worker
  file: core/src/server/node/mod.rs
  find: if drain.busy.is_empty() {
  replace: if drain.busy.len() < 2 {
  killed-by: { tests: [server::drain] }
- name: a-drain-never-ends
  file: core/src/server/worker/drain.rs
  find: self.send_to_node(ToNode::Idle(self.id));
  replace: ""
  killed-by: { tests: [server::drain] }
- name: a-drain-has-no-patience-to-end
  file: core/src/server/node/mod.rs
  find: "&& drain.until <= now"
  replace: "&& drain.until <= now && drain.busy.is_empty()"
  killed-by: { tests: [server::drain] }
- name: a-node-that-leaves-is-consulted-no-more
  file: core/src/server/worker/drain.rs
  find: self.unlisten(&[Port::Proxy, Port::Upstream, Port::Admin]);
  replace: self.unlisten(&[Port::Proxy, Port::Upstream, Port::Admin, Port::Gossip]);
  killed-by: { tests: [server::consult] }
- name: a-drain-forgets-who-is-waiting-to-be-accepted
  file: core/src/server/worker/drain.rs
  find: self.remainders.is_empty() && !self.listening;
  replace: self.remainders.is_empty();
  killed-by: { tests: [server::drain] }

# The agent
- name: a-back-off-is-never-reset
  file: core/src/agent/tunnels/attempts.rs
  find: |-
    registration.failures = 0;
            }
            if served != Served::ByOther {
  replace: |-
    }
            if served != Served::ByOther {
  killed-by: { tests: [agent::register] }
- name: a-back-off-is-reset-before-a-tunnel-has-held
  file: core/src/agent/tunnels/registration.rs
  find: io.now().since(since) >= enough
  replace: io.now().since(since) >= enough.min(Duration::ZERO)
  killed-by: { tests: [agent::flapping] }
- name: a-back-off-does-not-grow
  file: core/src/agent/tunnels/backoff.rs
  find: self.failures = self.failures.saturating_add(1);
  replace: ""
  killed-by: { tests: [agent::register] }
- name: an-outage-of-before-keeps-who-moves-waiting
  file: core/src/agent/tunnels/backoff.rs
  find: Served::ByDraining => (limits.backoff_min, MOVING_BACKOFF_MAX),
  replace: Served::ByDraining => (limits.backoff_min, limits.backoff_max),
  killed-by: { tests: [agent::flapping] }
- name: a-wait-that-was-asked-for-is-forgotten-at-the-next-address
  file: core/src/agent/tunnels/attempts.rs
  find: let retry_after = retry_after.max(failure.retry_after);
  replace: let _ = retry_after; let retry_after = failure.retry_after;
  killed-by: { tests: [agent::register] }
- name: a-tunnel-that-ended-is-not-dialled-again
  file: core/src/agent/tunnels/mod.rs
  find: if registration.conn() == Some(conn) {
  replace: if registration.conn() == Some(conn) && registration.failures > 0 {
  killed-by: { tests: [agent::register] }
- name: a-drain-of-an-agent-closes-before-its-calls-end
  file: core/src/agent/tunnels/mod.rs
  find: "old.clone() {\n                    self.uplinks.send(io, conn, rpc::Input::Drain);"
  replace: "old.clone() { self.uplinks.close(io, conn, Reason::Draining);"
  killed-by: { tests: [agent::drain] }
- name: an-abandoned-call-loses-its-body
  file: core/src/rpc/receive.rs
  find: if reset == STOP_SENDING && stream.is_undelivered() {
  replace: if false && reset == STOP_SENDING && stream.is_undelivered() {
  killed-by: { tests: [rpc::calls, rpc::vectors] }
- name: attempts-race-through-a-proxy
  file: core/src/agent/tunnels/attempts.rs
  find: "&& self.proxy.is_none()"
  replace: ""
  killed-by: { tests: [agent::attempts] }
- name: a-connection-to-a-service-serves-two-endpoints
  file: core/src/agent/services/pool.rs
  find: idle.listener == listener
  replace: idle.listener == listener || true
  killed-by: { tests: [agent::pool_laws] }
- name: a-stale-connection-is-not-tried-again
  file: core/src/agent/calls/request.rs
  find: let again = wanted
  replace: let again = !wanted
  killed-by: { tests: [agent::retry] }
- name: a-post-on-a-stale-connection-is-sent-twice
  file: core/src/agent/calls/request.rs
  find: "(!sent || self.is_idempotent())"
  replace: "(!sent || !self.is_upgrade())"
  killed-by: { tests: [agent::retry] }
- name: a-connection-whose-call-was-given-up-is-kept
  file: core/src/agent/services/mod.rs
  find: "self.send(cx.io, route, Word::Reset(Reset { reason, started: true }));"
  replace: "let _ = Reset { reason, started: true };"
  killed-by: { tests: [agent::forward] }
- name: what-is-for-pico-alone-reaches-the-service
  file: core/src/agent/calls/heads.rs
  find: "upgrade, rules::is_pico"
  replace: "upgrade, |_| false"
  killed-by: { tests: [agent::forward] }
- name: the-time-for-a-handshake-goes-on-behind-it
  file: core/src/agent/tunnels/mod.rs
  find: "since: io.now() });\n        self.uplinks.set_due(conn, None);"
  replace: "since: io.now() });"
  killed-by: { tests: [agent::register] }
- name: a-node-that-drains-is-not-left
  file: core/src/agent/tunnels/mod.rs
  find: "UplinkEvent::Replace => self.replace(io, at, conn),"
  replace: UplinkEvent::Replace => {}
  killed-by: { tests: [agent::register] }
- name: a-continue-is-left-out-of-a-link-that-is-full
  file: core/src/call/mod.rs
  find: needed || !full
  replace: "!full && (needed || !full)"
  killed-by: { tests: [simulator::found] }
- name: an-interim-response-is-taken-for-an-answer
  file: core/src/agent/calls/callers.rs
  find: call.response < Response::Begun {
  replace: call.response == Response::None {
  killed-by: { tests: [agent::retry::call_is_retried_only_if_unsent_or_idempotent_and_unanswered] }
- name: a-second-holds-twice-as-many-requests-as-a-quota-allows
  file: core/src/quotas/rates.rs
  find: if full > now + SECOND {
  replace: if full > now + SECOND * 2 {
  killed-by: { tests: [server::quotas] }
- name: who-is-gone-is-counted-for-ever
  file: core/src/server/worker/mod.rs
  find: self.release(conn, entry.quota_state);
  replace: let _ = entry.quota_state;
  killed-by: { tests: [server::quotas] }
- name: workers-count-each-for-themselves
  file: core/src/server/worker/quotas.rs
  find: self.send_to_node(ToNode::Usage(Usage::Spent(updates)));
  replace: drop(updates);
  killed-by: { tests: [server::quotas] }

# Timers and the outbox
- name: a-timer-fires-once-too-often
  file: core/src/timers.rs
  find: |-
    self.clear(key);
            Some(key)
  replace: Some(key)
  killed-by: { tests: [laws::vocabulary] }
- name: a-timer-fires-late
  file: core/src/timers.rs
  find: |-
    if at > now {
                return None;
            }
            self.clear(key);
  replace: |-
    if at >= now {
                return None;
            }
            self.clear(key);
  killed-by: { tests: [laws::vocabulary] }
- name: a-child-that-wants-to-wake-earlier-is-not-heard
  file: core/src/timers.rs
  find: is_none_or(|old| at < *old)
  replace: is_none()
  killed-by: { tests: [laws::vocabulary] }
- name: an-outbox-keeps-a-piece-that-has-gone
  file: core/src/outbox.rs
  find: if left < front.len() {
  replace: if left <= front.len() {
  killed-by: { tests: [laws::vocabulary] }
- name: a-clock-may-step-back
  file: core/src/time.rs
  find: self.0 = self.0.max(now);
  replace: self.0 = now;
  killed-by: { tests: [rpc::laws, laws::tunnel] }

# Links between nodes
- name: what-was-forwarded-is-forwarded-again
  file: core/src/server/worker/calls.rs
  find: if forwarded { None }
  replace: if false { None }
  killed-by: { tests: [server::links] }
- name: another-node-at-an-address-is-taken-for-the-one
  file: core/src/server/tunnel/outbound.rs
  find: if node::read_boot(&head.fields) != Some(self.boot) {
  replace: if node::read_boot(&head.fields).is_none() {
  killed-by: { tests: [server::link_handshake, server::links_lost] }
- name: calls-wait-for-a-link-without-end
  file: core/src/server/tunnel/outbound.rs
  find: if self.due.is_some_and(|due| due <= now) {
  replace: if self.due.is_some_and(|due| due > now) {
  killed-by: { tests: [server::links_lost] }
- name: the-end-of-a-request-that-waits-for-a-link-is-lost
  file: core/src/server/tunnel/streams.rs
  find: waiting.tail = Some(word);
  replace: drop(word);
  killed-by: { tests: [server::links_lost] }
- name: the-node-does-not-hear-that-a-link-was-lost
  file: core/src/server/worker/links.rs
  find: self.send_to_node(ToNode::LinkLost(boot));
  replace: ""
  killed-by: { tests: [server::links_lost] }
- name: a-full-link-gets-no-extra-link
  file: core/src/server/worker/links.rs
  find: is_some_and(|link| !link.is_full())
  replace: is_some_and(|link| !link.is_full() || link.is_up())
  killed-by: { tests: [server::fairness] }
- name: endpoints-do-not-take-turns-on-a-link
  file: core/src/server/tunnel/inbound.rs
  find: endpoint.as_str().as_bytes().into()
  replace: endpoint.as_str().as_bytes()[..0].into()
  killed-by: { tests: [server::fairness] }
- name: made-up-endpoints-get-a-share-of-the-verifier-each
  file: core/src/server/worker/tokens.rs
  find: owner.filter(|_| !unknown)
  replace: owner.filter(|_| !unknown || port == Port::Proxy)
  killed-by: { tests: [server::fairness] }
- name: a-node-that-failed-is-not-avoided
  file: core/src/server/worker/links.rs
  find: let avoided = self.avoided.get(&boot).is_some_and(|avoided| now < avoided.until);
  replace: let avoided = self.avoided.get(&boot).is_some_and(|avoided| now > avoided.until);
  killed-by: { tests: [server::links_lost] }
- name: a-node-is-avoided-no-longer-the-more-often-it-fails
  file: core/src/server/worker/links.rs
  find: avoided.span.saturating_mul(2)
  replace: avoided.span
  killed-by: { tests: [server::links_lost] }
- name: a-link-that-opens-forgives-nothing
  file: core/src/server/worker/links.rs
  find: (avoided.until, avoided.up) = (now, Some(now));
  replace: avoided.up = Some(now);
  killed-by: { tests: [server::links_lost] }
- name: what-the-relay-took-is-not-granted-again
  file: core/src/call/mod.rs
  find: credit.on_forwarded(length(&word));
  replace: credit.on_forwarded(length(&word).min(0));
  killed-by: { tests: [server::links] }
- name: the-rest-of-an-answer-is-dropped-when-its-service-has-had-enough
  file: core/src/call/retry.rs
  find: if whole && !self.download.is_over()
  replace: if !whole && !self.download.is_over()
  killed-by: { tests: [server::links] }
- name: an-agent-sees-what-is-between-nodes
  file: core/src/server/tunnel/inbound.rs
  find: "!rules::is_pico(name) || rules::is_for_agent(name)"
  replace: "rules::is_pico(name) || !rules::is_pico(name) || rules::is_for_agent(name)"
  killed-by: { tests: [server::links] }
- name: a-drain-does-not-tell-other-nodes
  file: core/src/server/tunnel/inbound.rs
  find: (Step::Finish, Stage::Open(_)) => self.stage.rpc(now, rpc::Input::Drain),
  replace: (Step::Finish, Stage::Open(_)) => {}
  killed-by: { tests: [server::links_lost] }

# Gossip
- name: an-accusation-is-answered-without-a-higher-incarnation
  file: core/src/gossip/states.rs
  find: |-
    self.raise_incarnation(incarnation);
                self.broadcast_self();
  replace: self.broadcast_self();
  killed-by: { tests: [gossip::hostile, gossip::cluster, laws::exhaustive_gossip] }
- name: whoever-is-held-dead-answers-nobody-whom-it-holds-dead
  file: core/src/gossip/states.rs
  find: self.append(reply, &Message::Member(self.me.clone()));
  replace: drop(reply.room());
  killed-by: { tests: [gossip::said, simulator::found] }
- name: a-snapshot-takes-no-ops-behind-it
  file: core/src/gossip/snapshots.rs
  find: if !progressed || fetching.fetch.next() == Ok(Step::Done) {
  replace: if !progressed {
  killed-by: { tests: [gossip::snapshots] }
- name: hearsay-counts-as-an-accusation
  file: core/src/gossip/states.rs
  find: return self.accuse(member.boot, member.incarnation, member.boot);
  replace: return self.accuse(member.boot, member.incarnation, from.boot);
  killed-by: { tests: [gossip::said] }
- name: who-has-ended-goes-on-sending
  file: core/src/server/node/mod.rs
  find: |-
    if matches!(self.lifecycle, Lifecycle::Over) {
                return None;
  replace: |-
    if matches!(self.lifecycle, Lifecycle::Over) && self.cluster.is_none() {
                return None;
  killed-by: { tests: [simulator::found] }
- name: whoever-suspects-the-dead-is-not-told-so
  file: core/src/gossip/states.rs
  find: if !state.is_live() && stored >= incarnation {
  replace: if !state.is_live() && stored > incarnation {
  killed-by: { tests: [gossip::said, simulator::found] }
- name: a-death-that-one-node-holds-is-believed
  file: core/src/gossip/states.rs
  find: |-
    State::Dead if self.members.is_live(claim.boot) => {
                    self.accuse(claim.boot, claim.incarnation, claim.by);
  replace: |-
    State::Dead if self.members.is_live(claim.boot) => {
                    self.put(claim.boot, claim.incarnation, claim.state);
  killed-by: { tests: [gossip::said] }
- name: a-death-that-another-holds-brings-one-back-to-life
  file: core/src/gossip/states.rs
  find: State::Dead if self.members.is_live(claim.boot) => {
  replace: State::Dead if self.members.is_live(claim.boot) || true => {
  killed-by: { tests: [gossip::said, laws::exhaustive_gossip] }
- name: a-refutation-does-not-end-a-suspicion
  file: core/src/gossip/members.rs
  find: if state != State::Suspect {
  replace: if state == State::Suspect {
  killed-by: { tests: [gossip::said] }
- name: a-state-is-believed-at-an-older-incarnation
  file: core/src/gossip/members.rs
  find: if (incarnation, state) <= (member.incarnation, before) {
  replace: if state <= before {
  killed-by: { tests: [gossip::hostile, laws::exhaustive_gossip, gossip::cluster] }
- name: a-floor-is-not-kept
  file: core/src/gossip/members.rs
  find: self.add_tombstone(known.member);
  replace: drop(known);
  killed-by: { tests: [gossip::hostile, gossip::cluster, laws::exhaustive_gossip] }
- name: a-stranger-that-is-gone-leaves-no-floor
  file: core/src/gossip/members.rs
  find: self.add_tombstone(member.clone());
  replace: ""
  killed-by: { tests: [gossip::hostile, laws::exhaustive_gossip, gossip::cluster] }
- name: a-replica-skips-an-op-that-is-missing
  file: core/src/gossip/directory/replica.rs
  find: if first > head.saturating_add(1) {
  replace: if first > head.saturating_add(2) {
  killed-by: { tests: [gossip::directory] }
- name: a-replica-applies-an-op-twice
  file: core/src/gossip/directory/replica.rs
  find: if seq > head {
  replace: if seq >= head {
  killed-by: { tests: [gossip::directory] }
- name: a-suspicion-comes-to-nothing
  file: core/src/gossip/states.rs
  find: self.put(boot, known.member.incarnation, State::Dead);
  replace: let _ = known;
  killed-by: { tests: [gossip::cluster, laws::exhaustive_gossip] }
- name: what-the-dead-served-is-served-on
  file: core/src/gossip/states.rs
  find: |-
    self.act(Action::Serves { boot, changes });
            }
            // The initial sync no longer needs to wait for this member's log.
  replace: |-
    let _ = changes;
            }
  killed-by: { tests: [gossip::said] }
- name: only-the-prober-can-reach-a-member
  file: core/src/gossip/probe.rs
  find: |-
    if start_indirect {
                self.probe_indirectly(boot);
  replace: |-
    if start_indirect && pings && !pings {
                self.probe_indirectly(boot);
  killed-by: { tests: [gossip::cluster, gossip::hostile] }
- name: who-has-slept-blames-others
  file: core/src/gossip/machine.rs
  find: late.filter(|late| *late >= STALL_THRESHOLD)
  replace: late.filter(|late| *late >= STALL_THRESHOLD * 10_000)
  killed-by: { tests: [gossip::said] }
- name: the-dead-are-never-asked-again
  file: core/src/gossip/join.rs
  find: |-
    self.ping(boot, addr, PingPurpose::Contact);
                self.ping_over_tcp(boot, addr);
  replace: let _ = (addr, boot);
  killed-by: { tests: [gossip::said] }
- name: a-namesake-that-lives-is-not-told
  file: core/src/gossip/join.rs
  find: return self.act(Action::Namesake(from.addr.unwrap_or(duplicate.addr)));
  replace: drop(duplicate);
  killed-by: { tests: [gossip::cluster, gossip::join] }
- name: a-last-word-is-not-waited-for
  file: core/src/gossip/join.rs
  find: if leaving.to.is_empty() || leaving.until <= now {
  replace: if leaving.attempts > 0 || leaving.until <= now {
  killed-by: { tests: [gossip::cluster, laws::exhaustive_gossip] }
- name: a-node-does-not-say-that-it-drains
  file: core/src/gossip/join.rs
  find: self.me.state = State::Leaving;
  replace: ""
  killed-by: { tests: [gossip::said] }
- name: nodes-never-compare-what-they-know
  file: core/src/gossip/compare.rs
  find: self.send_messages(boot, addr, &[Message::Root(hash)]);
  replace: let _ = (hash, addr);
  killed-by: { tests: [gossip::cluster] }
- name: a-comparison-does-not-see-how-far-logs-are
  file: core/src/gossip/compare.rs
  find: mix(head.boot.0 ^ mix(head.incarnation ^ mix(head.head)))
  replace: mix(head.boot.0 ^ mix(head.incarnation))
  killed-by: { tests: [gossip::cluster] }
- name: who-only-says-where-it-is-gets-many-datagrams
  file: core/src/gossip/dispatch.rs
  find: reply.left = 0;
  replace: ""
  killed-by: { tests: [gossip::hostile] }
- name: another-cluster-is-listened-to
  file: core/src/gossip/dispatch.rs
  find: if envelope.cluster != self.settings.cluster =>
  replace: if envelope.cluster.is_empty() =>
  killed-by: { tests: [gossip::said] }
- name: others-may-say-that-a-member-has-left
  file: core/src/gossip/states.rs
  find: State::Alive | State::Leaving | State::Left if claim.by == claim.boot => {
  replace: State::Alive | State::Leaving | State::Left if claim.by == claim.boot || claim.state == State::Left => {
  killed-by: { tests: [gossip::said] }
- name: a-change-of-ones-own-never-becomes-an-op
  file: core/src/gossip/replicas.rs
  find: if self.own.pending() > 0 {
  replace: if self.own.pending() > 1 {
  killed-by: { tests: [gossip::cluster] }
- name: what-an-answer-had-no-room-for-is-not-wanted-of-who-gave-it
  file: core/src/gossip/catch_up.rs
  find: if progressed && !self.is_ready() {
  replace: if !progressed && !self.is_ready() {
  killed-by: { tests: [gossip::join] }
- name: ops-that-got-lost-are-not-asked-for-again
  file: core/src/gossip/replicas.rs
  find: self.replicas.behind.insert(boot);
  replace: ""
  killed-by: { tests: [gossip::said] }
- name: what-was-asked-for-in-vain-is-not-missing
  file: core/src/gossip/replicas.rs
  find: self.replicas.exhausted.insert(boot);
  replace: ""
  killed-by: { tests: [gossip::said] }
- name: anybody-says-how-far-a-log-has-come
  file: core/src/gossip/compare.rs
  find: if head.boot == from.boot && head.head <= mine {
  replace: if head.head <= mine {
  killed-by: { tests: [gossip::said] }
- name: a-generation-that-no-clock-says-is-believed
  file: core/src/gossip/dispatch.rs
  find: Message::Member(member) if member.generation > self.max_generation() => {
  replace: Message::Member(member) if member.generation == u64::MAX => {
  killed-by: { tests: [gossip::hostile] }
- name: a-name-is-taken-for-ever
  file: core/src/gossip/dispatch.rs
  find: self.settings.generation.max(EARLIEST_CLOCK).saturating_add(up);
  replace: self.settings.generation.max(EARLIEST_CLOCK).saturating_add(up.min(1));
  killed-by: { tests: [gossip::hostile] }
- name: a-node-compares-as-often-as-anybody-wants
  file: core/src/gossip/compare.rs
  find: let few = !reply.is_datagram() || self.full_scans < FULL_SCANS_MAX;
  replace: let few = !reply.is_datagram() || self.full_scans < u32::MAX;
  killed-by: { tests: [gossip::hostile] }
- name: what-is-not-answered-counts-as-answered
  file: core/src/gossip/compare.rs
  find: if !few || reply.scans_left == 0 {
  replace: if !few || reply.scans_left == 0 { self.full_scans += u32::from(reply.is_datagram());
  killed-by: { tests: [gossip::hostile] }

# Calls between nodes

- name: a-node-that-is-far-away-has-no-more-time-than-a-near-one
  file: core/src/server/tunnel/outbound.rs
  find: self.due = Some(since + trips.max(self.settings.limits.link_timeout));
  replace: self.due = Some(since + self.settings.limits.link_timeout.min(trips.max(self.settings.limits.link_timeout)));
  killed-by: { tests: [server::link_handshake, server::links_dialled] }
- name: a-call-that-another-node-does-not-serve-is-not-tried-elsewhere
  file: core/src/call/mod.rs
  find: "first.unwrap_or(Reset { reason: route_error, started: false })"
  replace: "first.unwrap_or(Reset { reason: route_error, started: true })"
  killed-by: { tests: [server::links, server::links_lost] }
- name: a-node-that-leaves-is-called
  file: core/src/server/worker/links.rs
  find: PeerHealth::Alive if self.leaving.contains(&boot) => PeerHealth::Leaving,
  replace: PeerHealth::Alive if self.leaving.contains(&boot) => PeerHealth::Alive,
  killed-by: { tests: [server::links_lost] }
- name: a-link-to-a-node-that-is-no-more-stays
  file: core/src/server/worker/links.rs
  find: self.with_link(conn, |link| link.close(now, Reason::Closed));
  replace: let _ = (conn, now);
  killed-by: { tests: [server::links, server::links_lost] }
- name: what-fails-while-it-is-avoided-is-news
  file: core/src/server/worker/links.rs
  find: Some(avoided) if now < avoided.until => return false,
  replace: Some(avoided) if now > avoided.until => return false,
  killed-by: { tests: [server::links_lost] }
- name: an-answer-to-a-snapshot-that-was-dropped-is-taken
  file: core/src/gossip/snapshots.rs
  find: fetching.ask != Some(ask)
  replace: fetching.ask.is_none()
  killed-by: { tests: [gossip::snapshots] }

# What only the simulator can be expected to find
- name: a-second-try-spends-the-credit-of-the-first
  file: core/src/call/body.rs
  find: |-
    self.allowed = 0;
            self.requested = 0;
  replace: self.requested = 0;
  killed-by: { tests: [server::calls] }
- name: a-drain-does-not-wait-for-its-acknowledgement
  file: core/src/rpc/machine.rs
  find: if self.our_drain == Drain::Acknowledged && self.remote.open == 0 {
  replace: if matches!(self.our_drain, Drain::Asked | Drain::Acknowledged) && self.remote.open == 0 {
  killed-by: { tests: [rpc::life, rpc::tables, rpc::drain] }
- name: credit-that-comes-while-data-waits-is-lost
  file: core/src/rpc/receive.rs
  find: if stream.outbound == Stage::Ended {
  replace: if stream.outbound == Stage::Ended || stream.has_queued_data() {
  killed-by: { seeds: { count: 1000, calm: false } }
- name: a-close-does-not-wait-for-what-lies-before-it
  file: core/src/ws/machine.rs
  find: Stage::Closing { until, span } if count > 0 => *until = self.clock.now() + *span,
  replace: Stage::Closing { .. } if count > usize::MAX - 1 => {}
  killed-by: { tests: [ws::machine] }
- name: a-100-is-left-out
  file: core/src/call/mod.rs
  find: "!core::mem::replace(continued, true)"
  replace: core::mem::replace(continued, true)
  killed-by: { tests: [agent::forward] }
- name: a-second-tunnel-goes-to-the-same-node
  file: core/src/agent/tunnels/mod.rs
  find: taken && !self.get(at).extra
  replace: taken && self.get(at).extra
  killed-by: { tests: [agent::redundancy] }
- name: a-tunnel-without-a-node-is-dialled-for-ever
  file: core/src/agent/tunnels/redundancy.rs
  find: self.active_count() > self.nodes()
  replace: self.active_count() > self.nodes() + 100
  killed-by: { tests: [agent::redundancy] }
- name: agents-do-not-hear-of-a-new-node
  file: core/src/server/worker/links.rs
  find: if self.links.nodes() != before {
  replace: if self.links.nodes() < before {
  killed-by: { seeds: { count: 100, calm: true } }
- name: a-service-that-is-gone-is-asked-again-and-again
  file: core/src/routing/choose.rs
  find: self.avoided.push_back((now + AVOIDED_FOR, place));
  replace: let _ = now;
  killed-by: { tests: [laws::vocabulary] }

# Shortcuts
- name: calls-on-a-shortcut-do-not-weigh-on-its-holder
  file: core/src/server/worker/calls.rs
  find: self.loads.begin_for(place, holder);
  replace: self.loads.begin(place);
  killed-by: { tests: [server::shortcuts] }
- name: an-agent-without-a-shortcut-gets-nothing
  file: core/src/routing/shortcuts.rs
  find: all.clone().count() < tunnels
  replace: all.clone().count() == 0
  killed-by: { tests: [server::shortcuts] }
- name: the-link-to-a-silent-agent-is-not-avoided
  file: core/src/server/worker/shortcuts.rs
  find: is_doubted(*place) || !self.is_healthy(*place)
  replace: "!self.is_healthy(*place)"
  killed-by: { tests: [server::shortcuts] }
- name: a-call-that-a-shortcut-refused-shuns-the-link
  file: core/src/call/retry.rs
  find: self.is_refusal() && !shared
  replace: self.is_lost() && !shared
  killed-by: { tests: [server::shortcuts] }
- name: a-splice-reads-without-a-bound
  file: core/src/server/shortcuts/splice.rs
  find: self.limits.outbox_bytes.saturating_sub(self.in_flight)
  replace: self.limits.outbox_bytes
  killed-by: { tests: [server::shortcuts] }
- name: a-splice-outlives-a-dead-node
  file: core/src/server/worker/links.rs
  find: any(|boot| !peers.contains_key(boot))
  replace: all(|boot| peers.contains_key(boot))
  killed-by: { tests: [server::shortcuts] }
- name: what-a-shortcut-has-lost-does-not-wait-for-news
  file: core/src/server/worker/shortcuts.rs
  find: waited || better
  replace: "true"
  killed-by: { tests: [server::shortcuts] }
- name: what-a-shortcut-has-lost-goes-to-its-dead-holder
  file: core/src/server/worker/shortcuts.rs
  find: (better || !self.is_healthy(place))
  replace: better
  killed-by: { tests: [server::shortcuts] }

# ACME
- name: an-open-order-is-not-resumed
  file: core/src/acme/job.rs
  find: open.take(), replaces.take()
  replace: open.take().filter(|_| false), replaces.take()
  killed-by: { tests: [simulator::acme] }
- name: a-challenge-is-validated-before-all-nodes-answer-it
  file: core/src/acme/peers.rs
  find: self.others.iter().all(|node| self.store.has_acknowledged(node, claim))
  replace: self.others.iter().any(|node| !self.store.has_acknowledged(node, claim))
  killed-by: { tests: [simulator::acme] }
