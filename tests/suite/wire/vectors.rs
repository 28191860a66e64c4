//! Checks the Noise transport byte for byte against test vectors from an independent implementation
//! (`spec/vectors/noise.txt`).
#![allow(clippy::unwrap_used, reason = "what a test does not expect fails it")]

use bytes::BytesMut;
use pico_core::gossip::{Key, Keyring};
use pico_core::host::{self, Port};
use pico_core::{Outbox, Rng, Seed};
use pico_io::transport::stream::{Event, Noise, Session as _, Transport, TransportFactory};
use std::fs;
use std::path::Path;

/// One end of the connection in a test vector.
struct End {
    noise: Noise,
    opened: bool,
}

impl End {
    /// Creates the end that sends the lines marked with `arrow`: `->` dials and `<-` accepts.
    fn new(arrow: &str, case: &Case) -> Self {
        let (role, seed) = if arrow == "->" { ("dialler", 0) } else { ("acceptor", 1) };
        let seed = Seed::from_u64(2 * case.number + seed);
        let secret = case.bytes(&format!("{role} secret"));
        assert_eq!(drawn(&seed), secret, "the secret generated from the seed of the {role}");
        let keys: Keyring = case.all(&format!("{role} key")).map(key).collect();
        let mut transports = TransportFactory::of(&keys, case.word("cluster"), seed);
        let transport = match role {
            "dialler" => transports.dialled(host::Transport::Cluster),
            _ => transports.default_transport(Port::Gossip),
        };
        let Transport::Noise(noise) = transport else { panic!("expected a Noise transport") };
        Self { noise: *noise, opened: false }
    }

    /// Encrypts `plain`, if given, and returns the bytes to send. An empty `plain` ends the stream.
    fn put(&mut self, plain: Option<&[u8]>) -> Vec<u8> {
        match plain {
            Some([]) => self.noise.finish(),
            Some(plain) => {
                let mut outbox = Outbox::new();
                outbox.put(plain);
                assert_eq!(self.noise.seal(&outbox), plain.len());
            }
            None => {}
        }
        let transport: Vec<u8> = self.noise.outbox().pieces().flatten().copied().collect();
        self.noise.sent(transport.len());
        transport
    }

    /// Decrypts received bytes and returns the plaintext, if any. An empty plaintext marks the end
    /// of the stream.
    fn take(&mut self, transport: &[u8]) -> Option<Vec<u8>> {
        self.noise.received(BytesMut::from(transport));
        let mut plain = None;
        while let Some(heard) = self.noise.poll().unwrap() {
            match heard {
                Event::Open => assert!(!std::mem::replace(&mut self.opened, true), "opened twice"),
                Event::Bytes(bytes) => plain = Some(bytes.to_vec()),
                Event::End => plain = Some(Vec::new()),
                Event::Negotiated(_) | Event::Truncated | Event::Expiring => {
                    panic!("unexpected Noise event {heard:?}")
                }
            }
        }
        plain
    }
}

/// A test vector, which is one paragraph of the vector file.
struct Case {
    number: u64,
    /// The paragraph's lines, each split into its keyword and its value.
    lines: Vec<(String, String)>,
}

impl Case {
    fn all<'c>(&'c self, name: &'c str) -> impl Iterator<Item = &'c str> {
        self.lines.iter().filter(move |(other, _)| other == name).map(|(_, rest)| &rest[..])
    }

    fn word<'c>(&'c self, name: &'c str) -> &'c str {
        self.all(name).next().unwrap_or_else(|| panic!("there is no `{name}`"))
    }

    fn bytes(&self, name: &str) -> Vec<u8> {
        bytes(self.word(name))
    }
}

fn cases() -> Vec<Case> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../spec/vectors/noise.txt");
    let text = fs::read_to_string(path).unwrap();
    let line = |line: &str| {
        let names = ["case:", "cluster", "dialler key", "acceptor key", "dialler secret"];
        let arrows = ["acceptor secret", "->", "<-", "=>", "also"];
        let name = names.into_iter().chain(arrows).find(|name| line.starts_with(name));
        let name = name.unwrap_or_else(|| panic!("{line}"));
        (name.to_owned(), line[name.len()..].trim().to_owned())
    };
    let paragraphs = text.split("\n\n").map(|paragraph| {
        let lines = paragraph.lines().filter(|line| !line.starts_with('#'));
        lines.map(line).collect::<Vec<_>>()
    });
    let cases = paragraphs.filter(|lines| !lines.is_empty());
    (1..).zip(cases).map(|(number, lines)| Case { number, lines }).collect()
}

fn bytes(text: &str) -> Vec<u8> {
    let pair = |word: &str| {
        let (count, pair) = word.split_once('*').unwrap_or(("1", word));
        vec![u8::from_str_radix(pair, 16).unwrap(); count.parse().unwrap()]
    };
    text.split_whitespace().flat_map(pair).collect()
}

fn key(text: &str) -> Key {
    Key::new(bytes(text).try_into().unwrap())
}

/// Returns the ephemeral handshake secret that the first transport created from `seed` generates.
fn drawn(seed: &Seed) -> Vec<u8> {
    let mut rng: Rng = seed.fork_at("wire", 1).fork("noise").into_rng();
    (0..4).flat_map(|_| rng.next_u64().to_le_bytes()).collect()
}

#[test]
fn noise_output_matches_vectors_from_an_independent_implementation() {
    let cases = cases();
    assert!(cases.len() >= 4, "{}", cases.len());
    for case in &cases {
        println!("{}", case.word("case:"));
        let mut ends = [End::new("->", case), End::new("<-", case)];
        let mut lines = case.lines.iter().peekable();
        while let Some((arrow, transport)) = lines.next() {
            let from = match &**arrow {
                "->" => 0,
                "<-" => 1,
                _ => continue,
            };
            let plain = lines.next_if(|(name, _)| name == "=>").map(|(_, plain)| bytes(plain));
            let [one, two] = &mut ends;
            let (from, to) = if from == 0 { (one, two) } else { (two, one) };
            let transport = bytes(transport);
            assert_eq!(from.put(plain.as_deref()), transport, "{arrow}");
            assert_eq!(to.take(&transport), plain, "{arrow}");
            // An `also` line repeats the previous plaintext that many times, without listing
            // ciphertext.
            if let Some((_, count)) = lines.next_if(|(name, _)| name == "also") {
                for _ in 0..count.parse::<u64>().unwrap() {
                    let transport = from.put(plain.as_deref());
                    assert_eq!(to.take(&transport), plain);
                }
            }
        }
        assert!(ends.iter().all(|end| end.opened), "both peers must complete the handshake");
    }
}
