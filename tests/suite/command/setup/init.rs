//! `pico init`.

use super::{Machine, Run, setting};
use pico_sim::init;
use pico_support::e2e::{Runtime, configure_network, hide_profiles};
use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};
use std::fs::{self, File};
use std::io::Write as _;
use std::process::Command;

pico_support::once!(
    a_tilde_in_a_path_is_the_home_directory,
    cert_server_prints_the_line_for_an_existing_configuration,
    the_configuration_is_valid_and_secure_from_any_directory,
    nothing_is_written_if_terms_are_not_accepted_or_input_is_invalid,
    nothing_is_written_if_the_server_would_refuse_it,
    directory_with_capitals_and_digits_is_accepted,
    dns_command_can_be_installed_later,
    ephemeral_public_ports_cause_a_warning,
    no_file_is_overwritten,
    simulator_runs_the_written_configuration,
    nat_and_a_public_ipv6_address_are_detected,
    advice_in_a_container_has_no_service_and_no_forwarding,
    server_reads_the_configuration_in_its_working_directory,
    private_acme_ca_without_the_issuer_ca_flag_causes_a_warning,
    security_level_is_accepted_and_not_written,
    interactive_prompt_accepts_the_terms_only_on_yes,
);

const INIT: &str =
    "init example.com --address 203.0.113.7 --acme.dns.bind-addr :53 --web-server none";

fn the_configuration_is_valid_and_secure_from_any_directory(on: &'static Runtime) {
    let machine = Machine::new(on, "init");
    let mut init = machine.command(
        "init Example.COM. --accept-terms --address 203.0.113.7 --address 2001:db8::7 \
         --acme.dns.bind-addr :53 --email ops@example.com --web-server none --dir",
    );
    let out = Run::of(init.arg("a \"b\" #c"), "").ok();
    let lines: Vec<_> = out.lines().map(|it| it.split_whitespace().collect::<Vec<_>>()).collect();
    for record in [
        ["example.com.", "A", "203.0.113.7"],
        ["*.example.com.", "AAAA", "2001:db8::7"],
        ["_acme-challenge.example.com.", "NS", "example.com."],
    ] {
        assert!(lines.contains(&record.to_vec()), "{record:?}: {out}");
    }
    let keys = ["tokens.keys", "cluster.keys"].map(|name| format!("a \"b\" #c/{name}"));
    assert_eq!(keys.each_ref().map(|name| machine.mode(name)), [0o600; 2]);
    let [tokens, cluster] = keys.map(|name| machine.path(&name));
    assert_ne!(fs::read(&tokens).unwrap(), fs::read(&cluster).unwrap());

    let mut show = machine.command("config show server --json --config");
    let show = Run::of(show.arg(tokens.with_file_name("pico.yaml")).current_dir("/"), "");
    assert_eq!(show.err, "", "the configuration must cause no warning");
    for (key, value) in [
        ("acme.domains", "example.com, *.example.com"),
        ("acme.email", "ops@example.com"),
        ("proxy.bind-addr", ":443"),
        ("proxy.redirect-addr", ":80"),
        ("proxy.public-url", "https://*.example.com"),
        ("proxy.agents", "true"),
        ("upstream.bind-addr", "127.0.0.1:8002"),
        ("upstream.auth.keys-file", tokens.to_str().unwrap()),
        ("admin.auth.keys-file", tokens.to_str().unwrap()),
        ("cluster.keys-file", cluster.to_str().unwrap()),
    ] {
        assert_eq!(setting(&show.out, key)[0], value);
    }
}

fn simulator_runs_the_written_configuration(on: &'static Runtime) {
    let machine = Machine::new(on, "init-simulated");
    machine.run(init::COMMAND).ok();
    let path = machine.path("pico.yaml");
    let directory = path.parent().unwrap().to_str().unwrap();
    let written = fs::read_to_string(&path).unwrap().replace(directory, init::DIRECTORY);
    assert_eq!(written, init::FILE, "update tests/init/pico.yaml");
}

fn nothing_is_written_if_terms_are_not_accepted_or_input_is_invalid(on: &'static Runtime) {
    let machine = Machine::new(on, "init-refused");
    Run::of(&mut machine.command(INIT), "\nyes\n").refused("--accept-terms");
    for domain in ["*.example.com", "https://example.com", "203.0.113.7", "a..b", "a\"b.com"] {
        machine.run(&format!("init {domain} --accept-terms")).refused("DOMAIN");
    }
    for (flag, value) in [
        ("--email", "nobody"),
        ("--proxy.bind-addr", "443"),
        ("--proxy.bind-addr", ":0"),
        ("--acme.directory", "http://ca.test/dir"),
        ("--acme.root-cas", "missing.pem"),
        ("--issuer-ca", "missing.pem"),
        ("--acme.dns.command", "also"),
        ("--dir", "${HOME}"),
    ] {
        machine.run(&format!("{INIT} --accept-terms {flag} {value}")).refused(flag);
    }
    assert_eq!(fs::read_dir(&machine.directory).unwrap().count(), 0);
}

