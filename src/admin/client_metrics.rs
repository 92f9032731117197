//! Client metrics subscription configs (KIP-714). They cannot be set and report Kafka's defaults.

use thalweg_log::ConfigKind;

use super::description::Described;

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
    let doc = "Which clients would push which metrics how often; this broker receives none.";
    keys.map(move |&(name, kind, default)| Described {
        value: Some(default.to_owned()),
        ..Described::new(name, kind, doc, Vec::new())
    })
}
