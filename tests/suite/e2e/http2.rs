//! Tests of HTTP/2 clients: each stream is an ordinary call, and streams do not block each other.
#![allow(clippy::unwrap_used, reason = "what a test does not expect fails it")]

use crate::kit::Authority;
use crate::tokens::{Folder, KEY, own};
use ::tokio::net::TcpStream;
use ::tokio::task::JoinHandle;
use bytes::Bytes;
use h2::client::SendRequest;
use h2::ext::Protocol;
use h2::{RecvStream, SendStream};
use http::{HeaderMap, HeaderValue, Request};
use pico_support::e2e::{
    Agent, Check, PATIENCE, Pair, Pattern, Relay, Runtime, Scripted, Server, Service, Upgrades,
    skip_without,
};
use std::future::{Future, poll_fn};
use std::io::{Read as _, Write as _};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

pico_support::once!(
    http2_requests_are_proxied_to_an_http1_service,
    stalled_stream_does_not_block_other_streams,
    bodies_of_100_mb_arrive_intact_in_both_directions,
    trailers_pass_both_ways_and_between_nodes,
    websocket_works_over_extended_connect,
    a_drain_loses_no_stream,
    ntlm_challenge_is_forwarded_to_the_client,
    token_is_checked_per_stream_and_rejected_after_key_removal,
    grpc_clients_receive_errors_as_grpc_status,
    stream_limit_is_advertised_as_max_concurrent_streams,
    curl_and_h2load_interoperate,
    unresponsive_h2c_connection_is_replaced_for_new_requests,
);

/// An HTTP/2 client connection.
struct Client {
    send: SendRequest<Bytes>,
    connection: JoinHandle<Result<(), h2::Error>>,
}

/// A response whose body has not been read yet.
struct Answer {
    status: u16,
    fields: HeaderMap,
    body: RecvStream,
}

fn run<T>(test: impl Future<Output = T>) -> T {
    let runtime = ::tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    // A tokio timeout can only be created inside a runtime.
    runtime
        .block_on(async { ::tokio::time::timeout(PATIENCE, test).await })
        .expect("the test finishes before the timeout")
}

impl Client {
    async fn connect(to: SocketAddr) -> Self {
        let stream = TcpStream::connect(to).await.unwrap();
        // Disable Nagle's algorithm, as real clients do, so that window updates are not delayed.
        stream.set_nodelay(true).unwrap();
        let mut builder = h2::client::Builder::new();
        builder.initial_connection_window_size(1 << 24).enable_push(false);
        let (send, connection) = builder.handshake(stream).await.unwrap();
        Self { send, connection: ::tokio::spawn(connection) }
    }

    /// Starts a request to the endpoint `web`.
    async fn begin(
        &self,
        method: &str,
        path: &str,
    ) -> (h2::client::ResponseFuture, SendStream<Bytes>) {
        let uri = format!("http://web.test{path}");
        let request = Request::builder().method(method).uri(uri).header("x-pico-endpoint", "web");
        let mut send = self.send.clone().ready().await.unwrap();
        send.send_request(request.body(()).unwrap(), method == "GET").unwrap()
    }

    /// Sends a request with a bearer token to `endpoint` and returns the response status.
    async fn ask(&self, endpoint: &str, token: &str) -> u16 {
        let request = Request::get("http://web.test/").header("x-pico-endpoint", endpoint);
        let request = request.header("authorization", format!("Bearer {token}"));
        let mut send = self.send.clone().ready().await.unwrap();
        let (response, _) = send.send_request(request.body(()).unwrap(), true).unwrap();
        Answer::of(response).await.status
    }

    /// Sends a request with the content type `kind` to an endpoint that has no upstream.
    async fn ask_nobody(&self, kind: &str, more: &str) -> Answer {
        let request = Request::post("http://nobody.test/").header("content-type", kind);
        let request = request.header("x-more", more);
        let mut send = self.send.clone().ready().await.unwrap();
        let (response, _) = send.send_request(request.body(()).unwrap(), true).unwrap();
        Answer::of(response).await
    }

