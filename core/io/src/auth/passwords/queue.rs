//! The order in which password hashes are computed.

use pico_core::Instant;
use pico_core::internal::passwords::PasswordCheck;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

/// A round-robin queue in which each rule has at most one check running.
///
/// Workers limit their pending checks, and expired checks are dropped, which bounds the queue.
#[derive(Default, Debug)]
pub(super) struct Queue {
    rules: BTreeMap<Arc<str>, Rule>,
    /// The rules that have no check running, in the order of their turns.
    ready: VecDeque<Arc<str>>,
}

#[derive(Default, Debug)]
struct Rule {
    running: Option<PasswordCheck>,
    waiting: VecDeque<PasswordCheck>,
}

impl Queue {
    /// Adds a check, unless an identical one is waiting or running. Returns `true` if the check's
    /// rule was idle, so that another thread has work.
    pub(super) fn push(&mut self, now: Instant, check: PasswordCheck) -> bool {
        let was_idle = !self.rules.contains_key(&check.rule);
        self.ready.extend(was_idle.then(|| Arc::clone(&check.rule)));
        let rule = self.rules.entry(Arc::clone(&check.rule)).or_default();
        rule.waiting.retain(|check| check.deadline > now);
        match rule.running.iter_mut().chain(&mut rule.waiting).find(|it| it.is_same(&check)) {
            Some(same) => same.deadline = same.deadline.max(check.deadline),
            None => rule.waiting.push_back(check),
        }
        was_idle
    }

    /// Starts the next check. Its rule gets no other turn until [`finish`](Self::finish).
    pub(super) fn start(&mut self, now: Instant) -> Option<PasswordCheck> {
        while let Some(name) = self.ready.pop_front() {
            let mut waiting = self.rules.remove(&name).unwrap_or_default().waiting;
            waiting.retain(|check| check.deadline > now);
            if let Some(check) = waiting.pop_front() {
                self.rules.insert(name, Rule { running: Some(check.clone()), waiting });
                return Some(check);
            }
        }
        None
    }

    /// Records that a running check is complete, and moves its rule to the end of the queue.
    pub(super) fn finish(&mut self, check: &PasswordCheck) {
        if let Some(rule) = self.rules.get_mut(&check.rule) {
            rule.running = None;
            self.ready.push_back(Arc::clone(&check.rule));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pico_core::auth::EndpointPattern;
    use pico_core::endpoints::Users;
    use pico_core::internal::passwords::{Lookup, add_user, look_up};

    fn check(rule: &str, password: &str, deadline: u64) -> PasswordCheck {
        let (mut users, rule) = (Users::default(), EndpointPattern::parse(rule).unwrap());
        add_user(&mut users, "ann:$apr1$H6uskkkW$LyEjAbLzPSldSIGrphZ///").unwrap();
        let Lookup::Check(mut check) = look_up(&users, format!("ann:{password}").as_bytes(), &rule)
        else {
            panic!("the password is hashed");
        };
        check.deadline = Instant::from_nanos(deadline);
        *check
    }

    fn run(queue: &mut Queue, now: u64) -> String {
        let next = || queue.start(Instant::from_nanos(now)).inspect(|check| queue.finish(check));
        std::iter::from_fn(next).map(|check| char::from(check.password[0])).collect()
    }

    #[test]
    fn password_checks_run_round_robin_with_one_thread_per_rule() {
        let mut queue = Queue::default();
        let all = [("a", "1"), ("a", "2"), ("a", "3"), ("b", "x"), ("b", "y")];
        let idle = all.map(|(rule, password)| queue.push(Instant::ZERO, check(rule, password, 9)));
        assert_eq!(idle, [true, false, false, true, false]);
        let running: Vec<_> = std::iter::from_fn(|| queue.start(Instant::ZERO)).collect();
        assert_eq!(running, [check("a", "1", 9), check("b", "x", 9)]);
        for check in &running {
            queue.finish(check);
        }
        assert_eq!(run(&mut queue, 0), "2y3");
        assert!(queue.rules.is_empty());
    }

    #[test]
    fn duplicate_checks_run_once_and_expired_checks_are_skipped() {
        let mut queue = Queue::default();
        queue.push(Instant::ZERO, check("a", "1", 9));
        let running = queue.start(Instant::ZERO).unwrap();
        for (password, deadline) in [("1", 9), ("2", 5), ("3", 5), ("2", 9)] {
            queue.push(Instant::ZERO, check("a", password, deadline));
        }
        queue.finish(&running);
        assert_eq!(run(&mut queue, 5), "2");
    }
}
