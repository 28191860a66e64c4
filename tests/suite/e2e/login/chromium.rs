//! Login in Chromium, against the npm package `oidc-provider`. `.ci/full login` installs the
//! package and sets `PICO_OIDC_PROVIDER` to its directory.

use super::provider::{CLIENT_ID, SECRET};
use super::visitor::Visitor;
use super::{logs, wait_for_discovery};
use crate::kit::Authority;
use crate::tokens::Folder;
use pico_support::e2e::{Agent, Browser, Head, Process, Runtime, Server, skip_without, until};
use std::error::Error;
use std::io::{BufReader, Write as _};
use std::net::{TcpListener, TcpStream};
use std::process::Command;
use std::{env, thread};
use tungstenite::WebSocket;
use tungstenite::handshake::derive_accept_key;
use tungstenite::protocol::Role;

pico_support::once!(browser_logs_in_across_two_nodes_with_two_tabs);

const RULES: &str = "\
- { endpoint: shop, hosts: [shop.test], access: login, allow: ['group:support'] }
- { endpoint: vault, access: login, allow: [root@example.com] }
";

fn browser_logs_in_across_two_nodes_with_two_tabs(on: &'static Runtime) {
    let Some((_provider, issuer)) = start_provider() else { return };
    let (folder, service) = (Folder::new(), start_service());
    let [front, back] = start_nodes(on, &folder, &issuer);
    let _shop = Agent::start(on, &back, "shop", &service);
    let url = format!("http://{}", back.upstream);
    let mut agent = on.run(&["http", &service, "--allow", "*@example.com", "--connect.url", &url]);
    let generated = agent.wait_for("the public URL", |line| {
        line.split_whitespace().find(|word| word.ends_with(".pico.test")).map(String::from)
    });
    let start = format!("{generated}/");
    until("the routes", || Visitor::default().get(&front, &start).status == 302);
    // Only the callback reaches the node of the agents.
    let hosts = [("pico.test", back.proxy), ("*.test", front.proxy)];
    let Some(mut browser) = Browser::start_with_hosts(&hosts) else { return };

    // Both logins start before either finishes.
    let first = browser.tab();
    browser.open(&format!("{generated}/page?tab=1"));
    browser.new_tab();
    browser.open(&format!("{generated}/page?tab=2"));
    let second = browser.tab();
    for (tab, query) in [(&first, "?tab=1"), (&second, "?tab=2")] {
        browser.switch_to(tab);
        log_in(&mut browser, &issuer, "ann@example.com");
        assert_eq!(browser.eval("location.href"), format!("{generated}/page{query}"));
        assert_identity(&mut browser, "ann@example.com");
    }

    // The provider remembers the user, so the custom domain needs no form.
    browser.open("https://shop.test/page#part");
    assert_eq!(browser.eval("location.href"), "https://shop.test/page#part");
    assert_identity(&mut browser, "ann@example.com");
    assert_eq!(browser.eval("document.cookie"), "");
    assert_eq!(browser.eval(FETCH), 200);
    assert_eq!(echo(&mut browser, "shop.test"), "echo");

    // The browser sends the cookie along with a sibling's WebSocket, which is the same site.
    browser.open("https://shop.pico.test/");
    assert_eq!(echo(&mut browser, "shop.pico.test"), "echo");
    browser.open(&generated);
    assert_eq!(echo(&mut browser, "shop.pico.test"), "refused");

    browser.open("https://vault.pico.test/");
    browser.wait_for_text("body", "ann@example.com");

    // Logging out in one tab applies to the other, whose requests are not redirected.
    browser.open("https://shop.test/");
    browser.switch_to(&first);
    browser.open("https://shop.test/pico/v1/logout");
    browser.switch_to(&second);
    assert_eq!(browser.eval(FETCH), 401);
    assert_eq!(echo(&mut browser, "shop.test"), "refused");

    browser.open("https://shop.test/pico/v1/login");
    assert!(browser.text("body").contains("Sign-in"), "the provider asks for another account");
    log_in(&mut browser, &issuer, "bob@example.com");
    browser.open("https://shop.test/page");
    assert_identity(&mut browser, "bob@example.com");

    // A service worker that sets options changes the mode of a page load.
    browser.eval("navigator.serviceWorker.register('/worker.js').then(() => true)");
    browser.wait_until("navigator.serviceWorker.controller !== null");
    browser.open("https://shop.test/pico/v1/logout");
    browser.open("https://shop.test/again");
    assert_identity(&mut browser, "bob@example.com");
    assert!(browser.text("body").contains("sec-fetch-mode: same-origin"));
}

