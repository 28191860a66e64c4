//! What the admin ports of nodes and agents need to serve metrics and pages.

use crate::protocols::head::{RequestHead, elements, parse_quality};
use bytes::Bytes;

/// Information about the running program.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct BuildInfo {
    /// The program's version.
    pub version: &'static str,
    /// The name of the async runtime that the program uses.
    pub runtime: &'static str,
    /// The start time, in milliseconds since the Unix epoch.
    pub started_ms: u64,
}

impl Default for BuildInfo {
    fn default() -> Self {
        Self { version: env!("CARGO_PKG_VERSION"), runtime: "", started_ms: 0 }
    }
}

/// The exposition format for metrics.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Format {
    /// Prometheus text, version 0.0.4.
    Prometheus,
    /// `OpenMetrics` text, version 1.0.0.
    OpenMetrics,
}

/// Negotiates the metrics format from the `Accept` header (RFC 9110, section 12.5.1). The format is
/// Prometheus text unless the client explicitly accepts `OpenMetrics`.
pub(crate) fn negotiate_format(head: &RequestHead) -> Format {
    let mut open = 0;
    let mut text = 0;
    for element in head.fields.all("accept").flat_map(elements) {
        let element = core::str::from_utf8(element).unwrap_or_default();
        let mut parts = element.split(';').map(str::trim);
        let kind = parts.next().unwrap_or_default().to_ascii_lowercase();
        let mut weight = 1_000;
        let mut ours = true;
        for (name, value) in parts.filter_map(|part| part.split_once('=')) {
            match name.trim() {
                "q" | "Q" => weight = parse_quality(value.trim()),
                "version" => ours = value.trim().trim_matches('"') == "1.0.0",
                _ => {}
            }
        }
        match kind.as_str() {
            "application/openmetrics-text" if ours => open = weight.max(open),
            "text/plain" | "text/*" => text = weight.max(text),
            _ => {}
        }
    }
    if open > 0 && open >= text { Format::OpenMetrics } else { Format::Prometheus }
}

/// A rendered admin page.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RenderedPage {
    /// The media type for the `Content-Type` header.
    pub kind: &'static str,
    /// The response body.
    pub bytes: Bytes,
}
