//! An integration test with real nodes. Copy it to the `tests` directory of your project.

use axum::{Router, routing::get};
use pico::testing::Cluster;
use std::io;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

#[tokio::test]
async fn the_service_survives_the_crash_of_a_node() -> io::Result<()> {
    let mut cluster = Cluster::start(2).await?;
    let client = cluster.client().build()?;
    let app = Router::new().route("/", get(async || "hello"));
    let listener = client.endpoint("shop").public().listen().await?;
    tokio::spawn(axum::serve(listener, app).into_future());
    assert!(fetch(&cluster).await?.ends_with("hello"));

    cluster.kill(0);
    // If that node had the only tunnel so far, requests fail until the client has reconnected.
    while !fetch(&cluster).await?.ends_with("hello") {}
    Ok(())
}

/// Any HTTP client works. This one needs no further dependency.
async fn fetch(cluster: &Cluster) -> io::Result<String> {
    let mut stream = TcpStream::connect(cluster.addr()).await?;
    stream
        .write_all(b"GET / HTTP/1.1\r\nHost: shop.localhost\r\nConnection: close\r\n\r\n")
        .await?;
    let mut response = String::new();
    stream.read_to_string(&mut response).await?;
    Ok(response)
}
