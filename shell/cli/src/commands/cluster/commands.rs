//! Parses the interactive commands of `pico cluster`.

/// A command typed by the user.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Command {
    Status,
    Help,
    Quit,
    /// Kills the node with this zero-based index.
    Kill(usize),
    /// Suspends the node with this zero-based index.
    Pause(usize),
    /// Resumes the node with this zero-based index.
    Resume(usize),
    /// Restarts the node with this zero-based index.
    Restart(usize),
    /// Gracefully shuts down the node with this zero-based index.
    Drain(usize),
}

impl Command {
    /// Parses a line. Returns `None` for a blank line, and a one-line message for an invalid
    /// command.
    pub(super) fn parse(line: &str, nodes: usize) -> Result<Option<Self>, String> {
        let mut words = line.split_whitespace();
        let Some(verb) = words.next() else { return Ok(None) };
        let rest: Vec<&str> = words.collect();
        let plain = |command| match rest[..] {
            [] => Ok(Some(command)),
            [..] => Err(format!("{verb} takes no arguments")),
        };
        let order = |command: fn(usize) -> Self| {
            let wrong = || format!("expected {verb} N, where N is a node number from 1 to {nodes}");
            let [word] = rest[..] else { return Err(wrong()) };
            let number = word.strip_prefix("node-").unwrap_or(word).parse::<usize>();
            let number = number.ok().filter(|number| (1..=nodes).contains(number));
            number.map(|number| Some(command(number - 1))).ok_or_else(wrong)
        };
        match verb.to_ascii_lowercase().as_str() {
            "status" => plain(Self::Status),
            "help" => plain(Self::Help),
            "quit" => plain(Self::Quit),
            "kill" => order(Self::Kill),
            "pause" => order(Self::Pause),
            "resume" => order(Self::Resume),
            "restart" => order(Self::Restart),
            "drain" => order(Self::Drain),
            _ => Err(format!("unknown command {verb:?}; type help to list the commands")),
        }
    }
}

pub(super) const HELP: &str = "\
Commands:
  status      show all nodes
  kill N      kill node N immediately, like a crash (SIGKILL)
  pause N     freeze node N (SIGSTOP)
  resume N    resume a paused node (SIGCONT)
  drain N     shut down node N gracefully (SIGTERM)
  restart N   drain node N and start it again
  help        show this help
  quit        stop all nodes and exit (end of input does the same)";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_select_a_node_by_number_or_name() {
        assert_eq!(Command::parse("kill 2", 3), Ok(Some(Command::Kill(1))));
        assert_eq!(Command::parse("  pause   node-3 ", 3), Ok(Some(Command::Pause(2))));
        assert_eq!(Command::parse("status", 3), Ok(Some(Command::Status)));
        assert_eq!(Command::parse(" ", 3), Ok(None));
    }
}
