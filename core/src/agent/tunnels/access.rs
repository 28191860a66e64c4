//! Combines a listener's own restrictions with the reports of its nodes (`spec/precedence.md`).

use crate::access::endpoints::{PathPattern, Rule};
use crate::access::private_link::PrivateLink;
use crate::agent::io::{Io, Timer};
use crate::agent::listeners::{Listener, ListenerKey};
use crate::basics::id::{ConnId, InstanceId};
use crate::basics::prelude::*;
use crate::basics::time::Instant;
use crate::basics::unix_time::UnixTime;
use crate::interface::log_event::ListenerAccess;
use crate::protocols::colleagues::Colleagues;
use crate::protocols::head::Fields;
use crate::protocols::protection::{
    AccessReport, Declaration, Protection, REPORTED_NODES_MAX, Restriction,
};
use crate::protocols::replica::ReplicaRole;

/// What the agent knows about who can reach one listener.
#[derive(Default, Debug)]
pub(super) struct AccessView {
    local_restrictions: Vec<Restriction>,
    public_paths: Vec<String>,
    protected_paths: Vec<String>,
    pub(super) declaration: Option<Declaration>,
    colleagues: Colleagues,
    pub(super) role: ReplicaRole,
    /// Since when no node has reported that the listener is outranked.
    pub(super) active_since: Option<Instant>,
    tunnels: Vec<TunnelAccess>,
    /// The nodes of closed tunnels, which gossip may still list.
    former_nodes: Vec<InstanceId>,
    last_reported: Option<ListenerAccess>,
    link: Option<Box<LinkReport>>,
    /// Whether a reload has replaced the listener, whose restrictions are then out of date.
    pub(super) superseded: bool,
    /// Whether the listener leaves all nodes, because one has reported a protected agent.
    pub(super) is_displaced: bool,
}

/// A listener's private link, and the public URL with which it was last reported.
#[derive(Debug)]
struct LinkReport {
    link: PrivateLink,
    reported_url: Option<String>,
    /// The time until which the report waits for a public URL.
    url_deadline: Option<Instant>,
}

#[derive(Debug)]
struct TunnelAccess {
    conn: ConnId,
    node: Option<InstanceId>,
    /// Whether the node sends reports.
    sends_reports: bool,
    report: Option<AccessReport>,
}

impl AccessView {
    pub(super) fn new(listener: &Listener) -> Self {
        let private = listener.tcp.filter(|tcp| tcp.private).map(|_| Restriction::Private);
        let own = listener.access_rule.iter().flat_map(|rule| rule.restrictions()).chain(private);
        let denies = listener.access_rule.iter().any(|rule| !rule.deny_networks.is_empty());
        let own = own.chain(denies.then_some(Restriction::Denylist));
        let link = listener.private_link().map(|link| {
            Box::new(LinkReport { link: link.clone(), reported_url: None, url_deadline: None })
        });
        let public_paths = listener.access_rule.iter().flat_map(|rule| unprotected_paths(rule));
        let public_paths = public_paths.map(PathPattern::to_text);
        let protected_paths =
            listener.access_rule.iter().flat_map(|rule| rule.protected_paths.patterns());
        Self {
            protected_paths: protected_paths.map(PathPattern::to_text).collect(),
            declaration: listener.declaration,
            colleagues: Colleagues { names: listener.colleagues.clone(), since: 0 },
            role: listener.role,
            local_restrictions: own.collect(),
            public_paths: public_paths.collect(),
            link,
            ..Self::default()
        }
    }

    /// Adopts the restrictions of a listener that has been updated in place.
    pub(super) fn update(&mut self, listener: &Listener) {
        let Self { local_restrictions, public_paths, protected_paths, link, .. } =
            Self::new(listener);
        self.declaration = listener.declaration;
        self.protected_paths = protected_paths;
        self.local_restrictions = local_restrictions;
        self.public_paths = public_paths;
        if self.link.as_ref().map(|known| &known.link) != listener.private_link() {
            self.link = link;
        }
    }

