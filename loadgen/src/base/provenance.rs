//! Where a result comes from: the machine, the date, the commit and the command.

use std::process::Command;
use std::sync::OnceLock;

use jiff::Timestamp;
use thalweg_base::ByteCount;

use thalweg_load::process::Machine;

/// The version, with the git commit if it is known.
pub const VERSION: &str = concat!(env!("CARGO_PKG_VERSION"), env!("THALWEG_BUILT_FROM"));

/// Describes the machine and the date, for a chart's footer.
pub fn machine_and_date() -> String {
    format!("{}, {}", machine(), date())
}

pub fn machine() -> String {
    describe_machine(&Machine::here())
}

pub fn describe_machine(machine: &Machine) -> String {
    format!(
        "{} x {}, {}, Linux {}",
        machine.cores,
        machine.cpu,
        ByteCount(machine.memory_bytes),
        machine.kernel
    )
}

/// Formats a result's provenance: machine, date, commit and command.
pub fn origin() -> String {
    let command: Vec<String> = std::env::args().skip(1).collect();
    format!(
        "{}\n{}, commit {}\nloadgen {}\n",
        machine(),
        date(),
        commit().as_deref().unwrap_or("unknown"),
        command.join(" ")
    )
}

/// Returns `git describe`, cached so that later output does not mark the tree as dirty.
pub fn commit() -> Option<String> {
    static COMMIT: OnceLock<Option<String>> = OnceLock::new();
    let describe = || {
        let output = Command::new("git")
            .args(["describe", "--always", "--dirty"])
            .output()
            .ok()?;
        let stdout = String::from_utf8(output.stdout).ok()?;
        (output.status.success()).then(|| stdout.trim().to_string())
    };
    COMMIT.get_or_init(describe).clone()
}

/// Formats the current UTC time as year-month-day hour:minute.
pub fn date() -> String {
    Timestamp::now().strftime("%F %H:%M UTC").to_string()
}
