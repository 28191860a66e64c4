//! Tests of the public URL that an agent prints, and of randomly generated endpoint names.

use crate::tokens::{Folder, KEY, now, sign};
use pico_support::e2e::{Pair, Server, Service, behind_time};
use serde_json::{Value, json};

pico_support::once!(
    agent_prints_the_public_urls_of_its_endpoint,
    generated_endpoint_name_is_kept_across_reconnects,
);

fn agent_prints_the_public_urls_of_its_endpoint(on: Pair) {
    let (folder, service) = (Folder::new(), Service::start("one"));
    let hosts = folder.write("hosts.yaml", "- endpoint: shop\n  hosts: [a.com]\n");
    let to =
        ["--proxy.public-url", "https://*.example.com:8443/", "--proxy.endpoints-file", &hosts];
    let server = Server::start(on.server, &[&to[..], &["--proxy.half-close", "keep"]].concat());
    let (target, url) = (service.target(), format!("http://{}", server.upstream));
    let mut agent = on.agent.run(&["agent", "http", "Shop", &target, "--connect.url", &url]);
    let mut said = || {
        agent.wait_for_next("the URL", |line| {
            behind_time(line)?.strip_prefix("URL        ").map(str::to_owned)
        })
    };
    let own = format!("https://shop.example.com:8443  ->  http://{target}");
    assert_eq!(said(), format!("https://a.com:8443, {own}"));
    folder.write("hosts.yaml", "[]");
    server.process.hang_up();
    assert_eq!(said(), own);
    let text = closing(&server, "GET / HTTP/1.1\r\nhost: shop.example.com:8443\r\n");
    assert!(text.ends_with("one"), "{text}");
}

fn closing(server: &Server, head: &str) -> String {
    let head = format!("{head}connection: close\r\n\r\n");
    let answer = pico_support::e2e::closing_answer(server.proxy, head.as_bytes());
    String::from_utf8_lossy(&answer).into_owned()
}

fn generated_endpoint_name_is_kept_across_reconnects(on: Pair) {
    let (folder, service) = (Folder::new(), Service::start("one"));
    let keys = folder.write("keys", KEY);
    let server = Server::start(on.server, &["--admin.auth.keys-file", &keys]);
    let (target, url) = (service.target(), format!("http://{}", server.upstream));
    let mut agent = on.agent.run(&["agent", "http", &target, "--connect.url", &url, "--json"]);
    let mut online = || {
        agent.wait_for_next("the agent to come online", |line| {
            let event: Value = serde_json::from_str(line).ok()?;
            let endpoint = event["endpoint"].as_str()?.to_owned();
            (event["event"] == "online").then_some(endpoint)
        })
    };
    let name = online();
    assert!(name.len() == 17 && name.split('-').all(|word| word.len() == 5), "{name}");
    assert_eq!(server.client().call("GET", "/", &name, "").text(), "one");
    let token = sign(&json!({"aud": "pico-admin", "exp": now() + 600}));
    let (file, admin) = (folder.write("token", &token), format!("http://{}", server.admin));
    let ended = on.agent.run(&["disconnect", &name, "--url", &admin, "--token-file", &file]).wait();
    assert!(ended.status.success(), "{ended:?}");
    assert_eq!(online(), name);
}
