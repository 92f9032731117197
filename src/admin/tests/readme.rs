//! Checks that the documented table of config keys matches the tables in this module.

use crate::{BrokerKey, Update};

const BEGIN: &str = "<!-- broker configuration: begin -->\n";
const END: &str = "<!-- broker configuration: end -->";
/// Keys whose listed default applies only to a single node.
const BY_CLUSTER_SIZE: [&str; 2] = ["default.replication.factor", "min.insync.replicas"];

fn table() -> String {
    let mut lines = vec![
        "| TOML | Kafka's name | default | meaning |".to_owned(),
        "|---|---|---|---|".to_owned(),
    ];
    for key in BrokerKey::all().filter(|key| key.acts) {
        let kafkas = if key.is_kafkas() {
            format!("`{}`", key.name)
        } else {
            String::new()
        };
        let default = key.default.filter(|default| !default.is_empty());
        let default = match (default, key.default.is_some()) {
            _ if BY_CLUSTER_SIZE.contains(&key.name) => "by cluster size".to_owned(),
            (Some("9223372036854775807"), _) if key.name.ends_with(".rate") => {
                "no limit".to_owned()
            }
            (Some("9223372036854775807"), _) => "never".to_owned(),
            (Some(default), _) if default.len() > 40 => "Kafka's".to_owned(),
            (Some(default), _) => format!("`{default}`"),
            (None, true) => "empty".to_owned(),
            (None, false) => "not set".to_owned(),
        };
        let dynamic = match key.update {
            Update::PerBroker | Update::ClusterWide => " *",
            Update::ReadOnly => "",
        };
        let (toml, doc) = (key.toml_name(), key.doc);
        lines.push(format!(
            "| `{toml}` | {kafkas}{dynamic} | {default} | {doc} |"
        ));
    }
    let idle = BrokerKey::all().filter(|key| !key.acts);
    let idle: Vec<String> = idle.map(|key| format!("`{}`", key.name)).collect();
    lines.push(String::new());
    lines.push(format!(
        "Accepted and shown, without effect: {}.",
        idle.join(", ")
    ));
    lines.join("\n") + "\n"
}

#[test]
fn the_readmes_configuration_table_equals_the_keys() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/configuration.md");
    let readme = std::fs::read_to_string(path).expect("a page of the manual");
    let (_, rest) = readme.split_once(BEGIN).expect("the table's begin");
    let (found, _) = rest.split_once(END).expect("the table's end");

    let wanted = table();

    let same = found == wanted;
    assert!(
        same,
        "the table in configuration.md should be, between its marks:\n{wanted}"
    );
}
