//! The state machine for replicated records (`spec/records.md`).
#![allow(clippy::unwrap_used, reason = "what a test does not expect fails it")]

use pico_core::id::InstanceId;
use pico_core::internal::records::{
    Action, Input, KEY_MAX, Kind, Machine, NEVER_EXPIRES, Options, Page, Record, Request, Summary,
    VALUE_MAX, WriteError,
};
use pico_core::node::RecordBatch;
use pico_core::{Instant, Machine as _, Rng, Seed, UnixTime};
use pico_support::table;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

const KIND: Kind = Kind::new(4).unwrap();
const OTHER: Kind = Kind::new(5).unwrap();
const SECRET: Kind = Kind::new(8).unwrap();

/// Several machines that exchange summaries and pages.
struct Net {
    nodes: Vec<Machine>,
    now: Instant,
    /// The undelivered summaries, by sender and recipient. A newer summary replaces an older one.
    summaries: BTreeMap<(usize, usize), Summary>,
    /// The undelivered requests, each with its sender.
    requests: VecDeque<(usize, Request)>,
    /// The number of records that all pages have carried.
    transferred: usize,
}

fn instance_id(node: usize) -> InstanceId {
    InstanceId(node as u64 + 1)
}

impl Net {
    fn new(count: usize, configure: impl Fn(&mut Options)) -> Self {
        let node = |node| {
            let mut options = Options::new(instance_id(node));
            configure(&mut options);
            Machine::new(options)
        };
        let (summaries, requests) = Default::default();
        let nodes = (0..count).map(node).collect();
        Self { nodes, now: Instant::ZERO, summaries, requests, transferred: 0 }
    }

    fn poll(&mut self) {
        let count = self.nodes.len();
        for (from, node) in self.nodes.iter_mut().enumerate() {
            node.tick(self.now);
            while let Some(action) = node.poll() {
                if let Action::Pull(request) = action {
                    self.requests.push_back((from, request));
                } else if let Action::Advertise { new, .. } = action {
                    let others = (0..count).filter(|to| *to != from);
                    self.summaries.extend(others.map(|to| ((from, to), new)));
                }
            }
        }
    }

    fn deliver_summary(&mut self, from: usize, to: usize) {
        if let Some(summary) = self.summaries.remove(&(from, to)) {
            self.nodes[to].handle(self.now, Input::Advertised(instance_id(from), summary));
        }
    }

    fn deliver_request(&mut self, success: bool) {
        let Some((from, request)) = self.requests.pop_front() else { return };
        let to = &self.nodes[usize::try_from(request.to.0).unwrap() - 1];
        let body = success.then(|| to.respond(&request.encode()));
        self.transferred += body.as_ref().map_or(0, |it| Page::decode(it).unwrap().records.len());
        self.nodes[from].handle(self.now, Input::Pulled(request.to, body));
    }

    /// Delivers everything, and advances time by at most `span` while nodes wait for timers.
    fn settle(&mut self, span: Duration) {
        let until = self.now + span;
        loop {
            self.poll();
            let due = self.nodes.iter().filter_map(Machine::deadline).min();
            if let Some(&(from, to)) = self.summaries.keys().next() {
                self.deliver_summary(from, to);
            } else if !self.requests.is_empty() {
                self.deliver_request(true);
            } else if let Some(due) = due.filter(|due| *due <= until) {
                self.now = due;
            } else {
                return;
            }
        }
    }

    fn set_unix_time(&mut self, node: usize, seconds: u64) {
        self.nodes[node].handle(self.now, Input::UnixTime(UnixTime::from_unix(seconds)));
    }

    fn records(&self, node: usize) -> Vec<Record> {
        [KIND, OTHER].into_iter().flat_map(|kind| self.nodes[node].iter(kind)).cloned().collect()
    }
}

#[test]
fn revocations_replicate_without_waiting_for_a_large_history() {
    let mut net = Net::new(2, |_| {});
    for (kind, count) in [(Kind::NODE_HISTORY, 40_u8), (Kind::REVOCATION, 6)] {
        for key in 0..count {
            net.nodes[0].put(kind, &[key], &vec![0; 60_000], NEVER_EXPIRES).unwrap();
        }
    }
    net.poll();
    net.deliver_summary(0, 1);
    for _ in 0..3 {
        net.poll();
        net.deliver_request(true);
    }
    let count = |net: &Net, kind| net.nodes[1].iter(kind).count();
    assert_eq!((count(&net, Kind::REVOCATION), count(&net, Kind::NODE_HISTORY)), (6, 4));
    assert!(!net.nodes[1].is_synced());
    net.settle(MINUTE);
    assert!(count(&net, Kind::NODE_HISTORY) == 40 && net.nodes[1].is_synced());
}

const MINUTE: Duration = Duration::from_mins(1);

fn below(rng: &mut Rng, bound: usize) -> usize {
    usize::try_from(rng.below(bound as u64)).unwrap()
}

