//! The reloadable list of trusted proxies (`proxy.trusted-proxies-file`).

use super::Server;
use crate::config::ConfigErrors;
use crate::config::network_file::{self, Purpose};
use ipnet::IpNet;
use std::sync::Arc;

impl Server {
    /// Loads the file, if one is configured. A node must not start without the file: the denylists
    /// and rate limits would check the proxy's address instead of the client's.
    pub(super) fn open_trusted_proxies(&mut self, errors: &mut ConfigErrors) {
        let Some(file) = self.trusted_proxies_path.take() else { return };
        let (list, error) = network_file::open(file, Purpose::Allow);
        if let Some(why) = error {
            errors.report("proxy.trusted-proxies-file", why);
        }
        self.node.listed_proxies = list.get();
        self.trusted_proxies_file = Some(Arc::new(list));
    }

    /// Returns the trusted HTTP proxies, including those of the file.
    pub fn trusted_proxies(&self) -> impl Iterator<Item = &IpNet> {
        self.node.trusted_proxies.iter().chain(self.node.listed_proxies.networks())
    }
}
