//! Scripted hosts that surround Pico in a simulation: clients, services, the load balancer and the
//! operator.
//!
//! Clients and services write and verify every byte with their own HTTP/1.1 codec, so that a bug in
//! Pico cannot be masked by the same bug in its tests.
//!
//! To close gracefully, an actor sends a FIN (`Action::Finish`), then closes when the peer's FIN
//! arrives or after a short timeout. To abort, it closes immediately.

mod addresses;
mod balancer;
mod body;
mod browser;
mod client;
mod exchange;
mod heads;
mod http1_client;
mod http2_client;
mod lifetime;
mod operator;
mod pace;
mod plan;
mod record;
mod service;
mod site_service;
pub mod tcp;
mod visitor;
pub mod wire;
mod workload;

pub(crate) use addresses::CONNECT;
pub use balancer::{Backend, Balancer, ProxiedConn};
pub use browser::{Browser, Browsers, PageLoad, Step};
pub use client::{Client, GIVE_UP};
pub use lifetime::Lifetimes;
pub use operator::{Answer, CLUSTER_PATHS, Operator, PROBLEMS_PATH, Query, Request};
pub use pace::Pace;
pub use plan::{Abort, AfterResponse, Body, Plan};
pub use record::{ActorClock, Arrival, End, Outcome, Record, ServiceId, Stray};
pub use service::{Defect, HEALTH_PATH, SICK, Service};
pub use site_service::{IGNORED_DATAGRAM, SiteArrival, SiteService, UdpArrival};
pub use visitor::{VisitOrder, VisitRecord, Visitor};
pub use workload::{ClientConfig, Target, Workload};
