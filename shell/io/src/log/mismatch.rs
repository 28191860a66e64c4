//! Explains how to correct a listener whose settings do not suit its service.

use pico_core::log_event::{Mismatch, ServiceRole};

/// Returns the likely cause of a mismatch and the remedy, as one line. `service` is the service's
/// name in events, which has a scheme only with TLS.
pub fn advice(mismatch: Mismatch, service: &str, role: ServiceRole, is_public: bool) -> String {
    let address = service.strip_prefix("https://").unwrap_or(service);
    // The name omits the default port of the scheme, which differs for the other scheme.
    let has_port = address.rsplit_once(':').is_some_and(|(_, port)| !port.ends_with(']'));
    let with_port = |port| if has_port { address.into() } else { format!("{address}:{port}") };
    let secure: String = with_port(80);
    let plain: String = with_port(443);
    let setting = |key: &str, value: &str, default: &str| match role {
        ServiceRole::Route => format!(",{key}={value} to its route"),
        ServiceRole::Main => format!(
            "--service.{key} {value}, and ,{key}={default} to each route that needs the public name"
        ),
        ServiceRole::Only => format!("--service.{key} {value}"),
    };
    // The host check is the only guard of many services that have no password.
    let protection = if is_public {
        "; anyone can reach this endpoint, so unless the service has its own login, also replace \
         --public with a protection such as --private or --basic-auth"
    } else {
        ""
    };
    let rewrite_host = setting("host-header", "rewrite", "keep");
    let rejects_host = "the service seems to reject the public host name";
    if let (Mismatch::UntrustedCertificate | Mismatch::CertificateName, Some(why)) =
        (mismatch, super::tls::missing_alt_name())
    {
        return format!("{why}, or for development add --service.tls.insecure-skip-verify=true");
    }
    match mismatch {
        Mismatch::Host => format!("{rejects_host}; add {rewrite_host}{protection}"),
        Mismatch::Origin => {
            let rewrite_origin = setting("forwarded-host", "local", "public");
            format!("{rejects_host}; add {rewrite_origin}{protection}")
        }
        Mismatch::LocalRedirect => {
            format!("the service redirects to its local address; add {rewrite_host}{protection}")
        }
        Mismatch::UntrustedProxy => "the service may reject X-Forwarded-For; for Home Assistant, \
            set http.use_x_forwarded_for to true and add the agent's address to \
            http.trusted_proxies"
            .into(),
        Mismatch::ExpectsTls => {
            format!("the service expects HTTPS; change its address to https://{secure}")
        }
        Mismatch::ClosesSilently => format!(
            "the service closes connections without a response; if it expects HTTPS, change its \
             address to https://{secure}"
        ),
        Mismatch::NoTls => {
            format!("the service does not use HTTPS; change its address to http://{plain}")
        }
        Mismatch::UntrustedCertificate => "the service's certificate is not trusted; add \
            --service.tls.root-cas FILE, or for development \
            --service.tls.insecure-skip-verify=true"
            .into(),
        Mismatch::CertificateName => "the service's certificate is for another name; add \
            --service.tls.server-name NAME, or for development \
            --service.tls.insecure-skip-verify=true"
            .into(),
        Mismatch::ServerName => "the service refuses the TLS handshake, and may need the name of \
            one of its sites; add --service.tls.server-name NAME"
            .into(),
    }
}
