//! Flags and commands that users of ngrok and similar tools type out of habit.
//!
//! A flag is accepted only if Pico has one with the same meaning. Every other flag is an error that
//! names the alternative, because ignoring a flag could leave a service unprotected.

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Arg, Command};
use percent_encoding::percent_decode_str;
use pico_io::config::Folder;
use pico_io::parse::address::parse_service;

/// Makes `pico http` or `pico tcp` accept ngrok's names for its flags, and `file://` URLs.
pub(super) fn accept_aliases(command: Command) -> Command {
    let is_http = command.get_name() == "http";
    command.mut_args(|arg: Arg| {
        if is_http && arg.is_positional() {
            return arg.value_parser(file_url_to_path);
        }
        match ALIASES.iter().find(|(_, own)| arg.get_long() == Some(*own)) {
            // The manual uses this spelling.
            Some((alias @ "host-header", _)) => arg.visible_alias(*alias),
            Some((alias, _)) => arg.alias(*alias),
            None => arg,
        }
    })
}

/// Returns the error message for a flag or subcommand of ngrok that `command` does not have. `path`
/// has the names of the subcommands that lead to `command`.
pub(super) fn explain_unsupported(
    error: &clap::Error,
    path: &[&str],
    command: &Command,
) -> Option<String> {
    if error.kind() == ErrorKind::InvalidSubcommand {
        let ContextValue::String(name) = error.get(ContextKind::InvalidSubcommand)? else {
            return None;
        };
        if matches!(path, [] | ["agent"]) && (Folder::is_path(name) || parse_service(name).is_ok())
        {
            let service = if name.parse::<u16>().is_ok() { name } else { "SERVICE" };
            return Some(format!(
                "expected a command; did you mean pico http {service} --private?"
            ));
        }
        let typed = [path, &[name.as_str()]].concat().join(" ");
        let (_, advice) = UNSUPPORTED_COMMANDS
            .iter()
            .find(|(own, _)| own.split('|').any(|name| name == typed))?;
        return Some(format!("unknown command {typed}; {advice}"));
    }
    let ContextValue::String(flag) = error.get(ContextKind::InvalidArg)? else { return None };
    if error.kind() != ErrorKind::UnknownArgument {
        return None;
    }
    let Some(name) = flag.strip_prefix("--") else {
        if flag.parse::<u16>().is_ok()
            && std::env::args_os().any(|argument| argument == "--public-port")
        {
            return Some(
                "expected one SERVICE; to choose the port, write --public-port=NUMBER".into(),
            );
        }
        let is_extra = matches!(path, ["http" | "tcp" | "udp"]) && !flag.starts_with('-');
        return is_extra.then(|| "expected one SERVICE; to name the endpoint, use --name".into());
    };
    let advice = match (path, name) {
        (["agent", "start"], "all") => "pico agent start always starts all listeners".into(),
        // `pico agent` has always suggested `--connect.url`.
        (["agent", _], "url") => return None,
        (
            ["tcp" | "udp"] | ["agent", "tcp" | "udp"],
            "url" | "remote-addr" | "remote-port" | "port",
        ) => TCP_ADDRESS_ADVICE.into(),
        (["http"], "url" | "domain" | "hostname") => public_url_advice(flag),
        (["agent", "http"], "domain" | "hostname" | "subdomain") => {
            "give the endpoint's name before the service, as in pico agent http shop 3000 --private"
                .into()
        }
        (["http" | "tcp"] | ["agent", _], _) => flag_advice(name, command)?,
        _ => return None,
    };
    Some(format!("unknown flag {flag}; {advice}"))
}

fn flag_advice(name: &str, command: &Command) -> Option<String> {
    let has = |own: &str| command.get_arguments().any(|arg| arg.get_long() == Some(own));
    if let Some((_, own)) = ALIASES.iter().find(|(alias, own)| *alias == name && has(own)) {
        return Some(format!("did you mean --{own}?"));
    }
    let fits = |pattern: &&str| match pattern.strip_suffix('*') {
        Some(prefix) => name.starts_with(prefix),
        None => name == *pattern,
    };
    let (_, advice) = UNSUPPORTED_FLAGS.iter().find(|(patterns, _)| patterns.iter().any(fits))?;
    Some((*advice).into())
}

/// Explains how to choose the public URL. The example uses the first label of the flag's value.
fn public_url_advice(flag: &str) -> String {
    let mut words = std::env::args_os().map(|word| word.to_string_lossy().into_owned());
    let value = words.find_map(|word| match word.strip_prefix(flag)? {
        "" => Some(None),
        rest => rest.strip_prefix('=').map(|value| Some(value.to_owned())),
    });
    let value = value.flatten().or_else(|| words.next()).unwrap_or_default();
    let host = value.split_once("://").map_or(&*value, |(_, rest)| rest);
    // Repeat only a plain label, because a URL can contain credentials.
    let is_label = |label: &&str| {
        let is_valid = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-';
        (1..=63).contains(&label.len()) && label.bytes().all(is_valid) && !host.contains('@')
    };
    let label = host.split_once('.').map(|(label, _)| label).filter(is_label).unwrap_or("NAME");
    let server = if flag == "--url" { "; to select the server, use --connect.url" } else { "" };
    format!(
        "use --name {label} for a URL below the server's domain, which can start with your user \
         name; for an exact host name, also run pico domain add{server}"
    )
}

