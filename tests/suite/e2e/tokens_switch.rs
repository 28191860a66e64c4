//! Tests enabling token authentication for agents and clients in a cluster under load, one node at
//! a time.
#![cfg(unix)]

use crate::tls_switch::{loads, restart_all};
use crate::tokens::{Folder, KEY, own};
use pico_support::e2e::{Client, Local, Pair, Service};

pico_support::once!(rolling_switch_to_token_authentication_loses_no_request);

fn rolling_switch_to_token_authentication_loses_no_request(on: Pair) {
    let (folder, service) = (Folder::new(), Service::start("service"));
    let keys = folder.write("keys", KEY);
    let config = folder.write("nodes.yaml", "# nothing yet\n");
    let mut local = Local::start_as(on.server.command(), &["--server-config", &config]);
    // Give agents and clients their tokens first. A node without authentication ignores them.
    let (target, url) = (service.target(), format!("http://{}", local.upstream));
    let token = folder.write("token", &own("pico-upstream", &["web"], 600));
    let plain = ["agent", "http", "web", &target, "--connect.url", &url];
    let mut agent = on.agent.run_bare(&[&plain[..], &["--connect.token-file", &token]].concat());
    agent.wait_for("the agent to come online", |line| line.contains(" online ").then_some(()));
    let shown = own("pico-proxy", &["web"], 600);
    let loads = loads(&local, &format!("x-pico-authorization: Bearer {shown}\r\n"));
    let wait = || loads.iter().for_each(|load| load.wait_for_more(20));
    wait();
    let asks = |port: &str| format!("{port}:\n  auth:\n    keys-file: {keys}\n");
    folder.write("nodes.yaml", &["upstream", "proxy"].map(asks).concat());
    restart_all(&mut local);
    wait();
    for load in loads {
        let counters = load.stop();
        assert!(counters.failed.is_empty(), "{counters:?}");
    }
    let mut stranger = on.agent.run_bare(&plain);
    stranger.wait_for("the agent to be rejected", |line| {
        line.contains("unauthenticated").then_some(())
    });
    assert_eq!(Client::connect(local.proxy).call("GET", "/", "web", "").status, 401);
}
