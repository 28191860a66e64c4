//! Translates the faults of a simulation case into schedules for each host and network path.

use super::clock::{Calendar, Wrong};
use super::cpu::Cpu;
use crate::case::{Answer, Case, Fault, Link, Member, Shape, Span, Traffic, Way};
use core::cell::Cell;
use core::time::Duration;
use pico_core::Instant;
use std::collections::{BTreeMap, VecDeque};

/// The part of a simulation case that the kernel applies.
#[derive(Clone, Debug)]
pub(super) struct Plan {
    faults: Vec<Fault>,
    shape: Shape,
    /// The heal time, after which no new fault takes effect.
    pub(super) heal: Instant,
}

/// The faults planned for one connection attempt and the resulting TCP stream.
#[derive(Clone, Debug, Default)]
pub(super) struct Fate {
    /// Index in the case of the fault that refuses or blackholes the attempt, if any.
    pub(super) refused: Option<usize>,
    pub(super) blackholed: Option<usize>,
    /// Faults on the data sent by the connecting side, sorted by byte offset.
    pub(super) up: VecDeque<(u64, Hit)>,
    /// Faults on the data sent by the accepting side, sorted by byte offset.
    pub(super) down: VecDeque<(u64, Hit)>,
}

/// A fault triggered at a byte offset of a stream, with its index in the case.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct Hit {
    pub(super) of: usize,
    pub(super) what: Blow,
}

/// The effect of a fault on a TCP stream.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Blow {
    Reset,
    /// Delays the stream for this long, or forever if `None`.
    Stall(Option<Duration>),
}

/// A period in which a host's DNS lookups fail or return wrong results.
#[derive(Clone, Debug)]
pub(super) struct Lookups {
    /// The fault's index in the case, and whether it has affected any lookup.
    pub(super) of: usize,
    pub(super) felt: Cell<bool>,
    pub(super) from: Instant,
    pub(super) to: Instant,
    pub(super) answer: Answer,
}

/// A period in which some network paths are partitioned or degraded.
#[derive(Clone, Debug)]
pub(super) struct Spell {
    /// The fault's index in the case, and whether it has affected any traffic.
    pub(super) of: usize,
    pub(super) felt: Cell<bool>,
    pub(super) from: Instant,
    pub(super) to: Instant,
    pub(super) what: Change,
    both: bool,
}

/// The effect of a fault on a network path.
#[derive(Clone, Debug)]
pub(super) enum Change {
    /// Drops the selected traffic. With `flaps`, the partition toggles at that interval, in
    /// nanoseconds.
    Cut {
        only: Traffic,
        flaps: Option<u64>,
    },
    Weather(Link),
}

/// Whether a host is in the source group and the destination group of a path fault.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Sides {
    from: bool,
    to: bool,
}

impl Plan {
    pub(super) fn new(case: &Case) -> Self {
        let heal = Instant::ZERO + case.heal.0;
        Self { faults: case.faults.clone(), shape: case.shape.clone(), heal }
    }

    pub(super) fn zone(&self, member: Member) -> usize {
        self.shape.zone(member)
    }

    /// Returns the start and end of a fault. The end is capped at the heal time.
    fn span(&self, at: Span, lasts: Span) -> (Instant, Instant) {
        let from = Instant::ZERO + at.0;
        (from, (from + lasts.0).min(self.heal))
    }

    pub(super) fn cpu(&self, member: Member) -> Cpu {
        let (mut pauses, mut slow) = (Vec::new(), Vec::new());
        for fault in &self.faults {
            if let Fault::Pause { who, at, lasts } = fault
                && self.shape.means(who, member)
            {
                pauses.push(self.span(*at, *lasts));
            } else if let Fault::Slow { who, at, lasts, times } = fault
                && self.shape.means(who, member)
            {
                let (from, to) = self.span(*at, *lasts);
                slow.push((from, to, *times));
            }
        }
        Cpu::new(pauses, slow)
    }

    /// Returns a host's clock drift in parts per million.
    pub(super) fn drift(&self, member: Member) -> i64 {
        let ppm = self.faults.iter().filter_map(|fault| {
            let Fault::Drift { who, ppm } = fault else { return None };
            self.shape.means(who, member).then_some(i64::from(*ppm))
        });
        ppm.sum()
    }

    /// Returns a host's wall clock, with the periods in which it is wrong.
    pub(super) fn calendar(&self, member: Member) -> Calendar {
        let wrong = self.faults.iter().filter_map(|fault| {
            let Fault::WrongDate { who, at, lasts, by, back } = fault else { return None };
            let (from, to) = self.span(*at, *lasts);
            let by = i64::try_from(by.0.as_secs()).unwrap_or(i64::MAX);
            let ahead = if *back { -by } else { by };
            self.shape.means(who, member).then_some(Wrong { from, to, ahead })
        });
        Calendar::new(wrong.collect())
    }

