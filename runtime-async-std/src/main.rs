//! The `pico-async-std` binary.

use std::process::ExitCode;

/// Uses jemalloc, whose background thread returns unused memory to the OS within seconds, whereas
/// glibc's allocator keeps the memory of a traffic burst. Enabled only on targets whose page size
/// is known at compile time.
#[cfg(all(feature = "jemalloc", target_arch = "x86_64", target_os = "linux", target_env = "gnu"))]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

fn main() -> ExitCode {
    pico_shell::main::<pico_runtime_async_std::AsyncStd>()
}
