//! `pico service run`: the process that launchd and Windows start. It gives the service's command
//! what these managers cannot: a private environment and a log of bounded size.

use super::EXEC_COMMAND;
use super::record::ServiceDirectory;
use pico_io::driver::stop_request;
use pico_io::sys::thread::spawn;
use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader, PipeReader, PipeWriter, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Child, Command};

/// A service's command, which runs as a child process.
pub(super) struct Supervisor {
    child: Child,
    output: PipeReader,
    log: RotatingLog,
}

/// A log file that is renamed when it is full, which replaces the previous full file.
struct RotatingLog {
    path: PathBuf,
}

/// Runs the service in `directory` until its command exits. A signal makes the command drain.
#[cfg(not(windows))]
pub(super) fn run<P: pico_io::sys::platform::Platform>(directory: &Path) -> io::Result<()> {
    let (supervisor, input) = Supervisor::start(&ServiceDirectory(directory.into()))?;
    spawn("pico-signals", move || {
        let _ = P::block_on(pico_io::driver::process::wait_for_signal::<P>());
        drop(input);
    })?;
    supervisor.wait()
}

/// Makes this process, which is the child, drain when the supervisor closes the pipe or exits.
/// Windows has no signal for a process without a console.
pub(super) fn drain_at_end_of_input() -> io::Result<()> {
    let wait = || {
        let _ = io::copy(&mut io::stdin(), &mut io::sink());
        stop_request::send();
    };
    spawn("pico-supervised", wait).map(drop)
}

impl Supervisor {
    /// Starts the command. It drains when the returned pipe is dropped.
    pub(super) fn start(directory: &ServiceDirectory) -> io::Result<(Self, PipeWriter)> {
        let log = RotatingLog { path: directory.log_file() };
        let start = || -> io::Result<_> {
            let record = directory.record()?;
            let (stdin, input) = io::pipe()?;
            let (output, stdout) = io::pipe()?;
            let child = Command::new(std::env::current_exe()?)
                .args(["service", EXEC_COMMAND])
                .args(&record.arguments)
                .envs(directory.environment()?)
                .current_dir(&record.directory)
                .stdin(stdin)
                .stderr(stdout.try_clone()?)
                .stdout(stdout)
                .spawn()
                .map_err(|why| {
                    io::Error::other(format!("cannot run in {}: {why}", record.directory.display()))
                })?;
            Ok((child, input, output))
        };
        let (child, input, output) = start().inspect_err(|why| log.report(why))?;
        Ok((Self { child, output, log }, input))
    }

    /// Writes the command's output to the log until the command exits.
    pub(super) fn wait(self) -> io::Result<()> {
        let Self { mut child, output, log } = self;
        let mut output = BufReader::with_capacity(BATCH_BYTES, output);
        let mut batch = Vec::new();
        while output.read_until(b'\n', &mut batch).is_ok_and(|count| count > 0) {
            if !output.buffer().contains(&b'\n') {
                log.append(&batch);
                batch.clear();
            }
        }
        let status = child.wait()?;
        if status.success() {
            return Ok(());
        }
        let error = io::Error::other(format!("the service has failed ({status})"));
        log.report(&error);
        Err(error)
    }
}

impl RotatingLog {
    /// Appends whole lines. They are lost if the disk is full, which must not stop the service.
    fn append(&self, lines: &[u8]) {
        if self.path.metadata().is_ok_and(|file| file.len() >= LOG_FILE_BYTES_MAX) {
            let _ = fs::rename(&self.path, self.path.with_extension("log.1"));
        }
        let _ = open(&self.path).and_then(|mut file| file.write_all(lines));
    }

    fn report(&self, error: &io::Error) {
        self.append(format!("pico: {error}\n").as_bytes());
    }
}

fn open(path: &Path) -> io::Result<File> {
    File::options().append(true).create(true).open(path)
}

const BATCH_BYTES: usize = 64 * 1024;
const LOG_FILE_BYTES_MAX: u64 = 10 * 1024 * 1024;
