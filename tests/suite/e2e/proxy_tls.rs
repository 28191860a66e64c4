//! Tests of agents that use an HTTPS proxy, with the server's TLS nested inside the proxy's TLS
//! (`spec/agent.md`).
#![allow(clippy::unwrap_used, reason = "what a test does not expect fails it")]

use crate::kit::{Authority, Pair};
use pico_support::e2e::{Answer, ConnectProxy, Process, Runtime, Server, Service, behind_time};
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::{ServerConfig, ServerConnection};
use std::io::{self, Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::thread;

pico_support::once!(
    agent_reaches_tls_and_plaintext_servers_through_an_https_proxy,
    tls_errors_of_an_https_proxy_are_reported,
);

/// Starts a relay that terminates TLS and forwards the plaintext to `to`. Returns the relay's
/// address.
fn by_tls(pair: &Pair, to: SocketAddr) -> SocketAddr {
    let config = ServerConfig::builder_with_provider(Arc::new(default_provider()))
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(pair.chain(), pair.key());
    let config = Arc::new(config.unwrap());
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    thread::spawn(move || {
        for near in listener.incoming().flatten() {
            let (near, far) = (Arc::new(near), Arc::new(TcpStream::connect(to).unwrap()));
            // With Nagle's algorithm, each TLS record would wait for the previous one's ACK.
            near.set_nodelay(true).unwrap();
            far.set_nodelay(true).unwrap();
            let tls = ServerConnection::new(Arc::clone(&config)).unwrap();
            let tls = Arc::new(Mutex::new(tls));
            let there = (Arc::clone(&near), Arc::clone(&far), Arc::clone(&tls));
            // When either side disconnects, forward the FIN to the other side.
            thread::spawn(move || {
                let _ = open_records(&there.0, &there.1, &there.2);
                let _ = there.1.shutdown(Shutdown::Write);
            });
            thread::spawn(move || {
                let _ = seal_records(&far, &near, &tls);
                let _ = near.shutdown(Shutdown::Write);
            });
        }
    });
    address
}

fn open_records(
    mut near: &TcpStream,
    mut far: &TcpStream,
    tls: &Mutex<ServerConnection>,
) -> io::Result<()> {
    let mut buffer = [0; 16_384];
    loop {
        let count = near.read(&mut buffer)?;
        if count == 0 {
            return Ok(());
        }
        let (mut records, mut plain) = (&buffer[..count], Vec::new());
        let mut tls = tls.lock().unwrap();
        while !records.is_empty() {
            tls.read_tls(&mut records)?;
            let known = tls.process_new_packets();
            while tls.wants_write() {
                tls.write_tls(&mut near)?;
            }
            known.map_err(io::Error::other)?;
            // Ignore the `WouldBlock` error that follows the plaintext decrypted so far.
            let _ = tls.reader().read_to_end(&mut plain);
        }
        drop(tls);
        far.write_all(&plain)?;
    }
}

fn seal_records(
    mut far: &TcpStream,
    mut near: &TcpStream,
    tls: &Mutex<ServerConnection>,
) -> io::Result<()> {
    let mut buffer = [0; 16_384];
    loop {
        let count = far.read(&mut buffer)?;
        let mut tls = tls.lock().unwrap();
        if count == 0 {
            tls.send_close_notify();
        }
        tls.writer().write_all(&buffer[..count])?;
        while tls.wants_write() {
            tls.write_tls(&mut near)?;
        }
        if count == 0 {
            return Ok(());
        }
    }
}

/// Starts `pico agent http a` with the proxy URL `proxy`.
fn agent(on: &Runtime, service: &str, server: &str, proxy: &str, roots: &str) -> Process {
    let args = ["agent", "http", "a", service, "--connect.url", server];
    on.run(&[&args[..], &["--connect.proxy-url", proxy, "--connect.tls.root-cas", roots]].concat())
}

fn wait_for(agent: &mut Process, words: &[&str]) {
    agent.wait_for_next(&format!("{words:?}"), |line| {
        let said = behind_time(line)?;
        words.iter().all(|word| said.contains(word)).then_some(())
    });
}

fn file(on: &Runtime, name: &str, text: &str) -> String {
    let path = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join(format!("{}-{name}.pem", on.name));
    std::fs::write(&path, text).unwrap();
    path.to_str().unwrap().to_owned()
}

fn agent_reaches_tls_and_plaintext_servers_through_an_https_proxy(on: &'static Runtime) {
    let ca = Authority::new("of both");
    let pair = ca.issue(&["pico.test"]);
    let both = file(on, "within", &format!("{}{}", pair.cert, pair.key));
    let roots = file(on, "within-roots", &ca.pem);
    for (scheme, args) in [("https", &["--upstream.tls.cert", &both][..]), ("http", &[])] {
        let server = Server::start(on, args);
        let to = server.upstream;
        let open = b"HTTP/1.1 200 OK\r\n\r\n";
        let proxy = ConnectProxy::start(move |_| Answer::Open(open.to_vec(), to));
        let port = by_tls(&ca.issue(&["localhost"]), proxy.address).port();
        let service = Service::start("behind both");
        let url = format!("https://me:secret@localhost:{port}");
        let named = format!("{scheme}://pico.test:8002");
        let mut agent = agent(on, &service.target(), &named, &url, &roots);
        wait_for(&mut agent, &["Status", "online"]);
        let head = proxy.request();
        assert!(head.starts_with("CONNECT pico.test:8002 HTTP/1.1\r\n"), "{head}");
        assert!(head.contains("Proxy-Authorization: Basic bWU6c2VjcmV0\r\n"), "{head}");
        let mut client = server.client();
        assert_eq!(client.call("GET", "/", "a", "").text(), "behind both");
        let got = client.call("GET", "/bytes/3000000", "a", "");
        assert_eq!((got.status, got.body.len()), (200, 3_000_000));
        agent.terminate();
        assert!(agent.wait().status.success());
    }
}

fn tls_errors_of_an_https_proxy_are_reported(on: &'static Runtime) {
    let (ca, other) = (Authority::new("a proxy's"), Authority::new("another's"));
    let roots = file(on, "wrong-roots", &ca.pem);
    let plain = TcpListener::bind("127.0.0.1:0").unwrap();
    let answers = plain.local_addr().unwrap();
    thread::spawn(move || {
        for mut stream in plain.incoming().flatten() {
            // Read the whole `ClientHello`, because closing with unread data resets the connection.
            let mut record = [0; 5];
            if stream.read_exact(&mut record).is_ok() {
                let length = usize::from(u16::from_be_bytes([record[3], record[4]]));
                stream.read_exact(&mut vec![0; length]).unwrap();
                stream.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n").unwrap();
                let _ = stream.read(&mut record);
            }
        }
    });
    for (port, words) in [
        (
            by_tls(&other.issue(&["localhost"]), answers),
            "has an unknown issuer (connect.tls.root-cas)",
        ),
        (by_tls(&ca.issue(&["proxy.test"]), answers), "does not match the host name"),
        (answers, "uses plain HTTP instead of TLS; use http:// in the proxy URL"),
    ] {
        let url = format!("https://localhost:{}", port.port());
        let mut agent = agent(on, "3000", "https://pico.test", &url, &roots);
        wait_for(
            &mut agent,
            &["offline", "pico.test via proxy", "TLS with the proxy failed", words],
        );
    }
}
