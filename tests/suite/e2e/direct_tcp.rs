//! End-to-end tests of the ways to a TCP endpoint that need no HTTP: fixed ports and TLS
//! passthrough (`spec/tcp.md`, `spec/tls.md`).
#![allow(clippy::unwrap_used, reason = "what a test does not expect fails it")]

use super::tokens::{Folder, KEY};
use crate::kit::Authority;
use pico_core::internal::proxy_protocol::{encode_v1, encode_v2};
use pico_sim::actors::tcp::opening;
use pico_sim::case::TcpWay;
use pico_support::e2e::{
    Client, Head, PATIENCE, Process, Runtime, Scripted, Server, TOKEN, listening, reserved_address,
    until,
};
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::{ServerConfig, ServerConnection};
use std::io::{BufReader, Read as _, Write as _};
use std::net::SocketAddr;
use std::sync::Arc;
use std::thread;

pico_support::once!(
    fixed_port_forwards_to_its_endpoint_until_the_node_can_exit,
    fixed_port_applies_rules_and_quotas_to_the_proxy_protocol_address,
    reload_enables_tls_passthrough_and_existing_connections_get_421,
    passthrough_needs_no_certificate_on_the_node,
    postgres_tls_negotiation_is_routed_by_server_name,
);

/// Starts an agent for the TCP endpoint `db`, and waits until it is online.
fn agent(on: &Runtime, server: &Server, service: &Scripted, more: &[&str]) -> Process {
    let (service, url) = (service.address.to_string(), format!("http://{}", server.upstream));
    let mut agent =
        on.run(&[&["agent", "tcp", "db", &service, "--connect.url", &url], more].concat());
    agent.wait_for("the agent to come online", |line| line.contains("online").then_some(()));
    agent
}

fn fixed_port_forwards_to_its_endpoint_until_the_node_can_exit(on: &Runtime) {
    let (folder, service) = (Folder::new(), Scripted::start());
    let [db, other] = [(); 2].map(|()| reserved_address());
    let config = format!(
        "workers: 2\ndrain-delay: 0s\nproxy:\n  tcp:\n  - {{bind-addr: '{other}', endpoint: other}}\n  \
         - bind-addr: {db}\n    endpoint: db\n"
    );
    // A single server would not wait for an idle TCP connection.
    let peer = Server::start(on, &[]);
    let seed = peer.join_flag();
    let mut server = Server::start(on, &["--config", &folder.write("pico.yaml", &config), &seed]);
    server.wait_for_peer();
    server.process.wait_for("the port", |line| listening(line, "db").filter(|at| *at == db));
    let _agent = agent(on, &server, &service, &["--service.proxy-protocol", "v1"]);

    // The service speaks first.
    let (mut client, mut served) = (Client::connect(db), service.accept());
    assert_eq!(served.until(b"\n"), encode_v1(client.writer().local_addr().unwrap(), db));
    served.send("hello").unwrap();
    assert_eq!(client.bytes(5), b"hello");
    assert_eq!(Client::connect(other).until_closed(), b"");

    let get = |path| Client::connect(server.admin).call("GET", path, "", "").text();
    assert!(
        get("/metrics")
            .contains(&format!("pico_fixed_port{{address=\"{db}\",tcp_endpoint=\"db\"}} 1"))
    );
    let status = get("/status/endpoints/db");
    assert!(status.contains(&db.to_string()) && !status.contains(&other.to_string()), "{status}");

    server.process.terminate();
    until("the drain begins", || {
        Client::connect(server.admin).call("GET", "/ready", "", "").status == 503
    });
    assert_eq!(Client::connect(other).until_closed(), b"");
    client.send("still open").unwrap();
    client.finish();
    assert_eq!(served.until_closed(), b"still open");
    drop(served);
    assert_eq!(server.process.wait().status.code(), Some(0));
}

fn fixed_port_applies_rules_and_quotas_to_the_proxy_protocol_address(on: &Runtime) {
    let (folder, service) = (Folder::new(), Scripted::start());
    let rules = folder.write("rules", "- {endpoint: db, access: public, networks: 192.0.2.0/24}");
    let [db, private] = [(); 2].map(|()| reserved_address());
    let ports = format!(
        "bind-addr={db},endpoint=db,proxy-protocol=true;bind-addr={private},endpoint=private"
    );
    let args = [
        ["--proxy.tcp", &ports],
        ["--proxy.trusted-proxies", "127.0.0.0/8"],
        ["--proxy.endpoints-file", &rules],
        ["--proxy.auth.keys-file", &folder.write("keys", KEY)],
        ["--proxy.quota.address.connections", "1"],
    ];
    let mut server = Server::start(on, args.as_flattened());
    let warning = format!("{private} rejects all connections");
    server.process.wait_for("the warning", |line| line.contains(&warning).then_some(()));
    let _agent = agent(on, &server, &service, &["--service.proxy-protocol", "v1"]);

    let public: SocketAddr = "203.0.113.1:5432".parse().unwrap();
    let connect = |from: &str| {
        let mut client = Client::connect(db);
        client.send(encode_v2(from.parse().unwrap(), public)).unwrap();
        client
    };
    let (_client, mut served) = (connect("192.0.2.7:1"), service.accept());
    assert_eq!(served.until(b"\n"), b"PROXY TCP4 192.0.2.7 203.0.113.1 1 5432\r\n");
    for refused in ["192.0.2.7:2", "198.51.100.1:1"] {
        assert_eq!(connect(refused).until_closed(), b"");
    }
    assert!(service.is_left_alone());
    let denial = |line: &str| line.contains("forbidden").then(|| line.to_owned());
    assert!(server.process.wait_for("a denial", denial).contains("198.51.100.1"));
}

