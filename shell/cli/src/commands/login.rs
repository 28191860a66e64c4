//! `pico login`, `pico logout` and `pico profile`: manage the user's profiles.

use super::confirmation::{self, confirmation_flag};
use super::invite_format::{Invite, check_url, read_certificates};
use super::table::Table;
use super::{file_option, option, service, token_variable};
use clap::{Arg, ArgMatches, Command};
use pico_core::internal::management::is_credential;
use pico_io::auth::names::allowed_patterns;
use pico_io::auth::{self, token};
use pico_io::config::{PROFILE_NAME_MAX, Profile, ProfileSelection, Profiles, Refusal};
use pico_io::log;
use pico_io::parse::address::split_url;
use pico_io::parse::channel::Channel;
use pico_io::parse::{secret, text};
use pico_io::run::Failure;
use pico_io::sys::clock::Clock;
use pico_io::sys::reload::read_all;
use std::io::{self, IsTerminal as _};
use std::path::PathBuf;

/// Defines `pico login`, `pico logout` and `pico profile`.
pub(super) fn commands() -> [Command; 3] {
    let name = |help: &'static str| Arg::new(NAME_ARG).value_name("NAME").help(help);
    let login = Command::new("login").about("Save a server's URL and token as a profile").args([
        Arg::new(INVITE_ARG)
            .value_name("INVITE")
            .num_args(1..)
            .help("The line from pico invite [default: read from standard input]"),
        name("Name of the profile [default: USER@HOST]").long(ProfileSelection::FLAG),
        option(URL_ARG, "URL", "Log in without an invite: the URL at which agents connect")
            .value_parser(check_url)
            .conflicts_with(INVITE_ARG),
        file_option(TOKEN_FILE_ARG, "File with the token for --url [default: PICO_TOKEN]")
            .requires(URL_ARG)
            .conflicts_with(INVITE_ARG),
        file_option(ROOT_CAS_ARG, "CA certificates to trust for this server"),
        confirmation_flag(),
    ]);
    let logout = Command::new("logout")
        .about("Delete a profile and its token from this machine")
        .arg(name("Name of the profile [default: the current profile]"));
    let profile = Command::new("profile")
        .about("List profiles, or switch to another")
        .subcommand(Command::new("list").about("List the profiles; * marks the current one"))
        .subcommand(
            Command::new("use")
                .about("Make a profile the current one")
                .arg(name("Name of the profile").required(true)),
        );
    [login, logout, profile].map(|command| command.after_help(HELP))
}

/// Runs `pico login`.
pub(super) fn login(matches: &ArgMatches) -> Result<(), Failure> {
    let profiles = Profiles::for_current_user().map_err(Refusal)?;
    let invite = read_invite(matches).map_err(Refusal)?;
    let profile = &invite.profile;
    // Only the server knows whether a credential was extended.
    let credential = profile.token.as_deref().filter(|token| is_credential(token.as_bytes()));
    if let Some(at) =
        token_expiry(profile).filter(|at| *at <= Clock::unix_now() && credential.is_none())
    {
        let at = Clock::utc(at).unwrap_or_default();
        let fix = "ask for a new invite";
        return Err(Refusal(format!("the token expired at {at}; {fix}")).into());
    }
    let name = matches.get_one::<String>(NAME_ARG).cloned();
    let name = name.unwrap_or_else(|| default_profile_name(&profiles, profile));
    let previous = profiles.load(&name).ok();
    if let Some(why) = previous.as_ref().and_then(|old| describe_lost_names(old, profile)) {
        confirmation::require(&why, matches)?;
    }
    let file = profiles.save(&name, profile, invite.root_cas_pem().as_deref()).map_err(Refusal)?;
    profiles.set_current(&name).map_err(io::Error::other)?;
    let user = token_subject(profile).map(|user| format!(" as {}", log::escape(&user)));
    let ca = if invite.root_cas.is_empty() { "" } else { ", with the server's private CA" };
    let next =
        match credential.and_then(token::unverified_claims).as_ref().map(token::credential_scope) {
            Some("read") => "To see your endpoints, run: pico status",
            _ => "To expose a service on port 3000, run: pico http 3000 --private",
        };
    log::write_stdout(&format!(
        "Logged in to {}{}; {}.\nSaved as the current profile, {name}, in {}{ca}.\n{next}",
        profile.url,
        user.unwrap_or_default(),
        describe_token(profile),
        file.display(),
    ))?;
    let of_same_user = previous.as_ref().filter(|old| {
        let user = token_subject(profile);
        user.is_some() && user == token_subject(old)
    });
    for (name, restart, is_agent) in service::services_using_profile(&name, "restart") {
        // The other services with a profile are forwarders, which connect to the proxy port.
        let is_renewal = of_same_user.is_some_and(|old| {
            if is_agent { old.url == profile.url } else { old.proxy_url() == profile.proxy_url() }
        });
        log::write_stdout(&if is_renewal {
            format!("The service {name} switches to this login without a restart.")
        } else {
            format!("The service {name} keeps the previous login until you run: {restart}")
        })?;
    }
    if let Some(previous) = &previous {
        warn_if_names_change(&name, previous, profile);
    }
    warn_if_unencrypted(profile);
    Ok(())
}

