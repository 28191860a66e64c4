//! Completes the short endpoint names in commands that call a node (`spec/profiles.md`).
//!
//! A tenant cannot use a name outside its token, so such a name is always short. An admin can use
//! every name, and gets an own endpoint only where the name as given would fail.

use super::admin::Session;
use pico_io::auth::names::full_name;
use pico_io::folder::target::percent_encode;
use pico_io::log;

/// Returns the endpoint of a rule, a domain, a port or a credential. It need not exist yet.
pub(super) fn for_object(session: &mut Session, name: &str) -> String {
    if session.is_tenant() { for_query(session, name) } else { name.into() }
}

/// Returns the endpoint to show or to disconnect.
pub(super) fn for_query(session: &mut Session, name: &str) -> String {
    let Some(full) = full_name(session.user_token.as_deref(), name) else { return name.into() };
    let is_admin = !session.is_tenant() || session.lacks_admin_port();
    if is_admin && (is_known(session, name) || !is_known(session, &full)) {
        return name.into();
    }
    log::write_stderr(&format!("using the endpoint {full}"));
    full
}

/// Returns whether the endpoint has an agent, a history or a rule.
fn is_known(session: &mut Session, name: &str) -> bool {
    session.get(&format!("/status/access?url={}", percent_encode(name))).is_ok()
}
