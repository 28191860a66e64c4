//! Selects the flags that the help of `pico http`, `pico tcp` and `pico udp` shows, and their order.
//! Hidden flags keep working.

use clap::{Arg, Command};

/// Moves the common flags to the top, and hides those that do not apply to the command's protocol.
pub(super) fn tailor(command: Command) -> Command {
    let hidden: &[&[&str]] = match command.get_name() {
        "http" => &[TCP_ONLY, HTTP_DUPLICATES],
        "tcp" => &[HTTP_ONLY, &["service.access.private"]],
        _ => &[HTTP_ONLY, TCP_ONLY, NOT_FOR_UDP],
    };
    command.mut_args(|arg: Arg| {
        let Some(name) = arg.get_long() else { return arg };
        if hidden.iter().copied().flatten().any(|prefix| name.starts_with(prefix)) {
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

// The following lists hold prefixes of flags.

const HTTP_ONLY: &[&str] = &[
    "inspect",
    "no-inspect",
    "service.access.allow",
    "service.access.cors-preflight",
    "service.access.link-lifetime",
    "service.access.methods",
    "service.access.paths",
    "service.access.public-paths",
    "service.access.shared-cache",
    "service.access.users-file",
    "service.forwarded-host",
    "service.host-header",
    "service.keep-alive",
    "service.protocol",
    "service.request-headers",
    "service.response-headers",
    "service.timeout.body",
    "service.timeout.unresponsive",
    "service.tls.",
    "access-log.query",
];
const TCP_ONLY: &[&str] = &["service.proxy-protocol", "service.resume-for"];
const NOT_FOR_UDP: &[&str] = &[
    "service.access.private",
    "service.health-check",
    "service.retry-for",
    "service.timeout.write",
];
/// The keys for which `pico http` has shorter flags.
const HTTP_DUPLICATES: &[&str] = &[
    "service.access.allow",
    "service.access.cors-preflight",
    "service.access.link-lifetime",
    "service.access.private",
    "service.access.public-paths",
];
