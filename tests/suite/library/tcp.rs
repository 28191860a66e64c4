//! TCP endpoints, and connections to them.

use crate::library::kit::run;
use pico::testing::Cluster;
use pico_io::embed;
use pico_io::embed::{ClientOptions, EndpointOptions, Protocol};
use pico_io::transport::tls::SuppliedTls;
use pico_runtime_async_std::AsyncStd;
use pico_support::e2e::PATIENCE;
use std::io::{ErrorKind, Read as _, Write as _};
use std::sync::Arc;
use std::task::{Context, Wake, Waker};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;
use tokio::sync::Notify;

/// Reports that a future is ready, without polling it.
struct Woken(Notify);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.notify_one();
    }
}

#[test]
fn streams_support_half_close_and_outlive_their_client() {
    run(async {
        let cluster = Cluster::start(1).await.unwrap();
        let client = cluster.client().build().unwrap();
        let mut listener = client.listen_tcp("db").await.unwrap();
        let (near, far) = tokio::join!(client.connect("db"), listener.accept());
        let (mut near, (mut far, peer)) = (near.unwrap(), far.unwrap());
        assert!(peer.ip().is_loopback() && peer.port() != 0);
        drop((client, listener));

        let sent: Vec<u8> = (0..=250).cycle().take(2_000_000).collect();
        let mut received = Vec::new();
        let send = async { near.write_all(&sent).await.and(near.shutdown().await) };
        tokio::try_join!(send, far.read_to_end(&mut received)).unwrap();
        assert!(received == sent);
        far.write_all(b"done").await.unwrap();
        drop(far);
        let mut reply = String::new();
        near.read_to_string(&mut reply).await.unwrap();
        assert_eq!(reply, "done");
    });
}

#[test]
fn a_reset_or_a_crash_never_looks_like_a_clean_end() {
    run(async {
        let mut cluster = Cluster::start(1).await.unwrap();
        let client = cluster.client().set("service.resume-for", "100ms").build().unwrap();
        let mut listener = client.listen_tcp("db").await.unwrap();
        let mut pair = async || tokio::try_join!(client.connect("db"), listener.accept()).unwrap();
        let is_reset = async |mut stream: pico::Stream| {
            assert_eq!(stream.read_u8().await.unwrap_err().kind(), ErrorKind::ConnectionReset);
        };
        let (near, (far, _)) = pair().await;
        far.reset();
        is_reset(near).await;
        let (near, (far, _)) = pair().await;
        near.reset();
        is_reset(far).await;
        let (near, (far, _)) = pair().await;
        cluster.kill(0);
        tokio::join!(is_reset(near), is_reset(far));
    });
}

#[test]
fn a_stream_survives_a_crash_and_a_restart_of_its_node() {
    run(async {
        let mut cluster = Cluster::start(1).await.unwrap();
        let client = cluster.client().build().unwrap();
        let mut listener = client.listen_tcp("db").await.unwrap();
        let (mut near, (mut far, _)) =
            tokio::try_join!(client.connect("db"), listener.accept()).unwrap();
        for round in 0..3 {
            tokio::try_join!(near.write_u8(round), far.write_u8(round)).unwrap();
            if round > 0 {
                cluster.restart(0).await.unwrap();
            }
            assert_eq!(tokio::try_join!(near.read_u8(), far.read_u8()).unwrap(), (round, round));
            if round == 0 {
                cluster.kill(0);
            }
        }
    });
}

#[test]
fn canceling_connect_resets_a_connection_that_has_opened() {
    run(async {
        let cluster = Cluster::start(1).await.unwrap();
        let client = cluster.client().build().unwrap();
        let mut listener = client.listen_tcp("db").await.unwrap();
        let mut connect = Box::pin(client.connect("db"));
        let woken = Arc::new(Woken(Notify::new()));
        let waker = Waker::from(Arc::clone(&woken));
        assert!(connect.as_mut().poll(&mut Context::from_waker(&waker)).is_pending());
        let (mut far, _) = listener.accept().await.unwrap();
        woken.0.notified().await;
        drop(connect);
        assert_eq!(far.read_u8().await.unwrap_err().kind(), ErrorKind::ConnectionReset);
        client.shutdown().await;
    });
}

#[test]
fn forward_tcp_exposes_a_local_port_and_connect_can_use_another_url() {
    run(async {
        let cluster = Cluster::start(1).await.unwrap();
        let node = cluster.node(0).unwrap();
        let builder = cluster.client().server(format!("http://{}", node.upstream_addr()));
        let client = builder.tcp_server(format!("http://{}", node.proxy_addr())).build().unwrap();
        let local = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = local.local_addr().unwrap().to_string();
        let _forwarding = client.forward_tcp("db", &address).await.unwrap();
        #[cfg(target_os = "linux")]
        {
            use std::os::linux::net::SocketAddrExt as _;
            use std::os::unix::net::{SocketAddr, UnixDatagram};
            // This mark disables an inspector on the port.
            let name = format!("pico/tcp/{}/0", local.local_addr().unwrap().port());
            let mark = SocketAddr::from_abstract_name(name).unwrap();
            UnixDatagram::unbound().unwrap().connect_addr(&mark).unwrap();
        }
        let mut stream = client.connect("db").await.unwrap();
        local.accept().await.unwrap().0.write_u8(7).await.unwrap();
        assert_eq!(stream.read_u8().await.unwrap(), 7);
    });
}

#[test]
fn streams_work_on_async_std() {
    use async_std::io::{ReadExt, WriteExt};
    pico_support::e2e::isolated(|| {
        async_std::task::block_on(async {
            let cluster = Cluster::start(1).await.unwrap();
            // With both features, the client's own thread uses tokio. Start one on async-std too.
            let settings = [("connect.url", &*cluster.url()), ("connect.proxy-url", "off")];
            let settings = settings.map(|(key, value)| (key.into(), value.into())).into();
            let options = ClientOptions {
                settings,
                token_callback: None,
                tls: SuppliedTls::default(),
                product: None,
                proxy_port_url: None,
                open_timeout: PATIENCE,
            };
            let agent = embed::Client::start::<AsyncStd>(options).unwrap();
            let db = EndpointOptions { name: "db".into(), ..EndpointOptions::default() };
            let (_tunnel, listener) = agent.listen(&db, Protocol::Tcp).await.unwrap();
            let service = std::thread::spawn(move || {
                let (mut stream, mut text) = (listener.accept_blocking().unwrap(), String::new());
                stream.read_to_string(&mut text).unwrap();
                stream.write_all(text.to_uppercase().as_bytes()).unwrap();
            });

            let mut stream = cluster.client().build().unwrap().connect("db").await.unwrap();
            WriteExt::write_all(&mut stream, b"hello").await.unwrap();
            let close = |cx: &mut Context<'_>| {
                async_std::io::Write::poll_close(std::pin::Pin::new(&mut stream), cx)
            };
            std::future::poll_fn(close).await.unwrap();
            let mut reply = String::new();
            ReadExt::read_to_string(&mut stream, &mut reply).await.unwrap();
            assert_eq!(reply, "HELLO");
            service.join().unwrap();
        });
    });
}
