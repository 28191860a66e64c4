//! What `pico service` validates, writes and asks of the service manager.

use super::super::Run;
use super::super::profiles::sample_invite;
use super::{Host, SPECIAL, SYSTEM_UNITS, USER_UNITS, value};
use pico_support::e2e::{Runtime, skip_without};
use serde_json::{Value, json};
use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;

pico_support::once!(
    an_agent_is_installed_listed_and_removed_as_a_user_service,
    the_server_of_init_gets_the_sandbox_of_the_packaged_unit,
    the_sandbox_allows_exporting_certificates,
    secrets_reach_only_the_private_file,
    special_characters_are_escaped_for_systemd,
    special_characters_are_escaped_for_launchd,
    invalid_commands_install_nothing,
    foreign_units_are_never_changed,
    a_changed_service_requires_replace,
    a_second_protocol_is_offered_its_own_service,
    a_replacement_names_what_it_drops,
    an_invalid_configuration_is_not_restarted,
    failures_of_the_manager_are_reported,
    sudo_uses_the_account_and_the_login_of_its_user,
    dry_run_prints_the_steps_of_every_manager_and_changes_nothing,
    #[ignore = "slow"]
    no_installation_drops_a_restriction_unless_asked,
    a_service_of_an_older_version_keeps_its_password,
    status_prints_the_command_that_makes_a_closed_agent_public,
    restrictions_that_a_record_lacks_are_kept,
    an_open_listener_does_not_hide_a_restriction,
    a_service_is_controlled_without_changing_its_files,
    a_service_depends_only_on_directories_that_it_uses,
    login_and_logout_name_the_affected_services,
    an_endpoint_that_the_token_does_not_cover_causes_a_warning,
    launchd_warns_about_what_macos_denies,
    commands_find_the_configuration_of_the_installed_server,
    a_variable_replaces_the_system_proxy,
    commands_for_root_name_this_program,
);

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
        host.run("install --user").refused("as root");
    }
    host.run("install --system").ok();
    assert_eq!(host.changes(), ["daemon-reload", "enable", "restart"]);
    let unit = host.verified(SYSTEM_UNITS, "pico-server");
    assert!(value(&unit, "ExecStart").contains(host.0.path("pico.yaml").to_str().unwrap()));
    assert!(value(&unit, "ReadWritePaths").contains(host.0.path("state").to_str().unwrap()));
    assert_eq!(host.0.mode("state"), 0o700);
    assert_eq!(value(&unit, "RuntimeDirectory"), "pico-server", "the status file needs it");
    let packaged = include_str!("../../../../../docs/deploy/systemd/pico-server.service");
    let different = "# Desc Documentation User Environment ExecStart State Capability ProtectHome \
        PrivateTmp WorkingDirectory";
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
             --connect.token {invite} --basic-auth guest:s3cret\"$x \
             --request-header A:s3cret,1 --request-header B: --response-header C:s3cret"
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
    assert_eq!(value(&variables, "PICO_SERVICE_REQUEST_HEADERS"), r#""[\"A:s3cret,1\",\"B:\"]""#);
    for name in ["PICO_SERVICE_RESPONSE_HEADERS", "VIRTUAL_HOST", "EXTRA", "https_proxy"] {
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
        assert_eq!([&parsed["KeepAlive"], &parsed["ExitTimeOut"]], [&json!(true), &json!(60)]);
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

    let packaged = include_str!("../../../../../docs/deploy/systemd/pico-agent.service");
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
    host.run("install --user http 4000 --name shop --basic-auth a:b").refused("--replace");
    assert_eq!(value(&host.read(file), "PICO_BASIC_AUTH"), "\"a:new\"");
    host.run("install --user http 4000 --name shop --replace --remove-protection").ok();
    assert!(host.read(&format!("{USER_UNITS}/pico-shop.service")).contains(" 4000 "));
    assert!(!host.read(file).contains("PICO_BASIC_AUTH"));
}

fn a_second_protocol_is_offered_its_own_service(on: &'static Runtime) {
    let host = Host::new(on, "protocols");
    host.run("install --user tcp 27015 --name game").ok();
    let udp = "install --user udp 27015 --name game";
    let why = host.run(udp).refused("--service-name game-udp");
    assert!(why.find("--service-name") < why.find("--replace"), "{why}");
    host.run(&format!("{udp} --service-name game-udp")).ok();
    let why = host.run("install --user tcp 27016 --name game").refused("--replace");
    assert!(!why.contains("game-tcp"), "{why}");
}

fn a_replacement_names_what_it_drops(on: &'static Runtime) {
    let host = Host::new(on, "dropped");
    let base = "install --user http 3000 --name shop";
    let headers = "--request-header X-Key:s3cret --request-header X-Kept:1";
    let more = "--response-header X-Robots-Tag:none --service.retry-for 5s --env EXTRA";
    let first =
        Run::of(host.command(&format!("{base} {headers} {more}")).env("EXTRA", "s3cret"), "");
    assert!(first.code == Some(0) && !first.err.contains("drops"), "{first:?}");
    let run = host.run(&format!("{base} --request-header X-Kept:2 --replace"));
    for dropped in ["x-key", "x-robots-tag", "--service.retry-for=5s", "EXTRA"] {
        assert!(run.err.contains(dropped), "{dropped}: {run:?}");
    }
    assert!(!run.err.contains("s3cret") && !run.err.contains("x-kept"), "{run:?}");
    run.ok();
}

fn an_invalid_configuration_is_not_restarted(on: &'static Runtime) {
    let listener = "listeners:\n- {endpoint: a, addr: '${PORT}'}\n";
    let server = "proxy.endpoints-file: rules.yaml\n";
    for (name, manager, valid, broken_file, broken, error) in [
        ("agent", "systemd", listener, "it.yaml", "listeners: [{endpoint: a, adr: 1}]", "adr"),
        ("mac", "launchd", listener, "it.yaml", "listeners: []\nworkers: x", "workers"),
        ("server", "systemd", server, "banned", "<html>", "line 1"),
    ] {
        let host = Host::new(on, &format!("typo-{name}"));
        host.write("it.yaml", valid);
        host.write("rules.yaml", "- {endpoint: a, deny-networks-file: banned}");
        host.write("banned", "192.0.2.7");
        let install = format!("install --manager={manager} --user --config it.yaml");
        Run::of(host.command(&install).env("PORT", "3000"), "").ok();
        // The check gets `PORT` from the stored environment.
        if manager == "systemd" {
            host.run("restart").ok();
        }
        host.changes();
        host.write(broken_file, broken);
        let why = host.run(&format!("restart --manager={manager}")).refused(error);
        assert!(!why.contains("PORT"), "{why}");
        assert_eq!(host.changes(), [""; 0]);
    }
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
    install(1, "pico service logs pico-tcp-22");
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
        ("windows", ["pico-shop/pico.exe\" service run", "LocalSystem"]),
    ] {
        let arguments =
            format!("install --manager {manager} --system http 80 --name shop --dry-run");
        let out = host.run(&arguments).ok();
        assert!(words.iter().all(|word| out.contains(word)), "{out}");
    }
    host.assert_untouched();
}

