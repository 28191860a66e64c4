//! `pico port`.

use super::output::{self, Row};
use super::requests::{get, send_unconditional};
use super::{
    api_command, command_group, endpoint_arg, list_command, positional_arg, tenant_filter_flag,
};
use crate::commands::admin::Session;
use crate::commands::confirmation::confirmation_flag;
use crate::commands::flag;
use clap::{ArgMatches, Command};
use http::Method;
use pico_core::internal::api::management::Port;
use pico_io::log;
use pico_io::run::Failure;
use serde_json::json;

pub(super) fn command() -> Command {
    let port = || positional_arg(NUMBER_ARG, "The port number").value_parser(parse_port_number);
    let add = [
        positional_arg("endpoint", "Name of the endpoint, such as acme-db"),
        port().required(false).help("The port number [default: chosen by the server]"),
        flag("tcp", "Open the port for TCP, which is the default without --udp"),
        flag("udp", "Open the port for UDP"),
        flag("force", "Take a port that is resting or has another holder (operators only)"),
        confirmation_flag(),
    ];
    let actions = [
        api_command("add", "Give an endpoint a port, unless it has one", add),
        list_command(
            "List the ports and their status",
            tenant_filter_flag(),
            &["active", "failed"],
        ),
        api_command("show", "Show a port's addresses and status", [port()]).alias("status"),
        api_command(
            "delete",
            "Close a port, and end its connections",
            [port(), flag("disconnect", "Has no effect").hide(true)],
        ),
    ];
    command_group(("port", "Open a public port for a TCP or UDP endpoint"), HELP, actions)
}

pub(super) fn run(verb: &str, matches: &ArgMatches, session: &mut Session) -> Result<(), Failure> {
    let given = matches.try_get_one::<u16>(NUMBER_ARG).ok().flatten();
    let number = given.copied().unwrap_or_default();
    let target = format!("/ports/{number}");
    let response = match verb {
        "list" => return output::print_list::<Port>(session, "/ports", &["tenant"], matches),
        "delete" => {
            return output::delete_object(session, &target, &format!("the port {number}"), matches);
        }
        "add" => {
            let named: Vec<_> =
                ["tcp", "udp"].into_iter().filter(|flag| matches.get_flag(flag)).collect();
            let has_default_protocol = named.is_empty();
            let body = json!({
                "endpoint": endpoint_arg(matches, session),
                "protocols": (!has_default_protocol).then_some(named),
                "port": given,
                "force": matches.get_flag("force"),
            });
            let response = send_unconditional(session, Method::POST, "/ports", &body)?;
            if has_default_protocol && response["protocols"] == json!(["tcp"]) {
                log::write_stderr("the port accepts only TCP; for UDP, repeat this with --udp");
            }
            response
        }
        _ => get(session, &target)?,
    };
    output::print_object::<Port>(matches, &response)
}

pub(in crate::commands) fn parse_port_number(text: &str) -> Result<u16, &'static str> {
    text.parse().ok().filter(|number| *number > 0).ok_or("expected a port from 1 to 65535")
}

impl Row for Port {
    const ITEMS_FIELD: &str = "ports";
    const COLUMNS: &[&str] = &["PORT", "ENDPOINT", "STATUS", "ADDRESS", "DETAILS"];
    const OPTIONAL_COLUMNS: &[&str] = &["DETAILS"];

    fn cells(&self) -> Vec<String> {
        let is_open = self.status == "active" && self.agent_protocols.is_empty();
        let details = if is_open { "" } else { &self.message };
        let endpoint = self.endpoint.clone().unwrap_or_default();
        vec![
            self.port.to_string(),
            endpoint,
            self.status.clone(),
            self.urls.join(", "),
            details.into(),
        ]
    }
}

const NUMBER_ARG: &str = "number";

const HELP: &str = "\
Anybody can connect to a port that you add, on all nodes, until it is deleted. The server needs
proxy.ports. A tenant uses the ports that the operator has reserved with pico tenant set --ports.

Examples:
  pico port add acme-db
  pico port add acme-game 20420 --tcp --udp
  pico port delete 20420";
