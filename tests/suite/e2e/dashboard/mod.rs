//! The dashboard in Chromium, against a cluster of three nodes.

mod forms;

use crate::tokens::{Folder, KEY, now, sign};
use pico_support::e2e::{Agent, Browser, Client, Runtime, Server, Service, dead_address, until};
use serde_json::{Value, json};

pico_support::once!(
    an_operator_signs_in_and_finds_each_fault,
    each_scope_manages_only_what_it_may,
    dialog_acts_only_on_the_object_that_it_shows,
);

/// Markup that opens a dialog if it is parsed, and a control that reverses the text after it.
const HOSTILE: &str = "<img src=x onerror=alert(1)>\u{202e}";
/// How the page must show [`HOSTILE`].
const SHOWN: &str = "<img src=x onerror=alert(1)>\\u202e";
const HOSTILE_PATH: &str = "/<script>alert(1)</script>";
/// A valid request ID that breaks a URL unless it is encoded.
const HOSTILE_ID: &str = "../a+b={}|";

fn token(audience: &str, subject: &str) -> String {
    let (iat, exp) = (now(), now() + 3_600);
    sign(&json!({"aud": audience, "sub": subject, "iat": iat, "exp": exp, "endpoints": ["*"]}))
}

/// Sends a request to the admin port, and returns the body of the response.
fn admin(server: &Server, method: &str, target: &str) -> Value {
    let mut client = Client::connect(server.admin);
    let header = format!("authorization: Bearer {}\r\n", token("pico-admin", "test"));
    client.head(method, target, "-", &header);
    serde_json::from_str(&client.response(method).text()).expect("the response is JSON")
}

/// Opens a tunnel as an old agent whose name, version and subject are hostile.
fn hostile_agent(server: &Server, endpoint: &str) -> Client {
    let mut client = Client::connect(server.upstream);
    let headers = format!(
        "upgrade: websocket\r\nconnection: upgrade\r\nsec-websocket-version: 13\r\n\
         sec-websocket-key: AAAAAAAAAAAAAAAAAAAAAA==\r\nsec-websocket-protocol: pico.rpc.v1\r\n\
         authorization: Bearer {}\r\n",
        token("pico-upstream", HOSTILE)
    );
    client.head("GET", &format!("/pico/v1/listener/{endpoint}"), "-", &headers);
    assert_eq!(client.next_head().word(1), "101");
    let sized = |bytes: &[u8]| {
        [&[u8::try_from(bytes.len()).expect("the length fits in a byte")], bytes].concat()
    };
    let version = sized(b"pico/0.0.1-<i>x</i>");
    let parameters = [&[1, 2, 1, 1, 7][..], &sized(HOSTILE.as_bytes()), &[8], &version].concat();
    let hello = [&[0, 0, 0][..], &sized(&parameters)].concat();
    // A binary WebSocket frame with a mask of zeros.
    let header = [0x82, 0x80 | sized(&hello)[0], 0, 0, 0, 0];
    client.send([&header[..], &hello].concat()).expect("the tunnel is open");
    client
}

/// Types `text` into a field, and submits the field's form.
pub(crate) fn submit(browser: &mut Browser, field: &str, text: &str) {
    browser.fill(field, text);
    browser.press("Enter");
}

/// Follows a link, and waits until the view has this title.
fn visit(browser: &mut Browser, link: &str, title: &str) {
    browser.click(&format!("a[href^='{link}']"));
    browser.wait_for_text("#view h1", title);
}

/// Asserts that the view contains no injected element, and that it fits a phone.
fn check_view(browser: &mut Browser) {
    assert_eq!(browser.eval("document.querySelectorAll('img, main script').length"), 0);
    assert_eq!(browser.text("#notices .bad"), "");
    browser.resize(360, 740);
    let overflow = "document.documentElement.scrollWidth - document.documentElement.clientWidth";
    assert_eq!(browser.eval(overflow), 0, "{}", browser.text("h1"));
    let hides_its_label = "(field) => {
        const probe = Object.assign(field.cloneNode(), { value: field.placeholder });
        field.replaceWith(probe);
        const isCut = probe.scrollWidth > probe.clientWidth;
        probe.replaceWith(field);
        return isCut;
    }";
    let fields = "[...document.querySelectorAll('.filters [placeholder]')]";
    assert_eq!(browser.eval(&format!("{fields}.some({hides_its_label})")), false);
    browser.resize(1280, 800);
    assert_eq!(browser.problems(), [""; 0]);
}

