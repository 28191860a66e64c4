//! Tests of the operator's endpoint rules: custom domains and access control (`spec/access.md`).

use super::tokens::{Folder, KEY, own};
use data_encoding::BASE64;
use pico_laws::laws::passwords::{ANN, basic};
use pico_support::e2e::{Agent, Client, Response, Runtime, Server, Service, deploy, until};
use std::net::Ipv4Addr;

pico_support::once!(
    custom_domain_takes_precedence_over_subdomain_routing,
    rules_restrict_methods_paths_networks_and_authentication,
    url_and_method_override_headers_are_stripped,
    login_rule_needs_an_allow_list_and_can_have_public_paths,
    network_rules_use_x_forwarded_for_from_trusted_proxies,
    basic_auth_is_enforced_and_credentials_are_not_forwarded,
    rules_are_reloaded_and_an_invalid_file_keeps_the_old_rules,
    #[ignore = "slow"]
    denylist_file_is_reloaded_and_an_invalid_one_keeps_the_old_networks,
    files_of_allowed_networks_and_trusted_proxies_are_reloaded_and_fail_closed,
    half_written_denylist_lifts_no_ban_and_holds_up_no_rule,
    client_token_passes_a_login_while_other_endpoints_stay_open,
    a_node_and_an_agent_accept_htpasswd_files,
    apparent_comment_is_part_of_the_password_and_causes_a_warning,
    list_that_is_broken_at_startup_closes_only_its_endpoints,
    list_that_is_broken_at_startup_is_one_problem,
    agent_service_starts_with_a_broken_users_file,
    removed_password_is_rejected_even_if_another_file_fails_to_reload,
);

fn custom_domain_takes_precedence_over_subdomain_routing(on: &Runtime) {
    let (folder, shop, api) = (Folder::new(), Service::start("shop"), Service::start("api"));
    let rules =
        folder.write("rules", "- endpoint: shop\n  hosts: [api.one.test, \"*.two.test\"]\n");
    let server = Server::start(on, &["--proxy.endpoints-file", &rules]);
    let _agents = [("shop", &shop), ("api", &api)]
        .map(|(endpoint, service)| Agent::start(on, &server, endpoint, &service.target()));
    let mut client = server.client();
    for (host, field, served) in [
        ("api.one.test", "", "shop"),
        ("API.One.Test.:8001", "", "shop"),
        ("api.two.test", "", "shop"),
        ("a.b.two.test", "", "shop"),
        ("api.three.test", "", "api"),
        ("api.one.test.three.test", "", "api"),
        ("api.one.test", "x-pico-endpoint: api\r\n", "api"),
    ] {
        let head = format!("GET / HTTP/1.1\r\nhost: {host}\r\n{field}\r\n");
        client.send(head).expect("the write succeeds");
        assert_eq!(client.response("GET").text(), served, "{host} {field}");
    }
    client
        .send("GET http://api.one.test/ HTTP/1.1\r\nhost: api\r\n\r\n")
        .expect("the write succeeds");
    assert_eq!(client.response("GET").text(), "shop");
}

fn url_and_method_override_headers_are_stripped(on: &Runtime) {
    let (folder, shop) = (Folder::new(), Service::start("shop"));
    let rules = folder.write("rules", "- endpoint: shop\n  paths: [/head]\n");
    let server = Server::start(on, &["--proxy.endpoints-file", &rules]);
    let _agent = Agent::start(on, &server, "shop", &shop.target());
    let mut client = server.client();
    let fields = "X-Original-URL: /admin\r\nx_http_method_override: PUT\r\nx-other: 1\r\n";
    client.head("GET", "/head", "shop", fields);
    let seen = client.response("GET").text().to_ascii_lowercase();
    assert!(seen.contains("x-other"), "{seen}");
    assert!(!seen.contains("x-original-url") && !seen.contains("override"), "{seen}");
}

