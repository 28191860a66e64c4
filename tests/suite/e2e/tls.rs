//! End-to-end tests of HTTPS on a node's ports (`spec/tls.md`). The clients use the buffered API of
//! rustls, whereas Pico uses the unbuffered API.
#![allow(clippy::unwrap_used, reason = "what a test does not expect fails it")]

use crate::kit::{Authority, Pair};
use pico_support::e2e::{
    Agent, Check, Client, Head, PATIENCE, Pattern, Runtime, Server, Service, Upgrades, until,
};
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection, StreamOwned};
use std::io::{self, BufReader, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::path::PathBuf;
use std::sync::Arc;

pico_support::once!(
    https_request_is_forwarded_with_x_forwarded_proto_https,
    bodies_of_100_mb_arrive_intact_in_both_directions,
    websocket_works_over_tls,
    request_is_answered_after_a_half_close_without_close_notify,
    plain_http_on_a_tls_port_gets_400_with_an_https_hint,
    certificate_is_selected_by_sni,
    certificate_reload_keeps_existing_connections_open,
    failed_certificate_reload_keeps_the_old_certificate,
    client_certificates_are_verified_and_forwarded,
    revoking_a_client_certificate_closes_only_its_connections,
    stalled_handshakes_do_not_lock_out_other_clients,
    drain_waits_for_a_pending_handshake,
    certificate_file_errors_are_reported_without_key_material,
);

type Tls = BufReader<StreamOwned<ClientConnection, TcpStream>>;

/// A server with TLS on its proxy port, together with an agent and a service.
struct Rig {
    server: Server,
    _agent: Agent,
    _service: Service,
    ca: Authority,
    cert: PathBuf,
    key: PathBuf,
}

impl Rig {
    fn start(on: &'static Runtime, test: &str, more: &[&str]) -> Self {
        let ca = Authority::new(test);
        let pair = ca.issue(&["localhost", "127.0.0.1"]);
        let cert = file(on, &format!("{test}.pem"), &pair.cert);
        let key = file(on, &format!("{test}.key"), &pair.key);
        let own = ["--proxy.tls.cert", path(&cert), "--proxy.tls.key", path(&key)];
        let server = Server::start(on, &[&own, more].concat());
        let service = Service::start("service");
        let agent = Agent::start(on, &server, "a", &service.target());
        Self { server, _agent: agent, _service: service, ca, cert, key }
    }

    fn connect(&self) -> Tls {
        connect(self.server.proxy, client(&self.ca, None), "localhost").unwrap()
    }
}

fn file(on: &Runtime, name: &str, text: &str) -> PathBuf {
    let path = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join(format!("{}-{name}", on.name));
    std::fs::write(&path, text).unwrap();
    path
}

fn path(file: &std::path::Path) -> &str {
    file.to_str().unwrap()
}

fn client(trusted: &Authority, own: Option<&Pair>) -> ClientConfig {
    let builder = ClientConfig::builder_with_provider(Arc::new(default_provider()));
    let builder = builder.with_safe_default_protocol_versions().unwrap();
    let builder = builder.with_root_certificates(trusted.roots());
    match own {
        Some(own) => builder.with_client_auth_cert(own.chain(), own.key()).unwrap(),
        None => builder.with_no_client_auth(),
    }
}

fn connect(to: SocketAddr, config: ClientConfig, name: &str) -> io::Result<Tls> {
    let stream = TcpStream::connect(to)?;
    stream.set_read_timeout(Some(PATIENCE))?;
    stream.set_write_timeout(Some(PATIENCE))?;
    handshake(stream, config, name)
}

fn handshake(mut stream: TcpStream, config: ClientConfig, name: &str) -> io::Result<Tls> {
    let name = ServerName::try_from(name.to_owned()).unwrap();
    let mut client = ClientConnection::new(config.into(), name).map_err(io::Error::other)?;
    while client.is_handshaking() {
        client.complete_io(&mut stream)?;
    }
    Ok(BufReader::new(StreamOwned::new(client, stream)))
}

fn ask(tls: &mut Tls, request: &str, fields: &str) -> io::Result<()> {
    let head = format!("{request} HTTP/1.1\r\nhost: x\r\nx-pico-endpoint: a\r\n{fields}\r\n");
    tls.get_mut().write_all(head.as_bytes())
}

fn answer(tls: &mut Tls) -> io::Result<(Head, String)> {
    let head = Head::read(tls)?.ok_or(io::ErrorKind::UnexpectedEof)?;
    let length = head.get("content-length").map_or(0, |length| length.parse().unwrap());
    let mut body = vec![0; length];
    tls.read_exact(&mut body)?;
    Ok((head, String::from_utf8(body).unwrap()))
}

/// Requests `/` and returns the response body.
fn call(tls: &mut Tls) -> io::Result<String> {
    ask(tls, "GET /", "")?;
    answer(tls).map(|(_, body)| body)
}

fn https_request_is_forwarded_with_x_forwarded_proto_https(on: &'static Runtime) {
    let rig = Rig::start(on, "hears", &[]);
    let mut tls = rig.connect();
    assert_eq!(tls.get_ref().conn.protocol_version(), Some(rustls::ProtocolVersion::TLSv1_3));
    assert_eq!(call(&mut tls).unwrap(), "service");
    ask(&mut tls, "GET /head", "connection: close\r\nx-forwarded-proto: gopher\r\n").unwrap();
    let (_, head) = answer(&mut tls).unwrap();
    assert!(head.contains("\nx-forwarded-proto: https\n"), "{head}");
    // rustls would return an error here if the server closed without sending `close_notify`.
    assert_eq!(tls.read_to_end(&mut Vec::new()).unwrap(), 0);
    let metrics = Client::connect(rig.server.admin).call("GET", "/metrics", "", "").text();
    let ends = "pico_certificate_expiry_seconds{port=\"proxy\"} 3786912000\n";
    assert!(metrics.contains(ends), "{metrics}");
    let overdue = "pico_certificate_renew_by_seconds{port=\"proxy\"} 3785702400\n";
    assert!(metrics.contains(overdue), "{metrics}");
}

fn bodies_of_100_mb_arrive_intact_in_both_directions(on: &'static Runtime) {
    const SIZE: u64 = 100_000_000;
    let rig = Rig::start(on, "megabytes", &[]);
    let mut tls = rig.connect();
    ask(&mut tls, "POST /sink", &format!("content-length: {SIZE}\r\n")).unwrap();
    io::copy(&mut Pattern::new(SIZE), tls.get_mut()).unwrap();
    assert_eq!(answer(&mut tls).unwrap().1, SIZE.to_string());
    ask(&mut tls, &format!("GET /bytes/{SIZE}"), "").unwrap();
    Head::read(&mut tls).unwrap().unwrap();
    let mut check = Check::new();
    io::copy(&mut (&mut tls).take(SIZE), &mut check).unwrap();
    assert_eq!(check.count(), SIZE);
    assert_eq!(call(&mut tls).unwrap(), "service");
}

fn websocket_works_over_tls(on: &'static Runtime) {
    let rig = Rig::start(on, "upgraded", &[]);
    let echo = Upgrades::start();
    let _agent = Agent::start(on, &rig.server, "echo", &echo.address.to_string());
    let stream = rig.connect().into_inner();
    let (mut socket, _) = tungstenite::client("wss://echo.localhost/", stream).unwrap();
    for text in ["one", "two"] {
        socket.send(text.into()).unwrap();
        assert_eq!(socket.read().unwrap().into_text().unwrap(), text);
    }
    socket.close(None).unwrap();
    while socket.read().is_ok() {}
}

fn request_is_answered_after_a_half_close_without_close_notify(on: &'static Runtime) {
    let rig = Rig::start(on, "ends", &["--proxy.half-close", "keep"]);
    let mut tls = rig.connect();
    ask(&mut tls, "GET /", "").unwrap();
    tls.get_ref().sock.shutdown(Shutdown::Write).unwrap();
    assert_eq!(answer(&mut tls).unwrap().1, "service");
}

fn plain_http_on_a_tls_port_gets_400_with_an_https_hint(on: &'static Runtime) {
    let mut rig = Rig::start(on, "plain", &[]);
    let answer = rig.server.client().call("POST", "/", "a", &"x".repeat(100_000));
    assert_eq!((answer.status, answer.code().as_str()), (400, "bad_request"));
    assert!(answer.text().contains("https://"), "{}", answer.text());
    rig.server
        .process
        .wait_for("the rejection in the log", |line| line.contains("plain HTTP").then_some(()));
}

fn certificate_is_selected_by_sni(on: &'static Runtime) {
    let ca = Authority::new("names");
    let names: [&[&str]; 3] = [&["first.test", "127.0.0.1"], &["*.a.test"], &["www.a.test"]];
    let pairs = names.map(|names| ca.issue(names));
    // Store each certificate and its key in one file.
    let files: Vec<PathBuf> = (0..)
        .zip(&pairs)
        .map(|(at, pair)| {
            file(on, &format!("name-{at}.pem"), &format!("{}{}", pair.key, pair.cert))
        })
        .collect();
    let flags = files.iter().flat_map(|file| ["--proxy.tls.cert", path(file)]);
    let server = Server::start(on, &flags.collect::<Vec<_>>());
    for (name, at) in [("www.a.test", 2), ("api.A.test", 1), ("first.test", 0), ("127.0.0.1", 0)] {
        let tls = connect(server.proxy, client(&ca, None), name).unwrap();
        assert_eq!(shown(&tls), pairs[at].chain(), "{name}");
    }
    // For an unknown name, the server still presents a certificate, which the client rejects.
    assert!(connect(server.proxy, client(&ca, None), "x.www.a.test").is_err());
}

fn shown(tls: &Tls) -> Vec<rustls::pki_types::CertificateDer<'static>> {
    tls.get_ref().conn.peer_certificates().unwrap().to_vec()
}

