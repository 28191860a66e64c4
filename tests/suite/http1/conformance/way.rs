//! A test harness that joins real node and agent state machines with a tunnel. The test plays the
//! clients and the service.

use super::{agent, server};
use pico_core::host::{Fault, Host as _, Input, Port};
use pico_core::id::ConnId;
use pico_core::log_event::LogEvent;
use pico_core::node::NodeConfig;
use server::At;
use std::fmt::Debug;
use std::time::Duration;

/// The whole path of a request: one or two nodes, an agent for the endpoint `a`, and their tunnel.
pub(crate) struct Way {
    /// The nodes. Clients connect to the first, and the agent connects to the last.
    pub(crate) cluster: server::Cluster,
    pub(crate) agent: agent::Rig,
    /// The node's end of the tunnel.
    up: At,
    /// The agent's end of the tunnel.
    down: ConnId,
    /// Whether the node and the agent have been notified that the other closed the tunnel.
    told: [bool; 2],
    /// The tunnel bytes in flight to the node and to the agent.
    waits: [Vec<u8>; 2],
}

impl Way {
    pub(crate) fn new() -> Self {
        Self::with(|_| {})
    }

    /// Creates a path on which the client and the agent use the same node.
    pub(crate) fn with(change: impl FnOnce(&mut NodeConfig)) -> Self {
        Self::over(server::Cluster::of(vec![server::Rig::with(1, change)]))
    }

    /// Creates a path on which the client and the agent use different nodes.
    pub(crate) fn over_a_link(change: impl Fn(&mut NodeConfig)) -> Self {
        let mut way = Self::over(server::Cluster::with(&[1, 1], change));
        way.cluster.route(0, "a", 1);
        // Gossip must announce the route too, or it would have nothing to withdraw.
        way.pass(Duration::from_millis(100));
        way
    }

    fn over(mut cluster: server::Cluster) -> Self {
        let mut options = agent::settings(&["a"]);
        options.listeners[0].public = true;
        let mut agent = agent::Rig::new(options);
        let down = agent.dialed(agent::SERVER);
        agent.connect(down);
        let up = cluster.nodes.last_mut().unwrap().accept(0, Port::Upstream);
        let (told, waits) = ([false; 2], [Vec::new(), Vec::new()]);
        let mut way = Self { cluster, agent, up, down, told, waits };
        way.pump();
        let online = |event: &LogEvent| matches!(event, LogEvent::Online { .. });
        assert!(way.agent.take_log_events().iter().any(online), "the agent is online");
        way
    }

    /// Returns the node that clients connect to.
    pub(crate) fn node(&mut self) -> &mut server::Rig {
        &mut self.cluster.nodes[0]
    }

    /// Returns the node that the agent is connected to.
    pub(crate) fn home(&mut self) -> &mut server::Rig {
        self.cluster.nodes.last_mut().unwrap()
    }

    /// Transfers bytes in both directions until nothing is left to send.
    pub(crate) fn pump(&mut self) {
        loop {
            let mut moved = false;
            self.cluster.settle();
            let at = self.up;
            let (up, down) = (self.home().bytes(at), self.agent.out.remove(&self.down));
            self.waits[1].extend(up);
            self.waits[0].extend(down.unwrap_or_default());
            if !self.waits[1].is_empty() && self.agent.agent.read_capacity(self.down) > 0 {
                let bytes = std::mem::take(&mut self.waits[1]);
                self.agent.receive(self.down, &bytes);
                moved = true;
            }
            if !self.waits[0].is_empty() && self.home().has_capacity(at) {
                let bytes = std::mem::take(&mut self.waits[0]);
                self.home().receive(at, &bytes);
                moved = true;
            }
            let home = self.home();
            let ended = home.finished.contains(&at) || home.closed.contains(&at);
            if !self.told[1] && !moved && ended {
                self.told[1] = true;
                self.agent.input(Input::Eof { conn: self.down });
                moved = true;
            }
            let agent = [&self.agent.finished, &self.agent.closed];
            if !self.told[0] && !moved && agent.iter().any(|ended| ended.contains(&self.down)) {
                self.told[0] = true;
                self.home().eof(at);
                moved = true;
            }
            if !moved {
                return;
            }
        }
    }

    /// Advances time by `span` on the nodes and the agent.
    pub(crate) fn pass(&mut self, span: Duration) {
        // Advance in small steps, so that heartbeats keep the tunnel alive.
        let step = Duration::from_secs(1).min(span);
        let mut left = span;
        while !left.is_zero() {
            left = left.saturating_sub(step);
            self.cluster.pass(step);
            self.agent.wait(step);
            self.pump();
        }
    }

    /// Connects a new client.
    pub(crate) fn client(&mut self) -> At {
        self.node().accept(0, Port::Proxy)
    }

    /// Sends bytes from a client. Does nothing if the node has closed the connection or stopped
    /// reading it.
    pub(crate) fn say(&mut self, client: At, bytes: &[u8]) {
        let node = self.node();
        if !node.closed.contains(&client) && node.has_capacity(client) {
            node.receive(client, bytes);
        }
        self.pump();
    }

    /// Returns the text that a client received since the previous call.
    pub(crate) fn heard(&mut self, client: At) -> String {
        self.pump();
        self.node().text(client)
    }

    /// Returns whether the node has closed a client's connection, with a FIN or a reset.
    pub(crate) fn is_over(&self, client: At) -> bool {
        let node = &self.cluster.nodes[0];
        node.closed.contains(&client) || node.finished.contains(&client)
    }