fn no_installation_drops_a_restriction_unless_asked(on: &'static Runtime) {
    let host = Host::new(on, "protection");
    host.write("open.yaml", "listeners: [{ endpoint: alice-c, addr: 3000 }]\n");
    host.write(
        "closed.yaml",
        "listeners: [{ endpoint: alice-c, addr: 3000, access.methods: GET }]\n",
    );
    host.write("server.yaml", "workers: 1\n");
    host.write("keys", &host.0.run("keygen").ok());
    let run = |arguments: &str, variable: &str| {
        let mut command = host.command(&format!("install --user {arguments}"));
        Run::of(command.envs(variable.split_once('=')), "")
    };
    for (name, old, variable, new, word) in [
        ("a", "http 3000 --name a", "PICO_BASIC_AUTH=a:b", "http 3000 --name a", "password"),
        ("b", "http 3001 --name b --allow a@example.com", "", "http 3001 --name renamed", "login"),
        ("c", "--config closed.yaml", "", "--config open.yaml", "methods"),
        ("d", "tcp 22 --name d --private", "", "tcp 22 --name d", "private"),
        (
            "e",
            "tcp 23 --name e",
            "PICO_SERVICE_ACCESS_NETWORKS=10.0.0.0/8",
            "tcp 23 --name e",
            "networks",
        ),
        (
            "f",
            "--config server.yaml",
            "PICO_UPSTREAM_AUTH_KEYS_FILE=keys",
            "--config server.yaml",
            "keys-file",
        ),
    ] {
        run(&format!("--service-name {name} {old}"), variable).ok();
        host.changes();
        let replace = format!("--service-name {name} --replace {new}");
        let why = run(&replace, "").refused(word);
        assert!(why.contains(&format!("service restart pico-{name}")), "{why}");
        if name == "a" {
            run(&format!("--service-name second {new}"), "").refused(word);
            run("http 3000 --name another --dry-run", "").ok();
        }
        assert_eq!(host.changes(), [""; 0]);
        run(&format!("--remove-protection --dry-run {replace}"), "").ok();
    }
}

