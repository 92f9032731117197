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
    "thalweg.server.startup",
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
    "thalweg.shard.health.slow_nodes",
    "thalweg.shard.health.storage",
    "thalweg.shard.listener_updates",
    "thalweg.shard.membership",
    "thalweg.shard.metadata",
    "thalweg.shard.metadata.topic_configs",
    "thalweg.shard.partitions",
    "thalweg.shard.partitions.compaction",
    "thalweg.shard.partitions.damage",
    "thalweg.shard.partitions.produce",
    "thalweg.shard.quorum",
    "thalweg.shard.safeguards",
    "thalweg.shard.shard_moves",
    "thalweg.shard.shard_moves.scheduler",
    "thalweg.shard.shard_moves.switch_count",
    "thalweg.shard.share_partitions",
    "thalweg.shard.share_partitions.copies",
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
            (false, level) => drop(self.levels.insert(edit.name, level)),
        }
    }

    pub fn root(&self) -> LogLevel {
        self.root
    }

    /// Returns the non-root loggers that have an explicit level, sorted by name.
    pub fn set(&self) -> impl Iterator<Item = (&str, LogLevel)> {
        (self.levels.iter()).filter_map(|(name, level)| Some((name.as_str(), (*level)?)))
    }

    /// Returns every logger with its effective level, sorted, including the root.
    pub fn all(&self) -> impl Iterator<Item = (&str, LogLevel)> {
        let names = self.levels.keys().map(String::as_str);
        let names: BTreeSet<&str> = names.chain([ROOT]).collect();
        (names.into_iter()).map(|name| (name, self.effective_level(name)))
    }

    /// Returns the logger's explicit level, or else its nearest ancestor's. As in `RUST_LOG`, any
    /// name prefix is an ancestor.
    fn effective_level(&self, name: &str) -> LogLevel {
        let ancestors = self.set().filter(|(other, _)| name.starts_with(other));
        let nearest = ancestors.max_by_key(|(other, _)| other.len());
        nearest.map_or(self.root, |(_, level)| level)
    }

    fn is_known(&self, name: &str) -> bool {
        name == ROOT || self.levels.contains_key(name)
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
