//! Simulates power cuts of brokers under load, and tabulates the acknowledged records lost.

use std::ffi::OsString;
use std::fmt::Write;
use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum};
use rig::broker::Recipe;
use rig::plug::{Plug, Toll};
use rig::power;

use crate::base::files::{check_writable, print};
use crate::base::provenance::origin;
use crate::base::text::grouped;
use crate::brokers::sibling_binary;

/// The JVM's exit code after SIGTERM.
const JAVA_STOPPED: i32 = 143;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Subject {
    Thalweg,
    /// Kafka with its defaults, which acknowledges from the page cache
    Kafka,
    /// Kafka with flush.messages=1
    KafkaFlushed,
}

#[derive(Args)]
pub struct PlugArguments {
    /// The brokers to test; ignored if a command line is given
    #[arg(
        long,
        value_enum,
        value_delimiter = ',',
        default_value = "thalweg,kafka,kafka-flushed"
    )]
    brokers: Vec<Subject>,
    /// Power cuts per broker
    #[arg(long, default_value_t = 3)]
    cuts: u64,
    /// Seconds under load before each cut
    #[arg(long, default_value_t = 3.0)]
    seconds: f64,
    /// An empty or new directory for disk images and logs; it is deleted afterwards
    #[arg(long)]
    scratch: PathBuf,
    /// Thalweg's binary; by default the one next to loadgen
    #[arg(long)]
    thalweg_bin: Option<PathBuf>,
    /// Kafka's heap
    #[arg(long, default_value = "512m")]
    heap: String,
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Write the table, with machine, date, commit and command, to a file
    #[arg(long)]
    summary: Option<PathBuf>,
    /// Fail if this broker, or the one of the command line, loses a record
    #[arg(long, value_enum)]
    must_keep: Vec<Subject>,
    /// Another broker, with {dir}, {address}, {port} and {cores} to be filled in
    #[arg(last = true)]
    command: Vec<String>,
}

/// The daemon that serves a disk which loses unflushed writes.
#[derive(Args)]
pub struct VolatileDisk {
    image: PathBuf,
    mount: PathBuf,
}

impl VolatileDisk {
    pub fn serve(self) -> Result<(), String> {
        let served = power::serve(&self.image, &self.mount).map_err(|e| e.to_string());
        // Exit without joining the FUSE session's threads, which are useless after the unmount.
        served.map(|()| std::process::exit(0))
    }
}

impl PlugArguments {
    pub fn run(self) -> Result<(), String> {
        check_writable("--summary", self.summary.as_deref())?;
        power::required()?;
        power::own_mounts()?;
        let mut found = fs::read_dir(&self.scratch).into_iter().flatten();
        if found.next().is_some() {
            let shown = self.scratch.display();
            return Err(format!(
                "{shown} is not empty, and would be deleted: name another folder"
            ));
        }
        let losses = self.losses();
        // The disk images are no longer needed.
        drop(fs::remove_dir_all(&self.scratch));
        let losses = losses?;
        drop(fs::remove_file(self.log()));
        let table = table(&losses);
        print(&table);
        if let Some(file) = &self.summary {
            fs::write(file, format!("pull-the-plug\n{}\n{table}", origin()))
                .map_err(|e| format!("{}: {e}", file.display()))?;
        }
        self.check(&losses)
    }

    fn losses(&self) -> Result<Vec<(String, Toll)>, String> {
        let recipes = self.recipes()?.into_iter();
        let losses = recipes.map(|(name, recipe)| {
            let loss = self.loss(&name, recipe)?;
            Ok((name, loss))
        });
        losses.collect()
    }

    /// Returns the path of the brokers' log, outside the directory that is emptied before each
    /// power cut. The log is kept if a cut fails.
    fn log(&self) -> PathBuf {
        self.scratch.with_extension("log")
    }

    fn recipes(&self) -> Result<Vec<(String, Recipe)>, String> {
        let recipe = |command: Vec<String>, stop_code| Recipe {
            command,
            faults: String::new(),
            stop_code,
            log: self.log(),
        };
        if !self.command.is_empty() {
            let name = self.command[0].clone();
            return Ok(vec![(name, recipe(self.command.clone(), 0))]);
        }
        let subjects = self.brokers.iter().map(|subject| {
            let name = subject.name().to_string();
            let command = match subject {
                Subject::Thalweg => self.thalweg()?,
                Subject::Kafka => self.kafka(false)?,
                Subject::KafkaFlushed => self.kafka(true)?,
            };
            let stop_code = if *subject == Subject::Thalweg {
                0
            } else {
                JAVA_STOPPED
            };
            Ok((name, recipe(command, stop_code)))
        });
        subjects.collect()
    }

