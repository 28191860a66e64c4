//! Operators' requests to add or remove revocations (`spec/admin.md`). A request succeeds only when
//! every worker enforces the change and storage has written it.

use super::Node;
use super::revocations::legacy::older_nodes;
use crate::auth::{Revocation, Revoked, RevokedName};
use crate::host::Port;
use crate::id::{AskId, WorkerId};
use crate::reason::Reason;
use crate::routing::EndpointId;
use crate::server::answer;
use crate::server::message::ToWorker;
use crate::server::status::details::{Details, HealthDetails, Receipt};
use crate::server::status::{Inquiry, NodePart, Paging, Part, Query, listing};
use crate::time::Instant;
use crate::traffic::Counts;
use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;

/// Identifies a request by the worker that received it and that worker's ID for it.
type RequestId = (WorkerId, AskId);

/// The requests in progress.
#[derive(Debug, Default)]
pub(super) struct RevokeRequests {
    surveys: BTreeMap<RequestId, Survey>,
    unconfirmed: VecDeque<Unconfirmed>,
    /// The serial number of the last update that each worker has acknowledged.
    enforced: BTreeMap<WorkerId, u64>,
    /// The issuers that this node's token rules name.
    pub(super) trusted_issuers: BTreeSet<RevokedName>,
}

/// A request without an issuer, which waits for the workers to report the issuers that it affects.
#[derive(Debug)]
struct Survey {
    inquiry: Box<Inquiry>,
    issuers: BTreeSet<RevokedName>,
    missing: u16,
    /// When the request proceeds anyway, so that a stuck worker cannot prevent a revocation.
    due: Instant,
}

/// A change that has been made, and is not yet both enforced and stored.
#[derive(Debug)]
struct Unconfirmed {
    id: RequestId,
    change: Requested,
    /// The update that the workers must acknowledge.
    serial: u64,
    /// The sequence number that storage must reach.
    sequence: u64,
}

#[derive(Debug)]
enum Requested {
    Add(Revocation),
    Remove(Vec<Revocation>),
}

impl RevokeRequests {
    pub(super) fn deadline(&self) -> Option<Instant> {
        self.surveys.values().map(|survey| survey.due).min()
    }
}

impl Node {
    /// Starts a request to revoke a subject or token ID, which is refused if it would close the
    /// tunnels of several issuers.
    pub(super) fn survey_issuers(&mut self, inquiry: Box<Inquiry>) {
        let Query::Revoke(revocation) = &inquiry.query else {
            return debug_assert!(false, "only revocations have issuers");
        };
        let id = (inquiry.by, inquiry.ask);
        self.broadcast(&ToWorker::ListIssuers(id, revocation.clone()));
        let due = self.clock.now() + self.settings.limits.status_timeout;
        let survey = Survey { inquiry, issuers: BTreeSet::new(), missing: self.workers, due };
        self.revoke_requests.surveys.insert(id, survey);
    }

    /// Handles one worker's part of a survey.
    pub(super) fn add_issuers(&mut self, id: RequestId, issuers: BTreeSet<RevokedName>) {
        let Some(survey) = self.revoke_requests.surveys.get_mut(&id) else { return };
        survey.issuers.extend(issuers);
        survey.missing = survey.missing.saturating_sub(1);
        self.finish_surveys();
    }

    /// Continues or refuses the requests whose surveys are complete or overdue.
    pub(super) fn finish_surveys(&mut self) {
        let now = self.clock.now();
        let is_over = |_: &_, survey: &mut Survey| survey.missing == 0 || survey.due <= now;
        let over: Vec<_> = self.revoke_requests.surveys.extract_if(.., is_over).collect();
        for (id, Survey { inquiry, issuers, .. }) in over {
            if issuers.len() > 1 {
                self.refuse_request(id, Reason::InvalidQuery, &ambiguous(&issuers));
            } else {
                self.handle_inquiry(&inquiry);
            }
        }
    }

    /// Adds a revocation.
    pub(super) fn revoke(&mut self, id: RequestId, revocation: &Revocation) {
        if self.write_revocation(revocation).is_err() {
            self.refuse_request(id, Reason::Overloaded, FULL);
        } else if revocation.of == Revoked::Tunnels {
            // Closing tunnels has no lasting effect, so there is nothing to confirm.
            self.report(id.0, id.1, Part::Node(NodePart::Nothing, self.workers));
        } else {
            self.await_confirmation(id, Requested::Add(revocation.clone()));
        }
    }

    /// Removes all revocations of exactly this kind and name.
    pub(super) fn unrevoke(&mut self, id: RequestId, of: Revoked, name: &RevokedName) {
        let found = self.revocations.list.named(of, name);
        if found.is_empty() {
            self.refuse_request(id, Reason::NotFound, NOT_REVOKED);
        } else if found.iter().try_for_each(|one| self.delete_revocation(one)).is_err() {
            self.report(id.0, id.1, Part::Refused(Reason::Internal));
        } else {
            self.await_confirmation(id, Requested::Remove(found));
        }
    }

    fn await_confirmation(&mut self, id: RequestId, change: Requested) {
        let (serial, sequence) = (self.revocations.serial(), self.records.summary().sequence);
        let unconfirmed = &mut self.revoke_requests.unconfirmed;
        // Requests accumulate only if a disk or a worker hangs. The oldest have timed out by then.
        if unconfirmed.len() >= UNCONFIRMED_MAX {
            unconfirmed.pop_front();
        }
        unconfirmed.push_back(Unconfirmed { id, change, serial, sequence });
        self.records.retry_storage();
        self.pump_records();
        self.confirm_requests();
    }

