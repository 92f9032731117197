//! Fault injection in a real process, for durability tests. Available with the `faults` feature and
//! in unit tests. THALWEG_FAULTS is a comma-separated list of:
//!
//! - `volatile-disk`: written bytes stay in process memory and reach the file when a flush or the
//!   durable write itself completes. Killing the process then acts as a power cut.
//! - `flush-delay-ms=N`: flushes and durable writes take at least N ms.
//! - `flushes-per-second=N`: the process gets a tenth of N flushes and durable writes in every 100
//!   ms, and further ones wait, as on a throttled cloud disk.
//! - `plant=ack-before-flush`: flushes and durable writes are reported done before they start.
//! - `plant=no-flush`: flushes and durable writes are reported done and never happen.

use std::num::NonZeroU32;
use std::sync::OnceLock;
use std::time::Duration;

/// The parsed value of THALWEG_FAULTS.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Faults {
    pub volatile_disk: bool,
    pub flush_delay: Duration,
    pub(super) flushes_per_second: Option<NonZeroU32>,
    plants: Vec<String>,
}

impl Faults {
    fn parse(text: &str) -> Result<Self, String> {
        let mut faults = Self::default();
        for word in text
            .split(',')
            .map(str::trim)
            .filter(|word| !word.is_empty())
        {
            let no_number = |_| format!("THALWEG_FAULTS: {word}: not a number");
            if word == "volatile-disk" {
                faults.volatile_disk = true;
            } else if let Some(count) = word.strip_prefix("flush-delay-ms=") {
                faults.flush_delay = Duration::from_millis(count.parse().map_err(no_number)?);
            } else if let Some(count) = word.strip_prefix("flushes-per-second=") {
                faults.flushes_per_second = Some(count.parse().map_err(no_number)?);
            } else if let Some(plant) = word.strip_prefix("plant=") {
                faults.plants.push(plant.to_owned());
            } else {
                return Err(format!("THALWEG_FAULTS: {word} is not a known fault"));
            }
        }
        Ok(faults)
    }

    pub fn has_plant(&self, name: &str) -> bool {
        self.plants.iter().any(|plant| plant == name)
    }
}

/// Returns this process's faults. The variable is read once.
///
/// # Errors
/// A fault is unknown, so that a test cannot pass because of a typo.
pub fn current() -> Result<&'static Faults, String> {
    static CURRENT: OnceLock<Result<Faults, String>> = OnceLock::new();
    let read = || Faults::parse(&std::env::var("THALWEG_FAULTS").unwrap_or_default());
    CURRENT.get_or_init(read).as_ref().map_err(String::clone)
}

/// Returns true if this process was started with the planted bug `name`.
pub fn planted(name: &str) -> bool {
    current().is_ok_and(|faults| faults.has_plant(name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn faults_are_parsed_and_unknown_ones_rejected() {
        let faults = Faults::parse("volatile-disk,flush-delay-ms=3, plant=no-flush").unwrap();

        assert!(faults.volatile_disk);
        assert_eq!(faults.flush_delay, Duration::from_millis(3));
        assert!(faults.has_plant("no-flush"));
        assert!(!faults.has_plant("ack-before-flush"));
        assert!(Faults::parse("volatile-disc").is_err());
        assert!(Faults::parse("flush-delay-ms=soon").is_err());
        assert_eq!(Faults::parse(""), Ok(Faults::default()));
    }
}
