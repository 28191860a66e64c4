//! Serves the gRPC health service as the endpoint `api`, until Ctrl-C.
//!
//! A gRPC client connects to `localhost:8001` without TLS, and sends the metadata
//! `x-pico-endpoint: api`.

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let client = pico::Client::builder().server("http://localhost:8002").build()?;
    let listener = client.endpoint("api").public().listen().await?;
    let (_reporter, health) = tonic_health::server::health_reporter();
    tonic::transport::Server::builder()
        .add_service(health)
        .serve_with_incoming_shutdown(listener, async {
            _ = tokio::signal::ctrl_c().await;
            client.shutdown().await;
        })
        .await?;
    Ok(())
}
