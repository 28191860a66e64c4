//! The function with which the driver formats the admin port's pages.

use super::report::{AdminPage, Render};
use crate::basics::reason::Reason;
use crate::proxy::local_response::{self, Reply};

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
