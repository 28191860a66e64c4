//! A minimal blocking HTTP/1.1 implementation for test clients and services. It deliberately shares
//! no code with the implementation under test.

use super::PATIENCE;
use socket2::{Domain, Socket, Type};
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};

/// The start line and headers of an HTTP message.
#[derive(Clone, Debug)]
pub struct Head {
    /// The request line or status line.
    pub start: String,
    /// The headers, with lowercase names.
    pub fields: Vec<(String, String)>,
}

impl Head {
    /// Returns the value of the first header called `name`, which must be lowercase.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.fields.iter().find(|field| field.0 == name).map(|field| field.1.as_str())
    }

    /// Returns the word at index `at` of the start line.
    pub fn word(&self, at: usize) -> &str {
        self.start.split(' ').nth(at).unwrap_or_default()
    }

    /// Returns the values of all headers called `name`, which must be lowercase.
    pub fn all(&self, name: &str) -> Vec<&str> {
        let same = self.fields.iter().filter(|field| field.0 == name);
        same.map(|field| field.1.as_str()).collect()
    }

    /// Formats the start line and headers, one per line.
    pub fn text(&self) -> String {
        let fields = self.fields.iter().map(|(name, value)| format!("{name}: {value}\n"));
        std::iter::once(format!("{}\n", self.start)).chain(fields).collect()
    }

    /// Reads a message head. Returns `None` if the connection closes before its first byte.
    pub fn read(from: &mut impl BufRead) -> io::Result<Option<Self>> {
        let Some(start) = line(from)? else { return Ok(None) };
        let mut fields = Vec::new();
        loop {
            let line = line(from)?.ok_or(io::ErrorKind::UnexpectedEof)?;
            if line.is_empty() {
                return Ok(Some(Self { start, fields }));
            }
            let (name, value) = line.split_once(':').ok_or_else(|| invalid("a header"))?;
            fields.push((name.to_ascii_lowercase(), value.trim().to_owned()));
        }
    }
}

/// How the end of a body is determined.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Framing {
    Length(u64),
    /// Chunked encoding, with the number of bytes left in the current chunk.
    Chunked(u64),
    UntilClose,
}

/// A streaming reader for a message body. Reading a truncated body fails.
#[derive(Debug)]
pub struct Body<'a, R> {
    from: &'a mut R,
    framing: Framing,
    first: bool,
}

impl<'a, R: BufRead> Body<'a, R> {
    /// Returns a reader for the body of the request `head`. Without framing headers, the body is
    /// empty.
    pub fn of_request(head: &Head, from: &'a mut R) -> io::Result<Self> {
        Ok(Self { from, framing: framing(head)?.unwrap_or(Framing::Length(0)), first: true })
    }

    /// Returns a reader for the body of the response `head` to a `method` request.
    pub fn of_response(head: &Head, method: &str, from: &'a mut R) -> io::Result<Self> {
        let none = method == "HEAD" || ["204", "304"].contains(&head.word(1));
        let framing =
            if none { Framing::Length(0) } else { framing(head)?.unwrap_or(Framing::UntilClose) };
        Ok(Self { from, framing, first: true })
    }

    fn chunk(&mut self) -> io::Result<u64> {
        if !self.first && line(self.from)?.is_none_or(|line| !line.is_empty()) {
            return Err(invalid("the end of a chunk"));
        }
        self.first = false;
        let size = line(self.from)?.ok_or(io::ErrorKind::UnexpectedEof)?;
        let digits = size.split(';').next().unwrap_or_default().trim();
        let size = u64::from_str_radix(digits, 16).map_err(|_| invalid("a chunk size"))?;
        if size == 0 {
            while !line(self.from)?.ok_or(io::ErrorKind::UnexpectedEof)?.is_empty() {}
            self.framing = Framing::Length(0);
        }
        Ok(size)
    }
}

