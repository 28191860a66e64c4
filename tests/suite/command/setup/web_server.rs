//! `pico init` and `pico doctor` beside nginx and Caddy.
//!
//! Each test has the real ports 80 and 443 in a network namespace that has no route to the outside.
#![cfg(target_os = "linux")]

use super::doctor::{A, DELEGATION, DOMAIN, WILDCARD, checks, dns, doctor, fails};
use super::{Machine, Run, setting};
use pico_support::e2e::{
    Agent, Client, Head, Pattern, Pebble, Process, Runtime, Server, Service, configure_network,
    skip_without, until,
};
use std::fs;
use std::io::{self, BufReader, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::process::Command;
use std::thread;
use std::time::Duration;

pico_support::once!(
    pico_runs_behind_nginx,
    pico_runs_behind_caddy,
    another_web_server_keeps_its_ports,
    nginx_lines_use_the_addresses_of_the_existing_sites,
    certificates_are_permitted_only_for_names_in_use,
);

const SHOP: (&str, u16, &[u8]) = ("shop.test", A, &[127, 0, 0, 1]);
const SHOP_RULE: &str = "- { endpoint: alice-web, hosts: [shop.test] }";

/// A machine with a web server that already serves `blog.test`.
struct Host {
    machine: Machine,
    web_server: Option<Process>,
}

impl Host {
    /// Returns `None` if the test must be skipped.
    fn new(on: &'static Runtime, program: &str, version: &str) -> Option<Self> {
        for (program, flag) in [(program, version), ("curl", "--version")] {
            if Command::new(program).arg(flag).output().is_err() {
                skip_without(program);
                return None;
            }
        }
        configure_network(&[]).then_some(())?;
        let machine = Machine::new(on, &format!("behind-{program}"));
        fs::write(machine.path("hosts"), "127.0.0.1 localhost pico.test\n").unwrap();
        fs::write(machine.path("rules.yaml"), "[]").unwrap();
        Some(Self { machine, web_server: None })
    }

    fn start_nginx(&mut self, lines: &str) {
        let folder = self.machine.directory.display();
        let configuration = format!(
            "daemon off; master_process off; user root; pid {folder}/pid;
             error_log {folder}/error.log; events {{}}
             http {{
                 access_log {folder}/access.log;
                 client_body_temp_path {folder}/1; proxy_temp_path {folder}/2;
                 fastcgi_temp_path {folder}/3; uwsgi_temp_path {folder}/4; scgi_temp_path {folder}/5;
                 server {{
                     listen 80; listen 443 ssl; server_name blog.test; return 200 blog;
                     ssl_certificate {folder}/blog.test.pem;
                     ssl_certificate_key {folder}/blog.test.key;
                 }}
                 {lines}
             }}"
        );
        fs::write(self.machine.path("nginx.conf"), configuration).unwrap();
        let mut command = Command::new("nginx");
        self.restart(command.args(["-e", "stderr", "-c"]).arg(self.machine.path("nginx.conf")));
    }

    /// `lines` starts with the block of global options.
    fn start_caddy(&mut self, lines: &str) {
        let lines = lines.replacen('{', "{\nadmin off\nlocal_certs\nskip_install_trust", 1);
        fs::write(self.machine.path("Caddyfile"), lines + "\nblog.test {\nrespond blog\n}\n")
            .unwrap();
        let mut command = Command::new("caddy");
        command.args(["run", "--config", "Caddyfile"]).current_dir(&self.machine.directory);
        let homes = ["HOME", "XDG_DATA_HOME", "XDG_CONFIG_HOME"];
        self.restart(command.envs(homes.map(|name| (name, self.machine.path("home")))));
    }

    fn restart(&mut self, command: &mut Command) {
        self.web_server = None;
        self.web_server = Some(Process::start("web server", command));
        let is_open = |port| TcpStream::connect(("127.0.0.1", port)).is_ok();
        until("the web server's ports", || is_open(80) && is_open(443));
        self.wait_for("blog", "--insecure https://blog.test");
    }

    /// Runs `pico init` without privileges, and returns the printed lines for the web server.
    fn init(&self, flags: &str, first: &str) -> String {
        let mut command = Command::new("unshare");
        command.arg("--user").arg(self.machine.on.path()).current_dir(&self.machine.directory);
        command.args(["init", "pico.test", "--address", "127.0.0.1"]);
        let out = Run::of(command.args(flags.split_whitespace()), "").ok();
        let lines = out.lines().skip_while(|line| !line.trim().starts_with(first));
        let lines = lines.take_while(|line| line.is_empty() || line.starts_with("     "));
        lines.collect::<Vec<_>>().join("\n")
    }

    fn start_node(&self) -> Process {
        let mut node = self.machine.start("server --workers 1 --proxy.endpoints-file rules.yaml");
        node.wait_for("readiness", |line| line.contains("\"ready\"").then_some(()));
        node
    }

    /// Returns a command for which `pico.test` is this machine.
    fn user(&self, arguments: &str) -> Command {
        let mut command = Command::new("unshare");
        command.args(["-rm", "sh", "-c", r#"mount --bind hosts /etc/hosts && exec "$@""#, "sh"]);
        command.arg(self.machine.on.path()).args(arguments.split_whitespace());
        command.env("PICO_CONFIG_DIR", self.machine.path("config")).env("NO_PROXY", "*");
        command.current_dir(&self.machine.directory);
        command
    }

    /// Returns a command that sends a request from an address other than the web server's.
    fn curl(&self, arguments: &str) -> Command {
        let mut command = Command::new("curl");
        command.args(["-q", "-sSN", "--noproxy", "*", "--connect-to", "::127.0.0.1:"]);
        command.args(["--interface", "127.0.0.9", "--cacert", "ca.pem", "--capath", "."]);
        command.args(arguments.split_whitespace()).current_dir(&self.machine.directory);
        command
    }

    fn get(&self, arguments: &str) -> String {
        Run::of(&mut self.curl(arguments), "").ok()
    }

    fn wait_for(&self, body: &str, arguments: &str) {
        until(arguments, || {
            // Each attempt starts a process, so attempts are spaced.
            thread::park_timeout(Duration::from_millis(50));
            Run::of(&mut self.curl(arguments), "").out == body
        });
    }

    /// Invites a user, and exposes `service` as `alice-web`.
    fn expose(&self, service: &Service) -> Process {
        let invite = self.machine.run("invite alice").ok();
        Run::of(&mut self.user("login"), &invite).ok();
        let command = &mut self.user(&format!("http {} --name web --public", service.target()));
        let mut agent = Process::start("agent", command);
        let is_url = |word: &str| word == "https://alice-web.pico.test";
        agent.wait_for("the URL", |line| line.split_whitespace().any(is_url).then_some(()));
        self.wait_for("hello", "https://alice-web.pico.test");
        agent
    }

    /// Checks the traffic that a web server breaks with its default settings.
    fn check_traffic(&self, service: &Service) {
        let url = "https://alice-web.pico.test";
        let forged = "X-Forwarded-For X-Real-IP X-Pico-Client X-Forwarded-Host X-Forwarded-User \
            X-Forwarded-Port X-Forwarded-Proto Client-Cert Forwarded";
        let forged: Vec<_> = forged.split(' ').map(|name| format!("-H {name}:192.0.2.1")).collect();
        let head = self.get(&format!("{} {url}/head", forged.join(" ")));
        for line in ["for: 127.0.0.9", "proto: https", "host: alice-web.pico.test"] {
            assert!(head.contains(&format!("x-forwarded-{line}")), "{line}: {head}");
        }
        assert!(!head.contains("192.0.2.1") && !head.contains(", 127.0.0.1"), "{head}");

        let mut upload = fs::File::create(self.machine.path("upload")).unwrap();
        io::copy(&mut Pattern::new(2_000_000), &mut upload).unwrap();
        assert_eq!(self.get(&format!("--data-binary @upload {url}/sink")), "2000000");

        let mut events = Process::start("curl", &mut self.curl(&format!("{url}/events")));
        events.wait_for("the first event", |line| (line == "data: one").then_some(()));
        service.release();
        assert!(events.wait().status.success());

        let _tcp =
            Process::start("tcp", &mut self.user(&format!("tcp {} --name db", service.target())));
        let _forward =
            Process::start("forward", &mut self.user("forward alice-db 127.0.0.1:15432"));
        self.wait_for("hello", "http://localhost:15432");

        assert!(self.get("https://pico.test/pico/v1/api/whoami").contains("unauthenticated"));
        // The node responds with a gRPC status only if the request reaches it over HTTP/2.
        // With a body, curl 7.88 can fail on the RST_STREAM that follows an early response.
        let grpc = self.get("-i -X POST -H content-type:application/grpc https://pico.test/a.B/c");
        assert!(grpc.contains("grpc-status"), "{grpc}");
        let redirect = "-o /dev/null -w %{redirect_url} http://alice-web.pico.test/a?b";
        assert_eq!(self.get(redirect), format!("{url}/a?b"));
        assert_eq!(self.get("--insecure https://blog.test"), "blog");
    }
}

fn pico_runs_behind_nginx(on: &'static Runtime) {
    let Some(mut host) = Host::new(on, "nginx", "-v") else { return };
    let ca = Machine::new(on, "behind-nginx-ca");
    let Some(pebble) = Pebble::start(on, &ca.directory, Duration::from_hours(24)) else { return };
    let local = |port| SocketAddr::from(([127, 0, 0, 1], port));
    pebble.network.route(vec![local(80)], vec![local(53)]);
    host.machine.run("cert server blog.test").ok();
    fs::copy(&pebble.root, host.machine.path("ca.pem")).unwrap();
    fs::copy(&pebble.directory_ca, host.machine.path("directory.pem")).unwrap();
    host.start_nginx("");
    let flags = "--accept-terms --acme.root-cas directory.pem --acme.directory";
    let lines = host.init(&format!("{flags} {}", pebble.directory), "upstream");
    let node = host.start_node();
    let wait_for_file = |host: &Host, name: &str| {
        let file = format!("state/certificates/{name}.pem");
        until(&file, || host.machine.path(&file).exists());
        assert_eq!(host.machine.mode(&file), 0o600);
    };
    wait_for_file(&host, "pico.test");
    wait_for_file(&host, "_.pico.test");
    let dns = dns(&[DOMAIN, WILDCARD, DELEGATION, SHOP]);
    fails(&doctor(&host.machine, dns), "Web", "reload");

    host.start_nginx(&lines);
    let run = doctor(&host.machine, dns);
    assert!(checks(&run, "ok").contains(&"Web") && run.code == Some(0), "{run:?}");
    let service = Service::start("hello");
    let agent = host.expose(&service);
    host.check_traffic(&service);
    for scheme in ["http", "https"] {
        host.get(&format!("{scheme}://alice-web.pico.test/pico/v1/link?key=secret"));
    }
    host.get("https://alice-web.pico.test/last");
    let log = || fs::read_to_string(host.machine.path("access.log")).unwrap();
    until("the last line of the access log", || log().contains("/last"));
    assert!(!log().contains("secret"));

    // A custom domain needs its name on port 80, and then a server block.
    let lines = lines.replacen("server_name pico.test *", "server_name shop.test pico.test *", 1);
    host.start_nginx(&lines);
    fs::write(host.machine.path("rules.yaml"), SHOP_RULE).unwrap();
    node.hang_up();
    wait_for_file(&host, "shop.test");
    let command = &mut host.machine.command(&format!("doctor --dns-server {dns}"));
    fails(&Run::of(command.env("PICO_PROXY_ENDPOINTS_FILE", "rules.yaml"), ""), "Domains", "block");
    let block = &lines[lines.rfind("server {").unwrap()..];
    let block = block.replace("*.pico.test", "shop.test").replace("_.pico.test", "shop.test");
    host.start_nginx(&(lines.clone() + &block));
    host.wait_for("hello", "https://shop.test");
    drop(agent);

    let wildcard = host.machine.path("state/certificates/_.pico.test.pem");
    let old = fs::read(&wildcard).unwrap();
    host.machine.run("cert renew *.pico.test").ok();
    until("the renewed file", || fs::read(&wildcard).unwrap() != old);
    fails(&doctor(&host.machine, dns), "Web", "pico-nginx.path");
    check_nginx_mistakes(&mut host, &lines, dns);
}

fn check_nginx_mistakes(host: &mut Host, lines: &str, dns: SocketAddr) {
    let file = host.machine.path("pico-nginx-proxy.conf");
    let shared = fs::read_to_string(&file).unwrap();
    for (from, to, check, word) in [
        ("server_name *.pico.test", "server_name other.test", "Web", "add the wildcard"),
        ("server_name pico.test;", "server_name other.test;", "Web", "agents connect"),
        ("127.0.0.1:8001", "127.0.0.1:1", "Web", "forward to 127.0.0.1:8001"),
        ("proxy_set_header Host $http_host;", "", "Web", "Host header"),
        ("proxy_set_header Upgrade", "#", "Tunnel", "Upgrade"),
        ("proxy_set_header X-Forwarded-For $remote_addr;", "", "Tunnel", "forge"),
    ] {
        fs::write(&file, shared.replace(from, to)).unwrap();
        host.start_nginx(&lines.replace(from, to));
        fails(&doctor(&host.machine, dns), check, word);
    }
}

fn pico_runs_behind_caddy(on: &'static Runtime) {
    let Some(mut host) = Host::new(on, "caddy", "version") else { return };
    host.start_caddy("{\n}");
    let lines = host.init("--issuer-ca home/caddy/pki/authorities/local/root.crt", "{");
    fs::write(host.machine.path("rules.yaml"), SHOP_RULE).unwrap();
    let _node = host.start_node();
    let dns = dns(&[DOMAIN, WILDCARD]);
    fails(&doctor(&host.machine, dns), "Web", "reload");

    host.start_caddy(&lines);
    let run = doctor(&host.machine, dns);
    assert!(checks(&run, "ok").contains(&"Web") && run.code == Some(0), "{run:?}");
    let service = Service::start("hello");
    let _agent = host.expose(&service);
    host.check_traffic(&service);
    assert_eq!(host.get("https://shop.test"), "hello");
    let run = host.machine.run(&format!("doctor --dns-server {dns} --profile alice@pico.test"));
    assert!(checks(&run, "ok").contains(&"Tunnel") && run.code == Some(0), "{run:?}");

    // Neither a made-up name nor a run of the doctor uses up a certificate.
    assert_ne!(Run::of(&mut host.curl("https://made-up.pico.test"), "").code, Some(0));
    let issued = fs::read_dir(host.machine.path("home/caddy/certificates/local")).unwrap();
    let mut issued: Vec<_> = issued.map(|entry| entry.unwrap().file_name()).collect();
    issued.sort();
    let expected =
        ["alice-web.pico.test", "blog.test", "pico-doctor.pico.test", "pico.test", "shop.test"];
    assert_eq!(issued, expected);
}

/// Starts a web server that only names itself.
fn mock(address: &str, name: &'static str) {
    let listener = TcpListener::bind(address).unwrap();
    thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            _ = Head::read(&mut BufReader::new(&stream));
            _ = write!(stream, "HTTP/1.0 200 OK\r\nServer: {name}\r\n\r\n");
        }
    });
}

