//! The tests of the driver, the transports and the library, with sockets in the test's process.

mod driver;
mod library;
mod wire;
