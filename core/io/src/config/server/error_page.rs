//! The operator's template for error pages (`proxy.error-page`).

use super::Server;
use crate::config::ConfigErrors;
use crate::log;
use crate::parse::text::decode;
use crate::sys::reload::{Change, Reloaded, read};
use pico_core::internal::server::ErrorPage;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// A template file that is reloaded when it changes.
pub(crate) struct ErrorPageFile(Reloaded<ErrorPage>);

impl Server {
    /// Loads the template, if one is configured.
    pub(super) fn open_error_page(&mut self, errors: &mut ConfigErrors) {
        let Some(file) = self.error_page_file.take() else { return };
        let opened = ErrorPageFile::open(file).map_err(|why| format!("proxy.error-page: {why}"));
        if let Some(file) = errors.take(opened) {
            self.options.error_page = file.0.get();
            self.error_page = Some(Arc::new(file));
        }
    }
}

impl ErrorPageFile {
    fn open(file: PathBuf) -> Result<Self, String> {
        let make = {
            let file = file.clone();
            move || load(&file).map_err(|why| vec![format!("{}: {why}", file.display())])
        };
        Reloaded::open(vec![file], make).map(Self).map_err(|errors| errors.concat())
    }

    /// Calls `apply` if the file has a new valid template. Returns `true` if the file is invalid.
    pub(crate) fn reload_if_changed(&self, apply: impl FnOnce(ErrorPage)) -> bool {
        match self.0.reload_if_changed() {
            Some(Change::Applied) => {
                apply(self.0.get());
                log::error_page_reloaded();
            }
            Some(Change::Invalid(why)) => log::error_page_unusable(&why),
            None => {}
        }
        self.0.is_unusable()
    }
}

impl fmt::Debug for ErrorPageFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ErrorPageFile")
    }
}

fn load(file: &Path) -> Result<ErrorPage, String> {
    ErrorPage::parse(&decode(&read(file)?)?).map_err(|why| why.to_string())
}
