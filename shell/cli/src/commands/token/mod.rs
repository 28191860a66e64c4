//! `pico token`: creates tokens signed with a key file, and inspects tokens.

mod show;

use super::local_node::LocalNode;
use super::{file_option, option};
use clap::builder::{
    NonEmptyStringValueParser, PathBufValueParser, PossibleValuesParser, TypedValueParser as _,
};
use clap::{Arg, ArgMatches, Command, ValueHint};
use data_encoding::HEXLOWER;
use pico_core::auth::{EndpointPattern, TOKEN_MAX};
use pico_core::gossip::Key;
use pico_io::auth::token::{self, ADMIN, ADMIN_READ, PORT_NAMES};
use pico_io::config::{Refusal, parse_long_duration};
use pico_io::driver::process;
use pico_io::log;
use pico_io::parse::cluster_keys::read_key_file;
use pico_io::parse::file_name;
use pico_io::parse::invite::contains_invite;
use pico_io::run::Failure;
use pico_io::sys::clock::Clock;
use pico_io::sys::platform::Platform;
use serde_json::{Value, json};
use std::io;
use std::path::PathBuf;
use std::time::Duration;

pub(super) fn command() -> Command {
    let port = "Port that accepts the token: upstream for agents, proxy for clients, admin for \
                operators";
    let create = Command::new("create").about("Create a token and print it").args([
        Arg::new(ENDPOINT_ARG)
            .value_name("ENDPOINT")
            .num_args(0..)
            .value_parser(parse_pattern)
            .help("Endpoint that the token grants access to; * matches any characters"),
        file_option(
            KEYS_FILE_ARG,
            "File whose first key signs the token [default: from pico.yaml]",
        ),
        option(PORT_ARG, "PORT", port)
            .value_parser(
                PossibleValuesParser::new(PORT_NAMES).map(|name| name.to_ascii_lowercase()),
            )
            .ignore_case(true)
            .default_value("upstream"),
        option(SCOPE_ARG, "SCOPE", "What an admin token allows [default: full]")
            .value_parser(["read", "full"]),
        option(LIFETIME_ARG, "DURATION", "Time until the token expires")
            .value_parser(parse_lifetime)
            .default_value("90d"),
        option(SUBJECT_ARG, "NAME", "Subject (sub) that identifies the token's holder in logs")
            .value_parser(NonEmptyStringValueParser::new()),
    ]);
    let file_or_invite = PathBufValueParser::new().try_map(|path| {
        if contains_invite(&path.to_string_lossy()) {
            Ok(path)
        } else {
            file_name::check(&path).map(|()| path)
        }
    });
    let show = Command::new("show").about("Print a token's claims and expiration time").args([
        Arg::new(FILE_ARG)
            .value_name("FILE")
            .value_hint(ValueHint::FilePath)
            .help("File that contains the token or an invite, or - for standard input")
            .value_parser(file_or_invite)
            .required(true),
        file_option(KEYS_FILE_ARG, "Also verify the token with the keys in this file"),
        file_option(
            RULES_FILE_ARG,
            "Also check the token against each rule in this auth.rules-file",
        )
        .conflicts_with(KEYS_FILE_ARG),
    ]);
    Command::new("token")
        .about("Create and inspect tokens for agents, clients and operators")
        .after_help(HELP)
        .subcommand_required(true)
        .subcommands([create, show].map(|command| command.after_help(HELP)))
}

pub(super) fn run<P: Platform>(matches: &ArgMatches) -> Result<(), Failure> {
    match matches.subcommand() {
        Some(("create", matches)) => create(matches),
        Some(("show", matches)) => show::run::<P>(matches),
        Some(_) | None => Err(Refusal("expected pico token create or show".into()).into()),
    }
}

