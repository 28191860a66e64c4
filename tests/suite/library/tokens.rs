//! The renewal of tokens.

use crate::library::kit::{File, guarded, run, token};
use pico::{Client, ErrorKind, Event};
use pico_io::parse::invite::{self, TOKEN_TAG, URL_TAG};
use std::future::ready;
use std::sync::{Mutex, mpsc};
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::runtime::Builder;

#[test]
fn token_of_an_https_invite_is_refused_for_plain_text_from_every_source() {
    run(async {
        let fields = [(URL_TAG, &b"https://pico.test"[..]), (TOKEN_TAG, b"hush")];
        let invite = invite::encode(fields.into_iter()).unwrap();
        let file = File::new(&invite);
        let plain = || Client::builder().server("http://pico.test");
        let mixed = || Client::builder().server("https://pico.test").tcp_server("http://pico.test");
        for builder in [plain, mixed] {
            for builder in [builder().token(&invite), builder().token_file(&file.0)] {
                assert_eq!(builder.build().unwrap_err().kind(), ErrorKind::Config);
            }
            let invite = invite.clone();
            let callback = move || ready(Ok::<_, &str>(invite.clone()));
            let client = builder().token_with(callback).build().unwrap();
            assert_eq!(client.connect("db").await.unwrap_err().kind(), ErrorKind::Token);
        }

        // An invite that replaces another token is refused too.
        std::fs::write(&file.0, "bare").unwrap();
        let client = plain().token_file(&file.0).build().unwrap();
        let mut events = client.events();
        std::fs::write(&file.0, &invite).unwrap();
        while !matches!(events.recv().await.unwrap(), Event::TokenFailed { .. }) {}
    });
}

#[test]
fn a_replaced_token_file_is_used_at_once() {
    run(async {
        let (cluster, _keys) = guarded().await;
        let file = File::new(&token("old", 600));
        let client = cluster.client().token_file(&file.0).build().unwrap();
        let mut events = client.events();
        std::fs::write(&file.0, token("db", 600)).unwrap();
        let mut listener = client.listen_tcp("db").await.unwrap();

        // The client keeps its token while the file is unusable.
        drop(file);
        while !matches!(events.recv().await.unwrap(), Event::TokenFailed { .. }) {}
        tokio::try_join!(client.connect("db"), listener.accept()).unwrap();
    });
}

#[test]
fn token_callback_runs_after_a_failure_after_a_rejection_and_before_expiry() {
    run(async {
        let (cluster, _keys) = guarded().await;
        let (calls, mut called) = tokio::sync::mpsc::unbounded_channel();
        let results = Mutex::new(0..);
        let callback = move || {
            let nth = results.lock().unwrap().next().unwrap();
            calls.send(nth).unwrap();
            ready(match nth {
                0 => Err("the vault is sealed"),
                1 => Ok(token("other", 600)),
                2 => Ok(token("db", 3)),
                _ => Ok(token("db", 600)),
            })
        };
        let client = cluster.client().token_with(callback).build().unwrap();
        let error = client.listen_tcp("db").await.unwrap_err();
        assert!(error.kind() == ErrorKind::Token && error.to_string().contains("sealed"));
        assert_eq!(client.listen_tcp("db").await.unwrap_err().kind(), ErrorKind::Forbidden);
        // On a slow machine, the short-lived token can expire before it is used.
        let mut listener = loop {
            if let Ok(listener) = client.listen_tcp("db").await {
                break listener;
            }
        };
        while called.recv().await != Some(3) {}
        let accept = async { while listener.accept().await.is_ok() {} };
        let connect = async { while client.connect("db").await.is_err() {} };
        tokio::select!(() = accept => panic!("the listener closed"), () = connect => {});
    });
}

#[test]
fn a_callback_that_panics_is_an_error() {
    run(async {
        let panics = async || -> Result<String, String> { panic!("expected by the test") };
        let client = pico::Client::builder().token_with(panics).build().unwrap();
        assert_eq!(client.listen("shop").await.unwrap_err().kind(), ErrorKind::Token);
    });
}

