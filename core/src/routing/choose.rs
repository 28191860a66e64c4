//! Whom of several upstreams to ask.

use super::peers::PeerHealth;
use super::routes::{Place, Upstream};
use crate::call::BUSY;
use crate::id::Boot;
use crate::seed::{Dice, fnv1a};
use crate::time::Instant;
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use core::time::Duration;

/// Calls that one worker has under way, by where they went.
#[derive(Clone, Default, Debug)]
pub struct Loads {
    /// How many, and for which node the place stands in if it is a shortcut.
    calls: BTreeMap<Place, (u32, Option<Boot>)>,
    /// Those on shortcuts once more, by these nodes.
    by_shortcuts: BTreeMap<Place, u32>,
    /// Places that large bodies keep busy, and until when they count as that.
    busy: VecDeque<(Instant, Place)>,
    /// Tunnels that may be dead.
    suspected: BTreeSet<Place>,
    /// Tunnels whose agents could not reach their service, and until when others are better.
    avoided: VecDeque<(Instant, Place)>,
}

impl Loads {
    /// Nothing is under way.
    pub const fn new() -> Self {
        Self {
            calls: BTreeMap::new(),
            by_shortcuts: BTreeMap::new(),
            busy: VecDeque::new(),
            suspected: BTreeSet::new(),
            avoided: VecDeque::new(),
        }
    }

    /// Whether a tunnel may be dead is not known: it is asked.
    pub fn suspect(&mut self, place: Place) {
        self.suspected.insert(place);
    }

    /// It has answered, or is gone.
    pub fn trust(&mut self, place: Place) {
        self.suspected.remove(&place);
    }

    /// The agent at this tunnel could not reach its service.
    pub(crate) fn avoid(&mut self, now: Instant, place: Place) {
        if !place.is_remote() && !self.is_doubtful(place) {
            // So many at once are no choice, and would take long to look through.
            self.avoided.truncate(AVOIDED_MAX - 1);
            self.avoided.push_back((now + AVOIDED_FOR, place));
        }
    }

    /// Forgets who has been avoided, or busy, for long enough.
    pub(crate) fn pass(&mut self, now: Instant) {
        for list in [&mut self.avoided, &mut self.busy] {
            while list.pop_front_if(|(until, _)| *until <= now).is_some() {}
        }
    }

    /// Whether others are better than this tunnel.
    pub(crate) fn is_doubtful(&self, place: Place) -> bool {
        self.suspected.contains(&place) || self.avoided.iter().any(|(_, other)| *other == place)
    }

    /// A call goes to `place`.
    pub fn begin(&mut self, place: Place) {
        self.begin_for(place, None);
    }

    /// The same; if that is a shortcut, it weighs on its holder too.
    pub(crate) fn begin_for(&mut self, place: Place, holder: Option<Boot>) {
        let (calls, holder) = self.calls.entry(place).or_insert((0, holder));
        *calls = calls.saturating_add(1);
        if let Some(holder) = *holder {
            let calls = self.by_shortcuts.entry(Place::Node(holder)).or_default();
            *calls = calls.saturating_add(1);
        }
    }

    /// A call to `place` has ended.
    pub fn end(&mut self, place: Place) {
        if let Some((calls, holder)) = self.calls.get_mut(&place) {
            if let Some(holder) = holder.map(Place::Node) {
                match self.by_shortcuts.get_mut(&holder) {
                    Some(calls) if *calls > 1 => *calls -= 1,
                    Some(_) | None => _ = self.by_shortcuts.remove(&holder),
                }
            }
            *calls = calls.saturating_sub(1);
            if *calls == 0 {
                self.calls.remove(&place);
            }
        }
    }

    /// A large body goes by `place`: whoever comes after it waits. Returns whether others should hear of
    /// that.
    pub(crate) fn busy(&mut self, now: Instant, place: Place) -> bool {
        let known =
            self.busy.iter().any(|(until, other)| *other == place && *until > now + BUSY / 2);
        self.busy.retain(|(until, other)| *until > now && (known || *other != place));
        if known || self.busy.len() >= AVOIDED_MAX {
            return false;
        }
        self.busy.push_back((now + BUSY, place));
        true
    }

