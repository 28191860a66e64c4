//! Reports which credentials are in use (`spec/credentials.md`), at no cost per request.

use super::Worker;
use crate::access::auth::{Grant, RevokedName};
use crate::basics::id::ConnId;
use crate::cluster::management::grants::credential_key;
use crate::server::message::ToNode;
use alloc::collections::BTreeSet;

/// The uses of credentials on one worker.
#[derive(Default, Debug)]
pub(super) struct CredentialUses {
    /// The IDs that were reported since the control plane's last survey.
    reported: BTreeSet<RevokedName>,
    /// The connections that can use a credential without another verification.
    pub(super) holders: BTreeSet<ConnId>,
}

impl Worker {
    /// Records that a connection has presented a valid token.
    pub(super) fn record_use(&mut self, conn: ConnId, grant: &Grant) {
        let Some(id) = grant.id.as_ref().filter(|_| grant.is_credential()) else { return };
        self.credential_uses.holders.insert(conn);
        if self.credential_uses.reported.insert(id.clone()) {
            self.actions.extend(credential_key(grant).map(|it| ToNode::CredentialUsed(it).send()));
        }
    }

    /// Reports the credentials of the open tunnels. Clients are reported at their next request, or
    /// now if they have one in flight.
    pub(super) fn survey_credentials(&mut self) {
        let mut keys = BTreeSet::new();
        for conn in core::mem::take(&mut self.credential_uses).holders {
            if let Some(agent) = self.agent(conn) {
                keys.extend(agent.credentials().and_then(|(.., it)| credential_key(it.grant())));
                self.credential_uses.holders.insert(conn);
            } else {
                self.verify_connection_again(conn);
            }
        }
        self.send_to_node(ToNode::CredentialsHeld(keys));
    }
}
