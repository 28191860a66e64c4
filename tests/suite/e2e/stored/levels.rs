//! Tests who can connect under the rules that 0.1.6 stored at security levels 1 and 3, where the
//! same rules admitted different clients. `stored/0.1.6/write-levels` creates the files.

use super::{Files, register, stop};
use data_encoding::BASE64;
use pico_support::e2e::{Head, PATIENCE, Process, Runtime, Server, until};
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::{ClientConfig, ClientConnection, RootCertStore};
use serde_json::json;
use std::fs;
use std::io::{self, BufReader, Read as _, Write as _};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::Arc;
use std::thread;

pico_support::once!(
    state_and_endpoints_file_admit_the_same_clients_after_each_start,
    state_of_level_3_keeps_its_meaning_without_the_key,
    restored_backup_admits_the_same_clients,
    file_rule_above_a_grant_admits_the_same_clients,
    rule_for_the_exact_name_opens_a_port_that_level_1_kept_closed,
    revocations_file_revokes_a_token_without_the_state_directory,
    installed_server_admits_the_same_clients,
    reinstalling_a_server_without_level_3_needs_confirmation,
);

/// A client, and whether 0.1.6 admitted it at level 1 and at level 3.
type Outcome = (Visit, bool, bool);

/// The clients of the managed rules and of `endpoints.yaml`. `acme-*` has a password in a managed
/// rule, and `preview-*` in the file.
const CLIENTS: &[Outcome] = &[
    (Visit::Http("acme-wiki", Credential::None), false, false),
    (Visit::Http("acme-wiki", Credential::Password), true, true),
    (Visit::Http("preview-site", Credential::None), false, false),
    (Visit::Http("preview-site", Credential::Password), true, true),
    // A managed rule has stored whether it inherits the pattern's password.
    (Visit::Http("acme-docs", Credential::None), true, false),
    // The public port of an endpoint with `access: public`.
    (Visit::Port(9190), true, true),
    // Public ports, fixed ports and passthrough under the password of a pattern.
    (Visit::Port(9191), false, true),
    (Visit::Port(9192), false, true),
    (Visit::Port(9001), false, true),
    (Visit::Port(9002), false, true),
    (Visit::Tls("preview-vault"), false, true),
    // `CONNECT` under the password of a pattern.
    (Visit::Connect("acme-db", Credential::None), false, false),
    (Visit::Connect("acme-db", Credential::Password), true, false),
    (Visit::Connect("acme-db", Credential::Token), false, true),
    (Visit::Connect("preview-db", Credential::None), false, false),
    (Visit::Connect("preview-db", Credential::Password), true, false),
    (Visit::Connect("preview-db", Credential::Token), false, true),
    // A rule without `inherit` above a pattern with `passthrough`.
    (Visit::Tls("vault-db"), true, true),
    (Visit::Tls("vault-web"), false, true),
    (Visit::Http("vault-web", Credential::None), true, false),
];

/// The clients of `endpoints-with-tokens.yaml`, on a proxy port that requires tokens.
const CLIENTS_OF_A_PORT_WITH_TOKENS: &[Outcome] = &[
    (Visit::Http("team-blog", Credential::None), true, true),
    // Rules without `inherit` above `access: public`, `public-paths` and a password.
    (Visit::Http("team-wiki", Credential::None), false, true),
    (Visit::Http("team-wiki", Credential::Token), true, true),
    (Visit::Http("shop-admin", Credential::None), false, true),
    (Visit::Http("preview-docs", Credential::None), false, false),
    (Visit::Http("preview-docs", Credential::Password), false, true),
    (Visit::Http("preview-docs", Credential::Token), true, false),
];

const HTTP_ENDPOINTS: &str =
    "acme-wiki acme-docs preview-site preview-docs vault-web team-blog team-wiki shop-admin";
const TCP_ENDPOINTS: &str =
    "acme-game acme-db acme-ssh preview-db preview-ssh preview-vault vault-db vault-web";

const LEVEL_1: &str = "0.1.6/level-1";
const LEVEL_3: &str = "0.1.6/level-3";

fn state_and_endpoints_file_admit_the_same_clients_after_each_start(on: &'static Runtime) {
    for files in both_levels(on) {
        // The second start reads what the first may have migrated.
        for _ in 0..2 {
            assert_same_clients(&files, start_node(&files, &[]), CLIENTS);
        }
    }
}

fn state_of_level_3_keeps_its_meaning_without_the_key(on: &'static Runtime) {
    let Some(files) = Files::copy(on, LEVEL_3) else { return };
    remove_level(&files);
    for _ in 0..2 {
        assert_same_clients(&files, start_node(&files, &[]), CLIENTS);
    }
    assert_same_clients(&files, start_node_with_tokens(&files), CLIENTS_OF_A_PORT_WITH_TOKENS);
}

