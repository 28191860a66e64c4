//! Validation of the `acme.*` keys. No test starts a node.
#![allow(clippy::unwrap_used, reason = "what a test does not expect fails it")]

use pico_support::e2e::Runtime;

pico_support::once!(
    settings_that_cannot_obtain_a_certificate_are_errors,
    the_eab_key_is_never_shown
);

const NO_STATE_DIR: &str = "without state-dir";

/// Returns the exit code and the output for a valid configuration with these changes.
fn show(on: &Runtime, changes: &[&str]) -> (Option<i32>, String) {
    let mut command = on.command();
    let flags = changes.iter().filter(|change| **change != NO_STATE_DIR);
    command.args(["config", "show", "server"]).args(flags).envs([
        ("PICO_ACME_DOMAINS", "example.com"),
        ("PICO_ACME_ACCEPT_TERMS", "true"),
        ("PICO_PROXY_REDIRECT_ADDR", ":80"),
    ]);
    if !changes.contains(&NO_STATE_DIR) {
        command.env("PICO_STATE_DIR", "state");
    }
    let output = command.output().unwrap();
    (output.status.code(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

fn settings_that_cannot_obtain_a_certificate_are_errors(on: &'static Runtime) {
    assert_eq!(show(on, &[]).0, Some(0));
    let keys = format!("{}/acme-admin.keys", env!("CARGO_TARGET_TMPDIR"));
    std::fs::write(&keys, on.command().arg("keygen").output().unwrap().stdout).unwrap();
    // Managed domains need no acme.domains.
    let flags = "--acme.accept-terms=true --proxy.redirect-addr=:80 --state-dir=state";
    let mut managed = on.command();
    managed.args(["config", "show", "server", "--admin.auth.keys-file", &keys]);
    assert!(managed.args(flags.split(' ')).output().unwrap().status.success());
    for (changes, cause) in [
        (&["--acme.accept-terms=false"][..], "acme.accept-terms"),
        (&["--acme.domains=*.example.com"], "acme.dns.bind-addr"),
        (&["--proxy.redirect-addr="], "proxy.redirect-addr"),
        (&["--cluster.join=127.0.0.1:1"], "cluster.keys"),
        (&[NO_STATE_DIR], "state-dir"),
        (&["--acme.domains=192.0.2.1"], "IP address"),
        (&["--acme.domains=b\u{fc}cher.example"], "Punycode"),
        (&["--acme.directory=http://ca.test/dir"], "https://"),
        (&["--acme.root-cas=missing.pem"], "acme.root-cas"),
        (&["--acme.email=a@example.com,b@example.com"], "one address"),
        (&["--acme.eab.key-id=a"], "acme.eab.hmac-key"),
        (&["--acme.dns.command=/missing/program"], "not a file"),
        (&["--acme.dns.command=true", "--acme.dns.bind-addr=:53"], "one of the two"),
    ] {
        let (code, text) = show(on, changes);
        assert_eq!((code, text.lines().count()), (Some(2), 1), "{changes:?}: {text}");
        assert!(text.contains(cause), "{changes:?}: {text}");
    }
}

fn the_eab_key_is_never_shown(on: &'static Runtime) {
    for (key, expected) in [("c2VjcmV0", 0), ("c2VjcmV0?", 2)] {
        let (code, text) = show(on, &["--acme.eab.key-id=a", "--acme.eab.hmac-key", key]);
        assert!(code == Some(expected) && !text.contains("c2VjcmV0"), "{text}");
    }
}
