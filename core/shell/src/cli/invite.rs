//! `pico invite`: prints the line with which a user logs in to this server.

use super::invite_format::{Invite, check_url, read_certificates};
use super::local_node::{self, CA_FILE_NAME, LocalNode};
use super::login::{describe_token, warn_if_unencrypted};
use super::token::{issue_token, lifetime, pattern};
use super::{flag, option};
use crate::auth::token::{ADMIN, audience};
use crate::config::Refusal;
use crate::log;
use crate::run::Failure;
use clap::{Arg, ArgAction, ArgMatches, Command, ValueHint};
use pico_core::auth::EndpointPattern;
use serde_json::json;
use std::path::PathBuf;
use std::time::Duration;

pub(super) fn command() -> Command {
    let name = Arg::new(NAME).value_name("NAME").required(true).value_parser(user_name);
    Command::new("invite")
        .about("Print the line with which a user logs in to this server")
        .after_help(HELP)
        .args([
            name.help("Name of the user, who may register the endpoints NAME and NAME-*"),
            option(LIFETIME, "DURATION", "Time until the user's token expires")
                .value_parser(lifetime)
                .default_value("1y"),
            option(ENDPOINT, "PATTERN", "Also allow this endpoint; * matches any characters")
                .value_parser(pattern)
                .action(ArgAction::Append),
            flag(ADMIN, "Also grant access to the admin port: pico status and pico revoke"),
            option(URL, "URL", "URL at which agents connect [default: from the configuration]")
                .value_parser(check_url),
            option(ADMIN_URL, "URL", "URL at which the user reaches the admin port")
                .value_parser(check_url)
                .requires(ADMIN),
            option(ROOT_CAS, "FILE", "Private CA to include [default: ca.pem next to pico.yaml]")
                .value_hint(ValueHint::FilePath)
                .value_parser(super::path_parser()),
            local_node::argument(),
        ])
}

pub(super) fn run(matches: &ArgMatches) -> Result<(), Failure> {
    let text = |name| matches.get_one::<String>(name).map(String::as_str);
    let node = LocalNode::named(matches)?.map_or_else(LocalNode::discover, |it| Ok(Some(it)))?;
    let node = node.ok_or_else(|| Refusal(NO_CONFIGURATION.into()))?;
    let unset = |key: &str, fix: &str| {
        Refusal(format!("{} does not set {key}; {fix}", node.path.display()))
    };
    let key = |port| {
        let fix = "set it to a file from pico keygen, or start with pico init";
        node.signing_key(port)?.ok_or_else(|| unset(&format!("{port}.auth.keys-file"), fix))
    };
    let upstream_key = key("upstream")?;
    let profile = node.profile(text(URL));
    let mut profile = profile.ok_or_else(|| unset("proxy.public-url", "set it, or pass --url"))?;
    let name = text(NAME).unwrap_or_default();
    let lifetime = matches.get_one::<Duration>(LIFETIME).copied().unwrap_or_default();
    let more = matches.get_many::<EndpointPattern>(ENDPOINT).unwrap_or_default();
    let mut endpoints = vec![format!("{name}-*"), name.to_owned()];
    endpoints.extend(more.map(|pattern| pattern.as_str().to_owned()));
    let ports = ["upstream", "proxy"].map(audience);
    let claims = json!({ "aud": ports, "sub": name, "endpoints": endpoints });
    profile.token = Some(issue_token(&upstream_key, claims, lifetime)?);
    if matches.get_flag(ADMIN) {
        let claims = json!({ "aud": audience(ADMIN), "sub": name });
        profile.admin_token = Some(issue_token(&key(ADMIN)?, claims, lifetime)?);
        profile.admin_url = Some(text(ADMIN_URL).map_or_else(|| admin_url(&node), str::to_owned));
    }
    let issuer_ca = matches.get_one::<PathBuf>(ROOT_CAS).cloned().or_else(|| node.private_ca());
    let ca_file = issuer_ca.clone().or_else(|| directory_ca(&node));
    let is_guessed = ca_file != issuer_ca;
    let root_cas = ca_file.as_deref().map(read_certificates).transpose().map_err(Refusal)?;
    let invite = Invite { profile, root_cas: root_cas.unwrap_or_default() };
    log::write_stdout(&invite.encode().map_err(Refusal)?)?;
    let profile = &invite.profile;
    let mut notes = vec![
        format!("send this line privately to {name}, who runs: pico login LINE"),
        format!("server {}; {}", profile.url, describe_token(profile)),
    ];
    notes.extend(profile.admin_url.as_ref().map(|url| format!("includes admin access at {url}")));
    notes.extend(ca_file.map(|file| format!("includes the CA in {}", file.display())));
    notes.push(format!("to withdraw it, run: pico revoke subject {name}"));
    log::write_stderr(&notes.join("\n"));
    if is_guessed {
        log::write_stderr(&format!(
            "warning: that CA is from acme.root-cas, and may not be the root of the issued \
             certificates; if it is not, pass that root as --{ROOT_CAS}, or save it as {} (as pico \
             init --issuer-ca does)",
            node.path.with_file_name(CA_FILE_NAME).display()
        ));
    }
    warn_if_unencrypted(profile);
    Ok(())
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
fn directory_ca(node: &LocalNode) -> Option<PathBuf> {
    let is_one_root = |file: &PathBuf| read_certificates(file).is_ok_and(|all| all.len() == 1);
    node.get("acme.root-cas").map(PathBuf::from).filter(is_one_root)
}

/// Parses a user's name. Without `-`, no user's pattern `NAME-*` matches a name of another user.
fn user_name(text: &str) -> Result<String, String> {
    let name: String = text.chars().filter(char::is_ascii_alphanumeric).collect();
    let name = name.to_ascii_lowercase();
    match name.len() {
        1..=NAME_MAX if name == text => Ok(name),
        1..=NAME_MAX if name.len() == text.len() => Err(format!(
            "expected lowercase, as in {name}, because endpoint names are lowercase and pico \
             revoke needs the exact name"
        )),
        1..=NAME_MAX => Err(format!(
            "expected only letters and digits, such as {name}, because '-' separates the user's \
             name from the rest of an endpoint name"
        )),
        _ => Err(format!("expected 1 to {NAME_MAX} letters and digits")),
    }
}

const NAME: &str = "name";
const LIFETIME: &str = "lifetime";
const ENDPOINT: &str = "endpoint";
const URL: &str = "url";
const ADMIN_URL: &str = "admin-url";
const ROOT_CAS: &str = "root-cas";
/// Maximum length of a user's name, which leaves half of a DNS label for the rest.
const NAME_MAX: usize = 32;

const NO_CONFIGURATION: &str = "found no pico.yaml here or in /etc/pico; run this command on the \
    server, in the directory that pico init wrote, or pass --config";

const HELP: &str = "\
Run this command on a server. The invite contains the server's URL and a token, so keep it secret.
It can be used on several machines until it expires or is revoked.

Examples:
  pico invite alice
  pico invite ci --lifetime 30d --endpoint 'preview-*'
  pico revoke subject alice";
