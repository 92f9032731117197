//! Loggers, their levels, and validation of dynamic level changes (KIP-412). As in Kafka, changes
//! do not survive a restart.

use std::collections::{BTreeMap, BTreeSet};

use thalweg_base::Quoted;
use thalweg_wire::messages::incremental_alter_configs_request::{
    AlterConfigsResource, AlterableConfig,
};

use super::alteration::reject_duplicates;
use super::error::AdminError;
use super::placement::Site;

/// The name of the root logger, whose level all others inherit by default.
pub const ROOT: &str = "root";

/// The modules that log and their ancestors, sorted. Names use dots because `kafka-configs` rejects
/// colons. `tests/tidy` compares this list with the source.
pub const LOGGERS: &[&str] = &[
    "thalweg",
    "thalweg.cluster",
    "thalweg.cluster.quorum_log",
    "thalweg.console",
    "thalweg.journal",
    "thalweg.journal.cleaning",
    "thalweg.journal.cleaning.cleaner",
    "thalweg.journal.cleaning.split",
    "thalweg.journal.damage",
    "thalweg.journal.files",
    "thalweg.journal.files.next",
    "thalweg.journal.index",
    "thalweg.journal.index.rescan",
    "thalweg.journal.read",
    "thalweg.journal.read.reads",
    "thalweg.journal.recovery",
    "thalweg.journal.recovery.buffered",
    "thalweg.journal.recovery.numbering",
    "thalweg.journal.recovery.rebuild",
    "thalweg.journal.recovery.rebuild.checkpoints",
    "thalweg.journal.recovery.recover",
    "thalweg.journal.recovery.scan",
    "thalweg.journal.recovery.slots",
    "thalweg.journal.recovery.table",
    "thalweg.journal.sorting",
    "thalweg.journal.sorting.sorter",
    "thalweg.journal.write",
    "thalweg.journal.write.buffer",
    "thalweg.journal.write.device",
    "thalweg.journal.write.footer",
    "thalweg.peers",
    "thalweg.peers.dial",
    "thalweg.peers.discovery",
    "thalweg.peers.duplicates",
    "thalweg.peers.encryption",
    "thalweg.peers.handshake",
    "thalweg.peers.membership_log",
    "thalweg.replication",
    "thalweg.replication.follower",
    "thalweg.runtime",
    "thalweg.runtime.prefault",
    "thalweg.runtime.real",
    "thalweg.runtime.real.accept",
    "thalweg.runtime.real.bind",
    "thalweg.runtime.real.perform",
    "thalweg.runtime.real.run",
    "thalweg.runtime.real.socket_memory",
    "thalweg.runtime.real.stop",
    "thalweg.runtime.real.watchdog",
    "thalweg.server",
    "thalweg.server.bind",
    "thalweg.server.data_dir",
    "thalweg.server.doctor",
    "thalweg.server.doctor.address",
    "thalweg.server.logs",
    "thalweg.server.machine",
    "thalweg.server.machine.driver",
    "thalweg.server.peers",
    "thalweg.server.peers.join",
    "thalweg.server.security",
    "thalweg.server.security.audit",
    "thalweg.server.security.certificates",
    "thalweg.server.security.jwks",
    "thalweg.server.security.warnings",
    "thalweg.shard",
    "thalweg.shard.api",
    "thalweg.shard.api.configs",
    "thalweg.shard.api.configs.loggers",
    "thalweg.shard.api.security",
    "thalweg.shard.api.security.control",
    "thalweg.shard.api.security.memory",
    "thalweg.shard.api.shares",
    "thalweg.shard.api.shares.dead_letters",
    "thalweg.shard.api.topics",
    "thalweg.shard.api.topics.balancer",
    "thalweg.shard.api.topics.declared",
    "thalweg.shard.api.topics.memory",
    "thalweg.shard.boot",
    "thalweg.shard.changes",
    "thalweg.shard.changes.former_replicas",
    "thalweg.shard.changes.history",
    "thalweg.shard.clients",
    "thalweg.shard.clients.connections",
    "thalweg.shard.clients.listeners",
    "thalweg.shard.clients.migration",
    "thalweg.shard.cluster",
    "thalweg.shard.coordinator",
    "thalweg.shard.coordinator.loader",
    "thalweg.shard.disk_retention",
    "thalweg.shard.health",
    "thalweg.shard.listener_updates",
    "thalweg.shard.membership",
    "thalweg.shard.metadata",
    "thalweg.shard.metadata.topic_configs",
    "thalweg.shard.partitions",
    "thalweg.shard.partitions.compaction",
    "thalweg.shard.partitions.damage",
    "thalweg.shard.partitions.produce",
    "thalweg.shard.quorum",
    "thalweg.shard.shard_moves",
    "thalweg.shard.shard_moves.scheduler",
    "thalweg.shard.shard_moves.switch_count",
    "thalweg.shard.share_partitions",
    "thalweg.shard.share_partitions.dead_letters",
    "thalweg.shard.start",
    "thalweg.shard.stop",
    "thalweg.shard.tick",
    "thalweg.tier",
    "thalweg.tier.abandon",
    "thalweg.tier.loaded",
    "thalweg.tier.locate",
    "thalweg.tier.store",
    "thalweg.txn",
    "thalweg.txn.coordinator",
];

