# Mutation tests: deliberate bugs in core, which show that the simulator's invariants and the law
# checkers can fail. A bug that an ordinary test detects needs no entry. `.ci/full mutants` builds
# all mutants into one copy of the source, and activates one at a time with the variable
# PICO_MUTANT.
#
# `find` must occur exactly once in `file`; leading whitespace is not part of it. It must be in the
# body of a function that returns no closure and is not called in a const context. Keep it short, so
# that it survives changes to the code around it.

# The laws of state machines and data structures
- name: received-credit-is-not-forwarded
  file: core/src/protocols/rpc/receive.rs
  find: self.emit_send_credit(id);
  replace: let _ = id;
  killed-by: { tests: [rpc::laws, rpc::calls] }
- name: credit-is-granted-twice
  file: core/src/protocols/rpc/stream.rs
  find: self.remaining_credit += owed;
  replace: self.remaining_credit += owed / 2;
  killed-by: { tests: [rpc::laws, rpc::calls] }
- name: window-accepts-one-byte-too-many
  file: core/src/protocols/rpc/stream.rs
  find: count <= self.remaining_credit
  replace: count <= self.remaining_credit + 1
  killed-by: { tests: [rpc::laws, rpc::vectors, rpc::tables] }
- name: window-accepts-one-byte-too-few
  file: core/src/protocols/rpc/stream.rs
  find: count <= self.remaining_credit
  replace: count < self.remaining_credit
  killed-by: { tests: [rpc::laws] }
