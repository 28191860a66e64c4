//! Runs one tokio runtime per thread.

use std::future::Future;
use std::io;
use tokio::runtime::Builder;
use tokio::task::unconstrained;

/// Runs a future to completion on a new current-thread runtime.
pub(crate) fn block_on<F: Future>(future: F) -> io::Result<F::Output> {
    let runtime = Builder::new_current_thread().enable_all().build()?;
    // The driver enforces its own budgets, so disable tokio's cooperative scheduling.
    let output = runtime.block_on(unconstrained(future));
    // Do not wait for unfinished DNS lookups, which would delay the exit of the process.
    runtime.shutdown_background();
    Ok(output)
}
