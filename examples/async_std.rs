//! Runs a node, a TCP service and its client on async-std. It needs no other process.
//!
//! Such a program needs only `default-features = false, features = ["async-std"]`.

use async_std::io::{self, ReadExt as _, WriteExt as _};
use async_std::task;

fn main() -> io::Result<()> {
    task::block_on(async {
        let cluster = pico::testing::Cluster::start(1).await?;
        let client = cluster.client().build()?;

        let mut listener = client.listen_tcp("greeter").await?;
        task::spawn(async move {
            while let Ok((mut stream, peer)) = listener.accept().await {
                let greeting = format!("Hello, {peer}\n");
                task::spawn(async move { stream.write_all(greeting.as_bytes()).await });
            }
        });

        let mut greeting = String::new();
        client.connect("greeter").await?.read_to_string(&mut greeting).await?;
        print!("{greeting}");
        Ok(())
    })
}
