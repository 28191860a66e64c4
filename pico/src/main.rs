//! The `pico` binary.

use std::process::ExitCode;

/// Uses jemalloc, which returns unused memory to the OS within seconds (from a background thread on
/// glibc). The glibc and musl allocators keep the memory of a traffic burst, and musl's also
/// serializes all threads. Enabled only on targets whose page size is known at compile time.
#[cfg(all(feature = "jemalloc", target_arch = "x86_64", target_os = "linux"))]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

fn main() -> ExitCode {
    pico_shell::main::<pico_runtime_tokio::Tokio>()
}
