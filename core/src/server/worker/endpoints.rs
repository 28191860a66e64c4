//! Changes to endpoint rules, ACME challenges and the error page at run time.

use super::Worker;
use crate::challenges::HttpChallenges;
use crate::endpoints::EndpointRules;
use crate::server::error_page::ErrorPage;
use alloc::sync::Arc;
use alloc::vec::Vec;

impl Worker {
    /// Replaces the ACME challenges for all future requests.
    pub(super) fn replace_challenges(&mut self, challenges: Arc<HttpChallenges>) {
        if self.challenges.as_ref() != Some(&challenges) {
            self.each(|entry, _| entry.connection_mut().set_challenges(&challenges));
            self.challenges = Some(challenges);
        }
    }

    /// Replaces the template of the error pages, also for open connections.
    pub(super) fn replace_error_page(&mut self, page: ErrorPage) {
        Arc::make_mut(&mut self.options).error_page = page;
        let options = Arc::clone(&self.options);
        self.each(|entry, _| entry.connection_mut().set_options(&options));
    }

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
