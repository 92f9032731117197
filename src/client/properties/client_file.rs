//! The file of `--command-config`, with which commands and the load generator use TLS and SASL.

use std::path::Path;
use std::sync::Arc;

use super::providers::Providers;
use super::{ConfigFileError, parse};
use crate::ClientSecurity;
use thalweg_access::Secret;
use thalweg_files::SETTINGS_BYTES_MAX;

/// A file of client properties.
#[derive(Debug)]
pub struct ClientProperties {
    pub security: Arc<ClientSecurity>,
    /// All keys and values, in the order of the file.
    entries: Vec<(String, Secret)>,
}

impl ClientProperties {
    /// Reads the file, and the key stores that it names.
    ///
    /// # Errors
    /// A file is unreadable, or a property is invalid. The message contains no secret.
    pub fn read(path: &Path) -> Result<Self, String> {
        let fail = |why: String| format!("--command-config {}: {why}", path.display());
        // The parser's own messages quote the text, which may be a password.
        let invalid = |error: ConfigFileError| fail(format!("line {} is invalid", error.at.line));
        let text = thalweg_files::read_text_or_latin_1(path, SETTINGS_BYTES_MAX);
        let text = text.map_err(|error| fail(error.cause.to_string()))?;
        let mut entries = parse(&text, |_| true).map_err(invalid)?;
        // As in Kafka, `${...}` is plain text unless the file declares providers.
        if entries.iter().any(|it| it.key == "config.providers") {
            let providers = Providers::of(&entries).map_err(|error| fail(error.message))?;
            for entry in &mut entries {
                let unresolved = |_| fail(format!("{}: a placeholder has no value", entry.key));
                entry.value = providers.resolve(&entry.value).map_err(unresolved)?;
            }
        }
        let lookup = |key: &str| {
            let entry = entries.iter().rev().find(|entry| entry.key == key);
            entry.map(|entry| entry.value.trim().to_owned())
        };
        Ok(Self {
            security: Arc::new(ClientSecurity::from_properties(&lookup).map_err(fail)?),
            entries: entries
                .into_iter()
                .map(|it| (it.key, Secret::new(it.value)))
                .collect(),
        })
    }

    /// Returns the last value of `key`.
    pub fn value(&self, key: &str) -> Option<String> {
        let (_, value) = self.entries.iter().rfind(|it| it.0 == key)?;
        Some(value.expose().trim().to_owned())
    }
}
