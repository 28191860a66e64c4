//! Connects a running node to its provider.

use super::metadata::Metadata;
use super::pool::Pool;
use super::requests::{Error, Requests};
use super::{Provider, TIMEOUT};
use crate::driver::mail::Mailboxes;
use crate::http_client::Client;
use crate::log;
use crate::sys::clock::Clock;
use crate::sys::platform::Platform;
use crate::sys::thread::{lock, spawn};
use pico_core::internal::login::{CodeExchange, Failure, Identity};
use pico_core::internal::server::{ToControlPlane, ToWorker};
use pico_core::node::Message;
use std::io;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// Keeps a node's login settings current, and redeems its authorization codes. No method waits for
/// the provider. Dropping the service ends discovery.
pub(crate) struct Service {
    shared: Arc<Shared>,
    pool: Pool,
    _discovery: Sender<()>,
}

struct Shared {
    provider: Arc<Provider>,
    /// The result of the last successful discovery.
    metadata: Mutex<Option<Arc<Metadata>>>,
    mailboxes: Mailboxes<Message>,
    new_client: fn() -> Client,
}

impl Service {
    /// Starts discovery in the background.
    pub(crate) fn start<P: Platform>(
        provider: Arc<Provider>,
        mailboxes: Mailboxes<Message>,
    ) -> io::Result<Arc<Self>> {
        let metadata = Mutex::default();
        let new_client = Client::new::<P>;
        let shared = Arc::new(Shared { provider, metadata, mailboxes, new_client });
        let discovering = Arc::clone(&shared);
        let (running, stopped) = channel();
        spawn("pico-discovery", move || discovering.run_discovery(&stopped))?;
        Ok(Arc::new(Self { shared, pool: Pool::default(), _discovery: running }))
    }

    /// Starts to redeem a code. The worker that asked receives the result.
    pub(crate) fn redeem_code(&self, redemption: Box<CodeExchange>) {
        let shared = Arc::clone(&self.shared);
        let clock = Clock::start();
        let deadline = clock.now() + TIMEOUT;
        let worker = redemption.worker;
        let id = redemption.id;
        let reply = move |shared: &Shared, result: Result<Identity, Error>| {
            let result = result.map_err(|error| report_failure(&error));
            shared.mailboxes.send_to_worker(worker, ToWorker::CodeRedeemed(id, Box::new(result)));
        };
        let job = Box::new(move |client: &mut Client| {
            reply(&shared, shared.redeem_code(client, &redemption, deadline.since(clock.now())));
            log::flush();
        });
        if !self.pool.submit(job, || self.shared.client()) {
            reply(&self.shared, Err(overloaded()));
        }
    }

    /// Applies changes of the secret file. Returns `true` if the file is invalid.
    pub(crate) fn reload_if_changed(&self) -> bool {
        let key = "login.client-secret-file";
        let kept = "the previous secrets remain in use";
        let apply = |_| {
            self.shared.publish_settings(None);
            log::file_reloaded(key, None);
        };
        self.shared.provider.secret_file.poll(apply, |why| log::file_unusable(key, kept, why))
    }
}

impl Shared {
    /// Repeats discovery, with exponential backoff after a failure, until `stopped` is closed.
    fn run_discovery(&self, stopped: &Receiver<()>) {
        let mut client = self.client();
        let mut backoff = RETRY_MIN;
        let issuer = &self.provider.issuer;
        let mut last = None;
        loop {
            let found = self.provider.discover(&mut Requests::new(&mut client, TIMEOUT));
            let outcome = found.map(|metadata| self.publish_settings(Some(metadata)));
            match &outcome {
                _ if last.as_ref() == Some(&outcome) => {}
                Ok(()) => log::login::provider_ready(issuer),
                Err(why) => log::login::discovery_failed(issuer, &why.to_string()),
            }
            log::flush();
            let delay = if outcome.is_ok() { REFRESH_INTERVAL } else { backoff };
            backoff = if outcome.is_ok() { RETRY_MIN } else { RETRY_MAX.min(backoff * 2) };
            last = Some(outcome);
            if stopped.recv_timeout(delay) != Err(RecvTimeoutError::Timeout) {
                return;
            }
        }
    }

    /// Sends the current settings to the control plane, after storing `new` if there is one.
    fn publish_settings(&self, new: Option<Metadata>) {
        // The lock keeps an older secret or older metadata from being sent last.
        let mut metadata = lock(&self.metadata);
        *metadata = new.map(Arc::new).or_else(|| metadata.take());
        self.mailboxes.send_to_control_plane(ToControlPlane::Login(Arc::new(
            self.provider.settings(metadata.as_deref()),
        )));
    }

    fn redeem_code(
        &self,
        client: &mut Client,
        redemption: &CodeExchange,
        timeout: Duration,
    ) -> Result<Identity, Error> {
        if timeout.is_zero() {
            return Err(overloaded());
        }
        let requests = &mut Requests::new(client, timeout);
        let known = lock(&self.metadata).clone();
        // The login may have started on a node whose discovery has succeeded.
        let metadata = known.map_or_else(|| self.provider.discover(requests).map(Arc::new), Ok)?;
        self.provider.redeem_code(requests, &metadata, redemption)
    }

    fn client(&self) -> Client {
        let mut client = (self.new_client)();
        client.tls = self.provider.tls.clone();
        client
    }
}

/// Logs the cause of a failed login, and returns the part that the browser may see.
fn report_failure(error: &Error) -> Failure {
    let failure = match error {
        Error::CodeRejected(why) => {
            log::login::code_rejected(why);
            return Failure::Rejected;
        }
        Error::Unavailable(_) => Failure::Unavailable,
        Error::ClientRejected(_) | Error::Refused { .. } | Error::Invalid(_) => Failure::Invalid,
    };
    log::login::failed(&error.to_string(), error.remedy());
    failure
}

fn overloaded() -> Error {
    Error::Unavailable("too many logins are waiting for the provider".into())
}

const RETRY_MIN: Duration = Duration::from_millis(500);
const RETRY_MAX: Duration = Duration::from_secs(30);
/// How long a signing key that the provider has withdrawn can remain in use.
const REFRESH_INTERVAL: Duration = Duration::from_hours(1);
