//! `pico status` without a subcommand: a summary for an operator or for a user.

use crate::cli::admin::Session;
use crate::cli::admin_target::Source;
use crate::cli::login::describe_token;
use crate::cli::table::width;
use crate::log;
use crate::run::Failure;
use crate::sys::platform::Platform;
use clap::ArgMatches;

/// Lists the nodes and endpoints, or describes the profile of a user who has no admin access.
pub(super) fn run<P: Platform>(matches: &ArgMatches) -> Result<(), Failure> {
    let target = Session::target(matches)?;
    if let Source::UserProfile(name, profile) = &target.source {
        log::write_stdout(&format!(
            "Logged in to {} with profile {name}; {}.\n\
             The profile has no admin access. To test the connection, run: pico doctor",
            profile.url,
            describe_token(profile),
        ))?;
        return Ok(());
    }
    let mut session = Session::open_target::<P>(matches, target)?;
    let mut tables = Vec::new();
    for name in ["nodes", "endpoints"] {
        let list = super::command().get_matches_from(["status", name]);
        let query = super::query(name, list.subcommand_matches(name).unwrap_or(&list))?;
        tables.push(query.fetch(&mut session, width())?);
    }
    log::write_stdout(&tables.join("\n"))?;
    Ok(())
}
