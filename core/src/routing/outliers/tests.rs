use super::*;
use crate::basics::id::InstanceId;
use crate::basics::seed::{Rng, Seed};
use crate::basics::varint::{to_u64, to_usize};

/// An endpoint whose calls go to a random target of the best rank.
struct Rig {
    outliers: OutlierDetector,
    endpoint: RouteKey,
    group: Vec<Upstream>,
    now: Instant,
    rng: Rng,
    ejections: usize,
}

impl Rig {
    fn new(targets: u64) -> Self {
        let target = |number| Upstream { place: Target::Node(InstanceId(number)), weight: 1 };
        Self {
            outliers: OutlierDetector::default(),
            endpoint: "a".parse().unwrap(),
            group: (0..targets).map(target).collect(),
            now: Instant::ZERO,
            rng: Seed::from_u64(targets).into_rng(),
            ejections: 0,
        }
    }

    fn ranks(&mut self) -> Vec<Rank> {
        let mut ranks = BTreeMap::new();
        self.outliers.update_ejections(self.now, &self.endpoint, &self.group, |_| true, &mut ranks);
        let rank = |one: &Upstream| ranks.get(&one.place).copied().unwrap_or(Rank::Normal);
        let ranks: Vec<Rank> = self.group.iter().map(rank).collect();
        assert!(ranks.contains(&Rank::Normal), "all targets are ejected");
        ranks
    }

    /// Sends a call after `pause`, and returns the index of its target.
    fn call(
        &mut self,
        pause: Duration,
        verdict: impl Fn(usize, &mut Rng) -> AttemptOutcome,
    ) -> usize {
        self.now = self.now + pause;
        let ranks = self.ranks();
        let best: Vec<_> =
            (0..ranks.len()).filter(|at| ranks.iter().all(|one| *one >= ranks[*at])).collect();
        let at = best[to_usize(self.rng.below(to_u64(best.len())))];
        let purpose = self.outliers.begin_attempt(self.now, &self.endpoint, self.group[at].place);
        let verdict = verdict(at, &mut self.rng);
        self.outliers.record(self.now, &self.endpoint, self.group[at], purpose, verdict);
        while let Some(change) = self.outliers.poll() {
            self.ejections += usize::from(change.cause.is_some());
        }
        at
    }
}

const PAUSE: Duration = Duration::from_millis(10);

fn first_fails(at: usize, _: &mut Rng) -> AttemptOutcome {
    if at == 0 { AttemptOutcome::Failure } else { AttemptOutcome::Success }
}

fn fails(percent: u64, rng: &mut Rng) -> AttemptOutcome {
    if rng.below(100) < percent { AttemptOutcome::Failure } else { AttemptOutcome::Success }
}

#[test]
fn probes_back_off_and_one_success_restores_the_target() {
    let mut rig = Rig::new(2);
    let calls: Vec<_> = (0..10_000).filter(|_| rig.call(PAUSE, first_fails) == 0).collect();
    let seconds: Vec<_> = calls[4..].windows(2).map(|two| (two[1] - two[0]) / 100).collect();
    assert_eq!(seconds, [1, 2, 4, 8, 16, 30, 30]);
    let calls = (0..4_000).filter(|_| rig.call(PAUSE, |_, _| AttemptOutcome::Success) == 0).count();
    assert!(calls > 500, "{calls}");
    assert!(rig.outliers.histories.is_empty() && rig.outliers.history_count == 0);
}

#[test]
fn only_one_probe_is_in_flight_and_an_old_success_does_not_count() {
    let mut rig = Rig::new(2);
    (0..50).for_each(|_| _ = rig.call(PAUSE, first_fails));
    let endpoint = rig.endpoint.clone();
    let target = rig.group[0];
    rig.outliers.record(rig.now, &endpoint, target, AttemptKind::Regular, AttemptOutcome::Success);
    assert_eq!(rig.ranks()[0], Rank::Ejected);
    rig.now = rig.now + BACKOFF_MIN;
    assert_eq!(rig.ranks()[0], Rank::Probe);
    assert_eq!(rig.outliers.begin_attempt(rig.now, &endpoint, target.place), AttemptKind::Probe);
    assert!((0..1_000).all(|_| rig.call(PAUSE, first_fails) == 1));
    rig.outliers.record(rig.now, &endpoint, target, AttemptKind::Probe, AttemptOutcome::Unknown);
    assert_eq!(rig.ranks()[0], Rank::Probe);
}

#[test]
fn ejected_target_gets_few_probes_at_low_request_rates() {
    let mut rig = Rig::new(2);
    let failed = (0..200).filter(|_| rig.call(Duration::from_secs(40), first_fails) == 0).count();
    assert!(failed <= 25, "{failed}");
}

#[test]
fn errors_on_every_target_leave_the_load_balanced() {
    for (targets, percent) in [2, 3, 8].into_iter().flat_map(|n| [10, 30, 60, 100].map(|p| (n, p)))
    {
        let mut rig = Rig::new(targets);
        let mut counts = alloc::vec![0; to_usize(targets)];
        (0..4_000).for_each(|_| counts[rig.call(PAUSE, |_, rng| fails(percent, rng))] += 1);
        let fair = 4_000 / targets;
        assert!(counts.iter().all(|count| *count > fair * 8 / 10), "{percent}%: {counts:?}");
        assert!(rig.ejections <= to_usize(targets), "{percent}%: {}", rig.ejections);
    }
}

#[test]
fn a_target_that_fails_much_more_often_is_ejected_despite_errors_elsewhere() {
    for (own, others, most) in [(100, 15, 100), (60, 0, 300)] {
        let mut rig = Rig::new(2);
        let verdict = |at, rng: &mut Rng| fails(if at == 0 { own } else { others }, rng);
        let calls = (0..4_000).filter(|_| rig.call(PAUSE, verdict) == 0).count();
        assert!(calls < most, "{own}% and {others}%: {calls}");
    }
}

#[test]
fn an_ejected_target_returns_when_the_others_fail() {
    for (verdict, most) in [(AttemptOutcome::Unreachable, 10), (AttemptOutcome::Failure, 30)] {
        let mut rig = Rig::new(2);
        (0..7_000).for_each(|_| _ = rig.call(PAUSE, first_fails));
        let swapped = |at, _: &mut Rng| if at == 0 { AttemptOutcome::Success } else { verdict };
        let failed = (0..300).filter(|_| rig.call(PAUSE, swapped) == 1).count();
        assert!(failed < most, "{verdict:?}: {failed}");
    }
}

#[test]
fn failure_histories_are_bounded_and_swept_when_full() {
    let mut rig = Rig::new(2);
    let other = "other".parse().unwrap();
    for number in 0..to_u64(HISTORIES_MAX) + 100 {
        let target = Upstream { place: Target::Node(InstanceId(number)), weight: 1 };
        rig.outliers.record(rig.now, &other, target, AttemptKind::Regular, AttemptOutcome::Failure);
    }
    assert_eq!(rig.outliers.histories.get(&other).unwrap().len(), HISTORIES_MAX);
    rig.now = rig.now + SWEEP_INTERVAL;
    assert_eq!((0..50).filter(|_| rig.call(PAUSE, first_fails) == 0).count(), 5);
}
