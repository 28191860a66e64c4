//! What people read: events on standard error, and an agent's plain lines on standard output.

mod access;
mod event;
mod pending;

use crate::auth::Refusal;
use crate::config::{Format, Level, Logs, Part};
use crate::driver::Notes;
use crate::screen;
pub(crate) use access::AccessFile;
use event::PROCESS;
pub(crate) use event::event;
use pending::Pending;
use pico_core::host::{Fault, Port};
use std::io::{self, IsTerminal as _, Write};
use std::net::SocketAddr;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use tracing::level_filters::LevelFilter;
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::SubscriberExt as _;
use tracing_subscriber::util::SubscriberInitExt as _;
use tracing_subscriber::{Layer as _, fmt, registry};

/// Begins to log.
pub fn start(logs: Logs) {
    let levels = Part::ALL.map(|part| (part.name(), filter(logs.levels.of(part))));
    let wanted = Targets::new().with_default(filter(logs.levels.rest())).with_targets(levels);
    let terminal = io::stderr().is_terminal();
    let json = match logs.format {
        Format::Auto => !terminal,
        Format::Text => false,
        Format::Json => true,
    };
    let colour = terminal && std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty());
    let lines = fmt::layer().with_writer(|| &ERRORS).with_ansi(colour);
    let lines = if json { lines.json().flatten_event(true).boxed() } else { lines.boxed() };
    // Where the process logs already, that log stays.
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

/// Says that a port is open, and whether it speaks TLS.
pub(crate) fn listening(port: &str, address: SocketAddr, tls: bool) {
    let tls = tls.then_some(true);
    tracing::info!(target: PROCESS, port, %address, tls, "listening");
}

