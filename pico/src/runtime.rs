//! The runtime of Pico's threads, and the execution of the program's token callback.

use pico_shell::internal::embed::TokenCallback;
use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;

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

/// Wraps a token callback so that it runs as a task of the program's runtime, where it cannot stall
/// or crash the client's thread.
pub(crate) fn token_callback<F>(callback: impl Fn() -> F + Send + Sync + 'static) -> TokenCallback
where
    F: Future<Output = Result<String, String>> + Send + 'static,
{
    let (callback, executor) = (Arc::new(callback), Executor::current());
    Box::new(move || {
        let callback = Arc::clone(&callback);
        Box::pin(executor.run(async move {
            let mut token = pin!(async { callback().await });
            poll_fn(|cx| {
                catch_unwind(AssertUnwindSafe(|| token.as_mut().poll(cx)))
                    .unwrap_or_else(|_| Poll::Ready(Err("it panicked".into())))
            })
            .await
        }))
    })
}

/// The program's runtime, or `None` for that of the client's thread.
#[cfg(feature = "tokio")]
struct Executor(Option<tokio::runtime::Handle>);

#[cfg(feature = "tokio")]
impl Executor {
    fn current() -> Self {
        Self(tokio::runtime::Handle::try_current().ok())
    }

    /// Spawns `task`. Dropping the returned future cancels it.
    fn run<T>(&self, task: T) -> impl Future<Output = T::Output> + use<T>
    where
        T: Future<Output = Result<String, String>> + Send + 'static,
    {
        let mut tasks = tokio::task::JoinSet::new();
        tasks.spawn_on(task, &self.0.clone().unwrap_or_else(tokio::runtime::Handle::current));
        async move {
            let result = tasks.join_next().await.and_then(Result::ok);
            result.unwrap_or_else(|| Err("its runtime has shut down".into()))
        }
    }
}

#[cfg(all(feature = "async-std", not(feature = "tokio")))]
struct Executor;

#[cfg(all(feature = "async-std", not(feature = "tokio")))]
impl Executor {
    const fn current() -> Self {
        Self
    }

    /// Spawns `task`. Dropping the returned future cancels it.
    #[expect(clippy::unused_self, reason = "async-std has one global executor")]
    fn run<T>(&self, task: T) -> impl Future<Output = T::Output> + use<T>
    where
        T: Future<Output = Result<String, String>> + Send + 'static,
    {
        async_global_executor::spawn(task)
    }
}
