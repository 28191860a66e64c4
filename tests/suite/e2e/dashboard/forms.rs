//! The dashboard's forms, filters and navigation, against one node.

use super::{admin, change, check_view, submit, token, visit};
use crate::tokens::{Folder, KEY};
use pico_laws::laws::passwords::basic;
use pico_support::e2e::{Agent, Browser, Runtime, Server, Service, dead_address};
use serde_json::{Value, json};

pico_support::once!(forms_filters_and_navigation_do_what_they_show);

fn forms_filters_and_navigation_do_what_they_show(on: &Runtime) {
    let Some(mut browser) = Browser::start() else { return };
    let (browser, folder, service) = (&mut browser, Folder::new(), Service::start("one"));
    let keys = format!("--admin.auth.keys-file={}", folder.write("keys", KEY));
    let ports = format!("--proxy.ports=127.0.0.1:{0}-{0}", dead_address().port());
    let public = ["--proxy.public-url=http://*.pico.test", "--proxy.tenant-api=true"];
    let rules = folder.write("rules.yaml", "- {endpoint: wiki, methods: GET}");
    let rules = format!("--proxy.endpoints-file={rules}");
    let server = Server::start(on, &[&keys, &ports, &rules, public[0], public[1]]);
    let _agent = Agent::start(on, &server, "acme-web", &service.target());
    browser.open(&format!("http://{}/#/tenants", server.admin));
    submit(browser, "#token", &token("pico-admin", "operator"));

    create_a_tenant_whose_names_are_in_use(browser);
    create_a_credential_whose_response_is_lost(browser, &server);
    take_a_reserved_port(browser, &server);
    find_an_endpoint_by_its_hosts(browser);
    edit_the_rules_of_an_endpoint(browser, &server);
    keep_the_focus_on_its_object(browser, &server);
    go_back(browser);
    find_a_rule_of_the_endpoints_file(browser);
    learn_why_a_token_is_rejected(browser, &server);
    assert_eq!(browser.problems(), [""; 0]);
}

fn operate(server: &Server, line: &str, body: &Value) -> Value {
    change(server, &token("pico-admin", "operator"), line, body)
}

fn wait_until_saved(browser: &mut Browser) {
    browser.wait_until("!document.querySelector('dialog')");
}

fn create_a_tenant_whose_names_are_in_use(browser: &mut Browser) {
    browser.click("#view .primary");
    browser.fill("[name=metadata]", "{plan");
    submit(browser, "[name=name]", "acme");
    browser.wait_for_text("dialog .bad", "Metadata: ");
    assert_eq!(browser.eval("document.activeElement.name"), "metadata");
    browser.fill("[name=metadata]", "{}");
    browser.click("dialog .primary");
    browser.wait_for_text("dialog .warn", "acme-web");
    assert!(!browser.text("dialog").contains("adopt"));
    browser.click("dialog .primary");
    browser.wait_for_text("#view h1", "acme");
    browser.eval("document.querySelector('dialog')?.close()");
    wait_until_saved(browser);
}

fn create_a_credential_whose_response_is_lost(browser: &mut Browser, server: &Server) {
    browser.eval(
        "window.fetch = ((original) => async (url, options) => {
            const response = await original(url, options);
            if (options.method !== 'POST') return response;
            window.fetch = original;
            throw new TypeError('Failed to fetch');
        })(window.fetch)",
    );
    let list = || admin(server, "GET", "/tenants/acme/credentials")["credentials"].take();
    browser.click("[aria-label=Credentials] .primary");
    browser.click("dialog .primary");
    browser.wait_for_text("dialog .bad", "No response");
    let lost = list();
    browser.click("dialog .primary");
    browser.wait_for_text("dialog p", lost[0]["id"].as_str().expect("the credential exists"));
    assert_eq!(list(), lost);
    browser.click("dialog .primary");
    browser.wait_until("document.querySelector('[name=token]')");
    let replaced = list();
    assert!(replaced[1].is_null() && replaced[0]["id"] != lost[0]["id"], "{replaced}");
    browser.click("dialog .buttons button");
}

