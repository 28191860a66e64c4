//! The check of a node's configuration.

use super::context::Context;
use super::{Outcome, Problem};
use crate::commands::cert::shell_quote_path;

/// Checks that the node would start with its configuration.
pub(super) fn check(cx: &mut Context) -> Result<Outcome, Problem> {
    let Some(node) = cx.target.node() else {
        return Ok(Outcome::Skipped("the configuration is on the server".into()));
    };
    let path = shell_quote_path(&node.config_path);
    let server = node.load_and_validate().map_err(|why| {
        let fix = format!("correct the file until pico config check {path} succeeds");
        Problem::new(why.0.replace('\n', "; "), fix)
    })?;
    cx.custom_domains.hosts =
        server.node.rules.exact_hosts().map(|(host, _)| host.into()).collect();
    cx.acme = server.acme;
    Ok(Outcome::Passed(format!("{path} is valid")))
}
