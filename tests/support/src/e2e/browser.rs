//! Drives headless Chromium through the Chrome `DevTools` Protocol.
//!
//! The browser resolves no host name except `localhost`. The protocol evaluates scripts regardless
//! of a page's content security policy, which stays in force for the page itself.

use super::{PATIENCE, Process, skip_without};
use pico_io::sys::clock::Clock;
use serde_json::{Value, json};
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use std::{env, fs, process, thread};
use tungstenite::{Message, WebSocket};

/// A browser with an empty profile. Its methods act on the current tab.
/// Dropping it ends the browser.
#[derive(Debug)]
pub struct Browser {
    socket: WebSocket<TcpStream>,
    /// The protocol's session for the current tab.
    session: Option<String>,
    commands: u64,
    loads: u64,
    problems: Vec<String>,
    process: Process,
    profile: PathBuf,
}

impl Browser {
    /// Starts the browser named by `PICO_BROWSER`, or Chromium from `PATH`. Reports the test as
    /// skipped and returns `None` if there is no browser.
    pub fn start() -> Option<Self> {
        Self::launch(&[])
    }

    /// Like [`start`](Self::start), but connects to the given address for each host name pattern,
    /// and accepts any certificate. The first pattern that matches applies.
    pub fn start_with_hosts(hosts: &[(&str, SocketAddr)]) -> Option<Self> {
        let rules: Vec<_> = hosts.iter().map(|(host, to)| format!("MAP {host} {to}")).collect();
        let rules = rules.join(", ");
        // This flag replaces the one in `FLAGS`.
        let rules = format!("--host-resolver-rules={rules}, MAP * ~NOTFOUND, EXCLUDE 127.0.0.1");
        Self::launch(&[&rules, "--ignore-certificate-errors"])
    }

    fn launch(flags: &[&str]) -> Option<Self> {
        static STARTED: AtomicUsize = AtomicUsize::new(0);
        let runs = |name: &String| {
            Command::new(name).arg("--version").output().is_ok_and(|it| it.status.success())
        };
        let names = ["chromium", "chromium-browser", "google-chrome"].map(String::from);
        let Some(program) = env::var("PICO_BROWSER").ok().into_iter().chain(names).find(runs)
        else {
            skip_without("chromium");
            return None;
        };
        let number = STARTED.fetch_add(1, Ordering::Relaxed);
        let profile = env::temp_dir().join(format!("pico-browser-{}-{number}", process::id()));
        let mut command = Command::new(program);
        command.args(FLAGS).args(flags).arg(format!("--user-data-dir={}", profile.display()));
        // Chromium's sandbox refuses to start as root, also in a user namespace.
        #[cfg(unix)]
        if rustix::process::geteuid().is_root() {
            command.args(["--no-sandbox", "--no-zygote"]);
        }
        let mut process = Process::start("chromium", &mut command);
        let url: String = process.wait_for("the DevTools address", |line| {
            line.strip_prefix("DevTools listening on ").map(Into::into)
        });
        let stream = TcpStream::connect(url.split('/').nth(2).expect("the URL has a host"));
        let stream = stream.expect("the browser accepts connections");
        stream.set_read_timeout(Some(PATIENCE)).expect("the timeout is not zero");
        let (socket, _) =
            tungstenite::client(url, stream).expect("the browser accepts the WebSocket handshake");
        let problems = Vec::new();
        let mut browser =
            Self { socket, session: None, commands: 0, loads: 0, problems, process, profile };
        browser.new_tab();
        Some(browser)
    }

    /// Opens an empty tab, which becomes the current tab.
    pub fn new_tab(&mut self) {
        self.session = None;
        let tab = self.command("Target.createTarget", json!({"url": "about:blank"}));
        let attach = json!({"targetId": tab["targetId"], "flatten": true});
        let attached = self.command("Target.attachToTarget", attach);
        self.session = attached["sessionId"].as_str().map(Into::into);
        for domain in ["Page", "Runtime", "Log"] {
            self.command(&format!("{domain}.enable"), json!({}));
        }
        self.resize(1280, 800);
    }

