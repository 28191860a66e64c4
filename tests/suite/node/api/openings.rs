//! A refused visit stays refused unless a later operation has granted it (`spec/access.md`).
//!
//! Each operation is labeled with the visits that it names. Nothing here knows how rules combine.
//! A public port leads only to an agent that asks for it, unless the port itself is granted.
#![allow(clippy::unwrap_used, reason = "helpers of tests are tests")]

use crate::node::connections::inherit::PASSWORD;
use crate::node::deployment::{ANN, BOB, Deployment, OFFICE, STRANGER, listener, status};
use crate::node::kit::seed;
use pico_support::effort;
use serde_json::Value;
use std::time::Duration;

#[derive(Clone, Copy, Debug)]
enum Operation {
    /// A request, its body, and the visits that it grants.
    Request(&'static str, &'static str, Grant),
    /// A request whose author accepts the changes that a refusal lists.
    Confirmed(&'static str),
    File(&'static str, Grant),
    /// Starts an agent for an endpoint, with its flags.
    Start(&'static str, &'static str, Grant),
    /// Gives an agent of the start other flags.
    Reload(usize, &'static str),
    Stop(usize),
    StopNewest,
    Disconnect,
    Reconnect,
    Restart,
    LoseState,
    /// Crashes the node that clients use, unless it is the only one.
    Crash,
    /// Crashes all nodes of a cluster, and starts these.
    Outage(&'static [usize]),
}

#[derive(Clone, Copy, Debug)]
enum Grant {
    Nothing,
    /// The HTTP visits with this password.
    User(&'static str),
    /// The visits with ann's password in the endpoints file. These include TCP, unless the data is
    /// from level 3.
    FileUser,
    /// The visits of one endpoint from the office.
    Office(&'static str),
    /// All visits of one endpoint.
    Site(&'static str),
    /// The public port, with any agent, until it is deleted.
    Port,
}

use Grant::{FileUser, Nothing, Office, Port, Site, User};
use Operation::{Confirmed, File, Reload, Request, Start, Stop};

const OPERATIONS: &[Operation] = &[
    Request("PUT /rules/acme-*", PASSWORD, User(ANN)),
    Request("DELETE /rules/acme-*", "", Nothing),
    Confirmed("DELETE /rules/acme-*"),
    Request("PUT /rules/acme-shop", r#"{"methods": "GET"}"#, Nothing),
    Request("PUT /rules/acme-shop", r#"{"methods": "GET", "inherit": false}"#, Nothing),
    Request("PUT /rules/acme-shop", r#"{"access": "public"}"#, Site("acme-shop")),
    Request("PUT /rules/acme-wiki", r#"{"networks": "192.0.2.0/24"}"#, Office("acme-wiki")),
    Request("PUT /rules/acme-wiki", r#"{"access": "token"}"#, Nothing),
    Request("DELETE /rules/acme-home", "", Nothing),
    Request("PUT /domains/www.acme.org", r#"{"endpoint": "acme-open"}"#, Nothing),
    Request("DELETE /tenants/acme", "", Nothing),
    File("[{endpoint: acme-*, users-file: users}]", FileUser),
    File("[{endpoint: acme-shop, methods: GET}, {endpoint: acme-*, users-file: users}]", FileUser),
    File(
        "[{endpoint: acme-*, deny-networks: 10.0.0.1}, {endpoint: acme-*, users-file: users}]",
        FileUser,
    ),
    // The rule for this endpoint names the office, and the new command adds no password to that.
    Start("acme-home", "", Office("acme-home")),
    Start("acme-wiki", "public", Site("acme-wiki")),
    Start("acme-open", "password", User(BOB)),
    Start(GAME, "tcp office", Nothing),
    Start(GAME, "tcp port", Nothing),
    Reload(GAME_AGENT, "tcp"),
    Request("POST /ports", r#"{"endpoint": "acme-game"}"#, Port),
    Request("DELETE /ports/100", "", Nothing),
    Request("PUT /rules/acme-game", r#"{"access": "public"}"#, Nothing),
    Request("PUT /rules/acme-db", r#"{"allow": "eve"}"#, Nothing),
    Stop(HOME_AGENT),
    Operation::StopNewest,
    Operation::Disconnect,
    Operation::Reconnect,
    Operation::Restart,
    Operation::LoseState,
];

/// The operations on a cluster of three nodes. Two crashes and a change leave no step for an outage,
/// so a majority has stored every change that an outage follows.
const CLUSTER_OPERATIONS: &[Operation] = &[
    Operation::Crash,
    Request("DELETE /rules/acme-open", "", Nothing),
    Request("PUT /rules/acme-shop", r#"{"methods": "GET"}"#, Nothing),
    Operation::Outage(&[0]),
    Operation::Outage(&[0, 1]),
];

/// The agents at the start, with their flags.
const AGENTS: [(&str, &str); 6] = [
    ("acme-home", "password"),
    ("acme-shop", "public"),
    ("acme-open", "public"),
    (GAME, "tcp port"),
    ("acme-db", "tcp"),
    ("acme-wiki", ""),
];
const HOME_AGENT: usize = 0;
const GAME_AGENT: usize = 3;
const GAME: &str = "acme-game";
const DOMAIN: &str = "www.acme.org";

#[derive(Clone, Copy, Debug)]
struct Visit {
    method: &'static str,
    name: &'static str,
    peer: &'static str,
    credentials: &'static str,
    is_refused: bool,
    /// Whether an operation has granted the visit since its refusal began.
    is_granted: bool,
}

struct Run {
    site: Deployment,
    visits: Vec<Visit>,
    public_endpoints: Vec<&'static str>,
    /// The endpoint to which the domain leads.
    domain: Option<&'static str>,
    is_level_three: bool,
    /// The current flags of each agent.
    flags: Vec<&'static str>,
    is_port_granted: bool,
}

impl Run {
    fn new(is_level_three: bool) -> Self {
        Self::with_nodes(1, is_level_three)
    }

    fn with_nodes(count: usize, is_level_three: bool) -> Self {
        let mut site = Deployment::with(count, |config| {
            config.has_level_three_rules = is_level_three;
            if count > 1 {
                config.seeds = (0..count).map(seed).collect();
            }
        });
        site.ok("PUT /tenants/acme", r#"{"ports": 1}"#);
        site.ok("PUT /rules/acme-*", PASSWORD);
        site.ok("PUT /rules/acme-open", r#"{"access": "public"}"#);
        site.ok("PUT /rules/acme-home", r#"{"access": "public", "networks": "192.0.2.0/24"}"#);
        site.ok("PUT /domains/www.acme.org", r#"{"endpoint": "acme-shop"}"#);
        for (endpoint, flags) in AGENTS {
            site.start(listener(endpoint, flags));
        }
        let mut visits = Vec::new();
        let sites =
            ["acme-home", "acme-shop", "acme-open", "acme-wiki", DOMAIN].map(|name| ("GET", name));
        for (method, name) in
            sites.into_iter().chain([("PUT", "acme-shop"), ("CONNECT", "acme-db")])
        {
            for (peer, credentials) in
                [(STRANGER, ""), (STRANGER, ANN), (STRANGER, BOB), (OFFICE, "")]
            {
                visits.push(Visit {
                    method,
                    name,
                    peer,
                    credentials,
                    is_refused: false,
                    is_granted: false,
                });
            }
        }
        let public_endpoints = vec!["acme-shop", "acme-open"];
        assert_eq!(site.visit_port(STRANGER, GAME, "tcp"), Some(GAME_AGENT));
        let mut run = Self {
            site,
            visits,
            public_endpoints,
            domain: Some("acme-shop"),
            is_level_three,
            flags: AGENTS.map(|(_, flags)| flags).into(),
            is_port_granted: false,
        };
        run.openings();
        run
    }

    fn perform(&mut self, operation: Operation) {
        match operation {
            // A waiting node holds a change, and finally refuses it.
            Request(..) if !self.site.cluster.nodes[self.site.entry].node.is_ready() => {}
            Request(line, body, grant) => {
                let (status, _) = self.site.call(line, body);
                if status < 300 {
                    self.note_request(line, status);
                    self.grant(grant);
                }
            }
            Confirmed(line) => {
                let (status, response) = self.site.call(line, "");
                if status == 409 {
                    let shown = addresses(&response);
                    self.grant_if(|visit, _| shown.contains(visit.name));
                    self.site.ok(&format!("{line}?confirm=true"), "");
                }
            }
            File(text, grant) => {
                self.grant(grant);
                self.site.set_file(0, text);
            }
            Start(endpoint, flags, grant) => {
                self.public_endpoints.extend((flags == "public").then_some(endpoint));
                self.grant(grant);
                self.flags.push(flags);
                self.site.start(listener(endpoint, flags));
            }
            Reload(agent, flags) => {
                self.flags[agent] = flags;
                self.site.reload(agent, listener(AGENTS[agent].0, flags));
            }
            Stop(agent) => self.site.stop(agent),
            Operation::StopNewest => self.site.stop(self.site.agents.len() - 1),
            Operation::Disconnect => {
                self.site.is_cut_off = true;
                self.site.cut_tunnels();
            }
            Operation::Reconnect => {
                self.site.is_cut_off = false;
                self.site.cut_tunnels();
                self.site.pass(Duration::from_secs(8));
            }
            Operation::Restart => self.site.restart(true),
            Operation::Crash if self.site.running.len() == 1 => {}
            Operation::Crash => self.site.crash_and_start(&[self.site.entry], &[]),
            Operation::Outage(starting) => self.site.crash_and_start(&[0, 1, 2], starting),
            // An endpoint returns to what its agents and the file declare.
            Operation::LoseState => {
                self.site.restart(false);
                self.domain = None;
                for endpoint in self.public_endpoints.clone() {
                    self.grant(Site(endpoint));
                }
                self.grant(User(BOB));
                self.grant(User(ANN));
            }
        }
    }

    fn note_request(&mut self, line: &str, status: u16) {
        if line.starts_with("DELETE /ports/") || line.starts_with("DELETE /tenants/") {
            self.is_port_granted = false;
        }
        if line.contains("/tenants/") {
            self.domain = None;
            // The deletion has closed the tunnels, and the agents reconnect.
            self.site.pass(Duration::from_secs(1));
        } else if line.contains("/domains/") {
            self.domain = Some("acme-open");
            // A new address is what the request states.
            self.grant_if(|visit, _| status == 201 && visit.name == DOMAIN);
        }
    }

    fn grant(&mut self, grant: Grant) {
        self.is_port_granted |= matches!(grant, Port);
        let is_for_tcp = !self.is_level_three;
        self.grant_if(|visit, endpoint| match grant {
            FileUser => visit.credentials == ANN && (is_for_tcp || visit.method != "CONNECT"),
            Nothing | Port => false,
            User(credentials) => visit.credentials == credentials && visit.method != "CONNECT",
            Office(name) => visit.peer == OFFICE && endpoint == Some(name),
            Site(name) => endpoint == Some(name),
        });
    }

    fn grant_if(&mut self, is_granted: impl Fn(&Visit, Option<&str>) -> bool) {
        for visit in &mut self.visits {
            let endpoint = if visit.name == DOMAIN { self.domain } else { Some(visit.name) };
            visit.is_granted |= is_granted(visit, endpoint);
        }
    }

    /// Repeats all visits. Returns those that are now admitted without a grant.
    fn openings(&mut self) -> Vec<Visit> {
        let mut openings = Vec::new();
        for peer in [STRANGER, OFFICE] {
            let agent = self.site.visit_port(peer, GAME, "tcp");
            if !self.is_port_granted && agent.is_some_and(|at| !self.flags[at].contains("port")) {
                openings.push(Visit {
                    method: "PORT",
                    name: GAME,
                    peer,
                    credentials: "",
                    is_refused: false,
                    is_granted: false,
                });
            }
        }
        for visit in &mut self.visits {
            let line = format!("{} {}", visit.method, visit.name);
            match status(&self.site.fetch(visit.peer, &line, visit.credentials)) {
                200 => {
                    let was_refused = std::mem::take(&mut visit.is_refused);
                    openings.extend((was_refused && !visit.is_granted).then_some(*visit));
                }
                400..500 => {
                    visit.is_granted &= std::mem::replace(&mut visit.is_refused, true);
                }
                // An endpoint without an agent neither admits nor refuses.
                _ => {}
            }
        }
        openings
    }
}

fn addresses(response: &Value) -> String {
    let changes = response["access_changes"].as_array().into_iter().flatten();
    let opened = changes.filter(|change| change["opened"] == true);
    opened.map(|change| change["address"].to_string()).collect()
}

/// Checks every `step`th sequence of three operations. The step must be coprime with the number of
/// operations, so that a sample has each in every position.
fn check_sequences(operations: &[Operation], step: usize, start: impl Fn() -> Run + Sync) {
    let count = operations.len();
    let indexes = (0..count.pow(3)).step_by(step);
    let sequence =
        |index: usize| [count * count, count, 1].map(|unit| operations[index / unit % count]);
    effort::on_all_cores(indexes.map(sequence), |sequence| {
        let mut run = start();
        for operation in sequence {
            run.perform(operation);
            let openings = run.openings();
            assert!(openings.is_empty(), "{operation:?} in {sequence:?} opens {openings:?}");
        }
    });
}

#[test]
fn no_sequence_opens_a_site() {
    check_sequences(OPERATIONS, effort::of(211, 23, 1), || Run::new(false));
}

#[test]
fn no_sequence_opens_a_site_in_data_from_level_three() {
    check_sequences(OPERATIONS, effort::of(211, 23, 1), || Run::new(true));
}

#[test]
fn no_sequence_of_crashes_opens_a_site() {
    // Each sample has sequence 8, in which a node that has missed a change restarts alone.
    check_sequences(CLUSTER_OPERATIONS, effort::of(8, 2, 1), || Run::with_nodes(3, false));
}

#[test]
fn law_detects_a_node_that_serves_without_a_change() {
    let mut run = Run::with_nodes(3, false);
    for operation in [0, 1, 3].map(|at| CLUSTER_OPERATIONS[at]) {
        run.perform(operation);
        assert!(run.openings().is_empty());
    }
    run.site.ok("DELETE /wait", "");
    run.site.pass(Duration::from_secs(16));
    assert!(!run.openings().is_empty());
}

#[test]
fn law_detects_an_opening_that_is_not_labeled_as_a_grant() {
    for operation in [
        Request("DELETE /rules/acme-*?confirm=true", "", Nothing),
        Request("PUT /domains/www.acme.org?confirm=true", r#"{"endpoint": "acme-open"}"#, Nothing),
        Request("PUT /rules/acme-shop", r#"{"access": "public"}"#, Nothing),
    ] {
        let mut run = Run::new(false);
        run.perform(operation);
        assert!(!run.openings().is_empty(), "{operation:?}");
    }
    let mut run = Run::new(false);
    run.perform(Reload(GAME_AGENT, "tcp"));
    assert!(run.openings().is_empty());
    run.perform(Request("POST /ports", r#"{"endpoint": "acme-game"}"#, Nothing));
    assert!(!run.openings().is_empty());
}
