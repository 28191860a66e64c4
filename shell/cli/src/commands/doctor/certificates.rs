//! The check of the server's certificates, through `/status/certificates` and TLS handshakes.

use super::context::Context;
use super::dns::Resolver;
use super::origin::Origin;
use super::probe::ACCESS_DENIED_ALERT;
use super::target::TargetServer;
use super::{Outcome, Problem, caa, cluster, join_with_commas};
use crate::commands::admin::Session;
use crate::commands::cert::shell_quote_path;
use crate::commands::local_node::{CA_FILE_NAME, LocalNode};
use pico_core::host::Fault;
use pico_core::internal::certificates::{Page, Row};
use pico_core::log_event::TlsError;
use pico_io::http_client::Error;
use pico_io::log::outage::CERTIFICATE_REQUIRED;
use pico_io::log::tls::last_outbound_rejection;
use pico_io::sys::clock::Clock;
use std::collections::BTreeSet;

/// Checks that every address presents a valid certificate for every name, and that no renewal
/// is failing.
pub(super) fn check(cx: &mut Context) -> Result<Outcome, Problem> {
    let all = cx.admin.as_mut().map(fetch).unwrap_or_default();
    let (known, custom): (Vec<_>, _) =
        all.into_iter().partition(|row| is_server_certificate(cx, row));
    if custom.is_empty() && known.iter().all(|row| row.file.is_some()) {
        let files = known.iter().filter(|row| row.ports.iter().any(|port| port == "proxy"));
        cx.custom_domains.names_in_files = files.flat_map(|row| row.names.clone()).collect();
    }
    cx.custom_domains.certificates = custom;
    let mut problems = Vec::new();
    for row in &known {
        let Some(problem) = certificate_problem(row, &cx.resolver) else { continue };
        let problem =
            problem.caused_by(cx.path_diagnostics().explain_order_failure(row, &cx.resolver));
        problems.push(match (&mut cx.admin, cx.target.node()) {
            (Some(admin), Some(node)) if row.file.is_none() => {
                cluster::add_join_failure_cause(problem, admin, &node.server, &cx.resolver)
            }
            _ => problem,
        });
    }
    Problem::all(problems)?;
    let mut problems = Vec::new();
    let mut names = BTreeSet::new();
    for origin in cx.origins.clone().into_iter().filter(|origin| origin.uses_tls) {
        let each = origin.addresses.iter().map(|ip| vec![*ip]);
        // Behind a proxy, the addresses are unknown.
        for addresses in each.chain(origin.addresses.is_empty().then(Vec::new)) {
            // A request for the test endpoint before it is online would show in `pico status`.
            let prefix = if origin.record_name.starts_with("*.") { "x" } else { "" };
            let origin =
                Origin { addresses, host: format!("{prefix}{}", origin.host), ..origin.clone() };
            let Err(error) = cx.requester.probe(&origin) else { continue };
            if cx.target.tls.cert.is_some() || !requires_mtls(&error) {
                let problem = handshake_problem(&cx.target, &origin, &error);
                problems.push(
                    problem.caused_by(cx.path_diagnostics().explain_request_failure(&origin)),
                );
                break;
            }
            cx.lacks_client_certificate = true;
        }
        names.insert(origin.record_name);
    }
    Problem::all(problems)?;
    if names.is_empty() {
        return Ok(Outcome::Skipped("the server does not use TLS".into()));
    }
    let tested = known.iter().filter(|row| row.names.iter().any(|name| names.contains(name)));
    let expiry = tested.filter_map(|row| row.not_after).min().and_then(Clock::utc);
    let expiry = expiry.map(|at| format!(", until {at}")).unwrap_or_default();
    Ok(Outcome::Passed(format!("valid for {}{expiry}", join_with_commas(&names))))
}

/// Returns `false` for the automatic certificate of a custom domain.
pub(super) fn is_server_certificate(cx: &Context, row: &Row) -> bool {
    let mut domains = cx.target.node().into_iter().flat_map(LocalNode::acme_domains);
    row.file.is_some()
        || cx.origins.iter().any(|origin| origin.record_name == row.name)
        || domains.any(|name| name.eq_ignore_ascii_case(&row.name))
}

