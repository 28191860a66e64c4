//! The receiver of the webhook, in a case whose nodes keep a history.

use super::Run;
use crate::kernel::{Location, MachineId, ProcessId};
use core::time::Duration;
use pico_core::Instant;
use pico_core::host::{self, App, Event, Io, Raw};
use pico_core::id::ConnId;
use pico_core::internal::history::{Delivery, Input, Options, Outcome, WebhookOptions};
use pico_core::internal::host::Recipient;
use pico_core::internal::server::ToControlPlane;
use pico_core::node::{DriverRequest, Message};
use pico_core::seed::fnv1a;
use std::collections::VecDeque;

/// An attempt to deliver an event, as the receiver saw it.
#[derive(Clone, Debug)]
pub struct Attempt {
    /// When the request arrived.
    pub at: Instant,
    /// The control plane that sent the request.
    pub machine: MachineId,
    /// The request.
    pub delivery: Delivery,
    /// Whether the receiver accepted the event.
    pub is_accepted: bool,
}

/// How long a change must last before the webhook reports it.
pub const WEBHOOK_DELAY: Duration = Duration::from_secs(10);

pub(super) fn options() -> Options {
    let mut options = Options::default();
    options.webhook = Some(WebhookOptions { delay: WEBHOOK_DELAY, ..WebhookOptions::default() });
    options
}

/// The requests that a node has handed to its driver and that the receiver has not seen yet.
#[derive(Default)]
struct Outgoing(Io<Self>, VecDeque<Delivery>);

impl App for Outgoing {
    type Machine = Raw;
    type Own = ();
    type Key = ();
    type Letter = Message;

    fn io(&self) -> &Io<Self> {
        &self.0
    }

    fn io_mut(&mut self) -> &mut Io<Self> {
        &mut self.0
    }

    fn react(&mut self, input: host::Input<Message>) {
        if let host::Input::Letter(Message::Driver(DriverRequest::Webhook(delivery))) = input {
            self.1.push_back(*delivery);
        }
    }

    fn act(&mut self, _: ConnId, _: Event) {}
}

impl Run {
    /// Starts the sender of the webhook for the control plane `node`.
    pub(super) fn start_webhook(&mut self, process: ProcessId, name: &str, node: MachineId) {
        let location = Location { process, address: Recipient::Webhook.address() };
        let sender = self
            .world
            .add_machine(location, &format!("{name}/webhook"), |_, _| Outgoing::default());
        self.webhook_senders.push((node, sender));
    }

    /// Returns all attempts to deliver an event so far.
    pub fn webhook_attempts(&self) -> &[Attempt] {
        &self.webhook_attempts
    }

    /// Answers the pending requests of all nodes. Until a minute after `heal`, the receiver rejects
    /// a third of them, and its response to another third is lost.
    pub(super) fn receive_webhooks(&mut self) {
        let instances = &self.instances;
        self.webhook_senders
            .retain(|(node, _)| instances.owner_of(*node).is_some_and(super::Instance::is_alive));
        for &(machine, sender) in &self.webhook_senders {
            while let Some(delivery) = self.world.host_mut::<Outgoing>(sender).1.pop_front() {
                let (at, endpoint) = (self.world.now(), delivery.endpoint.clone());
                let is_reliable = at > super::at(self.case.heal) + Duration::from_mins(1);
                let random = fnv1a(format!("{} {at:?}", delivery.id).as_bytes()) % 3;
                let outcome = if is_reliable { 2 } else { random };
                self.webhook_attempts.push(Attempt {
                    at,
                    machine,
                    delivery,
                    is_accepted: outcome > 0,
                });
                let outcome = match outcome {
                    0 => Outcome::Throttled,
                    1 => Outcome::Failed,
                    _ => Outcome::Accepted,
                };
                let result = Box::new(Input::Delivered(endpoint, outcome));
                self.world.send(machine, Message::ControlPlane(ToControlPlane::History(result)));
            }
        }
    }
}
