//! The protocol of tunnels.

mod calls;
mod drain;
mod kit;
mod laws;
mod life;
mod tables;
mod tunnel;
mod vectors;
mod window_growth;
mod windows;