/// Returns the node's certificates, or none if the admin port does not list them.
pub(super) fn fetch(admin: &mut Session) -> Vec<Row> {
    let text = admin.get("/status/certificates?limit=1000").unwrap_or_default();
    let page: Page = serde_json::from_slice(text.as_bytes()).unwrap_or_default();
    page.certificates.into_iter().map(|entry| entry.row).collect()
}

/// Describes a certificate that is not valid, or whose last order failed.
pub(super) fn certificate_problem(row: &Row, resolver: &Resolver) -> Option<Problem> {
    let Row { name, state, .. } = row;
    let next = match (&row.ordering_node, row.next_attempt.and_then(Clock::utc)) {
        (Some(node), _) => format!("; {node} is ordering it now"),
        (None, Some(at)) => format!("; the next attempt is at {at}"),
        (None, None) => String::new(),
    };
    let retry = format!("Then run pico cert renew {}", shell_quote_path(name.as_ref()));
    Some(match (state.as_str(), &row.last_error) {
        ("valid", _) => return None,
        (_, Some(error)) if caa::is_caa_error(error) => Problem::new(
            format!("the CAA check for {name} failed at the CA: {error}{next}"),
            format!("{}. {retry}", caa::rejection_fix(name, resolver)),
        ),
        (_, Some(error)) => Problem::new(
            format!("ordering the certificate for {name} failed: {error}{next}"),
            format!(
                "if validation failed, {}; if the CA is unreachable, check outbound HTTPS, \
                 acme.directory and acme.root-cas. {retry}",
                validation_fix(row)
            ),
        ),
        ("pending", None) => Problem::new(
            format!("the certificate for {name} has not been issued yet{next}"),
            "wait for the order, and then check pico status certificates",
        ),
        (_, None) => Problem::new(
            format!("the certificate for {name} is {state}{next}"),
            "renew the certificate",
        ),
    })
}

fn validation_fix(Row { name, challenge, .. }: &Row) -> String {
    if challenge.as_deref() == Some("http-01") {
        return format!(
            "check that every A and AAAA record of {name} leads to a node whose port 80 is open to \
             the internet"
        );
    }
    format!(
        "check that _acme-challenge.{} is delegated to nodes whose port 53 (UDP and TCP) is open \
         to the internet, or that acme.dns.command creates its TXT record",
        name.trim_start_matches("*.")
    )
}

/// Returns whether the server requires a client certificate. It sends that alert only after the
/// client has accepted the server's certificate.
pub(super) const fn requires_mtls(error: &Error) -> bool {
    let (Error::Connect(fault) | Error::Transport(fault)) = error else { return false };
    matches!(fault, Fault::Tls(TlsError::Refused(CERTIFICATE_REQUIRED)))
}

/// Explains a failed HTTPS request to `origin`.
fn handshake_problem(subject: &TargetServer, origin: &Origin, error: &Error) -> Problem {
    let at = if origin.addresses.is_empty() {
        "the proxy".into()
    } else {
        join_with_commas(&origin.addresses)
    };
    let what = format!("HTTPS for {} fails at {at}: {error}", origin.record_name);
    let (Error::Connect(Fault::Tls(error)) | Error::Transport(Fault::Tls(error))) = error else {
        let fix = format!("check that Pico, not another program, has port {}", origin.port);
        return Problem::new(what, subject.connection_fix(origin.port, &fix));
    };
    let fix = match (*error, subject.node()) {
        (TlsError::UnknownIssuer, Some(node)) => format!(
            "if a private CA issues the certificate, save its root certificate as {}",
            node.config_path.with_file_name(CA_FILE_NAME).display()
        ),
        (TlsError::UnknownIssuer, None) => {
            "if the server has a private CA, log in again with pico login --root-cas FILE".into()
        }
        (TlsError::Expired, _) => format!(
            "check this machine's clock, which shows {}; if it is right, {}",
            Clock::utc(Clock::unix_now()).unwrap_or_default(),
            subject.operator_fix("renew the certificate")
        ),
        (TlsError::WrongName | TlsError::Refused(ACCESS_DENIED_ALERT), _) => {
            subject.operator_fix(&format!(
                "check that the DNS record is right, and that pico status certificates lists {}",
                origin.record_name
            ))
        }
        _ => last_outbound_rejection()
            .unwrap_or_else(|| subject.connection_fix(origin.port, "check the server's log")),
    };
    Problem::new(what, fix)
}
