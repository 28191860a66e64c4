//! Browser login in front of an endpoint (`spec/login.md`).
//!
//! Nodes keep no state of a login. Everything that a later step needs travels through the browser,
//! encrypted with keys that all nodes derive from the client secret.

mod allow;
pub(crate) mod cookie;
mod error;
pub(crate) mod flow;
mod identity;
mod keys;
mod query;
mod redemption;
pub(crate) mod session;
mod settings;
pub(crate) mod site;
pub(crate) mod wire;

pub use allow::AllowList;
pub(crate) use error::Error;
pub use flow::callback_url;
pub use identity::Identity;
pub(crate) use keys::KeyId;
pub use keys::{Keys, SECRET_MIN};
pub use redemption::{Failure, Redemption};
pub use settings::{Provider, Settings};
