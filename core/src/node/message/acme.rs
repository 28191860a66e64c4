//! The messages between the control plane and the ACME client.

use crate::basics::prelude::*;
use crate::basics::unix_time::UnixTime;
use crate::cluster::challenges::HttpChallenges;
use crate::cluster::records::WriteError;
use crate::node::api::admin::RequestId;
use crate::node::model::certificates::{AcmeReport, Row};
use crate::node::model::snapshot::Snapshot;

/// A message from the control plane to the ACME client.
#[derive(Clone)]
pub enum ToAcme {
    /// The key and the current value of a record that has changed.
    Record(Bytes, Option<Bytes>),
    /// The IDs of the live nodes. The first such message follows the records of the initial sync,
    /// and the node becomes ready only after the response, [`CertificateUpdate::Installed`].
    Members(Vec<String>),
    /// The initial sync has found none of the other nodes that the seeds name.
    JoinFailed,
    /// The new configuration.
    Snapshot(Arc<Snapshot>),
    /// A [`CertificateUpdate::Write`] has failed.
    WriteFailed(WriteError),
    /// The ID of a [`CertificateUpdate::Flush`], and whether the writes are on disk.
    Flushed(u64, bool),
    /// An operator requests a new certificate for this name.
    Renew(RequestId, String),
}

/// A message to the control plane about certificates.
#[derive(Clone)]
pub enum CertificateUpdate {
    /// Write the ACME record with this key, value and expiry time, or delete it.
    Write(Bytes, Option<Bytes>, UnixTime),
    /// Send [`ToAcme::Flushed`] with this ID once all earlier writes are on disk or have failed.
    Flush(u64),
    /// The last report includes the effect of this [`ToAcme::Renew`].
    RenewalRequested(RequestId, String),
    /// The certificates in all earlier records are in use.
    Installed,
    /// Serve these challenges. The snapshot that contains them is the confirmation.
    Challenges(Arc<HttpChallenges>),
    /// The new state of the ACME client.
    Acme(Arc<AcmeReport>),
    /// The new list of certificates from files.
    Files(Arc<Vec<Row>>),
}

/// Omits the values of records, which contain private keys.
impl core::fmt::Debug for ToAcme {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        match self {
            Self::Record(key, _) => f.debug_tuple("Record").field(key).finish_non_exhaustive(),
            Self::Members(members) => f.debug_tuple("Members").field(members).finish(),
            Self::Snapshot(snapshot) => snapshot.fmt(f),
            Self::Flushed(id, success) => {
                f.debug_tuple("Flushed").field(id).field(success).finish()
            }
            Self::Renew(id, name) => f.debug_tuple("Renew").field(id).field(name).finish(),
            Self::JoinFailed => f.write_str("JoinFailed"),
            Self::WriteFailed(error) => f.debug_tuple("WriteFailed").field(error).finish(),
        }
    }
}

/// Omits the values of records, which contain private keys.
impl core::fmt::Debug for CertificateUpdate {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        match self {
            Self::Write(key, ..) => f.debug_tuple("Write").field(key).finish_non_exhaustive(),
            Self::Flush(id) => f.debug_tuple("Flush").field(id).finish(),
            Self::RenewalRequested(id, name) => {
                f.debug_tuple("RenewalRequested").field(id).field(name).finish()
            }
            Self::Installed => f.write_str("Installed"),
            Self::Challenges(challenges) => challenges.fmt(f),
            Self::Acme(report) => report.fmt(f),
            Self::Files(rows) => rows.fmt(f),
        }
    }
}
