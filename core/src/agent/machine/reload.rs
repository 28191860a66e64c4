//! Adds, replaces and removes an agent's listeners, in each part that has state for them.

use super::{AgentMachine, Phase};
use crate::access::endpoints::admitted::{AdmittedRequest, RecheckContext};
use crate::access::endpoints::{EffectiveRule, Rule, Users};
use crate::agent::backends::Backend;
use crate::agent::calls::replay;
use crate::agent::io::Timer;
use crate::agent::listeners::ListenerKey;
use crate::agent::message::ListenerId;
use crate::agent::options::{ListenerOptions, RouteOptions};
use crate::basics::prelude::*;

impl AgentMachine {
    pub(super) fn add_listener(&mut self, id: ListenerId, mut options: ListenerOptions) {
        let check = options.health_check.take().filter(|_| options.in_process.is_none());
        let routes = core::mem::take(&mut options.routes);
        if !matches!(self.phase, Phase::Draining(_))
            && let Some(key) = self.listeners.add(&mut self.io, id, options)
        {
            self.services.add_backend(self.listeners.get(key).backend.key);
            self.set_routes(key, &routes);
            self.link_expiry.track(&mut self.io, key, self.listeners.get(key));
            if let Some(check) = check {
                self.with_health_context(|health, cx| health.add(cx, key, check));
            }
            self.tunnels.add_listener(self.io.now(), key, self.listeners.get(key));
            if self.phase == Phase::Running {
                self.tunnels.start_listener(&mut self.io, key);
            }
        }
    }

    pub(super) fn replace_listener(&mut self, id: ListenerId, options: ListenerOptions) {
        // A predecessor keeps its calls while it drains.
        let draining = self.removed_listeners.iter().copied().filter(|key| {
            let listener = self.listeners.get(*key);
            listener.former_id == Some(id) && listener.endpoint == options.endpoint
        });
        for old in self.handovers.predecessors(id).chain(draining).collect::<Vec<_>>() {
            self.adopt_rule_and_routes(old, &options);
            self.apply_reloaded_rule(old, options.rule.as_ref());
        }
        // An offline listener starts over, because the server may have rejected it for good.
        if let Some(key) = self.listeners.key_of(id)
            && (self.tunnels.is_serving(key)
                || self.calls.has_calls_for_listener(key)
                || self.services.has_resumable(key)
                || self.services.has_udp_sessions(key))
            && self.listeners.update(key, &options)
        {
            self.set_routes(key, &options.routes);
            self.tunnels.update_listener(&mut self.io, key, self.listeners.get(key));
            self.apply_reloaded_rule(key, options.rule.as_ref());
            let check = options.health_check.filter(|_| options.in_process.is_none());
            self.with_health_context(|health, cx| health.update(cx, key, check));
            return;
        }
        if let Some(old) = self.listeners.release_id(id) {
            self.adopt_rule_and_routes(old, &options);
            self.apply_reloaded_rule(old, options.rule.as_ref());
            self.tunnels.mark_superseded(old);
            self.handovers.begin(&mut self.io, old, id);
        }
        self.add_listener(id, options);
    }

    /// Gives a replaced listener the access rule and the routes of its successor, or neither.
    fn adopt_rule_and_routes(&mut self, key: ListenerKey, successor: &ListenerOptions) {
        if self.listeners.adopt_successor_rule(key, successor) {
            self.set_routes(key, &successor.routes);
        }
    }

    /// Replaces the routes of a listener. The backend of a removed route that still has calls is
    /// freed by a later change, or with the listener.
    fn set_routes(&mut self, key: ListenerKey, routes: &[RouteOptions]) {
        for backend in self.listeners.set_routes(&mut self.io, key, routes) {
            self.services.add_backend(backend);
        }
        let unused = self
            .listeners
            .take_retired_backends(key, |backend| self.calls.has_calls_for_backend(backend));
        self.free_backends(unused);
    }

    /// Frees the state of backends that have no calls.
    fn free_backends(&mut self, backends: Vec<Backend>) {
        let io = &mut self.io;
        for Backend { key, service, .. } in backends {
            io.timers.forget(Timer::ServiceRetry(key));
            self.calls.held_for_retry.remove(&key);
            self.services.remove_backend(io, key);
            if io.dns_cache.release(service) {
                io.timers.forget(Timer::Dns(service));
                self.services.remove_pool(service);
            }
        }
    }

    /// Follows the reload of a listener, whose configuration now has `rule`.
    fn apply_reloaded_rule(&mut self, key: ListenerKey, rule: Option<&Rule>) {
        self.link_expiry.track(&mut self.io, key, self.listeners.get(key));
        self.recheck_calls(key, rule);
    }

