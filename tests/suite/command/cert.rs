//! Tests that Pico and other TLS clients accept certificates from `pico cert`, and that the command
//! does not overwrite files.
#![allow(clippy::unwrap_used, reason = "what a test does not expect fails it")]

use pico_support::e2e::{Runtime, Server, Service, behind_time, skip_without};
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

pico_support::once!(
    generated_certificates_are_trusted_by_pico_curl_openssl_and_python,
    files_are_overwritten_only_with_force_and_keys_have_mode_0600,
    errors_identify_the_invalid_name_or_file,
);

/// Creates an empty directory for a test.
fn folder(on: &Runtime, name: &str) -> PathBuf {
    let path = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join(format!("cert-{}-{name}", on.name));
    let _ = fs::remove_dir_all(&path);
    fs::create_dir(&path).unwrap();
    path
}

fn cert(on: &Runtime, dir: &Path, arguments: &[&str]) -> Output {
    on.command().arg("cert").args(arguments).current_dir(dir).stdin(Stdio::null()).output().unwrap()
}

fn made(on: &Runtime, dir: &Path, arguments: &[&str]) -> String {
    let output = cert(on, dir, arguments);
    assert!(output.status.success(), "{arguments:?}: {output:?}");
    String::from_utf8(output.stdout).unwrap()
}

fn generated_certificates_are_trusted_by_pico_curl_openssl_and_python(on: &'static Runtime) {
    let dir = folder(on, "trust");
    let said = made(on, &dir, &["server", "localhost", "127.0.0.1"]);
    assert!(said.contains("--connect.tls.root-cas ca.pem"), "{said}");
    made(on, &dir, &["client", "laptop"]);
    let file = |name: &str| dir.join(name).to_str().unwrap().to_owned();
    let names = ["ca.pem", "localhost.pem", "localhost.key", "laptop-client.pem"];
    let [ca, cert, key, client] = names.map(file);
    let client_key = file("laptop-client.key");
    let server = Server::start(
        on,
        &[
            ["--proxy.tls.cert", &cert, "--proxy.tls.key", &key],
            ["--upstream.tls.cert", &cert, "--upstream.tls.key", &key],
            ["--upstream.tls.client-ca", &ca, "--proxy.tls.client-auth", "optional"],
            ["--proxy.tls.client-ca", &ca, "--workers", "1"],
        ]
        .concat(),
    );
    let service = Service::start("service");
    let url = format!("https://localhost:{}", server.upstream.port());
    let agent = ["agent", "http", "a", &service.target(), "--connect.url", &url];
    let shown = ["--connect.tls.cert", &client, "--connect.tls.key", &client_key];
    let mut agent = on.run(&[&agent[..], &["--connect.tls.root-cas", &ca], &shown].concat());
    agent.wait_for("the agent to come online", |line| {
        behind_time(line).is_some_and(|said| said.contains("online")).then_some(())
    });
    let url = format!("https://localhost:{}/", server.proxy.port());
    let curl = ["-sS", "--noproxy", "*", "-4", "--cacert", &ca, "-H", "x-pico-endpoint: a", &url];
    let shown = ["--cert", &client, "--key", &client_key];
    says("curl", &[&curl[..], &shown].concat(), "service");
    says("openssl", &["verify", "-x509_strict", "-CAfile", &ca, &cert, &client], ": OK");
    says("python3", &["-c", PYTHON, &ca, &server.proxy.port().to_string()], "200");
}

/// Runs an external program and checks its output. Skips the check if the program is not installed.
fn says(program: &str, arguments: &[&str], expected: &str) {
    match Command::new(program).args(arguments).stdin(Stdio::null()).output() {
        Ok(output) => {
            let said = String::from_utf8_lossy(&output.stdout);
            assert!(said.contains(expected) && output.status.success(), "{program}: {output:?}");
        }
        Err(_) => skip_without(program),
    }
}

/// A Python client with strict certificate verification, which is the default since Python 3.13.
const PYTHON: &str = "\
import http.client, ssl, sys
context = ssl.create_default_context(cafile=sys.argv[1])
context.verify_flags |= ssl.VERIFY_X509_STRICT
client = http.client.HTTPSConnection('127.0.0.1', int(sys.argv[2]), context=context)
client.request('GET', '/', headers={'x-pico-endpoint': 'a'})
print(client.getresponse().status)";

fn files_are_overwritten_only_with_force_and_keys_have_mode_0600(on: &'static Runtime) {
    let dir = folder(on, "kept");
    let read = |name: &str| fs::read_to_string(dir.join(name)).unwrap();
    made(on, &dir, &["ca"]);
    made(on, &dir, &["server", "*.example.com", "--days", "1"]);
    let names = ["ca.pem", "ca.key", "wildcard.example.com.pem", "wildcard.example.com.key"];
    let before = names.map(read);
    for arguments in [&["ca"][..], &["server", "*.example.com"]] {
        let output = cert(on, &dir, arguments);
        let said = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(2), "{said}");
        assert!(said.contains("already exists") && said.lines().count() == 1, "{said}");
    }
    assert_eq!(names.map(read), before);
    made(on, &dir, &["server", "*.example.com", "--force"]);
    let after = names.map(read);
    assert_eq!(after[..2], before[..2]);
    assert!(after[2] != before[2] && after[3] != before[3]);
    #[cfg(unix)]
    for name in ["ca.key", "wildcard.example.com.key"] {
        use std::os::unix::fs::PermissionsExt as _;
        let mode = fs::metadata(dir.join(name)).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600, "{name}");
    }
    assert_eq!(fs::read_dir(&dir).unwrap().count(), names.len());
}

fn errors_identify_the_invalid_name_or_file(on: &'static Runtime) {
    let dir = folder(on, "wrong");
    let refused = |arguments: &[&str]| {
        let output = cert(on, &dir, arguments);
        assert!(output.stdout.is_empty() && output.status.code() == Some(2), "{output:?}");
        String::from_utf8(output.stderr).unwrap()
    };
    let said = refused(&["server", "https://a.test", "good.test", "a b"]);
    assert!(said.lines().count() == 2 && !said.contains("good.test"), "{said}");
    assert!(refused(&["client", "../laptop"]).contains("../laptop"));
    assert_eq!(fs::read_dir(&dir).unwrap().count(), 0);
    // Replace `ca.key` with the key of a different CA.
    let other = folder(on, "other");
    made(on, &dir, &["ca"]);
    made(on, &other, &["ca"]);
    let secret = fs::read_to_string(other.join("ca.key")).unwrap();
    fs::write(dir.join("ca.key"), &secret).unwrap();
    assert!(refused(&["server", "a.test"]).contains("ca.pem: "));
    fs::write(dir.join("ca.key"), &secret[..100]).unwrap();
    let said = refused(&["server", "a.test"]);
    assert!(said.contains("ca.key: ") && !said.contains(secret.lines().nth(1).unwrap()), "{said}");
}
