//! The check of the server's own list of problems, which `pico status` shows too.

use super::context::Context;
use super::{Outcome, Problem};
use crate::commands::admin::Session;
use crate::commands::status::problems::{fetch, headline};
use pico_core::internal::api::problems::{Class, Kind, Severity};
use pico_core::internal::api::{self, Envelope};
use std::io;

/// The list of problems.
type List = Envelope<api::problems::Problems>;

/// Fails if the list has an error of the server itself. Warnings, and the problems of single
/// endpoints, are notes: the server works despite them.
pub(super) fn check(cx: &mut Context) -> Result<Outcome, Problem> {
    // The Cluster check has reported an admin port that fails, and the tenant API is optional.
    let Some(Ok(mut list)) = cx.api().map(fetch_list) else {
        return Ok(Outcome::FeatureUnused);
    };
    list.fields.problems.retain(|problem| !is_reported(problem, &cx.failed_checks));
    let is_fatal = |problem: &&api::problems::Problem| {
        problem.severity == Severity::Error
            && problem.affected.iter().any(|resource| resource.kind == "node")
    };
    let fatal = list.fields.problems.iter().filter(is_fatal);
    Problem::all(fatal.map(|problem| to_failure(&list, problem)).collect())?;
    if list.fields.problems.is_empty() {
        return Ok(Outcome::FeatureUnused);
    }
    let details = list.fields.problems.iter().map(|problem| headline(problem, list.time));
    cx.has_open_problems = true;
    Ok(Outcome::Advice("pico status lists these, with their fixes:".into(), details.collect()))
}

/// Returns whether one of the `failed` checks has already reported a problem.
fn is_reported(problem: &api::problems::Problem, failed: &[&str]) -> bool {
    let is_any = |kinds: [Kind; 2]| problem.known_kind().is_some_and(|kind| kinds.contains(&kind));
    let is_membership =
        problem.class() == Class::MissingNode || is_any([Kind::NotJoined, Kind::RulesMissing]);
    failed.contains(&"Cluster") && is_membership
        || failed.contains(&"Certificate") && is_any([Kind::Certificate, Kind::RenewalFailing])
        || failed.contains(&"Port range") && is_any([Kind::PortUnavailable, Kind::PortContested])
}

/// Returns the problem of a node that is missing, if this machine has admin access.
pub(super) fn missing_node(cx: &mut Context) -> Option<Problem> {
    let Problem { description, fix, .. } = find_missing_node(cx.admin.as_mut()?)?;
    Some(Problem::new(format!("a node is missing ({description})"), fix))
}

pub(super) fn find_missing_node(admin: &mut Session) -> Option<Problem> {
    let list = fetch_list(admin).ok()?;
    let problem =
        list.fields.problems.iter().find(|problem| problem.class() == Class::MissingNode)?;
    Some(to_failure(&list, problem))
}

fn fetch_list(api: &mut Session) -> io::Result<List> {
    serde_json::from_str(&fetch(api, None)?).map_err(io::Error::other)
}

/// Converts an entry of the list to a failed check.
fn to_failure(list: &List, problem: &api::problems::Problem) -> Problem {
    let fix = problem.hint.as_deref().unwrap_or("see pico status");
    Problem::new(headline(problem, list.time), fix)
}
