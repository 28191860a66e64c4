//! An agent's registration on the proxy port.

use super::Exchange;
use super::admission::{LocalRequest, SuspendedRequest};
use crate::access::auth::Token;
use crate::access::quotas::Owner;
use crate::basics::prelude::*;
use crate::basics::reason::Reason;
use crate::interface::host::Port;
use crate::node::connections::admit::{AdmittedRegistration, Refusal};
use crate::node::connections::client::Client;
use crate::node::connections::connection::Action;
use crate::node::model::access::Access;
use crate::protocols::http1::server::Request;
use crate::protocols::protection::REMOTE_AGENT_MESSAGE;
use crate::proxy::call::Record;

/// A valid registration whose token has not been checked yet.
#[derive(Debug)]
pub(super) struct Registration {
    admitted: AdmittedRegistration,
    token: Result<Option<Token>, Reason>,
    /// A refused registration is logged as a failed request.
    record: Record,
    end: bool,
}

impl Exchange {
    /// Handles an agent registration on the proxy port.
    pub(in crate::node::connections::client) fn begin_registration(
        &mut self,
        client: &mut Client,
        request: &Request,
    ) {
        let head = &request.head;
        let end = request.end;
        let admission = &client.admission;
        client.actions.extend(admission.returning_agent_key(head).map(Action::AgentReturned));
        let record = client.new_request_record(head);
        let own = match admission.validate_registration(request, Port::Proxy, client.peer.ip()) {
            Ok(_) if admission.refuses_remote_agent(Port::Proxy, head) => {
                self.open_refused_call(client, end, record);
                LocalRequest::Refuse(Refusal::WithMessage(Reason::Forbidden, REMOTE_AGENT_MESSAGE))
            }
            Ok(admitted) => {
                let token = admission.extract_token(Port::Upstream, &head.fields, None);
                LocalRequest::Register(Box::new(Registration { admitted, token, record, end }))
            }
            Err(reason) => {
                self.open_refused_call(client, end, record);
                LocalRequest::Refuse(Refusal::Registration(reason))
            }
        };
        self.charge_rate_limit(client, &head.fields, own);
    }

    /// Continues a registration that has passed the per-address rate limit.
    pub(super) fn check_registration(&mut self, client: &mut Client, agent: Box<Registration>) {
        match agent.token.clone() {
            Ok(Some(token)) => {
                let owner = Owner::from_address(client.peer.ip());
                let check =
                    self.present_token((Port::Upstream, token), &agent.admitted.key.id, owner);
                self.suspend(client, check, SuspendedRequest::Registration(agent));
            }
            other => self.finish_registration(client, *agent, other.map(|_| None)),
        }
    }

    /// Accepts or refuses a registration, given what its token allows.
    pub(super) fn finish_registration(
        &mut self,
        client: &mut Client,
        agent: Registration,
        access: Result<Option<Access>, Reason>,
    ) {
        let token = agent.token.clone().ok().flatten();
        match access {
            Ok(_) if client.is_draining => {
                self.refuse_registration(client, agent, Refusal::Registration(Reason::Draining));
            }
            Ok(access) => {
                self.registration = Some(Box::new(AdmittedRegistration {
                    token: token.zip(access),
                    ..agent.admitted
                }));
            }
            Err(reason) => {
                client.actions.extend(agent.admitted.refusal_report(token.as_ref(), reason));
                self.refuse_registration(client, agent, Refusal::Registration(reason));
            }
        }
    }

    /// Refuses a registration. The connection remains an ordinary client connection.
    pub(super) fn refuse_registration(
        &mut self,
        client: &mut Client,
        agent: Registration,
        refusal: Refusal,
    ) {
        self.open_refused_call(client, agent.end, agent.record);
        self.deny(client, None, refusal);
    }

    fn open_refused_call(&mut self, client: &mut Client, end: bool, record: Record) {
        self.open_call(client, end, false, record);
        if let Some(call) = &mut self.request.call {
            call.stats.exclude_from_counts_and_traces();
        }
    }
}
