//! Suggests endpoints for a name that is a tenant's, or lacks its tenant's prefix.

use crate::commands::admin::Session;
use crate::commands::manage::requests::get;
use pico_io::folder::target::percent_encode;
use pico_io::log::escape;
use pico_io::parse::suggest::format_alternatives;
use std::collections::BTreeSet;

/// Returns a question that lists some online or offline endpoints whose names contain `name`.
pub(super) fn hint(session: &mut Session, name: &str) -> Option<String> {
    let query = format!("search={}&limit={NAMES_MAX}", percent_encode(name));
    let mut names = BTreeSet::new();
    for (path, list) in [("traffic/endpoints", "endpoints"), ("offline", "items")] {
        let page = get(session, &format!("/status/{path}?{query}")).unwrap_or_default();
        let rows = page[list].as_array().into_iter().flatten();
        names.extend(rows.filter_map(|row| Some(escape(row["endpoint"].as_str()?).into_owned())));
    }
    if names.is_empty() || names.contains(name) {
        return None;
    }
    Some(format!("did you mean {}?", format_alternatives(names.iter().take(NAMES_MAX))))
}

const NAMES_MAX: usize = 5;
