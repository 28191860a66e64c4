//! The renewal of tokens.

use crate::kit::{File, guarded, run, token};
use pico::{ErrorKind, Event};
use std::future::ready;
use std::sync::Mutex;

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
