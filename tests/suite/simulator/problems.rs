//! Tests the list of problems with TCP and UDP traffic, which invariants 47 and 48 judge.

use super::kit::{play_untraced, template, undisturbed_players};
use pico_core::Instant;
use pico_sim::actors::{PROBLEMS_PATH, Query};
use pico_sim::case::{Case, Fault, Span};
use pico_sim::run::Run;

fn crash(who: &str, back: u64) -> Fault {
    Fault::Crash {
        who: who.into(),
        at: Span::secs(20),
        back: Some(Span::secs(back)),
        renamed: false,
    }
}

fn play_with_queries(mut case: Case) -> Run {
    case.shape.operator = true;
    case.shape.cluster_queries = true;
    play_untraced(case)
}

/// Returns the number of lists of problems that contain `text`.
fn lists_with(run: &Run, text: &str) -> usize {
    let lists = run.queries().iter().filter(|query| query.path == PROBLEMS_PATH);
    lists.filter(|list| list.body["problems"].to_string().contains(text)).count()
}

#[test]
fn tcp_endpoint_is_listed_while_its_service_refuses_connections() {
    let mut case = template("tcp");
    case.faults = vec![crash("service-0", 40)];
    case.heal = Span::secs(70);
    case.shape.agents = case.shape.endpoints;
    case.load.body_bytes = 200;
    let run = play_with_queries(case);
    assert!(run.verdicts.report().has_judged(47));
    assert!(lists_with(&run, r#""protocol":"tcp""#) > 0);
}

#[test]
fn udp_endpoint_is_listed_while_its_agents_are_down() {
    let faults = vec![crash("agents", 60)];
    let run = play_with_queries(Case { faults, ..undisturbed_players() });
    let is_due = |query: &&Query| (50..80).contains(&query.began.since(Instant::ZERO).as_secs());
    let lists = run.queries().iter().filter(|query| query.path == PROBLEMS_PATH).filter(is_due);
    let lists: Vec<_> = lists.map(|list| list.body["problems"].to_string()).collect();
    assert!(!lists.is_empty() && lists.iter().all(|list| list.contains("alice-game")), "{lists:?}");
}

#[test]
fn udp_endpoint_leaves_the_list_while_its_players_keep_sending() {
    let faults = vec![crash("agents", 15)];
    let run = play_with_queries(Case { faults, heal: Span::secs(150), ..undisturbed_players() });
    assert!(lists_with(&run, "alice-game") > 0);
}