    async fn get(&self, path: &str) -> Answer {
        Answer::of(self.begin("GET", path).await.0).await
    }
}

impl Answer {
    async fn of(response: h2::client::ResponseFuture) -> Self {
        let (head, body) = response.await.unwrap().into_parts();
        Self { status: head.status.as_u16(), fields: head.headers, body }
    }

    async fn next(&mut self) -> Option<Bytes> {
        let bytes = self.body.data().await?.unwrap();
        self.body.flow_control().release_capacity(bytes.len()).unwrap();
        Some(bytes)
    }

    async fn text(mut self) -> String {
        let mut all = Vec::new();
        while let Some(bytes) = self.next().await {
            all.extend_from_slice(&bytes);
        }
        String::from_utf8(all).unwrap()
    }

    /// Reads the rest of the body, checks it against the test pattern and returns its length.
    async fn check(mut self) -> u64 {
        let mut check = Check::new();
        while let Some(bytes) = self.next().await {
            check.write_all(&bytes).unwrap();
        }
        check.count()
    }
}

/// Sends `count` bytes of the test pattern and ends the stream.
async fn send(stream: &mut SendStream<Bytes>, count: usize) {
    let (mut pattern, mut left) = (Pattern::new(u64::try_from(count).unwrap()), count);
    while left > 0 {
        stream.reserve_capacity(left.min(64 * 1024));
        let room = poll_fn(|cx| stream.poll_capacity(cx)).await.unwrap().unwrap();
        let mut piece = vec![0; room.min(left)];
        pattern.read_exact(&mut piece).unwrap();
        left -= piece.len();
        stream.send_data(piece.into(), left == 0).unwrap();
    }
}

fn http2_requests_are_proxied_to_an_http1_service(on: Pair) {
    let service = Service::start("service");
    let server = Server::start(on.server, &[]);
    let _agent = Agent::start(on.agent, &server, "web", &service.target());
    run(async {
        let client = Client::connect(server.proxy).await;
        let answer = client.get("/").await;
        assert_eq!((answer.status, answer.text().await), (200, "service".into()));
        let head = client.get("/head").await.text().await;
        for line in ["GET /head HTTP/1.1", "host: web.test", "x-forwarded-proto: http"] {
            assert!(head.lines().any(|other| other == line), "{line} in {head}");
        }
        let (response, mut body) = client.begin("POST", "/echo").await;
        send(&mut body, 100_000).await;
        assert_eq!(Answer::of(response).await.check().await, 100_000);
        // The same connection can carry requests for a different endpoint.
        let answer = client.ask_nobody("application/json", "").await;
        assert_eq!(answer.status, 502);
        assert!(answer.text().await.contains("no_upstream"));
    });
}

fn stalled_stream_does_not_block_other_streams(on: Pair) {
    let service = Service::start("service");
    let server = Server::start(on.server, &[]);
    let _agent = Agent::start(on.agent, &server, "web", &service.target());
    run(async {
        let client = Client::connect(server.proxy).await;
        let mut stalled = client.get("/bytes/20000000").await;
        let mut others = Vec::new();
        for _ in 0..99 {
            others.push(client.begin("GET", "/bytes/300000").await.0);
        }
        for other in others {
            assert_eq!(Answer::of(other).await.check().await, 300_000);
        }
        let mut check = Check::new();
        while let Some(bytes) = stalled.next().await {
            check.write_all(&bytes).unwrap();
        }
        assert_eq!(check.count(), 20_000_000);
    });
}

fn stream_limit_is_advertised_as_max_concurrent_streams(on: &'static Runtime) {
    let server = Server::start(on, &["--proxy.limit.streams", "7"]);
    run(async {
        let client = Client::connect(server.proxy).await;
        assert_eq!(client.ask_nobody("text/plain", "").await.status, 502);
        assert_eq!(client.send.current_max_send_streams(), 7);
    });
}

