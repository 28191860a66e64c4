//! The former names of renamed types.

#[cfg(feature = "cli")]
pub use pico_cli::bench::Control as Word;
#[cfg(feature = "cli")]
pub use pico_cli::bench::Counters as Tally;
pub use pico_io::driver::DriverConfig as Wiring;
pub use pico_io::driver::LogSink as Notes;
pub use pico_io::driver::mail::Mailboxes as Post;
pub use pico_io::run::agent::ExitReason as Ended;
pub use pico_io::transport::stream::TransportFactory as Wires;
