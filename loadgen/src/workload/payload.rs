//! The file of `--payload-file`, which has one record in each line.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use thalweg_base::ByteCount;
use thalweg_base::crc::crc32c_append;
use thalweg_client::lock;
use thalweg_files::read_text;
use thalweg_load::Payloads;

/// Every producer thread shares the lines in memory.
const FILE_BYTES_MAX: ByteCount = ByteCount::mib(64);

/// The files that were read. All combinations and presets of a command share one copy of each.
static READ: Mutex<BTreeMap<PathBuf, PayloadFile>> = Mutex::new(BTreeMap::new());

#[derive(Clone)]
pub struct PayloadFile {
    pub lines: Payloads,
    /// The number and the checksum of the lines, by which reports tell two files apart.
    pub digest: String,
}

impl PayloadFile {
    /// Reads a file, unless this process has read it before.
    pub fn read(path: &Path) -> Result<Self, String> {
        let mut read = lock(&READ);
        if !read.contains_key(path) {
            let file = Self::load(path).map_err(|why| format!("--payload-file: {why}"))?;
            read.insert(path.to_owned(), file);
        }
        Ok(read[path].clone())
    }

    fn load(path: &Path) -> Result<Self, String> {
        let text = read_text(path, FILE_BYTES_MAX).map_err(|it| it.to_string())?;
        let lines = || text.split(['\r', '\n']).filter(|it| !it.is_empty());
        let count = lines().count();
        if count == 0 {
            return Err(format!("{}: it has no line", path.display()));
        }
        let joined = lines().flat_map(|line| ["\n", line]).skip(1);
        let checksum = joined.fold(0, |crc, part| crc32c_append(crc, part.as_bytes()));
        Ok(Self {
            digest: format!("{count} lines, CRC-32C {checksum:08x}"),
            lines: Payloads::new(lines()),
        })
    }
}

impl fmt::Debug for PayloadFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.digest)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(bytes: &[u8]) -> Result<String, String> {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, bytes).unwrap();
        PayloadFile::read(file.path()).map(|it| it.digest)
    }

    #[test]
    fn marks_and_line_ends_do_not_change_the_records() {
        let clean = read("größe\n{}\n".as_bytes()).unwrap();
        let windows = "\u{feff}größe\r\n\r\n{}";
        let utf_16 = Vec::from_iter(windows.encode_utf16().flat_map(u16::to_le_bytes));

        assert!(clean.starts_with("2 lines"), "{clean}");
        for saved in [windows.as_bytes(), &utf_16, "größe\r{}\r".as_bytes()] {
            assert_eq!(read(saved).as_ref(), Ok(&clean));
        }
        assert_ne!(read("größe\n[]\n".as_bytes()), Ok(clean));
    }

    #[test]
    fn a_file_is_read_only_once() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "a\nb\n").unwrap();
        let path = file.path().to_owned();
        let first = PayloadFile::read(&path).unwrap().digest;

        drop(file);

        let checksum = thalweg_base::crc::crc32c(b"a\nb");
        assert_eq!(first, format!("2 lines, CRC-32C {checksum:08x}"));
        assert_eq!(PayloadFile::read(&path).map(|it| it.digest), Ok(first));
    }

    #[test]
    fn an_empty_a_binary_and_an_endless_file_are_refused_with_the_cause() {
        let endless = PayloadFile::read(Path::new("/dev/zero")).map(|it| it.digest);

        for (read, cause) in [
            (read(b"\n\n"), "no line"),
            (read(b"a\n\xff\n"), "line 2: this is not UTF-8"),
            (endless, "larger than 64 MiB"),
        ] {
            assert!(
                read.as_ref().is_err_and(|it| it.contains(cause)),
                "{read:?}"
            );
        }
    }
}
