//! Renders a run as a self-contained HTML page that works offline.

mod messages;

use crate::actors::tcp::TcpOutcome;
use crate::actors::{Client, Outcome, Record, Service};
use crate::case::{Fault, Role};
use crate::explain::describe;
use crate::kernel::MachineId;
use crate::run::{Instance, Run};
use pico_core::Instant;
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// The sentences with which a report begins.
#[derive(Debug, serde::Serialize)]
pub struct Heading {
    /// The hosts and the load.
    pub deployment: String,
    /// What the clients saw.
    pub results: String,
    /// Whether any request failed.
    pub has_failures: bool,
    /// What the checks found, if there is no violation.
    pub held: String,
}

/// Renders `run` as an HTML page. The run must have a recorded trace.
pub fn page(run: &Run, heading: &Heading, revision: &str) -> String {
    // Escape `</`, because `</script>` would end the script element even inside a JSON string.
    let data = data(run, heading, revision).to_string().replace("</", "<\\/");
    let parts = [("{{style}}", STYLE), ("{{script}}", SCRIPT), ("{{data}}", data.as_str())];
    parts.iter().fold(PAGE.to_owned(), |page, (target, part)| page.replacen(target, part, 1))
}

/// The lanes of the timeline: one per host, in the order in which a request passes them, and the
/// lane of each state machine.
struct Lanes {
    names: Vec<(String, Role)>,
    of: BTreeMap<MachineId, usize>,
}

impl Lanes {
    fn of(run: &Run) -> Self {
        let order = [
            Role::Ca,
            Role::Operator,
            Role::Client,
            Role::Balancer,
            Role::Node,
            Role::Agent,
            Role::Service,
        ];
        let mut lanes = Self { names: Vec::new(), of: BTreeMap::new() };
        let hosts = run.case.shape.hosts();
        // Place each service next to its agent.
        let pairs = |role: Role| matches!(role, Role::Agent | Role::Service);
        let mut sorted: Vec<_> = hosts
            .iter()
            .map(|host| {
                let target = order.iter().position(|role| *role == host.role).unwrap_or_default();
                let group = if pairs(host.role) { order.len() } else { target };
                ((group, if pairs(host.role) { host.at } else { 0 }, target, host.at), host)
            })
            .collect();
        sorted.sort_by_key(|(key, _)| *key);
        for (_, host) in sorted {
            let lane = lanes.names.len();
            lanes.names.push((host.name(), host.role));
            for instance in run.instances.of(host.role).filter(|instance| instance.member == *host)
            {
                lanes.of.extend(instance.machines.iter().map(|machine| (*machine, lane)));
            }
            let tcp = run.tcp_hosts().filter(|(member, _)| member == host);
            lanes.of.extend(tcp.map(|(_, machine)| (machine, lane)));
        }
        lanes
    }

    fn lane(&self, machine: MachineId) -> usize {
        self.of.get(&machine).copied().unwrap_or_default()
    }
}

fn data(run: &Run, heading: &Heading, revision: &str) -> Value {
    let lanes = Lanes::of(run);
    let requests = requests(run, &lanes);
    let (messages, dropped) = messages::of(run, &lanes);
    let described = lanes.names.iter().enumerate().map(|(at, (name, role))| {
        let instances =
            run.instances.of(*role).filter(|instance| lanes.lane(instance.machines[0]) == at);
        json!({
            "name": name,
            "role": role.name(),
            "lives": instances.map(instance).collect::<Vec<_>>(),
        })
    });
    let log_events = run.world.log_events().iter().filter_map(|(at, machine, event)| {
        let what = describe::log_event(event)?;
        Some(json!({ "at": secs(*at), "lane": lanes.lane(*machine), "what": what }))
    });
    json!({
        "heading": heading,
        "seed": run.case.seed,
        "revision": revision,
        "trace": format!("{:016x}", run.world.trace().sum()),
        "broken": run.violation().map(|violation| json!({
            "text": violation.to_string(),
            "at": secs(violation.at),
            "request": violation.request,
        })),
        "case": run.case.text(),
        "heal": secs(Instant::ZERO + run.case.heal.0),
        "end": secs(run.world.now()),
        "lanes": described.collect::<Vec<_>>(),
        "faults": faults(run, &lanes),
        "requests": requests,
        "messages": messages,
        "dropped": dropped,
        "notes": log_events.collect::<Vec<_>>(),
    })
}

fn instance(instance: &Instance) -> Value {
    json!({
        "name": instance.name,
        "born": secs(instance.started),
        "told": instance.stop_requested.map(secs),
        "ended": instance.ended.map(secs),
    })
}

fn faults(run: &Run, lanes: &Lanes) -> Vec<Value> {
    let shape = &run.case.shape;
    let heal = Instant::ZERO + run.case.heal.0;
    let describe = |fault: &Fault| {
        let hosts = shape.hosts();
        let names = fault.names();
        let hit = |lane: usize| {
            let host = hosts.iter().find(|host| host.name() == lanes.names[lane].0);
            host.is_some_and(|host| names.iter().any(|who| shape.selects(who, *host)))
        };
        let touched: Vec<usize> = (0..lanes.names.len()).filter(|lane| hit(*lane)).collect();
        let at = fault.at().map(|at| Instant::ZERO + at.0);
        let lasts = fault.lasts().or_else(|| fault.back());
        let last = fault.last_at(run.case.host_count(fault)).map(|at| Instant::ZERO + at.0);
        let end = last.zip(lasts).map(|(at, lasts)| (at + lasts.0).min(heal));
        json!({
            "what": describe::fault(fault),
            "from": at.map(secs),
            "to": end.map(secs),
            "lanes": touched,
        })
    };
    run.case.faults.iter().map(describe).collect()
}

