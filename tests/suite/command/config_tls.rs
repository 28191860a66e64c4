//! Tests that TLS configuration errors include their location and a remedy.
#![allow(clippy::unwrap_used, reason = "what a test does not expect fails it")]

use crate::kit::Authority;
use pico_support::e2e::Runtime;
use std::fs;
use std::path::{Path, PathBuf};

pico_support::once!(
    all_server_tls_errors_are_reported_with_line_and_column,
    bypasses_of_agent_certificates_are_refused_or_cause_warnings,
    a_redirect_needs_a_certificate,
    bypasses_of_the_client_ca_cause_warnings,
    service_tls_settings_require_an_https_address_and_readable_files,
);

fn folder(on: &Runtime, name: &str) -> PathBuf {
    let path = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join(format!("tls-{}-{name}", on.name));
    let _ = fs::remove_dir_all(&path);
    fs::create_dir(&path).unwrap();
    path
}

/// Runs `pico config check` on `text` and returns one line per error, without the file name.
fn wrong(on: &Runtime, dir: &Path, text: &str) -> Vec<String> {
    fs::write(dir.join("x.yaml"), text).unwrap();
    let mut command = on.command();
    command.env("PICO_UPSTREAM_BIND_ADDR", "127.0.0.1:8002");
    let output = command.args(["config", "check", "x.yaml"]).current_dir(dir).output();
    let said = String::from_utf8(output.unwrap().stderr).unwrap();
    let lines = said.lines().filter(|line| !line.contains("is relative to the working directory"));
    lines.map(|line| line.replace("pico: x.yaml:", "")).collect()
}

/// Asserts that each line starts with the first string of its pair and contains the second.
fn are(lines: &[String], expected: &[(&str, &str)]) {
    let fits = |(line, (begin, word)): (&String, &(&str, &str))| {
        line.starts_with(begin) && line.contains(word)
    };
    let all = lines.len() == expected.len() && lines.iter().zip(expected).all(fits);
    assert!(all, "{expected:#?}: {lines:#?}");
}

fn all_server_tls_errors_are_reported_with_line_and_column(on: &'static Runtime) {
    let dir = folder(on, "server");
    let ca = Authority::new("any");
    let (good, old) = (ca.issue(&["a"]), ca.issue_until(&["a"], 2020));
    fs::write(dir.join("good.pem"), &good.cert).unwrap();
    fs::write(dir.join("old.pem"), format!("{}{}", old.cert, old.key)).unwrap();
    let text = "\
proxy:
  tls:
    cert: [good.pem, old.pem]
upstream.tls:
  cert: none.pem
  key: good.pem
admin:
  tls:
    cert: good.pem
log.level: loud
";
    let here = format!("the path is relative to {}", dir.display());
    are(
        &wrong(on, &dir, text),
        &[
            ("10:12: log.level: ", "loud"),
            ("3:12: proxy.tls.cert: good.pem: ", "no private key matches"),
            ("5:9: upstream.tls.cert: none.pem: cannot be read", &here),
            ("9:11: admin.tls.cert: good.pem: the private key is missing", "tls.key"),
            ("3:22: proxy.tls.cert: old.pem: the certificate has expired", ""),
        ],
    );
    are(&wrong(on, &dir, "admin.tls.key: good.pem"), &[("1:16: admin.tls.cert is missing", "")]);
}

fn bypasses_of_the_client_ca_cause_warnings(on: &'static Runtime) {
    let (dir, ca) = (folder(on, "bypass"), Authority::new("any"));
    let pair = ca.issue(&["a"]);
    fs::write(dir.join("a.pem"), pair.cert + &pair.key).unwrap();
    fs::write(dir.join("ca.pem"), &ca.pem).unwrap();
    fs::write(dir.join("rules.yaml"), "- { endpoint: a, passthrough: true }").unwrap();
    let tls = "proxy.tls.cert: a.pem\n";
    let mtls = "proxy.tls.client-ca: ca.pem\n";
    let tcp = "proxy.tcp: [{ bind-addr: ':5432', endpoint: db }]\n";
    let rules = "proxy.endpoints-file: rules.yaml\n";
    are(&wrong(on, &dir, &[tls, mtls].concat()), &[]);
    are(&wrong(on, &dir, &[tls, tcp, rules].concat()), &[]);
    let warnings = [("", "not apply to the ports in proxy.tcp"), ("", "TLS passthrough")];
    are(&wrong(on, &dir, &[tls, mtls, tcp, rules].concat()), &warnings);
}

fn bypasses_of_agent_certificates_are_refused_or_cause_warnings(on: &'static Runtime) {
    let (dir, ca) = (folder(on, "agents"), Authority::new("any"));
    let pair = ca.issue(&["a"]);
    fs::write(dir.join("a.pem"), pair.cert + &pair.key).unwrap();
    fs::write(dir.join("ca.pem"), &ca.pem).unwrap();
    fs::write(dir.join("copy.pem"), &ca.pem).unwrap();
    fs::write(dir.join("other.pem"), &Authority::new("other").pem).unwrap();
    let base = "proxy.agents: true\nproxy.tls.cert: a.pem\n\
                upstream.tls: { cert: a.pem, client-ca: ca.pem }\n";
    let error = [("1:15: proxy.agents", "upstream.tls.client-ca")];
    for (more, expected) in [
        ("", &error[..]),
        ("proxy.tls.client-ca: ca.pem\nproxy.tls.client-auth: optional", &error),
        ("proxy.tls.client-ca: ca.pem", &[]),
        ("upstream.tls.client-auth: optional", &[]),
        ("proxy.tls.client-ca: other.pem", &error),
        ("proxy.tls.client-ca: copy.pem", &[]),
        (
            "proxy.tls.client-ca: ca.pem\nupstream.tls.crl: other.pem",
            &[("1:15: proxy.agents", "upstream.tls.crl")],
        ),
        (
            "proxy.tls.client-ca: ca.pem\ncluster.insecure: true",
            &[("", "warning: cluster.insecure")],
        ),
    ] {
        let mut lines = wrong(on, &dir, &[base, more].concat());
        lines.retain(|line| line.contains("bypass") || line.contains("does not apply"));
        are(&lines, expected);
    }
}

fn a_redirect_needs_a_certificate(on: &'static Runtime) {
    let said = wrong(on, &folder(on, "redirect"), "proxy.redirect-addr: :80");
    are(&said, &[("1:22: proxy.redirect-addr: proxy.tls.cert is missing", "")]);
}

fn service_tls_settings_require_an_https_address_and_readable_files(on: &'static Runtime) {
    let dir = folder(on, "agent");
    let all = "service.tls.server-name: a\nlisteners: [{endpoint: a, addr: 3000}]";
    are(&wrong(on, &dir, all), &[("1:26: service.tls: at least one listener's addr ", "https://")]);
    let one = "listeners: [{endpoint: a, addr: 3000, tls: {server-name: a}}]";
    are(&wrong(on, &dir, one), &[("1:58: tls.server-name: addr ", "https://")]);
    let file = "\
service.tls.root-cas: none.pem
listeners:
  - {endpoint: a, addr: https://a}
  - {endpoint: b, addr: https://b}
  - endpoint: c
    addr: https://c
    tls.root-cas: nowhere.pem
";
    are(
        &wrong(on, &dir, file),
        &[("1:23: service.tls.root-cas: none.pem", ""), ("7:19: tls.root-cas: nowhere.pem", "")],
    );
}
