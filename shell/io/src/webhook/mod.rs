//! Signs and sends the webhook's requests. The control plane decides what to send and when to
//! retry.

use crate::http_client::{Client, Error, Request, Url};
use crate::log;
use crate::parse::config_error::ConfigError;
use crate::parse::secret::read_secret_line;
use crate::sys::clock::Clock;
use crate::sys::platform::Platform;
use crate::sys::thread::{lock, spawn};
use crate::transport::tls::{ClientTls, ReloadedConfig};
use aws_lc_rs::hmac;
use data_encoding::{BASE64, BASE64_NOPAD};
use http::{Method, StatusCode};
use pico_core::internal::history::{Delivery, Outcome};
use pico_core::routing::EndpointId;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, Sender};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// The server that receives the webhook.
#[derive(Clone, Debug)]
pub(crate) struct Receiver {
    url: Url,
    secret_file: PathBuf,
    tls: ClientTls,
}

/// Parses `webhook.url`. The error does not repeat the URL, which can contain a secret.
pub(crate) fn parse_url(text: &str) -> Result<Url, ConfigError> {
    let has_scheme =
        ["http://", "https://"].iter().any(|scheme| text.to_lowercase().starts_with(scheme));
    Url::parse(text).ok().filter(|_| has_scheme).ok_or_else(|| {
        let why = "expected an http:// or https:// URL without a username, spaces or non-ASCII characters";
ConfigError::new("webhook.url", why)
    })
}

impl Receiver {
    /// Checks that the secret and the CAs can be read. The errors' keys are relative to `webhook`.
    pub(crate) fn open(
        url: Url,
        secret_file: PathBuf,
        root_cas: Option<PathBuf>,
    ) -> Result<Self, Vec<ConfigError>> {
        read_secret(&secret_file).map_err(|why| vec![ConfigError::complete("secret-file", why)])?;
        let tls = ClientTls { root_cas, ..ClientTls::default() };
        if tls.root_cas.is_some() {
            ReloadedConfig::open(&tls).map_err(|wrong| {
                wrong.into_iter().map(|error| error.in_section("tls.")).collect::<Vec<_>>()
            })?;
        }
        Ok(Self { url, secret_file, tls })
    }

    /// Starts the threads that send requests, which end when the returned channel is dropped. They
    /// call `report` with the outcome of each delivery.
    ///
    /// The channel needs no limit, because the control plane limits the deliveries in flight.
    pub(crate) fn start<P: Platform>(
        &self,
        report: impl Fn(EndpointId, Outcome) + Clone + Send + 'static,
    ) -> io::Result<Sender<Delivery>> {
        let (sender, deliveries) = mpsc::channel::<Delivery>();
        let deliveries = Arc::new(Mutex::new(deliveries));
        for _ in 0..Delivery::CONCURRENCY {
            let receiver = self.clone();
            let report = report.clone();
            let deliveries = Arc::clone(&deliveries);
            let next = move || lock(&deliveries).recv().ok();
            spawn("pico-webhook", move || {
                let mut client = Client::new::<P>();
                client.tls = receiver.tls.clone();
                client.redirects_max = 0;
                client.connect_timeout = CONNECT_TIMEOUT;
                while let Some(delivery) = next() {
                    let result = receiver.send(&mut client, &delivery);
                    let outcome = result.as_ref().err().map_or(Outcome::Accepted, |error| error.0);
                    log::webhook::delivery_attempted(&delivery, &result.map_err(|(_, why)| why));
                    report(delivery.endpoint, outcome);
                }
            })?;
        }
        Ok(sender)
    }

    fn send(&self, client: &mut Client, delivery: &Delivery) -> Result<(), (Outcome, String)> {
        let request = self.request(delivery).map_err(|why| (Outcome::NotSent, why))?;
        let response = client.send(request).map_err(|why| {
            let is_unsent = matches!(why, Error::Tls(_) | Error::Io(_) | Error::Connect(_));
            (if is_unsent { Outcome::NotSent } else { Outcome::Failed }, why.to_string())
        })?;
        let status = response.head.status;
        if delivery.is_probe || status.is_success() {
            return Ok(());
        }
        let is_throttled = status == StatusCode::TOO_MANY_REQUESTS;
        let outcome = if is_throttled { Outcome::Throttled } else { Outcome::Failed };
        Err((outcome, format!("expected a 2xx status, received {}", status.as_u16())))
    }

    fn request(&self, delivery: &Delivery) -> Result<Request, String> {
        // The file is read each time, so that the secret can be rotated without a restart.
        let secret = read_secret(&self.secret_file)?;
        let timestamp = Clock::unix_now().saturating_add_signed(delivery.clock_correction);
        if delivery.is_probe {
            return Ok(Request::new(Method::OPTIONS, self.url.clone()));
        }
        let request = Request::new(Method::POST, self.url.clone())
            .header("Content-Type", "application/json")?
            .header("webhook-id", &delivery.id)?
            .header("webhook-timestamp", &timestamp.to_string())?
            .header("webhook-signature", &sign(&secret, &delivery.id, timestamp, &delivery.body))?;
        Ok(request.body(&*delivery.body))
    }
}

fn read_secret(file: &Path) -> Result<Vec<u8>, String> {
    let line = read_secret_line("webhook.secret-file", file)?;
    let text = line.strip_prefix("whsec_").unwrap_or(&line).trim_end_matches('=');
    let secret = BASE64_NOPAD.decode(text.as_bytes()).ok();
    secret.filter(|secret| secret.len() >= SECRET_MIN).ok_or_else(|| {
        format!(
            "webhook.secret-file: expected at least {SECRET_MIN} bytes in base64 in {}; create a \
             secret with pico keygen",
            file.display()
        )
    })
}

/// Returns the value of the `webhook-signature` header, as Standard Webhooks defines it.
fn sign(secret: &[u8], id: &str, timestamp: u64, body: &str) -> String {
    let key = hmac::Key::new(hmac::HMAC_SHA256, secret);
    let tag = hmac::sign(&key, format!("{id}.{timestamp}.{body}").as_bytes());
    format!("v1,{}", BASE64.encode(tag.as_ref()))
}

/// Less than the timeout of a request, so that a failure to connect is recognized as such.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// The minimum length of a secret, in bytes.
const SECRET_MIN: usize = 24;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_signature_matches_the_vector_in_the_specification() {
        let secret = BASE64.decode(b"MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw").unwrap();
        let id = "msg_p5jXN8AQM9LWM0D4loKWxJek";
        let body = r#"{"test": 2432232314}"#;
        let expected = "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE=";
        assert_eq!(sign(&secret, id, 1_614_265_330, body), expected);
    }
}
