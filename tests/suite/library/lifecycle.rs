//! Reconnection, draining and cleanup.

use crate::library::kit::{app, request, run, send, serve};
use axum::{Router, routing::post};
use pico::testing::Cluster;
use pico::{ErrorKind, Event};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use tokio::sync::{Notify, oneshot};
use tokio::task::JoinSet;

/// Clients that send POST requests, which cannot be repeated, and panic if one fails.
struct Load {
    clients: JoinSet<()>,
    answered: Arc<AtomicUsize>,
    progress: Arc<Notify>,
    stop: Arc<AtomicBool>,
}

impl Load {
    fn start(to: SocketAddr) -> Self {
        let (clients, answered, progress, stop) = Default::default();
        let mut load = Self { clients, answered, progress, stop };
        for _ in 0..4 {
            let Self { answered, progress, stop, .. } = &load;
            let (answered, progress, stop) = (answered.clone(), progress.clone(), stop.clone());
            load.clients.spawn(async move {
                while !stop.load(Relaxed) {
                    assert_eq!(send(to, request("POST", "/", "hi")).await, (200, "hi".into()));
                    answered.fetch_add(1, Relaxed);
                    progress.notify_one();
                }
            });
        }
        load
    }

    async fn wait_for_responses(&mut self) {
        for _ in 0..20 {
            tokio::select! {
                () = self.progress.notified() => {}
                failed = self.clients.join_next() => panic!("{failed:?}"),
            }
        }
    }

    /// Returns the number of responses.
    async fn stop(self) -> usize {
        self.stop.store(true, Relaxed);
        self.clients.join_all().await;
        self.answered.load(Relaxed)
    }
}

#[test]
fn restarting_every_node_loses_no_request() {
    run(async {
        let mut cluster = Cluster::start(3).await.unwrap();
        serve(cluster.client().build().unwrap().listen("shop").await.unwrap(), app());
        for node in 0..3 {
            let direct = cluster.node(node).unwrap().proxy_addr();
            while send(direct, request("POST", "/", "")).await.0 != 200 {}
        }
        let mut load = Load::start(cluster.addr());
        for node in 0..3 {
            cluster.restart(node).await.unwrap();
            load.wait_for_responses().await;
        }
        load.stop().await;
    });
}

/// axum drops the listener and closes idle connections at once, while requests are on their way.
#[test]
fn replacing_an_instance_runs_each_request_once() {
    run(async {
        let cluster = Cluster::start(1).await.unwrap();
        let served = Arc::new(AtomicUsize::new(0));
        let counter = Arc::clone(&served);
        let count = async move |body: String| (counter.fetch_add(1, Relaxed), body).1;
        let app = Router::new().route("/", post(count));
        let start = async || {
            let listener = cluster.client().build().unwrap().listen("shop").await.unwrap();
            let (stop, stopped) = oneshot::channel::<()>();
            let serve = axum::serve(listener, app.clone());
            tokio::spawn(serve.with_graceful_shutdown(async { _ = stopped.await }).into_future());
            stop
        };
        let mut instance = start().await;
        let mut load = Load::start(cluster.addr());
        for _ in 0..pico_support::effort::of(10, 10, 200) {
            load.wait_for_responses().await;
            drop(std::mem::replace(&mut instance, start().await));
        }
        assert_eq!(load.stop().await, served.load(Relaxed));
    });
}

#[test]
fn request_in_flight_outlives_its_listener_and_lifecycle_events_are_emitted() {
    run(async {
        let mut cluster = Cluster::start(1).await.unwrap();
        let client = cluster.client().build().unwrap();
        let (arrived, release) = (Arc::new(Notify::new()), Arc::new(Notify::new()));
        let signals = (Arc::clone(&arrived), Arc::clone(&release));
        let slow = async move || {
            signals.0.notify_one();
            signals.1.notified().await;
            "late"
        };
        let server = serve(client.listen("shop").await.unwrap(), app().route("/slow", post(slow)));
        let mut events = client.events();
        assert!(matches!(events.recv().await, Some(Event::Online { urls, .. }) if urls.len() == 1));

        cluster.kill(0);
        let Some(Event::Reconnecting { error, .. }) = events.recv().await else { panic!() };
        assert_eq!(error.kind(), ErrorKind::Unreachable);
        cluster.restart(0).await.unwrap();
        while !matches!(events.recv().await.unwrap(), Event::Online { .. }) {}

        let response = tokio::spawn(send(cluster.addr(), request("POST", "/slow", "")));
        arrived.notified().await;
        server.abort();
        drop(client);
        assert!(matches!(events.recv().await, Some(Event::Draining { in_flight: 1, .. })));
        release.notify_one();
        assert_eq!(response.await.unwrap(), (200, "late".into()));
        assert!(matches!(events.recv().await, Some(Event::Closed { .. })));
        assert_eq!(events.recv().await, None);
    });
}

