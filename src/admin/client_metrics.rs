//! Client metrics subscription configs (KIP-714). They cannot be set and report Kafka's defaults.

use thalweg_log::ConfigKind;

use super::description::{Described, Source};

/// The name, type and default of each key, sorted by name.
const KEYS: &[(&str, ConfigKind, &str)] = &[
    ("interval.ms", ConfigKind::Int, "300000"),
    ("match", ConfigKind::List, ""),
    ("metrics", ConfigKind::List, ""),
];

/// Describes the keys in `wanted`, or all keys if it is `None`, with their defaults.
pub fn describe_client_metrics<'a>(
    wanted: Option<&'a [&'a str]>,
) -> impl Iterator<Item = Described> + 'a {
    let keys = KEYS.iter();
    let keys = keys.filter(move |(name, ..)| wanted.is_none_or(|names| names.contains(name)));
    keys.map(|(name, kind, default)| Described {
        name: (*name).into(),
        value: Some((*default).to_owned()),
        source: Source::Default,
        kind: *kind,
        read_only: false,
        doc: "Which clients would push which metrics how often; this broker receives none.",
        synonyms: Vec::new(),
    })
}