fn nothing_is_written_if_the_server_would_refuse_it(on: &'static Runtime) {
    let machine = Machine::new(on, "init-conflict");
    for flags in ["--ports 443", "--ports 20001 --admin.bind-addr 127.0.0.1:20001"] {
        let run = machine.run(&format!("{INIT} --accept-terms --dir new {flags}"));
        assert!(!run.refused("proxy.ports").contains("pico.yaml"));
    }
    assert_eq!(fs::read_dir(&machine.directory).unwrap().count(), 0);
}

fn directory_with_capitals_and_digits_is_accepted(on: &'static Runtime) {
    let machine = Machine::new(on, "init-capitals");
    // The repetition keeps the share of capitals high, wherever the clone is.
    let directory = "SSD1/AppData/NAS/".repeat(9);
    machine.run(&format!("{INIT} --accept-terms --dir {directory}")).ok();
    machine.run(&format!("config check {directory}pico.yaml")).ok();
}

fn dns_command_can_be_installed_later(on: &'static Runtime) {
    let run = Machine::new(on, "init-hook").run(
        "init example.com --accept-terms --address 127.0.0.1 --web-server none \
         --acme.dns.command ./hook",
    );
    assert!(run.code == Some(0) && run.err.contains("acme.dns.command"), "{run:?}");
}

fn cert_server_prints_the_line_for_an_existing_configuration(on: &'static Runtime) {
    let machine = Machine::new(on, "init-cert");
    machine.init("example.com").ok();
    let output = machine.run("cert server example.com *.example.com").ok();
    assert!(!output.contains("pico agent") && output.contains("upstream"), "{output}");
    let line = output.lines().find(|line| line.contains("tls:")).expect("a line for the file");
    fs::write(machine.path("pico.yaml"), format!("proxy:\n{line}\n")).unwrap();
    machine.run("config check pico.yaml").ok();
}

fn private_acme_ca_without_the_issuer_ca_flag_causes_a_warning(on: &'static Runtime) {
    for (more, warns) in [("", true), ("--issuer-ca root.pem", false)] {
        let machine = Machine::new(on, "init-ca");
        machine.run("cert server ca.test").ok();
        fs::rename(machine.path("ca.pem"), machine.path("root.pem")).unwrap();
        let ca = "--acme.directory https://ca.test/dir --acme.root-cas root.pem";
        for command in [&format!("{INIT} --accept-terms {ca} {more}"), "invite alice"] {
            let run = machine.run(command);
            assert_eq!((run.code, run.err.contains("--issuer-ca")), (Some(0), warns), "{run:?}");
        }
        assert_eq!(
            machine.run("config check --config pico.yaml").ok(),
            machine.run("config check pico.yaml").ok()
        );
    }
}

fn nat_and_a_public_ipv6_address_are_detected(on: &'static Runtime) {
    if !configure_network(&[
        "address add 10.0.0.7 dev lo",
        "route add default dev lo src 10.0.0.7",
        "address add 2001:db8::7/64 dev lo nodad",
        "route add local 2001:db8::1 dev lo",
    ]) {
        return;
    }
    let out = Machine::new(on, "init-nat").run("init example.com --accept-terms").ok();
    let out = out.split_whitespace().collect::<Vec<_>>().join(" ");
    for text in ["*.example.com. A <", "*.example.com. AAAA 2001:db8::7", "NAT", "to 10.0.0.7"] {
        assert!(out.contains(text), "{text}: {out}");
    }
}

fn advice_in_a_container_has_no_service_and_no_forwarding(on: &'static Runtime) {
    if !configure_network(&["address add 172.18.0.2 dev lo", "route add default dev lo"]) {
        return;
    }
    let machine = Machine::new(on, "init-container");
    // The empty directory hides the host's systemd.
    let script = r#"mount -t tmpfs none /run && exec "$0" init example.com --accept-terms"#;
    let mut command = Command::new("unshare");
    command.args(["--mount", "--pid", "--fork", "sh", "-c", script]).arg(on.path());
    let out = Run::of(hide_profiles(command.current_dir(&machine.directory)), "").ok();
    assert!(out.contains("Publish these ports") && out.contains("docker exec"), "{out}");
    for wrong in ["service install", "172.18.0.2", "setcap"] {
        assert!(!out.contains(wrong), "{wrong}: {out}");
    }
}

