//! `pico token show`: prints a token's claims and optionally verifies the token.

use super::{FILE_ARG, KEYS_FILE_ARG, RULES_FILE_ARG};
use clap::ArgMatches;
use pico_core::auth::EndpointPattern;
use pico_core::internal::management::is_credential;
use pico_core::internal::{Principal, Role};
use pico_io::auth::{self, Claims, numeric_date, token};
use pico_io::config::Refusal;
use pico_io::log::{self, escape};
use pico_io::parse::cluster_keys::read_key_file;
use pico_io::parse::invite::{self, contains_invite};
use pico_io::parse::secret;
use pico_io::parse::text::decode;
use pico_io::run::Failure;
use pico_io::sys::clock::Clock;
use pico_io::sys::platform::Platform;
use pico_io::sys::reload::read_all;
use serde_json::Value;
use std::fmt::Write as _;
use std::io;
use std::path::{Path, PathBuf};

pub(super) fn run<P: Platform>(matches: &ArgMatches) -> Result<(), Failure> {
    let file = matches.get_one::<PathBuf>(FILE_ARG).cloned().unwrap_or_default();
    let text = read_token_or_invite(&file)?;
    let keys_file = matches.get_one::<PathBuf>(KEYS_FILE_ARG);
    let keys =
        keys_file.map(|file| read_key_file("--keys-file", file)).transpose().map_err(Refusal)?;
    let invited =
        invite::extract_tokens(&text).map_err(|why| Refusal(why.into()))?.unwrap_or_default();
    let text = invited.first().unwrap_or(&text).trim();
    let claims = token::unverified_claims(text).ok_or_else(|| {
        let why = "expected one JSON Web Token (JWT): three parts separated by dots";
        Refusal(format!("{}: {why}", file.display()))
    })?;
    let mut output = format_claims(&claims, &auth::token_id(&claims, text.as_bytes()));
    if let Some(admin) = invited.get(1)
        && let Some(claims) = token::unverified_claims(admin)
    {
        append_row(&mut output, "Admin ID", &auth::token_id(&claims, admin.as_bytes()));
    }
    if is_credential(text.as_bytes()) {
        describe_credential(&mut output, &claims);
        log::write_stdout(&output)?;
        let wants_check = keys.is_some() || matches.contains_id(RULES_FILE_ARG);
        let why = "no key or rule can verify a credential; see pico credential list";
        return if wants_check { Err(io::Error::other(why).into()) } else { Ok(()) };
    }
    if let Some(rules) = matches.get_one::<PathBuf>(RULES_FILE_ARG) {
        let found = auth::explain_token::<P>(rules, text, Clock::unix_now());
        let found = found.map_err(|why| Refusal(format!("--rules-file: {why}")))?;
        let taken = append_rule_results(&mut output, &found);
        log::write_stdout(&output)?;
        let why = "the token is not valid: no rule accepts it";
        return if taken { Ok(()) } else { Err(io::Error::other(why).into()) };
    }
    let Some(keys) = keys else {
        log::write_stdout(&output)?;
        return Ok(());
    };
    let signer = token::signing_key_index(&keys, text);
    let flaw = match signer {
        None => Some("it was not signed with any key in --keys-file".into()),
        Some(_) => token::rejection_reason(&claims, Clock::unix_now()),
    };
    if let (Some(number), None) = (signer, &flaw) {
        let over = numeric_date(&claims, "exp").is_some_and(|at| at <= Clock::unix_now());
        let yes = if over { "expired, but within the allowed clock skew" } else { "yes" };
        append_row(
            &mut output,
            "Valid",
            &format!("{yes}, signed with key {} in the file", number + 1),
        );
    }
    log::write_stdout(&output)?;
    match flaw {
        None => Ok(()),
        Some(why) => {
            Err(io::Error::other(format!("the token is not valid: {}", escape(&why))).into())
        }
    }
}

fn describe_credential(output: &mut String, claims: &Claims) {
    if claims.contains_key("exp") {
        append_row(
            output,
            "Note",
            "pico credential show has the current expiry, which can be later",
        );
    } else {
        append_row(output, "Expires", "never");
    }
    let scope = token::credential_scope(claims);
    append_row(output, "Type", &format!("a tenant's credential with the scope {scope}"));
}

