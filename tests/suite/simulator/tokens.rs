//! Simulator tests of token authentication, using the production code with simulated time.

use crate::simulator::kit::{complete, play, records};
use core::time::Duration;
use pico_core::Instant;
use pico_core::log_event::LogEvent;
use pico_sim::actors::{Outcome, Record};
use pico_sim::case::{Case, Fault, Kind, Load, Shape, Span};
use std::collections::BTreeSet;

/// Returns a case with two nodes that require tokens, an agent with a tunnel to each, and a client.
fn case(lifetime: Span, faults: Vec<Fault>) -> Case {
    let shape = Shape { nodes: 2, agents: 1, endpoints: 1, clients: 1, ..Shape::default() };
    let shape = Shape { token_lifetime: lifetime, ..shape };
    let load =
        Load { requests: 300, every: Span::millis(200), kinds: BTreeSet::new(), ..Load::default() };
    Case { shape, load, faults, warm_up: Span::secs(15), heal: Span::secs(80), ..Case::default() }
}

#[test]
fn expiring_tokens_are_replaced_under_load_without_closing_tunnels() {
    let run = play(case(Span::secs(30), Vec::new()));
    assert!(records(&run).into_iter().all(complete));
    let went = |event: &LogEvent| {
        matches!(
            event,
            LogEvent::Moving { .. } | LogEvent::TunnelDown { .. } | LogEvent::Offline { .. }
        )
    };
    let before_heal = |at: &Instant| *at < Instant::ZERO + Duration::from_secs(80);
    // The nodes refuse the agent until they have formed their cluster.
    let log_events = run.world.log_events().iter();
    let since_online =
        log_events.skip_while(|(.., event)| !matches!(event, LogEvent::Online { .. }));
    let gone: Vec<_> =
        since_online.filter(|(at, _, event)| before_heal(at) && went(event)).collect();
    assert!(gone.is_empty(), "{gone:?}");
}

#[test]
fn only_requests_without_a_valid_token_are_rejected() {
    let mut case = case(Span::secs(86_400), Vec::new());
    case.load.kinds.insert(Kind::Unauthorized);
    let run = play(case);
    let (refused, served): (Vec<&Record>, Vec<&Record>) = records(&run)
        .into_iter()
        .partition(|record| run.work.plan(record.id).is(Kind::Unauthorized));
    assert!(refused.len() > 9 && served.len() > 99, "{} and {}", refused.len(), served.len());
    assert!(served.into_iter().all(complete));
    for record in refused {
        let Outcome::Error { status: 401 | 403, .. } = record.outcome else { panic!("{record:?}") };
    }
}

#[test]
fn a_revoked_agent_has_no_tunnel_until_it_has_another_token() {
    let revoke = Fault::Revoke {
        who: "agent-0".into(),
        at: Span::secs(20),
        back: Some(Span::secs(20)),
        removed: false,
    };
    let run = play(case(Span::secs(86_400), vec![revoke]));
    let all = records(&run);
    let lost: Vec<_> = all.iter().filter(|record| !complete(record)).map(|one| one.began).collect();
    let within =
        |at: u64| lost.iter().filter(|began| began.as_nanos() / 1_000_000_000 == at).count();
    assert!(within(30) > 0, "{lost:?}");
    assert!(
        lost.iter().all(|began| (19..42).contains(&(began.as_nanos() / 1_000_000_000))),
        "{lost:?}"
    );
    assert!(complete(all.last().expect("the run has requests")));
}
