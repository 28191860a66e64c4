//! The example that drives a node and an agent with only the documented API of `pico-core`.
#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

use pico_support::e2e::{Process, Service, skip_without, until};
use std::fs;
use std::path::Path;
use std::process::Command;

struct Example {
    process: Process,
    proxy: String,
    admin: String,
    token: String,
}

impl Example {
    fn start(service: &Service, state: &Path) -> Self {
        let mut command = Command::new(env!("CARGO_BIN_EXE_test-std-net"));
        command.arg(service.target().rsplit(':').next().unwrap()).arg(state);
        let mut process = Process::start_with_input("std_net", &mut command);
        let mut printed = |marker: &str, index: usize| {
            process.wait_for(marker, |line| {
                line.contains(marker).then(|| line.split(' ').nth(index).unwrap().to_owned())
            })
        };
        let proxy = printed("shop.localhost", 1);
        let admin = printed("/rules/shop", 1).replace("/rules/shop", "");
        let token = printed("/rules/shop", 3);
        let example = Self { process, proxy, admin, token };
        until("the endpoint is online", || example.visit("GET").0 == 200);
        example
    }

    fn visit(&self, method: &str) -> (u16, String) {
        curl(&[&self.proxy, "-X", method, "-H", "Host: shop.localhost"])
    }

    fn call(&self, token: &str, method: &str, path: &str, body: &str) -> (u16, String) {
        let url = format!("{}{path}", self.admin);
        let json = "Content-Type: application/json";
        curl(&[&url, "-X", method, "--oauth2-bearer", token, "-H", json, "-d", body])
    }
}

/// Returns the status and the body of a response.
fn curl(arguments: &[&str]) -> (u16, String) {
    let common = ["-s", "--noproxy", "*", "--max-time", "60", "-w", "\n%{http_code}"];
    let output = Command::new("curl").args(common).args(arguments).output().unwrap();
    let output = String::from_utf8(output.stdout).unwrap();
    let (body, status) = output.rsplit_once('\n').unwrap();
    (status.parse().unwrap(), body.to_owned())
}

#[test]
fn example_serves_curl_and_keeps_managed_objects_across_a_crash() {
    if Command::new("curl").arg("--version").output().is_err() {
        return skip_without("curl");
    }
    let state =
        Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("std-net-{}", std::process::id()));
    _ = fs::remove_file(&state);
    let service = Service::start("the service");
    let mut example = Example::start(&service, &state);
    assert!(example.visit("GET").1.contains("the service"));

    let rule = r#"{"methods": ["GET"]}"#;
    assert_eq!(example.call("wrong", "PUT", "/rules/shop", rule).0, 401);
    assert_eq!(example.visit("DELETE").0, 200);
    assert_eq!(example.call(&example.token, "PUT", "/rules/shop", rule).0, 201);
    assert_eq!(example.visit("DELETE").0, 405);

    assert_eq!(example.call(&example.token, "PUT", "/tenants/acme", "{}").0, 201);
    let scope = r#"{"scope": "manage"}"#;
    let (_, created) = example.call(&example.token, "POST", "/tenants/acme/credentials", scope);
    let created: serde_json::Value = serde_json::from_str(&created).unwrap();
    let credential = created["token"].as_str().unwrap();
    example.process.kill();

    let mut example = Example::start(&service, &state);
    assert_eq!(example.visit("DELETE").0, 405);
    assert_eq!(example.call(credential, "PUT", "/rules/acme-web", rule).0, 201);
    assert_eq!(example.call(credential, "PUT", "/tenants/other", "{}").0, 403);

    example.process.tell("");
    assert!(example.process.wait().status.success());
    fs::remove_file(state).unwrap();
}
