//! Connects the workers of a node or an agent to the threads that compute password hashes.

use crate::auth::passwords::Hasher;
use crate::driver::mail::Post;
use crate::sys::clock::Clock;
use pico_core::host::Address;
use pico_core::id::WorkerId;
use pico_core::internal::agent;
use pico_core::internal::server::{Message, ToVerifier, ToWorker};

/// Returns mailboxes that answer the password checks of a node's workers.
pub(super) fn for_node(post: Post<Message>, clock: Clock, workers: u16) -> Post<Message> {
    let replies = post.clone();
    let hasher = Hasher::new(clock, move |result| {
        for worker in (0..workers).map(WorkerId) {
            replies.to_worker(worker, ToWorker::PasswordChecked(result));
        }
    });
    post.intercepting(move |message| {
        let Message::Verifier(ToVerifier::CheckPassword(check)) = message else {
            return Some(message);
        };
        hasher.submit(*check);
        None
    })
}

/// Returns mailboxes that answer the password checks of an agent's workers.
pub(super) fn for_agent(
    post: Post<agent::Message>,
    clock: Clock,
    workers: u16,
) -> Post<agent::Message> {
    let replies = post.clone();
    let hasher = Hasher::new(clock, move |result| {
        for worker in (0..workers).map(WorkerId) {
            replies.send(Address::Worker(worker), agent::Message::PasswordChecked(result));
        }
    });
    post.intercepting(move |message| {
        let agent::Message::CheckPassword(check) = message else { return Some(message) };
        hasher.submit(*check);
        None
    })
}
