//! `pico service`, with a temporary root and stubs of the managers' programs (`spec/service.md`).

use super::profiles::{sample_invite, with_sample};
use super::{Machine, Run};
use pico_sim::e2e::{Process, Runtime, Server, Service, skip_without, until};
use serde_json::{Value, json};
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;
use std::{fs, io};

pico_sim::once!(
    an_agent_is_installed_listed_and_removed_as_a_user_service,
    the_server_of_init_gets_the_sandbox_of_the_packaged_unit,
    the_sandbox_allows_exporting_certificates,
    secrets_reach_only_the_private_file,
    special_characters_are_escaped_for_systemd,
    special_characters_are_escaped_for_launchd,
    invalid_commands_install_nothing,
    foreign_units_are_never_changed,
    a_changed_service_requires_replace,
    failures_of_the_manager_are_reported,
    sudo_uses_the_account_and_the_login_of_its_user,
    dry_run_prints_the_steps_of_every_manager_and_changes_nothing,
    a_supervised_agent_keeps_its_password_and_drains,
);

const USER_UNITS: &str = "home/.config/systemd/user";
const SYSTEM_UNITS: &str = "root/etc/systemd/system";
const SPECIAL: &str = "a b%h $HOME & <c> \"d\" 'e' \\f";

/// A machine on which a user is logged in, and on which `PATH` has no real service manager.
struct Host(Machine);

impl Host {
    fn new(on: &'static Runtime, name: &str) -> Self {
        let host = Self(with_sample(on, &format!("service-{name}")));
        fs::create_dir(host.0.path("bin")).unwrap();
        for program in ["systemctl", "loginctl", "launchctl", "getent"] {
            link_stub(&host.0.path("bin").join(program));
        }
        symlink("/bin/mkdir", host.0.path("bin/mkdir")).unwrap();
        host.write("bin/systemctl.out", "ActiveState=active\n");
        host.write("bin/launchctl.out", "\tstate = running\n");
        host
    }

    /// Returns `pico service` with space-separated arguments, for systemd unless they name launchd.
    fn command(&self, arguments: &str) -> Command {
        let (verb, rest) = arguments.split_once(' ').unwrap_or((arguments, ""));
        let mut command = self.0.command(&format!("service {verb} --root"));
        command.arg(self.0.path("root"));
        command.args((!rest.contains("--manager")).then_some("--manager=systemd"));
        command.args(rest.split_whitespace()).env_clear().env("USER", "tester");
        for (name, path) in [("PATH", "bin"), ("HOME", "home"), ("PICO_CONFIG_DIR", "config")] {
            command.env(name, self.0.path(path));
        }
        command
    }

    fn run(&self, arguments: &str) -> Run {
        Run::of(&mut self.command(arguments), "")
    }

    fn read(&self, file: &str) -> String {
        fs::read_to_string(self.0.path(file)).unwrap()
    }

    fn write(&self, file: &str, text: &str) {
        fs::create_dir_all(self.0.path(file).parent().unwrap()).unwrap();
        fs::write(self.0.path(file), text).unwrap();
    }

    /// Returns the verbs of the calls that have changed something since the last use.
    fn changes(&self) -> Vec<String> {
        let calls = fs::read_to_string(self.0.path("bin/calls")).unwrap_or_default();
        self.write("bin/calls", "");
        let verbs =
            calls.lines().filter_map(|it| it.split(' ').skip(1).find(|it| !it.starts_with('-')));
        verbs.filter(|it| !["show", "print"].contains(it)).map(String::from).collect()
    }

    #[track_caller]
    fn assert_untouched(&self) {
        assert!(!self.0.path("root").exists() && !self.0.path("home").exists());
        assert_eq!(self.changes(), [""; 0]);
    }

    /// Checks a unit with systemd's own parser, and returns its text.
    fn verified(&self, units: &str, name: &str) -> String {
        let file = format!("{units}/{name}.service");
        let mut verify = Command::new("systemd-analyze");
        match verify.args(["verify", "--man=no"]).arg(self.0.path(&file)).output() {
            Ok(output) => {
                // Other units of this machine may have warnings, and old versions lack some keys.
                let messages = String::from_utf8_lossy(&output.stderr);
                let mut own = messages.lines().filter(|line| line.contains(name));
                assert!(own.all(|line| line.contains("Unknown key")), "{messages}");
            }
            Err(_) => skip_without("systemd-analyze"),
        }
        self.read(&file)
    }
}

