//! Generates man pages and shell completions.

use std::io::Write;
use std::path::Path;

use clap::Command;

pub use clap_complete::Shell;

use super::{Failure, stdout_failure};

/// Writes a man page for the program and each subcommand, creating `directory` if needed.
///
/// # Errors
/// The directory cannot be created or written to.
pub fn write_pages(program: Command, directory: &Path) -> Result<(), Failure> {
    let written = std::fs::create_dir_all(directory);
    let written = written.and_then(|()| clap_mangen::generate_to(program, directory));
    written.map_err(|error| {
        Failure::failed(format!(
            "cannot write to {}: {error}; choose another directory",
            directory.display()
        ))
    })
}

/// Prints the completion script for `shell`.
///
/// # Errors
/// Writing to standard output fails.
pub fn print_completions(mut program: Command, shell: Shell) -> Result<(), Failure> {
    let name = program.get_name().to_owned();
    // Buffer the script: `generate` would panic on a broken pipe.
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut program, name, &mut script);
    std::io::stdout().write_all(&script).map_err(stdout_failure)
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::super::arguments::Arguments;
    use super::*;

    #[test]
    fn every_command_has_a_page_with_its_flags() {
        let scratch = tempfile::tempdir().expect("a scratch directory");
        let directory = scratch.path().join("man");

        write_pages(Arguments::command(), &directory).expect("the pages are written");

        let page = std::fs::read_to_string(directory.join("thalweg-serve.1")).expect("a page");
        assert!(page.contains("data\\-dir"), "{page}");
        assert!(directory.join("thalweg-topic-create.1").is_file());
    }
}
