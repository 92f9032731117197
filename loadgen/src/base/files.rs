//! Writes text files and standard output, and checks output files before a run.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

pub fn write_text(file: &Path, text: &str) -> Result<(), String> {
    fs::write(file, text).map_err(|error| format!("{}: {error}", file.display()))
}

/// Writes to standard output. If its reader has gone, as `head` does, the text is dropped and the
/// command goes on, so that it still writes its files and stops its brokers. `print!` would panic.
pub fn print(text: &str) {
    // The test harness captures only the output of the macro.
    if cfg!(test) {
        print!("{text}");
        return;
    }
    match io::stdout().write_all(text.as_bytes()) {
        Err(error) if error.kind() != io::ErrorKind::BrokenPipe => {
            panic!("cannot write to standard output: {error}")
        }
        Ok(()) | Err(_) => {}
    }
}

/// Fails if `flag` names a file that cannot be written. Leaves the file as it is.
pub fn check_writable(flag: &str, file: Option<&Path>) -> Result<(), String> {
    let Some(file) = file else {
        return Ok(());
    };
    try_writing(file).map_err(|error| format!("{flag}: cannot write {}: {error}", file.display()))
}

fn try_writing(file: &Path) -> io::Result<()> {
    match File::create_new(file) {
        Ok(_) => fs::remove_file(file),
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => Err(error),
        Err(_) if file.is_file() || file.is_dir() => {
            File::options().append(true).open(file).map(drop)
        }
        // Opening and closing a named pipe would end its reader's input.
        Err(_) => Ok(()),
    }
}

/// Creates a directory ahead of the run, so that output files in it can be checked.
pub fn create_directory(directory: &Path) -> Result<(), String> {
    fs::create_dir_all(directory).map_err(|error| format!("{}: {error}", directory.display()))
}

pub fn with_suffix(name: &Path, suffix: &str) -> PathBuf {
    let mut file = name.as_os_str().to_os_string();
    file.push(suffix);
    file.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_check_of_a_file_changes_nothing_and_refuses_what_cannot_be_written() {
        let scratch = tempfile::tempdir().expect("a scratch directory");
        let directory = scratch.path();
        fs::write(directory.join("old"), "kept").unwrap();

        let is_writable = |name| check_writable("--json", Some(&directory.join(name))).is_ok();
        let writable = ["old", "new", "missing/new", "."].map(is_writable);

        assert_eq!(writable, [true, true, false, false]);
        assert_eq!(fs::read_to_string(directory.join("old")).unwrap(), "kept");
        assert!(!directory.join("new").exists());
    }
}
