//! Fetches JWKS documents. Each fetch runs on its own thread, so a slow issuer blocks nothing else.

use super::source::{Location, Remote, Source};
use crate::driver::mail::Post;
use crate::driver::names;
use crate::http_client::{Event, Handle};
use crate::log;
use crate::parse::address::split_tls;
use crate::parse::secret::read_secret_line;
use crate::sys::clock::Clock;
use crate::sys::platform::Platform;
use crate::transport::tls::{Profile, ReloadedConfig};
use http::Method;
use pico_core::Instant;
use pico_core::head::{Fields, RequestHead};
use pico_core::internal::server::{Message, ToVerifier};
use serde_json::Value;
use std::sync::Arc;
use std::thread::Builder;
use std::time::Duration;

/// A callback that starts fetching a source's keys.
pub(crate) type Fetch = Arc<dyn Fn(&Arc<Source>) + Send + Sync>;

/// Returns a [`Fetch`] that runs in the background and notifies the verifier when it finishes.
pub(crate) fn fetcher<P: Platform>(post: Post<Message>) -> Fetch {
    Arc::new(move |source| {
        let Location::Url(remote) = source.at.clone() else { return };
        let (unfetched, source, post) = (source, Arc::clone(source), post.clone());
        let fetch = move || {
            if let Err(why) = keys::<P>(&remote).and_then(|text| source.take(text)) {
                log::keys_unavailable(&remote.url, &why);
                log::flush();
            }
            source.finish_fetch();
            post.to_verifier(ToVerifier::VerifyAgain);
        };
        // If the thread cannot be spawned, mark the fetch as finished so that it can be retried
        // later.
        if Builder::new().name("pico-keys".into()).spawn(fetch).is_err() {
            unfetched.finish_fetch();
        }
    })
}

/// Fetches a source's keys synchronously. Does nothing for a file source.
pub(super) fn fetch_now<P: Platform>(source: &Source) -> Result<(), String> {
    match &source.at {
        Location::Url(remote) => keys::<P>(remote).and_then(|text| source.take(text)),
        Location::File(_) => Ok(()),
    }
}

/// Downloads the JWKS, using OIDC discovery first if configured.
fn keys<P: Platform>(remote: &Remote) -> Result<Vec<u8>, String> {
    if !remote.discover {
        return get::<P>(&remote.url, remote);
    }
    let issuer = &*remote.url;
    let at = format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/'));
    let found = serde_json::from_slice(&get::<P>(&at, remote)?);
    let found: Value = found.map_err(|_| {
        format!("{at}: the OIDC discovery document is not valid JSON; check the rule's issuer")
    })?;
    let text = |name| found.get(name).and_then(Value::as_str);
    if text("issuer") != Some(issuer) {
        return Err(format!(
            "{at}: the issuer in the OIDC discovery document differs from the rule's issuer; they \
             must match exactly"
        ));
    }
    let url = text("jwks_uri").ok_or_else(|| {
        format!("{at}: the OIDC discovery document has no jwks_uri; set keys in the rule")
    })?;
    super::rules::check(url)?;
    get::<P>(url, remote)
}

/// Sends a GET request to `url` and returns the response body.
fn get<P: Platform>(url: &str, remote: &Remote) -> Result<Vec<u8>, String> {
    let ((host, port), path, secure) = split_tls(url, &["http"])?;
    let mut fields = Fields::new();
    fields.push(b"Host", crate::parse::address::format_host_port(&host, port).as_bytes());
    fields.push(b"Accept", b"application/json");
    if let Some(file) = &remote.token_file {
        let token = read_secret_line("keys-token-file", file)?;
        fields.push(b"Authorization", format!("Bearer {token}").as_bytes());
    }
    let tls = if secure {
        let config = ReloadedConfig::open(&remote.tls).map_err(|wrong| wrong.join("; "))?;
        Some(Profile { config, name: remote.tls.name(&host)? })
    } else {
        None
    };
    let places = names::resolve_blocking::<P>(&host, port).map_err(|error| error.to_string())?;
    let mut client = Handle::start::<P>("pico-keys", tls).map_err(|error| error.to_string())?;
    let mut why = "no such host".to_owned();
    // Divide the timeout among the addresses, because the first may be unreachable.
    let share = FETCH_TIMEOUT / u32::try_from(places.len().max(1)).unwrap_or(u32::MAX);
    for place in places {
        let path = if path.is_empty() { "/" } else { path };
        let head = RequestHead::new(Method::GET, path.as_bytes(), fields.clone());
        let exchange = client.send(place, head, None);
        match read_response(&client, exchange, share) {
            Ok(body) => return Ok(body),
            Err(found) => why = found,
        }
    }
    Err(format!("{url}: {why}"))
}

fn read_response(client: &Handle, exchange: u64, timeout: Duration) -> Result<Vec<u8>, String> {
    let (mut body, clock) = (Vec::new(), Clock::start());
    loop {
        match client.recv_timeout(timeout.saturating_sub(clock.now() - Instant::ZERO)) {
            None => return Err("timed out waiting for a response".into()),
            Some((of, _)) if of != exchange => {}
            Some((_, Event::Response(head))) if head.status.as_u16() != 200 => {
                return Err(format!("expected status 200, received {}", head.status.as_u16()));
            }
            Some((_, Event::Response(_) | Event::Trailers(_))) => {}
            Some((_, Event::Data(bytes))) if body.len() + bytes.len() > KEYS_MAX => {
                return Err("the response is larger than the limit of 1 MiB".into());
            }
            Some((_, Event::Data(bytes))) => body.extend_from_slice(&bytes),
            Some((_, Event::End)) => return Ok(body),
            Some((_, Event::Failed(reason))) => return Err(reason.to_string()),
            Some((_, Event::Unreachable(fault))) => return Err(fault.to_string()),
        }
    }
}

/// Timeout for a complete response, shared by all of the host's addresses.
const FETCH_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum size of a JWKS or discovery document, in bytes.
const KEYS_MAX: usize = 1 << 20;
