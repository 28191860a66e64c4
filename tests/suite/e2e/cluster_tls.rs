//! Tests the output of `pico cluster` when its nodes use TLS.
#![allow(clippy::unwrap_used, reason = "what a test does not expect fails it")]
#![cfg(unix)]

use crate::kit::Authority;
use pico_support::e2e::{Process, Runtime, Service, behind_time};
use std::path::PathBuf;

pico_support::once!(
    commands_suggested_by_a_tls_cluster_work,
    local_cluster_refuses_to_start_with_tls_on_the_admin_port,
);

fn file(on: &Runtime, name: &str, text: &str) -> String {
    let name = format!("cluster-{}-{name}", on.name);
    let path = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join(name);
    std::fs::write(&path, text).unwrap();
    path.to_str().unwrap().to_owned()
}

/// Starts a one-node `pico cluster` with TLS on `ports` and a certificate for `localhost` only.
/// Returns the process and the CA.
fn cluster(on: &Runtime, ports: &[&str]) -> (Process, Authority) {
    let ca = Authority::new("a local cluster's");
    let pair = ca.issue(&["localhost"]);
    let cert = file(on, &format!("{}.pem", ports.join("-")), &format!("{}{}", pair.cert, pair.key));
    let lines = ports.iter().map(|port| format!("{port}.tls.cert: {cert}\n"));
    let config = file(on, &format!("{}.yaml", ports.join("-")), &lines.collect::<String>());
    let free = ["--proxy.bind-addr", "127.0.0.1:0", "--upstream.bind-addr", "127.0.0.1:0"];
    let mut command = on.command();
    command.args(["cluster", "--nodes", "1", "--server-config", &config]).args(free);
    (Process::start_with_input("cluster", &mut command), ca)
}

fn commands_suggested_by_a_tls_cluster_work(on: &'static Runtime) {
    let (mut cluster, ca) = cluster(on, &["proxy", "upstream"]);
    let mut told = |what: &str| {
        cluster.wait_for_next(what, |line| {
            let words = line.trim().strip_prefix(what)?.split(' ');
            Some(words.map(str::to_owned).collect::<Vec<_>>())
        })
    };
    let agent = told("pico agent http my-endpoint 3000 ");
    let curl = told("curl ");
    assert_eq!(curl[..2], ["--cacert", "ca.pem"], "{curl:?}");
    let service = Service::start("by TLS");
    let roots = file(on, "roots.pem", &ca.pem);
    let agent = agent.iter().map(|word| if word == "ca.pem" { &roots } else { word });
    let target = service.target();
    let args: Vec<&str> = agent.map(String::as_str).collect();
    let mut agent = on.run(&[&["agent", "http", "my-endpoint", &target], &args[..]].concat());
    agent.wait_for_next("the agent to come online", |line| {
        behind_time(line)?.contains(" online ").then_some(())
    });
    // Request the URL of the suggested curl command, using `pico bench` as the client.
    let url = curl.last().unwrap();
    let args = ["--endpoint", "my-endpoint", "--connections", "1", "--duration", "100ms"];
    let args = [&["bench", "http", url], &args[..], &["--connect.tls.root-cas", &roots]].concat();
    let output = on.command().args(args).output().unwrap();
    let said = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(output.status.success(), "{said} {}", String::from_utf8_lossy(&output.stderr));
    assert!(service.requests() > 0);
    cluster.tell("quit");
    assert!(cluster.wait().status.success());
}

fn local_cluster_refuses_to_start_with_tls_on_the_admin_port(on: &'static Runtime) {
    let ended = cluster(on, &["admin"]).0.wait();
    assert_eq!(ended.status.code(), Some(2));
    assert!(ended.stderr.iter().any(|line| line.contains("admin.tls.cert")), "{ended:?}");
}
