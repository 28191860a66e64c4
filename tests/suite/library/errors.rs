//! The kind of each error.

use crate::library::kit::{File, guarded, run, token};
use pico::testing::Cluster;
use pico::{Client, ErrorKind, Event, Server};
use pico_support::e2e::dead_address;
use std::time::Duration;

#[test]
fn invalid_settings_and_names_are_reported_without_the_token() {
    run(async {
        let builder = || Client::builder().token("hunter2");
        for wrong in [
            builder().server("ftp://example.com"),
            builder().token("hunter2 hunter2"),
            builder().token_file(&File::new("other").0),
            builder().token_with(async || Ok::<_, String>(String::new())),
            builder().set("connect.tunnel", 2),
            builder().product("my camera", "2.1"),
            builder().product("camera", ""),
            builder().set("admin.bind-addr", "127.0.0.1:0"),
            Client::builder().token_file("/nonexistent"),
        ] {
            assert!(!format!("{wrong:?}").contains("hunter2"));
            let error = wrong.build().unwrap_err();
            assert!(error.kind() == ErrorKind::Config && !format!("{error:?}").contains("hunter2"));
        }
        let client = builder().grace_period(Duration::MAX).timeout(Duration::MAX).build().unwrap();
        assert!(!format!("{client:?}").contains("hunter2"));
        assert_eq!(client.listen("a b").await.unwrap_err().kind(), ErrorKind::Config);
        assert_eq!(client.connect("").await.unwrap_err().kind(), ErrorKind::Config);
        assert_eq!(client.forward("a", "no port").await.unwrap_err().kind(), ErrorKind::Config);
        client.shutdown().await;
        assert_eq!(client.listen("a").await.unwrap_err().kind(), ErrorKind::Closed);
    });
}

#[test]
fn a_rejected_token_is_unauthorized_or_forbidden() {
    run(async {
        let (cluster, _keys) = guarded().await;
        let (other, invalid) = (token("other", 600), File::new("invalid"));
        let callback = move || std::future::ready(Ok::<_, String>(token("other", 600)));
        for (builder, kind) in [
            (cluster.client(), ErrorKind::Unauthorized),
            (cluster.client().token_file(&invalid.0), ErrorKind::Unauthorized),
            (cluster.client().token(other), ErrorKind::Forbidden),
            (cluster.client().token_with(callback), ErrorKind::Forbidden),
        ] {
            let client = builder.build().unwrap();
            assert_eq!(client.listen("shop").await.unwrap_err().kind(), kind);
            assert_eq!(client.connect("shop").await.unwrap_err().kind(), kind);
        }
        let client = cluster.client().token(token("db", 600)).build().unwrap();
        assert_eq!(client.connect("db").await.unwrap_err().kind(), ErrorKind::Unavailable);
    });
}

#[test]
fn a_server_that_is_down_is_unreachable() {
    run(async {
        let builder = Client::builder().set("connect.proxy-url", "off");
        let builder = builder.server(format!("http://{}", dead_address()));
        let client = builder.timeout(Duration::from_millis(200)).build().unwrap();
        assert_eq!(client.listen("shop").await.unwrap_err().kind(), ErrorKind::Unreachable);
        assert_eq!(client.connect("db").await.unwrap_err().kind(), ErrorKind::Unreachable);
    });
}

#[test]
fn an_untrusted_certificate_is_a_tls_error() {
    run(async {
        let issued = rcgen::generate_simple_self_signed(["127.0.0.1".into()]).unwrap();
        let cert = File::new(&issued.cert.pem());
        let key = File::new(&issued.signing_key.serialize_pem());
        let config = Server::builder()
            .set("proxy.tls.cert", cert.0.display())
            .set("proxy.tls.key", key.0.display());
        let cluster = Cluster::start_with(1, config).await.unwrap();
        let stranger = rcgen::generate_simple_self_signed(["127.0.0.1".into()]).unwrap();
        let client = cluster.client().root_cas(&File::new(&stranger.cert.pem()).0).build().unwrap();
        assert_eq!(client.listen("shop").await.unwrap_err().kind(), ErrorKind::Tls);

        let client = cluster.client().root_cas(&cert.0).build().unwrap();
        let mut listener = client.listen_tcp("db").await.unwrap();
        tokio::try_join!(client.connect("db"), listener.accept()).unwrap();
        assert!(matches!(client.events().recv().await, Some(Event::Online { .. })));
    });
}

#[test]
fn server_rereads_its_config_on_each_start_and_reports_a_port_in_use() {
    run(async {
        let cluster = Cluster::start(1).await.unwrap();
        let file = File::new("proxy:\n  unknown: 1\n");
        let builder =
            ["upstream", "admin", "gossip"].iter().fold(Server::builder(), |all, port| {
                all.set(&format!("{port}.bind-addr"), "127.0.0.1:0")
            });
        let builder = builder.config_file(&file.0).set("workers", 1).set("drain-delay", "0s");
        assert!(builder.clone().start().await.unwrap_err().to_string().contains("proxy.unknown"));
        std::fs::write(&file.0, format!("proxy:\n  bind-addr: {}\n", cluster.addr())).unwrap();
        let error = builder.clone().start().await.unwrap_err();
        assert!(error.to_string().contains(&cluster.addr().to_string()), "{error}");
        let server = builder.set("proxy.bind-addr", "127.0.0.1:0").start().await.unwrap();
        server.shutdown().await.unwrap();
    });
}
