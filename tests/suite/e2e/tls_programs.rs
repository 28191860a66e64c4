//! TLS interoperability tests with common programs as clients, front proxies and services.
#![allow(clippy::unwrap_used, reason = "what a test does not expect fails it")]
#![cfg(unix)]

use crate::kit::Authority;
use pico_support::e2e::{
    Head, Process, Runtime, Server, Service, reserved_address, skip_without, until,
};
use std::io::{BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::{Child, Command};

pico_support::once!(
    curl_python_node_and_openssl_clients_interoperate,
    nginx_works_as_front_proxy_and_as_service,
    haproxy_works_as_front_proxy_and_as_service,
);

/// A node that serves clients and an agent on one TLS port as `localhost`, and a directory with its
/// certificate and the CA certificate.
struct Rig {
    folder: PathBuf,
    ca: Authority,
    server: Server,
    agent: Option<Process>,
}

impl Rig {
    fn start(on: &'static Runtime, test: &str) -> Self {
        let folder = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join(format!("{test}-{}", on.name));
        std::fs::create_dir_all(&folder).unwrap();
        let ca = Authority::new(test);
        let pair = ca.issue(&["localhost", "127.0.0.1"]);
        std::fs::write(folder.join("ca.pem"), &ca.pem).unwrap();
        std::fs::write(folder.join("both.pem"), format!("{}{}", pair.cert, pair.key)).unwrap();
        let both = folder.join("both.pem");
        let both = both.to_str().unwrap();
        let flags = ["--proxy.tls.cert", both, "--proxy.agents", "true"];
        let server = Server::start(on, &flags);
        Self { folder, ca, server, agent: None }
    }

    /// Starts an agent for the endpoint `a` and waits until it is online.
    fn serve(&mut self, on: &'static Runtime, service: &str) {
        let (url, ca) = (self.url("/"), self.file("ca.pem"));
        let own = ["agent", "http", "a", service, "--connect.url", &url];
        let trust = ["--connect.tls.root-cas", &ca, "--service.tls.root-cas", &ca];
        let trust = if service.starts_with("https://") { &trust[..] } else { &trust[..2] };
        let mut agent = on.run(&[&own[..], trust].concat());
        agent.wait_for("the agent to come online", |line| line.contains("online").then_some(()));
        self.agent = Some(agent);
    }

    fn file(&self, name: &str) -> String {
        self.folder.join(name).to_str().unwrap().to_owned()
    }

    fn url(&self, path: &str) -> String {
        format!("https://localhost:{}{path}", self.server.proxy.port())
    }
}

/// Runs a program that must succeed and returns its standard output, or `None` if the program is
/// not installed.
fn output(program: &str, arguments: &[&str]) -> Option<String> {
    let Ok(output) = Command::new(program).args(arguments).output() else {
        skip_without(program);
        return None;
    };
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{program}: {said}");
    Some(String::from_utf8(output.stdout).unwrap())
}

fn curl_python_node_and_openssl_clients_interoperate(on: &'static Runtime) {
    let (mut rig, service) = (Rig::start(on, "clients"), Service::start("service"));
    rig.serve(on, &service.target());
    let (ca, port) = (rig.file("ca.pem"), rig.server.proxy.port().to_string());
    let endpoint = "x-pico-endpoint: a";
    for version in [&["--tlsv1.3"][..], &["--tls-max", "1.2"]] {
        let own = ["-sS", "--noproxy", "*", "-4", "--cacert", &ca, "-H", endpoint, &rig.url("/")];
        if let Some(said) = output("curl", &[version, &own].concat()) {
            assert_eq!(said, "service");
        }
    }
    if let Some(said) = output("python3", &["-c", PYTHON, &ca, &port]) {
        assert_eq!(said, "200 service\n");
    }
    if let Some(said) = output("node", &["-e", NODE, &ca, &port]) {
        assert_eq!(said, "200 service\n");
    }
    if output("openssl", &["version"]).is_none() {
        return;
    }
    for version in ["-tls1_3", "-tls1_2"] {
        let mut openssl = Command::new("openssl");
        let to = format!("127.0.0.1:{port}");
        openssl.args(["s_client", "-connect", &to, "-CAfile", &ca, "-verify_return_error"]);
        openssl.args(["-servername", "localhost", "-alpn", "http/1.1", "-ign_eof", version]);
        let mut openssl = Process::start_with_input("openssl", &mut openssl);
        openssl.tell("GET / HTTP/1.1\r\nhost: x\r\nx-pico-endpoint: a\r\nconnection: close\r\n\r");
        openssl.wait_for("the protocol", |line| {
            line.contains("ALPN protocol: http/1.1").then_some(())
        });
        openssl.wait_for("the answer", |line| line.starts_with("service").then_some(()));
    }
}

const PYTHON: &str = "
import http.client, ssl, sys
trust = ssl.create_default_context(cafile=sys.argv[1])
client = http.client.HTTPSConnection('localhost', int(sys.argv[2]), context=trust)
client.request('POST', '/', body='x' * 100000, headers={'x-pico-endpoint': 'a'})
answer = client.getresponse()
print(answer.status, answer.read().decode())
";

const NODE: &str = "
const [ca, port] = process.argv.slice(1);
const options = { port, ca: require('fs').readFileSync(ca), headers: { 'x-pico-endpoint': 'a' } };
require('https').get('https://localhost/', options, (answer) => {
    answer.on('data', (data) => console.log(answer.statusCode, data.toString()));
});
";

/// Tests `program` as both the front proxy and the service. Requests travel over TLS from the
/// client to the program, to the node, to the agent, and back to the program.
fn around(on: &'static Runtime, program: &str, options: &[&str], write: fn(&Rig, u16) -> String) {
    if Command::new(program).arg("-v").output().is_err() {
        return skip_without(program);
    }
    let mut rig = Rig::start(on, program);
    let at = reserved_address();
    std::fs::write(rig.file("configuration"), write(&rig, at.port())).unwrap();
    let mut command = Command::new(program);
    let mut program =
        Program(command.args(options).arg(rig.file("configuration")).spawn().unwrap());
    until("open port of the program", || {
        assert_eq!(program.0.try_wait().unwrap(), None, "the program has exited");
        TcpStream::connect(at).is_ok()
    });
    rig.serve(on, &format!("https://{at}"));
    for _ in 0..3 {
        let mut client = BufReader::new(rig.ca.connect(at).unwrap());
        for size in [0, 100_000] {
            let head =
                format!("POST / HTTP/1.1\r\nhost: a.localhost\r\ncontent-length: {size}\r\n\r\n");
            client.get_mut().write_all(head.as_bytes()).unwrap();
            client.get_mut().write_all(&vec![b'x'; size]).unwrap();
            let head = Head::read(&mut client).unwrap().unwrap();
            let mut body = vec![0; head.get("content-length").unwrap().parse().unwrap()];
            client.read_exact(&mut body).unwrap();
            assert_eq!(String::from_utf8(body).unwrap(), "behind", "{head:?}");
        }
    }
}

fn nginx_works_as_front_proxy_and_as_service(on: &'static Runtime) {
    around(on, "nginx", &["-e", "stderr", "-c"], |rig, port| {
        let (folder, both, ca) = (rig.folder.display(), rig.file("both.pem"), rig.file("ca.pem"));
        format!(
            "daemon off; master_process off; user root; pid {folder}/pid; error_log stderr error;
             events {{ worker_connections 64; }}
             http {{
                 access_log off; client_body_temp_path {folder}/1; proxy_temp_path {folder}/2;
                 fastcgi_temp_path {folder}/3; uwsgi_temp_path {folder}/4; scgi_temp_path {folder}/5;
                 server {{
                     listen 127.0.0.1:{port} ssl; ssl_certificate {both}; ssl_certificate_key {both};
                     location / {{
                         if ($http_x_request_id) {{ return 200 behind; }}
                         proxy_pass {}; proxy_http_version 1.1; proxy_set_header Host $host;
                         proxy_ssl_verify on; proxy_ssl_trusted_certificate {ca};
                         proxy_ssl_name localhost; proxy_ssl_server_name on;
                     }}
                 }}
             }}",
            rig.url("")
        )
    });
}

fn haproxy_works_as_front_proxy_and_as_service(on: &'static Runtime) {
    around(on, "haproxy", &["-db", "-f"], |rig, port| {
        let (both, ca, node) = (rig.file("both.pem"), rig.file("ca.pem"), rig.server.proxy);
        format!(
            "defaults\n  mode http\n  timeout connect 1m\n  timeout client 1m\n  timeout server 1m\n\
             frontend front\n  bind 127.0.0.1:{port} ssl crt {both}\n  \
             http-request return status 200 content-type text/plain string behind \
             if {{ req.hdr(x-request-id) -m found }}\n  default_backend pico\n\
             backend pico\n  server node {node} ssl verify required ca-file {ca} \
             sni str(localhost) verifyhost localhost\n"
        )
    });
}

/// A child process that is killed on drop.
struct Program(Child);

impl Drop for Program {
    fn drop(&mut self) {
        // Ignore errors, because the process may already have exited.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
