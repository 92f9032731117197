//! The `thalweg` program.

use std::process::ExitCode;

use thalweg::runtime::Allocator;

#[global_allocator]
static ALLOCATOR: Allocator = Allocator;

fn main() -> ExitCode {
    thalweg::cli::main()
}
