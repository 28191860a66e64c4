//! `pico revoke` and `pico disconnect`: revoke tokens or close tunnels on all nodes.

use super::admin::{self, Session};
use super::confirmation::{self, confirmation_flag};
use super::manage::requests::{parse, send_unconditional, warn};
use super::{option, short_name};
use clap::builder::NonEmptyStringValueParser;
use clap::{Arg, ArgMatches, Command};
use http::Method;
use pico_core::Reason;
use pico_core::internal::api::revocations::{
    Propagation, RemovalReceipt, Revocation, RevocationReceipt,
};
use pico_core::internal::api::status::Endpoint;
use pico_core::internal::revocations::{CLOCK_SKEW, PERMANENT_SECONDS, contains_jwt};
use pico_io::auth::{self, Claims, token};
use pico_io::config::{Refusal, parse_long_duration};
use pico_io::folder::target::percent_encode;
use pico_io::log;
use pico_io::parse::invite::{self, contains_invite};
use pico_io::parse::secret::read_line_or_invite;
use pico_io::run::Failure;
use pico_io::sys::clock::Clock;
use pico_io::sys::platform::Platform;
use serde_json::Value;
use std::fmt::Write as _;
use std::io;
use std::path::Path;
use std::thread;
use std::time::Duration;

pub(super) fn command() -> Command {
    let help =
        "Lift the revocation after this time, which makes its tokens valid again [default: never]";
    let lasts = option(LASTS_ARG, "DURATION", help).value_parser(parse_long_duration);
    let revoke = subcommands([
        "Revoke one token",
        "Revoke all tokens issued so far to a subject (sub)",
        "Revoke access to an endpoint for all tokens issued so far",
    ]);
    let remove = Command::new(REMOVE_COMMAND)
        .about("Remove a revocation, which makes its tokens valid again")
        .after_help(HELP)
        .subcommand_required(true)
        .subcommands(subcommands([
            "Remove the revocations of one token",
            "Remove the revocations of a subject",
            "Remove the revocations of an endpoint",
        ]));
    Command::new("revoke")
        .about("Revoke tokens on all nodes immediately")
        .after_help(HELP)
        .subcommand_required(true)
        .subcommands(revoke.map(|command| command.args([lasts.clone(), confirmation_flag()])))
        .subcommand(remove)
}

/// Defines the subcommands `token`, `subject` and `endpoint`, with these descriptions.
fn subcommands([token, subject, endpoint]: [&'static str; 3]) -> [Command; 3] {
    let help = "Only tokens with this issuer (iss); - for tokens without one, '*' for all issuers";
    let issuer = option(ISSUER_ARG, "ISSUER", help).value_parser(NonEmptyStringValueParser::new());
    let command =
        |of: &'static str, shown: &'static str, help: &'static str, about: &'static str| {
            let name = Arg::new(NAME_ARG).value_name(shown).required(true).help(help);
            Command::new(of)
                .about(about)
                .after_help(HELP)
                .arg(name.value_parser(NonEmptyStringValueParser::new()))
                .args(admin::arguments())
        };
    let id = "ID of the token (see pico token show), the token, an invite, or a file with either";
    [
        command("token", "ID", id, token).arg(issuer.clone()),
        command("subject", "NAME", "Name of the subject", subject).arg(issuer),
        command("endpoint", "ENDPOINT", "Name of the endpoint", endpoint),
    ]
}

pub(super) fn disconnect_command() -> Command {
    Command::new("disconnect")
        .about("Close an endpoint's tunnels on all nodes; its agents may reconnect")
        .after_help(DISCONNECT_HELP)
        .arg(
            Arg::new(NAME_ARG).value_name("ENDPOINT").required(true).help("Endpoint to disconnect"),
        )
        .args(admin::arguments())
}

pub(super) fn run<P: Platform>(matches: &ArgMatches) -> Result<(), Failure> {
    let removal = matches.subcommand_matches(REMOVE_COMMAND);
    let Some((of, matches)) = removal.unwrap_or(matches).subcommand() else {
        return Err(Refusal("expected pico revoke token, subject or endpoint".into()).into());
    };
    let targets = Target::from_matches(of, matches)?;
    let asked = matches.try_get_one::<Duration>(LASTS_ARG).ok().flatten();
    let asked = asked.map(|lasts| lasts.as_secs().max(1));
    if asked.is_some() && targets.iter().any(|target| asked < target.seconds_remaining()) {
        let why = "--lasts: the token would be valid again when the revocation expires; choose a \
            longer duration, or omit --lasts";
        return Err(Refusal(why.into()).into());
    }
    let mut session = Session::open::<P>(matches)?;
    session.is_confirmed = confirmation::is_given(matches);
    // The ID of a token that was given in full cannot be mistyped.
    session.checks_names = targets.iter().all(|target| target.claims.is_none());
    let mut result = Ok(());
    // A failure for one token of an invite must not leave the other token valid.
    for target in &targets {
        result = result.and(match removal {
            Some(_) => remove_revocation(target, &mut session),
            None => revoke(target, asked, &mut session),
        });
    }
    result
}

/// What the command line asks to revoke.
struct Target<'a> {
    kind: &'a str,
    /// The token ID, subject or endpoint. It is never a token.
    name: String,
    issuer: Option<String>,
    /// The token's claims, if the token itself was given.
    claims: Option<Claims>,
}

