//! The configuration that `pico init` writes, as the real loader reads it.

use crate::case::{Shape, Span};
use data_encoding::BASE64;
use pico_io::config::in_memory::{self, LoadedServer};
use std::sync::LazyLock;

/// The command that has written [`FILE`] into [`DIRECTORY`].
pub const COMMAND: &str = "init pico.test --accept-terms --address 10.1.0.1 --web-server none \
                           --acme.dns.bind-addr :53 --ports 20000-20011";

/// The output of [`COMMAND`]. A test runs the command, and fails if its output has changed.
pub const FILE: &str = include_str!("../init/pico.yaml");

/// The directory of the server's files. They exist only in memory.
pub const DIRECTORY: &str = "/srv/pico";

/// The time that the users need to get their credentials, on a link without loss.
pub const SETUP_TIME: Span = Span::secs(12);

/// Returns the loaded configuration.
pub fn server() -> &'static LoadedServer {
    static SERVER: LazyLock<LoadedServer> = LazyLock::new(|| {
        let key = |first: u8| BASE64.encode(&(first..first + 32).collect::<Vec<_>>());
        let files =
            [("pico.yaml", FILE.into()), ("tokens.keys", key(0)), ("cluster.keys", key(32))];
        let files = files.map(|(name, text)| (format!("{DIRECTORY}/{name}").into(), text));
        let loaded = in_memory::server(&format!("{DIRECTORY}/pico.yaml"), files.into());
        loaded.expect("the output of `pico init` is valid")
    });
    &SERVER
}

impl Shape {
    /// Sets the keys that follow from `init`.
    pub fn apply_init(&mut self) {
        if !self.init {
            return;
        }
        let server = server();
        self.tls = server.has_tls;
        self.disk = server.has_state_dir;
        self.keys = server.has_cluster_keys;
        self.acme = server.config.acme;
        self.history = server.config.history.is_some();
        self.operator = true;
    }

    /// Returns a key that is set although it contradicts `init`.
    pub(crate) fn conflict_with_init(&self) -> Option<&'static str> {
        let keys = [
            ("gossip-only", self.gossip_only),
            ("balancer", self.balancer),
            ("client-only-nodes", self.client_only_nodes > 0),
            ("token-lifetime", !self.token_lifetime.0.is_zero()),
            ("rules-every", self.has_rules()),
            ("quotas", !self.quotas.is_empty()),
            ("public-ports", self.public_ports),
        ];
        keys.into_iter().find(|(_, is_set)| self.init && *is_set).map(|(key, _)| key)
    }
}
