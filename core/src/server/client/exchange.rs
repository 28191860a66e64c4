//! A client's request and its response, whatever version of HTTP it came by.

mod tokens;

use super::forward::{self, About};
use super::{Client, max_forwards, redirect};
use crate::auth::Token;
use crate::call::{self, Call, Caller, Placement, Record, Response};
use crate::head::{Fields, RequestHead};
use crate::host::Port;
use crate::http1::{rules, server::Request};
use crate::http2;
use crate::machine::next_action;
use crate::note::Note;
use crate::prefetch::Prefetch;
use crate::quotas::Quota;
use crate::reason::Reason;
use crate::routing::EndpointId;
use crate::rpc::{Reset, Word};
use crate::server::admit::{Asked, Credentials, Refusal};
use crate::server::answer::{self, Reply};
use crate::server::connection::{Action, Admitted};
use crate::server::letter::PendingCall;
use crate::time::Instant;
use alloc::boxed::Box;
use alloc::string::String;
use core::fmt::Display;
use core::net::IpAddr;
use http::Version;
pub(super) use tokens::Shown;
use tokens::Wanted;

/// One request of a client at a time, and the call that carries it.
///
/// What it asks for waits with its [`Client`] until it is [polled](Self::poll), which its connection
/// does before it tells another exchange anything.
#[derive(Debug, Default)]
pub(super) struct Exchange {
    call: Option<Box<Call>>,
    /// The number of the last call that was begun: one that is tried again gets the next.
    serial: u64,
    /// Whether it comes by HTTP/2.
    http2: bool,
    /// Whether the client calls by gRPC, and expects such answers.
    grpc: bool,
    /// Whether a response by gRPC has begun that a status can end at any point.
    owes_status: bool,
    /// What waits to be counted for its address.
    charged: Option<Box<PendingRequest>>,
    /// The token that was shown last, if one is asked for.
    pub(super) shown: Option<Box<Shown>>,
    /// An agent's request to serve an endpoint, which is granted.
    pub(super) registration: Option<Box<Admitted>>,
}

/// What comes of a request, once it is counted for its address.
#[derive(Debug)]
enum PendingRequest {
    /// It goes nowhere, and its client is told this.
    Answer(Reply),
    /// It goes nowhere, for this reason.
    Refuse(Reason),
    /// It is for an endpoint, for which this was shown.
    Call(EndpointId, Result<Credentials, Refusal>, RequestHead, bool),
    /// An agent asks to serve an endpoint, and shows this token.
    Register(Result<Option<Token>, Reason>, Box<(Admitted, Record)>, bool),
}

/// What a request means for the connection that it came by.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Reuse {
    /// Others may follow.
    Allowed,
    /// Its answer says that it is the last.
    Last,
    /// The connection is one too many, and ends when that was said.
    Full,
}

impl Exchange {
    /// One that comes by HTTP/2, whose first call gets the number behind this one.
    pub(super) fn numbered(serial: u64) -> Self {
        Self { serial, http2: true, ..Self::default() }
    }

    /// One whose client calls by gRPC, or not, if its request's head cannot say so.
    pub(super) fn by_grpc(self, grpc: bool) -> Self {
        Self { grpc, ..self }
    }

    /// What the client is told next. `Credit` is how much more of the request's body is welcome, and
    /// `Reset` says that its response was cut.
    pub(super) fn poll(&mut self, client: &mut Client) -> Option<Word> {
        while let Some(action) = next_action(&mut client.asked, false) {
            match action {
                call::Action::Tell(Word::Reset(reset)) => return Some(self.cut(reset)),
                call::Action::Tell(word) => return Some(word),
                call::Action::Refuse(reason) => self.refuse(client, reason),
                call::Action::Seek { endpoint, tried, head, end } => {
                    self.serial += 1;
                    let call = client.call(self.serial);
                    let pending = PendingCall { call, endpoint, tried, head, end };
                    let token = self.subject(client);
                    client.actions.push_back(Action::Begin(Box::new(pending), token));
                }
                call::Action::Say(..)
                | call::Action::Leave(_)
                | call::Action::Avoid(_)
                | call::Action::Busy(_)
                | call::Action::Over(_) => client.carry_out(self.serial, action),
            }
        }
        None
    }

