//! `pico status` without a subcommand: a summary for an operator or for a user.

use super::{DEFAULT_ROWS, Query, traffic, view};
use crate::commands::admin::Session;
use crate::commands::admin_target::UrlSource;
use crate::commands::login::describe_token;
use crate::commands::table::terminal_width;
use clap::ArgMatches;
use pico_core::internal::api::Identity;
use pico_core::internal::api::status::Endpoints;
use pico_io::config::Profile;
use pico_io::log;
use pico_io::run::Failure;
use pico_io::sys::platform::Platform;
use std::io;

/// Summarizes the nodes, endpoints and traffic, or describes the profile of a user who has no admin access.
pub(super) fn run<P: Platform>(matches: &ArgMatches) -> Result<(), Failure> {
    let target = Session::select_target(matches)?;
    let login = match &target.source {
        UrlSource::ProfileWithoutAdmin(name, profile) => {
            return describe_login(name, profile, NO_ACCESS);
        }
        UrlSource::TenantProfile(name, profile) => Some((name.clone(), profile.clone())),
        UrlSource::AgentServer
        | UrlSource::AdminProfile(..)
        | UrlSource::FlagOrDefault
        | UrlSource::DefaultAfterInvalidConfig
        | UrlSource::Discovered(_) => None,
    };
    let overview = traffic::Query::new(None, None, matches)?;
    let mut session = Session::open_target::<P>(matches, target)?;
    if let Some((name, profile)) = login {
        match session.get("/whoami") {
            Err(error) if error.kind() == io::ErrorKind::Unsupported => {
                return describe_login(&name, &profile, NO_TENANT_API);
            }
            result => drop(result?),
        }
    }
    super::print_or_watch(session, matches, |session| {
        if matches.get_flag("json") {
            return Ok(overview.fetch(session, terminal_width())?);
        }
        let list = |name: &str| Query {
            path: name.into(),
            node: None,
            limit: Some(DEFAULT_ROWS),
            json: false,
        };
        let mut sections = vec![match fetch_tenant_name(session)? {
            Some(name) => format!("Tenant {}\n", log::escape(&name)),
            None => list("nodes").fetch(session, terminal_width())?,
        }];
        let endpoints: Endpoints =
            view::parse_response(&session.get("/status/endpoints?limit=1")?)?;
        if endpoints.total <= ENDPOINTS_LISTED_MAX {
            sections.push(list("endpoints").fetch(session, terminal_width())?);
        }
        sections.push(overview.fetch(session, terminal_width())?);
        Ok(sections.join("\n"))
    })
}

/// Returns the caller's name if the caller is a tenant.
fn fetch_tenant_name(session: &mut Session) -> io::Result<Option<String>> {
    Ok(view::parse_response::<Identity>(&session.get("/whoami")?)?.tenant)
}

fn describe_login(name: &str, profile: &Profile, limitation: &str) -> Result<(), Failure> {
    log::write_stdout(&format!(
        "Logged in to {} with profile {name}; {}.\n\
         {limitation}. To test the connection, run: pico doctor",
        profile.url,
        describe_token(profile),
    ))?;
    Ok(())
}

const NO_ACCESS: &str =
    "The profile has no admin access, and no token with the scope read or manage";
const NO_TENANT_API: &str = "The server shows no status to tenants (proxy.tenant-api)";
/// The number of endpoints up to which the summary lists them all.
const ENDPOINTS_LISTED_MAX: usize = 20;
