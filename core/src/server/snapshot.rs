//! The part of a node's configuration that can change at run time.

use super::certificates::Row;
use super::error_page::ErrorPage;
use crate::challenges::HttpChallenges;
use crate::endpoints::EndpointRules;
use crate::management::Registry;
use alloc::sync::Arc;
use alloc::vec::Vec;

/// The configuration that can change while a node runs.
///
/// The control plane owns it. After each change, the control plane sends the same snapshot to the
/// workers, the preface and the ACME client. A field that has not changed keeps its `Arc`, so that
/// a recipient can skip it by comparing pointers.
#[derive(Clone, Default, Debug)]
#[non_exhaustive]
pub struct Snapshot {
    /// The endpoint rules for the proxy port.
    pub rules: Arc<EndpointRules>,
    /// The tenants, credentials, rules and domains of the management API.
    pub registry: Arc<Registry>,
    /// The names with automatic certificates and their pending HTTP challenges, if the node has an
    /// ACME client.
    pub challenges: Option<Arc<HttpChallenges>>,
    /// The certificates from files.
    pub certificate_files: Arc<Vec<Row>>,
    /// The template of the error pages for browsers.
    pub error_page: ErrorPage,
}

impl Snapshot {
    /// Returns whether workers handle all requests in the same way with either snapshot.
    pub(super) fn serves_like(&self, other: &Self) -> bool {
        let Self { rules, registry, challenges, error_page, certificate_files: _ } = self;
        Arc::ptr_eq(rules, &other.rules)
            && registry.serial == other.registry.serial
            && *challenges == other.challenges
            && *error_page == other.error_page
    }
}
