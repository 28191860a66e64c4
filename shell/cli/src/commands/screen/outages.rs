//! Deduplicates "offline" lines. An agent retries quickly at the start of an outage, and those
//! attempts should produce one line.

use pico_core::log_event::{DisconnectReason, LogEvent};
use pico_io::sys::thread::lock;
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

/// The most recent failure of each offline listener, by endpoint and service.
#[derive(Default)]
pub(crate) struct Outages(Mutex<BTreeMap<(String, String), DisconnectReason>>);

impl Outages {
    /// Returns whether to print an event. A repeated "offline" event is printed only if its cause
    /// changed or the retry delay is long.
    pub(super) fn should_print(&self, event: &LogEvent) -> bool {
        let mut last = lock(&self.0);
        if let LogEvent::Offline { endpoint, service, why, retry, .. } = event {
            let before = last.insert((endpoint.clone(), service.clone()), *why);
            return before != Some(*why) || *retry >= LONG_RETRY_DELAY;
        }
        if let LogEvent::Online { endpoint, service, .. } = event {
            last.remove(&(endpoint.clone(), service.clone()));
        }
        true
    }
}

/// Retry delays of at least this length are always printed, so that the agent does not appear
/// stuck.
const LONG_RETRY_DELAY: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use super::*;
    use pico_core::host::Fault;

    #[test]
    fn repeated_offline_reason_is_printed_again_before_a_long_retry_delay() {
        let outages = Outages::default();
        let offline = |service: &str, fault, millis| LogEvent::Offline {
            endpoint: "a".into(),
            service: service.into(),
            server: "x".into(),
            why: DisconnectReason::Fault(fault),
            retry: Duration::from_millis(millis),
        };
        let printed = |event| outages.should_print(&event);
        assert!(printed(offline("one", Fault::Refused, 10)));
        assert!(!printed(offline("one", Fault::Refused, 200)));
        assert!(printed(offline("two", Fault::Refused, 200)));
        assert!(printed(offline("one", Fault::Refused, 2_000)));
        assert!(printed(offline("one", Fault::Reset, 10)));
        let endpoint = "a".into();
        let service = "one".into();
        assert!(printed(LogEvent::Online {
            endpoint,
            service,
            node: "n".into(),
            rtt: Duration::ZERO
        }));
        assert!(printed(offline("one", Fault::Reset, 10)));
    }
}
