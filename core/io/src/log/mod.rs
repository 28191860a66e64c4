//! Logging and console output: log events go to standard error, and an agent's plain lines go to
//! standard output.
//!
//! The message and the field names of a log event are a stable interface. Do not reword a message;
//! explain it in the free-text `hint` field instead.
//!
//! All output is escaped here, so fields and lines may contain untrusted text.

mod access;
pub(crate) mod acme;
pub mod escape;
mod event;
pub mod forward;
mod host_event;
mod levels;
pub(crate) mod login;
pub mod mismatch;
pub mod outage;
mod pending;
pub(crate) mod reload;
pub mod tls;
pub mod units;
pub(crate) mod webhook;

use crate::parse::invite;
use crate::sys::thread::lock;
pub use access::AccessFile;
use escape::{EscapedFields, EscapedJson};
pub use escape::{escape, escape_lines};
use event::PROCESS;
pub use event::event;
pub use host_event::{agent_event, node_event};
pub use levels::{Format, Level, Levels, Logs, Part};
use pending::OutputQueue;
use pico_core::host::{Fault, Port};
use pico_core::note::Note;
use std::fmt::Display;
use std::io::{self, IsTerminal as _, Write};
use std::net::SocketAddr;
use std::path::Path;
use std::sync::{Arc, Mutex, OnceLock};
use tracing::level_filters::LevelFilter;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{Layer as _, fmt, registry};

/// Installs the global `tracing` subscriber with the configured format and levels.
pub fn start(logs: Logs) {
    let levels = Part::ALL.map(|part| (part.name(), filter(logs.levels.of(part))));
    let wanted = Targets::new().with_default(filter(logs.levels.rest())).with_targets(levels);
    let terminal = io::stderr().is_terminal();
    let json = match logs.format {
        Format::Auto => !terminal,
        Format::Text => false,
        Format::Json => true,
    };
    let colour = terminal
        && crate::sys::console::enable_escapes()
        && std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty());
    let lines = fmt::layer().with_ansi(colour);
    let lines = if json {
        lines.json().flatten_event(true).with_writer(|| EscapedJson(&ERRORS)).boxed()
    } else {
        lines.fmt_fields(EscapedFields).with_writer(|| &ERRORS).boxed()
    };
    // If the process already has a subscriber, keep that subscriber.
    let _ = registry().with(lines.with_filter(wanted)).try_init();
}

fn filter(level: Level) -> LevelFilter {
    match level {
        Level::Off => LevelFilter::OFF,
        Level::Error => LevelFilter::ERROR,
        Level::Warn => LevelFilter::WARN,
        Level::Info => LevelFilter::INFO,
        Level::Debug => LevelFilter::DEBUG,
    }
}

/// Logs that a port is listening, and whether it uses TLS.
pub(crate) fn listening(port: &str, address: SocketAddr, tls: bool) {
    let tls = tls.then_some(true);
    tracing::info!(target: PROCESS, port, %address, tls, "listening");
}

/// Logs that the request inspector is listening.
pub fn inspector_listening(address: SocketAddr, url: &str) {
    tracing::info!(target: PROCESS, port = "inspector", %address, url, "listening");
}

/// Logs that a fixed port is listening for connections to a TCP endpoint.
pub(crate) fn listening_for_endpoint(address: SocketAddr, endpoint: &dyn Display) {
    tracing::info!(target: PROCESS, port = "tcp", %address, %endpoint, "listening");
}

/// Logs why a connection was closed before TLS or HTTP began. `suppressed` counts the similar
/// rejections that were not logged.
pub(crate) fn connection_rejected(
    port: &str,
    peer: SocketAddr,
    (why, hint): (&str, &str),
    suppressed: u64,
) {
    tracing::warn!(target: PROCESS, port, %peer, why, hint, suppressed, "connection rejected");
}

