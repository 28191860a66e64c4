use super::*;
use pico_core::host::Host as _;
use pico_core::log_event::TlsError;
use pico_core::{Instant, Machine as _};
use std::iter;

const ADDRESSES: [&str; 3] = ["[2001:db8::1]:443", "[2001:db8::2]:443", "192.0.2.1:443"];

/// A client with one POST request for a TLS server.
struct Scene {
    client: Client,
    now: Instant,
    events: Receiver<Event>,
}

impl Scene {
    fn new(addresses: &[&str], has_proxy: bool) -> Self {
        let client = Client {
            io: Io::default(),
            limits: Arc::default(),
            transport: Transport::Profile(0),
            has_proxy,
            pending: BTreeMap::new(),
        };
        let (sender, events) = channel();
        let mut scene = Self { client, now: Instant::ZERO, events };
        let addresses: Vec<_> = addresses.iter().map(|text| text.parse().unwrap()).collect();
        let head = RequestHead::new(http::Method::POST, b"/", Fields::new());
        let pending =
            PendingRequest { race: AddressRace::new(&addresses), head, body: None, events: sender };
        scene.handle(Input::Letter(Command::Send(1, Box::new(pending))));
        scene
    }

    fn handle(&mut self, input: Input<Command>) {
        self.client.handle(self.now, input);
    }

    /// Advances the clock, and returns the next dial.
    fn wait(&mut self, time: Duration) -> Option<(ConnId, SocketAddr)> {
        self.now = self.now + time;
        self.client.tick(self.now);
        iter::from_fn(|| self.client.poll()).find_map(|action| {
            if let Action::Dial { conn, to, .. } = action { Some((conn, to)) } else { None }
        })
    }

    /// Advances the clock, and completes the TCP handshake of the next dial.
    fn connect(&mut self, time: Duration) -> ConnId {
        let (conn, peer) = self.wait(time).unwrap();
        self.handle(Input::Connected { conn, peer });
        conn
    }

    fn has_request(&self, conn: ConnId) -> Option<bool> {
        self.client.outbox(conn).map(|outbox| !outbox.is_empty())
    }

    fn error(&mut self) -> Option<Error> {
        self.wait(self.client.limits.dial_timeout);
        self.events.try_iter().find_map(Result::err)
    }
}

#[test]
fn silent_address_is_raced_by_the_other_address_family() {
    let mut scene = Scene::new(&ADDRESSES, false);
    assert!(scene.wait(Duration::ZERO).unwrap().1.is_ipv6());
    assert_eq!(scene.wait(ATTEMPT_DELAY / 2), None);
    let (conn, to) = scene.wait(ATTEMPT_DELAY / 2).unwrap();
    assert!(to.is_ipv4());
    scene.handle(Input::Unreachable { conn, fault: Fault::Refused });
    assert_eq!(scene.wait(Duration::ZERO).unwrap().1.to_string(), ADDRESSES[1]);
    assert!(matches!(scene.error(), Some(Error::Connect(Fault::Refused))));
}

#[test]
fn only_the_first_established_connection_gets_the_request() {
    let mut scene = Scene::new(&ADDRESSES, false);
    let both = [Duration::ZERO, scene.client.limits.slow_dial].map(|time| scene.connect(time));
    assert_eq!(both.map(|conn| scene.has_request(conn)), [Some(false); 2]);
    for conn in both.into_iter().rev() {
        scene.handle(Input::Negotiated { conn, certificate: None });
    }
    assert_eq!(both.map(|conn| scene.has_request(conn)), [None, Some(true)]);
    scene.handle(Input::Lost { conn: both[1], fault: Fault::Reset });
    assert_eq!(scene.wait(Duration::from_mins(1)), None);
}

#[test]
fn proxy_handshakes_do_not_run_in_parallel() {
    let mut scene = Scene::new(&ADDRESSES, true);
    let (silent, _) = scene.wait(Duration::ZERO).unwrap();
    scene.connect(ATTEMPT_DELAY);
    assert_eq!(scene.has_request(silent), None);
    assert_eq!(scene.wait(scene.client.limits.slow_dial), None);
    assert!(scene.wait(scene.client.limits.dial_timeout).is_some());
}

#[test]
fn only_a_failed_or_stalled_handshake_counts_as_a_failure_to_connect() {
    let error = |negotiated: bool, fault: Option<Fault>| {
        let mut scene = Scene::new(&ADDRESSES[..1], false);
        let conn = scene.connect(Duration::ZERO);
        if negotiated {
            scene.handle(Input::Negotiated { conn, certificate: None });
        }
        if let Some(fault) = fault {
            scene.handle(Input::Lost { conn, fault });
        }
        scene.error()
    };
    let broken = Some(Fault::Tls(TlsError::Broken));
    assert!(matches!(error(false, None), Some(Error::Connect(Fault::TimedOut))));
    assert!(matches!(error(false, Some(Fault::Reset)), Some(Error::Connect(Fault::Reset))));
    assert!(matches!(error(false, broken), Some(Error::Connect(Fault::Tls(_)))));
    assert!(error(true, None).is_none());
    assert!(matches!(error(true, broken), Some(Error::Transport(_))));
}
