//! Broker logging: initial levels from `RUST_LOG`, and level changes at runtime.

use std::io;
use std::sync::Arc;

use tracing::level_filters::LevelFilter;
use tracing_subscriber::EnvFilter;

use thalweg_admin::loggers::{LogLevel, LoggerEdit, Loggers, ROOT};
use thalweg_runtime::Watched;

use super::arguments::LogFormat;
use super::has_colours;

/// The filter used if `RUST_LOG` is unset or invalid.
const DEFAULT: &str = "info";

/// Starts logging to standard error. Changes to the returned loggers take effect synchronously.
pub fn start(format: LogFormat) -> Arc<Watched<Loggers>> {
    let spec = std::env::var(EnvFilter::DEFAULT_ENV).ok();
    let spec = spec.filter(|spec| EnvFilter::builder().parse(spec).is_ok());
    let directives = Directives::read(spec.as_deref().unwrap_or(DEFAULT));
    let logs = tracing_subscriber::fmt()
        .with_env_filter(directives.filter(&directives.loggers))
        .with_writer(io::stderr)
        // With a broken pipe or a full disk, reporting the failed write would itself panic.
        .log_internal_errors(false);
    let loggers = directives.loggers.clone();
    match format {
        LogFormat::Text => {
            let logs = logs.with_ansi(has_colours(&io::stderr()));
            let logs = logs.with_filter_reloading();
            let handle = logs.reload_handle();
            logs.init();
            Arc::new(Watched::new(loggers, move |loggers| {
                log_reload_error(handle.reload(directives.filter(loggers)));
            }))
        }
        LogFormat::Json => {
            let logs = logs.json().with_filter_reloading();
            let handle = logs.reload_handle();
            logs.init();
            Arc::new(Watched::new(loggers, move |loggers| {
                log_reload_error(handle.reload(directives.filter(loggers)));
            }))
        }
    }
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

/// Parses `METADATA_VERSION`, `MODULE=LEVEL` or `MODULE` (trace level), replacing `::` with dots in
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
        Some(tracing::Level::ERROR) => LogLevel::Error,
        Some(tracing::Level::WARN) => LogLevel::Warn,
        Some(tracing::Level::INFO) => LogLevel::Info,
        Some(tracing::Level::DEBUG) => LogLevel::Debug,
        Some(tracing::Level::TRACE) => LogLevel::Trace,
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
        check(
            "info,thalweg::journal::recover=debug",
            LogLevel::Info,
            &[("thalweg.journal.recovery.recover", LogLevel::Debug)],
            "thalweg::journal::recovery::recover=debug,info",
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
