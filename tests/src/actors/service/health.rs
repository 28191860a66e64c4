//! The simulated service's health check path, and its behavior during a `sick` fault.

use super::Service;
use crate::actors::wire::Head;
use core::ops::Range;
use pico_core::Instant;
use pico_core::id::ConnId;

/// The path that agents request if the case has health checks.
pub const HEALTH_PATH: &str = "/healthz";
/// The error code in the responses of a sick service.
pub const SICK: &str = "sick";

impl Service {
    /// Makes the service respond with status 503 during these periods of simulation time.
    #[must_use]
    pub fn sick_during(self, sick: Vec<Range<Instant>>) -> Self {
        Self { sick, ..self }
    }

    /// Responds immediately and closes the connection, if the request is a health check or the
    /// service is sick. Returns whether it has done so.
    pub(super) fn answer_by_health(&mut self, conn: ConnId, head: &Head) -> bool {
        let now = self.actor_clock.read(self.io.clock.now());
        let (status, body) = if self.sick.iter().any(|period| period.contains(&now)) {
            ("503 Service Unavailable", format!("{{\"code\":\"{SICK}\"}}"))
        } else if head.target == HEALTH_PATH || head.method == "OPTIONS" {
            ("200 OK", "ok".to_owned())
        } else {
            return false;
        };
        let length = body.len();
        let body = if head.method == "HEAD" { "" } else { &body };
        let response = format!(
            "HTTP/1.1 {status}\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n{body}"
        );
        if let Some(connection) = self.io.conns.get_mut(conn) {
            connection.machine.outbox.put(response.as_bytes());
        }
        self.leave(conn);
        true
    }
}