fn certificate_reload_keeps_existing_connections_open(on: &'static Runtime) {
    let mut rig = Rig::start(on, "renewed", &[]);
    let mut old = rig.connect();
    // Send a request now, because a connection that has sent none times out sooner.
    assert_eq!(call(&mut old).unwrap(), "service");
    let new = rig.ca.issue(&["localhost"]);
    std::fs::write(&rig.cert, &new.cert).unwrap();
    std::fs::write(&rig.key, &new.key).unwrap();
    #[cfg(unix)]
    rig.server.process.hang_up();
    rig.server
        .process
        .wait_for("the result of the reload", |line| line.contains("are used").then_some(()));
    assert_eq!(shown(&rig.connect()), new.chain());
    assert_eq!(call(&mut old).unwrap(), "service");
}

fn failed_certificate_reload_keeps_the_old_certificate(on: &'static Runtime) {
    let mut rig = Rig::start(on, "unusable", &[]);
    let before = shown(&rig.connect());
    std::fs::write(&rig.cert, rig.ca.issue(&["localhost"]).cert).unwrap();
    let why = rig.server.process.wait_for("the result of the reload", |line| {
        line.contains("keeps the old ones").then(|| line.to_owned())
    });
    assert!(why.contains("no private key matches"), "{why}");
    assert_eq!(shown(&rig.connect()), before);
}

