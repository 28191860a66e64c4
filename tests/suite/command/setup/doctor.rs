//! `pico doctor`, with a mock DNS server.

use super::{Machine, Run, setting};
use pico_support::e2e::{
    Head, Pebble, Process, Runtime, Scripted, configure_network, dead_address, reserved_address,
    until,
};
use std::io::{BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::time::Duration;
use std::{fs, thread};

pico_support::once!(
    working_setup_passes_on_the_server_and_on_the_client,
    probes_are_absent_from_the_lists_of_requests,
    each_missing_dns_record_is_reported,
    cluster_certificate_and_port_failures_are_reported,
    each_closed_address_is_reported_with_its_dns_record,
    each_missing_delegation_is_reported,
    tenant_is_told_which_of_its_domains_are_not_active,
    clock_skew_is_reported,
    login_provider_is_checked_and_the_callback_url_is_printed,
    missing_records_of_a_second_wildcard_are_reported,
    caa_records_must_allow_the_ca,
    program_on_a_port_of_a_stopped_node_is_reported,
    cdn_other_web_server_and_nat_are_reported_as_causes,
    a_broken_custom_domain_fails_after_all_other_checks,
    custom_domain_that_a_certificate_file_covers_passes,
    custom_domain_behind_a_cdn_is_a_note,
    failed_cluster_join_postpones_acme_orders_and_is_reported,
    generated_config_passes_unless_acme_validation_fails,
    tunnel_check_uses_the_client_certificate_or_is_skipped,
);

pub(super) const A: u16 = 1;
const NS: u16 = 2;
const CAA: u16 = 257;
pub(super) const DOMAIN: (&str, u16, &[u8]) = ("pico.test", A, &[127, 0, 0, 1]);
pub(super) const WILDCARD: (&str, u16, &[u8]) = ("*.pico.test", A, &[127, 0, 0, 1]);
pub(super) const DELEGATION: (&str, u16, &[u8]) =
    ("_acme-challenge.pico.test", NS, b"\x04pico\x04test\0");
const UNANSWERED: (&str, u16, &[u8]) = ("_acme-challenge.pico.test", NS, b"");

/// Starts a DNS server with these records: each has a name, a type and data. A record without data
/// causes SERVFAIL.
pub(super) fn dns(records: &[(&'static str, u16, &'static [u8])]) -> SocketAddr {
    let (socket, records) = (UdpSocket::bind("127.0.0.1:0").unwrap(), records.to_vec());
    let address = socket.local_addr().unwrap();
    thread::spawn(move || {
        let mut buffer = [0; 512];
        while let Ok((length, client)) = socket.recv_from(&mut buffer) {
            let (mut response, mut at, mut labels) = (buffer[..length].to_vec(), 12, Vec::new());
            while buffer[at] > 0 {
                labels.push(str::from_utf8(&buffer[at + 1..][..buffer[at].into()]).unwrap());
                at += 1 + usize::from(buffer[at]);
            }
            let names = [labels.join("."), format!("*.{}", labels[1..].join("."))];
            response[2] |= 0x80;
            for &(name, kind, data) in &records {
                if kind.to_be_bytes() == buffer[at + 1..at + 3] && names.contains(&name.to_owned())
                {
                    if data.is_empty() {
                        response[3] |= 2;
                        continue;
                    }
                    let length = u8::try_from(data.len()).unwrap();
                    let [high, low] = kind.to_be_bytes();
                    response.extend([0xc0, 12, high, low, 0, 1, 0, 0, 0, 0, 0, length]);
                    response.extend(data);
                    response[7] += 1;
                }
            }
            socket.send_to(&response, client).unwrap();
        }
    });
    address
}

pub(super) fn doctor(machine: &Machine, dns: SocketAddr) -> Run {
    machine.run(&format!("doctor --dns-server {dns}"))
}

/// Returns the checks that have this result.
pub(super) fn checks<'a>(run: &'a Run, result: &str) -> Vec<&'a str> {
    let lines = run.out.lines().filter_map(|line| line.strip_prefix(result));
    lines.filter_map(|line| line.split_whitespace().next()).collect()
}

