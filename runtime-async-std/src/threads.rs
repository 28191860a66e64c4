//! Runs one future per thread, with as few background threads as async-std allows.

use async_global_executor::{GlobalExecutorConfig, init_with_config};
use async_std::task;
use std::future::Future;
#[cfg(target_os = "linux")]
use std::num::NonZeroU64;
use std::sync::Once;

/// Runs a future to completion on the current thread, which also drives the reactor while it is
/// idle.
pub(crate) fn block_on<F: Future>(future: F) -> F::Output {
    static STARTED: Once = Once::new();
    STARTED.call_once(|| with_timer_slack(start));
    task::block_on(future)
}

/// Starts async-std's global executor with one thread instead of one per core. Pico needs that
/// thread only for DNS lookups. Only the first configuration of the executor takes effect.
fn start() {
    let config = GlobalExecutorConfig::default()
        .with_env_var("ASYNC_STD_THREAD_COUNT")
        .with_min_threads(1)
        .with_thread_name_fn(|| "async-std".to_owned());
    init_with_config(config);
}

/// Runs `start` with a larger timer slack (the delay that Linux may add to a sleep), which the
/// threads that it spawns inherit.
///
/// async-std has a fallback thread that sleeps, initially for 50 µs, and takes over polling the
/// reactor if no other thread has polled it in the meantime. This rarely helps: a worker is usually
/// about to poll again, and must then be woken by the fallback thread instead. A larger slack makes
/// such takeovers rarer. In exchange, a worker may see its socket events later, by up to the slack,
/// while another worker holds the reactor during a long event loop turn.
fn with_timer_slack(start: impl FnOnce()) {
    #[cfg(target_os = "linux")]
    let before = rustix::thread::current_timer_slack().unwrap_or(0);
    #[cfg(target_os = "linux")]
    let _ = rustix::thread::set_current_timer_slack(NonZeroU64::new(SLACK_NS));
    start();
    #[cfg(target_os = "linux")]
    let _ = rustix::thread::set_current_timer_slack(NonZeroU64::new(before));
}

/// The timer slack of async-std's threads, in nanoseconds.
#[cfg(target_os = "linux")]
const SLACK_NS: u64 = 500_000;
