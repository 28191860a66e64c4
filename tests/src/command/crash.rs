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
    static PLAYED: RefCell<Option<Played>> = const { RefCell::new(None) };
}

/// The information that the panic hook needs about the run in progress.
struct Played {
    failure: Failure,
    /// The callback that takes over after a panic, or `None` if the process should exit.
    heir: Option<Box<dyn FnOnce(Panic)>>,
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
            "replay": failure.again(),
        })
    }
}

/// Installs a panic hook that reports a panic in a run, with the command that reproduces it, and
/// exits with code 1. With `json`, the report is a JSON object.
pub(super) fn watch(json: bool) {
    let usual = panic::take_hook();
    panic::set_hook(Box::new(move |info| {
        let played = PLAYED.with(|played| played.try_borrow_mut().ok()?.take());
        let Some(Played { failure, heir }) = played else { return usual(info) };
        let panic = Panic::of(info);
        if std::env::var_os("RUST_BACKTRACE").is_some() {
            usual(info);
        }
        if let Some(heir) = heir {
            heir(panic);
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

/// Calls a function that runs a simulation. A panic in it is reported with the details in
/// `failure`.
pub(super) fn within<T>(failure: &Failure, play: impl FnOnce() -> T) -> T {
    playing(Played { failure: failure.clone(), heir: None }, play)
}

/// Calls a function that runs a simulation. If it panics, the panic hook calls the given callback
/// on the panicking thread, which never continues. The callback can start a replacement thread.
pub(super) fn survived<T>(
    failure: &Failure,
    heir: impl FnOnce(Panic) + 'static,
    play: impl FnOnce() -> T,
) -> T {
    playing(Played { failure: failure.clone(), heir: Some(Box::new(heir)) }, play)
}

fn playing<T>(what: Played, play: impl FnOnce() -> T) -> T {
    PLAYED.with(|played| played.replace(Some(what)));
    let done = play();
    PLAYED.with(|played| played.replace(None));
    done
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc;

    fn failure() -> Failure {
        Failure { seed: 7, revision: "r", words: "--seed 7".into(), verb: "run" }
    }

    #[test]
    fn somebody_goes_on_where_a_panic_ends_what_is_played() {
        watch(false);
        let (heir, heard) = mpsc::channel();
        thread::spawn(move || {
            let goes_on = move |panic| heir.send(panic).expect("the test is receiving");
            survived(&failure(), goes_on, || panic!("two\n lines"));
        });
        let panic: Panic = heard.recv().expect("the panic callback is called");
        assert_eq!(panic.message, "two lines");
        assert!(panic.location.starts_with("tests/src/command/crash.rs:"), "{panic:?}");
    }

    #[test]
    fn programs_are_told_of_a_panic_in_an_object() {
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
