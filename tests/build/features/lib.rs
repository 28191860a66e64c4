//! This crate is empty. Its manifest explains its purpose.
