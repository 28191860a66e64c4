//! A browser and a provider for two nodes with login.

use crate::node::kit::{Agent, At, Cluster};
use data_encoding::BASE64URL_NOPAD;
use pico_core::UnixTime;
use pico_core::auth::EndpointPattern;
use pico_core::endpoints::{Authentication, PathPattern, Rule, Rules};
use pico_core::head::RequestHead;
use pico_core::host::{Action, Address, Input, Port};
use pico_core::id::StreamId;
use pico_core::internal::login::{self, AllowList, CodeExchange, Failure, Identity};
use pico_core::internal::server::ToControlPlane;
use pico_core::node::{DriverRequest, Message, NodeConfig};
use pico_core::routing::{Hosts, PublicUrl};
use pico_sim::login::sha256;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

pub(super) const APP: &str = "app.example.com";
pub(super) const WIKI: &str = "wiki.example.com";
/// The host of an endpoint without a rule.
pub(super) const DEV: &str = "dev.example.com";
pub(super) const CUSTOM: &str = "app.example.org";
pub(super) const NAVIGATE: &str = "Sec-Fetch-Mode: navigate\r\n";
pub(super) const SESSION: &str = "__Host-pico-session";
pub(super) const BINDING: &str = "__Host-pico-login";
pub(super) const ISSUER: &str = "https://id.test";
pub(super) const SECRET: &str = "the first client secret";
pub(super) const START: u64 = 1_800_000_000;

/// Two nodes, which receive the browser's requests in turn. The second node has all agents.
pub(super) struct World {
    pub(super) cluster: Cluster,
    /// The browser's cookies, by host and name.
    pub(super) jar: BTreeMap<(String, String), String>,
    pub(super) unix: u64,
    turn: usize,
}

/// A client connection, and the index of its node.
pub(super) type Conn = (usize, At);

/// A request that has reached an agent.
pub(super) struct Call {
    pub(super) conn: Conn,
    pub(super) agent: usize,
    pub(super) stream: StreamId,
    pub(super) head: RequestHead,
}

/// The text of an HTTP/1 response.
#[derive(Debug)]
pub(super) struct Response(pub(super) String);

impl World {
    pub(super) fn new() -> Self {
        Self::with(|_| ())
    }

    pub(super) fn with(change: impl Fn(&mut NodeConfig)) -> Self {
        let mut cluster = Cluster::with(&[1, 1], |config| {
            config.public_url = PublicUrl::parse("https://*.example.com");
            config.rules = rules(&["*@example.com", "group:support"]);
            config.login = Some(Arc::new(settings_with(&[SECRET])));
            change(config);
        });
        for endpoint in ["app", "wiki", "dev"] {
            cluster.agent(1, 0, endpoint);
        }
        let mut world = Self { cluster, jar: BTreeMap::new(), unix: START, turn: 0 };
        world.pass(0);
        world
    }

    /// Advances the monotonic clocks and the wall clocks.
    pub(super) fn pass(&mut self, seconds: u64) {
        self.cluster.pass(Duration::from_secs(seconds));
        self.jump(seconds);
    }

    /// Advances only the wall clocks.
    pub(super) fn jump(&mut self, seconds: u64) {
        self.unix += seconds;
        for node in &mut self.cluster.nodes {
            node.input(0, Input::Wall(UnixTime::from_unix(self.unix)));
        }
    }

    pub(super) fn tell_nodes(&mut self, message: &ToControlPlane) {
        for node in &mut self.cluster.nodes {
            node.write_to(Address::Node, Message::ControlPlane(message.clone()));
        }
        self.cluster.settle();
    }

    /// Sends a request such as `GET https://host/path`, with the browser's cookies for the host.
    pub(super) fn send(&mut self, request: &str, headers: &str) -> Conn {
        let (method, url) = request.split_once(' ').unwrap();
        let (host, target) = split_url(url);
        let own = self.jar.iter().filter(|((other, _), _)| other == host);
        let cookies: Vec<_> = own.map(|((_, name), value)| format!("{name}={value}")).collect();
        let cookies = if cookies.is_empty() {
            String::new()
        } else {
            format!("Cookie: {}\r\n", cookies.join("; "))
        };
        self.turn += 1;
        let text = format!("{method} {target} HTTP/1.1\r\nHost: {host}\r\n{cookies}{headers}\r\n");
        self.cluster.ask(self.turn % 2, 0, &text)
    }