    /// Returns the ID of the current tab.
    pub fn tab(&self) -> String {
        self.session.clone().unwrap_or_default()
    }

    /// Makes the tab with this ID the current tab.
    pub fn switch_to(&mut self, tab: &str) {
        self.session = Some(tab.into());
        self.command("Page.bringToFront", json!({}));
    }

    /// Navigates to `url` and waits until the page has loaded.
    pub fn open(&mut self, url: &str) {
        let loads = self.loads;
        let result = self.command("Page.navigate", json!({ "url": url }));
        assert!(result["errorText"].is_null(), "cannot open {url}: {result}");
        // Only the fragment has changed if there is no loader.
        while result["loaderId"].is_string() && self.loads == loads {
            self.receive();
        }
    }

    /// Evaluates a JavaScript expression, awaits it if it is a promise, and returns its value.
    #[track_caller]
    pub fn eval(&mut self, script: &str) -> Value {
        let request = json!({"expression": script, "returnByValue": true, "awaitPromise": true});
        let mut result = self.command("Runtime.evaluate", request);
        assert!(result["exceptionDetails"].is_null(), "{script}: {result}");
        result["result"]["value"].take()
    }

    /// Waits until a JavaScript expression is truthy. Panics with the page's text otherwise.
    #[track_caller]
    pub fn wait_until(&mut self, script: &str) {
        let clock = Clock::start();
        let end = clock.now() + PATIENCE;
        while self.eval(&format!("Boolean({script})")) != true {
            if clock.now() >= end {
                let text = self.text("body");
                panic!("timed out waiting for: {script}\n{text}\n{:?}", self.problems);
            }
            thread::park_timeout(Duration::from_millis(25));
        }
    }

    /// Waits until the rendered text of an element that matches `selector` contains `text`.
    #[track_caller]
    pub fn wait_for_text(&mut self, selector: &str, text: &str) {
        let (all, text) = (all(selector), json!(text));
        self.wait_until(&format!("{all}.some((one) => one.innerText.includes({text}))"));
    }

    /// Returns the rendered text of all elements that match `selector`, separated by line feeds.
    pub fn text(&mut self, selector: &str) -> String {
        let text = self.eval(&format!("{}.map((one) => one.innerText).join('\\n')", all(selector)));
        text.as_str().unwrap_or_default().into()
    }

    /// Waits for an enabled element that matches `selector`, and focuses and clicks it.
    #[track_caller]
    pub fn click(&mut self, selector: &str) {
        let act =
            "(one) => { if (one.disabled) return false; one.focus(); one.click(); return true; }";
        self.wait_until(&format!("{}.some({act})", all(selector)));
    }

    /// Like [`click`](Self::click), and then waits until another page has loaded.
    #[track_caller]
    pub fn click_and_load(&mut self, selector: &str) {
        let loads = self.loads;
        self.click(selector);
        while self.loads == loads {
            self.receive();
        }
    }

    /// Waits for a text field that matches `selector`, and replaces its content as typing does.
    #[track_caller]
    pub fn fill(&mut self, selector: &str, text: &str) {
        let act = "(one) => { one.focus(); one.select(); return document.activeElement === one; }";
        self.wait_until(&format!("{}.some({act})", all(selector)));
        self.command("Input.insertText", json!({ "text": text }));
    }

    /// Presses a key, named as in `KeyboardEvent.key`.
    pub fn press(&mut self, key: &str) {
        let (code, text) = match key {
            "Enter" => (13, "\r"),
            "Tab" => (9, ""),
            _ => (0, if key.chars().count() == 1 { key } else { "" }),
        };
        for (kind, text) in [("keyDown", text), ("keyUp", "")] {
            let event =
                json!({"type": kind, "key": key, "text": text, "windowsVirtualKeyCode": code});
            self.command("Input.dispatchKeyEvent", event);
        }
    }

