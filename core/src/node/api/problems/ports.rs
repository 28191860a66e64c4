//! The problems of public ports.

use super::list::List;
use crate::basics::prelude::*;
use crate::cluster::api::problems::{AffectedResource, Kind, Problem};
use crate::cluster::management::port::format_ranges;
use crate::node::api::node_view::NodeView;

/// Adds the nodes that cannot listen on a port, and the ports that a partition has closed.
pub(super) fn check_ports(list: &mut List, node: &NodeView<'_>, unix: u64) {
    for (name, cause, numbers) in node.unavailable_ports() {
        let numbers = format_ranges(numbers.iter().copied());
        let message =
            format!("the node cannot listen on the public ports {numbers:.200}: {cause:.200}");
        let problem = Problem::new(Kind::PortUnavailable, message).with_hint(
            "stop the program that uses the port, and give all nodes the same proxy.ports",
        );
        list.add(problem, AffectedResource::new("node", name));
    }
    let ports = node.ports();
    let message =
        "the sides of a partition gave the port to different endpoints or tenants, so it is closed";
    let problem = Problem::new(Kind::PortContested, message).with_hint(
        "assign or delete the port with pico port; pico tenant list shows who lacks ports",
    );
    for number in
        ports.numbers().filter(|number| ports.has_conflict(*number, node.registry(), unix))
    {
        list.add(problem.clone(), AffectedResource::new("port", &number.to_string()));
    }
}
