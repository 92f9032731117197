//! The `thalweg` program.

use std::process::ExitCode;

use thalweg_runtime::Allocator;

#[global_allocator]
static ALLOCATOR: Allocator = Allocator;

fn main() -> ExitCode {
    thalweg_cli::main()
}