/// Appends the result of each rule for the token's issuer. Returns whether any rule accepts the
/// token.
fn append_rule_results(output: &mut String, found: &[auth::RuleVerdict]) -> bool {
    for (name, found) in found {
        let made = match found {
            Ok(holder) if holder.role == Role::Reader => "yes, read-only".into(),
            Ok(holder) if holder.grant.endpoints.is_empty() => "yes, but for no endpoints".into(),
            Ok(Principal { grant, .. }) => {
                let all: Vec<&str> = grant.endpoints.iter().map(EndpointPattern::as_str).collect();
                format!("yes, for {}", all.join(", "))
            }
            Err(why) => format!("no: {why}"),
        };
        append_row(output, "Rule", &format!("{name}: {made}"));
    }
    if found.is_empty() {
        append_row(output, "Rule", "no rule matches the token's issuer (iss)");
    }
    found.iter().any(|(_, found)| found.is_ok())
}

fn read_token_or_invite(file: &Path) -> Result<String, Failure> {
    if let Some(text) = file.to_str().filter(|text| contains_invite(text)) {
        return Ok(text.into());
    }
    if file.as_os_str() != "-" {
        return Ok(secret::read_line_or_invite("FILE", file).map_err(Refusal)?);
    }
    let bytes = read_all(io::stdin().lock(), STDIN_MAX).map_err(|error| error.to_string());
    let text = bytes.and_then(decode);
    Ok(text.map_err(|why| Refusal(format!("cannot read standard input: {why}")))?)
}

/// Formats one line per claim, with the well-known claims first. `id` is shown in place of `jti`,
/// because a token without that claim has an ID too.
fn format_claims(claims: &Claims, id: &str) -> String {
    let mut output = String::new();
    for (name, label) in KNOWN_CLAIMS {
        if name == "jti" {
            append_row(&mut output, label, id);
        } else if let Some(value) = claims.get(name) {
            let mut text = format_time_claim(claims, name).unwrap_or_else(|| format_value(value));
            if name == "exp" && numeric_date(claims, name).is_some_and(|at| at <= Clock::unix_now())
            {
                text += " (expired)";
            }
            append_row(&mut output, label, &text);
        }
    }
    for (name, value) in claims {
        if !KNOWN_CLAIMS.iter().any(|(known, _)| known == name) {
            append_row(&mut output, name, &format_value(value));
        }
    }
    output
}

fn append_row(output: &mut String, label: &str, value: &str) {
    let _ = writeln!(output, "{:<10} {}", escape(label), escape(value));
}

/// Formats a time claim (`exp`, `iat` or `nbf`) in UTC. Returns `None` for other claims.
fn format_time_claim(claims: &Claims, name: &str) -> Option<String> {
    Clock::utc(match name {
        "iat" => auth::issue_time(claims)?,
        "exp" | "nbf" => numeric_date(claims, name)?,
        _ => return None,
    })
}

fn format_value(value: &Value) -> String {
    match value {
        Value::String(text) if *text == token::audience(token::ADMIN_READ) => {
            "the admin port (read-only)".into()
        }
        Value::String(text) => {
            let port = token::PORT_NAMES.into_iter().find(|port| token::audience(port) == *text);
            port.map_or_else(|| text.clone(), |port| format!("the {port} port"))
        }
        Value::Array(all) => all.iter().map(format_value).collect::<Vec<_>>().join(", "),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::Object(_) => value.to_string(),
    }
}

/// Maximum size of standard input in bytes. No valid token is this large.
const STDIN_MAX: u64 = 64 * 1024;

/// The well-known claims and their labels, in display order.
const KNOWN_CLAIMS: [(&str, &str); 8] = [
    ("aud", "Audience"),
    ("endpoints", "Endpoints"),
    ("sub", "Subject"),
    ("iss", "Issuer"),
    ("iat", "Issued"),
    ("nbf", "Not before"),
    ("exp", "Expires"),
    ("jti", "ID"),
];
