//! Differential test that sends random messages between HTTP/1 and HTTP/2 through Pico, and parses
//! them at both ends with Python's h2 and h11.

use pico_support::e2e::{
    Pair, Process, Server, TOKIO, behind_time, isolated, python_with, skip_without,
};
use std::path::Path;
use std::process::Command;

#[test]
#[ignore = "slow"]
fn messages_translated_between_http1_and_http2_parse_identically() {
    // Install the packages before isolating the test, because installation needs network access.
    let Some(python) = python_with("h2") else { return skip_without("python3") };
    isolated(|| play_exchanges(Pair::from(&TOKIO), &python));
}

fn play_exchanges(on: Pair, python: &Path) {
    let mut command = Command::new(python);
    command.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/e2e/http2/differential.py"));
    let mut script = Process::start_with_input("differential.py", &mut command);
    let near = Server::start(on.server, &["--cluster.node-id", "near"]);
    let url = format!("http://{}", near.upstream);
    let _agents = [("h1", "http1"), ("h2", "h2c")].map(|(endpoint, protocol)| {
        let prefix = format!("{endpoint} listening on ");
        let service =
            script.wait_for("a port", |line| line.strip_prefix(prefix.as_str()).map(str::to_owned));
        let mut args = vec!["agent", "http", endpoint, service.as_str()];
        args.extend(["--connect.url", url.as_str(), "--service.protocol", protocol]);
        let mut agent = on.agent.run(&args);
        agent.wait_for("the agent to come online", |line| {
            behind_time(line)?.contains("online").then_some(())
        });
        agent
    });
    // The clients use a second node. It joins last, so it has both routes once it is ready.
    let join = near.gossip.to_string();
    let mut far = Server::start(on.server, &["--cluster.node-id", "far", "--cluster.join", &join]);
    far.process.wait_for("readiness", |line| line.contains("ready").then_some(()));
    script.tell(&far.proxy.to_string());
    let ended = script.wait();
    println!("{}", ended.stdout.join("\n"));
    assert_eq!(ended.status.code(), Some(0), "{}", ended.stderr.join("\n"));
}
