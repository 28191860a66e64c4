//! Operators' requests to add or remove revocations (`spec/admin.md`). A request succeeds only when
//! every worker enforces the change and storage has written it.

use crate::access::auth::{Revocation, RevokedName};
use crate::basics::id::WorkerId;
use crate::basics::reason::Reason;
use crate::cluster::records;
use crate::proxy::answer;
use crate::server::admin::{RequestId, Response};
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::format;
use alloc::vec::Vec;

/// The changes that have been made, and are not yet both enforced and stored.
#[derive(Default, Debug)]
pub(super) struct Unconfirmed {
    requests: VecDeque<Request>,
    /// The serial number of the last update that each worker has acknowledged.
    enforced: BTreeMap<WorkerId, u64>,
}

#[derive(Debug)]
struct Request {
    id: RequestId,
    change: Requested,
    /// The update that the workers must acknowledge, and the sequence number that storage must
    /// reach. They are known once the records have reported the change.
    goal: Option<(u64, u64)>,
}

/// A change that an operator has requested.
#[derive(Debug)]
pub(super) enum Requested {
    /// A new revocation, and the number of tunnels that it closes.
    Add(Revocation, usize),
    Remove(Vec<Revocation>),
}

impl Unconfirmed {
    pub(super) fn new(workers: u16) -> Self {
        let enforced = (0..workers).map(|id| (WorkerId(id), 0)).collect();
        Self { requests: VecDeque::new(), enforced }
    }

    pub(super) fn push(&mut self, id: RequestId, change: Requested) {
        // Requests accumulate only if a disk or a worker hangs. The oldest have timed out by then.
        if self.requests.len() >= UNCONFIRMED_MAX {
            self.requests.pop_front();
        }
        self.requests.push_back(Request { id, change, goal: None });
    }

    /// Makes the requests for the same name also wait for the extension `revocation`.
    pub(super) fn extend(&mut self, revocation: &Revocation) {
        for request in &mut self.requests {
            if let Requested::Add(added, _) = &mut request.change
                && (added.of, &added.name) == (revocation.of, &revocation.name)
            {
                (added.at, request.goal) = (added.at.max(revocation.at), None);
            }
        }
    }

    /// Records that a worker enforces all updates up to `serial`.
    pub(super) fn acknowledge(&mut self, worker: WorkerId, serial: u64) {
        self.enforced.insert(worker, serial);
    }

    /// Removes a request whose change is enforced and whose write has ended, and returns whether the
    /// write succeeded. `serial` is the update that covers all changes so far.
    pub(super) fn pop(
        &mut self,
        serial: u64,
        records: &records::Machine,
    ) -> Option<(RequestId, Requested, bool)> {
        let (at, is_stored) = self.requests.iter_mut().enumerate().find_map(|(at, request)| {
            let goal = *request.goal.get_or_insert_with(|| (serial, records.summary().sequence));
            let is_enforced = self.enforced.values().all(|enforced| goal.0 <= *enforced);
            Some((at, records.is_stored(goal.1).filter(|_| is_enforced)?))
        })?;
        self.requests.remove(at).map(|request| (request.id, request.change, is_stored))
    }
}

/// Returns an error response with the message `why`.
pub(in crate::server) fn refusal(reason: Reason, why: &str) -> Response {
    let (head, body) = answer::error_with_message(reason, &why, "");
    Response::Json(head.status.as_u16(), body.freeze())
}

/// Returns the response to a request that would close the tunnels of several issuers.
pub(super) fn ambiguous(issuers: &BTreeSet<RevokedName>) -> Response {
    let names = issuers.iter().take(ISSUERS_NAMED).map(RevokedName::text);
    let why = format!(
        "nothing was revoked, because tokens of {} issuers have this name ({}): choose one with \
         --issuer (the issuer parameter), or all with --issuer '*'",
        issuers.len(),
        names.collect::<Vec<_>>().join(", ")
    );
    refusal(Reason::InvalidQuery, &why)
}

/// The maximum number of issuers in an error message.
const ISSUERS_NAMED: usize = 8;
/// The maximum number of changes that wait for confirmation.
const UNCONFIRMED_MAX: usize = 1_024;
