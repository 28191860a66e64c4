//! Minimizes a failing case while preserving its failure.

use crate::case::{Case, Fault, Kind, Link, Shape, Span};
use std::collections::BTreeSet;

/// The result of shrinking a case.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Shrunk {
    /// The smallest failing case found.
    pub case: Case,
    /// The number of candidate cases tried.
    pub tried: usize,
    /// Whether the search ended because no smaller case fails, and not because the budget ran out.
    pub minimal: bool,
}

/// Shrinks `case` with at most `budget` calls of `fails`, which must return true for `case` itself.
///
/// Each round removes faults, requests, request kinds and hosts, in that order, and then weakens
/// the remaining faults. Rounds repeat until one makes no progress.
pub fn shrink(mut case: Case, budget: usize, fails: impl FnMut(&Case) -> bool) -> Shrunk {
    case.fill_load();
    let mut search = Search { case, tried: 0, budget, fails };
    loop {
        let before = search.case.clone();
        search.faults();
        search.requests();
        search.kinds();
        search.shape();
        search.weaken();
        if search.case == before || search.tried >= budget {
            let minimal = search.case == before;
            return Shrunk { case: search.case, tried: search.tried, minimal };
        }
    }
}

struct Search<F> {
    case: Case,
    tried: usize,
    budget: usize,
    fails: F,
}

impl<F: FnMut(&Case) -> bool> Search<F> {
    /// Adopts `smaller` as the current case if it also fails. Returns whether it was adopted.
    fn try_candidate(&mut self, mut smaller: Case) -> bool {
        smaller.shape.apply_init();
        smaller.shape.apply_layout();
        let shape = smaller.shape.clone();
        smaller
            .faults
            .retain(|fault| fault.names().iter().all(|name| shape.is_valid_selector(name)));
        // Do not leave an endpoint without an agent: that would cause a different failure.
        let served = shape.endpoints <= shape.agents || self.case.shape.endpoints > shape.agents;
        let is_valid = served && smaller.check().is_ok();
        if smaller == self.case || !is_valid || self.tried >= self.budget {
            return false;
        }
        self.tried += 1;
        let taken = (self.fails)(&smaller);
        if taken {
            self.case = smaller;
        }
        taken
    }

    /// Returns a copy of the current case with `change` applied.
    fn with(&self, change: impl FnOnce(&mut Case)) -> Case {
        let mut case = self.case.clone();
        change(&mut case);
        case
    }

    /// Removes as many of `items` as possible, in chunks of decreasing size (delta debugging).
    fn remove_chunks<T: Clone>(&mut self, mut items: Vec<T>, put: impl Fn(&mut Case, &[T])) {
        let mut piece = items.len();
        while piece > 0 {
            let mut at = 0;
            while at < items.len() {
                let end = (at + piece).min(items.len());
                let mut fewer = items.clone();
                fewer.drain(at..end);
                if self.try_candidate(self.with(|case| put(case, &fewer))) {
                    items = fewer;
                } else {
                    at = end;
                }
            }
            piece /= 2;
        }
    }

    fn faults(&mut self) {
        let faults = self.case.faults.clone();
        self.remove_chunks(faults, |case, fewer| case.faults = fewer.to_vec());
    }

    fn requests(&mut self) {
        let load = &self.case.load;
        let ids: Vec<u64> = load.ids(false).chain(load.ids(true)).collect();
        // Keep at least one request, because an empty `only` set selects all requests.
        self.remove_chunks(ids, |case, fewer| {
            if !fewer.is_empty() {
                case.load.only = fewer.iter().copied().collect();
            }
        });
    }

    fn kinds(&mut self) {
        let kinds: Vec<Kind> = self.case.load.kinds.iter().copied().collect();
        self.remove_chunks(kinds, |case, fewer| {
            case.load.kinds = fewer.iter().copied().collect::<BTreeSet<_>>();
        });
    }

