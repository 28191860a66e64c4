//! A standby and sticky replicas in a cluster whose nodes, agents and services restart.

use crate::simulator::kit::{play_untraced, template};
use pico_sim::case::{Case, Fault, Span};

const RESERVED: u8 = 51;
const STICKY: u8 = 52;

fn restarts(tcp: bool) -> Case {
    let mut case = template("calm");
    case.shape.nodes = 3;
    case.shape.endpoints = 1;
    case.shape.clients = 6;
    case.shape.tcp = tcp;
    case.warm_up = Span::secs(8);
    case.heal = Span::secs(45);
    case.load.requests = 120;
    case.load.every = Span::secs(2);
    case.load.body_bytes = 200;
    case.load.kinds.clear();
    let back = Some(Span::secs(4));
    let crash =
        |who: &str, at| Fault::Crash { who: who.into(), at: Span::secs(at), back, renamed: false };
    let stop = Fault::Stop { who: "node-1".into(), at: Span::secs(12), back, apart: None };
    case.faults = vec![stop, crash("service-0", 24), crash("agent-0", 33)];
    case
}

#[test]
fn standby_gets_calls_only_while_the_primary_is_away() {
    for tcp in [false, true] {
        let mut case = restarts(tcp);
        case.shape.agents = 2;
        case.shape.standby = true;
        assert!(play_untraced(case).verdicts.report().has_judged(RESERVED));
    }
}

#[test]
fn sticky_clients_move_only_while_their_replica_is_away() {
    for tcp in [false, true] {
        let mut case = restarts(tcp);
        case.shape.agents = 3;
        case.shape.sticky = true;
        assert!(play_untraced(case).verdicts.report().has_judged(STICKY));
    }
}
