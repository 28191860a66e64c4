//! Tests of the client for Pico's own HTTP requests, against scripted servers on loopback.
#![allow(clippy::unwrap_used, reason = "what a test does not expect fails it")]

use crate::issuer::Signer;
use crate::kit::Authority;
use http::Method;
use jsonwebtoken::Algorithm;
use pico_core::host::Fault;
use pico_core::log_event::TlsError;
use pico_io::http_client::{Client, Error, Request, Url};
use pico_runtime_tokio::Tokio;
use pico_support::e2e::{Answer, ConnectProxy, Head, PATIENCE, Runtime, Scripted, dead_address};
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::server::WebPkiClientVerifier;
use rustls::{ServerConfig, ServerConnection, StreamOwned};
use serde_json::json;
use std::io::{self, BufReader, Read, Write};
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, channel};
use std::thread;
use std::time::Duration;

pico_support::once!(jwks_discovery_uses_the_http_proxy_except_for_loopback_hosts);

/// A server that answers each connection with the next of its responses.
struct Mock {
    address: SocketAddr,
    scheme: &'static str,
    requests: Receiver<Seen>,
}

/// A request as the server received it.
struct Seen {
    head: Head,
    body: Vec<u8>,
    has_certificate: bool,
}

impl Mock {
    /// Starts a server, which uses TLS and asks for a client certificate if `ca` is given.
    fn start(ca: Option<&Authority>, responses: &[String]) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let (address, (sender, requests)) = (listener.local_addr().unwrap(), channel());
        let (tls, responses) = (ca.map(server_config), responses.to_vec());
        thread::spawn(move || {
            for (response, mut stream) in responses.iter().zip(listener.incoming().flatten()) {
                let session = tls.clone().map(|config| ServerConnection::new(config).unwrap());
                let seen = match session {
                    None => answer(&mut stream, response),
                    Some(session) => {
                        let mut stream = StreamOwned::new(session, stream);
                        let seen = answer(&mut stream, response);
                        let has_certificate = stream.conn.peer_certificates().is_some();
                        seen.map(|seen| Seen { has_certificate, ..seen })
                    }
                };
                let _ = seen.map(|seen| sender.send(seen).is_ok());
            }
        });
        Self { address, scheme: if ca.is_some() { "https" } else { "http" }, requests }
    }

    fn url(&self, target: &str) -> String {
        format!("{}://{}{target}", self.scheme, self.address)
    }

    fn request(&self, method: Method) -> Request {
        Request::new(method, Url::parse(&self.url("/a/b?c")).unwrap())
    }

    fn seen(&self) -> Seen {
        self.requests.recv_timeout(PATIENCE).unwrap()
    }
}

fn server_config(ca: &Authority) -> Arc<ServerConfig> {
    let (provider, pair) = (Arc::new(default_provider()), ca.issue(&["127.0.0.1", "issuer.test"]));
    let clients = WebPkiClientVerifier::builder_with_provider(ca.roots().into(), provider.clone());
    let config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_client_cert_verifier(clients.allow_unauthenticated().build().unwrap())
        .with_single_cert(pair.chain(), pair.key());
    Arc::new(config.unwrap())
}

fn answer(stream: &mut (impl Read + Write), response: &str) -> io::Result<Seen> {
    let mut reader = BufReader::new(stream);
    let head = Head::read(&mut reader)?.ok_or(io::ErrorKind::UnexpectedEof)?;
    let mut body = vec![0; head.get("content-length").map_or(0, |text| text.parse().unwrap())];
    reader.read_exact(&mut body)?;
    reader.get_mut().write_all(response.as_bytes())?;
    reader.get_mut().flush()?;
    Ok(Seen { head, body, has_certificate: false })
}

fn ok(body: &str) -> String {
    format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n{body}", body.len())
}

fn redirect(status: u16, location: &str) -> String {
    format!("HTTP/1.1 {status} X\r\nLocation: {location}\r\nContent-Length: 0\r\n\r\n")
}

