//! Tests of browser login with real nodes and a mock provider (`spec/login.md`).

mod chromium;
mod drift;
mod provider;
mod variations;
mod visitor;

use crate::dashboard::submit;
use crate::issuer::Signer;
use crate::revoke::operate;
use crate::tokens::{Folder, KEY, now, own};
use jsonwebtoken::Algorithm;
use pico_io::login::claims::verified_email;
use pico_support::e2e::{Agent, Browser, Response, Runtime, Server, Service, Upgrades, until};
use provider::{CLIENT_ID, CONFIDENTIAL, ClientAuth, Mode, Provider, SECRET, merge};
use serde_json::{Value, json};
use visitor::{NAVIGATION, Visitor};

pico_support::once!(
    login_spans_two_nodes_and_survives_a_restart_without_the_provider,
    removing_access_closes_websockets_on_all_nodes,
    agent_applies_its_own_list_behind_another_node,
    provider_outage_affects_only_new_logins,
    discovery_document_is_checked_and_selects_the_client_authentication,
    invalid_id_tokens_and_callbacks_are_rejected_without_logging_secrets,
    only_verified_addresses_are_accepted,
    github_supplies_the_primary_address_organizations_and_teams,
    client_secret_is_rotated_without_a_restart,
    configuration_mistakes_are_reported,
    rule_from_the_dashboard_requires_a_login,
);

const SHOP: &str = "https://shop.pico.test/head";
const RULES: &str = "- endpoint: '*'\n  access: login\n  \
    allow: ['*@example.com', 'group:admins', 'group:acme/ops']\n";

/// A provider, a service, and the files of nodes that use the provider.
struct Rig {
    on: &'static Runtime,
    folder: Folder,
    provider: Provider,
    service: Service,
    args: Vec<String>,
}

impl Rig {
    fn new(on: &'static Runtime) -> Self {
        let (folder, provider) = (Folder::new(), Provider::start());
        let rules = format!("- {{endpoint: open, access: public}}\n{RULES}");
        let args = vec![
            format!("--login.issuer={}", provider.url),
            format!("--login.client-id={CLIENT_ID}"),
            format!("--login.client-secret-file={}", folder.write("secret", SECRET)),
            format!("--proxy.endpoints-file={}", folder.write("rules", &rules)),
            "--proxy.public-url=https://*.pico.test".into(),
            "--workers=1".into(),
            "--log.level=debug".into(),
        ];
        Self { on, folder, provider, service: Service::start("shop"), args }
    }

    /// Starts a node, and waits until it is ready.
    fn node(&self, more: &[&str]) -> Server {
        let args: Vec<_> = self.args.iter().map(String::as_str).chain(more.to_vec()).collect();
        let mut node = Server::start(self.on, &args);
        logs(&mut node, "\"ready\"");
        node
    }

    /// Starts a node, and waits until it can start logins.
    fn discovered_node(&self, more: &[&str]) -> Server {
        let node = self.node(more);
        wait_for_discovery(&node);
        node
    }

    fn agent(&self, node: &Server, endpoint: &str) -> Agent {
        Agent::start(self.on, node, endpoint, &self.service.target())
    }

    /// Logs a new visitor in at [`SHOP`].
    #[track_caller]
    fn log_in(&self, node: &Server) -> Response {
        Visitor::default().log_in(&[node], &self.provider, SHOP)
    }
}

fn rule_from_the_dashboard_requires_a_login(on: &'static Runtime) {
    let Some(mut browser) = Browser::start() else { return };
    let rig = Rig::new(on);
    rig.folder.write("rules", "- {endpoint: unknown, access: login, allow: ['*@example.com']}");
    let node = rig.discovered_node(&["--admin.auth.keys-file", &rig.folder.write("keys", KEY)]);
    let _agent = rig.agent(&node, "shop");
    browser.open(&format!("http://{}/#/rules?endpoint=shop", node.admin));
    submit(&mut browser, "#token", &own("pico-admin", &[], 3_600));
    for (button, allow, status) in
        [("#view .primary", "group:Sales Team", 403), ("td button", "*@example.com", 200)]
    {
        browser.click(button);
        browser.fill("[name=allow]", &format!("bob@example.org, {allow}"));
        browser.click("dialog .primary");
        browser.wait_for_text("td", allow);
        browser.eval("document.querySelector('dialog')?.remove()");
        assert_eq!(rig.log_in(&node).status, status, "{allow}");
    }
}

