//! Tests of the transports between a socket and a state machine: TLS, Noise and HTTP proxies.

mod connect;
mod dns;
mod keys_used_up;
mod kit;
mod noise;
mod preface;
mod preface_vectors;
mod tls;
mod under_tls;
mod vectors;