    /// Returns the listener's own restrictions, which nodes show in their status.
    pub(super) fn own_report(&self) -> AccessReport {
        let mut restrictions = self.local_restrictions.clone();
        if !self.public_paths.is_empty() || !self.protected_paths.is_empty() {
            restrictions.push(Restriction::PublicPaths);
        }
        AccessReport { restrictions, ..AccessReport::default() }
    }

    /// States the listener's colleagues in a handshake. Every handshake repeats the time of the
    /// first one, so that a reconnection grants nothing.
    pub(super) fn write_colleagues(&mut self, now: Option<UnixTime>, fields: &mut Fields) {
        if self.colleagues.since == 0 {
            self.colleagues.since = now.map_or(0, UnixTime::as_unix);
        }
        self.colleagues.write_header(fields);
    }

    pub(super) fn add_tunnel(
        &mut self,
        conn: ConnId,
        node: Option<InstanceId>,
        sends_reports: bool,
    ) {
        self.tunnels.reserve_exact(1);
        self.tunnels.push(TunnelAccess { conn, node, sends_reports, report: None });
    }

    pub(super) fn remove_tunnel(&mut self, conn: ConnId) {
        for node in self
            .tunnels
            .extract_if(.., |tunnel| tunnel.conn == conn)
            .filter_map(|tunnel| tunnel.node)
        {
            self.former_nodes.insert(0, node);
        }
        self.former_nodes.truncate(REPORTED_NODES_MAX);
    }

    /// Returns whether a node repeats its report, which it does after it has refused a client.
    pub(super) fn is_refusal_notice(&self, conn: ConnId, report: &AccessReport) -> bool {
        let mut tunnels = self.tunnels.iter();
        report.is_unpublished()
            && tunnels.any(|tunnel| tunnel.conn == conn && tunnel.report.as_ref() == Some(report))
    }

    pub(super) fn on_access_report(&mut self, conn: ConnId, report: AccessReport) {
        let Some(tunnel) = self.tunnels.iter_mut().find(|tunnel| tunnel.conn == conn) else {
            return;
        };
        tunnel.report = Some(report);
        let reports = self.tunnels.iter().filter_map(|tunnel| tunnel.report.as_ref());
        self.former_nodes.retain(|node| reports.clone().any(|report| report.nodes.contains(node)));
    }

    /// Returns the listener's access if it is known and has changed. `online` lists the current
    /// tunnels. Unless the listener `is_alone` in its agent, a tunnel on an unknown node can be the
    /// agent's own.
    pub(super) fn poll_access_change(
        &mut self,
        online: &[ConnId],
        is_alone: bool,
    ) -> Option<ListenerAccess> {
        let tunnels = self.tunnels.iter().filter(|tunnel| online.contains(&tunnel.conn));
        let reports: Vec<_> = tunnels.clone().filter_map(|tunnel| tunnel.report.as_ref()).collect();
        let complete = !reports.is_empty();
        if self.superseded || !complete && tunnels.clone().all(|tunnel| tunnel.sends_reports) {
            return None;
        }
        let covers_all = |report: &AccessReport| Restriction::cover_all_paths(&report.restrictions);
        let protects_all_paths =
            covers_all(&self.own_report()) || complete && reports.iter().copied().all(covers_all);
        // A client can choose its node, so a restriction counts only if all nodes have it.
        let applies = |one: &Restriction| {
            // For the same reason, an exemption counts if any node has it.
            if *one == Restriction::PublicPaths {
                return !protects_all_paths && reports.iter().any(|report| report.has(*one));
            }
            self.local_restrictions.contains(one)
                || complete && reports.iter().all(|report| report.restrictions.contains(one))
        };
        let mut restrictions: Vec<_> = Restriction::ALL.iter().copied().filter(applies).collect();
        // A TCP client cannot present both a token and a password.
        if applies(&Restriction::Blocked)
            || applies(&Restriction::Private) && applies(&Restriction::Password)
        {
            restrictions.retain(|kind| *kind == Restriction::Undeclared);
            restrictions.insert(0, Restriction::Blocked);
        }
        let is_own = |node: &InstanceId| {
            self.former_nodes.contains(node)
                || self.tunnels.iter().any(|tunnel| tunnel.node == Some(*node))
        };
        let is_shared =
            |report: &&AccessReport| report.shared || is_alone && !report.nodes.iter().all(is_own);
        // A standby takes no calls from other agents, so it shares none.
        let shared = reports
            .iter()
            .any(|report| report.outranked || !self.role.standby && is_shared(report));
        // An older node keeps sending calls.
        let outranked = self.is_displaced
            || tunnels.clone().all(|tunnel| {
                tunnel.report.as_ref().map_or(tunnel.sends_reports, |report| report.outranked)
            });
        let access = ListenerAccess {
            restrictions,
            complete,
            shared,
            outranked,
            takes_over: outranked
                && !self.is_displaced
                && reports.iter().any(|report| report.outranked),
            role: self.role,
            protects_all_paths,
            public_paths: if protects_all_paths { Vec::new() } else { self.public_paths.clone() },
            protected_paths: self.protected_paths.clone(),
            colleagues: self.colleagues.names.iter().cloned().collect(),
        };
        (self.last_reported.replace(access.clone()).as_ref() != Some(&access)).then_some(access)
    }