fn login_spans_two_nodes_and_survives_a_restart_without_the_provider(on: &'static Runtime) {
    let rig = Rig::new(on);
    let first = rig.discovered_node(&[]);
    let mut second = rig.discovered_node(&["--cluster.join", &first.gossip.to_string()]);
    let agents = [&first, &second].map(|node| rig.agent(node, "shop"));
    let mut ann = Visitor::default();
    let seen = ann.log_in(&[&first, &second], &rig.provider, SHOP);
    assert_eq!(identity(&seen), ["u-1", "ann@example.com", "support"]);
    assert_eq!(received(&seen, "cookie"), "own=1");
    logs(&mut second, "ann@example.com");
    let callback = rig.provider.authorize(&ann.start(&first, "https://other.pico.test/head"));

    drop((agents, first, second));
    rig.provider.state().mode = Mode::Failing;
    let node = rig.node(&[]);
    let _agents = ["shop", "other"].map(|endpoint| rig.agent(&node, endpoint));
    assert_eq!(identity(&ann.get(&node, SHOP))[1], "ann@example.com");
    rig.provider.state().mode = Mode::Up;
    wait_for_discovery(&node);
    assert_eq!(identity(&ann.follow(&[&node], &callback))[1], "ann@example.com");

    ann.get(&node, "https://shop.pico.test/pico/v1/logout");
    assert!(ann.start(&node, SHOP).starts_with(&rig.provider.url));
}

fn removing_access_closes_websockets_on_all_nodes(on: &'static Runtime) {
    let (rig, echo) = (Rig::new(on), Upgrades::start());
    // The second node requires no tokens on any port.
    let first = rig.discovered_node(&["--admin.auth.keys-file", &rig.folder.write("keys", KEY)]);
    let second = rig.discovered_node(&["--cluster.join", &first.gossip.to_string()]);
    let nodes = [&first, &second];
    let _agents = nodes.map(|node| Agent::start(on, node, "chat", &echo.address.to_string()));
    let connect = |name: &str| {
        rig.provider.state().claims = json!({"sub": name, "email": format!("{name}@example.com")});
        let (mut visitor, url) = (Visitor::default(), "https://chat.pico.test/");
        let callback = rig.provider.authorize(&visitor.start(&first, url));
        let ticket = visitor.start(&second, &callback);
        visitor.get(&first, &ticket);
        let sockets = nodes.map(|node| {
            let mut socket = visitor.send(node, url, UPGRADE);
            assert_eq!(socket.next_head().word(1), "101");
            socket
        });
        (visitor, sockets)
    };
    let status = |visitor: &Visitor, node| {
        visitor.send(node, "https://chat.pico.test/", UPGRADE).next_head().word(1).to_owned()
    };
    let [(ann, anns_sockets), (bob, bobs_sockets)] = ["ann", "bob"].map(connect);

    let ended =
        operate(on, &first, &rig.folder, &["revoke", "subject", "ann@example.com", "--yes"]);
    assert!(ended.status.success(), "{ended:?}");
    for (mut socket, node) in anns_sockets.into_iter().zip(nodes) {
        socket.until_closed();
        until("the session to be rejected", || status(&ann, node) == "401");
        assert_eq!(status(&bob, node), "101");
    }

    rig.folder.write("rules", &RULES.replace("*@", "ann@"));
    for (mut socket, node) in bobs_sockets.into_iter().zip(nodes) {
        node.process.hang_up();
        socket.until_closed();
        until("the user to be denied", || status(&bob, node) == "403");
    }
}

