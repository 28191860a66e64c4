//! `pico invite`: prints the line with which a user logs in to this server.

use super::admin::{Session, error_body, error_code};
use super::admin_target::AdminTarget;
use super::confirmation::{self, confirmation_flag};
use super::invite_format::{Invite, check_url, read_certificates};
use super::local_node::{self, CA_FILE_NAME, LocalNode};
use super::login::{describe_token, warn_if_unencrypted};
use super::manage::requests::{
    ensure_tenant, fetch_pages, get, parse, send_unconditional, warn, warnings,
};
use super::manage::{adopt_flag, with_adopt};
use super::token::{issue_token, parse_lifetime, parse_pattern};
use super::{file_option, flag, option};
use clap::{Arg, ArgAction, ArgMatches, Command};
use http::Method;
use pico_core::auth::EndpointPattern;
use pico_core::internal::management::{
    ADMIN_INVITE_DESCRIPTION, INVITE_DESCRIPTION, owning_tenant, parse_tenant_name,
};
use pico_io::auth::token::{ADMIN, audience};
use pico_io::config::Refusal;
use pico_io::log;
use pico_io::run::Failure;
use pico_io::sys::platform::Platform;
use serde_json::{Value, json};
use std::io;
use std::path::PathBuf;
use std::time::Duration;

pub(super) fn command() -> Command {
    let name = Arg::new(NAME_ARG).value_name("NAME").required(true).value_parser(parse_tenant_name);
    Command::new("invite")
        .about("Print the line with which a user logs in to this server")
        .after_help(HELP)
        .args([
            name.help("Name of the user, who may register the endpoints NAME and NAME-*"),
            option(LIFETIME_ARG, "DURATION", "Time until expiry [default: never, or 1y if signed]")
                .value_parser(parse_lifetime),
            option(ENDPOINT_ARG, "PATTERN", "Also allow this endpoint; * matches any characters")
                .value_parser(parse_pattern)
                .action(ArgAction::Append),
            flag(PLAIN_NAMES_ARG, "Also allow every name that no other tenant owns, such as git")
                .conflicts_with(ENDPOINT_ARG),
            adopt_flag(),
            confirmation_flag(),
            flag(ADMIN, "Also grant full admin access, including all tenants and backups"),
            option(URL_ARG, "URL", "URL at which agents connect [default: from the configuration]")
                .value_parser(check_url),
            option(ADMIN_URL_ARG, "URL", "URL at which the user reaches the admin port")
                .value_parser(check_url)
                .requires(ADMIN),
            file_option(ROOT_CAS_ARG, "Private CA to include [default: ca.pem next to pico.yaml]"),
            local_node::config_flag(),
        ])
}