    /// What one more call would wait for at `place`.
    pub(super) fn work(&self, place: Place) -> u64 {
        let by_shortcuts = self.by_shortcuts.get(&place).copied().unwrap_or(0);
        let busy = if self.is_busy(place) { BUSY_CALLS } else { 0 };
        u64::from(self.get(place)) + u64::from(by_shortcuts) + busy + 1
    }

    /// Whether large bodies keep it busy.
    pub(super) fn is_busy(&self, place: Place) -> bool {
        self.busy.iter().any(|(_, other)| *other == place)
    }

    /// Calls under way to `place`.
    pub fn get(&self, place: Place) -> u32 {
        self.calls.get(&place).map_or(0, |(calls, _)| *calls)
    }

    /// Calls under way in all.
    pub fn total(&self) -> u64 {
        let (tunnels, nodes) = self.totals();
        tunnels + nodes
    }

    /// Calls under way to tunnels of this node, and to other nodes.
    pub fn totals(&self) -> (u64, u64) {
        let (mut tunnels, mut nodes) = (0, 0);
        for (place, (calls, _)) in &self.calls {
            *if place.is_remote() { &mut nodes } else { &mut tunnels } += u64::from(*calls);
        }
        (tunnels, nodes)
    }
}

/// Where a call has failed, before it is tried once more.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Tried {
    /// The place.
    pub place: Place,
    /// How it failed there.
    pub failure: Failure,
}

/// How a call has failed at a place.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Failure {
    /// Nothing of it has got there, or nothing that was taken.
    Unreached,
    /// The place has said that it does not serve the endpoint.
    Stale,
    /// Otherwise: it was refused, or lost when it may have run.
    Lost,
}

impl Tried {
    /// Whether the call may go there again, before others that are not well: the place is a node
    /// that holds several upstreams, and lost or refused the call only as one of them did.
    fn may_serve(self, upstream: &Upstream) -> bool {
        upstream.place.is_remote() && upstream.weight > 1 && self.failure != Failure::Stale
    }

    /// Whether the call may go there again when nobody else is left: the place is a node of which
    /// this one has not heard that it would not serve.
    fn may_be_reached(self, upstream: &Upstream) -> bool {
        upstream.place.is_remote() && self.failure == Failure::Unreached
    }
}

/// Picks the less loaded of two random candidates: a node that is not [`PeerHealth::Alive`] only if
/// nothing else serves; a node of which `standing` knows nothing, never. Where the call was
/// `tried` it goes again only if that is a node of several upstreams, and no other is well; or a
/// node that it has not reached, and there is no other.
///
/// The load of a candidate is (calls under way + 1) / weight, doubled if it is remote; one that large
/// bodies keep busy has more. Two
/// choices spread almost as well as knowing all loads, and do not herd (Mitzenmacher, 2001).
pub fn choose(
    upstreams: &[Upstream],
    loads: &Loads,
    standing: impl Fn(Boot) -> Option<PeerHealth>,
    tried: Option<Tried>,
    dice: &mut Dice,
) -> Option<Upstream> {
    let stands = |u: &Upstream| match u.place {
        Place::Tunnel { .. } if loads.is_doubtful(u.place) => Some(PeerHealth::Suspect),
        Place::Tunnel { .. } => Some(PeerHealth::Alive),
        Place::Node(boot) => standing(boot),
    };
    if let ([only], None) = (upstreams, tried) {
        return stands(only).map(|_| *only);
    }
    let fit = |well: bool| {
        let stands = &stands;
        move |u: &&Upstream| {
            let fits = stands(u).is_some_and(|stands| (stands == PeerHealth::Alive) == well);
            fits && tried.is_none_or(|tried| tried.place != u.place)
        }
    };
    let again = |may: fn(Tried, &Upstream) -> bool| {
        let tried = tried?;
        let upstream = upstreams.iter().find(|u| u.place == tried.place)?;
        may(tried, upstream).then_some(*upstream)
    };
    let well = upstreams.iter().any(|u| fit(true)(&u));
    let same = again(Tried::may_serve).filter(|u| stands(u) == Some(PeerHealth::Alive) && !well);
    if same.is_some() {
        return same;
    }
    let mut fits = upstreams.iter().filter(fit(well));
    let count = fits.clone().count();
    if count == 0 {
        return again(Tried::may_be_reached).filter(|u| stands(u).is_some());
    }
    if count == 1 {
        return fits.next().copied();
    }
    let bound = u64::try_from(count).unwrap_or(u64::MAX);
    let first = dice.below(bound);
    let other = (first + 1 + dice.below(bound - 1)) % bound;
    let nth = |at: u64| fits.clone().nth(usize::try_from(at).unwrap_or(0));
    let (first, other) = (nth(first)?, nth(other)?);
    Some(if lighter(other, first, loads) { *other } else { *first })
}

