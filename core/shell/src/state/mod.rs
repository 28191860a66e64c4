//! The state directory, in which a node keeps its records across restarts (`spec/records.md`).

mod directory;
mod writer;

pub(crate) use directory::StateDir;
pub(crate) use writer::StoringNode;