pub(super) fn run<P: Platform>(matches: &ArgMatches) -> Result<(), Failure> {
    let text = |name| matches.get_one::<String>(name).map(String::as_str);
    confirm_name(text(NAME_ARG).unwrap_or_default(), matches)?;
    let node = LocalNode::from_config_flag(matches)?
        .map_or_else(LocalNode::discover, |node| Ok(Some(node)))?;
    let node = node.map_or_else(LocalNode::of_service, |node| Ok(Some(node)))?;
    let node = node.ok_or_else(|| Refusal(NO_CONFIGURATION.into()))?;
    let unset = |key: &str, fix: &str| {
        Refusal(format!("{} does not set {key}; {fix}", node.config_path.display()))
    };
    let key = |port| {
        let fix = "set it to a file from pico keygen, or start with pico init";
        node.signing_key(port)?.ok_or_else(|| unset(&format!("{port}.auth.keys-file"), fix))
    };
    let upstream_key = key("upstream")?;
    let profile = node.profile(text(URL_ARG));
    let mut profile = profile.ok_or_else(|| unset("proxy.public-url", "set it, or pass --url"))?;
    let name = text(NAME_ARG).unwrap_or_default();
    let lifetime =
        matches.get_one::<Duration>(LIFETIME_ARG).copied().unwrap_or(SIGNED_TOKEN_LIFETIME);
    let more = matches.get_many::<EndpointPattern>(ENDPOINT_ARG).unwrap_or_default();
    let mut endpoints = vec![format!("{name}-*"), name.to_owned()];
    endpoints.extend(more.map(|pattern| pattern.as_str().to_owned()));
    let ports = ["upstream", "proxy"].map(audience);
    let claims = json!({ "aud": ports, "sub": name, "endpoints": endpoints });
    profile.token = Some(issue_token(&upstream_key, claims, lifetime)?);
    if matches.get_flag(ADMIN) {
        // A client of the API may have deleted a tenant with this name within the same second.
        super::revoke::wait_for_next_second();
        let claims = json!({ "aud": audience(ADMIN), "sub": name });
        profile.admin_token = Some(issue_token(&key(ADMIN)?, claims, lifetime)?);
        profile.admin_url =
            Some(text(ADMIN_URL_ARG).map_or_else(|| admin_url(&node), str::to_owned));
    }
    let issuer_ca = matches.get_one::<PathBuf>(ROOT_CAS_ARG).cloned().or_else(|| node.private_ca());
    let ca_file = issuer_ca.clone().or_else(|| acme_directory_ca(&node));
    let is_guessed = ca_file != issuer_ca;
    let root_cas = ca_file.as_deref().map(read_certificates).transpose().map_err(Refusal)?;
    let mut invite = Invite { profile, root_cas: root_cas.unwrap_or_default() };
    // Detect an invalid invite before anything is created.
    invite.encode().map_err(Refusal)?;
    let origin = match create_credential::<P>(&node, name, matches) {
        Ok((id, token, ports)) => {
            invite.profile.token = Some(token);
            if matches.get_flag(ADMIN) {
                // With the same ID, the admin token ends when the credential is deleted or revoked.
                let claims = json!({ "aud": audience(ADMIN), "sub": name, "jti": id });
                invite.profile.admin_token = Some(issue_token(&key(ADMIN)?, claims, lifetime)?);
            }
            let ports =
                ports.map(|ports| format!(", who has the public ports {}", log::escape(&ports)));
            format!("created the credential {id} of the tenant {name}{}", ports.unwrap_or_default())
        }
        // A signed token would grant the names that the node has just refused.
        Err(why) if error_code(&why) == Some("conflict") => return Err(why.into()),
        // A signed token for all names would include those of other tenants.
        Err(why) if matches.get_flag(PLAIN_NAMES_ARG) => {
            let why =
                format!("--{PLAIN_NAMES_ARG} requires a credential from the running node: {why}");
            return Err(io::Error::other(why).into());
        }
        // A running node that fails, as with a full disk, is no reason for a weaker invite.
        Err(why) if error_code(&why).is_some() => {
            let why = format!(
                "no invite was printed, but the tenant may exist now; the node reported: {why}"
            );
            return Err(io::Error::other(why).into());
        }
        Err(why) if why.kind() == confirmation::DECLINED => return Err(why.into()),
        Err(why) => {
            check_signed_token::<P>(&node, name, matches)?;
            format!("signed a token instead of creating a credential: {why}")
        }
    };
    pico_io::sys::private::restrict_stdout();
    log::write_stdout(&invite.encode().map_err(Refusal)?)?;
    let profile = &invite.profile;
    let mut notes = vec![
        format!("send this line privately to {name}, who runs: pico login LINE"),
        format!("server {}; {}", profile.url, describe_token(profile)),
        origin,
    ];
    notes.extend(profile.admin_url.as_ref().map(|url| format!("includes admin access at {url}")));
    notes.extend(ca_file.map(|file| format!("includes the CA in {}", file.display())));
    notes.push("to withdraw only this invite, run: pico revoke token LINE".into());
    notes.push(format!("to lock out all machines of {name}, run: pico revoke subject {name}"));
    log::write_stderr(&notes.join("\n"));
    if is_guessed {
        log::write_stderr(&format!(
            "warning: that CA is from acme.root-cas, and may not be the root of the issued \
             certificates; if it is not, pass that root as --{ROOT_CAS_ARG}, or save it as {} (as \
             pico init --issuer-ca does)",
            node.config_path.with_file_name(CA_FILE_NAME).display()
        ));
    }
    warn_if_unencrypted(profile);
    Ok(())
}

/// Asks before inviting a user whose name was probably meant as a subcommand.
fn confirm_name(name: &str, matches: &ArgMatches) -> io::Result<()> {
    let advice = match name {
        "list" | "ls" | "show" | "get" | "status" => {
            "pico tenant list shows the users, and pico credential list USER their invites"
        }
        "revoke" | "delete" | "remove" | "rm" => "pico revoke token withdraws an invite",
        "create" | "add" | "new" | "help" => "see pico invite --help",
        _ => return Ok(()),
    };
    confirmation::require(&format!("this invites a user named {name}; {advice}"), matches)
}