#[test]
fn nodes_converge_on_the_winning_versions_despite_failures_and_clock_skew() {
    for seed in 0..200 {
        let mut rng = Seed::from_u64(seed).into_rng();
        let count = 2 + below(&mut rng, 5);
        let mut net = Net::new(count, |_| ());
        let mut winners: BTreeMap<_, Record> = BTreeMap::new();
        for _ in 0..150 {
            let (node, other) = (below(&mut rng, count), below(&mut rng, count));
            let (kind, key) = ([KIND, OTHER][other % 2], rng.below(6).to_be_bytes());
            let expires = UnixTime::from_unix(rng.below(5));
            // Some values are so large that a transfer takes several pages.
            let value =
                vec![rng.next_u32().to_be_bytes()[0]; [1, 1, 1, VALUE_MAX][below(&mut rng, 4)]];
            match rng.below(10) {
                0 | 1 => _ = net.nodes[node].put(kind, &key, &value, expires).unwrap(),
                2 => _ = net.nodes[node].delete(kind, &key).unwrap(),
                3 => net.set_unix_time(node, rng.below(4)),
                4..=6 => net.deliver_summary(other, node),
                7 | 8 => net.deliver_request(rng.below(3) > 0),
                _ => net.now = net.now + Duration::from_millis(rng.below(500)),
            }
            for record in net.records(node) {
                let winner =
                    winners.entry((record.kind, record.key.clone())).or_insert(record.clone());
                if record.supersedes(winner) {
                    *winner = record;
                }
            }
            net.poll();
        }
        net.settle(MINUTE);
        let expected: Vec<Record> = winners.into_values().collect();
        for node in 0..count {
            assert_eq!(net.records(node), expected, "seed {seed}");
            assert_eq!(net.nodes[node].summary().digest, net.nodes[0].summary().digest);
            assert_eq!(net.nodes[node].deadline(), None, "seed {seed}");
        }
    }
}

#[test]
#[ignore = "slow"]
fn sync_transfers_each_of_100_000_records_once_and_then_only_changes() {
    let mut net = Net::new(3, |_| ());
    for number in 0..100_000 {
        net.nodes[0].put(KIND, format!("{number:0128}").as_bytes(), b"", NEVER_EXPIRES).unwrap();
    }
    net.settle(MINUTE);
    assert_eq!(net.nodes[2].iter(KIND).count(), 100_000);
    assert_eq!(std::mem::take(&mut net.transferred), 200_000);
    net.nodes[1].put(KIND, b"new", b"value", NEVER_EXPIRES).unwrap();
    net.settle(MINUTE);
    assert_eq!(net.nodes[0].get(KIND, b"new"), Some(&b"value"[..]));
    assert_eq!(net.transferred, 2);
}

#[test]
fn write_overrides_a_record_from_a_faster_clock_but_import_does_not() {
    let mut net = Net::new(2, |_| ());
    net.set_unix_time(0, 1_000);
    net.nodes[0].put(KIND, b"a", b"first", NEVER_EXPIRES).unwrap();
    net.settle(MINUTE);
    net.nodes[1].delete(KIND, b"a").unwrap();
    net.settle(MINUTE);
    net.nodes[0].import_unversioned(KIND, b"a", b"imported", NEVER_EXPIRES).unwrap();
    assert_eq!(net.nodes[0].get(KIND, b"a"), None);
}

#[test]
fn full_record_kind_rejects_writes_until_expiry_without_affecting_other_kinds() {
    let mut net = Net::new(1, |options| options.max_bytes_per_kind = 600);
    let soon = UnixTime::from_unix(10);
    net.nodes[0].put(KIND, b"a", b"", soon).unwrap();
    net.nodes[0].put(KIND, b"b", b"", NEVER_EXPIRES).unwrap();
    assert_eq!(net.nodes[0].put(KIND, b"c", b"", NEVER_EXPIRES), Err(WriteError::Full));
    net.nodes[0].put(OTHER, b"c", b"", NEVER_EXPIRES).unwrap();
    net.set_unix_time(0, 10);
    assert_eq!(net.nodes[0].get(KIND, b"a"), None);
    net.set_unix_time(0, 9);
    assert!(net.nodes[0].get(KIND, b"a").is_some(), "a wrong clock must not destroy a record");
    net.set_unix_time(0, 10);
    net.nodes[0].put(KIND, b"c", b"", NEVER_EXPIRES).unwrap();
    assert_eq!(net.nodes[0].iter(KIND).count(), 2);
}

#[test]
fn records_that_did_not_fit_are_pulled_again() {
    let mut net = Net::new(3, |options| options.max_bytes_per_kind = 300);
    net.nodes[0].put(KIND, b"a", b"", UnixTime::from_unix(10)).unwrap();
    net.nodes[1].put(KIND, b"b", b"", NEVER_EXPIRES).unwrap();
    net.nodes[2].put(KIND, b"c", b"", NEVER_EXPIRES).unwrap();
    net.settle(MINUTE);
    assert_eq!(net.records(0).len(), 2);
    (0..3).for_each(|node| net.set_unix_time(node, 10));
    net.settle(MINUTE * 30);
    for node in &net.nodes {
        assert!(node.get(KIND, b"b").is_some() && node.get(KIND, b"c").is_some());
    }
}

