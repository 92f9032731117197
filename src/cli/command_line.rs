//! The whole command line: the public `Arguments`, and the flags that they have no field for.

use std::ffi::OsString;

use clap::{CommandFactory, Error, FromArgMatches};

use super::arguments::{Arguments, Command};
use super::command_config::{self, CommandConfig};
use super::consume::decoding;
use super::durability;
use super::serve::console_flags;

/// A parsed command line.
#[derive(Debug)]
pub(super) struct CommandLine {
    pub command: Command,
    pub config: CommandConfig,
    pub decoding: decoding::Flags,
}

/// Returns the definition of `Arguments` with `--command-config`, `topic create --durability`,
/// the flags for decoding and the console's flags.
pub(super) fn definition() -> clap::Command {
    let command = command_config::add_flag(Arguments::command());
    let command = decoding::add_flags(command);
    console_flags::add(durability::add_flag(command))
}

/// Parses a command line. The client properties may supply the default bootstrap servers.
pub(super) fn parse(args: &[OsString]) -> Result<CommandLine, Error> {
    let mut matches = definition().try_get_matches_from(args)?;
    let config = CommandConfig::of(&matches);
    let servers = config.property("bootstrap.servers");
    if let Some(servers) = servers.filter(|it| !it.is_empty()) {
        // clap wants a static default, and a process parses one command line.
        let command = command_config::with_default_servers(definition(), servers.leak());
        matches = command.try_get_matches_from(args)?;
    }
    let mut command = Arguments::from_arg_matches(&matches)?.command;
    durability::expand(&matches, &mut command)?;
    console_flags::expand(&matches, &mut command);
    Ok(CommandLine {
        command,
        config,
        decoding: decoding::Flags::of(&matches),
    })
}
