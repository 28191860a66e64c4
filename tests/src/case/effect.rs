//! Finds the keys of a case that are set, but have no effect without other keys.

use super::{Case, Fault, Join, Kind, Role, Shape, TcpWay};

impl Case {
    /// Iterates over the keys that have no effect, each with what it needs.
    pub(crate) fn ineffective_keys(&self) -> impl Iterator<Item = (&'static str, &'static str)> {
        let mut shape = self.shape.clone();
        shape.apply_init();
        let keys = shape.requirements().into_iter().chain(self.load_requirements(&shape));
        keys.filter(|key| key.is_set && !key.is_met).map(|key| (key.name, key.needs))
    }

    /// Returns whether a fault can restart a node.
    pub(crate) fn can_restart_node(&self) -> bool {
        let mut nodes = self.shape.hosts();
        nodes.retain(|host| host.role == Role::Node);
        self.faults.iter().any(|fault| {
            let (Fault::Crash { who, .. }
            | Fault::PowerLoss { who, .. }
            | Fault::Stop { who, .. }
            | Fault::Namesake { who, .. }
            | Fault::Recycled { who, .. }
            | Fault::Turnover { who, .. }) = fault
            else {
                return false;
            };
            nodes.iter().any(|node| self.shape.selects(who, *node))
        })
    }

    fn load_requirements(&self, shape: &Shape) -> Vec<Requirement> {
        let load = &self.load;
        let has_tokens = !shape.token_lifetime.0.is_zero();
        let has_rate = !load.every.0.is_zero();
        let is_http1 = !shape.tcp && !shape.http2;
        let usual = if self.is_deployment() { Self::deployment() } else { Self::default() };
        let http = "HTTP requests, but shape.tcp is set";
        vec![
            key("load.kinds", !load.kinds.is_empty()).needs(!shape.tcp, http),
            key("load.kinds", !load.kinds.is_empty())
                .needs(!load.sessions, "a load without load.sessions"),
            key("load.kinds", load.kinds.iter().any(|kind| kind.is_http1_only()))
                .needs(!shape.http2, "HTTP/1 for upgrade, pipelined and half-close"),
            key("load.kinds", load.kinds.contains(&Kind::Unauthorized))
                .needs(has_tokens, "shape.token-lifetime for unauthorized"),
            key("load.response-time", load.response_time != usual.load.response_time)
                .needs(!shape.tcp, http),
            key("load.greedy-endpoints", load.greedy_endpoints > 0).needs(!shape.tcp, http),
            key("load.paused-endpoints", load.paused_endpoints > 0).needs(!shape.tcp, http),
            key("load.sessions", load.sessions).needs(!shape.http2, "HTTP/1 or shape.tcp"),
            key("load.connections", load.connections > 0)
                .needs(is_http1 && has_rate, "HTTP/1 and load.every"),
            key("shape.lanes", shape.lanes != usual.shape.lanes).needs(
                !shape.tcp && (shape.http2 || !has_rate || load.connections > 0),
                "HTTP/2, load.connections, or requests without load.every",
            ),
            key("shape.http2", shape.http2).needs(!shape.tcp, http),
        ]
    }
}

impl Shape {
    fn requirements(&self) -> Vec<Requirement> {
        let usual = Self::default();
        let has_tokens = !self.token_lifetime.0.is_zero();
        let has_websockets = self.tcp && self.tcp_ways.contains(&TcpWay::Websocket);
        let reads_header = self.proxy_port_reads_header()
            || self.tcp && self.tcp_ways.contains(&TcpWay::FixedPort);
        let has_replicas = self.agents > self.endpoints;
        let replicas = "more agents than endpoints";
        let is_cluster = self.nodes > 1;
        let cluster = "more than one node";
        let can_manage = self.operator && (has_tokens || self.init) && (self.keys || !is_cluster);
        vec![
            key("shape.tcp-ways", !self.tcp_ways.is_empty()).needs(self.tcp, "shape.tcp"),
            key("shape.forwarders", self.forwarders).needs(
                has_websockets && !self.proxy_port_reads_header(),
                "shape.tcp and shape.tcp-ways=[websocket], without the PROXY protocol",
            ),
            key("shape.proxy-protocol", self.proxy_protocol).needs(
                reads_header,
                "shape.tcp, and a fixed port or neither TLS nor a load balancer",
            ),
            key("shape.private", self.private)
                .needs(self.is_private(0), "shape.tcp and shape.token-lifetime"),
            key("shape.standby", self.standby).needs(has_replicas, replicas),
            key("shape.sticky", self.sticky).needs(has_replicas, replicas),
            key("shape.ca-quirks", !self.ca_quirks.is_empty()).needs(self.acme, "shape.acme"),
            key("shape.acme-renewal", self.acme_renewal).needs(self.acme, "shape.acme"),
            key("shape.cluster-queries", self.cluster_queries)
                .needs(self.operator, "shape.operator"),
            key("shape.tenants", self.tenants).needs(
                can_manage,
                "shape.operator, shape.token-lifetime and, in a cluster, shape.keys",
            ),
            key("shape.public-ports", self.public_ports).needs(self.tenants, "shape.tenants"),
            key("shape.login", self.login)
                .needs(self.has_login(), "shape.operator, without TCP, ACME, tenants or quotas"),
            key("shape.retires-late", self.retires_late != usual.retires_late)
                .needs(self.balancer, "a load balancer"),
            key("shape.node-added-at", !self.node_added_at.0.is_zero()).needs(is_cluster, cluster),
            key("shape.join", self.join != Join::default()).needs(is_cluster, cluster),
            key("shape.mixed", self.mixed).needs(is_cluster, cluster),
        ]
    }
}

/// A condition without which a key has no effect.
struct Requirement {
    name: &'static str,
    is_set: bool,
    is_met: bool,
    /// The condition, for the error message.
    needs: &'static str,
}

const fn key(name: &'static str, is_set: bool) -> Requirement {
    Requirement { name, is_set, is_met: true, needs: "" }
}

impl Requirement {
    const fn needs(self, is_met: bool, needs: &'static str) -> Self {
        Self { is_met, needs, ..self }
    }
}