    /// What ends a response that broke off. Who calls by gRPC takes a reset for a defect, and a status
    /// for a reason to call again.
    fn cut(&mut self, reset: Reset) -> Word {
        match &self.call {
            Some(call)
                if core::mem::take(&mut self.owes_status) && call.response() < Response::Ended =>
            {
                Word::Trailers(answer::grpc_status(reset.reason, &reset.reason, &call.record.id))
            }
            Some(_) | None => Word::Reset(reset),
        }
    }

    /// A request's head has come.
    pub(super) fn begin(&mut self, client: &mut Client, request: Request) -> Reuse {
        let mut record = client.record(&request.head);
        let payer = client.admission.payer(&request.head.fields, client.peer.ip());
        if let Some(port) = client.redirect {
            self.open(client, request.end, request.upgrade, record);
            let answer = redirect::to_https(&request.head, port);
            self.charge(
                client,
                payer,
                answer.map_or_else(PendingRequest::Refuse, PendingRequest::Answer),
            );
            // It goes on elsewhere.
            return Reuse::Last;
        }
        let Request { mut head, version, end, upgrade } = request;
        self.grpc = self.http2 && http2::is_grpc(&head.fields);
        let known = self.shown.as_ref().map(|shown| shown.token());
        let Asked { endpoint, shown } = client.admission.asked(&mut head, client.peer.ip(), known);
        if client.settings.log_requests {
            record.endpoint =
                endpoint.as_ref().map_or_else(|_| String::new(), |id| id.as_str().into());
        }
        let counted = max_forwards::count(&mut head, version, &client.settings.node_id);
        let about = About {
            settings: &client.settings,
            peer: client.peer.ip(),
            address: &client.address,
            scheme: client.scheme,
            trusted: client.settings.trusts(client.peer.ip()),
            version,
            upgrade,
            certificate: client.certificate.as_deref(),
            request_id: &record.id,
        };
        // A proxy may send requests of many clients over one connection, and by HTTP/2 several may be
        // under way, of which no service's connection takes more than one.
        let alone = !about.trusted && version != Version::HTTP_2;
        client.signed_in |= alone && rules::signs_in_connection(&head.fields);
        forward::request(&mut head, &about);
        if client.signed_in {
            let connection = forward::new_id(!client.salt);
            head.fields.push(rules::CONNECTION.as_bytes(), connection.as_bytes());
        }
        self.open(client, end, upgrade, record);
        let (next, reuse) = match (client.admission.request(endpoint), counted) {
            (Err(Reason::QuotaExceeded), _) => {
                self.exceed(client, Quota::ClientConnections);
                return Reuse::Full;
            }
            (Err(Reason::Overloaded), _) => {
                self.refuse(client, Reason::Overloaded);
                return Reuse::Full;
            }
            // Like anything else that cannot be meant.
            (_, Err(reason)) => (PendingRequest::Refuse(reason), Reuse::Last),
            (_, Ok(Some(answer))) => (PendingRequest::Answer(answer), Reuse::Allowed),
            (Err(reason), Ok(None)) => (PendingRequest::Refuse(reason), Reuse::Allowed),
            (Ok(endpoint), Ok(None)) => {
                (PendingRequest::Call(endpoint, shown, head, end), Reuse::Allowed)
            }
        };
        self.charge(client, payer, next);
        reuse
    }

    /// Goes on with a request, once it is counted for its address if such are.
    fn charge(&mut self, client: &mut Client, payer: Option<IpAddr>, next: PendingRequest) {
        let Some(payer) = payer else { return self.go_on(client, next) };
        self.serial += 1;
        self.charged = Some(Box::new(next));
        client.actions.push_back(Action::Charge(self.serial, payer));
    }

    /// A request is none too many of its address.
    fn go_on(&mut self, client: &mut Client, next: PendingRequest) {
        match next {
            PendingRequest::Answer(answer) => self.answer(client, answer, None),
            PendingRequest::Refuse(reason) => self.refuse(client, reason),
            PendingRequest::Call(endpoint, shown, head, end) => {
                match shown.and_then(Credentials::check) {
                    Ok(token) => {
                        let wanted = Wanted::Call(endpoint, head, end);
                        self.admit(client, Port::Proxy, Ok(token), wanted);
                    }
                    Err(refusal) => self.deny(client, &endpoint, refusal),
                }
            }
            PendingRequest::Register(token, agent, end) => {
                self.admit(client, Port::Upstream, token, Wanted::Registration(agent, end));
            }
        }
    }

