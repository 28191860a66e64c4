//! Jobs that have only an invite in a variable, and no profile.

use super::{Machine, Run};
use pico_support::e2e::{Client, Process, Runtime, Service, skip_without};
use std::fs;
use std::path::Path;
use std::process::Command;

pico_support::once!(
    invite_in_a_variable_supplies_the_url_the_token_and_the_ca,
    ca_of_an_invite_is_trusted_only_for_its_server,
    documented_script_waits_for_the_url_or_fails,
);

fn start(job: &Machine, arguments: &str, variable: (&str, &str)) -> Process {
    let mut command = job.command(arguments);
    command.env_remove("PICO_CONFIG_DIR").env_remove("XDG_CONFIG_HOME").env_remove("HOME");
    Process::start("pico", command.env(variable.0, variable.1))
}

fn wait_for(process: &mut Process, text: &str) {
    process.wait_for(text, |line| line.contains(text).then_some(()));
}

fn invite_in_a_variable_supplies_the_url_the_token_and_the_ca(on: &'static Runtime) {
    let [host, job] = ["ci-host", "ci-job"].map(|name| Machine::new(on, name));
    let (_server, service) = (host.serve("localhost", ""), Service::start("shop"));
    let invite = host.run("invite alice").ok();
    let arguments = format!("tcp {} --name db", service.target());
    let mut agent = start(&job, &arguments, ("PICO_CONNECT_TOKEN", &invite));
    wait_for(&mut agent, " online ");
    let mut forward = start(&job, "forward alice-db 127.0.0.1:0", ("PICO_TOKEN", &invite));
    let address = forward.wait_for("the port", |line| {
        line.split('"').filter(|_| line.contains("\"forwarding\"")).find_map(|it| it.parse().ok())
    });
    assert_eq!(Client::connect(address).call("GET", "/", "-", "").text(), "shop");
    agent.terminate();
    assert_eq!(agent.wait().stderr, [""; 0]);
    assert_eq!(fs::read_dir(&job.directory).unwrap().count(), 0);
}

fn ca_of_an_invite_is_trusted_only_for_its_server(on: &'static Runtime) {
    let [host, job] = ["ci-ca-host", "ci-ca-job"].map(|name| Machine::new(on, name));
    let server = host.serve("localhost", "");
    let invite = host.run("invite alice").ok();
    let (variable, port) = (("PICO_CONNECT_TOKEN", &*invite), server.proxy.port());

    let mut agent =
        start(&job, &format!("http https://localhost:{port} --name a --public --json"), variable);
    wait_for(&mut agent, "\"online\"");
    assert_eq!(server.client().call("GET", "/", "alice-a", "").status, 502);
    wait_for(&mut agent, "certificate_untrusted");

    let other =
        format!("--connect.url https://127.0.0.1:{port} --connect.tls.server-name localhost");
    let mut agent = start(&job, &format!("http {port} {other}"), variable);
    wait_for(&mut agent, "another URL");
    wait_for(&mut agent, "unknown issuer");
}

fn documented_script_waits_for_the_url_or_fails(on: &'static Runtime) {
    if Command::new("jq").arg("--version").output().is_err() {
        return skip_without("jq");
    }
    let [host, job] = ["ci-script-host", "ci-script-job"].map(|name| Machine::new(on, name));
    let (server, service) = (host.serve("localhost", ""), Service::start("shop"));
    let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/agent.md");
    let page = fs::read_to_string(page).unwrap();
    let section = page.split("\n## ").find(|it| it.contains("PICO_CONNECT_TOKEN")).unwrap();
    let lines: Vec<_> = section.lines().filter_map(|line| line.strip_prefix("    ")).collect();
    let script = lines.join("\n").replace("pico http 3000", "\"$PICO\" http \"$SERVICE\"");
    let run = |invite: &str| {
        let mut shell = Command::new("sh");
        shell.args(["-ec", &format!("{script}\necho \"$url\"")]).current_dir(&job.directory);
        shell.env("PICO", on.path()).env("SERVICE", service.target()).env("NO_PROXY", "*");
        Run::of(
            shell.env("PICO_CONFIG_DIR", job.path("none")).env("PICO_CONNECT_TOKEN", invite),
            "",
        )
    };
    let invite = host.run("invite alice").ok();
    assert_eq!(run(&invite[..100]).code, Some(1));
    let url = run(&invite).ok();
    let end = format!(".localhost:{}\n", server.proxy.port());
    assert!(url.starts_with("https://alice-") && url.ends_with(&end), "{url}");
}