/// A backup does not record the level.
fn restored_backup_admits_the_same_clients(on: &'static Runtime) {
    for files in both_levels(on) {
        fs::remove_dir_all(files.path("state")).unwrap();
        let server = start_node(&files, &[]);
        files.query(&server, "restore backup");
        assert_same_clients(&files, server, CLIENTS);
        assert_same_clients(&files, start_node(&files, &[]), CLIENTS);
    }
}

fn file_rule_above_a_grant_admits_the_same_clients(on: &'static Runtime) {
    for files in both_levels(on) {
        for _ in 0..2 {
            let server = start_node_with_tokens(&files);
            assert_same_clients(&files, server, CLIENTS_OF_A_PORT_WITH_TOKENS);
        }
    }
}

fn rule_for_the_exact_name_opens_a_port_that_level_1_kept_closed(on: &'static Runtime) {
    let Some(files) = Files::copy(on, LEVEL_1) else { return };
    let server = start_node(&files, &[]);
    let _agent = start_agent(&files, &server);
    files.query(&server, "rule set acme-db --access public");
    until("the port of acme-db to open", || Visit::Port(9191).is_admitted(&files, &server));
    assert!(!Visit::Port(9001).is_admitted(&files, &server), "acme-ssh stays closed");
}

fn revocations_file_revokes_a_token_without_the_state_directory(on: &'static Runtime) {
    for files in both_levels(on) {
        // The second start reads the file that the first has replaced.
        for _ in 0..2 {
            fs::remove_dir_all(files.path("state")).unwrap();
            let server = start_node(&files, &[]);
            assert_eq!(register(&server, "shop", &files.read("agent.token")), "101");
            assert_eq!(register(&server, "shop", &files.read("revoked.token")), "401");
            stop(server);
        }
    }
}

/// Runs the unit's command, which has the flag `--security-level`, as systemd would.
fn installed_server_admits_the_same_clients(on: &'static Runtime) {
    for files in both_levels(on) {
        remove_level(&files);
        let unit = files.read("home/.config/systemd/user/pico-server.service");
        let command = unit.lines().find_map(|line| line.strip_prefix("ExecStart=")).unwrap();
        // The command runs in the directory of the files.
        let command = command.replace("/mnt/stored/", "");
        let flags: Vec<&str> = command.split(' ').skip(2).chain(["--drain-delay=0s"]).collect();
        assert_same_clients(&files, Server::start_as(files.command(), &flags), CLIENTS);
    }
}

/// The key gives the rules of level 3 their meaning, so `service.json` lists it as a restriction.
fn reinstalling_a_server_without_level_3_needs_confirmation(on: &'static Runtime) {
    for files in both_levels(on) {
        let install = "--replace --config pico.yaml";
        remove_level(&files);
        files.assert_service_prints("status", "pico-server", 0, "pico-server");
        if files.release == LEVEL_3 {
            files.assert_service_prints("install", install, 2, "security-level");
            let confirmed = format!("{install} --remove-protection");
            files.assert_service_prints("install", &confirmed, 0, "pico-server");
        } else {
            files.assert_service_prints("install", install, 0, "pico-server");
        }
    }
}

/// Checks that a node admits the clients that 0.1.6 admitted and no others, and stops the node.
fn assert_same_clients(files: &Files, server: Server, clients: &[Outcome]) {
    let agent = start_agent(files, &server);
    let (admitted, refused): (Vec<&Outcome>, Vec<&Outcome>) = clients
        .iter()
        .partition(|(_, at_1, at_3)| if files.release == LEVEL_1 { *at_1 } else { *at_3 });
    // These come first, because they show that the ports are open and the agent is reachable.
    for (visit, ..) in admitted {
        let what = format!("{} to admit {visit:?}", files.release);
        until(&what, || visit.is_admitted(files, &server));
    }
    for (visit, ..) in refused {
        assert!(!visit.is_admitted(files, &server), "{} admits {visit:?}", files.release);
    }
    drop(agent);
    stop(server);
}