/// Asserts that only the space-separated checks in `names` fail, that each failure has a fix, and
/// that one of these lines contains `word`.
#[track_caller]
pub(super) fn fails(run: &Run, names: &str, word: &str) {
    let mut failed = checks(run, "FAILED");
    assert_eq!(run.out.matches(" Fix: ").count(), failed.len(), "{run:?}");
    failed.dedup();
    assert_eq!((&*failed.join(" "), run.code), (names, Some(1)), "{run:?}");
    let mut report = run.out.lines().filter(|it| it.starts_with("FAILED") || it.contains(" Fix: "));
    assert!(report.any(|line| line.contains(word)), "{word}: {run:?}");
}

fn working_setup_passes_on_the_server_and_on_the_client(on: &'static Runtime) {
    let [host, laptop] = ["well-host", "well-laptop"].map(|name| Machine::new(on, name));
    let _server = host.serve("pico.test", "proxy.auth.keys-file: tokens.keys");
    laptop.log_in(&host, "alice");
    let dns = dns(&[DOMAIN, WILDCARD]);
    for (machine, passed) in [
        (&host, "Config DNS Ports Certificate Cluster Tunnel"),
        (&laptop, "DNS Ports Certificate Clock Tunnel"),
    ] {
        let run = doctor(machine, dns);
        assert_eq!(checks(&run, "ok").join(" "), passed, "{run:?}");
        assert_eq!(checks(&run, "note"), [""; 0], "{run:?}");
        run.ok();
    }
    let offline = host.run("status endpoints --offline --json");
    assert!(!offline.out.contains("\"endpoint\""), "{offline:?}");
    offline.ok();
    host.run("revoke subject alice").ok();
    fails(&doctor(&laptop, dns), "Tunnel", "new invite");

    // A profile must not hide an error in the server's file.
    fs::write(laptop.path("pico.yaml"), "login.clientid: pico\n").expect("the file is written");
    doctor(&laptop, dns).refused("login.client-id");
    assert!(laptop.run("status").err.contains("login.client-id"));
}

fn probes_are_absent_from_the_lists_of_requests(on: &'static Runtime) {
    let host = Machine::new(on, "probe-host");
    let server = host.serve("pico.test", "");
    doctor(&host, dns(&[DOMAIN, WILDCARD])).ok();
    let mut client = TcpStream::connect(server.proxy).unwrap();
    write!(client, "GET /later HTTP/1.1\r\nhost: pico.test\r\n\r\n").unwrap();
    let mut failures = String::new();
    until("the later request to be listed", || {
        failures = host.run("status failures --json").ok();
        failures.contains("/later")
    });
    assert!(!failures.contains("/pico-doctor") && !failures.contains("\"/\""), "{failures}");
    for list in ["endpoints", "top", "clients"] {
        let rows = host.run(&format!("status {list} --json")).ok();
        assert!(!rows.contains("\"endpoint\""), "{list}: {rows}");
    }
}

fn each_missing_dns_record_is_reported(on: &'static Runtime) {
    let host = Machine::new(on, "dns-host");
    host.init("pico.test").ok();
    fails(&doctor(&host, dead_address()), "DNS", "--dns-server");
    fails(&doctor(&host, dns(&[WILDCARD])), "DNS", " pico.test. A");
    fails(&doctor(&host, dns(&[DOMAIN])), "DNS", "*.pico.test. A");
    let record = "_acme-challenge.pico.test. NS pico.test.";
    fails(&doctor(&host, dns(&[DOMAIN, WILDCARD])), "DNS", record);
    fails(&doctor(&host, dns(&[DOMAIN, WILDCARD, DELEGATION])), "Ports", "pico server --config");
    fails(&doctor(&host, dns(&[DOMAIN, WILDCARD, UNANSWERED])), "Ports", "pico server --config");
    let text = fs::read_to_string(host.path("pico.yaml")).unwrap();
    fs::write(host.path("pico.yaml"), text + "proxy.error-page: missing.html").unwrap();
    let run = doctor(&host, dns(&[]));
    for word in ["missing.html", " pico.test. A", "*.pico.test. A"] {
        fails(&run, "Config DNS", word);
    }
}

