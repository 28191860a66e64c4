//! Tests of the request inspector of a running agent, and of its page in Chromium.
#![cfg(unix)]
#![allow(clippy::unwrap_used, reason = "what a test does not expect fails it")]

use crate::tokens::Folder;
use pico_support::e2e::{
    Agent, Browser, Client, Process, Runtime, Scripted, Server, Service, dead_address, listening,
    reserved_address, skip_without, until, until_some,
};
use serde_json::{Value, json};
use std::fs;
use std::net::SocketAddr;
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::process::CommandExt as _;
use std::process::Command;

pico_support::once!(
    requests_of_all_workers_are_shown_and_replayed,
    the_inspector_cannot_be_reached_through_any_agent,
    exported_curl_command_reproduces_a_hostile_request_exactly,
    the_page_shows_hostile_requests_as_text_and_replays_them,
    another_account_needs_the_key,
    the_key_stays_out_of_output_that_others_can_read,
    the_page_acts_on_no_request_of_a_restarted_agent,
    the_page_sends_what_it_shows_and_follows_changes,
    body_that_follows_its_headers_is_replayable_although_the_service_is_down,
);

const INSPECT: [&str; 5] = ["--inspect", "--inspector.port", "0", "--log.level", "info"];

fn address(agent: &mut Process) -> SocketAddr {
    agent.wait_for("the inspector", |line| listening(line, "inspector"))
}

fn url(agent: &mut Process) -> String {
    agent.wait_for("the URL", |line| Some(line.split_once("Inspector  ")?.1.to_owned()))
}

fn api(inspector: SocketAddr, method: &str, rest: &str) -> (u16, Value) {
    let mut client = Client::connect(inspector);
    client
        .send(format!("{method} /api/requests{rest} HTTP/1.1\r\nHost: {inspector}\r\n\r\n"))
        .unwrap();
    let response = client.response(method);
    (response.status, serde_json::from_slice(&response.body).unwrap_or_default())
}

/// Returns the newest request that matches `query`, once it has ended.
fn finished(inspector: SocketAddr, query: &str) -> Value {
    until_some("a captured request", || {
        let request = api(inspector, "GET", &format!("?{query}")).1["requests"][0].take();
        Some(request).filter(|request| request["took_us"].is_number())
    })
}

fn send(server: &Server, start: &str, headers: &[u8], body: &[u8]) -> Client {
    let head = format!(
        "{start} HTTP/1.1\r\nHost: a\r\nx-pico-endpoint: a\r\nContent-Length: {}\r\n",
        body.len()
    );
    let mut client = server.client();
    client.send([head.as_bytes(), headers, b"\r\n", body].concat()).unwrap();
    client
}

fn requests_of_all_workers_are_shown_and_replayed(on: &'static Runtime) {
    let (server, folder) = (Server::start(on, &[]), Folder::new());
    let services = ["one", "two"].map(Service::start);
    let config = format!(
        "connect: {{url: 'http://{}'}}\ninspect: true\ninspector: {{port: 0}}\nworkers: 2\n\
         log: {{level: info}}\nlisteners: [{{endpoint: one, addr: '{}'}}, {{endpoint: two, addr: '{}'}}]",
        server.upstream,
        services[0].target(),
        services[1].target(),
    );
    let mut agent = on.run(&["agent", "start", "--config", &folder.write("agent.yaml", &config)]);
    let inspector = address(&mut agent);
    assert!(inspector.ip().is_loopback());
    assert!(url(&mut agent).starts_with(&format!("http://{inspector}/")));
    for name in ["one", "two"] {
        until("the endpoint", || server.client().call("GET", "/", name, "").status == 200);
        let id = finished(inspector, &format!("endpoint={name}"))["id"].take();
        let (status, replay) = api(inspector, "POST", &format!("/{id}/replay"));
        assert_eq!(json!([status, replay["response"]["body"]["text"]]), json!([200, name]));
    }
    agent.terminate();
    assert!(agent.wait().status.success());
}