fn an_operator_signs_in_and_finds_each_fault(on: &Runtime) {
    let Some(mut browser) = Browser::start() else { return };
    let (folder, service) = (Folder::new(), Service::start("one"));
    let keys = folder.write("keys", KEY);
    let node = |name: &str, more: &[&str]| {
        let auth = ["--upstream.auth.keys-file", &keys, "--admin.auth.keys-file", &keys];
        // The hostile agent does not answer pings.
        let own = ["--cluster.node-id", name, "--upstream.heartbeat=10m"];
        Server::start(on, &[&auth[..], &own, more].concat())
    };
    let first = node("n1", &[]);
    let join = ["--cluster.join", &first.gossip.to_string()];
    let (second, mut third) = (node("n2", &join), node("n3", &join));
    let agent = |endpoint: &str, target: &str| {
        let more = ["--connect.token", &token("pico-upstream", endpoint), "--connect.tunnels=1"];
        Agent::with(on, second.upstream, endpoint, target, &more)
    };
    let shop = ["--connect.token", &token("pico-upstream", "shop"), "--connect.tunnels=1"];
    let roles = [&shop[..], &["--standby", "--sticky"]].concat();
    let _healthy = Agent::with(on, second.upstream, "shop", &service.target(), &roles);
    let _dead = agent("dead-service", &dead_address().to_string());
    let _revoked = agent("revoked", &service.target());
    let mut killed = agent("killed", &service.target());
    // An endpoint ID cannot contain markup, but it can be long and name a JavaScript property.
    let _hostile = ["__proto__", &"w".repeat(128)].map(|name| hostile_agent(&second, name));
    until("all endpoints", || admin(&first, "GET", "/status/cluster")["endpoints"] == 6);
    admin(&first, "POST", "/revocations?subject=revoked");
    killed.process.kill();
    for _ in 0..11 {
        assert_eq!(first.client().call("GET", "/", "shop", "").status, 200);
        let mut client = second.client();
        client.head(
            "GET",
            HOSTILE_PATH,
            "dead-service",
            &format!("x-request-id: {HOSTILE_ID}\r\n"),
        );
        assert_eq!(client.response("GET").status, 502);
    }
    until("the history", || admin(&first, "GET", "/status/offline")["total"] == 2);

    browser.open(&format!("http://{}/", first.admin));
    let config = format!("upstream.auth.keys-file: {keys}\nadmin.auth.keys-file: {keys}");
    sign_in_and_out_with_an_invite(on, &mut browser, &folder.write("invite.yaml", &config));
    sign_in(&mut browser);
    diagnose_from_the_overview(&mut browser);
    search_and_sort(&mut browser);
    explain_a_request(&mut browser);
    read_the_raw_documents(&mut browser);
    show_hostile_text(&mut browser);

    third.process.kill();
    visit(&mut browser, "#/", "Overview");
    browser.wait_for_text("#notices", "n3");
    browser.wait_for_text(".problems li", "node dead");

    admin(&first, "POST", "/revocations?subject=operator");
    browser.wait_for_text("#login-error", "revoked");
    assert_eq!(browser.eval("document.querySelector('#view').childNodes.length"), 0);
    assert_eq!(browser.eval("sessionStorage.length"), 0);
    assert_eq!(browser.problems(), [""; 0]);
}

fn sign_in_and_out_with_an_invite(on: &Runtime, browser: &mut Browser, config: &str) {
    let arguments = ["invite", "ops", "--admin", "--url", "http://localhost", "--config", config];
    let output = on.command().args(arguments).output().expect("the command starts");
    let (start, end) = str::from_utf8(&output.stdout).expect("an invite is ASCII").split_at(70);
    browser.fill("#token", &format!("Run: pico login {start} > {}. Thanks!", end.trim()));
    browser.press("Enter");
    browser.wait_for_text("#view h1", "Overview");
    browser.eval("document.querySelector('#sign-out').click()");
}

