//! Broker logging: initial levels from `RUST_LOG`, level changes at runtime, and the way of a line
//! through `repeats` to the queue in `runtime::log_queue`.
//!
//! Knows: `tracing`, levels, the format of a line.
//! Must not know: settings, what the lines mean.
//! May use: no other submodule.

mod repeats;

use std::backtrace::{Backtrace, BacktraceStatus};
use std::io;
use std::panic::PanicHookInfo;
use std::sync::{Arc, LazyLock, Mutex};
use std::time::Instant;

use thalweg_admin::loggers::{LogLevel, LoggerEdit, Loggers, ROOT};
use thalweg_base::{Metric, Reading};
use thalweg_client::lock;
use thalweg_runtime::Watched;
use thalweg_runtime::log_queue::{self, Severity};
use tracing::level_filters::LevelFilter;
use tracing::{Event, Level, Metadata, Subscriber};
use tracing_subscriber::fmt::MakeWriter;
use tracing_subscriber::layer::{Context, SubscriberExt};
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{EnvFilter, Layer};

use self::repeats::{Line, Repeats, Summary};

/// The filter used if `RUST_LOG` is unset or invalid.
const DEFAULT: &str = "info";

static DROPPED: Metric = Metric::counter(
    "thalweg_log_dropped_lines_total",
    "Log lines that were dropped because standard error was not read, or a write failed.",
);

static REPEATS: LazyLock<Mutex<Repeats>> = LazyLock::new(Mutex::default);

/// The format of the log's lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum LogFormat {
    Text,
    Json,
}

/// Starts logging to standard error. Changes to the returned loggers take effect synchronously.
/// Another thread writes the lines, so hold a `FlushOnDrop` until the process exits.
pub fn start(format: LogFormat, has_colours: bool) -> Arc<Watched<Loggers>> {
    let spec = std::env::var(EnvFilter::DEFAULT_ENV).ok();
    let spec = spec.filter(|spec| EnvFilter::builder().parse(spec).is_ok());
    let directives = Directives::read(spec.as_deref().unwrap_or(DEFAULT));
    let logs = tracing_subscriber::fmt()
        .with_env_filter(directives.filter(&directives.loggers))
        .with_writer(QueueWriter(Severity::Routine))
        // Such errors would be written to standard error directly.
        .log_internal_errors(false);
    let loggers = directives.loggers.clone();
    let loggers = match format {
        LogFormat::Text => {
            let logs = logs.with_ansi(has_colours).with_filter_reloading();
            let handle = logs.reload_handle();
            logs.finish().with(RepeatFilter).init();
            Watched::new(loggers, move |loggers| {
                log_reload_error(handle.reload(directives.filter(loggers)));
            })
        }
        LogFormat::Json => {
            let logs = logs.json().with_filter_reloading();
            let handle = logs.reload_handle();
            logs.finish().with(RepeatFilter).init();
            Watched::new(loggers, move |loggers| {
                log_reload_error(handle.reload(directives.filter(loggers)));
            })
        }
    };
    if let Err(error) = log_queue::start(report_left_out) {
        thalweg_base::error!(%error, "cannot start the thread that writes the log");
    }
    std::panic::set_hook(Box::new(queue_panic));
    Arc::new(loggers)
}

/// A guard that logs the pending summaries and waits for the queued lines, for a limited time.
pub struct FlushOnDrop;

impl Drop for FlushOnDrop {
    fn drop(&mut self) {
        let summaries = lock(&REPEATS).end_all(Instant::now());
        summaries.iter().for_each(log_summary);
        log_queue::flush();
    }
}

pub(crate) fn readings() -> Vec<Reading> {
    vec![Reading::whole(&DROPPED, log_queue::dropped())]
}

/// The destination of formatted lines, each of which arrives in one write.
struct QueueWriter(Severity);

impl io::Write for QueueWriter {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        log_queue::write(line, self.0);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl MakeWriter<'_> for QueueWriter {
    type Writer = Self;

    fn make_writer(&self) -> Self {
        Self(self.0)
    }

    fn make_writer_for(&self, metadata: &Metadata<'_>) -> Self {
        match *metadata.level() {
            Level::ERROR => Self(Severity::Error),
            _ => Self(self.0),
        }
    }
}

/// Leaves out a line that has been logged 100 times in a minute. DEBUG and TRACE lines are exempt,
/// because they are enabled to see every event.
struct RepeatFilter;

impl<S: Subscriber> Layer<S> for RepeatFilter {
    fn event_enabled(&self, event: &Event<'_>, _: Context<'_, S>) -> bool {
        if *event.metadata().level() > Level::INFO {
            return true;
        }
        let line = Line::of(event);
        lock(&REPEATS).admit(line, Instant::now())
    }
}

/// Logs what the log lacks: `dropped` lines, and the repeats whose window has ended.
fn report_left_out(dropped: u64) {
    if dropped > 0 {
        thalweg_base::warn!(
            "{dropped} log lines were dropped, because standard error was not read"
        );
    }
    let summaries = lock(&REPEATS).end_expired(Instant::now());
    summaries.iter().for_each(log_summary);
}

fn log_summary(summary: &Summary) {
    let (count, seconds) = (summary.count, summary.during.as_secs());
    let (logger, text) = (summary.line.target, &summary.line.text);
    let message = format!("left out {count} repeats in {seconds} s of: {text}");
    match summary.line.level {
        Level::ERROR => thalweg_base::error!(logger, "{message}"),
        Level::WARN => thalweg_base::warn!(logger, "{message}"),
        _ => thalweg_base::info!(logger, "{message}"),
    }
}

