//! Answers a node's DNS lookups for custom domains.

use super::Run;
use crate::kernel::{Location, ProcessId};
use pico_core::host::{App, Event, Input, Io, Raw};
use pico_core::id::ConnId;
use pico_core::internal::host::Recipient;
use pico_core::internal::server::ToControlPlane;
use pico_core::node::{DomainRecords, DriverRequest, Message};
use pico_core::{Rng, Seed};

/// A resolver for which every domain is an alias of its endpoint, but one lookup in four fails.
struct Resolver {
    io: Io<Self>,
    rng: Rng,
}

impl App for Resolver {
    type Machine = Raw;
    type Own = ();
    type Key = ();
    type Letter = Message;

    fn io(&self) -> &Io<Self> {
        &self.io
    }

    fn io_mut(&mut self) -> &mut Io<Self> {
        &mut self.io
    }

    fn react(&mut self, input: Input<Message>) {
        let Input::Letter(Message::Driver(DriverRequest::LookUpDomain(lookup))) = input else {
            return;
        };
        let mut answer = DomainRecords::default();
        answer.has_failed = self.rng.below(4) == 0;
        if !answer.has_failed {
            answer.cname = lookup.cluster.first().cloned();
            answer.addresses.push([192, 0, 2, 1].into());
        }
        self.io.actions.push_back(ToControlPlane::DomainLookedUp(lookup.id, answer.into()).send());
    }

    fn act(&mut self, _: ConnId, _: Event) {}

    fn fire(&mut self, (): ()) {}
}

impl Run {
    /// Starts the resolver of a node.
    pub(super) fn start_resolver(&mut self, process: ProcessId, name: &str) {
        let location = Location { process, address: Recipient::Resolver.address() };
        let make = |seed: &Seed, _| Resolver { io: Io::default(), rng: seed.clone().into_rng() };
        self.world.add_machine(location, &format!("{name}/resolver"), make);
    }
}
