//! Observes a run: shows progress, and samples the broker, the disk and loadgen itself at the start
//! and end of the measured phase.

mod cpu;

use std::time::{Duration, Instant};
use std::{fs, io};

use indicatif::{ProgressBar, ProgressStyle};
use thalweg_client::Connector;
use thalweg_load::{Latencies, Observer, Outcome, Plan, RecordTimes, Replay, Tick, Workload};

pub use cpu::{IdleSample, JvmSample, StealSample};

use super::java::JavaReport;
use crate::base::interrupt::is_interrupted;
use crate::brokers::Nodes;
use crate::brokers::kills::BrokerKiller;
use crate::brokers::local::LocalBroker;
use crate::brokers::metrics::MetricsSample;
use crate::brokers::settle::settle;
use crate::brokers::throttle::{DutyCycle, Throttle};
use crate::run::record_times::RecordTimesFile;
use crate::run::replay::{Primer, ReplayReport, evict, wait_for_sorter};
use crate::run::steady_state::{SteadyState, SteadyStateWait};
use crate::run::timeline::{Timeline, TimelineRecorder};
use thalweg_load::process::{DiskSample, ProcessSample, data_folder};

/// With fewer bytes of records, the files that any broker has would decide its space per byte.
const SPACE_MEASURED_BYTES_MIN: u64 = 16 << 20;

/// How often the progress is printed if no terminal shows it.
const PROGRESS_EVERY: Duration = Duration::from_secs(10);

/// What was observed during one run, beside its outcome.
pub struct Observation {
    /// The samples from the start and the end of the measured phase.
    pub samples: (Samples, Samples),
    pub replays: Vec<ReplayReport>,
    pub timeline: Timeline,
    pub shared_cores: Option<String>,
    pub steady_state: Option<SteadyState>,
    pub space_per_byte: Option<f64>,
    /// Whether the client was another program, which does not report the time between responses.
    pub is_other_client: bool,
    pub java: Option<JavaReport>,
}

pub struct RunObserver<'a> {
    local: LocalBroker,
    killer: Option<BrokerKiller<'a>>,
    bar: ProgressBar,
    printed_at: Instant,
    before: Samples,
    after: Samples,
    last: (Duration, u64, u64),
    timeline: Option<TimelineRecorder>,
    /// The nodes that are restarted before each replay.
    restarted: Option<(&'a mut Nodes, &'a Connector)>,
    /// What the broker had read from disks when the current replay began.
    read_before_replay: Option<u64>,
    replays: Vec<ReplayReport>,
    /// The load that the broker serves before each replay.
    pub primer: Option<Primer>,
    pub steady_state: Option<SteadyStateWait>,
    pub throttle: Option<Throttle>,
    pub record_times: Option<&'a mut RecordTimesFile>,
    /// The broker's disk space before the run and after it.
    space: [Option<f64>; 2],
    /// The bytes that were acknowledged so far, in all phases.
    produced_bytes: u64,
}

#[derive(Clone, Debug, Default)]
pub struct Samples {
    pub broker: Option<ProcessSample>,
    pub client: Option<ProcessSample>,
    pub disk: Option<DiskSample>,
    pub metrics: Option<MetricsSample>,
    pub jvm: Option<JvmSample>,
    pub steal: Option<StealSample>,
    pub idle: Option<IdleSample>,
    /// The bytes that the broker has read from disks, not from the page cache.
    pub read_bytes: Option<u64>,
    /// Number of brokers killed so far.
    pub kills: u32,
    /// How one node was throttled until this sample.
    pub throttled: Option<DutyCycle>,
}

impl<'a> RunObserver<'a> {
    pub fn new(local: LocalBroker, killer: Option<BrokerKiller<'a>>) -> Self {
        let bar = ProgressBar::new_spinner();
        if let Ok(style) = ProgressStyle::with_template("{spinner} {elapsed:>4} {msg}") {
            bar.set_style(style);
        }
        Self {
            space: [local.space(), None],
            local,
            killer,
            bar,
            printed_at: Instant::now(),
            before: Samples::default(),
            after: Samples::default(),
            last: (Duration::ZERO, 0, 0),
            timeline: None,
            restarted: None,
            read_before_replay: None,
            replays: Vec::new(),
            primer: None,
            steady_state: None,
            throttle: None,
            record_times: None,
            produced_bytes: 0,
        }
    }

    /// Restarts `nodes` before each replay.
    pub fn restarting(mut self, nodes: &'a mut Nodes, connector: &'a Connector) -> Self {
        self.restarted = Some((nodes, connector));
        self
    }

    /// Prepares the timeline of a run.
    pub fn plan(&mut self, plan: &Plan) {
        let only_consumes = plan.workload == Workload::Consume;
        self.timeline = Some(TimelineRecorder::new(plan.length, only_consumes));
    }

    /// Leaves the disk space out of the report. No tick counts the bytes of a backlog, so their
    /// space would be charged to the other records.
    pub fn omit_space(&mut self) {
        self.space[0] = None;
    }

