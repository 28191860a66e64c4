//! Tests that a mistake in the configuration neither turns off a protection silently nor reveals a
//! secret.
#![cfg(unix)]
#![allow(clippy::unwrap_used, reason = "a test that cannot go on fails")]

use pico_support::e2e::{Runtime, Server, dead_address, until_slowly};
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::process::Stdio;

pico_support::once!(
    an_empty_flag_for_a_security_setting_is_an_error,
    blank_security_setting_in_a_file_or_variable_is_an_error,
    empty_condition_of_a_token_rule_is_an_error,
    token_rule_for_github_actions_must_name_an_account,
    command_for_one_service_cannot_drop_the_restrictions_of_its_file,
    redirected_secret_is_readable_only_by_its_owner,
    empty_value_that_opens_more_is_an_error,
    ignored_guard_is_named_and_is_an_error,
    agent_with_an_empty_variable_exits,
    variables_with_another_purpose_are_not_reported,
    denylist_that_becomes_empty_is_reported,
    tokens_in_plain_text_on_a_public_address_cause_a_warning,
    trust_in_the_headers_of_a_layer4_proxy_causes_a_warning,
    unauthenticated_agents_beyond_loopback_cause_a_warning,
    unauthenticated_agents_on_the_proxy_port_are_an_error,
    invisible_characters_are_reported_in_every_kind_of_yaml_file,
    text_from_a_web_page_is_named_in_files_of_keys_and_networks,
    secret_given_as_a_file_name_is_not_printed,
    secret_does_not_become_a_file_name,
    ordinary_path_is_not_refused_as_a_secret,
    aliases_cannot_expand_a_small_file_but_can_share_a_list,
    file_that_is_too_large_is_refused_with_its_limit,
    errors_in_a_large_file_are_short,
);

const KEY: &str = "c2VjcmV0c2VjcmV0c2VjcmV0c2VjcmV0c2VjcmV0c2U=";
const RULE: &str = "- issuer: https://localhost\n  audience: a\n  endpoints: a\n";
/// Commands whose next argument is a path that Pico creates.
const CREATING_COMMANDS: [&str; 5] = [
    "config show server --state-dir",
    "config show server --cluster.revocations-file",
    "config show agent --access-log.file",
    "cert ca --dir",
    "init example.com --accept-terms --address 127.0.0.1 --web-server none --dir",
];

