//! Tests which requests are retried, for each method and each stage at which the upstream or the
//! connection to the service is lost. Only GET, HEAD and OPTIONS may reach a service twice.

use pico_support::e2e::{
    Agent, Client, Head, Pair, Process, Scripted, Server, Service, behind_time, dead_address, until,
};
use std::collections::BTreeMap;
use std::io::{BufReader, Read as _, Write as _};
use std::net::TcpListener;
use std::sync::{Arc, Mutex};
use std::thread;

pico_support::once!(
    only_read_only_requests_are_retried_after_an_agent_is_lost,
    only_read_only_requests_are_retried_after_an_agent_on_another_node_is_lost,
    any_method_is_retried_on_another_agent_if_the_service_is_unreachable,
    only_read_only_requests_are_retried_after_a_service_connection_breaks,
    post_runs_exactly_once_when_the_service_closes_idle_connections,
);

/// The stage that a request has reached when its upstream is lost.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Moment {
    /// The service has received the headers of a request without a body.
    Head,
    /// The service has received the headers and part of the body.
    Part,
    /// The service has received the whole request.
    Whole,
    /// The service has received more of the body than the node buffers for a retry.
    Long,
    /// The client has received an interim (1xx) response.
    Interim,
    /// The client has received the response headers and part of the body.
    Begun,
}

/// The test cases: a method, the stage at which the upstream is lost, and whether a retry is
/// expected.
const ROWS: [(&str, Moment, bool); 27] = [
    ("GET", Moment::Head, true),
    ("HEAD", Moment::Head, true),
    ("PUT", Moment::Head, false),
    ("DELETE", Moment::Head, false),
    ("OPTIONS", Moment::Head, true),
    ("TRACE", Moment::Head, false),
    ("POST", Moment::Head, false),
    ("PATCH", Moment::Head, false),
    ("BREW", Moment::Head, false),
    ("PUT", Moment::Part, false),
    ("DELETE", Moment::Part, false),
    ("GET", Moment::Part, true),
    ("POST", Moment::Part, false),
    ("PATCH", Moment::Part, false),
    ("GET", Moment::Whole, true),
    ("PUT", Moment::Whole, false),
    ("DELETE", Moment::Whole, false),
    ("POST", Moment::Whole, false),
    ("PATCH", Moment::Whole, false),
    ("GET", Moment::Long, false),
    ("POST", Moment::Long, false),
    ("GET", Moment::Interim, false),
    ("PUT", Moment::Interim, false),
    ("POST", Moment::Interim, false),
    ("GET", Moment::Begun, false),
    ("PUT", Moment::Begun, false),
    ("POST", Moment::Begun, false),
];

fn only_read_only_requests_are_retried_after_an_agent_is_lost(on: Pair) {
    let server = Server::start(on.server, &[]);
    lose_all(on, &server, &server);
}

fn only_read_only_requests_are_retried_after_an_agent_on_another_node_is_lost(on: Pair) {
    let far = Server::start(on.server, &["--workers", "1"]);
    let join = far.gossip.to_string();
    let near = Server::start(on.server, &["--workers", "1", "--cluster.join", &join]);
    lose_all(on, &near, &far);
}

