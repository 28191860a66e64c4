//! The flags and commands of ngrok.
#![cfg(unix)]
#![allow(clippy::unwrap_used, reason = "a failed unwrap fails the test")]

use pico_support::e2e::{Process, Runtime, Scripted, Server, Service, dead_address};
use std::fs;
use std::path::Path;

pico_support::once!(
    equivalent_flags_take_effect,
    authtoken_is_presented_to_the_server,
    file_url_serves_a_folder,
    other_flags_and_commands_are_errors_that_name_the_alternative,
);

fn expose(on: &Runtime, server: &Server, arguments: &str) -> Process {
    let arguments = format!("http {arguments} --connect.url http://{}", server.upstream);
    let mut agent = on.run(&arguments.split(' ').collect::<Vec<_>>());
    agent.wait_for("the endpoint", |line| line.contains(" online ").then_some(()));
    agent
}

fn equivalent_flags_take_effect(on: &'static Runtime) {
    let (server, service) = (Server::start(on, &[]), Service::start("one"));
    let target = service.target();
    let flags = "--subdomain=shop --host-header=app.test --inspect=false --log-level info \
                 --log-format=json --cidr-allow 192.0.2.0/24,127.0.0.0/8";
    let mut agent = expose(on, &server, &format!("{flags} {target}"));
    let head = server.client().call("GET", "/head", "shop", "").text();
    assert!(head.contains("host: app.test"), "{head}");
    agent.wait_for("the log", |line| line.contains(r#""path":"/head""#).then_some(()));

    let _agent =
        expose(on, &server, &format!("{target} --subdomain far --cidr-allow 192.0.2.0/24"));
    assert_eq!(server.client().call("GET", "/", "far", "").status, 403);
    let _agent = expose(on, &server, &format!("{target} --subdomain no --cidr-deny 127.0.0.0/8"));
    assert_eq!(server.client().call("GET", "/", "no", "").status, 403);
}

fn authtoken_is_presented_to_the_server(on: &'static Runtime) {
    let server = Scripted::start();
    let (service, url) = (dead_address().to_string(), format!("http://{}", server.address));
    let _agent = on.run(&["tcp", &service, "--authtoken", "hush", "--connect.url", &url]);
    assert_eq!(server.accept().next_head().get("authorization"), Some("Bearer hush"));
}

fn file_url_serves_a_folder(on: &'static Runtime) {
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR")).join("ngrok site");
    fs::create_dir_all(&folder).unwrap();
    fs::write(folder.join("index.html"), "hello").unwrap();
    let server = Server::start(on, &[]);
    let url = format!("file://{}", folder.display()).replace(' ', "%20");
    let _agent = expose(on, &server, &format!("{url} --name site"));
    assert_eq!(server.client().call("GET", "/", "site", "").text(), "hello");
}

fn other_flags_and_commands_are_errors_that_name_the_alternative(on: &'static Runtime) {
    for (arguments, alternative) in [
        ("http 1 --url https://shop.example.com", "--name shop "),
        ("http --domain=shop.example.com 1", "--name shop "),
        ("http 1 --hostname shop.example.com", "pico domain add"),
        ("http 1 --url https://hush.x@example.com", "--name NAME "),
        ("http 1 --url", "--connect.url"),
        ("http 1 --oauth google", "--allow"),
        ("http 1 --oauth-allow-domain=example.com", "--allow '*@"),
        ("http 1 --oidc-client-secret=hush", "--allow"),
        ("http 1 --region eu", "--profile"),
        ("http 1 --log stdout", "--json"),
        ("http 1 --traffic-policy-file policy.yml", "pico rule set"),
        ("http file://example.com/site", "./public"),
        ("tcp 1 --remote-addr 1.tcp.example.com:20000", "--public-port"),
        ("agent http a 1 --host-header=rewrite", "--service.host-header"),
        ("agent start --all", "all listeners"),
        ("config add-authtoken hush", "pico login"),
        ("start --all", "pico agent start"),
        ("tls 443", "pico tcp"),
        ("diagnose", "pico doctor"),
        ("http 1 --insecure", "--service.tls.root-cas"),
        ("http 1 --password hush", "--basic-auth"),
        ("http Cargo.toml", "is a file"),
        ("http 1 --service.tls.insecure-skip-verify", "https://"),
        ("http git 3000", "--name"),
        ("stop", "pico service stop"),
        ("3000", "pico http 3000"),
        ("./public", "pico http"),
    ] {
        let mut command = on.command();
        command
            .args(arguments.split(' '))
            .env("PICO_CONNECT_URL", format!("http://{}", dead_address()));
        let ended = Process::start("pico", &mut command).wait();
        let [error] = &ended.stderr[..] else { panic!("{arguments}: {ended:?}") };
        assert!(error.contains(alternative) && !error.contains("hush"), "{arguments}: {error}");
        assert_eq!(ended.status.code(), Some(2), "{arguments}");
    }
}