fn login_rule_needs_an_allow_list_and_can_have_public_paths(on: &Runtime) {
    let folder = Folder::new();
    let invalid = "- {endpoint: a, access: login}\n- {endpoint: b, access: login, allow: []}\n\
                   - {endpoint: c, access: public, allow: a@x.org}\n- {endpoint: d, allow: x.org}\n";
    let arguments = ["server", "--proxy.endpoints-file", &folder.write("invalid", invalid)];
    let output = on.command().args(arguments).output().expect("the command starts");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!((1..=4).all(|line| errors.contains(&format!("invalid:{line}: allow"))), "{errors}");

    let rule = "- {endpoint: a, access: login, allow: '*@x.org', public-paths: /hook}\n";
    let server = Server::start(on, &["--proxy.endpoints-file", &folder.write("rules", rule)]);
    assert_eq!(server.client().call("GET", "/hook", "a", "").code(), "no_upstream");
    assert_eq!(server.client().call("GET", "/", "a", "").status, 403, "there is no provider");
}

fn rules_restrict_methods_paths_networks_and_authentication(on: &Runtime) {
    let folder = Folder::new();
    let keys = folder.write("keys", KEY);
    let rules = "- endpoint: hooks-*\n  access: public\n  methods: [post, GET]\n  \
                 paths: [/github/*, /stripe]\n\
                 - endpoint: far\n  networks: [192.0.2.0/24]\n\
                 - endpoint: near\n  networks: [127.0.0.0/8]\n";
    let rules = folder.write("rules", rules);
    let args = ["--proxy.auth.keys-file", &keys, "--proxy.endpoints-file", &rules];
    let mut server = Server::start(on, &args);
    let token = format!("authorization: Bearer {}\r\n", own("pico-proxy", &["near", "far"], 600));
    let mut client = server.client();
    for (method, endpoint, path, fields, status, code) in [
        // Admitted requests get `no_upstream`, because no agent is running.
        ("POST", "hooks-a", "/github/push?a=/../b", "", 502, "no_upstream"),
        ("GET", "hooks-a", "/%73tripe", "", 502, "no_upstream"),
        ("HEAD", "hooks-a", "/stripe", "", 502, ""),
        ("POST", "hooks-a", "/github", "", 404, "not_found"),
        ("POST", "hooks-a", "/github/%2e%2e/admin", "", 404, "not_found"),
        ("POST", "hooks-a", "/github/..%2fadmin", "", 404, "not_found"),
        ("POST", "hooks-a", "//github/a", "", 404, "not_found"),
        ("POST", "hooks-a", "http://a/admin", "", 404, "not_found"),
        ("PUT", "hooks-a", "/admin", "", 404, "not_found"),
        ("PUT", "hooks-a", "/stripe", "", 405, "method_not_allowed"),
        ("GET", "other", "/", "", 401, "unauthenticated"),
        ("GET", "near", "/", "", 401, "unauthenticated"),
        ("GET", "near", "/", &token, 502, "no_upstream"),
        ("GET", "far", "/", &token, 403, "forbidden"),
        // `X-Forwarded-For` is ignored, because no proxy is trusted.
        ("GET", "far", "/", &format!("x-forwarded-for: 192.0.2.1\r\n{token}"), 403, "forbidden"),
    ] {
        client.head(method, path, endpoint, &format!("content-length: 0\r\n{fields}"));
        let got = client.response(method);
        assert_eq!((got.status, &*got.code()), (status, code), "{method} {endpoint} {path}");
        let allowed = (status == 405).then_some("POST, GET, HEAD");
        assert_eq!(got.head.get("allow"), allowed);
    }
    let names = |word: &'static str| move |line: &str| line.contains(word).then_some(());
    server.process.wait_for("the denying rule in the log", names("hooks-*"));
    server.process.wait_for("the request's log line", |line| {
        (line.contains("\"refused_by\":\"rule hooks-*\"") && line.contains("\"refused_key\":\""))
            .then_some(())
    });
}

fn network_rules_use_x_forwarded_for_from_trusted_proxies(on: &Runtime) {
    let folder = Folder::new();
    let rules = folder.write("rules", "- endpoint: a\n  networks: [\"192.0.2.0/24\"]\n");
    let trusted = ["--proxy.trusted-proxies", "127.0.0.1,10.0.0.0/8"];
    let server = Server::start(on, &[&["--proxy.endpoints-file", &rules], &trusted[..]].concat());
    let mut client = server.client();
    for (way, status) in [
        ("192.0.2.7", 502),
        ("8.8.8.8, 192.0.2.7, 10.0.0.1", 502),
        ("192.0.2.7, 8.8.8.8", 403),
        ("unknown", 403),
        ("", 403),
    ] {
        client.head("GET", "/", "a", &format!("x-forwarded-for: {way}\r\n"));
        assert_eq!(client.response("GET").status, status, "{way}");
    }
}

