//! Responses from a gateway or captive portal in front of the server.

use crate::library::kit::{File, guarded, run, token};
use pico::{ErrorKind, Event};
use std::future::ready;
use std::net::SocketAddr;
use std::sync::Mutex;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, copy_bidirectional};
use tokio::net::{TcpListener, TcpStream};

/// Starts a gateway to `node`, and returns its URL. `deny` receives each request's headers, and
/// returns the status with which to reject the request.
async fn gateway(
    node: SocketAddr,
    mut deny: impl FnMut(&str) -> Option<u16> + Send + 'static,
) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    tokio::spawn(async move {
        while let Ok((mut client, _)) = listener.accept().await {
            let mut head = String::new();
            while !head.ends_with("\r\n\r\n")
                && let Ok(byte) = client.read_u8().await
            {
                head.push(byte.into());
            }
            let status = deny(&head);
            tokio::spawn(async move {
                if let Some(status) = status {
                    let page = format!("HTTP/1.1 {status} No\r\nContent-Length: 6\r\n\r\n<html>");
                    return client.write_all(page.as_bytes()).await;
                }
                let mut node = TcpStream::connect(node).await?;
                node.write_all(head.as_bytes()).await?;
                copy_bidirectional(&mut client, &mut node).await.map(drop)
            });
        }
    });
    url
}

#[test]
fn listen_retries_after_a_denial_by_a_gateway_with_every_token_source() {
    run(async {
        let (cluster, _keys) = guarded().await;
        let file = File::new(&token("shop", 600));
        for builder in [
            cluster.client().token(token("shop", 600)),
            cluster.client().token_file(&file.0),
            cluster.client().token_with(async || Ok::<_, String>(token("shop", 600))),
        ] {
            let mut statuses = [403, 401, 403].into_iter();
            let url = gateway(cluster.addr(), move |_| statuses.next()).await;
            let client = builder.server(url).timeout(Duration::MAX).build().unwrap();
            let mut events = client.events();
            let _listener = client.listen("shop").await.unwrap();
            let Some(Event::Reconnecting { error, .. }) = events.recv().await else { panic!() };
            assert_eq!(error.kind(), ErrorKind::Unreachable);
            assert!(error.to_string().contains("403") && !error.to_string().contains("token"));
            client.shutdown().await;
        }
    });
}

#[test]
fn connect_reports_a_denial_by_a_gateway_as_unreachable() {
    run(async {
        let (cluster, _keys) = guarded().await;
        let url = gateway(cluster.addr(), |_| Some(403)).await;
        let only = Mutex::new(Some(token("db", 600)));
        let issuer = move || ready(only.lock().unwrap().take().ok_or("blocked by the gateway"));
        let client = cluster.client().server(url).token_with(issuer).build().unwrap();
        let error = client.connect("db").await.unwrap_err();
        assert_eq!(error.kind(), ErrorKind::Unreachable);
    });
}

#[test]
fn token_that_a_gateway_rejects_is_renewed() {
    run(async {
        let (cluster, _keys) = guarded().await;
        let url = gateway(cluster.addr(), |head| head.contains("Bearer old").then_some(401)).await;
        let first = Mutex::new(Some("old".to_owned()));
        let next = move || first.lock().unwrap().take().unwrap_or_else(|| token("shop", 600));
        let builder = cluster.client().token_with(move || ready(Ok::<_, String>(next())));
        let client = builder.server(url).timeout(Duration::MAX).build().unwrap();
        assert!(client.listen("shop").await.is_ok());
    });
}