/// Former logger names with their current names. Former names keep working in `RUST_LOG` and in
/// `kafka-configs`, which only changes listed loggers. A logger that was split has a row per part,
/// and one that maps to itself if it still exists.
const RENAMED: &[(&str, &str)] = &[
    ("thalweg.cli.driver", "thalweg.server.machine.driver"),
    ("thalweg.journal.device", "thalweg.journal.write.device"),
    ("thalweg.journal.device", "thalweg.journal.write.footer"),
    ("thalweg.journal.device", "thalweg.journal.files.next"),
    (
        "thalweg.journal.numbering",
        "thalweg.journal.recovery.numbering",
    ),
    (
        "thalweg.journal.rebuild",
        "thalweg.journal.recovery.rebuild",
    ),
    (
        "thalweg.journal.recover",
        "thalweg.journal.recovery.recover",
    ),
    ("thalweg.journal.rescan", "thalweg.journal.index.rescan"),
    ("thalweg.journal.scan", "thalweg.journal.recovery.scan"),
    ("thalweg.journal.split", "thalweg.journal.cleaning.split"),
    (
        "thalweg.journal.superblock",
        "thalweg.journal.recovery.slots",
    ),
    ("thalweg.journal.turn", "thalweg.journal.files.next"),
    ("thalweg.journal.turn", "thalweg.journal.write.device"),
    ("thalweg.runtime.fresh", "thalweg.runtime.prefault"),
    (
        "thalweg.shard.api.shares.letters",
        "thalweg.shard.api.shares.dead_letters",
    ),
    (
        "thalweg.shard.api.loggers",
        "thalweg.shard.api.configs.loggers",
    ),
    (
        "thalweg.shard.connections",
        "thalweg.shard.clients.connections",
    ),
    (
        "thalweg.shard.coordinator.groups",
        "thalweg.shard.coordinator.loader",
    ),
    (
        "thalweg.shard.coordinator.loading",
        "thalweg.shard.coordinator.loader",
    ),
    ("thalweg.shard.damage", "thalweg.shard.partitions.damage"),
    ("thalweg.shard.listeners", "thalweg.shard.clients.listeners"),
    ("thalweg.shard.metadata", "thalweg.shard.metadata"),
    ("thalweg.shard.metadata", "thalweg.shard.start"),
    (
        "thalweg.shard.metadata.uncompacted",
        "thalweg.shard.partitions.compaction",
    ),
    ("thalweg.shard.migration", "thalweg.shard.clients.migration"),
    ("thalweg.shard.owner", "thalweg.shard.partitions"),
    (
        "thalweg.shard.owner.produce",
        "thalweg.shard.partitions.produce",
    ),
    ("thalweg.shard.peers.claim", "thalweg.peers.duplicates"),
    (
        "thalweg.shard.peers.comings",
        "thalweg.peers.membership_log",
    ),
    ("thalweg.shard.peers.events", "thalweg.peers.membership_log"),
    ("thalweg.shard.peers.greeting", "thalweg.peers.handshake"),
    ("thalweg.shard.tidings", "thalweg.shard.membership"),
    (
        "thalweg.shard.topic_configs",
        "thalweg.shard.metadata.topic_configs",
    ),
    (
        "thalweg.shard.uncompacted",
        "thalweg.shard.partitions.compaction",
    ),
];