fn basic_auth_is_enforced_and_credentials_are_not_forwarded(on: &Runtime) {
    let (folder, service) = (Folder::new(), Service::start("mirror"));
    folder.write("users", "# the team\nann:open:sesame\nbob:b\u{fc}cher\n");
    let rules = "- endpoint: preview-*\n  access: basic\n  users-file: users\n";
    let rules = folder.write("rules", rules);
    let server = Server::start(on, &["--proxy.endpoints-file", &rules]);
    let _agent = Agent::start(on, &server, "preview-1", &service.target());
    let mut client = server.client();
    let mut ask = |fields: &str| {
        client.head("GET", "/head", "preview-1", fields);
        client.response("GET")
    };
    let shown = |line: &str| format!("Basic {}", BASE64.encode(line.as_bytes()));
    let refused = ask("");
    assert_eq!((refused.status, &*refused.code()), (401, "unauthenticated"));
    let wanted = "Basic realm=\"preview-1\", charset=\"UTF-8\"";
    assert_eq!(refused.head.all("www-authenticate"), [wanted]);
    for wrong in ["ann:", "ann:open", "ann:open:sesame ", "bob:open:sesame", ":", "", "# the team"]
    {
        assert_eq!(ask(&format!("authorization: {}\r\n", shown(wrong))).status, 401, "{wrong}");
    }
    let right = shown("ann:open:sesame");
    for wrong in ["Basic", "Basic ann:open:sesame", &right.replace("Basic", "Bearer")] {
        assert_eq!(ask(&format!("authorization: {wrong}\r\n")).status, 401, "{wrong}");
    }
    assert_eq!(ask(&format!("authorization: {right}\r\nAuthorization: {right}\r\n")).status, 401);
    let seen = |got: Response| {
        assert_eq!(got.status, 200);
        got.text().to_lowercase()
    };
    let text = seen(ask(&format!("authorization: {}\r\n", shown("bob:b\u{fc}cher"))));
    assert!(!text.contains("authorization"), "{text}");
    let both = format!("x-pico-authorization: {right}\r\nauthorization: Bearer mine\r\n");
    let text = seen(ask(&both));
    assert!(text.contains("authorization: bearer mine") && !text.contains("basic"), "{text}");
    assert_eq!(service.requests(), 2, "rejected requests must not reach the service");
    server.process.terminate();
    let said = server.process.wait().stderr.join("\n");
    assert!(said.contains("preview-*") && !said.contains("sesame"), "{said}");
    assert!(!said.contains(right.trim_start_matches("Basic ")), "{said}");
}

fn rules_are_reloaded_and_an_invalid_file_keeps_the_old_rules(on: &Runtime) {
    let folder = Folder::new();
    folder.write("users", "ann:one\n");
    let basic = "- endpoint: a\n  access: basic\n  users-file: users\n";
    let rules = folder.write("rules", "- endpoint: a\n  methods: [PUT]\n");
    let mut server = Server::start(on, &["--proxy.endpoints-file", &rules]);
    // The new rules must also apply to this connection, which is opened before the reload.
    let mut client = server.client();
    let one = format!("authorization: Basic {}\r\n", BASE64.encode(b"ann:one"));
    assert_eq!(ask(&mut client, &one), 405);
    folder.write("rules", basic);
    server.process.hang_up();
    // Workers receive the new rules asynchronously.
    until("502", || ask(&mut client, &one) == 502);
    assert_eq!(ask(&mut client, ""), 401);
    folder.write("rules", &[basic, "- endpoint: b\n  paths: [b]\n"].concat());
    server.process.hang_up();
    server.process.wait_for("the reload error", |line| {
        (line.contains("the old rules hold") && line.contains("rules:5: paths: ")).then_some(())
    });
    assert_eq!([ask(&mut client, &one), ask(&mut client, "")], [502, 401]);
    until_counted(&server, 1);
    // A users file that the rules refer to is reloaded too.
    folder.write("rules", basic);
    folder.write("users", "ann:two\n");
    server.process.hang_up();
    until("401", || ask(&mut client, &one) == 401);
    until_counted(&server, 0);
}

