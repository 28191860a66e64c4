//! Runs Pebble, the ACME test server of Let's Encrypt, on loopback.

mod network;

pub use network::Network;

use super::wire::{Body, Head, set_timeouts};
use super::{Process, Runtime, reserved_address, skip_without, until_some};
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use std::io::{self, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;
use std::{env, fs};

/// A running CA that validates challenges through a [`Network`].
#[derive(Debug)]
pub struct Pebble {
    /// The CA's process.
    pub process: Process,
    /// What the CA reaches when it validates a name.
    pub network: Network,
    /// The value for `acme.directory`.
    pub directory: String,
    /// The value for `acme.root-cas`: the CA of the directory's own HTTPS.
    pub directory_ca: PathBuf,
    /// The root of the certificates that Pebble issues.
    pub root: PathBuf,
    log: PathBuf,
}

/// An HTTPS client that trusts one CA, and verifies the certificate on every request.
#[derive(Clone, Debug)]
pub struct Https(Arc<ClientConfig>);

/// A response to [`Https::get`].
#[derive(Debug)]
pub struct Fetched {
    /// The status code.
    pub status: u16,
    /// The body.
    pub body: String,
    /// The server's certificate.
    pub certificate: CertificateDer<'static>,
}

impl Pebble {
    /// Starts a CA whose certificates last for `lifetime`, with its files in the empty directory
    /// `folder`. Returns `None` if Pebble is not installed. `PICO_PEBBLE` selects another build.
    pub fn start(on: &Runtime, folder: &Path, lifetime: Duration) -> Option<Self> {
        let program = env::var("PICO_PEBBLE").unwrap_or_else(|_| "pebble".into());
        if Command::new(&program).arg("-h").output().is_err() {
            skip_without("pebble");
            return None;
        }
        let made = on.command().args(["cert", "server", "127.0.0.1"]).current_dir(folder).output();
        assert!(made.is_ok_and(|output| output.status.success()), "pico cert succeeds");
        let (api, management) = (reserved_address(), reserved_address());
        let network = Network::start(folder.join("txt"));
        let seconds = lifetime.as_secs();
        let config = serde_json::json!({ "pebble": {
            "listenAddress": api,
            "managementListenAddress": management,
            "certificate": "127.0.0.1.pem",
            "privateKey": "127.0.0.1.key",
            "httpPort": network.http.port(),
            "tlsPort": reserved_address().port(),
            "certificateValidityPeriod": seconds,
            // Later versions take the lifetime from a profile.
            "profiles": { "default": { "description": "", "validityPeriod": seconds } },
        }});
        fs::write(folder.join("pebble.json"), config.to_string()).expect("the folder is writable");
        let mut command = Command::new("sh");
        let script = r#"exec "$0" -config pebble.json -dnsserver "$1" >pebble.log 2>&1"#;
        command.args(["-c", script, &program, &network.dns.to_string()]).current_dir(folder);
        command.envs([("PEBBLE_VA_NOSLEEP", "1"), ("PEBBLE_AUTHZREUSE", "0")]);
        let process = Process::start("pebble", &mut command);
        let (directory_ca, root) = (folder.join("ca.pem"), folder.join("root.pem"));
        let client = Https::trusting(&directory_ca);
        let fetch = |to, path| until_some("Pebble", || client.get(to, "127.0.0.1", path).ok());
        fs::write(&root, fetch(management, "/roots/0").body).expect("the folder is writable");
        fetch(api, "/dir");
        let (directory, log) = (format!("https://{api}/dir"), folder.join("pebble.log"));
        Some(Self { process, network, directory, directory_ca, root, log })
    }

    /// Returns the flags that make a node use this CA.
    pub fn flags(&self) -> [String; 3] {
        [
            "--acme.accept-terms=true".into(),
            format!("--acme.directory={}", self.directory),
            format!("--acme.root-cas={}", self.directory_ca.display()),
        ]
    }

    /// Returns a client that trusts only this CA's certificates.
    pub fn client(&self) -> Https {
        Https::trusting(&self.root)
    }

    /// Returns the number of orders that the CA has created.
    pub fn orders(&self) -> usize {
        self.count("Added order")
    }

    /// Returns the number of certificates that the CA has issued.
    pub fn issued(&self) -> usize {
        self.count("Issued certificate serial")
    }

    fn count(&self, text: &str) -> usize {
        fs::read_to_string(&self.log).expect("Pebble has a log").matches(text).count()
    }
}

impl Drop for Pebble {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("--- pebble\n{}", fs::read_to_string(&self.log).unwrap_or_default());
        }
    }
}

impl Https {
    /// Creates a client that trusts the CA in the PEM file `ca`.
    pub fn trusting(ca: &Path) -> Self {
        let mut roots = RootCertStore::empty();
        let ca = CertificateDer::from_pem_file(ca).expect("the file has a certificate");
        roots.add(ca).expect("the certificate is valid");
        let mut config = ClientConfig::builder_with_provider(Arc::new(default_provider()))
            .with_safe_default_protocol_versions()
            .expect("the provider supports the default versions")
            .with_root_certificates(roots)
            .with_no_client_auth();
        config.resumption = rustls::client::Resumption::disabled();
        Self(Arc::new(config))
    }

    /// Requests `https://{host}{path}` on a new connection to `to`.
    pub fn get(&self, to: SocketAddr, host: &str, path: &str) -> io::Result<Fetched> {
        let name = ServerName::try_from(host.to_owned()).map_err(io::Error::other)?;
        let tls = ClientConnection::new(Arc::clone(&self.0), name).map_err(io::Error::other)?;
        let socket = TcpStream::connect(to)?;
        set_timeouts(&socket);
        let mut stream = BufReader::new(StreamOwned::new(tls, socket));
        let request = format!("GET {path} HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n");
        stream.get_mut().write_all(request.as_bytes())?;
        let head = Head::read(&mut stream)?.ok_or(io::ErrorKind::UnexpectedEof)?;
        let mut body = String::new();
        Body::of_response(&head, "GET", &mut stream)?.read_to_string(&mut body)?;
        let chain = stream.get_ref().conn.peer_certificates().unwrap_or_default();
        let certificate = chain.first().expect("the handshake verified a certificate").clone();
        Ok(Fetched { status: head.word(1).parse().map_err(io::Error::other)?, body, certificate })
    }
}
