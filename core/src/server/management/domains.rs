//! The routes under `/domains`.
