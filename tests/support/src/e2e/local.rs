//! Controls a local cluster that is run by `pico cluster`.

use super::{Process, Runtime};
use std::net::SocketAddr;
use std::process::Command;

/// A running `pico cluster` process, controlled through its interactive commands.
#[derive(Debug)]
pub struct Local {
    /// The `pico cluster` process, which supervises the nodes.
    pub process: Process,
    /// The load balancer's address for clients.
    pub proxy: SocketAddr,
    /// The load balancer's address for agents.
    pub upstream: SocketAddr,
}

/// One node's row in the output of the `status` command.
#[derive(Clone, Debug)]
pub struct Row {
    /// The state of the node's process.
    pub state: String,
    /// The status that the node itself reports.
    pub says: String,
    /// The node's process ID, if it is running.
    pub process: Option<u32>,
    /// The address of the node's proxy port.
    pub proxy: SocketAddr,
    /// The address of the node's admin port.
    pub admin: SocketAddr,
}

impl Local {
    /// Starts `nodes` nodes and a load balancer, and waits until all are ready.
    pub fn start(runtime: &Runtime, nodes: usize) -> Self {
        Self::start_as(runtime.command(), &["--nodes", &nodes.to_string()])
    }

    /// Like [`start`](Self::start), with a prepared command and extra arguments.
    pub fn start_as(mut command: Command, more: &[&str]) -> Self {
        command.args(["cluster", "--drain-delay", "2s"]).args(more);
        command.args(["--proxy.bind-addr", "127.0.0.1:0", "--upstream.bind-addr", "127.0.0.1:0"]);
        let mut process = Process::start_with_input("cluster", &mut command);
        let address = |line: &str, what: &str| {
            line.trim().strip_prefix(what).and_then(|rest| rest.parse::<SocketAddr>().ok())
        };
        let proxy = process.wait_for("clients", |line| address(line, "clients at http://"));
        let upstream = process.wait_for("agents", |line| address(line, "agents at http://"));
        process.wait_for("the list of commands", |line| line.contains("quit").then_some(()));
        Self { process, proxy, upstream }
    }

    /// Sends a command line to the cluster's standard input.
    pub fn tell(&mut self, line: &str) {
        self.process.tell(line);
    }

    /// Waits for an output line about node number `node` (starting at 1) that contains `word`. Rows
    /// of the `status` table are ignored.
    pub fn wait_for(&mut self, node: usize, word: &str) {
        let what = format!("a line about node-{node} containing {word:?}");
        self.process.wait_for_next(&what, |line| {
            let mut parts = line.split_whitespace();
            let is = parts.next() == Some(&format!("node-{node}")[..]);
            (is && line.contains(word) && row(line, node).is_none()).then_some(())
        });
    }

    /// Runs `status` and returns the row of node number `node` (starting at 1).
    pub fn row(&mut self, node: usize) -> Row {
        self.tell("status");
        let what = format!("the status row of node-{node}");
        self.process.wait_for_next(&what, |line| row(line, node))
    }
}

fn row(line: &str, node: usize) -> Option<Row> {
    let columns: Vec<&str> = line.split("  ").map(str::trim).filter(|it| !it.is_empty()).collect();
    let [name, state, says, process, proxy, _, admin, _] = columns[..] else { return None };
    let (proxy, admin) = (proxy.parse().ok()?, admin.parse().ok()?);
    let process = process.parse().ok();
    let (state, says) = (state.to_owned(), says.to_owned());
    (name == format!("node-{node}")).then_some(Row { state, says, process, proxy, admin })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn status_row_is_parsed_and_the_header_row_is_not() {
        let line = "  node-2    exited with 0  -          -        127.0.0.1:1       127.0.0.1:2  \
                    127.0.0.1:3       127.0.0.1:4";
        let found = row(line, 2).unwrap();
        assert_eq!((found.state.as_str(), found.process), ("exited with 0", None));
        assert!(row(line, 1).is_none());
        assert!(row("  node      state          says       process", 1).is_none());
    }
}
