//! Renders the responses of the admin port: the dashboard, the JSON status API and the metrics.

pub mod json;
pub(crate) mod metrics;
mod page;
pub mod receipt;

pub use page::{BASE_STYLE, FORMAT_SCRIPT};

use bytes::Bytes;
use pico_core::internal::server::Details;
use pico_core::server::status::{Page, Report, Written};

/// Renders a page of the admin port. Use this function as
/// [`Settings::write`](pico_core::server::Settings::write).
pub fn write(page: Page<'_>) -> Written {
    render(page, None)
}

/// Renders a page of the admin port with its details.
#[doc(hidden)]
pub fn render(page: Page<'_>, details: Option<&Details>) -> Written {
    match page {
        Page::Home => Written { kind: "text/html; charset=utf-8", bytes: fixed(page::HOME) },
        Page::Script => {
            Written { kind: "text/javascript; charset=utf-8", bytes: fixed(&page::SCRIPT) }
        }
        Page::Style => Written { kind: "text/css; charset=utf-8", bytes: fixed(page::STYLE) },
        Page::Description => Written { kind: "application/json", bytes: fixed(DESCRIPTION) },
        Page::Report(_, Report::Metrics(metrics, format)) => {
            metrics::write(metrics, details, *format)
        }
        Page::Report(node, report) => json::write(node, report, details),
    }
}

fn fixed(text: &'static str) -> Bytes {
    Bytes::from_static(text.as_bytes())
}

const DESCRIPTION: &str = include_str!("openapi.json");