fn agent_applies_its_own_list_behind_another_node(on: &'static Runtime) {
    let rig = Rig::new(on);
    rig.folder.write("rules", "- {endpoint: other, access: public}");
    let entry = rig.discovered_node(&[]);
    let owner = rig.discovered_node(&["--cluster.join", &entry.gossip.to_string()]);
    let allow = ["--allow", "group:support"];
    let _agent = Agent::with(on, owner.upstream, "shop", &rig.service.target(), &allow);
    until("the route", || Visitor::default().get(&entry, SHOP).status == 302);
    assert_eq!(identity(&rig.log_in(&entry)), ["u-1", "ann@example.com", "support"]);
    rig.provider.state().claims = json!({"groups": ["sales"]});
    let denied = rig.log_in(&entry);
    assert!(denied.status == 403 && denied.text().contains("ann@example.com"), "{denied:?}");
    assert_eq!(rig.service.requests(), 1);
}

fn discovery_document_is_checked_and_selects_the_client_authentication(on: &'static Runtime) {
    let rig = Rig::new(on);
    for (metadata, cause) in [
        (json!({"issuer": "https://other.test"}), "https://other.test"),
        (json!({"token_endpoint": "http://other.test/token"}), "token_endpoint: expected an https"),
        (json!({"jwks_uri": null}), "jwks_uri is missing"),
    ] {
        rig.provider.state().metadata = metadata;
        let mut node = rig.node(&[]);
        logs(&mut node, cause);
        assert_eq!(Visitor::default().get(&node, SHOP).status, 503, "{cause}");
    }
    rig.provider.state().metadata =
        json!({"token_endpoint_auth_methods_supported": ["client_secret_post"]});
    rig.provider.state().client_auth = ClientAuth::Form;
    let node = rig.discovered_node(&[]);
    let _agent = rig.agent(&node, "shop");
    assert_eq!(rig.log_in(&node).status, 200);
}

fn provider_outage_affects_only_new_logins(on: &'static Runtime) {
    let rig = Rig::new(on);
    rig.provider.state().mode = Mode::Failing;
    let mut node = rig.node(&[]);
    let _agents = ["shop", "open"].map(|endpoint| rig.agent(&node, endpoint));
    let (mut ann, mut bob) = (Visitor::default(), Visitor::default());
    logs(&mut node, "login provider unavailable");
    assert_eq!(ann.get(&node, SHOP).status, 503);
    assert_eq!(ann.get(&node, "https://open.pico.test/").text(), "shop");

    rig.provider.state().mode = Mode::Up;
    wait_for_discovery(&node);
    assert_eq!(ann.log_in(&[&node], &rig.provider, SHOP).status, 200);

    rig.provider.state().mode = Mode::Silent;
    let callback = rig.provider.authorize(&bob.start(&node, SHOP));
    // More logins than the node has threads for.
    let waiting: Vec<_> = (0..20).map(|_| bob.send(&node, &callback, NAVIGATION)).collect();
    until("the node to wait for the provider", || rig.provider.state().held.len() >= 16);
    assert_eq!(ann.get(&node, SHOP).status, 200);
    assert_eq!(bob.get(&node, "https://open.pico.test/").text(), "shop");
    rig.provider.state().mode = Mode::Failing;
    rig.provider.state().held.clear();
    for mut client in waiting {
        assert_eq!(client.response("GET").status, 503);
    }
    rig.provider.state().mode = Mode::Up;
    assert_eq!(bob.follow(&[&node], &callback).status, 200);
}