/// Explains which names a user's new token lacks. `--name` inserts such a name into the token's
/// pattern, so the command that served a protected endpoint would serve one without a rule.
fn describe_lost_names(old: &Profile, new: &Profile) -> Option<String> {
    let kept = allowed_patterns(new.token.as_deref());
    let pattern = kept.iter().find(|pattern| !pattern.is_single())?;
    if old.url != new.url || token_subject(old) != token_subject(new) {
        return None;
    }
    let previous = allowed_patterns(old.token.as_deref());
    let lost = previous.iter().find(|old| !kept.iter().any(|new| new.covers(old)))?;
    let names = if lost.as_str() == "*" { "plain names" } else { lost.as_str() };
    Some(format!(
        "unlike the previous token, this one does not cover {names}, so --name NAME then selects \
         {}, where the server's rules for the old name do not apply",
        pattern.as_str().replace('*', "NAME")
    ))
}

/// Warns if the new token of the profile `name` resolves `--name` differently than the old one.
fn warn_if_names_change(name: &str, old: &Profile, new: &Profile) {
    if allowed_patterns(old.token.as_deref()) == allowed_patterns(new.token.as_deref()) {
        return;
    }
    log::write_stderr(
        "warning: this token covers other names than the previous one, so the same command can \
         select another endpoint, where the server's rules for the old name do not apply",
    );
    for (service, is_pinned) in service::services_deriving_endpoints(name) {
        let effect = if is_pinned && token_subject(old) == token_subject(new) {
            "keeps its endpoint, and goes offline if this token does not cover that name"
        } else {
            "can get another endpoint at its next start; stop it, or protect the new name first"
        };
        log::write_stderr(&format!("warning: the service {service} {effect}"));
    }
}

/// Runs `pico logout`.
pub(super) fn logout(matches: &ArgMatches) -> Result<(), Failure> {
    let profiles = Profiles::for_current_user().map_err(Refusal)?;
    let name = match (matches.get_one::<String>(NAME_ARG), ProfileSelection::from_environment()) {
        (Some(name), _) => Some(name.clone()),
        (None, ProfileSelection::Variable(name) | ProfileSelection::Flag(name)) => Some(name),
        (None, ProfileSelection::Current) => profiles.current(),
    };
    let name =
        name.ok_or_else(|| Refusal("no profile is current; see pico profile list".into()))?;
    profiles.remove(&name).map_err(Refusal)?;
    let mut text = format!(
        "Deleted the profile {name}. Its token stays valid until it is revoked, and running \
         agents stay online until you stop them."
    );
    if profiles.current().is_none() && !profiles.names().is_empty() {
        text += "\nNo profile is current; select one with pico profile use.";
    }
    log::write_stdout(&text)?;
    for (name, uninstall, _) in service::services_using_profile(&name, "uninstall") {
        log::write_stdout(&format!(
            "The service {name} uses this profile. If it is running, it stays online, but it \
             cannot start again. Log in again, or run: {uninstall}"
        ))?;
    }
    Ok(())
}

