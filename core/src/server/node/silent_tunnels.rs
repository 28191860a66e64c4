//! Tunnels that may be dead without anybody knowing.

use super::Node;
use crate::routing::{EndpointId, Place};
use crate::server::letter::Letter;
use alloc::sync::Arc;
use alloc::vec::Vec;

impl Node {
    /// An endpoint has a new tunnel: whoever had one may have changed networks, which no socket
    /// tells. So the others are asked whether they are there, and avoided until they answer. Says
    /// whether there are any.
    pub(super) fn suspect_others(&mut self, endpoint: &EndpointId, new: Place) -> bool {
        let others = self.routes.get(endpoint).iter().map(|upstream| upstream.place);
        let others: Vec<Place> = others
            .filter(|place| !place.is_remote() && *place != new)
            .take(SUSPECTED_MAX)
            .collect();
        for place in &others {
            self.suspect(*place);
        }
        !others.is_empty()
    }

    /// The same of its shortcuts, also when a tunnel has gone: one of them may have stood in for that.
    pub(super) fn suspect_shortcuts(&mut self, endpoint: &EndpointId) {
        for (place, _) in Arc::clone(&self.routes.shortcuts).of(endpoint) {
            self.suspect(*place);
        }
    }

    /// Has one tunnel asked, and avoided.
    pub(super) fn suspect(&mut self, place: Place) {
        if self.suspected.insert(place) {
            self.tell_all(&Letter::Suspect(place));
        }
    }

    /// A tunnel has answered, or is gone.
    pub(super) fn trust(&mut self, place: Place) {
        if self.suspected.remove(&place) {
            self.tell_all(&Letter::Trust(place));
        }
        if let Place::Tunnel { worker, conn } = place {
            self.holdings.count_again((worker, conn));
        }
    }
}

/// Tunnels of one endpoint that are asked at once whether they are there.
const SUSPECTED_MAX: usize = 16;
