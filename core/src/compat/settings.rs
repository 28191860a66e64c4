//! The released settings of a node, which lack everything that was added after 0.1.1.

use crate::access::endpoints::EndpointRules;
use crate::access::quotas::Quotas;
use crate::basics::id::InstanceId;
use crate::basics::limits::Limits;
use crate::basics::prelude::*;
use crate::cluster::gossip;
use crate::interface::host::Port;
use crate::node::model::config::{NodeConfig, Rebalance};
use crate::node::model::status::Renderer;
use crate::node::model::status::{BuildInfo, Write};
use crate::routing::PublicUrl;
use ipnet::IpNet;

/// The settings that a node had in 0.1.1. Use [`NodeConfig`] in new code.
#[derive(Clone, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "the options are independent")]
pub struct Settings {
    /// The node's name, which appears in logs, in gossip and in the `Via` header.
    pub node_id: String,
    /// The instance ID of this run of the node. With ID 0, the node is in no cluster and accepts no
    /// links.
    pub boot: InstanceId,
    /// Size limits and timeouts.
    pub limits: Arc<Limits>,
    /// The networks of proxies in front of this node whose `X-Forwarded-*` headers are trusted.
    pub trusted_proxies: Vec<IpNet>,
    /// Whether to add a `Via` header to forwarded messages. If `false`, requests get a `CDN-Loop`
    /// header instead, so that loops are still detected.
    pub via: bool,
    /// The HTTPS port to which requests on [`Port::Redirect`] are redirected, if that port is
    /// enabled.
    pub redirect: Option<u16>,
    /// The public URL of endpoints, which the node sends to agents.
    pub public_url: Option<PublicUrl>,
    /// Whether agents may also register on the proxy port.
    pub agents_at_proxy: bool,
    /// Whether clients may use HTTP/2.
    pub http2: bool,
    /// The ports that require a token: any of [`Port::Proxy`], [`Port::Upstream`] and
    /// [`Port::Admin`].
    pub tokens: Vec<Port>,
    /// The initial endpoint rules for the proxy port.
    pub endpoints: Arc<EndpointRules>,
    /// Quotas and rate limits per address, token and endpoint.
    pub quotas: Quotas,
    /// Whether to forward the client certificate to services in the `Client-Cert` header.
    pub client_cert: bool,
    /// The version, runtime and start time of the running program.
    pub about: BuildInfo,
    /// The function that renders admin pages, metrics and status reports. If `None`, the admin port
    /// serves only health and readiness.
    pub write: Option<Write>,
    /// Whether to log every request.
    pub log_requests: bool,
    /// How long the node keeps accepting requests after a graceful shutdown starts, so that load
    /// balancers have time to deregister it. Each new request restarts the delay, up to half of the
    /// grace period.
    pub drain_delay: Duration,
    /// The maximum duration of a graceful shutdown.
    pub grace_period: Duration,
    /// When to ask agents to move to other nodes of the cluster.
    pub rebalance: Rebalance,
    /// The threshold for offering an agent a shortcut, which is a direct tunnel to the node that
    /// forwards its calls. The offer is made once one node forwards this many calls to one tunnel
    /// within 10 s. 0 disables shortcuts on this node.
    pub shortcut_requests: u32,
}

impl Settings {
    /// Returns a configuration with these settings, and with all other fields from `rest`.
    #[doc(hidden)]
    pub fn into_config(self, rest: NodeConfig) -> NodeConfig {
        NodeConfig {
            node_id: self.node_id,
            instance_id: self.boot,
            limits: self.limits,
            trusted_proxies: self.trusted_proxies,
            via: self.via,
            https_port: self.redirect,
            public_url: self.public_url,
            agents_on_proxy_port: self.agents_at_proxy,
            http2: self.http2,
            token_ports: self.tokens,
            quotas: self.quotas,
            forward_client_cert: self.client_cert,
            build_info: self.about,
            log_requests: self.log_requests,
            drain_delay: self.drain_delay,
            grace_period: self.grace_period,
            rebalance: self.rebalance,
            shortcut_requests: self.shortcut_requests,
            rules: self.endpoints.rules(),
            renderer: Renderer::Legacy(self.write),
            ..rest
        }
    }
}

#[doc(hidden)]
impl From<Settings> for NodeConfig {
    fn from(settings: Settings) -> Self {
        settings.into_config(Self::minimal())
    }
}

impl Default for Settings {
    fn default() -> Self {
        let config = NodeConfig::minimal();
        Self {
            node_id: config.node_id,
            boot: config.instance_id,
            limits: config.limits,
            trusted_proxies: config.trusted_proxies,
            via: config.via,
            redirect: config.https_port,
            public_url: config.public_url,
            agents_at_proxy: config.agents_on_proxy_port,
            http2: config.http2,
            tokens: config.token_ports,
            quotas: config.quotas,
            client_cert: config.forward_client_cert,
            about: config.build_info,
            log_requests: config.log_requests,
            drain_delay: config.drain_delay,
            grace_period: config.grace_period,
            rebalance: config.rebalance,
            shortcut_requests: config.shortcut_requests,
            endpoints: Arc::default(),
            write: None,
        }
    }
}

/// The settings with which a node joins a cluster. Use [`NodeConfig`] in new code.
#[derive(Clone, Debug)]
pub struct Membership {
    /// The gossip settings, including the identity that the node advertises.
    pub gossip: gossip::Settings,
    /// The seed nodes, as host names or IP addresses with ports. Port 0 marks the name of a DNS SRV
    /// record. A node with no seeds starts a new cluster.
    pub join: Vec<(String, u16)>,
    /// Whether the node exits if it finds no other node before the initial sync times out.
    pub abort: bool,
}
