//! Browser login in front of an endpoint (`spec/login.md`).

mod allow;
mod identity;

pub use allow::AllowList;
pub use identity::Identity;
