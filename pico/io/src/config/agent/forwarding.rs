//! Settings for how a listener forwards requests to its service.

use crate::config::value::parse_duration;
use crate::parse::suggest::parse_keyword;
use pico_core::agent::{BackendOptions, ListenerOptions};
use pico_core::internal::agent::ForwardedHost;
use std::time::Duration;

/// The values of `service.forwarded-host` and `service.retry-for`, or a listener's own.
#[derive(Clone, Copy, Default, Debug)]
pub(super) struct Forwarding {
    host: ForwardedHost,
    retry_for: Duration,
}

impl Forwarding {
    pub(super) fn set_host(&mut self, text: &str) -> Result<(), String> {
        let known = [("public", ForwardedHost::Public), ("local", ForwardedHost::Local)];
        parse_keyword(text, &known).map(|found| self.host = found)
    }

    pub(super) fn set_retry_for(&mut self, text: &str) -> Result<(), String> {
        let is_off = text.eq_ignore_ascii_case("off");
        self.retry_for = if is_off { Duration::ZERO } else { parse_duration(text)? };
        Ok(())
    }

    pub(super) const fn apply_to_listener(self, listener: &mut ListenerOptions) {
        (listener.forwarded_host, listener.retry_for) = (self.host, self.retry_for);
    }

    pub(super) const fn apply_to_backend(self, backend: &mut BackendOptions) {
        (backend.forwarded_host, backend.retry_for) = (self.host, self.retry_for);
    }
}
