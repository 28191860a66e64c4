//! HTTP endpoints.

use crate::library::kit::{app, read, request, run, send, send_on, serve};
use axum::{Router, extract::Request, routing::get};
use http::StatusCode;
use hyper_util::rt::{TokioExecutor, TokioIo};
use pico::testing::Cluster;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tonic_health::pb::{HealthCheckRequest, health_client::HealthClient};

#[test]
fn axum_serves_large_bodies_at_the_public_url() {
    run(async {
        let cluster = Cluster::start(1).await.unwrap();
        let listener = cluster.client().build().unwrap().listen("shop").await.unwrap();
        let url = format!("http://shop.localhost:{}", cluster.addr().port());
        assert_eq!(listener.url(), Some(url));
        serve(listener, app());
        let body: Vec<u8> = (0..=250).cycle().take(3_000_000).collect();
        let (status, echoed) = send(cluster.addr(), request("POST", "/", body.clone())).await;
        assert!(status == 200 && echoed == body);
    });
}

#[test]
#[cfg(target_os = "linux")]
fn service_sees_the_real_client_address_of_each_request() {
    run(async {
        let cluster = Cluster::start(1).await.unwrap();
        for protocol in ["http1", "h2c"] {
            let client = cluster.client().set("service.protocol", protocol).build().unwrap();
            // The grant of a test cluster excludes requests with a forwarded address.
            serve(client.endpoint("shop").public().listen().await.unwrap(), app());
            for ip in ["127.0.0.2", "127.0.0.3", "127.0.0.2"] {
                let socket = TcpSocket::new_v4().unwrap();
                socket.bind(format!("{ip}:0").parse().unwrap()).unwrap();
                let stream = socket.connect(cluster.node(0).unwrap().proxy_addr()).await.unwrap();
                let mut forged = request("GET", "/", "");
                forged.headers_mut().insert("x-forwarded-for", "192.0.2.1".parse().unwrap());
                assert_eq!(read(send_on(stream, forged).await).await, (200, ip.into()));
            }
            client.shutdown().await;
        }
    });
}

#[test]
fn an_http2_client_reaches_the_service() {
    run(async {
        let cluster = Cluster::start(1).await.unwrap();
        serve(cluster.client().build().unwrap().listen("shop").await.unwrap(), app());
        let io = TokioIo::new(TcpStream::connect(cluster.addr()).await.unwrap());
        let (mut sender, connection) =
            hyper::client::conn::http2::handshake(TokioExecutor::new(), io).await.unwrap();
        tokio::spawn(connection);
        let response = sender.send_request(request("POST", "http://shop.localhost/", "h2")).await;
        assert_eq!(read(response.unwrap()).await, (200, "h2".into()));
    });
}

#[test]
fn tonic_serves_streaming_calls() {
    run(async {
        let cluster = Cluster::start(1).await.unwrap();
        let listener = cluster.client().build().unwrap().listen("api").await.unwrap();
        let (reporter, health) = tonic_health::server::health_reporter();
        let has_peer = |request: tonic::Request<()>| match request.remote_addr() {
            Some(peer) if peer.ip().is_loopback() => Ok(request),
            _ => Err(tonic::Status::internal("no peer")),
        };
        let health = tonic::service::interceptor::InterceptedService::new(health, has_peer);
        let server = tonic::transport::Server::builder().add_service(health);
        tokio::spawn(server.serve_with_incoming(listener));

        let channel = tonic::transport::Channel::from_shared(cluster.url()).unwrap();
        let channel = channel.origin("http://api.localhost".parse().unwrap());
        let mut client = HealthClient::new(channel.connect().await.unwrap());
        let mut updates = client.watch(HealthCheckRequest::default()).await.unwrap().into_inner();
        let serving = updates.message().await.unwrap().unwrap();
        reporter.set_service_status("", tonic_health::ServingStatus::NotServing).await;
        assert_ne!(updates.message().await.unwrap().unwrap(), serving);
    });
}

#[test]
fn an_upgraded_connection_carries_bytes_both_ways() {
    const HEADERS: [(&str, &str); 2] = [("connection", "upgrade"), ("upgrade", "websocket")];
    run(async {
        let cluster = Cluster::start(1).await.unwrap();
        let echo = async |request: Request| {
            tokio::spawn(async {
                let upgraded = TokioIo::new(hyper::upgrade::on(request).await.unwrap());
                let (mut reader, mut writer) = tokio::io::split(upgraded);
                tokio::io::copy(&mut reader, &mut writer).await
            });
            (StatusCode::SWITCHING_PROTOCOLS, HEADERS)
        };
        let listener = cluster.client().build().unwrap().listen("shop").await.unwrap();
        serve(listener, Router::new().route("/", get(echo)));

        let mut offer = request("GET", "/", "");
        for (name, value) in HEADERS {
            offer.headers_mut().insert(name, value.parse().unwrap());
        }
        let response = send_on(TcpStream::connect(cluster.addr()).await.unwrap(), offer).await;
        let mut stream = TokioIo::new(hyper::upgrade::on(response).await.unwrap());
        for byte in 0..3 {
            stream.write_u8(byte).await.unwrap();
            assert_eq!(stream.read_u8().await.unwrap(), byte);
        }
    });
}

#[test]
fn forward_exposes_a_local_port_with_the_agents_access_rules() {
    run(async {
        let cluster = Cluster::start(1).await.unwrap();
        let local = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = local.local_addr().unwrap().to_string();
        tokio::spawn(axum::serve(local, app()).into_future());
        let client = cluster.client().set("service.access.methods", "POST").build().unwrap();
        let forwarding = client.forward("shop", &address).await.unwrap();
        assert_eq!(send(cluster.addr(), request("POST", "/", "hi")).await, (200, "hi".into()));
        assert_eq!(send(cluster.addr(), request("GET", "/", "")).await.0, 405);
        forwarding.shutdown().await;
        assert!(send(cluster.addr(), request("POST", "/", "hi")).await.0 >= 500);
    });
}