/// Picks the same upstream for the same client as long as it is there and well, whoever else comes
/// and goes: of all that are well, the one with the highest hash of both (rendezvous hashing).
pub(crate) fn choose_for(
    client: &[u8],
    upstreams: &[Upstream],
    loads: &Loads,
    standing: impl Fn(Boot) -> Option<PeerHealth>,
    tried: Option<Tried>,
) -> Option<Upstream> {
    let well = |u: &&Upstream| match u.place {
        _ if tried.is_some_and(|tried| tried.place == u.place) => false,
        Place::Tunnel { .. } => !loads.is_doubtful(u.place),
        Place::Node(boot) => standing(boot) == Some(PeerHealth::Alive),
    };
    let rank = |u: &&Upstream| {
        let (kind, number) = match u.place {
            Place::Tunnel { worker, conn } => (u64::from(worker.0) + 1, conn.number()),
            Place::Node(boot) => (0, boot.0),
        };
        fnv1a(&[&kind.to_le_bytes()[..], &number.to_le_bytes(), client].concat())
    };
    upstreams.iter().filter(well).max_by_key(rank).copied()
}

/// Whether `a` carries strictly less than `b`, by cross-multiplication of their loads.
fn lighter(a: &Upstream, b: &Upstream, loads: &Loads) -> bool {
    let work = |u: &Upstream| loads.work(u.place) << u32::from(u.place.is_remote());
    let weight = |u: &Upstream| u64::from(u.weight.max(1));
    work(a) * weight(b) < work(b) * weight(a)
}

/// As how many calls more it counts that a place is busy with large bodies.
const BUSY_CALLS: u64 = 7;
/// Tunnels that are avoided at once, and places that are known to be busy.
const AVOIDED_MAX: usize = 64;
/// How long a tunnel is avoided whose agent could not reach its service.
const AVOIDED_FOR: Duration = Duration::from_secs(1);

#[cfg(test)]
mod tests {
    use super::*;
    use crate::id::{ConnIds, Side, WorkerId};
    use alloc::vec::Vec;

    #[test]
    fn a_client_stays_where_it_is_whoever_comes_and_moves_from_what_is_in_doubt() {
        let node = |boot: u64| Upstream { place: Place::Node(Boot(boot)), weight: 1 };
        let alive = |_| Some(PeerHealth::Alive);
        let mut loads = Loads::new();
        let all: Vec<_> = (1..=9).map(node).collect();
        let mut counts = [0; 10];
        for client in 0..900_u64 {
            let name = client.to_le_bytes();
            let pick = |some: &[Upstream], loads: &Loads| {
                choose_for(&name, some, loads, alive, None).map(|upstream| upstream.place)
            };
            let place = pick(&all, &loads).unwrap();
            let Place::Node(boot) = place else { panic!("{place:?}") };
            counts[usize::try_from(boot.0).unwrap()] += 1;
            let fewer: Vec<_> =
                all.iter().rev().filter(|u| u.place == place || client % 2 == 0).copied().collect();
            assert_eq!(pick(&fewer, &loads), Some(place));
        }
        assert!(counts[1..].iter().all(|count| (50..200).contains(count)), "{counts:?}");
        let tunnel =
            Place::Tunnel { worker: WorkerId(0), conn: ConnIds::new(Side::Accepted).issue() };
        let both = [Upstream { place: tunnel, weight: 1 }, node(1)];
        loads.suspect(tunnel);
        for client in 0..50_u64 {
            let found = choose_for(&client.to_le_bytes(), &both, &loads, alive, None);
            assert_eq!(found.map(|upstream| upstream.place), Some(Place::Node(Boot(1))));
        }
    }
}