    /// Replaces loadgen's own samples with those of a client in another process.
    pub fn replace_client(&mut self, [before, after]: [Option<ProcessSample>; 2]) {
        (self.before.client, self.after.client) = (before, after);
    }

    /// Ends the progress line, and returns what was observed.
    pub fn finish(mut self, outcome: &Outcome) -> Observation {
        self.bar.finish_and_clear();
        let resident = self.after.broker.map(resident_mib);
        let timeline = self.timeline.take().filter(|_| outcome.holds());
        self.replays.retain(|_| outcome.holds());
        let steady_state = self.steady_state.and_then(|mut wait| {
            if wait.result.is_none() {
                wait.judge([&self.before, &self.after].map(|it| it.metrics.as_ref()));
            }
            wait.result
        });
        let has_all_records = outcome.holds() && outcome.verdict.expired == 0;
        Observation {
            space_per_byte: self.space_per_byte().filter(|_| has_all_records),
            timeline: timeline.map(|it| it.finish(resident)).unwrap_or_default(),
            shared_cores: self.local.shared_cores(),
            steady_state,
            replays: self.replays,
            samples: (self.before, self.after),
            is_other_client: false,
            java: None,
        }
    }

    /// Shows `line` on the terminal, or else prints it now and then.
    fn show(&mut self, line: String) {
        if self.bar.is_hidden() && self.printed_at.elapsed() >= PROGRESS_EVERY {
            self.printed_at = Instant::now();
            eprintln!("{line}");
        }
        self.bar.set_message(line);
        self.bar.tick();
    }

    /// Returns by how much the broker's disk space has grown for each byte that was produced.
    fn space_per_byte(&self) -> Option<f64> {
        let grown = self.space[1]? - self.space[0]?;
        let is_enough = self.produced_bytes >= SPACE_MEASURED_BYTES_MIN && grown > 0.0;
        is_enough.then(|| grown / self.produced_bytes as f64)
    }

    fn sample(&self) -> Samples {
        let metrics = self.local.read_metrics();
        if let Err(error) = &metrics {
            self.bar
                .suspend(|| eprintln!("loadgen: cannot read the shard metrics: {error}"));
        }
        Samples {
            broker: match &self.killer {
                Some(killer) => killer.sample(),
                None => ProcessSample::of_all(&self.local.pids),
            },
            kills: self.killer.as_ref().map_or(0, |it| it.kills),
            throttled: self.throttle.as_ref().and_then(Throttle::active_cycle),
            client: ProcessSample::of_self(),
            disk: self.local.data.as_deref().and_then(DiskSample::under),
            metrics: metrics.ok().flatten(),
            jvm: JvmSample::of(&self.local.pids),
            steal: StealSample::now(),
            idle: IdleSample::of(&self.local.pids),
            read_bytes: read_bytes(&self.local.pids),
        }
    }
}

pub fn resident_mib(sample: ProcessSample) -> f64 {
    sample.resident_bytes as f64 / f64::from(1 << 20)
}

/// Sums what the processes have read from disks. Returns `None` without a process or permission.
fn read_bytes(pids: &[u32]) -> Option<u64> {
    let of = |pid: &u32| {
        let text = fs::read_to_string(format!("/proc/{pid}/io")).ok()?;
        let value = text.lines().find_map(|it| it.strip_prefix("read_bytes: "));
        value?.parse::<u64>().ok()
    };
    pids.first().and(pids.iter().map(of).sum())
}

impl Observer for RunObserver<'_> {
    fn stage(&mut self, what: &str) {
        self.show(what.to_owned());
    }

    fn is_interrupted(&mut self) -> bool {
        is_interrupted()
    }

    fn is_warm(&mut self) -> bool {
        let seconds = self.last.0.as_secs_f64();
        let is_steady = self.steady_state.as_mut().is_none_or(|wait| {
            let metrics = self.local.read_metrics().ok().flatten();
            wait.observe(seconds, metrics.as_ref())
        });
        is_steady && self.throttle.as_mut().is_none_or(Throttle::start)
    }

    fn records_sampled(&mut self, records: &[RecordTimes]) {
        if let Some(file) = &mut self.record_times {
            file.add(records);
        }
    }

    fn measuring_begins(&mut self) {
        // Only now is the broker sure to have written its data files.
        if self.local.data.is_none() {
            self.local.data = self.local.pids.first().copied().and_then(data_folder);
        }
        self.before = self.sample();
    }

    fn tick(&mut self, tick: &Tick) {
        if let Some(killer) = self.killer.as_mut().filter(|_| tick.measuring) {
            killer.poll();
        }
        self.produced_bytes = tick.produced_bytes;
        let line = self.line(tick);
        self.show(line);
    }

    fn second_measured(&mut self, at: Duration, acknowledged: &Latencies, received: &Latencies) {
        let resident = || ProcessSample::of_all(&self.local.pids).map(resident_mib);
        if let Some(timeline) = &mut self.timeline {
            timeline.record_sides(at, [acknowledged, received], resident);
        }
    }

    fn before_replay(&mut self) -> io::Result<()> {
        if self.replays.is_empty() && !self.local.metrics.is_empty() {
            self.stage("waiting for the sorter");
            if let Err(error) = wait_for_sorter(&self.local.metrics) {
                self.bar.suspend(|| {
                    eprintln!("loadgen: the replay may read unsorted segments: {error}")
                });
            }
            self.space[1] = self.local.space();
        }
        self.stage("emptying the caches");
        if let Some((nodes, connector)) = &mut self.restarted {
            nodes.restart_cleanly(connector).map_err(io::Error::other)?;
            self.local.pids = nodes.pids();
        }
        if let Some(primer) = &self.primer {
            primer.run()?;
        }
        if let Some(data) = &self.local.data {
            evict(data)?;
            settle(data, 0);
        }
        self.read_before_replay = read_bytes(&self.local.pids);
        Ok(())
    }

    fn replayed(&mut self, replay: &Replay) {
        let samples = self.read_before_replay.zip(read_bytes(&self.local.pids));
        let disk_bytes = samples.and_then(|(before, after)| after.checked_sub(before));
        self.replays.push(ReplayReport::new(replay, disk_bytes));
    }

    fn measuring_ends(&mut self) {
        self.after = self.sample();
        self.throttle = None;
        self.space[1] = self.local.space();
        if let Some(killer) = &mut self.killer {
            killer.end();
        }
    }
}

