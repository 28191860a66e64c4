//! Selects the flags that the help of `pico http`, `pico tcp` and `pico udp` shows, and their order.
//! Hidden flags keep working.

use clap::{Arg, Command};
use pico_io::config::ListenerKind;

/// Moves the common flags to the top, and hides those that do not apply to the command's protocol.
pub(super) fn tailor(command: Command) -> Command {
    let (kind, hidden): (_, &[&[&str]]) = match command.get_name() {
        "http" => (ListenerKind::Http, &[TCP_ONLY, HTTP_DUPLICATES]),
        "tcp" => {
            (ListenerKind::Tcp, &[HTTP_ONLY, &["service.access.allow", "service.access.private"]])
        }
        _ => (ListenerKind::Udp, &[HTTP_ONLY, TCP_ONLY, NOT_FOR_UDP]),
    };
    command.mut_args(|arg: Arg| {
        let Some(name) = arg.get_long() else { return arg };
        let is_listed = hidden.iter().copied().flatten().any(|prefix| name.starts_with(prefix));
        if is_listed || kind.lacks_key(name) {
            return arg.hide(true);
        }
        if COMMON.contains(&name) { arg.help_heading(None) } else { arg }
    })
}

/// The configuration keys that many users need.
const COMMON: &[&str] = &[
    "service.access.networks",
    "service.host-header",
    "service.request-headers",
    "service.response-headers",
];

// The following lists hold prefixes of flags. A listener's key that does not apply to a protocol
// needs no entry, because its row names its protocols.

const HTTP_ONLY: &[&str] = &[
    "inspect",
    "no-inspect",
    "service.keep-alive",
    "service.protocol",
    "service.timeout.body",
    "service.timeout.unresponsive",
    "access-log.query",
];
const TCP_ONLY: &[&str] = &["service.resume-for"];
const NOT_FOR_UDP: &[&str] = &["service.retry-for", "service.timeout.write"];
/// The keys for which `pico http` has shorter flags.
const HTTP_DUPLICATES: &[&str] = &[
    "service.access.allow",
    "service.access.cors-preflight",
    "service.access.link-lifetime",
    "service.access.open-paths",
    "service.access.private",
    "service.access.public-paths",
];
