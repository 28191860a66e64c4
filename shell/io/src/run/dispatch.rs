//! Delivers the messages of state machines to the threads that perform slow work for them.

use super::{acme, domain_lookup};
use crate::auth::passwords::Hasher;
use crate::driver::mail::Mailboxes;
use crate::login;
use crate::state::StorageHandle;
use crate::sys::clock::Clock;
use crate::transport::stream::preface::Passthrough;
use pico_core::agent;
use pico_core::host::Address;
use pico_core::id::WorkerId;
use pico_core::internal::history::Delivery;
use pico_core::internal::server::ToWorker;
use pico_core::node::{DriverRequest, Message};
use std::sync::Arc;
use std::sync::mpsc::Sender;

/// The recipients of a node's [`DriverRequest`] messages. A node sends nothing to those that it lacks.
pub(super) struct Recipients {
    pub(super) storage: Option<StorageHandle>,
    pub(super) acme: Option<Sender<acme::Event>>,
    pub(super) webhook: Option<Sender<Delivery>>,
    pub(super) login: Option<Arc<login::Service>>,
    pub(super) passthrough: Arc<Passthrough>,
}

/// Returns the mailboxes for the state machines of a node.
pub(super) fn for_node(
    mailboxes: Mailboxes<Message>,
    clock: Clock,
    to: Recipients,
) -> Mailboxes<Message> {
    let replies = mailboxes.clone();
    let answers = mailboxes.clone();
    let hasher = Hasher::new(clock, move |result| {
        replies.send_to_workers(Message::Worker(ToWorker::PasswordChecked(result)));
    });
    mailboxes.with_dispatch(move |message| {
        let Message::Driver(message) = message else { return message.report_misaddressed() };
        match (message, &to) {
            (DriverRequest::Store(batch), Recipients { storage: Some(to), .. }) => to.write(batch),
            (DriverRequest::Acme(message), Recipients { acme: Some(to), .. }) => {
                // Sending fails only after the client has stopped.
                _ = to.send(acme::Event::Node(message));
            }
            (DriverRequest::Webhook(delivery), Recipients { webhook: Some(to), .. }) => {
                // Sending fails only if all of the webhook's threads have panicked.
                _ = to.send(*delivery);
            }
            (DriverRequest::LookUpDomain(lookup), _) => {
                domain_lookup::start(*lookup, answers.clone());
            }
            (DriverRequest::CheckPassword(check), _) => hasher.submit(*check),
            (DriverRequest::RedeemCode(code), Recipients { login: Some(to), .. }) => {
                to.redeem_code(code);
            }
            (DriverRequest::LogLogin(notice), _) => crate::log::login::event(&notice),
            (DriverRequest::PassthroughRules(snapshot), _) => {
                to.passthrough.set_rules(&snapshot.rules);
            }
            (message, _) => Message::Driver(message).report_misaddressed(),
        }
    })
}

/// Returns the mailboxes for the workers of an agent.
pub(super) fn for_agent(
    mailboxes: Mailboxes<agent::Message>,
    clock: Clock,
    workers: u16,
) -> Mailboxes<agent::Message> {
    let replies = mailboxes.clone();
    let hasher = Hasher::new(clock, move |result| {
        // An agent with few listeners starts fewer workers than it has mailboxes.
        for worker in (0..workers).map(WorkerId) {
            replies.send(Address::Worker(worker), agent::Message::PasswordChecked(result));
        }
    });
    mailboxes.with_dispatch(move |message| {
        if let agent::Message::CheckPassword(check) = message {
            hasher.submit(*check);
        }
    })
}
