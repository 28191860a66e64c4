//! Settings for the request inspector.

use super::Agent;
use crate::config::key::{Key, Shape, key};
use crate::config::value::{flag, parse_size};
use crate::parse::config_error::ConfigError;
use pico_core::id::WorkerId;
use pico_core::internal::capture::CaptureOptions;

/// The values of `inspect` and `inspector.*`.
#[derive(Clone, Copy, Debug)]
pub struct InspectorSettings {
    /// Whether to run the inspector, or `None` to let the command decide.
    pub enabled: Option<bool>,
    /// The port to listen on, or `None` for the first free port from 4040.
    pub port: Option<u16>,
    /// The port on which the inspector listens, once it does.
    pub bound_port: Option<u16>,
    pub body_bytes: usize,
    memory_bytes: usize,
}

impl InspectorSettings {
    /// Returns how one of `workers` workers captures its calls, if the inspector is listening.
    ///
    /// Each worker fills one batch while the inspector holds another, so all batches together use a
    /// quarter of the memory.
    pub(crate) fn capture_options(&self, worker: WorkerId, workers: u16) -> Option<CaptureOptions> {
        let batch_bytes = self.memory_bytes / 8 / usize::from(workers);
        Some(CaptureOptions {
            worker,
            inspector_port: self.bound_port?,
            body_bytes_max: self.body_bytes,
            batch_bytes_max: batch_bytes,
        })
    }

    /// Returns the memory that the batches leave for stored requests.
    pub const fn store_bytes(&self) -> usize {
        self.memory_bytes / 4 * 3
    }

    /// Checks that the memory has room for several whole bodies.
    pub(super) fn check_memory_limit(&self) -> Result<(), ConfigError> {
        let least = self.body_bytes.saturating_mul(32).max(MIB);
        if self.memory_bytes < least {
            let least = least.div_ceil(MIB);
            let why = format!("expected at least {least}MiB for this inspector.limit.body");
            return Err(ConfigError::new("inspector.limit.memory", why));
        }
        Ok(())
    }
}

impl Default for InspectorSettings {
    fn default() -> Self {
        Self {
            enabled: None,
            port: None,
            bound_port: None,
            body_bytes: MIB,
            memory_bytes: 64 * MIB,
        }
    }
}

pub(super) const KEYS: &[Key<Agent>] = &[
    key("inspect", "true|false", "(true for pico http on a terminal, otherwise false)")
        .shape(Shape::Switch)
        .help("Show requests and responses on a web page that only you can open")
        .set(|a, text| flag(text).map(|found| a.inspector.enabled = Some(found))),
    key("inspector.port", "PORT", "(4040, or the next free port)")
        .help("Port of the inspector on 127.0.0.1. With 0, the system chooses a port")
        .set(|a, text| {
            let wrong = |_| format!("expected a port from 0 to 65535, not {text:?}");
            text.parse().map(|found| a.inspector.port = Some(found)).map_err(wrong)
        }),
    key("inspector.limit.body", "SIZE", "1MiB")
        .help(
            "Maximum size that the inspector captures of each body. A longer body is forwarded \
               in full, but shown truncated, and its request cannot be replayed",
        )
        .set(|a, text| parse_size(text).map(|found| a.inspector.body_bytes = found)),
    key("inspector.limit.memory", "SIZE", "64MiB")
        .help("Maximum memory for captured requests. The inspector discards the oldest first")
        .set(|a, text| parse_size(text).map(|found| a.inspector.memory_bytes = found)),
];

const MIB: usize = 1024 * 1024;
