//! End-to-end test of `pico status top` and `pico explain` on a cluster.

use crate::access::log_in;
use crate::tokens::Folder;
use pico_support::e2e::{
    Agent, Client, Ended, Head, Runtime, Scripted, Server, Service, dead_address, until, until_some,
};

pico_support::once!(
    any_node_diagnoses_dead_slow_and_failing_services,
    client_is_named_by_the_agent_and_by_every_node,
    only_accepted_passwords_name_their_users,
    list_of_clients_can_be_turned_off,
    #[ignore = "slow"]
    timeout_names_the_handshake_that_got_no_response,
);

fn client_is_named_by_the_agent_and_by_every_node(on: &Runtime) {
    let flags = ["--cluster.node-id", "n1", "--proxy.trusted-proxies", "# local\n127.0.0.1\n::1"];
    let entry = Server::start(on, &flags);
    let (other, service) = (crate::cluster::node(on, "n2", &[&entry]), Service::start("shop"));
    let mut agent = Agent::start(on, &other, "shop", &service.target());
    until("the route", || entry.client().call("GET", "/", "shop", "").status == 200);
    let mut client = entry.client();
    client.head("GET", "/", "shop", "x-forwarded-for: 192.0.2.7\r\n");
    assert_eq!(client.response("GET").status, 200);
    agent.process.wait_for("the line", |line| line.ends_with("  client 192.0.2.7").then_some(()));
    until("the list", || {
        let url = format!("http://{}", other.admin);
        let rows = on.run(&["status", "clients", "shop", "--url", &url]).wait().stdout;
        rows.iter()
            .any(|row| row.split_whitespace().take(6).eq(["shop", "192.0.2.7", "-", "1", "0", "0"]))
    });
    for path in ["/metrics", "/status/history/shop"] {
        let response = Client::connect(entry.admin).call("GET", path, "", "");
        assert!(response.status == 200 && !response.text().contains("192.0.2.7"), "{path}");
    }
}