fn body_that_follows_its_headers_is_replayable_although_the_service_is_down(on: &'static Runtime) {
    let server = Server::start(on, &[]);
    let mut agent = Agent::with(on, server.upstream, "a", &dead_address().to_string(), &INSPECT);
    let inspector = address(&mut agent.process);
    let body = vec![b'a'; 1 << 20];
    for (path, awaits_response) in [("/prompt", false), ("/late", true)] {
        let mut client = server.client();
        let head = format!("Host: a\r\nx-pico-endpoint: a\r\nContent-Length: {}", body.len());
        client.send(format!("POST {path} HTTP/1.1\r\n{head}\r\n\r\n")).unwrap();
        let early = awaits_response.then(|| client.response("POST"));
        client.send(&body).unwrap();
        let response = early.unwrap_or_else(|| client.response("POST"));
        assert_eq!(response.code(), "service_unreachable");
        let id = finished(inspector, &format!("path={path}"))["id"].take();
        let (status, replay) = api(inspector, "POST", &format!("/{id}/replay"));
        assert_eq!(json!([status, replay["bytes_in"]]), json!([200, body.len()]), "{path}");
    }
}

fn the_inspector_cannot_be_reached_through_any_agent(on: &'static Runtime) {
    let (server, inspector) = (Server::start(on, &[]), reserved_address());
    let (target, port) = (inspector.to_string(), inspector.port().to_string());
    let rewrite = ["--service.forwarded-host", "local"];
    let flags = [&rewrite[..], &["--inspect", "--inspector.port", &port]].concat();
    let _own = Agent::with(on, server.upstream, "own", &target, &flags);
    let _other = Agent::with(on, server.upstream, "other", &target, &rewrite);
    assert_eq!(
        server.client().call("GET", "/api/requests", "own", "").code(),
        "service_unreachable"
    );
    assert_eq!(server.client().call("GET", "/api/requests", "other", "").status, 403);
    assert_eq!(api(inspector, "GET", "").0, 200);

    if cfg!(target_os = "linux") {
        let url = format!("http://{}", dead_address());
        let mut raw = on.run(&["agent", "tcp", "raw", &target, "--connect.url", &url]);
        until("the inspector to be disabled", || api(inspector, "GET", "").0 == 403);
        let mut client = Client::connect(inspector);
        client.send("GET / HTTP/1.1\r\nHost: localhost\r\n\r\n").unwrap();
        assert_eq!(client.response("GET").head.get("connection"), Some("close"));
        raw.kill();
        until("the inspector to serve again", || api(inspector, "GET", "").0 == 200);
    }
}

fn another_account_needs_the_key(on: &'static Runtime) {
    let curl = |account: Option<u32>, url: &str| {
        let mut command = Command::new("curl");
        command.args(["-q", "--silent", "--noproxy", "*", "--write-out", "%{http_code}", url]);
        if let Some(account) = account {
            command.uid(account).gid(account).current_dir("/");
        }
        let output = command.output().ok()?;
        Some(String::from_utf8(output.stdout).unwrap().lines().last()?.to_owned())
    };
    let server = format!("--connect.url=http://{}", dead_address());
    let mut agent = on.run(&[&["http", "1", &server], &INSPECT[..]].concat());
    let inspector = address(&mut agent);
    let with_key = format!("{}/api/requests", url(&mut agent));
    let without_key = format!("http://{inspector}/api/requests");
    assert_eq!(api(inspector, "GET", "").0, 200);
    let Some(own) = curl(None, &with_key) else { return skip_without("curl") };
    assert_eq!(own, "200");
    let Some(other) = curl(Some(65_534), &without_key) else {
        return skip_without("a second account");
    };
    assert_eq!(other, "403");
    assert_eq!(curl(Some(65_534), &with_key).unwrap(), "200");
}

