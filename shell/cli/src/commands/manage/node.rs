//! `pico node`.

use super::requests::send_unconditional;
use super::{api_command, arg_value, command_group, output, positional_arg};
use crate::commands::admin::Session;
use clap::{ArgMatches, Command};
use http::Method;
use pico_io::folder::target::percent_encode;
use pico_io::log::escape;
use pico_io::run::Failure;
use serde_json::Value;

pub(super) fn command() -> Command {
    let node = positional_arg("node", "The node's ID or gossip address, as pico status shows it");
    let forget = api_command("forget", "Forget a node that is gone for good", [node]);
    let stop =
        api_command("stop-waiting", "Let a waiting node serve with the state that it has", []);
    command_group(("node", "Recover from the loss of nodes or state"), HELP, [forget, stop])
}

pub(super) fn run(
    action: &str,
    matches: &ArgMatches,
    session: &mut Session,
) -> Result<(), Failure> {
    if action == "stop-waiting" {
        let response = send_unconditional(session, Method::DELETE, "/wait", &Value::Null)?;
        let text = if response["was_waiting"] == true {
            "The node now serves with the state that it has. Repeat the rules, revocations and \
             invites that it lacks: until then, sites can be public and revoked tokens valid."
        } else {
            "Nothing changed, because the node is not waiting."
        };
        return output::print(matches, &response, text);
    }
    let node = arg_value(matches, "node").unwrap_or_default();
    let target = format!("/nodes/{}", percent_encode(node));
    let response = send_unconditional(session, Method::DELETE, &target, &Value::Null)?;
    output::print(matches, &response, &format!("Forgot node {}.", escape(node)))
}

const HELP: &str = "\
A node that stops responding without leaving may still be running behind a partition, so it stays
in the list of problems, and changes have a warning. Forget the node once you know that it is gone.
If it returns anyway, it joins as usual. pico status nodes lists the nodes.

A starting node that may lack rules or revocations admits nobody until it has them. stop-waiting
ends that wait, also for the nodes that this node reaches. Changes that only the lost nodes or the
lost disk had are then undone, which can open endpoints and make revoked tokens valid.

Examples:
  pico node forget pico-3
  pico node forget 10.0.0.3:8004
  pico node stop-waiting";
