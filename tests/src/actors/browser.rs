//! Simulated browsers, which log in and use their sessions. Each request goes to a random node.

use super::record::ActorClock;
use super::wire::{Event, Head, Reader};
use crate::draw::Draw as _;
use crate::login::{self, SITES, USERS};
use core::net::SocketAddr;
use core::time::Duration;
use pico_core::host::{Action, App, Event as Socket, Input, Io, Raw, Transport};
use pico_core::id::ConnId;
use pico_core::{Instant, Outbox, Rng, Seed};

/// Starts a login or uses an earlier session at a fixed interval.
#[derive(Debug)]
pub struct Browsers {
    actor_clock: ActorClock,
    rng: Rng,
    /// The proxy port of each node.
    nodes: Vec<SocketAddr>,
    transport: Transport,
    /// The domain of the public URL.
    domain: &'static str,
    /// When to stop, on the actor's clock.
    until: Instant,
    /// The browsers that have a session, each with the time at which it arrived.
    sessions: Vec<(Browser, Instant)>,
    loads: Vec<PageLoad>,
    io: Io<Self>,
}

/// One user's browser at one site.
#[derive(Clone, Debug)]
pub struct Browser {
    /// The index in [`USERS`].
    pub user: usize,
    /// The index in [`SITES`].
    pub site: usize,
    /// When the browser started its login, in simulation time.
    pub started: Instant,
    /// The `Cookie` header.
    cookies: String,
}

/// What a request is for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Step {
    /// A navigation without a session.
    Start,
    /// The return from the provider.
    Callback,
    /// The exchange of the ticket for a session.
    Finish,
    /// The exchange of the ticket by a browser with another binding.
    StolenTicket,
    /// A script's request to the site with this index, with a session that arrived at this time.
    Fetch(usize, Instant),
}

/// A request that has received a complete response.
#[derive(Clone, Debug)]
pub struct PageLoad {
    /// The browser, as it was before the response.
    pub browser: Browser,
    /// The index of the node that responded.
    pub node: usize,
    /// What the request was for.
    pub step: Step,
    /// When the request started, in simulation time.
    pub began: Instant,
    /// When the response ended, in simulation time.
    pub ended: Instant,
    /// The response's status code.
    pub status: u16,
    /// Whether the response has set the session cookie.
    pub has_session: bool,
}

#[derive(Debug)]
pub struct Connection {
    /// The request, until its response has ended.
    request: Option<(Browser, Step, Instant)>,
    node: usize,
    reader: Reader,
    head: Option<Head>,
}

impl Browsers {
    /// Creates browsers that use `nodes` for the duration `lasts`.
    pub fn new(
        actor_clock: ActorClock,
        seed: &Seed,
        (nodes, transport): (Vec<SocketAddr>, Transport),
        domain: &'static str,
        lasts: Duration,
    ) -> Self {
        let mut io = Io::default();
        io.timers.set(None, io.clock.advance(actor_clock.local()));
        let (rng, until) = (seed.fork("browsers").into_rng(), actor_clock.local() + lasts);
        Self {
            actor_clock,
            rng,
            nodes,
            transport,
            domain,
            until,
            sessions: Vec::new(),
            loads: Vec::new(),
            io,
        }
    }

    /// Returns the finished requests, oldest first.
    pub fn loads(&self) -> &[PageLoad] {
        &self.loads
    }

    fn begin(&mut self) {
        let now = self.io.clock.now();
        if now >= self.until {
            return;
        }
        self.io.timers.set(None, now + INTERVAL);
        let site = self.rng.index(SITES.len());
        if self.sessions.is_empty() || self.rng.chance(1, 4) {
            let (user, started) = (self.rng.index(USERS.len()), self.actor_clock.read(now));
            let browser = Browser { user, site, started, cookies: "theme=dark".into() };
            return self.send(browser, Step::Start, "/page");
        }
        let (browser, since) = self.rng.pick(&self.sessions).clone();
        self.send(browser, Step::Fetch(site, since), "/data");
    }

