//! Everything under `loadgen/results`, made anew in one go of about half an hour.
//!
//! All brokers run side by side from beginning to end and take turns, so that each figure of one
//! has its rival's from the same minute.

mod page;
mod scaling;
mod sweep;
mod tools;

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Instant;

use clap::Args;
use thalweg::load::Outcome;

use crate::comparison::Comparison;
use crate::contenders::{Contender, Field};
use crate::entrants::{Entrant, OWN, RELAXED};
use crate::numbers::parse_rate;
use crate::output::{Output, check_writable, create_folder};
use crate::perf_tools::APACHE_TOOLS;
use crate::presets::Preset;
use crate::report::Report;
use crate::runs::{self, origin};
use crate::settings::{Kind, Settings};
use crate::sweep::RATES;
use crate::versus::in_turn;

/// For each of the cells of a measurement of the device, before every preset, and
/// after it.
const SECONDS_EACH: f64 = 0.12;

/// Of each run, measured and before.
pub const SECONDS: f64 = 3.0;
pub const WARM_UP_SECONDS: f64 = 1.0;

/// Who takes part in a preset.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Party {
    Everybody,
    /// Each broker with its default durability: where that does not matter, or all would take too
    /// long.
    Defaults,
    /// Where no other broker can follow.
    Alone,
}

/// The presets, and who runs them. Partitions have a chart of their own, cores a table.
const PROGRAMME: [(&str, Party); 24] = [
    ("two-million", Party::Everybody),
    ("two-million-3", Party::Everybody),
    ("batch-16k", Party::Everybody),
    ("batch-1k", Party::Everybody),
    ("fetch-1", Party::Defaults),
    ("fetch-3", Party::Defaults),
    ("one-in-flight", Party::Everybody),
    ("end-to-end", Party::Everybody),
    ("open-50k", Party::Everybody),
    ("open-50k-batched", Party::Everybody),
    ("bulk", Party::Defaults),
    ("both", Party::Defaults),
    ("groups", Party::Defaults),
    ("backlog", Party::Defaults),
    ("small-batches", Party::Everybody),
    ("unbatched-1", Party::Everybody),
    ("unbatched", Party::Everybody),
    ("unbatched-4k", Party::Everybody),
    ("connections-1k", Party::Defaults),
    ("connections-10k", Party::Defaults),
    ("soak", Party::Defaults),
    ("topics-8k", Party::Alone),
    ("partitions-140k", Party::Alone),
    ("linkedin-peak", Party::Alone),
];

const CORES: &str = "cores";
/// The chart of partitions, and its figures.
const SCALING: &str = "partitions-scaling";
/// The chart of latency by offered rate, and its figures.
const SWEEP: &str = "latency-sweep";

/// How a preset is made smaller than it is meant to be.
struct Smaller {
    preset: &'static str,
    how: fn(Settings) -> Settings,
    words: &'static str,
}

const SMALLER: [Smaller; 2] = [
    Smaller {
        preset: "backlog",
        how: |it| Settings {
            backlog: Some(2 << 30),
            seconds: Some(60.0),
            ..it
        },
        words: "2 GiB here",
    },
    Smaller {
        preset: "soak",
        how: |it| Settings {
            seconds: Some(60.0),
            ..it
        },
        words: "60 seconds here",
    },
];

fn smaller(name: &str) -> Option<&'static Smaller> {
    SMALLER.iter().find(|it| it.preset == name)
}

/// Whether the table shows how long, and not how much: where a rate is kept up, or one thing is
/// done at a time. Readers beside a rate are there to keep up or to catch up with it, and what
/// counts is how much they read.
fn is_about_latency(settings: &Settings) -> bool {
    match settings.workload {
        Some(Kind::EndToEnd) => true,
        Some(Kind::Both) => false,
        Some(Kind::Produce | Kind::Consume) | None => {
            settings.rate.is_some() || settings.in_flight == Some(1)
        }
    }
}