fn the_key_stays_out_of_output_that_others_can_read(on: &'static Runtime) {
    let folder = Folder::new();
    let server = format!("--connect.url=http://{}", dead_address());
    // The agent makes a new file private if everybody could read it, but keeps a group's access.
    for (mask, has_key) in [("022", true), ("027", false), ("077", true)] {
        let script = format!(
            "umask {mask}; exec \"$0\" http 1 {server} {} >{mask}.out 2>{mask}.log",
            INSPECT.join(" ")
        );
        let _agent = Process::start("agent", on.shell(&script).current_dir(&folder.0));
        let path_after = |file: &str, start: &str| {
            until_some("the URL", || {
                let text = fs::read_to_string(folder.0.join(format!("{mask}.{file}"))).ok()?;
                let (url, _) = text.split_once(start)?.1.split_once(['\n', '"'])?;
                Some(url.contains('/'))
            })
        };
        assert_eq!(path_after("out", "Inspector  http://"), has_key, "{mask}");
        let mode = fs::metadata(folder.0.join(format!("{mask}.out"))).unwrap().mode();
        assert_eq!(mode & 0o044 == 0, has_key, "{mask}");
        assert!(!path_after("log", "\"url\":\"http://"));
    }
}

fn the_page_acts_on_no_request_of_a_restarted_agent(on: &'static Runtime) {
    let Some(mut browser) = Browser::start() else { return };
    let server = Server::start(on, &[]);
    let service = Service::start("one");
    let inspector = reserved_address();
    let flags = ["--inspect", "--inspector.port", &inspector.port().to_string()].map(String::from);
    let flags = flags.each_ref().map(String::as_str);
    let start = |run: usize| {
        let agent = Agent::with(on, server.upstream, "a", &service.target(), &flags);
        let target = format!("/run-{run}");
        until("the request", || server.client().call("POST", &target, "a", "").status != 502);
        assert_eq!(finished(inspector, "")["id"], 1);
        agent
    };
    let mut agent = start(0);
    browser.open(&url(&mut agent.process));
    browser.wait_for_text("h1", "/run-0");
    // A frozen page does not poll, so only the action can discover the restart.
    browser.click("#freeze");
    let buttons = ["#replay", "#send", "#delete", "#clear", "#reveal", "#freeze"];
    for (run, button) in buttons.into_iter().enumerate() {
        browser.wait_for_text("#state", "Frozen");
        if button == "#send" {
            browser.click("#edit");
        }
        agent.process.kill();
        agent = start(run + 1);
        let requests = service.requests();
        browser.click(button);
        browser.wait_for_text("#restarted:not([hidden])", "restarted");
        let target = format!("/run-{}", run + 1);
        browser.wait_for_text("#list", &target);
        assert_eq!(browser.eval("document.querySelector('#replay, #editor[open]')"), Value::Null);
        assert_eq!(api(inspector, "GET", "").1["total"], 1, "{button}");
        assert_eq!(service.requests(), requests, "{button}");
        browser.click("#list a");
        browser.wait_for_text("h1", &target);
    }

    // A live page notices the restart by itself.
    browser.wait_for_text("#state", "Live");
    agent.process.kill();
    let _agent = start(9);
    browser.wait_for_text("#restarted:not([hidden])", "restarted");
    browser.wait_for_text("#list", "/run-9");
    assert_eq!(browser.eval("document.querySelector('#replay')"), Value::Null);
    assert_eq!(browser.problems(), [""; 0]);
}