fn only_accepted_passwords_name_their_users(on: &Runtime) {
    let (folder, service) = (Folder::new(), Service::start("shop"));
    let users = folder.write("users", "ann:one\n");
    let rules = folder.write("rules", "- {endpoint: a, access: basic, users-file: users}\n");
    let server = Server::start(on, &["--proxy.endpoints-file", &rules]);
    let _open = Agent::start(on, &server, "a", &service.target());
    let (url, target) = (format!("http://{}", server.upstream), service.target());
    let flags = ["--connect.url", &url, "--service.access.users-file", &users];
    let mut agent = on.run(&[&["agent", "http", "b", &target], &flags[..]].concat());
    let log_in = |endpoint, credentials| log_in(&mut server.client(), endpoint, credentials);
    for endpoint in ["a", "b"] {
        until("the refusal", || log_in(endpoint, "secret:") == 401);
        until("the route", || log_in(endpoint, "ann:one") == 200);
    }
    agent.wait_for("the user", |line| {
        assert!(!line.contains("secret"), "{line}");
        line.contains("user ann").then_some(())
    });
    until("the list", || {
        let list = Client::connect(server.admin).call("GET", "/status/clients", "", "").text();
        assert!(!list.contains("secret"), "{list}");
        list.contains(r#""ann""#)
    });
}

fn list_of_clients_can_be_turned_off(on: &Runtime) {
    let server = Server::start(on, &["--admin.recent-clients=false"]);
    let _agent = Agent::start(on, &server, "shop", &dead_address().to_string());
    assert_eq!(server.client().call("GET", "/cart", "shop", "").status, 502);
    let get = |path| Client::connect(server.admin).call("GET", path, "", "").text();
    // A worker reports failures and clients together, so the client would now be listed too.
    until("the failure", || get("/status/failures").contains("/cart"));
    let list: serde_json::Value = serde_json::from_str(&get("/status/clients")).expect("JSON");
    assert!(list["enabled"] == false && list["clients"] == serde_json::json!([]), "{list}");
}

fn timeout_names_the_handshake_that_got_no_response(on: &Runtime) {
    let silent = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = silent.local_addr().expect("the socket is bound");
    let agents =
        [("http", "WebSocket handshake"), ("https", "handshake of TLS")].map(|(scheme, stage)| {
            let url = format!("{scheme}://{address}");
            (on.run(&["agent", "http", "shop", "9", "--connect.url", &url]), stage)
        });
    for (mut agent, stage) in agents {
        let is_status = |line: &&str| line.contains("shop offline");
        let line =
            agent.wait_for("the status", |line| Some(line).filter(is_status).map(String::from));
        assert!(line.contains(stage), "{line}");
    }
}

fn any_node_diagnoses_dead_slow_and_failing_services(on: &Runtime) {
    // The threshold is so low that a service is slow if it responds at all.
    let mut entry = Server::start(on, &["--cluster.node-id", "n1", "--admin.slow-request", "1ms"]);
    let mut other = crate::cluster::node(on, "n2", &[&entry]);
    let (slow, broken) = (Service::start("slow"), Scripted::start());
    let services = [
        ("dead", dead_address().to_string()),
        ("slow", slow.target()),
        ("broken", broken.address.to_string()),
    ];
    let mut agents =
        services.map(|(endpoint, address)| Agent::start(on, &other, endpoint, &address));
    let pico = |node: &Server, args: &[&str]| -> Ended {
        on.run(&[args, &["--url", &format!("http://{}", node.admin)]].concat()).wait()
    };
    until("the routes", || pico(&entry, &["status", "endpoints"]).stdout.len() == 4);

    let dead = entry.client().call("GET", "/cart?key=secret", "dead", "");
    let body: serde_json::Value = serde_json::from_str(&dead.text()).expect("an error response");
    let id = body["request_id"].as_str().expect("a request ID");
    for process in [&mut entry.process, &mut other.process, &mut agents[0].process] {
        process.wait_for("the request ID", |line| line.contains(id).then_some(()));
    }
    let mut waiting = entry.client();
    waiting.head("GET", "/hang/x", "slow", "");
    let mut client = entry.client();
    client.head("GET", "/", "broken", "");
    let mut service = broken.accept();
    let _: Head = service.next_head();
    service.send("HTTP/1.1 500 No\r\nContent-Length: 0\r\n\r\n").expect("the write succeeds");
    assert_eq!(client.response("GET").status, 500);

    let has = |ended: &Ended, words: &[&str]| {
        ended.stdout.iter().any(|line| words.iter().all(|word| line.contains(word)))
    };
    let diagnoses =
        [["dead", "service_unreachable"], ["broken", "service_5xx"], ["slow ", " slow"]];
    for args in [&["status", "top"][..], &["status", "top", "--sort", "state"]] {
        until("the diagnoses", || {
            let ended = pico(&other, args);
            diagnoses.iter().all(|words| has(&ended, words))
        });
    }
    let (status, endpoints) = (pico(&other, &["status"]), pico(&other, &["status", "endpoints"]));
    for (endpoint, state) in [("dead", "failing"), ("broken", "failing"), ("slow", "slow")] {
        assert!(has(&status, &[&format!("{endpoint} is {state}")]), "{status:?}");
        assert!(has(&endpoints, &[&format!("{endpoint} ({state}")]), "{endpoints:?}");
    }
    let json = pico(&other, &["status", "--json"]).stdout.concat();
    let json: serde_json::Value = serde_json::from_str(&json).expect("the output is JSON");
    assert_eq!([&json["problems"][0]["kind"], &json["attention"][0]["state"]], ["failing"; 2]);
    assert!(has(&pico(&other, &["status", "failures", "dead"]), &[id, "GET /cart"]));
    let explained = until_some("the trace", || {
        Some(pico(&other, &["explain", id])).filter(|ended| ended.status.success())
    });
    assert!(has(&explained, &["link to node n2", "service_unreachable"]), "{explained:?}");
    assert!(!has(&explained, &["secret"]), "{explained:?}");
    let unknown = pico(&other, &["explain", "no/such?id"]);
    assert_eq!(unknown.status.code(), Some(1));
    assert!(unknown.stderr[0].contains("no record of request no/such?id"), "{unknown:?}");
}
