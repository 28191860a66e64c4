//! Runs `acme.dns.command`.

use crate::sys::clock::Clock;
use crate::sys::thread::spawn;
use pico_core::Instant;
use std::io::{self, Read};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::mpsc::channel;
use std::thread;
use std::time::Duration;

/// Runs `command` to add or remove the TXT record `name`, and waits for it to exit. An error
/// includes the end of the command's standard error.
pub(crate) fn run(
    command: &[String],
    present: bool,
    name: &str,
    value: &str,
) -> Result<(), String> {
    let (program, arguments) = command.split_first().ok_or("no command is configured")?;
    let failed = |error: io::Error| format!("cannot run {program}: {error}");
    let mut child = Command::new(program)
        .args(arguments)
        .args([if present { "present" } else { "cleanup" }, &format!("{name}."), value])
        .env_remove("PICO_CLUSTER_KEYS")
        .env_remove("PICO_ACME_EAB_HMAC_KEY")
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::piped())
        .spawn()
        .map_err(failed)?;
    // A process that the command leaves behind can hold the pipe open, so another thread reads it.
    // If that thread cannot start, only the error text is missing.
    let stderr = child.stderr.take();
    let (sender, output) = channel();
    _ = spawn("pico-dns-output", move || _ = sender.send(stderr.map(read_tail)));
    let why = match wait(&mut child).map_err(failed)? {
        Some(status) if status.success() => return Ok(()),
        Some(status) => format!("{program} failed ({status})"),
        None => format!("{program} was killed after {} minutes", TIMEOUT.as_secs() / 60),
    };
    let output = output.recv_timeout(OUTPUT_TIMEOUT).ok().flatten().filter(|text| !text.is_empty());
    Err(output.map_or_else(|| why.clone(), |output| format!("{why}: {output}")))
}

/// Waits for the child to exit. Returns `None` if it had to be killed.
fn wait(child: &mut Child) -> io::Result<Option<ExitStatus>> {
    let clock = Clock::start();
    while clock.now() - Instant::ZERO < TIMEOUT {
        if let Some(status) = child.try_wait()? {
            return Ok(Some(status));
        }
        // The standard library cannot wait for a process with a timeout.
        thread::park_timeout(POLL_INTERVAL);
    }
    child.kill()?;
    child.wait().map(|_| None)
}

/// Reads a pipe to its end, and returns its last bytes as one line.
fn read_tail(mut pipe: impl Read) -> String {
    let mut last = Vec::new();
    let mut buffer = [0; 4096];
    while let Ok(count @ 1..) = pipe.read(&mut buffer) {
        last.extend_from_slice(&buffer[..count]);
        last.drain(..last.len().saturating_sub(OUTPUT_BYTES_MAX));
    }
    String::from_utf8_lossy(&last).split_whitespace().collect::<Vec<_>>().join(" ")
}

/// The maximum run time, which is below the ACME client's timeout of ten minutes.
const TIMEOUT: Duration = Duration::from_mins(9);
const POLL_INTERVAL: Duration = Duration::from_millis(50);
const OUTPUT_TIMEOUT: Duration = Duration::from_secs(5);
const OUTPUT_BYTES_MAX: usize = 300;

#[cfg(all(test, unix))]
mod tests {
    use super::*;

    #[test]
    fn hook_failure_reports_exit_status_and_end_of_output() {
        let script = |text: &str| ["sh", "-c", text, "sh"].map(String::from);
        let name = "_acme-challenge.a.test";
        assert_eq!(run(&script("test $1 = cleanup"), false, name, "v"), Ok(()));
        let error =
            run(&script("seq 99999 >&2; echo $@ >&2; exit 3"), true, name, "-v").unwrap_err();
        assert!(error.starts_with("sh failed (exit status: 3): "), "{error}");
        assert!(error.ends_with("99999 present _acme-challenge.a.test. -v") && error.len() < 400);
        assert!(run(&["/missing".into()], true, name, "v").unwrap_err().contains("cannot run"));
    }
}