    /// Reads the response from `host`, and stores its cookies.
    pub(super) fn read(&mut self, conn: Conn, host: &str) -> Response {
        self.cluster.settle();
        let response = Response(self.cluster.text(conn));
        for line in response.all("set-cookie") {
            let (name, value) = line.split(';').next().unwrap().split_once('=').unwrap();
            if line.contains("Max-Age=0;") {
                self.jar.remove(&(host.into(), name.into()));
            } else {
                self.jar.insert((host.into(), name.into()), value.into());
            }
        }
        response
    }

    /// Sends a request that the node must answer itself.
    pub(super) fn ask(&mut self, request: &str, headers: &str) -> Response {
        let conn = self.send(request, headers);
        assert!((0..3).all(|agent| self.cluster.idle(agent)), "{request} has reached an agent");
        self.read(conn, split_url(request.split_once(' ').unwrap().1).0)
    }

    pub(super) fn navigate(&mut self, url: &str) -> Response {
        self.ask(&format!("GET {url}"), NAVIGATE)
    }

    /// Sends a request that must reach an agent.
    pub(super) fn call(&mut self, request: &str, headers: &str) -> Call {
        let conn = self.send(request, headers);
        self.arrival(conn)
    }

    pub(super) fn arrival(&mut self, conn: Conn) -> Call {
        let Some(agent) = (0..3).find(|agent| !self.cluster.idle(*agent)) else {
            panic!("the request has reached no agent: {}", self.cluster.text(conn));
        };
        let (stream, head) = self.cluster.called(agent);
        Call { conn, agent, stream, head }
    }

    /// Returns from the provider with a code, and checks the request to redeem it.
    pub(super) fn call_back(&mut self, start: &Response) -> (Conn, CodeExchange) {
        let (uri, state) = (start.parameter("redirect_uri"), start.parameter("state"));
        let conn = self.send(&format!("GET {uri}?code=c%2F1&state={state}&iss=i"), NAVIGATE);
        let Some(DriverRequest::RedeemCode(sent)) = self.cluster.nodes[conn.0].sent_to_driver.pop()
        else {
            panic!("no code was redeemed: {}", self.cluster.text(conn));
        };
        let challenge = BASE64URL_NOPAD.encode(&sha256(sent.pkce_verifier.as_bytes()));
        assert_eq!(challenge, start.parameter("code_challenge"));
        assert_eq!((&sent.nonce, &sent.redirect_uri), (&start.parameter("nonce"), &uri));
        assert_eq!((&*sent.code, sent.issuer.as_deref()), ("c/1", Some("i")));
        (conn, *sent)
    }

    /// Lets the provider answer a login, and returns the callback's response.
    pub(super) fn authorize(
        &mut self,
        start: &Response,
        result: Result<Identity, Failure>,
    ) -> Response {
        let (conn, redemption) = self.call_back(start);
        let Action::Letter { to, letter: message } = redemption.reply(result) else {
            panic!("a message")
        };
        self.cluster.nodes[conn.0].write_to(to, message);
        self.read(conn, "example.com")
    }

    /// Completes a login, and returns the last redirect.
    pub(super) fn finish(&mut self, start: &Response, user: &Identity) -> Response {
        let ticket = self.authorize(start, Ok(user.clone()));
        self.navigate(ticket.location())
    }

    pub(super) fn log_in(&mut self, host: &str, user: &Identity) -> Response {
        let start = self.navigate(&format!("https://{host}/pico/v1/login"));
        self.finish(&start, user)
    }

    /// Opens a WebSocket at `host`.
    pub(super) fn open_websocket(&mut self, host: &str) -> Call {
        let headers =
            format!("Connection: upgrade\r\nUpgrade: websocket\r\nOrigin: https://{host}\r\n");
        let call = self.call(&format!("GET https://{host}/ws"), &headers);
        let (node, agent): &mut (usize, Agent) = &mut self.cluster.agents[call.agent];
        agent.interim(
            &mut self.cluster.nodes[*node],
            call.stream,
            101,
            &[("upgrade", "websocket")],
        );
        assert_eq!(self.read(call.conn, host).status(), 101);
        call
    }

