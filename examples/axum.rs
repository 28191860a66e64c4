//! Serves an axum application as the endpoint `shop`, until Ctrl-C.
//!
//! ```text
//! curl http://localhost:8001/ -H 'x-pico-endpoint: shop'
//! ```

use axum::extract::ConnectInfo;
use axum::{Router, routing::get};
use pico::PeerAddr;

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let client = pico::Client::builder().server("http://localhost:8002").build()?;
    let mut events = client.events();
    tokio::spawn(async move {
        while let Some(event) = events.recv().await {
            println!("{event:?}");
        }
    });

    let listener = client.endpoint("shop").public().listen().await?;
    let app = Router::new().route("/", get(greet));
    axum::serve(listener, app.into_make_service_with_connect_info::<PeerAddr>())
        .with_graceful_shutdown(async move {
            _ = tokio::signal::ctrl_c().await;
            // axum keeps serving until the last request from the server has finished.
            client.shutdown().await;
        })
        .await?;
    Ok(())
}

async fn greet(ConnectInfo(peer): ConnectInfo<PeerAddr>) -> String {
    format!("Hello, {}\n", peer.ip())
}
