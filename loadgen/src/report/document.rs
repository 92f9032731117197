//! Reads the JSON file of a command, also that of release 0.5.0.

use std::path::Path;

use serde::Deserialize;
use serde::de::IgnoredAny;
use thalweg_load::process::Machine;

use super::Report;
use crate::base::files::read_text;
use crate::workload::settings::{Entries, Settings};

const FILE_BYTES_MAX: u64 = 1 << 30;

#[derive(Deserialize)]
pub struct Document {
    /// The file's name, for messages.
    #[serde(skip)]
    pub name: String,
    pub machine: Machine,
    pub date: String,
    pub command: Vec<String>,
    /// The version of loadgen. Release 0.5.0 does not record it.
    pub version: Option<String>,
    pub kafka_version: Option<String>,
    settings: Entries,
    pub search: Option<IgnoredAny>,
    pub reports: Vec<Report>,
    #[serde(default)]
    troubles: Vec<String>,
}

impl Document {
    /// Reads a file, and gives each of its reports its effective settings.
    pub fn read(file: &Path) -> Result<Self, String> {
        Self::parse(
            &file.display().to_string(),
            &read_text(file, FILE_BYTES_MAX)?,
        )
    }

    pub fn parse(name: &str, text: &str) -> Result<Self, String> {
        let unreadable = |error| format!("{name} is not a report of loadgen --json: {error}");
        let mut document: Self = serde_json::from_str(text).map_err(unreadable)?;
        name.clone_into(&mut document.name);
        document.settings.retain(|_, value| !value.is_null());
        for report in &mut document.reports {
            if report.settings.is_empty() {
                let given = serde_json::from_value(document.settings.clone().into());
                report.set_settings(&of_old_report(given.map_err(unreadable)?, report));
            }
        }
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

/// Completes the settings that release 0.5.0 has written with what its report shows.
fn of_old_report(mut settings: Settings, report: &Report) -> Settings {
    if let Some(guarantees) = &report.guarantees {
        (settings.acks, settings.idempotent) = (Some(guarantees.acks), Some(guarantees.idempotent));
    }
    // `sweep` and `scale` wrote only the settings that their steps had in common.
    if settings.load.is_none() {
        settings.rate = report.rate_wanted.map(|it| it as u64);
    }
    let step = report.name.strip_prefix("partitions-");
    settings.partitions = step.and_then(|it| it.parse().ok()).or(settings.partitions);
    settings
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