#[derive(Args)]
pub struct ResultsArguments {
    /// Where the tables and charts go
    #[arg(long, default_value = "loadgen/results")]
    pub out: PathBuf,
    /// Only these presets; all others stay as they are. The chart of partitions is
    /// `partitions-scaling`, that of `loadgen sweep` is `latency-sweep`, and `apache-tools` has
    /// Apache's performance tools as the client
    #[arg(long, value_delimiter = ',')]
    pub presets: Vec<String>,
    /// Run nothing: write the page anew from the JSON that is there
    #[arg(long)]
    pub page_only: bool,
    /// Write the first table of this file anew, too
    #[arg(long, value_name = "FILE")]
    pub readme: Option<PathBuf>,
    /// How often each broker runs each preset
    #[arg(long, default_value_t = 3)]
    pub repeats: usize,
    /// Seconds of measuring in each run
    #[arg(long, default_value_t = SECONDS)]
    pub seconds: f64,
    /// Seconds before measuring in each run
    #[arg(long, default_value_t = WARM_UP_SECONDS)]
    pub warm_up: f64,
    /// Partitions of the scaling chart, one run each
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "1,10,100,1000,4000,10000,70000,140000"
    )]
    pub steps: Vec<u32>,
    /// The offered rates of `latency-sweep`, in records per second
    #[arg(long, value_parser = parse_rate, value_delimiter = ',', default_value = RATES)]
    pub rates: Vec<u64>,
    /// How often each broker runs at each of those rates; as --repeats if not given
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..))]
    pub sweep_repeats: Option<u16>,
    /// The presets' small sizes, to try the command itself
    #[arg(long)]
    pub smoke: bool,
    #[command(flatten)]
    pub field: Field,
    /// What beats the presets: `versus` has flags for it.
    #[arg(skip)]
    pub settings: Settings,
}

impl ResultsArguments {
    pub fn run(mut self) -> Result<(), String> {
        self.field.replicate(&mut self.settings);
        if self.page_only {
            return self.write_page();
        }
        let begun = Instant::now();
        // Before anything is written.
        eprint!("{}", origin());
        self.check()?;
        create_folder(&self.out)?;
        check_writable("--out", Some(&self.out.join("README.md")))?;
        if let Some(readme) = &self.readme {
            fs::metadata(readme).map_err(|e| format!("--readme: {}: {e}", readme.display()))?;
            check_writable("--readme", Some(readme))?;
        }
        let mut contenders = self.field.start(&self.warm_up_loads()?)?;
        // Those that take part in everything come first.
        contenders.sort_by_key(|it| !Party::Defaults.has(&it.name));
        let mut troubles = 0;
        for (name, party) in PROGRAMME {
            if self.presets.is_empty() || self.presets.iter().any(|it| it == name) {
                troubles += self.chapter(name, party, &mut contenders)?;
            }
        }
        if self.presets.is_empty() || self.presets.iter().any(|it| it == SCALING) {
            troubles += self.scaling(&mut contenders)?;
        }
        // An error in these must not cost the presets their page.
        let extras = self.extras(contenders);
        self.write_page()?;
        eprintln!("{:.0} s in all", begun.elapsed().as_secs_f64());
        match troubles + extras? {
            0 => Ok(()),
            count => Err(format!("{count} runs came to nothing; the page says which")),
        }
    }

    fn check(&self) -> Result<(), String> {
        let own = PROGRAMME
            .iter()
            .map(|it| it.0)
            .chain([CORES, SCALING, SWEEP, APACHE_TOOLS]);
        let own: Vec<&str> = own.collect();
        let mut wanted = self.presets.iter();
        if let Some(other) = wanted.find(|it| !own.contains(&it.as_str())) {
            let own = own.join(", ");
            return Err(format!("the page has no {other}; it has {own}"));
        }
        let mut entrants = self.field.entrants()?.into_iter();
        match entrants.find(|it| !page::COLUMNS.contains(&it.name())) {
            Some(other) => Err(format!(
                "the page has no column for {}, only for {}",
                other.name(),
                page::COLUMNS.join(", ")
            )),
            None => Ok(()),
        }
    }

