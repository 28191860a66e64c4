//! Selects how thorough the tests are, with the environment variable `PICO_EFFORT`.
//!
//! | Value | Set by | Cases |
//! | --- | --- | --- |
//! | `quick` | The default | A small sample |
//! | `ci` | `.ci/run` and the mutation tests | All scenarios and saved cases, and a larger sample of generated cases |
//! | `full` | `.ci/full effort` | All cases |

use std::sync::{Mutex, PoisonError};
use std::{env, thread};

/// Returns the argument for the level that `PICO_EFFORT` selects.
///
/// Panics if the level is unknown, so that a typo cannot select the smallest sample unnoticed.
pub fn of<T>(quick: T, ci: T, full: T) -> T {
    match env::var("PICO_EFFORT").unwrap_or_default().as_str() {
        "" | "quick" => quick,
        "ci" => ci,
        "full" => full,
        other => panic!("PICO_EFFORT is {other:?}; expected quick, ci or full"),
    }
}

/// Returns whether the tests run at the default level.
pub fn is_quick() -> bool {
    of(true, false, false)
}

/// Returns whether `PICO_EFFORT=full` is set.
pub fn is_full() -> bool {
    of(false, false, true)
}

/// Returns the number of cases for a property test: a tenth of `all` at the default level, and
/// `all` otherwise.
pub fn cases(all: u32) -> u32 {
    of(all.div_ceil(10), all, all)
}

/// Calls `what` for each item, in parallel on all cores. Cargo runs test binaries one at a time, so
/// a long single-threaded test would leave the other cores idle.
pub fn on_all_cores<T>(each: impl Iterator<Item = T> + Send, what: impl Fn(T) + Sync) {
    let each = Mutex::new(each);
    let next = || each.lock().unwrap_or_else(PoisonError::into_inner).next();
    thread::scope(|scope| {
        for _ in 0..thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(|| std::iter::from_fn(next).for_each(&what));
        }
    });
}