fn create(matches: &ArgMatches) -> Result<(), Failure> {
    let port = matches.get_one::<String>(PORT_ARG).map_or("upstream", String::as_str);
    let endpoints = matches.get_many::<EndpointPattern>(ENDPOINT_ARG).unwrap_or_default();
    let endpoints: Vec<&str> = endpoints.map(EndpointPattern::as_str).collect();
    let audience = match matches.get_one::<String>(SCOPE_ARG) {
        Some(_) if port != ADMIN => {
            return Err(
                Refusal("--scope applies only to admin tokens; add --port admin".into()).into()
            );
        }
        Some(scope) if scope == "read" => token::audience(ADMIN_READ),
        Some(_) | None => token::audience(port),
    };
    match (port, endpoints.is_empty()) {
        (ADMIN, false) => {
            let why =
                "an admin token cannot be limited to endpoints; remove the ENDPOINT arguments";
            return Err(Refusal(why.into()).into());
        }
        (ADMIN, true) | (_, false) => {}
        (_, true) => {
            let why =
                "expected an ENDPOINT that the token grants access to, or '*' for all endpoints";
            return Err(Refusal(why.into()).into());
        }
    }
    let key = match matches.get_one::<PathBuf>(KEYS_FILE_ARG) {
        Some(file) => read_key_file("--keys-file", file).map_err(Refusal)?.first().copied(),
        None => Some(local_signing_key(port)?),
    };
    let Some(key) = key else { return Ok(()) };
    let lifetime = matches.get_one::<Duration>(LIFETIME_ARG).copied().unwrap_or_default();
    let mut claims = json!({ "aud": audience });
    if port != ADMIN {
        claims["endpoints"] = json!(endpoints);
    }
    if let Some(subject) = matches.get_one::<String>(SUBJECT_ARG) {
        claims["sub"] = json!(subject);
    }
    let token = issue_token(&key, claims, lifetime)?;
    if token.len() > TOKEN_MAX {
        let why = "too many endpoints to fit in a token; use a pattern such as 'team-*'";
        return Err(Refusal(why.into()).into());
    }
    pico_io::sys::private::restrict_stdout();
    log::write_stdout(&token)?;
    Ok(())
}

/// Returns the key with which the node on this machine verifies the tokens of `port`.
fn local_signing_key(port: &str) -> Result<Key, Refusal> {
    let node = LocalNode::discover()?.map_or_else(LocalNode::of_service, |node| Ok(Some(node)))?;
    let node = node.ok_or_else(|| Refusal(NO_CONFIGURATION.into()))?;
    let mut key = node.signing_key(port)?;
    // A proxy port that requires no tokens verifies those for login rules with the agents' key.
    if key.is_none() && port == "proxy" && node.config_value("proxy.auth.rules-file").is_none() {
        key = node.signing_key("upstream")?;
    }
    key.ok_or_else(|| {
        let path = node.config_path.display();
        Refusal(format!("{path} does not set {port}.auth.keys-file; set it, or pass --keys-file"))
    })
}

/// Signs a token that has `claims`, a new ID, and the given lifetime from now.
pub(super) fn issue_token(key: &Key, mut claims: Value, lifetime: Duration) -> io::Result<String> {
    let now = Clock::unix_now();
    claims["iat"] = json!(now);
    claims["exp"] = json!(now + lifetime.as_secs());
    if claims["jti"].is_null() {
        let random = process::random_bytes()?;
        claims["jti"] = json!(HEXLOWER.encode(random.get(..16).unwrap_or_default()));
    }
    token::sign(key, &claims).map_err(io::Error::other)
}

/// Parses an endpoint pattern.
pub(super) fn parse_pattern(text: &str) -> Result<EndpointPattern, &'static str> {
    let expected = "expected letters, digits, '-', '.', '_' or '~', and at most one '*'";
    EndpointPattern::parse(&pico_core::internal::rules::clean(text)).map_err(|_| expected)
}

/// Parses the lifetime of a token.
pub(super) fn parse_lifetime(text: &str) -> Result<Duration, String> {
    let span = parse_long_duration(text)?;
    if span.as_secs() == 0 { Err("expected at least 1s".into()) } else { Ok(span) }
}

const ENDPOINT_ARG: &str = "endpoint";
const FILE_ARG: &str = "file";
const KEYS_FILE_ARG: &str = "keys-file";
const LIFETIME_ARG: &str = "lifetime";
const PORT_ARG: &str = "port";
const RULES_FILE_ARG: &str = "rules-file";
const SCOPE_ARG: &str = "scope";
const SUBJECT_ARG: &str = "subject";

const NO_CONFIGURATION: &str =
    "found no pico.yaml here or in /etc/pico; run this command on the server, or pass --keys-file";

const HELP: &str = "\
A port requires tokens when its auth.keys-file is set to a file of keys from pico keygen. Keep
tokens and keys secret: anyone with a token has the access that it grants, and anyone with a key
can create any token.

Examples:
  pico keygen > tokens.keys
  pico server --upstream.auth.keys-file tokens.keys
  pico token create my-endpoint 'team-*' --keys-file tokens.keys > agent.token
  pico agent http my-endpoint 3000 --public --connect.token-file agent.token
  pico token create my-endpoint --port proxy --lifetime 8h --subject anna --keys-file tokens.keys
  pico token show agent.token --keys-file tokens.keys
  pico token show ci.token --rules-file rules.yaml";
