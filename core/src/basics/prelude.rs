//! The items of `alloc` that most modules need, and that `no_std` leaves out of the prelude.

pub(crate) use alloc::borrow::ToOwned as _;
pub(crate) use alloc::boxed::Box;
pub(crate) use alloc::collections::VecDeque;
pub(crate) use alloc::string::{String, ToString};
pub(crate) use alloc::sync::Arc;
pub(crate) use alloc::vec::Vec;
pub(crate) use alloc::{format, vec};