#[test]
fn oversized_keys_and_values_are_rejected() {
    let mut node = Machine::new(Options::new(instance_id(0)));
    for (key, value) in [(0, 0), (KEY_MAX + 1, 0), (1, VALUE_MAX + 1)] {
        assert_eq!(
            node.put(KIND, &vec![0; key], &vec![0; value], NEVER_EXPIRES),
            Err(WriteError::InvalidSize)
        );
    }
    node.put(KIND, &vec![0; KEY_MAX], &vec![0; VALUE_MAX], NEVER_EXPIRES).unwrap();
}

#[test]
fn secret_records_are_replicated_only_with_cluster_keys() {
    for keys in [false, true] {
        let mut net = Net::new(2, |options| options.share_secrets = keys);
        net.nodes[0].put(SECRET, b"key", b"private", NEVER_EXPIRES).unwrap();
        net.nodes[0].put(KIND, b"key", b"public", NEVER_EXPIRES).unwrap();
        net.settle(MINUTE);
        assert_eq!(net.nodes[1].get(SECRET, b"key").is_some(), keys);
        assert_eq!(net.transferred, 1 + usize::from(keys));
        assert_eq!(net.nodes[0].summary().digest, net.nodes[1].summary().digest);
    }
}

/// Returns the machine's pending actions that concern storage.
fn storage_actions(node: &mut Machine) -> Vec<Action> {
    let is_storage = |action: &Action| matches!(action, Action::Store(_) | Action::Stored { .. });
    std::iter::from_fn(|| node.poll()).filter(is_storage).collect()
}

#[test]
fn a_failed_write_is_reported_and_retried_with_all_records() {
    let mut node = Machine::new(Options::new(instance_id(0)));
    node.enable_storage();
    let old =
        Record { kind: KIND, key: [0].into(), version: 1, expires: NEVER_EXPIRES, value: None };
    node.handle(Instant::ZERO, Input::Restore(vec![old]));
    assert_eq!(storage_actions(&mut node), []);
    let up_to_sequence = node.put(KIND, b"a", b"", NEVER_EXPIRES).unwrap();
    let all: Vec<Record> = node.iter(KIND).cloned().collect();
    assert_eq!(storage_actions(&mut node), [Action::Store(RecordBatch::append(all[1..].to_vec()))]);
    node.handle(Instant::ZERO, Input::Stored(false));
    assert_eq!(storage_actions(&mut node), [Action::Stored { up_to_sequence, success: false }]);
    let retry = node.deadline().unwrap();
    node.tick(retry);
    assert_eq!(storage_actions(&mut node), [Action::Store(RecordBatch::replace(all))]);
    node.handle(retry, Input::Stored(true));
    assert_eq!(storage_actions(&mut node), [Action::Stored { up_to_sequence, success: true }]);
    assert_eq!((node.deadline(), node.final_batch()), (None, None));
}

#[test]
fn storage_is_compacted_when_most_of_it_is_obsolete() {
    let mut node = Machine::new(Options::new(instance_id(0)));
    node.enable_storage();
    let mut compactions = 0;
    for _ in 0..100 {
        node.put(KIND, b"a", &vec![0; VALUE_MAX], NEVER_EXPIRES).unwrap();
        let last = storage_actions(&mut node).pop();
        compactions +=
            usize::from(matches!(last, Some(Action::Store(batch)) if batch.replaces_all()));
        node.handle(Instant::ZERO, Input::Stored(true));
    }
    assert_eq!(compactions, 5);
}

fn unhex(hex: &str) -> Vec<u8> {
    (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap()).collect()
}

#[test]
fn the_test_vectors_match_the_codec() {
    let page = table::page("records.md");
    let (records, messages) = (table::rows(&page, "record kind"), table::rows(&page, "message"));
    assert!(records.len() >= 3 && messages.len() >= 12);
    for row in records {
        let record = Record {
            kind: Kind::new(row[0].parse().unwrap()).unwrap(),
            key: row[1].as_bytes().into(),
            version: row[2].parse().unwrap(),
            expires: UnixTime::from_unix(row[3].parse().unwrap()),
            value: (row[4] != "deleted").then(|| row[4].replace("empty", "").as_bytes().into()),
        };
        assert_eq!(Record::decode_all(&unhex(&row[5])), Ok(vec![record.clone()]));
        let mut net = Net::new(1, |options| options.share_secrets = true);
        net.nodes[0].handle(net.now, Input::Restore(vec![record]));
        let summary = net.nodes[0].summary();
        assert_eq!((summary.sequence, &format!("{:016x}", summary.digest)), (1, &row[6]));
    }
    for row in messages {
        let bytes = unhex(&row[1]);
        let request = Request::decode(&bytes).ok().map(|request| request.encode().to_vec());
        let page = Page::decode(&bytes).ok().map(|page| page.encode().to_vec());
        let expected = ["request", "page"].map(|kind| (row[0] == kind).then(|| bytes.clone()));
        assert_eq!([request, page], expected, "{row:?}");
    }
}