fn cluster_certificate_and_port_failures_are_reported(on: &'static Runtime) {
    let [host, laptop] = ["ill-host", "ill-laptop"].map(|name| Machine::new(on, name));
    let join = format!("cluster: {{ join: ['{}'], join-timeout: 10ms }}", dead_address());
    let mut server = host.serve("pico.test", &join);
    server.process.wait_for("the warning", |line| {
        line.contains("waiting for the cluster's rules").then_some(())
    });
    let dns = dns(&[DOMAIN, WILDCARD]);
    let run = doctor(&host, dns);
    fails(&run, "Cluster Tunnel", "cluster.join");
    fs::remove_file(host.path("ca.pem")).unwrap();
    laptop.log_in(&host, "alice");
    fails(&doctor(&host, dns), "Certificate Cluster", "ca.pem");
    fails(&doctor(&laptop, dns), "Certificate", "--root-cas");
    let proxy = server.proxy.to_string();
    drop(server);
    fails(&doctor(&laptop, dns), "Ports", &proxy);
}

fn each_closed_address_is_reported_with_its_dns_record(on: &'static Runtime) {
    let host = Machine::new(on, "closed-host");
    let _server = host.serve("pico.test", "");
    let records = [("pico.test", A, &[127, 0, 0, 2][..]), ("*.pico.test", A, &[127, 0, 0, 3])];
    let run = doctor(&host, dns(&records));
    for words in ["127.0.0.2:", "127.0.0.3:", "record of pico.test", "record of *.pico.test"] {
        fails(&run, "Ports", words);
    }
}

fn each_missing_delegation_is_reported(on: &'static Runtime) {
    let host = Machine::new(on, "delegation-host");
    host.init("pico.test").ok();
    edit(&host, "\"*.pico.test\"]", "\"*.pico.test\", \"*.shop.pico.test\"]");
    let run = doctor(&host, dns(&[DOMAIN, WILDCARD]));
    for record in [
        "*.shop.pico.test. A",
        "_acme-challenge.pico.test. NS",
        "_acme-challenge.shop.pico.test. NS",
    ] {
        fails(&run, "DNS", record);
    }
}

