//! End-to-end tests of `proxy.redirect-addr` (`spec/tls.md`, "Redirects").
#![allow(clippy::unwrap_used, reason = "what a test does not expect fails it")]

use crate::kit::Authority;
use pico_support::e2e::{Client, Runtime, Server, dead_address, listening, reserved_address};
use std::path::PathBuf;

pico_support::once!(
    http_requests_are_redirected_to_https,
    redirect_address_equal_to_the_proxy_address_is_an_error,
);

/// Writes a certificate for `localhost` and its key to one file, and returns the path.
fn certificate(on: &Runtime, test: &str) -> String {
    let pair = Authority::new("redirects").issue(&["localhost"]);
    let both = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join(format!("{}-{test}.pem", on.name));
    std::fs::write(&both, format!("{}{}", pair.cert, pair.key)).unwrap();
    both.to_str().unwrap().to_owned()
}

fn http_requests_are_redirected_to_https(on: &'static Runtime) {
    let both = certificate(on, "redirects");
    let address = reserved_address().to_string();
    let redirect = ["--proxy.redirect-addr", &address, "--drain-delay", "0s"];
    let tls = ["--proxy.tls.cert", &both];
    let mut server = Server::start(on, &[&redirect[..], &tls].concat());
    let port = server.process.wait_for("the port", |line| listening(line, "redirect"));
    let got = Client::connect(port).call("POST", "/a?b", "-", "body");
    let to = format!("https://localhost:{}/a?b", server.proxy.port());
    assert_eq!((got.status, got.head.get("location")), (308, Some(&*to)));
    server.process.terminate();
    assert_eq!(server.process.wait().status.code(), Some(0));
    assert!(std::net::TcpStream::connect(port).is_err());
}

fn redirect_address_equal_to_the_proxy_address_is_an_error(on: &'static Runtime) {
    let (both, address) = (certificate(on, "redirect-in-use"), dead_address().to_string());
    let ports = ["--proxy.bind-addr", &address, "--proxy.redirect-addr", &address];
    let others = ["--upstream.bind-addr", "127.0.0.1:0", "--admin.bind-addr", "127.0.0.1:0"];
    let more = ["--gossip.bind-addr", "127.0.0.1:0", "--proxy.tls.cert", &both];
    let output = on.command().arg("server").args(ports).args(others).args(more).output().unwrap();
    let told = String::from_utf8_lossy(&output.stderr).into_owned();
    let begin = format!("pico: proxy.redirect-addr: cannot listen on {address}: ");
    assert!(told.starts_with(&begin) && told.lines().count() == 1, "{told}");
    assert_eq!(output.status.code(), Some(2));
}