/// Module trees that have moved to another crate: the former prefix of their loggers, and the
/// current one. A former name or ancestor still sets the level. `RENAMED` has precedence.
const MOVED: &[(&str, &str)] = &[
    ("thalweg.cli", "thalweg.server"),
    ("thalweg.shard.peers", "thalweg.peers"),
];

/// The logger names of all releases, one per line.
const RELEASED: &str = include_str!("loggers_released.txt");

/// Resolves a possibly outdated logger name to its current names.
fn current_names(name: &str) -> Vec<&str> {
    let renamed = RENAMED.iter().filter(|(old, _)| *old == name);
    let mut names: Vec<&str> = renamed.map(|(_, today)| *today).collect();
    if names.is_empty() {
        let is_current = |logger: &&str| *logger == name || has_moved_to(name, logger);
        names.extend(LOGGERS.iter().copied().filter(is_current));
    }
    if names.is_empty() {
        names.push(name);
    }
    names
}

fn has_moved_to(name: &str, logger: &str) -> bool {
    MOVED.iter().any(|(old, today)| {
        name.starts_with(old) && name.strip_prefix(old) == logger.strip_prefix(today)
    })
}

/// A log level, named as in Kafka. Each level includes the more severe ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum LogLevel {
    /// No logging. Allowed in `RUST_LOG`, but cannot be set dynamically.
    Off,
    /// Fatal errors only. The broker logs nothing at this level, so it disables logging.
    Fatal,
    Error,
    Warn,
    #[default]
    Info,
    Debug,
    Trace,
}

impl LogLevel {
    /// The levels that can be set dynamically (`LogLevelConfig`), in Kafka's order.
    const VALID: [Self; 6] = [
        Self::Debug,
        Self::Error,
        Self::Fatal,
        Self::Info,
        Self::Trace,
        Self::Warn,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Self::Off => "OFF",
            Self::Fatal => "FATAL",
            Self::Error => "ERROR",
            Self::Warn => "WARN",
            Self::Info => "INFO",
            Self::Debug => "DEBUG",
            Self::Trace => "TRACE",
        }
    }
}

/// All loggers and their levels.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Loggers {
    root: LogLevel,
    /// The level of each non-root logger, or `None` if it inherits its parent's.
    levels: BTreeMap<String, Option<LogLevel>>,
}

/// A change of one logger's level. A `level` of `None` restores inheritance from the parent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LoggerEdit {
    pub name: String,
    pub level: Option<LogLevel>,
}

impl Default for Loggers {
    fn default() -> Self {
        Self::new(LogLevel::default())
    }
}

impl Loggers {
    /// Creates the broker's loggers, all inheriting the `root` level.
    pub fn new(root: LogLevel) -> Self {
        let levels = LOGGERS.iter().map(|name| ((*name).to_owned(), None));
        Self {
            root,
            levels: levels.collect(),
        }
    }

    /// Sets a level, adding the logger if it is unknown.
    pub fn change(&mut self, edit: LoggerEdit) {
        match (edit.name == ROOT, edit.level) {
            (true, Some(level)) => self.root = level,
            (true, None) => {}
            (false, level) => {
                for name in current_names(&edit.name) {
                    self.levels.insert(name.to_owned(), level);
                }
            }
        }
    }

    pub fn root(&self) -> LogLevel {
        self.root
    }

    /// Returns the non-root loggers that have an explicit level, sorted by name. A moved tree
    /// without one counts as having that of its former ancestors.
    pub fn set(&self) -> impl Iterator<Item = (&str, LogLevel)> {
        self.levels.iter().filter_map(|(name, level)| {
            let level = level.or_else(|| self.level_of_former_ancestor(name))?;
            Some((name.as_str(), level))
        })
    }