/// Has the running node create a credential, and its tenant if necessary. Returns the ID, the token
/// and the tenant's public ports, or why the invite needs a signed token.
fn create_credential<P: Platform>(
    node: &LocalNode,
    name: &str,
    matches: &ArgMatches,
) -> io::Result<(String, String, Option<String>)> {
    if let Some(why) = credential_unavailable_reason(node, name, matches) {
        return Err(io::Error::other(why));
    }
    let session = &mut connect::<P>(node)?;
    let lifetime = matches.get_one::<Duration>(LIFETIME_ARG).map(Duration::as_secs);
    let description =
        if matches.get_flag(ADMIN) { ADMIN_INVITE_DESCRIPTION } else { INVITE_DESCRIPTION };
    let mut body = json!({ "scope": "manage", "description": description, "lifetime": lifetime });
    let path = format!("/tenants/{name}/credentials");
    let wants_plain_names = matches.get_flag(PLAIN_NAMES_ARG);
    let mut created = None;
    // The user's commands select other endpoints, without their rules, once the plain names are gone.
    if wants_plain_names || has_plain_names(session, name, matches)? {
        body["plain_names"] = true.into();
        // Ask before creating the tenant, so that a refused invite takes no names.
        match send_unconditional(session, Method::POST, &path, &body) {
            Err(why) if why.kind() == io::ErrorKind::NotFound => {}
            Err(why) if error_code(&why) == Some("conflict") && !wants_plain_names => {
                confirm_loss_of_plain_names(name, "another tenant has them now", matches)?;
                body["plain_names"] = false.into();
            }
            result => created = Some(result?),
        }
    }
    let (tenant, is_new) = ensure_tenant(session, name, &with_adopt(json!({}), matches))?;
    warnings_with_code(&tenant, "plain_name_taken").for_each(warn);
    if !is_new {
        warn(&format!("{name} already exists, so this invite gives access to what {name} owns"));
    }
    if tenant["suspended"] == true {
        warn(&format!("{name} is suspended until you run: pico tenant resume {name}"));
    }
    let created = match created {
        Some(credential) => credential,
        None => send_unconditional(session, Method::POST, &path, &body)?,
    };
    warnings(&created).for_each(warn);
    let ports = tenant["port_ranges"].as_str().map(String::from);
    let ports = ports
        .or_else(|| node.config_value("proxy.ports").and_then(|_| reserve_ports(session, name)));
    Ok((parse(&created["id"])?, parse(&created["token"])?, ports))
}

/// Fails if a signed token would take over names that are in use, or would lack the user's plain
/// names. Without access to a running node, neither is known.
fn check_signed_token<P: Platform>(
    node: &LocalNode,
    name: &str,
    matches: &ArgMatches,
) -> io::Result<()> {
    if !may_contact(node, matches) {
        return Ok(());
    }
    let Ok(session) = &mut connect::<P>(node) else { return Ok(()) };
    let Err(why) = get(session, &format!("/tenants/{name}")) else {
        if has_plain_names(session, name, matches)? {
            confirm_loss_of_plain_names(name, "a signed token cannot have them", matches)?;
        }
        return Ok(());
    };
    // A node that is not ready can check as little as one that is stopped.
    if !matches!(error_code(&why), None | Some("not_found" | "unauthenticated" | "not_ready")) {
        return Err(why);
    }
    let refusal = error_body(&why).unwrap_or_default();
    match warnings_with_code(&refusal, "names_in_use").next() {
        Some(uses) if !matches.get_flag("adopt") => Err(io::Error::other(format!(
            "no invite was printed: {}; to give {name} these names too, pass --adopt",
            log::escape(uses)
        ))),
        Some(_) | None => Ok(()),
    }
}

/// Returns whether an earlier invite of the user has the plain names, even if it is no longer valid.
fn has_plain_names(session: &mut Session, name: &str, matches: &ArgMatches) -> io::Result<bool> {
    let path = format!("/tenants/{name}/credentials");
    let list = match fetch_pages(session, (&path, "credentials"), &[], matches) {
        Err(why) if why.kind() == io::ErrorKind::NotFound => return Ok(false),
        result => result?,
    };
    let mut all = list["credentials"].as_array().into_iter().flatten();
    Ok(all.any(|credential| credential["plain_names"] == true && credential["scope"] == "manage"))
}

fn confirm_loss_of_plain_names(name: &str, cause: &str, matches: &ArgMatches) -> io::Result<()> {
    let why = format!(
        "{name} loses the plain names, because {cause}; with this invite, --name git selects \
         {name}-git, where the rules for git do not apply"
    );
    confirmation::require(&why, matches)
}

