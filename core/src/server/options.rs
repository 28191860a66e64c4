//! Node settings that are not part of the stable API.

/// The settings of a node that [`Settings`](super::Settings) cannot hold, because that struct is
/// released and cannot gain fields.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Options {}
