//! CAs, client certificates and TLS configurations from memory.

use crate::library::kit::{File, run};
use pico::rustls::crypto::aws_lc_rs::default_provider;
use pico::rustls::{ClientConfig, RootCertStore};
use pico::testing::Cluster;
use pico::{Client, ClientBuilder, ErrorKind, Server};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};
use std::process::Command;

struct Ca(CertifiedIssuer<'static, KeyPair>);

impl Ca {
    fn new() -> Self {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(rcgen::DnType::CommonName, "Test CA");
        Self(CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap())
    }

    /// Returns a certificate for the loopback address, and its key.
    fn issue(&self) -> (String, String) {
        let (params, key) = (CertificateParams::new(["127.0.0.1".into()]), KeyPair::generate());
        let key = key.unwrap();
        (params.unwrap().signed_by(&key, &self.0).unwrap().pem(), key.serialize_pem())
    }

    /// Starts a node with a certificate from this CA. The first file contains the CA.
    async fn cluster(&self, client_auth: &str) -> (Cluster, [File; 3]) {
        let (cert, key) = self.issue();
        let files = [self.0.pem(), cert, key].map(|pem| File::new(&pem));
        let config = Server::builder()
            .set("proxy.tls.client-ca", files[0].0.display())
            .set("proxy.tls.client-auth", client_auth)
            .set("proxy.tls.cert", files[1].0.display())
            .set("proxy.tls.key", files[2].0.display());
        (Cluster::start_with(1, config).await.unwrap(), files)
    }

    fn config(&self) -> ClientConfig {
        let mut roots = RootCertStore::empty();
        roots.add(self.0.der().clone()).unwrap();
        let builder = ClientConfig::builder_with_provider(default_provider().into());
        let builder = builder.with_safe_default_protocol_versions().unwrap();
        builder.with_root_certificates(roots).with_no_client_auth()
    }
}

/// Opens a tunnel, and a connection through it.
async fn listen_and_connect(builder: ClientBuilder) -> Result<(), ErrorKind> {
    let attempt = async {
        let client = builder.build()?;
        let mut listener = client.listen_tcp("db").await?;
        tokio::try_join!(client.connect("db"), listener.accept())?;
        client.shutdown().await;
        Ok(())
    };
    attempt.await.map_err(|error: pico::Error| error.kind())
}

#[test]
fn mtls_works_without_files() {
    run(async {
        let ca = Ca::new();
        let ((cluster, _files), (cert, key)) = (ca.cluster("required").await, ca.issue());
        let builder = || cluster.client().root_cas_pem(ca.0.pem()).system_cas(false);
        assert_eq!(listen_and_connect(builder()).await, Err(ErrorKind::Tls));
        assert_eq!(listen_and_connect(builder().client_cert_pem(cert, key)).await, Ok(()));
    });
}

#[test]
fn custom_tls_config_verifies_the_server_and_may_offer_http2() {
    run(async {
        let ca = Ca::new();
        let (cluster, _files) = ca.cluster("optional").await;
        let mut config = ca.config();
        config.alpn_protocols = vec![b"h2".into()];
        assert_eq!(listen_and_connect(cluster.client().tls_config(config)).await, Ok(()));
        let other = cluster.client().tls_config(Ca::new().config());
        assert_eq!(listen_and_connect(other).await, Err(ErrorKind::Tls));
    });
}

#[test]
fn system_cas_can_be_excluded() {
    const SERVER: &str = "PICO_TEST_TRUSTED_SERVER";
    run(async {
        if let Ok(url) = std::env::var(SERVER) {
            let builder = || Client::builder().server(&url).set("connect.proxy-url", "off");
            let builder = || builder().root_cas_pem(Ca::new().0.pem());
            assert_eq!(listen_and_connect(builder()).await, Ok(()));
            let client = builder().system_cas(false).build().unwrap();
            assert_eq!(client.listen("shop").await.unwrap_err().kind(), ErrorKind::Tls);
            assert_eq!(client.connect("db").await.unwrap_err().kind(), ErrorKind::Tls);
            return;
        }
        // The environment selects the system's CAs, so the clients run in a child process.
        let (cluster, files) = Ca::new().cluster("optional").await;
        let mut child = Command::new(std::env::current_exe().unwrap());
        child.arg("system_cas_can_be_excluded").env("PICO_TEST_IN_PROCESS", "1");
        let output = child.env(SERVER, cluster.url()).env("SSL_CERT_FILE", &files[0].0).output();
        let output = String::from_utf8(output.unwrap().stdout).unwrap();
        assert!(output.contains("ok. 1 passed"), "{output}");
    });
}

#[test]
fn invalid_or_ineffective_tls_settings_are_rejected_without_the_key() {
    run(async {
        let ca = Ca::new();
        let ((cert, key), mut invalid) = (ca.issue(), ca.config());
        invalid.max_fragment_size = Some(1);
        let file = File::new(&format!("{cert}{key}"));
        let builder = || Client::builder().server("https://127.0.0.1:1");
        for wrong in [
            builder().root_cas_pem("ca.pem"),
            builder().root_cas_pem(&key),
            builder().client_cert_pem(&key, &cert),
            builder().client_cert_pem(ca.issue().0, &key),
            builder().client_cert_pem(&cert, &key).set("connect.tls.cert", file.0.display()),
            builder().system_cas(false),
            builder().tls_config(invalid),
            builder().tls_config(ca.config()).root_cas_pem(ca.0.pem()),
            builder().tls_config(ca.config()).server("http://127.0.0.1:1"),
        ] {
            let error = wrong.build().unwrap_err();
            assert_eq!(error.kind(), ErrorKind::Config, "{error}");
            assert!(!error.to_string().contains(key.lines().nth(1).unwrap()));
        }
        let client = builder().tls_config(ca.config()).tcp_server("http://127.0.0.1:1").build();
        assert_eq!(client.unwrap().connect("db").await.unwrap_err().kind(), ErrorKind::Config);
    });
}