fn client() -> Client {
    let mut client = Client::new::<Tokio>();
    client.timeout = PATIENCE;
    client
}

fn file(name: &str, text: &str) -> String {
    let path = format!("{}/http-client-{name}", env!("CARGO_TARGET_TMPDIR"));
    std::fs::write(&path, text).unwrap();
    path
}

#[test]
fn a_request_with_a_body_gets_the_final_response() {
    let response = "HTTP/1.1 100 Continue\r\n\r\nHTTP/1.1 103 Early Hints\r\nLink: </x>\r\n\r\n\
        HTTP/1.1 201 Created\r\nReplay-Nonce: n\r\nLocation: /new\r\n\
        Transfer-Encoding: chunked\r\n\r\n2\r\nab\r\n1\r\nc\r\n0\r\nTrailer: t\r\n\r\n";
    let server = Mock::start(None, &[response.into(), ok("")]);
    let body = vec![7; 300_000];
    let request = server.request(Method::POST).header("X-Key", "k").unwrap().body(body.clone());
    let response = client().send(request).unwrap();
    assert_eq!((response.head.status.as_u16(), &*response.body), (201, &b"abc"[..]));
    assert_eq!(response.head.fields.get("replay-nonce"), Some(&b"n"[..]));
    assert_eq!(response.head.fields.get("link"), None);
    let seen = server.seen();
    assert_eq!(seen.head.start, "POST /a/b?c HTTP/1.1");
    assert_eq!(seen.head.get("host"), Some(&*server.address.to_string()));
    assert_eq!(seen.head.get("x-key"), Some("k"));
    assert!(seen.head.get("user-agent").unwrap().starts_with("pico/") && seen.body == body);
    client().send(server.request(Method::POST)).unwrap();
    assert_eq!(server.seen().head.get("content-length"), Some("0"));
}

#[test]
fn the_redirect_status_decides_whether_the_method_and_body_are_kept() {
    for (status, method, next) in [
        (301, Method::POST, "GET"),
        (302, Method::POST, "GET"),
        (302, Method::PUT, "PUT"),
        (303, Method::PUT, "GET"),
        (307, Method::POST, "POST"),
        (308, Method::POST, "POST"),
    ] {
        let server = Mock::start(None, &[redirect(status, "d"), ok("done")]);
        let request = server.request(method).header("Authorization", "secret").unwrap();
        let request = request.header("Content-Type", "text/plain").unwrap().body("body");
        assert_eq!(client().send(request).unwrap().body, b"done");
        let (_, Seen { head, body, .. }) = (server.seen(), server.seen());
        assert_eq!(head.start, format!("{next} /a/d HTTP/1.1"));
        assert_eq!(head.get("authorization"), Some("secret"));
        let kept = next != "GET";
        assert_eq!((body == b"body", head.get("content-type").is_some()), (kept, kept), "{status}");
    }
}

#[test]
fn credentials_do_not_follow_a_redirect_to_another_origin() {
    let ca = Authority::new("origins");
    let other = Mock::start(Some(&ca), &[ok("")]);
    let server = Mock::start(Some(&ca), &[redirect(307, &other.url("/"))]);
    let (mut client, pair) = (client(), ca.issue(&["client"]));
    client.tls.root_cas = Some(file("origins-ca", &ca.pem).into());
    client.tls.cert = Some(file("origins-cert", &(pair.cert + &pair.key)).into());
    let names = ["authorization", "cookie", "x-api-key", "accept"];
    let add = |request: Request, name| request.header(name, "x").unwrap();
    client.send(names.into_iter().fold(server.request(Method::GET), add)).unwrap();
    let sent = |seen: Seen| (names.map(|name| seen.head.get(name).is_some()), seen.has_certificate);
    assert_eq!(sent(server.seen()), ([true; 4], true));
    assert_eq!(sent(other.seen()), ([false, false, false, true], false));
}