fn revoking_a_client_certificate_closes_only_its_connections(on: &'static Runtime) {
    let clients = Authority::new("clients");
    let pairs = [clients.issue(&["stays"]), clients.issue(&["leaves"])];
    let ca = file(on, "revoking-ca.pem", &clients.pem);
    let list = file(on, "revoking.crl", &clients.revoke(&[]));
    let flags = ["--proxy.tls.client-ca", path(&ca), "--proxy.tls.crl", path(&list)];
    let mut rig = Rig::start(on, "revoking", &flags);
    let [mut stays, mut leaves] = pairs.each_ref().map(|pair| {
        let mut tls = connect(rig.server.proxy, client(&rig.ca, Some(pair)), "localhost").unwrap();
        assert_eq!(call(&mut tls).unwrap(), "service");
        tls
    });
    std::fs::write(&list, clients.revoke(&[&pairs[1]])).unwrap();
    #[cfg(unix)]
    rig.server.process.hang_up();
    rig.server.process.wait_for("the reload", |line| line.contains("are used").then_some(()));
    until("the connection is closed", || call(&mut leaves).is_err());
    assert_eq!(call(&mut stays).unwrap(), "service");
}

fn client_certificates_are_verified_and_forwarded(on: &'static Runtime) {
    let clients = Authority::new("clients");
    let (good, revoked) = (clients.issue(&["good"]), clients.issue(&["revoked"]));
    let stranger = Authority::new("strangers").issue(&["good"]);
    let ca = file(on, "clients-ca.pem", &clients.pem);
    let list = file(on, "clients.crl", &clients.revoke(&[&revoked]));
    let flags = ["--proxy.tls.client-ca", path(&ca), "--proxy.tls.crl", path(&list)];
    let mut rig = Rig::start(on, "clients", &flags);
    let ask = |rig: &Rig, own| {
        connect(rig.server.proxy, client(&rig.ca, own), "localhost")
            .and_then(|mut tls| call(&mut tls))
    };
    assert_eq!(ask(&rig, Some(&good)).unwrap(), "service");
    for (own, alert) in [
        (None, "CertificateRequired"),
        (Some(&revoked), "CertificateRevoked"),
        (Some(&stranger), "UnknownCA"),
    ] {
        let why = ask(&rig, own).unwrap_err().to_string();
        assert!(why.contains(alert), "{why}");
    }
    rig.server
        .process
        .wait_for("the rejection in the log", |line| line.contains("no certificate").then_some(()));
    let told = ["--proxy.tls.client-auth", "optional", "--proxy.tls.forward-client-cert", "true"];
    let rig = Rig::start(on, "optional", &[&flags[..], &told].concat());
    assert_eq!(ask(&rig, None).unwrap(), "service");
    assert!(ask(&rig, Some(&stranger)).is_err());
    // The service receives the client certificate in `client-cert`, as the base64 body of its PEM.
    let base64: String = good.cert.lines().filter(|line| !line.starts_with('-')).collect();
    for (own, told) in [(Some(&good), Some(format!("\nclient-cert: :{base64}:\n"))), (None, None)] {
        let mut tls = connect(rig.server.proxy, client(&rig.ca, own), "localhost").unwrap();
        self::ask(&mut tls, "GET /head", "client-cert: :Zm9yZ2Vk:\r\n").unwrap();
        let head = answer(&mut tls).unwrap().1.to_lowercase();
        assert_eq!(head.matches("client-cert").count(), usize::from(told.is_some()), "{head}");
        assert!(told.is_none_or(|told| head.contains(&told.to_lowercase())), "{head}");
    }
}