/// Sends every request in `ROWS` to the node `near`, served by an agent at the node `far`. Then
/// starts a second agent at `near`, kills the first agent, and checks which requests are retried.
fn lose_all(on: Pair, near: &Server, far: &Server) {
    let (dies, lives) = (Scripted::start(), Scripted::start());
    let mut first = agent(on, far, &dies, "first");
    let order = Service::start("order");
    let _last = Agent::start(on.agent, far, "order", &order.target());
    // Gossip delivers endpoints in registration order, so `order` arrives after all the others.
    until("a route to the endpoint `order`", || {
        near.client().call("GET", "/", "order", "").status == 200
    });
    let mut calls: Vec<(Client, Client)> = Vec::new();
    for (at, (method, moment, _)) in ROWS.into_iter().enumerate() {
        let mut client = near.client();
        client.head(method, &format!("/{at}"), &format!("row-{at}"), &fields(method, moment));
        client.send(&body(moment)[..early(moment)]).expect("the write succeeds");
        let mut local = dies.accept();
        assert_eq!(local.next_head().word(1), format!("/{at}"));
        match moment {
            Moment::Head => {}
            Moment::Part | Moment::Whole | Moment::Long => {
                local.bytes(early(moment));
            }
            Moment::Interim => {
                local.send("HTTP/1.1 103 Early Hints\r\n\r\n").expect("the write succeeds");
                assert_eq!(client.next_head().word(1), "103");
            }
            Moment::Begun => {
                local
                    .send("HTTP/1.1 200 OK\r\ncontent-length: 10\r\n\r\nabcde")
                    .expect("the write succeeds");
                assert_eq!(client.next_head().word(1), "200");
                assert_eq!(client.bytes(5), b"abcde");
            }
        }
        calls.push((client, local));
    }
    let _second = agent(on, near, &lives, "second");
    first.kill();
    for (at, (_, moment, again)) in ROWS.into_iter().enumerate() {
        if again || moment == Moment::Long {
            // Ignore errors: the node may already have failed the request and closed the
            // connection.
            let _ = calls[at].0.send(&body(moment)[early(moment)..]);
        }
    }
    answer_again(&lives);
    for ((client, _), (at, (method, moment, again))) in
        calls.iter_mut().zip(ROWS.into_iter().enumerate())
    {
        let row = format!("{method} {moment:?}");
        if moment == Moment::Begun {
            assert!(client.until_closed().len() < 5, "{row}: the response must not look complete");
            continue;
        }
        let got = client.response(method);
        if again {
            let said = if method == "HEAD" { String::new() } else { format!("/{at}") };
            assert_eq!((got.status, got.text()), (200, said), "{row}");
        } else {
            assert_eq!((got.status, got.code()), (502, "upstream_lost".to_owned()), "{row}");
        }
    }
    assert!(lives.is_left_alone(), "no other request may be retried");
    assert!(dies.is_left_alone(), "no retry may go to the original service");
}

/// Reads each expected retry in full and responds with the request's path.
fn answer_again(lives: &Scripted) {
    let mut missing: BTreeMap<String, Moment> = ROWS
        .into_iter()
        .enumerate()
        .filter(|(_, (_, _, again))| *again)
        .map(|(at, (_, moment, _))| (format!("/{at}"), moment))
        .collect();
    while !missing.is_empty() {
        let mut local = lives.accept();
        let head = local.next_head();
        let path = head.word(1);
        let moment = missing.remove(path).unwrap_or_else(|| panic!("unexpected retry: {head:?}"));
        assert_eq!(local.bytes(body(moment).len()), body(moment), "{head:?}");
        let length = path.len();
        let answer =
            format!("HTTP/1.1 200 OK\r\ncontent-length: {length}\r\nconnection: close\r\n\r\n");
        local.send(answer).expect("the write succeeds");
        if head.word(0) != "HEAD" {
            local.send(path).expect("the write succeeds");
        }
        local.finish();
    }
}

fn any_method_is_retried_on_another_agent_if_the_service_is_unreachable(on: Pair) {
    let lives = Scripted::start();
    let server = Server::start(on.server, &[]);
    let _dead = Agent::start(on.agent, &server, "a", &dead_address().to_string());
    let _alive = Agent::start(on.agent, &server, "a", &lives.address.to_string());
    let mut client = server.client();
    for method in ["GET", "HEAD", "PUT", "DELETE", "OPTIONS", "POST", "PATCH", "BREW"] {
        for body in ["", "hello"] {
            // Either upstream may be chosen first. The chance that ten requests all skip the dead
            // service is about one in a thousand.
            for _ in 0..10 {
                let fields = format!("content-length: {}\r\n", body.len());
                client.head(method, "/", "a", &fields);
                client.send(body).expect("the write succeeds");
                let mut local = lives.accept();
                assert_eq!(local.next_head().word(0), method);
                assert_eq!(local.bytes(body.len()), body.as_bytes());
                let answer = "HTTP/1.1 200 OK\r\ncontent-length: 0\r\nconnection: close\r\n\r\n";
                local.send(answer).expect("the write succeeds");
                assert_eq!(client.response(method).status, 200, "{method}");
            }
        }
    }
}