impl<'a> Target<'a> {
    /// Returns one target, or one for each token of an invite. An admin token comes last, because
    /// the command itself may be using it.
    fn from_matches(of: &'a str, matches: &ArgMatches) -> Result<Vec<Self>, Refusal> {
        let issuer = matches.try_get_one::<String>(ISSUER_ARG).ok().flatten();
        let name = matches.get_one::<String>(NAME_ARG).cloned().unwrap_or_default();
        let file = token_file(&name).filter(|_| of == "token" && !contains_invite(&name));
        let in_file = file.map(|file| read_line_or_invite("ID", file));
        let text = in_file.transpose().map_err(Refusal)?.unwrap_or_else(|| name.clone());
        let invited = invite::extract_tokens(&text).map_err(|why| Refusal(format!("ID: {why}")))?;
        if invited.is_none() && !contains_jwt(&text) && text == name {
            if looks_like_invite_fragment(&name) {
                return Err(Refusal(invite::DAMAGED_MESSAGE.into()));
            }
            return Ok(vec![Self { kind: of, name, issuer: issuer.cloned(), claims: None }]);
        }
        if of != "token" {
            return Err(Refusal(format!(
                "expected the name of the {of}, not a token; use pico revoke token to revoke a \
                 token, or pico token show to see its claims"
            )));
        }
        invited
            .unwrap_or_else(|| vec![text])
            .iter()
            .map(|token| Self::of_token(token, issuer))
            .collect()
    }

    fn of_token(text: &str, issuer: Option<&String>) -> Result<Self, Refusal> {
        // Skip a prefix such as `Authorization: Bearer`.
        let text = text.split_whitespace().last().unwrap_or_default();
        let claims = token::unverified_claims(text).ok_or_else(|| {
            Refusal("ID: expected a token ID, or one complete JSON Web Token (JWT)".into())
        })?;
        let actual = claims.get("iss").and_then(|issuer| issuer.as_str()).unwrap_or("-");
        if issuer.is_some_and(|issuer| issuer != "*" && issuer != actual) {
            return Err(Refusal("--issuer: the token has another issuer (iss)".into()));
        }
        let name = auth::token_id(&claims, text.as_bytes());
        let mut issuer = issuer.cloned();
        // Another issuer can use the same `jti`.
        if actual != "-" && !actual.is_empty() && claims.contains_key("jti") {
            issuer.get_or_insert_with(|| actual.to_owned());
        }
        Ok(Self { kind: "token", name, issuer, claims: Some(claims) })
    }

    /// Returns the request target for the admin port.
    fn request_path(&self) -> String {
        let issuer =
            self.issuer.as_ref().map(|issuer| format!("&issuer={}", percent_encode(issuer)));
        format!(
            "/revocations?{}={}{}",
            self.kind,
            percent_encode(&self.name),
            issuer.unwrap_or_default()
        )
    }

    /// Returns the number of seconds until the token is no longer accepted, if that is known.
    fn seconds_remaining(&self) -> Option<u64> {
        // A credential need not expire, and can be extended.
        let claims = self.claims.as_ref()?;
        let is_signed = claims.get("iss").is_none_or(|issuer| issuer != "pico-credential");
        let expires = auth::numeric_date(claims, "exp").filter(|_| is_signed).unwrap_or(u64::MAX);
        let expires = expires.saturating_add(CLOCK_SKEW);
        Some(expires.saturating_sub(Clock::unix_now()).min(u32::MAX.into()))
    }