impl RunObserver<'_> {
    /// Formats the progress line: the rate since the previous tick and the last second's p99.
    fn line(&mut self, tick: &Tick) -> String {
        let seconds = (tick.since_begun - self.last.0).as_secs_f64().max(1e-6);
        let (records, bytes) = shown(tick);
        // Saturate, since the line may switch once from consumed to produced counts.
        let rate = records.saturating_sub(self.last.1) as f64 / seconds;
        let speed = bytes.saturating_sub(self.last.2) as f64 / seconds / 1e6;
        self.last = (tick.since_begun, records, bytes);
        let p99 = tick
            .recent
            .as_ref()
            .map_or(0, |it| it.value_at_quantile(0.99));
        let phase = if tick.measuring {
            "measuring"
        } else {
            "warming up"
        };
        format!(
            "{phase}: {rate:>11.0} records/s {speed:>7.1} MB/s  p99 {:.2} ms",
            p99 as f64 / 1e6
        )
    }
}

/// Returns the records and bytes produced, or else consumed. A sum would count records twice.
fn shown(tick: &Tick) -> (u64, u64) {
    match tick.produced_records {
        0 => (tick.consumed_records, tick.consumed_bytes),
        records => (records, tick.produced_bytes),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_record_that_is_produced_and_consumed_is_shown_once() {
        let tick = |produced, consumed| Tick {
            since_begun: Duration::from_secs(1),
            measuring: true,
            produced_records: produced,
            produced_bytes: 100 * produced,
            consumed_records: consumed,
            consumed_bytes: 100 * consumed,
            recent: None,
        };

        assert_eq!(shown(&tick(7, 7)), (7, 700));
        assert_eq!(shown(&tick(7, 0)), (7, 700));
        assert_eq!(shown(&tick(0, 5)), (5, 500));
    }

    #[test]
    fn the_disk_is_found_by_the_process_that_writes_to_it() {
        let scratch = tempfile::tempdir().expect("a scratch directory");
        let folder = scratch.path();
        let file = folder.join("log");
        std::fs::write(&file, "data").unwrap();
        let log = std::fs::File::options().append(true).open(&file).unwrap();
        let mut broker = std::process::Command::new("sleep")
            .arg("60")
            .stdout(log)
            .stderr(std::process::Stdio::null())
            .spawn()
            .unwrap();
        let local = LocalBroker {
            pids: vec![broker.id()],
            ..LocalBroker::default()
        };
        let mut watch = RunObserver::new(local, None);

        watch.measuring_begins();

        broker.kill().unwrap();
        broker.wait().unwrap();
        let has_disk = DiskSample::under(folder).is_some();
        assert_eq!(watch.before.disk.is_some(), has_disk);
    }

    #[test]
    fn the_progress_line_shows_the_current_rate_and_not_the_mean() {
        let mut watch = RunObserver::new(LocalBroker::default(), None);
        let mut recent = Outcome::default().produced.latencies;
        recent.saturating_record(3_000_000);
        let mut line = |milliseconds, records, measuring| {
            watch.line(&Tick {
                since_begun: Duration::from_millis(milliseconds),
                measuring,
                produced_records: records,
                produced_bytes: 1_000 * records,
                consumed_records: 0,
                consumed_bytes: 0,
                recent: Some(recent.clone()),
            })
        };

        let before = line(1_000, 9_000, false);
        let now = line(1_500, 11_000, true);

        assert!(before.starts_with("warming up:"), "{before}");
        assert!(before.contains(" 9000 records/s     9.0 MB/s"), "{before}");
        assert!(now.starts_with("measuring:"), "{now}");
        assert!(
            now.contains(" 4000 records/s     4.0 MB/s  p99 3.0"),
            "{now}"
        );
    }
}
