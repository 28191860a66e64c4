//! Runs the test vectors for PROXY protocol headers and for TLS server names.
#![allow(clippy::unwrap_used, reason = "what a test does not expect fails it")]

use data_encoding::HEXLOWER;
use pico_core::internal::client_hello::{self, HELLO_MAX};
use pico_core::internal::proxy_protocol::{self, Addresses, Error, encode_v1, encode_v2};
use pico_laws::fuzz;
use pico_support::table;

/// Returns the name, the input and the expected result of each case in a file of vectors.
fn cases(file: &str) -> Vec<(String, Vec<u8>, String)> {
    let (mut all, mut name, mut bytes) = (Vec::new(), String::new(), Vec::new());
    for line in table::page(file).lines().filter(|line| !line.starts_with('#')) {
        match line.split_once(' ') {
            Some(("case:", text)) => (name, bytes) = (text.into(), Vec::new()),
            Some(("text:", text)) => {
                bytes.extend(text.replace("\\r", "\r").replace("\\n", "\n").bytes());
            }
            Some(("hex:", hex)) => {
                bytes.extend(HEXLOWER.decode(hex.replace(' ', "").as_bytes()).unwrap());
            }
            Some(("=>", outcome)) => all.push((name.clone(), bytes.clone(), outcome.into())),
            _ => assert_eq!(line, ""),
        }
    }
    assert!(all.len() > 10);
    all
}

#[test]
fn proxy_protocol_headers_parse_as_specified() {
    use proxy_protocol::ParseResult;
    for (name, bytes, expected) in cases("vectors/proxy-protocol.txt") {
        let found = match proxy_protocol::parse(&bytes) {
            Ok(ParseResult::Header {
                length,
                addresses: Some(Addresses { source, destination }),
            }) => {
                if name.ends_with("as Pico sends it") {
                    let encode = if bytes[0] == b'P' { encode_v1 } else { encode_v2 };
                    assert_eq!(encode(source, destination), bytes, "{name}");
                }
                format!("{length} {source} {destination}")
            }
            Ok(ParseResult::Header { length, addresses: None }) => format!("{length} local"),
            Ok(ParseResult::Incomplete(_)) => "incomplete".into(),
            Err(Error::Missing) => "missing".into(),
            Err(Error::Malformed) => "malformed".into(),
            Err(Error::TooLarge) => "too large".into(),
        };
        assert_eq!(found, expected, "{name}");
        fuzz::proxy_protocol(&bytes);
    }
}

#[test]
fn sni_parsing_matches_the_test_vectors() {
    use client_hello::ParseResult;
    for (name, bytes, expected) in cases("vectors/client-hello.txt") {
        let found = match client_hello::parse(&bytes) {
            ParseResult::ServerName(name) => name,
            ParseResult::Incomplete(_) => "incomplete".into(),
            ParseResult::NoServerName => "none".into(),
        };
        assert_eq!(found, expected, "{name}");
        fuzz::client_hello(&bytes);
    }
}

#[test]
fn client_hello_in_one_byte_records_takes_few_passes_and_is_size_limited() {
    use client_hello::ParseResult;
    for (size, is_within_limit) in [(5000_u16, true), (6000, false)] {
        let message = [&[1, 0][..], &size.to_be_bytes(), &vec![0; size.into()]].concat();
        let records: Vec<u8> = message.iter().flat_map(|byte| [22, 3, 1, 0, 1, *byte]).collect();
        let (mut arrived, mut passes) = (0, 0);
        while let ParseResult::Incomplete(total) = client_hello::parse(&records[..arrived]) {
            (arrived, passes) = (total, passes + 1);
        }
        assert!(passes < 120 && arrived <= HELLO_MAX, "{passes} passes, {arrived} bytes");
        assert_eq!(arrived == records.len(), is_within_limit);
    }
}