/// Runs `pico profile`.
pub(super) fn run_profile(matches: &ArgMatches) -> Result<(), Failure> {
    let profiles = Profiles::for_current_user().map_err(Refusal)?;
    let text = match matches
        .subcommand_matches("use")
        .and_then(|matches| matches.get_one::<String>(NAME_ARG))
    {
        Some(name) => {
            let url = profiles.load(name).map_err(Refusal)?.url;
            profiles.set_current(name).map_err(io::Error::other)?;
            format!("The current profile is {name} ({url}).")
        }
        None if profiles.names().is_empty() => "No profiles; add one with pico login.".into(),
        None => format_profiles(&profiles),
    };
    log::write_stdout(&text)?;
    Ok(())
}

fn format_profiles(profiles: &Profiles) -> String {
    let mut table = Table::new(&["CURRENT", "PROFILE", "URL", "USER", "EXPIRES"]);
    let current = profiles.current();
    for name in profiles.names() {
        let mark = if current.as_ref() == Some(&name) { "*" } else { "" };
        let profile = profiles.load(&name).inspect_err(|why| log::write_stderr(why));
        let profile = profile.unwrap_or_default();
        let expires = token_expiry(&profile).and_then(Clock::utc).unwrap_or_default();
        let user = token_subject(&profile).unwrap_or_default();
        table.add_row([mark.to_owned(), name, profile.url, user, expires]);
    }
    table.render(None)
}

/// Builds the invite from the arguments, the flags or standard input.
fn read_invite(matches: &ArgMatches) -> Result<Invite, String> {
    let words = matches.get_many::<String>(INVITE_ARG).unwrap_or_default();
    let words = words.cloned().collect::<Vec<_>>().join(" ");
    let mut invite = match matches.get_one::<String>(URL_ARG) {
        Some(url)
            if !matches.contains_id(TOKEN_FILE_ARG)
                && let Some(invite) = token_variable::read_or_warn(Some(url)) =>
        {
            invite
        }
        Some(url) => {
            let file = matches.get_one::<PathBuf>(TOKEN_FILE_ARG);
            let channel = Channel::of_url(url);
            let token = file.map(|file| secret::read_client_token("--token-file", file, channel));
            let token = token.transpose()?;
            let profile = Profile { url: url.clone(), token, ..Profile::default() };
            Invite { profile, root_cas: Vec::new() }
        }
        None if !["", "-"].contains(&words.as_str()) => Invite::decode(&words)?,
        None if io::stdin().is_terminal() => read_pasted_invite()?,
        None => {
            let bytes = read_all(io::stdin(), INPUT_MAX);
            Invite::decode(&text::decode(bytes.map_err(|why| format!("standard input: {why}"))?)?)?
        }
    };
    if let Some(file) = matches.get_one::<PathBuf>(ROOT_CAS_ARG) {
        invite
            .root_cas
            .extend(read_certificates(file).map_err(|why| format!("--root-cas: {why}"))?);
    }
    invite.check().map(|()| invite)
}

/// Reads lines from the terminal until they form an invite, or until a line is empty.
fn read_pasted_invite() -> Result<Invite, String> {
    let mut text = String::new();
    let mut question = "Paste the invite: ";
    loop {
        let line = log::prompt(question).map_err(|why| why.to_string())?;
        text = format!("{text}\n{line}");
        match Invite::decode(&text) {
            Err(_) if !line.is_empty() => question = "Paste the rest, or press Enter: ",
            result => return result,
        }
    }
}