fn a_service_of_an_older_version_keeps_its_password(on: &'static Runtime) {
    let host = Host::new(on, "older");
    let record = json!({
        "arguments": ["http", "--name=shop", "3000", "--profile=alice@example.com"],
        "directory": "/elsewhere",
        "variables": ["PICO_BASIC_AUTH", "PICO_CONFIG_DIR"],
        "stop_seconds": 75,
    });
    host.write("home/.config/pico/services/pico-shop/service.json", &record.to_string());
    assert!(host.run("status shop").ok().contains("unknown"));
    host.run("install --user http 3000 --name shop --replace").refused("basic-auth");
    host.run("install --user http 3000 --name shop --basic-auth a:b").ok();
    host.write("home/.config/pico/services/pico-shop/service.json", "damaged");
    host.run("install --user http 3000 --name shop --replace").refused("--remove-protection");
}

fn status_prints_the_command_that_makes_a_closed_agent_public(on: &'static Runtime) {
    let host = Host::new(on, "closed");
    let advice = |name: &str| {
        let status = host.run(&format!("status {name}")).ok();
        status.lines().find_map(|line| Some(line.split_once("pico service install ")?.1.to_owned()))
    };
    host.run("install --user http 3000 --name wiki --basic-auth a:b").ok();
    assert_eq!(advice("wiki"), None);
    host.run("install --user http 3000 --name shop").ok();
    let arguments = advice("shop").unwrap();
    assert!(!host.read(&format!("{USER_UNITS}/pico-shop.service")).contains("--public"));
    host.run(&format!("install {}", arguments.replace('\'', ""))).ok();
    assert!(host.read(&format!("{USER_UNITS}/pico-shop.service")).contains("--public"));
    assert_eq!(advice("shop"), None);
}

fn restrictions_that_a_record_lacks_are_kept(on: &'static Runtime) {
    let host = Host::new(on, "unrecorded");
    let open = "listeners: [{ endpoint: alice, addr: 3000 }]\n";
    host.write("open.yaml", open);
    host.write("edited.yaml", open);
    host.run("install --user --service-name a --config edited.yaml").ok();
    host.write("edited.yaml", &open.replace(" }", ", access.methods: GET }"));
    let replace = "install --user --service-name a --replace --config open.yaml";
    host.run(replace).refused("methods");

    host.run("install --user http 4000 --name b --basic-auth a:b").ok();
    for name in ["a", "b"] {
        let file = format!("home/.config/pico/services/pico-{name}/service.json");
        let mut record: Value = serde_json::from_str(&host.read(&file)).unwrap();
        record.as_object_mut().unwrap().remove("protection").unwrap();
        host.write(&file, &record.to_string());
    }
    host.run(replace).refused("methods");
    host.run("install --user --service-name second http 4000 --name b").refused("basic-auth");
    host.run("install --user --dry-run http 5000 --name c").ok();
    assert!(host.run("uninstall b").ok().contains("basic-auth"));
}

