//! The admin port's pages, and the function with which the driver formats them.

use super::{Metrics, RenderedPage};
use crate::basics::reason::Reason;
use crate::proxy::local_response::{self, Reply};

/// A page that the admin port serves.
#[derive(Clone, Copy, Debug)]
pub enum AdminPage<'a> {
    /// The HTML status page, which loads its data from the status API.
    Home,
    /// The status page's JavaScript.
    Script,
    /// The status page's style sheet.
    Style,
    /// The `OpenAPI` description of the status API.
    OpenApi,
    /// The metrics of the node.
    Metrics(&'a Metrics),
}

/// A pure function that renders an admin page. The shell supplies it.
pub type Render = fn(AdminPage<'_>) -> RenderedPage;

/// The function that formats the pages and the metrics. With the default, their routes return 404.
#[derive(Clone, Copy, Default, Debug)]
pub struct Renderer(Option<Render>);

impl Renderer {
    /// Creates a renderer that calls `render`.
    pub const fn new(render: Render) -> Self {
        Self(Some(render))
    }

    pub(in crate::node) fn render_page(self, page: AdminPage<'_>) -> Reply {
        match self.0 {
            Some(render) => local_response::admin_page(&render(page)),
            None => local_response::error_response(Reason::NotFound, ""),
        }
    }
}