fn invalid_id_tokens_and_callbacks_are_rejected_without_logging_secrets(on: &'static Runtime) {
    let rig = Rig::new(on);
    let mut node = rig.discovered_node(&[]);
    let agent = rig.agent(&node, "shop");
    let shared = json!([CLIENT_ID, "other"]);
    for (claims, cause) in [
        (json!({"iss": "https://other.test"}), "(iss)"),
        (json!({"aud": "other"}), "(aud)"),
        (json!({"aud": shared}), "(azp)"),
        (json!({"azp": "other"}), "(azp)"),
        (json!({"nonce": "other"}), "nonce"),
        (json!({"nonce": null}), "nonce"),
        (json!({"exp": now() - 3_600}), "(exp)"),
        (json!({"exp": null}), "(exp)"),
        (json!({"nbf": now() + 3_600}), "(nbf"),
        (json!({"sub": ""}), "(sub)"),
    ] {
        rig.provider.state().claims = claims;
        assert_eq!(rig.log_in(&node).status, 401, "{cause}");
        node.process.wait_for_next(cause, |line| line.contains(cause).then_some(()));
    }
    rig.provider.state().claims = json!({"aud": shared, "azp": CLIENT_ID});
    let mut ann = Visitor::default();
    let callback = rig.provider.authorize(&ann.start(&node, SHOP));
    for (wrong, iss) in [("another issuer", "&iss=https://other.test&x="), ("no issuer", "&x=")] {
        assert_eq!(ann.get(&node, &callback.replace("&iss=", iss)).status, 401, "{wrong}");
    }
    assert_eq!(rig.service.requests(), 0);
    assert_eq!(ann.follow(&[&node], &callback).status, 200);
    assert_eq!(ann.get(&node, &callback).status, 401, "a code works once");

    let next = Signer::new("first", Algorithm::ES256);
    let jwks = next.set();
    rig.provider.state().signer = next;
    assert_eq!(rig.log_in(&node).status, 401, "the key is not published");
    rig.provider.state().jwks = jwks;
    assert_eq!(rig.log_in(&node).status, 200, "the node fetches the new key");
    rig.provider.state().secret = "another secret";
    assert_eq!(rig.log_in(&node).status, 401);
    logs(&mut node, "invalid_client");

    drop(agent);
    node.process.terminate();
    let output = format!("{:?}", node.process.wait());
    assert!(!output.contains(CONFIDENTIAL) && !output.contains("eyJ"), "{output}");
}

fn only_verified_addresses_are_accepted(on: &'static Runtime) {
    let rig = Rig::new(on);
    let node = rig.discovered_node(&["--login.groups-claim", "roles"]);
    let _agent = rig.agent(&node, "shop");
    let user = |more: Value| {
        let valid = json!({"sub": "u-1", "email": "info@example.com", "email_verified": true});
        Some(merge(valid, &more))
    };
    let absent = || json!({"email": null, "email_verified": null});
    for (claims, userinfo, expected) in [
        (json!({}), None, Ok(["ann@example.com", ""])),
        (json!({}), user(json!({"roles": ["a"]})), Ok(["ann@example.com", "a"])),
        (absent(), user(json!({})), Ok(["info@example.com", ""])),
        (absent(), user(json!({"sub": "u-2"})), Err(401)),
        (absent(), user(json!({"email_verified": false})), Err(403)),
        (absent(), None, Err(503)),
        (json!({"email_verified": false}), user(json!({})), Err(403)),
        (json!({"email_verified": false, "roles": "admins"}), None, Ok(["", "admins"])),
        (json!({"email_verified": null}), user(json!({"email": null})), Err(403)),
        (json!({"email_verified": null, "xms_edov": true}), None, Ok(["ann@example.com", ""])),
        (json!({"email": "ann@other.test@example.com"}), None, Err(403)),
    ] {
        let case = format!("{claims} {userinfo:?}");
        rig.provider.state().claims = claims;
        rig.provider.state().resources =
            userinfo.map(|it| ("/userinfo".into(), it)).into_iter().collect();
        let seen = rig.log_in(&node);
        match expected {
            Ok(expected) => assert_eq!(identity(&seen)[1..], expected, "{case}"),
            Err(status) => assert_eq!(seen.status, status, "{case}"),
        }
    }
    rig.provider.state().resources.insert("/userinfo".into(), json!({"sub": "u-1"}));
    let page = |claims| {
        rig.provider.state().claims = claims;
        let denied = rig.log_in(&node);
        assert!(denied.status == 403 && denied.text().contains("bob@other.test"), "{denied:?}");
        denied.text()
    };
    let ordinary = page(json!({"email": "bob@other.test"}));
    let overage = page(json!({"email": "bob@other.test", "_claim_names": {"roles": "src1"}}));
    assert!(overage.matches("groups").count() > ordinary.matches("groups").count(), "{overage}");
}

