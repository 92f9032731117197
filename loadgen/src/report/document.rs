//! Reads the JSON file of a command.

use std::path::Path;

use serde::Deserialize;
use serde::de::IgnoredAny;
use thalweg_load::process::Machine;

use super::Report;
use crate::workload::settings::Entries;
use thalweg_base::ByteCount;
use thalweg_files::read_text;

/// The limit of a file of results.
pub const FILE_BYTES_MAX: ByteCount = ByteCount::mib(1_024);

#[derive(Deserialize)]
pub struct Document {
    /// The file's name, for messages.
    #[serde(skip)]
    pub name: String,
    pub machine: Machine,
    pub date: String,
    pub command: Vec<String>,
    /// The version of loadgen.
    pub version: String,
    pub kafka_version: Option<String>,
    pub search: Option<IgnoredAny>,
    pub reports: Vec<Report>,
    #[serde(default)]
    troubles: Vec<String>,
}

impl Document {
    pub fn read(file: &Path) -> Result<Self, String> {
        Self::parse(
            &file.display().to_string(),
            &read_text(file, FILE_BYTES_MAX).map_err(|it| it.to_string())?,
        )
    }

    pub fn parse(name: &str, text: &str) -> Result<Self, String> {
        let mut document: Self = serde_json::from_str(text).map_err(|error| {
            format!("{name} is not a report of loadgen --json, version 0.6 or later: {error}")
        })?;
        name.clone_into(&mut document.name);
        Ok(document)
    }

    /// Fails unless every run was executed, verified and complete.
    pub fn check(&self) -> Result<(), String> {
        let name = &self.name;
        if let Some(trouble) = self.troubles.first() {
            return Err(format!("{name} is incomplete: {trouble}"));
        }
        for report in &self.reports {
            if !report.is_valid() {
                let mut ledger = String::new();
                report.ledger.write(&mut ledger);
                let (cause, ledger) = (report.cause(), ledger.trim_end());
                return Err(format!("{name}: a run does not hold{cause}\n{ledger}"));
            }
            if report.is_interrupted {
                return Err(format!("{name}: a run was interrupted"));
            }
        }
        match self.reports.is_empty() {
            true => Err(format!("{name} has no run")),
            false => Ok(()),
        }
    }
}

/// Lists the settings that differ, such as `linger-ms is 1 and 5`.
pub fn differences(one: &Entries, other: &Entries, ignored: &[&str]) -> Vec<String> {
    let only_other = other.keys().filter(|it| !one.contains_key(*it));
    let keys = one.keys().chain(only_other);
    let keys =
        keys.filter(|key| !ignored.contains(&key.as_str()) && one.get(*key) != other.get(*key));
    let shown = |all: &Entries, key| {
        all.get(key)
            .map_or("not set".to_owned(), |it| it.to_string())
    };
    keys.map(|key| format!("{key} is {} and {}", shown(one, key), shown(other, key)))
        .collect()
}