    fn send(&mut self, browser: Browser, step: Step, target: &str) {
        let site = |index: usize| format!("{}.{}", SITES[index].0, self.domain);
        let (host, mode, cookies) = match step {
            Step::Start | Step::Finish => (site(browser.site), "navigate", &*browser.cookies),
            Step::Callback => (self.domain.into(), "navigate", "theme=dark"),
            Step::StolenTicket => (site(browser.site), "navigate", OTHER_BINDING),
            Step::Fetch(index, _) => (site(index), "cors", &*browser.cookies),
        };
        let headers = format!("Host: {host}\r\nSec-Fetch-Mode: {mode}\r\nCookie: {cookies}");
        let (now, mut outbox) = (self.io.clock.now(), Outbox::new());
        outbox.put(format!("GET {target} HTTP/1.1\r\n{headers}\r\n\r\n").as_bytes());
        let request = Some((browser, step, self.actor_clock.read(now)));
        let node = self.rng.index(self.nodes.len());
        let connection = Connection { request, node, reader: Reader::responses(), head: None };
        let conn = self.io.reserve(Raw::new(outbox), connection);
        let to = self.nodes[node];
        self.io.actions.push_back(Action::Dial { conn, to, wire: self.transport });
        self.io.timers.set(Some(conn), now + GIVE_UP);
    }

    fn received(&mut self, conn: ConnId, bytes: &[u8]) {
        let Some(connection) = self.io.conns.get_mut(conn) else { return };
        connection.reader.push(bytes);
        while let Some(event) = connection.reader.find() {
            match event {
                Event::Head(head) => connection.head = Some(head),
                Event::Body(_) => {}
                Event::Bad(why) => panic!("a node sent an invalid response: {why}"),
                Event::End(_) => {
                    let node = connection.node;
                    let ended = connection.request.take().zip(connection.head.take());
                    self.finish(conn);
                    self.io.timers.set(Some(conn), self.io.clock.now() + LINGER);
                    if let Some((request, head)) = ended {
                        self.follow(request, node, &head);
                    }
                    return;
                }
            }
        }
    }

    /// Records a response, and takes the next step of its login.
    fn follow(
        &mut self,
        (mut browser, step, began): (Browser, Step, Instant),
        node: usize,
        head: &Head,
    ) {
        let ended = self.actor_clock.read(self.io.clock.now());
        let cookie = head.field("set-cookie").and_then(|line| line.split(';').next());
        let has_session = cookie.is_some_and(|it| it.starts_with("__Host-pico-session="));
        let status = head.status;
        self.loads.push(PageLoad {
            browser: browser.clone(),
            node,
            step,
            began,
            ended,
            status,
            has_session,
        });
        browser.cookies.extend(cookie.into_iter().flat_map(|cookie| ["; ", cookie]));
        let Some(location) = head.field("location") else { return };
        match step {
            Step::Start => {
                let target = login::authorize(location, browser.user);
                self.send(
                    browser,
                    Step::Callback,
                    &target.expect("the redirect is to the provider"),
                );
            }
            Step::Callback => {
                let origin = format!("https://{}.{}", SITES[browser.site].0, self.domain);
                let target = location.strip_prefix(&origin).expect("the redirect is to the site");
                // A node whose clock is far ahead sends the browser back to its page.
                if target != "/page" {
                    let step =
                        if self.rng.chance(1, 5) { Step::StolenTicket } else { Step::Finish };
                    self.send(browser, step, target);
                }
            }
            Step::Finish if has_session => self.sessions.push((browser, ended)),
            Step::Finish | Step::StolenTicket | Step::Fetch(..) => {}
        }
    }
}

impl App for Browsers {
    type Machine = Raw;
    type Own = Connection;
    /// The timeout of a connection, or `None` for the next request.
    type Key = Option<ConnId>;
    type Letter = ();

    fn io(&self) -> &Io<Self> {
        &self.io
    }

    fn io_mut(&mut self) -> &mut Io<Self> {
        &mut self.io
    }

    fn react(&mut self, input: Input<()>) {
        if let Input::Unreachable { conn, .. } = input {
            self.io.timers.clear(Some(conn));
            self.io.forget(conn);
        }
    }

    fn act(&mut self, conn: ConnId, event: Socket) {
        match event {
            Socket::Received(bytes) => self.received(conn, &bytes),
            Socket::Sent(_) => {}
            Socket::Eof | Socket::Truncated => {
                self.io.timers.clear(Some(conn));
                self.close(conn);
            }
            Socket::Lost(_) => {
                self.io.timers.clear(Some(conn));
                self.io.forget(conn);
            }
        }
    }

    fn fire(&mut self, key: Option<ConnId>) {
        match key {
            Some(conn) => _ = self.close(conn),
            None => self.begin(),
        }
    }
}

const OTHER_BINDING: &str = "__Host-pico-login=AAAAAAAAAAAAAAAAAAAAAA";
const INTERVAL: Duration = Duration::from_secs(1);
/// The request timeout, which exceeds the time for which a node waits for the provider.
const GIVE_UP: Duration = Duration::from_secs(40);
/// How long a browser waits for the node's FIN after sending its own.
const LINGER: Duration = Duration::from_secs(2);
