//! Tests that the files that a released binary wrote still have the same meaning. `stored/write`
//! creates them. Every process runs with its wall clock set back to that time, so nothing expires.
#![cfg(target_os = "linux")]
#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

mod levels;

use crate::hostile::handshake;
use crate::time_of_day::{library, preload};
use crate::tokens::{Folder, now};
use data_encoding::BASE64;
use pico_support::e2e::{
    Client, Head, PATIENCE, Process, Runtime, Server, reserved_address, skip_without, until,
    until_some,
};
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::time_provider::TimeProvider;
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use serde_json::Value;
use std::fs;
use std::io::{BufReader, Write as _};
use std::net::{Ipv4Addr, TcpStream};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

pico_support::once!(
    node_restores_revocations_history_and_certificates_that_a_release_stored,
    profile_and_invite_of_a_release_select_the_same_server_token_and_ca,
    #[ignore = "slow"]
    node_restores_managed_objects_that_a_release_stored,
    #[ignore = "slow"]
    backup_of_a_release_restores_the_same_state,
    backup_of_a_release_recovers_a_deleted_tenant,
    backup_of_format_1_restores_every_type_of_object,
    #[ignore = "slow"]
    node_restores_what_a_release_stored_about_nodes,
    service_that_a_release_installed_starts_with_its_password,
    service_that_a_release_installed_can_be_managed,
);

/// The directories in `tests/stored`.
const RELEASES: [&str; 5] = ["0.1.2", "0.1.3", "0.1.4", "0.1.5", "0.1.6"];

/// The releases that have managed objects and backups, which is all but 0.1.2.
const RELEASES_WITH_OBJECTS: &[&str] = RELEASES.split_at(1).1;

/// The releases whose files include public ports, a wildcard domain, a denylist, the scope `read`,
/// plain names and an installed service.
const RELEASES_SINCE_0_1_4: &[&str] = RELEASES.split_at(2).1;

/// The releases whose files include rules with `inherit` and `shared-cache`, a backup with a tenant
/// that was deleted later, and a forgotten node.
const RELEASES_SINCE_0_1_5: &[&str] = RELEASES.split_at(3).1;

/// The unit of the installed service.
const UNIT: &str = "home/.config/systemd/user/pico-wiki.service";

fn node_restores_revocations_history_and_certificates_that_a_release_stored(on: &'static Runtime) {
    for files in RELEASES.into_iter().filter_map(|release| Files::copy(on, release)) {
        // The second start reads what the first may have rewritten.
        for _ in 0..2 {
            let server = files.start_node();
            assert_certificates_are_served(&files, &server);
            assert_status_is_as_recorded(&files, &server);
            assert_only_revoked_tokens_are_rejected(&files, &server);
            stop(server);
        }
    }
}

fn profile_and_invite_of_a_release_select_the_same_server_token_and_ca(on: &'static Runtime) {
    for files in RELEASES.into_iter().filter_map(|release| Files::copy(on, release)) {
        let settings = || {
            let all = json(&files.run(&["config", "show", "agent", "--json"]));
            let value = |key: &str| {
                let row = all.as_array().unwrap().iter().find(|row| row["key"] == key).unwrap();
                assert_eq!(row["from"], "profile alice@pico.test", "{key}");
                row["value"].as_str().unwrap().to_owned()
            };
            assert_eq!(value("connect.url"), "https://pico.test");
            assert_eq!(value("connect.token"), "(secret)");
            assert_eq!(files.read(&value("connect.tls.root-cas")), files.read("issuer.pem"));
            (files.run(&["profile", "list"]), files.profile_token())
        };
        let stored = settings();
        fs::remove_dir_all(files.path("config")).unwrap();
        files.run(&["login", files.read("invite").trim()]);
        assert_eq!(settings(), stored);
    }
}

fn node_restores_managed_objects_that_a_release_stored(on: &'static Runtime) {
    for files in RELEASES_WITH_OBJECTS.iter().filter_map(|release| Files::copy(on, release)) {
        assert_objects_keep_their_meaning(&files, files.start_node());
    }
}

