//! Writes to standard output and standard error, directly or through the output queues.

use super::access;
use super::escape::{escape, escape_lines};
use super::output_queue::{self, OutputQueue};
use crate::parse::invite;
use std::io::{self, IsTerminal as _, Write};
use std::sync::OnceLock;

/// Escapes a line and queues it for standard output. Call [`flush`] to write it.
pub fn print(line: &str) {
    STDOUT_QUEUE.add(&escape(line));
}

/// Like [`print()`], but for Pico's own text, which may have colors and several lines.
pub fn print_unescaped(text: &str) {
    STDOUT_QUEUE.add(text);
}

/// Wakes the writer threads to write all queued output. A driver calls this at the end of each
/// turn, so the lines of all requests in a turn share one system call.
pub fn flush() {
    STDERR_QUEUE.flush(stderr_writer);
    STDOUT_QUEUE.flush(io::stdout);
    access::flush();
}

/// Writes a command's result to standard output, blocking for as long as the reader needs. Use this
/// only in commands that do no other work.
///
/// Returns `false` if the reader closed the pipe, which is not an error.
pub fn write_stdout(text: &str) -> io::Result<bool> {
    write_stdout_with_control("", text)
}

/// Like [`write_stdout`], but first writes a terminal control sequence.
pub fn write_stdout_with_control(control: &str, text: &str) -> io::Result<bool> {
    let mut out = io::stdout().lock();
    let written =
        writeln!(out, "{control}{}", escape_lines(text.trim_end())).and_then(|()| out.flush());
    match written {
        Ok(()) => Ok(true),
        Err(error) if is_broken_pipe(&error) => Ok(false),
        Err(error) => Err(error),
    }
}

/// Writes a command's error message to standard error, ignoring write errors.
pub fn write_stderr(text: &str) {
    let mut out = io::stderr().lock();
    let end = if is_stderr_raw() { "\r\n" } else { "\n" };
    for line in invite::redact(text).lines() {
        // A single write keeps the output of other processes out of the line.
        let line = format!("pico: {}{end}", escape(line));
        let _ = out.write_all(line.as_bytes());
    }
}

/// Returns whether standard error is a terminal in raw mode, as it is for SSH's `ProxyCommand`.
#[cfg(unix)]
fn is_stderr_raw() -> bool {
    use rustix::termios::{OutputModes, tcgetattr};
    tcgetattr(io::stderr()).is_ok_and(|modes| !modes.output_modes.contains(OutputModes::OPOST))
}

#[cfg(not(unix))]
fn is_stderr_raw() -> bool {
    false
}

/// Asks a question on standard error, and returns the next line of standard input without
/// surrounding whitespace. The answer is empty at the end of the input.
pub fn prompt(question: &str) -> io::Result<String> {
    write!(io::stderr(), "{}", escape(question))?;
    let mut answer = String::new();
    io::stdin().read_line(&mut answer)?;
    Ok(answer.trim().to_owned())
}

/// Calls `callback` once, when a write of [`print()`]ed lines finds that the reader closed the pipe.
/// A closed terminal is not detected here: the operating system reports that with a signal.
pub fn on_stdout_closed(callback: impl FnOnce() + Send + 'static) {
    STDOUT_QUEUE.on_pipe_closed(Box::new(callback));
}

/// Returns whether a write failed because the reader closed the pipe.
pub(super) fn is_broken_pipe(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::BrokenPipe
}

/// Waits, with a timeout, until all queued output is written. Call this before the process exits.
///
/// Log lines may go to the live screen, so the screen finishes after the log.
pub fn finish() {
    access::finish();
    STDERR_QUEUE.finish(stderr_writer);
    if let Some(screen) = SCREEN.get() {
        (screen.finish)();
    }
    STDOUT_QUEUE.finish(io::stdout);
}

/// A live screen that shares the terminal with the log.
pub struct Screen {
    /// Displays log lines. Returns `false` if the screen is no longer active.
    pub print_log_lines: fn(&str) -> bool,
    /// Draws the last frame and restores the terminal.
    pub finish: fn(),
}

/// Routes log lines through `screen` whenever standard error is a terminal.
pub fn attach_screen(screen: Screen) {
    let _ = SCREEN.set(screen);
}

static SCREEN: OnceLock<Screen> = OnceLock::new();

/// The output queue for standard error. It always uses the short delay between writes: the agent's
/// live terminal screen shows a limited number of lines per frame and would drop part of a large
/// batch.
pub(super) static STDERR_QUEUE: OutputQueue = OutputQueue::new(output_queue::BATCH_DELAY);
/// The queue for standard output.
static STDOUT_QUEUE: OutputQueue = OutputQueue::new(output_queue::LONG_BATCH_DELAY);

/// Returns the writer for log lines. If standard error is a terminal and a live screen is active,
/// the lines go through the screen so that they do not corrupt it.
fn stderr_writer() -> StderrWriter {
    StderrWriter { terminal: io::stderr().is_terminal() }
}

struct StderrWriter {
    terminal: bool,
}

impl Write for StderrWriter {
    fn write(&mut self, text: &[u8]) -> io::Result<usize> {
        if self.terminal
            && SCREEN
                .get()
                .is_some_and(|screen| (screen.print_log_lines)(&String::from_utf8_lossy(text)))
        {
            return Ok(text.len());
        }
        io::stderr().write(text)
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stderr().flush()
    }
}
