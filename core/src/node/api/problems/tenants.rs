//! The problems of tenants.

use super::list::List;
use crate::cluster::api::problems::{AffectedResource, Kind, Problem};
use crate::node::api::node_view::NodeView;

/// Adds the tenants that share the plain names. A partition can cause that.
pub(super) fn check_plain_names(list: &mut List, node: &NodeView<'_>, unix: u64) {
    let holders = node.plain_name_holders(unix);
    if holders.len() > 1 {
        let message = "several tenants have the plain names, and can take each other's endpoints";
        let problem = Problem::new(Kind::PlainNamesShared, message)
            .with_hint("delete the credentials with plain names of all but one tenant");
        let affected = holders.iter().map(|name| AffectedResource::new("tenant", name));
        list.add_all(problem, holders.len(), affected);
    }
}