    /// Sets the size of the viewport, in CSS pixels.
    pub fn resize(&mut self, width: u32, height: u32) {
        let size =
            json!({"width": width, "height": height, "deviceScaleFactor": 1, "mobile": false});
        self.command("Emulation.setDeviceMetricsOverride", size);
    }

    /// Sets whether the system prefers a dark theme.
    pub fn prefer_dark(&mut self, dark: bool) {
        let value = if dark { "dark" } else { "light" };
        let features = json!({"features": [{"name": "prefers-color-scheme", "value": value}]});
        self.command("Emulation.setEmulatedMedia", features);
    }

    /// Writes a PNG image of the viewport to `path`.
    pub fn screenshot(&mut self, path: &Path) {
        let image = self.command("Page.captureScreenshot", json!({}));
        let text = image["data"].as_str().unwrap_or_default();
        let bytes = data_encoding::BASE64.decode(text.as_bytes()).expect("the image is Base64");
        fs::write(path, bytes).expect("the screenshot can be written");
    }

    /// Takes the uncaught exceptions, dialogs, `console.error` calls and violations of the content
    /// security policy so far. Failed requests do not count.
    pub fn problems(&mut self) -> Vec<String> {
        // A round trip delivers the events that are in transit.
        self.eval("0");
        std::mem::take(&mut self.problems)
    }

    /// Sends a command of the protocol and returns its result.
    #[track_caller]
    pub fn command(&mut self, method: &str, parameters: Value) -> Value {
        let id = self.send(method, parameters).expect("the browser is running");
        loop {
            let mut message = self.receive();
            if message["id"] == id {
                assert!(message["error"].is_null(), "{method}: {message}");
                return message["result"].take();
            }
        }
    }

    fn send(&mut self, method: &str, parameters: Value) -> Option<u64> {
        self.commands += 1;
        let mut message = json!({"id": self.commands, "method": method});
        message["params"] = parameters;
        if let Some(session) = &self.session {
            message["sessionId"] = json!(session);
        }
        self.socket.send(Message::text(message.to_string())).ok().map(|()| self.commands)
    }

    /// Reads one message, and records it if it is an event of interest.
    fn receive(&mut self) -> Value {
        let bytes = self.socket.read().expect("the browser responds").into_data();
        let message: Value = serde_json::from_slice(&bytes).expect("the browser sends JSON");
        let event = &message["params"];
        let is_problem = match message["method"].as_str().unwrap_or_default() {
            "Page.loadEventFired" => {
                self.loads += 1;
                false
            }
            "Page.javascriptDialogOpening" => {
                self.send("Page.handleJavaScriptDialog", json!({"accept": false}));
                true
            }
            "Runtime.exceptionThrown" => true,
            "Runtime.consoleAPICalled" => event["type"] == "error",
            "Log.entryAdded" => {
                event["entry"]["level"] == "error" && event["entry"]["source"] != "network"
            }
            _ => false,
        };
        self.problems.extend(is_problem.then(|| message.to_string()));
        message
    }
}

impl Drop for Browser {
    fn drop(&mut self) {
        // Unlike a kill, this ends the helper processes first, which write to the profile.
        self.session = None;
        if self.send("Browser.close", json!({})).is_some() {
            while self.socket.read().is_ok() {}
        }
        self.process.kill();
        let _ = fs::remove_dir_all(&self.profile);
    }
}

/// Returns a JavaScript expression for the array of elements that match `selector`.
fn all(selector: &str) -> String {
    format!("[...document.querySelectorAll({})]", json!(selector))
}

const FLAGS: [&str; 13] = [
    "--headless",
    "--remote-debugging-port=0",
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1, EXCLUDE localhost",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-dev-shm-usage",
    "--disable-extensions",
    "--disable-gpu",
    "--disable-quic",
    "--disable-sync",
    "--no-first-run",
    "--no-proxy-server",
    "--no-startup-window",
];