    /// Explains why the node has recorded the revocation without enforcing it, if that is the case.
    fn ineffective_warning(&self, extent: Option<&Propagation>) -> Option<&'static str> {
        let open = &extent?.open_ports;
        let is_open = |port: &&str| open.iter().any(|open| open == port);
        let is_affected = |port: &&str| match &self.claims {
            Some(claims) => auth::has_audience(claims, &token::audience(port)),
            None => self.kind == "endpoint" && *port != token::ADMIN,
        };
        let mut ports = token::PORT_NAMES.into_iter().filter(is_affected).peekable();
        (ports.peek().is_some() && ports.all(|port| is_open(&port))).then_some(
            "no port that it applies to requires tokens; set upstream.auth.keys-file or \
             proxy.auth.keys-file",
        )
    }
}

/// Returns whether `name` is base32 and too long for an ID, like an invite that has lost its start.
fn looks_like_invite_fragment(name: &str) -> bool {
    name.split(|c| !matches!(c, 'a'..='z' | '2'..='7'))
        .any(|run| run.len() > 256 && run.contains(char::is_numeric))
}

/// Returns the file that an argument names, or is evidently meant to name. Revoking a mistyped path
/// as an ID would succeed and leave the token valid.
fn token_file(argument: &str) -> Option<&Path> {
    let path = Path::new(if argument == "-" { "/dev/stdin" } else { argument });
    let extension = path.extension().and_then(|extension| extension.to_str()).unwrap_or_default();
    let is_file = argument == "-"
        || path.exists()
        || ["./", "../", "~/", ".\\", "..\\"].iter().any(|start| argument.starts_with(start))
        || ["token", "jwt", "txt"].contains(&extension)
        || path.parent().is_some_and(|parent| parent.file_name().is_some() && parent.is_dir());
    is_file.then_some(path)
}

fn revoke(target: &Target<'_>, asked: Option<u64>, session: &mut Session) -> Result<(), Failure> {
    let mut path = target.request_path();
    if let Some(lasts) = asked
        .or(target.seconds_remaining().filter(|remaining| *remaining > PERMANENT_SECONDS.into()))
    {
        let _ = write!(path, "&lasts={lasts}");
    }
    let sent = Clock::unix_now();
    let response = send_unconditional(session, Method::POST, &path, &Value::Null)?;
    let RevocationReceipt { revocation, tunnels, extent } = parse(&response)?;
    if let Some(why) = target.ineffective_warning(extent.as_ref()) {
        let error = format!("the revocation was recorded, but is not in effect: {why}");
        return Err(io::Error::other(error).into());
    }
    if target.kind != "token" {
        check_clock_skew(revocation.at.into(), sent)?;
        wait_for_next_second();
    }
    let closed = match tunnels {
        0 => "no tunnels on this node".into(),
        1 => "1 tunnel on this node".into(),
        tunnels => format!("{tunnels} tunnels on this node"),
    };
    let until = Clock::utc(revocation.until.into()).unwrap_or_default();
    let expires = if revocation.is_permanent() {
        "never".into()
    } else {
        format!("{until}; a token that outlasts the revocation becomes valid again")
    };
    log::write_stdout(&format!(
        "Revoked: {}.\nClosed: {closed}; other nodes apply the revocation within a second or two.\n\
         Expires: {expires}.\n",
        describe(&revocation)
    ))?;
    if u64::from(revocation.at) > Clock::unix_now() {
        let at = Clock::utc(revocation.at.into()).unwrap_or_default();
        warn(&format!("a clock is ahead, so tokens with an issue time up to {at} are revoked too"));
    }
    extent.iter().flat_map(|extent| &extent.warnings).for_each(|warning| warn(warning));
    Ok(())
}