fn an_open_listener_does_not_hide_a_restriction(on: &'static Runtime) {
    let host = Host::new(on, "protocols");
    let write = |access: &str| {
        let tcp = "{ endpoint: alice, addr: 22, protocol: tcp }";
        host.write(
            "a.yaml",
            &format!("listeners: [{tcp}, {{ endpoint: alice, addr: 80{access} }}]"),
        );
    };
    write(", access.networks: 10.0.0.0/8");
    host.run("install --user --config a.yaml").ok();
    for access in ["", ", access.networks: [10.0.0.0/8, 0.0.0.0/0]"] {
        write(access);
        host.run("install --user --config a.yaml").refused("networks");
    }
    host.run("install --user --service-name agent-a --replace tcp 80 --name b").refused("networks");

    let endpoint = |status| json!({ "endpoint": "a", "service": "", "status": status, "urls": [], "access": [] });
    let report = json!({ "started_ms": 0, "endpoints": [endpoint("online"), endpoint("offline")] });
    host.write("home/.config/pico/services/pico-agent-a/private/status.json", &report.to_string());
    assert!(host.run("status").ok().contains("running, partly offline"));
    assert!(host.run("uninstall").ok().contains("the allowed networks of alice"));
}

fn a_service_is_controlled_without_changing_its_files(on: &'static Runtime) {
    let host = Host::new(on, "control");
    host.run("restart").refused("no service is installed");
    host.run("install --user http 3000 --name shop --basic-auth a:b").ok();
    let file = "home/.config/pico/services/pico-shop/private/environment";
    let (variables, _) = (host.read(file), host.changes());
    for verb in ["restart shop", "stop", "start", "stop --dry-run"] {
        host.run(verb).ok();
    }
    assert_eq!(host.changes(), ["restart", "stop"]);
    host.write("bin/systemctl.out", "ActiveState=inactive\n");
    assert_eq!(host.run("start").code, Some(1));
    assert_eq!((host.changes(), host.read(file)), (vec!["restart".into()], variables));
    host.write("bin/journalctl.out", "a line\n");
    assert_eq!(host.run("logs -f -n 5").ok(), "a line\n");
    assert!(host.read("bin/calls").contains("--user-unit pico-shop --no-pager --lines=5 --follow"));

    let launchd = |verb: &str| host.run(&format!("{verb} --manager launchd --system")).ok();
    launchd("install tcp 22");
    host.changes();
    for verb in ["restart", "stop", "start"] {
        launchd(verb);
    }
    let restart = ["bootout", "enable", "bootstrap"];
    assert_eq!(host.changes(), [&restart[..], &["bootout"], &restart].concat());
    assert_eq!(launchd("logs"), "");
    let log = "root/Library/Application Support/Pico/services/pico-tcp-22/private/pico.log";
    host.write(log, "one\ntwo\nthree\n");
    assert_eq!(launchd("logs -n 2"), "two\nthree\n");
}

fn a_service_depends_only_on_directories_that_it_uses(on: &'static Runtime) {
    let host = Host::new(on, "directories");
    host.write("site/index.html", "");
    host.write("etc/absolute.yaml", "listeners: [{ endpoint: alice, addr: 3000 }]\n");
    host.write("etc/relative.yaml", "listeners: [{ endpoint: alice, addr: ./site }]\n");
    let [here, etc, site] =
        ["site/..", "etc", "site"].map(|it| host.0.path(it).canonicalize().unwrap());
    let out = Run::of(host.command("install --user --dry-run http").arg(site), "").ok();
    assert_eq!(value(&out, "WorkingDirectory"), "/");
    for (arguments, directory) in [
        ("http 3000 --route /api=8000 --service.access.networks 10.0.0.0/8", Path::new("/")),
        ("--config etc/absolute.yaml", &etc),
        ("--config etc/relative.yaml", &here),
        ("http ./site", &here),
        ("http unix:./app.sock --name app", &here),
        ("http 3000 --route /files=./site", &here),
        ("http 3000 --access-log.file access.log", &here),
        ("server --state-dir state", &here),
    ] {
        let out = host.run(&format!("install --user --dry-run {arguments}")).ok();
        assert_eq!(Path::new(value(&out, "WorkingDirectory")), directory, "{arguments}");
    }
}

