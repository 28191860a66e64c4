//! Tests that a slow peer is not disconnected while it is still reading, sending or processing.

use crate::wire::stage;
use pico_core::Limits;
use pico_support::e2e::{Agent, Pair, Pattern, Scripted, Server, Service};
use std::io;
use std::thread;

pico_support::once!(
    requests_succeed_with_all_timeouts_disabled,
    response_timeout_error_names_the_config_key,
    client_that_reads_only_after_uploading_receives_an_early_413,
    service_can_pause_reading_the_upload_after_an_early_202,
);

/// A body size larger than all flow-control windows and socket buffers on the path combined.
const BODY: u64 = 60_000_000;

fn requests_succeed_with_all_timeouts_disabled(on: Pair) {
    let service = Service::start("patient");
    let off = ["head", "response", "body", "write", "idle", "discard"];
    let off = off.map(|what| format!("--proxy.timeout.{what}=off"));
    let off = [&off.each_ref().map(String::as_str)[..], &["--upstream.timeout.write=off"]];
    let server = Server::start(on.server, &off.concat());
    let off = [
        "--service.timeout.body=off",
        "--service.timeout.write=off",
        "--connect.write-timeout=off",
    ];
    let _agent = Agent::with(on.agent, server.upstream, "a", &service.target(), &off);
    let mut client = server.client();
    assert_eq!(client.call("POST", "/echo", "a", "abc").text(), "abc");
    assert_eq!(client.call("GET", "/bytes/5000000", "a", "").body.len(), 5_000_000);
}

fn response_timeout_error_names_the_config_key(on: Pair) {
    let told = wait(on, "100ms");
    assert!(told.contains("proxy.timeout.response"), "{told}");
}

/// Returns the body of the 504 response for a silent service, with the response timeout set to
/// `time`.
fn wait(on: Pair, time: &str) -> String {
    let service = Scripted::start();
    let server = Server::start(on.server, &["--proxy.timeout.response", time]);
    let _agent = Agent::start(on.agent, &server, "a", &service.address.to_string());
    let got = server.client().call("GET", "/", "a", "");
    assert_eq!(got.status, 504);
    got.text()
}

fn client_that_reads_only_after_uploading_receives_an_early_413(on: Pair) {
    let (service, server, _agent) = stage(on);
    let mut client = server.client();
    client.head("PUT", "/", "a", &format!("content-length: {BODY}\r\n"));
    let mut writer = client.writer();
    let sending = thread::spawn(move || io::copy(&mut Pattern::new(BODY), &mut writer));
    let mut local = service.accept();
    local.next_head();
    local.send("HTTP/1.1 413 No\r\ncontent-length: 2\r\n\r\nno").expect("the write succeeds");
    sending.join().expect("no panic").expect("the upload succeeds");
    assert_eq!(client.response("PUT").status, 413);
}

fn service_can_pause_reading_the_upload_after_an_early_202(on: Pair) {
    let (service, server, _agent) = stage(on);
    let mut client = server.client();
    client.head("PUT", "/", "a", &format!("content-length: {BODY}\r\n"));
    let mut writer = client.writer();
    thread::spawn(move || io::copy(&mut Pattern::new(BODY), &mut writer));
    let mut local = service.accept();
    local.next_head();
    local.send("HTTP/1.1 202 Accepted\r\ncontent-length: 2\r\n\r\nok").expect("the write succeeds");
    assert_eq!(client.next_head().word(1), "202");
    local.bytes(10_000_000);
    wait(on, &format!("{}ms", Limits::default().linger_timeout.as_millis() * 2));
    assert_eq!(u64::try_from(local.until_closed().len()), Ok(BODY - 10_000_000));
    assert_eq!(client.bytes(2), b"ok");
}