    /// Whether a quota allows what was asked for by this number.
    pub(super) fn ruled(&mut self, client: &mut Client, serial: u64, ruling: Result<(), Quota>) {
        if serial != self.serial {
            return;
        }
        match (ruling, self.charged.take().map(|next| *next)) {
            (Ok(()), Some(next)) => self.go_on(client, next),
            (Ok(()), None) => {}
            (Err(quota), next) => {
                if let Some(PendingRequest::Register(_, agent, end)) = next {
                    self.open(client, end, false, agent.1);
                }
                self.exceed(client, quota);
            }
        }
    }

    /// Refuses a request that is one too many.
    fn exceed(&mut self, client: &mut Client, quota: Quota) {
        self.refused_by(client, || quota.key().into());
        self.refuse_as(client, Reason::QuotaExceeded, &quota);
    }

    /// Notes who refuses a request, for those who look for it in the log.
    fn refused_by(&mut self, client: &Client, name: impl FnOnce() -> String) {
        if let Some(call) = self.call.as_mut().filter(|_| client.settings.log_requests) {
            call.record.refused_by = Some(name());
        }
    }

    /// An agent asks to serve an endpoint, by the port for clients.
    pub(super) fn register(&mut self, client: &mut Client, request: &Request) {
        let record = client.record(&request.head);
        let payer = client.admission.payer(&request.head.fields, client.peer.ip());
        let next = match client.admission.registration(request) {
            Ok(admitted) => {
                let token = client.admission.token(Port::Upstream, &request.head.fields, None);
                PendingRequest::Register(token, Box::new((admitted, record)), request.end)
            }
            Err(reason) => {
                self.open(client, request.end, false, record);
                PendingRequest::Refuse(reason)
            }
        };
        self.charge(client, payer, next);
    }

    /// What the client sends cannot be taken, in a request or instead of one.
    pub(super) fn malformed(&mut self, client: &mut Client, reason: Reason) {
        if self.call.is_some() {
            return self.refuse(client, reason);
        }
        let id = forward::new_id(client.fresh());
        self.open(client, true, false, Record::new(client.clock.now(), id, None));
        // Whose it is nobody says in a way that could be read.
        let payer = client.admission.payer(&Fields::new(), client.peer.ip());
        self.charge(client, payer, PendingRequest::Refuse(reason));
    }

    /// A request has come, or what should have been one.
    fn open(&mut self, client: &mut Client, end: bool, upgrade: bool, mut record: Record) {
        record.http2 = self.http2;
        let limits = &client.settings.limits;
        let caller = Caller::Client(limits.response_timeout);
        self.call = Some(Box::new(Call::new(caller, end, upgrade, limits.replay_bytes, record)));
        client.requests += 1;
        client.actions.push_back(Action::Begun);
    }

    /// The client says a word of its request's body.
    pub(super) fn asked(&mut self, client: &mut Client, mut word: Word) {
        if let Word::Trailers(fields) = &mut word {
            rules::strip_trailers(fields);
        }
        if let Some(call) = &mut self.call {
            call.asked(client.clock.now(), word, &mut client.asked);
        }
    }

    /// The client's socket took so many bytes of the response's body.
    pub(super) fn took(&mut self, client: &mut Client, count: usize) {
        if let Some(call) = &mut self.call {
            call.took(count, &mut client.asked);
        }
    }

    /// Where the call of this number goes, if anywhere. Returns whether it is to go there.
    pub(super) fn placed(
        &mut self,
        client: &mut Client,
        serial: u64,
        place: Option<Placement>,
    ) -> bool {
        let found = place.ok_or(client.admission.nobody());
        let call = self.call.as_mut().filter(|_| serial == self.serial);
        call.is_some_and(|call| call.placed(client.clock.now(), found, &mut client.asked))
    }

    /// Its call, if that has this number.
    pub(super) fn call(&self, serial: u64) -> Option<&Call> {
        self.call.as_deref().filter(|_| serial == self.serial)
    }

    /// The callee's word in the call of this number, for a client that is `full` or not.
    pub(super) fn answered(
        &mut self,
        client: &mut Client,
        serial: u64,
        mut word: Word,
        full: bool,
    ) {
        let Some(call) = self.call.as_mut().filter(|_| serial == self.serial) else { return };
        if let Word::Response { head, .. } = &mut word {
            forward::response(head, &client.settings);
            let fields = &head.fields;
            self.owes_status =
                self.grpc && http2::is_grpc(fields) && fields.get("content-length").is_none();
        } else if let Word::Trailers(fields) = &mut word {
            rules::strip_response_trailers(fields);
        }
        call.answered(client.clock.now(), word, full, &mut client.asked);
    }

