//! The format of error responses: a gRPC status, an HTML page or JSON (`spec/errors.md`).

use super::Exchange;
use crate::basics::reason::Reason;
use crate::protocols::head::{Fields, ResponseHead};
use crate::protocols::http1::rules;
use crate::proxy::answer::{self, Reply};
use crate::proxy::error_page;
use crate::server::client::Client;
use core::fmt::Display;

/// Whether an error response to a request other than a gRPC call is an HTML page.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub(super) enum Page {
    /// The client gets JSON.
    #[default]
    Unwanted,
    /// The request is a browser's navigation.
    Wanted,
    /// A page is being sent, and counts toward the connection's limit.
    Sending,
}

impl Page {
    /// Classifies a request by its headers.
    pub(super) fn of(fields: &Fields) -> Self {
        if error_page::is_navigation(fields) { Self::Wanted } else { Self::Unwanted }
    }
}

impl Exchange {
    /// Sends an error response. `hint` can add headers to it.
    pub(super) fn send_error(
        &mut self,
        client: &mut Client,
        (reason, why): (Reason, &dyn Display),
        hint: impl FnOnce(&mut Fields),
    ) {
        let Some(call) = &self.call else { return };
        let build = if self.grpc { answer::grpc } else { answer::error_with_message };
        let mut reply = build(reason, why, &call.record.id);
        hint(&mut reply.0.fields);
        if self.can_send_page(client) {
            reply = self.page(client, reply.0, (reason, why));
        } else {
            error_page::mark_json(&mut reply.0);
        }
        self.answer(client, reply, Some(reason));
    }

    /// Sends an error page with its own title, and with HTML after its message. Returns `false` if
    /// the request gets no page.
    pub(super) fn send_titled_page(
        &mut self,
        client: &mut Client,
        (reason, why): (Reason, &dyn Display),
        title: &str,
        html: &str,
    ) -> bool {
        if !(self.can_send_page(client) && self.reserve_page(client)) {
            return false;
        }
        let id = self.call.as_ref().map_or("", |call| call.record.id.as_str());
        let (head, _) = answer::error_response(reason, "");
        let text = error_page::Text { title, message: &error_page::sentence(why), html };
        let reply =
            error_page::render(&client.admission.snapshot.error_page, head, reason, &text, id);
        self.answer(client, reply, Some(reason));
        true
    }

    /// Handles the head of a response, which may be the JSON error with which an agent denies a
    /// request. Returns `true` if that response was replaced with a page.
    pub(super) fn replace_agent_error(
        &mut self,
        client: &mut Client,
        head: &mut ResponseHead,
    ) -> bool {
        let Some(reason) = agent_error(head) else { return false };
        if !self.can_send_page(client) {
            error_page::mark_json(head);
            return false;
        }
        let Some(call) = self.call.as_mut().filter(|call| call.awaits_response()) else {
            return false;
        };
        call.cancel(Reason::Canceled, &mut client.call_actions);
        let (mut own, _) = answer::error_response(reason, "");
        for name in ["www-authenticate", "allow"] {
            if let Some(value) = head.fields.get(name) {
                own.fields.set(name.as_bytes(), value);
            }
        }
        let reply = self.page(client, own, (reason, &reason));
        // The node logs and counts the request as it would with the agent's own response.
        self.answer(client, reply, None);
        true
    }

    /// Counts another kind of large response as a page. Returns `false` at the limit.
    pub(super) const fn reserve_page(&mut self, client: &mut Client) -> bool {
        let is_free = client.pages < PAGES_MAX;
        if is_free {
            self.page = Page::Sending;
            client.pages += 1;
        }
        is_free
    }

    /// Ends the request's use of a page.
    pub(super) fn release_page(&mut self, client: &mut Client) {
        if core::mem::take(&mut self.page) == Page::Sending {
            client.pages -= 1;
        }
    }

    fn can_send_page(&self, client: &Client) -> bool {
        self.page == Page::Wanted && !self.grpc && client.pages < PAGES_MAX
    }

    fn page(
        &mut self,
        client: &mut Client,
        head: ResponseHead,
        error: (Reason, &dyn Display),
    ) -> Reply {
        self.page = Page::Sending;
        client.pages += 1;
        let id = self.call.as_ref().map_or("", |call| call.record.id.as_str());
        error_page::respond(&client.admission.snapshot.error_page, head, error, id)
    }
}

/// Returns the reason of an error response that an agent generated itself.
fn agent_error(head: &ResponseHead) -> Option<Reason> {
    let status = head.status.as_u16();
    let code = (status >= 400).then(|| head.fields.get(rules::ERROR)).flatten()?;
    let is_it = |reason: &Reason| {
        let codes = reason.told();
        codes.status == status && codes.code.as_bytes() == code
    };
    Reason::ALL.iter().copied().find(is_it)
}

/// The maximum number of pages that wait to be sent on one connection. An HTTP/2 client that grants
/// no flow-control credit could otherwise make the node buffer a page for each of its streams.
const PAGES_MAX: u8 = 8;