fn the_page_sends_what_it_shows_and_follows_changes(on: &'static Runtime) {
    let Some(mut browser) = Browser::start() else { return };
    let (server, service) = (Server::start(on, &[]), Scripted::start());
    let flags = [&INSPECT[..], &["--service.request-headers", "X-Key: rule"]].concat();
    let mut agent = Agent::with(on, server.upstream, "a", &service.address.to_string(), &flags);
    let inspector = address(&mut agent.process);
    let receive = |len| {
        let mut peer = service.accept();
        let request = [peer.until(b"\r\n\r\n"), peer.bytes(len)].concat();
        peer.send("HTTP/1.1 204 OK\r\nConnection: close\r\n\r\n").unwrap();
        String::from_utf8(request).unwrap()
    };
    let body = "{\"a\":1}\r\n{\"b\":2}\n{\"c\":3}\r\n";
    let _client = send(&server, "POST /lines", b"", body.as_bytes());
    receive(body.len());
    browser.open(&format!("http://{inspector}/#1"));
    browser.click("#tab-curl");
    browser.wait_for_text("#panel .notice", "header rule sets X-Key");

    browser.click("#edit");
    browser.eval(
        "const { headers, body } = document.querySelector('#editor form');
         headers.value = headers.value.replace('[masked-by-header-rule]', 'edited');
         body.value = body.value.replace('2', '7')",
    );
    browser.click("#send");
    let sent = receive(body.len());
    assert!(
        sent.contains("X-Key: edited\r\n") && sent.ends_with(&body.replace('2', "7")),
        "{sent}"
    );

    // The second click of a double click arrives when the page already shows the replay.
    browser.wait_for_text("#detail", "Request #2");
    browser.eval(
        "document.querySelector('#replay').dispatchEvent(new MouseEvent('click', \
         { bubbles: true, detail: 2 }))",
    );
    browser.click("#edit");
    browser.eval("history.back()");
    browser.wait_for_text("#detail", "Request #1");
    browser.wait_until("!document.querySelector('#editor').open");
    assert_eq!(api(inspector, "DELETE", "/1").0, 204);
    browser.wait_for_text("#detail", "no request 1");

    let upgrade = b"Connection: upgrade\r\nUpgrade: websocket\r\n";
    let _socket = send(&server, "GET /socket", upgrade, b"");
    let mut peer = service.accept();
    assert!(peer.until(b"\r\n\r\n").starts_with(b"GET /socket"));
    peer.send([&b"HTTP/1.1 101 OK\r\n"[..], upgrade, b"\r\n"].concat()).unwrap();
    browser.wait_for_text("#list", "/socket");
    browser.click("#clear");
    browser.wait_for_text("#totals", "1 request");
    browser.resize(390, 844);
    browser.click("#list a");
    browser.wait_for_text("h1", "/socket");
    peer.send([&b"\x81\x01a".repeat(1300)[..], b"\x88\x05\x03\xe9bye"].concat()).unwrap();
    browser.wait_for_text("#panel", "oldest 301 messages");
    browser.wait_for_text("#panel", "1001 going away: bye");
    browser.wait_until("document.querySelector('.stream').scrollTop > 0");
    browser.wait_until(r"/:\d\d\.\d{3}/.test(document.querySelector('.stream small').innerText)");
    browser.eval("history.back()");
    browser.wait_until("document.activeElement.matches('#list a')");

    browser.resize(1280, 800);
    let _client = send(&server, "POST /last", b"", b"");
    receive(0);
    browser.wait_for_text("#list", "/last");
    browser.click("#list a");
    browser.wait_for_text("h1", "/last");
    browser.wait_for_text("#detail", "Total");
    agent.process.kill();
    browser.click("#replay");
    browser.wait_for_text("#toast", "not running");
    assert_eq!(browser.problems(), [""; 0]);
}

fn exported_curl_command_reproduces_a_hostile_request_exactly(on: &'static Runtime) {
    if Command::new("curl").arg("--version").output().is_err() {
        return skip_without("curl");
    }
    let (server, service) = (Server::start(on, &[]), Scripted::start());
    let mut agent = Agent::with(on, server.upstream, "a", &service.address.to_string(), &INSPECT);
    let inspector = address(&mut agent.process);
    let receive = |len| {
        let mut peer = service.accept();
        let head = String::from_utf8_lossy(&peer.until(b"\r\n\r\n")).into_owned();
        let mut lines: Vec<_> = head.lines().map(|line| line.trim_end().to_owned()).collect();
        lines.sort();
        let body = peer.bytes(len);
        peer.send("HTTP/1.1 204 OK\r\nConnection: close\r\n\r\n").unwrap();
        (lines, body)
    };
    let headers =
        b"X-A: it's `id` $(id) \"\\ !!\r\nX-Empty:\r\nX-Odd: \xff\t%s'\r\nCookie: a=b\r\n";
    for body in [&b"@file 'a' $HOME\n\\n"[..], b"\0\x1b[201~\r\n\xff"] {
        let mut client = send(&server, "P'`$T /a/../{b,c}[1-2]'$(id)?token=x", headers, body);
        let original = receive(body.len());
        assert_eq!(client.response("POST").status, 204);
        let id = finished(inspector, "")["id"].take();
        let command = api(inspector, "GET", &format!("/{id}?reveal")).1["curl"].take();
        let mut shell = Command::new("sh");
        let curl = Process::start(
            "curl",
            shell.env("no_proxy", "*").args(["-c", command.as_str().unwrap()]),
        );
        assert_eq!(receive(body.len()), original, "{command}");
        assert!(curl.wait().status.success());
    }
}

