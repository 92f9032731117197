//! Checks that the documented broker keys match the tables in this module.

use crate::{BrokerKey, Update};

const BEGIN: &str = "<!-- broker configuration: begin -->\n";
const END: &str = "<!-- broker configuration: end -->";
/// Keys whose listed default applies only to a single node.
const BY_CLUSTER_SIZE: [&str; 2] = ["default.replication.factor", "min.insync.replicas"];

/// Returns the key's name with its marks, and with its short name if it has one.
fn label(key: &BrokerKey) -> String {
    let mut label = format!("`{}`", key.name);
    if matches!(key.update, Update::PerBroker | Update::ClusterWide) {
        label += "\\*";
    }
    if !key.is_kafkas() {
        label += "†";
    }
    if key.toml_name() != key.name.replace('.', "-") {
        label += &format!(" (`{}`)", key.toml_name());
    }
    label
}

fn default(key: &BrokerKey) -> String {
    match key.default {
        _ if BY_CLUSTER_SIZE.contains(&key.name) => "by cluster size".to_owned(),
        Some("9223372036854775807") if key.name.ends_with(".rate") => "no limit".to_owned(),
        Some("9223372036854775807") => "never".to_owned(),
        Some("") => "empty".to_owned(),
        Some(default) if default.len() > 40 => "Kafka's".to_owned(),
        Some(default) => format!("`{default}`"),
        None => "not set".to_owned(),
    }
}

/// Returns the tables of keys, and the list of the keys without effect.
fn sections() -> (&'static str, &'static str) {
    let page = include_str!("../../docs/configuration.md");
    let (_, rest) = page.split_once(BEGIN).expect("the first mark");
    let (keys, _) = rest.split_once(END).expect("the second mark");
    keys.split_once("### Keys without effect").expect("a list")
}

#[test]
fn the_manual_has_each_key_once_with_its_marks_and_default() {
    let mut missing: Vec<_> = BrokerKey::all().filter(|key| key.acts).collect();

    for row in sections().0.lines().filter(|it| it.starts_with("| `")) {
        let cells: Vec<&str> = row.trim_matches('|').split('|').map(str::trim).collect();
        let take = |name: &str| {
            let at = missing.iter().position(|key| label(key) == name);
            missing.remove(at.unwrap_or_else(|| panic!("{name} is unknown, mismarked or repeated")))
        };
        let keys: Vec<_> = cells[0].split(", ").map(take).collect();
        let defaults: Vec<_> = keys.iter().copied().map(default).collect();
        assert_eq!(cells[1], defaults.join(", "), "{row}");
        // Related keys share a row, which then has a text of its own.
        if let [key] = keys[..] {
            assert_eq!(cells[2], key.doc);
        }
    }

    let row = |key: &BrokerKey| format!("| {} | {} | {} |", label(key), default(key), key.doc);
    let rows: Vec<_> = missing.into_iter().map(row).collect();
    assert!(rows.is_empty(), "the manual lacks:\n{}", rows.join("\n"));
}

#[test]
fn the_manual_lists_the_keys_without_effect() {
    let listed: Vec<_> = sections().1.split('`').skip(1).step_by(2).collect();

    let idle = BrokerKey::all().filter(|key| !key.acts);

    assert_eq!(listed, idle.map(|key| key.name).collect::<Vec<_>>());
}
