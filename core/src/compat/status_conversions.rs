//! Conversions between the results of status queries and their released forms.
//!
//! A field that the released form lacks is dropped in one direction, and has its default in the
//! other.

use super::status_types::{
    EndpointReport, EndpointRow, NodePart, NodeRow, Page, PlaceRow, Report, TunnelRow, WorkerPart,
    Write,
};
use crate::basics::prelude::*;
use crate::node::model::status::entries::{
    AvoidedUpstreams, EndpointDetail, EndpointEntry, NodeEntry, TargetEntry, TunnelEntry,
    TunnelHealth,
};
use crate::node::model::status::report::{
    AdminPage, ControlPlaneData, ControlPlaneMetrics, Render, StatusReport, WorkerData,
};
use crate::node::model::status::{Listing, RenderedPage};
use crate::routing::RouteKey;

impl AdminPage<'_> {
    /// Renders the page with a function that takes the released form.
    pub(crate) fn render_released(self, write: Write) -> RenderedPage {
        match self {
            Self::Home => write(Page::Home),
            Self::Script => write(Page::Script),
            Self::Style => write(Page::Style),
            Self::OpenApi => write(Page::Description),
            Self::Report(node, report) => write(Page::Report(node, &report.clone().into())),
        }
    }
}

impl Page<'_> {
    /// Renders the page with a function that takes the current form. A page of metrics also
    /// includes `metrics`.
    #[doc(hidden)]
    pub fn render_with(
        self,
        render: Render,
        metrics: Option<&ControlPlaneMetrics>,
    ) -> RenderedPage {
        match self {
            Self::Home => render(AdminPage::Home),
            Self::Script => render(AdminPage::Script),
            Self::Style => render(AdminPage::Style),
            Self::Description => render(AdminPage::OpenApi),
            Self::Report(node, report) => {
                let mut report = StatusReport::from(report.clone());
                if let StatusReport::Metrics(_, control_plane, _) = &mut report {
                    *control_plane = metrics.cloned().map(Box::new);
                }
                render(AdminPage::Report(node, &report))
            }
        }
    }
}

impl From<Report> for StatusReport {
    fn from(report: Report) -> Self {
        match report {
            Report::Metrics(metrics, format) => Self::Metrics(metrics, None, format),
            Report::Nodes(list) => Self::Nodes(convert_listing(list)),
            Report::Endpoints(list) => Self::Endpoints(convert_listing(list)),
            Report::Gossip(numbers) => Self::Gossip(numbers),
            Report::Revocations(list) => Self::Revocations(list),
            Report::Endpoint(detail) => Self::Endpoint(detail.into()),
            Report::Tunnels(list) => Self::Tunnels(convert_listing(list)),
            Report::Revoked(revocation, tunnels) => Self::Revoked(revocation, tunnels, None),
        }
    }
}

impl From<StatusReport> for Report {
    fn from(report: StatusReport) -> Self {
        match report {
            StatusReport::Metrics(metrics, _, format) => Self::Metrics(metrics, format),
            StatusReport::Nodes(list) => Self::Nodes(convert_listing(list)),
            StatusReport::Endpoints(list) => Self::Endpoints(convert_listing(list)),
            StatusReport::Gossip(numbers) => Self::Gossip(numbers),
            StatusReport::Revocations(list) | StatusReport::RevocationsRemoved(list, _) => {
                Self::Revocations(list)
            }
            StatusReport::Endpoint(detail) => Self::Endpoint(detail.into()),
            StatusReport::Tunnels(list) => Self::Tunnels(convert_listing(list)),
            StatusReport::Revoked(revocation, tunnels, _) => Self::Revoked(revocation, tunnels),
        }
    }
}

impl From<NodePart> for ControlPlaneData {
    fn from(part: NodePart) -> Self {
        match part {
            NodePart::Numbers(numbers) => Self::Metrics(numbers, None),
            NodePart::Nodes(list) => Self::Nodes(convert_listing(list)),
            NodePart::Endpoints(list) => Self::Endpoints(convert_listing(list)),
            NodePart::Gossip(numbers) => Self::Gossip(numbers),
            NodePart::Revocations(list) => Self::Revocations(list),
            NodePart::Endpoint(detail) => Self::Endpoint(detail.map(Into::into)),
            NodePart::Nothing => Self::Nothing,
        }
    }
}

impl From<WorkerPart> for WorkerData {
    fn from(part: WorkerPart) -> Self {
        match part {
            WorkerPart::Tally(counters) => Self::Counters(counters),
            WorkerPart::Links(links) => Self::Links(links),
            WorkerPart::Tunnels(tunnels, total) => Self::Tunnels(convert_all(tunnels), total),
            WorkerPart::Nothing => Self::Nothing,
        }
    }
}

