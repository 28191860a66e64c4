//! Keeps programs written for earlier releases working.
//!
//! Nothing in this crate uses these methods. `pico-shell` exports them, but only the crate that
//! defines a type can add a method to it.

use crate::commands::bench::Plan;
use http::Method;
use std::time::Duration;

impl Plan {
    /// Returns a plan that sends GET requests to one endpoint on one connection for one second.
    pub fn with(rate: Option<u64>) -> Self {
        Self {
            host: "localhost".into(),
            port: 8001,
            tls: None,
            target: "/".into(),
            method: Method::GET,
            fields: Vec::new(),
            endpoints: vec!["shop".into()],
            body: 0,
            connections: 1,
            streams: 0,
            rate,
            duration: Duration::from_secs(1),
            timeout: Duration::from_secs(30),
            workers: 1,
            json: false,
        }
    }
}