fn requests(run: &Run, lanes: &Lanes) -> Vec<Value> {
    let mut arrivals: BTreeMap<u64, Vec<Value>> = BTreeMap::new();
    for instance in run.instances.of(Role::Service) {
        let machine = instance.machines[0];
        for arrival in run.world.host::<Service>(machine).arrivals() {
            let served = run.world.host::<Service>(machine).served().to_string();
            arrivals.entry(arrival.id).or_default().push(json!({
                "lane": lanes.lane(machine),
                "from": secs(arrival.began),
                "to": arrival.ended.map(secs),
                "what": describe::arrived(&served, arrival),
            }));
        }
    }
    let mut all = Vec::new();
    for instance in run.instances.of(Role::Client) {
        let machine = instance.machines[0];
        for record in run.world.host::<Client>(machine).records() {
            let came = arrivals.remove(&record.id).unwrap_or_default();
            all.push(request(run, record, lanes.lane(machine), &came));
        }
    }
    // Add the requests that reached a service but never finished at the client.
    for (id, came) in arrivals {
        let plan = run.work.plan(id);
        let from = came.first().map(|arrival| arrival["from"].clone());
        all.push(json!({
            "id": id,
            "lane": null,
            "due": from,
            "from": from,
            "to": null,
            "class": "open",
            "method": plan.method,
            "endpoint": run.work.endpoints[plan.endpoint],
            "how": "the request never finished at the client",
            "plan": describe::plan(&plan, &run.work.endpoints[plan.endpoint]),
            "arrivals": came,
        }));
    }
    all.extend(connections(run, lanes));
    all.sort_by_key(|request| request["id"].as_u64());
    all
}

/// Returns the TCP connections in the form of requests.
fn connections(run: &Run, lanes: &Lanes) -> Vec<Value> {
    let services = run.tcp_peers(Role::Service).flat_map(|(_, service)| service.records());
    let ends: BTreeMap<_, _> = services.map(|record| (record.id, record.ended)).collect();
    let arrivals: BTreeMap<_, _> = run.tcp_arrivals().map(|found| (found.2.id, found)).collect();
    let plans = run.tcp_plans();
    let mut all = Vec::new();
    for (_, machine, record) in run.tcp_client_records() {
        let class = match record.outcome {
            TcpOutcome::Complete => "complete",
            TcpOutcome::Wrong(_) => "wrong",
            TcpOutcome::Broken if !run.has_tcp_failed_unplanned(record) => "meant",
            TcpOutcome::Refused | TcpOutcome::Broken => "cut",
        };
        let arrival = arrivals.get(&record.id).map(|(service, machine, arrival)| {
            let at = describe::time(arrival.began);
            // A service that has died has no record of the end.
            let processes = run.instances.of(Role::Service).filter(|it| it.member == *service);
            let death = processes.filter_map(|it| it.ended).find(|ended| arrival.began <= *ended);
            let ended = ends.get(&record.id).copied().or(death);
            json!({
                "lane": lanes.lane(*machine),
                "from": secs(arrival.began),
                "to": ended.map(secs),
                "what": format!("at {at} the connection reached {}", service.name()),
            })
        });
        all.push(json!({
            "id": record.id,
            "lane": lanes.lane(machine),
            "due": secs(record.began),
            "from": secs(record.began),
            "answered": secs(record.decided),
            "to": secs(record.ended),
            "class": class,
            "method": "TCP",
            "endpoint": run.work.endpoints[plans.of(record.id).endpoint],
            "how": describe::tcp_ended(record),
            "plan": describe::tcp_plan(run, record.id),
            "arrivals": Vec::from_iter(arrival),
        }));
    }
    all
}

fn request(run: &Run, record: &Record, lane: usize, arrivals: &[Value]) -> Value {
    let plan = run.work.plan(record.id);
    let endpoint = &run.work.endpoints[plan.endpoint];
    let meant = plan.is_failed();
    let class = match &record.outcome {
        Outcome::Complete { .. } => "complete",
        Outcome::Aborted => "meant",
        Outcome::Error { .. } | Outcome::Broken { .. } if meant => "meant",
        Outcome::Error { .. } => "error",
        Outcome::Broken { .. } | Outcome::Unreachable | Outcome::Silence => "cut",
        Outcome::Wrong(_) => "wrong",
    };
    json!({
        "id": record.id,
        "lane": lane,
        "due": secs(record.due),
        "from": secs(record.began),
        "answered": secs(record.head.filter(|_| plan.is_upgrade()).unwrap_or(record.ended)),
        "to": secs(record.ended),
        "class": class,
        "status": record.status,
        "method": plan.method,
        "endpoint": endpoint,
        "how": describe::ended(record),
        "plan": describe::plan(&plan, endpoint),
        "arrivals": arrivals,
    })
}

/// Converts a simulated instant to seconds, with microsecond precision.
fn secs(at: Instant) -> f64 {
    let micros = u32::try_from(at.as_nanos() / 1_000 % 1_000_000).unwrap_or_default();
    let whole = u32::try_from(at.as_nanos() / 1_000_000_000).unwrap_or(u32::MAX);
    f64::from(whole) + f64::from(micros) / 1e6
}

const PAGE: &str = include_str!("page.html");
const STYLE: &str = include_str!("page.css");
const SCRIPT: &str = concat!(include_str!("charts.js"), include_str!("page.js"));
