//! Tests TLS to a server nested inside TLS to a proxy, over a socket that transfers only a few
//! bytes at a time (`spec/agent.md`).
#![allow(clippy::unwrap_used, reason = "what a test does not expect fails it")]

use crate::wire::kit::Authority;
use bytes::{Buf as _, BytesMut};
use pico_core::Outbox;
use pico_io::transport::stream::{
    Channel, Connect, ConnectRequest, Event, Origin, Session as _, Socket, Stop, Tls, Transport,
};
use pico_io::transport::tls::Profile;
use rustls::crypto::aws_lc_rs::default_provider;
use rustls::{ClientConfig, ServerConfig};
use std::collections::VecDeque;
use std::sync::Arc;

/// A mock socket that transfers at most `most` bytes per call, and blocks on every second write.
struct Narrow {
    most: usize,
    calls: usize,
    came: VecDeque<u8>,
    gone: Vec<u8>,
    ended: bool,
    /// Whether closing records are accepted without blocking.
    has_reserve: bool,
}

impl Socket for Narrow {
    fn read(&mut self) -> Result<BytesMut, Stop> {
        let count = self.came.len().min(self.most);
        if count == 0 {
            return Err(Stop::Pending);
        }
        Ok(self.came.drain(..count).collect())
    }

    fn write(&mut self, outbox: &Outbox) -> Result<usize, Stop> {
        assert!(!self.ended, "nothing follows a FIN");
        self.calls += 1;
        if self.calls.is_multiple_of(2) {
            return Err(Stop::Pending);
        }
        let before = self.gone.len();
        self.gone.extend(outbox.pieces().flatten().take(self.most));
        Ok(self.gone.len() - before)
    }

    fn write_last(&mut self, outbox: &Outbox) -> Result<usize, Stop> {
        if self.has_reserve {
            self.calls = 0;
        }
        self.write(outbox)
    }

    fn finish(&mut self) {
        self.ended = true;
    }
}

/// The remote side of the connection: the proxy and the server behind it.
struct Far {
    proxy: Tls,
    server: Tls,
    asked: Vec<u8>,
    /// Bytes that the proxy has yet to forward to the agent.
    back: Outbox,
    heard: Vec<u8>,
    /// The peers that have received `close_notify`, in order. The server must precede the proxy.
    ends: Vec<&'static str>,
}

impl Far {
    fn step(&mut self, socket: &mut Narrow) {
        if !socket.gone.is_empty() {
            self.proxy.received(BytesMut::from(&std::mem::take(&mut socket.gone)[..]));
        }
        let mut has_proxy_ended = false;
        while let Some(event) = self.proxy.poll().unwrap() {
            match event {
                Event::Bytes(bytes) if self.asked.ends_with(b"\r\n\r\n") => {
                    self.server.received(bytes);
                }
                Event::Bytes(bytes) => {
                    self.asked.extend_from_slice(&bytes);
                    if self.asked.ends_with(b"\r\n\r\n") {
                        self.back.put(b"HTTP/1.1 200 OK\r\n\r\n");
                    }
                }
                Event::End => has_proxy_ended = true,
                Event::Open | Event::Negotiated(_) | Event::Truncated | Event::Expiring => {}
            }
        }
        while let Some(event) = self.server.poll().unwrap() {
            match event {
                Event::Bytes(bytes) => self.heard.extend_from_slice(&bytes),
                Event::End => self.ends.push("server"),
                Event::Open | Event::Negotiated(_) | Event::Truncated | Event::Expiring => {}
            }
        }
        // Record the proxy's end last, because both `close_notify` alerts can arrive in one step.
        if has_proxy_ended {
            self.ends.push("proxy");
        }
        let said: Vec<u8> = self.server.outbox().pieces().flatten().copied().collect();
        self.server.sent(said.len());
        self.back.put(&said);
        let sealed = self.proxy.seal(&self.back);
        self.back.advance(sealed);
        let said = self.proxy.outbox().len();
        socket.came.extend(self.proxy.outbox().pieces().flatten());
        self.proxy.sent(said);
    }
}

#[test]
fn tls_through_an_https_proxy_delivers_all_data_before_either_layer_closes() {
    let ca = Authority::new("everybody's");
    let provider = || Arc::new(default_provider());
    let accept = |name: &str| {
        let pair = ca.issue(&[name]);
        let builder = ServerConfig::builder_with_provider(provider());
        let builder = builder.with_safe_default_protocol_versions().unwrap().with_no_client_auth();
        Tls::accept(Arc::new(builder.with_single_cert(pair.chain(), pair.key()).unwrap())).unwrap()
    };
    let profile = |name: &'static str| {
        let builder = ClientConfig::builder_with_provider(provider());
        let builder = builder.with_safe_default_protocol_versions().unwrap();
        let config = builder.with_root_certificates(ca.roots()).with_no_client_auth();
        Profile::ready(Arc::new(config), name.try_into().unwrap())
    };
    let text: Vec<u8> = (0..=250_u8).cycle().take(300_000).collect();
    for (most, has_reserve) in [(1_000, false), (70_000, false), (1_000, true)] {
        let request = ConnectRequest::new("pico.test:443", None, Some(profile("pico.test")));
        let connect = Connect::new(request.by_tls(profile("proxy.test")));
        let origin = Origin::Dialled("192.0.2.1:443".parse().unwrap());
        let mut channel = Channel::new(origin, Transport::Connect(Box::new(connect)));
        assert_eq!(channel.connected(), Event::Open);
        let (came, gone) = (VecDeque::new(), Vec::new());
        let mut socket = Narrow { most, calls: 0, came, gone, ended: false, has_reserve };
        let (proxy, server) = (accept("proxy.test"), accept("pico.test"));
        let (asked, heard, ends) = (Vec::new(), Vec::new(), Vec::new());
        let mut far = Far { proxy, server, asked, back: Outbox::new(), heard, ends };
        let (mut said, mut events) = (Outbox::new(), Vec::new());
        said.put(&text);
        while !socket.ended || !socket.gone.is_empty() {
            while let Ok(event) = channel.read(&mut socket, 1) {
                events.push(event);
            }
            if let Ok(taken) = channel.write(&mut socket, Some(&said)) {
                said.advance(taken);
            }
            if said.is_empty() {
                channel.finish();
                if has_reserve {
                    assert_eq!(channel.write(&mut socket, None), Err(Stop::Pending));
                    assert!(socket.ended, "the closing records must not wait for the socket");
                }
            }
            far.step(&mut socket);
        }
        assert_eq!(events, [Event::Negotiated(None)]);
        assert!(far.asked.starts_with(b"CONNECT pico.test:443 HTTP/1.1\r\n"));
        assert!(far.heard == text, "{} bytes of {}", far.heard.len(), text.len());
        assert_eq!(far.ends, ["server", "proxy"]);
    }
}