    /// Fails a call that has had no response in time, unless the client `owes` some of the body.
    pub(super) fn tick(&mut self, client: &mut Client, owes: bool) {
        if let Some(call) = &mut self.call {
            call.tick(client.clock.now(), owes, &mut client.asked);
        }
    }

    /// When it wants to be ticked.
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.call.as_ref()?.deadline()
    }

    /// Whether a request is under way.
    pub(super) const fn is_open(&self) -> bool {
        self.call.is_some()
    }

    /// Refuses a request that must not be made, by a rule or for lack of a token.
    fn deny(&mut self, client: &mut Client, endpoint: &EndpointId, refusal: Refusal) {
        // What strangers show is not kept.
        self.shown = None;
        if let Some(rule) = refusal.refuser() {
            self.refused_by(client, || rule);
        }
        let Some(call) = &self.call else { return };
        let mut reply = told(self.grpc, refusal.reason, &refusal.reason, &call.record.id);
        refusal.hint(&mut reply.0.fields);
        self.answer(client, reply, Some(refusal.reason));
        client.actions.extend(refusal.note(endpoint).map(Action::note));
    }

    /// Answers in the service's stead, unless a response has begun: that is cut.
    fn refuse(&mut self, client: &mut Client, reason: Reason) {
        self.refuse_as(client, reason, &reason);
    }

    /// The same with another sentence for people.
    fn refuse_as(&mut self, client: &mut Client, reason: Reason, why: &dyn Display) {
        let Some(call) = &mut self.call else { return };
        call.cancel(Reason::Canceled, &mut client.asked);
        if call.response() > Response::Interim {
            let cut = Word::Reset(Reset { reason, started: true });
            return client.asked.push_back(call::Action::Tell(cut));
        }
        let refusal = told(self.grpc, reason, why, &call.record.id);
        self.answer(client, refusal, Some(reason));
    }

    /// Answers in the service's stead, to say why or because the request goes no further.
    fn answer(&mut self, client: &mut Client, (head, bytes): Reply, reason: Option<Reason>) {
        self.want_nothing();
        let Some(call) = &mut self.call else { return };
        call.refused(client.clock.now(), head.status, bytes.len(), reason);
        let end = bytes.is_empty();
        let body = (!end).then_some(Word::Data { bytes, end: true });
        let words = [Some(Word::Response { head, end }), body];
        client.asked.extend(words.into_iter().flatten().map(call::Action::Tell));
    }

    /// The client is gone, or too slow, or the node is about to be.
    pub(super) fn give_up(&mut self, client: &mut Client, reason: Reason) {
        if let Some(call) = &mut self.call
            && call.record.reason.is_none()
        {
            call.record.reason = Some(reason);
            if call.record.status == 0 {
                call.record.status = reason.told().status;
            }
        }
        self.finish(client);
    }

    /// The connection is closed: what was answered in full is finished, and else given up.
    pub(super) fn close(&mut self, client: &mut Client) {
        if self.call.as_ref().is_some_and(|call| call.response() == Response::Ended) {
            self.finish(client);
        } else {
            self.give_up(client, Reason::Canceled);
        }
    }

    /// The request is over: notes it.
    pub(super) fn finish(&mut self, client: &mut Client) {
        self.want_nothing();
        let Some(mut call) = self.call.take() else { return };
        call.abandon(&mut client.asked);
        // There is nobody to tell any more.
        while self.poll(client).is_some() {}
        let now = client.clock.now();
        let outcome = call.record.outcome(now, call.stalls());
        client.idle_since = now;
        client.actions.push_back(Action::Ended(outcome));
        if client.settings.log_requests {
            client.actions.push_back(Action::note(Note::Request(call.record.note(now))));
        }
    }
}

impl Prefetch for Exchange {
    #[inline]
    fn prefetch(&self, depth: usize) {
        self.call.prefetch(depth);
    }
}

/// What a client is told, by gRPC or as others are.
fn told(grpc: bool, reason: Reason, why: &dyn Display, request_id: &str) -> Reply {
    let refusal = if grpc { answer::grpc } else { answer::explained };
    refusal(reason, why, request_id)
}