/// Logs that `accept` failed, so new connections wait in the listen backlog.
pub(crate) fn accept_failed(fault: Fault) {
    let (what, hint) = if fault == Fault::Exhausted {
        (
            "connections wait: more descriptors are needed (ulimit -n)",
            "cannot accept connections: out of file descriptors; raise ulimit -n",
        )
    } else {
        (
            "connections wait: they cannot be accepted",
            "accept() failed; new connections stay in the listen backlog until it succeeds",
        )
    };
    tracing::warn!(target: PROCESS, why = %fault, hint, "{what}");
}

/// Logs that the file descriptor limit restricts each of the agent's endpoints to `tunnels`
/// tunnels.
pub fn descriptor_limit_low(descriptors: usize, tunnels: usize) {
    let hint = "the file descriptor limit is too low for connect.tunnels, so each endpoint uses \
        fewer tunnels; raise ulimit -n, or split the endpoints across more agents";
    tracing::warn!(
        target: PROCESS, descriptors, tunnels, hint,
        "fewer tunnels than connect.tunnels: they would leave too few descriptors for requests; \
         raise ulimit -n, or share the endpoints between agents"
    );
}

/// Logs that the agent's tunnels may exhaust the system's ephemeral ports.
pub fn ephemeral_ports_low(endpoints: usize, ports: u64) {
    let hint = "the agent may run out of ephemeral ports; widen net.ipv4.ip_local_port_range, or \
        split the endpoints across more agents";
    tracing::warn!(
        target: PROCESS, endpoints, ports, hint,
        "its tunnels may take more than half of the ports for connections to one address: some may \
         stay offline; widen net.ipv4.ip_local_port_range, or share endpoints between agents"
    );
}

/// Logs that a port reloaded its certificates.
pub(crate) fn certificates_reloaded(port: &str) {
    let hint = "reloaded the TLS certificates; new connections use them";
    tracing::info!(
        target: PROCESS, port, hint,
        "its certificates have changed: the new ones are used"
    );
}

/// Logs that a port's new certificates are invalid and the previous ones remain in use.
pub(crate) fn certificates_unusable(port: &str, why: &str) {
    let what = "its certificates have changed and cannot be used: it keeps the old ones";
    let hint = "cannot reload the TLS certificates, so the previous ones remain in use; fix the \
        files, which are reloaded automatically";
    tracing::warn!(target: PROCESS, port, why, hint, "{what}");
}

/// Logs that a peer's certificate is not valid for the expected host name. Consecutive identical
/// mismatches are logged once.
pub(crate) fn certificate_name_mismatch(expected: &str, presented: &[String]) {
    static LAST_LOGGED: Mutex<String> = Mutex::new(String::new());
    // rustls formats each name like `DnsName("example.com")`.
    let names = presented.iter().map(|name| name.split('"').nth(1).unwrap_or(name));
    let names = names.collect::<Vec<_>>().join(", ");
    let mismatch = format!("{expected} {names}");
    let mut last = lock(&LAST_LOGGED);
    if *last != mismatch {
        let hint = "the certificate is not valid for the expected host name; connect to one of its \
            names, or set tls.server-name";
        tracing::warn!(target: PROCESS, expected, names, hint, "a certificate is for other names");
        *last = mismatch;
    }
}

/// Logs that a certificate expires in `days` days or, for `None`, that it has expired.
pub(crate) fn certificate_expiring(port: &str, file: &Path, days: Option<u64>) {
    let file = file.display();
    if let Some(days) = days {
        let hint = "the certificate expires soon; renew it and replace the file, which is reloaded \
            automatically";
        tracing::warn!(target: PROCESS, port, %file, days, hint, "a certificate ends soon");
    } else {
        let hint = "renew the certificate and replace the file, which is reloaded automatically";
        tracing::error!(target: PROCESS, port, %file, hint, "a certificate has expired");
    }
}

/// Logs why a token was refused. `suppressed` counts the similar refusals that were not logged.
pub(crate) fn token_refused(port: Port, why: &dyn Display, suppressed: u64) {
    let port = format!("{port:?}").to_lowercase();
    tracing::warn!(target: PROCESS, port, %why, suppressed, "a token was refused");
}