    pub(super) fn lookups(&self, member: Member) -> Vec<Lookups> {
        let all = self.faults.iter().enumerate().filter_map(|(of, fault)| {
            let Fault::Names { who, at, lasts, answer } = fault else { return None };
            let (from, to) = self.span(*at, *lasts);
            let (felt, answer) = (Cell::new(false), *answer);
            self.shape.means(who, member).then_some(Lookups { of, felt, from, to, answer })
        });
        all.collect()
    }

    /// Returns the faults planned for a host's connection attempts, keyed by attempt number.
    pub(super) fn fates(&self, member: Member) -> BTreeMap<u64, Fate> {
        let mut fates: BTreeMap<u64, Fate> = BTreeMap::new();
        for (of, fault) in self.faults.iter().enumerate() {
            let Some((who, dial)) = byte_located(fault) else { continue };
            if !self.shape.means(who, member) {
                continue;
            }
            let fate = fates.entry(dial).or_default();
            if let Fault::Reset { way, byte, .. } = fault {
                fate.add(*way, *byte, Hit { of, what: Blow::Reset });
            } else if let Fault::Stall { way, byte, lasts, .. } = fault {
                let what = Blow::Stall(lasts.map(|span| span.0));
                fate.add(*way, *byte, Hit { of, what });
            } else if let Fault::Refuse { .. } = fault {
                fate.refused = Some(of);
            } else {
                fate.blackholed = Some(of);
            }
        }
        fates
    }

    /// Returns all path faults. [`sides`](Self::sides) determines which hosts each one affects.
    pub(super) fn spells(&self) -> Vec<Spell> {
        let all = self.faults.iter().enumerate().filter_map(|(of, fault)| {
            let (at, lasts, both, what) =
                if let Fault::Cut { both, only, at, lasts, flaps, .. } = fault {
                    let flaps = flaps.map(|span| span.as_nanos().max(1));
                    (at, lasts, both, Change::Cut { only: *only, flaps })
                } else if let Fault::Weather { both, at, lasts, link, .. } = fault {
                    (at, lasts, both, Change::Weather(link.clone()))
                } else {
                    return None;
                };
            let (from, to) = self.span(*at, *lasts);
            Some(Spell { of, felt: Cell::new(false), from, to, what, both: *both })
        });
        all.collect()
    }

    /// Returns a host's group membership for each path fault.
    pub(super) fn sides(&self, member: Member) -> Vec<Sides> {
        let all = self.faults.iter().filter_map(|fault| {
            let (Fault::Cut { from, to, .. } | Fault::Weather { from, to, .. }) = fault else {
                return None;
            };
            let [from, to] = [from, to].map(|who| self.shape.means(who, member));
            Some(Sides { from, to })
        });
        all.collect()
    }
}

impl Fate {
    fn add(&mut self, way: Way, byte: u64, hit: Hit) {
        let hits = match way {
            Way::Up => &mut self.up,
            Way::Down => &mut self.down,
        };
        let behind = hits.partition_point(|(other, _)| *other <= byte);
        hits.insert(behind, (byte, hit));
    }
}

/// Returns the host selector and attempt number if the fault targets one connection attempt.
fn byte_located(fault: &Fault) -> Option<(&str, u64)> {
    match fault {
        Fault::Reset { who, dial, .. }
        | Fault::Stall { who, dial, .. }
        | Fault::Refuse { who, dial }
        | Fault::Blackhole { who, dial } => Some((who, *dial)),
        Fault::Crash { .. }
        | Fault::PowerLoss { .. }
        | Fault::Stop { .. }
        | Fault::Pause { .. }
        | Fault::Slow { .. }
        | Fault::Drift { .. }
        | Fault::ClockBack { .. }
        | Fault::WrongDate { .. }
        | Fault::Renewal { .. }
        | Fault::Revoke { .. }
        | Fault::Namesake { .. }
        | Fault::Recycled { .. }
        | Fault::Turnover { .. }
        | Fault::Intruder { .. }
        | Fault::Churn { .. }
        | Fault::Cut { .. }
        | Fault::Weather { .. }
        | Fault::Names { .. } => None,
    }
}

impl Spell {
    /// Returns whether this fault applies to traffic from one host to the other.
    pub(super) const fn concerns(&self, from: Sides, to: Sides) -> bool {
        (from.from && to.to) || (self.both && from.to && to.from)
    }

    pub(super) fn is_on(&self, at: Instant) -> bool {
        (self.from..self.to).contains(&at)
    }

    /// Returns whether this fault drops traffic of type `what` at time `at`.
    pub(super) fn cuts(&self, at: Instant, what: Traffic) -> bool {
        let Change::Cut { only, flaps } = &self.what else { return false };
        let concerned = *only == Traffic::All || *only == what;
        let since = at.as_nanos().saturating_sub(self.from.as_nanos());
        let cuts = concerned
            && self.is_on(at)
            && flaps.is_none_or(|flap| (since / flap).is_multiple_of(2));
        self.felt.set(self.felt.get() || cuts);
        cuts
    }
}
