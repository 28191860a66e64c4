//! The steps of a browser login on a node (`spec/login.md`).
//!
//! Nodes keep no state of a login. Everything that a later step needs travels through the browser,
//! encrypted with keys that all nodes derive from the client secret.

mod code_exchange;
mod error;
mod event;
mod extension;
pub(crate) mod flow;
mod keys;
pub(crate) mod session;
mod settings;
pub(crate) mod site;
pub(crate) mod target;

pub use code_exchange::{CodeExchange, Failure};
pub(crate) use error::Error;
pub use event::LoginEvent;
pub use flow::callback_url;
pub(crate) use keys::KeyId;
pub use keys::{Keys, SECRET_MIN};
pub use settings::{Provider, Settings};
