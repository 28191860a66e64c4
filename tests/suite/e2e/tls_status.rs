//! Tests of `pico status` over TLS, which it configures the same way as an agent (`spec/tls.md`).
#![allow(clippy::unwrap_used, reason = "what a test does not expect fails it")]

use crate::kit::Authority;
use pico_support::e2e::{Ended, Runtime, Server};
use std::path::PathBuf;

pico_support::once!(
    status_command_connects_to_the_admin_port_with_mtls,
    status_command_reports_tls_errors_in_one_line,
);

fn file(on: &Runtime, name: &str, text: &str) -> String {
    let name = format!("{}-status-{name}.pem", on.name);
    let path = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join(name);
    std::fs::write(&path, text).unwrap();
    path.to_str().unwrap().to_owned()
}

fn status(on: &Runtime, url: &str, more: &[&str]) -> Ended {
    on.run(&[&["status", "nodes", "--url", url], more].concat()).wait()
}

fn status_command_connects_to_the_admin_port_with_mtls(on: &'static Runtime) {
    let ca = Authority::new("operators");
    let roots = file(on, "roots", &ca.pem);
    let [server, client] = [&["pico.test"], &["operator"]].map(|names| {
        let pair = ca.issue(names);
        file(on, names[0], &format!("{}{}", pair.cert, pair.key))
    });
    let tls = ["--admin.tls.cert", &server, "--admin.tls.client-ca", &roots];
    let server = Server::start(on, &tls);
    let url = format!("https://{}", server.admin);
    let trusts = ["--tls.root-cas", &roots, "--tls.server-name", "pico.test"];
    let ended = status(on, &url, &[&trusts[..], &["--tls.cert", &client]].concat());
    assert_eq!(ended.status.code(), Some(0), "{ended:?}");
    assert!(ended.stdout.join("\n").contains("alive"), "{ended:?}");
    let ended = status(on, &url, &trusts);
    assert_eq!(ended.status.code(), Some(1), "{ended:?}");
    assert!(ended.stderr.join("\n").contains("a client certificate is required"), "{ended:?}");
}

fn status_command_reports_tls_errors_in_one_line(on: &'static Runtime) {
    let (ca, other) = (Authority::new("known"), Authority::new("unknown"));
    let (known, unknown) = (file(on, "known", &ca.pem), file(on, "unknown", &other.pem));
    let pair = ca.issue(&["pico.test"]);
    let both = file(on, "both", &format!("{}{}", pair.cert, pair.key));
    let server = Server::start(on, &["--admin.tls.cert", &both]);
    let [tls, clear] = [server.admin, server.upstream].map(|to| format!("https://{to}"));
    let http = format!("http://{}", server.admin);
    let cases: [(&str, &[&str], i32, &str); 6] = [
        (&tls, &["--tls.root-cas", &unknown], 1, "certificate has an unknown issuer"),
        (&tls, &["--tls.root-cas", &known], 1, "does not match the host name"),
        (&clear, &["--tls.root-cas", &known], 1, "uses plain HTTP instead of TLS"),
        (&http, &[], 1, "use https://, not http://"),
        (&http, &["--tls.root-cas", &known], 2, "--url must start with https://"),
        (&tls, &["--tls.root-cas", "none.pem"], 2, "--tls.root-cas: none.pem: cannot be read"),
    ];
    for (url, more, code, words) in cases {
        let ended = status(on, url, more);
        assert_eq!(ended.status.code(), Some(code), "{words}: {ended:?}");
        let lines: Vec<&String> = ended.stderr.iter().filter(|line| !line.is_empty()).collect();
        assert!(lines.len() == 1 && lines[0].contains(words), "{words}: {ended:?}");
    }
}
