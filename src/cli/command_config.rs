//! `--command-config FILE`: the client properties with which commands use TLS and SASL.
//!
//! The flag is added when the command line is parsed, so the public `Broker` has no field for it.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use clap::{Arg, ArgMatches};

use super::{Failure, paths};
use thalweg_client::properties::ClientProperties;
use thalweg_client::{ClientSecurity, Connector};

pub(super) const FLAG: &str = "command-config";
/// The environment variable that replaces the flag.
pub const VARIABLE: &str = "THALWEG_COMMAND_CONFIG";

/// The ACLs that each command needs. The first row whose name starts the command's applies.
const NEEDS: &[(&str, &str)] = &[
    ("produce", "Write on the topic, and Create if it is new"),
    ("consume", "Read on the topic, and on the group if any"),
    ("topic create", "Create on the topic"),
    ("topic alter", "Alter and AlterConfigs on the topic"),
    (
        "topic replicate",
        "Describe on the topic, and Alter on the cluster",
    ),
    ("topic delete", "Delete on the topic"),
    ("topic", "Describe on the topic"),
    (
        "config describe",
        "DescribeConfigs on the topic, or on the cluster for a broker",
    ),
    (
        "config",
        "AlterConfigs on the topic, or on the cluster for a broker",
    ),
    ("group reset-offsets", "Read on the group and its topics"),
    ("group delete", "Delete on the group"),
    ("group", "Describe on the group and its topics"),
    ("transaction abort", "Write on the transactional id"),
    ("transaction", "Describe on the transactional id"),
    ("cluster verify", "Read and DescribeConfigs on the topics"),
    (
        "cluster elect",
        "Describe on the topics, and Alter on the cluster",
    ),
    (
        "cluster balance",
        "Describe on the cluster; Alter for --wait, and AlterConfigs for --on and --off",
    ),
    (
        "cluster remove-node",
        "Describe and Alter on the cluster, and Describe on all topics",
    ),
    (
        "cluster",
        "Describe on the cluster, and Describe and DescribeConfigs on all topics",
    ),
    (
        "tier",
        "Create, Read and AlterConfigs on the topic, and ClusterAction on the cluster",
    ),
    ("user list", "Describe on the cluster"),
    ("user", "Alter on the cluster"),
    ("acl list", "Describe on the cluster"),
    ("acl explain", "Describe on the cluster"),
    ("acl", "Alter on the cluster"),
];

/// What a command line says about the command's connections.
#[derive(Debug)]
pub(super) struct CommandConfig {
    /// The file's settings, or why it is invalid. It is read only once, because it may be a pipe.
    file: Option<Result<ClientProperties, String>>,
    /// The subcommands, such as `topic create`.
    command: String,
}

impl CommandConfig {
    pub(super) fn of(mut matches: &ArgMatches) -> Self {
        let mut names = Vec::new();
        while let Some((name, below)) = matches.subcommand() {
            names.push(name);
            matches = below;
        }
        let file = matches.try_get_one::<PathBuf>(FLAG).ok().flatten();
        Self {
            file: (file.filter(|it| !it.as_os_str().is_empty()))
                .map(|it| ClientProperties::read(it)),
            command: names.join(" "),
        }
    }

    /// Returns the file's value of `key`.
    pub(super) fn property(&self, key: &str) -> Option<String> {
        let properties = self.file.as_ref()?.as_ref().ok()?;
        properties.value(key)
    }

    /// Returns the identity of the command's connections.
    pub(super) fn connector(self) -> Result<Connector, Failure> {
        let file = self.file.transpose().map_err(Failure::config)?;
        let mut connector = Connector::new(file.map(|it| it.security).unwrap_or_default());
        let needs = NEEDS.iter().find(|it| self.command.starts_with(it.0));
        connector.needed_acls = needs.map(|it| it.1);
        connector.notify = super::hint;
        Ok(connector)
    }
}

/// Adds the flag to `command` and to those of its subcommands that connect to a broker or log in at
/// its console.
pub(super) fn add_flag(command: clap::Command) -> clap::Command {
    let is_server = |flag: &Arg| {
        flag.get_long() == Some("bootstrap-server")
            || flag.get_long() == Some("allow-plaintext-login")
    };
    if command.get_name() != "doctor" && !command.get_arguments().any(is_server) {
        return command.mut_subcommands(add_flag);
    }
    let flag = Arg::new(FLAG).long(FLAG).value_name("FILE");
    let flag = flag.env(VARIABLE).hide_env_values(true);
    // An empty variable means that there is no file, but the parser of paths refuses it.
    let parse = |text: &str| paths::expand(text.trim());
    let help = "Client properties for TLS and SASL, as for Kafka's tools or librdkafka";
    command.arg(flag.value_parser(parse).help(help))
}

/// Replaces the default of `--bootstrap-server` in `command` and its subcommands.
pub(super) fn with_default_servers(command: clap::Command, servers: &'static str) -> clap::Command {
    let replace = |flag: Arg| match (flag.get_long(), flag.get_default_values()) {
        (Some("bootstrap-server"), [_]) => flag.default_value(servers),
        _ => flag,
    };
    (command.mut_args(replace)).mut_subcommands(|it| with_default_servers(it, servers))
}

/// Reads the security settings from a file of client properties, and ignores its other keys.
///
/// # Errors
/// The file or a file that it names is unreadable, or a property is invalid. The message contains
/// no secret.
pub fn read(path: &Path) -> Result<Arc<ClientSecurity>, Failure> {
    Ok(ClientProperties::read(path)
        .map_err(Failure::config)?
        .security)
}
