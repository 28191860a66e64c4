//! Serves the TCP endpoint `echo`. `tcp-client` and `pico forward echo --stdio` connect to it.

#[tokio::main]
async fn main() -> Result<(), pico::Error> {
    let client = pico::Client::builder().server("http://localhost:8002").build()?;
    let mut listener = client.listen_tcp("echo").await?;
    loop {
        let (stream, peer) = listener.accept().await?;
        tokio::spawn(async move {
            let (mut reader, mut writer) = tokio::io::split(stream);
            match tokio::io::copy(&mut reader, &mut writer).await {
                Ok(count) => println!("echoed {count} bytes to {peer}"),
                Err(error) => eprintln!("{peer}: {error}"),
            }
        });
    }
}
