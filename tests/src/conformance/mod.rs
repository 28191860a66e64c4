//! The conformance suite for runtimes: checks a [`Platform`] against its contract.
//!
//! Call [`run`] from a test of your runtime's crate:
//!
//! ```no_run
//! # fn test<MyRuntime: pico_io::sys::platform::Platform>() {
//! pico_sim::conformance::run::<MyRuntime>();
//! # }
//! ```
//!
//! Signal handlers belong to a whole process, and a missed wakeup hangs its thread. Each check
//! therefore runs in a child process, which is the calling program, started again with the name of
//! the calling test. The checks use only the loopback interface, and those of signals run only on
//! Unix. They resolve only `localhost`, so they cannot detect a lookup that blocks the thread.

mod datagrams;
mod executor;
#[cfg(unix)]
mod signals;
mod streams;

use core::any::type_name;
use core::time::Duration;
use pico_io::sys::platform::Platform;
use std::io::{self, Write as _};
use std::process::{self, Command, Stdio};
use std::sync::mpsc;
use std::{env, panic, thread};

/// A rule of the contract that a runtime has broken.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{rule}: {detail}")]
#[non_exhaustive]
pub struct Failure {
    /// What the contract requires.
    pub rule: &'static str,
    /// What happened instead.
    pub detail: String,
}

/// A rule of the contract, and a function that panics if the runtime breaks the rule.
type Check = (&'static str, fn());

/// Checks the runtime `P`, and panics with a list of the rules that it breaks.
#[track_caller]
pub fn run<P: Platform>() {
    let lines: Vec<_> = failures::<P>().iter().map(|failure| format!("\n  {failure}")).collect();
    assert!(lines.is_empty(), "{} breaks the contract of a runtime:{}", P::NAME, lines.concat());
}

/// Checks the runtime `P`, and returns the rules that it breaks.
pub fn failures<P: Platform>() -> Vec<Failure> {
    let checks = [
        executor::checks::<P>(),
        streams::checks::<P>(),
        datagrams::checks::<P>(),
        #[cfg(unix)]
        signals::checks::<P>(),
    ]
    .concat();
    let id = |rule: &str| format!("{}: {rule}", type_name::<P>());
    if let Ok(selected) = env::var(CHECK_VARIABLE) {
        // The calling test can check several runtimes, so no match is not an error.
        if let Some((_, check)) = checks.iter().find(|(rule, _)| id(rule) == selected) {
            perform(*check);
        }
        return Vec::new();
    }
    let failure = |(rule, _): Check| Some(Failure { rule, detail: spawn(rule, &id(rule)).err()? });
    checks.into_iter().filter_map(failure).collect()
}

/// Runs one check in a child process.
fn spawn(rule: &str, id: &str) -> Result<(), String> {
    let program = env::current_exe().map_err(|error| error.to_string())?;
    let mut command = Command::new(&program);
    if rule == IGNORED_HANGUP {
        command = Command::new("sh");
        command.args(["-c", r#"trap '' HUP && exec "$@""#, "sh"]).arg(&program);
    }
    match thread::current().name() {
        Some("main") | None => command.args(env::args_os().skip(1)),
        Some(test) => command.args(["--exact", test, "--include-ignored", "--nocapture"]),
    };
    let output = command.env(CHECK_VARIABLE, id).stdin(Stdio::null()).output();
    let output = output.map_err(|error| format!("cannot start the check: {error}"))?;
    let stderr = String::from_utf8_lossy(&output.stderr);
    match output.status.code() {
        Some(EXIT_PASSED) => Ok(()),
        Some(EXIT_FAILED) => Err(stderr.trim().to_owned()),
        Some(0) => Err("the check did not run; call the suite on the test's own thread".into()),
        Some(_) | None => Err(format!("the process ended with {}", output.status)),
    }
}

/// Performs a check in this process, and exits with its result.
fn perform(check: fn()) -> ! {
    fn fail(detail: &str) -> ! {
        // The exit code reports the failure even if nobody reads the text.
        let _ = writeln!(io::stderr(), "{detail}");
        process::exit(EXIT_FAILED)
    }
    panic::set_hook(Box::new(|info| fail(info.payload_as_str().unwrap_or("a panic occurred"))));
    let (_running, finished) = mpsc::channel::<()>();
    thread::spawn(move || {
        let _ = finished.recv_timeout(TIMEOUT);
        fail("the check hangs, probably because a waker was not called");
    });
    check();
    process::exit(EXIT_PASSED)
}

/// The rule whose check needs a process that starts with SIGHUP ignored.
const IGNORED_HANGUP: &str = "SIGHUP is left alone if `ignores_hangup` returns true";
/// Selects the check that a child process performs.
const CHECK_VARIABLE: &str = "PICO_CONFORMANCE_CHECK";
/// These codes differ from those of a test program that has not reached the check.
const EXIT_PASSED: i32 = 80;
const EXIT_FAILED: i32 = 81;
/// A check takes milliseconds, but the machine may be busy.
const TIMEOUT: Duration = Duration::from_mins(1);
