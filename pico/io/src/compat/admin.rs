//! Renders the released form of the admin port's pages.

use crate::admin::render;
use pico_core::internal::status::ControlPlaneMetrics;
use pico_core::server::status::{Page, RenderedPage};

/// Renders a page of the admin port. Use this function as
/// [`Settings::write`](pico_core::server::Settings::write).
pub fn write(page: Page<'_>) -> RenderedPage {
    page.render_with(render, None)
}

/// Renders a page of the admin port. A page of metrics also includes `metrics`.
#[doc(hidden)]
pub fn render_released(page: Page<'_>, metrics: Option<&ControlPlaneMetrics>) -> RenderedPage {
    page.render_with(render, metrics)
}
