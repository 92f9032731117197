//! Hints for unknown subcommands: the equivalents of the commands of Redpanda's `rpk`.

use clap::Error;
use clap::error::{ContextKind, ContextValue};

/// Commands of rpk, and what does the same here. The first match counts.
#[rustfmt::skip]
pub(super) const RPK_COMMANDS: &[(&[&str], &str)] = &[
    (&["topic consume"], "thalweg consume TOPIC --from-beginning"),
    (&["topic produce"], "thalweg produce TOPIC"),
    (&["topic ls"], "thalweg topic list"),
    (&["topic add-partitions"], "thalweg topic alter NAME --partitions TOTAL"),
    (&["topic alter-config"], "thalweg topic alter NAME --config KEY=VALUE"),
    (&["topic info", "topic describe-storage", "cluster logdirs"], "thalweg topic describe"),
    (&["topic analyze"], "thalweg top --only topics"),
    (&["topic trim-prefix", "topic trim"], "kafka-delete-records.sh"),
    (&["group ls"], "thalweg group list"),
    (&["group seek"], "thalweg group reset-offsets GROUP"),
    (&["group offset-delete"], "kafka-consumer-groups.sh --delete-offsets"),
    (&["cluster health", "cluster info", "cluster metadata"], "thalweg cluster status"),
    (&["cluster config set", "cluster config edit"], "thalweg config set --all-brokers KEY=VALUE"),
    (&["cluster config"], "thalweg config describe --broker-id ID --all"),
    (&["cluster partitions list"], "thalweg topic describe"),
    (&["cluster partitions move"], "kafka-reassign-partitions.sh"),
    (&["cluster partitions move-status"], "thalweg cluster status"),
    (&["cluster partitions balance"], "thalweg cluster balance"),
    (&["cluster partitions balancer-status"], "thalweg cluster balance"),
    (&["cluster txn describe"], "thalweg transaction describe TRANSACTIONAL_ID"),
    (&["cluster txn"], "thalweg transaction list"),
    (&["cluster quotas"], "kafka-configs.sh --entity-type clients"),
    (&["cluster self-test", "redpanda check", "iotune"], "thalweg doctor"),
    (&["redpanda admin brokers decommission"], "thalweg cluster remove-node NODE"),
    (&["redpanda admin brokers list"], "thalweg cluster status"),
    (&["redpanda start", "start"], "thalweg serve"),
    (&["container start"], "thalweg serve --dev"),
    (&["security user create", "acl user create", "user create"], "thalweg user add NAME"),
    (&["security user update", "acl user update", "user update"], "thalweg user add NAME"),
    (&["security user delete", "acl user delete", "user delete"], "thalweg user remove NAME"),
    (&["security user", "acl user"], "thalweg user list"),
    (&["security acl create", "acl create"], "thalweg acl grant"),
    (&["security acl delete", "acl delete"], "thalweg acl revoke"),
    (&["security acl"], "thalweg acl list"),
    (&["generate grafana-dashboard"], "thalweg metrics dashboard"),
    (&["generate shell-completion"], "thalweg completions SHELL"),
    (&["profile"], "--command-config FILE"),
    (&["version"], "thalweg --version"),
];

/// Subcommands that can lose data, or cannot be undone.
const DESTRUCTIVE: [&str; 6] = [
    "abort",
    "delete",
    "elect",
    "recover",
    "remove",
    "remove-node",
];
/// A word that shares this many first letters with a destructive subcommand is a typo of it.
const TYPO_PREFIX_CHARS: usize = 3;

/// Returns the equivalent of the rpk command with which `words` begin.
pub(super) fn equivalent_of(words: &[&str]) -> Option<&'static str> {
    let mut entries = RPK_COMMANDS.iter();
    let entry = entries.find(|(theirs, _)| theirs.iter().any(|it| starts_with(words, it)));
    entry.map(|(_, ours)| *ours)
}

/// Compares whole words, since `top` is a prefix of `topic`.
pub(super) fn starts_with(words: &[&str], command: &str) -> bool {
    words.starts_with(&Vec::from_iter(command.split_whitespace()))
}

/// Removes the destructive subcommands from clap's suggestions, unless `typed` is a typo of one.
/// By clap's measure, `health` resembles `elect`.
pub(super) fn without_destructive_guesses(mut error: Error, typed: &str) -> Error {
    if let Some(ContextValue::Strings(mut names)) = error.remove(ContextKind::SuggestedSubcommand) {
        names.retain(|it| {
            !DESTRUCTIVE.contains(&it.as_str()) || typed.starts_with(&it[..TYPO_PREFIX_CHARS])
        });
        if !names.is_empty() {
            error.insert(
                ContextKind::SuggestedSubcommand,
                ContextValue::Strings(names),
            );
        }
    }
    error
}