#[test]
fn tls_is_verified_and_never_downgraded() {
    let (ca, plain) = (Authority::new("downgrade"), Scripted::start());
    let downgrade = redirect(302, &format!("http://{}/", plain.address));
    let server = Mock::start(Some(&ca), &[ok(""), downgrade]);
    let mut client = client();
    client.tls.root_cas = Some(file("unrelated-ca", &Authority::new("unrelated").pem).into());
    let error = client.send(server.request(Method::GET)).unwrap_err();
    assert!(matches!(error, Error::Connect(Fault::Tls(TlsError::UnknownIssuer))), "{error}");
    client.tls.root_cas = Some(file("downgrade-ca", &ca.pem).into());
    let error = client.send(server.request(Method::GET)).unwrap_err();
    assert!(matches!(error, Error::Redirect(_)) && plain.is_left_alone(), "{error}");
}

#[test]
fn redirects_and_bodies_are_bounded() {
    let again = redirect(302, "/again");
    let send = |redirects_max, responses: &[String]| {
        let mut client = client();
        (client.redirects_max, client.body_max) = (redirects_max, 4);
        client.send(Mock::start(None, responses).request(Method::GET))
    };
    let twice = [again.clone(), again, ok("four")];
    assert_eq!(send(0, &twice).unwrap().head.status, 302);
    assert!(matches!(send(1, &twice), Err(Error::Redirect(_))));
    assert_eq!(send(2, &twice).unwrap().body, b"four");
    assert!(matches!(send(0, &[ok("five!")]), Err(Error::TooLarge(4))));
    assert!(matches!(send(0, &[ok("four").replace("four", "cut")]), Err(Error::Failed(_))));
}

#[test]
fn dead_and_silent_servers_are_errors() {
    let get = |address| Request::new(Method::GET, Url::parse(&format!("{address}")).unwrap());
    let (mut client, silent) = (client(), Scripted::start());
    assert!(matches!(client.send(get(dead_address())), Err(Error::Connect(Fault::Refused))));
    client.timeout = Duration::from_millis(50);
    let error = client.send(get(silent.address)).unwrap_err();
    assert!(matches!(error, Error::TimedOut | Error::Connect(Fault::TimedOut)), "{error}");
}

fn jwks_discovery_uses_the_http_proxy_except_for_loopback_hosts(on: &'static Runtime) {
    let (ca, signer) = (Authority::new("issuer"), Signer::new("one", Algorithm::ES256));
    let issuer = "https://issuer.test";
    let local = Mock::start(Some(&ca), &[redirect(301, "/moved"), ok(&signer.set())]);
    let discovery = json!({"issuer": issuer, "jwks_uri": local.url("/keys")});
    let remote = Mock::start(Some(&ca), &[ok(&discovery.to_string())]);
    let to = remote.address;
    let proxy = ConnectProxy::start(move |_| Answer::Open(b"HTTP/1.1 200 OK\r\n\r\n".into(), to));
    let roots = file("issuer-ca", &ca.pem);
    let rules = json!([{"issuer": issuer, "audience": "a", "endpoints": ["*"], "keys-ca": roots}]);
    let token = signer.sign(json!({"iss": issuer, "aud": "a", "exp": 4_000_000_000_u64}));
    let (rules, token) = (file("rules", &rules.to_string()), file("token", &token));
    let mut command = on.command();
    command.args(["token", "show", &token, "--rules-file", &rules]);
    command.env("https_proxy", format!("http://me:secret@{}", proxy.address));
    let output = command.env_remove("no_proxy").env_remove("NO_PROXY").output().unwrap();
    assert!(output.status.success(), "{output:?}");
    let [connect] = &proxy.requests()[..] else { panic!("only the remote host is proxied") };
    assert!(connect.starts_with("CONNECT issuer.test:443 "), "{connect}");
    assert!(connect.contains("Proxy-Authorization: Basic bWU6c2VjcmV0"), "{connect}");
    let head = remote.seen().head;
    assert_eq!((head.get("host"), head.get("proxy-authorization")), (Some("issuer.test"), None));
    assert!(local.seen().head.get("accept").unwrap().contains("application/jwk-set+json"));
}
