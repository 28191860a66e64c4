//! Which headers and trailers an intermediary forwards.

use crate::http1::kit::fields;
use http::StatusCode;
use pico_core::http1::rules::{accepts_trailers, strip_hop_by_hop, strip_trailers, upgrades};

#[test]
fn hop_by_hop_headers_are_removed_and_the_rest_keep_their_order() {
    let mut list = fields(&[
        ("Host", "a"),
        ("Connection", "close, X-Named, \"quoted, comma\""),
        ("X-First", "1"),
        ("x-named", "2"),
        ("Keep-Alive", "timeout=5"),
        ("Proxy-Connection", "keep-alive"),
        ("TE", "trailers"),
        ("Transfer-Encoding", "chunked"),
        ("Transfer_Encoding", "chunked"),
        ("Upgrade", "h2c"),
        ("HTTP2-Settings", "AAMAAABkAAQCAAAAAAIAAAAA"),
        ("Trailer", "X-Sum"),
        ("Proxy-Authorization", "Basic x"),
        ("connection", "x-other"),
        ("X-Other", "3"),
        ("X-Last", "4"),
    ]);
    strip_hop_by_hop(&mut list, false);
    let kept = fields(&[
        ("Host", "a"),
        ("X-First", "1"),
        ("Trailer", "X-Sum"),
        ("Proxy-Authorization", "Basic x"),
        ("X-Last", "4"),
    ]);
    assert_eq!(list, kept);
}

#[test]
fn every_header_in_a_long_connection_list_is_removed() {
    let names: Vec<String> = (0..90).map(|n| format!("X-{n}")).collect();
    let options = names.join(", ").to_uppercase();
    let mut list = fields(&[("Connection", &options), ("X-90", "stays")]);
    for name in &names {
        list.push(name.to_lowercase().as_bytes(), b"goes");
    }
    strip_hop_by_hop(&mut list, false);
    assert_eq!(list, fields(&[("X-90", "stays")]));
}

#[test]
fn malformed_connection_option_does_not_hide_later_options() {
    let mut list = fields(&[("Connection", "\"x"), ("Connection", "Y"), ("y", "goes")]);
    strip_hop_by_hop(&mut list, false);
    assert!(list.is_empty());
}

#[test]
fn upgrade_header_is_kept_during_an_upgrade() {
    let mut list = fields(&[("Connection", "Upgrade, X"), ("Upgrade", "websocket"), ("X", "y")]);
    strip_hop_by_hop(&mut list, true);
    assert_eq!(list, fields(&[("Upgrade", "websocket")]));
}

#[test]
fn only_101_and_426_responses_keep_the_upgrade_header() {
    let says: Vec<u16> =
        (100..600).filter(|code| upgrades(StatusCode::from_u16(*code).expect("a code"))).collect();
    assert_eq!(says, [101, 426]);
}

#[test]
fn connection_header_cannot_remove_host_or_content_length() {
    let all = [("Host", "a"), ("Content-Length", "5")];
    let mut list = fields(&[all[0], ("Connection", "host, CONTENT-LENGTH"), all[1]]);
    strip_hop_by_hop(&mut list, false);
    assert_eq!(list, fields(&all));
}

#[test]
fn te_trailers_counts_only_when_connection_lists_te() {
    let accepts = |list: &[(&str, &str)]| accepts_trailers(&fields(list));
    assert!(accepts(&[("TE", "trailers"), ("Connection", "TE")]));
    assert!(accepts(&[("te", "deflate;q=0.5 , Trailers"), ("connection", "keep-alive, te")]));
    assert!(accepts(&[("TE", "gzip"), ("TE", "trailers"), ("Connection", "te")]));
    assert!(!accepts(&[("TE", "trailers")]), "Connection does not list TE");
    assert!(!accepts(&[("TE", "trailers"), ("Connection", "keep-alive")]));
    assert!(!accepts(&[("Connection", "TE")]));
    for other in ["", "deflate", "trailers;q=1", "\"trailers\"", "trailer"] {
        assert!(!accepts(&[("TE", other), ("Connection", "TE")]), "{other}");
    }
}

#[test]
fn framing_routing_and_authentication_trailers_are_removed() {
    let mut list = fields(&[
        ("Content-Length", "5"),
        ("Transfer-Encoding", "chunked"),
        ("Host", "a"),
        ("Connection", "x"),
        ("Upgrade", "x"),
        ("TE", "trailers"),
        ("Trailer", "x"),
        ("Authorization", "x"),
        ("CONTENT_LENGTH", "5"),
        ("Content.Length", "5"),
        ("Transfer_Encoding", "chunked"),
        ("Keep_Alive", "x"),
        ("Proxy~Connection", "x"),
        ("X.Forwarded.For", "x"),
        ("X+Real+IP", "x"),
        ("X-Pico-Endpoint", "x"),
        ("x_pico_endpoint", "x"),
        ("X-Forwarded-For", "x"),
        ("X-Forwarded-Anything", "x"),
        ("Forwarded", "x"),
        ("Via", "x"),
        ("X-Request-Id", "x"),
        ("X-Sum", "1"),
    ]);
    strip_trailers(&mut list);
    assert_eq!(list, fields(&[("X-Sum", "1")]));
}
