//! Runs generated exchanges through Pico and compares the results with h11.

mod judge;
mod peer;
mod text;
mod words;

use judge::{Outcomes, agree, judge};
pub(crate) use peer::Peer;
use text::{Cut, Exchange};

use pico_core::{Limits, Seed};
use pico_laws::choices::Choices;
use pico_sim::chain::{Chain, Played};
use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

/// The summary of a batch of exchanges.
#[derive(Default)]
pub(crate) struct Counters {
    /// The number of occurrences of each outcome.
    pub(crate) outcomes: BTreeMap<String, u64>,
    /// A description of each exchange that failed the comparison.
    pub(crate) failures: Vec<String>,
}

/// Runs and checks the exchanges in `numbers`, each once unsplit and once split into pieces.
pub(crate) fn run(numbers: Range<u64>, peer: &mut Peer) -> Counters {
    let mut counters = Counters::default();
    let all: Vec<u64> = numbers.collect();
    for part in all.chunks(PART) {
        let mut chain = Chain::new(part[0], limits());
        for number in part {
            match hold(&mut chain, *number, peer) {
                Ok(outcomes) => {
                    for outcome in outcomes {
                        *counters.outcomes.entry(outcome).or_default() += 1;
                    }
                }
                Err(why) => counters.failures.push(why),
            }
        }
        if counters.failures.len() >= FAILURES_MAX {
            break;
        }
    }
    counters
}

fn hold(chain: &mut Chain, number: u64, peer: &mut Peer) -> Result<Outcomes, String> {
    let exchange = draw(number);
    let mut seen = Vec::new();
    for cut in [Cut::Whole, cut(number)] {
        let (script, answers) = exchange.script(cut);
        let played = chain.play(script, answers, LIFE, REST);
        let outcomes = judge(&exchange, &played, &limits(), peer);
        seen.push((cut, played, outcomes));
    }
    let wrong = |why: &str| {
        let all = seen.iter().map(|(cut, played, _)| heard(*cut, played));
        let all = all.collect::<Vec<_>>().join("\n");
        format!("exchange {number}: {why}\n{}\n{all}", shown(&exchange))
    };
    match (&seen[0].2, &seen[1].2) {
        (Ok(whole), Ok(pieces)) if agree(whole, pieces) => Ok(whole.clone()),
        (Ok(whole), Ok(pieces)) => Err(wrong(&format!("{whole:?}, but cut {pieces:?}"))),
        (Err(why), _) => Err(wrong(&format!("as a whole: {why}"))),
        (_, Err(why)) => Err(wrong(&format!("cut: {why}"))),
    }
}

fn heard(cut: Cut, played: &Played) -> String {
    let service = played.service.iter().map(|one| one.bytes.escape_ascii().to_string());
    let service: Vec<String> = service.collect();
    let client = played.client.bytes.escape_ascii();
    format!("{cut:?}: service heard {service:#?}\nclient {:?}: {client}", played.client.ending)
}

fn draw(number: u64) -> Exchange {
    let mut rng = Seed::from_u64(number).fork("exchange").into_rng();
    let bytes: Vec<u8> = (0..128).flat_map(|_| rng.next_u64().to_le_bytes()).collect();
    Exchange::draw(&mut Choices::new(&bytes))
}

fn cut(number: u64) -> Cut {
    if number.is_multiple_of(4) {
        Cut::Bytes
    } else {
        Cut::Each(2 + usize::try_from(number % 61).unwrap_or(0))
    }
}

fn shown(exchange: &Exchange) -> String {
    let answers = exchange
        .answers
        .iter()
        .map(|(text, fin)| format!("answer, FIN {fin}: {}", text.escape_ascii()));
    let said = format!("client, FIN {}: {}", exchange.fin, exchange.said.escape_ascii());
    [said].into_iter().chain(answers).collect::<Vec<_>>().join("\n")
}

/// Returns limits whose timeouts expire before the simulated client gives up, so that each timeout
/// can occur.
fn limits() -> Limits {
    let short = Duration::from_secs(2);
    Limits {
        head_timeout: short,
        body_timeout: short,
        response_timeout: 2 * short,
        stall_timeout: short,
        ..Limits::default()
    }
}

/// The number of failures after which a run stops.
const FAILURES_MAX: usize = 8;
/// The number of exchanges that share one simulated world.
const PART: usize = 64;
const LIFE: Duration = Duration::from_mins(1);
/// How long the simulation may continue after an exchange. This exceeds the idle timeout of
/// connections to the service.
const REST: Duration = Duration::from_secs(4);
