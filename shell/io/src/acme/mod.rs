//! The cryptography and the blocking I/O that the ACME client needs. `run::acme` connects them to a
//! node.

mod command;
mod crypto;
mod requests;

pub(crate) use command::run as run_command;
pub(crate) use crypto::AwsLc;
pub(crate) use requests::Requests;