fn denylist_file_is_reloaded_and_an_invalid_one_keeps_the_old_networks(on: &Runtime) {
    let folder = Folder::new();
    let many: Vec<_> = (0..199_999_u32).map(|it| Ipv4Addr::from(it * 2).to_string()).collect();
    let many = many.join("\n");
    folder.write("banned", &many);
    let rule = "- {endpoint: '*', deny-networks-file: [banned]}\n- {endpoint: a, networks: 127.0.0.0/8}\n\
                - {endpoint: b, networks: 10.0.0.0/8}\n";
    let mut server = Server::start(on, &["--proxy.endpoints-file", &folder.write("rules", rule)]);
    let mut client = server.client();
    assert_eq!([ask(&mut client, ""), client.call("GET", "/", "b", "").status], [502, 403]);
    folder.write("banned", &format!("{many}\n127.0.0.0/24 ; loopback\n"));
    server.process.hang_up();
    until("403", || ask(&mut client, "") == 403);
    folder.write("banned", "<html>");
    server.process.hang_up();
    server.process.wait_for("the reload error", |line| line.contains("line 1: ").then_some(()));
    assert_eq!(ask(&mut client, ""), 403);
    until_counted(&server, 1);
}

fn half_written_denylist_lifts_no_ban_and_holds_up_no_rule(on: &Runtime) {
    let folder = Folder::new();
    let banned = folder.write("banned", "127.0.0.1\n");
    let ban = "- {endpoint: a, deny-networks-file: banned}\n";
    let server = Server::start(on, &["--proxy.endpoints-file", &folder.write("rules", ban)]);
    let mut client = server.client();
    folder.write("rules", &format!("{ban}- {{endpoint: b, methods: PUT}}\n"));
    // The writer starts over with each attempt, and never reaches the ban.
    until("the new rule", || {
        std::fs::write(&banned, "192.0.2.1\n").expect("a file");
        let is_applied = client.call("GET", "/", "b", "").status == 405;
        assert_eq!(ask(&mut client, ""), 403);
        is_applied
    });
    until("the unchanged list", || ask(&mut client, "") == 502);
}

fn files_of_allowed_networks_and_trusted_proxies_are_reloaded_and_fail_closed(on: &Runtime) {
    let folder = Folder::new();
    let rules = "- {endpoint: a, networks: 198.51.100.1, networks-file: allowed}\n\
                 - {endpoint: b, networks-file: empty}\n";
    let (rules, proxies) = (folder.write("rules", rules), folder.write("proxies", "127.0.0.1\n"));
    folder.write("allowed", "<html>");
    folder.write("empty", "# nobody\n");
    let flags = ["--proxy.endpoints-file", &rules, "--proxy.trusted-proxies-file", &proxies];
    let mut server = Server::start(on, &flags);
    let mut client = server.client();
    let mut statuses = || {
        ["192.0.2.7", "198.51.100.1"]
            .map(|it| ask(&mut client, &format!("x-forwarded-for: {it}\r\n")))
    };
    assert_eq!(statuses(), [403, 403]);
    assert_eq!(server.client().call("GET", "/", "b", "").status, 403);
    folder.write("allowed", "# office\n192.0.2.0/24\n");
    server.process.hang_up();
    until("the allowlist", || statuses() == [502, 502]);
    folder.write("allowed", "192.0.2.0/24\n203.0.113.1 5\n");
    server.process.hang_up();
    server.process.wait_for("the error", |line| line.contains("line 2: ").then_some(()));
    assert_eq!(statuses(), [502, 502]);
    folder.write("proxies", "10.0.0.1\n");
    server.process.hang_up();
    until("the new proxies", || statuses() == [403, 403]);
    // Without its proxies, a node would check their addresses against the denylists.
    folder.write("proxies", "<html>");
    assert_eq!(on.run(&[&["server"], &flags[..]].concat()).wait().status.code(), Some(2));
}

