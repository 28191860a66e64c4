//! The function with which the driver formats the admin port's pages.

use super::Write;
use super::report::{AdminPage, Render};
use crate::basics::reason::Reason;
use crate::proxy::local_response::{self, Reply};

/// The function that formats pages and reports.
#[derive(Clone, Copy, Debug)]
pub enum Renderer {
    /// A function that receives complete reports.
    Detailed(Render),
    /// The [`Settings::write`](crate::server::Settings::write) of the released worker, which
    /// receives only the released fields.
    Legacy(Option<Write>),
}

impl Renderer {
    pub(in crate::node) fn render_page(self, page: AdminPage<'_>) -> Reply {
        match self {
            Self::Detailed(render) => local_response::admin_page(&render(page)),
            Self::Legacy(Some(write)) => local_response::admin_page(&page.render_released(write)),
            Self::Legacy(None) => local_response::error_response(Reason::NotFound, ""),
        }
    }
}