impl From<WorkerData> for WorkerPart {
    fn from(part: WorkerData) -> Self {
        match part {
            WorkerData::Counters(counters) => Self::Tally(counters),
            WorkerData::Links(links) => Self::Links(links),
            WorkerData::Tunnels(tunnels, total) => Self::Tunnels(convert_all(tunnels), total),
            WorkerData::Nothing => Self::Nothing,
        }
    }
}

impl From<NodeRow> for NodeEntry {
    fn from(row: NodeRow) -> Self {
        Self {
            id: row.id,
            instance: row.boot,
            state: row.state,
            addr: row.addr,
            version: row.version,
            is_local: row.this,
            endpoints: row.endpoints,
            age: row.age,
            rtt: row.rtt,
            link_counts: row.links,
        }
    }
}

impl From<NodeEntry> for NodeRow {
    fn from(entry: NodeEntry) -> Self {
        Self {
            id: entry.id,
            boot: entry.instance,
            state: entry.state,
            addr: entry.addr,
            version: entry.version,
            this: entry.is_local,
            endpoints: entry.endpoints,
            age: entry.age,
            rtt: entry.rtt,
            links: entry.link_counts,
        }
    }
}

impl From<EndpointRow> for EndpointEntry {
    fn from(row: EndpointRow) -> Self {
        Self {
            upstreams: row.upstreams,
            nodes: row.nodes,
            nodes_total: row.nodes_total,
            endpoint: RouteKey::decode(row.endpoint),
            avoided: AvoidedUpstreams::default(),
        }
    }
}

impl From<EndpointEntry> for EndpointRow {
    fn from(entry: EndpointEntry) -> Self {
        Self {
            upstreams: entry.upstreams,
            nodes: entry.nodes,
            nodes_total: entry.nodes_total,
            endpoint: entry.endpoint.encode().into_owned(),
        }
    }
}

impl From<EndpointReport> for EndpointDetail {
    fn from(report: EndpointReport) -> Self {
        Self {
            summary: report.row.into(),
            targets: convert_all(report.places),
            fixed_ports: Vec::new(),
        }
    }
}

impl From<EndpointDetail> for EndpointReport {
    fn from(detail: EndpointDetail) -> Self {
        Self { row: detail.summary.into(), places: convert_all(detail.targets) }
    }
}

impl From<PlaceRow> for TargetEntry {
    fn from(row: PlaceRow) -> Self {
        Self {
            node: row.node,
            is_local: row.this,
            upstreams: row.upstreams,
            health: row.standing,
            avoided: AvoidedUpstreams::default(),
        }
    }
}

impl From<TargetEntry> for PlaceRow {
    fn from(entry: TargetEntry) -> Self {
        Self {
            node: entry.node,
            this: entry.is_local,
            upstreams: entry.upstreams,
            standing: entry.health,
        }
    }
}

impl From<TunnelRow> for TunnelEntry {
    fn from(row: TunnelRow) -> Self {
        Self {
            id: row.id,
            peer: row.peer,
            subject: row.subject,
            paused: row.paused,
            shortcut: row.shortcut,
            agent: row.agent,
            age: row.age,
            rtt: row.rtt,
            calls: row.calls,
            endpoint: RouteKey::decode(row.endpoint),
            health: TunnelHealth::default(),
        }
    }
}

impl From<TunnelEntry> for TunnelRow {
    fn from(entry: TunnelEntry) -> Self {
        Self {
            id: entry.id,
            peer: entry.peer,
            subject: entry.subject,
            paused: entry.paused,
            shortcut: entry.shortcut,
            agent: entry.agent,
            age: entry.age,
            rtt: entry.rtt,
            calls: entry.calls,
            endpoint: entry.endpoint.encode().into_owned(),
        }
    }
}

fn convert_listing<T, U: From<T>>(list: Listing<T>) -> Listing<U> {
    let Listing { total, items, next, silent } = list;
    Listing { total, items: convert_all(items), next, silent }
}

fn convert_all<T, U: From<T>>(items: Vec<T>) -> Vec<U> {
    items.into_iter().map(U::from).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::routing::{PeerHealth, Protocol};

    #[test]
    fn released_report_of_a_tcp_endpoint_survives_conversion() {
        let row = EndpointRow {
            endpoint: "~tcp~db".parse().unwrap(),
            upstreams: 2,
            nodes: ["n1".into()].into(),
            nodes_total: 1,
        };
        let target = PlaceRow {
            node: "n1".into(),
            standing: PeerHealth::Suspect,
            this: false,
            upstreams: 2,
        };
        let released = EndpointReport { row, places: [target].into() };
        let detail = EndpointDetail::from(released.clone());
        assert_eq!(detail.summary.endpoint.protocol, Protocol::Tcp);
        assert_eq!(detail.summary.endpoint.id.as_str(), "db");
        assert_eq!(EndpointReport::from(detail), released);
    }
}
