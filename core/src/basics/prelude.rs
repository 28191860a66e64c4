//! The items of `alloc` and `core` that most modules need.

pub(crate) use alloc::borrow::ToOwned as _;
pub(crate) use alloc::boxed::Box;
pub(crate) use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
pub(crate) use alloc::string::{String, ToString};
pub(crate) use alloc::sync::Arc;
pub(crate) use alloc::vec::Vec;
pub(crate) use alloc::{format, vec};
pub(crate) use core::net::{IpAddr, SocketAddr};
pub(crate) use core::time::Duration;
