//! Renders the responses of the admin port: the dashboard, the API description and the metrics.

pub(crate) mod metrics;
mod page;

pub use page::{BASE_STYLE, DOM_SCRIPT, FORMAT_SCRIPT};

use bytes::Bytes;
use pico_core::internal::admin::Renderer;
use pico_core::internal::status::{AdminPage, RenderedPage};
use pico_core::node::NodeConfig;

/// Makes a node's admin port serve the dashboard, the metrics and the API description.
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
        AdminPage::Metrics(values) => metrics::write(values),
    }
}

fn static_bytes(text: &'static str) -> Bytes {
    Bytes::from_static(text.as_bytes())
}

const OPENAPI_JSON: &str = include_str!("openapi.json");
