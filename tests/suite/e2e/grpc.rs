//! Tests gRPC through Pico, with a client and a service that both use Python's `grpcio`.
#![allow(clippy::unwrap_used, reason = "what a test does not expect fails it")]

use pico_support::e2e::{
    Agent, Process, Runtime, Server, TOKIO, isolated, python_with, skip_without,
};
use std::path::Path;
use std::process::Command;

#[test]
#[ignore = "slow"]
fn all_grpc_call_types_work_across_nodes() {
    // Install the package before isolating the test, because installation needs network access.
    let Some(python) = python_with("grpcio") else { return skip_without("python3") };
    isolated(|| make_calls(&TOKIO, &python));
}

fn make_calls(on: &Runtime, python: &Path) {
    let program = |name: &str| {
        let mut command = Command::new(python);
        command.arg(format!("{}/e2e/grpc/{name}", env!("CARGO_MANIFEST_DIR")));
        command
    };
    let mut service = Process::start("service", &mut program("service.py"));
    let target = service.wait_for("the listening port", |line| {
        line.strip_prefix("listening on ").map(str::to_owned)
    });
    // The client and the agent connect to different nodes.
    let near = Server::start(on, &["--cluster.node-id", "near"]);
    let _agent = Agent::start(on, &near, "web", &target);
    let join = near.gossip.to_string();
    let mut far = Server::start(on, &["--cluster.node-id", "far", "--cluster.join", &join]);
    far.process.wait_for("readiness", |line| line.contains("ready").then_some(()));
    let mut client = program("client.py");
    let ended = Process::start("client", client.arg(far.proxy.to_string())).wait();
    assert_eq!(ended.status.code(), Some(0), "{ended:?}");
}
