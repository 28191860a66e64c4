//! The values of the `health-check` keys.

use crate::config::value::parse_positive_duration;
use pico_core::agent::{HealthCheck, HealthProbe};
use std::time::Duration;

/// The configured health check of a service.
#[derive(Clone, Debug)]
pub(super) struct ServiceHealth {
    /// How to check the service, or `None` if the check is off.
    pub(super) probe: Option<HealthProbe>,
    /// The rest of the check. It can be set while the check is off, because a listener can turn
    /// the check on.
    pub(super) timing: HealthCheck,
}

impl ServiceHealth {
    /// Returns `true` if the check is an HTTP request.
    pub(super) fn is_http(&self) -> bool {
        self.probe.as_ref().is_some_and(|probe| *probe != HealthProbe::Tcp)
    }

    /// Returns the health check, or `None` if it is off.
    pub(super) fn to_check(&self) -> Option<HealthCheck> {
        let mut check = self.timing.clone();
        check.probe = self.probe.clone()?;
        Some(check)
    }
}

impl Default for ServiceHealth {
    fn default() -> Self {
        Self { probe: None, timing: HealthCheck::new(HealthProbe::Tcp) }
    }
}

/// Parses a `health-check` value. Returns `None` for `off`.
pub(super) fn parse_probe(text: &str) -> Result<Option<HealthProbe>, String> {
    match text.to_ascii_lowercase().as_str() {
        "off" => Ok(None),
        "tcp" => Ok(Some(HealthProbe::Tcp)),
        _ => HealthProbe::http(text).map(Some).ok_or_else(|| {
            format!("expected off, tcp or a percent-encoded path such as /healthz, not {text:?}")
        }),
    }
}

pub(super) fn parse_interval(text: &str) -> Result<Duration, String> {
    let interval = parse_positive_duration(text)?;
    if interval < HealthCheck::INTERVAL_MIN {
        return Err(format!("expected at least {:?}, not {text:?}", HealthCheck::INTERVAL_MIN));
    }
    Ok(interval)
}

/// The error for a path as the health check of a TCP listener.
pub(super) const NOT_FOR_TCP: &str = "expected off or tcp for a TCP listener, not a path";
/// The maximum value of a health check's healthy and unhealthy thresholds.
pub(super) const THRESHOLD_MAX: usize = 100;
