//! The state machine of an agent's admin port. The test plays two workers.

use bytes::BytesMut;
use pico_core::agent::Message;
use pico_core::host::{Action, Host as _, Input, Port};
use pico_core::id::{ConnId, ConnIds, Side, WorkerId};
use pico_core::internal::agent::{AdminOptions, AdminPort, Status};
use pico_core::internal::status::{BuildInfo, RenderedPage};
use pico_core::{Instant, Machine as _};
use std::time::Duration;

struct Rig {
    port: AdminPort,
    ids: ConnIds,
    now: Instant,
}

impl Rig {
    fn new() -> Self {
        let port = AdminPort::new(AdminOptions {
            worker_count: 2,
            allowed_hosts: Some(Vec::new()),
            build_info: BuildInfo::default(),
            render_metrics: |_, status, _| RenderedPage {
                kind: "text/plain",
                bytes: status.online_listeners.to_string().into(),
            },
        });
        Self { port, ids: ConnIds::new(Side::Accepted), now: Instant::ZERO }
    }

    fn accept(&mut self) -> ConnId {
        let (conn, peer) = (self.ids.issue(), ([127, 0, 0, 1], 9).into());
        self.port.handle(self.now, Input::Accepted { conn, port: Port::Admin, peer });
        conn
    }

    /// Sends a request, lets the first workers report `statuses`, and returns the status code and
    /// body of the response after at most two seconds.
    fn ask(&mut self, request: &str, host: &str, statuses: &[Status]) -> String {
        let conn = self.accept();
        let bytes = BytesMut::from(&*format!("{request} HTTP/1.1\r\nHost: {host}\r\n\r\n"));
        self.port.handle(self.now, Input::Received { conn, bytes });
        for (id, status) in (0..).zip(statuses) {
            let message = Message::Status(WorkerId(id), Box::new(status.clone()));
            self.port.handle(self.now, Input::Letter(message));
        }
        self.now = self.now + Duration::from_secs(2);
        self.port.tick(self.now);
        let pieces = self.port.outbox(conn).expect("the connection is open").pieces();
        let text: String = pieces.map(String::from_utf8_lossy).collect();
        let (head, body) = text.split_once("\r\n\r\n").expect("a response");
        format!("{} {}", &head[9..12], body.trim())
    }
}

fn online(change: fn(&mut Status)) -> Status {
    let mut status = Status::default();
    status.online_listeners = 1;
    change(&mut status);
    status
}

#[test]
fn readiness_requires_every_worker_to_be_ready_but_liveness_does_not() {
    let mut rig = Rig::new();
    assert_eq!(rig.ask("GET /ready", "a", &[online(|_| ()), online(|_| ())]), "200 ready");
    let changes: [fn(&mut Status); 5] = [
        |status| status.offline_listeners = 1,
        |status| status.rejected_listeners = 1,
        |status| status.paused = true,
        |status| status.unhealthy_services = 1,
        |status| status.draining = true,
    ];
    for change in changes {
        let statuses = [online(|_| ()), online(change)];
        assert!(rig.ask("GET /ready", "a", &statuses).starts_with("503 not ready: "));
        assert_eq!(rig.ask("GET /health?x", "a", &statuses), "200 ok");
    }
}

#[test]
fn unresponsive_worker_fails_both_probes_and_keeps_its_last_metrics() {
    let (mut rig, both) = (Rig::new(), [online(|_| ()), online(|_| ())]);
    assert_eq!(rig.ask("GET /metrics", "localhost", &both), "200 2");
    assert_eq!(rig.ask("GET /metrics", "localhost", &both[..1]), "200 2");
    assert!(rig.ask("GET /health", "a", &both[..1]).starts_with("503"));
    assert!(rig.ask("GET /ready", "a", &both[..1]).starts_with("503"));
    let finished = [online(|_| ()), online(|status| status.finished = true)];
    assert_eq!(rig.ask("GET /health", "a", &finished), "200 ok");
    assert_eq!(rig.ask("GET /health", "a", &finished[..1]), "200 ok");
}

#[test]
fn unknown_paths_methods_and_host_names_are_refused() {
    for (request, status) in
        [("GET /", "404"), ("POST /ready", "405"), ("GET /metrics", "403"), ("GET", "400")]
    {
        assert!(Rig::new().ask(request, "other.test", &[]).starts_with(status), "{request}");
    }
}

#[test]
fn idle_connections_are_limited_and_do_not_lock_out_a_probe() {
    let mut rig = Rig::new();
    for _ in 0..100 {
        rig.accept();
    }
    let actions = std::iter::from_fn(|| rig.port.poll());
    assert_eq!(actions.filter(|action| matches!(action, Action::Close(_))).count(), 36);
    assert_eq!(rig.ask("GET /health", "a", &[online(|_| ()), online(|_| ())]), "200 ok");
}
