//! An HTTP client, a small application and tokens.

use axum::extract::ConnectInfo;
use axum::routing::{get, post};
use axum::{Router, extract::DefaultBodyLimit};
use bytes::Bytes;
use http::{Request, Response};
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::client::conn::http1;
use hyper_util::rt::TokioIo;
use jsonwebtoken::{Algorithm, EncodingKey, Header, encode};
use pico::testing::Cluster;
use pico::{Listener, PeerAddr, Server};
use pico_io::sys::clock::Clock;
use pico_support::e2e::{PATIENCE, isolated};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::net::TcpStream;

/// Runs a test in its own process and network.
pub(crate) fn run(test: impl Future<Output = ()>) {
    isolated(|| {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async { tokio::time::timeout(2 * PATIENCE, test).await.unwrap() });
    });
}

/// Returns an application that responds to GET with the client's IP address, and echoes a POST.
pub(crate) fn app() -> Router {
    let whoami = async |ConnectInfo(peer): ConnectInfo<PeerAddr>| peer.ip().to_string();
    let routes = get(whoami).merge(post(async |body: Bytes| body));
    Router::new().route("/", routes).layer(DefaultBodyLimit::disable())
}

pub(crate) fn serve(
    listener: Listener,
    app: Router,
) -> tokio::task::JoinHandle<std::io::Result<()>> {
    let app = app.into_make_service_with_connect_info::<PeerAddr>();
    tokio::spawn(axum::serve(listener, app).into_future())
}

/// Returns a request for the endpoint `shop`.
pub(crate) fn request(method: &str, path: &str, body: impl Into<Bytes>) -> Request<Full<Bytes>> {
    let builder = Request::builder().method(method).uri(path).header("host", "shop.localhost");
    builder.body(Full::new(body.into())).unwrap()
}

pub(crate) async fn send_on(
    stream: TcpStream,
    request: Request<Full<Bytes>>,
) -> Response<Incoming> {
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await.unwrap();
    tokio::spawn(connection.with_upgrades());
    sender.send_request(request).await.unwrap()
}

pub(crate) async fn read(response: Response<Incoming>) -> (u16, Bytes) {
    (response.status().as_u16(), response.collect().await.unwrap().to_bytes())
}

/// Sends a request on a new connection, and returns the status and the body.
pub(crate) async fn send(to: SocketAddr, request: Request<Full<Bytes>>) -> (u16, Bytes) {
    read(send_on(TcpStream::connect(to).await.unwrap(), request).await).await
}

/// A file that is removed on drop.
pub(crate) struct File(pub(crate) PathBuf);

impl File {
    pub(crate) fn new(text: &str) -> Self {
        static COUNT: AtomicUsize = AtomicUsize::new(0);
        let name =
            format!("library-{}-{}", std::process::id(), COUNT.fetch_add(1, Ordering::Relaxed));
        let file = Self(Path::new(env!("CARGO_TARGET_TMPDIR")).join(name));
        std::fs::write(&file.0, text).unwrap();
        file
    }
}

impl Drop for File {
    fn drop(&mut self) {
        _ = std::fs::remove_file(&self.0);
    }
}

/// Starts a node that requires tokens from agents and clients.
pub(crate) async fn guarded() -> (Cluster, File) {
    let keys = File::new("AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA=\n");
    let config = Server::builder()
        .set("upstream.auth.keys-file", keys.0.display())
        .set("proxy.auth.keys-file", keys.0.display());
    (Cluster::start_with(1, config).await.unwrap(), keys)
}

/// Returns a token for one endpoint of a [`guarded`] node.
pub(crate) fn token(endpoint: &str, lifetime_s: u64) -> String {
    let claims = serde_json::json!({
        "aud": ["pico-upstream", "pico-proxy"],
        "endpoints": [endpoint],
        "exp": Clock::unix_time().as_unix() + lifetime_s,
    });
    let key = EncodingKey::from_secret(&[0; 32]).unwrap();
    encode(&Header::new(Algorithm::HS256), &claims, &key).unwrap()
}
