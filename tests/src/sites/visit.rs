//! What a visitor of a site does.

use super::rule::{AGENT_PASSWORDS, PASSWORDS};
use super::{DOMAIN, Site, Tenant, WILDCARD};
use crate::draw::Draw as _;
use core::fmt::Write as _;
use core::time::Duration;
use data_encoding::BASE64;
use pico_core::Rng;

/// One request, connection or datagram for a site.
#[derive(Clone, Debug)]
pub struct Visit {
    /// The number of the visit, which the service receives.
    pub id: u64,
    /// The index of the client.
    pub client: usize,
    /// The index of the node that the client connects to.
    pub node: usize,
    /// The name under which the client reaches the site.
    pub host: HostName,
    /// The protocol.
    pub kind: VisitKind,
    /// The method of an HTTP request.
    pub method: &'static str,
    /// The path of an HTTP request.
    pub path: &'static str,
    /// The password for the server's rule.
    pub password: Option<&'static str>,
    /// The password for the agent's rule.
    pub agent_password: Option<&'static str>,
    /// The tenant whose token a CONNECT request presents.
    pub token: Option<Tenant>,
    /// How long a download pauses, or a session is idle.
    pub pause: Duration,
}

/// The name under which a client reaches a site.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum HostName {
    /// The site's name below the server's domain, or its public port.
    Own(Site),
    /// The custom domain.
    Domain,
    /// A name that the wildcard domain matches.
    Wildcard,
}

impl HostName {
    /// Returns the DNS name.
    pub fn name(self) -> String {
        match self {
            Self::Own(site) => format!("{}.pico.test", site.endpoint()),
            Self::Domain => DOMAIN.into(),
            Self::Wildcard => WILDCARD.replace('*', "photos"),
        }
    }
}

/// The protocol of a visit.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum VisitKind {
    /// A small HTTP request.
    Request,
    /// A large response, which the client stops reading for a while.
    Download,
    /// An upgraded request.
    WebSocket,
    /// A TCP connection through CONNECT.
    Connect,
    /// A TCP connection to a public port.
    PublicPort,
    /// A datagram to a public port, which the client repeats until it gets a reply.
    Datagram,
}

impl VisitKind {
    /// Returns whether the service receives an HTTP request.
    pub const fn is_http(self) -> bool {
        matches!(self, Self::Request | Self::Download | Self::WebSocket)
    }

    /// Returns whether the client exchanges a line, stays idle, and exchanges another line.
    pub const fn is_session(self) -> bool {
        matches!(self, Self::WebSocket | Self::Connect | Self::PublicPort)
    }
}

impl Visit {
    /// The size of a download, which exceeds the initial flow-control window.
    pub const DOWNLOAD_BYTES: usize = 150_000;

    /// Generates a visit of a client at a node.
    pub fn draw(rng: &mut Rng, id: u64, client: usize, node: usize) -> Self {
        let own = HostName::Own;
        let web = *rng.pick(&[
            own(Site::Wiki),
            own(Site::Wiki),
            own(Site::Home),
            own(Site::Notes),
            own(Site::Blog),
            HostName::Domain,
            HostName::Wildcard,
        ]);
        let (kind, host) = match rng.below(40) {
            0 => (VisitKind::Download, web),
            1..=5 => (VisitKind::WebSocket, web),
            6..=9 => (VisitKind::Connect, own(*rng.pick(&[Site::Database, Site::Shell]))),
            10..=12 => (VisitKind::PublicPort, own(Site::Shell)),
            13..=17 => (VisitKind::Datagram, own(Site::Game)),
            _ => (VisitKind::Request, web),
        };
        let is_connect = kind == VisitKind::Connect;
        let tokens = [Some(Tenant::Alice), Some(Tenant::Alice), Some(Tenant::Bob), None, None];
        let token = rng.pick(&tokens).filter(|_| is_connect);
        // CONNECT has one header for either a token or a password.
        let has_password = (kind.is_http() || is_connect && token.is_none()) && rng.chance(3, 4);
        let has_agent_password = kind.is_http() && rng.chance(3, 4);
        // Sessions outlast the timeouts of HTTP, which must not apply to them.
        let longest = if kind == VisitKind::Download { 20 } else { *rng.pick(&[8, 8, 45]) };
        Self {
            id,
            client,
            node,
            host,
            kind,
            method: if kind == VisitKind::Request && rng.chance(1, 3) { "POST" } else { "GET" },
            path: rng.pick::<&str>(&["/page", "/page", "/api/items", "/admin"]),
            password: has_password.then(|| *rng.pick(&PASSWORDS)),
            agent_password: has_agent_password.then(|| *rng.pick(&AGENT_PASSWORDS)),
            token,
            pause: rng.span(Duration::from_secs(1), Duration::from_secs(longest)),
        }
    }

    /// Returns whether this visit makes the same request as `other`, with all of its credentials.
    pub fn presents_at_least(&self, other: &Self) -> bool {
        let request = |it: &Self| (it.client, it.host, it.kind.is_http(), it.method, it.path);
        request(self) == request(other)
            && (other.kind.is_http() || self.kind == other.kind)
            && other.password.is_none_or(|_| self.password == other.password)
            && other.agent_password.is_none_or(|_| self.agent_password == other.agent_password)
            && other.token.is_none_or(|_| self.token == other.token)
    }

    /// Returns the head of the HTTP or CONNECT request. `token` is that of the visit's tenant.
    pub fn request_head(&self, token: Option<&str>) -> String {
        let host = self.host.name();
        // Every third visitor sends its passwords as API keys.
        let encode = |password: &str| match self.id % 3 {
            0 => format!("Bearer {password}"),
            _ => format!("Basic {}", BASE64.encode(password.as_bytes())),
        };
        let only_for = |kind, value: &str| (self.kind == kind).then(|| value.to_owned());
        let (mut head, headers) = if self.kind == VisitKind::Connect {
            let credentials =
                token.map(|token| format!("Bearer {token}")).or(self.password.map(encode));
            (format!("CONNECT {host}:1 HTTP/1.1\r\n"), vec![("Proxy-Authorization", credentials)])
        } else {
            let headers = vec![
                ("Host", Some(host)),
                ("X-Visit", Some(self.id.to_string())),
                ("X-Pico-Authorization", self.password.map(encode)),
                ("Authorization", self.agent_password.map(encode)),
                ("X-Download", only_for(VisitKind::Download, "1")),
                ("Connection", only_for(VisitKind::WebSocket, "Upgrade")),
                ("Upgrade", only_for(VisitKind::WebSocket, "websocket")),
            ];
            (format!("{} {} HTTP/1.1\r\n", self.method, self.path), headers)
        };
        for (name, value) in headers {
            if let Some(value) = value {
                write!(head, "{name}: {value}\r\n").expect("writing to a String cannot fail");
            }
        }
        head + "\r\n"
    }
}
