//! The runtime of Pico's threads, and the execution of the program's token callback.

use pico_io::embed::{TokenCallback, TokenFuture};
use std::sync::Arc;
#[cfg(feature = "tokio")]
use tokio::runtime::Handle;

#[cfg(all(feature = "async-std", not(feature = "tokio")))]
pub(crate) use pico_runtime_async_std::AsyncStd as Platform;
#[cfg(feature = "tokio")]
pub(crate) use pico_runtime_tokio::Tokio as Platform;

/// Call this before starting a thread on [`Platform`].
///
/// The async-std adapter gives the global executor a single thread unless it is already running.
/// The executor belongs to the program, so start it with its usual settings first.
pub(crate) fn prepare() {
    #[cfg(all(feature = "async-std", not(feature = "tokio")))]
    drop(async_std::task::spawn(async {}));
}

/// Wraps a token callback, so that all of the program's code runs in the returned futures, and can
/// use the runtime's sockets and timers on any thread.
pub(crate) fn token_callback<F>(callback: impl Fn() -> F + Send + Sync + 'static) -> TokenCallback
where
    F: Future<Output = Result<String, String>> + Send + 'static,
{
    let callback = Arc::new(callback);
    #[cfg(feature = "tokio")]
    let runtime = Handle::try_current().ok();
    Box::new(move || {
        let callback = Arc::clone(&callback);
        let token: TokenFuture = Box::pin(async move { callback().await });
        #[cfg(feature = "tokio")]
        let token = Box::pin(in_runtime(runtime.clone(), Handle::current(), token));
        token
    })
}

/// Polls `token` in the context of the program's runtime, or of the client's runtime if the
/// program's is idle or has shut down. This blocks the thread while it checks the runtime.
#[cfg(feature = "tokio")]
async fn in_runtime(
    program: Option<Handle>,
    client: Handle,
    token: TokenFuture,
) -> Result<String, String> {
    /// The time within which a running runtime starts a new task.
    const PROBE_TIMEOUT: std::time::Duration = std::time::Duration::from_millis(500);
    let is_running = |runtime: &Handle| {
        let (sender, started) = std::sync::mpsc::channel();
        runtime.spawn(async move { sender.send(()) });
        started.recv_timeout(PROBE_TIMEOUT).is_ok()
    };
    let mut call = Call { runtime: program.filter(is_running).unwrap_or(client), token };
    // A runtime cancels its tasks before it stops its timers, which then panic when polled.
    let mut sentinel = tokio::task::JoinSet::new();
    sentinel.spawn_on(std::future::pending::<()>(), &call.runtime);
    std::future::poll_fn(|cx| {
        if sentinel.poll_join_next(cx).is_ready() {
            return Err("its runtime has shut down".into()).into();
        }
        let _context = call.runtime.enter();
        call.token.as_mut().poll(cx)
    })
    .await
}

/// A future that is dropped in the context of its runtime, because destructors may spawn tasks.
#[cfg(feature = "tokio")]
struct Call {
    runtime: Handle,
    token: TokenFuture,
}

#[cfg(feature = "tokio")]
impl Drop for Call {
    fn drop(&mut self) {
        let _context = self.runtime.enter();
        self.token = Box::pin(std::future::pending());
    }
}