    /// Returns whether the nodes have reported that no other agent has the listener's endpoint.
    pub(super) fn is_unshared(&self) -> bool {
        self.last_reported.as_ref().is_some_and(|access| access.complete && !access.shared)
    }

    /// Returns the listener's private link and the URL to which it is relative, if either has
    /// changed. The URL is empty if the server has sent none.
    pub(super) fn poll_link_change(
        &mut self,
        io: &mut Io,
        key: ListenerKey,
        urls: &[String],
    ) -> Option<(String, PrivateLink)> {
        let LinkReport { link, reported_url: reported, url_deadline: wait_until } =
            &mut **self.link.as_mut().filter(|_| !self.superseded)?;
        let url = urls.iter().find(|url| url.starts_with("http") && !url.contains('*'));
        let until = *wait_until.get_or_insert(io.now() + PUBLIC_URL_TIMEOUT);
        if url.is_none() && io.now() < until {
            io.timers.schedule(Timer::LinkUrlWait(key), Some(until));
            return None;
        }
        let url = url.map_or("", |url| url.trim_end_matches('/'));
        (reported.as_deref() != Some(url))
            .then(|| (reported.insert(url.into()).clone(), link.clone()))
    }

    /// Returns whether the listener can use only nodes that offer browser login.
    pub(super) fn needs_login(&self) -> bool {
        self.local_restrictions.contains(&Restriction::Login)
    }

    /// Returns the protection that the listener states in its handshakes.
    pub(super) fn protection(&self, password_wins: bool) -> Protection {
        match (
            self.local_restrictions.iter().any(|restriction| restriction.is_credential()),
            password_wins,
        ) {
            (true, true) => Protection::Exclusive,
            (true, false) => Protection::Password,
            (false, true) if self.local_restrictions.is_empty() => Protection::Open,
            (false, true) => Protection::Filtered,
            (false, false) => Protection::Unspecified,
        }
    }
}

/// Returns the listed paths that are exempt from both the credentials and the allowlist of `rule`.
fn unprotected_paths(rule: &Rule) -> &[PathPattern] {
    if rule.has_allowlist() {
        &rule.open_paths
    } else if rule.authentication.is_required(false) {
        &rule.public_paths
    } else {
        &[]
    }
}

/// How long a link waits for a public URL. A node sends its URLs just after the listener is online,
/// and sends nothing if it has none.
const PUBLIC_URL_TIMEOUT: Duration = Duration::from_secs(1);
