//! CORS preflights that a rule admits without credentials (`spec/access.md`).

use super::Exchange;
use crate::access::endpoints::preflight::strip_preflight_response;
use crate::basics::reason::Reason;
use crate::protocols::head::{RequestHead, ResponseHead};
use crate::routing::EndpointId;
use crate::server::client::Client;
use bytes::BytesMut;

/// Returns whether the endpoint's rule exempts this request as a preflight.
pub(super) fn is_exempt(client: &Client, endpoint: &EndpointId, head: &RequestHead) -> bool {
    client.admission.snapshot.rules.of(endpoint).is_some_and(|rule| rule.admits_preflight(head))
}

impl Exchange {
    /// Responds with only the status and the CORS headers of the service's final response. Returns
    /// `false` if `head` is not that response.
    #[cold]
    pub(super) fn answer_preflight(
        &mut self,
        client: &mut Client,
        head: &mut ResponseHead,
    ) -> bool {
        strip_preflight_response(&mut head.fields);
        let is_final = !head.status.is_informational();
        let Some(call) = self.call.as_mut().filter(|call| is_final && call.awaits_response())
        else {
            return false;
        };
        call.cancel(Reason::Canceled, &mut client.call_actions);
        self.answer(client, (head.clone(), BytesMut::new()), None);
        true
    }
}
