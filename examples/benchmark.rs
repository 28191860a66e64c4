//! The service that `tests/measure/features` measures, with an embedded tunnel or on a port.
//!
//! ```text
//! benchmark URL ENDPOINT
//! benchmark HOST:PORT
//! ```

use axum::serve::ListenerExt as _;
use axum::{Router, routing::get};

static LARGE: [u8; 1 << 20] = [0; 1 << 20];

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let app = Router::new()
        .route("/", get(async || "hello"))
        .route("/large", get(async || LARGE.as_slice()));
    match &std::env::args().skip(1).collect::<Vec<_>>()[..] {
        [url, endpoint] => {
            let client = pico::Client::builder().server(url).build()?;
            axum::serve(client.endpoint(endpoint).public().listen().await?, app).await?;
        }
        [address] => {
            let listener = tokio::net::TcpListener::bind(address).await?;
            println!("{}", listener.local_addr()?);
            axum::serve(listener.tap_io(|stream| _ = stream.set_nodelay(true)), app).await?;
        }
        _ => return Err("expected URL ENDPOINT, or HOST:PORT".into()),
    }
    Ok(())
}
