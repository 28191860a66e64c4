//! `--private`, `--allow` and `--cors-preflight` of `pico http` (`spec/access.md`).

use crate::cluster::{node, wait_until_served};
use crate::kit::Authority;
use crate::tokens::Folder;
use pico_laws::laws::passwords::basic;
use pico_support::e2e::{
    Browser, Process, Response, Runtime, Server, Service, dead_address, until,
};
use serde_json::{Value, json};
use std::fs;

pico_support::once!(
    private_link_admits_its_holder_and_stays_out_of_logs,
    browser_opens_a_private_folder,
    link_survives_a_reload_until_the_listener_is_public,
    allow_fails_on_a_server_without_login,
    password_leaves_preflights_and_authorization_to_the_service,
    password_of_the_server_does_not_reach_the_agent,
    unenforceable_or_conflicting_access_is_a_usage_error,
);

fn agent(on: &Runtime, server: &Server, arguments: &[&str]) -> Process {
    let url = format!("--connect.url=http://{}", server.upstream);
    on.run(&[arguments, &[&url, "--connect.tunnels=1", "--json"]].concat())
}

fn next_event(agent: &mut Process, name: &str) -> Value {
    agent.wait_for_next(name, |line| {
        serde_json::from_str(line).ok().filter(|event: &Value| event["event"] == name)
    })
}

/// Returns the path and query of the next link that the agent prints.
fn next_link(agent: &mut Process) -> String {
    let url = next_event(agent, "link")["url"].take();
    let url = url.as_str().expect("a URL");
    url[url.find("/pico/").expect("a path")..].to_owned()
}

fn ask(server: &Server, method: &str, target: &str, fields: &str) -> Response {
    let mut client = server.client();
    client.head(method, target, "shop", fields);
    client.response(method)
}