    /// Runs what is not in `PROGRAMME`, and returns how many runs do not hold.
    fn extras(&self, mut contenders: Vec<Contender>) -> Result<usize, String> {
        let mut troubles = 0;
        if self.wants_extra(SWEEP)? {
            troubles += self.sweep(&mut contenders)?;
        }
        if self.wants_extra(APACHE_TOOLS)? {
            self.apache_tools(&contenders)?;
        }
        drop(contenders);
        if self.wants_extra(CORES)? {
            troubles += self.cores()?;
        }
        Ok(troubles)
    }

    /// With a broker that runs already, an extra is run only if it is named.
    fn wants_extra(&self, name: &str) -> Result<bool, String> {
        let is_started = |it: &Entrant| matches!(it, Entrant::Started(_));
        let starts_all = self.field.entrants()?.iter().all(is_started);
        let is_named = self.presets.iter().any(|it| it == name);
        Ok(is_named || (self.presets.is_empty() && starts_all))
    }

    fn write_page(&self) -> Result<(), String> {
        let page = page::compose(&self.out)?;
        print!("{page}");
        write_text(&self.out.join("README.md"), &page)?;
        let Some(readme) = &self.readme else {
            return Ok(());
        };
        let before =
            fs::read_to_string(readme).map_err(|e| format!("{}: {e}", readme.display()))?;
        write_text(readme, &page::renew(&before, &self.out)?)
    }

    /// Large requests alone are too few for a JVM to compile the paths of Produce and Fetch.
    fn warm_up_loads(&self) -> Result<[Settings; 2], String> {
        let replicas = Settings {
            replicas: self.settings.replicas,
            ..Settings::default()
        };
        let small = replicas.or(Preset::named("end-to-end")?.settings(self.smoke));
        Ok([small, self.settings("two-million")?])
    }

    fn durations(&self) -> Settings {
        Settings {
            seconds: Some(self.seconds),
            warm_up: Some(self.warm_up),
            ..Settings::default()
        }
    }

    fn settings(&self, name: &str) -> Result<Settings, String> {
        let preset = Preset::named(name)?.settings(self.smoke);
        let short = self.durations();
        let settings = match (self.smoke, smaller(name)) {
            (true, _) => preset,
            (false, Some(smaller)) => (smaller.how)(short.or(preset)),
            (false, None) => short.or(preset),
        };
        Ok(self.settings.clone().or(settings))
    }

    /// Thalweg with two cores and with one, in turn.
    fn cores(&self) -> Result<usize, String> {
        let cores = Preset::named(CORES)?.cores();
        let mut contenders = self.field.start_with_cores(cores)?;
        self.chapter(CORES, Party::Everybody, &mut contenders)
    }

    /// How many runs could not be made, or do not hold.
    fn chapter(
        &self,
        name: &str,
        party: Party,
        contenders: &mut [Contender],
    ) -> Result<usize, String> {
        let preset = Preset::named(name)?;
        let settings = self.settings(name)?;
        let before = self.field.measure(SECONDS_EACH)?;
        let mut troubles = Vec::new();
        let mut some: Vec<&mut Contender> = contenders
            .iter_mut()
            .filter(|it| party.has(&it.name))
            .collect();
        in_turn(self.repeats, &mut some, |round, contender| {
            let of = self.repeats;
            eprintln!("{name}, round {round} of {of}: {}", contender.name);
            match contender.run(name, &settings) {
                Ok(report) => print!("{}", report.table()),
                Err(error) => troubles.push(error),
            }
            Ok(())
        })?;
        let bare_servers = self.field.bare_servers(name, &settings)?;
        let measured = some.iter_mut().map(|it| &mut **it);
        let mut machine = self.field.measure_after(before, SECONDS_EACH, measured)?;
        machine.bare_servers = bare_servers;
        let lanes = some.iter().map(|it| it.lane()).collect();
        let comparison = Comparison::new(lanes, machine.clone());
        let rounds = some.iter_mut().map(|it| std::mem::take(&mut it.rounds));
        let runs: Vec<(Report, Outcome)> = rounds.flatten().flatten().collect();
        let outcomes: Vec<&Outcome> = runs.iter().map(|it| &it.1).collect();
        let reports: Vec<Report> = runs.iter().map(|it| it.0.clone()).collect();
        let session = runs::Session {
            kafka_version: some.iter().find_map(|it| it.version.as_deref()),
            settings: &settings,
            reports: &reports,
            outcomes: &outcomes,
            machine: Some(&machine),
            points: &[],
            troubles: &troubles,
        };
        self.write_chapter(preset, &session, &comparison)?;
        let failed = reports.iter().filter(|it| !it.holds()).count();
        Ok(troubles.len() + failed)
    }

