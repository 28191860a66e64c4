//! Tests that the files that a released binary wrote still have the same meaning. `stored/write`
//! creates them. Every process runs with its wall clock set back to that time, so nothing expires.
#![cfg(target_os = "linux")]
#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

use crate::hostile::handshake;
use crate::time_of_day::library;
use crate::tokens::{Folder, now};
use pico_sim::e2e::{Client, Runtime, Server, reserved_address, skip_without, until_some};
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::time_provider::TimeProvider;
use rustls::{ClientConfig, ClientConnection, RootCertStore};
use serde_json::Value;
use std::fs;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

pico_sim::once!(
    node_restores_revocations_history_and_certificates_that_a_release_stored,
    profile_and_invite_of_a_release_select_the_same_server_token_and_ca,
    backup_of_format_1_restores_every_type_of_object,
);

/// The directories in `tests/stored`.
const RELEASES: [&str; 1] = ["0.1.2"];

fn node_restores_revocations_history_and_certificates_that_a_release_stored(on: &'static Runtime) {
    for files in RELEASES.into_iter().filter_map(|release| Files::copy(on, release)) {
        // The second start reads what the first may have rewritten.
        for _ in 0..2 {
            let server = files.start_node();
            assert_certificates_are_served(&files, &server);
            assert_status_is_as_recorded(&files, &server);
            assert_only_revoked_tokens_are_rejected(&files, &server);
            server.process.terminate();
            let ended = server.process.wait();
            assert!(ended.status.success(), "{ended:?}");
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

/// Completes a TLS handshake for each certificate. The CA that issued them no longer exists.
fn assert_certificates_are_served(files: &Files, server: &Server) {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(files.path("issuer.pem")).unwrap()).unwrap();
    let clock = Arc::new(FixedTime(files.time));
    let config = ClientConfig::builder_with_details(Arc::new(default_provider()), clock);
    let config = config.with_safe_default_protocol_versions().unwrap();
    let config = Arc::new(config.with_root_certificates(roots).with_no_client_auth());
    for name in ["pico.test", "shop.pico.test"] {
        until_some(name, || {
            let mut tls = ClientConnection::new(config.clone(), name.try_into().unwrap()).unwrap();
            tls.complete_io(&mut TcpStream::connect(server.proxy).unwrap()).ok()
        });
    }
}

/// Compares each list with the one that the release printed. New fields are allowed.
fn assert_status_is_as_recorded(files: &Files, server: &Server) {
    let token = files.run(&["token", "create", "--port=admin", "--keys-file=tokens.keys"]);
    fs::write(files.path("admin.token"), token).unwrap();
    let url = format!("--admin.url=http://{}", server.admin);
    for (query, list) in [
        (&["certificates"][..], "certificates"),
        (&["revocations"], "revocations"),
        (&["history", "by-subject"], "items"),
    ] {
        let flags = ["--json", "--token-file=admin.token", &url];
        let now = json(&files.run(&[&["status"], query, &flags].concat()));
        let recorded = json(&files.read(&format!("{}.json", query[0])));
        let [now, recorded] = [&now, &recorded].map(|all| all[list].as_array().unwrap());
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

/// A scratch copy of one release's files.
struct Files {
    on: &'static Runtime,
    directory: PathBuf,
    /// When the files were written, in Unix seconds.
    time: u64,
    clock_library: PathBuf,
    _folder: Folder,
}

impl Files {
    /// Returns `None` if there is no C compiler for the library that sets the clock.
    fn copy(on: &'static Runtime, release: &str) -> Option<Self> {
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
        folder.write("pico.yaml", &read("pico.yaml").replace("/mnt/stored", here));
        Some(Self { on, directory, time, clock_library, _folder: folder })
    }

    /// Starts a node with the configuration from `pico init`, on free ports.
    fn start_node(&self) -> Server {
        let ports = ["proxy.redirect", "acme.dns.bind"];
        let [http, dns] = ports.map(|port| format!("--{port}-addr={}", reserved_address()));
        Server::start_as(self.command(), &["--config=pico.yaml", "--drain-delay=0s", &http, &dns])
    }

    /// Runs a command that must succeed, and returns its standard output.
    fn run(&self, arguments: &[&str]) -> String {
        let output = self.command().args(arguments).output().unwrap();
        assert!(output.status.success(), "{arguments:?}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    }

    fn command(&self) -> Command {
        let mut command = self.on.command();
        command.current_dir(&self.directory).env("PICO_CONFIG_DIR", self.path("config"));
        command.env("LD_PRELOAD", &self.clock_library).env("SECONDS_AHEAD", self.path("ahead"));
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
