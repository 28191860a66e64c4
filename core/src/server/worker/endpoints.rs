//! Reloading of endpoint rules at run time.

use super::Worker;
use crate::endpoints::EndpointRules;
use alloc::sync::Arc;
use alloc::vec::Vec;

impl Worker {
    /// Replaces the endpoint rules for all future requests.
    pub(super) fn replace_rules(&mut self, rules: Arc<EndpointRules>) {
        let before = core::mem::replace(&mut self.endpoints, rules);
        self.refusals.forget_rules();
        let rules = Arc::clone(&self.endpoints);
        self.each(|entry, _| entry.connection_mut().set_rules(&rules));
        if before.hosts != rules.hosts {
            let serving =
                self.serving.iter().map(|((endpoint, _), conn)| (endpoint.clone(), *conn));
            let serving: Vec<_> = serving.collect();
            for (endpoint, conn) in serving {
                self.send_urls(conn, &endpoint);
            }
        }
    }
}
