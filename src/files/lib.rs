//! The reader of the files that users give: configurations, secrets, key stores, schemas and loads.
//!
//! Knows: the limit of a file's size, byte-order marks, lines and columns.
//! Must not know: the syntax of any file.
//! May use: `base`. Used by: `tls`, `client`, `server`, `cli`, and the load generator.
//!
//! Every such file is read here, so that none is read without a limit, and all may be saved as
//! UTF-8 or UTF-16. Start reading at `read_text`.

pub mod text;

use std::fmt;
use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::path::{Path, PathBuf};

use thalweg_base::ByteCount;

/// The limit of a file of settings or secrets. The largest of them, a bundle of all public CAs, has
/// about 200 KiB.
pub const SETTINGS_BYTES_MAX: ByteCount = ByteCount::mib(16);

/// Why a file cannot be read. It is shown as `PATH: CAUSE`, and never quotes the content.
#[derive(Debug)]
pub struct FileError {
    pub path: PathBuf,
    /// The system's error, or else the limit that the file exceeds, or the line that is no text.
    pub cause: io::Error,
}

/// A line and column, both counted from 1. Columns count characters.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Position {
    pub line: usize,
    pub column: usize,
}

/// An error in a configuration file, with its position.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigFileError {
    pub at: Position,
    pub message: String,
}

/// Reads a file in UTF-8, or in the encoding that its byte-order mark names.
///
/// # Errors
/// The file is unreadable, is larger than `bytes_max`, or is no such text.
pub fn read_text(path: &Path, bytes_max: ByteCount) -> Result<String, FileError> {
    let bytes = read_bytes(path, bytes_max)?;
    let text = text::unicode(&bytes).map_err(|error| error.in_file(path))?;
    Ok(text.into_owned())
}

/// Reads like `read_text`, or else as Latin-1, which is the encoding of Java's properties.
pub fn read_text_or_latin_1(path: &Path, bytes_max: ByteCount) -> Result<String, FileError> {
    let bytes = read_bytes(path, bytes_max)?;
    let text = text::unicode_or_latin_1(&bytes).map_err(|error| error.in_file(path))?;
    Ok(text.content.into_owned())
}

/// Reads a file, which may be a pipe or a device.
///
/// # Errors
/// The file is unreadable, or larger than `bytes_max`. A regular file is then not read at all.
pub fn read_bytes(path: &Path, bytes_max: ByteCount) -> Result<Vec<u8>, FileError> {
    let check_size = |bytes: u64| match bytes > bytes_max.0 {
        true => Err(io::Error::new(
            ErrorKind::FileTooLarge,
            format!("it is larger than {bytes_max}; check that it is the right file"),
        )),
        false => Ok(()),
    };
    let read = || {
        let (file, mut bytes) = (File::open(path)?, Vec::new());
        check_size(file.metadata()?.len())?;
        check_size(file.take(bytes_max.0 + 1).read_to_end(&mut bytes)? as u64)?;
        Ok(bytes)
    };
    read().map_err(|cause| FileError {
        path: path.to_owned(),
        cause,
    })
}

/// Converts a byte offset in `text` to a line and column.
pub fn position_in(text: &str, byte: usize) -> Position {
    let before = text.get(..byte).unwrap_or(text);
    let begin = before.rfind('\n').map_or(0, |at| at + 1);
    Position {
        line: before.matches('\n').count() + 1,
        column: before[begin..].chars().count() + 1,
    }
}

impl Position {
    /// Returns an error at this position.
    pub fn error(self, message: impl Into<String>) -> ConfigFileError {
        let message = message.into();
        ConfigFileError { at: self, message }
    }
}

impl ConfigFileError {
    fn in_file(self, path: &Path) -> FileError {
        let cause = format!("line {}: {}", self.at.line, self.message);
        FileError {
            path: path.to_owned(),
            cause: io::Error::new(ErrorKind::InvalidData, cause),
        }
    }
}

impl fmt::Display for FileError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.path.display(), self.cause)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the text of a file with a limit of 8 bytes, or the error with `FILE` for its path.
    fn read(bytes: &[u8]) -> Result<String, String> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, bytes).unwrap();
        let path = file.path().display().to_string();
        read_text(file.path(), ByteCount(8)).map_err(|it| it.to_string().replace(&path, "FILE"))
    }

    #[test]
    fn a_file_is_read_up_to_its_limit_and_refused_beyond() {
        let endless = read_bytes(Path::new("/dev/zero"), ByteCount(8));

        assert_eq!(read(b"12345678").as_deref(), Ok("12345678"));
        let refusal = read(b"123456789").unwrap_err();
        assert!(
            refusal.starts_with("FILE: it is larger than 8"),
            "{refusal}"
        );
        assert_eq!(endless.unwrap_err().cause.kind(), ErrorKind::FileTooLarge);
    }

    #[test]
    fn an_error_names_the_file_the_line_and_the_cause() {
        assert_eq!(read(b"\xff\xfea\0\n\0").as_deref(), Ok("a\n"));
        assert_eq!(
            read(b"a\n\xe4").unwrap_err(),
            "FILE: line 2: this is not UTF-8: save it as UTF-8"
        );
    }
}
