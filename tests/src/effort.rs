//! Selects how thorough the tests are. By default they run a sample of their cases. With
//! `PICO_EFFORT=full`, which `.ci/full` sets, they run all cases.

use std::sync::{Mutex, PoisonError};
use std::thread;

/// Returns `all` if `PICO_EFFORT=full` is set, and `some` otherwise.
pub fn of<T>(some: T, all: T) -> T {
    if is_full() { all } else { some }
}

/// Returns whether `PICO_EFFORT=full` is set.
pub fn is_full() -> bool {
    std::env::var_os("PICO_EFFORT").is_some_and(|effort| effort == "full")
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
