//! The order in which password hashes are computed.

use pico_core::Instant;
use pico_core::endpoints::PasswordCheck;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// A round-robin queue in which each party has at most one check running. A party is a tenant, or a
/// rule without a tenant. The rules of a tenant take turns too.
///
/// Workers limit their pending checks, and expired checks are dropped, which bounds the queue.
#[derive(Default, Debug)]
pub(super) struct Queue {
    owners: BTreeMap<Arc<str>, OwnerQueue>,
    /// The parties that have no check running, in the order of their turns.
    ready_owners: VecDeque<Arc<str>>,
}

#[derive(Default, Debug)]
struct OwnerQueue {
    running: Option<PasswordCheck>,
    waiting: VecDeque<PasswordCheck>,
}

impl Queue {
    /// Adds a check, unless an identical one is waiting or running. Returns `true` if the check's
    /// party was idle, so that another thread has work.
    pub(super) fn push(&mut self, now: Instant, check: PasswordCheck) -> bool {
        let name = owner_of(&check);
        let was_idle = !self.owners.contains_key(name);
        self.ready_owners.extend(was_idle.then(|| Arc::clone(name)));
        let party = self.owners.entry(Arc::clone(name)).or_default();
        party.waiting.retain(|check| check.deadline > now);
        match party
            .running
            .iter_mut()
            .chain(&mut party.waiting)
            .find(|queued| queued.is_same(&check))
        {
            Some(same) => same.deadline = same.deadline.max(check.deadline),
            None => party.waiting.push_back(check),
        }
        was_idle
    }

    /// Starts the next check. Its party gets no other turn until [`finish`](Self::finish).
    pub(super) fn start_next(&mut self, now: Instant) -> Option<PasswordCheck> {
        while let Some(name) = self.ready_owners.pop_front() {
            let mut waiting = self.owners.remove(&name).unwrap_or_default().waiting;
            waiting.retain(|check| check.deadline > now);
            if let Some(check) = waiting.pop_front() {
                self.owners.insert(name, OwnerQueue { running: Some(check.clone()), waiting });
                return Some(check);
            }
        }
        None
    }

    /// Records that a running check is complete, and moves its party and its rule to the end.
    pub(super) fn finish(&mut self, check: &PasswordCheck) {
        if let Some(party) = self.owners.get_mut(owner_of(check)) {
            party.running = None;
            party.waiting.make_contiguous().sort_by_key(|queued| queued.rule == check.rule);
            self.ready_owners.push_back(Arc::clone(owner_of(check)));
        }
    }
}

fn owner_of(check: &PasswordCheck) -> &Arc<str> {
    check.tenant.as_ref().unwrap_or(&check.rule)
}

#[cfg(test)]
mod tests {
    use super::*;
    use pico_core::auth::EndpointPattern;
    use pico_core::endpoints::Users;
    use pico_core::internal::passwords::{Lookup, add_user, look_up};

    fn check(rule: &str, password: &str, deadline: u64) -> PasswordCheck {
        let mut users = Users::default();
        let rule = EndpointPattern::parse(rule).unwrap();
        add_user(&mut users, "ann:$apr1$H6uskkkW$LyEjAbLzPSldSIGrphZ///").unwrap();
        let Lookup::NeedsHashCheck(mut check) =
            look_up(&users, format!("ann:{password}").as_bytes(), &rule)
        else {
            panic!("the password is hashed");
        };
        check.deadline = Instant::from_nanos(deadline);
        *check
    }

    fn run(queue: &mut Queue, now: u64) -> String {
        let next =
            || queue.start_next(Instant::from_nanos(now)).inspect(|check| queue.finish(check));
        std::iter::from_fn(next).map(|check| char::from(check.password[0])).collect()
    }

    #[test]
    fn rules_of_a_tenant_share_its_turns() {
        let mut queue = Queue::default();
        for (rule, password) in [("a-a", "1"), ("a-a", "2"), ("a-b", "3"), ("b", "x"), ("b", "y")] {
            let mut check = check(rule, password, 9);
            check.tenant = rule.get(..1).map(Arc::from);
            queue.push(Instant::ZERO, check);
        }
        assert_eq!(run(&mut queue, 0), "1x3y2");
    }

    #[test]
    fn password_checks_run_round_robin_with_one_thread_per_rule() {
        let mut queue = Queue::default();
        let all = [("a", "1"), ("a", "2"), ("a", "3"), ("b", "x"), ("b", "y")];
        let idle = all.map(|(rule, password)| queue.push(Instant::ZERO, check(rule, password, 9)));
        assert_eq!(idle, [true, false, false, true, false]);
        let running: Vec<_> = std::iter::from_fn(|| queue.start_next(Instant::ZERO)).collect();
        assert_eq!(running, [check("a", "1", 9), check("b", "x", 9)]);
        for check in &running {
            queue.finish(check);
        }
        assert_eq!(run(&mut queue, 0), "2y3");
        assert!(queue.owners.is_empty());
    }

    #[test]
    fn duplicate_checks_run_once_and_expired_checks_are_skipped() {
        let mut queue = Queue::default();
        queue.push(Instant::ZERO, check("a", "1", 9));
        let running = queue.start_next(Instant::ZERO).unwrap();
        for (password, deadline) in [("1", 9), ("2", 5), ("3", 5), ("2", 9)] {
            queue.push(Instant::ZERO, check("a", password, deadline));
        }
        queue.finish(&running);
        assert_eq!(run(&mut queue, 5), "2");
    }
}