fn connect<P: Platform>(node: &LocalNode) -> io::Result<Session> {
    let target = AdminTarget::of_node(node, false).map_err(io::Error::other)?;
    Session::connect::<P>(target).map_err(io::Error::other)
}

/// A configuration file that was only found must not send an admin token to another machine.
fn may_contact(node: &LocalNode, matches: &ArgMatches) -> bool {
    node.is_admin_port_local() || matches.contains_id("config")
}

/// Reserves public ports for a tenant, and returns them. The invite is useful without ports too.
fn reserve_ports(session: &mut Session, name: &str) -> Option<String> {
    let tenant = send_unconditional(
        session,
        Method::PATCH,
        &format!("/tenants/{name}"),
        &json!({ "ports": PORTS_PER_INVITE }),
    );
    let tenant =
        tenant.inspect_err(|why| warn(&format!("{name} has no public ports: {why}"))).ok()?;
    warnings_with_code(&tenant, "ports_exhausted").for_each(warn);
    tenant["port_ranges"].as_str().map(String::from)
}

fn warnings_with_code<'a>(response: &'a Value, wanted: &'a str) -> impl Iterator<Item = &'a str> {
    let codes = response["warning_codes"].as_array().into_iter().flatten();
    codes.zip(warnings(response)).filter(move |(code, _)| *code == wanted).map(|(_, text)| text)
}

/// Returns why the flags or the configuration rule out a credential.
fn credential_unavailable_reason(
    node: &LocalNode,
    name: &str,
    matches: &ArgMatches,
) -> Option<String> {
    let more = matches.get_many::<EndpointPattern>(ENDPOINT_ARG).unwrap_or_default();
    // `NAME-*` does not cover names with dots.
    let is_outside = |pattern: &&str| owning_tenant(pattern) != name || pattern.contains('.');
    if let Some(pattern) = more.map(EndpointPattern::as_str).find(is_outside) {
        return Some(format!("the tenant's names {name} and {name}-* do not cover {pattern}"));
    }
    let required = ["state-dir", "admin.auth.keys-file"];
    if let Some(key) = required.into_iter().find(|key| node.config_value(key).is_none()) {
        return Some(format!("{} does not set {key}", node.config_path.display()));
    }
    (!may_contact(node, matches))
        .then(|| "the admin port is not on this machine; pass --config to use it".into())
}

/// Returns the likely URL of the admin port. If the port listens on loopback, the user reaches the
/// same address through `ssh -L`.
fn admin_url(node: &LocalNode) -> String {
    let bound = node.server.admin;
    match node.domain().filter(|_| bound.ip().is_unspecified()) {
        Some(domain) => node.url(ADMIN, &domain, bound.port()),
        None => node.local_url(ADMIN, bound),
    }
}

/// Returns `acme.root-cas` if that file has one certificate. A private ACME CA usually has one root
/// for its own HTTPS and for what it issues.
fn acme_directory_ca(node: &LocalNode) -> Option<PathBuf> {
    let is_one_root = |file: &PathBuf| read_certificates(file).is_ok_and(|all| all.len() == 1);
    node.config_value("acme.root-cas").map(PathBuf::from).filter(is_one_root)
}

const NAME_ARG: &str = "name";
const LIFETIME_ARG: &str = "lifetime";
const ENDPOINT_ARG: &str = "endpoint";
const PLAIN_NAMES_ARG: &str = "plain-names";
const URL_ARG: &str = "url";
const ADMIN_URL_ARG: &str = "admin-url";
const ROOT_CAS_ARG: &str = "root-cas";
/// The number of public ports that an invited user gets.
const PORTS_PER_INVITE: usize = 16;
/// The default lifetime of a signed token.
const SIGNED_TOKEN_LIFETIME: Duration = Duration::from_hours(365 * 24);

const NO_CONFIGURATION: &str = "found no pico.yaml here or in /etc/pico; run this command on the \
    server, in the directory that pico init wrote, or pass --config";

const HELP: &str = "\
Run this command on a server. The invite contains the server's URL and a token, so keep it secret.
It can be used on several machines until it expires or is revoked.

If the node is running and has a state-dir, the user becomes a tenant, and the token is a credential
with the scope manage. Otherwise, the command signs a token with the node's key. With proxy.ports,
a tenant without public ports gets 16. A user who had plain names keeps them.

Examples:
  pico invite alice
  pico invite alice --plain-names
  pico invite ci --lifetime 30d --endpoint 'preview-*'
  pico revoke subject alice";
