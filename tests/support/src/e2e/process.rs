//! Runs a child process, captures its output, and kills it on drop.

use super::PATIENCE;
use super::deployment::TempDir;
use pico_io::sys::clock::Clock;
use std::io::{BufRead, BufReader, Read, Write as _};
use std::process::{Child, ChildStdin, Command, ExitStatus, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread;

/// A running child process, which is killed when this handle is dropped.
#[derive(Debug)]
pub struct Process {
    name: String,
    child: Child,
    input: Option<ChildStdin>,
    lines: Receiver<Line>,
    seen: Vec<Line>,
    /// The files to remove after the process has exited.
    pub(super) files: Option<TempDir>,
}

#[derive(Clone, Debug)]
enum Line {
    Out(String),
    Err(String),
}

/// The exit status and output of a finished process.
#[derive(Debug)]
pub struct Ended {
    /// The exit status.
    pub status: ExitStatus,
    /// The lines written to standard output.
    pub stdout: Vec<String>,
    /// The lines written to standard error.
    pub stderr: Vec<String>,
}

impl Process {
    /// Starts `command` with no standard input, and captures its standard output and error.
    pub fn start(name: &str, command: &mut Command) -> Self {
        Self::begin(name, command.stdin(Stdio::null()))
    }

    /// Like [`start`](Self::start), with a standard input that [`tell`](Self::tell) can write to.
    pub fn start_with_input(name: &str, command: &mut Command) -> Self {
        Self::begin(name, command.stdin(Stdio::piped()))
    }

    fn begin(name: &str, command: &mut Command) -> Self {
        let command = super::hide_profiles(command).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.spawn().unwrap_or_else(|error| panic!("{command:?}: {error}"));
        let (sender, lines) = channel();
        read(child.stdout.take().expect("the output is piped"), sender.clone(), Line::Out);
        read(child.stderr.take().expect("the output is piped"), sender, Line::Err);
        let input = child.stdin.take();
        Self { name: name.to_owned(), child, input, lines, seen: Vec::new(), files: None }
    }

    /// Writes a line to the process's standard input.
    pub fn tell(&mut self, line: &str) {
        let input = self.input.as_mut().expect("the process has a piped stdin");
        writeln!(input, "{line}").expect("cannot write to the process's stdin");
    }

    /// Waits for a line of standard output or error for which `found` returns a value. Lines that
    /// were read earlier also count.
    pub fn wait_for<T>(&mut self, what: &str, found: impl Fn(&str) -> Option<T>) -> T {
        let seen = self.seen.iter().find_map(|line| found(line.text()));
        seen.unwrap_or_else(|| self.wait_for_next(what, found))
    }

    /// Like [`wait_for`](Self::wait_for), but ignores lines that an earlier wait has read.
    pub fn wait_for_next<T>(&mut self, what: &str, found: impl Fn(&str) -> Option<T>) -> T {
        // Use one deadline for the whole wait, so that unrelated output cannot extend it.
        let clock = Clock::start();
        let end = clock.now() + PATIENCE;
        loop {
            match self.lines.recv_timeout(end.since(clock.now())) {
                Ok(line) => {
                    let found = found(line.text());
                    self.seen.push(line);
                    if let Some(found) = found {
                        return found;
                    }
                }
                Err(RecvTimeoutError::Timeout) => {
                    panic!("{}: timed out waiting for: {what}", self.name)
                }
                Err(RecvTimeoutError::Disconnected) => {
                    panic!("{}: exited while the test was waiting for: {what}", self.name)
                }
            }
        }
    }

    /// Waits for the process to exit and returns its status and output.
    pub fn wait(mut self) -> Ended {
        loop {
            match self.lines.recv_timeout(PATIENCE) {
                Ok(line) => self.seen.push(line),
                Err(RecvTimeoutError::Disconnected) => break,
                Err(RecvTimeoutError::Timeout) => {
                    panic!("{}: timed out waiting for exit", self.name)
                }
            }
        }
        let status = self.child.wait().expect("cannot wait for the child process");
        let mut ended = Ended { status, stdout: Vec::new(), stderr: Vec::new() };
        for line in self.seen.drain(..) {
            match line {
                Line::Out(text) => ended.stdout.push(text),
                Line::Err(text) => ended.stderr.push(text),
            }
        }
        ended
    }

    /// Kills the process with SIGKILL, without a graceful shutdown.
    pub fn kill(&mut self) {
        // These calls fail only if the process has already exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }

    /// Stops capturing output. Each output pipe is closed when its next line arrives.
    pub fn stop_reading(&mut self) {
        self.lines = channel().1;
    }

    /// Returns the process ID.
    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Sends SIGTERM, which requests a graceful shutdown.
    pub fn terminate(&self) {
        self.signal("TERM");
    }

    /// Sends SIGHUP, as when the process's terminal closes.
    pub fn hang_up(&self) {
        self.signal("HUP");
    }

    /// Suspends the process with SIGSTOP. Its sockets stay open but unresponsive.
    pub fn pause(&self) {
        self.signal("STOP");
    }

    /// Resumes a suspended process with SIGCONT.
    pub fn resume(&self) {
        self.signal("CONT");
    }

    /// Sends a signal, given by its name without the `SIG` prefix.
    pub fn signal(&self, name: &str) {
        let number = self.child.id().to_string();
        let status = Command::new("kill").args([&format!("-{name}"), &number]).status();
        assert!(
            status.is_ok_and(|status| status.success()),
            "{}: cannot send SIG{name}",
            self.name
        );
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
        if thread::panicking() {
            eprintln!("--- {}", self.name);
            for line in self.seen.iter().cloned().chain(self.lines.try_iter()) {
                eprintln!("    {}", line.text());
            }
        }
    }
}

impl Line {
    fn text(&self) -> &str {
        match self {
            Self::Out(text) | Self::Err(text) => text,
        }
    }
}

fn read(pipe: impl Read + Send + 'static, sender: Sender<Line>, wrap: fn(String) -> Line) {
    thread::spawn(move || {
        for line in BufReader::new(pipe).split(b'\n') {
            let Ok(line) = line else { return };
            let text = String::from_utf8_lossy(&line).trim_end().to_owned();
            if sender.send(wrap(text)).is_err() {
                return;
            }
        }
    });
}