fn start_provider() -> Option<(Process, String)> {
    let Some(directory) = env::var_os("PICO_OIDC_PROVIDER") else {
        skip_without("oidc-provider");
        return None;
    };
    let mut command = Command::new("node");
    command.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/e2e/login/provider.mjs")).arg(directory);
    command.args([CLIENT_ID, SECRET, "https://pico.test/pico/v1/login/callback"]);
    let mut process = Process::start("oidc-provider", &mut command);
    let issuer =
        process.wait_for("the issuer", |line| line.strip_prefix("issuer ").map(Into::into));
    Some((process, issuer))
}

fn start_nodes(on: &Runtime, folder: &Folder, issuer: &str) -> [Server; 2] {
    let pair = Authority::new("login").issue(&["pico.test", "*.pico.test", "shop.test"]);
    let args = [
        format!("--login.issuer={issuer}"),
        format!("--login.client-id={CLIENT_ID}"),
        format!("--login.client-secret-file={}", folder.write("secret", SECRET)),
        "--login.scopes=groups".into(),
        format!("--proxy.endpoints-file={}", folder.write("rules", RULES)),
        "--proxy.public-url=https://*.pico.test".into(),
        format!("--proxy.tls.cert={}", folder.write("cert", &pair.cert)),
        format!("--proxy.tls.key={}", folder.write("key", &pair.key)),
        "--proxy.tls.accept-plain=true".into(),
        "--workers=1".into(),
    ];
    let args = args.each_ref().map(String::as_str);
    let first = Server::start(on, &args);
    let join = format!("--cluster.join={}", first.gossip);
    let mut nodes = [first, Server::start(on, &[&args[..], &[join.as_str()]].concat())];
    for node in &mut nodes {
        logs(node, "\"ready\"");
        wait_for_discovery(node);
    }
    nodes
}

/// Completes the provider's forms, until the browser has left the provider.
fn log_in(browser: &mut Browser, issuer: &str, user: &str) {
    browser.fill("[name=login]", user);
    browser.fill("[name=password]", "any");
    for _ in 0..3 {
        browser.click_and_load("[type=submit]");
        if browser.eval("location.origin") != issuer {
            return;
        }
    }
    panic!("the login does not finish: {}", browser.text("body"));
}

#[track_caller]
fn assert_identity(browser: &mut Browser, user: &str) {
    let received = browser.text("body");
    assert!(received.contains(&format!("x-forwarded-email: {user}\n")), "{received}");
    assert!(received.contains("x-forwarded-groups: support\n"), "{received}");
    assert!(!received.contains("cookie"), "{received}");
}

/// Sends a message through a WebSocket to `host`, and returns the response.
fn echo(browser: &mut Browser, host: &str) -> serde_json::Value {
    browser.eval(&format!(
        "new Promise((resolve) => {{
            const socket = new WebSocket('wss://{host}/');
            socket.onopen = () => socket.send('echo');
            socket.onmessage = (event) => resolve(event.data);
            socket.onerror = () => resolve('refused');
        }})"
    ))
}

/// Starts a service that echoes the headers of requests, and the messages of WebSockets.
fn start_service() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let address = listener.local_addr().expect("the socket is bound");
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            thread::spawn(move || serve(&stream).is_ok());
        }
    });
    address.to_string()
}

fn serve(mut stream: &TcpStream) -> Result<(), Box<dyn Error>> {
    let mut reader = BufReader::new(stream);
    while let Some(head) = Head::read(&mut reader)? {
        let Some(key) = head.get("sec-websocket-key") else {
            let (text, kind) = if head.word(1) == "/worker.js" {
                (WORKER.into(), "content-type: text/javascript")
            } else {
                (head.text(), "content-type: text/plain")
            };
            write!(
                stream,
                "HTTP/1.1 200 OK\r\n{kind}\r\ncontent-length: {}\r\n\r\n{text}",
                text.len()
            )?;
            continue;
        };
        let (accept, upgrade) = (derive_accept_key(key.as_bytes()), "upgrade: websocket");
        write!(stream, "HTTP/1.1 101 X\r\nconnection: upgrade\r\n{upgrade}\r\n")?;
        write!(stream, "sec-websocket-accept: {accept}\r\n\r\n")?;
        let mut socket = WebSocket::from_raw_socket(stream, Role::Server, None);
        loop {
            let message = socket.read()?;
            socket.send(message)?;
        }
    }
    Ok(())
}

const WORKER: &str = "onactivate = () => clients.claim();
    onfetch = (event) => event.respondWith(fetch(event.request, { cache: 'no-store' }));";
const FETCH: &str = "fetch('/').then((response) => response.status)";
