//! The flags of `loadgen run`, and the loads that they ask for.

use std::path::PathBuf;
use std::time::SystemTime;

use clap::{Args, value_parser};
use thalweg_load::Part;

use crate::analysis::search::SearchArguments;
use crate::base::address::Address;
use crate::base::numbers::parse_percent;
use crate::base::security::CommandConfig;
use crate::brokers::metrics::MetricsUrl;
use crate::commands::conclusion::Conclusion;
use crate::workload::parts::{parse_part, parse_start, plan_of_part};
use crate::workload::presets::Preset;
use crate::workload::settings::{Kind, Settings};
use crate::workload::variation::{VARY_HELP, Variant, Vary};

/// Flags shared by the commands that run a load against one broker.
#[derive(Args)]
pub struct RunArguments {
    /// Bootstrap brokers, separated by commas; the first that responds is used
    #[arg(
        long,
        visible_alias = "bootstrap-server",
        default_value = "127.0.0.1:9092",
        value_parser = Address::parse,
        value_delimiter = ','
    )]
    pub broker: Vec<Address>,
    #[command(flatten)]
    pub security: CommandConfig,
    /// What the broker is called in reports and charts [default: its address]
    #[arg(long, value_name = "NAME")]
    pub broker_name: Option<String>,
    /// A scenario by name; `loadgen presets` lists them
    #[arg(long)]
    pub preset: Option<String>,
    /// The preset's small size
    #[arg(long)]
    pub smoke: bool,
    /// A workload file in TOML
    #[arg(long)]
    pub file: Option<PathBuf>,
    #[command(flatten)]
    pub settings: Settings,
    #[arg(long, value_name = "KEY=A,B,C", value_parser = Vary::parse, help = VARY_HELP)]
    pub vary: Vec<Vary>,
    /// How often each variant runs; the median and the range are reported
    #[arg(long, default_value_t = 1, value_parser = value_parser!(u16).range(1..=1_000))]
    pub repeats: u16,
    /// Write and read only every Nth partition, at its share of the rate, as one of N generators.
    /// The topic is kept, and `loadgen merge` joins the parts' --json files
    #[arg(long, value_name = "K/N", value_parser = parse_part)]
    #[arg(conflicts_with_all = ["vary", "repeats", "broker_pid", "broker_data", "broker_metrics"])]
    pub part: Option<Part>,
    /// After the setup, wait until this time: such as 12:00:00Z, or seconds since 1970
    #[arg(long, value_name = "TIME", value_parser = parse_start)]
    #[arg(conflicts_with_all = ["vary", "repeats"])]
    pub start_at: Option<SystemTime>,
    /// Topic to create; a unique name by default
    #[arg(long)]
    pub topic: Option<String>,
    /// Do not delete the topic after the run
    #[arg(long)]
    pub keep_topic: bool,
    /// A local broker's process id, to report its CPU, memory and disk flushes; for a cluster, a
    /// comma-separated list, whose sum is reported
    #[arg(long, value_delimiter = ',')]
    pub broker_pid: Vec<u32>,
    /// A local broker's data directory, whose disk is measured; by default the disk is found from
    /// the open files of the process
    #[arg(long)]
    pub broker_data: Option<PathBuf>,
    /// Where Thalweg serves metrics, such as http://127.0.0.1:9644/metrics; for a cluster, a
    /// comma-separated list. The longest stall of each shard, the share of steered requests and
    /// their time per stage are reported
    #[arg(long, value_name = "URL", value_parser = MetricsUrl::parse, value_delimiter = ',')]
    pub broker_metrics: Vec<MetricsUrl>,
    /// Write when every 16th consumed record was due and received, as CSV in seconds of
    /// CLOCK_MONOTONIC; needs a fixed rate and tailing consumers
    #[arg(long, value_name = "FILE", conflicts_with_all = ["max_p99", "vary", "repeats"])]
    pub record_times: Option<PathBuf>,
    /// Output of `loadgen limits --json`, to print results relative to those limits. Otherwise,
    /// with --broker-data, the device is measured for two seconds before and after the run, and the
    /// better result is used
    #[arg(long)]
    pub limits: Option<PathBuf>,
    /// Do not measure the device
    #[arg(long)]
    pub no_limits: bool,
    /// With --rate or --load: exit with 3 if the producers fall short of the rate by more than this
    #[arg(long, value_name = "PERCENT", default_value_t = 5.0, value_parser = parse_percent)]
    pub rate_tolerance: f64,
    #[command(flatten)]
    pub search: SearchArguments,
    #[command(flatten)]
    pub conclusion: Conclusion,
}

impl RunArguments {
    /// Returns the loads to run, of which there is at least one. `--vary` and the other flags
    /// override the file, which overrides the preset.
    pub(super) fn variants(&self, workload: Option<Kind>) -> Result<Vec<Variant>, String> {
        let flags = Settings {
            workload: workload.or(self.settings.workload),
            ..self.settings.clone()
        };
        let mut base = Variant::only("run", flags.clone());
        if let Some(file) = &self.file {
            base.settings = base.settings.or(Settings::from_file(file)?);
            let stem = file.file_stem();
            base.name = stem.map_or(base.name, |it| it.to_string_lossy().into_owned());
        }
        if let Some(preset) = &self.preset {
            let preset = Preset::named(preset)?;
            base = Variant::only(
                preset.name,
                base.settings.or(preset.settings_for_one(self.smoke)?),
            );
        }
        self.search.set_first_rate(&mut base.settings);
        let variants = Variant::all(&base, &flags, &self.vary)?;
        if variants.iter().any(|it| it.settings.java_client.is_some()) {
            return Err(
                "only a comparison starts the Java client: run `loadgen versus`".to_owned(),
            );
        }
        if let Some(part) = self.part {
            if base.settings.load.is_some() {
                return Err("a part cannot probe the whole load's peak: use --rate".to_owned());
            }
            plan_of_part(variants[0].settings.offline_plan(), part)?;
        }
        Ok(variants)
    }
}
