//! The only module that reads the system clock.

use pico_core::{Instant, UnixTime};
use std::cell::RefCell;
use std::time::Duration;

/// A monotonic clock shared by all state machines of a process, so that the instants in their
/// messages are comparable.
#[derive(Clone, Copy, Debug)]
pub struct Clock(std::time::Instant);

impl Clock {
    /// Creates a clock whose zero is the current time.
    pub fn start() -> Self {
        Self(system_now())
    }

    /// Returns the time elapsed since the clock started.
    pub fn now(self) -> Instant {
        Instant::ZERO + system_now().saturating_duration_since(self.0)
    }

    /// Returns the CPU time used by the current thread, if the OS reports it.
    pub(crate) fn thread_cpu_time() -> Option<Duration> {
        cfg_select! {
            any(target_os = "linux", target_os = "macos", target_os = "freebsd") => {
                rustix::time::clock_gettime(rustix::time::ClockId::ThreadCPUTime).try_into().ok()
            }
            _ => { None }
        }
    }

    /// Returns the wall-clock time in milliseconds since the Unix epoch.
    pub fn milliseconds_since_1970() -> u64 {
        let now = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
        now.map_or(0, |since| u64::try_from(since.as_millis()).unwrap_or(0))
    }

    /// Returns the wall-clock time in Unix seconds.
    pub fn unix_now() -> u64 {
        Self::milliseconds_since_1970() / 1_000
    }

    /// Returns the wall-clock time in whole seconds.
    pub fn unix_time() -> UnixTime {
        UnixTime::from_unix(Self::unix_now())
    }

    /// Returns the wall-clock time, which is displayed in RFC 3339 format.
    pub(crate) fn timestamp() -> jiff::Timestamp {
        std::time::SystemTime::now().try_into().unwrap_or_default()
    }

    /// Returns the local time formatted as `HH:MM:SS`.
    pub fn time_of_day() -> String {
        jiff::Zoned::now().strftime("%H:%M:%S").to_string()
    }

    /// Returns the local date and time formatted as `YYYY-MM-DD HH:MM:SS`, for log lines.
    pub fn date_and_time() -> String {
        let unix_time = Self::unix_time();
        LAST_FORMATTED.with_borrow_mut(|(second, text)| {
            if second.replace(unix_time) != Some(unix_time) {
                *text = jiff::Zoned::now().strftime("%Y-%m-%d %H:%M:%S").to_string();
            }
            // Reserve space for the rest of the log line, which the caller appends.
            String::with_capacity(128) + text
        })
    }

    /// Formats a Unix timestamp in seconds as a UTC date and time. Returns `None` if the timestamp
    /// is out of range.
    pub fn utc(seconds: u64) -> Option<String> {
        let at = jiff::Timestamp::from_second(i64::try_from(seconds).ok()?).ok()?;
        Some(at.strftime("%Y-%m-%d %H:%M:%S UTC").to_string())
    }

    /// Formats a Unix timestamp in seconds as a local date and time. Returns `None` if the
    /// timestamp is out of range.
    pub fn local(seconds: u64) -> Option<String> {
        let at = jiff::Timestamp::from_second(i64::try_from(seconds).ok()?).ok()?;
        Some(at.to_zoned(jiff::tz::TimeZone::system()).strftime("%Y-%m-%d %H:%M:%S").to_string())
    }

    /// Converts `at` to a [`std::time::Instant`], for use with a runtime's timers.
    pub fn system(self, at: Instant) -> std::time::Instant {
        let span = Duration::from_nanos(at.as_nanos());
        // A far-future instant overflows on some platforms. One year from now is late enough.
        self.0.checked_add(span).unwrap_or_else(|| system_now() + FAR_FUTURE)
    }
}

#[expect(clippy::disallowed_methods, reason = "this is the only place that reads the clock")]
pub(super) fn system_now() -> std::time::Instant {
    std::time::Instant::now()
}

thread_local! {
    /// The last second that this thread formatted, and the resulting text. Cached because
    /// consecutive log lines usually fall in the same second.
    static LAST_FORMATTED: RefCell<(Option<UnixTime>, String)> =
        const { RefCell::new((None, String::new())) };
}

const FAR_FUTURE: Duration = Duration::from_hours(365 * 24);
