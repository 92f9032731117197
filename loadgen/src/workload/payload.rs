//! The file of `--payload-file`, which has one record in each line.

use std::fmt;
use std::path::Path;

use thalweg_base::crc::crc32c;
use thalweg_load::Payloads;

use crate::base::files::read_text;

/// Every producer thread shares the lines in memory.
const FILE_BYTES_MAX: u64 = 64 << 20;

#[derive(Clone)]
pub struct PayloadFile {
    pub lines: Payloads,
    /// The number and the checksum of the lines, by which reports tell two files apart.
    pub digest: String,
}

impl PayloadFile {
    pub fn read(path: &Path) -> Result<Self, String> {
        let fail = |why| format!("--payload-file: {why}");
        let text = read_text(path, FILE_BYTES_MAX).map_err(fail)?;
        let lines = Vec::from_iter(text.split(['\r', '\n']).filter(|it| !it.is_empty()));
        if lines.is_empty() {
            return Err(fail(format!("{}: it has no line", path.display())));
        }
        let checksum = crc32c(lines.join("\n").as_bytes());
        Ok(Self {
            digest: format!("{} lines, CRC-32C {checksum:08x}", lines.len()),
            lines: Payloads::new(lines.into_iter().map(Vec::from).collect()),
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