fn the_page_shows_hostile_requests_as_text_and_replays_them(on: &'static Runtime) {
    const MARKUP: &str = "<img/src=x/onerror=alert(1)><script>alert(2)</script>";
    let Some(mut browser) = Browser::start() else { return };
    let (server, service) = (Server::start(on, &[]), Service::start("one"));
    let flags = [&INSPECT[..], &["--inspector.limit.body", "1KiB"]].concat();
    let mut agent = Agent::with(on, server.upstream, "a", &service.target(), &flags);
    browser.open(&format!("http://{}/", address(&mut agent.process)));
    browser.wait_for_text("#none", "No requests yet");

    let headers = format!(
        "Content-Type: text/html\r\nX-A: {MARKUP}\u{202e}\r\nAuthorization: Bearer s3cret\r\n"
    );
    let body = format!(r#"{{"{MARKUP}":12345678901234567890,"password":"hunter2"}}"#);
    send(&server, "POST /echo", headers.as_bytes(), body.as_bytes()).response("POST");
    browser.wait_for_text("#panel", &format!("\"{MARKUP}\": 12345678901234567890,\n"));
    browser.wait_for_text("#panel", &format!("{MARKUP}\\u202e"));
    browser.wait_for_text("#detail", "Total");
    assert_eq!(browser.eval("/s3cret|hunter2/.test(document.body.innerHTML)"), false);
    browser.click("#reveal");
    browser.wait_for_text("#panel", "Bearer s3cret");
    browser.click("#reveal");
    browser.wait_for_text("#panel", "Bearer [masked-1]");

    browser.click("#edit");
    browser.fill("#editor [name=target]", "no slash");
    browser.click("#send");
    browser.wait_for_text("#editor-error", "expected a path");
    browser.fill("#editor [name=target]", "/echo");
    browser.fill("#editor [name=body]", r#"{"edited":"[masked-2]"}"#);
    browser.click("#send");
    browser.wait_for_text("#detail", "Replay of");
    browser.wait_for_text("#panel", "hunter2");

    let form =
        format!("--b\r\nContent-Disposition: a; name=\"{MARKUP}\"; filename=\"{MARKUP}\"\r\n\r\n");
    let form = [form.as_bytes(), &[0; 2000]].concat();
    let kind = b"Content-Type: multipart/form-data; boundary=b\r\n";
    send(&server, &format!("PUT /{MARKUP}"), kind, &form).response("PUT");
    browser.wait_for_text("#list", MARKUP);
    browser.resize(390, 844);
    browser.click(".back");
    browser.fill("[name=q]", "multipart");
    browser.wait_until("document.querySelectorAll('#list a').length === 1");
    browser.click("#list a");
    browser.wait_for_text("h1", MARKUP);
    browser.click("#tab-request");
    browser.wait_for_text("#panel", "Truncated");
    browser.wait_for_text("#panel .hex", "000000  00 00");
    assert_eq!(browser.eval("document.querySelector('#replay').disabled"), true);
    assert_eq!(browser.eval("document.querySelectorAll('body img, body script').length"), 0);
    assert_eq!(
        browser
            .eval("[...document.querySelectorAll('html, #detail')].some(e => e.scrollWidth > 390)"),
        false
    );
    browser.click("#clear");
    browser.wait_for_text("#none", "No requests yet");

    // The API returns at most 1,000 requests at a time.
    let mut client = server.client();
    for _ in 0..1001 {
        client.call("GET", "/", "a", "");
    }
    browser.fill("[name=q]", "/");
    browser.wait_for_text("#totals", "200 of 1,001 requests");
    for _ in 0..5 {
        browser.click("#more button");
    }
    browser.wait_until("document.querySelectorAll('#list a').length === 1001");
    assert_eq!(browser.problems(), [""; 0]);
}