const PASSTHROUGH: &str = "- {endpoint: db, hosts: localhost, passthrough: true}";

/// Checks that a TLS client exchanges data with the service, and verifies the service's certificate.
fn assert_passes_through(proxy: SocketAddr, service: &Scripted) {
    let ca = Authority::new("service");
    let pair = ca.issue(&["localhost"]);
    let config = ServerConfig::builder_with_provider(Arc::new(default_provider()));
    let config = config.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
    let config = Arc::new(config.with_single_cert(pair.chain(), pair.key()).unwrap());
    let mut client = ca.connect(proxy).unwrap();
    let client = thread::spawn(move || {
        let mut greeting = [0; 5];
        client.read_exact(&mut greeting).map(|()| greeting)
    });
    let mut socket = service.accept().writer();
    socket.set_read_timeout(Some(PATIENCE)).unwrap();
    let mut session = ServerConnection::new(config).unwrap();
    rustls::Stream::new(&mut session, &mut socket).write_all(b"hello").unwrap();
    assert_eq!(&client.join().unwrap().unwrap(), b"hello");
}

fn reload_enables_tls_passthrough_and_existing_connections_get_421(on: &Runtime) {
    let (folder, service, ca) = (Folder::new(), Scripted::start(), Authority::new("node"));
    let pair = ca.issue(&["localhost"]);
    let (cert, rules) =
        (folder.write("cert", &(pair.cert + &pair.key)), folder.write("rules", "[]"));
    let args = [
        ["--proxy.tls.cert", &cert],
        ["--proxy.tls.client-ca", &folder.write("ca", &ca.pem)],
        ["--proxy.tls.client-auth", "optional"],
        ["--proxy.endpoints-file", &rules],
    ];
    let mut server = Server::start(on, args.as_flattened());
    let _agent = agent(on, &server, &service, &[]);
    let proxy = server.proxy;
    let mut reload = |rules| {
        folder.write("rules", rules);
        server.process.hang_up();
        server.process.wait_for_next("the reload", |it| it.contains("rules hold").then_some(()));
    };
    let status = |client: &mut crate::kit::Client| {
        client.write_all(b"HEAD / HTTP/1.1\r\nhost: localhost\r\n\r\n").unwrap();
        Head::read(&mut BufReader::new(client)).unwrap().unwrap().word(1).to_owned()
    };
    let mut terminated = ca.connect(proxy).unwrap();
    assert_eq!(status(&mut terminated), "400");

    reload(PASSTHROUGH);
    assert_passes_through(proxy, &service);
    until("the old connection has the new rules", || status(&mut terminated) == "421");

    reload("- {endpoint: other, passthrough: true}");
    assert_eq!(status(&mut ca.connect(proxy).unwrap()), "400");
    server
        .process
        .wait_for("the bypass warning", |it| it.contains("proxy.tls.client-ca").then_some(()));
}

fn passthrough_needs_no_certificate_on_the_node(on: &Runtime) {
    let (folder, service) = (Folder::new(), Scripted::start());
    let server =
        Server::start(on, &["--proxy.endpoints-file", &folder.write("rules", PASSTHROUGH)]);
    let _agent = agent(on, &server, &service, &[]);
    assert_passes_through(server.proxy, &service);
    let code = |endpoint| server.client().call("GET", "/", endpoint, "").code();
    assert_eq!([code("db"), code("web")], ["misdirected", "no_upstream"]);
    let mut client = server.client();
    client
        .send(format!("CONNECT db:443 HTTP/1.1\r\nproxy-authorization: Bearer {TOKEN}\r\n\r\n"))
        .unwrap();
    assert_eq!(client.next_head().word(1), "200");
}

fn postgres_tls_negotiation_is_routed_by_server_name(on: &Runtime) {
    const SSL_REQUEST: &[u8] = b"\0\0\0\x08\x04\xd2\x16\x2f";
    let (folder, service) = (Folder::new(), Scripted::start());
    let server =
        Server::start(on, &["--proxy.endpoints-file", &folder.write("rules", PASSTHROUGH)]);
    let _agent = agent(on, &server, &service, &[]);
    let hello = |host| opening(TcpWay::Passthrough, "", host, None);
    let connect = |first: &[u8]| {
        let mut client = server.client();
        client.send(first).unwrap();
        client
    };

    assert_eq!(connect(&[SSL_REQUEST, &hello("localhost")].concat()).until_closed(), b"");
    assert!(connect(b"\0\0\0\x10\0\x03\0\0user\0a\0\0").until_closed().starts_with(b"E\0\0"));
    for next in [hello("other.test"), b"GET / HTTP/1.0\r\n\r\n".into(), SSL_REQUEST.into()] {
        let mut client = connect(SSL_REQUEST);
        assert_eq!(client.bytes(1), b"S");
        client.send(next).unwrap();
        assert_eq!(client.until_closed(), b"");
    }
    assert!(service.is_left_alone());

    // A client with Kerberos credentials asks for GSSAPI encryption first.
    let (mut client, hello) = (connect(b"\0\0\0\x08\x04\xd2\x16\x30"), hello("localhost"));
    assert_eq!(client.bytes(1), b"N");
    client.send(SSL_REQUEST).unwrap();
    assert_eq!(client.bytes(1), b"S");
    client.send(&hello).unwrap();
    let mut served = service.accept();
    assert_eq!(served.bytes(8), SSL_REQUEST);
    served.send("S").unwrap();
    assert_eq!(served.bytes(hello.len()), hello);
    served.send("hello").unwrap();
    assert_eq!(client.bytes(5), b"hello");
}