/// A client's attempt to reach an endpoint.
#[derive(Clone, Copy, Debug)]
enum Visit {
    /// A request for the path `/open`.
    Http(&'static str, Credential),
    Connect(&'static str, Credential),
    /// A TLS handshake on the proxy port, which has no certificate.
    Tls(&'static str),
    /// A connection to a public or fixed port.
    Port(u16),
}

#[derive(Clone, Copy, Debug)]
enum Credential {
    None,
    Password,
    Token,
}

impl Visit {
    fn is_admitted(self, files: &Files, server: &Server) -> bool {
        let request = |start: String, credential: Credential| {
            format!("{start}\r\n{}\r\n", credential.header(files)).into_bytes()
        };
        let (address, bytes) = match self {
            Self::Http(endpoint, credential) => {
                let start = format!("GET /open HTTP/1.1\r\nhost: {endpoint}.pico.test");
                (server.proxy, request(start, credential))
            }
            Self::Connect(endpoint, credential) => {
                (server.proxy, request(format!("CONNECT {endpoint}:1 HTTP/1.1"), credential))
            }
            Self::Tls(endpoint) => (server.proxy, client_hello(format!("{endpoint}.pico.test"))),
            Self::Port(port) => ((files.ports_address, port).into(), b"hello".to_vec()),
        };
        matches!(exchange(address, &bytes), Ok(Some(head)) if head.word(1) == "200")
    }
}

impl Credential {
    fn header(self, files: &Files) -> String {
        match self {
            Self::None => String::new(),
            Self::Password => format!("authorization: Basic {}\r\n", BASE64.encode(b"ann:sesame")),
            Self::Token => {
                format!("authorization: Bearer {}\r\n", files.read("client.token").trim())
            }
        }
    }
}

fn client_hello(name: String) -> Vec<u8> {
    let config = ClientConfig::builder_with_provider(Arc::new(default_provider()));
    let config = config.with_safe_default_protocol_versions().unwrap();
    let config = config.with_root_certificates(RootCertStore::empty()).with_no_client_auth();
    let mut client = ClientConnection::new(Arc::new(config), name.try_into().unwrap()).unwrap();
    let mut hello = Vec::new();
    client.write_tls(&mut hello).unwrap();
    hello
}

fn exchange(address: SocketAddr, bytes: &[u8]) -> io::Result<Option<Head>> {
    let mut socket = TcpStream::connect(address)?;
    socket.set_read_timeout(Some(PATIENCE))?;
    socket.write_all(bytes)?;
    Head::read(&mut BufReader::new(socket))
}

fn both_levels(on: &'static Runtime) -> impl Iterator<Item = Files> {
    [LEVEL_1, LEVEL_3].into_iter().filter_map(move |level| Files::copy(on, level))
}

fn remove_level(files: &Files) {
    let configuration = files.read("pico.yaml").replace("security-level: 3\n", "");
    fs::write(files.path("pico.yaml"), configuration).unwrap();
}

fn start_node(files: &Files, flags: &[&str]) -> Server {
    let usual = ["--config=pico.yaml", "--drain-delay=0s"];
    Server::start_as(files.command(), &[&usual, flags].concat())
}

fn start_node_with_tokens(files: &Files) -> Server {
    let rules = "--proxy.endpoints-file=endpoints-with-tokens.yaml";
    start_node(files, &["--proxy.auth.keys-file=tokens.keys", rules])
}

/// Starts an agent for all endpoints. It declares them public, so only the server refuses clients.
fn start_agent(files: &Files, server: &Server) -> Process {
    let [http, tcp] = [start_service(), start_service()];
    let mut listeners = Vec::new();
    for endpoint in HTTP_ENDPOINTS.split(' ') {
        listeners.push(json!({ "endpoint": endpoint, "addr": http, "access": { "public": true } }));
    }
    for endpoint in TCP_ENDPOINTS.split(' ') {
        listeners.push(json!({ "endpoint": endpoint, "addr": tcp, "protocol": "tcp" }));
    }
    fs::write(files.path("agent.yaml"), json!({ "listeners": listeners }).to_string()).unwrap();
    let mut command = files.command();
    command.args(["agent", "start", "--config=agent.yaml", "--connect.token-file=agent.token"]);
    command.arg(format!("--connect.url=http://{}", server.upstream));
    let mut agent = Process::start("agent", &mut command);
    for _ in &listeners {
        agent.wait_for_next("a listener to come online", |line| {
            (line.contains(" Status ") && line.contains(" online ")).then_some(())
        });
    }
    agent
}

/// Starts a service that answers any bytes with status 200, and returns its address.
fn start_service() -> String {
    fn respond(mut socket: TcpStream) -> io::Result<u64> {
        socket.read_exact(&mut [0])?;
        socket.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 0\r\nconnection: close\r\n\r\n")?;
        socket.shutdown(Shutdown::Write)?;
        // Closing a socket with unread input would reset the connection.
        io::copy(&mut socket, &mut io::sink())
    }
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    thread::spawn(move || {
        for socket in listener.incoming().flatten() {
            thread::spawn(|| respond(socket));
        }
    });
    address
}
