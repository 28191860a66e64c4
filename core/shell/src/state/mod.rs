//! The state directory and the revocations file, in which a node keeps its records across restarts
//! (`spec/records.md`).

mod directory;
mod revocations_file;
mod writer;

pub(crate) use directory::StateDir;
pub(crate) use revocations_file::RevocationsFile;
pub(crate) use writer::{Storage, Writer};