fn server_reads_the_configuration_in_its_working_directory(on: &'static Runtime) {
    let machine = Machine::new(on, "init-found");
    machine.init("example.com").ok();
    machine.start("server").wait_for("the file", |line| line.contains("pico.yaml").then_some(()));
    let requires_tokens = |flags: &str| {
        let shown = machine.run(&format!("config show server --json {flags}")).ok();
        setting(&shown, "upstream.auth.keys-file")[1] != "default"
    };
    assert!(requires_tokens("") && !requires_tokens("--config /dev/null"));
    let written = fs::read_to_string(machine.path("pico.yaml")).unwrap();
    for stray in ["listeners: [{endpoint: a, addr: 1}]", "token-file: t"] {
        fs::write(machine.path("pico.yaml"), format!("{written}\n{stray}")).unwrap();
        machine.run("config show server").refused("pico.yaml");
    }
    #[cfg(unix)]
    {
        let other = Machine::new(on, "init-link");
        std::os::unix::fs::symlink("missing", other.path("pico.yaml")).unwrap();
        other.run("config show server").refused("pico.yaml");
    }
    fs::write(machine.path("pico.yaml"), "listeners: [{endpoint: a, addr: 1}]").unwrap();
    assert!(!requires_tokens(""));
    fs::write(machine.path("pico.yaml"), "upstream: [").unwrap();
    machine.run("config show server").refused("pico.yaml");
}

fn ephemeral_public_ports_cause_a_warning(on: &'static Runtime) {
    let Ok(range) = fs::read_to_string("/proc/sys/net/ipv4/ip_local_port_range") else { return };
    let ports = range.split_whitespace().collect::<Vec<_>>().join("-");
    let run = Machine::new(on, "init-ephemeral").run(&format!(
        "init example.com --accept-terms --address 203.0.113.7 --web-server none --ports {ports}"
    ));
    assert!(run.code == Some(0) && run.err.contains("ephemeral"), "{run:?}");
}

fn no_file_is_overwritten(on: &'static Runtime) {
    for name in ["pico.yaml", "tokens.keys", "cluster.keys"] {
        let machine = Machine::new(on, "init-again");
        fs::write(machine.path(name), "mine").unwrap();
        machine.run(&format!("{INIT} --accept-terms")).refused(name);
        assert_eq!(fs::read_to_string(machine.path(name)).unwrap(), "mine");
        assert_eq!(fs::read_dir(&machine.directory).unwrap().count(), 1);
    }
}

fn security_level_is_accepted_and_not_written(on: &'static Runtime) {
    for level in 1..=3 {
        let machine = Machine::new(on, "init-level");
        machine.run(&format!("{INIT} --accept-terms --security-level {level}")).ok();
        assert!(!fs::read_to_string(machine.path("pico.yaml")).unwrap().contains("security-level"));
    }
}

fn interactive_prompt_accepts_the_terms_only_on_yes(on: &'static Runtime) {
    for (answers, code) in
        [("\n\n", 2), ("\nno\n", 2), ("nobody\nme@example.com\nY\n", 0), ("me@example.com\ny\n", 0)]
    {
        let machine = Machine::new(on, "init-terminal");
        let terminal = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC);
        let mut terminal = File::from(terminal.unwrap());
        grantpt(&terminal).and_then(|()| unlockpt(&terminal)).unwrap();
        let name = ptsname(&terminal, Vec::new()).unwrap().into_string().unwrap();
        let open = || File::options().read(true).write(true).open(&name).unwrap();
        let mut command = machine.command(INIT);
        command.stdin(open()).stderr(open());
        terminal.write_all(answers.as_bytes()).unwrap();
        assert_eq!(command.output().unwrap().status.code(), Some(code), "{answers}");
        let written = fs::read_to_string(machine.path("pico.yaml")).ok();
        assert_eq!(
            written.map(|text| text.contains("me@example.com")),
            (code == 0).then_some(true)
        );
    }
}

fn a_tilde_in_a_path_is_the_home_directory(on: &'static Runtime) {
    let host = Machine::new(on, "tilde");
    let run = |line| super::Run::of(host.command(line).env("HOME", host.path("home")), "");
    run("init pico.test --web-server caddy --address 127.0.0.1 --dir=~/server").ok();
    fs::write(host.path("home/users"), "ann:sesame\n").unwrap();
    let listeners = "listeners:\n- { endpoint: a, addr: ~/server, access.users-file: ~/users }\n";
    fs::write(host.path("home/agent.yaml"), listeners).unwrap();
    let check = run("config check ~/agent.yaml");
    assert!(check.code == Some(0) && !check.err.contains("warning"), "{check:?}");
    let json = run("config show server --config=~/server/pico.yaml --state-dir=~/s --json").ok();
    assert_eq!(super::setting(&json, "state-dir")[0], host.path("home/s").to_str().unwrap());
    assert!(!host.path("~").exists());
}
