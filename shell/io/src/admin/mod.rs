//! Renders the responses of the admin port: the dashboard, the JSON status API and the metrics.

pub mod json;
pub(crate) mod metrics;
mod page;
pub mod receipt;

pub use page::{BASE_STYLE, DOM_SCRIPT, FORMAT_SCRIPT};

use bytes::Bytes;
use pico_core::internal::admin::Renderer;
use pico_core::internal::status::RenderedPage;
use pico_core::internal::status::{AdminPage, StatusReport};
use pico_core::node::NodeConfig;

/// Makes a node's admin port serve the dashboard, the metrics and all status routes.
///
/// Call this function if you run the state machines of [`pico_core::node`] with your own driver.
pub fn enable_admin_pages(config: &mut NodeConfig) {
    config.renderer = Renderer::new(render);
}

/// Renders a page of the admin port.
pub fn render(page: AdminPage<'_>) -> RenderedPage {
    match page {
        AdminPage::Home => {
            RenderedPage { kind: "text/html; charset=utf-8", bytes: static_bytes(page::INDEX_HTML) }
        }
        AdminPage::Script => RenderedPage {
            kind: "text/javascript; charset=utf-8",
            bytes: static_bytes(&page::SCRIPT),
        },
        AdminPage::Style => {
            RenderedPage { kind: "text/css; charset=utf-8", bytes: static_bytes(page::STYLE) }
        }
        AdminPage::OpenApi => {
            RenderedPage { kind: "application/json", bytes: static_bytes(OPENAPI_JSON) }
        }
        AdminPage::Report(_, StatusReport::Metrics(metrics, control_plane, format)) => {
            metrics::write(metrics, control_plane, *format)
        }
        AdminPage::Report(node, report) => json::write(node, report),
    }
}

fn static_bytes(text: &'static str) -> Bytes {
    Bytes::from_static(text.as_bytes())
}

const OPENAPI_JSON: &str = include_str!("openapi.json");