/// Compares the time of a revocation with this machine's clock, because a node without peers cannot
/// detect that its own clock is late.
fn check_clock_skew(at: u64, sent: u64) -> io::Result<()> {
    let late = sent.saturating_sub(at);
    let why = format!(
        "the revocation covers only tokens issued up to {}, because the node's clock is {} behind \
         this machine's; correct the clocks and repeat the command, or revoke the tokens by ID",
        Clock::utc(at).unwrap_or_default(),
        log::units::format_seconds(late),
    );
    if late > CLOCK_SKEW {
        return Err(io::Error::other(why));
    } else if late > 1 {
        warn(&why);
    }
    Ok(())
}

fn remove_revocation(target: &Target<'_>, session: &mut Session) -> Result<(), Failure> {
    let answer = session.delete(&target.request_path())?;
    let RemovalReceipt { removed, extent } =
        serde_json::from_slice(answer.as_bytes()).map_err(io::Error::other)?;
    if let Some(revocation) = removed.first() {
        log::write_stdout(&format!("Removed the revocation of {}.\n", describe(revocation)))?;
    }
    extent.warnings.iter().for_each(|warning| warn(warning));
    Ok(())
}

/// Describes what a revocation applies to.
fn describe(Revocation { of, name, issuer, .. }: &Revocation) -> String {
    let by = match issuer.as_deref() {
        None => "from any issuer".into(),
        Some("-") => "without an issuer".into(),
        Some(issuer) => format!("from {issuer}"),
    };
    let text = match of.as_str() {
        "token" => format!("token {name}, {by}"),
        "subject" => format!("all tokens issued so far to {name}, {by}"),
        _ => format!("access to {name} for all tokens issued so far"),
    };
    log::escape(&text).into_owned()
}

/// Sleeps until the next full second. A token's issue time has one-second resolution, so a token
/// created right after the command returns would otherwise be revoked too.
#[expect(clippy::disallowed_methods, reason = "this waits for the clock, not for an event")]
pub(super) fn wait_for_next_second() {
    thread::sleep(Duration::from_millis(1_000 - Clock::milliseconds_since_1970() % 1_000));
}

pub(super) fn disconnect<P: Platform>(matches: &ArgMatches) -> Result<(), Failure> {
    let targets = Target::from_matches("endpoint", matches)?;
    let mut session = Session::open::<P>(matches)?;
    let endpoint = percent_encode(&short_name::for_query(&mut session, &targets[0].name));
    let found = session.get(&format!("/status/endpoints/{endpoint}")).map_err(|error| {
        if admin::error_code(&error) == Some(Reason::NotFound.codes().code) {
            io::Error::other(format!(
                "endpoint {endpoint} has no tunnels on any node; see pico status endpoints"
            ))
        } else {
            error
        }
    })?;
    let found: Endpoint = serde_json::from_slice(found.as_bytes()).map_err(io::Error::other)?;
    session.post(&format!("/disconnect?endpoint={endpoint}"))?;
    let places = found.places.iter().map(|place| format!("{} on {}", place.upstreams, place.node));
    let places = places.collect::<Vec<_>>().join(", ");
    let line = format!("Closed the tunnels of {}: {places}.", found.endpoint);
    log::write_stdout(&log::escape(&line))?;
    Ok(())
}

const NAME_ARG: &str = "name";
const LASTS_ARG: &str = "lasts";
const ISSUER_ARG: &str = "issuer";
const REMOVE_COMMAND: &str = "remove";

const HELP: &str = "\
All nodes apply a revocation within a second or two and close the connections that used a revoked
token. Tokens issued later are not affected. The admin port must have authentication enabled
(admin.auth.keys-file), and this command needs an admin token.

Examples:
  pico revoke token leaked.token --token-file admin.token
  pico revoke subject ci --issuer https://ci.example.com --token-file admin.token
  pico revoke endpoint shop --token-file admin.token
  pico revoke remove endpoint shop --token-file admin.token
  pico status revocations --token-file admin.token";

const DISCONNECT_HELP: &str = "\
Requests in flight on the tunnels are aborted. To keep an agent from reconnecting, revoke its
token. The admin port must have authentication enabled (admin.auth.keys-file), and this command
needs an admin token.

Example:
  pico disconnect shop --token-file admin.token";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_revocation_that_is_dated_long_before_its_request_is_an_error() {
        assert!(check_clock_skew(1_000, 1_600).is_err());
        assert!(check_clock_skew(1_000, 1_001).is_ok() && check_clock_skew(1_600, 1_000).is_ok());
    }
}
