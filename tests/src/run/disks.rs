//! The nodes' disks, and the thread that writes a node's records to its disk.

use super::{Instance, Run, at};
use crate::actors::ActorClock;
use crate::case::{DiskFault, Fault, Member};
use crate::disk::Disk;
use crate::kernel::{Location, MachineId, ProcessId};
use crate::sometimes;
use core::ops::Range;
use core::time::Duration;
use pico_core::host::{App, Event, Input, Io, Raw};
use pico_core::id::ConnId;
use pico_core::internal::host::Recipient;
use pico_core::internal::server::ToControlPlane;
use pico_core::node::{DriverRequest, Message, RecordBatch, StoredState};
use pico_core::{Instant, Seed};
use pico_io::state::StateDir;
use std::collections::{BTreeMap, VecDeque};

/// The disk of each node's host, and the latest writer on that host.
pub(super) type Disks = BTreeMap<Member, (Disk, MachineId)>;

/// Writes one batch at a time, as the shell's writer does.
struct Writer {
    io: Io<Self>,
    clock: ActorClock,
    disk: Disk,
    dir: StateDir<Disk>,
    faults: Vec<(Range<Instant>, DiskFault)>,
    batches: VecDeque<RecordBatch>,
    /// The result of the current batch, which is reported when its operations have completed.
    result: Option<bool>,
}

impl Writer {
    /// Starts the next operation or batch.
    fn resume(&mut self) {
        let now = self.io.clock.now();
        let fault = self.faults.iter().find(|(when, _)| when.contains(&self.clock.read(now)));
        self.disk.set_fault(fault.map(|(_, fault)| *fault));
        loop {
            if let Some(delay) = self.disk.next_delay() {
                return self.io.timers.set((), now + delay);
            }
            self.io.actions.extend(self.result.take().map(|it| ToControlPlane::Stored(it).send()));
            let Some(batch) = self.batches.pop_front() else { return };
            let is_stored = self.dir.write(&batch).is_ok();
            sometimes!(StateRewritten if is_stored && batch.replaces_all());
            self.result = Some(is_stored);
        }
    }
}

impl App for Writer {
    type Machine = Raw;
    type Own = ();
    type Key = ();
    type Letter = Message;

    fn io(&self) -> &Io<Self> {
        &self.io
    }

    fn io_mut(&mut self) -> &mut Io<Self> {
        &mut self.io
    }

    fn react(&mut self, input: Input<Message>) {
        if let Input::Letter(Message::Driver(DriverRequest::Store(batch))) = input {
            self.batches.push_back(batch);
            if self.result.is_none() {
                self.resume();
            }
        }
    }

    fn act(&mut self, _: ConnId, _: Event) {}

    fn fire(&mut self, (): ()) {
        self.disk.step();
        self.resume();
    }
}

impl Run {
    /// Recovers the records on a node's disk and starts its writer, if the case has disks.
    pub(super) fn open_disk(
        &mut self,
        member: Member,
        process: ProcessId,
        name: &str,
    ) -> Option<StoredState> {
        if !self.case.shape.disk {
            return None;
        }
        let rng = Seed::from_u64(self.case.seed).fork("disk").fork(&member.name()).into_rng();
        let disk = self.disk(member).cloned().unwrap_or_else(|| Disk::new(rng));
        let (dir, records) = disk.recover();
        sometimes!(RecordsRecovered if !records.is_empty());
        let faults = self.case.faults.iter().filter_map(|fault| {
            let Fault::Disk { who, how, at: from, lasts } = fault else { return None };
            let when = at(*from)..(at(*from) + lasts.0).min(at(self.case.heal));
            self.case.shape.selects(who, member).then_some((when, *how))
        });
        let (faults, started) = (faults.collect(), self.world.now());
        let location = Location { process, address: Recipient::Storage.address() };
        let writer = self.world.add_machine(location, &format!("{name}/disk"), |_, now| Writer {
            io: Io::default(),
            clock: ActorClock::new(now, started),
            disk: disk.clone(),
            dir,
            faults,
            batches: VecDeque::new(),
            result: None,
        });
        self.disks.insert(member, (disk, writer));
        Some(StoredState::new(self.world.unix_time(process), records, Vec::new()))
    }

    /// Returns the disk of a node's host, if it has one.
    pub fn disk(&self, member: Member) -> Option<&Disk> {
        self.disks.get(&member).map(|(disk, _)| disk)
    }

    /// Returns whether a node that has finished must still wait for its last write.
    pub(super) fn is_writing(&self, node: &Instance) -> bool {
        let Some((_, writer)) = self.disks.get(&node.member) else { return false };
        // The node sends its last batch together with its last log event.
        let log_events = self.world.log_events().iter().rev();
        let mut recent = log_events.take_while(|(at, ..)| *at + DELIVERY_MAX > self.world.now());
        recent.any(|(_, machine, _)| *machine == node.machines[0])
            || !self.world.is_done(*writer) && self.world.host::<Writer>(*writer).result.is_some()
    }
}

/// The time within which a message reaches another thread.
const DELIVERY_MAX: Duration = Duration::from_millis(1);