    fn write_chapter(
        &self,
        preset: &Preset,
        session: &runs::Session<'_>,
        comparison: &Comparison,
    ) -> Result<(), String> {
        let charts = Output {
            plot: Some(self.out.join(preset.name)),
            svg_only: true,
            ..Output::default()
        };
        runs::write(&charts, session)?;
        self.write_figures(preset.name, session)?;
        // Remarks in that file were about the runs before.
        let _ = fs::remove_file(self.out.join(format!("{}.md", preset.name)));
        let head = format!("{} ({})\n{}", preset.name, preset.about, origin());
        write_text(
            &self.out.join(format!("{}.txt", preset.name)),
            &(head + &comparison.summary()),
        )
    }

    /// Writes NAME.json for runs that are not related to the machine's limits.
    fn write_reports(
        &self,
        name: &str,
        settings: &Settings,
        contenders: &[Contender],
        reports: &[Report],
    ) -> Result<(), String> {
        let session = runs::Session {
            kafka_version: contenders.iter().find_map(|it| it.version.as_deref()),
            settings,
            reports,
            outcomes: &[],
            machine: None,
            points: &[],
            troubles: &[],
        };
        self.write_figures(name, &session)
    }

    /// NAME.json. What happened ten times a second is in the chart.
    fn write_figures(&self, name: &str, session: &runs::Session<'_>) -> Result<(), String> {
        let reports: Vec<Report> = session
            .reports
            .iter()
            .map(|it| Report {
                samples: Vec::new(),
                ..it.clone()
            })
            .collect();
        let figures = Output {
            json: Some(self.out.join(format!("{name}.json"))),
            ..Output::default()
        };
        runs::write(
            &figures,
            &runs::Session {
                reports: &reports,
                ..*session
            },
        )
    }
}

impl Party {
    fn has(self, name: &str) -> bool {
        match self {
            Self::Everybody => true,
            Self::Defaults => name != "kafka-flushed" && name != RELAXED,
            Self::Alone => name == OWN,
        }
    }
}

fn write_text(file: &Path, text: &str) -> Result<(), String> {
    fs::write(file, text).map_err(|e| format!("{}: {e}", file.display()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::presets::PRESETS;

    #[test]
    fn every_preset_is_on_the_page_those_of_partitions_in_their_chart() {
        for name in PRESETS.iter().map(|it| it.name) {
            let is_run = PROGRAMME.iter().any(|it| it.0 == name) || name == CORES;
            assert!(is_run || name.starts_with("partitions-"), "{name}");
        }
    }

    #[test]
    fn the_table_shows_latency_of_the_presets_that_are_about_it() {
        let names = PROGRAMME.iter().map(|it| it.0);
        let is_timed = |name: &&str| {
            let preset = Preset::named(name).expect("a preset");
            is_about_latency(&preset.settings(false))
        };
        let timed: Vec<&str> = names.filter(is_timed).collect();

        let expected = [
            "one-in-flight",
            "end-to-end",
            "open-50k",
            "open-50k-batched",
            "unbatched-1",
            "unbatched",
            "unbatched-4k",
            "connections-1k",
            "connections-10k",
        ];
        assert_eq!(timed, expected);
    }
}