/// Runs `pico init`, and returns the values of the keys that say how clients reach the node.
fn ports(on: &'static Runtime, flags: &str) -> [String; 3] {
    let machine = Machine::new(on, "beside-other");
    machine.run(&format!("init example.com --accept-terms {flags}")).ok();
    let shown = machine.run("config show server --json");
    assert_eq!(shown.err, "", "the configuration must cause no warning");
    let keys = ["proxy.bind-addr", "proxy.redirect-addr", "proxy.public-url"];
    keys.map(|key| setting(&shown.out, key)[0].clone())
}

fn another_web_server_keeps_its_ports(on: &'static Runtime) {
    if !configure_network(&[]) {
        return;
    }
    let url = "https://*.example.com";
    mock("[::]:80", "Apache");
    assert_eq!(ports(on, ""), [":443", "", url]);
    mock("127.0.0.2:443", "Apache");
    assert_eq!(ports(on, ""), [":8443", "", &format!("{url}:8443")]);
    assert_eq!(ports(on, "--web-server none"), [":443", ":80", url]);
    assert_eq!(ports(on, "--web-server nginx"), ["127.0.0.1:8001", "127.0.0.1:8005", url]);
    mock("127.0.0.1:8001", "app");
    assert_eq!(ports(on, "--web-server caddy"), ["127.0.0.1:8006", "", url]);

    let machine = Machine::new(on, "beside-other");
    for flag in ["--proxy.bind-addr :8001", "--proxy.redirect-addr :8080", "--dir a$b"] {
        let run =
            machine.run(&format!("init example.com --accept-terms --web-server nginx {flag}"));
        run.refused(flag.split(' ').next().unwrap());
    }
    assert_eq!(fs::read_dir(&machine.directory).unwrap().count(), 0);
    let run = machine.run("init example.com --web-server caddy --email ops@example.com");
    assert!(run.code == Some(0) && run.err.contains("acme.email"), "{run:?}");
}

