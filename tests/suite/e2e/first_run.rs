//! The five commands from an empty server to a public HTTPS URL, against Pebble.
#![allow(clippy::unwrap_used, reason = "what a test does not expect fails it")]
#![cfg(target_os = "linux")]

use pico_support::e2e::{Pebble, Process, Runtime, Service, reserved_address, skip_without};
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

pico_support::once!(init_server_invite_login_and_http_give_a_trusted_url);

fn init_server_invite_login_and_http_give_a_trusted_url(on: &'static Runtime) {
    if Command::new("curl").arg("--version").output().is_err() {
        return skip_without("curl");
    }
    if !Command::new("unshare").args(["-rm", "true"]).status().is_ok_and(|it| it.success()) {
        return skip_without("namespaces");
    }
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join("first-run");
    _ = fs::remove_dir_all(&folder);
    for machine in ["ca", "server", "laptop"] {
        fs::create_dir_all(folder.join(machine)).unwrap();
    }
    let Some(pebble) = Pebble::start(on, &folder.join("ca"), Duration::from_hours(24)) else {
        return;
    };
    // Each command gets a hosts file in which the domain is this machine.
    fs::write(folder.join("hosts"), "127.0.0.1 localhost pico.test\n").unwrap();
    let pico = |machine: &str, args: &[&str]| {
        let mut command = Command::new("unshare");
        command.args(["-rm", "sh", "-c", r#"mount --bind ../hosts /etc/hosts && exec "$@""#, "sh"]);
        command.arg(on.path()).args(args).current_dir(folder.join(machine));
        command.env("PICO_CONFIG_DIR", folder.join(machine).join("config")).env("NO_COLOR", "1");
        Process::start(args[0], &mut command)
    };
    let finish = |process: Process| {
        let ended = process.wait();
        assert!(ended.status.success(), "{ended:?}");
        ended.stdout.join("\n")
    };

    let [https, http, dns] = [(); 3].map(|()| reserved_address());
    pebble.network.route(vec![http], vec![dns]);
    let flags = [
        format!("--acme.directory={}", pebble.directory),
        format!("--acme.root-cas={}", pebble.directory_ca.display()),
        format!("--issuer-ca={}", pebble.root.display()),
        format!("--proxy.bind-addr={https}"),
        format!("--proxy.redirect-addr={http}"),
        format!("--acme.dns.bind-addr={dns}"),
        format!("--upstream.bind-addr={}", reserved_address()),
        format!("--admin.bind-addr={}", reserved_address()),
        format!("--gossip.bind-addr={}", reserved_address()),
    ];
    let init = ["init", "pico.test", "--accept-terms", "--address=127.0.0.1"];
    let init: Vec<&str> = init.into_iter().chain(flags.iter().map(String::as_str)).collect();
    assert!(finish(pico("server", &init)).contains("_acme-challenge.pico.test"));
    let mut server = pico("server", &["server", "--config", "pico.yaml"]);
    for name in ["\"pico.test\"", "\"*.pico.test\""] {
        let is_installed =
            |line: &str| line.contains("certificate installed") && line.contains(name);
        server.wait_for(name, |line| is_installed(line).then_some(()));
    }
    let invite = finish(pico("server", &["invite", "alice"]));
    finish(pico("laptop", &["login", &invite]));
    let service = Service::start("hello");
    let mut agent = pico("laptop", &["http", &service.target(), "--public"]);
    let url = agent.wait_for("the URL", |line| {
        line.split_whitespace().find(|word| word.starts_with("https://alice-")).map(String::from)
    });

    let mut curl = Command::new("curl");
    curl.args(["-q", "--silent", "--show-error", "--noproxy", "*", "--connect-to", "::127.0.0.1:"]);
    curl.arg("--cacert").arg(&pebble.root).arg("--capath").arg(folder.join("laptop")).arg(&url);
    assert_eq!(finish(Process::start("curl", &mut curl)), "hello");
    assert_eq!(pebble.issued(), 2);
}
