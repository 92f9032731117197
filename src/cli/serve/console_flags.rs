//! The flags of `serve` for the console and tiered storage. Each sets the config key of its name.
//!
//! They are added when the command line is parsed, so the public `Serve` has no fields for them.

use clap::{Arg, ArgAction, ArgMatches};

use crate::arguments::Command;

/// Each flag, with the name of its value if it takes one, and its help.
const FLAGS: [(&str, Option<&str>, &str); 7] = [
    (
        "console",
        Some("HOST:PORT"),
        "Address of the web console and its API, or off [default: localhost:9592, or another port \
         if that is taken]",
    ),
    (
        "console-read-only",
        None,
        "Forbid all changes through the console",
    ),
    (
        "console-hosts",
        Some("NAME,..."),
        "Further host names by which browsers may reach the console",
    ),
    (
        "console-allow-remote",
        None,
        "Allow the console on a non-local address although it lacks TLS or a login",
    ),
    (
        "console-schema-registry-url",
        Some("URL"),
        "Schema registry with which the console decodes Avro, Protobuf and JSON Schema records",
    ),
    (
        "metrics-login",
        None,
        "Require a user with Describe on the cluster for /metrics and /slowest",
    ),
    (
        "remote-log-storage-url",
        Some("URL"),
        "Bucket for the old records of topics with remote.storage.enable=true: s3://BUCKET/PREFIX, \
         gs://..., az://..., or file:///DIRECTORY for a trial",
    ),
];

pub(crate) fn add(command: clap::Command) -> clap::Command {
    let flags = FLAGS.map(|(name, value, help)| {
        let flag = Arg::new(name).long(name).help(help);
        match value {
            Some(value) => flag.value_name(value),
            None => flag.action(ArgAction::SetTrue),
        }
    });
    command.mut_subcommand("serve", |serve| serve.args(flags))
}

/// Appends the flags that were given to the overrides of `serve`, where the last value counts.
pub(crate) fn expand(matches: &ArgMatches, command: &mut Command) {
    let (Command::Serve(serve), Some(matches)) = (command, matches.subcommand_matches("serve"))
    else {
        return;
    };
    for (name, value, _) in FLAGS {
        let given = match value {
            Some(_) => matches.get_one::<String>(name).cloned(),
            None => matches.get_flag(name).then(|| "true".to_owned()),
        };
        (serve.overrides).extend(given.map(|it| (name.replace('-', "."), it)));
    }
}