/// Says that connections have to wait to be accepted.
pub(crate) fn crowded(fault: Fault) {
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

/// Says that each endpoint of an agent has so many tunnels only.
pub(crate) fn few_descriptors(descriptors: usize, tunnels: usize) {
    let hint = "the file descriptor limit is too low for connect.tunnels, so each endpoint uses \
        fewer tunnels; raise ulimit -n, or split the endpoints across more agents";
    tracing::warn!(
        target: PROCESS, descriptors, tunnels, hint,
        "fewer tunnels than connect.tunnels: they would leave too few descriptors for requests; \
         raise ulimit -n, or share the endpoints between agents"
    );
}

/// Says that an agent's endpoints may be too many for the ports that this system has.
pub(crate) fn few_ports(endpoints: usize, ports: u64) {
    let hint = "the agent may run out of ephemeral ports; widen net.ipv4.ip_local_port_range, or \
        split the endpoints across more agents";
    tracing::warn!(
        target: PROCESS, endpoints, ports, hint,
        "its tunnels may take more than half of the ports for connections to one address: some may \
         stay offline; widen net.ipv4.ip_local_port_range, or share endpoints between agents"
    );
}

/// Says that a port shows new certificates from now on.
pub(crate) fn certificates_taken(port: &str) {
    let hint = "reloaded the TLS certificates; new connections use them";
    tracing::info!(
        target: PROCESS, port, hint,
        "its certificates have changed: the new ones are used"
    );
}

/// Says that a port shows the certificates that it had.
pub(crate) fn certificates_unusable(port: &str, why: &str) {
    let what = "its certificates have changed and cannot be used: it keeps the old ones";
    let hint = "cannot reload the TLS certificates, so the previous ones remain in use; fix the \
        files, which are reloaded automatically";
    tracing::warn!(target: PROCESS, port, why, hint, "{what}");
}

/// Says whose certificate was shown in place of the one that was expected; once, until it is another.
pub(crate) fn wrong_name(expected: &str, presented: &[String]) {
    static TOLD: Mutex<String> = Mutex::new(String::new());
    // They come as such as `DnsName("example.com")`.
    let names = presented.iter().map(|name| name.split('"').nth(1).unwrap_or(name));
    let names = names.collect::<Vec<_>>().join(", ");
    let news = format!("{expected} {names}");
    let mut told = TOLD.lock().unwrap_or_else(PoisonError::into_inner);
    if *told != news {
        let hint = "the certificate is not valid for the expected host name; connect to one of its \
            names, or set tls.server-name";
        tracing::warn!(target: PROCESS, expected, names, hint, "a certificate is for other names");
        *told = news;
    }
}

/// Says that a certificate ends in so many days, or has ended.
pub(crate) fn certificate_ends(port: &str, file: &Path, days: Option<u64>) {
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

/// Says why a token was refused, and how often that was not said before.
pub(crate) fn token_refused(port: Port, why: &Refusal, suppressed: u64) {
    let port = format!("{port:?}").to_lowercase();
    tracing::warn!(target: PROCESS, port, %why, suppressed, "a token was refused");
}

/// Says that the keys by which tokens are verified are not there, or are those of before.
pub(crate) fn keys_unavailable(url: &str, why: &str) {
    let what = "keys for tokens cannot be fetched: those of before are used, if there are any";
    let hint = "cannot fetch the issuer's JWKS, so any cached keys remain in use; check that this \
        node can reach the URL";
    tracing::warn!(target: PROCESS, url, why, hint, "{what}");
}

/// Says that a port takes other tokens from now on.
pub(crate) fn tokens_changed(port: &str) {
    let hint = "reloaded the port's token keys and rules";
    tracing::info!(
        target: PROCESS, port, hint,
        "its keys or rules for tokens have changed: they are used"
    );
}

/// Says that a port takes the tokens that it took.
pub(crate) fn tokens_unusable(port: &str, why: &str) {
    let what =
        "its keys or rules for tokens have changed and cannot be used: it keeps the old ones";
    let hint = "cannot reload the port's token keys or rules, so the previous ones remain in \
        effect; fix the files, which are reloaded automatically";
    tracing::warn!(target: PROCESS, port, why, hint, "{what}");
}

/// Says that what was revoked will not be known after a restart.
pub(crate) fn revocations_unsaved(why: &str) {
    let hint = "cannot save revocations, so a restart may lose them; make sure that \
        cluster.revocations-file is writable and the disk has free space";
    tracing::warn!(target: PROCESS, why, hint, "what was revoked is not kept for the next start");
}

/// Says that other rules for endpoints hold from now on.
pub(crate) fn endpoints_changed() {
    let hint = "reloaded the endpoint rules";
    tracing::info!(target: PROCESS, hint, "proxy.endpoints-file has changed: its rules hold");
}

/// Says by whom clients of an agent's services may ask.
pub(crate) fn users_changed(file: &Path) {
    let (file, what) = (file.display(), "users-file has changed: its names and passwords hold");
    let hint = "reloaded the users for HTTP Basic authentication";
    tracing::info!(target: PROCESS, %file, hint, "{what}");
}

/// Says that those of before do.
pub(crate) fn users_unusable(why: &str) {
    let what = "users-file has changed and cannot be used: the old names and passwords hold";
    let hint = "cannot reload the users for HTTP Basic authentication, so the previous users \
        remain in effect; fix the file, which is reloaded automatically";
    tracing::warn!(target: PROCESS, why, hint, "{what}");
}

/// Says that those of before hold.
pub(crate) fn endpoints_unusable(why: &str) {
    let what = "proxy.endpoints-file has changed and cannot be used: the old rules hold";
    let hint = "cannot reload the endpoint rules, so the previous rules remain in effect; fix the \
        file, which is reloaded automatically";
    tracing::warn!(target: PROCESS, why, hint, "{what}");
}

/// Says that something in the configuration can hardly be meant.
pub(crate) fn doubtful(what: &str) {
    tracing::warn!(target: PROCESS, "{what}");
}

/// Says that whoever answers in a service's place will not be noticed.
pub(crate) fn trusts_anybody(service: &str) {
    let what = "tls.insecure-skip-verify: whoever answers in this service's place is believed";
    let hint = "the service's certificate is not verified, so an attacker could impersonate the \
        service; use tls.root-cas instead";
    tracing::warn!(target: PROCESS, service, hint, "{what}");
}

/// Says that not all who connect to a port do so by TLS.
pub(crate) fn accepts_plain(port: &str) {
    tracing::warn!(target: PROCESS, port, "tls.accept-plain: plain HTTP is served here too");
}

/// Says that tokens do not keep out who comes by the port for nodes.
pub(crate) fn tokens_without_keys() {
    let what = "tokens are asked for, but without cluster.keys whoever reaches the gossip port sends \
                requests to any endpoint, and needs none";
    let hint = "anyone who can reach the gossip port can bypass token authentication; set \
        cluster.keys on all nodes";
    tracing::warn!(target: PROCESS, hint, "{what}");
}

/// Says by which proxy an agent reaches its server, and who said so.
pub(crate) fn by_proxy(proxy: &str, from: &str) {
    tracing::info!(target: PROCESS, proxy, from, "reaches its server by a proxy");
}

/// Says that a variable names a proxy that cannot be used.
pub(crate) fn proxy_unusable(variable: &str, why: &str) {
    let what = "this variable names no usable proxy: the agent connects without one \
                (connect.proxy-url says otherwise, or off)";
    let hint = "ignoring the invalid proxy setting and connecting directly; fix the environment \
        variable, or set connect.proxy-url to a proxy URL or to off";
    tracing::warn!(target: PROCESS, variable, why, hint, "{what}");
}

/// Says that an agent's token ends soon, or has ended, and that there is no other.
pub(crate) fn token_ends(file: Option<&Path>, ends: &str, ended: bool) {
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

/// Says that an agent's owner lets no requests through, or does again.
pub(crate) fn paused(paused: bool) {
    let what = if paused { "paused: requests are refused" } else { "resumed" };
    tracing::info!(target: PROCESS, "{what}");
}

/// Says that the process ends at once, whatever is under way.
pub(crate) fn hurried() {
    let hint = "exiting immediately and aborting the requests in flight";
    tracing::warn!(
        target: PROCESS, hint,
        "a second signal: ends at once, and cuts what is under way"
    );
}

/// Notes as events of the log.
pub fn events() -> Notes {
    Arc::new(|note| event(&note))
}

/// Prints a plain line.
pub(crate) fn print(line: &str) {
    LINES.add(line);
}

/// Lets what was logged and printed since the last time be written. Every turn of a driver ends
/// with it, so that a turn that answers many requests makes one call for their lines.
pub(crate) fn flush() {
    ERRORS.flush(errors);
    LINES.flush(io::stdout);
    access::flush();
}

/// Prints what a command has to say, all of it, however slowly it is read: for commands that do
/// nothing else. Whoever has read enough and closes the pipe is no error; then it returns false.
pub(crate) fn say(text: &str) -> io::Result<bool> {
    let mut out = io::stdout().lock();
    let written = writeln!(out, "{}", text.trim_end()).and_then(|()| out.flush());
    match written {
        Ok(()) => Ok(true),
        Err(error) if is_gone(&error) => Ok(false),
        Err(error) => Err(error),
    }
}

/// Says why a command failed. If nobody reads it, that is no further failure.
pub(crate) fn complain(text: &str) {
    let mut out = io::stderr().lock();
    for line in text.lines() {
        let _ = writeln!(out, "pico: {line}");
    }
}

/// Calls `told` once, when whoever reads what is [`print`]ed has closed the pipe. It does not watch
/// a terminal: the system tells by a signal when that is gone.
pub(crate) fn when_nobody_reads(told: impl FnOnce() + Send + 'static) {
    LINES.when_gone(Box::new(told));
}

/// Whether a write failed because the other end of a pipe is closed.
fn is_gone(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::BrokenPipe
}

/// Waits until all is written, before the process ends; not for ever, if nobody reads it. What the
/// log says may go to the screen, which is the last to end.
pub(crate) fn finish() {
    access::finish();
    ERRORS.finish(errors);
    screen::finish();
    LINES.finish(io::stdout);
}

/// What waits to be written to standard error. A live screen takes only so many lines at once.
static ERRORS: Pending = Pending::new(pending::REST);
/// What waits to be written to standard output.
static LINES: Pending = Pending::new(pending::LONG_REST);

/// Standard error; or the screen, if both are a terminal, so that a line does not tear it.
fn errors() -> Errors {
    Errors { terminal: io::stderr().is_terminal() }
}

struct Errors {
    terminal: bool,
}

impl Write for Errors {
    fn write(&mut self, text: &[u8]) -> io::Result<usize> {
        if self.terminal && screen::scroll(&String::from_utf8_lossy(text)) {
            return Ok(text.len());
        }
        io::stderr().write(text)
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stderr().flush()
    }
}