fn sign_in(browser: &mut Browser) {
    browser.fill("#token", &token("pico-upstream", "agent"));
    check_view(browser);
    browser.press("Enter");
    browser.wait_for_text("#login-error", "rejected");
    browser.fill("#token", &token("pico-admin", "operator"));
    browser.press("Enter");
    browser.wait_for_text("#view h1", "Overview");
}

fn diagnose_from_the_overview(browser: &mut Browser) {
    let rows = "[...document.querySelectorAll('.problems li')].map((row) => row.innerText)";
    for (endpoint, cause) in
        [("dead-service", "cannot reach"), ("killed", "offline"), ("__proto__", "outdated")]
    {
        let test = format!("(row) => row.includes('{endpoint}') && row.includes('{cause}')");
        browser.wait_until(&format!("{rows}.some({test})"));
    }
    let problems = browser.text(".problems");
    assert!(!problems.contains("shop") && !problems.contains("revoked"), "{problems}");
    assert!(browser.text(".tiles").contains("3 of 3"));
    assert_eq!(browser.eval("document.querySelectorAll('.chart .line').length"), 5);
    check_view(browser);

    let background = "getComputedStyle(document.body).backgroundColor";
    let before = browser.eval(background);
    browser.click("#theme");
    assert_ne!(browser.eval(background), before);

    visit(browser, "#/endpoints/shop", "shop");
    browser.wait_for_text("#view", "1 standby · sticky");
    browser.eval("location.hash = '#/endpoints/revoked'");
    browser.wait_for_text("#view h1", "revoked");
    assert!(browser.text(".diagnosis").contains("revoked"));
    assert!(browser.text("[aria-label=History]").contains("disconnected"));
    browser.wait_until("document.querySelector('.timeline rect.bad')");
    check_view(browser);
    browser.eval("location.hash = '#/endpoints?state=attention'");
    browser.wait_for_text("[aria-label='Problems of endpoints']", "killed");
    check_view(browser);
    visit(browser, "#/", "Overview");
}

fn search_and_sort(browser: &mut Browser) {
    let wait_for_first = |browser: &mut Browser, name: &str| {
        browser.wait_until(&format!("document.querySelector('td')?.innerText === '{name}'"));
    };
    visit(browser, "#/endpoints", "Endpoints");
    wait_for_first(browser, "dead-service");
    check_view(browser);
    for width in [1024, 1920, 1280] {
        browser.resize(width, 800);
        let overflow = "(it => it.scrollWidth - it.clientWidth)(document.querySelector('.scroll'))";
        assert_eq!(browser.eval(overflow), 0, "at {width} px");
    }
    browser.click("th a[href*='sort=name']");
    wait_for_first(browser, "__proto__");
    browser.press("/");
    "SHO".chars().for_each(|key| browser.press(&key.to_string()));
    wait_for_first(browser, "shop");
    assert_eq!(browser.eval("document.activeElement.value"), "SHO", "the field keeps the focus");
    assert!(browser.text("tbody").contains("1 standby\nsticky"));
    browser.click("td a[href='#/domains?endpoint=shop']");
    browser.wait_for_text("#view header", "shop ×");
    check_view(browser);
    visit(browser, "#/endpoints", "Endpoints");
    browser.fill("[name=search]", "kill");
    wait_for_first(browser, "killed");
    browser.fill("[name=search]", HOSTILE);
    browser.wait_until("!document.querySelector('td')");
    check_view(browser);
}

fn explain_a_request(browser: &mut Browser) {
    visit(browser, "#/requests", "Requests");
    browser.wait_for_text("td", HOSTILE_PATH);
    check_view(browser);
    browser.fill("[name=id]", HOSTILE_ID);
    browser.press("Enter");
    browser.wait_for_text(".diagnosis", "cannot reach");
    assert!(browser.text(".request-line").contains(HOSTILE_PATH));
    check_view(browser);
    visit(browser, "#/endpoints/dead-service", "dead-service");
    let failures = browser.text("[aria-label='Recent failures']");
    assert!(failures.contains(HOSTILE_PATH) && failures.contains("newest 10"), "{failures}");
    assert!(browser.text("[aria-label='Recent clients']").contains("127.0.0.1"));
    check_view(browser);
}