#[test]
fn google_verifies_only_gmail_and_workspace_addresses() {
    for (email, hd, is_verified, expected) in [
        ("ann@gmail.com", None, true, true),
        ("ann@googlemail.com", None, true, true),
        ("ann@example.com", Some("example.com"), true, true),
        ("ann@example.com", Some("example.com"), false, false),
        ("ann@example.com", None, true, false),
        ("ann@notgmail.com", None, true, false),
    ] {
        let claims = json!({"email": email, "hd": hd, "email_verified": is_verified});
        let found =
            verified_email("https://accounts.google.com", claims.as_object().expect("an object"));
        assert_eq!(found, expected.then_some(email), "{claims}");
    }
}

fn github_supplies_the_primary_address_organizations_and_teams(on: &'static Runtime) {
    let rig = Rig::new(on);
    let github = ["--login.protocol", "github"];
    let [first, second] = [(); 2].map(|()| rig.discovered_node(&github));
    let _agents = [&first, &second].map(|node| rig.agent(node, "shop"));
    let set = |path: &str, page: u8, items: Value| {
        let target = format!("/api/v3/user/{path}?per_page=100&page={page}");
        rig.provider.state().resources.insert(target, items);
    };
    let email = |it, main, verified| json!({"email": it, "primary": main, "verified": verified});
    let team = |slug: &str| json!({"slug": slug, "organization": {"login": "Acme"}});
    let log_in = || Visitor::default().log_in(&[&first, &second], &rig.provider, SHOP);
    let user = json!({"id": 583_231, "login": "ann", "email": "public@example.com"});
    rig.provider.state().resources.insert("/api/v3/user".into(), user);
    set(
        "emails",
        1,
        json!([email("old@example.com", false, true), email("ann@example.com", true, true)]),
    );
    set("orgs", 1, json!([{"login": "Acme"}]));
    assert_eq!(log_in().status, 503, "the teams are unavailable");
    set("teams", 1, json!([team("web")]));
    assert_eq!(identity(&log_in()), ["583231", "ann@example.com", "acme,acme/web"]);

    set("emails", 1, json!([email("ann@example.com", true, false)]));
    assert_eq!(log_in().status, 403);
    set("teams", 1, (0..100).map(|number| team(&format!("team-{number}"))).collect());
    set("teams", 2, json!([team("ops")]));
    let [_, email, groups] = identity(&log_in());
    assert!(email.is_empty() && groups.split(',').any(|it| it == "acme/ops"), "{email} {groups}");
    rig.provider.state().secret = "another secret";
    assert_eq!(log_in().status, 401);
}

fn client_secret_is_rotated_without_a_restart(on: &'static Runtime) {
    const NEXT: &str = "the-next-client-secret";
    let rig = Rig::new(on);
    let mut node = rig.discovered_node(&[]);
    let _agent = rig.agent(&node, "shop");
    let (mut ann, mut bob) = (Visitor::default(), Visitor::default());
    assert_eq!(ann.log_in(&[&node], &rig.provider, SHOP).status, 200);
    let reload = |node: &mut Server, text: &str, message: &str| {
        rig.folder.write("secret", text);
        node.process.hang_up();
        node.process.wait_for_next(message, |line| line.contains(message).then_some(()));
    };
    reload(&mut node, "", "cannot reload login.client-secret-file");
    assert_eq!(rig.log_in(&node).status, 200);

    rig.provider.state().secret = NEXT;
    reload(&mut node, &format!("{NEXT}\n{SECRET}\n"), "reloaded login.client-secret-file");
    assert_eq!(rig.log_in(&node).status, 200);
    assert_eq!(ann.get(&node, SHOP).status, 200);

    reload(&mut node, NEXT, "reloaded login.client-secret-file");
    until("the old session to end", || ann.get(&node, SHOP).head.get("location").is_some());
    assert_eq!(bob.log_in(&[&node], &rig.provider, SHOP).status, 200);
}

