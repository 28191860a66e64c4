# Mutation tests: deliberate bugs in core and the shell, and the tests that must detect each one.
# `.ci/full mutants` builds all of them into one copy of the source, and activates one at a time with
# the variable PICO_MUTANT, which a test's child processes must inherit.
#
# `find` must occur exactly once in `file`; leading whitespace is not part of it. It must be in the
# body of a function that returns no closure and is not called in a const context.

# The tunnel RPC
- name: received-credit-is-not-forwarded
  file: core/src/protocols/rpc/receive.rs
  find: self.emit_send_credit(id);
  replace: let _ = id;
  killed-by: { tests: [rpc::calls, rpc::laws] }
- name: credit-is-granted-twice
  file: core/src/protocols/rpc/stream.rs
  find: self.remaining_credit += owed;
  replace: self.remaining_credit += owed / 2;
  killed-by: { tests: [rpc::calls, rpc::laws] }
- name: large-window-delays-credit-until-half-is-used
  file: core/src/protocols/rpc/stream.rs
  find: owed < CREDIT_THRESHOLD.min(self.size / 2)
  replace: owed < self.size / 2
  killed-by: { tests: [rpc::calls] }
- name: a-window-falls-behind-slow-start
  file: core/src/protocols/rpc/flow.rs
  find: if early { size / 4 } else { size }
  replace: if early && size == 0 { 0 } else { size }
  killed-by: { tests: [rpc::window_growth] }
- name: windows-grow-beyond-the-memory-budget
  file: core/src/protocols/rpc/flow.rs
  find: more = more.min(growth.allowance().saturating_sub(grown));
  replace: more = more.min(usize::MAX);
  killed-by: { simulator: run --scenario paused-downloads }