/// Logs that an embedded client could not obtain a new token.
pub(crate) fn token_renewal_failed(why: &dyn Display) {
    tracing::warn!(target: PROCESS, %why, "cannot renew the token");
}

/// Logs that an issuer's JWKS could not be fetched and any cached keys remain in use.
pub(crate) fn keys_unavailable(url: &str, why: &str) {
    let what = "keys for tokens cannot be fetched: those of before are used, if there are any";
    let hint = "cannot fetch the issuer's JWKS, so any cached keys remain in use; check that this \
        node can reach the URL";
    tracing::warn!(target: PROCESS, url, why, hint, "{what}");
}

/// Logs that a port reloaded its token keys or rules.
pub(crate) fn tokens_reloaded(port: &str) {
    let hint = "reloaded the port's token keys and rules";
    tracing::info!(
        target: PROCESS, port, hint,
        "its keys or rules for tokens have changed: they are used"
    );
}

/// Logs that a port's new token keys or rules are invalid and the previous ones remain in effect.
pub(crate) fn tokens_unusable(port: &str, why: &str) {
    let what =
        "its keys or rules for tokens have changed and cannot be used: it keeps the old ones";
    let hint = "cannot reload the port's token keys or rules, so the previous ones remain in \
        effect; fix the files, which are reloaded automatically";
    tracing::warn!(target: PROCESS, port, why, hint, "{what}");
}

/// Logs that the cluster keys were reloaded, and their number.
pub(crate) fn cluster_keys_reloaded(keys: usize) {
    tracing::info!(target: PROCESS, keys, "reloaded cluster.keys-file");
}

/// Logs that the cluster keys file is invalid and the previous keys remain in use.
pub(crate) fn cluster_keys_unusable(why: &str) {
    let hint = "the previous keys remain in use; fix the file, which is reloaded automatically";
    tracing::warn!(target: PROCESS, why, hint, "cannot reload cluster.keys-file");
}

/// Logs that the JWKS in a file or at a URL has keys that cannot verify signatures.
pub(crate) fn signing_keys_ignored(source: &str, why: &str) {
    let hint = "tokens signed with these keys are refused; any other keys are in use";
    tracing::warn!(target: PROCESS, source, why, hint, "ignored unusable keys in a JWKS");
}

/// Logs that the revocations file could not be written, so a restart may lose revocations.
pub(crate) fn revocations_unsaved(why: &str) {
    let hint = "cannot save revocations, so a restart may lose them; make sure that \
        cluster.revocations-file is writable and the disk has free space";
    tracing::warn!(target: PROCESS, why, hint, "what was revoked is not kept for the next start");
}

/// Logs that a write to the state directory failed.
pub(crate) fn state_unsaved(why: &str) {
    let hint = "a restart may lose recent changes, such as revocations; make sure that state-dir \
        is writable and the disk has free space";
    tracing::error!(target: PROCESS, why, hint, "cannot save state");
}

/// Logs that a write to the state directory succeeded after a failure.
pub(crate) fn state_saved() {
    tracing::info!(target: PROCESS, "saved state after an earlier failure");
}

/// Logs that the endpoints file was reloaded.
pub(crate) fn endpoints_reloaded() {
    let hint = "reloaded the endpoint rules";
    tracing::info!(target: PROCESS, hint, "proxy.endpoints-file has changed: its rules hold");
}

/// Logs that a users file for HTTP Basic authentication was reloaded.
pub(crate) fn users_changed(file: &Path) {
    let (file, what) = (file.display(), "users-file has changed: its names and passwords hold");
    let hint = "reloaded the users for HTTP Basic authentication";
    tracing::info!(target: PROCESS, %file, hint, "{what}");
}

/// Logs that the users file is invalid and the previous users remain in effect.
pub(crate) fn users_unusable(why: &str) {
    let what = "users-file has changed and cannot be used: the old names and passwords hold";
    let hint = "cannot reload the users for HTTP Basic authentication, so the previous users \
        remain in effect; fix the file, which is reloaded automatically";
    tracing::warn!(target: PROCESS, why, hint, "{what}");
}

