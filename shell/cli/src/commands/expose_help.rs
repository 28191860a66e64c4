//! Selects the flags that the help of `pico http`, `pico tcp` and `pico udp` shows, and their order.
//! Hidden flags keep working.

use clap::{Arg, ArgAction, Command};
use pico_io::config::ListenerKind;

/// Limits `--help` to the common flags, moves them to the top of `--help-all`, and hides the flags
/// that do not apply to the command's protocol.
pub(super) fn tailor(command: Command) -> Command {
    let (kind, hidden): (_, &[&[&str]]) = match command.get_name() {
        "http" => (ListenerKind::Http, &[TCP_ONLY, HTTP_DUPLICATES]),
        "tcp" => {
            (ListenerKind::Tcp, &[HTTP_ONLY, &["service.access.allow", "service.access.private"]])
        }
        _ => (ListenerKind::Udp, &[HTTP_ONLY, TCP_ONLY, NOT_FOR_UDP]),
    };
    let command = command.mut_args(|arg: Arg| {
        let name = arg.get_id().as_str();
        let is_listed = hidden.iter().copied().flatten().any(|prefix| name.starts_with(prefix));
        if is_listed || kind.lacks_key(name) {
            return arg.hide(true);
        }
        match SUMMARIES.iter().find(|(key, _)| *key == name) {
            Some((_, summary)) => arg.help_heading(None).hide_short_help(false).help(*summary),
            None if NEAR_TOP.contains(&name) => arg.help_heading(None),
            None => arg,
        }
    });
    let help = |name: &'static str| Arg::new(name).long(name);
    command.disable_help_flag(true).args([
        help("help").short('h').action(ArgAction::HelpShort).help("Print the common options"),
        help("help-all").action(ArgAction::HelpLong).help("Print all options"),
    ])
}

/// The configuration keys that `--help` lists, each with a description that fits on one line.
const SUMMARIES: &[(&str, &str)] = &[
    ("service.access.networks", "Allow only these client addresses, as in 192.0.2.0/24"),
    ("service.access.deny-networks", "Refuse these client addresses"),
    ("service.access.methods", "Allow only these methods, as in GET,HEAD"),
    ("service.access.paths", "Allow only these paths, as in '/hooks/*'"),
    ("inspect", "Show and replay requests in a browser [default: on a terminal]"),
    ("connect.url", "URL of the server [default: from pico login]"),
];

/// The keys that only the examples of `--help` show, because their flags are too wide.
const NEAR_TOP: &[&str] =
    &["service.host-header", "service.request-headers", "service.response-headers"];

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