fn tenant_is_told_which_of_its_domains_are_not_active(on: &'static Runtime) {
    let [host, laptop] = ["pending-host", "pending-laptop"].map(|name| Machine::new(on, name));
    let mut server = host.serve("pico.test", "state-dir: state\nproxy.tenant-api: true");
    server.process.wait_for("readiness", |line| line.contains(r#""ready""#).then_some(()));
    laptop.log_in(&host, "alice");
    host.run("domain add shop.test alice-shop").ok();
    host.run("domain add blog.test bob-blog").ok();
    let run = doctor(&laptop, dns(&[DOMAIN, WILDCARD]));
    assert!(checks(&run, "note").contains(&"Domains"), "{run:?}");
    assert!(run.out.contains("- shop.test: ") && !run.out.contains("blog.test"), "{run:?}");
}

fn a_broken_custom_domain_fails_after_all_other_checks(on: &'static Runtime) {
    let host = Machine::new(on, "custom-host");
    let rules = "- { endpoint: shop, hosts: [a.shop.test, b.shop.test, '*.any.test'] }";
    fs::write(host.path("rules.yaml"), rules).unwrap();
    let _server = host.serve("pico.test", "proxy.endpoints-file: rules.yaml");
    let run = doctor(&host, dns(&[DOMAIN, WILDCARD]));
    assert!(checks(&run, "ok").contains(&"Tunnel"), "{run:?}");
    fails(&run, "Domains", "a.shop.test does not resolve. Also broken: b.shop.test");
    let elsewhere = dns(&[DOMAIN, WILDCARD, ("*.shop.test", A, &[127, 0, 0, 2])]);
    fails(&doctor(&host, elsewhere), "Domains", "127.0.0.2");
    let run = doctor(&host, dns(&[DOMAIN, WILDCARD, ("*.shop.test", A, &[127, 0, 0, 1])]));
    fails(&run, "Domains", "no certificate file covers a.shop.test, b.shop.test");
}

fn custom_domain_that_a_certificate_file_covers_passes(on: &'static Runtime) {
    let host = Machine::new(on, "covered-host");
    fs::write(host.path("rules.yaml"), "- { endpoint: shop, hosts: [www.pico.test] }").unwrap();
    let _server = host.serve("pico.test", "proxy.endpoints-file: rules.yaml");
    let run = doctor(&host, dns(&[DOMAIN, WILDCARD]));
    assert!(checks(&run, "ok").contains(&"Domains") && run.code == Some(0), "{run:?}");
}

fn custom_domain_behind_a_cdn_is_a_note(on: &'static Runtime) {
    let host = Machine::new(on, "cdn-host");
    fs::write(host.path("rules.yaml"), "- { endpoint: shop, hosts: [www.shop.test] }").unwrap();
    let server = host.serve("pico.test", "proxy.endpoints-file: rules.yaml");
    // Only Linux has this address without configuration.
    let Ok(cdn) = TcpListener::bind(("127.0.0.2", server.proxy.port())) else { return };
    thread::spawn(move || {
        // The probe switches to plain HTTP after this response to its TLS handshake.
        let response = b"HTTP/1.1 404 Not Found\r\nvia: 1.1 edge\r\ncontent-length: 0\r\n\r\n";
        for mut stream in cdn.incoming().flatten() {
            if stream.read(&mut [0; 8192]).is_ok_and(|length| length > 0) {
                _ = stream.write_all(response);
            }
        }
    });
    let run = doctor(&host, dns(&[DOMAIN, WILDCARD, ("www.shop.test", A, &[127, 0, 0, 2])]));
    assert!(checks(&run, "note").contains(&"Domains") && run.code == Some(0), "{run:?}");
}

fn failed_cluster_join_postpones_acme_orders_and_is_reported(on: &'static Runtime) {
    let [host, laptop] = ["join-host", "join-laptop"].map(|name| Machine::new(on, name));
    host.init("pico.test").ok();
    let shown = host.run("config show --config pico.yaml --json").ok();
    let [[gossip, _], [proxy, _]] =
        ["gossip.bind-addr", "proxy.bind-addr"].map(|key| setting(&shown, key));
    let original = fs::read_to_string(host.path("pico.yaml")).unwrap();
    let start = |seeds: &str| {
        let join = format!("cluster.join: [{seeds}]\ncluster.join-timeout: 500ms\nworkers: 1");
        fs::write(host.path("pico.yaml"), original.clone() + &join).unwrap();
        host.start("server --config pico.yaml")
    };
    let logs = |process: &mut Process, words: &[&str]| {
        process.wait_for(words[0], |line| words.iter().all(|it| line.contains(it)).then_some(()));
    };
    let mut server = start(&format!("'{gossip}', '{}'", dead_address()));
    logs(&mut server, &["postponing certificate orders"]);
    let run = doctor(&host, dns(&[DOMAIN, WILDCARD, DELEGATION]));
    fails(&run, "Certificate Cluster", "no other node in cluster.join");
    let port = gossip.rsplit(':').next().unwrap();
    fails(&run, "Certificate Cluster", &format!("gossip port ({port}"));

    let mut agent = laptop.start(&format!("http 1 --connect.url https://{proxy}"));
    logs(&mut agent, &["may not have a certificate yet"]);
    logs(&mut server, &["TLS failed", "no automatic certificate"]);
    drop((agent, server));

    logs(&mut start(&format!("'{gossip}'")), &["ordering a certificate"]);
}

/// Replaces text in the node's configuration.
fn edit(host: &Machine, from: &str, to: &str) {
    let text = fs::read_to_string(host.path("pico.yaml")).unwrap();
    fs::write(host.path("pico.yaml"), text.replace(from, to)).unwrap();
}

fn address_of(host: &Machine, key: &str) -> SocketAddr {
    setting(&host.run("config show --config pico.yaml --json").ok(), key)[0].parse().unwrap()
}

/// Starts a web server that responds with status 404 and `header`.
fn web_server(address: SocketAddr, header: &'static str) {
    let listener = TcpListener::bind(address).unwrap();
    thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            _ = Head::read(&mut BufReader::new(&stream));
            _ = write!(stream, "HTTP/1.1 404 Not Found\r\n{header}\r\ncontent-length: 0\r\n\r\n");
        }
    });
}

fn missing_records_of_a_second_wildcard_are_reported(on: &'static Runtime) {
    let host = Machine::new(on, "wildcard-host");
    host.init("pico.test").ok();
    edit(&host, "\"*.pico.test\"]", "\"*.pico.test\", \"*.shop.pico.test\"]");
    let mut records = vec![DOMAIN, WILDCARD, DELEGATION];
    fails(&doctor(&host, dns(&records)), "DNS", "*.shop.pico.test. A 127.0.0.1");
    records.push(("*.shop.pico.test", A, DOMAIN.2));
    fails(&doctor(&host, dns(&records)), "DNS", "_acme-challenge.shop.pico.test. NS");
    records.push(("_acme-challenge.shop.pico.test", NS, DELEGATION.2));
    fails(&doctor(&host, dns(&records)), "Ports", "not running");
}