fn read_the_raw_documents(browser: &mut Browser) {
    visit(browser, "#/metrics", "Metrics");
    assert!(browser.text("#view pre").contains("# TYPE pico_"));
    check_view(browser);
    visit(browser, "#/gossip", "Gossip");
    assert!(browser.text("#view pre").contains("\"n1\""));
}

fn show_hostile_text(browser: &mut Browser) {
    visit(browser, "#/agents", "Agents");
    let text = browser.text("tbody");
    assert!(text.matches(SHOWN).count() >= 2 && text.contains("<i>x</i>"), "{text}");
    check_view(browser);
    visit(browser, "#/endpoints/www", "www");
    assert!(browser.text("[aria-label=History]").contains(SHOWN));
    check_view(browser);
    visit(browser, "#/nodes", "Nodes");
    visit(browser, "#/nodes/n2", "Node n2");
    assert!(browser.text("[aria-label=Tunnels]").contains(SHOWN));
    check_view(browser);
    browser.eval(&format!("location.hash = {}", json!(format!("#/endpoints/{HOSTILE}%"))));
    browser.wait_for_text("#view h1", SHOWN);
    assert_eq!(browser.problems(), [""; 0]);
}

/// Sends a change to the admin port as the holder of `token`, and returns the response.
fn change(server: &Server, token: &str, line: &str, body: &Value) -> Value {
    let body = body.to_string();
    let headers = format!("authorization: Bearer {token}\r\ncontent-length: {}", body.len());
    let mut client = Client::connect(server.admin);
    let request = format!("{line} HTTP/1.1\r\nhost: localhost\r\n{headers}\r\n\r\n{body}");
    client.send(request).expect("the connection is open");
    let response = client.response("PUT");
    assert!(response.status < 300, "{line}: {}", response.text());
    serde_json::from_str(&response.text()).expect("the response is JSON")
}

fn dialog_acts_only_on_the_object_that_it_shows(on: &Runtime) {
    let Some(mut browser) = Browser::start() else { return };
    let folder = Folder::new();
    let keys = folder.write("keys", KEY);
    let number = dead_address().port();
    let ports = format!("--proxy.ports=127.0.0.1:{number}-{number}");
    let server = Server::start(on, &["--admin.auth.keys-file", &keys, &ports]);
    let operator = token("pico-admin", "operator");
    let operate = |line: &str, body: Value| change(&server, &operator, line, &body);
    operate("PUT /tenants/acme", json!({}));
    let credential = operate("POST /tenants/acme/credentials", json!({"scope": "manage"}));
    let tenant = credential["token"].as_str().expect("a new credential has a token");
    operate("PUT /domains/www.shop.test", json!({"endpoint": "shop"}));
    change(&server, tenant, "PUT /domains/www.shop.test", &json!({"endpoint": "acme-web"}));

    browser.open(&format!("http://{}/#/domains?tenant=acme", server.admin));
    browser.fill("#token", &operator);
    browser.press("Enter");
    browser.click("[aria-label^=Remove]");
    browser.wait_for_text("dialog h2", "acme-web");
    browser.click("dialog .primary");
    browser.wait_until("!document.querySelector('td, dialog')");
    assert_eq!(admin(&server, "GET", "/domains/www.shop.test")["endpoint"], "shop");

    let port = format!("/ports/{number}");
    let [db, other] = ["db", "other"].map(|name| json!({"endpoint": name, "force": true}));
    let [get, put] = ["GET", "PUT"].map(|method| json!({ "methods": method }));
    let [small, large] = [1, 2].map(|count| json!({"limits": {"tunnels": count}}));
    for (view, button, path, shown, changed) in [
        ("ports", "[aria-label^='Delete']", &*port, db, other),
        ("rules", "[aria-label^='Delete rule-']", "/rules/rule-a", get, put),
        ("tenants/bob", ".heading button.bad", "/tenants/bob", small, large),
    ] {
        operate(&format!("PUT {path}"), shown);
        browser.eval(&format!("location.hash = '#/{view}'"));
        browser.click(button);
        let etag = operate(&format!("PUT {path}?confirm=true"), changed)["etag"].clone();
        browser.click("dialog .primary");
        browser.wait_for_text("dialog .bad", "has changed");
        browser.click("dialog .buttons button");
        assert_eq!(admin(&server, "GET", path)["etag"], etag, "{path}");
    }

    browser.eval("location.hash = '#/rules'");
    browser.wait_for_text("#view h1", "Rules");
    browser.click("#view .primary");
    browser.fill("[name=methods]", "GET");
    browser.fill("[name=endpoint]", "amce-web");
    browser.press("Enter");
    browser.wait_for_text("dialog .warn", "tenant acme");
    assert_eq!(admin(&server, "GET", "/rules/amce-web")["code"], "not_found");
    browser.click("dialog .primary");
    browser.wait_for_text("td", "amce-web");
}

