//! Fetches JWKS documents. Each fetch runs on its own thread, so a slow issuer blocks nothing else.

use super::source::{KeySource, Location, Remote};
use crate::driver::mail::Mailboxes;
use crate::http_client::{Client, Request, Url};
use crate::log;
use crate::parse::secret::read_secret_line;
use crate::parse::text::decode_json;
use crate::sys::platform::Platform;
use crate::sys::thread::spawn;
use http::Method;
use pico_core::internal::server::ToVerifier;
use pico_core::node::Message;
use serde_json::Value;
use std::sync::Arc;

/// A callback that starts fetching a source's keys.
pub(crate) type FetchCallback = Arc<dyn Fn(&Arc<KeySource>) + Send + Sync>;

/// Returns a [`FetchCallback`] that runs in the background and notifies the verifier when it
/// finishes.
pub(crate) fn fetcher<P: Platform>(mailboxes: Mailboxes<Message>) -> FetchCallback {
    Arc::new(move |source| {
        let Location::Url(remote) = source.location.clone() else { return };
        let unfetched = source;
        let source = Arc::clone(source);
        let mailboxes = mailboxes.clone();
        let fetch = move || {
            if let Err(why) =
                download_jwks(Client::new::<P>(), &remote).and_then(|text| source.store_keys(text))
            {
                log::keys_unavailable(&remote.url, &why);
                log::flush();
            }
            source.finish_fetch();
            mailboxes.send_to_verifier(ToVerifier::VerifyAgain);
        };
        // If the thread cannot be spawned, mark the fetch as finished so that it can be retried
        // later.
        if spawn("pico-keys", fetch).is_err() {
            unfetched.finish_fetch();
        }
    })
}

/// Fetches a source's keys synchronously. Does nothing for a file source.
pub(super) fn fetch_now<P: Platform>(source: &KeySource) -> Result<(), String> {
    match &source.location {
        Location::Url(remote) => {
            download_jwks(Client::new::<P>(), remote).and_then(|text| source.store_keys(text))
        }
        Location::File(_) => Ok(()),
    }
}

/// Downloads the JWKS, using OIDC discovery first if configured.
fn download_jwks(mut client: Client, remote: &Remote) -> Result<Vec<u8>, String> {
    client.tls = remote.tls.clone();
    if !remote.discover {
        return get(&mut client, &remote.url, remote);
    }
    let issuer = &*remote.url;
    let at = format!("{}/.well-known/openid-configuration", issuer.trim_end_matches('/'));
    let found = decode_json(&get(&mut client, &at, remote)?);
    let found: Value = found.ok_or_else(|| {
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
    super::rules::check_key_url(url)?;
    get(&mut client, url, remote)
}

/// Sends a GET request to `url` and returns the response body.
fn get(client: &mut Client, url: &str, remote: &Remote) -> Result<Vec<u8>, String> {
    let request = Request::new(Method::GET, Url::parse(url)?).header("Accept", ACCEPT)?;
    // Without this header, a server may compress the response (RFC 9110, section 12.5.3).
    let mut request = request.header("Accept-Encoding", "identity")?;
    if let Some(file) = &remote.token_file {
        let token = read_secret_line("keys-token-file", file)?;
        request = request.header("Authorization", &format!("Bearer {token}"))?;
    }
    let response = client.send(request).map_err(|why| format!("{url}: {why}"))?;
    match response.head.status.as_u16() {
        200 => Ok(response.body),
        status @ (401 | 403) => Err(format!(
            "{url}: expected status 200, received {status}; set keys-token-file to a token that may \
             read this URL"
        )),
        status => Err(format!("{url}: expected status 200, received {status}")),
    }
}

/// Kubernetes serves its keys only as `application/jwk-set+json` (RFC 7517, section 8.5.1).
const ACCEPT: &str = "application/json, application/jwk-set+json, */*;q=0.1";