/// Makes `path` a program that records its calls.
pub(super) fn link_stub(path: &Path) {
    symlink(Path::new(env!("CARGO_MANIFEST_DIR")).join("command/setup/stub.sh"), path).unwrap();
}

#[track_caller]
fn value<'a>(unit: &'a str, key: &str) -> &'a str {
    unit.lines().find_map(|line| line.strip_prefix(key)?.strip_prefix('=')).unwrap()
}

fn an_agent_is_installed_listed_and_removed_as_a_user_service(on: &'static Runtime) {
    let host = Host::new(on, "user");
    assert_eq!(host.run("status --json").ok(), "[]\n");
    let out = host.run("install --user http 3000 --name shop").ok();
    assert!(out.contains("https://alice-shop.example.com"), "{out}");
    assert_eq!(host.changes(), ["daemon-reload", "enable", "enable-linger", "restart"]);
    let unit = host.verified(USER_UNITS, "pico-shop");
    let arguments = " http --name=shop 3000 --profile=alice@example.com";
    assert!(value(&unit, "ExecStart").ends_with(arguments), "{unit}");
    let values = ["WorkingDirectory", "Restart", "WantedBy"].map(|key| value(&unit, key));
    assert_eq!(values, ["/", "always", "default.target"]);

    host.run("install tcp 22 --user --grace-period 5m").ok();
    assert_eq!(value(&host.verified(USER_UNITS, "pico-tcp-22"), "TimeoutStopSec"), "315s");
    host.run("install --user forward db 15432").ok();
    let all: Vec<Value> = serde_json::from_str(&host.run("status --json").ok()).unwrap();
    let names: Vec<_> = all.iter().map(|it| it["name"].as_str().unwrap()).collect();
    assert_eq!(names, ["pico-forward-db", "pico-shop", "pico-tcp-22"]);
    assert!(all.iter().all(|it| it["state"] == "running" && it["scope"] == "user"));
    host.run("status shop").ok();
    host.write("bin/systemctl.out", "ActiveState=inactive\n");
    assert_eq!(host.run("status pico-shop.service").code, Some(1));

    host.run("uninstall").refused("pico-tcp-22");
    host.run("uninstall ../../x").refused("service name");
    host.changes();
    host.run("uninstall shop").ok();
    assert_eq!(host.changes(), ["stop", "disable", "daemon-reload"]);
    assert!(!host.0.path(USER_UNITS).join("pico-shop.service").exists());
    host.run("status shop").refused("no service is named pico-shop");
    assert!(host.run("status").ok().contains("pico-tcp-22"));
}

fn the_server_of_init_gets_the_sandbox_of_the_packaged_unit(on: &'static Runtime) {
    let host = Host::new(on, "server");
    host.0.run("init example.com --accept-terms --address 203.0.113.7 --web-server none").ok();
    let start = fs::read_to_string("/proc/sys/net/ipv4/ip_unprivileged_port_start");
    if start.is_ok_and(|port| port.trim() == "1024") {
        host.run("install --user").refused("sudo");
    }
    host.run("install --system").ok();
    assert_eq!(host.changes(), ["daemon-reload", "enable", "restart"]);
    let unit = host.verified(SYSTEM_UNITS, "pico-server");
    assert!(value(&unit, "ExecStart").contains(host.0.path("pico.yaml").to_str().unwrap()));
    assert!(value(&unit, "ReadWritePaths").contains(host.0.path("state").to_str().unwrap()));
    assert_eq!(host.0.mode("state"), 0o700);
    let packaged = include_str!("../../../../docs/deploy/systemd/pico-server.service");
    let different = "# Desc Documentation User Environment ExecStart State Capability ProtectHome \
        PrivateTmp";
    for line in packaged.lines() {
        let is_different = different.split(' ').any(|start| line.starts_with(start));
        assert!(is_different || unit.lines().any(|own| own == line), "{line}: {unit}");
    }
    host.run("uninstall").ok();
    assert!(host.0.path("state").is_dir() && host.0.path("tokens.keys").is_file());
}

