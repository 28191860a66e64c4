//! Tests of the transports between a socket and a state machine: TLS, Noise and HTTP proxies.

mod connect;
mod dns;
mod key_exhaustion;
mod kit;
mod nested_tls;
mod noise;
mod preface;
mod preface_vectors;
mod tls;
mod vectors;
