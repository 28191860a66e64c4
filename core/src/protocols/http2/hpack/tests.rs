//! HPACK tests: the examples in RFC 7541, appendix C, and properties that hold for all blocks.

use super::table::{Match, Table};
use super::{Decoder, Encoder, Malformed, TABLE_BYTES, huffman};
use crate::basics::prelude::*;
use crate::basics::seed::Seed;
use data_encoding::HEXLOWER_PERMISSIVE;

type List = Vec<(String, String)>;

fn bytes(hex: &str) -> Vec<u8> {
    let digits: String = hex.split_whitespace().collect();
    HEXLOWER_PERMISSIVE.decode(digits.as_bytes()).expect("test vector is valid hex")
}

fn decode(decoder: &mut Decoder, block: &[u8]) -> Result<List, Malformed> {
    let mut list = Vec::new();
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    decoder.decode(block, |name, value| list.push((text(name), text(value))))?;
    Ok(list)
}

fn encode(encoder: &mut Encoder, list: &[(&str, &str)]) -> Vec<u8> {
    let mut block = Vec::new();
    encoder.begin_block(&mut block);
    for (name, value) in list {
        encoder.encode_field(name.as_bytes(), value.as_bytes(), &mut block);
    }
    block
}

/// Decodes the blocks in order with one decoder, and compares each with its expected `name: value`
/// lines.
fn follows(blocks: &[(&str, &str)]) {
    let mut decoder = Decoder::default();
    for (block, lines) in blocks {
        let list = decode(&mut decoder, &bytes(block)).expect("header block is valid");
        let lines: Vec<&str> = lines.lines().map(str::trim).filter(|l| !l.is_empty()).collect();
        let read: Vec<String> = list.iter().map(|(n, v)| alloc::format!("{n}: {v}")).collect();
        assert_eq!(read, lines);
    }
}

#[test]
fn decodes_the_header_representations_of_rfc_7541_c_2() {
    follows(&[
        (
            "400a 6375 7374 6f6d 2d6b 6579 0d63 7573 746f 6d2d 6865 6164 6572",
            "custom-key: custom-header",
        ),
        ("040c 2f73 616d 706c 652f 7061 7468", ":path: /sample/path"),
        ("1008 7061 7373 776f 7264 0673 6563 7265 74", "password: secret"),
        ("82", ":method: GET"),
    ]);
}

#[test]
fn decodes_the_requests_of_rfc_7541_c_3_and_c_4() {
    const FIRST: &str = ":method: GET\n:scheme: http\n:path: /\n:authority: www.example.com";
    const SECOND: &str = ":method: GET\n:scheme: http\n:path: /\n:authority: www.example.com
        cache-control: no-cache";
    const THIRD: &str = ":method: GET\n:scheme: https\n:path: /index.html
        :authority: www.example.com\ncustom-key: custom-value";
    follows(&[
        ("8286 8441 0f77 7777 2e65 7861 6d70 6c65 2e63 6f6d", FIRST),
        ("8286 84be 5808 6e6f 2d63 6163 6865", SECOND),
        ("8287 85bf 400a 6375 7374 6f6d 2d6b 6579 0c63 7573 746f 6d2d 7661 6c75 65", THIRD),
    ]);
    follows(&[
        ("8286 8441 8cf1 e3c2 e5f2 3a6b a0ab 90f4 ff", FIRST),
        ("8286 84be 5886 a8eb 1064 9cbf", SECOND),
        ("8287 85bf 4088 25a8 49e9 5ba9 7d7f 8925 a849 e95b b8e8 b4bf", THIRD),
    ]);
}

