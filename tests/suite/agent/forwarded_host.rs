//! The origin that a service receives in `X-Forwarded-*` headers.

use crate::agent::kit::{Rig, SERVICE, settings};
use pico_core::agent::HostHeader;
use pico_core::internal::agent::ForwardedHost;
use pico_core::rpc::StreamEvent;

/// Forwards a request from a page at `origin`. Returns its headers as the service receives them, in
/// lower case, and the `Location` that the client gets for a redirect to the service's own origin.
fn forward(host_header: HostHeader, forwarded: ForwardedHost, origin: &str) -> (String, String) {
    let mut options = settings(&["a"]);
    let listener = &mut options.listeners[0];
    (listener.host_header, listener.forwarded_host) = (host_header, forwarded);
    let mut rig = Rig::new(options);
    let mut node = rig.online();
    let fields = [
        ("Origin", origin),
        ("X-Forwarded-For", "192.0.2.1"),
        ("X-Forwarded-Host", "example.com"),
        ("X-Forwarded-Proto", "https"),
        ("X-Forwarded-Port", "443"),
    ];
    node.call(&mut rig, "POST", &fields, true);
    let local = rig.dialed(SERVICE);
    rig.connect(local);
    let head = rig.text(local).to_lowercase();
    rig.receive(local, b"HTTP/1.1 302 Found\r\nLocation: http://localhost:3000/in\r\n\r\n");
    node.pump(&mut rig);
    let location = node.said.iter().find_map(|(_, event)| {
        if let StreamEvent::Response { head, .. } = event {
            head.fields.get("location")
        } else {
            None
        }
    });
    (head, String::from_utf8_lossy(location.expect("a redirect")).into())
}

#[test]
fn forwarded_host_local_rewrites_headers_to_the_service_origin() {
    for (host_header, host) in [
        (HostHeader::Keep, "127.0.0.1:3000"),
        (HostHeader::Rewrite, "127.0.0.1:3000"),
        (HostHeader::Value("localhost:3000".into()), "localhost:3000"),
    ] {
        let (head, location) = forward(host_header, ForwardedHost::Local, "https://example.com");
        for line in [
            format!("host: {host}"),
            format!("origin: http://{host}"),
            format!("x-forwarded-host: {host}"),
            "x-forwarded-proto: http".into(),
            "x-forwarded-for: 192.0.2.1".into(),
        ] {
            assert!(head.contains(&format!("\n{line}\r")), "{line}: {head}");
        }
        assert!(!head.contains("example.com") && !head.contains("443"), "{head}");
        assert_eq!(location, "https://example.com/in");
    }
}

#[test]
fn foreign_origin_is_not_rewritten_and_public_mode_keeps_x_forwarded_host() {
    let (head, _) = forward(HostHeader::Rewrite, ForwardedHost::Local, "https://other.test");
    assert!(head.contains("origin: https://other.test\r"), "{head}");
    let (head, _) = forward(HostHeader::Rewrite, ForwardedHost::Public, "https://example.com");
    assert!(head.contains("x-forwarded-host: example.com\r"), "{head}");
}
