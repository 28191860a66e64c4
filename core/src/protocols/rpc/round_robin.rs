//! The order in which streams with queued data are served.

use super::stream::FairnessGroup;
use crate::basics::id::StreamId;
use crate::basics::prelude::*;

/// A two-level round-robin queue: groups take turns, and so do the streams within each group. A
/// group with many streams therefore delays another group by only one frame per round.
#[derive(Debug, Default)]
pub(super) struct RoundRobin {
    /// The groups, next first. A group that has become empty stays until its next turn, because the
    /// stream that was just served usually returns.
    groups: VecDeque<(FairnessGroup, VecDeque<StreamId>)>,
}

impl RoundRobin {
    /// Adds a stream behind the other streams of its group.
    pub(super) fn push(&mut self, group: &FairnessGroup, id: StreamId) {
        match self.groups.iter_mut().rfind(|(other, _)| other == group) {
            Some((_, streams)) => streams.push_back(id),
            None => self.groups.push_back((group.clone(), VecDeque::from([id]))),
        }
    }

    /// Removes and returns the stream whose turn it is.
    pub(super) fn pop(&mut self) -> Option<StreamId> {
        loop {
            let (group, mut streams) = self.groups.pop_front()?;
            if let Some(id) = streams.pop_front() {
                self.groups.push_back((group, streams));
                return Some(id);
            }
        }
    }

    /// Removes a stream, wherever it is in the queue.
    pub(super) fn remove(&mut self, group: &FairnessGroup, id: StreamId) {
        self.groups.retain_mut(|(other, streams)| {
            if other == group {
                streams.retain(|stream| *stream != id);
            }
            !streams.is_empty()
        });
    }

    pub(super) fn streams(&self) -> impl Iterator<Item = StreamId> {
        self.groups.iter().flat_map(|(_, streams)| streams).copied()
    }

    pub(super) fn has_multiple_streams(&self) -> bool {
        self.streams().nth(1).is_some()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.groups.iter().all(|(_, streams)| streams.is_empty())
    }
}
