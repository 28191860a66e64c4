//! What nodes and agents share for browser login (`spec/login.md`). The steps of a login are in
//! `server::login`.

mod allow;
pub(crate) mod cookie;
mod identity;
pub(crate) mod query;
pub(crate) mod wire;

pub use allow::AllowList;
pub use identity::Identity;