fn backup_of_a_release_restores_the_same_state(on: &'static Runtime) {
    for files in RELEASES_WITH_OBJECTS.iter().filter_map(|release| Files::copy(on, release)) {
        fs::remove_dir_all(files.path("state")).unwrap();
        let server = files.start_node();
        files.query(&server, "restore backup");
        assert_certificates_are_served(&files, &server);
        assert_only_revoked_tokens_are_rejected(&files, &server);
        let revocations = &files.query(&server, "status revocations")["revocations"];
        assert_same_rows(revocations, &json(&files.read("revocations.json"))["revocations"]);
        assert_objects_keep_their_meaning(&files, server);
    }
}

fn backup_of_a_release_recovers_a_deleted_tenant(on: &'static Runtime) {
    for files in RELEASES_SINCE_0_1_5.iter().filter_map(|release| Files::copy(on, release)) {
        let server = files.start_node();
        let status = || register(&server, "lost", &files.read("lost.token"));
        files.query(&server, "restore backup-before-deletion");
        assert_eq!(status(), "401", "an ordinary restore does not undo the deletion");
        files.query(&server, "restore backup-before-deletion --tenant lost");
        assert_eq!(status(), "423", "the tenant returns suspended");
        assert_eq!(files.query(&server, "rule show lost-*")["methods"], json(r#"["GET"]"#));
        files.query(&server, "tenant resume lost");
        assert_eq!(status(), "101");
    }
}

/// The release has run as a single server, and its operator has forgotten the seed on port 7.
fn node_restores_what_a_release_stored_about_nodes(on: &'static Runtime) {
    for files in RELEASES_SINCE_0_1_5.iter().filter_map(|release| Files::copy(on, release)) {
        let seeds = "--cluster.join=127.0.0.1:7,127.0.0.1:9";
        let server = files.start_node_with(&[seeds, "--cluster.join-timeout=10m"]);
        until("a former single server to be ready without its seeds", || {
            Client::connect(server.admin).call("GET", "/ready", "-", "").status == 200
        });
        let warnings = until_some("a warning about the other seed", || {
            let warnings = files.query(&server, "tenant list")["warnings"].to_string();
            warnings.contains("127.0.0.1:9").then_some(warnings)
        });
        assert!(!warnings.contains("127.0.0.1:7"), "{warnings}");
    }
}

/// `stored/backup-1/write` has added managed objects to the state of 0.1.2, and saved the result.
fn backup_of_format_1_restores_every_type_of_object(on: &'static Runtime) {
    let Some(files) = Files::copy(on, "0.1.2") else { return };
    fs::remove_dir_all(files.path("state")).unwrap();
    let server = files.start_node();
    let stored = |name| format!("{}/../stored/backup-1/{name}", env!("CARGO_MANIFEST_DIR"));
    let url = format!("--url=http://{}", server.admin);
    let run = |words: &[&str]| {
        json(&files.run(&[words, &["--json", "--config=pico.yaml", &url]].concat()))
    };
    run(&["restore", &stored("backup")]);
    assert_certificates_are_served(&files, &server);
    assert_only_revoked_tokens_are_rejected(&files, &server);
    for (command, pointer, expected) in [
        ("tenant show acme", "/limits/bandwidth", "1048576"),
        ("tenant show acme", "/metadata/plan", r#""pro""#),
        ("tenant show idle", "/suspended", "true"),
        ("rule show acme-api", "/networks", r#"["127.0.0.0/8"]"#),
        ("usage", "/usage/0/requests", "3"),
        ("status audit --tenant gone", "/changes/0/action", r#""delete""#),
    ] {
        let found = run(&command.split(' ').collect::<Vec<_>>());
        assert_eq!(found.pointer(pointer), Some(&json(expected)), "{command}: {found}");
    }
    assert_eq!(run(&["domain", "show", "api.acme.test"])["endpoint"], "acme-api");
    for (token, status) in [("acme.token", "101"), ("gone.token", "401")] {
        assert_eq!(register(&server, "acme", &files.read(&stored(token))), status, "{token}");
    }
}

/// Runs the unit's command as systemd would after an upgrade of the program.
fn service_that_a_release_installed_starts_with_its_password(on: &'static Runtime) {
    for files in RELEASES_SINCE_0_1_4.iter().filter_map(|release| Files::copy(on, release)) {
        let server = files.start_node();
        let read = |name: &str| {
            files
                .read(name)
                .replace("127.0.0.1:8002", &server.upstream.to_string())
                .replace("127.0.0.1:8003", &server.admin.to_string())
                .replace("/mnt/stored", files.directory.to_str().unwrap())
        };
        let unit = read(UNIT);
        let value = |key: &str| unit.lines().find_map(|line| line.strip_prefix(key)).unwrap();
        let mut command = files.command();
        command.args(value("ExecStart=").split(' ').skip(1));
        command.current_dir(value("WorkingDirectory="));
        for line in read(value("EnvironmentFile=")).lines() {
            let (name, quoted) = line.split_once('=').unwrap();
            command.env(name, quoted.trim_matches('"'));
        }
        let _service = Process::start("service", &mut command);
        let status = |user| files.status(&server, "GET /health", "wiki.pico.test", user);
        until("the service to respond", || status("ann:sesame") == "200");
        assert_eq!(status("ann:wrong"), "401");
    }
}

fn service_that_a_release_installed_can_be_managed(on: &'static Runtime) {
    for files in RELEASES_SINCE_0_1_4.iter().filter_map(|release| Files::copy(on, release)) {
        files.assert_service_prints("status", "wiki", 0, "--name=wiki");
        let without_password =
            "--replace http 8003 --name wiki --connect.url http://127.0.0.1:8002";
        files.assert_service_prints("install", without_password, 2, "PICO_BASIC_AUTH");
        files.assert_service_prints("uninstall", "wiki", 0, "password");
        assert!(!files.path(UNIT).exists());
    }
}

fn assert_objects_keep_their_meaning(files: &Files, server: Server) {
    assert_objects_are_as_recorded(files, &server);
    stop(server);
    // The second start reads what the first may have rewritten.
    let server = files.start_node();
    assert_objects_are_as_recorded(files, &server);
    // These come last, because they change the usage and the credentials' times of last use.
    assert_credentials_are_enforced(files, &server);
    let _agent = files.start_agent(&server, "http", "acme-api", "narrow.token");
    assert_rules_and_domains_are_enforced(files, &server);
    if RELEASES_SINCE_0_1_4.contains(&files.release) {
        assert_public_port_is_served(files, &server);
        assert_wildcard_denylist_and_plain_name_are_enforced(files, &server);
        assert_scopes_are_enforced(files, &server);
    }
    if RELEASES_SINCE_0_1_5.contains(&files.release) {
        assert_inherit_and_shared_cache_are_enforced(files, &server);
    }
}

/// Completes a TLS handshake for each certificate. The CA that issued them no longer exists.
fn assert_certificates_are_served(files: &Files, server: &Server) {
    for name in ["pico.test", "shop.pico.test"] {
        until_some(name, || {
            files.tls_client(name).complete_io(&mut TcpStream::connect(server.proxy).unwrap()).ok()
        });
    }
}

fn assert_status_is_as_recorded(files: &Files, server: &Server) {
    for (command, file, list) in [
        ("status certificates", "certificates.json", "certificates"),
        ("status revocations", "revocations.json", "revocations"),
        ("status history by-subject", "history.json", "items"),
    ] {
        assert_same_rows(&files.query(server, command)[list], &json(&files.read(file))[list]);
    }
}

fn assert_objects_are_as_recorded(files: &Files, server: &Server) {
    for (command, list) in [
        ("tenant list", "tenants"),
        ("credential list acme", "credentials"),
        ("rule list", "rules"),
        ("domain list", "domains"),
        ("usage", "usage"),
    ] {
        let recorded = json(&files.read(&format!("{list}.json")));
        assert_same_rows(&files.query(server, command)[list], &recorded[list]);
    }
    // Ignore the entries that writing and restoring the backup have added.
    let changes = |audit: Value| {
        let all = audit["changes"].as_array().unwrap().iter();
        all.filter(|it| it["object"] != "backup" && it["action"] != "restore").cloned().collect()
    };
    let recorded = changes(json(&files.read("audit.json")));
    assert_same_rows(&changes(files.query(server, "status audit")), &recorded);
}

/// Compares a list with the one that the release printed. New fields are allowed.
fn assert_same_rows(now: &Value, recorded: &Value) {
    let [now, recorded] = [now, recorded].map(|list| list.as_array().unwrap());
    assert!(!now.is_empty() && now.len() == recorded.len(), "{now:#?} != {recorded:#?}");
    for (now, recorded) in now.iter().zip(recorded) {
        for (field, value) in recorded.as_object().unwrap() {
            // A node's name is random, and text for people may be reworded.
            if !["nodes", "message", "hint"].contains(&field.as_str()) {
                assert_eq!(&now[field], value, "{field} of {now:#}");
            }
        }
    }
}

fn assert_credentials_are_enforced(files: &Files, server: &Server) {
    let token = |name: &str| files.read(&format!("{name}.token"));
    for (name, endpoint, status) in [
        ("connect", "acme-web", "101"),
        ("connect", "other", "403"),
        ("narrow", "acme-web", "403"),
        ("revoked", "acme-web", "401"),
        ("deleted", "acme-web", "401"),
        ("suspended-tenant", "suspended", "423"),
        ("deleted-tenant", "deleted", "401"),
    ] {
        assert_eq!(register(server, endpoint, &token(name)), status, "{name} for {endpoint}");
    }
    for (name, status) in [("manage", 200), ("connect", 401)] {
        let header = format!("authorization: Bearer {}\r\n", token(name).trim());
        let mut client = Client::connect(server.admin);
        client.head("GET", "/rules", "-", &header);
        assert_eq!(client.response("GET").status, status, "{name}");
    }
}

fn assert_rules_and_domains_are_enforced(files: &Files, server: &Server) {
    let status = |request, host, user| files.status(server, request, host, user);
    until("the endpoint to respond", || {
        status("GET /health", "acme-api.pico.test", "ann:sesame") == "200"
    });
    for (request, host, user, expected) in [
        ("GET /health", "api.acme.test", "ann:sesame", "200"),
        ("GET /health", "api.acme.test", "ann:wrong", "401"),
        ("GET /ready", "api.acme.test", "ann:sesame", "404"),
        ("DELETE /health", "api.acme.test", "ann:sesame", "405"),
        ("GET /health", "acme-web.pico.test", "ann:sesame", "403"),
        ("GET /health", "suspended.pico.test", "ann:sesame", "403"),
    ] {
        assert_eq!(status(request, host, user), expected, "{request} at {host} as {user}");
    }
}

fn assert_public_port_is_served(files: &Files, server: &Server) {
    let recorded = json(&files.read("ports.json"));
    assert_same_rows(&files.query(server, "port list")["ports"], &recorded["ports"]);
    let _agent = files.start_agent(server, "tcp", "acme-db", "connect.token");
    until_some("the public port to respond", || {
        let mut socket = TcpStream::connect((files.ports_address, 9190)).ok()?;
        socket.set_read_timeout(Some(PATIENCE)).unwrap();
        socket.write_all(b"GET /health HTTP/1.1\r\nhost: localhost\r\n\r\n").ok()?;
        Head::read(&mut BufReader::new(socket)).ok()?
    });
    assert!(TcpStream::connect((files.ports_address, 9191)).is_err(), "a deleted port is closed");
}

fn assert_wildcard_denylist_and_plain_name_are_enforced(files: &Files, server: &Server) {
    let _agent = files.start_agent(server, "http", "git", "plain.token");
    let status = |host, user| files.status(server, "GET /health", host, user);
    until("the plain name to respond", || status("git.pico.test", "bob:sesame") == "200");
    assert_eq!(status("git.pico.test", "bob:wrong"), "401");
    assert_eq!(status("any.home.acme.test", "ann:sesame"), "200");
    assert_eq!(status("acme-banned.pico.test", "ann:sesame"), "403");
    assert_eq!(register(server, "acme-web", &files.read("plain.token")), "403");
}

/// `team-*` has a password. Only the rule for `team-wiki` inherits it.
fn assert_inherit_and_shared_cache_are_enforced(files: &Files, server: &Server) {
    let _agents = ["team-wiki", "team-intranet", "team-files"]
        .map(|endpoint| files.start_agent(server, "http", endpoint, "team.token"));
    let status = |request, user| files.status(server, request, "team-wiki.pico.test", user);
    until("the wiki to respond", || status("GET /health", "ann:sesame") == "200");
    assert_eq!(status("GET /health", "ann:wrong"), "401");
    assert_eq!(status("DELETE /health", "ann:sesame"), "405");
    for (host, is_private) in [("team-intranet.pico.test", true), ("team-files.pico.test", false)] {
        let head = until_some(host, || {
            let head = files.head(server, "GET /health", host, "ann:wrong");
            (head.word(1) == "200").then_some(head)
        });
        let cache_control = head.all("cache-control").join(", ");
        assert_eq!(cache_control.contains("private"), is_private, "{host}: {cache_control}");
    }
}

fn assert_scopes_are_enforced(files: &Files, server: &Server) {
    for (token, method, path, is_allowed) in [
        ("read.token", "GET", "/rules/acme-api", true),
        ("read.token", "DELETE", "/rules/acme-api", false),
        ("plain.token", "GET", "/rules/git", true),
        ("manage.token", "GET", "/rules/git", false),
    ] {
        let header = format!("authorization: Bearer {}\r\n", files.read(token).trim());
        let mut client = Client::connect(server.admin);
        client.head(method, path, "-", &header);
        let status = client.response(method).status;
        assert_eq!(status < 400, is_allowed, "{method} {path} with {token}: {status}");
    }
}

fn assert_only_revoked_tokens_are_rejected(files: &Files, server: &Server) {
    let register = |endpoint: &str, token: &str| register(server, endpoint, token);
    assert_eq!(register("alice", &files.profile_token()), "101");
    for (name, status) in [("restored", "101"), ("by-id", "401"), ("by-endpoint", "403")] {
        assert_eq!(register(name, &files.read(&format!("{name}.token"))), status, "{name}");
    }
    // Another endpoint's name keeps this attempt out of the history that is compared.
    assert_eq!(register("other", &files.read("by-subject.token")), "401");
}

/// Returns the status of an agent's handshake.
fn register(server: &Server, endpoint: &str, token: &str) -> String {
    let request = handshake(&format!("/pico/v1/listener/{endpoint}"), "pico.rpc.v1");
    let header = format!("\r\nAuthorization: Bearer {}\r\n", token.trim());
    let mut agent = Client::connect(server.upstream);
    agent.send(request.replacen("\r\n", &header, 1)).unwrap();
    agent.next_head().word(1).to_owned()
}

fn stop(server: Server) {
    server.process.terminate();
    let ended = server.process.wait();
    assert!(ended.status.success(), "{ended:?}");
}

/// A scratch copy of one release's files.
struct Files {
    on: &'static Runtime,
    release: &'static str,
    directory: PathBuf,
    /// The stored ports have fixed numbers, so each test needs its own loopback address for them.
    ports_address: Ipv4Addr,
    /// When the files were written, in Unix seconds.
    time: u64,
    clock_library: PathBuf,
    _folder: Folder,
}

impl Files {
    /// Returns `None` if there is no C compiler for the library that sets the clock.
    fn copy(on: &'static Runtime, release: &'static str) -> Option<Self> {
        let folder = Folder::new();
        let directory = Path::new(&folder.write("ahead", "0")).parent().unwrap().to_owned();
        let Some(clock_library) = library(&directory) else {
            skip_without("cc");
            return None;
        };
        // Git does not record that the files are private.
        let mut copy = Command::new("sh");
        copy.args(["-c", r#"cp -r "$0/." . && chmod -R go= ."#]).current_dir(&directory);
        copy.arg(format!("{}/../stored/{release}", env!("CARGO_MANIFEST_DIR")));
        assert!(copy.status().unwrap().success());

        let read = |name| fs::read_to_string(directory.join(name)).unwrap();
        let time: u64 = read("time").trim().parse().unwrap();
        folder.write("ahead", &(i128::from(time) - i128::from(now())).to_string());
        let here = directory.to_str().unwrap();
        let [high, low] = reserved_address().port().to_be_bytes();
        let ports_address = Ipv4Addr::new(127, 1, high, low);
        let configuration = read("pico.yaml")
            .replace("9100-9199", &format!("{ports_address}:9100-9199"))
            .replace("127.0.0.1:900", &format!("{ports_address}:900"))
            .replace("/mnt/stored", here);
        folder.write("pico.yaml", &configuration);
        Some(Self { on, release, directory, ports_address, time, clock_library, _folder: folder })
    }

    /// Starts a node with the configuration from `pico init`, on free ports.
    fn start_node(&self) -> Server {
        self.start_node_with(&[])
    }

    fn start_node_with(&self, flags: &[&str]) -> Server {
        let ports = ["proxy.redirect", "acme.dns.bind"];
        let [http, dns] = ports.map(|port| format!("--{port}-addr={}", reserved_address()));
        let usual = ["--config=pico.yaml", "--drain-delay=0s", &http, &dns];
        Server::start_as(self.command(), &[&usual, flags].concat())
    }

    /// Starts an agent whose service is the node's admin port. An HTTP agent declares its endpoint
    /// public, so only the stored rules refuse clients.
    fn start_agent(&self, server: &Server, protocol: &str, endpoint: &str, token: &str) -> Process {
        let mut command = self.command();
        command.args(["agent", protocol, endpoint, &server.admin.to_string()]);
        if protocol == "http" {
            command.arg("--public");
        }
        command.arg(format!("--connect.url=http://{}", server.upstream));
        let mut agent = Process::start("agent", command.args(["--connect.token-file", token]));
        agent.wait_for("the agent to come online", |line| line.contains(" online ").then_some(()));
        agent
    }

    fn status(&self, server: &Server, request: &str, host: &str, user: &str) -> String {
        self.head(server, request, host, user).word(1).to_owned()
    }

    /// Sends a request with Basic authentication to the proxy port, and returns the response's head.
    fn head(&self, server: &Server, request: &str, host: &str, user: &str) -> Head {
        let socket = TcpStream::connect(server.proxy).unwrap();
        socket.set_read_timeout(Some(PATIENCE)).unwrap();
        let mut tls = StreamOwned::new(self.tls_client("pico.test"), socket);
        let user = BASE64.encode(user.as_bytes());
        write!(tls, "{request} HTTP/1.1\r\nhost: {host}\r\nauthorization: Basic {user}\r\n\r\n")
            .unwrap();
        Head::read(&mut BufReader::new(tls)).unwrap().unwrap()
    }

    /// Returns a TLS client that trusts the release's CA, at the time when the files were written.
    fn tls_client(&self, name: &'static str) -> ClientConnection {
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_file(self.path("issuer.pem")).unwrap()).unwrap();
        let clock = Arc::new(FixedTime(self.time));
        let config = ClientConfig::builder_with_details(Arc::new(default_provider()), clock);
        let config = config.with_safe_default_protocol_versions().unwrap();
        let config = config.with_root_certificates(roots).with_no_client_auth();
        ClientConnection::new(Arc::new(config), name.try_into().unwrap()).unwrap()
    }

    /// Runs a command of space-separated words against `server`, and returns its JSON output.
    fn query(&self, server: &Server, command: &str) -> Value {
        let url = format!("--url=http://{}", server.admin);
        let words = command.split(' ').chain(["--json", "--config=pico.yaml", &url]);
        json(&self.run(&words.collect::<Vec<_>>()))
    }

    /// Runs a command that must succeed, and returns its standard output.
    fn run(&self, arguments: &[&str]) -> String {
        let output = self.command().args(arguments).output().unwrap();
        assert!(output.status.success(), "{arguments:?}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    /// Runs `pico service VERB` for the installed services, with stubs in place of systemd.
    fn assert_service_prints(&self, verb: &str, arguments: &str, code: i32, expected: &str) {
        let stub = concat!(env!("CARGO_MANIFEST_DIR"), "/command/setup/stub.sh");
        for program in ["systemctl", "loginctl"].map(|name| self.path(name)) {
            if !program.exists() {
                symlink(stub, program).unwrap();
            }
        }
        fs::write(self.path("systemctl.out"), "ActiveState=active\n").unwrap();
        let mut command = self.on.command();
        command.env_clear().env("PATH", &self.directory).env("HOME", self.path("home"));
        command.env("USER", "alice").current_dir(&self.directory);
        command.args(["service", verb, "--user", "--root"]).arg(self.path("root"));
        let output = command.args(arguments.split(' ')).output().unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(output.status.code() == Some(code) && text.contains(expected), "{text}");
    }

    fn command(&self) -> Command {
        let mut command = self.on.command();
        command.current_dir(&self.directory).env("PICO_CONFIG_DIR", self.path("config"));
        preload(&mut command, &self.clock_library).env("SECONDS_AHEAD", self.path("ahead"));
        command
    }

    fn profile_token(&self) -> String {
        let profile = json(&self.read("config/profiles/alice@pico.test.json"));
        profile["token"].as_str().unwrap().to_owned()
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap()
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.join(name)
    }
}

#[derive(Debug)]
struct FixedTime(u64);

impl TimeProvider for FixedTime {
    fn current_time(&self) -> Option<UnixTime> {
        Some(UnixTime::since_unix_epoch(Duration::from_secs(self.0)))
    }
}

fn json(text: &str) -> Value {
    serde_json::from_str(text).unwrap()
}