- name: one-stream-too-many-is-accepted
  file: core/src/protocols/rpc/receive.rs
  find: if self.remote_calls.open >= self.limits.streams {
  replace: if self.remote_calls.open > self.limits.streams {
  killed-by: { tests: [rpc::laws, rpc::calls, rpc::vectors] }
- name: end-of-stream-overtakes-queued-data
  file: core/src/protocols/rpc/send.rs
  find: |-
    stream.pending_end = tail;
            if !stream.has_queued_data() {
  replace: |-
    stream.pending_end = tail;
            if !stream.has_queued_data() || stream.has_queued_data() {
  killed-by: { tests: [rpc::laws, rpc::calls] }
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
- name: load-balancing-ignores-the-load
  file: core/src/routing/choose.rs
  find: is_less_loaded(other, first, load)
  replace: is_less_loaded(other, first, |target| load(target).min(1))
  killed-by: { tests: [laws::data_structures] }
- name: an-upstream-that-was-removed-remains
  file: core/src/routing/routes.rs
  find: held.place != target
  replace: held.place != target || weight.is_none()
  killed-by: { tests: [laws::data_structures] }
- name: a-connection-to-a-service-serves-two-endpoints
  file: core/src/agent/services/pool.rs
  find: idle.backend == backend
  replace: idle.backend == backend || true
  killed-by: { tests: [agent::pool_laws] }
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
- name: refutation-does-not-raise-the-incarnation
  file: core/src/cluster/gossip/states.rs
  find: |-
    self.raise_incarnation(incarnation);
                self.broadcast_self();
  replace: self.broadcast_self();
  killed-by: { tests: [laws::exhaustive_gossip, gossip::hostile, gossip::cluster] }
- name: reported-death-revives-a-member
  file: core/src/cluster/gossip/states.rs
  find: State::Dead if self.members.is_live(claim.boot) => {
  replace: State::Dead if self.members.is_live(claim.boot) || true => {
  killed-by: { tests: [laws::exhaustive_gossip, gossip::messages] }
- name: state-with-an-older-incarnation-is-accepted
  file: core/src/cluster/gossip/members.rs
  find: if (incarnation, state) <= (member.incarnation, before) {
  replace: if state <= before {
  killed-by: { tests: [laws::exhaustive_gossip, gossip::hostile, gossip::cluster] }
- name: removed-member-leaves-no-tombstone
  file: core/src/cluster/gossip/members.rs
  find: self.add_tombstone(known.member);
  replace: drop(known);
  killed-by: { tests: [laws::exhaustive_gossip, gossip::hostile, gossip::cluster] }
- name: unknown-dead-member-leaves-no-tombstone
  file: core/src/cluster/gossip/members.rs
  find: self.add_tombstone(member.clone());
  replace: ""
  killed-by: { tests: [laws::exhaustive_gossip, gossip::hostile, gossip::cluster] }
- name: suspect-is-never-declared-dead
  file: core/src/cluster/gossip/states.rs
  find: self.set_member_state(instance, known.member.incarnation, State::Dead);
  replace: let _ = known;
  killed-by: { tests: [laws::exhaustive_gossip, gossip::cluster] }
- name: leave-does-not-wait-for-acknowledgment
  file: core/src/cluster/gossip/join.rs
  find: if leaving.unacknowledged.is_empty() || leaving.deadline <= now {
  replace: if leaving.attempts > 0 || leaving.deadline <= now {
  killed-by: { tests: [laws::exhaustive_gossip, gossip::cluster] }

# The simulator's invariants
- name: windows-grow-beyond-the-memory-budget
  file: core/src/protocols/rpc/flow.rs
  find: more = more.min(growth.allowance().saturating_sub(grown));
  replace: more = more.min(usize::MAX);
  killed-by: { simulator: run --scenario paused-downloads }
- name: standby-ranks-like-a-primary
  file: core/src/node/worker/router/replicas.rs
  find: (self.condition, self.tier(), Reverse(score))
  replace: (self.condition, self.tier().min(Tier::Primary), Reverse(score))
  killed-by: { tests: [simulator::replicas] }
- name: sticky-clients-are-balanced
  file: core/src/node/worker/router/replicas.rs
  find: let client = sticky_client(&candidates, fields);
  replace: let client = sticky_client(&candidates, fields).filter(|_| false);
  killed-by: { tests: [simulator::replicas] }
- name: drain-does-not-wait-for-agents
  file: core/src/node/worker/lifecycle/mod.rs
  find: "self.awaits_agents = waits;"
  replace: "self.awaits_agents &= waits;"
  killed-by: { tests: [simulator::fleet] }
- name: single-server-drains-like-a-cluster-node
  file: core/src/node/control_plane/lifecycle/mod.rs
  find: let is_single = cx.is_last_node();
  replace: let is_single = false;
  killed-by: { simulator: run --scenario single-restart }
- name: restarted-server-holds-no-requests
  file: core/src/node/control_plane/mod.rs
  find: self.routing.expect_endpoints(expected);
  replace: drop(expected);
  killed-by: { simulator: run --scenario single-restart }
- name: nodes-that-consider-each-other-dead-do-not-refute
  file: core/src/cluster/gossip/states.rs
  find: self.append(reply, &Message::Member(self.local_member.clone()));
  replace: drop(reply.free_bytes());
  killed-by: { tests: [simulator::regressions, gossip::messages] }
- name: suspicion-of-a-dead-member-is-not-corrected
  file: core/src/cluster/gossip/states.rs
  find: if !state.is_live() && stored >= incarnation {
  replace: if !state.is_live() && stored > incarnation {
  killed-by: { tests: [simulator::regressions, gossip::messages] }
- name: silent-upstream-keeps-its-rank
  file: core/src/node/worker/router/health.rs
  find: Rank::Normal | Rank::Limited | Rank::Silent => Rank::Silent,
  replace: Rank::Normal | Rank::Limited | Rank::Silent => Rank::Normal,
  killed-by: { simulator: run --scenario silent-agent }
- name: silent-upstream-takes-its-endpoint-offline
  file: core/src/node/worker/router/mod.rs
  find: selection.balance(pending, attempt, group, &ranking, link_rtt, rng)
  replace: >-
    selection.balance(pending, attempt, group, &ranking, link_rtt, rng).filter(|_| {
    self.routes.upstreams(&pending.endpoint).iter().all(|it| ranking.rank(it.place) != crate::routing::Rank::Silent) })
  killed-by: { simulator: swarm --seeds 0..20 }
- name: node-exits-when-a-peer-dies
  file: core/src/node/control_plane/membership/mod.rs
  find: events.push(Event::MemberChanged(member));
  replace: "events.push(if member.state == State::Dead { Event::DuplicateId } else { Event::MemberChanged(member) });"
  killed-by: { simulator: swarm --seeds 0..20 }
- name: silence-is-not-gossiped
  file: core/src/routing/advertisement.rs
  find: has_silent.then_some(responsive)
  replace: has_silent.then_some(responsive).and(None)
  killed-by: { tests: [simulator::silence] }
- name: distance-is-ignored
  file: core/src/routing/distance.rs
  find: if extra <= window {
  replace: if extra <= window.max(extra) {
  killed-by: { tests: [simulator::regions, node::worker::balancing] }
- name: a-reset-reaches-a-tcp-service-as-a-fin
  file: core/src/agent/services/tcp.rs
  find: StreamEvent::Reset(reset) => stream.reset(now, reset.reason),
  replace: StreamEvent::Reset(_) => stream.send(now, BytesMut::new(), true),
  killed-by: { simulator: run --scenario tcp }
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
- name: tunnels-of-a-dead-node-stay-open
  file: core/src/cluster/history/nodes.rs
  find: node == self.local_id || self.live.contains_key(&node)
  replace: node == self.local_id || self.others.contains_key(&node)
  killed-by: { tests: [simulator::history] }
- name: overwritten-history-entry-is-not-restored
  file: core/src/cluster/history/store.rs
  find: MissingChanges::Own => Some(Duration::ZERO)
  replace: MissingChanges::Own => None
  killed-by: { simulator: swarm --seeds 0..20 }
- name: webhook-omits-the-end-of-an-outage
  file: core/src/cluster/history/webhook/mod.rs
  find: cx.store.online().contains(endpoint) == open.is_none()
  replace: cx.store.online().contains(endpoint) || open.is_some()
  killed-by: { tests: [simulator::history] }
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
- name: only-http-endpoints-are-problems
  file: core/src/node/api/problems/endpoints.rs
  find: if state == State::Stopped && !activity.lacks_upstream() {
  replace: if key.protocol.name() != "http" || state == State::Stopped && !activity.lacks_upstream() {
  killed-by: { tests: [simulator::problems] }
- name: overdue-attempt-is-abandoned
  file: core/src/agent/forward/handshake.rs
  find: "|_| RESUME_TIMEOUT"
  replace: "|_| RESUME_TIMEOUT / 24"
  killed-by: { tests: [simulator::tcp, ws::forward] }
- name: lost-call-is-never-replaced
  file: core/src/protocols/resume/machine.rs
  find: self.liveness.needs_new_call()
  replace: "false"
  killed-by: { tests: [simulator::tcp] }
- name: meter-counts-only-the-first-sample
  file: core/src/proxy/traffic/meter.rs
  find: reading.counts.add_sample(&sample)
  replace: if found.is_none() { reading.counts.add_sample(&sample) }
  killed-by: { simulator: swarm --seeds 0..20 }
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
- name: traffic-total-covers-one-endpoint
  file: core/src/proxy/traffic/store.rs
  find: total.counts.add(&reading.counts)
  replace: total.counts.clone_from(&reading.counts)
  killed-by: { simulator: swarm --seeds 0..20 }
- name: session-opens-every-site
  file: core/src/node/model/login/site.rs
  find: 'format!("{purpose} {} {}", self.origin, self.endpoint)'
  replace: 'format!("{purpose} {}", self.is_secure())'
  killed-by: { tests: [simulator::login, node::connections::login] }
- name: ticket-works-in-any-browser
  file: core/src/node/model/login/flow.rs
  find: other[..].ct_eq(&binding[..])
  replace: other[..0].ct_eq(&binding[..0])
  killed-by: { tests: [simulator::login, node::connections::login] }
- name: session-never-expires
  file: core/src/node/model/login/session.rs
  find: now.saturating_sub(self.issued)
  replace: self.issued.saturating_sub(now)
  killed-by: { tests: [simulator::login, node::connections::login] }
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
- name: udp-session-ends-with-its-call
  file: core/src/agent/services/udp.rs
  find: "if reset.reason.ends_as(Ending::SessionOver) || session.client.is_none()"
  replace: "if reset.reason.ends_as(Ending::SessionOver) || session.client.is_some()"
  killed-by: { simulator: run --scenario udp }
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
  find: is_repeatable(&head.method)
  replace: (is_repeatable(&head.method) || head.method == "DELETE")
  killed-by: { simulator: swarm --scenario silent-agent --seeds 0..60 }
- name: put-and-delete-are-retried-after-they-arrived
  file: core/src/proxy/call/record.rs
  find: is_some_and(is_repeatable)
  replace: is_some_and(|method| is_repeatable(method) || method.is_idempotent())
  killed-by: { simulator: replay ../found/agent-crashes-during-writes.yaml }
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

# The laws of protection
- name: added-rule-replaces-the-other-rules
  file: core/src/node/api/management/rule_effects.rs
  find: "old.is_none_or(|old| old.inheritance()"
  replace: "old.is_some_and(|old| old.inheritance()"
  killed-by: { simulator: swarm --scenario sites --seeds 0..20 }
- name: forgotten-agent-reopens-a-site
  file: core/src/agent/tunnels/introduction.rs
  find: "protection < Protection::Password"
  replace: "protection < Protection::Password && false"
  killed-by: { tests: [agent::displacement] }
- name: empty-node-counts-as-established
  file: core/src/node/control_plane/bootstrap.rs
  find: "self.stage == BootstrapStage::Established"
  replace: "true"
  killed-by: { simulator: swarm --scenario sites --seeds 0..20 }
- name: crashed-node-serves-alone
  file: core/src/node/model/config.rs
  find: "had_peers.then_some(WaitCause::Crashed)"
  replace: "None"
  killed-by: { simulator: run --scenario missed-revocation }
- name: push-is-acknowledged-before-it-is-stored
  file: core/src/node/control_plane/confirmations.rs
  find: "records.is_stored(receipt.sequence).is_some()"
  replace: "true"
  killed-by: { simulator: replay ../found/revocations-while-one-disk-is-slow.yaml }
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
- name: unchecked-call-needs-no-declaration
  file: core/src/protocols/checked.rs
  find: 'if is_checked { b"1" } else { b"0" }'
  replace: 'if is_checked { b"1" } else { b"1" }'
  killed-by: { simulator: swarm --scenario sites --seeds 0..20 }
- name: side-effect-needs-no-confirmation
  file: core/src/node/api/management/access_review.rs
  find: "if !tx.command.is_confirmed {"
  replace: "if false {"
  killed-by: { simulator: swarm --scenario sites --seeds 0..20 }