#[test]
fn shutdown_does_not_wait_for_a_dropped_stream_to_resume() {
    run(async {
        let mut cluster = Cluster::start(1).await.unwrap();
        let mut listener = cluster.client().build().unwrap().listen_tcp("db").await.unwrap();
        let client = cluster.client().grace_period(std::time::Duration::MAX).build().unwrap();
        let (stream, _accepted) =
            tokio::try_join!(client.connect("db"), listener.accept()).unwrap();
        cluster.kill(0);
        drop(stream);
        client.shutdown().await;
    });
}

#[test]
fn last_drop_waits_for_a_slow_reader() {
    use std::time::Duration;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::time::timeout;
    run(async {
        let cluster = Cluster::start(1).await.unwrap();
        let mut listener = cluster.client().build().unwrap().listen_tcp("db").await.unwrap();
        let mut reader = tokio::net::TcpStream::connect(cluster.addr()).await.unwrap();
        reader.write_all(b"CONNECT db:1 HTTP/1.0\r\n\r\n").await.unwrap();
        let (mut stream, _) = listener.accept().await.unwrap();
        // Fill all buffers on the path.
        let (block, mut written) = (vec![0; 65_536], 0);
        while let Ok(count) = timeout(Duration::from_secs(1), stream.write(&block)).await {
            written += count.unwrap();
        }
        let mut dropped = tokio::task::spawn_blocking(move || drop((listener, stream)));
        timeout(Duration::from_millis(1500), &mut dropped).await.unwrap_err();
        let mut received = String::new();
        reader.read_to_string(&mut received).await.unwrap();
        assert_eq!(received.split_once("\r\n\r\n").unwrap().1.len(), written);
        // The reader stays open, which must not delay the drop.
        dropped.await.unwrap();
    });
}

#[test]
fn last_drop_waits_for_output_that_a_restart_delays() {
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    run(async {
        let mut cluster = Cluster::start(1).await.unwrap();
        let mut listener = cluster.client().build().unwrap().listen_tcp("db").await.unwrap();
        let client = cluster.client().build().unwrap();
        let (mut near, (mut far, _)) =
            tokio::try_join!(client.connect("db"), listener.accept()).unwrap();
        cluster.kill(0);
        near.write_u8(7).await.unwrap();
        let mut dropped = tokio::task::spawn_blocking(move || drop((client, near)));
        let outage = std::time::Duration::from_millis(1500);
        tokio::time::timeout(outage, &mut dropped).await.unwrap_err();
        cluster.restart(0).await.unwrap();
        assert_eq!(far.read_u8().await.unwrap(), 7);
        dropped.await.unwrap();
    });
}

#[test]
fn accepting_ends_after_a_drain() {
    run(async {
        let cluster = Cluster::start(1).await.unwrap();
        let mut listener = cluster.client().build().unwrap().listen("shop").await.unwrap();
        listener.drain();
        assert_eq!(listener.accept().await.unwrap_err().kind(), ErrorKind::Closed);
    });
}

#[test]
#[cfg(target_os = "linux")]
fn clients_leave_no_threads_descriptors_or_signal_handlers_behind() {
    use std::fs::{read_dir, read_to_string};
    let status = |name: &str| {
        let text = read_to_string("/proc/self/status").unwrap();
        text.lines().find_map(|line| Some(line.strip_prefix(name)?.trim().to_owned())).unwrap()
    };
    let usage = || ["task", "fd"].map(|dir| read_dir(format!("/proc/self/{dir}")).unwrap().count());
    run(async {
        if std::env::var_os("PICO_TEST_IN_PROCESS").is_none() {
            // Other tests share this process.
            return pico_support::e2e::skip_without("namespaces");
        }
        let (before, handlers) = (usage(), status("SigCgt:"));
        let cluster = Cluster::start(1).await.unwrap();
        for _ in 0..pico_support::effort::of(100, 100, 1000) {
            let client = cluster.client().build().unwrap();
            let mut listener = client.listen_tcp("db").await.unwrap();
            tokio::try_join!(client.connect("db"), listener.accept()).unwrap();
        }
        drop(cluster);
        pico_support::e2e::until("everything is released", || usage() == before);
        assert_eq!(status("SigCgt:"), handlers);
    });
}
