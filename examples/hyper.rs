//! Serves the endpoint `shop` with hyper, until Ctrl-C.
//!
//! ```text
//! curl http://localhost:8001/hello -H 'x-pico-endpoint: shop'
//! ```

use http_body_util::Full;
use hyper::body::{Bytes, Incoming};
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto;
use std::convert::Infallible;

#[tokio::main]
async fn main() -> Result<(), pico::Error> {
    let client = pico::Client::builder().server("http://localhost:8002").build()?;
    let mut listener = client.endpoint("shop").public().listen().await?;
    tokio::spawn(async move {
        _ = tokio::signal::ctrl_c().await;
        client.shutdown().await;
    });

    // After a shutdown, the loop ends once the last request has finished.
    while let Ok((stream, peer)) = listener.accept().await {
        let service = service_fn(move |request: Request<Incoming>| async move {
            let text = format!("{} asked for {}\n", peer.ip(), request.uri().path());
            Ok::<_, Infallible>(Response::new(Full::new(Bytes::from(text))))
        });
        tokio::spawn(async move {
            let http = auto::Builder::new(TokioExecutor::new());
            let connection = http.serve_connection_with_upgrades(TokioIo::new(stream), service);
            if let Err(error) = connection.await {
                eprintln!("{}: {error}", peer.ip());
            }
        });
    }
    Ok(())
}
