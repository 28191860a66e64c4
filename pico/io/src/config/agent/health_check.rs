//! The `service.health-check` keys, and their overrides in a listener.

use super::Agent;
use crate::config::key::{Key, key};
use crate::config::listener_item::ListenerItem;
use crate::config::value::{parse_count, parse_positive_duration};
use pico_core::agent::{HealthCheck, HealthProbe};

/// The configured health check of a service. Its timing can be set while it is off, because a
/// listener can turn it on.
#[derive(Clone, Debug)]
pub(super) struct ServiceHealth {
    enabled: bool,
    check: HealthCheck,
}

impl ServiceHealth {
    /// Returns `true` if `name` is one of the listener keys that [`set`](Self::set) handles.
    pub(super) fn has_key(name: &str) -> bool {
        KEYS.iter().any(|key| key.name.strip_prefix("service.") == Some(name))
    }

    /// Sets the key `name`, which is given without the prefix `service.`.
    pub(super) fn set(&mut self, name: &str, text: &str) -> Result<(), String> {
        match name {
            "health-check" => {
                let probe = parse_probe(text)?;
                self.enabled = probe.is_some();
                self.check.probe = probe.unwrap_or(HealthProbe::Tcp);
            }
            "health-check-interval" => {
                let interval = parse_positive_duration(text)?;
                if interval < HealthCheck::INTERVAL_MIN {
                    let least = HealthCheck::INTERVAL_MIN;
                    return Err(format!("expected at least {least:?}, not {text:?}"));
                }
                self.check.interval = interval;
            }
            "health-check-timeout" => self.check.timeout = parse_positive_duration(text)?,
            "health-check-failures" => {
                self.check.unhealthy_threshold = parse_count(text, THRESHOLD_MAX)?;
            }
            "health-check-successes" => {
                self.check.healthy_threshold = parse_count(text, THRESHOLD_MAX)?;
            }
            _ => unreachable!("{name} is not a health check key"),
        }
        Ok(())
    }

    /// Returns `true` if the check is an HTTP request.
    pub(super) fn is_http(&self) -> bool {
        self.check.probe != HealthProbe::Tcp
    }

    /// Returns the health check, or `None` if it is off.
    pub(super) fn to_check(&self) -> Option<HealthCheck> {
        self.enabled.then(|| self.check.clone())
    }
}

impl Agent {
    /// Sets the health check of the listener that is added next, from the agent-wide keys and the
    /// listener's own. A `tcp` listener inherits an HTTP check as a TCP check.
    pub(super) fn add_health_check(
        &mut self,
        item: &ListenerItem,
        tcp: bool,
    ) -> Result<(), String> {
        let mut health = self.health.clone();
        if tcp {
            health.check.probe = HealthProbe::Tcp;
        }
        let entries = item.entries.iter().filter(|entry| !entry.expands_to_empty);
        for entry in entries.filter(|entry| ServiceHealth::has_key(&entry.name)) {
            health.set(&entry.name, &entry.text).map_err(|why| item.value_error(entry, why))?;
            if tcp && health.is_http() {
                return Err(item.value_error(entry, NOT_FOR_TCP));
            }
        }
        let index = self.settings.listeners.len();
        self.health_checks.extend(health.to_check().map(|check| (index, check)));
        Ok(())
    }
}

impl Default for ServiceHealth {
    fn default() -> Self {
        Self { enabled: false, check: HealthCheck::new(HealthProbe::Tcp) }
    }
}

/// Parses a `health-check` value. Returns `None` for `off`.
fn parse_probe(text: &str) -> Result<Option<HealthProbe>, String> {
    match text.to_ascii_lowercase().as_str() {
        "off" => Ok(None),
        "tcp" => Ok(Some(HealthProbe::Tcp)),
        _ => HealthProbe::http(text).map(Some).ok_or_else(|| {
            format!("expected off, tcp or a percent-encoded path such as /healthz, not {text:?}")
        }),
    }
}

/// The keys for health checks.
pub(super) const KEYS: &[Key<Agent>] = &[
    key("service.health-check", "off|tcp|/PATH", "off")
        .help(
            "Check services with a TCP connection, or with a GET request for this path that \
               must get a status from 200 to 399. Nodes prefer agents whose service is healthy",
        )
        .set(|a, text| a.health.set("health-check", text)),
    key("service.health-check-interval", "DURATION", "2s")
        .help("Time from the end of one health check to the start of the next, at least 10ms")
        .set(|a, text| a.health.set("health-check-interval", text)),
    key("service.health-check-timeout", "DURATION", "2s")
        .help("Maximum time for a health check to connect and receive the response headers")
        .set(|a, text| a.health.set("health-check-timeout", text)),
    key("service.health-check-failures", "NUMBER", "3")
        .help("Number of consecutive failed health checks that make a service unhealthy")
        .set(|a, text| a.health.set("health-check-failures", text)),
    key("service.health-check-successes", "NUMBER", "2")
        .help("Number of consecutive passed health checks that make a service healthy again")
        .set(|a, text| a.health.set("health-check-successes", text)),
];

/// The error for a path as the health check of a TCP listener.
pub(super) const NOT_FOR_TCP: &str = "expected off or tcp for a TCP listener, not a path";
/// The maximum number of consecutive checks that a change of health can require.
const THRESHOLD_MAX: usize = 100;
