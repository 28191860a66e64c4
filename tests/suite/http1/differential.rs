//! Differential test against h11, an independent HTTP/1.1 parser written in Python from the RFCs.
//! h11 must interpret everything that Pico accepts and forwards in the same way as Pico.
//!
//! The test generates random exchanges (`differential/kit/text.rs`). Most are valid, and many
//! contain a defect that is used for request smuggling. Each exchange runs from a client through a
//! worker, a tunnel and an agent to a service and back (`pico_sim::chain`). It runs once unsplit
//! and once split into pieces, and both runs must have the same outcome. h11 then parses the bytes
//! that the client and the service each sent and received:
//!
//! - h11 must be able to parse every forwarded message.
//! - A forwarded message may be complete only if the original was complete.
//! - A forwarded message must mean the same as the original, apart from the changes that an
//!   intermediary makes (`pico_laws::model::http::carried`).
//! - A request that Pico rejected must not have reached the service.
//!
//! Pico may reject input that h11 accepts. It accepts input that h11 rejects only in the following
//! cases, for which the test uses its own reference parser (`pico_laws::model::http`):
//!
//! - *An empty line before a request or a response*, which is ignored (RFC 9112, section 2.2).
//! - *Several spaces in a status line*, which may be treated as one (RFC 9112, section 4).
//! - *Whitespace before the `;` of a chunk extension*, which is parsed and dropped (RFC 9112,
//!   section 7.1.1: `BWS`).
//! - *Whitespace before the colon of a response header*, which is removed (RFC 9112, section 5.1).
//! - *A non-ASCII request target*, which is forwarded percent-encoded (RFC 3987, section 3.1).
//! - *A repeated `Transfer-Encoding: chunked` header in a response*.
//! - *Invalid framing headers in a response without a body* (to HEAD, 204, 304). Headers do not
//!   determine the length of such a response (RFC 9112, section 6.3), and Pico does not forward an
//!   invalid length.
//!
//! In addition, h11 never keeps an HTTP/1.0 connection alive, although `Connection: keep-alive` may
//! request that (RFC 9112, section 9.3).
//!
//! `PICO_EXCHANGES=100000 cargo test --workspace --test machines differential -- --nocapture` runs
//! 100,000 exchanges instead of the default number, and prints a summary of their outcomes.
//! `PICO_EXCHANGES=17..18` runs only exchange 17.

mod kit;

use kit::{Counters, Peer, run};
use pico_support::effort;
use std::ops::Range;
use std::thread;

#[test]
fn independent_parser_agrees_on_accepted_and_forwarded_messages() {
    if Peer::start().is_none() {
        return pico_support::e2e::skip_without("python3");
    }
    let numbers = numbers();
    let count = numbers.end - numbers.start;
    let jobs = thread::available_parallelism().map_or(1, usize::from).min(4) as u64;
    let all_counters: Vec<Counters> = thread::scope(|scope| {
        let share =
            |job| numbers.start + count * job / jobs..numbers.start + count * (job + 1) / jobs;
        let spawn = |job| {
            let share: Range<u64> = share(job);
            scope.spawn(move || run(share, &mut Peer::start().expect("python3 is installed")))
        };
        let threads: Vec<_> = (0..jobs).map(spawn).collect();
        threads.into_iter().map(|one| one.join().expect("the worker thread succeeds")).collect()
    });
    let mut all = Counters::default();
    for counters in all_counters {
        all.failures.extend(counters.failures);
        for (outcome, times) in counters.outcomes {
            *all.outcomes.entry(outcome).or_default() += times;
        }
    }
    println!("{count} exchanges, each as a whole and cut");
    for (outcome, times) in &all.outcomes {
        println!("{times:>8} {outcome}");
    }
    assert!(all.failures.is_empty(), "{}", all.failures.join("\n\n"));
}

fn numbers() -> Range<u64> {
    let Ok(text) = std::env::var("PICO_EXCHANGES") else {
        return 0..effort::of(EXCHANGES / 100, EXCHANGES / 10, EXCHANGES);
    };
    let number = |text: &str| text.parse().expect("PICO_EXCHANGES is a number or two with ..");
    match text.split_once("..") {
        Some((from, to)) => number(from)..number(to),
        None => 0..number(&text),
    }
}

/// The number of exchanges with `PICO_EFFORT=full`. Other levels use a fraction of it.
const EXCHANGES: u64 = 10_000;
