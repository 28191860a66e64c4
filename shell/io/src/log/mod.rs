//! Logging and console output: log events go to standard error, and an agent's plain lines go to
//! standard output.
//!
//! The message and the field names of a log event are a stable interface. Do not reword a message;
//! explain it in the free-text `hint` field instead.
//!
//! All output is escaped here, so fields and lines may contain untrusted text.

mod access;
pub(crate) mod acme;
mod auth;
mod console;
pub mod escape;
mod event;
mod event_lines;
pub mod forward;
mod json;
mod levels;
pub(crate) mod login;
pub mod mismatch;
pub mod outage;
mod output_queue;
mod process;
mod reload;
pub mod tls;
pub mod units;
pub(crate) mod warning;
pub(crate) mod webhook;

pub use access::AccessFile;
pub(crate) use auth::*;
pub use console::*;
use escape::EscapedFields;
pub use escape::{escape, escape_lines};
pub use event::event;
use json::JsonLayer;
pub use levels::{Format, Level, Levels, Logs, Part};
use pico_core::log_event::LogEvent;
pub use process::*;
pub(crate) use reload::*;
use std::io::{self, IsTerminal as _};
use std::sync::Arc;
use tracing::level_filters::LevelFilter;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{Layer as _, fmt, registry};

/// Installs the global `tracing` subscriber with the configured format and levels.
pub fn start(logs: Logs) {
    let levels = Part::ALL.map(|part| (part.name(), level_filter(logs.levels.of(part))));
    let wanted = Targets::new().with_default(level_filter(logs.levels.rest())).with_targets(levels);
    let terminal = io::stderr().is_terminal();
    let json = match logs.format {
        Format::Auto => !terminal,
        Format::Text => false,
        Format::Json => true,
    };
    let colour = terminal
        && crate::sys::console::enable_escapes()
        && std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty());
    let lines = if json {
        JsonLayer(|line: &str| STDERR_QUEUE.add(line)).boxed()
    } else {
        let text = fmt::layer().with_ansi(colour).fmt_fields(EscapedFields);
        text.with_writer(|| &STDERR_QUEUE).boxed()
    };
    // If the process already has a subscriber, keep that subscriber.
    let _ = registry().with(lines).with(wanted).try_init();
}

fn level_filter(level: Level) -> LevelFilter {
    match level {
        Level::Off => LevelFilter::OFF,
        Level::Error => LevelFilter::ERROR,
        Level::Warn => LevelFilter::WARN,
        Level::Info => LevelFilter::INFO,
        Level::Debug => LevelFilter::DEBUG,
    }
}

/// Returns an event handler that writes each [`LogEvent`] to the log.
pub fn events() -> Arc<dyn Fn(LogEvent) + Send + Sync> {
    Arc::new(|log_event| event(&log_event))
}