    fn shape(&mut self) {
        let counts: [fn(&mut Shape) -> &mut usize; 6] = [
            |shape| &mut shape.agents,
            |shape| &mut shape.clients,
            |shape| &mut shape.lanes,
            |shape| &mut shape.endpoints,
            |shape| &mut shape.zones,
            |shape| &mut shape.nodes,
        ];
        for count in counts {
            self.lower(
                |case, value| *count(&mut case.shape) = value,
                |case| *count(&mut case.shape.clone()),
            );
        }
        self.lower(
            |case, value| case.shape.workers = u16::try_from(value).unwrap_or(1),
            |case| usize::from(case.shape.workers),
        );
        self.try_candidate(self.with(|case| case.shape.tenants = false));
        self.try_candidate(self.with(|case| case.shape.login = false));
        self.try_candidate(self.with(|case| case.shape.node_added_at = Span::default()));
        self.try_candidate(self.with(|case| {
            case.shape.init = false;
            case.shape.tenants = false;
        }));
        self.try_candidate(self.with(|case| case.shape.balancer = false));
        self.try_candidate(self.with(|case| case.shape.disk = false));
        self.try_candidate(self.with(|case| case.shape.history = false));
        self.try_candidate(self.with(|case| case.shape.operator = false));
        self.try_candidate(self.with(|case| case.shape.clock_skew = Span::default()));
        self.try_candidate(self.with(|case| case.shape.acme = false));
        self.try_candidate(self.with(|case| case.shape.ca_quirks.clear()));
        self.try_candidate(self.with(|case| case.shape.acme_renewal = false));
        self.try_candidate(self.with(|case| case.shape.health_checks = false));
        self.try_candidate(self.with(|case| case.shape.proxy_protocol = false));
        self.try_candidate(self.with(|case| case.shape.private = false));
        self.try_candidate(self.with(|case| case.shape.forwarders = false));
        self.try_candidate(self.with(|case| case.shape.rules_every = Span::default()));
        let quotas = self.case.shape.quotas.clone().into_iter().collect();
        self.remove_chunks(quotas, |case, fewer| {
            case.shape.quotas = fewer.iter().cloned().collect();
        });
        let usual = Shape::default();
        self.try_candidate(self.with(|case| case.shape.window_bytes = usual.window_bytes));
        self.try_candidate(self.with(|case| case.shape.outbox_bytes = usual.outbox_bytes));
        self.try_candidate(self.with(|case| case.shape.drain_delay = Span::default()));
    }

    /// Minimizes a count by repeatedly trying 1, half the count, and the count minus one.
    fn lower(&mut self, put: impl Fn(&mut Case, usize), now: impl Fn(&Case) -> usize) {
        loop {
            let count = now(&self.case);
            let tries = [1, count / 2, count.saturating_sub(1)];
            let better = tries.into_iter().filter(|less| *less >= 1 && *less < count);
            let taken = better
                .into_iter()
                .any(|less| self.try_candidate(self.with(|case| put(case, less))));
            if !taken {
                return;
            }
        }
    }

    fn weaken(&mut self) {
        self.try_candidate(self.with(|case| case.link = Link::default()));
        self.try_candidate(self.with(|case| case.link.loss = Link::default().loss));
        self.try_candidate(self.with(|case| case.link.rate = 0));
        self.try_candidate(self.with(|case| case.load.every = Span::default()));
        for body_bytes in [100, 10_000] {
            if body_bytes < self.case.load.body_bytes {
                self.try_candidate(self.with(|case| case.load.body_bytes = body_bytes));
            }
        }
        for at in 0..self.case.faults.len() {
            for way in WEAKER {
                while let Some(weaker) = self.case.faults.get(at).and_then(|fault| way.of(fault)) {
                    let put = |case: &mut Case| {
                        if let Some(place) = case.faults.get_mut(at) {
                            *place = weaker;
                        }
                    };
                    if !self.try_candidate(self.with(put)) {
                        break;
                    }
                }
            }
        }
    }
}

/// A way to weaken a fault by changing one field, regardless of the kind of fault.
#[derive(Clone, Copy)]
enum Weaker {
    /// Removes the named optional field.
    Drop(&'static str),
    /// Halves the duration in the named field.
    Halve(&'static str),
}

const WEAKER: [Weaker; 7] = [
    Weaker::Drop("both"),
    Weaker::Drop("renamed"),
    Weaker::Drop("removed"),
    Weaker::Drop("flaps"),
    Weaker::Halve("lasts"),
    Weaker::Halve("back"),
    Weaker::Halve("at"),
];

impl Weaker {
    /// Returns the weakened fault, or `None` if this change does not apply to `fault`.
    fn of(self, fault: &Fault) -> Option<Fault> {
        let mut value = serde_json::to_value(fault).ok()?;
        let all = value.as_object_mut()?;
        match self {
            Self::Drop(name) => {
                all.remove(name)?;
            }
            Self::Halve(name) => {
                let place = all.get_mut(name)?;
                let span: Span = serde_json::from_value(place.clone()).ok()?;
                // Round down to whole milliseconds to keep the shrunk case readable.
                let millis = u64::try_from(span.0.as_millis()).ok()? / 2;
                *place = serde_json::to_value(Span::millis(millis)).ok()?;
                if span.0.is_zero() {
                    return None;
                }
            }
        }
        serde_json::from_value(value).ok().filter(|weaker| weaker != fault)
    }
}