fn configuration_mistakes_are_reported(on: &'static Runtime) {
    let folder = Folder::new();
    let check = |keys: &[&[&str]], secret: &str| {
        let file = format!("login.client-secret-file: {}", folder.write("secret", secret));
        let yaml = keys.concat().join("\n").replace("SECRET", &file);
        let ended = on.run(&["config", "check", &folder.write("pico.yaml", &yaml)]).wait();
        assert!(!format!("{ended:?}").contains(CONFIDENTIAL), "{ended:?}");
        (ended.status.code(), ended.stderr.join("\n"))
    };
    let (issuer, public) = ("login.issuer: https://id.test", "proxy.public-url: https://*.a.test");
    let client = ["login.client-id: pico", "SECRET"];
    assert_eq!(check(&[&[issuer, public], &client], SECRET).0, Some(0));
    let rules = format!("proxy.endpoints-file: {}", folder.write("rules", RULES));
    let discovery = "login.issuer: https://id.test/.well-known/openid-configuration";
    let trust = "login.trust-email: true";
    let cases: [(&[&[&str]], _, _, _); _] = [
        (&[&[issuer, public]], SECRET, 2, "requires login.client-secret-file"),
        (&[&[public], &client], SECRET, 2, "requires login.issuer"),
        (&[&[issuer], &client], SECRET, 2, "proxy.public-url"),
        (&[&["login.issuer: http://id.test", public], &client], SECRET, 2, "https://"),
        (&[&["login.issuer: https://a:hush@id.test", public], &client], SECRET, 2, "login.issuer"),
        (&[&[discovery, public], &client], SECRET, 2, "use https://id.test"),
        (&[&[issuer, public], &client], "hush", 2, "16 characters"),
        (
            &[&[issuer, public], &client],
            "hush-0123456789abcdef\n# From the provider",
            2,
            "comments",
        ),
        (&[&[issuer, public, "login.session-lifetime: 1y"], &client], SECRET, 2, "30d"),
        (&[&[issuer, "proxy.public-url: http://*.a.test"], &client], SECRET, 0, "intercepted"),
        (&[&[issuer, public, "login.protocol: github", trust], &client], SECRET, 2, "trust-email"),
        (&[&[&rules]], SECRET, 0, "set login.issuer"),
    ];
    for (keys, secret, code, word) in cases {
        let (found, errors) = check(keys, secret);
        assert!(found == Some(code) && errors.contains(word), "{keys:?}: {found:?} {errors}");
    }
}

/// Returns the user, the address and the groups that the service has received.
#[track_caller]
fn identity(response: &Response) -> [String; 3] {
    ["user", "email", "groups"].map(|name| received(response, &format!("x-forwarded-{name}")))
}

/// Returns a header of the request that the service has echoed in `response`.
#[track_caller]
fn received(response: &Response, name: &str) -> String {
    let (text, prefix) = (response.text(), format!("{name}: "));
    assert_eq!(response.status, 200, "{text}");
    text.lines().find_map(|line| line.strip_prefix(&prefix)).unwrap_or_default().into()
}

/// Waits until the node redirects to the provider.
fn wait_for_discovery(node: &Server) {
    let url = "https://unknown.pico.test/pico/v1/login";
    until("discovery", || Visitor::default().get(node, url).head.get("location").is_some());
}

fn logs(node: &mut Server, text: &str) {
    node.process.wait_for(text, |line| line.contains(text).then_some(()));
}

const UPGRADE: &str = "connection: upgrade\r\nupgrade: websocket\r\nsec-websocket-version: 13\r\n\
    sec-websocket-key: AAAAAAAAAAAAAAAAAAAAAA==\r\norigin: https://chat.pico.test\r\n";
