//! `thalweg mirror run`: signals, metrics, and the log of its progress.

use std::cell::Cell;
use std::io::IsTerminal;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use indicatif::{HumanBytes, HumanCount, HumanDuration};

use super::flags::Run;
use crate::Failure;
use thalweg_base::address::HostPort;
use thalweg_base::escape;
use thalweg_client::lock;
use thalweg_console::serve_mirror_metrics;
use thalweg_mirror::{self as mirror, Notice, Snapshot, Timing, TopicState};
use thalweg_runtime::log_queue::{self, Severity};
use thalweg_runtime::real::Stopper;
use thalweg_server::http::metrics;

/// How often the progress is printed on a terminal, elsewhere, and while the copy keeps up.
const TERMINAL_INTERVAL: Duration = Duration::from_secs(2);
const LOG_INTERVAL: Duration = Duration::from_secs(10);
const CAUGHT_UP_INTERVAL: Duration = Duration::from_secs(60);

pub fn run(flags: &Run) -> Result<u8, Failure> {
    let mut options = flags.what.options(&flags.clusters)?;
    (options.rate, options.until_caught_up) = (flags.rate, flags.until_caught_up);
    options.timing.request = Timing::default().request;
    let driver = flags.clusters.connect(&[])?;
    let latest = Arc::new(Mutex::new(Snapshot::default()));
    let stopper = Stopper::new().map_err(|error| Failure::unavailable(error.to_string()))?;
    stopper.on_signals(false);
    // With its own thread for the log, a stalled pipe does not stop the copy. Without one, lines
    // are written directly.
    let _ = log_queue::start(|count| {
        if count > 0 {
            log(Severity::Error, &format!("{count} lines were dropped"));
        }
    });
    if let Some(address) = &flags.metrics {
        serve_metrics(address, flags.metrics_allow_remote, latest.clone())?;
    }
    let printed = Cell::new((Instant::now(), false));
    let driver = driver
        .with_stop(move || stopper.is_requested())
        .with_notices(move |notice| match notice {
            Notice::Info(text) => log(Severity::Routine, &text),
            Notice::Error(text) => log(Severity::Error, &format!("error: {text}")),
        });
    let on_progress = |snapshot: Snapshot| {
        let (at, was_caught_up) = printed.get();
        let is_caught_up = snapshot.lag == Some(0);
        if at.elapsed() >= interval(was_caught_up && is_caught_up) {
            log(Severity::Routine, &progress(&snapshot));
            printed.set((Instant::now(), is_caught_up));
        }
        *lock(&latest) = snapshot;
    };
    let result = match flags.back {
        true => driver.block_on(mirror::run_back(&driver, &options, &on_progress)),
        false => driver.block_on(mirror::run(&driver, &options, &on_progress)),
    };
    let last = lock(&latest);
    if !last.topics.is_empty() {
        let (offsets, bytes) = (
            HumanCount(last.offsets_copied),
            HumanBytes(last.bytes_copied),
        );
        log(
            Severity::Routine,
            &format!("ended after copying {offsets} offsets, {bytes}"),
        );
    }
    log_queue::flush();
    result.map(|()| 0)
}

fn serve_metrics(
    address: &str,
    may_be_remote: bool,
    latest: Arc<Mutex<Snapshot>>,
) -> Result<(), Failure> {
    let at = HostPort::parse(address, "--metrics")?;
    let socket = metrics::bind_at(&at, may_be_remote, "--metrics-allow-remote")?;
    let served = socket
        .local_addr()
        .and_then(|at| serve_mirror_metrics(socket, latest).map(|()| at));
    let at =
        served.map_err(|error| Failure::unavailable(format!("cannot serve metrics: {error}")))?;
    log(
        Severity::Routine,
        &format!("metrics are at http://{at}/metrics"),
    );
    Ok(())
}

fn interval(is_idle: bool) -> Duration {
    match (is_idle, std::io::stderr().is_terminal()) {
        (true, _) => CAUGHT_UP_INTERVAL,
        (false, true) => TERMINAL_INTERVAL,
        (false, false) => LOG_INTERVAL,
    }
}

fn log(severity: Severity, text: &str) {
    let time = jiff::Timestamp::now().strftime("%Y-%m-%dT%H:%M:%SZ");
    log_queue::write(
        format!("{time} {}\n", escape::lines(text)).as_bytes(),
        severity,
    );
}

fn progress(snapshot: &Snapshot) -> String {
    let counts = TopicState::ALL.into_iter().filter_map(|state| {
        let count = snapshot
            .topics
            .iter()
            .filter(|it| it.state == state)
            .count();
        (count > 0).then(|| format!("{count} {}", state.name()))
    });
    let counts = Vec::from_iter(counts).join(", ");
    let lag = match (snapshot.lag, snapshot.time_left) {
        _ if snapshot.topics.is_empty() => return "no topic to copy".to_owned(),
        _ if snapshot.topics.iter().all(|it| it.state.has_ended()) => {
            return format!("topics: {counts}");
        }
        (None, _) => "lag unknown".to_owned(),
        (Some(0), _) => "lag 0".to_owned(),
        (Some(lag), None) => format!("lag {}, not falling", HumanCount(lag as u64)),
        (Some(lag), Some(left)) => {
            let left = HumanDuration(Duration::from_nanos(left.0));
            format!("lag {}, about {left} left", HumanCount(lag as u64))
        }
    };
    let (total, rate) = (snapshot.bytes_copied, snapshot.bytes_per_second as u64);
    format!(
        "topics: {counts}; {} copied, {}/s; {lag}",
        HumanBytes(total),
        HumanBytes(rate)
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use thalweg_base::Span;
    use thalweg_mirror::TopicProgress;

    #[test]
    fn the_progress_line_has_the_time_left_and_never_shows_an_unknown_lag_as_zero() {
        let topic = |state| TopicProgress {
            name: "t".into(),
            state,
            lag: None,
            reason: None,
            unverified: 0,
        };
        let mut snapshot = Snapshot {
            topics: vec![topic(TopicState::Copying), topic(TopicState::Stopped)],
            bytes_copied: 3 << 30,
            bytes_per_second: 1024.0,
            ..Snapshot::default()
        };
        let prefix = "topics: 1 copying, 1 stopped; 3.00 GiB copied, 1.00 KiB/s; lag";

        assert_eq!(progress(&snapshot), format!("{prefix} unknown"));
        (snapshot.lag, snapshot.time_left) = (Some(12_000), Some(Span::seconds(180)));
        assert_eq!(
            progress(&snapshot),
            format!("{prefix} 12,000, about 3 minutes left")
        );
    }
}