/// Queues a panic's message, which the default hook would write on the thread that panics. It does
/// not wait, because a core survives the panic of a decoder.
fn queue_panic(panic: &PanicHookInfo<'_>) {
    let (thread, backtrace) = (std::thread::current(), Backtrace::capture());
    let mut text = format!(
        "thread '{}' {panic}\n",
        thread.name().unwrap_or("<unnamed>")
    );
    if backtrace.status() == BacktraceStatus::Captured {
        text += &backtrace.to_string();
    }
    log_queue::write(text.as_bytes(), Severity::Error);
}

/// Logs a failed filter reload, which happens only if the subscriber was dropped.
fn log_reload_error(reloaded: Result<(), tracing_subscriber::reload::Error>) {
    if let Err(error) = reloaded {
        thalweg_base::error!(%error, "cannot change the log levels; they stay as they are");
    }
}

/// The parsed directives of `RUST_LOG`.
struct Directives {
    loggers: Loggers,
    /// Span and field directives, which are not loggers and are kept unchanged.
    others: Vec<String>,
}

impl Directives {
    fn read(spec: &str) -> Self {
        // Loggers that `RUST_LOG` does not name are off.
        let mut loggers = Loggers::new(LogLevel::Off);
        let mut others = Vec::new();
        for directive in spec.split(',').filter(|one| !one.is_empty()) {
            match read_level(directive) {
                Some(edit) => loggers.change(edit),
                None => others.push(directive.to_owned()),
            }
        }
        Self { loggers, others }
    }

    fn filter(&self, loggers: &Loggers) -> EnvFilter {
        let root = level_filter(loggers.root()).to_string();
        let set = loggers.set();
        let set = set.map(|(name, level)| {
            let target = name.replace('.', "::");
            format!("{target}={}", level_filter(level))
        });
        let all = self.others.iter().cloned().chain([root]).chain(set);
        EnvFilter::new(all.collect::<Vec<_>>().join(","))
    }
}

/// Parses `LEVEL`, `MODULE=LEVEL` or `MODULE` (trace level), replacing `::` with dots in
/// the logger name. Returns `None` for any other directive.
fn read_level(directive: &str) -> Option<LoggerEdit> {
    let edit = |name: &str, level| {
        let (name, level) = (name.replace("::", "."), Some(log_level(level)));
        Some(LoggerEdit { name, level })
    };
    if directive.contains(|one: char| matches!(one, '[' | ']' | '.') || one.is_whitespace()) {
        return None;
    }
    match directive.split_once('=') {
        Some((ROOT, _)) => None,
        Some((name, "")) => edit(name, LevelFilter::TRACE),
        Some((name, level)) => edit(name, level.parse().ok()?),
        None => match directive.parse() {
            Ok(level) => edit(ROOT, level),
            Err(_) if directive == ROOT => None,
            Err(_) => edit(directive, LevelFilter::TRACE),
        },
    }
}

fn log_level(level: LevelFilter) -> LogLevel {
    match level.into_level() {
        None => LogLevel::Off,
        Some(Level::ERROR) => LogLevel::Error,
        Some(Level::WARN) => LogLevel::Warn,
        Some(Level::INFO) => LogLevel::Info,
        Some(Level::DEBUG) => LogLevel::Debug,
        Some(Level::TRACE) => LogLevel::Trace,
    }
}

fn level_filter(level: LogLevel) -> LevelFilter {
    match level {
        LogLevel::Off | LogLevel::Fatal => LevelFilter::OFF,
        LogLevel::Error => LevelFilter::ERROR,
        LogLevel::Warn => LevelFilter::WARN,
        LogLevel::Info => LevelFilter::INFO,
        LogLevel::Debug => LevelFilter::DEBUG,
        LogLevel::Trace => LevelFilter::TRACE,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rust_log_levels_become_loggers_and_other_directives_are_kept() {
        let check = |spec: &str, root, set: &[(&str, LogLevel)], filter: &str| {
            let directives = Directives::read(spec);
            assert_eq!(directives.loggers.root(), root, "{spec}");
            assert_eq!(directives.loggers.set().collect::<Vec<_>>(), set, "{spec}");
            assert_eq!(directives.filter(&directives.loggers).to_string(), filter);
        };
        // `thalweg.shard` is a former ancestor of `thalweg.peers`, and sets its level too.
        let shard = "thalweg.shard";

        check(DEFAULT, LogLevel::Info, &[], "info");
        check("", LogLevel::Off, &[], "off");
        check("WARN,,", LogLevel::Warn, &[], "warn");
        check("4", LogLevel::Debug, &[], "debug");
        check(
            "info,thalweg::shard=debug,hyper",
            LogLevel::Info,
            &[("hyper", LogLevel::Trace), (shard, LogLevel::Debug)],
            "thalweg::shard=debug,hyper=trace,info",
        );
        check(
            "[asked]=debug,thalweg::shard=off",
            LogLevel::Off,
            &[(shard, LogLevel::Off)],
            "thalweg::shard=off,off,[asked]=debug",
        );
        for other in ["root=warn", "a.b=warn"] {
            check(other, LogLevel::Off, &[], &format!("{other},off"));
        }
    }

    #[test]
    fn the_fatal_level_turns_logging_off() {
        let mut directives = Directives::read("info");
        let level = Some(LogLevel::Fatal);

        directives.loggers.change(LoggerEdit {
            name: ROOT.to_owned(),
            level,
        });

        assert_eq!(directives.filter(&directives.loggers).to_string(), "off");
    }
}
