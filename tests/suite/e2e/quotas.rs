//! Tests of a node's rate limits and quotas per client address, token and endpoint
//! (`spec/access.md`).

use super::tokens::{Folder, KEY, own};
use pico_support::e2e::{Client, Response, Runtime, Server, until, until_some};

pico_support::once!(
    rate_limited_client_gets_429_with_retry_after,
    failed_authentication_counts_toward_the_rate_limit,
    clients_behind_a_trusted_proxy_have_separate_rate_limits,
    connections_per_address_are_limited,
    endpoints_and_tunnels_per_token_subject_are_limited,
    per_token_limit_without_authentication_is_a_config_error,
);

fn rate_limited_client_gets_429_with_retry_after(on: &Runtime) {
    let mut server = Server::start(on, &["--proxy.quota.address.requests", "5"]);
    let mut client = server.client();
    let exceeded = ask_until(&mut client, "", 429);
    assert_eq!(exceeded.code(), "quota_exceeded");
    assert_eq!(exceeded.head.get("retry-after"), Some("1"));
    let told = exceeded.text();
    assert!(told.contains("rate limit exceeded for your address"), "{told}");
    ask_until(&mut client, "", 502);
    server.process.wait_for("the quota's key in the log", |line| {
        let named = line.contains("a quota is used up") && line.contains("127.0.0.1");
        (named && line.contains("proxy.quota.address.requests")).then_some(())
    });
    let metrics = Client::connect(server.admin).call("GET", "/metrics", "", "").text();
    let counted = metrics.lines().find(|line| {
        line.starts_with("pico_requests_failed_total") && line.contains("\"quota_exceeded\"")
    });
    assert!(counted.is_some_and(|line| !line.ends_with(" 0")), "{metrics}");
}

fn failed_authentication_counts_toward_the_rate_limit(on: &Runtime) {
    let folder = Folder::new();
    let keys = folder.write("keys", KEY);
    let quota = ["--proxy.quota.address.requests", "5"];
    let server = Server::start(on, &[&["--proxy.auth.keys-file", &keys], &quota[..]].concat());
    let mut client = server.client();
    assert_eq!(ask(&mut client, "").status, 401);
    ask_until(&mut client, "authorization: Bearer x\r\n", 429);
}

fn clients_behind_a_trusted_proxy_have_separate_rate_limits(on: &Runtime) {
    let trusted = ["--proxy.trusted-proxies", "127.0.0.1"];
    let quotas = ["--proxy.quota.address.requests", "5", "--proxy.quota.address.connections", "1"];
    let server = Server::start(on, &[&trusted[..], &quotas].concat());
    let mut clients = [(); 3].map(|()| server.client());
    ask_until(&mut clients[0], "x-forwarded-for: 192.0.2.1\r\n", 429);
    for (at, client) in clients.iter_mut().enumerate() {
        // IPv6 clients are counted by network prefix, so give each client its own prefix.
        let fields = format!("x-forwarded-for: 2001:db8:{at}::1\r\n");
        assert_eq!(ask(client, &fields).status, 502);
    }
}

fn connections_per_address_are_limited(on: &Runtime) {
    let server = Server::start(on, &["--proxy.quota.address.connections", "2"]);
    let mut first = [(); 2].map(|()| server.client());
    assert_eq!(first.each_mut().map(|client| ask(client, "").status), [502; 2]);
    let mut more = server.client();
    assert_eq!(ask(&mut more, "").code(), "quota_exceeded");
    assert!(more.until_closed().is_empty(), "the connection must be closed");
    drop(first);
    until("free capacity", || ask(&mut server.client(), "").status == 502);
}

fn endpoints_and_tunnels_per_token_subject_are_limited(on: &Runtime) {
    let folder = Folder::new();
    let keys = folder.write("keys", KEY);
    let quotas = ["--upstream.quota.token.endpoints", "2", "--upstream.quota.token.tunnels", "3"];
    let server = Server::start(on, &[&["--upstream.auth.keys-file", &keys], &quotas[..]].concat());
    // The quota applies to the token's subject, not to the individual token.
    let register = |endpoint: &str| {
        let token = own("pico-upstream", &["*"], 600);
        let mut agent = Client::connect(server.upstream);
        let head = format!(
            "GET /pico/v1/listener/{endpoint} HTTP/1.1\r\nhost: x\r\nupgrade: websocket\r\n\
             connection: upgrade\r\nsec-websocket-version: 13\r\n\
             sec-websocket-key: dGhlIHNhbXBsZSBub25jZQ==\r\n\
             sec-websocket-protocol: pico.rpc.v1\r\nauthorization: Bearer {token}\r\n\r\n"
        );
        agent.send(head).expect("the write succeeds");
        let status = agent.response_head().word(1).to_owned();
        (agent, status)
    };
    let tried = ["a", "b", "c", "a", "b"].map(register);
    let statuses: Vec<&str> = tried.iter().map(|(_, status)| &**status).collect();
    assert_eq!(statuses, ["101", "101", "429", "101", "429"]);
}

fn per_token_limit_without_authentication_is_a_config_error(on: &Runtime) {
    let process = on.run(&["server", "--proxy.quota.token.requests", "5"]);
    let ended = process.wait();
    let said = ended.stderr.join("\n");
    assert!(
        said.contains("proxy.quota.token.requests: a per-token limit requires token"),
        "{said}"
    );
}

fn ask(client: &mut Client, fields: &str) -> Response {
    client.head("GET", "/", "a", fields);
    client.response("GET")
}

/// Repeats a request until the response has the given status. Rate limits reach other workers
/// asynchronously, and they refill over time.
fn ask_until(client: &mut Client, fields: &str, status: u16) -> Response {
    until_some(&status.to_string(), || Some(ask(client, fields)).filter(|got| got.status == status))
}