#[test]
fn decodes_the_responses_with_table_eviction_of_rfc_7541_c_5() {
    const DATE: &str = "date: Mon, 21 Oct 2013 20:13:21 GMT";
    let first = alloc::format!(
        ":status: 302\ncache-control: private\n{DATE}\nlocation: https://www.example.com"
    );
    let second = first.replace("302", "307");
    // The RFC's examples use a 256-byte table, so the first block starts with a size update.
    follows(&[
        ("3fe1 01 4803 3330 3258 0770 7269 7661 7465 611d 4d6f 6e2c 2032 3120 4f63 7420 3230 3133
          2032 303a 3133 3a32 3120 474d 546e 1768 7474 7073 3a2f 2f77 7777 2e65 7861 6d70 6c65 2e63
          6f6d", &first),
        ("4803 3330 37c1 c0bf", &second),
    ]);
}

#[test]
fn encoded_headers_round_trip_and_are_indexed_when_repeated() {
    let list = [
        (":status", "200"),
        ("content-type", "application/json"),
        ("server", "a \u{e9}"),
        ("x-some", ""),
        ("set-cookie", "a=b"),
        ("content-length", "17"),
    ];
    let mut encoder = Encoder::default();
    let mut decoder = Decoder::default();
    let mut lengths = Vec::new();
    for _ in 0..2 {
        let block = encode(&mut encoder, &list);
        let read = decode(&mut decoder, &block).expect("encoder output is decodable");
        let read: Vec<(&str, &str)> = read.iter().map(|(n, v)| (&n[..], &v[..])).collect();
        assert_eq!(read, list);
        lengths.push(block.len());
    }
    // Fields that are not indexed are sent again, each as a name index and a literal value.
    assert_eq!(lengths[1], 4 + 2 + "3a=b".len() + 2 + "217".len(), "{lengths:?}");
}

#[test]
fn sensitive_headers_are_never_indexed() {
    for name in ["authorization", "cookie", "proxy-authorization", "set-cookie"] {
        let block = encode(&mut Encoder::default(), &[(name, "a")]);
        assert_eq!(block[0] & 0xf0, 0x10, "{name}");
    }
}

#[test]
fn table_size_updates_are_sent_smallest_first() {
    let mut encoder = Encoder::default();
    let mut decoder = Decoder::default();
    let list = [("a", "b")];
    decode(&mut decoder, &encode(&mut encoder, &list)).expect("encoder output is decodable");
    encoder.resize_table(0);
    encoder.resize_table(100);
    let block = encode(&mut encoder, &list);
    assert_eq!(block[..4], [0x20, 0x3f, 69, 0x40]);
    assert_eq!(decode(&mut decoder, &block).expect("encoder output is decodable").len(), 1);
    assert_eq!(encode(&mut encoder, &list), [0xbe]);
    encoder.resize_table(1 << 20);
    assert_eq!(encode(&mut encoder, &list), [0x3f, 0xe1, 0x1f, 0xbe]);
}

#[test]
fn malformed_header_blocks_are_rejected() {
    for (what, block) in [
        ("index 0", "80"),
        ("an index out of range", "be"),
        ("a truncated index", "ff"),
        ("an integer that is too large", "ffff ffff ffff 7f"),
        ("a truncated string", "4003 6162"),
        ("a table size above the limit", "3fe2 1f"),
        ("a size update in the middle of a block", "8220"),
        ("padding of a whole byte", "0082 1fff 00"),
        ("padding that is not all ones", "0081 1800"),
        ("the EOS symbol", "0084 ffff fffc 00"),
    ] {
        assert_eq!(decode(&mut Decoder::default(), &bytes(block)), Err(Malformed), "{what}");
    }
}

#[test]
fn huffman_coding_round_trips_every_byte() {
    let all: Vec<u8> = (0..=255).collect();
    let mut code = Vec::new();
    huffman::encode(&all, &mut code);
    assert_eq!(code.len(), huffman::encoded_len(&all));
    let mut text = Vec::new();
    huffman::decode(&code, &mut text).expect("encoder output is decodable");
    assert_eq!(text, all);
    let mut rng = Seed::from_u64(1).into_rng();
    for len in 0..200 {
        let some: Vec<u8> =
            (0..len).map(|_| all[usize::try_from(rng.below(256)).unwrap()]).collect();
        let mut code = Vec::new();
        let mut text = Vec::new();
        huffman::encode(&some, &mut code);
        assert_eq!(huffman::decode(&code, &mut text), Ok(()));
        assert_eq!(text, some);
    }
}

#[test]
fn table_finds_static_entries_and_bounds_dynamic_entries() {
    let mut table = Table::default();
    for index in 15..=61 {
        let (name, _) = table.get(index).expect("index is in the static table");
        assert_eq!(table.find(name, b"?"), Match::Name(index));
    }
    assert_eq!(table.find(b":status", b"404"), Match::Field(13));
    assert_eq!(table.find(b":status", b"499"), Match::Name(8));
    for number in 0..10_000_u32 {
        table.insert(b"name", &number.to_be_bytes());
        assert_eq!(table.get(62), Some((&b"name"[..], &number.to_be_bytes()[..])));
    }
    assert!(table.get(61 + TABLE_BYTES / 40).is_some());
    assert!(table.get(62 + TABLE_BYTES / 40).is_none());
    assert!(table.held() <= 2 * TABLE_BYTES, "{}", table.held());
    table.insert(b"name", &[b'x'; TABLE_BYTES]);
    assert!(table.get(62).is_none(), "an oversized entry empties the table");
}