fn caa_records_must_allow_the_ca(on: &'static Runtime) {
    const OURS: &str = "\0\x05issueletsencrypt.org";
    const OTHER: &str = "\0\x05issueother.test";
    let host = Machine::new(on, "caa-host");
    host.init("pico.example.com").ok();
    // The node never starts, and the name of the default CA is known without a request.
    edit(&host, "  directory:", "#");
    let check = |own: &[&'static str], parent: &'static [u8]| {
        let mut records = vec![
            ("pico.example.com", A, DOMAIN.2),
            ("*.pico.example.com", A, DOMAIN.2),
            ("_acme-challenge.pico.example.com", NS, DELEGATION.2),
            ("example.com", CAA, parent),
            DOMAIN,
        ];
        records.extend(own.iter().map(|data| ("pico.example.com", CAA, data.as_bytes())));
        doctor(&host, dns(&records))
    };
    fails(&check(&[], OTHER.as_bytes()), "DNS", " example.com. CAA 0 issue \"letsencrypt.org\"");
    fails(&check(&[], b"\x80\x03tbsx"), "DNS", "remove the CAA record tbs");
    fails(&check(&[OURS, "\0\x09issuewild;"], OURS.as_bytes()), "DNS", "CAA 0 issuewild");
    let http_only = "\0\x05ISSUELetsEncrypt.org; validationmethods=http-01";
    fails(&check(&[http_only], OURS.as_bytes()), "DNS", "for *.pico.example.com");
    for own in [&[OTHER, OURS][..], &["\0\x05iodefmailto:ops@example.com"]] {
        fails(&check(own, OTHER.as_bytes()), "Ports", "not running");
    }
}

fn program_on_a_port_of_a_stopped_node_is_reported(on: &'static Runtime) {
    let host = Machine::new(on, "conflict-host");
    host.init("pico.test").ok();
    web_server(address_of(&host, "proxy.redirect-addr"), "server: nginx");
    let run = doctor(&host, dns(&[DOMAIN, WILDCARD, UNANSWERED]));
    fails(&run, "Ports", "(proxy.redirect-addr) is in use by another program (server: nginx)");
}

fn cdn_other_web_server_and_nat_are_reported_as_causes(on: &'static Runtime) {
    if !configure_network(&[
        "address add 10.0.0.7 dev lo",
        "route add default dev lo src 10.0.0.7",
        "route add unreachable 203.0.113.7",
    ]) {
        return;
    }
    let host = Machine::new(on, "obstacles-host");
    host.init("pico.test").ok();
    let [http, https] =
        ["proxy.redirect-addr", "proxy.bind-addr"].map(|it| address_of(&host, it).port());
    let mut server = host.start("server --config pico.yaml --workers 1");
    server.wait_for("an order", |line| line.contains("ordering a certificate").then_some(()));
    let check = |ip: &'static [u8], zone| {
        doctor(&host, dns(&[("pico.test", A, ip), ("*.pico.test", A, ip), zone]))
    };
    web_server(([127, 0, 0, 2], http).into(), "via: 1.1 edge");
    fails(&check(&[127, 0, 0, 2], UNANSWERED), "DNS", "CDN or reverse proxy (via: 1.1 edge)");
    for port in [http, https] {
        web_server(([127, 0, 0, 3], port).into(), "server: nginx");
    }
    fails(&check(&[127, 0, 0, 3], DELEGATION), "Ports", "another program (server: nginx)");
    fails(&check(&[203, 0, 113, 7], DELEGATION), "Ports", "hairpinning");
    fails(&check(&[10, 0, 0, 7], UNANSWERED), "DNS", "set acme.dns.bind-addr");
}

fn clock_skew_is_reported(on: &'static Runtime) {
    let (laptop, server) = (Machine::new(on, "clock-laptop"), Scripted::start());
    laptop.run(&format!("login --url http://{}", server.address)).ok();
    let serving = thread::spawn(move || {
        let (_port_check, mut client) = (server.accept(), server.accept());
        client.next_head();
        let head = "HTTP/1.1 404 Not Found\r\ndate: Sun, 06 Nov 1994 08:49:37 GMT\r\n";
        client.send(format!("{head}content-length: 0\r\n\r\n")).unwrap();
    });
    // The scripted server also accepts no tunnel.
    fails(&doctor(&laptop, dns(&[])), "Clock Tunnel", "ahead of");
    serving.join().unwrap();
}