fn only_read_only_requests_are_retried_after_a_service_connection_breaks(on: Pair) {
    let service = Scripted::start();
    let server = Server::start(on.server, &[]);
    let _agent = Agent::start(on.agent, &server, "a", &service.address.to_string());
    let empty = "HTTP/1.1 200 OK\r\nkeep-alive: timeout=600\r\ncontent-length: 0\r\n\r\n";
    for method in ["GET", "HEAD", "PUT", "DELETE", "OPTIONS", "POST", "PATCH", "BREW"] {
        let may_run_twice = ["GET", "HEAD", "OPTIONS"].contains(&method);
        let mut client = server.client();
        client.head("GET", "/", "a", "");
        let mut kept = service.accept();
        kept.next_head();
        kept.send(empty).expect("the write succeeds");
        assert_eq!(client.response("GET").status, 200);
        client.head(method, "/", "a", "content-length: 5\r\n");
        client.send("hello").expect("the write succeeds");
        if !may_run_twice {
            // Such a request uses a new connection, which cannot race with an idle close.
            kept = service.accept();
        }
        assert_eq!(kept.next_head().word(0), method);
        kept.bytes(5);
        drop(kept);
        if may_run_twice {
            let mut fresh = service.accept();
            assert_eq!(fresh.next_head().word(0), method);
            assert_eq!(fresh.bytes(5), b"hello");
            let answer = "HTTP/1.1 200 OK\r\ncontent-length: 0\r\nconnection: close\r\n\r\n";
            fresh.send(answer).expect("the write succeeds");
            assert_eq!(client.response(method).status, 200, "{method}");
        } else {
            let got = client.response(method);
            assert_eq!((got.status, got.code()), (502, "bad_response".to_owned()), "{method}");
        }
        assert!(service.is_left_alone(), "{method}");
    }
}

/// The service closes each connection after one response without sending `Connection: close`, so
/// the close races with the next request.
fn post_runs_exactly_once_when_the_service_closes_idle_connections(on: Pair) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("the socket is bound").to_string();
    let ran: Arc<Mutex<BTreeMap<String, usize>>> = Arc::default();
    let runs = Arc::clone(&ran);
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let mut stream = BufReader::new(stream);
            let Ok(Some(head)) = Head::read(&mut stream) else { continue };
            if stream.read_exact(&mut [0; 5]).is_ok() {
                *runs.lock().expect("no panic").entry(head.word(1).to_owned()).or_default() += 1;
                let answer = b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\n\r\n";
                let _ = stream.get_mut().write_all(answer);
            }
        }
    });
    let server = Server::start(on.server, &[]);
    let _agent = Agent::start(on.agent, &server, "a", &address);
    let mut client = server.client();
    for turn in 0..200 {
        for method in ["GET", "PUT", "POST"] {
            let path = format!("/{method}/{turn}");
            let status = client.call(method, &path, "a", "hello").status;
            let ran = ran.lock().expect("no panic").get(&path).copied().unwrap_or(0);
            match (method, status) {
                ("GET", 200) => assert!(ran > 0),
                (_, 200) => assert_eq!(ran, 1),
                (_, status) => panic!("{method}: {status}"),
            }
        }
    }
}

/// Starts an agent that forwards one endpoint for each entry of `ROWS` to `service`.
fn agent(on: Pair, server: &Server, service: &Scripted, name: &str) -> Process {
    let file = format!(
        "{TMP}/retry-{}-{}-{name}-{}.yaml",
        on.server.name,
        on.agent.name,
        server.upstream.port()
    );
    let url = format!("connect.url: http://{}\nlisteners:\n", server.upstream);
    let to = service.address;
    let rows = (0..ROWS.len()).map(|at| format!("  - {{endpoint: row-{at}, addr: \"{to}\"}}\n"));
    std::fs::write(&file, url + &rows.collect::<String>()).expect("a file can be written");
    let mut agent = on.agent.run(&["agent", "start", "--config", &file]);
    for _ in ROWS {
        agent.wait_for_next("the agent to come online", |line| {
            let said = behind_time(line)?;
            (said.starts_with("Status ") && said.contains(" online ")).then_some(())
        });
    }
    agent
}

/// Returns the request's `content-length` header line, or an empty string if it needs none.
fn fields(method: &str, moment: Moment) -> String {
    match moment {
        Moment::Head if ["GET", "HEAD", "TRACE"].contains(&method) => String::new(),
        Moment::Head
        | Moment::Part
        | Moment::Whole
        | Moment::Long
        | Moment::Interim
        | Moment::Begun => format!("content-length: {}\r\n", body(moment).len()),
    }
}

fn body(moment: Moment) -> &'static [u8] {
    match moment {
        Moment::Head | Moment::Interim | Moment::Begun => b"",
        Moment::Part | Moment::Whole => b"0123456789",
        Moment::Long => &LONG,
    }
}

/// Returns the number of body bytes to send before the upstream is lost.
fn early(moment: Moment) -> usize {
    match moment {
        Moment::Head | Moment::Interim | Moment::Begun => 0,
        Moment::Part => 5,
        Moment::Whole => 10,
        // This exceeds what the node buffers for a retry.
        Moment::Long => 80_000,
    }
}

static LONG: [u8; 100_000] = [b'x'; 100_000];
const TMP: &str = env!("CARGO_TARGET_TMPDIR");