fn bodies_of_100_mb_arrive_intact_in_both_directions(on: Pair) {
    let service = Service::start("service");
    let server = Server::start(on.server, &[]);
    let _agent = Agent::start(on.agent, &server, "web", &service.target());
    run(async {
        let client = Client::connect(server.proxy).await;
        let (response, mut body) = client.begin("POST", "/echo").await;
        let sends = ::tokio::spawn(async move { send(&mut body, 100_000_000).await });
        assert_eq!(Answer::of(response).await.check().await, 100_000_000);
        sends.await.unwrap();
    });
}

fn trailers_pass_both_ways_and_between_nodes(on: Pair) {
    let service = Scripted::start();
    let near = Server::start(on.server, &["--cluster.node-id", "near"]);
    let join = near.gossip.to_string();
    let far = Server::start(on.agent, &["--cluster.node-id", "far", "--cluster.join", &join]);
    let _agent = Agent::start(on.agent, &near, "web", &service.address.to_string());
    let served = std::thread::spawn(move || {
        let mut caller = service.accept();
        let head = caller.next_head();
        assert_eq!((head.get("te"), head.get("connection")), (Some("trailers"), Some("TE")));
        let body = b"4\r\nbody\r\n0\r\nx-sum: 1\r\n\r\n";
        assert_eq!(caller.bytes(body.len()), body);
        let answer = "HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n\
                      2\r\nok\r\n0\r\nx-state: 7\r\n\r\n";
        caller.send(answer).expect("the write succeeds");
        // Keep the connection open until the agent has read the response and closed it.
        caller.until_closed();
    });
    run(async {
        let client = Client::connect(far.proxy).await;
        // Retry until gossip has delivered the agent's route to the other node.
        let mut answer = loop {
            let request = Request::post("http://web.test/").header("x-pico-endpoint", "web");
            let request = request.header("te", "trailers").body(()).unwrap();
            let mut ready = client.send.clone().ready().await.unwrap();
            let (response, mut body) = ready.send_request(request, false).unwrap();
            body.send_data("body".into(), false).unwrap();
            let sum = HeaderValue::from_static("1");
            body.send_trailers([("x-sum".parse().unwrap(), sum)].into_iter().collect()).unwrap();
            let answer = Answer::of(response).await;
            if answer.status != 502 {
                break answer;
            }
        };
        assert_eq!((answer.status, answer.next().await), (200, Some("ok".into())));
        assert_eq!(answer.next().await, None);
        assert_eq!(answer.body.trailers().await.unwrap().unwrap()["x-state"], "7");
    });
    served.join().unwrap();
}

fn websocket_works_over_extended_connect(on: Pair) {
    let service = Upgrades::start();
    let page = Service::start("page");
    let server = Server::start(on.server, &[]);
    let _other = Agent::start(on.agent, &server, "page", &page.target());
    let _agent = Agent::start(on.agent, &server, "web", &service.address.to_string());
    run(async {
        let client = Client::connect(server.proxy).await;
        // After one response, the client has received the server's SETTINGS.
        assert_eq!(client.ask_nobody("text/plain", "").await.status, 502);
        assert!(client.send.is_extended_connect_protocol_enabled());
        let open = async |url| {
            let request = Request::connect(url)
                .extension(Protocol::from_static("websocket"))
                .header("sec-websocket-version", "13");
            let mut ready = client.send.clone().ready().await.unwrap();
            ready.send_request(request.body(()).unwrap(), false).unwrap()
        };
        let (response, _body) = open("http://page.test/").await;
        assert_eq!(
            Answer::of(response).await.status,
            502,
            "a service that does not upgrade must cause a 502"
        );
        let (response, mut body) = open("http://web.test/").await;
        let mut answer = Answer::of(response).await;
        assert_eq!(answer.status, 200);
        for _ in 0..2 {
            // Send "hi" in a WebSocket frame with an all-zero mask. The echo is unmasked.
            body.send_data(Bytes::from_static(b"\x81\x82\0\0\0\0hi"), false).unwrap();
            assert_eq!(answer.next().await.unwrap(), &b"\x81\x02hi"[..]);
        }
    });
}

