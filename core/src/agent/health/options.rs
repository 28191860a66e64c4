//! The configuration of a health check.

use crate::basics::prelude::*;
use crate::protocols::head::valid_target;

/// How an agent checks the health of a listener's service.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct HealthCheck {
    /// What each check does.
    pub probe: HealthProbe,
    /// The time from the end of one check to the start of the next. Values below
    /// [`INTERVAL_MIN`](Self::INTERVAL_MIN) are raised to it.
    pub interval: Duration,
    /// The maximum time until the response headers arrive.
    pub timeout: Duration,
    /// The number of consecutive failed checks that make a healthy service unhealthy.
    pub unhealthy_threshold: usize,
    /// The number of consecutive passed checks that make an unhealthy service healthy.
    pub healthy_threshold: usize,
}

impl HealthCheck {
    /// The shortest interval between checks.
    pub const INTERVAL_MIN: Duration = Duration::from_millis(10);

    /// Creates a health check with the default interval and thresholds, which are those of
    /// `HAProxy`.
    pub const fn new(probe: HealthProbe) -> Self {
        let interval = Duration::from_secs(2);
        let timeout = Duration::from_secs(2);
        Self { probe, interval, timeout, unhealthy_threshold: 3, healthy_threshold: 2 }
    }
}

/// What a health check does.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum HealthProbe {
    /// Checks that the service's port accepts TCP connections.
    Tcp,
    /// Sends a `GET` request for this path, and expects a status from 200 to 399. Create it with
    /// [`HealthProbe::http`].
    #[non_exhaustive]
    Http(String),
}

impl HealthProbe {
    /// Creates an HTTP probe. Returns `None` unless `path` is an absolute path with an optional
    /// query, in at most 2,048 visible ASCII characters.
    pub fn http(path: &str) -> Option<Self> {
        let is_valid = path.is_ascii() && valid_target(path.as_bytes()) && !path.contains('#');
        (is_valid && path.starts_with('/') && path.len() <= 2_048).then(|| Self::Http(path.into()))
    }
}
