//! The items of `alloc`, `core` and `bytes` that most modules need.

pub(crate) use super::map_ext::MapExt as _;
pub(crate) use alloc::borrow::ToOwned as _;
pub(crate) use alloc::boxed::Box;
pub(crate) use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
pub(crate) use alloc::string::{String, ToString};
pub(crate) use alloc::sync::Arc;
pub(crate) use alloc::vec::Vec;
pub(crate) use alloc::{format, vec};
pub(crate) use bytes::{Bytes, BytesMut};
pub(crate) use core::fmt;
pub(crate) use core::net::{IpAddr, SocketAddr};
pub(crate) use core::time::Duration;