fn private_link_admits_its_holder_and_stays_out_of_logs(on: &'static Runtime) {
    let (service, folder) = (Service::start("one"), Folder::new());
    let server = Server::start(on, &["--log.level=debug", "--proxy.public-url=http://*.a.test"]);
    let (target, log) = (service.target(), folder.write("access.log", ""));
    let logs = ["--log.level=debug", "--access-log.query=true", "--access-log.file", &log];
    let flags = [&["http", &target, "--name=shop", "--private"][..], &logs].concat();
    let mut agent = agent(on, &server, &flags);
    let link = &next_link(&mut agent)[..];
    agent.wait_for("the access", |line| line.contains(r#""restrictions":["link"]"#).then_some(()));
    until("the refusal", || ask(&server, "GET", "/", "").status == 403);
    let opened = ask(&server, "GET", link, "");
    let cookie = opened.head.get("set-cookie").and_then(|it| it.split(';').next());
    let cookie = cookie.expect("a cookie");
    let seen = ask(&server, "GET", "/head", &format!("cookie: {cookie}; a=1\r\n")).text();
    assert!(seen.contains("cookie: a=1") && service.requests() == 1, "{seen}");

    let [mut agent, server] = [agent, server.process].map(|process| {
        process.terminate();
        process.wait()
    });
    agent.stdout.retain(|line| !line.contains(r#""event":"link""#));
    let all = format!("{seen} {agent:?} {server:?} {}", fs::read_to_string(log).expect("a log"));
    let count = |text: &str| all.matches(text.rsplit('=').next().expect("a value")).count();
    assert_eq!([link, cookie].map(count), [0, 0], "{all}");
}

fn browser_opens_a_private_folder(on: &'static Runtime) {
    let (folder, pair) = (Folder::new(), Authority::new("link").issue(&["shop.a.test"]));
    let cert = format!("--proxy.tls.cert={}", folder.write("cert", &pair.cert));
    let key = format!("--proxy.tls.key={}", folder.write("key", &pair.key));
    let flags =
        ["--proxy.public-url=https://*.a.test", "--proxy.tls.accept-plain=true", &cert, &key];
    let server = Server::start(on, &flags);
    let Some(mut browser) = Browser::start_with_hosts(&[("*.test", server.proxy)]) else { return };
    let page = folder.write("index.html", "<h1>Draft</h1>");
    let root = page.trim_end_matches("index.html");
    let mut agent = agent(on, &server, &["http", root, "--name=shop", "--private"]);
    let (link, site) = (next_link(&mut agent), "https://shop.a.test");
    until("the refusal", || ask(&server, "GET", "/", "").status == 403);
    browser.open(site);
    assert!(browser.text("dl").contains("403"));
    browser.open(&format!("{site}{link}"));
    browser.wait_for_text("h1", "Draft");
    let state = browser.eval("[location.href, document.cookie, document.referrer]");
    assert_eq!(state, json!([format!("{site}/"), "", ""]));
    let status = browser.eval("fetch('/', {method: 'POST'}).then((response) => response.status)");
    assert_eq!(status, 405, "the request passes the origin check and reaches the folder");
    let cookie = browser.command("Network.getCookies", json!({}))["cookies"][0].take();
    assert!(cookie["secure"] == true && cookie["httpOnly"] == true, "{cookie}");
    browser.open(&format!("{site}/missing"));
    assert!(browser.text("dl").contains("404 not_found"));
}

fn link_survives_a_reload_until_the_listener_is_public(on: &'static Runtime) {
    let (server, folder) = (Server::start(on, &[]), Folder::new());
    let service = Service::start("one");
    let write = |access: &str| {
        let addr = service.target();
        folder.write(
            "agent.yaml",
            &format!("listeners: [{{endpoint: shop, addr: '{addr}', {access}}}]"),
        )
    };
    let file = write("access.private: true");
    let mut agent = agent(on, &server, &["agent", "start", "--watch", "--config", &file]);
    let first = next_link(&mut agent);
    write("access: {private: true, link-lifetime: 7d}");
    assert_eq!(next_link(&mut agent), first);
    write("access.public: true");
    until("the public listener", || ask(&server, "GET", "/", "").status == 200);
    write("access.private: true");
    let second = next_link(&mut agent);
    until("the new link", || ask(&server, "GET", &second, "").status == 303);
    assert_eq!(ask(&server, "GET", &first, "").status, 403);
}

fn allow_fails_on_a_server_without_login(on: &Runtime) {
    let (server, service) = (Server::start(on, &[]), Service::start("one"));
    let flags = ["http", &service.target(), "--name=shop", "--allow=*@example.com"];
    let mut agent = agent(on, &server, &flags);
    assert_eq!(next_event(&mut agent, "refused")["code"], "login_unsupported");
    let ended = agent.wait();
    assert!(ended.status.code() == Some(1) && !ended.stdout.concat().contains("\"online\""));
}

fn password_leaves_preflights_and_authorization_to_the_service(on: &'static Runtime) {
    let (near, service) = (node(on, "n1", &[]), Service::start("one"));
    let far = node(on, "n2", &[&near]);
    let target = service.target();
    let _probe = agent(on, &near, &["http", &target, "--name=probe"]);
    let flags = ["http", &target, "--name=shop", "--basic-auth=“a:b”", "--cors-preflight"];
    let _agent = agent(on, &near, &flags);
    wait_until_served(far.proxy, "probe");
    for server in [&near, &far] {
        until("the refusal", || ask(server, "GET", "/", "").status == 401);
        let both =
            format!("x-pico-authorization: {}\r\nauthorization: Bearer app\r\n", basic("a:b"));
        let seen = ask(server, "GET", "/head", &both).text();
        assert!(seen.contains("authorization: Bearer app") && !seen.contains("Basic"), "{seen}");
        let preflight = "origin: http://b.test\r\naccess-control-request-method: PUT\r\n";
        let passed = ask(server, "OPTIONS", "/bytes/9000000", preflight);
        assert_eq!((passed.status, passed.body.len()), (200, 0));
    }
}

fn password_of_the_server_does_not_reach_the_agent(on: &Runtime) {
    let (service, folder) = (Service::start("one"), Folder::new());
    folder.write("users", "a:b\n");
    let rules = folder.write("rules", "- {endpoint: shop, access: basic, users-file: users}");
    let server = Server::start(on, &["--proxy.endpoints-file", &rules]);
    let _agent =
        agent(on, &server, &["http", &service.target(), "--name=shop", "--basic-auth=a:b"]);
    let own = format!("x-pico-authorization: {}\r\n", basic("a:b"));
    let both = format!("{own}authorization: {}\r\n", basic("a:b"));
    until("the service", || ask(&server, "GET", "/", &both).status == 200);
    assert_eq!(ask(&server, "GET", "/", &own).status, 401);
}

fn unenforceable_or_conflicting_access_is_a_usage_error(on: &Runtime) {
    let (url, folder) = (format!("--connect.url=http://{}", dead_address()), Folder::new());
    let refused = |arguments: &[&str], cause: &str| {
        let ended = on.run(&[arguments, &[&url]].concat()).wait();
        let is_refused = ended.status.code() == Some(2) && ended.stderr.concat().contains(cause);
        assert!(is_refused, "{arguments:?}: {ended:?}");
    };
    for (command, cause) in [
        ("http 1 --allow=", "--allow"),
        ("http 1 --allow=*", "--allow"),
        ("http 1 --service.access.allow=", "access.allow"),
        ("http 1 --private --allow=user:1", "--allow"),
        ("http 1 --private --basic-auth=a:b", "--basic-auth"),
        ("http 1 --allow=user:1 --basic-auth=a:b", "--basic-auth"),
        ("http 1 --link-lifetime=1h", "--private"),
        ("http 1 --private --link-lifetime=0s", "--link-lifetime"),
        ("http 1 --private --quiet", "--quiet"),
        ("http 1 --private --public-paths=/users/:id", "--public-paths"),
        ("tcp 1 --public-paths=/a", "HTTP"),
        ("tcp 1 --service.access.public-paths=/a", "TCP"),
        ("http 1 --route=^/api=2", "--route"),
        ("tcp 1 --allow=user:1", "TCP"),
        ("tcp 1 --service.access.allow=user:1", "TCP"),
        ("tcp 1 --service.access.cors-preflight=true", "TCP"),
    ] {
        refused(&command.split(' ').collect::<Vec<_>>(), cause);
    }
    for keys in ["access.allow: []", "access.allow: ['']", "access.allow: user:1, protocol: tcp"] {
        let file =
            folder.write("agent.yaml", &format!("listeners: [{{endpoint: a, addr: 1, {keys}}}]"));
        refused(&["agent", "start", "--config", &file], "access.allow");
    }
}