fn the_sandbox_allows_exporting_certificates(on: &'static Runtime) {
    let host = Host::new(on, "export");
    host.0.init("example.com").ok();
    let install = "install --system --dry-run server --acme.export-dir";
    host.run(&format!("{install} state/certificates")).ok();
    host.run(&format!("{install} exported")).refused("create it");
    fs::create_dir(host.0.path("exported")).unwrap();
    let out = host.run(&format!("{install} exported")).ok();
    let mut writable = out.lines().filter(|line| line.starts_with("ReadWritePaths="));
    assert!(writable.any(|line| line.contains("/exported")), "{out}");
}

fn secrets_reach_only_the_private_file(on: &'static Runtime) {
    let (host, invite) = (Host::new(on, "secrets"), sample_invite("full"));
    host.write("agent.yaml", "service.host-header: ${VIRTUAL_HOST}\n");
    let run = |flag: &str| {
        let mut command = host.command(&format!(
            "install --system {flag} --env EXTRA http 3000 --name a --config agent.yaml \
             --connect.token {invite} --basic-auth guest:s3cret\"$x"
        ));
        command.envs([("VIRTUAL_HOST", "s3cret.test"), ("EXTRA", "s3cret"), ("OTHER", "1")]);
        Run::of(command.env("https_proxy", "http://me:s3cret@127.0.0.1:9"), "").ok()
    };
    let directory = "root/etc/pico/services/pico-a";
    for public in [
        run("--dry-run"),
        run(""),
        host.run("status --json").ok(),
        host.read(&format!("{SYSTEM_UNITS}/pico-a.service")),
        host.read(&format!("{directory}/service.json")),
        host.read("bin/calls"),
    ] {
        assert!(!public.contains("s3cret") && !public.contains(&invite[..40]), "{public}");
    }
    let file = format!("{directory}/private/environment");
    assert_eq!([host.0.mode(&format!("{directory}/private")), host.0.mode(&file)], [0o700, 0o600]);
    let variables = host.read(&file);
    assert_eq!(value(&variables, "PICO_BASIC_AUTH"), r#""guest:s3cret\"\$x""#);
    assert!(value(&variables, "PICO_CONNECT_TOKEN").contains(&invite));
    for name in ["VIRTUAL_HOST", "EXTRA", "https_proxy"] {
        assert!(value(&variables, name).contains("s3cret"));
    }
    assert!(!variables.contains("OTHER"), "{variables}");
}

fn special_characters_are_escaped_for_systemd(on: &'static Runtime) {
    let host = Host::new(on, "special");
    host.write(&format!("{SPECIAL}/{SPECIAL}/index.html"), "");
    let mut command = host.command("install --system --service-name site http");
    command.arg(format!("./{SPECIAL}")).args(["--access-log.file", "access.log"]);
    Run::of(command.current_dir(host.0.path(SPECIAL)), "").ok();
    let unit = host.verified(SYSTEM_UNITS, "pico-site");
    let argument = r#" "./a b%%h $$HOME & <c> \"d\" 'e' \\f" "#;
    assert!(value(&unit, "ExecStart").contains(argument), "{unit}");
    assert!(value(&unit, "WorkingDirectory").ends_with(&SPECIAL.replace('%', "%%")), "{unit}");
    assert!(value(&unit, "ReadWritePaths").ends_with(r#"/a b%%h $HOME & <c> \"d\" 'e' \\f""#));
}

fn special_characters_are_escaped_for_launchd(on: &'static Runtime) {
    let host = Host::new(on, "launchd");
    let run = |arguments: &str| {
        let mut command = host.command(&format!("{arguments} --manager launchd --user"));
        Run::of(command.env("HOME", host.0.path(SPECIAL)), "").ok()
    };
    run("install tcp 22");
    assert_eq!(host.changes(), ["enable", "bootstrap"]);
    run("install tcp 22");
    assert_eq!(host.changes(), ["bootout", "enable", "bootstrap"]);
    let library = host.0.path(SPECIAL).join("Library");
    let plist = library.join("LaunchAgents/pico-tcp-22.plist");
    let convert = "import json, plistlib, sys; \
        json.dump(plistlib.load(open(sys.argv[1], 'rb')), sys.stdout)";
    if let Ok(output) = Command::new("python3").args(["-c", convert]).arg(&plist).output() {
        let parsed: Value = serde_json::from_slice(&output.stdout).unwrap();
        let directory = library.join("Application Support/Pico/services/pico-tcp-22");
        let program = on.path().canonicalize().unwrap();
        assert_eq!(parsed["ProgramArguments"], json!([program, "service", "run", directory]));
        assert_eq!([&parsed["KeepAlive"], &parsed["ExitTimeOut"]], [&json!(true), &json!(75)]);
    } else {
        skip_without("python3");
    }
    run("status tcp-22");
    run("uninstall");
    assert_eq!(host.changes(), ["bootout"]);
    assert!(!plist.exists());
}

fn invalid_commands_install_nothing(on: &'static Runtime) {
    let host = Host::new(on, "invalid");
    host.write("wrong.yaml", "proxy.bind-adr: :80\n");
    for (arguments, word) in [
        ("demo", "expected server"),
        ("http 70000", "65535"),
        ("http ./missing", "missing"),
        ("http 3000 --url x", "--connect.url"),
        ("http 3000 --profile other", "no profile"),
        ("http 3000 --basic-auth a:b --basic-auth c:d", "users-file"),
        ("http 3000 --connect.token-file /dev/stdin", "pipe"),
        ("http 3000 --private", "--allow"),
        ("http 3000 --service-name a/b", "service name"),
        ("http 3000 --env UNSET", "--env"),
        ("http 3000 --run-as nobody", "--run-as"),
        ("agent http 3000", "random"),
        ("agent start", "--config"),
        ("forward db", "PORT"),
        ("forward db --stdio", "--stdio"),
        ("--config wrong.yaml", "proxy.bind-addr"),
    ] {
        host.run(&format!("install --user {arguments}")).refused(word);
    }
    if !Path::new("/etc/pico/pico.yaml").exists() {
        host.run("install --user").refused("pico init");
    }
    let invite = sample_invite("full");
    assert!(!host.run(&format!("install --user http {invite}")).refused("").contains(&invite));
    let mut protected = host.command("install --user tcp 22");
    Run::of(protected.env("PICO_BASIC_AUTH", "a:b"), "").refused("PICO_BASIC_AUTH");
    host.0.run("logout").ok();
    host.run("install --user http 3000").refused("pico login");
    host.assert_untouched();
}

fn foreign_units_are_never_changed(on: &'static Runtime) {
    let host = Host::new(on, "foreign");
    let own = format!("{SYSTEM_UNITS}/pico-own.service");
    host.write(&own, "[Service]\n");
    host.write("root/usr/lib/systemd/system/pico-vendor.service", "[Service]\n");
    symlink("/dev/null", host.0.path(SYSTEM_UNITS).join("pico-masked.service")).unwrap();
    for name in ["own", "vendor", "masked"] {
        host.run(&format!("install --system --replace http 80 --name {name}"))
            .refused("--service-name");
    }
    host.write("root/etc/pico/services/pico-own/service.json", "");
    host.run("uninstall own").refused("not written by pico service");
    assert_eq!(host.read(&own), "[Service]\n");

    let packaged = include_str!("../../../../docs/deploy/systemd/pico-agent.service");
    host.write("root/usr/lib/systemd/system/pico-agent.service", packaged);
    host.write("agent.yaml", "listeners: [{ endpoint: alice, addr: 3000 }]\n");
    host.run("install --system --dry-run --config agent.yaml").ok();
    let wants = host.0.path(SYSTEM_UNITS).join("multi-user.target.wants");
    fs::create_dir(&wants).unwrap();
    symlink("/usr/lib/systemd/system/pico-agent.service", wants.join("pico-agent.service"))
        .unwrap();
    host.run("install --system --config agent.yaml").refused("is enabled");
    assert_eq!(host.changes(), [""; 0]);
}

fn a_changed_service_requires_replace(on: &'static Runtime) {
    let host = Host::new(on, "replace");
    host.run("install --user http 3000 --name shop --basic-auth a:old").ok();
    host.run("install --user http 3000 --name shop --basic-auth a:new").ok();
    let file = "home/.config/pico/services/pico-shop/private/environment";
    host.run("install --user http 3000 --name shop").refused("--replace");
    host.run("install --user http 4000 --name shop --basic-auth a:b").refused("--replace");
    assert_eq!(value(&host.read(file), "PICO_BASIC_AUTH"), "\"a:new\"");
    host.run("install --user http 4000 --name shop --replace").ok();
    assert!(host.read(&format!("{USER_UNITS}/pico-shop.service")).contains(" 4000 "));
    assert!(!host.read(file).contains("PICO_BASIC_AUTH"));
}

fn failures_of_the_manager_are_reported(on: &'static Runtime) {
    let host = Host::new(on, "failures");
    let install = |code, word: &str| {
        let run = host.run("install --user tcp 22");
        assert!(run.code == Some(code) && run.err.contains(word), "{run:?}");
    };
    host.write("bin/systemctl.fails", "");
    install(1, "the stub has failed");
    host.assert_untouched();
    fs::remove_file(host.0.path("bin/systemctl.fails")).unwrap();
    host.write("bin/loginctl.fails", "");
    install(0, "sudo loginctl enable-linger");
    host.write("bin/systemctl.out", "ActiveState=activating\n");
    install(1, "journalctl --user-unit pico-tcp-22");
    assert!(host.run("status").ok().contains("restarting"));
}

fn sudo_uses_the_account_and_the_login_of_its_user(on: &'static Runtime) {
    if !rustix::process::geteuid().is_root() {
        return skip_without("namespaces");
    }
    let host = Host::new(on, "sudo");
    fs::create_dir_all(host.0.path("alice/.config")).unwrap();
    fs::rename(host.0.path("config"), host.0.path("alice/.config/pico")).unwrap();
    // The namespace has no other user ID.
    let home = host.0.path("alice");
    host.write("bin/getent.out", &format!("alice:x:0:0::{}:/bin/sh\n", home.display()));
    let sudo = |arguments| {
        Run::of(host.command(arguments).env("SUDO_USER", "alice").env_remove("PICO_CONFIG_DIR"), "")
    };
    sudo("install --user http 3000").refused("sudo");
    sudo("install http 3000").ok();
    let unit = host.verified(SYSTEM_UNITS, "pico-http-3000");
    assert_eq!(value(&unit, "User"), "alice");
    assert!(unit.contains("--profile=alice@example.com") && !unit.contains("CAP_NET"), "{unit}");
    let variables = host.read("root/etc/pico/services/pico-http-3000/private/environment");
    assert!(value(&variables, "HOME").ends_with("/alice\""), "{variables}");
    host.write("bin/getent.fails", "");
    sudo("install http 3000 --run-as bob").refused("cannot find the user bob");
}

fn dry_run_prints_the_steps_of_every_manager_and_changes_nothing(on: &'static Runtime) {
    let host = Host::new(on, "dry-run");
    for (manager, words) in [
        ("systemd", ["ExecStart=", "systemctl restart pico-shop"]),
        ("launchd", ["<key>UserName</key>", "launchctl bootstrap system"]),
        ("windows", ["service run", "LocalSystem"]),
    ] {
        let arguments =
            format!("install --manager {manager} --system http 80 --name shop --dry-run");
        let out = host.run(&arguments).ok();
        assert!(words.iter().all(|word| out.contains(word)), "{out}");
    }
    host.assert_untouched();
}

/// Runs the process that launchd starts. A Windows service differs only in how it is stopped.
fn a_supervised_agent_keeps_its_password_and_drains(on: &'static Runtime) {
    let host = Host::new(on, "supervised");
    let (server, service) = (Server::start(on, &["--workers", "1"]), Service::start("shop"));
    host.run(&format!(
        "install --manager launchd --system http {} --name shop --basic-auth a:b --connect.url \
         http://{}",
        service.target(),
        server.upstream
    ))
    .ok();
    let directory = "root/Library/Application Support/Pico/services/pico-shop";
    let log = format!("{directory}/private/pico.log");
    fs::File::create(host.0.path(&log)).unwrap().set_len(10 << 20).unwrap();
    let mut command = on.command();
    let supervisor =
        Process::start("supervisor", command.args(["service", "run"]).arg(host.0.path(directory)));
    let is_online = || server.client().call("GET", "/", "shop", "").status == 401;
    until("the password to be required", is_online);

    let mut client = server.client();
    client.head("GET", "/events", "shop", "authorization: Basic YTpi\r\n");
    let head = client.response_head();
    assert_eq!(head.word(1), "200");
    supervisor.terminate();
    let text = || fs::read_to_string(host.0.path(&log)).unwrap_or_default();
    until("the drain to start", || text().contains("Stopping"));
    service.release();
    io::copy(&mut client.body(&head, "GET"), &mut io::sink()).unwrap();
    assert!(supervisor.wait().status.success());
    assert_eq!(fs::metadata(host.0.path(&format!("{log}.1"))).unwrap().len(), 10 << 20);
}
