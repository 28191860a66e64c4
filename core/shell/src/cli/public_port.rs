//! `--public-port`: requests a public port for an agent's endpoint (`spec/ports.md`).

use super::admin::{Session, error_code};
use super::admin_target::{AdminTarget, Credentials, UrlSource};
use super::manage::port;
use super::manage::requests::{warn, warnings};
use super::option;
use clap::{Arg, ArgMatches};
use pico_core::internal::Backoff;
use pico_core::internal::management::is_credential;
use pico_io::auth::token;
use pico_io::config::{Agent, Refusal};
use pico_io::run::Failure;
use pico_io::sys::platform::Platform;
use pico_io::sys::thread::spawn;
use pico_io::transport::proxy::ProxyUrl;
use serde_json::{Value, json};
use std::time::Duration;
use std::{io, thread};

/// The request for the port of an agent's only listener.
pub(super) struct PortRequest {
    api: AdminTarget,
    proxy: ProxyUrl,
    body: Value,
}

pub(super) fn argument() -> Arg {
    let parse =
        |text: &str| if text == ANY { Ok(None) } else { port::parse_port_number(text).map(Some) };
    option(FLAG, "NUMBER", "Open a port on the server, to which anybody can connect")
        .num_args(0..=1)
        .require_equals(true)
        .default_missing_value(ANY)
        .value_parser(parse)
}

pub(super) fn is_requested(matches: &ArgMatches) -> bool {
    matches!(matches.try_get_one::<Option<u16>>(FLAG), Ok(Some(_)))
}

impl PortRequest {
    /// Returns the request, if the command line has the flag.
    pub(super) fn from_matches(
        agent: &Agent,
        matches: &ArgMatches,
    ) -> Result<Option<Self>, Refusal> {
        let Ok(Some(number)) = matches.try_get_one::<Option<u16>>(FLAG) else { return Ok(None) };
        let listener = agent.options().listeners.pop();
        let Some((endpoint, tcp)) = listener.and_then(|it| Some((it.endpoint, it.tcp?))) else {
            return Ok(None);
        };
        if tcp.private {
            let why =
                "the clients of a port have no token, so a private endpoint would refuse them";
            return Err(Refusal(format!("--{FLAG}: {why}; remove this flag or --private")));
        }
        let can_manage = |it: &String| {
            let scope = token::unverified_claims(it).as_ref().map(token::credential_scope)
                == Some("manage");
            scope && is_credential(it.as_bytes())
        };
        let access = agent.settings.token.clone().filter(can_manage).zip(agent.tenant_api());
        let (token, (url, tls, proxy)) = access.ok_or_else(|| {
            let protocol = if tcp.udp { " --udp" } else { "" };
            Refusal(format!(
                "--{FLAG} needs a login from pico invite, with a credential of the scope manage; \
                 otherwise omit the flag, and ask the server's operator to run: pico port add \
                 {endpoint}{protocol}"
            ))
        })?;
        let protocol = if tcp.udp { "udp" } else { "tcp" };
        Ok(Some(Self {
            api: AdminTarget {
                url,
                credentials: Credentials::Tenant(token),
                tls,
                source: UrlSource::AgentServer,
            },
            proxy,
            body: json!({ "endpoint": endpoint.as_str(), "protocols": [protocol], "port": number }),
        }))
    }

    /// Sends the request, and fails if the server refuses it. While the server is unavailable, a
    /// thread retries, because an agent that starts at boot must wait for the network. A node
    /// that is too old counts as unavailable, because the next request can reach another node.
    pub(super) fn send<P: Platform>(self) -> Result<(), Failure> {
        let mut session = Session::connect::<P>(self.api)?;
        session.use_proxy(self.proxy);
        let mut attempt = move || {
            let response = port::create(&mut session, &self.body)?;
            let failure = response["message"].as_str().filter(|_| response["status"] != "active");
            warnings(&response).chain(failure).for_each(warn);
            io::Result::Ok(())
        };
        let Err(error) = attempt() else { return Ok(()) };
        if !is_transient_error(&error) {
            return Err(io::Error::other(format!("--{FLAG}: {error}")).into());
        }
        warn(&format!("--{FLAG}: {error}; retrying in the background"));
        spawn("pico-port", move || {
            for earlier in 0.. {
                thread::park_timeout(RETRY_BACKOFF.delay(earlier));
                match attempt() {
                    Err(error) if is_transient_error(&error) => {}
                    Err(error) => return warn(&format!("--{FLAG}: {error}")),
                    Ok(()) => return,
                }
            }
        })?;
        Ok(())
    }
}

fn is_transient_error(error: &io::Error) -> bool {
    let codes = ["not_ready", "overloaded", "quota_exceeded", "node_timeout", "internal"];
    error_code(error).map_or(error.kind() == io::ErrorKind::Other, |code| codes.contains(&code))
}

pub(super) const FLAG: &str = "public-port";
const ANY: &str = "any";
const RETRY_BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(30));