- name: stalled-calls-keep-their-memory
  file: core/src/basics/memory/ledger.rs
  find: if measurement.is_complete && pressure > Pressure::Normal {
  replace: if measurement.is_complete && pressure > Pressure::Critical {
  killed-by: { tests: [server::memory] }
- name: a-window-grows-for-a-slow-consumer
  file: core/src/basics/backlog.rs
  find: unread > size / 8
  replace: unread > size
  killed-by: { tests: [rpc::window_growth] }
- name: a-window-grows-when-a-slow-consumer-catches-up
  file: core/src/protocols/rpc/stream.rs
  find: waited.max(span / times)
  replace: waited.min(span / times)
  killed-by: { tests: [rpc::window_growth] }
- name: window-accepts-one-byte-too-many
  file: core/src/protocols/rpc/stream.rs
  find: count <= self.remaining_credit
  replace: count <= self.remaining_credit + 1
  killed-by: { tests: [rpc::vectors, rpc::tables, rpc::laws] }
- name: window-accepts-one-byte-too-few
  file: core/src/protocols/rpc/stream.rs
  find: count <= self.remaining_credit
  replace: count < self.remaining_credit
  killed-by: { tests: [rpc::laws] }
- name: reset-is-not-forwarded
  file: core/src/protocols/rpc/receive.rs
  find: self.deliver_reset(id, reset);
  replace: let _ = reset;
  killed-by: { tests: [rpc::tables] }
- name: frames-after-a-reset-are-accepted
  file: core/src/protocols/rpc/receive.rs
  find: |-
    self.deliver_reset(id, reset);
                self.remove_stream(id);
  replace: self.deliver_reset(id, reset);
  killed-by: { tests: [rpc::tables] }
- name: end-flag-of-a-data-frame-is-ignored
  file: core/src/protocols/rpc/receive.rs
  find: |-
    if end {
                    stream.inbound = Stage::Ended;
  replace: |-
    if end && !end {
                    stream.inbound = Stage::Ended;
  killed-by: { tests: [rpc::tables] }
- name: data-after-the-end-is-accepted
  file: core/src/protocols/rpc/receive.rs
  find: |-
    else { return Ok(false) };
            if !matches!(stream.inbound, Stage::Body | Stage::Raw) {
  replace: |-
    else { return Ok(false) };
            if !matches!(stream.inbound, Stage::Body | Stage::Raw | Stage::Ended) {
  killed-by: { tests: [rpc::tables] }
- name: unopened-call-is-treated-as-finished
  file: core/src/protocols/rpc/receive.rs
  find: if id.0 >= calls.next_stream_id {
  replace: if id.0 > calls.next_stream_id {
  killed-by: { tests: [rpc::tables] }
- name: one-stream-too-many-is-accepted
  file: core/src/protocols/rpc/receive.rs
  find: if self.remote_calls.open >= self.limits.streams {
  replace: if self.remote_calls.open > self.limits.streams {
  killed-by: { tests: [rpc::calls, rpc::vectors, rpc::laws] }
- name: call-is-opened-to-a-draining-peer
  file: core/src/protocols/rpc/machine.rs
  find: |-
    let refusal = if self.is_peer_draining || self.heartbeat.retired {
                Some(Reason::Draining)
            } else if !may_open {
  replace: let refusal = if !may_open && !self.is_peer_draining {
  killed-by: { tests: [rpc::lifecycle] }
- name: drain-finishes-before-its-calls
  file: core/src/protocols/rpc/machine.rs
  find: self.local_drain == Drain::Acknowledged && self.remote_calls.open == 0
  replace: self.local_drain == Drain::Acknowledged
  killed-by: { tests: [rpc::lifecycle] }
- name: heartbeat-is-not-rescheduled
  file: core/src/protocols/rpc/heartbeat.rs
  find: |-
    self.heartbeat.next_ping =
                self.clock.now() + self.limits.heartbeat.saturating_mul(quarters) / 4;
  replace: ""
  killed-by: { tests: [rpc::calls] }
- name: pong-does-not-reset-the-heartbeat-timeout
  file: core/src/protocols/rpc/receive.rs
  find: |-
    if !bytes.is_empty() {
                self.reset_heartbeat_timeout();
  replace: |-
    if bytes.len() > 16 {
                self.reset_heartbeat_timeout();
  killed-by: { tests: [rpc::lifecycle] }
- name: heartbeat-timeout-is-extended-forever
  file: core/src/protocols/rpc/machine.rs
  find: self.heartbeat.extended_after_suspend = true;
  replace: ""
  killed-by: { tests: [rpc::calls] }
- name: sessions-are-not-held
  file: core/src/protocols/tunnel/outage_grace.rs
  find: tunnel.rpc.retire(now + CHECK_INTERVAL);
  replace: ""
  killed-by: { tests: [server::outages] }
- name: sessions-are-held-forever
  file: core/src/protocols/tunnel/outage_grace.rs
  find: expires_at.get_or_insert(
  replace: expires_at.insert(
  killed-by: { tests: [server::outages] }
- name: held-sessions-delay-a-shutdown
  file: core/src/protocols/tunnel/outage_grace.rs
  find: "&& !is_stopping"
  replace: ""
  killed-by: { tests: [agent::outages] }
- name: write-timeout-ends-held-sessions
  file: core/src/protocols/tunnel/outage_grace.rs
  find: "tunnel.ws.restart_write_timeout(now);"
  replace: ""
  killed-by: { tests: [server::outages] }
- name: requests-are-held-with-sessions
  file: core/src/protocols/rpc/heartbeat.rs
  find: "self.abort(id, Reason::HeartbeatTimeout);"
  replace: ""
  killed-by: { tests: [server::outages] }
- name: retired-tunnel-runs-stale-requests
  file: core/src/protocols/rpc/receive.rs
  find: "if self.heartbeat.retired {"
  replace: "if false {"
  killed-by: { tests: [agent::outages] }
- name: retired-tunnel-keeps-its-quota
  file: core/src/node/worker/agents.rs
  find: self.limiter.release_quota(&mut self.io, conn, &mut entry.quota_state);
  replace: ""
  killed-by: { tests: [server::outages] }
- name: every-stall-causes-a-dial
  file: core/src/agent/tunnels/replacement.rs
  find: io.now() + STALL_IGNORE_PERIOD
  replace: "io.now()"
  killed-by: { tests: [agent::outages] }
- name: refused-move-is-retried-forever
  file: core/src/agent/tunnels/replacement.rs
  find: "refused_moves.saturating_add(1)"
  replace: "1"
  killed-by: { tests: [agent::outages] }
- name: pong-for-an-older-ping-is-accepted
  file: core/src/protocols/rpc/receive.rs
  find: if payload == u64::from(self.heartbeat.ping_count).to_be_bytes()
  replace: if payload.len() == u64::from(self.heartbeat.ping_count).to_be_bytes().len()
  killed-by: { tests: [rpc::tables, rpc::calls, rpc::vectors] }
- name: queued-message-counts-as-sent
  file: core/src/protocols/rpc/send.rs
  find: message < self.messages_taken
  replace: message <= self.messages_taken
  killed-by: { tests: [rpc::calls] }
- name: end-of-stream-overtakes-queued-data
  file: core/src/protocols/rpc/send.rs
  find: |-
    stream.pending_end = tail;
            if !stream.has_queued_data() {
  replace: |-
    stream.pending_end = tail;
            if !stream.has_queued_data() || stream.has_queued_data() {
  killed-by: { tests: [rpc::calls, rpc::laws] }
- name: blocked-socket-keeps-a-long-outbox
  file: core/src/protocols/tunnel/send_budget.rs
  find: self.bytes_since_blocked = 0;
  replace: self.bytes_since_blocked = BYTES_SINCE_BLOCKED_MAX;
  killed-by: { tests: [rpc::slow_link] }
- name: idle-socket-counts-as-blocked
  file: core/src/protocols/tunnel/mod.rs
  find: self.send_budget.start_waiting(now);
  replace: let _ = now;
  killed-by: { tests: [rpc::slow_link] }
- name: keystroke-waits-for-every-transfer
  file: core/src/protocols/rpc/send.rs
  find: bypass_bytes_remaining = CHUNK_MIN;
  replace: bypass_bytes_remaining = 0;
  killed-by: { tests: [rpc::slow_link] }
- name: small-messages-bypass-without-limit
  file: core/src/protocols/rpc/send.rs
  find: queues.bypass_bytes_remaining = left;
  replace: let _ = left;
  killed-by: { tests: [rpc::slow_link] }
- name: light-traffic-shortens-the-kernel-queue
  file: pico/io/src/sys/send_tuning.rs
  find: if self.blocked {
  replace: if self.blocked || count > 0 {
  killed-by: { tests: [driver::send_tuning] }
- name: loopback-tunnel-is-tuned
  file: pico/io/src/sys/send_tuning.rs
  find: peer.to_canonical().is_loopback()
  replace: peer.is_unspecified()
  killed-by: { tests: [driver::send_tuning] }
- name: blocked-stream-is-scheduled-twice
  file: core/src/protocols/rpc/send.rs
  find: |-
    if !stream.has_queued_data() {
                while self.write_capacity > 0
  replace: |-
    if !stream.has_queued_data() || self.write_capacity == 0 {
                while self.write_capacity > 0
  killed-by: { tests: [rpc::lifecycle] }
- name: answered-ping-stays-pending
  file: core/src/protocols/rpc/receive.rs
  find: let Some(sent) = self.heartbeat.ping_sent_at.take()
  replace: let Some(sent) = self.heartbeat.ping_sent_at
  killed-by: { tests: [rpc::lifecycle] }
- name: window-growth-is-never-released
  file: core/src/protocols/rpc/machine.rs
  find: self.window_growth -= stream.receive_window.size() - self.limits.window_bytes;
  replace: ""
  killed-by: { tests: [rpc::lifecycle] }

# HTTP/1
- name: a-body-is-read-one-byte-short
  file: core/src/protocols/http1/body.rs
  find: BodyFraming::Length(length) => Self::Length(length),
  replace: BodyFraming::Length(length) => Self::Length(length.saturating_sub(1)),
  killed-by: { tests: [http1::server, http1::server_close] }
- name: a-chunk-line-may-be-one-byte-too-long
  file: core/src/protocols/http1/body.rs
  find: limits.chunk_line_bytes.saturating_sub(self.partial.len())
  replace: (limits.chunk_line_bytes + 1).saturating_sub(self.partial.len())
  killed-by: { tests: [http1::framing] }
- name: early-error-omits-connection-close
  file: core/src/protocols/http1/server/writing.rs
  find: |-
    unread
                        || fails
                            && (self.exchange.expects_continue
                                || !rules::is_connection_auth_challenge(head))
  replace: unread && fails
  killed-by: { tests: [http1::server, http1::server_close] }
- name: connection-close-is-ignored
  file: core/src/protocols/http1/framing.rs
  find: keeps && !closes
  replace: keeps || !closes
  killed-by: { tests: [http1::server, http1::client] }
- name: any-header-is-allowed-as-a-trailer
  file: core/src/protocols/http1/rules.rs
  find: "!early && !is_hop_by_hop(name)"
  replace: "(early || !early) && !is_hop_by_hop(name)"
  killed-by: { tests: [http1::rules] }
- name: pipelined-request-is-discarded
  file: core/src/protocols/http1/server/reading.rs
  find: self.conn.read_state = ReadState::Head(HeadProgress::default());
  replace: |-
    self.conn.read_state = ReadState::Head(HeadProgress::default());
            self.conn.input.clear();
  killed-by: { tests: [http1::server, http1::server_close] }
- name: a-connection-is-closed-without-lingering
  file: core/src/protocols/http1/server/ending.rs
  find: (Lifecycle::Closing(reason), ReadState::Discard, WriteState::Idle) if self.conn.eof => {
  replace: (Lifecycle::Closing(reason), ReadState::Discard, WriteState::Idle) => {
  killed-by: { tests: [http1::server, http1::server_close] }
- name: lingering-close-has-no-timeout
  file: core/src/protocols/http1/server/ending.rs
  find: self.conn.timers.set(Timer::Linger, last.min(now + limits.linger_timeout.max(pause)));
  replace: let _ = last.min(now + limits.linger_timeout.max(pause));
  killed-by: { tests: [http1::server, http1::server_close] }
- name: body-timeout-is-not-restarted
  file: core/src/protocols/http1/server/ending.rs
  find: |-
    conn.update_timer(
                Timer::Body,
                conn.wants_body(),
                listens || moved == Activity::Received,
                read_timeout,
            );
  replace: conn.update_timer(Timer::Body, conn.wants_body(), false, read_timeout);
  killed-by: { tests: [http1::server, http1::server_close] }
- name: idle-connection-never-times-out
  file: core/src/protocols/http1/server/reading.rs
  find: self.set_head_timer(self.conn.limits.idle_timeout);
  replace: ""
  killed-by: { tests: [http1::server, http1::server_close] }
- name: header-timeout-keeps-running-after-the-headers
  file: core/src/protocols/http1/server/reading.rs
  find: |-
    self.conn.credit = 0;
            self.conn.timers.clear(Timer::Head);
  replace: self.conn.credit = 0;
  killed-by: { tests: [http1::server, http1::server_close] }
- name: keep-alive-is-forwarded
  file: core/src/protocols/http1/rules.rs
  find: 10 => is(name, b"connection") || normalizes_to(name, b"keep-alive"),
  replace: 10 => is(name, b"connection"),
  killed-by: { tests: [http1::rules] }
- name: header-listed-in-connection-is-forwarded
  file: core/src/protocols/http1/rules.rs
  find: if !named.0.is_empty() {
  replace: if named.0.len() > 1_000 {
  killed-by: { tests: [http1::rules] }
- name: the-fin-of-an-upgraded-client-is-lost
  file: core/src/protocols/http1/connection.rs
  find: |-
    if self.input.is_empty() && self.eof {
                self.read_state = ReadState::RawDone;
  replace: |-
    if self.input.is_empty() && self.eof && self.discarded_bytes > 0 {
                self.read_state = ReadState::RawDone;
  killed-by: { tests: [http1::server_close] }
- name: bytes-count-as-written-before-the-socket-accepts-them
  file: core/src/protocols/http1/connection.rs
  find: let left = self.unreported_bytes.min(self.outbox.len().saturating_add(held));
  replace: let left = self.unreported_bytes.min(held);
  killed-by: { tests: [http1::server, http1::server_close] }
- name: truncated-body-looks-complete
  file: core/src/protocols/http1/connection.rs
  find: if !decoder.ends_at_close() => return Err(BodyError::Truncated)
  replace: if !decoder.ends_at_close() && !self.eof => return Err(BodyError::Truncated)
  killed-by: { tests: [http1::truncation::a_truncated_body_never_looks_complete] }
- name: a-reused-connection-that-was-closed-counts-as-started
  file: core/src/protocols/http1/client/ending.rs
  find: self.exchange.has_sent_request_bytes && !self.reused
  replace: self.exchange.has_sent_request_bytes
  killed-by: { tests: [http1::client] }
- name: encrypted-request-counts-as-unsent
  file: core/src/protocols/http1/client/mod.rs
  find: self.conn.outbox.committed() > 0
  replace: self.conn.outbox.committed() > self.conn.outbox.len()
  killed-by: { tests: [laws::fuzz_corpus] }
- name: encrypted-stream-counts-as-unsent
  file: core/src/protocols/http2/ending.rs
  find: "|| sealed.contains(id)"
  replace: "|| sealed.contains(&0)"
  killed-by: { tests: [laws::fuzz_corpus] }
- name: connection-is-reused-after-connection-close
  file: core/src/protocols/http1/client/reading.rs
  find: self.exchange.keep_alive &= persistent &&
  replace: self.exchange.keep_alive &= (persistent || !persistent) &&
  killed-by: { tests: [http1::client] }
- name: upgrade-to-an-unoffered-protocol-is-accepted
  file: core/src/protocols/http1/client/reading.rs
  find: framing::accepts_offered_upgrade(&head.fields, &self.exchange.offered_upgrades)
  replace: framing::accepts_offered_upgrade(&head.fields, &self.exchange.offered_upgrades) | true
  killed-by: { tests: [http1::client::upgrade_to_a_protocol_that_was_not_offered_fails] }
- name: invalid-host-is-accepted
  file: core/src/protocols/http1/framing.rs
  find: host.is_empty() || is_valid_authority(host)
  replace: host.is_empty() || !host.is_empty()
  killed-by: { tests: [http1::framing::host_header_must_be_one_host_with_an_optional_port] }
- name: a-target-may-have-a-fragment
  file: core/src/protocols/http1/framing.rs
  find: "if formed && !target.contains(&b'#')"
  replace: if formed
  killed-by: { tests: [http1::framing::malformed_request_lines_and_headers_are_rejected] }
- name: slow-upload-triggers-the-response-timeout
  file: core/src/proxy/call/mod.rs
  find: "&& !(owes && self.request_body.awaits_sender())"
  replace: "&& !(owes && !self.request_body.awaits_sender())"
  killed-by: { tests: [http1::conformance::requests::response_timeout_starts_only_after_the_request_body] }
- name: waiting-for-100-continue-suspends-the-response-timeout
  file: core/src/protocols/http1/server/mod.rs
  find: self.conn.wants_body() && !self.exchange.expects_continue
  replace: self.conn.wants_body()
  killed-by: { tests: [http1::conformance::expect::client_waiting_for_100_continue_from_a_silent_service_gets_504] }
- name: request-without-a-call-shares-the-next-request-id
  file: core/src/node/connections/client/mod.rs
  find: self.request_id_salt.wrapping_add(self.request_count)
  replace: self.request_id_salt
  killed-by: { tests: [http1::conformance::requests::every_request_on_a_connection_gets_a_distinct_id] }
- name: request-aborted-by-a-drain-is-not-logged
  file: core/src/node/worker/dispatch.rs
  find: Action::Log(last_event) => self.log(*last_event),
  replace: Action::Log(_) => {}
  killed-by: { tests: [server::drain] }
- name: log-throttling-is-disabled
  file: core/src/basics/throttle.rs
  find: self.suppress_until.is_some_and(|until| now < until)
  replace: self.suppress_until.is_some_and(|until| until < now)
  killed-by: { tests: [server::status::refusal_logs_are_rate_limited] }
- name: waiting-for-100-continue-triggers-the-body-timeout
  file: core/src/protocols/http1/server/ending.rs
  find: |-
    if self.exchange.expects_continue {
                response_timeout
  replace: if self.exchange.expects_continue && self.conn.eof { response_timeout
  killed-by: { tests: [http1::server::body_timeout_is_paused, http1::server::wait_for_100_continue] }
- name: waiting-for-100-continue-uses-the-longer-timeout
  file: core/src/protocols/http1/server/ending.rs
  find: response_timeout.min(idle_timeout)
  replace: response_timeout.max(idle_timeout)
  killed-by: { tests: [http1::server::wait_for_100_continue_is_bounded] }
- name: a-fin-in-a-request-resets-the-connection
  file: core/src/protocols/http1/server/ending.rs
  find: |-
    self.conn.outbox = Outbox::new();
                self.conn.close_gracefully(Reason::ConnectionLost);
  replace: self.conn.close(Reason::ConnectionLost);
  killed-by: { tests: [http1::server_close::fin_during] }
- name: client-that-stops-uploading-after-a-response-is-disconnected
  file: core/src/protocols/http1/server/reading.rs
  find: if matches!(self.conn.write_state, WriteState::Idle | WriteState::Awaiting) {
  replace: if self.conn.eof {
  killed-by: { tests: [http1::server_close::client_that_stops_uploading_at_an_early_response_gets_the_whole_response] }
- name: trailer-listed-in-connection-is-forwarded
  file: core/src/protocols/http1/rules.rs
  find: if !self.0.is_empty() {
  replace: if self.0.len() > 1_000 {
  killed-by: { tests: [http1::server::trailers_named_in_connection_are_removed] }
- name: te-trailers-is-forwarded-without-a-connection-token
  file: core/src/protocols/http1/rules.rs
  find: fields.has_token("te", "trailers") && fields.has_token("connection", "te")
  replace: fields.has_token("te", "trailers")
  killed-by: { tests: [http1::rules::te_trailers_counts_only_when_connection_lists_te] }
- name: status-426-loses-its-upgrade-header
  file: core/src/protocols/http1/rules.rs
  find: "[StatusCode::SWITCHING_PROTOCOLS, StatusCode::UPGRADE_REQUIRED].contains(&status)"
  replace: "[StatusCode::SWITCHING_PROTOCOLS].contains(&status)"
  killed-by: { tests: [http1::rules::only_101_and_426_responses_keep_the_upgrade_header] }
- name: finished-service-connection-is-reset
  file: core/src/agent/io.rs
  find: idle.then_some(Action::Finish(conn))
  replace: "(idle && cut).then_some(Action::Finish(conn))"
  killed-by: { tests: [agent::forward::finished_service_connection_is_closed_with_fin] }
- name: date-header-is-duplicated
  file: core/src/protocols/http1/server/writing.rs
  find: self.unix_time.filter(|_| !dated)
  replace: self.unix_time.filter(|_| dated || !dated)
  killed-by: { tests: [server::headers::date_header_is_added, server::headers::node_responses_have_a_date] }

# WebSocket
- name: a-mask-is-never-applied
  file: core/src/protocols/ws/machine.rs
  find: key = key.map(|key| codec::mask(&mut segment, key));
  replace: let _ = (&mut segment, &mut key);
  killed-by: { tests: [ws::machine, ws::oracle] }
- name: masking-key-is-reused
  file: core/src/protocols/ws/masking_keys.rs
  find: |-
    self.generated += 1;
            rng.next_u32()
  replace: rng.clone().next_u32()
  killed-by: { tests: [ws::machine] }
- name: mask-offset-restarts-with-each-segment
  file: core/src/protocols/ws/codec.rs
  find: mask_bytes(rest, &mut key);
  replace: mask_bytes(rest, &mut key.clone());
  killed-by: { tests: [ws::spec, ws::oracle] }
- name: a-close-is-not-answered
  file: core/src/protocols/ws/machine.rs
  find: self.send_control(Control::Close, body);
  replace: drop(body);
  killed-by: { tests: [ws::spec] }
- name: a-ping-is-not-answered
  file: core/src/protocols/ws/machine.rs
  find: |-
    self.pending_pong_payload = Some(Box::new(payload));
                    self.send_pong();
  replace: self.pending_pong_payload = Some(Box::new(payload));
  killed-by: { tests: [ws::spec, ws::oracle] }
- name: fragmented-message-state-is-lost
  file: core/src/protocols/ws/reader.rs
  find: self.message_kind = Some(kind);
  replace: ""
  killed-by: { tests: [ws::spec] }

# Routing
- name: load-balancing-ignores-the-load
  file: core/src/routing/choose.rs
  find: is_less_loaded(other, first, load)
  replace: is_less_loaded(other, first, |target| load(target).min(1))
  killed-by: { tests: [laws::data_structures] }
- name: a-node-that-was-not-reached-is-not-tried-again
  file: core/src/routing/choose.rs
  find: upstream.place.is_remote() && self.failure == Failure::Unreached
  replace: upstream.place.is_remote() && self.failure == Failure::Stale
  killed-by: { tests: [server::link_dialing] }
- name: started-request-is-retried-on-the-same-node
  file: core/src/proxy/call/retry.rs
  find: "} else if self.is_lost() && !started {"
  replace: "} else if self.is_lost() {"
  killed-by: { tests: [server::link_failures] }
- name: finished-call-still-counts-as-load
  file: core/src/routing/choose.rs
  find: "*calls = calls.saturating_sub(1);"
  replace: ""
  killed-by: { tests: [server::calls] }
- name: an-upstream-that-was-removed-remains
  file: core/src/routing/routes.rs
  find: held.place != target
  replace: held.place != target || weight.is_none()
  killed-by: { tests: [laws::data_structures] }
- name: the-last-label-names-the-endpoint
  file: core/src/routing/endpoint.rs
  find: name.iter().position(|b| *b == b'.')
  replace: name.iter().rposition(|b| *b == b'.')
  killed-by: { tests: [project::spec_routing] }

# The server
- name: invite-is-revoked-as-a-token-id
  file: core/src/node/api/admin/routes.rs
  find: "|| contains_invite(&value)"
  replace: "|| contains_invite(\"\")"
  killed-by: { tests: [command::setup::invite::tokio::pasted_invite_works] }
- name: password-in-a-rejected-target-is-logged
  file: core/src/protocols/head/values.rs
  find: "has_authority && target.contains(&b'@')"
  replace: "has_authority && path.contains(&b'@')"
  killed-by: { tests: [server::http2] }
- name: delivered-post-is-retried
  file: core/src/proxy/call/retry.rs
  find: live && harmless && left
  replace: live && (harmless || left) && left
  killed-by: { tests: [server::calls] }
- name: unstarted-request-is-not-retried
  file: core/src/proxy/call/retry.rs
  find: let harmless = !self.may_have_reached_service || idempotent;
  replace: let harmless = idempotent;
  killed-by: { tests: [server::calls] }
- name: retry-uses-the-same-upstream
  file: core/src/proxy/call/retry.rs
  find: |-
    endpoint,
                    failed_attempt: Some(tried),
                    head
  replace: "endpoint, failed_attempt: None, head"
  killed-by: { tests: [server::calls] }
- name: call-leaks-when-its-client-disconnects
  file: core/src/node/connections/client/exchange.rs
  find: call.on_client_disconnect(&mut client.call_actions);
  replace: let _ = Call::on_client_disconnect;
  killed-by: { tests: [server::calls] }
- name: health-check-of-a-fixed-port-reaches-the-service
  file: core/src/node/connections/client/tcp.rs
  find: "Event::Eof => self.stream.refuse(now),"
  replace: Event::Eof => self.begin_admission(now),
  killed-by: { tests: [server::tcp] }
- name: agent-on-the-proxy-port-escapes-its-connection-quota
  file: core/src/node/connections/tunnel/agent/opening.rs
  find: "connection.filter(|_| admitted.origin.on_proxy_port)"
  replace: "connection.filter(|_| false)"
  killed-by: { tests: [server::quotas] }
- name: a-route-stays-when-its-tunnel-dies
  file: core/src/node/connections/tunnel/agent.rs
  find: |-
    self.unregister(reason);
            self.stage
  replace: self.stage
  killed-by: { tests: [server::calls] }
- name: message-to-another-worker-is-lost
  file: core/src/node/worker/calls.rs
  find: self.io.actions.push_back(message.send(worker));
  replace: let _ = (worker, message);
  killed-by: { tests: [server::calls] }
- name: response-from-another-worker-is-lost
  file: core/src/node/worker/dispatch.rs
  find: self.on_callee_event(call, event);
  replace: _ = call;
  killed-by: { tests: [server::calls] }
- name: a-call-to-a-tunnel-that-is-gone-is-not-answered
  file: core/src/node/worker/calls.rs
  find: self.send_to_caller(call, StreamEvent::Reset(reset));
  replace: let _ = reset;
  killed-by: { tests: [server::calls] }
- name: internal-headers-reach-the-client
  file: core/src/node/connections/client/forward.rs
  find: |-
    rules::upgrades(head.status),
            rules::is_pico_header
  replace: "rules::upgrades(head.status), |_| false"
  killed-by: { tests: [server::calls] }
- name: credit-is-not-forwarded-to-the-callee
  file: core/src/proxy/call/mod.rs
  find: out.push_back(Action::ToCallee(target, StreamEvent::Credit(count)));
  replace: let _ = (target, count);
  killed-by: { tests: [server::calls] }
- name: drain-ignores-its-delay
  file: core/src/node/worker/lifecycle/mod.rs
  find: "Phase::DrainDelay { until: now + delay, limit }"
  replace: "Phase::DrainDelay { until: now, limit }"
  killed-by: { tests: [server::drain] }
- name: drain-does-not-wait-for-agents
  file: core/src/node/worker/lifecycle/mod.rs
  find: "self.awaits_agents = waits;"
  replace: "self.awaits_agents &= waits;"
  killed-by: { tests: [simulator::fleet] }
- name: drain-waits-although-all-nodes-stop
  file: core/src/node/control_plane/lifecycle/mod.rs
  find: "if !self.config.is_last_node(cx.peers) {"
  replace: "if true {"
  killed-by: { tests: [server::drain] }
- name: returning-agent-is-asked-to-move-forever
  file: core/src/node/control_plane/routing/move_retries.rs
  find: "*left -= 1"
  replace: "*left = 1"
  killed-by: { tests: [server::shed] }
- name: silent-service-is-probed-without-a-ping
  file: core/src/routing/outliers.rs
  find: history.is_unresponsive = true;
  replace: history.is_unresponsive = false;
  killed-by: { tests: [server::health] }
- name: accepted-and-reset-counts-as-a-success
  file: core/src/node/worker/router/outcome.rs
  find: self.end(AttemptOutcome::Failure, AttemptEnd::FastFailure)
  replace: self.end(AttemptOutcome::Success, AttemptEnd::FastFailure)
  killed-by: { tests: [server::early_ends] }
- name: lost-link-ejects-a-tcp-replica
  file: core/src/node/worker/router/outcome.rs
  find: self.end(AttemptOutcome::Unknown, AttemptEnd::FastFailure)
  replace: self.end(AttemptOutcome::Failure, AttemptEnd::FastFailure)
  killed-by: { tests: [server::early_ends] }
- name: early-ends-attract-calls
  file: core/src/routing/fast_failures.rs
  find: "or_insert(Rank::Limited)"
  replace: "or_insert(Rank::Normal)"
  killed-by: { tests: [server::early_ends] }
- name: drain-does-not-notify-agents
  file: core/src/node/connections/tunnel/agent.rs
  find: if self.admission.mark_draining() {
  replace: if self.admission.mark_draining() && self.stage.is_closed() {
  killed-by: { tests: [server::drain] }
- name: drain-aborts-calls-after-its-delay
  file: core/src/node/control_plane/lifecycle/mod.rs
  find: cx.now + self.config.grace_period
  replace: cx.now + self.config.drain_delay
  killed-by: { tests: [server::drain] }
- name: drain-does-not-wait-for-every-worker
  file: core/src/node/control_plane/lifecycle/mod.rs
  find: drain.busy_workers.is_empty()
  replace: drain.busy_workers.len() < 2
  killed-by: { tests: [server::drain] }
- name: a-drain-never-ends
  file: core/src/node/worker/dispatch.rs
  find: self.io.send_to_control_plane(ToControlPlane::WorkerIdle(self.io.id));
  replace: ""
  killed-by: { tests: [server::drain] }
- name: single-server-drains-like-a-cluster-node
  file: core/src/node/control_plane/lifecycle/mod.rs
  find: let is_single = self.config.is_last_node(cx.peers);
  replace: let is_single = self.config.is_last_node(cx.peers) && self.config.workers == 0;
  killed-by: { simulator: run --scenario single-restart }
- name: restarted-server-holds-no-requests
  file: core/src/node/control_plane/mod.rs
  find: self.routing.expect_endpoints(expected);
  replace: drop(expected);
  killed-by: { simulator: run --scenario single-restart }
- name: former-single-server-waits-for-its-seeds
  file: core/src/node/control_plane/membership/cluster.rs
  find: if config.seeds.is_empty() || config.starts_single() {
  replace: if config.seeds.is_empty() {
  killed-by: { tests: [e2e::restart] }
- name: drain-ignores-the-grace-period
  file: core/src/node/control_plane/lifecycle/mod.rs
  find: cx.now + self.config.grace_period
  replace: cx.now + self.config.grace_period * 100
  killed-by: { tests: [server::drain] }
- name: draining-node-stops-answering-sync-requests
  file: core/src/node/worker/lifecycle/mod.rs
  find: "&[Port::Proxy, Port::Upstream, Port::Admin]"
  replace: "&[Port::Proxy, Port::Upstream, Port::Admin, Port::Gossip]"
  killed-by: { tests: [server::gossip_sync] }
- name: drain-ignores-the-accept-backlog
  file: core/src/node/worker/lifecycle/mod.rs
  find: "!has_callers && !self.is_listening"
  replace: "!has_callers"
  killed-by: { tests: [server::drain] }

# The agent
- name: a-back-off-is-never-reset
  file: core/src/agent/tunnels/attempts.rs
  find: |-
    registration.consecutive_failures = 0;
            }
            if served != ListenerAvailability::Online {
  replace: |-
    }
            if served != ListenerAvailability::Online {
  killed-by: { tests: [agent::register] }
- name: backoff-is-reset-before-the-tunnel-is-stable
  file: core/src/agent/tunnels/registration.rs
  find: io.now().since(since) >= enough
  replace: io.now().since(since) >= enough.min(Duration::ZERO)
  killed-by: { tests: [agent::flapping] }
- name: a-back-off-does-not-grow
  file: core/src/agent/tunnels/backoff.rs
  find: self.consecutive_failures = self.consecutive_failures.saturating_add(1);
  replace: ""
  killed-by: { tests: [agent::register] }
- name: earlier-failures-delay-moving-off-a-draining-node
  file: core/src/agent/tunnels/backoff.rs
  find: ListenerAvailability::Draining => (limits.backoff_min, DRAINING_BACKOFF_MAX),
  replace: ListenerAvailability::Draining => (limits.backoff_min, limits.backoff_max),
  killed-by: { tests: [agent::flapping] }
- name: retry-after-is-lost-at-the-next-address
  file: core/src/agent/tunnels/attempts.rs
  find: let retry_after = retry_after.max(failure.retry_after);
  replace: let _ = retry_after; let retry_after = failure.retry_after;
  killed-by: { tests: [agent::register] }
- name: closed-tunnel-is-not-reconnected
  file: core/src/agent/tunnels/mod.rs
  find: if registration.conn() == Some(conn) {
  replace: if registration.conn() == Some(conn) && registration.consecutive_failures > 0 {
  killed-by: { tests: [agent::register] }
- name: a-drain-of-an-agent-closes-before-its-calls-end
  file: core/src/agent/tunnels/mod.rs
  find: |-
    draining_tunnels.clone() {
                        self.uplinks.handle_rpc_input(io, conn, rpc::Input::Drain);
  replace: draining_tunnels.clone() { self.uplinks.close(io, conn, Reason::Draining);
  killed-by: { tests: [agent::drain] }
- name: an-abandoned-call-loses-its-body
  file: core/src/protocols/rpc/receive.rs
  find: if reset == STOP_SENDING && stream.has_unconsumed_request() {
  replace: if false && reset == STOP_SENDING && stream.has_unconsumed_request() {
  killed-by: { tests: [rpc::calls, rpc::vectors] }
- name: attempts-race-through-a-proxy
  file: core/src/agent/tunnels/attempts.rs
  find: "&& self.proxy.is_none()"
  replace: ""
  killed-by: { tests: [agent::attempts] }
- name: a-connection-to-a-service-serves-two-endpoints
  file: core/src/agent/services/pool.rs
  find: idle.backend == backend
  replace: idle.backend == backend || true
  killed-by: { tests: [agent::pool_laws] }
- name: request-on-a-stale-connection-is-not-retried
  file: core/src/agent/calls/request.rs
  find: let again = wanted
  replace: let again = !wanted
  killed-by: { tests: [agent::retry] }
- name: a-post-on-a-stale-connection-is-sent-twice
  file: core/src/agent/calls/request.rs
  find: "(!sent || self.is_idempotent())"
  replace: "(!sent || !self.is_upgrade())"
  killed-by: { tests: [agent::retry] }
- name: connection-of-an-aborted-call-is-kept
  file: core/src/agent/services/mod.rs
  find: |-
    self.send_to_service(
                        cx.io,
                        route,
                        StreamEvent::Reset(Reset { reason, started: true }),
                    );
  replace: "let _ = Reset { reason, started: true };"
  killed-by: { tests: [agent::forward] }
- name: a-route-matches-part-of-a-segment
  file: core/src/access/endpoints/prefix.rs
  find: "matches!(rest, [] | [b'/', ..])"
  replace: "matches!(rest, [] | [_, ..])"
  killed-by: { tests: [agent::routes] }
- name: an-ambiguous-path-takes-a-route
  file: core/src/agent/path_routes.rs
  find: traversal.may_escape_prefix()
  replace: false && traversal.may_escape_prefix()
  killed-by: { tests: [agent::routes] }
- name: a-header-rule-keeps-spellings-with-underscores
  file: core/src/agent/header_rules.rs
  find: normalizes_to(name, rule.normalized_name.as_bytes())
  replace: is(name, rule.normalized_name.as_bytes())
  killed-by: { tests: [agent::header_rules] }
- name: a-header-rule-can-change-framing
  file: core/src/agent/header_rules.rs
  find: if is_reserved_header(&normalized) {
  replace: if false && is_reserved_header(&normalized) {
  killed-by: { tests: [agent::header_rules] }
- name: a-header-rule-can-contain-a-line-break
  file: core/src/agent/header_rules.rs
  find: "!valid_value(value.as_bytes()) || value.contains(char::is_control)"
  replace: "false && !valid_value(value.as_bytes())"
  killed-by: { tests: [agent::header_rules] }
- name: the-inspector-receives-the-value-of-a-header-rule
  file: core/src/agent/header_rules.rs
  find: "placeholder.unwrap_or(&rule.value)"
  replace: "placeholder.filter(|_| false).unwrap_or(&rule.value)"
  killed-by: { tests: [agent::header_rules] }
- name: a-trailer-imitates-a-header-rule
  file: core/src/agent/services/mod.rs
  find: rules.strip_conflicting_headers(fields);
  replace: "let _ = rules;"
  killed-by: { tests: [agent::header_rules] }
- name: a-silent-address-stays-first
  file: core/src/agent/dns_cache.rs
  find: |-
    name.first_address_index =
                (index + 1) %
  replace: name.first_address_index = index %
  killed-by: { tests: [agent::dns] }
- name: a-dead-route-makes-its-listener-unhealthy
  file: core/src/agent/calls/retry.rs
  find: "&& !self.listeners.is_route_backend(backend)"
  replace: "&& (true || !self.listeners.is_route_backend(backend))"
  killed-by: { tests: [agent::routes] }
- name: one-public-path-opens-all-paths-of-an-agent
  file: core/src/agent/calls/access.rs
  find: "rule.has_public_path(head)"
  replace: "!rule.public_paths.is_empty()"
  killed-by: { tests: [agent::gates] }
- name: internal-headers-reach-the-service
  file: core/src/agent/calls/heads.rs
  find: upgrade, rules::is_pico_header
  replace: "upgrade, |_| false"
  killed-by: { tests: [agent::forward] }
- name: handshake-timeout-keeps-running-after-the-handshake
  file: core/src/agent/tunnels/mod.rs
  find: |-
    since: io.now() });
            self.uplinks.set_deadline(conn, None);
  replace: "since: io.now() });"
  killed-by: { tests: [agent::register] }
- name: agent-stays-on-a-draining-node
  file: core/src/agent/tunnels/mod.rs
  find: UplinkEvent::ReplacementNeeded => self.replace(io, at, conn),
  replace: UplinkEvent::ReplacementNeeded => {}
  killed-by: { tests: [agent::register] }
- name: 100-continue-is-dropped-on-a-full-link
  file: core/src/proxy/call/mod.rs
  find: needed || !full
  replace: "!full && (needed || !full)"
  killed-by: { tests: [server::calls::slow_client_misses_early_hints] }
- name: interim-response-is-treated-as-final
  file: core/src/agent/calls/retry.rs
  find: call.response_progress < ResponseProgress::HeadersSent {
  replace: call.response_progress == ResponseProgress::None {
  killed-by: { tests: [agent::retry::call_is_retried_only_if_unsent_or_idempotent_and_unanswered] }
- name: rate-limit-allows-twice-its-burst
  file: core/src/access/quotas/rates.rs
  find: holds(now, limit.refill_interval(), SECOND)
  replace: holds(now, limit.refill_interval(), SECOND * 2)
  killed-by: { tests: [server::quotas] }
- name: closed-connection-keeps-its-quota
  file: core/src/node/worker/sockets.rs
  find: self.limiter.release_quota(&mut self.io, conn, &mut entry.quota_state);
  replace: let _ = entry.quota_state;
  killed-by: { tests: [server::quotas] }
- name: workers-do-not-share-quota-usage
  file: core/src/node/worker/limiter/mod.rs
  find: io.send_to_control_plane(ToControlPlane::RateUsage(io.id, usage));
  replace: drop(usage);
  killed-by: { tests: [server::quotas] }
- name: each-worker-admits-a-whole-burst
  file: core/src/access/quotas/rates.rs
  find: (self.unreported_usage + self.unconfirmed_usage)
  replace: self.unreported_usage
  killed-by: { tests: [server::quotas] }
- name: abandoned-call-is-refused-late
  file: core/src/node/worker/calls.rs
  find: "!call.is_some_and(Call::is_routing)"
  replace: "!call.is_some_and(Call::is_routing) && false"
  killed-by: { tests: [server::quotas] }
- name: deferred-requests-are-unbounded
  file: core/src/node/worker/limiter/rates.rs
  find: |-
    self.total < DEFERRED_MAX
                &&
  replace: self.total < DEFERRED_MAX * 2 &&
  killed-by: { tests: [server::quotas] }
- name: deferred-request-is-counted-twice
  file: core/src/node/worker/limiter/rates.rs
  find: Verdict::Allowed => *slot = None,
  replace: Verdict::Allowed => {}
  killed-by: { tests: [server::quotas] }

# Timers and the outbox
- name: a-timer-fires-once-too-often
  file: core/src/basics/timers.rs
  find: |-
    self.clear(key);
            Some(key)
  replace: Some(key)
  killed-by: { tests: [laws::data_structures] }
- name: a-timer-fires-late
  file: core/src/basics/timers.rs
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
  killed-by: { tests: [laws::data_structures] }
- name: earlier-deadline-of-a-child-is-ignored
  file: core/src/basics/timers.rs
  find: is_none_or(|old| at < *old)
  replace: is_none()
  killed-by: { tests: [laws::data_structures] }
- name: outbox-keeps-a-sent-segment
  file: core/src/basics/outbox.rs
  find: if left < front.len() {
  replace: if left <= front.len() {
  killed-by: { tests: [laws::data_structures] }
- name: a-clock-may-step-back
  file: core/src/basics/time.rs
  find: self.0 = self.0.max(now);
  replace: self.0 = now;
  killed-by: { tests: [rpc::laws, laws::tunnel] }

# Links between nodes
- name: forwarded-request-is-forwarded-again
  file: core/src/node/worker/router/usability.rs
  find: if self.is_forwarded { None }
  replace: if false { None }
  killed-by: { tests: [server::links::forwarded_request_is_not_forwarded] }
- name: link-accepts-the-wrong-instance-id
  file: core/src/node/connections/tunnel/outbound.rs
  find: if node::read_instance_id(&head.fields) != Some(self.instance) {
  replace: if node::read_instance_id(&head.fields).is_none() {
  killed-by: { tests: [server::link_handshake, server::link_failures] }
- name: calls-wait-forever-for-a-link
  file: core/src/node/connections/tunnel/outbound.rs
  find: if self.open_deadline.is_some_and(|due| due <= now) {
  replace: if self.open_deadline.is_some_and(|due| due > now) {
  killed-by: { tests: [server::link_failures] }
- name: the-end-of-a-request-that-waits-for-a-link-is-lost
  file: core/src/node/connections/tunnel/streams.rs
  find: waiting.end_event = Some(event);
  replace: drop(event);
  killed-by: { tests: [server::link_failures] }
- name: lost-link-is-not-reported-to-the-node
  file: core/src/node/worker/peers.rs
  find: self.io.send_to_control_plane(ToControlPlane::LinkLost(instance));
  replace: ""
  killed-by: { tests: [server::link_failures] }
- name: a-full-link-gets-no-extra-link
  file: core/src/node/worker/links.rs
  find: is_some_and(|link| !link.is_full())
  replace: is_some_and(|link| !link.is_full() || link.is_up())
  killed-by: { tests: [server::fairness] }
- name: link-is-not-shared-fairly-between-endpoints
  file: core/src/node/connections/tunnel/inbound.rs
  find: party.as_bytes().into()
  replace: party.as_bytes()[..0].into()
  killed-by: { tests: [server::fairness] }
- name: each-unknown-endpoint-gets-a-share-of-the-verifier
  file: core/src/node/worker/dispatch.rs
  find: "if !is_routed(id))"
  replace: "if !is_routed(id) && port != Port::Proxy)"
  killed-by: { tests: [server::fairness] }
- name: a-node-that-failed-is-not-avoided
  file: core/src/node/worker/router/nodes.rs
  find: self.backoffs.get(&instance).is_some_and(|avoided| now < avoided.until)
  replace: self.backoffs.get(&instance).is_some_and(|avoided| now > avoided.until)
  killed-by: { tests: [server::link_failures] }
- name: avoidance-period-does-not-grow
  file: core/src/node/worker/router/nodes.rs
  find: avoided.delay.saturating_mul(2)
  replace: avoided.delay
  killed-by: { tests: [server::link_failures] }
- name: open-link-does-not-end-avoidance
  file: core/src/node/worker/router/nodes.rs
  find: avoided.until = now;
  replace: ""
  killed-by: { tests: [server::link_failures] }
- name: relayed-bytes-are-not-credited
  file: core/src/proxy/call/mod.rs
  find: credit.on_forwarded(body_len(&event));
  replace: credit.on_forwarded(body_len(&event).min(0));
  killed-by: { tests: [server::links] }
- name: response-is-truncated-when-the-service-stops-reading
  file: core/src/proxy/call/retry.rs
  find: if whole && !self.response_body.is_finished()
  replace: if !whole && !self.response_body.is_finished()
  killed-by: { tests: [server::links] }
- name: node-to-node-headers-reach-the-agent
  file: core/src/node/connections/tunnel/inbound.rs
  find: "!rules::is_pico_header(name) || rules::is_header_for_agent(name)"
  replace: rules::is_pico_header(name) || !rules::is_pico_header(name) || rules::is_header_for_agent(name)
  killed-by: { tests: [server::links] }
- name: drain-does-not-notify-other-nodes
  file: core/src/node/connections/tunnel/inbound.rs
  find: |-
    (ShutdownStep::FinishCalls, Stage::Open(_)) => {
                    self.stage.handle_rpc_input(now, rpc::Input::Drain);
                }
  replace: (ShutdownStep::FinishCalls, Stage::Open(_)) => {}
  killed-by: { tests: [server::link_failures] }

# Gossip
- name: refutation-does-not-raise-the-incarnation
  file: core/src/cluster/gossip/states.rs
  find: |-
    self.raise_incarnation(incarnation);
                self.broadcast_self();
  replace: self.broadcast_self();
  killed-by: { tests: [gossip::hostile, gossip::cluster, laws::exhaustive_gossip] }
- name: nodes-that-consider-each-other-dead-do-not-refute
  file: core/src/cluster/gossip/states.rs
  find: self.append(reply, &Message::Member(self.local_member.clone()));
  replace: drop(reply.free_bytes());
  killed-by: { tests: [gossip::messages, simulator::regressions] }
- name: snapshot-omits-later-operations
  file: core/src/cluster/gossip/snapshots.rs
  find: if !progressed || fetching.fetch.next() == Ok(Step::Done) {
  replace: if !progressed {
  killed-by: { tests: [gossip::snapshots] }
- name: relayed-suspicion-counts-as-a-confirmation
  file: core/src/cluster/gossip/states.rs
  find: return self.record_suspicion(member.boot, member.incarnation, member.boot);
  replace: return self.record_suspicion(member.boot, member.incarnation, from.instance);
  killed-by: { tests: [gossip::messages] }
- name: stopped-node-keeps-sending
  file: core/src/node/control_plane/mod.rs
  find: |-
    if self.lifecycle.is_stopped() {
                return None;
  replace: |-
    if self.lifecycle.is_stopped() && self.gossip().is_none() {
                return None;
  killed-by: { tests: [server::join] }
- name: suspicion-of-a-dead-member-is-not-corrected
  file: core/src/cluster/gossip/states.rs
  find: if !state.is_live() && stored >= incarnation {
  replace: if !state.is_live() && stored > incarnation {
  killed-by: { tests: [gossip::messages, simulator::regressions] }
- name: death-reported-by-one-node-is-accepted
  file: core/src/cluster/gossip/states.rs
  find: |-
    State::Dead if self.members.is_live(claim.boot) => {
                    self.record_suspicion(claim.boot, claim.incarnation, claim.by);
  replace: |-
    State::Dead if self.members.is_live(claim.boot) => {
                    self.set_member_state(claim.boot, claim.incarnation, claim.state);
  killed-by: { tests: [gossip::messages] }
- name: reported-death-revives-a-member
  file: core/src/cluster/gossip/states.rs
  find: State::Dead if self.members.is_live(claim.boot) => {
  replace: State::Dead if self.members.is_live(claim.boot) || true => {
  killed-by: { tests: [gossip::messages, laws::exhaustive_gossip] }
- name: a-refutation-does-not-end-a-suspicion
  file: core/src/cluster/gossip/members.rs
  find: if state != State::Suspect {
  replace: if state == State::Suspect {
  killed-by: { tests: [gossip::messages] }
- name: state-with-an-older-incarnation-is-accepted
  file: core/src/cluster/gossip/members.rs
  find: if (incarnation, state) <= (member.incarnation, before) {
  replace: if state <= before {
  killed-by: { tests: [gossip::hostile, laws::exhaustive_gossip, gossip::cluster] }
- name: removed-member-leaves-no-tombstone
  file: core/src/cluster/gossip/members.rs
  find: self.add_tombstone(known.member);
  replace: drop(known);
  killed-by: { tests: [gossip::hostile, gossip::cluster, laws::exhaustive_gossip] }
- name: unknown-dead-member-leaves-no-tombstone
  file: core/src/cluster/gossip/members.rs
  find: self.add_tombstone(member.clone());
  replace: ""
  killed-by: { tests: [gossip::hostile, laws::exhaustive_gossip, gossip::cluster] }
- name: a-replica-skips-an-op-that-is-missing
  file: core/src/cluster/gossip/directory/replica.rs
  find: if first > head.saturating_add(1) {
  replace: if first > head.saturating_add(2) {
  killed-by: { tests: [gossip::directory] }
- name: a-replica-applies-an-op-twice
  file: core/src/cluster/gossip/directory/replica.rs
  find: if seq > head {
  replace: if seq >= head {
  killed-by: { tests: [gossip::directory] }
- name: suspect-is-never-declared-dead
  file: core/src/cluster/gossip/states.rs
  find: self.set_member_state(instance, known.member.incarnation, State::Dead);
  replace: let _ = known;
  killed-by: { tests: [gossip::cluster, laws::exhaustive_gossip] }
- name: routes-of-a-dead-node-remain
  file: core/src/cluster/gossip/states.rs
  find: |-
    self.push_action(Action::Serves { boot: instance, changes });
            }
            // The initial sync no longer needs to wait for this member's log.
  replace: |-
    let _ = changes;
            }
  killed-by: { tests: [gossip::messages] }
- name: indirect-probes-are-not-sent
  file: core/src/cluster/gossip/probe.rs
  find: |-
    if start_indirect {
                self.probe_indirectly(instance);
  replace: |-
    if start_indirect && pings && !pings {
                self.probe_indirectly(instance);
  killed-by: { tests: [gossip::cluster, gossip::hostile] }
- name: stalled-node-suspects-other-nodes
  file: core/src/cluster/gossip/machine.rs
  find: STALL_DETECTOR.pause(now, due)
  replace: STALL_DETECTOR.pause(now, due + Duration::from_secs(2_000))
  killed-by: { tests: [gossip::messages] }
- name: dead-members-are-never-contacted-again
  file: core/src/cluster/gossip/join.rs
  find: |-
    self.ping(instance, addr, PingPurpose::Discovery);
                self.ping_over_tcp(instance, addr);
  replace: let _ = (addr, instance);
  killed-by: { tests: [gossip::messages] }
- name: duplicate-node-id-is-not-reported
  file: core/src/cluster/gossip/join.rs
  find: return self.push_action(Action::Namesake(from.addr.unwrap_or(duplicate.addr)));
  replace: drop(duplicate);
  killed-by: { tests: [gossip::cluster, gossip::join] }
- name: leave-does-not-wait-for-acknowledgment
  file: core/src/cluster/gossip/join.rs
  find: if leaving.unacknowledged.is_empty() || leaving.deadline <= now {
  replace: if leaving.attempts > 0 || leaving.deadline <= now {
  killed-by: { tests: [gossip::cluster, laws::exhaustive_gossip] }
- name: node-does-not-announce-its-drain
  file: core/src/cluster/gossip/join.rs
  find: self.local_member.state = State::Leaving;
  replace: ""
  killed-by: { tests: [gossip::messages] }
- name: nodes-never-compare-state-hashes
  file: core/src/cluster/gossip/anti_entropy.rs
  find: self.send_messages(instance, addr, &[Message::Root(hash)]);
  replace: let _ = (hash, addr);
  killed-by: { tests: [gossip::cluster] }
- name: state-hash-ignores-log-positions
  file: core/src/cluster/gossip/anti_entropy.rs
  find: mix(head.boot.0 ^ mix(head.incarnation ^ mix(head.head)))
  replace: mix(head.boot.0 ^ mix(head.incarnation))
  killed-by: { tests: [gossip::cluster] }
- name: unverified-address-gets-many-datagrams
  file: core/src/cluster/gossip/dispatch.rs
  find: reply.datagrams_remaining = 0;
  replace: ""
  killed-by: { tests: [gossip::hostile] }
- name: packets-from-another-cluster-are-accepted
  file: core/src/cluster/gossip/dispatch.rs
  find: if envelope.cluster != self.settings.cluster =>
  replace: if envelope.cluster.is_empty() =>
  killed-by: { tests: [gossip::messages] }
- name: leave-claimed-by-another-member-is-accepted
  file: core/src/cluster/gossip/states.rs
  find: State::Alive | State::Leaving | State::Left if claim.by == claim.boot => {
  replace: State::Alive | State::Leaving | State::Left if claim.by == claim.boot || claim.state == State::Left => {
  killed-by: { tests: [gossip::messages] }
- name: single-local-change-is-never-logged
  file: core/src/cluster/gossip/replicas.rs
  find: if self.local_log.pending() > 0 {
  replace: if self.local_log.pending() > 1 {
  killed-by: { tests: [gossip::cluster] }
- name: truncated-sync-response-is-not-continued
  file: core/src/cluster/gossip/catch_up.rs
  find: if progressed && !self.is_ready() {
  replace: if !progressed && !self.is_ready() {
  killed-by: { tests: [gossip::join] }
- name: lost-operations-are-not-requested-again
  file: core/src/cluster/gossip/replicas.rs
  find: self.replicas.lagging.insert(instance);
  replace: ""
  killed-by: { tests: [gossip::messages] }
- name: failed-fetch-is-not-marked-as-exhausted
  file: core/src/cluster/gossip/replicas.rs
  find: self.replicas.retries_exhausted.insert(instance);
  replace: ""
  killed-by: { tests: [gossip::messages] }
- name: log-position-is-accepted-from-any-node
  file: core/src/cluster/gossip/anti_entropy.rs
  find: if head.boot == from.instance && head.head <= mine {
  replace: if head.head <= mine {
  killed-by: { tests: [gossip::messages] }
- name: implausible-generation-is-accepted
  file: core/src/cluster/gossip/dispatch.rs
  find: Message::Member(member) if member.generation > self.max_generation() => {
  replace: Message::Member(member) if member.generation == u64::MAX => {
  killed-by: { tests: [gossip::hostile] }
- name: generation-limit-does-not-advance
  file: core/src/cluster/gossip/dispatch.rs
  find: self.settings.generation.max(EARLIEST_CLOCK).saturating_add(up);
  replace: self.settings.generation.max(EARLIEST_CLOCK).saturating_add(up.min(1));
  killed-by: { tests: [gossip::hostile] }
- name: full-scans-are-not-rate-limited
  file: core/src/cluster/gossip/anti_entropy.rs
  find: let few = !reply.is_datagram() || self.full_scans < FULL_SCANS_MAX;
  replace: let few = !reply.is_datagram() || self.full_scans < u32::MAX;
  killed-by: { tests: [gossip::hostile] }
- name: refused-scan-counts-toward-the-limit
  file: core/src/cluster/gossip/anti_entropy.rs
  find: if !few || reply.full_scans_remaining == 0 {
  replace: if !few || reply.full_scans_remaining == 0 { self.full_scans += u32::from(reply.is_datagram());
  killed-by: { tests: [gossip::hostile] }

# Calls between nodes

- name: link-timeout-ignores-the-round-trip-time
  file: core/src/node/connections/tunnel/outbound.rs
  find: self.open_deadline.max(Some(since + trips))
  replace: self.open_deadline.or(Some(since + trips))
  killed-by: { tests: [server::link_handshake, server::link_dialing] }
- name: call-refused-by-another-node-is-not-retried
  file: core/src/proxy/call/mod.rs
  find: "first.unwrap_or(Reset { reason: route_error, started: false })"
  replace: "first.unwrap_or(Reset { reason: route_error, started: true })"
  killed-by: { tests: [server::links, server::link_failures] }
- name: calls-are-routed-to-a-leaving-node
  file: core/src/node/worker/router/nodes.rs
  find: PeerHealth::Alive if self.draining.contains(&instance) => PeerHealth::Leaving,
  replace: PeerHealth::Alive if self.draining.contains(&instance) => PeerHealth::Alive,
  killed-by: { tests: [server::link_failures] }
- name: link-to-a-removed-node-stays-open
  file: core/src/node/worker/peers.rs
  find: self.conns.with_link(conn, |link| link.close(now, Reason::Closed));
  replace: let _ = (conn, now);
  killed-by: { tests: [server::links, server::link_failures] }
- name: failure-during-avoidance-counts-again
  file: core/src/node/worker/router/nodes.rs
  find: Some(avoided) if now < avoided.until => return false,
  replace: Some(avoided) if now > avoided.until => return false,
  killed-by: { tests: [server::link_failures] }
- name: response-for-a-canceled-snapshot-is-accepted
  file: core/src/cluster/gossip/snapshots.rs
  find: fetching.request_id != Some(ask)
  replace: fetching.request_id.is_none()
  killed-by: { tests: [gossip::snapshots] }

# What only the simulator can be expected to find
- name: retry-reuses-the-credit-of-the-first-attempt
  file: core/src/proxy/call/body.rs
  find: |-
    self.available_credit = 0;
            self.receiver_credit_total = 0;
  replace: self.receiver_credit_total = 0;
  killed-by: { tests: [server::calls] }
- name: a-drain-does-not-wait-for-its-acknowledgement
  file: core/src/protocols/rpc/machine.rs
  find: if self.local_drain == Drain::Acknowledged && self.remote_calls.open == 0 {
  replace: if matches!(self.local_drain, Drain::Requested | Drain::Acknowledged) && self.remote_calls.open == 0 {
  killed-by: { tests: [rpc::lifecycle, rpc::tables, rpc::drain] }
- name: credit-is-lost-while-data-is-queued
  file: core/src/protocols/rpc/receive.rs
  find: if stream.outbound == Stage::Ended {
  replace: if stream.outbound == Stage::Ended || stream.has_queued_data() {
  killed-by: { tests: [rpc::calls] }
- name: close-timeout-ignores-write-progress
  file: core/src/protocols/ws/machine.rs
  find: |-
    Stage::Closing { deadline, timeout } if count > 0 => {
                    *deadline = self.clock.now() + *timeout;
                }
  replace: Stage::Closing { .. } if count > usize::MAX - 1 => {}
  killed-by: { tests: [ws::machine] }
- name: 100-continue-is-dropped
  file: core/src/proxy/call/mod.rs
  find: "!core::mem::replace(continued, true)"
  replace: core::mem::replace(continued, true)
  killed-by: { tests: [agent::forward] }
- name: a-second-tunnel-goes-to-the-same-node
  file: core/src/agent/tunnels/mod.rs
  find: taken && !self.registration(at).is_extra_tunnel
  replace: taken && self.registration(at).is_extra_tunnel
  killed-by: { tests: [agent::redundancy] }
- name: surplus-tunnel-is-dialed-forever
  file: core/src/agent/tunnels/redundancy.rs
  find: self.active_count() > self.cluster_size()
  replace: self.active_count() > self.cluster_size() + 100
  killed-by: { tests: [agent::redundancy] }
- name: agents-are-not-notified-of-a-new-node
  file: core/src/node/worker/peers.rs
  find: if node_count != before {
  replace: if node_count < before {
  killed-by: { tests: [server::links] }
- name: unreachable-service-is-not-avoided
  file: core/src/routing/choose.rs
  find: self.avoided.push_back((now + AVOID_DURATION, target));
  replace: let _ = now;
  killed-by: { tests: [server::health] }
- name: avoided-tunnels-do-not-take-turns
  file: core/src/routing/choose.rs
  find: Some(rank) == earliest
  replace: Some(rank) >= earliest
  killed-by: { tests: [server::health] }
- name: failed-second-attempt-leaves-the-retry
  file: core/src/node/worker/router/rescue.rs
  find: StreamEvent::Reset(reset) if reset.started
  replace: StreamEvent::Reset(reset) if !reset.started
  killed-by: { tests: [server::silent_tunnels] }
- name: icmp-error-counts-as-one-failure
  file: core/src/node/worker/router/outcome.rs
  find: return self.end(AttemptOutcome::Unreachable, AttemptEnd::FastFailure);
  replace: return self.end(AttemptOutcome::Failure, AttemptEnd::FastFailure);
  killed-by: { tests: [server::tcp::udp] }
- name: session-search-skips-a-leaving-node
  file: core/src/node/worker/router/usability.rs
  find: "!is_refused && !is_silent"
  replace: "!is_refused && is_silent"
  killed-by: { simulator: replay ../found/session-behind-a-leaving-node.yaml }
- name: silent-upstream-keeps-its-rank
  file: core/src/node/worker/router/health.rs
  find: Rank::Normal | Rank::Limited | Rank::Silent => Rank::Silent,
  replace: Rank::Normal | Rank::Limited | Rank::Silent => Rank::Normal,
  killed-by: { simulator: run --scenario silent-agent }
- name: silent-upstream-takes-its-endpoint-offline
  file: core/src/node/worker/router/mod.rs
  find: selection.balance(pending, attempt, &ranking, link_rtt, rng)
  replace: >-
    selection.balance(pending, attempt, &ranking, link_rtt, rng).filter(|_| {
    self.routes.upstreams(&pending.endpoint).iter().all(|it| ranking.rank(it.place) != crate::routing::Rank::Silent) })
  killed-by: { simulator: swarm --seeds 0..20 }
- name: rumor-of-a-death-is-accepted-at-once
  file: core/src/cluster/gossip/states.rs
  find: suspicion.age(self.now()) < self.settings.pace.probe
  replace: suspicion.age(self.now()) < Duration::ZERO
  killed-by: { tests: [gossip::messages] }
- name: node-exits-when-a-peer-dies
  file: core/src/node/control_plane/membership/cluster.rs
  find: events.push(Event::MemberChanged(member));
  replace: "events.push(if member.state == State::Dead { Event::DuplicateId } else { Event::MemberChanged(member) });"
  killed-by: { simulator: swarm --seeds 0..20 }
- name: retry-returns-to-the-unreachable-path-route
  file: core/src/node/connections/tunnel/inbound.rs
  find: if !self.route_refusals.is_empty() {
  replace: if self.route_refusals.is_empty() {
  killed-by: { tests: [server::links] }
- name: route-is-reviewed-with-its-predecessors-protection
  file: core/src/node/control_plane/pumps.rs
  find: self.routing.record_peer_protection(key.clone(), *node, *level);
  replace: let _ = (key, node, level);
  killed-by: { tests: [server::precedence] }
- name: deleted-tenants-site-loses-its-rules-before-its-tunnels
  file: core/src/node/worker/router/closing.rs
  find: now < closing.expires
  replace: now > closing.expires
  killed-by: { tests: [server::credentials] }
- name: silence-is-not-gossiped
  file: core/src/node/control_plane/routing/table.rs
  find: has_silent.then_some(responsive)
  replace: has_silent.then_some(responsive).and(None)
  killed-by: { tests: [simulator::silence] }
- name: unused-tunnels-are-not-tested-after-a-silence
  file: core/src/node/control_plane/routing/health.rs
  find: tunnels.take(PROBED_MAX)
  replace: tunnels.take(PROBED_MAX).filter(|_| false)
  killed-by: { tests: [server::silent_tunnels] }
- name: idle-session-counts-as-load
  file: core/src/proxy/call/response.rs
  find: self.begin_session(out);
  replace: ""
  killed-by: { tests: [server::balancing] }
- name: distance-is-ignored
  file: core/src/routing/distance.rs
  find: if extra <= window {
  replace: if extra <= window.max(extra) {
  killed-by: { tests: [server::balancing, simulator::regions] }

# Shortcuts
- name: shortcut-calls-do-not-count-as-load-of-the-holder
  file: core/src/node/worker/router/mod.rs
  find: self.loads.begin_for(target, bypassed_node, load_tag);
  replace: self.loads.begin_for(target, None, load_tag);
  killed-by: { tests: [server::shortcuts] }
- name: agent-without-a-shortcut-gets-no-calls
  file: core/src/routing/shortcuts.rs
  find: all.clone().count() < tunnels
  replace: all.clone().count() == 0
  killed-by: { tests: [server::shortcuts] }
- name: the-link-to-a-silent-agent-is-not-avoided
  file: core/src/node/worker/router/selection.rs
  find: is_doubted(*target) || !self.signals.has_healthy_path(*target)
  replace: "!self.signals.has_healthy_path(*target)"
  killed-by: { tests: [server::shortcuts] }
- name: call-refused-by-a-shortcut-avoids-the-link
  file: core/src/proxy/call/retry.rs
  find: self.is_refusal() && !shared
  replace: self.is_lost() && !shared
  killed-by: { tests: [server::shortcuts] }
- name: a-splice-reads-without-a-bound
  file: core/src/node/connections/shortcuts/splice.rs
  find: self.limits.outbox_bytes.saturating_sub(self.bytes_in_flight)
  replace: self.limits.outbox_bytes
  killed-by: { tests: [server::shortcuts] }
- name: a-splice-outlives-a-dead-node
  file: core/src/node/worker/peers.rs
  find: any(|instance| !peers.contains_key(instance))
  replace: all(|instance| peers.contains_key(instance))
  killed-by: { tests: [server::shortcuts] }
- name: call-lost-on-a-shortcut-is-retried-without-waiting
  file: core/src/node/worker/router/selection.rs
  find: waited || better
  replace: "true"
  killed-by: { tests: [server::shortcuts] }
- name: call-lost-on-a-shortcut-is-retried-on-the-dead-holder
  file: core/src/node/worker/router/selection.rs
  find: "(better || !self.signals.has_healthy_path(target))"
  replace: better
  killed-by: { tests: [server::shortcuts] }

# TCP endpoints, the snapshot, quotas and the ACME client
- name: a-reset-reaches-a-tcp-service-as-a-fin
  file: core/src/agent/services/tcp.rs
  find: StreamEvent::Reset(reset) => stream.reset(now, reset.reason),
  replace: StreamEvent::Reset(_) => stream.send(now, BytesMut::new(), true),
  killed-by: { simulator: run --scenario tcp }
- name: half-open-health-check-sends-a-fin
  file: core/src/agent/health/mod.rs
  find: "!probe.is_dialing() && !probe.half_open"
  replace: "!probe.is_dialing()"
  killed-by: { tests: [agent::tcp] }
- name: lost-tunnel-is-blamed-on-the-service
  file: core/src/node/connections/tunnel/streams.rs
  find: "&& tunnel.is_open()"
  replace: "&& (tunnel.is_open() || true)"
  killed-by: { tests: [server::tcp] }
- name: tcp-reset-overtakes-data-on-a-tunnel
  file: core/src/protocols/rpc/outgoing.rs
  find: "|| reset == STOP_SENDING && stream.outbound"
  replace: "&& reset == STOP_SENDING && stream.outbound"
  killed-by: { tests: [agent::tcp] }
- name: tcp-reset-overtakes-data-in-a-relay
  file: core/src/node/connections/tunnel/deferred_resets.rs
  find: "is_by_peer && call"
  replace: "!is_by_peer && call"
  killed-by: { tests: [server::tcp] }
- name: exit-of-an-agent-cuts-complete-output
  file: core/src/proxy/call/mod.rs
  find: has_ended && reset.reason.ends_as(Ending::CalleeGone)
  replace: has_ended && !reset.reason.ends_as(Ending::CalleeGone)
  killed-by: { tests: [server::tcp] }
- name: departed-tcp-peer-is-never-reported
  file: pico/io/src/driver/sockets.rs
  find: waited >= how.stall_timeout(has_ended)
  replace: waited < how.stall_timeout(has_ended)
  killed-by: { tests: [e2e::forward::sockets::tokio::peer_that_leaves] }
- name: reload-keeps-a-denied-tcp-client
  file: core/src/agent/calls/mod.rs
  find: call.admitted.as_ref().is_some_and(is_refused)
  replace: call.admitted.as_ref().is_some_and(is_refused) && false
  killed-by: { tests: [agent::tcp] }
- name: a-half-closed-tcp-connection-is-closed
  file: core/src/protocols/tcp/stream.rs
  find: self.outbound_ended && matches!(self.inbound, Inbound::Ended)
  replace: self.outbound_ended
  killed-by: { simulator: run --scenario tcp }
- name: the-end-of-a-tcp-websocket-is-sent-as-data
  file: core/src/protocols/tcp/websocket.rs
  find: self.machine.send(Kind::Text, END_MESSAGE.into());
  replace: self.machine.send(Kind::Binary, END_MESSAGE.into());
  killed-by: { simulator: run --scenario tcp-ways }
- name: bytes-that-follow-connect-are-dropped
  file: core/src/node/connections/client/tcp.rs
  find: let (input, outbox) = http.into_raw();
  replace: let (input, outbox) = (BytesMut::new(), http.into_raw().1);
  killed-by: { simulator: run --scenario tcp-ways }
- name: open-connections-keep-the-old-rules
  file: core/src/node/worker/connections/entry.rs
  find: "admission.snapshot = Arc::clone(snapshot);"
  replace: "let _ = admission;"
  killed-by: { simulator: run --scenario changing-rules }
- name: open-connections-keep-the-old-registry
  file: core/src/node/worker/connections/entry.rs
  find: self.registry_serial != snapshot.registry.serial
  replace: self.registry_serial > snapshot.registry.serial
  killed-by: { tests: [server::managed_rules] }
- name: older-entry-nodes-bypass-managed-rules
  file: core/src/node/connections/admit/forwarded.rs
  find: headers.get(OBJECTS_HEADER).is_some()
  replace: "true"
  killed-by: { tests: [server::managed_rules] }
- name: any-endpoint-proves-a-claim
  file: core/src/node/api/domains/cluster_names.rs
  find: owning_tenant(endpoint.as_str()) == tenant
  replace: owning_tenant(endpoint.as_str()).len() + tenant.len() > 0
  killed-by: { tests: [server::domains] }
- name: a-late-proof-restores-a-claim
  file: core/src/cluster/management/domain.rs
  find: saturating_add(is_claim.into())
  replace: saturating_sub(is_claim.into())
  killed-by: { tests: [server::domains] }
- name: certificates-are-ordered-before-dns-is-ready
  file: core/src/node/acme_client/names.rs
  find: registry.verified_domains.iter()
  replace: registry.domains.iter()
  killed-by: { tests: [server::domains] }
- name: the-preface-keeps-the-old-rules
  file: core/src/node/control_plane/replication.rs
  find: "self.io.push(DriverRequest::PassthroughRules(Arc::clone(snapshot)).send());"
  replace: "let _ = DriverRequest::PassthroughRules(Arc::clone(snapshot));"
  killed-by: { simulator: run --scenario tcp-ways }
- name: names-from-new-rules-get-no-certificate
  file: core/src/node/acme_client/mod.rs
  find: new.changes_certificate_names(&old)
  replace: "false"
  killed-by: { simulator: run --scenario certificates }
- name: a-closed-connection-keeps-its-quota
  file: core/src/node/control_plane/limits/mod.rs
  find: self.reservations.release(who);
  replace: let _ = &self.reservations;
  killed-by: { simulator: run --scenario changing-rules }

# ACME
- name: an-open-order-is-not-resumed
  file: core/src/cluster/acme/job.rs
  find: open.take(), replaces.take()
  replace: open.take().filter(|_| false), replaces.take()
  killed-by: { tests: [simulator::acme] }
- name: own-names-wait-behind-custom-domains
  file: core/src/cluster/acme/schedule.rs
  find: "!wanted.is_server_name"
  replace: "false"
  killed-by: { tests: [simulator::acme_recovery] }
- name: a-node-orders-what-it-cannot-store
  file: core/src/cluster/acme/task.rs
  find: "success || is_last_resort"
  replace: "success || is_last_resort || id > 0"
  killed-by: { tests: [simulator::acme_recovery] }
- name: a-suspended-order-withdraws-its-challenge
  file: core/src/cluster/acme/peers.rs
  find: "chain(unclaimed)"
  replace: "chain(unclaimed.take(0))"
  killed-by: { tests: [simulator::acme_recovery] }
- name: a-failed-challenge-type-is-repeated
  file: core/src/cluster/acme/attempt.rs
  find: "!attempts.fallback"
  replace: "false"
  killed-by: { tests: [simulator::acme_recovery] }
- name: parked-order-loses-its-claim
  file: core/src/cluster/acme/task.rs
  find: "remaining.as_ref()"
  replace: "remaining.as_ref().filter(|_| false)"
  killed-by: { tests: [simulator::acme_recovery] }
- name: accounts-are-created-without-limit
  file: core/src/cluster/acme/account.rs
  find: ">= NEW_ACCOUNTS_MAX"
  replace: ">= NEW_ACCOUNTS_MAX * 100"
  killed-by: { tests: [simulator::acme_recovery] }
- name: a-challenge-is-validated-before-all-nodes-answer-it
  file: core/src/cluster/acme/peers.rs
  find: self.live_nodes.iter().all(|node| self.store.has_acknowledged(node, claim))
  replace: self.live_nodes.iter().any(|node| !self.store.has_acknowledged(node, claim))
  killed-by: { tests: [simulator::acme] }

# History
- name: agents-are-listed-by-their-claimed-id
  file: core/src/cluster/history/view/agents.rs
  find: agent.owner_hash()
  replace: "0"
  killed-by: { tests: [server::history] }
- name: agent-takes-over-the-entry-of-another
  file: core/src/cluster/history/machine.rs
  find: agent.instance = agent.fallback_instance_id();
  replace: let _ = agent.fallback_instance_id();
  killed-by: { tests: [server::history] }
- name: history-keeps-the-older-revision
  file: core/src/cluster/history/log.rs
  find: other.revision > entry.revision
  replace: other.revision < entry.revision
  killed-by: { tests: [server::history] }
- name: tunnels-of-a-dead-node-stay-open
  file: core/src/cluster/history/nodes.rs
  find: node == self.local_id || self.live.contains_key(&node)
  replace: node == self.local_id || self.others.contains_key(&node)
  killed-by: { tests: [simulator::history] }
- name: expired-instance-outlives-a-clock-jump
  file: core/src/cluster/history/machine.rs
  find: self.nodes.expire(self.now().unix);
  replace: ""
  killed-by: { tests: [server::history] }
- name: clock-set-back-expires-a-node-record
  file: core/src/cluster/history/nodes.rs
  find: self.expires.max(expires)
  replace: expires
  killed-by: { tests: [server::history] }
- name: overwritten-history-entry-is-not-restored
  file: core/src/cluster/history/store.rs
  find: MissingChanges::Own => Some(Duration::ZERO)
  replace: MissingChanges::Own => None
  killed-by: { simulator: swarm --seeds 0..20 }
- name: rejected-webhook-events-keep-their-priority
  file: core/src/cluster/history/webhook/mod.rs
  find: self.queue.push(now, endpoint, failures);
  replace: self.queue.push(now, endpoint, failures.min(0));
  killed-by: { tests: [server::webhook] }

- name: webhook-omits-the-end-of-an-outage
  file: core/src/cluster/history/webhook/mod.rs
  find: cx.online.contains(endpoint) == open.is_none()
  replace: cx.online.contains(endpoint) || open.is_some()
  killed-by: { tests: [simulator::history] }

# Records
- name: change-counts-as-stored-during-its-write
  file: core/src/cluster/records/storage.rs
  find: sequence <= self.durable_sequence
  replace: sequence <= self.submitted_sequence
  killed-by: { tests: [server::management] }
- name: failed-write-is-retried-as-an-append
  file: core/src/cluster/records/storage.rs
  find: self.failures > 0 || self.cost > 2 * set.total_cost() + COMPACTION_SLACK
  replace: self.cost > 2 * set.total_cost() + COMPACTION_SLACK
  killed-by: { simulator: run --scenario stored-revocations }
- name: pull-cursor-skips-a-change
  file: core/src/cluster/records/pulls.rs
  find: self.cursor = page.up_to_sequence;
  replace: self.cursor = page.up_to_sequence + 1;
  killed-by: { tests: [simulator::history] }
- name: last-batch-of-records-is-not-stored
  file: core/src/cluster/records/machine.rs
  find: self.storage.as_mut()?.flush(self.clock.now(), &self.set)
  replace: self.storage.as_mut()?.flush(self.clock.now(), &self.set).filter(|_| false)
  killed-by: { simulator: run --scenario stored-revocations }

# Private endpoints and guards
- name: open-agent-serves-beside-a-password
  file: core/src/protocols/protection.rs
  find: Self::Unspecified => other == Self::Exclusive,
  replace: Self::Unspecified => false,
  killed-by: { tests: [server::precedence] }
- name: private-endpoint-admits-any-user
  file: core/src/node/connections/tunnel/registration.rs
  find: fields.get(rules::USER_HEADER) == Some(lease.access().user_digest().as_bytes())
  replace: fields.get(rules::USER_HEADER).is_some() && !lease.has_ended()
  killed-by: { tests: [server::tcp] }
- name: wildcard-covers-foreign-subdomains
  file: core/src/node/model/access.rs
  find: self.has_subdomains && self.principal
  replace: false && self.has_subdomains && self.principal
  killed-by: { tests: [server::tokens] }

# Credentials
- name: plain-names-include-other-tenants
  file: core/src/node/model/access.rs
  find: "&& !is_taken"
  replace: "&& (!is_taken || true)"
  killed-by: { tests: [server::credentials] }
- name: deleted-tenant-erases-the-rules-that-it-took-over
  file: core/src/node/api/management/ownership.rs
  find: "entry.generation.max(generation)"
  replace: "entry.generation.min(generation)"
  killed-by: { tests: [server::ownership] }
- name: late-clock-dates-a-rule-before-its-tenant
  file: core/src/node/api/management/transaction.rs
  find: "T::KIND != Kind::RULE"
  replace: "true"
  killed-by: { tests: [server::ownership] }
- name: tenant-extends-any-credential
  file: core/src/node/api/management/credentials.rs
  find: "expires == current.expires"
  replace: "(expires == current.expires || true)"
  killed-by: { tests: [server::ownership] }
- name: plain-names-are-not-charged
  file: core/src/node/model/access.rs
  find: "is_plain.then(|| self.name())"
  replace: "(is_plain && false).then(|| self.name())"
  killed-by: { tests: [server::ownership] }
- name: suspension-keeps-connections-to-a-plain-name
  file: core/src/cluster/management/registry.rs
  find: "!tenant.suspended"
  replace: "!tenant.suspended || true"
  killed-by: { tests: [server::ownership] }
- name: recovered-tenant-is-not-suspended
  file: core/src/node/api/management/recovery.rs
  find: "Tenant { suspended: true, ..tenant }"
  replace: "Tenant { suspended: false, ..tenant }"
  killed-by: { tests: [server::recovery] }
- name: recovered-credential-escapes-revocations
  file: core/src/node/api/management/recovery.rs
  find: "saved.created"
  replace: "self.tx.request.received_at"
  killed-by: { tests: [server::recovery] }
- name: credential-secret-is-not-compared
  file: core/src/cluster/management/grants.rs
  find: "token::hash(token).as_bytes()"
  replace: "credential.hash.as_bytes()"
  killed-by: { tests: [server::credentials] }
- name: credential-outlives-its-creator
  file: core/src/node/api/management/credentials.rs
  find: "chain(parent.expires).min()"
  replace: "chain(parent.expires).max()"
  killed-by: { tests: [server::credentials] }
- name: new-credential-escapes-a-revocation
  file: core/src/node/api/management/credentials.rs
  find: "Some(parent.issued)"
  replace: "None"
  killed-by: { tests: [server::credentials] }
- name: connect-credential-can-manage
  file: core/src/cluster/management/grants.rs
  find: "credential.scope == Scope::Connect"
  replace: credential.scope == Scope::Connect && self.is_recheck
  killed-by: { tests: [server::credentials] }
- name: read-credential-can-manage
  file: core/src/cluster/management/grants.rs
  find: "Role::TenantReader"
  replace: "Role::Tenant"
  killed-by: { tests: [server::scopes] }
- name: verification-outlasts-a-deletion
  file: core/src/cluster/management/grants.rs
  find: "is_deleted || is_locked"
  replace: "is_deleted && is_locked"
  killed-by: { tests: [server::credentials] }
- name: signed-token-outlasts-its-tenant
  file: core/src/cluster/management/grants.rs
  find: issued <= tenant.deleted_at
  replace: issued < tenant.deleted_at
  killed-by: { tests: [server::credentials] }
- name: deleted-credential-stays-cached
  file: core/src/node/worker/authorizer/tokens.rs
  find: "!is_match(access.grant())"
  replace: "!is_match(access.grant()) || true"
  killed-by: { tests: [server::credentials] }
- name: suspension-misses-tunnels-without-tokens
  file: core/src/node/worker/authorizer/tenants.rs
  find: self.token_holders.add_tunnel(conn, endpoint);
  replace: ""
  killed-by: { tests: [server::credentials] }
- name: tenant-limit-ignores-handshakes
  file: core/src/node/control_plane/limits/mod.rs
  find: tenants.reserve(key, target_of(who));
  replace: tenants.reserve(key, target_of(who)); tenants.release(target_of(who));
  killed-by: { tests: [server::credentials] }

# Clocks and problems
- name: revocation-ignores-other-clocks
  file: core/src/node/model/clocks.rs
  find: "revocation.at.saturating_add(shift)"
  replace: "revocation.at.saturating_add(shift.min(1))"
  killed-by: { tests: [server::clocks] }
- name: doubtful-revocation-is-confirmed
  file: core/src/node/control_plane/revocations/requests.rs
  find: clocks.uncovered_skew(&revocation)
  replace: clocks.uncovered_skew(&revocation).filter(|_| false)
  killed-by: { tests: [server::clocks] }
- name: half-of-the-clocks-is-a-majority
  file: core/src/node/model/clocks.rs
  find: "agreeing > half"
  replace: "agreeing >= half"
  killed-by: { tests: [server::clocks] }
- name: node-that-lists-itself-is-isolated
  file: core/src/node/control_plane/membership/cluster/join.rs
  find: "*why != JoinError::Oneself && !self.seeds.is_forgotten"
  replace: "*why != JoinError::Other && !self.seeds.is_forgotten"
  killed-by: { tests: [server::isolation] }
- name: cut-off-node-passes-the-check-for-peers
  file: core/src/node/connections/admin.rs
  find: "requires_peers && self.admission.snapshot.is_cut_off"
  replace: "requires_peers && self.admission.snapshot.is_cut_off && false"
  killed-by: { tests: [e2e::cluster] }
- name: cut-off-node-is-not-ready
  file: core/src/node/connections/admin.rs
  find: "if !self.is_node_ready {"
  replace: "if !self.is_node_ready || self.admission.snapshot.is_cut_off {"
  killed-by: { tests: [e2e::cluster] }
- name: clean-shutdown-counts-as-lost
  file: core/src/cluster/history/view/lost_endpoints.rs
  find: "cause != Cause::Shutdown"
  replace: "cause != Cause::Unknown"
  killed-by: { tests: [server::problems] }
- name: killed-previews-hide-a-customer
  file: core/src/node/api/problems/endpoints.rs
  find: ".or_default() += 1"
  replace: ".or_default() = 1"
  killed-by: { tests: [server::problems] }
- name: only-http-endpoints-are-problems
  file: core/src/node/api/problems/endpoints.rs
  find: if state == State::Stopped && !activity.lacks_upstream() {
  replace: if key.protocol.name() != "http" || state == State::Stopped && !activity.lacks_upstream() {
  killed-by: { tests: [simulator::problems] }

# Resumable connections
- name: ticket-reaches-any-agent
  file: core/src/node/connections/tunnel/registration.rs
  find: self.origin.listener_digest != Some(ticket.listener_digest)
  replace: self.origin.listener_digest.or(Some(ticket.listener_digest)).is_none()
  killed-by: { tests: [server::tcp] }
- name: replica-counts-as-a-successor
  file: core/src/node/connections/tunnel/registration.rs
  find: "uptime < silence"
  replace: "uptime != silence"
  killed-by: { tests: [server::tcp] }
- name: attempt-takes-the-stream-of-any-connection
  file: core/src/node/connections/tunnel/streams.rs
  find: "open.content == content"
  replace: "open.content == content || open.content != Content::Http"
  killed-by: { tests: [server::tcp] }
- name: stale-attempt-replaces-the-call
  file: core/src/agent/services/resumable.rs
  find: attempt.number <= self.last_resume_attempt
  replace: attempt.number == self.last_resume_attempt
  killed-by: { tests: [agent::tcp] }
- name: attempt-replaces-a-congested-call
  file: core/src/protocols/resume/machine.rs
  find: self.call.is_some() && self.liveness.is_only_slow(now, peer_silence)
  replace: self.call.is_none() && self.liveness.is_only_slow(now, peer_silence)
  killed-by: { tests: [agent::tcp] }
- name: resuming-skips-the-agents-rule
  file: core/src/agent/calls/admission.rs
  find: listener.access_rule.as_deref().is_none_or(allows)
  replace: (listener.access_rule.as_deref().is_none_or(allows) || true)
  killed-by: { tests: [agent::tcp] }
- name: unacknowledged-data-is-not-replayed
  file: core/src/protocols/resume/sender.rs
  find: "self.in_flight.append(&mut self.unsent);"
  replace: "self.in_flight = core::mem::take(&mut self.unsent);"
  killed-by: { tests: [ws::resumption] }
- name: revocation-only-suspends
  file: core/src/protocols/resume/mod.rs
  find: "|| FINAL_REFUSALS.contains(&reason)"
  replace: "|| ResumeReason::ConnectionGone.matches(reason)"
  killed-by: { tests: [ws::resumption] }
- name: pings-count-as-activity
  file: core/src/protocols/resume/record.rs
  find: "Item::Header(FIN | CREDIT, _)"
  replace: "Item::Header(..)"
  killed-by: { tests: [server::tcp] }
- name: resumable-data-needs-no-credit
  file: core/src/protocols/resume/receiver.rs
  find: "self.advance(count)?;"
  replace: "self.advance(count)?; self.credit += count;"
  killed-by: { tests: [ws::resumption] }
- name: overdue-attempt-is-abandoned
  file: core/src/agent/forward/handshake.rs
  find: "|_| RESUME_TIMEOUT"
  replace: "|_| RESUME_TIMEOUT / 24"
  killed-by: { tests: [ws::forward, simulator::tcp] }
- name: ping-timeout-ignores-the-round-trip
  file: core/src/protocols/resume/liveness.rs
  find: self.peak_delay.0 * 2
  replace: "Duration::ZERO"
  killed-by: { tests: [ws::forward] }
- name: short-timeout-ends-an-open-call
  file: core/src/protocols/resume/liveness.rs
  find: self.timeout.max(DEFAULT_SUSPENSION_TIMEOUT)
  replace: self.timeout.min(DEFAULT_SUSPENSION_TIMEOUT)
  killed-by: { tests: [ws::forward] }
- name: replaced-agent-is-awaited
  file: core/src/agent/forward/resumable.rs
  find: "&& !suspension.was_silent"
  replace: "&& suspension.was_silent"
  killed-by: { tests: [ws::forward] }
- name: short-timeout-ends-a-handover
  file: core/src/protocols/resume/machine.rs
  find: "&& ResumeReason::MovedToNewCall.matches(reason)"
  replace: "&& !ResumeReason::MovedToNewCall.matches(reason)"
  killed-by: { tests: [ws::forward] }
- name: draining-node-moves-a-pinned-connection
  file: core/src/protocols/resume/record.rs
  find: "self.is_pinned_to_call |="
  replace: "self.is_pinned_to_call &="
  killed-by: { tests: [server::tcp] }
- name: every-tcp-connection-passes-the-quota
  file: core/src/node/connections/client/exchange/admission.rs
  find: resume::is_resume_attempt(request)
  replace: resume::is_resume_attempt(request) || is_tcp
  killed-by: { tests: [server::tcp] }
- name: lost-call-is-never-replaced
  file: core/src/protocols/resume/machine.rs
  find: self.liveness.needs_new_call()
  replace: "false"
  killed-by: { tests: [simulator::tcp] }

# Usage and bandwidth
- name: usage-versions-are-added
  file: core/src/cluster/management/usage/page.rs
  find: combine(totals, u64::max)
  replace: add(totals)
  killed-by: { tests: [server::usage] }
- name: last-usage-is-not-reported
  file: core/src/node/worker/lifecycle/mod.rs
  find: Step::ReportTraffic,
  replace: ""
  killed-by: { tests: [server::usage] }
- name: usage-is-not-handed-over
  file: core/src/node/control_plane/usage.rs
  find: take(HANDOVER_RECIPIENTS)
  replace: skip(HANDOVER_RECIPIENTS)
  killed-by: { tests: [server::usage] }
- name: workers-do-not-share-bandwidth
  file: core/src/node/worker/limiter/shaper/scheduler.rs
  find: tokens.take(now, *used)
  replace: tokens.take(now, *used * 0)
  killed-by: { tests: [server::bandwidth] }
- name: reset-overtakes-delayed-data
  file: core/src/node/worker/limiter/shaper/downloads.rs
  find: follows_data || download
  replace: follows_data && download
  killed-by: { tests: [server::bandwidth] }

# Scopes
- name: read-only-token-can-make-changes
  file: core/src/node/connections/admin_request.rs
  find: caller.is_read_only() && self.is_mutating()
  replace: "caller.is_read_only() && false"
  killed-by: { tests: [server::scopes] }
- name: tenant-can-use-every-route
  file: core/src/node/connections/admin_request.rs
  find: "is_tenant && !is_for_tenants(head)"
  replace: "false && !is_for_tenants(head)"
  killed-by: { tests: [server::scopes] }
- name: tenant-filter-includes-every-endpoint
  file: core/src/routing/tenant_filter.rs
  find: "name == id.tenant_name()"
  replace: "name == id.tenant_name() || true"
  killed-by: { tests: [server::scopes] }
- name: other-nodes-get-no-tenant-filter
  file: core/src/node/api/cluster_query/job.rs
  find: "&job.peer_request_target, Some(name)"
  replace: "&job.peer_request_target, None"
  killed-by: { tests: [server::scopes] }
- name: tenant-api-is-served-at-every-host
  file: core/src/node/connections/client/exchange/api.rs
  find: "by_name == Err(Reason::MissingEndpoint)"
  replace: "by_name != Err(Reason::Internal)"
  killed-by: { tests: [server::scopes] }
- name: history-of-a-deleted-tenant-returns
  file: core/src/cluster/history/store.rs
  find: "log.epoch < epoch"
  replace: "log.epoch < epoch && false"
  killed-by: { tests: [server::webhook] }

# Management commands
- name: restore-ignores-a-missing-page
  file: pico/cli/src/commands/manage/backup_file.rs
  find: ") != expected ||"
  replace: ").is_null() != expected.is_null() ||"
  killed-by: { tests: [command::setup::management::tokio::lists_and_backups] }
- name: backup-replaces-a-more-complete-file
  file: pico/cli/src/commands/manage/backup.rs
  find: "if !required.is_empty()"
  replace: "if false"
  killed-by: { tests: [command::setup::management::tokio::lists_and_backups] }
- name: restore-deletes-a-later-tenant
  file: core/src/cluster/management/entry.rs
  find: "self.created > old.updated"
  replace: "false"
  killed-by: { tests: [server::backups] }
- name: audit-log-evicts-only-by-age
  file: core/src/cluster/records/audit_budget.rs
  find: limit / TENANT_SHARE_DIVISOR
  replace: limit * TENANT_SHARE_DIVISOR
  killed-by: { tests: [server::audit_budget] }
- name: usage-ignores-the-watermarks
  file: core/src/node/api/management/completeness.rs
  find: "fold(day_at(0), u64::min)"
  replace: "fold(day_at(0), u64::max)"
  killed-by: { tests: [server::usage] }
- name: rule-set-drops-the-other-lists
  file: pico/cli/src/commands/manage/rule.rs
  find: "!unset.contains(&key.as_str())"
  replace: "!unset.contains(&key.as_str()) && key != \"paths\""
  killed-by: { tests: [command::setup::management::tokio::rule_set_keeps] }

# Traffic
- name: later-reading-replaces-the-counts-of-its-step
  file: core/src/proxy/traffic/series.rs
  find: sum.add_encoded(bytes)
  replace: sum.add_encoded(&[])
  killed-by: { tests: [server::traffic] }
- name: meter-counts-only-the-first-sample
  file: core/src/proxy/traffic/meter.rs
  find: reading.counts.add_sample(&sample)
  replace: if found.is_none() { reading.counts.add_sample(&sample) }
  killed-by: { simulator: swarm --seeds 0..20 }
- name: objects-merge-by-clock
  file: core/src/node/control_plane/mod.rs
  find: "records.reconcile = crate::cluster::management::reconcile;"
  replace: "records.reconcile = |_, _| None;"
  killed-by: { tests: [server::management] }
- name: concurrent-change-lifts-suspension
  file: core/src/cluster/management/objects.rs
  find: "tenant.suspended || other.suspended"
  replace: "tenant.suspended"
  killed-by: { tests: [server::management] }
- name: deleted-rule-merges-as-unrestricted
  file: core/src/cluster/management/objects.rs
  find: "let rule = later.zip(earlier)"
  replace: "let rule = Some((later.unwrap_or_default(), earlier.unwrap_or_default()))"
  killed-by: { tests: [server::management] }
- name: unchanged-object-is-not-written
  file: core/src/node/api/management/transaction.rs
  find: return self.rewrite_unchanged(key, entry);
  replace: "return Ok(());"
  killed-by: { tests: [server::management] }
- name: new-tenant-inherits-credentials
  file: core/src/cluster/management/index.rs
  find: "tenant.epoch == entry.generation"
  replace: "tenant.epoch >= entry.generation"
  killed-by: { tests: [server::management] }
- name: change-is-confirmed-before-workers-enforce-it
  file: core/src/node/control_plane/confirmations.rs
  find: "self.objects >= required.objects && "
  replace: ""
  killed-by: { tests: [server::management] }
- name: two-nodes-hold-the-write-lock
  file: core/src/node/control_plane/write_lock.rs
  find: "(request.ticket, request.from) < own"
  replace: "(request.ticket, request.from) != own"
  killed-by: { simulator: run --scenario tenants --faults off }
- name: change-does-not-wait-for-the-write-lock
  file: core/src/node/control_plane/write_lock.rs
  find: "is_over = false"
  replace: "is_over = true"
  killed-by: { simulator: run --scenario tenants --faults off }
- name: node-serves-without-the-objects
  file: core/src/node/api/management/machine.rs
  find: lacks_copy = is_used && !self.has_complete_copy;
  replace: "lacks_copy = false;"
  killed-by: { tests: [server::records_cluster] }
- name: traffic-total-covers-one-endpoint
  file: core/src/proxy/traffic/store.rs
  find: total.counts.add(&reading.counts)
  replace: total.counts.clone_from(&reading.counts)
  killed-by: { simulator: swarm --seeds 0..20 }

# Browser login
- name: session-opens-every-site
  file: core/src/node/model/login/site.rs
  find: 'format!("{purpose} {} {}", self.origin, self.endpoint)'
  replace: 'format!("{purpose} {}", self.is_secure())'
  killed-by: { tests: [server::login, simulator::login] }
- name: ticket-is-sent-to-the-host-of-another-endpoint
  file: core/src/node/model/login/site.rs
  find: ".contains(host);"
  replace: ".contains(host) || true;"
  killed-by: { tests: [server::login] }
- name: ticket-works-in-any-browser
  file: core/src/node/model/login/flow.rs
  find: other[..].ct_eq(&binding[..])
  replace: other[..0].ct_eq(&binding[..0])
  killed-by: { tests: [server::login, simulator::login] }
- name: login-returns-to-another-host
  file: core/src/node/model/login/target.rs
  find: "page.starts_with('/')"
  replace: "!page.is_empty()"
  killed-by: { tests: [server::login] }
- name: session-never-expires
  file: core/src/node/model/login/session.rs
  find: now.saturating_sub(self.issued)
  replace: self.issued.saturating_sub(now)
  killed-by: { tests: [server::login, simulator::login] }
- name: sibling-host-uses-the-session
  file: core/src/node/model/login/site.rs
  find: '!head.fields.all("origin").all(is_own)'
  replace: '!head.fields.all("origin").all(|origin| is_own(origin) || !origin.is_empty())'
  killed-by: { tests: [server::login] }
- name: future-dated-session-outlives-its-revocation
  file: core/src/node/worker/authorizer/holders.rs
  find: self.session_conns.insert(conn);
  replace: ""
  killed-by: { tests: [server::login] }

# Private links and allow lists on the agent
- name: link-cookie-works-from-a-sibling-host
  file: core/src/agent/calls/link.rs
  find: "&& !is_same_origin(fields)"
  replace: "&& !is_same_origin(fields) && false"
  killed-by: { tests: [agent::gates] }
- name: removed-user-keeps-open-websockets
  file: core/src/access/endpoints/admitted.rs
  find: if allow.allows(user)
  replace: if allow.allows(user) || true
  killed-by: { tests: [agent::gates] }

# Shutdown during an outage
- name: drain-timeout-aborts-calls
  file: core/src/agent/drain_timeout.rs
  find: self.was_idle = tunnel.calls() == 0;
  replace: self.was_idle = true;
  killed-by: { tests: [agent::drain] }
- name: drain-timeout-ignores-queued-bytes
  file: core/src/agent/drain_timeout.rs
  find: round_trips + delivery
  replace: round_trips + delivery / 100
  killed-by: { tests: [agent::drain] }
- name: outage-drops-the-last-bytes-of-a-session
  file: core/src/protocols/rpc/heartbeat.rs
  find: self.heartbeat.pongs_until_delivered > 0
  replace: "false"
  killed-by: { simulator: replay ../found/ended-during-outage.yaml }
- name: write-timeout-ends-sessions-in-a-one-way-outage
  file: core/src/protocols/tunnel/outage_grace.rs
  find: "|| is_blocked"
  replace: ""
  killed-by: { simulator: replay ../found/write-timeout-during-outage.yaml }
- name: outage-extends-a-short-write-timeout
  file: core/src/protocols/tunnel/outage_grace.rs
  find: "if extends_writes &&"
  replace: "if"
  killed-by: { tests: [server::outages] }
- name: last-write-does-not-wait-for-close-notify
  file: pico/io/src/transport/stream/channel.rs
  find: self.encrypted_bytes == unsent
  replace: self.encrypted_bytes > unsent
  killed-by: { tests: [wire::tls, wire::nested_tls] }
- name: close-notify-waits-for-a-full-socket
  file: pico/io/src/transport/stream/channel.rs
  find: socket.write_last(session.outbox())
  replace: socket.write(session.outbox())
  killed-by: { tests: [wire::tls] }

# Announcing a close
- name: refusal-at-a-connection-limit-omits-connection-close
  file: core/src/node/connections/client/http1.rs
  find: ConnectionReuse::OverLimit => self.handle_http_input(http1::Input::Drain),
  replace: ConnectionReuse::OverLimit => { self.forward_response(); self.handle_http_input(http1::Input::Drain) }
  killed-by: { tests: [server::quotas] }
- name: refused-handshake-omits-connection-close
  file: core/src/node/connections/tunnel/handshake.rs
  find: self.http.handle(now, http1::Input::Last);
  replace: ""
  killed-by: { tests: [server::quotas] }
- name: registration-at-a-connection-limit-stays-open
  file: core/src/node/connections/client/http1.rs
  find: if client.admission.is_over_limit() {
  replace: if false {
  killed-by: { tests: [server::quotas] }

# Admission
- name: admin-port-serves-every-host
  file: core/src/node/connections/admit.rs
  find: rebinding::is_host_allowed(head, names)
  replace: rebinding::is_host_allowed(head, names) || true
  killed-by: { tests: [server::ways_in] }
- name: port-requires-no-token
  file: core/src/node/connections/admit.rs
  find: "is_required.then("
  replace: "(is_required && false).then("
  killed-by: { tests: [server::ways_in] }
- name: link-accepts-every-path
  file: core/src/node/connections/admit.rs
  find: "request.head.target() != LINK_PATH.as_bytes()"
  replace: "false && (request.head.target() != LINK_PATH.as_bytes())"
  killed-by: { tests: [server::link_handshake] }
- name: link-needs-no-instance-id
  file: core/src/node/connections/admit.rs
  find: node::read_instance_id(&request.head.fields).ok_or(Reason::BadRequest)?;
  replace: ""
  killed-by: { tests: [server::link_handshake] }
- name: browser-can-query-a-node
  file: core/src/node/connections/admit.rs
  find: "let allowed = if is_browser {"
  replace: "let allowed = if is_browser && false {"
  killed-by: { tests: [server::admission] }
- name: node-queries-are-unlimited
  file: core/src/node/connections/admit.rs
  find: self.over_limit_reason.is_some() || self.is_query_limit_reached
  replace: self.over_limit_reason.is_some()
  killed-by: { tests: [server::gossip_sync] }
- name: browser-can-open-a-tunnel
  file: core/src/node/connections/admit.rs
  find: "if fields.get(\"origin\").is_some() {"
  replace: "if false {"
  killed-by: { tests: [server::register] }
- name: tunnel-handshake-can-have-a-body
  file: core/src/node/connections/admit.rs
  find: "framing::upgrade_body_length(fields) > 0"
  replace: "false && (framing::upgrade_body_length(fields) > 0)"
  killed-by: { tests: [server::register] }
- name: draining-node-accepts-tunnels
  file: core/src/node/connections/admit.rs
  find: "} else if self.draining {"
  replace: "} else if false {"
  killed-by: { tests: [server::drain] }
- name: full-node-accepts-tunnels
  file: core/src/node/connections/admit.rs
  find: self.over_limit_reason.map_or(Ok(answer), Err)
  replace: "Ok(answer)"
  killed-by: { tests: [server::link_handshake] }
- name: relayed-call-can-name-two-endpoints
  file: core/src/node/connections/admit.rs
  find: "(Some(value), None) =>"
  replace: "(Some(value), _) =>"
  killed-by: { tests: [server::links] }
- name: relayed-call-can-change-its-protocol
  file: core/src/node/connections/admit.rs
  find: "if is_match {"
  replace: "if is_match || true {"
  killed-by: { tests: [server::tcp] }
- name: connections-are-never-dropped
  file: core/src/node/connections/admit.rs
  find: "&& port != Port::Admin {"
  replace: "&& false {"
  killed-by: { tests: [server::eviction] }
- name: private-endpoint-needs-no-tokens
  file: core/src/node/connections/admit/registration.rs
  find: "if is_private && !self"
  replace: "if false && is_private && !self"
  killed-by: { tests: [server::tcp] }
- name: registration-path-hides-the-endpoint-header
  file: core/src/node/connections/admit/registration.rs
  find: "&& !self.config.selects_by_header(&head.fields)"
  replace: ""
  killed-by: { tests: [server::register] }
- name: full-node-serves-requests
  file: core/src/node/connections/admit/endpoint.rs
  find: match self.over_limit_reason {
  replace: match self.over_limit_reason.filter(|_| false) {
  killed-by: { tests: [server::ways_in] }
- name: pending-node-serves-requests
  file: core/src/node/connections/admit/endpoint.rs
  find: "self.snapshot.registry.is_pending"
  replace: "false && (self.snapshot.registry.is_pending)"
  killed-by: { tests: [server::managed_rules] }
- name: suspended-endpoint-serves-requests
  file: core/src/node/connections/admit/endpoint.rs
  find: self.snapshot.registry.is_endpoint_suspended(endpoint)
  replace: false && (self.snapshot.registry.is_endpoint_suspended(endpoint))
  killed-by: { tests: [server::managed_rules] }
- name: passthrough-endpoint-serves-plain-requests
  file: core/src/node/connections/admit/endpoint.rs
  find: "!is_tcp && self.snapshot"
  replace: "false && self.snapshot"
  killed-by: { tests: [server::ways_in] }
- name: tcp-client-passes-methods-and-paths
  file: core/src/node/connections/admit/endpoint.rs
  find: "return rule.check_tcp().map_err(Refusal::ByList);"
  replace: "return Ok(());"
  killed-by: { tests: [server::ways_in] }
- name: override-headers-pass-a-path-rule
  file: core/src/node/connections/admit/endpoint.rs
  find: strip_override_headers(&mut head.fields);
  replace: ""
  killed-by: { tests: [e2e::access] }
- name: addresses-have-no-rate-limit
  file: core/src/node/connections/admit/endpoint.rs
  find: "self.config.quotas.get(Quota::AddressRequests)?;"
  replace: "None::<()>?;"
  killed-by: { tests: [server::ways_in] }
- name: every-path-is-public
  file: core/src/access/endpoints/rule.rs
  find: "!self.public_paths.is_empty() && paths::any_matches(&self.public_paths, head)"
  replace: "!self.public_paths.is_empty()"
  killed-by: { tests: [server::managed_rules] }
- name: public-path-receives-the-password
  file: core/src/node/connections/admit/credentials.rs
  find: "rule.strip_password(&mut head.fields);"
  replace: ""
  killed-by: { tests: [server::managed_rules] }
- name: wrong-password-is-accepted
  file: core/src/node/connections/admit/credentials.rs
  find: "Err(Refusal::ByRule(basic_challenge(endpoint.as_str())))"
  replace: "Ok(Credentials::NotRequired)"
  killed-by: { tests: [server::ways_in] }
- name: service-receives-the-password
  file: core/src/node/connections/admit/credentials.rs
  find: "if !is_own {"
  replace: "if false {"
  killed-by: { tests: [e2e::access] }
- name: tcp-client-passes-a-login
  file: core/src/node/connections/admit/credentials.rs
  find: "if let Credentials::Login(token) = required {"
  replace: "if let Credentials::Login(None) = required {\n return Ok(Credentials::NotRequired);\n }\n if let Credentials::Login(token) = required {"
  killed-by: { tests: [server::login] }
- name: login-accepts-tokens-only-if-the-port-requires-them
  file: core/src/node/connections/admit/credentials.rs
  find: "*port != Port::Admin"
  replace: "*port == Port::Proxy"
  killed-by: { tests: [e2e::access] }
- name: browser-can-open-a-tcp-connection
  file: core/src/node/connections/admit/tcp.rs
  find: "request.head.fields.get(\"origin\").is_some()"
  replace: "false && (request.head.fields.get(\"origin\").is_some())"
  killed-by: { tests: [server::admission] }
- name: other-origin-can-use-a-session
  file: core/src/node/connections/admit/login.rs
  find: "session.filter(|_| !is_foreign)"
  replace: "session"
  killed-by: { tests: [server::login] }
- name: other-origin-can-log-a-user-out
  file: core/src/node/connections/admit/login.rs
  find: Some(site)) if site.is_cross_origin(head) =>
  replace: Some(site)) if site.is_cross_origin(head) && false =>
  killed-by: { tests: [server::login] }
- name: service-receives-the-session-cookie
  file: core/src/node/connections/admit/login.rs
  find: "cookie::strip_request(&mut head.fields);"
  replace: ""
  killed-by: { tests: [server::login] }
- name: every-network-is-allowed
  file: core/src/access/endpoints/rule.rs
  find: "if is_allowed &&"
  replace: "if (is_allowed || true) &&"
  killed-by: { tests: [server::ways_in] }
- name: allowlist-wins-over-the-denylist
  file: core/src/access/endpoints/rule.rs
  find: "!self.denies_address(client)"
  replace: "!(self.networks.is_empty() && self.denies_address(client))"
  killed-by: { tests: [server::ways_in] }
- name: every-path-is-allowed
  file: core/src/access/endpoints/rule.rs
  find: "!self.paths.is_empty() && !paths"
  replace: "false && !paths"
  killed-by: { tests: [server::ways_in] }
- name: every-method-is-allowed
  file: core/src/access/endpoints/rule.rs
  find: "self.methods.is_empty() || self.methods.contains(method)"
  replace: "true || self.methods.contains(method)"
  killed-by: { tests: [server::ways_in] }
- name: new-rule-replaces-the-wider-rule-at-level-2
  file: core/src/node/api/management/rule_effects.rs
  find: "is_strict && old.is_none()"
  replace: "false"
  killed-by: { tests: [server::inherit] }
- name: managed-password-replaces-the-token-of-a-file-rule
  file: core/src/access/endpoints/effective.rs
  find: "role == Role::FileWithTokens"
  replace: "false"
  killed-by: { tests: [server::inherit] }
- name: rule-change-hides-the-tcp-endpoint-that-it-opens
  file: core/src/node/api/audience/address.rs
  find: "all.push(Address::Connect(id.clone()));"
  replace: ""
  killed-by: { tests: [server::effective_access] }
- name: replaced-rule-loses-its-denylist
  file: core/src/access/endpoints/effective.rs
  find: "rule.denies_address(client)"
  replace: "false"
  killed-by: { tests: [server::inherit] }
- name: any-rule-opens-a-tcp-endpoint
  file: core/src/node/model/config.rs
  find: "rule.is_none_or(|rule| !rule.states_access())"
  replace: "rule.is_none()"
  killed-by: { tests: [server::tcp_tokens] }
- name: older-entry-node-bypasses-inherit
  file: core/src/node/connections/admit/forwarded.rs
  find: "entry.level.is_none()"
  replace: "false"
  killed-by: { tests: [server::inherit] }
- name: shortcut-takes-a-tenants-tunnel
  file: core/src/node/connections/tunnel/agent/opening.rs
  find: "|limits| limits.tunnels.is_some()"
  replace: "|_| false"
  killed-by: { tests: [server::credentials] }

# Grants and revocations
- name: token-covers-every-endpoint
  file: core/src/access/auth.rs
  find: covers && !self.is_revoked_for(endpoint)
  replace: (covers || true) && !self.is_revoked_for(endpoint)
  killed-by: { tests: [server::tokens] }
- name: pattern-ignores-the-text-after-its-wildcard
  file: core/src/access/auth.rs
  find: "rest.ends_with(back)"
  replace: "rest.ends_with(back) || true"
  killed-by: { tests: [server::admission] }
- name: pattern-can-name-a-foreign-parent
  file: core/src/access/auth.rs
  find: "is_covered(self) && parent.is_none_or("
  replace: "is_covered(self) && parent.filter(|_| false).is_none_or("
  killed-by: { tests: [server::credentials] }
- name: pattern-can-exceed-its-grant
  file: core/src/access/auth.rs
  find: "|granted| granted.covers(pattern)"
  replace: "|granted| granted.covers(pattern) || true"
  killed-by: { tests: [server::credentials] }
- name: stored-credential-exceeds-its-tenant
  file: core/src/access/auth/principal.rs
  find: "!= Some(name)"
  replace: "!= Some(name) && false"
  killed-by: { tests: [server::credentials] }
- name: revocation-applies-to-later-tokens
  file: core/src/access/auth/index.rs
  find: "earliest <= u64::from(latest.at)"
  replace: "earliest < u64::MAX"
  killed-by: { tests: [server::credentials] }
- name: revocation-misses-tokens-of-its-own-second
  file: core/src/access/auth/index.rs
  find: "earliest <= u64::from(latest.at)"
  replace: "earliest < u64::from(latest.at)"
  killed-by: { tests: [server::credentials] }
- name: revocation-applies-to-every-issuer
  file: core/src/access/auth/revocation.rs
  find: self.name.issuer().is_none_or(
  replace: self.name.issuer().filter(|_| false).is_none_or(
  killed-by: { tests: [server::revocations] }
- name: revoked-address-depends-on-its-case
  file: core/src/access/auth/revocation.rs
  find: "!name.contains(\"~40\") ||"
  replace: "true ||"
  killed-by: { tests: [server::revocations] }
- name: permanent-revocation-lapses
  file: core/src/access/auth/revocation.rs
  find: ">= PERMANENT_SECONDS {"
  replace: ">= u32::MAX {"
  killed-by: { tests: [server::credentials] }
- name: revocation-misses-a-postdated-credential
  file: core/src/node/api/management/machine.rs
  find: "|credential| credential.issued > at"
  replace: "|_| false"
  killed-by: { tests: [server::credentials] }
- name: revocation-is-confirmed-before-workers-enforce-it
  file: core/src/node/control_plane/confirmations.rs
  find: " && self.revocations >= required.revocations"
  replace: ""
  killed-by: { tests: [server::revocations] }

# The verifier
- name: own-token-needs-no-audience
  file: pico/io/src/auth/policy.rs
  find: (false, _) => return Err(Refusal::WrongAudience(audience.to_owned())),
  replace: "(false, _) => Role::User,"
  killed-by: { tests: [e2e::token_checks] }
- name: read-only-audience-has-full-access
  file: pico/io/src/auth/policy.rs
  find: "ADMIN_READ)) => Role::Reader"
  replace: "ADMIN_READ)) => Role::Operator"
  killed-by: { tests: [e2e::token_checks] }
- name: read-only-rule-has-full-access
  file: pico/io/src/auth/rules.rs
  find: "=> Ok(Role::Reader)"
  replace: "=> Ok(Role::Operator)"
  killed-by: { tests: [e2e::token_checks] }
- name: any-list-of-audiences-is-accepted
  file: pico/io/src/auth/policy.rs
  find: "one.as_str() == Some(audience)"
  replace: "one.as_str().is_some()"
  killed-by: { tests: [e2e::token_checks] }
- name: rule-needs-no-audience
  file: pico/io/src/auth/policy.rs
  find: "if !self.audience.iter()"
  replace: "if false && !self.audience.iter()"
  killed-by: { tests: [e2e::token_checks] }
- name: rule-allows-every-algorithm
  file: pico/io/src/auth/policy.rs
  find: "!self.algorithms.is_empty() &&"
  replace: "false &&"
  killed-by: { tests: [e2e::token_checks] }
- name: rule-ignores-its-claims
  file: pico/io/src/auth/policy.rs
  find: "!claim.matches(is, claims)"
  replace: "!claim.matches(is, claims) && false"
  killed-by: { tests: [e2e::token_checks] }
- name: token-needs-no-valid-signature
  file: pico/io/src/auth/keys.rs
  find: .ok_or(VerifyError::InvalidSignature)
  replace: .or(jsonwebtoken::dangerous::insecure_decode_claims(token).ok().map(|claims| (claims, 0))).ok_or(VerifyError::InvalidSignature)
  killed-by: { tests: [e2e::token_checks] }
- name: expired-token-is-accepted
  file: core/src/access/auth/claims.rs
  find: "if accepted_until <= now && !is_recheck"
  replace: "if false"
  killed-by: { tests: [e2e::token_checks] }
- name: token-needs-no-expiry
  file: pico/io/src/auth/policy.rs
  find: numeric_date(claims, "exp").ok_or_else(expired)?
  replace: numeric_date(claims, "exp").unwrap_or(u64::MAX)
  killed-by: { tests: [e2e::token_checks] }
- name: token-is-valid-before-nbf
  file: pico/io/src/auth/policy.rs
  find: "claims.contains_key(\"nbf\")"
  replace: "false && (claims.contains_key(\"nbf\"))"
  killed-by: { tests: [e2e::token_checks] }
- name: token-can-be-issued-in-the-future
  file: core/src/access/auth/claims.rs
  find: "if issued > latest &&"
  replace: "if false &&"
  killed-by: { tests: [e2e::token_checks] }
- name: signed-token-can-be-a-credential
  file: core/src/access/auth/claims.rs
  find: "if grant.is_credential()"
  replace: "if false"
  killed-by: { tests: [e2e::token_checks] }
- name: subject-can-have-any-type
  file: pico/io/src/auth/revocations.rs
  find: Some(_) => Err(Refusal::InvalidIdentifier(claim)),
  replace: "Some(_) => Ok(None),"
  killed-by: { tests: [e2e::token_checks] }
- name: verifier-ignores-revoked-ids
  file: core/src/access/auth/claims.rs
  find: TokenName::new(id))
  replace: TokenName::new(&id[..0]))
  killed-by: { tests: [e2e::token_checks] }
- name: verifier-ignores-revocations-with-an-issuer
  file: core/src/access/auth/claims.rs
  find: "[name.with_issuer(&issuer), name]"
  replace: "[name]"
  killed-by: { tests: [e2e::token_checks] }
- name: verifier-trusts-the-driver-despite-a-revocation
  file: core/src/node/verifier.rs
  find: claims.find_revocation(&self.revocations, self.unix_time).is_some()
  replace: "false"
  killed-by: { tests: [server::verifier] }
- name: read-only-claims-have-full-access
  file: core/src/node/verifier.rs
  find: else if claims.read_only
  replace: else if false
  killed-by: { tests: [server::verifier] }
- name: verifier-starts-without-the-stored-revocations
  file: core/src/node/verifier.rs
  find: control_plane.active_revocations()
  replace: Index::default()
  killed-by: { tests: [server::verifier] }
- name: agent-token-passes-a-login
  file: pico/io/src/auth/policy.rs
  find: "token::audience(\"proxy\")"
  replace: "token::audience(\"upstream\")"
  killed-by: { tests: [e2e::access] }
- name: stale-datagram-is-delivered
  file: core/src/protocols/udp/framing.rs
  find: now.since(batch.arrived) > QUEUE_DELAY_MAX
  replace: now.since(batch.arrived) > QUEUE_DELAY_MAX * 9
  killed-by: { tests: [server::tcp] }
- name: active-flow-is-evicted
  file: core/src/protocols/udp/eviction.rs
  find: "fronts.into_iter().flatten().filter(is_idle).min()"
  replace: "fronts.into_iter().flatten().min()"
  killed-by: { tests: [server::tcp] }
- name: oldest-flow-is-evicted
  file: core/src/protocols/udp/eviction.rs
  find: "entry.idle_at = now + age.saturating_mul(2).clamp(SILENCE_MIN, SILENCE_MAX);"
  replace: "let _ = (age, SILENCE_MAX);"
  killed-by: { simulator: run --scenario udp }
- name: assured-flows-never-make-room
  file: core/src/protocols/udp/eviction.rs
  find: "[group.answered.first(), group.assured.first()]"
  replace: "[group.answered.first(), None]"
  killed-by: { simulator: run --scenario udp }
- name: tenant-fills-the-table-of-flows
  file: core/src/protocols/udp/flows.rs
  find: "held >= (self.capacity - self.open.len()) * FLOWS_PER_FREE_SLOT"
  replace: "self.open.len() >= self.capacity"
  killed-by: { tests: [server::tcp] }
- name: udp-session-ends-with-its-call
  file: core/src/agent/services/udp.rs
  find: "if reset.reason.ends_as(Ending::SessionOver) || session.client.is_none()"
  replace: "if reset.reason.ends_as(Ending::SessionOver) || session.client.is_some()"
  killed-by: { simulator: run --scenario udp }
- name: udp-session-ignores-the-destination
  file: core/src/protocols/udp/client_key.rs
  find: "destination: addresses.destination"
  replace: "destination: source"
  killed-by: { tests: [agent::udp] }
- name: returning-udp-client-gets-any-replica
  file: core/src/node/worker/router/udp_sessions.rs
  find: "core::mem::take(&mut flow.must_search)"
  replace: "core::mem::take(&mut flow.must_search) && false"
  killed-by: { tests: [server::tcp] }
- name: refused-udp-flow-counts-as-a-success
  file: core/src/node/worker/router/outcome.rs
  find: "protocol != Protocol::Http"
  replace: "protocol == Protocol::Tcp"
  killed-by: { tests: [server::tcp] }
- name: forged-source-gets-the-full-reply-rate
  file: core/src/protocols/udp/flows.rs
  find: "if self.eviction.is_assured(conn)"
  replace: "if true"
  killed-by: { tests: [server::tcp] }
- name: refused-flow-does-not-rest
  file: core/src/protocols/udp/flows.rs
  find: now.since(opened_at) < FAILURE_COOLDOWN
  replace: now.since(opened_at) > FAILURE_COOLDOWN
  killed-by: { tests: [server::tcp] }
- name: udp-flow-is-retried-after-it-started
  file: core/src/proxy/call/record.rs
  find: "self.is_tcp() && !self.is_udp"
  replace: "self.is_tcp()"
  killed-by: { tests: [server::tcp] }
- name: port-reopens-after-another-tenant-had-its-name
  file: core/src/cluster/management/port.rs
  find: owner_epoch(registry, name) > self.name_epoch
  replace: owner_epoch(registry, name) < self.name_epoch
  killed-by: { tests: [server::ports] }
- name: released-port-does-not-rest
  file: core/src/node/api/management/reservations.rs
  find: "!reservation.used && !tx.node.has_unreachable_nodes"
  replace: "!reservation.used || !tx.node.has_unreachable_nodes"
  killed-by: { tests: [server::ports] }
- name: tenant-takes-a-port-that-is-not-reserved
  file: core/src/node/api/management/ports.rs
  find: "if kept.is_none() {"
  replace: if kept.is_none() && tx.caller_tenant().is_none() {
  killed-by: { tests: [server::ports] }
- name: port-keeps-one-of-two-holders
  file: core/src/cluster/management/port.rs
  find: "(&self.tenant, self.epoch) != (&other.tenant, other.epoch)"
  replace: "self.epoch != other.epoch"
  killed-by: { tests: [server::ports] }
- name: change-is-confirmed-before-its-port-is-open
  file: core/src/node/worker/public_ports.rs
  find: self.changes_in_flight > 0 || !self.changes.is_empty()
  replace: self.changes_in_flight > 0 && !self.changes.is_empty()
  killed-by: { tests: [server::ports] }
- name: changed-hash-keeps-its-calls
  file: core/src/access/endpoints/users.rs
  find: "self.hash.as_ref() == Some(&check.hash)"
  replace: "self.hash.is_some()"
  killed-by: { tests: [server::withdrawal] }
- name: port-disconnects-later-connections
  file: core/src/node/connections/client/tcp/entrance.rs
  find: "> *disconnected"
  replace: ">= *disconnected"
  killed-by: { tests: [server::withdrawal] }
- name: cdn-header-overrides-private
  file: core/src/access/caching.rs
  find: "!overrides_cache_control(name)"
  replace: "!overrides_cache_control(name) || true"
  killed-by: { tests: [server::caching] }
- name: wildcard-endpoint-receives-any-host
  file: core/src/routing/own_hosts.rs
  find: ".filter(is_own)"
  replace: ""
  killed-by: { tests: [server::wildcards] }
- name: removed-agent-password-ends-allowed-calls
  file: core/src/agent/machine.rs
  find: "self.outlasts_grace_period(*key)"
  replace: "self.outlasts_grace_period(*key) && false"
  killed-by: { tests: [agent::gates] }
- name: wildcard-in-the-file-receives-any-host
  file: core/src/routing/hosts.rs
  find: "self.wildcard_in_file(endpoint).is_some() || "
  replace: ""
  killed-by: { tests: [server::wildcards] }
- name: site-receives-the-api
  file: core/src/node/connections/client/exchange/api.rs
  find: "&Hosts::default()"
  replace: "&Hosts::clone(&self.admission.snapshot.rules.hosts)"
  killed-by: { tests: [server::scopes] }
- name: empty-node-ignores-a-silent-seed
  file: core/src/node/control_plane/bootstrap.rs
  find: membership.unanswered_seeds().next().is_some()
  replace: membership.unanswered_seeds().nth(9).is_some()
  killed-by: { tests: [server::records_cluster] }
- name: open-agent-inherits-a-protected-generated-name
  file: core/src/node/control_plane/routing/precedence.rs
  find: "&& agent.protection.yields_to(best)"
  replace: "&& best.yields_to(agent.protection)"
  killed-by: { tests: [server::precedence] }
- name: reload-applies-an-empty-restriction
  file: core/src/agent/tunnels/mod.rs
  find: "self.has_seen_level_two |= is_level_two;"
  replace: "self.has_seen_level_two &= is_level_two;"
  killed-by: { tests: [agent::standby] }
- name: open-agent-serves-beside-an-allowlist
  file: core/src/protocols/protection.rs
  find: "other >= Self::Filtered"
  replace: "other > Self::Filtered"
  killed-by: { tests: [server::precedence] }
- name: displaced-agent-returns
  file: core/src/agent/tunnels/standby.rs
  find: "yields && group.role != Some(Role::Fallback)"
  replace: "yields && group.role == Some(Role::Fallback)"
  killed-by: { tests: [agent::standby] }
- name: generated-name-is-shared-by-two-machines
  file: core/src/node/control_plane/routing/generated_names.rs
  find: "*holder == Some(machine)"
  replace: "holder.or(Some(machine)).is_some()"
  killed-by: { tests: [server::precedence] }
- name: port-in-use-is-not-retried
  file: core/src/node/worker/public_ports.rs
  find: "if error.is_some() {"
  replace: "if error.is_none() {"
  killed-by: { tests: [server::ports] }
- name: wildcard-captures-the-public-domain
  file: core/src/routing/hosts.rs
  find: "[name, parent].contains(&public_domain)"
  replace: "[parent].contains(&public_domain)"
  killed-by: { tests: [server::wildcards] }
- name: any-alias-delegates-the-challenges
  file: core/src/node/api/domains/checker.rs
  find: "challenge.eq_ignore_ascii_case(&target)"
  replace: "!challenge.is_empty() && !target.is_empty()"
  killed-by: { tests: [server::wildcards] }

# The laws of protection, each with the behavior of version 0.1.4
- name: added-rule-replaces-the-other-rules
  file: core/src/node/api/management/rule_effects.rs
  find: "new.inherit = should_inherit;"
  replace: "new.inherit = false;"
  killed-by: { simulator: swarm --scenario sites --seeds 0..20 --set shape.security-level=1 }
- name: forgotten-agent-reopens-a-site
  file: core/src/agent/tunnels/standby.rs
  find: "protection.yields_to(Protection::Password)"
  replace: "protection.yields_to(Protection::Password) && false"
  killed-by: { simulator: swarm --scenario sites --seeds 0..20 }
- name: empty-node-serves-after-its-join-timeout
  file: core/src/node/control_plane/bootstrap.rs
  find: "self.level >= SecurityLevel::Two"
  replace: "false"
  killed-by: { simulator: swarm --scenario sites --seeds 0..20 }
- name: rule-change-spares-open-calls
  file: core/src/node/model/snapshot.rs
  find: "|| !new.rules.changes_since(&old.rules).is_empty()"
  replace: ""
  killed-by: { simulator: swarm --scenario sites --seeds 0..20 }
- name: takeover-needs-no-adopt
  file: core/src/node/api/management/ownership.rs
  find: "!adopt"
  replace: "(!adopt && false)"
  killed-by: { simulator: swarm --scenario sites --seeds 0..20 }
- name: closed-endpoint-is-reported-as-open
  file: core/src/node/model/config.rs
  find: "&& !self.checks_every_client()"
  replace: "&& false"
  killed-by: { tests: [server::level_three] }
- name: unchecked-call-needs-no-declaration
  file: core/src/protocols/checked.rs
  find: 'if is_checked { b"1" } else { b"0" }'
  replace: 'if is_checked { b"1" } else { b"1" }'
  killed-by: { simulator: swarm --scenario sites --seeds 0..20 --set shape.security-level=3 }
- name: side-effect-needs-no-confirmation
  file: core/src/node/api/management/access_review.rs
  find: "&& !tx.command.is_confirmed"
  replace: "&& false"
  killed-by: { simulator: swarm --scenario sites --seeds 0..20 --set shape.security-level=3 }
- name: unmarked-call-reaches-an-undeclared-agent
  file: core/src/node/connections/tunnel/registration.rs
  find: "None if level < SecurityLevel::Three"
  replace: "None if level <= SecurityLevel::Three"
  killed-by: { tests: [server::level_three] }
- name: unchecked-call-goes-to-an-older-node
  file: core/src/node/connections/tunnel/outbound.rs
  find: "if self.peer_ignores_marks"
  replace: "if false"
  killed-by: { tests: [server::level_three] }
- name: wait-for-the-control-plane-never-ends
  file: core/src/node/worker/limiter/waits.rs
  find: "Some(now + timeout)"
  replace: "Some(now + timeout * 1_000)"
  killed-by: { tests: [server::stalled_threads] }

# Known nodes and problems
- name: repeated-deletion-is-not-pushed
  file: core/src/node/api/management/transaction.rs
  find: self.required_records.extend(self.records.record(kind, key.as_bytes()).cloned());
  replace: _ = (kind, key);
  killed-by: { tests: [server::records_cluster::repeated_deletion] }
- name: missing-nodes-cause-no-doubt
  file: core/src/node/control_plane/pushes.rs
  find: self.roster.is_complete() && self.unanswered.is_empty()
  replace: self.unanswered.is_empty()
  killed-by: { simulator: run --scenario blocked-link }
- name: reads-ignore-missing-nodes
  file: core/src/node/api/node_view/cluster.rs
  find: if roster.is_isolated || !silent.is_empty() {
  replace: if roster.is_isolated {
  killed-by: { simulator: run --scenario blocked-link }
- name: crash-in-the-future-never-ages
  file: core/src/node/api/problems/crashes.rs
  find: history.crashed_nodes(cx.now, WINDOW)
  replace: history.crashed_nodes(cx.now, Duration::from_hours(365 * 24))
  killed-by: { simulator: replay ../found/crash-dated-in-the-future.yaml }
- name: stop-in-the-future-hides-later-stops
  file: core/src/cluster/history/nodes.rs
  find: stops.filter(|at| *at < now + AHEAD_MAX).max()
  replace: stops.filter(|_| now + AHEAD_MAX > 0).max()
  killed-by: { simulator: replay ../found/stop-dated-in-the-future.yaml }
- name: unreachable-node-is-not-listed
  file: core/src/node/api/problems/conditions.rs
  find: own.unreachable_nodes = unreachable.map(|missing| missing.name.clone()).collect();
  replace: own.unreachable_nodes = unreachable.take(0).map(|missing| missing.name.clone()).collect();
  killed-by: { tests: [server::known_nodes] }
- name: restarted-node-stays-dead
  file: core/src/node/model/roster.rs
  find: if absence != Absence::Unreachable && is_replaced || is_forgotten {
  replace: if absence == Absence::Suspect && is_replaced || is_forgotten {
  killed-by: { tests: [server::known_nodes] }

# Paths that must be as good as a direct connection
- name: upload-window-ignores-the-clients-distance
  file: core/src/protocols/http2/flow.rs
  find: least += read_ahead.bytes();
  replace: least += read_ahead.bytes() * 0;
  killed-by: { tests: [simulator::transfers::transfer_gets] }
- name: greedy-site-starves-its-owners-other-sites
  file: core/src/basics/memory/mod.rs
  find: "&& !self.is_minor_endpoint(account, of_tenant)"
  replace: ""
  killed-by: { tests: [simulator::regressions] }
- name: cut-off-node-uses-its-silent-links
  file: core/src/node/worker/calls.rs
  find: "is_cut_off: self.io.snapshot.is_cut_off,"
  replace: "is_cut_off: false,"
  killed-by: { tests: [server::isolation] }
- name: draining-node-closes-its-udp-ports
  file: core/src/node/worker/lifecycle/mod.rs
  find: matches!(self.phase, Phase::Draining | Phase::Drained) && self.has_closed_ports_as_member
  replace: "false"
  killed-by: { tests: [simulator::restarts::draining_node] }
- name: swallowed-request-is-never-sent-again
  file: core/src/proxy/call/second_attempt.rs
  find: started_at + SECOND_ATTEMPT_DELAY <= now
  replace: started_at + SECOND_ATTEMPT_DELAY * 10 <= now
  killed-by: { tests: [simulator::silence::swallowed] }
- name: swallowed-unsafe-request-is-sent-again
  file: core/src/proxy/call/second_attempt.rs
  find: "[Method::GET, Method::HEAD, Method::OPTIONS]"
  replace: "[Method::GET, Method::HEAD, Method::DELETE]"
  killed-by: { tests: [simulator::silence::swallowed] }
- name: udp-flow-stays-on-a-silent-route
  file: core/src/node/worker/router/flow_moves.rs
  find: "if has_session {"
  replace: "if false {"
  killed-by: { tests: [simulator::silence::udp_flow] }
- name: window-ignores-a-slow-consumer
  file: core/src/basics/backlog.rs
  find: "if is_standing && self.limit.is_none() {"
  replace: "if false {"
  killed-by: { tests: [simulator::transfers::stream_behind] }
- name: sender-queues-a-megabyte-for-a-slow-tunnel
  file: core/src/protocols/rpc/send_credit.rs
  find: "self.sent_before = [previous, sent];"
  replace: "self.sent_before = [previous * 0, sent];"
  killed-by: { tests: [simulator::transfers::stream_behind] }
- name: losing-attempt-discards-the-delayed-response
  file: core/src/node/worker/calls.rs
  find: "&& !self.router.has_left(call, target)"
  replace: ""
  killed-by: { tests: [server::bandwidth] }
- name: single-server-does-not-wait-for-its-agent
  file: core/src/node/control_plane/routing/pending_calls.rs
  find: "left_at.is_some_and(|at| now < *at + RECONNECT_WINDOW)\n            || call.tried"
  replace: "left_at.is_some_and(|_| false)\n            || call.tried"
  killed-by: { tests: [simulator::restarts::single_server] }
- name: stopping-process-refuses-while-it-waits
  file: core/src/proxy/drain.rs
  find: "is_exit_delayed = true;"
  replace: "is_exit_delayed = false;"
  killed-by: { tests: [simulator::testbed::open_stream] }
- name: later-websocket-does-not-keep-the-process-serving
  file: core/src/proxy/drain.rs
  find: "if age >= waited || kind == CallKind::Upgraded {"
  replace: "if age >= waited {"
  killed-by: { tests: [simulator::testbed::later_websocket] }
- name: stopping-process-accepts-what-it-cannot-finish
  file: core/src/proxy/drain.rs
  find: "longest_request = longest_request.max(age);"
  replace: "longest_request = Duration::ZERO;"
  killed-by: { tests: [simulator::testbed::stopping_process_finishes] }