fn token_is_checked_per_stream_and_rejected_after_key_removal(on: Pair) {
    let (folder, service) = (Folder::new(), Service::start("one"));
    let keys = folder.write("keys", KEY);
    let server = Server::start(on.server, &["--proxy.auth.keys-file", &keys]);
    let _agents =
        ["web", "shop"].map(|one| Agent::start(on.agent, &server, one, &service.target()));
    let [web, shop] = ["web", "shop"].map(|one| own("pico-proxy", &[one], 600));
    run(async {
        let client = Client::connect(server.proxy).await;
        for (endpoint, token, status) in [
            ("web", &web, 200),
            ("web", &web, 200),
            ("shop", &web, 403),
            ("shop", &shop, 200),
            ("web", &shop, 403),
            ("web", &web, 200),
        ] {
            assert_eq!(client.ask(endpoint, token).await, status, "{endpoint}");
        }
        folder.write("keys", &KEY.replacen('A', "B", 1));
        server.process.hang_up();
        while client.ask("web", &web).await == 200 {}
        assert_eq!(client.ask("web", &web).await, 401);
    });
}

fn a_drain_loses_no_stream(on: Pair) {
    let service = Service::start("service");
    // A single server would not wait for event streams.
    let peer = Server::start(on.server, &[]);
    let mut server = Server::start(on.server, &["--drain-delay", "5s", &peer.join_flag()]);
    server.wait_for_peer();
    let _agent = Agent::start(on.agent, &server, "web", &service.target());
    run(async {
        let client = Client::connect(server.proxy).await;
        let mut events = Vec::new();
        for _ in 0..20 {
            let mut answer = client.get("/events").await;
            assert_eq!(answer.next().await.unwrap(), "data: one\n\n");
            events.push(answer);
        }
        server.process.terminate();
        server.process.wait_for("the drain", |line| line.contains("draining").then_some(()));
        // A client that connects during the drain is served and then receives GOAWAY.
        let late = Client::connect(server.proxy).await;
        assert_eq!(late.get("/").await.text().await, "service");
        late.connection.await.unwrap().unwrap();
        service.release();
        for answer in events {
            assert_eq!(answer.text().await, "data: two\n\n");
        }
        client.connection.await.unwrap().unwrap();
    });
    let ended = server.process.wait();
    assert_eq!(ended.status.code(), Some(0), "{ended:?}");
}

fn grpc_clients_receive_errors_as_grpc_status(on: &'static Runtime) {
    let server = Server::start(on, &[]);
    run(async {
        let client = Client::connect(server.proxy).await;
        let long = "x".repeat(70_000);
        for (more, status, code) in [("", "14", "no_upstream"), (&long, "8", "head_too_large")] {
            let mut answer = client.ask_nobody("application/grpc+proto", more).await;
            assert_eq!(answer.status, 200);
            assert_eq!(answer.fields["grpc-status"], status);
            let message = answer.fields["grpc-message"].to_str().unwrap();
            assert!(message.contains(&format!("({code}, request ")), "{message}");
            assert!(answer.body.is_end_stream() && answer.next().await.is_none());
        }
    });
}

/// Starts a cleartext HTTP/2-only service that responds to each request immediately.
fn h2c() -> SocketAddr {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    listener.set_nonblocking(true).unwrap();
    let address = listener.local_addr().unwrap();
    let serve = async move {
        let listener = ::tokio::net::TcpListener::from_std(listener).unwrap();
        while let Ok((stream, _)) = listener.accept().await {
            ::tokio::spawn(async move {
                let mut connection = h2::server::handshake(stream).await.unwrap();
                while let Some(Ok((_, mut respond))) = connection.accept().await {
                    respond.send_response(http::Response::new(()), true).unwrap();
                }
            });
        }
    };
    std::thread::spawn(move || {
        let runtime = ::tokio::runtime::Builder::new_current_thread().enable_all().build();
        runtime.unwrap().block_on(serve);
    });
    address
}