fn each_scope_manages_only_what_it_may(on: &Runtime) {
    let Some(mut browser) = Browser::start() else { return };
    let (browser, folder) = (&mut browser, Folder::new());
    let keys = folder.write("keys", KEY);
    let server = Server::start(on, &["--admin.auth.keys-file", &keys, "--proxy.tenant-api=true"]);
    admin(&server, "PUT", "/tenants/acme");
    browser.open(&format!("http://{}/#/tenants/acme", server.admin));
    submit(browser, "#token", &token("pico-admin", "operator"));
    browser.click("[aria-label=Credentials] .primary");
    browser.eval("document.querySelector('[name=scope]').value = 'manage'");
    browser.fill("[name=days]", "1");
    submit(browser, "[name=description]", HOSTILE);
    browser.wait_until("document.querySelector('[name=token]')");
    let credential = browser.eval("document.querySelector('[name=token]').value");
    browser.click("dialog .buttons button");
    browser.wait_until("!document.querySelector('dialog')");
    browser.wait_for_text("td", SHOWN);
    check_view(browser);
    browser.click("[aria-label=Credentials] td button");
    submit(browser, "[name=days]", "9");
    browser.wait_until("!document.querySelector('dialog')");
    browser.eval("location.hash = '#/tenants/acme?state=expired'");
    browser.wait_until("!document.querySelector('td')");
    browser.eval("location.hash = '#/tenants/acme?state=active'");
    browser.wait_for_text("td", "by operator");

    browser.click("#sign-out");
    submit(browser, "#token", &token("pico-admin-read", "auditor"));
    browser.wait_for_text("td", SHOWN);
    assert_eq!(browser.text("#view button"), "");

    browser.open(&format!("http://{}/pico/v1/api/", server.proxy));
    submit(browser, "#token", credential.as_str().expect("the dialog shows the token"));
    browser.wait_for_text("#view h1", "Overview");
    assert!(!browser.text("#navigation").contains("Nodes"));
    check_view(browser);
    visit(browser, "#/tenants", "acme");
    assert_eq!(browser.text(".heading button"), "");
    visit(browser, "#/rules", "Rules");
    browser.click("#view .primary");
    browser.fill("[name=networks]", "# our offices\n192.0.2.0/24 # not 10.0.0.1\n198.51.100.7");
    submit(browser, "[name=endpoint]", "*");
    browser.wait_for_text("dialog .bad", "acme-*");
    submit(browser, "[name=endpoint]", "acme-api");
    browser.wait_for_text("td", "192.0.2.0/24");
    let networks = &admin(&server, "GET", "/rules/acme-api")["networks"];
    assert_eq!(*networks, json!(["192.0.2.0/24", "198.51.100.7"]));
    for (link, title) in [("#/domains", "Domains"), ("#/usage", "Usage"), ("#/audit", "Audit")] {
        visit(browser, link, title);
        check_view(browser);
    }
}
