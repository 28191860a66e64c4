//! The receiver of the webhook, in a case whose nodes keep a history.

use super::Run;
use crate::case::Role;
use crate::kernel::SeatId;
use core::time::Duration;
use pico_core::Instant;
use pico_core::internal::history::{Delivery, Input, Options, Outcome};
use pico_core::internal::server::{Message, Node, ToNode};
use pico_core::seed::fnv1a;

/// An attempt to deliver an event, as the receiver saw it.
#[derive(Clone, Debug)]
pub struct Attempt {
    /// When the request arrived.
    pub at: Instant,
    /// The control plane that sent the request.
    pub seat: SeatId,
    /// The request.
    pub delivery: Delivery,
    /// Whether the receiver accepted the event.
    pub is_accepted: bool,
}

/// How long a change must last before the webhook reports it.
pub const WEBHOOK_DELAY: Duration = Duration::from_secs(10);

pub(super) fn options() -> Options {
    let mut options = Options::default();
    options.webhook_delay = Some(WEBHOOK_DELAY);
    options
}

impl Run {
    /// Returns all attempts to deliver an event so far.
    pub fn webhook_attempts(&self) -> &[Attempt] {
        &self.webhook_attempts
    }

    /// Answers the pending requests of all nodes. The receiver rejects a third of them, and its
    /// response to another third is lost.
    pub(super) fn receive_webhooks(&mut self) {
        if !self.case.shape.history || self.case.shape.gossip_only {
            return;
        }
        let nodes = self.cast.of(Role::Node).filter(|life| life.is_alive());
        for seat in nodes.map(|life| life.seats[0]).collect::<Vec<_>>() {
            while let Some(delivery) = self.world.host_mut::<Node>(seat).poll_delivery() {
                let (at, endpoint) = (self.world.now(), delivery.endpoint.clone());
                let outcome = fnv1a(format!("{} {at:?}", delivery.id).as_bytes()) % 3;
                self.webhook_attempts.push(Attempt {
                    at,
                    seat,
                    delivery,
                    is_accepted: outcome > 0,
                });
                let outcome = if outcome == 2 { Outcome::Accepted } else { Outcome::Failed };
                let result = Box::new(Input::Delivered(endpoint, outcome));
                self.world.tell(seat, Message::Node(ToNode::History(result)));
            }
        }
    }
}
