//! How the agent introduces itself to the server: the WebSocket request, and the tunnel's HELLO.

use crate::access::auth;
use crate::agent::calls::CallId;
use crate::agent::io::Io;
use crate::agent::listeners::ListenerKey;
use crate::agent::message::BearerToken;
use crate::agent::options::{Options, TcpOptions};
use crate::agent::settings::authority;
use crate::basics::limits::Limits;
use crate::basics::prelude::*;
use crate::basics::seed::Seed;
use crate::basics::time::Instant;
use crate::protocols::head::Fields;
use crate::protocols::resume::handshake::{DurationHeaderName, Secret};
use crate::protocols::tunnel::{self, ClientHandshake};
use crate::protocols::{rpc, tcp, udp};

/// The server's URL and the agent's credentials, from which all handshakes are made.
#[derive(Debug)]
pub(super) struct Handshaker {
    prefix: String,
    pub(super) authority: String,
    identity: rpc::Identity,
    token: Option<BearerToken>,
    /// The generation of the current token: how many times the token has been replaced.
    pub(super) token_generation: usize,
    seed: Seed,
    started: Instant,
    /// The number of tunnels opened so far, used to derive a separate random seed for each tunnel.
    opened_count: u64,
}

impl Handshaker {
    pub(super) fn new(now: Instant, options: &Options, seed: Seed) -> Self {
        Self {
            prefix: options.server.prefix.trim_end_matches('/').into(),
            authority: options.authority.clone().unwrap_or_else(|| {
                authority(&options.server.host, options.server.port, options.transport)
            }),
            identity: options.identity.clone(),
            token: options.token.clone(),
            token_generation: 0,
            seed,
            started: now,
            opened_count: 0,
        }
    }

    /// Starts a handshake that registers `endpoint`, with the additional headers `more`.
    pub(super) fn start(
        &self,
        io: &mut Io,
        listener: ListenerKey,
        endpoint: &str,
        tcp: Option<TcpOptions>,
        mut more: Fields,
    ) -> ClientHandshake {
        let now = io.now();
        if tcp.is_some_and(|tcp| !tcp.udp) {
            self.resumption_key(listener).write_header(&mut more);
            DurationHeaderName::Uptime.write(now.since(self.started), &mut more);
        }
        let suffix = match tcp {
            None => "",
            Some(TcpOptions { udp: true, .. }) => udp::REGISTRATION_SUFFIX,
            Some(TcpOptions { private: true, .. }) => tcp::PRIVATE_REGISTRATION_SUFFIX,
            Some(_) => tcp::REGISTRATION_SUFFIX,
        };
        let target = format!("{}/pico/v1/listener/{endpoint}{suffix}", self.prefix);
        if let Some(BearerToken(token)) = &self.token {
            more.push_front(b"Authorization", format!("Bearer {token}").as_bytes());
        }
        let limits = Arc::clone(&io.limits);
        ClientHandshake::new(now, &mut io.rng, &self.authority, &target, &more, limits)
    }

    /// Turns a handshake that the server has accepted into a tunnel.
    pub(super) fn finish(
        &mut self,
        now: Instant,
        handshake: ClientHandshake,
        limits: Arc<Limits>,
    ) -> tunnel::Machine<CallId> {
        self.opened_count += 1;
        let seed = self.seed.fork_at("tunnel", self.opened_count);
        handshake.into_tunnel(now, &self.identity, &seed, limits)
    }

    /// Replaces the token, and returns it for the open tunnels unless it is unchanged or invalid.
    pub(super) fn replace_token(&mut self, token: BearerToken) -> Option<auth::Token> {
        let is_valid = token.is_well_formed() && token.0.len() <= auth::TOKEN_MAX;
        if !is_valid || self.token.as_ref() == Some(&token) {
            return None;
        }
        self.token_generation += 1;
        Some(auth::Token::new(self.token.insert(token).0.as_bytes()))
    }

    pub(super) fn resumption_key(&self, listener: ListenerKey) -> Secret {
        Secret::generate(&mut self.seed.fork_at("resumption", listener.number()).into_rng())
    }
}
