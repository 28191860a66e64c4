//! Tests of an agent's admin port.
#![cfg(unix)]

use crate::tokens::Folder;
use pico_support::e2e::{
    Client, Runtime, Server, Service, dead_address, listening, reserved_address, until,
};
use pico_support::{scrape, table};
use std::collections::BTreeSet;
use std::net::{SocketAddr, TcpListener};

pico_support::once!(
    probes_and_metrics_cover_all_workers_of_an_agent,
    an_admin_port_that_is_in_use_is_an_error,
);

fn get(admin: SocketAddr, path: &str) -> (u16, String) {
    let mut client = Client::connect(admin);
    let request = format!("GET {path} HTTP/1.1\r\nhost: {admin}\r\n\r\n");
    client.send(request).expect("the agent reads the request");
    let response = client.response("GET");
    (response.status, response.text())
}

fn probes_and_metrics_cover_all_workers_of_an_agent(on: &'static Runtime) {
    let (server, service, folder) = (Server::start(on, &[]), Service::start("one"), Folder::new());
    let (upstream, target, dead) = (server.upstream, service.target(), dead_address());
    let config = format!(
        "connect: {{url: 'http://{upstream}'}}\nadmin: {{bind-addr: '{}'}}\nworkers: 2\n\
         log: {{level: info}}\nlisteners:\n\
         - {{endpoint: a, addr: '{target}', forwarded-host: local}}\n\
         - {{endpoint: b, addr: '{dead}', retry-for: 1h}}\n",
        reserved_address()
    );
    let mut agent = on.run(&["agent", "start", "--config", &folder.write("agent.yaml", &config)]);
    let admin = agent.wait_for("the admin port", |line| listening(line, "admin"));
    until("readiness", || get(admin, "/ready").0 == 200);

    let seen = server.client().call("GET", "/head", "a", "").text().to_lowercase();
    assert!(seen.contains(&format!("x-forwarded-host: {target}")), "{seen}");
    let mut held = server.client();
    held.head("GET", "/", "b", "");
    let has = |sample: &str| get(admin, "/metrics").1.contains(&format!("\npico_agent_{sample}\n"));
    for sample in [
        "ready 1",
        "listeners{state=\"online\"} 2",
        "requests_answered_total 1",
        "responses_total{status=\"200\"} 1",
        "services_unreachable 1",
        "requests_in_flight 1",
    ] {
        until(sample, || has(sample));
    }
    let families = scrape::families(&get(admin, "/metrics").1).into_iter();
    let served: BTreeSet<_> = families.map(|family| [family.name, family.help]).collect();
    let rows = table::rows(&table::page("metrics.md"), "agent metric").into_iter();
    assert_eq!(served, rows.map(|row| [row[0].clone(), row[4].clone()]).collect());

    // One worker exits at once, and the other waits for the held request.
    agent.terminate();
    until("the exit of one worker", || has("tunnels 1"));
    assert_eq!((get(admin, "/ready").0, get(admin, "/health").0), (503, 200));
    drop(held);
    assert!(agent.wait().status.success());
}

fn an_admin_port_that_is_in_use_is_an_error(on: &'static Runtime) {
    let taken = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = taken.local_addr().expect("the port is bound").to_string();
    let url = format!("http://{}", dead_address());
    let flags = ["--connect.url", &url, "--admin.bind-addr", &address];
    let ended = on.run(&[&["agent", "http", "a", &address], &flags[..]].concat()).wait();
    assert_eq!(ended.status.code(), Some(2), "{ended:?}");
    assert!(ended.stderr.join("\n").contains("admin.bind-addr"), "{ended:?}");
}