#[test]
fn blocking_callback_does_not_stall_connections() {
    run(async {
        let (cluster, _keys) = guarded().await;
        for is_outside_runtime in [false, true] {
            let (blocks, mut blocked) = tokio::sync::mpsc::unbounded_channel();
            let (issue, issued) = mpsc::channel();
            issue.send(token("db", 600)).unwrap();
            let issued = Mutex::new(issued);
            let callback = move || {
                _ = blocks.send(());
                ready(issued.lock().unwrap().recv())
            };
            let builder = cluster.client();
            let build = || builder.token_with(callback).build().unwrap();
            let client = if is_outside_runtime {
                std::thread::spawn(build).join().unwrap()
            } else {
                build()
            };
            let mut listener = client.listen_tcp("db").await.unwrap();
            blocked.recv().await;
            // The rejection starts the second call, which blocks until `issue` is dropped.
            tokio::select!(_ = client.listen("other") => panic!(), _ = blocked.recv() => {});
            tokio::try_join!(client.connect("db"), listener.accept()).unwrap();
            client.shutdown().await;
        }
    });
}

#[test]
fn callback_can_use_sockets_when_its_runtime_is_idle_or_has_shut_down() {
    run(async {
        let (cluster, _keys) = guarded().await;
        let issuer = cluster.addr();
        let callback = move || async move {
            tokio::spawn(tokio::net::TcpStream::connect(issuer)).await??;
            std::io::Result::Ok(token("shop", 600))
        };
        for (mut runtime, keeps_runtime) in [
            (Builder::new_current_thread(), true),
            (Builder::new_multi_thread(), true),
            (Builder::new_multi_thread(), false),
        ] {
            let builder = cluster.client();
            let program = std::thread::spawn(move || {
                let runtime = runtime.enable_all().build().unwrap();
                let client = runtime.block_on(async { builder.token_with(callback).build() });
                (client.unwrap(), keeps_runtime.then_some(runtime))
            });
            let (client, runtime) = program.join().unwrap();
            let result = client.listen("shop").await;
            runtime.into_iter().for_each(tokio::runtime::Runtime::shutdown_background);
            result.unwrap();
        }
    });
}

#[test]
fn shutdown_cancels_a_pending_callback() {
    run(async {
        let (sender, mut calls) = tokio::sync::mpsc::unbounded_channel();
        let callback = move || {
            let (issue, token) = tokio::sync::oneshot::channel();
            sender.send(issue).unwrap();
            token
        };
        let client = pico::Client::builder().timeout(Duration::MAX).token_with(callback);
        let client = client.build().unwrap();
        let (result, ()) = tokio::join!(client.listen("shop"), async {
            let mut call = calls.recv().await.unwrap();
            client.shutdown().await;
            call.closed().await;
        });
        assert_eq!(result.unwrap_err().kind(), ErrorKind::Closed);
    });
}

#[test]
fn a_connection_renews_a_token_that_is_rejected_when_it_resumes() {
    run(async {
        let (mut cluster, _keys) = guarded().await;
        let agent = cluster.client().token(token("db", 600)).build().unwrap();
        let mut listener = agent.listen_tcp("db").await.unwrap();
        let (issue, issued) = mpsc::channel();
        for endpoint in ["db", "other", "db"] {
            issue.send(token(endpoint, 600)).unwrap();
        }
        let issued = std::sync::Arc::new(Mutex::new(issued));
        let shared = std::sync::Arc::clone(&issued);
        let callback = move || ready(shared.lock().unwrap().try_recv());
        let client = cluster.client().token_with(callback).build().unwrap();
        let (mut near, (mut far, _)) =
            tokio::try_join!(client.connect("db"), listener.accept()).unwrap();
        drop(client.listen("other").await.unwrap());
        cluster.kill(0);
        cluster.restart(0).await.unwrap();
        near.write_u8(7).await.unwrap();
        assert_eq!(far.read_u8().await.unwrap(), 7);
        assert!(issued.lock().unwrap().try_recv().is_err(), "the last token was not needed");
    });
}
