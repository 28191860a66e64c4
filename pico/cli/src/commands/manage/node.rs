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
    let forget = api_command("forget", "Stop waiting for a node that is gone for good", [node]);
    command_group(("node", "Forget a lost node"), HELP, [forget])
}

pub(super) fn run(matches: &ArgMatches, session: &mut Session) -> Result<(), Failure> {
    let node = arg_value(matches, "node").unwrap_or_default();
    let target = format!("/nodes/{}", percent_encode(node));
    let response = send_unconditional(session, Method::DELETE, &target, &Value::Null)?;
    output::print(matches, &response, &format!("Forgot node {}.", escape(node)))
}

const HELP: &str = "\
A node that stops responding without leaving may still be running behind a partition, so it stays
in the list of problems, and changes have a warning. Forget the node once you know that it is gone.
If it returns anyway, it joins as usual. pico status nodes lists the nodes.

Examples:
  pico node forget pico-3
  pico node forget 10.0.0.3:8004";