/// Logs that a users file has errors, and that only its valid lines are in effect.
pub(crate) fn users_invalid(why: &str) {
    let hint = "only the users on valid lines can log in; fix the file, which is reloaded \
        automatically";
    tracing::warn!(target: PROCESS, why, hint, "users-file has changed and cannot be used in full");
}

/// Logs that a users file is valid but admits nobody.
pub(crate) fn users_empty(file: &Path) {
    let (file, hint) = (file.display(), "nobody can log in; add a line of the form NAME:PASSWORD");
    tracing::warn!(target: PROCESS, %file, hint, "users file has no users");
}

/// Logs that a thread for password hashes could not be started.
pub(crate) fn no_password_thread(error: &io::Error) {
    let hint = "logins may time out; raise the process's limit on threads";
    tracing::warn!(target: PROCESS, why = %error, hint, "cannot start a thread to verify passwords");
}

/// Logs that the endpoints file is invalid and the previous rules remain in effect.
pub(crate) fn endpoints_unusable(why: &str) {
    let what = "proxy.endpoints-file has changed and cannot be used: the old rules hold";
    let hint = "cannot reload the endpoint rules, so the previous rules remain in effect; fix the \
        file, which is reloaded automatically";
    tracing::warn!(target: PROCESS, why, hint, "{what}");
}

/// Logs a warning about a setting that is valid but probably a mistake.
pub(crate) fn suspicious_setting(what: &str) {
    tracing::warn!(target: PROCESS, "{what}");
}

/// Logs that certificate verification is disabled for a service.
pub(crate) fn verification_disabled(service: &str) {
    let what = "tls.insecure-skip-verify: whoever answers in this service's place is believed";
    let hint = "the service's certificate is not verified, so an attacker could impersonate the \
        service; use tls.root-cas instead";
    tracing::warn!(target: PROCESS, service, hint, "{what}");
}

/// Logs that a TLS port also accepts plain HTTP.
pub(crate) fn accepts_plain(port: &str) {
    tracing::warn!(target: PROCESS, port, "tls.accept-plain: plain HTTP is served here too");
}

/// Logs that token authentication can be bypassed through the gossip port because the cluster has
/// no keys.
pub(crate) fn tokens_without_keys() {
    let what = "tokens are asked for, but without cluster.keys whoever reaches the gossip port sends \
                requests to any endpoint, and needs none";
    let hint = "anyone who can reach the gossip port can bypass token authentication; set \
        cluster.keys on all nodes";
    tracing::warn!(target: PROCESS, hint, "{what}");
}

/// Logs the HTTP proxy that the agent connects through, and the setting or variable that named it.
pub fn using_proxy(proxy: &str, from: &str) {
    tracing::info!(target: PROCESS, proxy, from, "reaches its server by a proxy");
}

/// Logs the profile from which a command takes its server and token.
pub fn using_profile(profile: &str, url: &str) {
    tracing::info!(target: PROCESS, profile, url, "using a profile");
}

/// Logs that a node has found a configuration file that its command line does not name.
pub fn using_config(file: &str) {
    tracing::info!(target: PROCESS, file, "using the configuration file in the working directory");
}

/// Logs that an environment variable contains an unusable proxy URL.
pub(crate) fn proxy_unusable(variable: &str, why: &str) {
    let what = "this variable names no usable proxy: the agent connects without one \
                (connect.proxy-url says otherwise, or off)";
    let hint = "ignoring the invalid proxy setting and connecting directly; fix the environment \
        variable, or set connect.proxy-url to a proxy URL or to off";
    tracing::warn!(target: PROCESS, variable, why, hint, "{what}");
}

/// Logs that the agent's token expires soon or has expired, and that no replacement is available.
pub(crate) fn token_expiring(file: Option<&Path>, ends: &str, ended: bool) {
    let file = file.map(|file| file.display().to_string());
    let file = file.as_deref().unwrap_or("connect.token");
    if ended {
        let hint = "the agent's token has expired; replace it (connect.token-file is reloaded \
            automatically, connect.token requires a restart)";
        tracing::error!(
            target: PROCESS, file, ends, hint,
            "the token has ended, and there is no other"
        );
    } else {
        let hint = "the agent's token expires soon; replace it (connect.token-file is reloaded \
            automatically, connect.token requires a restart)";
        tracing::warn!(
            target: PROCESS, file, ends, hint,
            "the token ends soon, and there is no other"
        );
    }
}

