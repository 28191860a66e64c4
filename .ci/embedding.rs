//! The program that `.ci/embedding` builds. It has its own allocator and its own use of rustls.

use std::alloc::{GlobalAlloc, Layout, System};
use std::error::Error;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let cluster = pico::testing::Cluster::start(1).await?;
    let url = cluster.url();
    let client = pico::Client::builder().server(&url).token("unchecked").build()?;
    let listener = client.endpoint("shop").public().listen().await?;
    let app = axum::Router::new().route("/", axum::routing::get(async || "hello"));
    tokio::spawn(axum::serve(listener, app).into_future());

    let mut stream = tokio::net::TcpStream::connect(cluster.addr()).await?;
    stream.write_all(b"GET / HTTP/1.0\r\nHost: shop.localhost\r\n\r\n").await?;
    let mut response = String::new();
    stream.read_to_string(&mut response).await?;
    assert!(response.ends_with("hello"), "{response}");

    // Pico has chosen no provider, and rustls can choose one without panicking.
    assert!(rustls::crypto::CryptoProvider::get_default().is_none());
    #[allow(deprecated, reason = "programs still call it")]
    rustls::ClientConfig::builder();

    drop((client, cluster));
    use_clients(10).await?;
    let before = ALLOCATED.load(Relaxed);
    use_clients(1000).await?;
    let grown = ALLOCATED.load(Relaxed).saturating_sub(before);
    println!("1000 clients left {grown} bytes allocated");
    assert!(grown < 8_000);
    Ok(())
}

async fn use_clients(count: usize) -> Result<(), pico::Error> {
    let cluster = pico::testing::Cluster::start(1).await?;
    for _ in 0..count {
        let client = cluster.client().build()?;
        let mut listener = client.listen_tcp("db").await?;
        tokio::try_join!(client.connect("db"), listener.accept())?;
    }
    Ok(())
}

static ALLOCATED: AtomicUsize = AtomicUsize::new(0);

struct Counting;

#[global_allocator]
static ALLOCATOR: Counting = Counting;

// SAFETY: both methods pass their arguments to the system's allocator unchanged.
unsafe impl GlobalAlloc for Counting {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        ALLOCATED.fetch_add(layout.size(), Relaxed);
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        ALLOCATED.fetch_sub(layout.size(), Relaxed);
        unsafe { System.dealloc(pointer, layout) }
    }
}
