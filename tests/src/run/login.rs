//! Browser login in a run: the browsers, and each node's client of the provider.

use super::Run;
use super::boot::{NAME, PORTS};
use crate::actors::{ActorClock, Browsers, PageLoad};
use crate::case::Role;
use crate::draw::Draw as _;
use crate::kernel::{Location, ProcessId};
use crate::login;
use core::net::SocketAddr;
use core::time::Duration;
use pico_core::host::{Address, App, Event, Input, Io, Raw};
use pico_core::id::{ConnId, WorkerId};
use pico_core::internal::host::Recipient;
use pico_core::internal::login::{CodeExchange, Failure};
use pico_core::node::{DriverRequest, Message};
use pico_core::{Instant, Rng, Seed};

/// Redeems codes at a provider that is sometimes unavailable, or slower than the node's timeout.
struct ProviderClient {
    io: Io<Self>,
    rng: Rng,
    clock: ActorClock,
    /// All requests, each with whether the provider is down for it. The index is the timer's key.
    requests: Vec<(CodeExchange, bool)>,
    /// When the requests arrived for which the provider is slow or down.
    failures: Vec<Instant>,
}

impl App for ProviderClient {
    type Machine = Raw;
    type Own = ();
    type Key = usize;
    type Letter = Message;

    fn io(&self) -> &Io<Self> {
        &self.io
    }

    fn io_mut(&mut self) -> &mut Io<Self> {
        &mut self.io
    }

    fn react(&mut self, input: Input<Message>) {
        let Input::Letter(Message::Driver(DriverRequest::RedeemCode(request))) = input else {
            return;
        };
        let is_slow = self.rng.chance(1, 6);
        let is_down = self.rng.chance(1, 10);
        let most = Duration::from_secs(if is_slow { 60 } else { 1 });
        let done = self.io.clock.now() + self.rng.span(Duration::ZERO, most);
        self.io.timers.set(self.requests.len(), done);
        self.requests.push((*request, is_down));
        if is_slow || is_down {
            self.failures.push(self.clock.read(self.io.clock.now()));
        }
    }

    fn act(&mut self, _: ConnId, _: Event) {}

    fn fire(&mut self, index: usize) {
        let (request, is_down) = &self.requests[index];
        let result = if *is_down { Err(Failure::Unavailable) } else { login::redeem(request) };
        self.io.actions.push_back(request.reply(result));
    }
}

impl Run {
    /// Returns the browsers' finished requests so far.
    pub fn page_loads(&self) -> &[PageLoad] {
        self.browsers.map_or(&[], |machine| self.world.host::<Browsers>(machine).loads())
    }

    /// Returns whether the provider has failed or delayed a request during a page load.
    pub fn has_provider_failed(&self, load: &PageLoad) -> bool {
        // The clock of a node can drift.
        let margin = load.ended.since(Instant::ZERO) / 100;
        let clients =
            self.provider_clients.iter().map(|machine| self.world.host::<ProviderClient>(*machine));
        let mut failures = clients.flat_map(|client| &client.failures);
        failures.any(|at| load.began <= *at + margin && *at <= load.ended + margin)
    }

    /// Starts a node's client of the provider, if the case has login.
    pub(super) fn start_login(&mut self, process: ProcessId, name: &str) {
        if self.case.shape.has_login() {
            let location = Location { process, address: Recipient::Login.address() };
            let started = self.world.now();
            let machine =
                self.world.add_machine(location, &format!("{name}/login"), |seed: &Seed, now| {
                    ProviderClient {
                        io: Io::default(),
                        rng: seed.clone().into_rng(),
                        requests: Vec::new(),
                        clock: ActorClock::new(now, started),
                        failures: Vec::new(),
                    }
                });
            self.provider_clients.push(machine);
        }
    }

    /// Starts the browsers on the operator's host, if the case has login.
    pub(super) fn start_browsers(&mut self, process: ProcessId) {
        if !self.case.shape.has_login() {
            return;
        }
        let nodes = self.case.shape.hosts().into_iter().filter(|host| host.role == Role::Node);
        let nodes = nodes.map(|node| SocketAddr::new(node.ip(), PORTS[0].1)).collect();
        let (transport, started) = (self.transport(), self.world.now());
        let lasts = self.case.heal.0 + login::LIFETIME;
        let location = Location { process, address: Address::Worker(WorkerId(1)) };
        let machine = self.world.add_machine(location, "browsers", |seed, now| {
            Browsers::new(ActorClock::new(now, started), seed, (nodes, transport), NAME, lasts)
        });
        self.browsers = Some(self.enable_tls_client(machine));
    }
}
