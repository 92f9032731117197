//! Runs `openssl` and `keytool` in a scratch directory.

use std::fs;
use std::io::Write;
use std::process::Command;

use tempfile::TempDir;

pub struct Workspace(TempDir);

impl Workspace {
    /// Creates the directory, or reports the test as skipped if a program is missing. The report is
    /// that of tests/support/skip.rs.
    pub fn with(test: &str, programs: &[&str]) -> Option<Self> {
        let path = std::env::var_os("PATH").unwrap_or_default();
        let exists =
            |program: &str| std::env::split_paths(&path).any(|it| it.join(program).exists());
        if let Some(missing) = programs.iter().find(|program| !exists(program)) {
            let is_required = std::env::var_os("THALWEG_TOOLS_REQUIRED").is_some();
            assert!(!is_required, "{test} cannot run: no {missing}");
            let line = format!("SKIPPED {test}: no {missing}\n");
            let _ = std::io::stderr().write_all(line.as_bytes());
            if let Some(list) = std::env::var_os("THALWEG_SKIPPED") {
                let file = fs::File::options().create(true).append(true).open(list);
                let written = file.and_then(|mut file| file.write_all(line.as_bytes()));
                written.expect("the list of skipped tests can be written");
            }
            return None;
        }
        Some(Self(tempfile::tempdir().expect("a scratch directory")))
    }

    /// Runs a command line of the shell, and returns its output.
    pub fn run(&self, line: &str) -> Vec<u8> {
        let mut command = Command::new("sh");
        let output = command
            .args(["-ec", line])
            .current_dir(self.0.path())
            .output();
        let output = output.expect("there is a shell");
        let printed =
            String::from_utf8_lossy(&[&output.stdout[..], &output.stderr].concat()).into_owned();
        assert!(output.status.success(), "{line}: {printed}");
        output.stdout
    }

    pub fn path(&self, name: &str) -> String {
        self.0.path().join(name).display().to_string()
    }

    pub fn read(&self, name: &str) -> Vec<u8> {
        fs::read(self.0.path().join(name)).expect(name)
    }

    pub fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        fs::write(self.0.path().join(name), content).expect(name);
    }
}