fn take_a_reserved_port(browser: &mut Browser, server: &Server) {
    let tenant = operate(server, "PATCH /tenants/acme", &json!({"ports": 1}));
    visit(browser, "#/ports", "Ports");
    browser.click("#view .primary");
    browser.fill("[name=port]", tenant["port_ranges"].as_str().expect("the tenant has a port"));
    submit(browser, "[name=endpoint]", "db");
    browser.wait_for_text("dialog .warn", "reserved for the tenant acme");
    browser.click("dialog .primary");
    browser.wait_for_text("dialog", "tcp://db.pico.test:");
}

fn find_an_endpoint_by_its_hosts(browser: &mut Browser) {
    visit(browser, "#/endpoints", "Endpoints");
    visit(browser, "#/domains?endpoint=acme-web", "Domains");
    browser.click("#view .primary");
    assert_eq!(browser.eval("document.querySelector('[name=endpoint]').value"), "acme-web");
    browser.fill("[name=name]", "www.store.test");
    submit(browser, "[name=endpoint]", "acme-web.pico.test");
    browser.wait_for_text("dialog .warn", "did you mean acme-web?");
    browser.click("dialog .buttons button");
    submit(browser, "[name=endpoint]", "acme-web");
    browser.wait_for_text("td", "www.store.test");
    assert_eq!(browser.text("dialog .warn"), "");
    assert!(browser.text("td p").starts_with("www.store.test "), "a name keeps its spelling");
    check_view(browser);

    for (view, title) in [("#/agents", "Agents"), ("#/endpoints", "Endpoints")] {
        visit(browser, view, title);
        for host in ["store.test", "http://acme-web.pico.test/"] {
            submit(browser, "[name=search]", "other.test");
            browser.wait_until("!document.querySelector('td')");
            submit(browser, "[name=search]", host);
            browser.wait_for_text("td", "acme-web");
        }
    }
}

fn edit_the_rules_of_an_endpoint(browser: &mut Browser, server: &Server) {
    operate(server, "PUT /rules/acme-*", &json!({"methods": ["GET"]}));
    operate(server, "PUT /rules/acme-web2?confirm=true", &json!({"methods": ["PUT"]}));
    visit(browser, "#/endpoints/acme-web", "acme-web");
    assert_eq!(browser.text("[aria-label=Rules] td .name"), "acme-*");
    visit(browser, "#/rules?endpoint=acme-web", "Rules");
    assert_eq!(browser.text("td .name"), "acme-*");

    browser.click("#view .primary");
    browser.fill("[name=users]", "ann:sesame, bob:pw");
    browser.click("dialog .primary");
    browser.wait_for_text("dialog .warn", "password of ann");
    browser.click("dialog .buttons button");
    browser.fill("[name=users]", " ann: new \nbob:two words");
    browser.fill("[name=deny-networks]", "10.0.0.0 255.0.0.0");
    browser.click("dialog .primary");
    browser.wait_for_text("dialog .bad", "Denied networks: ");
    browser.fill("[name=deny-networks]", "10.0.0.0/8; 192.0.2.1");
    browser.click("dialog .primary");
    browser.wait_for_text("td", "ann, bob");
    for (user, status) in [("ann:new", 200), ("ann: new ", 401), ("bob:two words", 200)] {
        let mut client = server.client();
        client.head("GET", "/", "acme-web", &format!("authorization: {}\r\n", basic(user)));
        assert_eq!(client.response("GET").status, status, "{user}");
    }
    browser.eval("document.querySelector('dialog')?.close()");
    wait_until_saved(browser);

    browser.click("[aria-label='Edit acme-web']");
    operate(server, "PATCH /rules/acme-web", &json!({"paths": ["/new"]}));
    browser.click("dialog .primary");
    browser.click("dialog .bad button");
    browser.wait_until("document.querySelector('[name=paths]')?.value === '/new'");
    browser.click("dialog .buttons button");
}

