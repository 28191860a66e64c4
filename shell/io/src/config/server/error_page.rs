//! The operator's template for error pages (`proxy.error-page`).

use super::Server;
use crate::config::ConfigErrors;
use crate::parse::config_error::ConfigError;
use crate::parse::text::decode;
use crate::sys::reload::{Reloadable, read};
use pico_core::internal::server::ErrorPage;
use std::path::Path;
use std::sync::Arc;

impl Server {
    /// Loads the template, if one is configured.
    pub(super) fn open_error_page(&mut self, errors: &mut ConfigErrors) {
        let Some(file) = self.error_page_file.take() else { return };
        let opened = Reloadable::from_file(file, load)
            .map_err(|why| ConfigError::new("proxy.error-page", why));
        if let Some(file) = errors.ok_or_record(opened) {
            self.node.error_page = file.get();
            self.error_page = Some(Arc::new(file));
        }
    }
}

fn load(file: &Path) -> Result<ErrorPage, String> {
    ErrorPage::parse(&decode(read(file)?)?).map_err(|why| why.to_string())
}