impl<R: BufRead> Read for Body<'_, R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        if self.framing == Framing::Chunked(0) {
            let size = self.chunk()?;
            if size > 0 {
                self.framing = Framing::Chunked(size);
            }
        }
        let (Framing::Length(left) | Framing::Chunked(left)) = self.framing else {
            return self.from.read(into);
        };
        let room = usize::try_from(left).unwrap_or(usize::MAX).min(into.len());
        if room == 0 {
            // Avoid even an empty read, which could block waiting for data after the body.
            return Ok(0);
        }
        let count = self.from.read(into.get_mut(..room).unwrap_or_default())?;
        if count == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let left = left - u64::try_from(count).expect("the count fits in a u64");
        self.framing = match self.framing {
            Framing::Chunked(_) => Framing::Chunked(left),
            Framing::Length(_) | Framing::UntilClose => Framing::Length(left),
        };
        Ok(count)
    }
}

/// A blocking HTTP/1.1 connection that a test controls.
#[derive(Debug)]
pub struct Client {
    stream: BufReader<TcpStream>,
}

/// A complete HTTP response.
#[derive(Debug)]
pub struct Response {
    /// The status code.
    pub status: u16,
    /// The status line and headers.
    pub head: Head,
    /// The body.
    pub body: Vec<u8>,
}

impl Response {
    /// The body as text.
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    /// Returns the error code in the body of an error response from Pico, or an empty string if
    /// there is none.
    pub fn code(&self) -> String {
        let text = self.text();
        let after = text.split_once("\"code\":\"").map(|(_, after)| after);
        after.and_then(|after| after.split('"').next()).unwrap_or_default().to_owned()
    }
}

impl Client {
    /// Connects to `address`.
    pub fn connect(address: SocketAddr) -> Self {
        let stream = connect(address);
        Self { stream: BufReader::new(stream) }
    }

    /// Wraps an accepted connection, on which the test acts as the service.
    pub(super) fn accepted(stream: TcpStream) -> Self {
        set_timeouts(&stream);
        Self { stream: BufReader::new(stream) }
    }

    /// Sends raw bytes.
    pub fn send(&mut self, bytes: impl AsRef<[u8]>) -> io::Result<()> {
        self.stream.get_mut().write_all(bytes.as_ref())
    }

    /// Sends a request head for `endpoint`. `fields` holds extra header lines that each end in
    /// CRLF.
    pub fn head(&mut self, method: &str, target: &str, endpoint: &str, fields: &str) {
        let head = format!(
            "{method} {target} HTTP/1.1\r\nhost: localhost\r\n\
             x-pico-endpoint: {endpoint}\r\n{fields}\r\n"
        );
        self.send(head).expect("cannot send the request head");
    }

    /// Sends a request and reads the complete response.
    pub fn call(&mut self, method: &str, target: &str, endpoint: &str, body: &str) -> Response {
        let length = format!("content-length: {}\r\n", body.len());
        let fields = if body.is_empty() && method != "POST" { "" } else { &length };
        self.head(method, target, endpoint, fields);
        self.send(body).expect("cannot send the request body");
        self.response(method)
    }

    /// Reads the complete response to a `method` request.
    pub fn response(&mut self, method: &str) -> Response {
        let head = self.response_head();
        let mut body = Vec::new();
        let mut reader = Body::of_response(&head, method, &mut self.stream).expect("framing");
        reader.read_to_end(&mut body).expect("cannot read the whole body");
        let status = head.word(1).parse().expect("a numeric status code");
        Response { status, head, body }
    }

    /// Reads the head of the final response, skipping interim responses.
    pub fn response_head(&mut self) -> Head {
        loop {
            let head = Head::read(&mut self.stream)
                .expect("cannot read a response")
                .expect("the connection closed early");
            if !head.word(1).starts_with('1') || head.word(1) == "101" {
                return head;
            }
        }
    }

    /// Reads the next message head, which may be a request or an interim response.
    pub fn next_head(&mut self) -> Head {
        Head::read(&mut self.stream)
            .expect("cannot read a message head")
            .expect("the connection closed early")
    }