fn keep_the_focus_on_its_object(browser: &mut Browser, server: &Server) {
    browser.click("#view a[title='Remove this filter']");
    browser.wait_for_text("td", "acme-web2");
    browser.eval("document.querySelector(`[aria-label='Delete acme-web']`).focus()");
    operate(server, "PUT /rules/acme-api?confirm=true", &json!({"methods": ["GET"]}));
    browser.eval("dispatchEvent(new Event('refresh'))");
    browser.wait_for_text("td", "acme-api");
    assert_eq!(browser.eval("document.activeElement.ariaLabel"), "Delete acme-web");
}

fn find_a_rule_of_the_endpoints_file(browser: &mut Browser) {
    browser.eval("location.hash = '#/endpoints/wiki'");
    browser.wait_for_text("[aria-label=Rules] td", "wiki in the endpoints file");
}

fn go_back(browser: &mut Browser) {
    browser.resize(390, 400);
    browser.eval("scrollTo(0, 300); location.hash = '#/domains'");
    browser.wait_for_text("#view h1", "Domains");
    assert_eq!(browser.eval("scrollY"), 0);
    browser.click("#view .primary");
    browser.eval("history.back()");
    browser.wait_for_text("#view h1", "Rules");
    assert_eq!(browser.eval("[scrollY, document.querySelector('dialog')]"), json!([300, null]));
    browser.resize(1280, 800);

    browser.eval("location.hash = '#/rules?prefix=acme-api'");
    browser.wait_until("document.querySelectorAll('tbody tr').length === 1");
    browser.eval("document.querySelector('[name=prefix]').focus(); history.back()");
    browser.wait_for_text("td", "acme-web2");
    assert_eq!(browser.eval("document.querySelector('[name=prefix]').value"), "");

    let left = "location.hash = '#/domains';
        document.querySelector('[name=prefix]').value = 'acme';
        document.querySelector('.filters').requestSubmit();
        location.hash";
    assert_eq!(browser.eval(left), "#/domains");
}

fn learn_why_a_token_is_rejected(browser: &mut Browser, server: &Server) {
    let [connect, manage] = ["connect", "manage"].map(|scope| {
        let created = operate(server, "POST /tenants/acme/credentials", &json!({"scope": scope}));
        created["invite"].as_str().expect("a new credential has an invite").to_owned()
    });
    browser.click("#sign-out");
    submit(browser, "#token", &connect);
    browser.wait_for_text("#login-error", "scope");
    browser.open(&format!("http://{}/pico/v1/api/", server.proxy));
    for (token, reason) in [(&connect, "scope"), (&token("pico-admin", "operator"), "admin port")] {
        submit(browser, "#token", token);
        browser.wait_for_text("#login-error", reason);
    }
    submit(browser, "#token", &manage);
    browser.wait_for_text("#view h1", "Overview");
    use_short_names(browser);
    operate(server, "PATCH /tenants/acme", &json!({"suspended": true}));
    browser.eval("dispatchEvent(new Event('refresh'))");
    browser.wait_for_text("#login-error", "suspended");
    submit(browser, "#token", &manage);
    browser.wait_for_text("#login-error", "suspended");
}

fn use_short_names(browser: &mut Browser) {
    browser.eval("location.hash = '#/tenants/acme'");
    browser.click("[aria-label=Credentials] .primary");
    submit(browser, "[name=endpoints]", "Shop, acme-db, pr-*");
    browser.wait_until("document.querySelector('dialog [name=token]')");
    browser.click("dialog .buttons button");
    for name in ["acme-shop", "acme-db", "acme-pr-*"] {
        browser.wait_for_text("[aria-label=Credentials] td", name);
    }
    assert!(!browser.text("[aria-label=Credentials]").contains("acme-acme"));
}
