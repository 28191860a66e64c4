//! Tells a web server in front of the node which names may get a certificate
//! (`spec/admin.md`).

use super::admission::SuspendedRequest;
use super::{ConnectionReuse, Exchange};
use crate::basics::reason::Reason;
use crate::node::api::query::Parameters;
use crate::node::connections::check::Check;
use crate::node::connections::client::Client;
use crate::protocols::head::RequestHead;
use crate::protocols::http1::server::Request;
use crate::proxy::local_response;
use crate::routing::{EndpointId, host_name, host_of};
use http::Method;

/// Whether a name may get a certificate.
enum Permission {
    Granted,
    /// Anybody can make up names under the public domain, and each would use up the CA's rate limit.
    IfOnline(EndpointId),
    Denied,
}

impl Client {
    /// Returns whether a request is a trusted proxy's own query, and not one that it forwards.
    #[inline]
    pub(super) fn is_permission_request(&self, head: &RequestHead) -> bool {
        head.target().starts_with(PREFIX)
            && head.method == Method::GET
            && self.admission.proxies().is_trusted_proxy(self.peer.ip())
            && head.fields.get("x-forwarded-for").is_none()
            && host_of(head).is_ok_and(|host| host_name(host).is_none())
            && !self.admission.config.selects_by_header(&head.fields)
    }

    fn certificate_permission(&self, name: &str) -> Permission {
        if self.admission.snapshot.rules.hosts.has_exact(name) {
            return Permission::Granted;
        }
        match self.config.public_url.as_ref().and_then(|url| url.endpoint(name.as_bytes())) {
            // The name is the public domain itself.
            Some(Err(Reason::MissingEndpoint)) => Permission::Granted,
            Some(Ok(id)) if id.as_str() == DOCTOR_PROBE_NAME => Permission::Granted,
            Some(Ok(id)) if id.is_public() => Permission::IfOnline(id),
            Some(Ok(_) | Err(_)) | None => Permission::Denied,
        }
    }
}

impl Exchange {
    /// Answers a query. No rate limit applies, because the query has no client address, and one
    /// client's handshakes would block the certificates of all.
    #[cold]
    pub(super) fn handle_permission_request(
        &mut self,
        client: &mut Client,
        request: &Request,
    ) -> ConnectionReuse {
        let record = client.new_request_record(&request.head);
        self.open_call(client, request.end, request.upgrade, record);
        if let Some(call) = &mut self.request.call {
            call.stats.exclude_from_counts();
        }
        if let Some(reason) = client.admission.over_limit_reason {
            self.refuse(client, reason);
            return ConnectionReuse::OverLimit;
        }
        let query = request.head.target().strip_prefix(PREFIX).unwrap_or_default();
        let parameters = Parameters::from_query(core::str::from_utf8(query).unwrap_or_default());
        let name = parameters.ok().and_then(|mut all| all.take("domain")).unwrap_or_default();
        match client.certificate_permission(&name.to_ascii_lowercase()) {
            Permission::Granted => {
                self.send_local_response(client, local_response::plain_text(200, ""), None);
            }
            Permission::Denied => {
                self.send_local_response(client, local_response::plain_text(404, ""), None);
            }
            Permission::IfOnline(endpoint) => {
                let check = Check::EndpointOnline(self.next_serial(), endpoint);
                self.suspend(client, check, SuspendedRequest::ApiResponse);
            }
        }
        ConnectionReuse::Allowed
    }
}

const PREFIX: &[u8] = b"/pico/v1/tls-permission?";
/// The name with which `pico doctor` tests TLS, so that it needs only one certificate.
const DOCTOR_PROBE_NAME: &str = "pico-doctor";