fn unresponsive_h2c_connection_is_replaced_for_new_requests(on: &'static Runtime) {
    let way = Relay::start(h2c());
    let server = Server::start(on, &[]);
    let _agent = Agent::start(on, &server, "web", &way.address.to_string());
    run(async {
        let client = Client::connect(server.proxy).await;
        let call = async || {
            let request = Request::post("http://web.test/").header("x-pico-endpoint", "web");
            let request = request.header("content-type", "application/grpc").body(()).unwrap();
            let mut send = client.send.clone().ready().await.unwrap();
            send.send_request(request, true).unwrap()
        };
        assert_eq!(call().await.0.await.unwrap().status(), 200);
        way.fall_silent();
        let (mut lost, _) = call().await;
        let more = async || ::tokio::time::timeout(Duration::from_secs(1), call().await.0).await;
        while let Err(_) | Ok(Err(_)) = more().await {}
        // The earlier call stays pending, because the service might still respond to it.
        assert!(::tokio::time::timeout(Duration::ZERO, &mut lost).await.is_err());
    });
}

/// Runs a program that must succeed and returns its standard output, or `None` if the program is
/// not installed.
fn output(program: &str, arguments: &[&str]) -> Option<String> {
    let Ok(output) = Command::new(program).args(arguments).output() else {
        skip_without(program);
        return None;
    };
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{program}: {said}");
    Some(String::from_utf8(output.stdout).unwrap())
}

fn curl_and_h2load_interoperate(on: &'static Runtime) {
    let (ca, service) = (Authority::new("http2"), Service::start("service"));
    let pair = ca.issue(&["localhost"]);
    let name = |what: &str| {
        let name = format!("http2-{}-{what}.pem", on.name);
        PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join(name).to_str().unwrap().to_owned()
    };
    let (both, root) = (name("both"), name("ca"));
    std::fs::write(&both, format!("{}{}", pair.cert, pair.key)).unwrap();
    std::fs::write(&root, &ca.pem).unwrap();
    let server =
        Server::start(on, &["--proxy.tls.cert", &both, "--proxy.tls.accept-plain", "true"]);
    let _agent = Agent::start(on, &server, "web", &service.target());
    let own = ["-sS", "--noproxy", "*", "-4", "-H", "x-pico-endpoint: web", "-d", "a=b"];
    let show = ["-w", " %{http_version}", "--cacert", &root];
    let port = server.proxy.port();
    for (version, scheme, spoken) in [
        ("--http2", "https", "2"),
        ("--http1.1", "https", "1.1"),
        ("--http1.0", "https", "1.1"),
        ("--http2-prior-knowledge", "http", "2"),
    ] {
        let url = format!("{scheme}://localhost:{port}/echo");
        if let Some(said) = output("curl", &[&own[..], &show, &[version, &url]].concat()) {
            assert_eq!(said, format!("a=b {spoken}"), "{version}");
        }
    }
    // The error must arrive even though the node does not read this body, which exceeds a window.
    let (long, url) = ("x".repeat(100_000), format!("https://localhost:{port}/"));
    if let Some(said) = output("curl", &[&own[..4], &show, &["-d", &long, &url]].concat()) {
        assert!(said.contains("missing_endpoint"), "{said}");
    }
    let url = format!("http://localhost:{port}/bytes/10000");
    let load = ["-n", "2000", "-c", "4", "-m", "32", "-H", "x-pico-endpoint: web", &url];
    if let Some(said) = output("h2load", &load) {
        assert!(said.contains("2000 succeeded, 0 failed"), "{said}");
    }
}

/// An NTLM challenge is forwarded to HTTP/2 clients, because browsers and curl then retry over
/// HTTP/1.
fn ntlm_challenge_is_forwarded_to_the_client(on: Pair) {
    let (service, server, _agent) = crate::wire::stage(on);
    std::thread::spawn(move || {
        let mut local = service.accept();
        local.next_head();
        local
            .send("HTTP/1.1 401 No\r\nwww-authenticate: NTLM\r\ncontent-length: 0\r\n\r\n")
            .unwrap();
    });
    let answer = run(async {
        let request = Request::get("http://a.example.test/").body(()).unwrap();
        let mut send = Client::connect(server.proxy).await.send.ready().await.unwrap();
        Answer::of(send.send_request(request, true).unwrap().0).await
    });
    assert_eq!(answer.fields["www-authenticate"], "NTLM");
}
