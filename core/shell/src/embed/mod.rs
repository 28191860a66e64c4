//! Components for programs that embed Pico.

pub mod load_balancer;