fn login_provider_is_checked_and_the_callback_url_is_printed(on: &'static Runtime) {
    let (host, provider) = (Machine::new(on, "login-host"), Scripted::start());
    fs::write(host.path("secret"), "0123456789abcdef").unwrap();
    let keys = "protocol: github, client-id: pico, client-secret-file: secret";
    let login = format!("login: {{ issuer: 'http://{}', {keys} }}", provider.address);
    let server = host.serve("pico.test", &login);
    let serving = thread::spawn(move || {
        for (status, body) in [
            (200, r#"{"error": "bad_verification_code"}"#),
            (200, r#"{"error": "incorrect_client_credentials"}"#),
            (502, ""),
            (400, r#"{"error": "unauthorized_client", "error_description": "not authorized"}"#),
            (400, r#"{"error": "unauthorized_client", "error_description": "wrong secret"}"#),
        ] {
            let mut client = provider.accept();
            client.until(b"0123456789abcdef");
            let head = format!("HTTP/1.1 {status} X\r\ncontent-length: ");
            client.send(format!("{head}{}\r\n\r\n{body}", body.len())).unwrap();
        }
    });
    let dns = dns(&[DOMAIN, WILDCARD]);
    let callback = format!("https://pico.test:{}/pico/v1/login/callback", server.proxy.port());
    let run = doctor(&host, dns);
    assert!(checks(&run, "ok").contains(&"Login") && run.out.contains(&callback), "{run:?}");
    fails(&doctor(&host, dns), "Login", "login.client-secret-file");
    fails(&doctor(&host, dns), "Login", "received 502");
    assert!(checks(&doctor(&host, dns), "ok").contains(&"Login"));
    fails(&doctor(&host, dns), "Login", "wrong secret");
    serving.join().unwrap();
}

fn generated_config_passes_unless_acme_validation_fails(on: &'static Runtime) {
    let ca = Machine::new(on, "acme-ca");
    let Some(pebble) = Pebble::start(on, &ca.directory, Duration::from_hours(24)) else { return };
    let dns = dns(&[DOMAIN, WILDCARD, DELEGATION]);
    for is_reachable in [false, true] {
        let host = Machine::new(on, "acme-host");
        let [https, http, responder, upstream, admin] = [(); 5].map(|()| reserved_address());
        let mut init = host.command(&format!(
            "init pico.test --accept-terms --address 127.0.0.1 --proxy.bind-addr {https} \
             --proxy.redirect-addr {http} --acme.dns.bind-addr {responder} \
             --upstream.bind-addr {upstream} --admin.bind-addr {admin} --gossip.bind-addr {}",
            dead_address()
        ));
        init.args(["--acme.directory", &pebble.directory]);
        init.arg("--acme.root-cas").arg(&pebble.directory_ca).arg("--issuer-ca").arg(&pebble.root);
        Run::of(&mut init, "").ok();
        if is_reachable {
            pebble.network.route(vec![http], vec![responder]);
        }
        let _server = host.start("server --config pico.yaml --workers 1");
        let state = if is_reachable { "\"valid\"" } else { "\"failing\"" };
        until("both orders to end", || {
            // Each attempt starts a process, so attempts are spaced.
            thread::park_timeout(Duration::from_millis(200));
            host.run("status certificates --json").out.matches(state).count() == 2
        });
        let run = doctor(&host, dns);
        if is_reachable {
            assert_eq!((checks(&run, "ok").len(), run.code), (7, Some(0)), "{run:?}");
        } else {
            fails(&run, "Certificate", "the next attempt is at 20");
            fails(&run, "Certificate", "port 53");
        }
    }
}

fn tunnel_check_uses_the_client_certificate_or_is_skipped(on: &'static Runtime) {
    let host = Machine::new(on, "mtls-host");
    let _server = host.serve("pico.test", "proxy.tls.client-ca: ca.pem");
    host.run("cert client laptop").ok();
    let command = format!("doctor --dns-server {}", dns(&[DOMAIN, WILDCARD]));
    assert!(host.run(&command).ok().contains("--tls.cert"));
    let run =
        host.run(&format!("{command} --tls.cert laptop-client.pem --tls.key laptop-client.key"));
    assert!(run.ok().contains("through a tunnel"));
}