fn nginx_lines_use_the_addresses_of_the_existing_sites(on: &'static Runtime) {
    if !configure_network(&[]) {
        return;
    }
    mock("127.0.0.2:443", "nginx/1.28.0");
    mock("[::1]:443", "nginx/1.28.0");
    let out = Machine::new(on, "nginx-addresses").run("init example.com --accept-terms").ok();
    let listens = out.lines().filter_map(|line| line.trim().strip_prefix("listen "));
    let addresses: Vec<_> = listens.filter_map(|line| line.split([' ', ';']).next()).collect();
    let https = ["127.0.0.2:443", "[::1]:443"];
    assert_eq!(addresses, [["127.0.0.2:80", "[::1]:80"], https, https].concat());
}

fn certificates_are_permitted_only_for_names_in_use(on: &'static Runtime) {
    let rules = Machine::new(on, "tls-permission").path("rules.yaml");
    fs::write(&rules, "- { endpoint: web, hosts: [shop.test, '*.any.test'] }").unwrap();
    let start = |trusted| {
        let rules = format!("--proxy.endpoints-file={}", rules.display());
        let url = "--proxy.public-url=https://*.pico.test";
        Server::start(on, &[&rules, url, "--workers=1", "--proxy.trusted-proxies", trusted])
    };
    let ask = |server: &Server, name: &str, headers: &str| {
        let mut client = Client::connect(server.proxy);
        let target = format!("/pico/v1/tls-permission?domain={name}");
        client.send(format!("GET {target} HTTP/1.1\r\n{headers}\r\n\r\n")).unwrap();
        client.response_head().word(1).to_owned()
    };
    let (server, direct) = (start("127.0.0.1"), "Host: 127.0.0.1:8001");
    assert_eq!(ask(&server, "web.pico.test", direct), "404");
    let service = Service::start("hello");
    let _agent = Agent::start(on, &server, "web", &service.target());
    until("the route", || ask(&server, "web.pico.test", direct) == "200");
    for name in ["pico.test", "WEB.pico.test", "shop.test", "pico-doctor.pico.test"] {
        assert_eq!(ask(&server, name, direct), "200", "{name}");
    }
    for name in ["", "%ff", "a.pico.test", "a.web.pico.test", "web.other.test", "a.any.test"] {
        assert_eq!(ask(&server, name, direct), "404", "{name}");
    }
    // Any other request is routed as usual.
    assert_eq!(ask(&server, "pico.test", &format!("{direct}\r\nX-Forwarded-For: ::1")), "400");
    assert_eq!(ask(&start("192.0.2.1"), "pico.test", direct), "400");
    assert_eq!(ask(&server, "pico.test", "Host: web.pico.test"), "404");
    assert_eq!(service.requests(), 1);
}