/// A directory with a key file, in which commands run.
struct Folder(&'static Runtime, PathBuf);

impl Folder {
    fn new(on: &'static Runtime, name: &str) -> Self {
        let path = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join(format!("guards-{name}"));
        let _ = fs::remove_dir_all(&path);
        fs::create_dir_all(&path).unwrap();
        fs::write(path.join("keys"), KEY).unwrap();
        Self(on, path)
    }

    /// Returns the exit code and the standard error of a command.
    fn run(&self, arguments: &[&str], variables: &[(&str, &str)]) -> (i32, String) {
        let mut command = self.0.command();
        command.args(arguments).envs(variables.iter().copied()).current_dir(&self.1);
        let output = command.stdin(Stdio::null()).output().unwrap();
        (output.status.code().unwrap(), String::from_utf8(output.stderr).unwrap())
    }

    /// Checks a configuration, which can refer to a second file named `rules`.
    fn check(&self, config: &str, rules: &str) -> (i32, String) {
        fs::write(self.1.join("pico.yaml"), config).unwrap();
        fs::write(self.1.join("rules"), rules).unwrap();
        self.run(&["config", "check", "pico.yaml"], &[("EMPTY", "")])
    }
}

fn an_empty_flag_for_a_security_setting_is_an_error(on: &'static Runtime) {
    let folder = Folder::new(on, "flags");
    for (kind, keys) in [
        ("server", "upstream.auth.keys-file admin.auth.rules-file proxy.endpoints-file"),
        ("server", "proxy.tls.cert upstream.tls.client-ca admin.tls.crl cluster.keys"),
        ("agent", "service.access.users-file service.access.networks"),
        ("cluster", "server-config"),
    ] {
        for value in ["", " ", "\n"] {
            let flags: Vec<_> = keys.split(' ').map(|key| format!("--{key}={value}")).collect();
            let flags = flags.iter().map(String::as_str);
            let arguments: Vec<_> = ["config", "show", kind].into_iter().chain(flags).collect();
            let (code, errors) = folder.run(&arguments, &[]);
            assert!(code == 2 && keys.split(' ').all(|key| errors.contains(key)), "{errors}");
        }
    }
}

fn blank_security_setting_in_a_file_or_variable_is_an_error(on: &'static Runtime) {
    let folder = Folder::new(on, "blank");
    for (config, error) in [
        ("upstream.auth.keys-file:", "1:1: upstream.auth.keys-file is empty"),
        ("upstream:\n  auth:\n", "2:3: upstream.auth is empty"),
        ("proxy.tls.cert: []", "proxy.tls.cert is empty"),
        ("proxy.endpoints-file: ${NOT_SET:}", "proxy.endpoints-file is empty"),
        (&format!("cluster.keys: [{KEY}, '']"), "cluster.keys is empty"),
    ] {
        let (code, output) = folder.check(config, "");
        assert!(code == 2 && output.contains(error), "{config}: {output}");
    }
    let (show, blank) = (["config", "show", "server"], [("PICO_ADMIN_AUTH_KEYS_FILE", "")]);
    let (code, output) = folder.run(&show, &blank);
    assert!(code == 2 && output.contains("PICO_ADMIN_AUTH_KEYS_FILE"), "{output}");
    folder.check("admin.auth.keys-file: keys\nproxy:\nupstream.bind-addr: 127.0.0.1:1", "");
    let set_elsewhere = folder.run(&[&show[..], &["--config", "pico.yaml"]].concat(), &blank);
    assert_eq!(set_elsewhere, (0, String::new()));
}

fn empty_condition_of_a_token_rule_is_an_error(on: &'static Runtime) {
    let folder = Folder::new(on, "conditions");
    for (line, error) in [
        ("match: {}", "match is empty"),
        ("match:", "expected keys and values"),
        ("algorithms:", "algorithms is empty"),
    ] {
        let (code, output) =
            folder.check("upstream.auth.rules-file: rules", &format!("{RULE}  {line}\n"));
        assert!(code == 2 && output.contains(error), "{line}: {output}");
    }
}

fn token_rule_for_github_actions_must_name_an_account(on: &'static Runtime) {
    let folder = Folder::new(on, "github");
    for (keys, expected) in [
        ("endpoints: a", 2),
        ("endpoints: a, match: {ref: refs/heads/main}", 2),
        ("endpoints: a, match: {sub: 'repo:*:ref:refs/heads/main'}", 2),
        ("endpoints: 'a-{run_number}'", 2),
        ("endpoints: [a, '{repository_owner}']", 2),
        ("endpoints: '*.{repository_owner}'", 0),
        ("endpoints: a, match: {/repository: acme/shop}", 0),
        ("endpoints: a, match: {sub: 'repo:acme/*'}", 0),
    ] {
        let rule = format!(
            "- {{issuer: 'https://token.actions.githubusercontent.com', audience: a, {keys}}}"
        );
        let (code, output) = folder.check("upstream.auth.rules-file: rules", &rule);
        assert_eq!(code, expected, "{keys}: {output}");
    }
}

fn command_for_one_service_cannot_drop_the_restrictions_of_its_file(on: &'static Runtime) {
    let folder = Folder::new(on, "replaced");
    let url = format!("--connect.url=http://{}", dead_address());
    for (kind, listener, is_dropped) in [
        ("tcp", "endpoint: db, protocol: tcp, access.private: true", true),
        ("tcp", "endpoint: db, protocol: tcp, access.networks: 10.0.0.0/8", true),
        ("http", "endpoint: db, access.methods: GET", true),
        ("tcp", "endpoint: other, protocol: tcp, access.private: true", false),
        ("http", "endpoint: db, access.public: true", false),
    ] {
        fs::write(folder.1.join("pico.yaml"), format!("listeners: [{{addr: 1, {listener}}}]"))
            .unwrap();
        let config = format!("--config={}", folder.1.join("pico.yaml").display());
        let arguments = ["agent", kind, "db", "1", &config, &url];
        if is_dropped {
            let (code, errors) = folder.run(&arguments, &[]);
            assert!(code == 2 && errors.contains("pico agent start"), "{listener}: {errors}");
        } else {
            let is_dialing = |line: &str| line.contains("refused").then_some(());
            on.run(&arguments).wait_for("the attempt to connect", is_dialing);
        }
    }
}

fn redirected_secret_is_readable_only_by_its_owner(on: &'static Runtime) {
    let folder = Folder::new(on, "redirected");
    let path = folder.1.join("secret");
    for command in ["keygen", "token create a --keys-file keys"] {
        for (contents, before, after) in
            [("", 0o644, 0o600), ("", 0o640, 0o640), ("a", 0o644, 0o644)]
        {
            fs::write(&path, contents).unwrap();
            fs::set_permissions(&path, fs::Permissions::from_mode(before)).unwrap();
            let file = fs::File::options().append(true).open(&path).unwrap();
            let mut pico = on.command();
            pico.args(command.split(' ')).current_dir(&folder.1).stdout(file);
            assert!(pico.status().unwrap().success());
            let mode = fs::metadata(&path).unwrap().permissions().mode();
            assert_eq!(mode & 0o777, after, "{command}: {contents:?} {before:o}");
        }
    }
}

fn empty_value_that_opens_more_is_an_error(on: &'static Runtime) {
    let folder = Folder::new(on, "empty");
    for config in [
        "proxy.bind-addr:",
        "proxy.bind-addr: ${EMPTY}",
        "admin.bind-addr: ${EMPTY}:8003",
        "proxy.tcp: [{bind-addr: '${EMPTY}:2222', endpoint: a}]",
        "proxy.quota.address.requests: ${EMPTY}",
        "proxy.public-url: ${EMPTY}",
        "listeners: [{endpoint: a, addr: 1, access.paths: '/${EMPTY}*'}]",
        "listeners: [{endpoint: a, addr: './${EMPTY}'}]",
    ] {
        let (code, output) = folder.check(config, "");
        assert!(code == 2 && output.contains("is empty"), "{config}: {output}");
    }
    assert!(!folder.check("admin.bind-addr: ${EMPTY:}:8003", "").1.contains("is empty"));
    for variable in ["PICO_CONFIG", "PICO_PROXY_BIND_ADDR"] {
        let (code, output) = folder.run(&["config", "show", "server"], &[(variable, "")]);
        assert!(code == 2 && output.contains(variable), "{output}");
    }
}

fn ignored_guard_is_named_and_is_an_error(on: &'static Runtime) {
    let folder = Folder::new(on, "ignored");
    for (command, variable, value, expected) in [
        ("server", "PICO_PROXY_AUTH_KEY_FILE", "keys", 2),
        ("server", "pico_proxy_auth_keys_file", "keys", 2),
        ("server", "PICO_PROXY_AUTH_KEYS_FILE", "", 2),
        ("server", "PICO_PROXY_BIND_ADDR", "", 2),
        ("server", "PICO_WORKER", "1", 0),
        ("server", "PICO_SECURITY_LEVEL", "", 2),
        ("server", "PICO_SECURTY_LEVEL", "2", 2),
        ("agent", "PICO_SERVICE_ACCESS_USER_FILE", "keys", 2),
        ("agent", "PICO_BASICAUTH", "a:b", 2),
        ("agent", "PICO_PASSWORD", "b", 0),
        ("agent", "PICO_PRIVAT", "true", 0),
    ] {
        let arguments: Vec<_> = ["config", "show"].into_iter().chain(command.split(' ')).collect();
        let (code, output) = folder.run(&arguments, &[(variable, value)]);
        assert!(code == expected && output.contains(variable), "{command} {variable}: {output}");
    }
    for config in ["security-level:", "security-level: ${EMPTY}", "admin.bind-addr: ${EMPTY}:8003"]
    {
        assert_eq!(folder.check(config, "").0, 2, "{config}");
    }
}

fn agent_with_an_empty_variable_exits(on: &'static Runtime) {
    let folder = Folder::new(on, "empty-variable");
    let url = format!("--connect.url=http://{}", dead_address());
    for variable in ["PICO_SERVICE_ACCESS_USERS_FILE", "PICO_CONFIG"] {
        let (code, errors) = folder.run(&["http", "1", &url], &[(variable, "")]);
        assert!(code == 2 && errors.contains(variable), "{errors}");
    }
}

fn variables_with_another_purpose_are_not_reported(on: &'static Runtime) {
    let folder = Folder::new(on, "unrelated");
    folder.check("upstream.bind-addr: 127.0.0.1:1\ncluster.keys: ${PICO_CLUSTER_KEY}", "");
    let variables = [
        ("PICO_CLUSTER_KEY", KEY),
        ("PICO_SERVICE_ACCESS_USERS_FILE", "users"),
        ("PICO_PROXY_SERVICE_HOST", "10.0.0.1"),
        ("PICO_PROXY_PORT", "tcp://10.0.0.1:80"),
        ("PICO_SDK_PATH", "/opt/sdk"),
    ];
    assert_eq!(folder.run(&["config", "show", "server"], &variables), (0, String::new()));
}

fn denylist_that_becomes_empty_is_reported(on: &'static Runtime) {
    let folder = Folder::new(on, "denylist");
    fs::write(folder.1.join("banned"), "192.0.2.1").unwrap();
    let rules = "- {endpoint: '*', deny-networks-file: banned}";
    let warns = || folder.check("proxy.endpoints-file: rules", rules).1.contains("banned is empty");
    assert!(!warns());
    let server =
        Server::start(on, &["--proxy.endpoints-file", folder.1.join("rules").to_str().unwrap()]);
    let has_problem = || {
        let url = format!("--url=http://{}", server.admin);
        let output = on.command().args(["status", &url]).output().unwrap();
        String::from_utf8_lossy(&output.stdout).contains("deny-networks-file")
    };
    assert!(!has_problem());
    fs::write(folder.1.join("banned"), "# The download has failed.").unwrap();
    until_slowly("the problem to be listed", has_problem);
    assert!(warns());
}

fn tokens_in_plain_text_on_a_public_address_cause_a_warning(on: &'static Runtime) {
    let folder = Folder::new(on, "plain");
    for (more, port) in [
        ("", Some("upstream")),
        ("upstream.bind-addr: 10.0.0.1:1", None),
        ("upstream.bind-addr: 127.0.0.1:1\nproxy.agents: true", Some("proxy")),
    ] {
        let (code, output) = folder.check(&format!("upstream.auth.keys-file: keys\n{more}"), "");
        let warned = output.split_once(" port accepts tokens in plain text");
        assert_eq!((code, warned.and_then(|(start, _)| start.rsplit(' ').next())), (0, port));
    }
}

fn trust_in_the_headers_of_a_layer4_proxy_causes_a_warning(on: &'static Runtime) {
    let folder = Folder::new(on, "layer4");
    let fixed = "proxy.tcp: [{ bind-addr: ':22', endpoint: a, proxy-protocol: true }]";
    let both = "proxy.proxy-protocol: true\nupstream.proxy-protocol: true";
    for (trusted, layer4, ports, warns) in [
        ("10.0.0.0/8", "", "", false),
        ("10.0.0.1", "", fixed, true),
        ("10.0.0.1", "", "proxy.proxy-protocol: true", true),
        ("10.0.0.1", "", "upstream.proxy-protocol: true", true),
        ("10.0.0.1", "", both, false),
        ("10.0.0.0/8", "", both, true),
        ("", "10.0.0.1", fixed, false),
        ("10.0.0.1", "10.0.0.1", fixed, false),
        ("10.0.0.0/8", "10.0.0.1", "", false),
    ] {
        let config = format!(
            "proxy.trusted-proxies: [{trusted}]\nproxy.layer4-proxies: [{layer4}]\n{ports}"
        );
        let (code, output) = folder.check(&config, "");
        assert_eq!((code, output.contains("X-Forwarded-For")), (0, warns), "{config}: {output}");
    }
}

fn unauthenticated_agents_beyond_loopback_cause_a_warning(on: &'static Runtime) {
    let folder = Folder::new(on, "agents");
    folder.run(&["cert", "server", "a"], &[]);
    let mtls = "--upstream.tls.cert a.pem --upstream.tls.key a.key --upstream.tls.client-ca ca.pem";
    for (arguments, port) in [
        ("server", None),
        ("server --upstream.bind-addr :8002", Some("upstream")),
        ("server --upstream.bind-addr 10.0.0.1:1 --proxy.auth.keys-file keys", Some("upstream")),
        ("server --upstream.bind-addr [::1]:1", None),
        ("server --upstream.auth.keys-file keys --proxy.agents true", None),
        (&format!("server {mtls}"), None),
        (&format!("server {mtls} --upstream.tls.client-auth optional"), None),
        (
            &format!("server {mtls} --upstream.tls.client-auth optional --upstream.bind-addr :1"),
            Some("upstream"),
        ),
        ("cluster", None),
        ("cluster --upstream.bind-addr :1", Some("upstream")),
    ] {
        let arguments: Vec<_> =
            ["config", "show"].into_iter().chain(arguments.split(' ')).collect();
        let (code, output) = folder.run(&arguments, &[]);
        let warned = output.split_once(" port accepts agents without");
        let warned = warned.and_then(|(start, _)| start.rsplit(' ').next());
        assert_eq!((code, warned), (0, port), "{arguments:?}: {output}");
    }
}

fn unauthenticated_agents_on_the_proxy_port_are_an_error(on: &'static Runtime) {
    let folder = Folder::new(on, "proxy-agents");
    folder.run(&["cert", "server", "a"], &[]);
    let mtls = "--proxy.tls.cert a.pem --proxy.tls.key a.key --proxy.tls.client-ca ca.pem";
    for (flags, is_open) in [
        ("", true),
        ("--proxy.auth.keys-file keys", true),
        ("--proxy.bind-addr [::1]:2 --proxy.trusted-proxies 127.0.0.1", true),
        ("--proxy.bind-addr [::1]:2 --proxy.layer4-proxies 127.0.0.1", true),
        ("--proxy.bind-addr [::1]:2", false),
        ("--upstream.auth.keys-file keys", false),
        (mtls, false),
    ] {
        let command = format!("config show server --proxy.agents true {flags}");
        let arguments: Vec<_> = command.split_whitespace().collect();
        let (code, output) = folder.run(&arguments, &[]);
        let is_reported = output.contains("the proxy port accepts agents without");
        let expected = if is_open { 2 } else { 0 };
        assert_eq!((code, is_reported), (expected, is_open), "{command}: {output}");
    }
}

fn invisible_characters_are_reported_in_every_kind_of_yaml_file(on: &'static Runtime) {
    let folder = Folder::new(on, "invisible");
    for (config, rules, code, place) in [
        ("log:\n\u{a0}\u{a0}level: info", "", 2, "pico.yaml:2:1: "),
        ("# a\u{a0}b\nworkers:\u{a0}2", "", 2, "pico.yaml:2:9: "),
        ("proxy.endpoints-file: rules", "- endpoint: a\n  access:\u{a0}public", 2, "rules:2: "),
        ("proxy.endpoints-file: rules", "- endpoint: a\u{200b}", 0, "rules:1: "),
        ("upstream.auth.rules-file: rules", &format!("{RULE}  name: a\u{202f}"), 0, "rules:4: "),
    ] {
        let (found, output) = folder.check(config, rules);
        let first = output.lines().next().unwrap();
        assert!(found == code && first.contains(place) && first.contains(" (U+"), "{output}");
    }
}

fn text_from_a_web_page_is_named_in_files_of_keys_and_networks(on: &'static Runtime) {
    let folder = Folder::new(on, "pasted");
    let keys = "upstream.auth.keys-file: rules";
    let networks = "proxy.trusted-proxies-file: rules";
    for (config, file, cause) in [
        ("```yaml\nworkers: 2\n```", "", "Markdown fence"),
        (keys, &format!("```\n{KEY}\n```"), "Markdown fence"),
        (keys, &format!("{KEY}\u{a0}x"), "U+00A0"),
        (networks, "```\n10.0.0.1\n```", "Markdown fence"),
    ] {
        let (code, errors) = folder.check(config, file);
        assert!(code == 2 && errors.contains(cause) && !errors.contains(KEY), "{errors}");
    }
    assert_eq!(folder.check(keys, &format!("{KEY}\u{a0}\n")).0, 0);
}

fn secret_given_as_a_file_name_is_not_printed(on: &'static Runtime) {
    let folder = Folder::new(on, "secrets");
    let pem = "-----BEGIN PRIVATE KEY-----\nc2VjcmV0\n-----END PRIVATE KEY-----";
    for secret in [KEY, pem, "eyJhbGciOiJIUzI1NiJ9.e30.c2VjcmV0", "ann:c2VjcmV0"] {
        let mut results = Vec::new();
        for command in [
            "config show server --proxy.tls.key",
            "config show server --cluster.revocations-file",
            "config show agent --service.access.users-file",
            "config check",
            "status nodes --token-file",
            "token show keys --rules-file",
        ] {
            let arguments: Vec<_> = command.split(' ').chain([secret]).collect();
            results.push(folder.run(&arguments, &[]));
        }
        results.push(folder.run(&["config", "show", "server"], &[("PICO_ADMIN_TLS_CERT", secret)]));
        let listener =
            format!("listeners: [{{endpoint: a, addr: 1, access.users-file: {secret:?}}}]");
        let both = "proxy.endpoints-file: rules\nupstream.auth.rules-file: rules";
        results.extend([
            folder.check(&listener, ""),
            folder.check(both, &format!("- {{endpoint: a, deny-networks-file: {secret:?}}}")),
            folder
                .check(both, &format!("- {{endpoint: a, access: basic, users-file: {secret:?}}}")),
            folder.check(both, &format!("{RULE}  keys: {secret:?}\n{RULE}  keys-ca: {secret:?}")),
        ]);
        for (code, errors) in results {
            assert!(code == 2 && errors.contains("not shown"), "{errors}");
            assert!(!errors.contains("c2VjcmV0"), "{errors}");
        }
    }
}

fn secret_does_not_become_a_file_name(on: &'static Runtime) {
    let folder = Folder::new(on, "created-secrets");
    for secret in [
        KEY,
        &"0f".repeat(32),
        "c2V/cmV0c2Vj/mV0c2VjcmV0c2VjcmV0c2VjcmV0c2U=",
        "eyJhbGciOiJIUzI1NiJ9.e30.c2VjcmV0",
        "ghp_16C7e42F292c6912E7710c838347Ae",
        "ann:sesame",
    ] {
        for command in CREATING_COMMANDS {
            let arguments: Vec<_> = command.split(' ').chain([secret]).collect();
            let (code, errors) = folder.run(&arguments, &[]);
            assert!(code == 2 && errors.contains("not shown"), "{arguments:?}: {errors}");
            assert!(!errors.contains(secret), "{errors}");
        }
    }
    assert_eq!(fs::read_dir(&folder.1).unwrap().count(), 1);
}

fn ordinary_path_is_not_refused_as_a_secret(on: &'static Runtime) {
    for command in CREATING_COMMANDS {
        let folder = Folder::new(on, "ordinary");
        for path in ["volume1/DATA/HomeLab-VPS/NAS/Pico", "Backup20270102030405", "at-03:04:05"] {
            let arguments: Vec<_> = command.split(' ').chain([path]).collect();
            let (code, errors) = folder.run(&arguments, &[]);
            assert_eq!(code, 0, "{arguments:?}: {errors}");
        }
    }
    // A missing file in an existing directory is reported by name, whatever the path looks like.
    let folder = Folder::new(on, "ordinary");
    let missing = folder.1.join("SSD1/AppData/NAS/".repeat(9)).join("token");
    let missing = missing.to_str().unwrap();
    let (code, errors) = folder.run(&["token", "show", missing], &[]);
    assert!(code == 2 && errors.contains(missing), "{errors}");
}

fn aliases_cannot_expand_a_small_file_but_can_share_a_list(on: &'static Runtime) {
    let folder = Folder::new(on, "aliases");
    let level = |n: u32| format!("- &a{n} [{}]\n", format!("*a{},", n - 1).repeat(9));
    let repeated = |value: String| format!("- &a {value}\n- [{}]", "*a,".repeat(500));
    for bomb in [
        "- &a0 x\n".to_owned() + &(1..7).map(level).collect::<String>(),
        repeated(format!("[{}]", "x,".repeat(500))),
        repeated("x".repeat(20_000)),
    ] {
        let own = format!("listeners:\n{bomb}");
        for config in ["proxy.endpoints-file: rules", "admin.auth.rules-file: rules", &own] {
            let (code, errors) = folder.check(config, &bomb);
            assert!(code == 2 && errors.contains("aliases"), "{errors}");
        }
    }
    let networks: Vec<_> = (0..250).map(|n| format!("10.0.0.{n}")).collect();
    let mut rules = vec![format!("- {{endpoint: a, networks: &n [{}]}}", networks.join(","))];
    rules.extend((0..210).map(|n| format!("- {{endpoint: a{n}, networks: *n}}")));
    let (code, errors) = folder.check("proxy.endpoints-file: rules", &rules.join("\n"));
    assert_eq!(code, 0, "{errors}");
}

fn file_that_is_too_large_is_refused_with_its_limit(on: &'static Runtime) {
    let folder = Folder::new(on, "sizes");
    fs::File::create(folder.1.join("huge")).unwrap().set_len(1 << 30).unwrap();
    for (arguments, limit) in [
        ("server --config", "32 MiB"),
        ("server --proxy.endpoints-file", "32 MiB"),
        ("server --admin.auth.rules-file", "32 MiB"),
        ("server --admin.auth.keys-file", "8 MiB"),
        ("server --proxy.tls.key keys --proxy.tls.cert", "8 MiB"),
        ("server --cluster.revocations-file", "64 MiB"),
        ("server --cluster.keys-file", "64 KiB"),
    ] {
        let command = format!("config show {arguments} huge");
        let (code, errors) = folder.run(&command.split(' ').collect::<Vec<_>>(), &[]);
        assert!(code == 2 && errors.contains(&format!("limit is {limit}")), "{command}: {errors}");
    }
}

fn errors_in_a_large_file_are_short(on: &'static Runtime) {
    let folder = Folder::new(on, "short-errors");
    let long = "x".repeat(100_000);
    let listener = |key: &str, item: fn(u32) -> String| {
        let items: Vec<_> = (0..500).map(item).collect();
        format!("listeners: [{{endpoint: a, addr: 1, {key}: [{}]}}]", items.join(", "))
    };
    for (config, rules, cause) in [
        (format!("cluster.name: {long}"), String::new(), "cluster.name: expected"),
        (
            "proxy.endpoints-file: rules".into(),
            format!("- {{endpoint: a, access: {long}}}"),
            "access: expected",
        ),
        (listener("routes", |n| format!("/{n}=1")), String::new(), "at most 256 routes"),
        (listener("request-headers", |n| format!("'x-{n}: a'")), String::new(), "at most 64"),
    ] {
        let (code, errors) = folder.check(&config, &rules);
        assert!(code == 2 && errors.contains(cause) && errors.len() < 1000, "{errors}");
    }
}