    pub(super) fn is_open(&self, call: &Call) -> bool {
        let (node, at) = (&self.cluster.nodes[call.conn.0], call.conn.1);
        !node.closed.contains(&at) && !node.finished.contains(&at)
    }

    pub(super) fn cookie(&self, host: &str, name: &str) -> String {
        self.jar[&(host.into(), name.into())].clone()
    }
}

impl Call {
    /// Returns the values of all headers whose name contains `part`, in any case.
    pub(super) fn values(&self, part: &str) -> Vec<String> {
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let all =
            self.head.fields.iter().filter(|(name, _)| text(name).to_lowercase().contains(part));
        all.map(|(_, value)| text(value)).collect()
    }
}

impl Response {
    pub(super) fn status(&self) -> u16 {
        self.0.get(9..12).map_or(0, |code| code.parse().unwrap())
    }

    pub(super) fn all(&self, name: &str) -> Vec<&str> {
        let lines = self.0.lines().take_while(|line| !line.is_empty());
        let pairs = lines.filter_map(|line| line.split_once(": "));
        pairs.filter(|pair| pair.0.eq_ignore_ascii_case(name)).map(|pair| pair.1).collect()
    }

    pub(super) fn location(&self) -> &str {
        assert_eq!(self.status(), 302, "{}", self.0);
        assert_eq!(self.all("cache-control"), ["no-store"]);
        self.all("location")[0]
    }

    /// Returns a parameter of the redirect to the provider.
    pub(super) fn parameter(&self, name: &str) -> String {
        let query = self.location().strip_prefix("https://id.test/auth?tenant=1&").unwrap();
        let value = query.split('&').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='));
        value.unwrap_or_default().replace("%3A", ":").replace("%2F", "/")
    }
}

pub(super) fn settings_with(secrets: &[&str]) -> login::Settings {
    let keys = login::Keys::derive(secrets.iter().map(|secret| secret.as_bytes())).unwrap();
    let mut settings = login::Settings::new(ISSUER.into(), "pico".into(), keys, sha256);
    let mut provider =
        login::Provider::new(format!("{ISSUER}/auth?tenant=1"), "openid email".into());
    provider.account_prompt = Some("select_account".into());
    (settings.provider, settings.lifetime) = (Some(provider), Duration::from_secs(100));
    settings
}

/// Returns login rules for `app`, with public paths and preflights, and for `wiki`, without them.
pub(super) fn rules(allow: &[&str]) -> Arc<Rules> {
    let login = Authentication::Login(AllowList::parse(allow.iter().copied()).unwrap().into());
    let rule = |endpoint| Rule::new(EndpointPattern::parse(endpoint).unwrap(), login.clone());
    let mut hosts = Hosts::default();
    hosts.add(CUSTOM, &"app".parse().unwrap()).unwrap();
    let public_paths = ["/hooks/*", "/pico/*"].map(|path| PathPattern::parse(path).unwrap());
    let mut open = rule("app");
    open.public_paths = public_paths.into_iter().collect();
    open.cors_preflight = true;
    Arc::new(Rules::new(vec![open, rule("wiki")], hosts))
}

/// Returns the user with this address, whose subject is `id-` and the part before the `@`.
pub(super) fn user(email: &str, groups: &[&str]) -> Identity {
    Identity {
        subject: format!("id-{}", email.split('@').next().unwrap()),
        email: Some(email.into()),
        groups: groups.iter().map(ToString::to_string).collect(),
        ..Identity::default()
    }
}

pub(super) fn ann() -> Identity {
    user("ann@example.com", &[])
}

pub(super) fn require_tokens(config: &mut NodeConfig) {
    config.token_ports = vec![Port::Proxy];
}

fn split_url(url: &str) -> (&str, &str) {
    let rest = url.split_once("://").unwrap().1;
    rest.split_at(rest.find('/').unwrap())
}