fn client_token_passes_a_login_while_other_endpoints_stay_open(on: &Runtime) {
    let folder = Folder::new();
    let rules = folder.write("rules", "- {endpoint: a, allow: '*@x.org'}\n");
    let keys = folder.write("keys", KEY);
    let server =
        Server::start(on, &["--proxy.endpoints-file", &rules, "--upstream.auth.keys-file", &keys]);
    for (audience, endpoint, status) in
        [("pico-proxy", "a", 502), ("pico-proxy", "b", 403), ("pico-upstream", "a", 401)]
    {
        let header = format!("authorization: Bearer {}\r\n", own(audience, &[endpoint], 600));
        assert_eq!(ask(&mut server.client(), &header), status, "{audience} {endpoint}");
    }
    assert_eq!(server.client().call("GET", "/", "b", "").code(), "no_upstream");
}

fn a_node_and_an_agent_accept_htpasswd_files(on: &Runtime) {
    let (folder, service) = (Folder::new(), Service::start("one"));
    let bob = "bob:$2y$04$abcdefghijklmnopqrstuu/LVz6MZlItEy42I2juLihZ66HnQx/cy";
    let users = folder.write("users", &format!("{ANN}\n{bob}\n"));
    let rules = folder.write("rules", "- {endpoint: a, access: basic, users-file: users}\n");
    let server = Server::start(on, &["--proxy.endpoints-file", &rules]);
    let _a = Agent::start(on, &server, "a", &service.target());
    let (url, target) = (format!("http://{}", server.upstream), service.target());
    let flags = ["--connect.url", &url, "--service.access.users-file", &users];
    let mut b = on.run(&[&["agent", "http", "b", &target], &flags[..]].concat());
    b.wait_for("the agent", |line| line.contains("b online").then_some(()));
    let mut client = server.client();
    for endpoint in ["a", "b"] {
        let all = ["ann:password", "bob:open sesame", "ann:open sesame", "eve:password", ANN, bob];
        let statuses = all.map(|credentials| log_in(&mut client, endpoint, credentials));
        assert_eq!(statuses, [200, 200, 401, 401, 401, 401], "{endpoint}");
    }
}