    fn thalweg(&self) -> Result<Vec<String>, String> {
        let binary = match &self.thalweg_bin {
            Some(binary) => binary.clone(),
            None => sibling_binary()?,
        };
        let serve = "serve --data-dir {dir} --listen {address} --cores {cores}";
        let arguments = serve.split(' ').map(str::to_string);
        Ok([binary.display().to_string()]
            .into_iter()
            .chain(arguments)
            .collect())
    }

    /// Returns the loadgen command that downloads, formats and runs Kafka as its child.
    fn kafka(&self, flush: bool) -> Result<Vec<String>, String> {
        let executable = std::env::current_exe().map_err(|e| format!("own path: {e}"))?;
        let start = "kafka start --data-dir {dir} --port {port} --heap";
        let mut arguments = vec![executable.display().to_string()];
        arguments.extend(start.split(' ').map(str::to_string));
        arguments.push(self.heap.clone());
        if flush {
            arguments.push("--flush".to_string());
        }
        Ok(arguments)
    }

    fn loss(&self, name: &str, recipe: Recipe) -> Result<Toll, String> {
        let executable = std::env::current_exe().map_err(|e| format!("own path: {e}"))?;
        let plug = Plug {
            recipe,
            folder: self.scratch.clone(),
            daemon: vec![executable.into(), OsString::from("volatile-disk")],
            cores: std::thread::available_parallelism().map_or(1, usize::from),
            load: Duration::from_secs_f64(self.seconds),
            seed: self.seed,
        };
        let mut all = Toll::default();
        for number in 1..=self.cuts {
            let loss = plug
                .pull(number)
                .map_err(|e| format!("{name}: the cut could not be made: {e}"))?;
            let (lost, acknowledged) = (loss.lost as f64, loss.acknowledged as f64);
            eprintln!(
                "{name}: cut {number} of {}: {} of {} acknowledged records lost",
                self.cuts,
                grouped(lost),
                grouped(acknowledged)
            );
            all.add(loss);
        }
        Ok(all)
    }

    fn check(&self, losses: &[(String, Toll)]) -> Result<(), String> {
        for subject in &self.must_keep {
            let known = |it: &&(String, Toll)| !self.command.is_empty() || it.0 == subject.name();
            for (name, loss) in losses.iter().filter(known) {
                if loss.acknowledged == 0 || loss.lost + loss.wrong > 0 {
                    let example = loss.example.as_deref().unwrap_or("nothing acknowledged");
                    return Err(format!("{name} did not keep its promises: {example}"));
                }
            }
        }
        Ok(())
    }
}

impl Subject {
    fn name(self) -> &'static str {
        match self {
            Self::Thalweg => "thalweg",
            Self::Kafka => "kafka",
            Self::KafkaFlushed => "kafka-flushed",
        }
    }
}

/// Formats the results as a Markdown table.
fn table(losses: &[(String, Toll)]) -> String {
    let mut out = String::from(
        "| broker | power cuts | records acknowledged | of them lost | cuts with other harm |\n\
         |---|---|---|---|---|\n",
    );
    for (name, loss) in losses {
        let share = 100.0 * loss.lost as f64 / (loss.acknowledged.max(1)) as f64;
        let lost = match loss.lost {
            0 => "none".to_string(),
            lost => format!("{} ({share:.0} %)", grouped(lost as f64)),
        };
        let damage = match (loss.wrong, loss.unavailable) {
            (0, 0) => "none".to_string(),
            (wrong, 0) => format!("{wrong}"),
            (wrong, gone) => format!("{}, {gone} of them did not start again", wrong + gone),
        };
        let acknowledged = grouped(loss.acknowledged as f64);
        let _ = writeln!(
            out,
            "| {name} | {} | {acknowledged} | {lost} | {damage} |",
            loss.cuts
        );
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_says_how_many_of_the_acknowledged_are_lost() {
        let kept = Toll {
            cuts: 3,
            acknowledged: 1_000,
            ..Toll::default()
        };
        let lost = Toll {
            lost: 250,
            unavailable: 1,
            ..kept.clone()
        };

        let table = table(&[("a".into(), kept), ("b".into(), lost)]);

        assert!(table.contains("| a | 3 | 1,000 | none | none |"), "{table}");
        let damage = "1, 1 of them did not start again";
        assert!(
            table.contains(&format!("| b | 3 | 1,000 | 250 (25 %) | {damage} |")),
            "{table}"
        );
    }
}