    /// Reads exactly `count` bytes.
    pub fn bytes(&mut self, count: usize) -> Vec<u8> {
        let mut bytes = vec![0; count];
        self.stream.read_exact(&mut bytes).expect("cannot read the expected number of bytes");
        bytes
    }

    /// Reads up to and including the byte sequence `end`.
    pub fn until(&mut self, end: &[u8]) -> Vec<u8> {
        let mut all = Vec::new();
        while !all.ends_with(end) {
            all.extend(self.bytes(1));
        }
        all
    }

    /// Returns a streaming reader for the body of the response `head`.
    pub fn body(&mut self, head: &Head, method: &str) -> Body<'_, BufReader<TcpStream>> {
        Body::of_response(head, method, &mut self.stream).expect("framing")
    }

    /// Reads until the peer closes or resets the connection. Panics on a timeout.
    pub fn until_closed(&mut self) -> Vec<u8> {
        until_closed(&mut self.stream, "the test's request")
    }

    /// Returns a second handle to the socket, for writing while the response is being read.
    pub fn writer(&self) -> TcpStream {
        self.stream.get_ref().try_clone().expect("cannot clone the socket")
    }

    /// Half-closes the connection by sending a FIN.
    pub fn finish(&self) {
        // This fails if the peer has already closed the connection, which is harmless.
        let _ = self.stream.get_ref().shutdown(Shutdown::Write);
    }
}

/// Sends `bytes` and a FIN on a new connection, and returns everything received until the server
/// closes or resets the connection. Panics on a timeout.
pub fn closing_answer(address: SocketAddr, bytes: &[u8]) -> Vec<u8> {
    let mut stream = connect(address);
    // The server may respond and close before it has read everything.
    let _ = stream.write_all(bytes);
    let _ = stream.shutdown(Shutdown::Write);
    until_closed(&mut stream, &bytes.escape_ascii().to_string())
}

fn until_closed(from: &mut impl Read, sent: &str) -> Vec<u8> {
    let mut answer = Vec::new();
    match from.read_to_end(&mut answer) {
        Err(error)
            if matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut) =>
        {
            panic!("the connection is still open after sending {sent:.200}")
        }
        // A reset also counts as the end of the connection.
        Ok(_) | Err(_) => answer,
    }
}

/// Connects to `address`, with timeouts for connecting, reading and writing.
fn connect(address: SocketAddr) -> TcpStream {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, None).expect("no socket");
    // A server can reset a connection before `connect` returns. The stream then reads as closed.
    if let Err(error) = socket.connect_timeout(&address.into(), PATIENCE) {
        assert_eq!(error.kind(), io::ErrorKind::ConnectionReset, "cannot connect: {error}");
    }
    let stream = socket.into();
    set_timeouts(&stream);
    stream
}

/// Sets the read and write timeouts of `stream`, and disables Nagle's algorithm.
pub(super) fn set_timeouts(stream: &TcpStream) {
    stream.set_read_timeout(Some(PATIENCE)).expect("the timeout is not zero");
    stream.set_write_timeout(Some(PATIENCE)).expect("the timeout is not zero");
    stream.set_nodelay(true).expect("cannot set TCP_NODELAY");
}

fn framing(head: &Head) -> io::Result<Option<Framing>> {
    if head.get("transfer-encoding").is_some() {
        return Ok(Some(Framing::Chunked(0)));
    }
    let length = head.get("content-length").map(str::parse);
    Ok(length.transpose().map_err(|_| invalid("Content-Length"))?.map(Framing::Length))
}

/// Reads the next line without its CRLF. Returns `None` if the connection has closed.
fn line(from: &mut impl BufRead) -> io::Result<Option<String>> {
    let mut bytes = Vec::new();
    if from.take(1 << 20).read_until(b'\n', &mut bytes)? == 0 {
        return Ok(None);
    }
    let text = bytes.strip_suffix(b"\r\n").ok_or_else(|| invalid("a line ending"))?;
    Ok(Some(String::from_utf8_lossy(text).into_owned()))
}

fn invalid(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("{what} is malformed"))
}