    fn level_of_former_ancestor(&self, name: &str) -> Option<LogLevel> {
        let (old, _) = MOVED.iter().find(|(_, today)| *today == name)?;
        let is_former = |other: &str| old.starts_with(other) && !name.starts_with(other);
        // The nearest ancestor sorts last.
        let mut loggers = self.levels.iter().rev();
        loggers.find_map(|(other, level)| level.filter(|_| is_former(other)))
    }

    /// Returns every logger with its effective level, sorted, including the root and former names.
    pub fn all(&self) -> impl Iterator<Item = (&str, LogLevel)> {
        let names = self.levels.keys().map(String::as_str);
        let renamed = RENAMED.iter().map(|(old, _)| *old).chain(RELEASED.lines());
        let names: BTreeSet<&str> = names.chain(renamed).chain([ROOT]).collect();
        let level = |name| self.effective_level(current_names(name)[0]);
        names.into_iter().map(move |name| (name, level(name)))
    }

    /// Returns the logger's explicit level, or else its nearest ancestor's. As in `RUST_LOG`, any
    /// name prefix is an ancestor.
    fn effective_level(&self, name: &str) -> LogLevel {
        let ancestors = self.set().filter(|(other, _)| name.starts_with(other));
        let nearest = ancestors.max_by_key(|(other, _)| other.len());
        nearest.map_or(self.root, |(_, level)| level)
    }

    fn is_known(&self, name: &str) -> bool {
        name == ROOT
            || current_names(name)
                .iter()
                .all(|name| self.levels.contains_key(*name))
    }
}

/// Validates an IncrementalAlterConfigs request for this node's loggers and returns the edits.
/// Checks, error codes and their order match Kafka's `RuntimeLoggerManager`.
pub fn logger_edits(
    resource: &AlterConfigsResource,
    site: Site<'_>,
    loggers: &Loggers,
) -> Result<Vec<LoggerEdit>, AdminError> {
    reject_duplicates(resource.configs.iter().map(|config| &config.name))?;
    let delete = 1;
    let mut configs = resource.configs.iter();
    if let Some(empty) = configs.find(|one| one.value.is_none() && one.config_operation != delete) {
        let message = format!("Null value not supported for : {}", Quoted(&empty.name));
        return Err(AdminError::Request(message));
    }
    site.broker(&resource.resource_name)?;
    let edits = resource.configs.iter().map(|one| edit(one, loggers));
    edits.collect()
}

fn edit(config: &AlterableConfig, loggers: &Loggers) -> Result<LoggerEdit, AdminError> {
    let name = config.name.to_string();
    let not_allowed = |what: &str| {
        let message = format!("{what} is not allowed for the BROKER_LOGGER resource");
        Err(AdminError::Request(message))
    };
    let level = match config.config_operation {
        0 | 1 if !loggers.is_known(&name) => {
            let message = format!("Logger {} does not exist!", Quoted(&name));
            return Err(AdminError::Config(message));
        }
        0 => Some(read_level(
            &name,
            config.value.as_deref().unwrap_or_default(),
        )?),
        1 if name == ROOT => {
            let message = "Removing the log level of the root logger is not allowed";
            return Err(AdminError::Request(message.to_owned()));
        }
        1 => None,
        2 => return not_allowed("APPEND operation"),
        3 => return not_allowed("SUBTRACT operation"),
        other => return not_allowed(&format!("Unknown operation type {other}")),
    };
    Ok(LoggerEdit { name, level })
}

fn read_level(name: &str, value: &str) -> Result<LogLevel, AdminError> {
    let mut valid = LogLevel::VALID.into_iter();
    valid.find(|level| level.name() == value).ok_or_else(|| {
        let valid = LogLevel::VALID.map(LogLevel::name).join(", ");
        AdminError::Config(format!(
            "Cannot set the log level of {name} to {} as it is not a supported log level. \
             Valid log levels are {valid}",
            Quoted(value)
        ))
    })
}

#[cfg(test)]
mod tests;
