//! Short names, `PICO_TOKEN`, and an admin who is away from the admin port (`spec/profiles.md`).

use super::{Machine, Run};
use pico_support::e2e::{Client, Process, Runtime, Server, Service, dead_address};
use std::fs;

pico_support::once!(
    short_name_applies_only_where_the_exact_name_is_refused,
    token_variable_goes_only_to_its_own_server,
    admin_without_the_admin_port_has_self_service,
    empty_secret_and_mistaken_subcommand_are_reported,
);

fn serve(on: &'static Runtime, name: &str) -> (Machine, Server, Machine) {
    let [host, laptop] = ["host", "laptop"].map(|role| Machine::new(on, &format!("{name}-{role}")));
    let mut server = host.serve("localhost", "state-dir: state\nproxy.tenant-api: true");
    server.process.wait_for("readiness", |line| line.contains(r#""ready""#).then_some(()));
    (host, server, laptop)
}

fn start_agent(machine: &Machine, arguments: &str) -> Process {
    let mut agent = machine.start(arguments);
    agent.wait_for("a tunnel", |line| line.contains(" online ").then_some(()));
    agent
}

fn short_name_applies_only_where_the_exact_name_is_refused(on: &'static Runtime) {
    let (host, _server, laptop) = serve(on, "short");
    laptop.log_in(&host, "alice");
    let service = Service::start("own");
    let file = format!("listeners: [{{endpoint: db, protocol: tcp, addr: '{}'}}]", service.address);
    fs::write(laptop.path("agent.yaml"), file).unwrap();
    let _agent = start_agent(&laptop, "agent start --config agent.yaml");
    let request = "GET / HTTP/1.1\r\nhost: a\r\n\r\n";
    assert!(Run::of(&mut laptop.command("forward db --stdio"), request).out.contains("own"));
    for command in ["status endpoints db --json", "status history db", "explain db"] {
        assert!(laptop.run(command).ok().contains("alice-db"), "{command}");
    }
    assert!(laptop.run("rule set web --methods GET").ok().contains("alice-web"));
    assert!(!host.run("rule set web --methods GET --yes").ok().contains("alice-web"));
    assert!(host.run("status history alice").ok().contains("alice-db"));
    assert!(laptop.run("agent tcp db 1").out.contains("did you mean alice-db?"));
}

fn token_variable_goes_only_to_its_own_server(on: &'static Runtime) {
    let (host, server, job) = serve(on, "variable");
    let invite = host.run("invite alice").ok();
    let token = host.run("credential create alice --endpoint alice-db").ok();
    let run =
        |arguments: &str, value: &str| Run::of(job.command(arguments).env("PICO_TOKEN", value), "");
    let own = format!("status --url https://localhost:{}", server.proxy.port());
    for command in ["status", &own] {
        assert!(run(command, &invite).ok().contains("Tenant alice"), "{command}");
    }
    let other = run(&format!("status --url http://{}", server.admin), &invite);
    assert!(other.code == Some(1) && other.err.contains("PICO_TOKEN is not used"), "{other:?}");

    let doctor = format!("doctor --url http://{}", server.upstream);
    assert!(run(&doctor, &token).ok().contains("recognizes the token"));
    assert_eq!(run(&doctor, &token[..token.len() - 5]).code, Some(1));
    run(&doctor, &invite).refused("PICO_TOKEN");
}

fn admin_without_the_admin_port_has_self_service(on: &'static Runtime) {
    let (host, server, laptop) = serve(on, "away");
    let invite =
        host.run(&format!("invite ops --admin --admin-url http://{}", dead_address())).ok();
    Run::of(&mut laptop.command("login"), &invite).ok();
    assert!(laptop.run("status").ok().contains("Tenant ops"));
    laptop.run("rule set ops-web --methods GET").ok();
    assert!(laptop.run("rule show web").ok().contains("ops-web"));
    for command in ["tenant create acme", "backup all.backup", "rule set acme --methods GET"] {
        let run = laptop.run(command);
        assert!(run.code == Some(1) && run.err.contains("ssh -L"), "{command}: {run:?}");
    }
    // The system's resolver need not know the names below `localhost`.
    let profile = laptop.path("config/profiles/ops@localhost.json");
    let without_wildcard = fs::read_to_string(&profile).unwrap().replace("public_url", "unused");
    fs::write(profile, without_wildcard).unwrap();
    assert!(laptop.run("doctor").ok().contains("ssh -L"));

    let mut dashboard = Client::connect(server.proxy);
    let header = format!("authorization: Bearer {}\r\n", invite.trim());
    dashboard.head("GET", "/pico/v1/api/whoami", "-", &header);
    assert!(dashboard.response("GET").text().contains(r#""scope": "manage""#));
}

fn empty_secret_and_mistaken_subcommand_are_reported(on: &'static Runtime) {
    let job = Machine::new(on, "empty-secret");
    let run = Run::of(job.command("config show agent").env("PICO_CONNECT_TOKEN", ""), "");
    assert!(run.code == Some(0) && run.err.contains("PICO_CONNECT_TOKEN"), "{run:?}");
    let run = job.run("invite list");
    assert!(run.code == Some(1) && run.err.contains("pico tenant list"), "{run:?}");
}