    /// Accepts the agent's pending connection to the service, or returns `None` if there is none.
    pub(crate) fn dialled(&mut self) -> Option<ConnId> {
        self.pump();
        let local = self.agent.dials.iter().any(|(_, to)| to.port() == agent::SERVICE);
        let conn = local.then(|| self.agent.dialed(agent::SERVICE))?;
        self.agent.connect(conn);
        self.pump();
        Some(conn)
    }

    /// Like `dialled`, but panics if the agent is not dialing the service.
    pub(crate) fn service(&mut self) -> ConnId {
        self.dialled().expect("the service is dialled")
    }

    /// Returns the text that the service received on a connection since the previous call.
    pub(crate) fn asked(&mut self, conn: ConnId) -> String {
        self.pump();
        self.agent.text(conn)
    }

    /// Sends bytes from the service. Does nothing if the agent has closed the connection or stopped
    /// reading it.
    pub(crate) fn answer(&mut self, conn: ConnId, bytes: &[u8]) {
        if !self.agent.closed.contains(&conn) && self.agent.agent.read_capacity(conn) > 0 {
            self.agent.receive(conn, bytes);
        }
        self.pump();
    }

    /// Sends a FIN from the service.
    pub(crate) fn finish(&mut self, conn: ConnId) {
        if !self.agent.closed.contains(&conn) {
            self.agent.input(Input::Eof { conn });
        }
        self.pump();
    }

    /// Breaks the tunnel, as if the agent's process had been killed.
    pub(crate) fn cut(&mut self) {
        let at = self.up;
        self.home().lose(at);
        self.lose_tunnel();
    }

    /// Kills the agent's node.
    pub(crate) fn kill_home(&mut self) {
        let home = self.cluster.nodes.len() - 1;
        self.cluster.kill(home);
        self.lose_tunnel();
    }

    /// Kills the client's node.
    pub(crate) fn kill_node(&mut self) {
        self.cluster.kill(0);
    }

    /// Breaks all links between the nodes.
    pub(crate) fn cut_links(&mut self) {
        (0..self.cluster.links.len()).for_each(|link| self.cluster.cut(link));
    }

    fn lose_tunnel(&mut self) {
        self.told = [true; 2];
        self.waits = [Vec::new(), Vec::new()];
        let conn = self.down;
        self.agent.input(Input::Lost { conn, fault: Fault::Reset });
    }
}

/// Builds a request head for the endpoint of the [`Way`]. Each header in `fields` must end with
/// CRLF.
pub(crate) fn request(line: &str, fields: &str) -> String {
    format!("{line}\r\nHost: a.x\r\n{fields}\r\n")
}

/// Returns the result of `run` on the whole of `text`. Asserts that the result is the same byte by
/// byte, and for every split into two pieces.
pub(crate) fn lawful<T: PartialEq + Debug>(text: &[u8], run: impl Fn(&[&[u8]]) -> T) -> T {
    let whole = run(&[text]);
    let single: Vec<&[u8]> = text.chunks(1).collect();
    assert_eq!(run(&single), whole, "byte by byte: {}", text.escape_ascii());
    for (left, right) in (1..text.len()).map(|at| text.split_at(at)) {
        let (l, r) = (left.escape_ascii(), right.escape_ascii());
        assert_eq!(run(&[left, right]), whole, "cut: {l} | {r}");
    }
    whole
}

/// The outcome of the requests on one client connection.
#[derive(PartialEq, Debug)]
pub(crate) struct Told {
    /// The text that the service received on all of its connections.
    pub(crate) service: String,
    /// The text that the client received.
    pub(crate) client: String,
    /// Whether the client's connection has closed.
    pub(crate) over: bool,
}

/// Sends `pieces` from a new client. The service responds with `answer` whenever `whole` returns
/// true for the text that it has received since its last response.
pub(crate) fn tell(
    pieces: &[&[u8]],
    answer: &[u8],
    whole: impl Fn(&str) -> bool,
    change: impl Fn(&mut NodeConfig),
) -> Told {
    let mut way = Way::with(change);
    let client = way.client();
    let mut told = Told { service: String::new(), client: String::new(), over: false };
    let (mut open, mut unanswered) = (Vec::new(), String::new());
    for piece in pieces {
        way.say(client, piece);
        loop {
            open.extend(way.dialled());
            let Some(&conn) = open.last() else { break };
            let more = way.asked(conn);
            told.service.push_str(&more);
            unanswered.push_str(&more);
            if !whole(&unanswered) {
                break;
            }
            unanswered.clear();
            way.answer(conn, answer);
        }
    }
    told.client = way.heard(client);
    told.over = way.is_over(client);
    told
}

/// Returns whether `text` is a complete request, either without a body or with the body `hello` in
/// either framing.
pub(crate) fn is_whole(text: &str) -> bool {
    match text.split_once("\r\n\r\n") {
        Some((head, body)) if head.contains("chunked") => body.ends_with("0\r\n\r\n"),
        Some((head, body)) if head.to_lowercase().contains("content-length: 5") => body.len() == 5,
        Some((_, body)) => body.is_empty(),
        None => false,
    }
}

/// A minimal successful response from a service.
pub(crate) const OK: &[u8] = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok";

/// The response `OK` as the client receives it.
pub(crate) const TOLD: &str = "HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\nok";

/// Returns the status of the last response in `text`, or 0 if there is none.
pub(crate) fn status(text: &str) -> u16 {
    let last = text.rsplit("HTTP/1.1 ").next().filter(|rest| rest.len() < text.len());
    last.and_then(|rest| rest.get(..3)?.parse().ok()).unwrap_or(0)
}

/// Returns the code of the error response in `text`, or an empty string if there is none.
pub(crate) fn code(text: &str) -> &str {
    let after = text.split_once("\"code\":\"").map(|(_, after)| after);
    after.and_then(|after| after.split('"').next()).unwrap_or_default()
}
