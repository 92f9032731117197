//! The `thalweg` program.

use std::process::ExitCode;

/// The global allocator. mimalloc suits small allocations freed by the thread that made them.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    thalweg::cli::main()
}
