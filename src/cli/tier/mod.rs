//! `thalweg tier`: reads the bucket of tiered storage without a broker's metadata.
//!
//! `catalog` finds topics and resolves their listings, `reader` verifies a partition's objects and
//! splits them into batches, and `restore` and `copy` append those to a new topic. `abandon` only
//! asks the brokers.

mod abandon;
mod catalog;
mod copy;
mod list;
mod reader;
mod restore;

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand};

use super::arguments::{Broker, Output};
use super::{Failure, paths};
use abandon::Abandon;
use catalog::Catalog;
use thalweg_admin::tier_table::STORE_URL;
use thalweg_client::Connector;
use thalweg_server::doctor::config::ConfigFile;
use thalweg_server::settings::tiering;
use thalweg_server::values::byte_count::parse_setting;
use thalweg_server::values::duration::parse_duration;

#[derive(Clone, Debug, Subcommand)]
#[non_exhaustive]
pub enum Tier {
    /// List the topics in a bucket, or the partitions of one. Needs no broker.
    #[command(
        after_help = "Examples:\n  thalweg tier list --url s3://bucket/prefix\n  \
        thalweg tier list orders --config server.properties"
    )]
    List(List),
    /// Copy a topic from a bucket into a new topic, at the same offsets. The bucket is only read.
    ///
    /// Records that had not left the disks are not in the bucket. The new topic keeps its records
    /// for ever, unless --topic-config says otherwise, and takes producers once it is complete. An
    /// interrupted restore continues when it is run again. Exits with 1 if offsets are missing or
    /// damaged, unless --skip-missing is given.
    #[command(after_help = "Example:\n  thalweg tier restore orders --url s3://bucket/prefix")]
    Restore(Restore),
    /// Give up the records on which a topic and its bucket disagree. Without --execute, only shows
    /// them.
    ///
    /// 'thalweg cluster status' says when this is needed. Needs Delete on the topic.
    #[command(after_help = "Example:\n  thalweg tier abandon orders --conflicting")]
    Abandon(Abandon),
}

/// Flags of `tier list`.
#[derive(Args, Clone, Debug)]
#[non_exhaustive]
pub struct List {
    /// A topic's name or tier id, to list its partitions.
    pub topic: Option<String>,
    #[command(flatten)]
    pub source: Source,
    /// Output format.
    #[arg(long, value_enum, value_name = "FORMAT", default_value = "text")]
    pub output: Output,
}

/// Flags of `tier restore`.
#[derive(Args, Clone, Debug)]
#[non_exhaustive]
pub struct Restore {
    /// The topic's name or tier id, as 'list' shows them.
    pub topic: String,
    /// Name of the new topic [default: the name in the bucket].
    #[arg(long, value_name = "TOPIC")]
    pub to: Option<String>,
    #[command(flatten)]
    pub source: Source,
    /// Number of partitions, if the last ones have no objects [default: as in the bucket].
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i32).range(1..))]
    pub partitions: Option<i32>,
    /// Number of replicas per partition [default: the broker's default].
    #[arg(long, value_name = "R", value_parser = clap::value_parser!(i16).range(1..))]
    pub replication_factor: Option<i16>,
    /// A config of the new topic, such as remote.storage.enable=true; may be repeated.
    #[arg(long = "topic-config", value_name = "KEY=VALUE", value_parser = parse_setting)]
    pub configs: Vec<(String, String)>,
    /// Leave out offsets that are missing or damaged in the bucket, and list them.
    #[arg(long)]
    pub skip_missing: bool,
    /// How long to retry without progress while the cluster or the store fails.
    #[arg(long, value_name = "DURATION", default_value = "60s", value_parser = parse_duration)]
    pub timeout: Duration,
    #[command(flatten)]
    pub broker: Broker,
}

/// The flags that select a bucket and its objects.
#[derive(Args, Clone, Debug)]
#[non_exhaustive]
pub struct Source {
    /// The bucket, as in remote.log.storage.url. The provider's environment variables apply.
    #[arg(long, value_name = "URL")]
    pub url: Option<String>,
    /// A broker's configuration file, for its keys remote.log.storage.*. Flags override it.
    #[arg(long, value_name = "FILE", value_parser = paths::parser())]
    pub config: Option<PathBuf>,
    /// Read those keys from environment variables, as 'serve --config-from-env' does.
    #[arg(long)]
    pub config_from_env: bool,
    /// Set such a key, for example remote.log.storage.option.endpoint=URL; may be repeated.
    #[arg(long = "override", value_name = "KEY=VALUE", value_parser = parse_setting)]
    pub overrides: Vec<(String, String)>,
    /// Ignore the objects of later generations. Each new leader of a partition starts one.
    #[arg(long, value_name = "N")]
    pub generation: Option<u32>,
}

pub fn run(command: &Tier, connector: &Connector) -> Result<u8, Failure> {
    match command {
        Tier::List(options) => list::run(options, &options.source.open()?),
        Tier::Restore(options) => restore::run(options, &options.source.open()?, connector),
        Tier::Abandon(options) => abandon::run(options, connector),
    }
    .map(|()| 0)
}

impl Source {
    fn open(&self) -> Result<Catalog, Failure> {
        let mut overrides = self.overrides.clone();
        overrides.extend(self.url.clone().map(|url| (STORE_URL.to_owned(), url)));
        let mut file = ConfigFile::read(self.config.as_deref())?;
        file.amend(self.config_from_env, &overrides)?;
        let bucket = tiering::open_bucket(&file.broker)?.ok_or_else(|| {
            Failure::usage(format!("give --url, or a --config that sets {STORE_URL}"))
        })?;
        let url = tiering::url(&file.broker).unwrap_or_default();
        Catalog::new(bucket, url, self.generation)
    }
}