    pub(super) fn replace_users(&mut self, old: &Users, new: &Users) {
        for key in self.listeners.replace_users(old, new) {
            let rule = self.listeners.get(key).access_rule.clone();
            self.recheck_calls(key, rule.as_deref());
        }
    }

    /// Ends the calls of a listener that `rule` does not admit, such as open WebSockets.
    fn recheck_calls(&mut self, key: ListenerKey, rule: Option<&Rule>) {
        let context = RecheckContext { now: self.io.unix_time(), ..RecheckContext::default() };
        let rule = rule.map(EffectiveRule::from);
        let is_withdrawn = self.listeners.get(key).withdrawn;
        let is_declared = self.listeners.get(key).is_declared;
        let colleagues = self.listeners.get(key).private_colleagues().cloned();
        let is_unlisted = |name: &str| colleagues.as_ref().is_some_and(|all| !all.contains(name));
        let is_refused = |request: &AdmittedRequest| {
            is_withdrawn
                || request.colleague().is_some_and(is_unlisted)
                || request.needs_declaration && !is_declared
                || request.recheck(rule.as_ref(), context).is_err()
        };
        self.with_call_context(|services, cx| services.abort_refused(cx, key, &is_refused));
    }

    pub(super) fn expire_private_links(&mut self) {
        for key in self.link_expiry.poll_expired(&mut self.io) {
            let rule = self.listeners.get(key).access_rule.clone();
            self.recheck_calls(key, rule.as_deref());
            self.tunnels.report_link_expiry(&mut self.io, key);
        }
    }

    /// Starts draining listeners whose IDs have been released.
    pub(super) fn remove_listeners(&mut self, keys: &[ListenerKey]) {
        self.tunnels.stop_listeners(&mut self.io, keys);
        for key in keys {
            // The listener of another service has admitted calls by its old rule until now.
            if let Some(successor) = self.successor_of(*key) {
                let rule = self.listeners.get(successor).access_rule.clone();
                self.recheck_calls(*key, rule.as_deref());
            }
            self.with_call_context(|services, cx| services.drain(cx, Some(*key)));
        }
        self.removed_listeners.extend(keys);
        // The grace period also starts for predecessors that have outlasted their own.
        let ids: BTreeSet<_> = keys.iter().map(|key| self.listeners.get(*key).former_id).collect();
        let deadline = self.io.now() + self.grace_period;
        for key in &self.removed_listeners {
            if ids.contains(&self.listeners.get(*key).former_id) {
                self.io.timers.schedule(Timer::GracePeriod(Some(*key)), Some(deadline));
            }
        }
    }

    /// Returns whether a draining listener keeps its calls, because only its access has changed.
    /// An offline successor may be waiting for the listener's tunnel quota.
    pub(super) fn outlasts_grace_period(&self, key: ListenerKey) -> bool {
        self.successor_of(key).is_some_and(|successor| {
            self.tunnels.is_online(successor)
                && self.listeners.get(key).serves_same_calls(self.listeners.get(successor))
        })
    }

    /// Returns the listener that now serves the endpoint of a replaced listener.
    fn successor_of(&self, key: ListenerKey) -> Option<ListenerKey> {
        let listener = self.listeners.get(key);
        let successor = self.listeners.key_of(listener.former_id?)?;
        let has_same_endpoint = self.listeners.get(successor).endpoint == listener.endpoint;
        (has_same_endpoint && self.tunnels.is_superseded(key)).then_some(successor)
    }

    /// Frees the state of one removed listener whose tunnels have all closed. Returns `false` if
    /// there is none.
    pub(super) fn free_removed_listener(&mut self) -> bool {
        let is_closed = |key: &mut ListenerKey| !self.tunnels.uplinks.has_connection(*key);
        let Some(key) = self.removed_listeners.extract_if(.., is_closed).next() else {
            return false;
        };
        self.with_call_context(|services, cx| replay::abort_all(services, cx, Some(key)));
        self.with_call_context(|services, cx| services.reset_resumable(cx, Some(key)));
        debug_assert!(!self.calls.has_calls_for_listener(key), "a call outlived its tunnel");
        self.with_health_context(|health, cx| health.remove(cx, key));
        self.link_expiry.remove(key);
        self.io.timers.forget(Timer::GracePeriod(Some(key)));
        self.tunnels.remove_listener(&mut self.io, key);
        let backends = self.listeners.remove(key);
        self.free_backends(backends);
        true
    }
}