/// Logs that the agent was paused or resumed.
pub fn paused(paused: bool) {
    let what = if paused { "paused: requests are refused" } else { "resumed" };
    tracing::info!(target: PROCESS, "{what}");
}

/// Logs that a second signal makes the process exit without finishing its drain.
pub(crate) fn forced_exit() {
    let hint = "exiting immediately and aborting the requests in flight";
    tracing::warn!(
        target: PROCESS, hint,
        "a second signal: ends at once, and cuts what is under way"
    );
}

/// Returns an event handler that writes each [`Note`] to the log.
pub fn events() -> Arc<dyn Fn(Note) + Send + Sync> {
    Arc::new(|note| event(&note))
}

/// Escapes a line and queues it for standard output. Call [`flush`] to write it.
pub fn print(line: &str) {
    LINES.add(&escape(line));
}

/// Like [`print()`], but for Pico's own text, which may have colors and several lines.
pub fn print_unescaped(text: &str) {
    LINES.add(text);
}

/// Wakes the writer threads to write all queued output. A driver calls this at the end of each
/// turn, so the lines of all requests in a turn share one system call.
pub fn flush() {
    ERRORS.flush(errors);
    LINES.flush(io::stdout);
    access::flush();
}

/// Writes a command's result to standard output, blocking for as long as the reader needs. Use this
/// only in commands that do no other work.
///
/// Returns `false` if the reader closed the pipe, which is not an error.
pub fn write_stdout(text: &str) -> io::Result<bool> {
    write_stdout_after("", text)
}

/// Like [`write_stdout`], but first writes a terminal control sequence.
pub fn write_stdout_after(control: &str, text: &str) -> io::Result<bool> {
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
pub fn ask(question: &str) -> io::Result<String> {
    write!(io::stderr(), "{}", escape(question))?;
    let mut answer = String::new();
    io::stdin().read_line(&mut answer)?;
    Ok(answer.trim().to_owned())
}

/// Calls `callback` once, when a write of [`print()`]ed lines finds that the reader closed the pipe.
/// A closed terminal is not detected here: the operating system reports that with a signal.
pub fn on_stdout_closed(callback: impl FnOnce() + Send + 'static) {
    LINES.on_pipe_closed(Box::new(callback));
}

/// Returns whether a write failed because the reader closed the pipe.
fn is_broken_pipe(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::BrokenPipe
}

/// Waits, with a timeout, until all queued output is written. Call this before the process exits.
///
/// Log lines may go to the live screen, so the screen finishes after the log.
pub fn finish() {
    access::finish();
    ERRORS.finish(errors);
    if let Some(screen) = SCREEN.get() {
        (screen.finish)();
    }
    LINES.finish(io::stdout);
}

/// A live screen that shares the terminal with the log.
pub struct Screen {
    /// Displays log lines. Returns `false` if the screen is no longer active.
    pub scroll: fn(&str) -> bool,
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
static ERRORS: OutputQueue = OutputQueue::new(pending::BATCH_DELAY);
/// The queue for standard output.
static LINES: OutputQueue = OutputQueue::new(pending::LONG_BATCH_DELAY);

/// Returns the writer for log lines. If standard error is a terminal and a live screen is active,
/// the lines go through the screen so that they do not corrupt it.
fn errors() -> Errors {
    Errors { terminal: io::stderr().is_terminal() }
}

struct Errors {
    terminal: bool,
}

impl Write for Errors {
    fn write(&mut self, text: &[u8]) -> io::Result<usize> {
        if self.terminal
            && SCREEN.get().is_some_and(|screen| (screen.scroll)(&String::from_utf8_lossy(text)))
        {
            return Ok(text.len());
        }
        io::stderr().write(text)
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stderr().flush()
    }
}
