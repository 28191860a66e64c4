//! Configuration keys for the history and the webhook.

use super::Server;
use crate::config::key::{Key, key, list};
use crate::config::value::{append_parsed, flag, parse_duration, split_list};
use crate::config::{ConfigErrors, tls};
use crate::parse::suggest::parse_or_suggest;
use crate::webhook::{self, Receiver};
use pico_core::auth::EndpointPattern;
use pico_core::internal::history::{Cause, Options, WebhookOptions};
use std::path::PathBuf;
use std::time::Duration;

/// The settings of the history and the webhook.
#[derive(Clone, Debug)]
pub(crate) struct History {
    retention: Duration,
    webhook_url: String,
    secret_file: Option<PathBuf>,
    root_cas: Option<PathBuf>,
    webhook: WebhookOptions,
    /// The webhook's receiver, once the settings have been checked.
    pub(crate) receiver: Option<Receiver>,
}

pub(super) const KEYS: &[Key<Server>] = &[
    key("history.retention", "DURATION", "7d")
        .help(
            "How long to keep the history of agents' connections. 0 disables the history, the \
               list of agents and the webhook",
        )
        .set(|s, text| {
            let found = parse_duration(text)?;
            if !found.is_zero() && !(RETENTION_MIN..=RETENTION_MAX).contains(&found) {
                return Err(format!("expected 0, or a duration from 1s to 1y, not {text:?}"));
            }
            s.history.retention = found;
            Ok(())
        }),
    key("webhook.url", "URL", "")
        .help("URL that receives a POST request when an endpoint goes offline or comes back")
        .set(|s, text| {
            s.history.webhook_url = text.into();
            Ok(())
        }),
    key("webhook.secret-file", "FILE", "")
        .security()
        .help(
            "File with the secret that signs the webhook's requests, such as a key from pico \
               keygen",
        )
        .set(|s, text| tls::set_file(&mut s.history.secret_file, text)),
    key("webhook.delay", "DURATION", "30s")
        .help("How long an endpoint must stay offline or online before the change is reported")
        .set(|s, text| {
            let found = parse_duration(text)?;
            if found > DELAY_MAX {
                return Err(format!("expected a duration of at most 1d, not {text:?}"));
            }
            s.history.webhook.delay = found;
            Ok(())
        }),
    list("webhook.endpoints", "PATTERN", "")
        .help("Report only endpoints that match this pattern, such as acme-*")
        .set(|s, text| append_parsed(&mut s.history.webhook.endpoints, text, parse_patterns)),
    list("webhook.ignore-endpoints", "PATTERN", "")
        .help("Do not report endpoints that match this pattern, such as preview-*")
        .set(|s, text| {
            append_parsed(&mut s.history.webhook.ignored_endpoints, text, parse_patterns)
        }),
    list("webhook.ignore-reasons", "REASON", "")
        .help("Do not report outages with this reason, such as shutdown")
        .set(|s, text| append_parsed(&mut s.history.webhook.ignored_reasons, text, parse_reasons)),
    key("webhook.text-only", "true|false", "false")
        .help(
            "Send only the text field, for chats that reject the other fields, such as Mattermost",
        )
        .set(|s, text| flag(text).map(|found| s.history.webhook.is_text_only = found)),
    key("webhook.tls.root-cas", "FILE", "")
        .security()
        .help("PEM file with CAs to trust for webhook.url, in addition to the system's")
        .set(|s, text| tls::set_file(&mut s.history.root_cas, text)),
];

impl History {
    /// Checks the webhook's settings and its files.
    pub(super) fn check_webhook(&mut self, errors: &mut ConfigErrors) {
        if self.webhook_url.is_empty() || errors.concerns("webhook.secret-file") {
            return;
        }
        if self.retention <= self.webhook.delay {
            errors.report(
                "webhook.url",
                "the webhook needs a history.retention that is longer than \
                 webhook.delay",
            );
        }
        let url = errors.ok_or_record(webhook::parse_url(&self.webhook_url));
        let Some(secret_file) = self.secret_file.clone() else {
            return errors.report(
                "webhook.url",
                "requests must be signed; set webhook.secret-file to a file with a \
                 key from pico keygen",
            );
        };
        let open = |url| {
            errors.ok_or_record_all(
                "webhook.",
                Receiver::open(url, secret_file, self.root_cas.clone()),
            )
        };
        self.receiver = url.and_then(open);
    }

    /// Returns the options of the node's history, or `None` if it is disabled.
    pub(crate) fn options(&self) -> Option<Options> {
        let mut options = Options::default();
        options.retention = self.retention;
        options.webhook = self.receiver.is_some().then(|| self.webhook.clone());
        (!self.retention.is_zero()).then_some(options)
    }
}

impl Default for History {
    fn default() -> Self {
        Self {
            retention: Options::default().retention,
            webhook_url: String::new(),
            secret_file: None,
            root_cas: None,
            webhook: WebhookOptions { delay: Duration::from_secs(30), ..WebhookOptions::default() },
            receiver: None,
        }
    }
}

fn parse_patterns(text: &str) -> Result<Vec<EndpointPattern>, String> {
    let invalid = |item| format!("expected an endpoint ID with at most one *, not {item:?}");
    split_list(text).map(|item| EndpointPattern::parse(item).map_err(|_| invalid(item))).collect()
}

fn parse_reasons(text: &str) -> Result<Vec<Cause>, String> {
    let known: Vec<_> = Cause::ALL.iter().map(|cause| (cause.name(), *cause)).collect();
    split_list(text).map(|item| parse_or_suggest(item, &known)).collect()
}

const RETENTION_MIN: Duration = Duration::from_secs(1);
const RETENTION_MAX: Duration = Duration::from_hours(365 * 24);
const DELAY_MAX: Duration = Duration::from_hours(24);
