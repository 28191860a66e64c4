//! Runs h11, a third-party HTTP/1.1 parser, in a Python process.

use pico_laws::model::http::{Field, Message};
use pico_support::e2e::python_with;
use serde::{Deserialize, Serialize};
use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};

/// The Python process that parses input with h11.
pub(crate) struct Peer {
    child: Child,
    to: Option<ChildStdin>,
    from: BufReader<ChildStdout>,
}

/// An input for h11 to parse.
#[derive(Serialize)]
pub(crate) struct Ask {
    text: String,
    /// Whether a FIN follows the input.
    fin: bool,
    /// If the input consists of responses: the method of each request, and whether it offered an
    /// upgrade.
    asked: Option<Vec<(String, bool)>>,
}

/// The result of parsing one input with h11.
#[derive(Debug)]
pub(crate) struct Read {
    pub(crate) messages: Vec<Message>,
    /// For each message, the bytes that follow it, or `None` if its end was not found.
    pub(crate) rests: Vec<Option<Vec<u8>>>,
    /// Whether extra bytes follow the last response.
    pub(crate) more: bool,
    /// The protocol error that stopped h11, if any.
    pub(crate) error: Option<String>,
}

#[derive(Deserialize)]
struct Told {
    messages: Vec<Said>,
    error: Option<String>,
}

#[derive(Deserialize)]
#[expect(clippy::struct_excessive_bools, reason = "facts that do not hang together")]
struct Said {
    first: [String; 2],
    old: bool,
    fields: Vec<(String, String)>,
    body: String,
    trailers: Vec<(String, String)>,
    whole: bool,
    lasts: bool,
    more: bool,
    rest: Option<String>,
}

impl Ask {
    pub(crate) fn requests(text: &[u8]) -> Self {
        Self { text: text_of(text), fin: false, asked: None }
    }

    pub(crate) fn responses(text: &[u8], fin: bool, asked: Vec<(String, bool)>) -> Self {
        Self { text: text_of(text), fin, asked: Some(asked) }
    }
}

impl Peer {
    /// Starts the process, and installs h11 if necessary. Returns `None` if Python is not
    /// installed, and panics if h11 cannot be installed.
    pub(crate) fn start() -> Option<Self> {
        let python = python_with("h11")?;
        let script = concat!(env!("CARGO_MANIFEST_DIR"), "/http1/differential/kit/reader.py");
        let mut command = Command::new(python);
        command.arg(script).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut child = command.spawn().expect("python starts");
        let to = child.stdin.take();
        let mut from = BufReader::new(child.stdout.take().expect("a pipe"));
        let mut version = String::new();
        from.read_line(&mut version).expect("python prints its version");
        assert!(version.starts_with('"'), "the reference parser did not start");
        Some(Self { child, to, from })
    }

    pub(crate) fn read(&mut self, asks: &[Ask]) -> Vec<Read> {
        if asks.is_empty() {
            return Vec::new();
        }
        let mut line = serde_json::to_vec(asks).expect("the query serializes");
        line.push(b'\n');
        self.to
            .as_mut()
            .expect("a pipe")
            .write_all(&line)
            .expect("the reference parser reads the query");
        let mut answer = String::new();
        self.from.read_line(&mut answer).expect("the reference parser responds");
        let told: Vec<Told> = serde_json::from_str(&answer).expect("the response is valid JSON");
        assert_eq!(told.len(), asks.len(), "expected one result per query");
        told.into_iter().map(Read::from).collect()
    }
}

impl Drop for Peer {
    fn drop(&mut self) {
        drop(self.to.take());
        let _ = self.child.wait();
    }
}

impl From<Told> for Read {
    fn from(told: Told) -> Self {
        let more = told.messages.last().is_some_and(|last| last.more);
        let rest = |said: &Said| said.rest.as_deref().map(bytes_of);
        let rests = told.messages.iter().map(rest).collect();
        let messages = told.messages.into_iter().map(message).collect();
        Self { messages, rests, more, error: told.error }
    }
}

fn message(said: Said) -> Message {
    Message {
        first: said.first.map(|part| bytes_of(&part)),
        fields: fields(said.fields),
        old: said.old,
        body: bytes_of(&said.body),
        trailers: fields(said.trailers),
        whole: said.whole,
        upgrade: false,
        lasts: said.lasts,
    }
}

fn fields(list: Vec<(String, String)>) -> Vec<Field> {
    list.into_iter().map(|(name, value)| (bytes_of(&name), bytes_of(&value))).collect()
}

fn text_of(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| char::from(*byte)).collect()
}

fn bytes_of(text: &str) -> Vec<u8> {
    text.chars().map(|c| u8::try_from(u32::from(c)).expect("one byte")).collect()
}
