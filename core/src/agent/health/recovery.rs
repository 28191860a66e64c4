//! A temporary check of a service that has stopped answering connection attempts.
//!
//! Each call to such a service waits for the connect timeout. Reporting the service as unhealthy
//! lets all nodes and workers avoid it at once, and none of them has to probe it with real requests.

use super::options::{HealthCheck, HealthProbe};
use super::{Context, HealthChecker, Phase, State};
use crate::agent::listeners::ListenerKey;
use crate::interface::host::Fault;
use crate::interface::log_event::{HealthFailure, LogEvent};

impl HealthChecker {
    /// Treats a listener's service as unhealthy until it accepts a connection. A configured check
    /// takes precedence.
    pub(in crate::agent) fn await_recovery(
        &mut self,
        cx: &mut Context<'_>,
        key: ListenerKey,
        fault: Fault,
    ) {
        self.remove_if_recovered(cx, key);
        if self.checks.contains_key(&key) {
            return;
        }
        let timeout = self.limits.dial_timeout;
        self.add(
            cx,
            key,
            HealthCheck { timeout, healthy_threshold: 1, ..HealthCheck::new(HealthProbe::Tcp) },
        );
        let check = self.check_mut(key);
        check.state = State::Unhealthy(0);
        check.ends_on_recovery = true;
        let listener = cx.listeners.get(key);
        let endpoint = listener.endpoint.clone();
        let service = listener.backend.name.clone();
        let failure = HealthFailure::Connection(fault);
        cx.io.log(LogEvent::ServiceUnhealthy { endpoint, service, failure });
    }

    /// Removes a temporary check that has passed. Returns `true` if there was one.
    pub(super) fn remove_if_recovered(&mut self, cx: &mut Context<'_>, key: ListenerKey) -> bool {
        let has_recovered = self.checks.get(&key).is_some_and(|check| {
            check.ends_on_recovery
                && check.phase == Phase::Waiting
                && check.state == State::Healthy(0)
        });
        if has_recovered {
            self.remove(cx, key);
        }
        has_recovered
    }
}
