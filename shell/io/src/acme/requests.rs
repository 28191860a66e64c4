//! HTTPS requests to the CA.

use crate::http_client::{self, Client, Error, Url};
use crate::sys::platform::Platform;
use crate::sys::thread::lock;
use pico_core::host::Fault;
use pico_core::internal::acme::{Request, Response};
use pico_core::log_event::TlsError;
use std::path::PathBuf;
use std::sync::Mutex;
use std::time::Duration;

/// Sends requests from any number of threads.
pub(crate) struct Requests {
    root_cas: Option<PathBuf>,
    new_client: fn() -> Client,
    /// A client between requests, kept because it has loaded the system's CAs.
    idle_client: Mutex<Option<Client>>,
}

impl Requests {
    /// Creates a sender that trusts `root_cas` in addition to the system's CAs.
    pub(crate) fn new<P: Platform>(root_cas: Option<PathBuf>) -> Self {
        Self { root_cas, new_client: Client::new::<P>, idle_client: Mutex::default() }
    }

    /// Sends a request and waits for the response, whatever its status.
    pub(crate) fn send(&self, request: Request) -> Result<Response, String> {
        let url = Url::parse(&request.url).map_err(|why| format!("invalid URL: {why}"))?;
        if !url.to_string().starts_with("https://") {
            return Err("ACME requires an https:// URL".into());
        }
        let mut outgoing =
            http_client::Request::new(request.method, url).header("Accept-Encoding", "identity")?;
        if let Some(body) = request.body {
            outgoing = outgoing.header("Content-Type", "application/jose+json")?.body(body);
        }
        let idle = lock(&self.idle_client).take();
        let mut client = idle.unwrap_or_else(self.new_client);
        client.timeout = TIMEOUT;
        client.redirects_max = 0;
        client.tls.root_cas.clone_from(&self.root_cas);
        let result = client.send(outgoing);
        *lock(&self.idle_client) = Some(client);
        let http_client::Response { head, body } =
            result.map_err(|error| describe_error(&error))?;
        let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
        let headers = head.fields.iter().map(|(name, value)| (text(name), text(value))).collect();
        Ok(Response { status: head.status.as_u16(), headers, body: body.into() })
    }
}

fn describe_error(error: &Error) -> String {
    if let Error::Connect(Fault::Tls(TlsError::UnknownIssuer)) = error {
        return format!("{error}; if the CA is private, set acme.root-cas");
    }
    error.to_string()
}

/// The timeout of a request. It is shorter than the ACME client's own, which cannot name a cause.
const TIMEOUT: Duration = Duration::from_secs(30);