fn stalled_handshakes_do_not_lock_out_other_clients(on: &'static Runtime) {
    let rig = Rig::start(on, "silent", &["--proxy.limit.connections", "16", "--workers", "1"]);
    // Half of these connections are accepted, and the rest wait in the accept queue ahead of the
    // real client. Some disconnect, and others reach the handshake timeout.
    let silent = [(); 16].map(|()| TcpStream::connect(rig.server.proxy).unwrap());
    silent.iter().take(4).for_each(|stream| stream.shutdown(Shutdown::Both).unwrap());
    assert_eq!(call(&mut rig.connect()).unwrap(), "service");
}

fn drain_waits_for_a_pending_handshake(on: &'static Runtime) {
    // A single server would wait only briefly.
    let peer = Server::start(on, &[]);
    let mut rig = Rig::start(on, "drains", &["--drain-delay", "0s", &peer.join_flag()]);
    rig.server.wait_for_peer();
    let stream = TcpStream::connect(rig.server.proxy).unwrap();
    // Once a later connection has been served, the first one must have been accepted too.
    assert_eq!(call(&mut rig.connect()).unwrap(), "service");
    rig.server.process.terminate();
    rig.server.process.wait_for("the drain", |line| line.contains("draining").then_some(()));
    let mut tls = handshake(stream, client(&rig.ca, None), "localhost").unwrap();
    assert_eq!(call(&mut tls).unwrap(), "service");
    assert!(rig.server.process.wait().status.success());
}

fn certificate_file_errors_are_reported_without_key_material(on: &'static Runtime) {
    let ca = Authority::new("wrong");
    let (good, old) = (ca.issue(&["a"]), ca.issue_until(&["a"], 2020));
    let joined = good.key.replace('\n', " ");
    let (cert, key) = (file(on, "good.pem", &good.cert), file(on, "good.key", &good.key));
    let cases = [
        (file(on, "other.pem", &ca.issue(&["a"]).cert), &key, "no private key matches"),
        (cert.clone(), &file(on, "joined.key", &joined), "lost its line breaks"),
        (cert.clone(), &cert, "the file contains no private key"),
        (key.clone(), &key, "the file contains no certificate"),
        (PathBuf::from("/nowhere"), &key, "cannot be read"),
        (file(on, "old.pem", &format!("{}{}", old.cert, old.key)), &key, "has expired"),
    ];
    for (cert, key, why) in cases {
        let yaml =
            format!("proxy:\n  tls:\n    cert: [{}]\n    key: [{}]\n", path(&cert), path(key));
        let config = file(on, "wrong.yaml", &yaml);
        let output = on.command().args(["config", "check", path(&config)]).output().unwrap();
        let said = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(2), "{why}: {said}");
        let place = format!("pico: {}:", config.display());
        assert!(said.starts_with(&place) && said.contains(why), "{why}: {said}");
        let secret = good.key.lines().nth(1).unwrap();
        assert!(!said.contains(secret) && said.lines().count() == 1, "{said}");
    }
}