fn apparent_comment_is_part_of_the_password_and_causes_a_warning(on: &Runtime) {
    let folder = Folder::new();
    folder.write("users", "bob:one\nann:sesame # my sister\n");
    let rules = folder.write("rules", "- {endpoint: a, access: basic, users-file: users}\n");
    let mut server = Server::start(on, &["--proxy.endpoints-file", &rules]);
    server.process.wait_for("the warning", |line| {
        assert!(!line.contains("sesame"), "{line}");
        (line.contains("a password contains") && line.contains(r#""line":2"#)).then_some(())
    });
    let passwords = ["ann:sesame", "ann:sesame # my sister"];
    assert_eq!(passwords.map(|password| log_in(&mut server.client(), "a", password)), [401, 502]);
}

fn removed_password_is_rejected_even_if_another_file_fails_to_reload(on: &Runtime) {
    let folder = Folder::new();
    let rule = |name| format!("- {{endpoint: {name}, access: basic, users-file: {name}}}\n");
    let [a, ..] = ["a", "b", "c"].map(|name| folder.write(name, "ann:one\n"));
    let rules = folder.write("rules", &["a", "b", "c"].map(rule).concat());
    let server = Server::start(on, &["--proxy.endpoints-file", &rules]);
    let mut client = server.client();
    // The node handles SIGHUP by the time it serves requests.
    assert_eq!(log_in(&mut client, "a", "ann:one"), 502);
    let mut reload = |expected: [u16; 4]| {
        server.process.hang_up();
        until("the new users", || {
            ["a", "b", "c", "d"].map(|name| log_in(&mut client, name, "ann:one")) == expected
        });
    };
    std::fs::remove_file(a).expect("the file exists");
    folder.write("b", "# ann has left\n");
    folder.write("rules", &["a", "b", "c", "d"].map(rule).concat());
    reload([401, 401, 502, 401]);
    folder.write("rules", "- typo\n");
    folder.write("c", "typo\nbob:two\n");
    folder.write("d", "ann:one\n");
    reload([401, 401, 401, 502]);
    until_counted(&server, 3);
}

fn list_that_is_broken_at_startup_closes_only_its_endpoints(on: &Runtime) {
    let folder = Folder::new();
    let rules = "- {endpoint: a, deny-networks-file: page}\n\
        - {endpoint: b, deny-networks-file: missing}\n\
        - {endpoint: c, access: basic, users-file: typo}\n\
        - {endpoint: d, access: basic, users-file: absent}\n";
    folder.write("page", "<html>");
    folder.write("typo", "ann:one\nbob\n");
    let flags = ["--proxy.endpoints-file", &folder.write("rules", rules)];
    let check = on.run(&[&["config", "show", "server"], &flags[..]].concat());
    assert_eq!(check.wait().status.code(), Some(2));
    let mut server = Server::start(on, &flags);
    server.process.wait_for("the error", |line| line.contains("page: line 1").then_some(()));
    let mut client = server.client();
    let mut statuses = || ["a", "b", "c", "d", "e"].map(|it| log_in(&mut client, it, "ann:one"));
    let is_listed = || {
        let problems = Client::connect(server.admin).call("GET", "/status/problems", "", "");
        problems.text().contains("file_not_loaded")
    };
    assert_eq!(statuses(), [403, 403, 401, 401, 502]);
    until("the problem", is_listed);

    folder.write("missing", "192.0.2.7\n");
    folder.write("typo", "ann:one\nbobby\n");
    folder.write("absent", "ann:one\n");
    server.process.hang_up();
    until("two endpoints", || statuses() == [403, 502, 401, 502, 502]);
    folder.write("page", "192.0.2.7\n");
    folder.write("typo", "ann:one\n");
    server.process.hang_up();
    until("all endpoints", || statuses() == [502; 5]);
    until("the end of the problem", || !is_listed());
}

fn list_that_is_broken_at_startup_is_one_problem(on: &Runtime) {
    let (folder, service) = (Folder::new(), Service::start("one"));
    folder.write("page", "<html>");
    let rules = folder.write("rules", "- {endpoint: a, deny-networks-file: page}\n");
    let server = Server::start(on, &["--proxy.endpoints-file", &rules]);
    let _agent = Agent::start(on, &server, "a", &service.target());
    let get = |target: &str| Client::connect(server.admin).call("GET", target, "", "").text();
    until_counted(&server, 1);
    until("the endpoint", || get("/status/endpoints").contains(r#""a""#));
    until("the problem", || get("/status/problems").contains("file_not_loaded"));
    let problems = get("/status/problems");
    assert!(!problems.contains("reload_failed") && !problems.contains("blocked"), "{problems}");
}

fn agent_service_starts_with_a_broken_users_file(on: &Runtime) {
    let (folder, service) = (Folder::new(), Service::start("one"));
    let server = Server::start(on, &[]);
    let users = folder.write("users", "ann:one\nbob\n");
    let config = format!(
        "connect.url: http://{}\nlisteners:\n- {{endpoint: a, addr: '{1}', access.public: true}}\n\
         - {{endpoint: b, addr: '{1}', access.users-file: '{users}'}}\n",
        server.upstream,
        service.target()
    );
    let arguments = ["agent", "start", "--config", &folder.write("agent.yaml", &config)];
    assert_eq!(on.run(&arguments).wait().status.code(), Some(2));
    let mut command = on.command();
    command.args(arguments).env("PICO_DAEMON_STATUS_FILE", folder.write("status", ""));
    let _agent = deploy(&mut command);
    let mut client = server.client();
    let mut statuses = || ["a", "b"].map(|endpoint| log_in(&mut client, endpoint, "ann:one"));
    until("the open endpoint", || statuses() == [200, 401]);
    folder.write("users", "ann:one\n");
    until("both endpoints", || statuses() == [200, 200]);
}

pub(crate) fn log_in(client: &mut Client, endpoint: &str, credentials: &str) -> u16 {
    client.head("GET", "/", endpoint, &format!("authorization: {}\r\n", basic(credentials)));
    client.response("GET").status
}

fn ask(client: &mut Client, fields: &str) -> u16 {
    client.head("GET", "/", "a", fields);
    client.response("GET").status
}

/// Waits until the `pico_files_unusable` metric equals `count`.
fn until_counted(server: &Server, count: u8) {
    let line = format!("\npico_files_unusable {count}\n");
    until(line.trim(), || {
        Client::connect(server.admin).call("GET", "/metrics", "", "").text().contains(&line)
    });
}
