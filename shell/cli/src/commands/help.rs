//! The output of `pico --help`, which groups the commands by task and fits on one screen.

use clap::Command;
use std::fmt::Write as _;

/// Related commands, and what they do.
type Row = (&'static [&'static str], &'static str);

/// Replaces the help of the top-level command.
///
/// Names in [`GROUPS`] that this build lacks are omitted, and so are the [`UNLISTED`] commands.
/// Other commands without a group are listed under a heading of their own, which a test rejects.
pub(super) fn group_commands(pico: Command) -> Command {
    let mut text = "{about}\n{usage-heading} {usage}\n".to_owned();
    let grouped = || GROUPS.iter().flat_map(|(_, rows)| *rows).flat_map(|(names, _)| *names);
    let others: Vec<_> = pico
        .get_subcommands()
        .filter(|command| {
            !command.is_hide_set() && !grouped().any(|name| *name == command.get_name())
        })
        .filter(|command| !UNLISTED.contains(&command.get_name()))
        .collect();
    if !others.is_empty() {
        text += "\nUngrouped:\n";
    }
    for command in others {
        let about = command.get_about().map(ToString::to_string).unwrap_or_default();
        add_row(&mut text, command.get_name(), &about);
    }
    for (heading, rows) in GROUPS {
        let _ = writeln!(text, "\n{heading}:");
        for (names, about) in *rows {
            let names = names.iter().filter(|name| pico.find_subcommand(name).is_some());
            add_row(&mut text, &names.copied().collect::<Vec<_>>().join(", "), about);
        }
    }
    add_row(&mut text, "-h, --help", "Print help, also for each command");
    add_row(&mut text, "-V, --version", "Print the version");
    text += "\nExamples:\n";
    for (command, about) in EXAMPLES {
        let _ = writeln!(text, "  {command:<40}  {about}");
    }
    pico.help_template(text)
}

fn add_row(text: &mut String, names: &str, about: &str) {
    if !names.is_empty() {
        let _ = writeln!(text, "  {names:<22}  {about}");
    }
}

/// The headings and their rows. A description has at most 54 characters, so that it fits in 80
/// columns. The flags continue the last group.
const GROUPS: &[(&str, &[Row])] = &[
    (
        "Expose and reach services",
        &[
            (&["http"], "Expose a local HTTP service or folder at a public URL"),
            (&["tcp", "udp"], "Expose SSH, a database, a VPN or a game server"),
            (&["forward"], "Reach a TCP endpoint through a local port"),
            (&["login", "logout", "profile"], "Choose the server that these commands use"),
        ],
    ),
    (
        "Run servers and agents",
        &[
            (&["init"], "Set up a server with automatic HTTPS"),
            (&["server"], "Run a server node"),
            (&["agent"], "Expose the services in a configuration file"),
            (&["service"], "Run a server or an agent at boot"),
            (&["config", "cert", "keygen"], "Check a configuration; create certificates and keys"),
        ],
    ),
    (
        "Manage users and access",
        &[
            (&["invite", "token"], "Give a user or a program access"),
            (&["tenant", "credential"], "Manage tenants and their tokens"),
            (&["rule", "domain", "port"], "Manage endpoint rules, domains and public ports"),
            (&["revoke", "disconnect"], "Revoke tokens; close an endpoint's tunnels"),
            (&["backup", "restore"], "Save and restore the managed objects"),
        ],
    ),
    (
        "Monitor and troubleshoot",
        &[
            (&["status", "usage"], "Show nodes, endpoints, problems and tenants' usage"),
            (&["doctor", "explain", "node"], "Check a setup; trace a request; forget a lost node"),
        ],
    ),
    (
        "Other",
        &[
            (&["demo", "bench"], "Try Pico on this machine; measure performance"),
            (&["completions", "man"], "Generate shell completions and man pages"),
        ],
    ),
];

/// The commands that few users need. Unlike hidden commands, they keep their man pages and shell
/// completions. `pico demo` refers to `pico cluster`.
const UNLISTED: &[&str] = &["cluster"];

const EXAMPLES: [(&str, &str); 4] = [
    ("pico init example.com", "Configure, and then run pico server"),
    ("pico invite alice", "On the server, print an invite"),
    ("pico login", "On the laptop, paste the invite"),
    ("pico http 3000 --public", "Expose localhost:3000 to anyone"),
];
