//! The state directory and the revocations file, in which a node keeps its records across restarts
//! (`spec/records.md`).

pub(crate) mod default_dir;
mod directory;
mod file_system;
mod revocations_file;
mod writer;

pub use directory::StateDir;
pub use file_system::FileSystem;
pub(crate) use revocations_file::RevocationsFile;
pub(crate) use writer::{StorageHandle, Writer};
