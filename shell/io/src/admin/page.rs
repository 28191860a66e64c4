//! The files of the dashboard, which are embedded in the binary.

use pico_core::internal::rules::{KEYS, Key};
use serde_json::{Value, json};
use std::sync::LazyLock;

pub(super) const INDEX_HTML: &str = include_str!("page/index.html");

/// The styles that the inspector shares with the dashboard.
pub const BASE_STYLE: &str = include_str!("page/base.css");

/// The JavaScript module that builds elements, which the inspector shares with the dashboard.
pub const DOM_SCRIPT: &str = include_str!("page/dom.js");

/// The JavaScript module for formatting, which the inspector shares with the dashboard.
pub const FORMAT_SCRIPT: &str = include_str!("page/format.js");

pub(super) const STYLE: &str =
    concat!(include_str!("page/base.css"), include_str!("page/dashboard.css"));

/// The JavaScript modules, each after the modules that it imports. They are served as one module,
/// so their top-level names must be unique and imports cannot be renamed.
const MODULES: [&str; 24] = [
    DOM_SCRIPT,
    FORMAT_SCRIPT,
    include_str!("page/router.js"),
    include_str!("page/api.js"),
    include_str!("page/components.js"),
    include_str!("page/charts.js"),
    include_str!("page/attention.js"),
    include_str!("page/overview.js"),
    include_str!("page/endpoints.js"),
    include_str!("page/agents.js"),
    include_str!("page/requests.js"),
    include_str!("page/nodes.js"),
    include_str!("page/dialogs.js"),
    include_str!("page/manage.js"),
    include_str!("page/credentials.js"),
    include_str!("page/tenants.js"),
    include_str!("page/rules.js"),
    include_str!("page/endpoint.js"),
    include_str!("page/domains.js"),
    include_str!("page/ports.js"),
    include_str!("page/usage.js"),
    include_str!("page/login.js"),
    include_str!("page/theme.js"),
    include_str!("page/main.js"),
];

/// The modules without their `import` statements, as one script.
///
/// A request for each module would exceed the proxy port's limits for one client, and could reach
/// nodes of different versions behind a load balancer.
pub(super) static SCRIPT: LazyLock<String> = LazyLock::new(|| {
    let mut script = format!("const RULE_KEYS = {};\n", rule_keys());
    let mut is_import = false;
    for line in MODULES.iter().flat_map(|module| module.lines()) {
        is_import |= line.starts_with("import ");
        if !is_import {
            script.extend([line, "\n"]);
        }
        is_import &= !line.ends_with(';');
    }
    script
});

/// Describes the keys of a rule for the form in `rules.js`.
fn rule_keys() -> Value {
    let describe = |key: &Key| json!({"name": key.name, "help": key.help, "isList": key.placeholder().is_some()});
    KEYS.iter().map(describe).collect()
}
