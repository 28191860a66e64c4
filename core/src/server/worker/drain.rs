//! The steps of a worker's drain.

use super::Worker;
use crate::host::{Action, Port};
use crate::id::ConnId;
use crate::server::connection::{Entry, Kind, Role, Step};
use crate::server::letter::Letter;
use crate::time::Instant;
use crate::varint::wide;
use alloc::vec::Vec;

/// How far a drain is.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Life {
    Serving,
    /// New requests are still taken until a time, because load balancers retire late. Each moves it,
    /// but not beyond the second.
    Lingering(Instant, Instant),
    /// Clients finish what is under way.
    Draining,
    /// Whoever called is gone, and the node knows.
    Quiet,
    /// Tunnels are being closed; what is left of them at the time is dropped.
    Parting(Instant),
    /// They are gone. Other nodes consult this one until they know that it is, too.
    Parted,
    /// They know it; what is left at the time is dropped.
    Leaving(Instant),
    Over,
}

impl Worker {
    /// Does something to each connection.
    pub(super) fn each(&mut self, mut act: impl FnMut(&mut Entry, Instant)) {
        let now = self.clock.now();
        let ids: Vec<ConnId> = self.conns.ids().collect();
        for conn in ids {
            if let Some(entry) = self.conns.get_mut(conn) {
                act(entry, now);
            }
            self.touch(conn);
        }
    }

    /// Tells each connection that another step has begun.
    fn each_step(&mut self, step: Step) {
        self.each(|entry, now| entry.connection_mut().drain(now, step));
    }

    /// Tells a connection that was just accepted how far a drain is.
    pub(super) fn tell_step(&mut self, conn: ConnId) {
        let step = match self.life {
            Life::Serving => return,
            Life::Lingering(..) => Step::Announce,
            Life::Draining
            | Life::Quiet
            | Life::Parting(_)
            | Life::Parted
            | Life::Leaving(_)
            | Life::Over => Step::Finish,
        };
        if let Some(entry) = self.conns.get_mut(conn) {
            entry.connection_mut().drain(self.clock.now(), step);
        }
    }

    /// The first step of a drain: agents connect elsewhere, clients are served as before.
    pub(super) fn linger(&mut self) {
        if self.life != Life::Serving {
            return;
        }
        let now = self.clock.now();
        let delay = self.settings.drain_delay;
        let last = now + delay.max(self.settings.grace_period / 2);
        self.life = Life::Lingering(now + delay, last);
        self.write_node(Letter::Draining(self.loads.total()));
        self.each_step(Step::Announce);
    }

    /// A client asks for something: whoever sent it here does not know yet that the node drains.
    pub(super) fn linger_on(&mut self) {
        if let Life::Lingering(until, last) = &mut self.life {
            *until = (*until).max((self.clock.now() + self.settings.drain_delay).min(*last));
        }
    }

    /// Asks so many agents, any of those that were not asked before, to connect elsewhere.
    pub(super) fn shed(&mut self, count: u64) {
        if self.life != Life::Serving {
            return;
        }
        let can_move = |entry: &Entry| matches!(&entry.kind, Kind::Agent(one) if one.can_move() && one.holder().is_none());
        let movable = self.conns.iter().filter(|(_, entry)| can_move(entry));
        let mut movable: Vec<ConnId> = movable.map(|(conn, _)| conn).collect();
        for _ in 0..count {
            let left = u64::try_from(movable.len()).unwrap_or(u64::MAX);
            let at = usize::try_from(self.rebalance_dice.below(left)).unwrap_or(0);
            if left == 0 {
                return;
            }
            let conn = movable.swap_remove(at);
            if let Some(Kind::Agent(agent)) = self.conns.get_mut(conn).map(|e| &mut e.kind) {
                agent.ask_to_move(self.clock.now());
                self.touch(conn);
            }
        }
    }

    /// The second step: clients and other nodes finish what is under way.
    fn drain(&mut self) {
        self.life = Life::Draining;
        self.unlisten(&[Port::Proxy, Port::Upstream]);
        self.each_step(Step::Finish);
    }

    /// Closes these ports, and that which sends clients to them.
    fn unlisten(&mut self, ports: &[Port]) {
        let redirect = self.settings.redirect.map(|_| Port::Redirect);
        let ports = ports.iter().copied().chain(redirect);
        self.actions.extend(ports.map(Action::Unlisten));
    }

    /// The third step: no worker has clients that need the tunnels. Until the node has left it is
    /// a member, so that others consult it.
    pub(super) fn part(&mut self) {
        if matches!(self.life, Life::Parting(_) | Life::Parted | Life::Leaving(_) | Life::Over) {
            return;
        }
        self.life = Life::Parting(self.clock.now() + self.settings.limits.linger_timeout);
        self.unlisten(&[Port::Proxy, Port::Upstream, Port::Admin]);
        // What goes by a splice is not known here, but one without calls would have been left.
        let splices = self.conns.iter().filter(|(_, one)| one.connection().role() == Role::Splice);
        self.write_node(Letter::Parted(self.loads.total() + wide(splices.count())));
        self.each_step(Step::Close);
    }

    /// The last step: the others know that the node has left.
    pub(super) fn leave(&mut self) {
        if matches!(self.life, Life::Leaving(_) | Life::Over) {
            return;
        }
        self.part();
        self.life = Life::Leaving(self.clock.now() + self.settings.limits.linger_timeout);
        self.actions.push_back(Action::Unlisten(Port::Gossip));
        self.each_step(Step::Leave);
    }

    /// Moves a drain on when what it waits for has come.
    pub(super) fn settle_life(&mut self) {
        if self.life == Life::Draining && self.callers == 0 && !self.listening {
            self.life = Life::Quiet;
            self.write_node(Letter::Quiet(self.id));
        } else if matches!(self.life, Life::Leaving(_)) && self.conns.is_empty() {
            self.life = Life::Over;
            self.actions.push_back(Action::Done);
        }
    }

    pub(super) fn due(&self) -> Option<Instant> {
        match self.life {
            Life::Lingering(until, _) | Life::Parting(until) | Life::Leaving(until) => Some(until),
            Life::Serving | Life::Draining | Life::Quiet | Life::Parted | Life::Over => None,
        }
    }

    /// Moves a drain on when its time has come.
    pub(super) fn tick_life(&mut self, now: Instant) {
        if self.due().is_none_or(|until| until > now) {
            return;
        }
        if let Life::Lingering(..) = self.life {
            self.drain();
        } else if let Life::Parting(_) = self.life {
            self.life = Life::Parted;
            self.drop_all(|role| !matches!(role, Role::Peer | Role::Consultation));
        } else {
            self.drop_all(|_| true);
            self.settle_life();
        }
    }

    /// Drops connections that others have not closed.
    fn drop_all(&mut self, late: impl Fn(Role) -> bool) {
        let late = self.conns.iter().filter(|(_, entry)| late(entry.connection().role()));
        let late: Vec<ConnId> = late.map(|(conn, _)| conn).collect();
        for conn in late {
            self.remove(conn);
        }
    }
}