/// Converts a `file://` URL to a path (RFC 8089). Returns any other address unchanged.
fn file_url_to_path(address: &str) -> Result<String, String> {
    let Some(path) = address.strip_prefix("file://") else { return Ok(address.into()) };
    let path = path.strip_prefix("localhost").filter(|rest| rest.starts_with('/')).unwrap_or(path);
    // On Windows, a drive letter follows the slash, as in `file:///C:/site`.
    let drive = path.strip_prefix('/').unwrap_or(path);
    let drive = Some(drive).filter(|drive| cfg!(windows) && drive.get(1..2) == Some(":"));
    if drive.is_none() && !["/", "./", "../"].iter().any(|start| path.starts_with(start)) {
        return Err("expected an absolute path after file://, or a folder such as ./public".into());
    }
    let decoded = percent_decode_str(drive.unwrap_or(path)).decode_utf8();
    decoded.map(String::from).map_err(|_| "expected a path in UTF-8".into())
}

/// The flags of ngrok that are accepted, each with Pico's name.
const ALIASES: &[(&str, &str)] = &[
    ("authtoken", "connect.token"),
    ("cidr-allow", "networks"),
    ("cidr-deny", "deny-networks"),
    ("host-header", "service.host-header"),
    ("log-format", "log.format"),
    ("log-level", "log.level"),
    ("subdomain", "name"),
    ("upstream-tls-verify-cas", "service.tls.root-cas"),
];

/// The other flags of ngrok, in which `*` stands for any ending, and the alternatives.
const UNSUPPORTED_FLAGS: &[(&[&str], &str)] = &[
    (
        &["auth", "pass", "password", "user", "username"],
        "use --basic-auth USER for HTTP, or --private",
    ),
    (
        &["api-key*", "apikey", "bearer*"],
        "use --basic-auth USER; clients can then use USER:PASSWORD as their API key",
    ),
    (
        &["insecure*", "no-tls-verify", "no-verify", "skip-verify"],
        "use --service.tls.root-cas for the service's certificate, or --connect.tls.root-cas for \
         the server's; --service.tls.insecure-skip-verify accepts any certificate of the service",
    ),
    (&["port", "local-port"], "pass the port without a flag, as in pico http 3000 --private"),
    (&["background", "daemon", "detach"], "to run in the background, use pico service install"),
    (&["oauth-allow-email"], "use --allow ann@example.com"),
    (&["oauth-allow-domain"], "use --allow '*@example.com'"),
    (
        &["oauth*", "oidc*"],
        "use --allow with an email address or '*@example.com'; the server's operator sets the \
         identity provider",
    ),
    (&["region"], "Pico has no regions; remove the flag, or select a server with --profile"),
    (
        &["log"],
        "the log goes to standard error; use --log.level, or --json for events on standard \
         output, or --access-log.file",
    ),
    (
        &["traffic-policy*", "policy-file"],
        "Pico has no traffic policies; use --basic-auth, --allow, --route, --networks or --paths, \
         or set a rule on the server with pico rule set",
    ),
    (
        &["pooling-enabled"],
        "remove the flag: agents with the same name always share the requests; for an app with \
         sessions, add --sticky",
    ),
    (&["proxy-proto", "upstream-proxy-protocol"], "for TCP, use --service.proxy-protocol v1 or v2"),
    (&["app-protocol", "upstream-protocol"], "for HTTP/2, use --service.protocol h2"),
    (
        &["upstream-tls-verify"],
        "remove the flag: certificates are verified unless you add \
         --service.tls.insecure-skip-verify=true",
    ),
    (&["scheme", "bind-tls"], "remove the flag: the server's proxy.public-url sets the scheme"),
    (&["mutual-tls-cas"], "the server verifies client certificates; set its proxy.tls.client-ca"),
    (
        &["request-header-*", "response-header-*", "header"],
        "use --request-header or --response-header with 'NAME: VALUE', which replaces the header \
         instead of appending to it, or with 'NAME:' to remove it",
    ),
    (&["circuit-breaker"], "remove the flag: the server ejects a failing replica automatically"),
    (&["compression", "verify-webhook*"], "Pico leaves this to the service; remove the flag"),
];

/// The commands of ngrok, and the alternatives.
const UNSUPPORTED_COMMANDS: &[(&str, &str)] = &[
    ("authtoken", LOGIN_ADVICE),
    ("config add-authtoken", LOGIN_ADVICE),
    ("config add-connect-url", "run pico login, or pico login --url URL --token-file FILE"),
    ("config edit", "edit the file that you pass to --config, and test it with pico config check"),
    ("diagnose", "run pico doctor"),
    (
        "expose|serve|share|tunnel",
        "run pico http 3000 --public, or pico http ./site --public for a folder",
    ),
    ("list|ls|ps", "run pico status for endpoints, or pico service status for services"),
    ("log|logs", "for an installed service, run pico service logs"),
    ("restart", "for an installed service, run pico service restart"),
    ("ssh", "run pico tcp 22 on the SSH server, and pico forward on the client"),
    ("stop", "press Ctrl-C in the terminal of the agent or server, or run pico service stop"),
    ("start", "run pico agent start --config FILE"),
    ("tls", "run pico tcp; the server can pass TLS connections through to a TCP endpoint"),
    (
        "token list",
        "signed tokens are not stored; run pico tenant list, or pico credential list USER",
    ),
    ("version", "run pico --version"),
];

const LOGIN_ADVICE: &str = "run pico login, and paste the invite from the server's operator";

const TCP_ADDRESS_ADVICE: &str = "for a port on the server, use --public-port or \
    --public-port=NUMBER; to select the server, use --connect.url";
