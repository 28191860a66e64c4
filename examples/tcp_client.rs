//! Sends a line to the TCP endpoint `echo`, which `tcp-service` serves, and prints the reply.
//!
//! A trial server admits this client from its own machine. For any other server, add a token.

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

#[tokio::main]
async fn main() -> std::io::Result<()> {
    let client = pico::Client::builder().tcp_server("http://localhost:8001").build()?;
    let mut stream = client.connect("echo").await?;
    stream.write_all(b"hello\n").await?;
    stream.shutdown().await?;
    let mut reply = String::new();
    stream.read_to_string(&mut reply).await?;
    print!("{reply}");
    Ok(())
}
