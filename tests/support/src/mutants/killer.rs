//! Builds and runs the tests or simulations that must kill a mutant.

use super::instrument::VARIABLE;
use super::list::Tests;
use super::tree::Tree;
use std::collections::BTreeMap;
use std::io::{self, Read};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

/// Time limits for mutation testing.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// The time limit for one test module or simulator run. A run that exceeds it counts as hung.
    pub run: Duration,
}

/// The result of running tests or the simulator.
#[derive(Debug)]
pub(super) enum Ended {
    /// The run succeeded, with this many passed tests.
    Passed(usize),
    /// The run failed. Holds a summary of the failed tests, or the first line of output.
    Failed(String),
    /// The run exceeded its time limit.
    Hung,
}

/// The test program and the simulator, built with all mutants.
#[derive(Debug)]
pub(super) struct Programs {
    executables: BTreeMap<String, PathBuf>,
    directory: PathBuf,
    limits: Limits,
}

impl Programs {
    /// Builds the simulator and the test program `machines`. Cargo prints to standard error.
    pub(super) fn build(tree: &Tree, limits: Limits) -> io::Result<Self> {
        // Cargo builds `test-pico-sim` with any test program.
        let output = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()))
            .args(["test", "--no-run", "--package", "pico-tests", "--test", "machines"])
            .arg("--message-format=json-render-diagnostics")
            .current_dir(tree.sources())
            .env("CARGO_TARGET_DIR", tree.target())
            .stderr(Stdio::inherit())
            .output()?;
        if !output.status.success() {
            return Err(io::Error::other("the build failed; check the mutants of the code above"));
        }
        let executables =
            String::from_utf8_lossy(&output.stdout).lines().filter_map(executable).collect();
        Ok(Self { executables, directory: tree.sources().join("tests/suite"), limits })
    }

    /// Runs `tests` with the named mutant and with the samples of `.ci/run`. Disables proptest's
    /// shrinking and fixes its seed, so that verdicts are reproducible.
    pub(super) fn run_tests(&self, tests: &Tests, mutant: Option<&str>) -> io::Result<Ended> {
        let mut command = self.command("machines", mutant)?;
        command
            .args([&tests.filter(), "--include-ignored"])
            .env("PICO_EFFORT", "ci")
            .env("PROPTEST_RNG_SEED", "1")
            .env("PROPTEST_MAX_SHRINK_ITERS", "0")
            .env("PROPTEST_DISABLE_FAILURE_PERSISTENCE", "true");
        run(command, self.limits.run)
    }

    /// Runs the simulator with `arguments` and the named mutant.
    pub(super) fn simulate(&self, arguments: &str, mutant: Option<&str>) -> io::Result<Ended> {
        let mut command = self.command("test-pico-sim", mutant)?;
        command.args(arguments.split_whitespace());
        run(command, self.limits.run)
    }

    /// Returns a command that runs `program` with 8 GiB of address space, because a mutant may
    /// allocate without bound.
    fn command(&self, program: &str, mutant: Option<&str>) -> io::Result<Command> {
        let missing = || io::Error::other(format!("cargo did not build {program}"));
        let mut command = Command::new("sh");
        command
            .args(["-c", "ulimit -v 8388608; exec \"$0\" \"$@\""])
            .arg(self.executables.get(program).ok_or_else(missing)?)
            .current_dir(&self.directory)
            .env(VARIABLE, mutant.unwrap_or_default());
        Ok(command)
    }
}

/// Returns the name and path of the executable that this line of Cargo's JSON output reports.
fn executable(line: &str) -> Option<(String, PathBuf)> {
    let message: serde_json::Value = serde_json::from_str(line).ok()?;
    Some((message["target"]["name"].as_str()?.into(), message["executable"].as_str()?.into()))
}

/// Runs `command` until it exits or `limit` has elapsed.
fn run(mut command: Command, limit: Duration) -> io::Result<Ended> {
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn()?;
    let (stdout, errors) =
        (read_in_background(child.stdout.take()), read_in_background(child.stderr.take()));
    // Standard output closes when the process exits, so this waits for the exit with a timeout.
    let Ok(stdout) = stdout.recv_timeout(limit) else {
        end(&mut child)?;
        return Ok(Ended::Hung);
    };
    let status = child.wait()?;
    let errors = errors.recv().unwrap_or_default();
    if status.success() {
        return Ok(Ended::Passed(passed(&stdout).len()));
    }
    let failed = failed(&stdout);
    let words = || stdout.lines().chain(errors.lines()).find(|line| !line.trim().is_empty());
    Ok(Ended::Failed(match &failed[..] {
        [] => format!("{status}: {}", words().unwrap_or_default()),
        [one] => one.clone(),
        [first, rest @ ..] => format!("{first} and {} more", rest.len()),
    }))
}

fn end(child: &mut Child) -> io::Result<()> {
    child.kill()?;
    child.wait().map(drop)
}

/// Reads `from` to its end on a background thread.
fn read_in_background(from: Option<impl Read + Send + 'static>) -> mpsc::Receiver<String> {
    let (sender, told) = mpsc::channel();
    thread::spawn(move || {
        let mut bytes = Vec::new();
        if let Some(mut from) = from {
            from.read_to_end(&mut bytes).ok();
        }
        sender.send(String::from_utf8_lossy(&bytes).into_owned()).ok();
    });
    told
}

fn passed(stdout: &str) -> Vec<String> {
    ended(stdout, " ... ok")
}

fn failed(stdout: &str) -> Vec<String> {
    ended(stdout, " ... FAILED")
}

/// Parses libtest output and returns the names of the tests whose result line ends with the suffix
/// `how`.
fn ended(stdout: &str, how: &str) -> Vec<String> {
    let name = |line: &str| Some(line.strip_prefix("test ")?.strip_suffix(how)?.to_owned());
    stdout.lines().filter_map(name).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failed_and_passed_test_names_are_parsed() {
        let stdout = "running 3 tests\ntest a ... ok\ntest b::c ... FAILED\ntest d ... FAILED\n";
        assert_eq!(failed(stdout), ["b::c", "d"]);
        assert_eq!(passed(stdout), ["a"]);
    }

    #[test]
    fn an_executable_is_found_by_the_name_of_its_target() {
        let line = r#"{"reason":"compiler-artifact","target":{"name":"a"},"executable":"/x/a-1"}"#;
        assert_eq!(executable(line), Some(("a".into(), "/x/a-1".into())));
        assert_eq!(executable(r#"{"target":{"name":"a"},"executable":null}"#), None);
        assert_eq!(executable("nonsense"), None);
    }

    #[test]
    fn failed_run_is_distinguished_from_a_timeout() {
        let shell = |script: &str, limit| {
            let mut command = Command::new("sh");
            command.args(["-c", script]);
            run(command, limit).unwrap()
        };
        let long = Duration::from_mins(1);
        assert!(matches!(shell("echo 'test a ... ok'", long), Ended::Passed(1)));
        let Ended::Failed(by) = shell("echo 'test a ... FAILED'; exit 1", long) else { panic!() };
        assert_eq!(by, "a");
        assert!(matches!(shell("exec cat /dev/zero", Duration::ZERO), Ended::Hung));
    }
}