/// Returns `USER@HOST`, with a number if a profile for another URL already has that name.
fn default_profile_name(profiles: &Profiles, profile: &Profile) -> String {
    let host = split_url(&profile.url, &["http"]).map(|((host, _), ..)| host).unwrap_or_default();
    let name = token_subject(profile).map(|user| user + "@").unwrap_or_default() + &host;
    let name = name.replace(|c: char| !c.is_ascii_alphanumeric() && !".@".contains(c), "-");
    let name = name.trim_start_matches(['-', '.', '@']);
    let name: String = name.chars().take(PROFILE_NAME_MAX - 8).collect();
    let is_free = |name: &String| !profiles.load(name).is_ok_and(|old| old.url != profile.url);
    let numbered = (2..1_000).map(|number| format!("{name}-{number}"));
    [name.clone()].into_iter().chain(numbered).find(is_free).unwrap_or(name)
}

/// Describes which endpoints a profile's token allows, and when it expires.
pub(super) fn describe_token(profile: &Profile) -> String {
    if profile.token.is_none() {
        return "no token".into();
    }
    let patterns = allowed_patterns(profile.token.as_deref());
    let is_stored = profile.token.as_ref().is_some_and(|token| is_credential(token.as_bytes()));
    let names = patterns.iter().map(pico_core::auth::EndpointPattern::as_str);
    let names: Vec<_> =
        names.map(|name| if is_stored && name == "*" { "plain names" } else { name }).collect();
    let names = if names.is_empty() { String::new() } else { format!(" for {}", names.join(", ")) };
    let caveat = profile.token.as_deref().map_or("", token::expiry_caveat);
    match token_expiry(profile).and_then(|at| Some((at <= Clock::unix_now(), Clock::utc(at)?))) {
        Some((true, at)) => format!("the token{names} expired at {at}{caveat}"),
        Some((false, at)) => format!("the token{names} expires at {at}"),
        None if is_stored => {
            format!("the token{names} does not expire")
        }
        None => format!("the token{names} has no known expiration time"),
    }
}

/// Warns about each URL of a profile at which a token would cross the network without TLS.
pub(super) fn warn_if_unencrypted(profile: &Profile) {
    let urls = [
        (Some(&profile.url), &profile.token),
        (profile.proxy_url.as_ref(), &profile.token),
        (profile.admin_url.as_ref(), &profile.admin_token),
    ];
    for url in urls.into_iter().filter_map(|(url, token)| token.as_ref().and(url)) {
        if Channel::of_url(url) == Channel::Protected {
            continue;
        }
        let effect = if profile.requires_tls() {
            "commands do not send this invite's token there"
        } else {
            "the token can be intercepted"
        };
        log::write_stderr(&format!("warning: {url} has no TLS, so {effect}"));
    }
}

fn token_subject(profile: &Profile) -> Option<String> {
    token::unverified_subject(profile.token.as_ref()?)
}

/// Returns when a profile's token expires, in Unix seconds, if the token reveals that.
fn token_expiry(profile: &Profile) -> Option<u64> {
    auth::numeric_date(&token::unverified_claims(profile.token.as_ref()?)?, "exp")
}

const INVITE_ARG: &str = "invite";
const NAME_ARG: &str = "name";
const URL_ARG: &str = "url";
const TOKEN_FILE_ARG: &str = "token-file";
const ROOT_CAS_ARG: &str = "root-cas";
/// Maximum size of standard input in bytes.
const INPUT_MAX: u64 = 64 * 1024;

const HELP: &str = "\
pico http, tcp, agent, forward and status use the current profile when they are given no URL.
--profile or PICO_PROFILE selects another. Profiles are stored in ~/.config/pico, or in
PICO_CONFIG_DIR if that is set.

Examples:
  pico login
      Paste the invite, which keeps it out of the shell history
  pico login --profile work < invite.txt
  pico login --url https://pico.example.com:8002 --token-file my.token
  pico profile list
  pico profile use work
  pico logout work";
