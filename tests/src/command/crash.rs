//! Reports a panic during a run as a failure, with the command that reproduces it.
//!
//! Release builds abort on panic instead of unwinding, so all handling happens in the panic hook.

use super::print::Failure;
use serde_json::{Value, json};
use std::cell::RefCell;
use std::io::{self, Write as _};
use std::panic::{self, PanicHookInfo};
use std::process;
use std::thread;

thread_local! {
    /// The run in progress on this thread.
    static ACTIVE_RUN: RefCell<Option<ActiveRun>> = const { RefCell::new(None) };
}

/// The information that the panic hook needs about the run in progress.
struct ActiveRun {
    failure: Failure,
    /// The callback that the panic hook calls instead of exiting the process. With `None`, a panic
    /// exits the process.
    on_panic: Option<Box<dyn FnOnce(Panic)>>,
}

/// The message and location of a panic.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Panic {
    /// The panic message, joined into one line.
    pub(super) message: String,
    /// The source file and line of the panic.
    pub(super) location: String,
}

impl Panic {
    fn of(info: &PanicHookInfo<'_>) -> Self {
        let message = info.payload_as_str().unwrap_or("no panic message");
        let location = info.location().map(|at| format!("{}:{}", at.file(), at.line()));
        let message = message.split_whitespace().collect::<Vec<_>>().join(" ");
        Self { message, location: location.unwrap_or_default() }
    }

    /// Formats the panic and the replay command as two lines of text.
    pub(super) fn text(&self, failure: &Failure) -> String {
        let Self { message, location } = self;
        failure.panicked(&format!("panicked at {location}: {message}"))
    }

    /// Formats the panic as a JSON object.
    pub(super) fn json(&self, failure: &Failure) -> Value {
        json!({
            "kind": "panic",
            "seed": failure.seed,
            "revision": failure.revision,
            "message": self.message,
            "location": self.location,
            "replay": failure.replay_command(),
        })
    }
}

/// Installs a panic hook that reports a panic in a run, with the command that reproduces it, and
/// exits with code 1. With `json`, the report is a JSON object.
pub(super) fn install_hook(json: bool) {
    let default_hook = panic::take_hook();
    panic::set_hook(Box::new(move |info| {
        let active = ACTIVE_RUN.with(|active| active.try_borrow_mut().ok()?.take());
        let Some(ActiveRun { failure, on_panic }) = active else { return default_hook(info) };
        let panic = Panic::of(info);
        if std::env::var_os("RUST_BACKTRACE").is_some() {
            default_hook(info);
        }
        if let Some(on_panic) = on_panic {
            on_panic(panic);
            // With `panic = "abort"`, returning would abort the process, so park this thread
            // forever. The thread keeps the panic hook's lock, so no other hook may be installed
            // afterward.
            while cfg!(panic = "abort") {
                thread::park();
            }
            return;
        }
        // Ignore write errors: there is nowhere left to report them.
        let _ = if json {
            writeln!(io::stdout(), "{}", panic.json(&failure))
        } else {
            writeln!(io::stderr(), "{}", panic.text(&failure))
        };
        process::exit(1);
    }));
}

/// Calls a function that runs a simulation. If it panics, the panic hook prints the replay command
/// from `failure` and exits the process.
pub(super) fn run_or_exit<T>(failure: &Failure, simulate: impl FnOnce() -> T) -> T {
    run_tracked(ActiveRun { failure: failure.clone(), on_panic: None }, simulate)
}

/// Calls a function that runs a simulation. If it panics, the panic hook calls the given callback
/// on the panicking thread, which never continues. The callback can start a replacement thread.
pub(super) fn run_or_recover<T>(
    failure: &Failure,
    on_panic: impl FnOnce(Panic) + 'static,
    simulate: impl FnOnce() -> T,
) -> T {
    run_tracked(
        ActiveRun { failure: failure.clone(), on_panic: Some(Box::new(on_panic)) },
        simulate,
    )
}

fn run_tracked<T>(what: ActiveRun, simulate: impl FnOnce() -> T) -> T {
    ACTIVE_RUN.with(|active| active.replace(Some(what)));
    let done = simulate();
    ACTIVE_RUN.with(|active| active.replace(None));
    done
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc;

    fn failure() -> Failure {
        Failure { seed: 7, revision: "r", args: "--seed 7".into(), subcommand: "run" }
    }

    #[test]
    fn panic_in_a_run_is_passed_to_the_callback() {
        install_hook(false);
        let (sender, receiver) = mpsc::channel();
        thread::spawn(move || {
            let on_panic = move |panic| sender.send(panic).expect("the test is receiving");
            run_or_recover(&failure(), on_panic, || panic!("two\n lines"));
        });
        let panic: Panic = receiver.recv().expect("the panic callback is called");
        assert_eq!(panic.message, "two lines");
        assert!(panic.location.contains("src/command/crash.rs:"), "{panic:?}");
    }

    #[test]
    fn panic_is_reported_as_a_json_object() {
        let (message, location) = ("no".into(), "core/src/x.rs:1".into());
        let panic = Panic { message, location };
        let object = panic.json(&failure());
        let expected = json!({
            "kind": "panic",
            "seed": 7,
            "revision": "r",
            "message": "no",
            "location": "core/src/x.rs:1",
            "replay": "pico-sim run --seed 7",
        });
        assert_eq!(object, expected);
        assert_eq!(panic.text(&failure()).lines().count(), 2);
    }
}
