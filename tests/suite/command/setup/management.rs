//! The commands that call the management API (`spec/commands.md`).

use super::{Machine, Run};
use pico_support::e2e::{Client, Runtime, Server, until_slowly};
use serde_json::{Value, json};
use std::fs;

pico_support::once!(
    tenant_commands_change_only_the_named_settings,
    rule_set_keeps_the_restrictions_that_it_does_not_name,
    command_that_changes_nothing_says_so,
    invite_has_a_credential_only_if_the_node_can_store_one,
    an_invited_user_manages_only_their_own_objects,
    private_ca_of_a_profile_needs_no_system_cas,
    profile_is_used_if_the_key_of_the_local_node_is_unreadable,
    commands_take_nothing_from_an_existing_tenant,
    new_domain_is_reported_as_unchecked,
    only_the_owner_sees_that_an_agent_has_rejected_its_file,
    command_names_the_scope_that_it_lacks,
    list_reads_back_the_largest_metadata,
    lists_and_backups_span_several_pages,
    truncated_or_newer_backup_restores_nothing,
);

impl Machine {
    #[track_caller]
    pub(super) fn json(&self, arguments: &str) -> Value {
        serde_json::from_str(&self.run(&format!("{arguments} --json")).ok()).unwrap()
    }
}

fn serve(on: &'static Runtime, name: &str, more: &str) -> (Machine, Server) {
    let host = Machine::new(on, name);
    let mut server = host.serve("localhost", more);
    server.process.wait_for("readiness", |line| line.contains(r#""ready""#).then_some(()));
    (host, server)
}

fn tenant_commands_change_only_the_named_settings(on: &'static Runtime) {
    let (host, _server) = serve(on, "tenant-host", "");
    host.run("tenant create acme --tunnels 4 --bandwidth 8Mbit --metadata plan=pro").ok();
    host.run("tenant suspend acme").ok();
    let tenant = host.json("tenant create acme --requests 9");
    assert_eq!(tenant["limits"], json!({"tunnels": 4, "bandwidth": 1_000_000, "requests": 9}));
    assert!(tenant["suspended"] == true && tenant["metadata"]["plan"] == "pro", "{tenant}");
    let tenant =
        host.json("tenant set acme --tunnels off --bandwidth 1KiB/s --unset-metadata plan");
    assert_eq!(tenant["limits"], json!({"bandwidth": 1024, "requests": 9}));
    assert_eq!(tenant["metadata"], json!({}));
    host.run("tenant set acme --bandwidth 10Mb").refused("Mbit");

    let token = host.run("credential create acme --description \u{1b}[2J").ok();
    assert!(host.run("credentials ls acme").ok().contains("\\u001b[2J"));
    let error = host.run(&format!("credential delete acme {token}")).refused("hex");
    assert!(!error.contains(token.trim()));
    let run = host.run("tenant rm acme --yes");
    assert_eq!(run.ok().lines().count(), 1);
    assert!(host.run("tenant show acme").err.contains("not_found"));
    assert_eq!(host.json("status audit --limit 1")["changes"][0]["action"], "delete");
}

fn command_that_changes_nothing_says_so(on: &'static Runtime) {
    let (host, _server) = serve(on, "unchanged-host", "");
    host.run("rule set acme-api --unset paths").refused("no rule");
    let says_so = |command: &str| {
        let run = host.run(command);
        assert_eq!(run.code, Some(0), "{run:?}");
        let is_unchanged = run.err.contains("nothing changed");
        assert!(!(is_unchanged && run.out.contains("Deleted")), "{run:?}");
        is_unchanged
    };
    let twice = |command: &str| assert!(!says_so(command) && says_so(command), "{command}");
    twice("tenant create acme");
    let credential = host.json("credential create acme");
    let id = credential["id"].as_str().unwrap();
    for command in [
        "tenant set acme --tunnels 4",
        "tenant suspend acme",
        "tenant resume acme",
        &format!("credential set acme {id} --description ci"),
        &format!("credential delete acme {id}"),
        "rule set acme-api --allow group:cn=a,ou=b,group:c --paths /a",
        "rule set acme-api --unset paths --yes",
        "rule delete acme-api --yes",
        "domain add shop.test acme-api",
        "domain remove shop.test",
        "tenant delete acme",
    ] {
        twice(command);
    }
}

fn rule_set_keeps_the_restrictions_that_it_does_not_name(on: &'static Runtime) {
    let (host, server) = serve(on, "rule-host", "");
    host.run("rule set acme-* --methods GET").ok();
    let run =
        Run::of(&mut host.command("rule set acme-api --user ann --paths /a,/b"), "se same \n");
    assert!(run.err.contains("ends with a space"), "{run:?}");
    assert!(run.code == Some(0) && run.out.contains("methods      inherited"), "{run:?}");
    let rule = host.json("rule set acme-api --user bob:x --networks 127.0.0.0/8");
    assert_eq!([&rule["users"], &rule["paths"]], [&json!(["ann", "bob"]), &json!(["/a", "/b"])]);

    fs::write(host.path("empty"), "").unwrap();
    for (flags, word) in [
        ("", "--networks"),
        ("--networks=", "--networks"),
        ("--access public", "--unset users"),
        ("--allow ann@x.org", "--unset users"),
        ("--unset access", "--unset users"),
        ("--paths /users/{id}", "--paths"),
        ("--users-file empty", "NAME:PASSWORD"),
        ("--networks-file empty", "endpoints file"),
        ("--deny-networks-file=empty", "endpoints file"),
        ("--remove-user ann --remove-user bob", "--unset users"),
    ] {
        host.run(&format!("rule set acme-api {flags}")).refused(word);
    }
    for (password, code) in [("ann:se same ", "no_upstream"), ("ann:x", "unauthenticated")] {
        let encoded = data_encoding::BASE64.encode(password.as_bytes());
        let mut client = server.client();
        client.head("GET", "/a", "acme-api", &format!("authorization: Basic {encoded}\r\n"));
        assert_eq!(client.response("GET").code(), code);
    }
    let rule = host.json("rule set acme-api --unset users,paths --yes");
    assert!(rule["access"].is_null() && rule["paths"].is_null() && rule["networks"].is_array());

    host.run("rule set acme-api --allow *@x.org,group:ops --public-paths /a --cors-preflight").ok();
    let rule = host.json("rule set acme-api --unset public-paths");
    let keys = ["access", "allow", "public-paths", "cors-preflight"].map(|key| &rule[key]);
    assert_eq!(json!(keys), json!(["login", ["*@x.org", "group:ops"], null, true]));
    assert!(rule["warnings"].to_string().contains("login.issuer"));
    let run = host.run("rule set acme-api --unset allow --yes");
    assert!(run.err.contains("login + some networks + some requests ->"), "{run:?}");
    assert!(host.json("rule show acme-api")["access"].is_null());

    let run = host.run("rule set acme-api --unset methods --public-paths /a,/b/* --yes");
    assert!(run.err.contains("--open-paths '/a,/b/*'"), "{run:?}");
    assert!(run.out.contains("/a, /b/* (restricted)"), "{run:?}");
    let run = host.run("rule set acme-api --open-paths /a,/b/*");
    assert!(!run.err.contains("--open-paths") && !run.out.contains("restricted"), "{run:?}");
}

fn invite_has_a_credential_only_if_the_node_can_store_one(on: &'static Runtime) {
    let (volatile, _server) = serve(on, "volatile-host", "");
    assert!(volatile.run("invite alice").err.contains("state-dir"));
    assert_eq!(volatile.json("tenant list")["tenants"], json!([]));

    let (host, mut server) = serve(on, "durable-host", "state-dir: state");
    host.run("tenant create alice --tunnels 4").ok();
    let laptop = Machine::new(on, "durable-laptop");
    host.run("invite alice --endpoint alice*").ok();
    for flags in ["--endpoint alice-a.eu", "--lifetime 1d", ""] {
        laptop.log_in(&host, &format!("alice {flags}"));
    }
    let all = host.json("credential list alice");
    let all = all["credentials"].as_array().unwrap();
    assert!(all.len() == 2 && all.iter().all(|it| it["scope"] == "manage"), "{all:?}");
    assert_ne!(all[0]["expires"].is_null(), all[1]["expires"].is_null());
    assert_eq!(host.json("tenant show alice")["limits"]["tunnels"], 4);
    assert!(laptop.run("status").ok().contains("alice-*"));
    assert!(laptop.run("rule list").err.contains("proxy.tenant-api"));
    server.process.kill();
    laptop.log_in(&host, "bob");
}

fn an_invited_user_manages_only_their_own_objects(on: &'static Runtime) {
    let (host, _server) = serve(on, "self-host", "state-dir: state\nproxy.tenant-api: true");
    let laptop = Machine::new(on, "self-laptop");
    laptop.log_in(&host, "alice");
    host.run("rule set bob --methods GET").ok();
    laptop.run("rule set alice-shop --methods GET").ok();
    let rules = laptop.run("rule list").ok();
    assert!(rules.contains("alice-shop") && !rules.contains("bob"), "{rules}");
    assert!(laptop.run("tenant set alice --tunnels 9").err.contains("forbidden"));
    laptop.run("status").ok();
    host.run("revoke subject alice").ok();
    let run = laptop.run("status");
    assert!(run.code == Some(1) && run.err.contains("pico login"), "{run:?}");
}

fn private_ca_of_a_profile_needs_no_system_cas(on: &'static Runtime) {
    let (host, _server) = serve(on, "no-cas-host", "state-dir: state\nproxy.tenant-api: true");
    let laptop = Machine::new(on, "no-cas-laptop");
    laptop.log_in(&host, "alice");
    fs::write(laptop.path("empty.pem"), "").unwrap();
    for arguments in ["status", "rule list"] {
        let mut command = laptop.command(arguments);
        command.env("SSL_CERT_FILE", laptop.path("empty.pem")).env_remove("SSL_CERT_DIR");
        Run::of(&mut command, "").ok();
    }
}

fn profile_is_used_if_the_key_of_the_local_node_is_unreadable(on: &'static Runtime) {
    let (host, _server) = serve(on, "shared-host", "state-dir: state\nproxy.tenant-api: true");
    let account = Machine::new(on, "shared-account");
    // Tests can run as root, who can read every file that exists.
    let config = "proxy.public-url: https://*.localhost\nupstream.auth.keys-file: missing.keys\n\
        admin.auth.keys-file: missing.keys\n";
    fs::write(account.path("node.yaml"), config).unwrap();
    let run = |arguments: &str| {
        Run::of(account.command(arguments).env("PICO_CONFIG", account.path("node.yaml")), "")
    };
    run("status").refused("missing.keys");
    account.log_in(&host, "alice");
    run("status").ok();
    run("rule set alice-shop --methods GET").ok();
    let doctor = run("doctor");
    assert!(doctor.out.contains("(profile ") && doctor.err.contains("missing.keys"), "{doctor:?}");
}

fn commands_take_nothing_from_an_existing_tenant(on: &'static Runtime) {
    let (host, _server) = serve(on, "taken-host", "");
    for (command, code) in [
        ("tenant create acme --new", 0),
        ("tenant create acme --new", 1),
        ("domain add shop.test acme", 0),
        ("domain add shop.test acme-api", 1),
        ("domain add shop.test acme-api --yes", 0),
        ("domain add SHOP.test bob-api --yes", 1),
        ("domain add shop.test bob-api --move --yes", 0),
    ] {
        assert_eq!(host.run(command).code, Some(code), "{command}");
    }
}

fn new_domain_is_reported_as_unchecked(on: &'static Runtime) {
    let (host, _server) = serve(on, "unchecked-host", "");
    let domain = host.json("domain add shop.test acme");
    assert_eq!(domain["status"], "pending");
    assert!(domain["message"].as_str().unwrap().contains("is waiting for a DNS check"), "{domain}");
}

fn only_the_owner_sees_that_an_agent_has_rejected_its_file(on: &'static Runtime) {
    let (host, _server) = serve(on, "rejected-host", "state-dir: state\nproxy.tenant-api: true");
    let [alice, bob] = ["alice", "bob"].map(|name| {
        let laptop = Machine::new(on, &format!("rejected-{name}"));
        laptop.log_in(&host, name);
        laptop
    });
    let valid = "listeners: [{ endpoint: alice-shop, addr: 9 }]\n";
    fs::write(alice.path("agent.yaml"), valid).unwrap();
    let mut agent = alice.start("agent start --watch --config agent.yaml");
    agent.wait_for("the tunnel", |line| line.contains(" online").then_some(()));
    fs::write(alice.path("agent.yaml"), format!("{valid}unknown: 1\n")).unwrap();
    let is_shown = |laptop: &Machine| laptop.run("status").out.contains("pico config check");
    until_slowly("the problem", || is_shown(&alice));
    assert!(!is_shown(&bob));
}

fn command_names_the_scope_that_it_lacks(on: &'static Runtime) {
    let (host, _server) = serve(on, "scope-host", "proxy.tenant-api: true");
    let laptop = Machine::new(on, "scope-laptop");
    host.run("tenant create acme").ok();
    for (scope, command, lacking) in
        [("connect", "status agents", "scope read"), ("read", "rule delete acme", "scope manage")]
    {
        let new = host.json(&format!("credential create acme --lifetime 1h --scope {scope}"));
        Run::of(&mut laptop.command("login"), new["invite"].as_str().unwrap()).ok();
        let run = laptop.run(command);
        assert!(run.code == Some(1) && run.err.contains(lacking), "{run:?}");
        let extend =
            format!("credential set acme {} --lifetime never", new["id"].as_str().unwrap());
        assert!(host.json(&extend)["expires"].is_null());
    }
    laptop.run("status").ok();
    assert_eq!(laptop.json("credential list acme --state expired")["credentials"], json!([]));
}

fn list_reads_back_the_largest_metadata(on: &'static Runtime) {
    let (host, _server) = serve(on, "deep-host", "");
    // Indentation makes this about 400 kB.
    let deep = ["[".repeat(99), "0,".repeat(1_900), "0".into(), "]".repeat(99)].concat();
    for number in 0..11 {
        host.run(&format!(r#"tenant create t{number} --metadata {{"a":{deep}}}"#)).ok();
    }
    assert_eq!(host.json("tenant list")["tenants"].as_array().unwrap().len(), 11);
}

fn lists_and_backups_span_several_pages(on: &'static Runtime) {
    let (host, server) = serve(on, "pages-host", "");
    let token = host.run("token create --port admin --keys-file tokens.keys").ok();
    let body = json!({"metadata": {"notes": "x".repeat(3_000)}}).to_string();
    let headers =
        format!("authorization: Bearer {}\r\ncontent-length: {}", token.trim(), body.len());
    let mut client = Client::connect(server.admin);
    for number in 0..101 {
        let line = format!("PUT /tenants/t{number} HTTP/1.1");
        client.send(format!("{line}\r\nhost: n\r\n{headers}\r\n\r\n{body}")).unwrap();
        assert_eq!(client.response("PUT").status, 201);
    }
    fs::write(host.path("saved"), "").unwrap();
    host.run("backup saved").ok();
    assert_eq!(host.mode("saved"), 0o600);
    let saved = fs::read_to_string(host.path("saved")).unwrap();
    let unauthorized = host.run(&format!("backup saved --url http://{}", server.admin));
    assert_eq!(unauthorized.code, Some(1));
    assert!(fs::read_to_string(host.path("saved")).unwrap() == saved);

    let (other, _server) = serve(on, "pages-other", "");
    for (command, code) in [("backup saved", 1), ("backup saved --force", 0)] {
        fs::write(other.path("saved"), &saved).unwrap();
        assert_eq!(other.run(command).code, Some(code));
        assert_eq!(fs::read_to_string(other.path("saved")).unwrap() == saved, code == 1);
    }
    host.run("tenant delete t0").ok();
    host.run("backup saved").ok();
    assert_eq!(host.json("usage --to 2020-01 --final")["complete"], true);
    assert_eq!(host.run("usage --to 9999-01 --final --csv").code, Some(1));
    let mut lines: Vec<_> = saved.split_inclusive('\n').collect();
    assert_eq!(lines.len(), 4);
    lines.remove(1);
    Run::of(&mut other.command("restore -"), &lines.concat()).refused("damaged");
    Run::of(&mut other.command("restore -"), &saved).ok();
    assert_eq!(other.json("tenant list")["tenants"].as_array().unwrap().len(), 101);
}

fn truncated_or_newer_backup_restores_nothing(on: &'static Runtime) {
    let stored = concat!(env!("CARGO_MANIFEST_DIR"), "/../stored/backup-1/backup");
    let backup = fs::read_to_string(stored).unwrap();
    let (host, _server) = serve(on, "format-host", "");
    let restore = |text: &str| Run::of(&mut host.command("restore -"), text);
    for end in [0, backup.len() / 2, backup.rfind('{').unwrap(), backup.len() - 2] {
        restore(&backup[..end]).refused("nothing was restored");
    }
    restore(&backup.replacen(":1,", ":2,", 1)).refused("newer version");
    let windows = format!("\u{feff}{}\r\n", backup.replace('\n', "\r\n"));
    let utf16: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
    for bytes in [backup.trim_end().as_bytes(), windows.as_bytes(), &utf16] {
        fs::write(host.path("copy"), bytes).unwrap();
        let run = host.run("restore --check copy");
        assert!(run.code == Some(0) && run.err.is_empty(), "{run:?}");
    }
    assert_eq!(host.json("tenant list")["tenants"], json!([]));
}