    /// Adds a revocation from the revocations file, or from a worker that has extended one to a
    /// later time. The requests for the same name then wait for the extension too.
    pub(super) fn extend_revocation(&mut self, revocation: &Revocation) {
        self.import_revocation(revocation);
        let (serial, sequence) = (self.revocations.serial(), self.records.summary().sequence);
        for request in &mut self.revoke_requests.unconfirmed {
            if let Requested::Add(added) = &mut request.change
                && (added.of, &added.name) == (revocation.of, &revocation.name)
            {
                added.at = added.at.max(revocation.at);
                (request.serial, request.sequence) = (serial, sequence);
            }
        }
    }

    /// Records that a worker enforces all updates up to `serial`.
    pub(super) fn on_enforced(&mut self, worker: WorkerId, serial: u64) {
        self.revoke_requests.enforced.insert(worker, serial);
        self.confirm_requests();
    }

    /// Responds to the requests whose changes are enforced, and are stored or have failed to be.
    pub(super) fn confirm_requests(&mut self) {
        let acknowledged = |id| self.revoke_requests.enforced.get(&WorkerId(id)).copied();
        let enforced = (0..self.workers).map(acknowledged).min().flatten().unwrap_or(0);
        for request in core::mem::take(&mut self.revoke_requests.unconfirmed) {
            match self.records.is_stored(request.sequence).filter(|_| request.serial <= enforced) {
                Some(true) => self.confirm(request.id, request.change),
                Some(false) => self.refuse_request(request.id, Reason::Internal, NOT_STORED),
                None => self.revoke_requests.unconfirmed.push_back(request),
            }
        }
    }

    fn confirm(&mut self, id: RequestId, change: Requested) {
        let mut receipt = Receipt {
            added: None,
            stored: self.records.has_storage(),
            open_ports: Vec::from([Port::Upstream, Port::Proxy]),
            older_nodes: self.gossip().map_or(0, |gossip| older_nodes(gossip).count()),
            unknown_issuer: false,
        };
        receipt.open_ports.retain(|port| !self.settings.tokens.contains(port));
        let part = match change {
            Requested::Add(revocation) if !self.reaches_older_nodes(&revocation) => {
                return self.refuse_request(id, Reason::Overloaded, OLDER_NODES_FULL);
            }
            Requested::Add(revocation) => {
                receipt.unknown_issuer = revocation.name.issuer().is_some_and(|issuer| {
                    issuer != RevokedName::no_issuer()
                        && !self.revoke_requests.trusted_issuers.contains(&issuer)
                });
                receipt.added = Some(revocation);
                Part::Node(NodePart::Nothing, self.workers)
            }
            Requested::Remove(all) => {
                let removed = listing(all.len(), all.into_iter(), Paging::MOST, Revocation::key);
                Part::Node(NodePart::Revocations(removed), 0)
            }
        };
        self.send_details(id.0, id.1, Some(receipt), HealthDetails::default(), Vec::new());
        self.report(id.0, id.1, part);
    }

    fn reaches_older_nodes(&self, revocation: &Revocation) -> bool {
        let Some(gossip) = self.gossip() else { return true };
        let (legacy, now) = (&self.revocations.legacy, self.revocations.list.now());
        older_nodes(gossip).all(|boot| legacy.reaches(revocation, (gossip, boot), now))
    }

    /// Sends a worker the details for the response to its query.
    pub(super) fn send_details(
        &mut self,
        to: WorkerId,
        ask: AskId,
        receipt: Option<Receipt>,
        health: HealthDetails,
        traffic: Vec<(Option<EndpointId>, Counts)>,
    ) {
        let revocations = self.revocations.list.len();
        let (storage_failing, renew_by) = (self.records.is_failing(), self.renew_by.clone());
        let fixed_ports = Vec::new();
        let acme = self.certificates().acme.clone();
        let details = Details {
            revocations,
            storage_failing,
            renew_by,
            acme,
            receipt,
            health,
            fixed_ports,
            traffic,
        };
        self.send_to_worker(to, ToWorker::StatusDetails(ask, Box::new(details)));
    }

    fn refuse_request(&mut self, (by, ask): RequestId, reason: Reason, why: &str) {
        let (head, body) = answer::error_with_message(reason, &why, "");
        self.report(by, ask, Part::Other(head.status.as_u16(), body.freeze()));
    }
}

/// Returns the error message for a request that would close the tunnels of several issuers.
fn ambiguous(issuers: &BTreeSet<RevokedName>) -> String {
    // Error messages are not escaped for JSON.
    let is_unsafe = |sign: char| !sign.is_ascii_graphic() || matches!(sign, '"' | '\\');
    let names = issuers.iter().take(ISSUERS_NAMED).map(|one| one.text().replace(is_unsafe, "?"));
    format!(
        "nothing was revoked, because tokens of {} issuers have this name ({}): choose one with \
         --issuer (the issuer parameter), or all with --issuer '*'",
        issuers.len(),
        names.collect::<Vec<_>>().join(", ")
    )
}

const FULL: &str = "nothing was revoked, because the revocation list is full: remove entries with \
    pico revoke remove, or rotate the signing key";
const NOT_REVOKED: &str =
    "no revocation has this type, name and issuer: see pico status revocations";
const NOT_STORED: &str = "the change is in effect but could not be stored, so a restart may undo \
    it: the node keeps retrying, and its log has the cause";
const OLDER_NODES_FULL: &str = "the revocation is not in effect on nodes older than 0.1.2, which \
    hold at most 4096 revocations: upgrade or stop them. The other nodes enforce it";
/// The maximum number of issuers in an error message.
const ISSUERS_NAMED: usize = 8;
/// The maximum number of changes that wait for confirmation.
const UNCONFIRMED_MAX: usize = 1_024;
