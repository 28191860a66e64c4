//! Lets a call outlast the rule that granted it, while its agent would admit it anyway
//! (`spec/link.md`).
//!
//! Such a call is still marked as checked, so its agent does not end it when it withdraws its
//! declaration. The entry node does that, once the routes no longer have the declaration.

use crate::basics::prelude::*;
use crate::routing::{RouteKey, Routes, Target};

/// The targets on whose declaration a worker's calls in flight depend.
#[derive(Default, Debug)]
pub(in crate::node) struct Declarations(BTreeSet<(RouteKey, Target)>);

impl Declarations {
    /// Returns whether `target` serves unchecked calls, and records the dependency if it does.
    pub(super) fn depend_on(&mut self, routes: &Routes, key: &RouteKey, target: Target) -> bool {
        let is_declared = is_declared(routes, key, target);
        if is_declared {
            self.0.insert((key.clone(), target));
        }
        is_declared
    }

    /// Forgets the targets that are no longer declared, and returns whether there were any.
    pub(in crate::node) fn remove_withdrawn(&mut self, routes: &Routes) -> bool {
        let count = self.0.len();
        self.0.retain(|(key, target)| is_declared(routes, key, *target));
        self.0.len() < count
    }
}

/// Returns whether all agents behind `target` are declared. The entry node cannot tell which of
/// another node's agents has a call.
fn is_declared(routes: &Routes, key: &RouteKey, target: Target) -> bool {
    let advertisement = routes.route(key).advertisement(target);
    !advertisement.has_undeclared && advertisement.admits_unchecked(key.protocol)
}