fn login_and_logout_name_the_affected_services(on: &'static Runtime) {
    let host = Host::new(on, "login");
    host.run("install --user http 3000 --name shop").ok();
    host.run("install --user tcp 22 --connect.url http://127.0.0.1:9").ok();
    let run = |arguments: &str| {
        let mut command = host.0.command(arguments);
        command.env("HOME", host.0.path("home")).env_remove("XDG_CONFIG_HOME");
        Run::of(&mut command, &sample_invite("full")).ok()
    };
    assert!(!run("login --profile other").contains("service restart"));
    for (command, advice) in [("login", "pico-shop"), ("logout", "service uninstall pico-shop")] {
        let out = run(command);
        assert!(out.contains(advice), "{out}");
        assert!(!out.contains("pico-tcp-22"), "{out}");
    }
}

fn an_endpoint_that_the_token_does_not_cover_causes_a_warning(on: &'static Runtime) {
    let host = Host::new(on, "uncovered");
    for (endpoint, is_covered) in [("alice-shop", true), ("bob-shop", false)] {
        let run = host.run(&format!("install --user agent http {endpoint} 3000"));
        assert_eq!(run.err.contains(&format!("not for {endpoint}")), !is_covered, "{run:?}");
        run.ok();
    }
}

fn launchd_warns_about_what_macos_denies(on: &'static Runtime) {
    let host = Host::new(on, "macos");
    host.write("home/Documents/site/index.html", "");
    for (arguments, expected) in [
        ("--user http 3000", None),
        ("--system http 192.0.2.5:80", None),
        ("--user http 3000 --route /a=192.0.2.5:80", Some("Local Network")),
        ("--user http ./home/Documents/site", Some("Full Disk Access")),
        ("--user tcp 22 --grace-period 5m", Some("lower grace-period")),
    ] {
        let run = host.run(&format!("install --manager launchd --dry-run {arguments}"));
        assert_eq!(run.code, Some(0), "{run:?}");
        for word in ["Local Network", "Full Disk Access", "lower grace-period"] {
            assert_eq!(run.err.contains(word), expected == Some(word), "{arguments}: {run:?}");
        }
    }
}

fn commands_find_the_configuration_of_the_installed_server(on: &'static Runtime) {
    if ["pico.yaml", "server.yaml"].iter().any(|it| Path::new("/etc/pico").join(it).exists()) {
        return;
    }
    let host = Host::new(on, "discovery");
    host.0.run("init example.com --web-server caddy --address 203.0.113.7").ok();
    host.run("install --user").ok();
    let mut command = host.0.command("invite bob");
    command.env("HOME", host.0.path("home")).env_remove("XDG_CONFIG_HOME");
    let run = Run::of(command.current_dir(host.0.path("bin")), "");
    assert!(run.code == Some(0) && run.err.contains("https://example.com"), "{run:?}");
}

fn a_variable_replaces_the_system_proxy(on: &'static Runtime) {
    let host = Host::new(on, "proxy");
    for (server, is_used) in [("pico.example.com", true), ("a.test", false)] {
        let mut command =
            host.0.command(&format!("config show agent --connect.url https://{server}"));
        for name in ["https_proxy", "HTTPS_PROXY", "all_proxy", "ALL_PROXY", "no_proxy", "NO_PROXY"]
        {
            command.env_remove(name);
        }
        let out =
            Run::of(command.env("PICO_SYSTEM_PROXY", "proxy.test:3128;<local>;*.test"), "").ok();
        assert_eq!(out.contains("proxy.test:3128"), is_used, "{out}");
    }
}

fn commands_for_root_name_this_program(on: &'static Runtime) {
    let host = Host::new(on, "program");
    let program = on.path().canonicalize().unwrap().display().to_string();
    let init = host.0.init("example.com").ok();
    let installed = host.run("install --system").ok();
    for (out, verb) in [(init, "service install"), (installed, "service logs")] {
        assert!(out.lines().any(|line| line.contains(&program) && line.contains(verb)), "{out}");
    }
}
