//! Retention by the size of the disk: each node's mark, and the age of the records that fit below
//! it. Only each node knows its own.

use std::fmt;

use jiff::SignedDuration;
use serde::{Deserialize, Serialize};

use super::Status;
use crate::Client;
use thalweg_base::table::Table;
use thalweg_wire::codes::DISK_RETENTION;

/// The report of a node on which `log.retention.disk.percent` is set.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct DiskRetention {
    percent: u8,
    /// `None` while the node has no records from which to estimate it.
    age_ms: Option<i64>,
    /// Whether the node has been above its mark within the last minute.
    is_deleting: bool,
}

/// Returns the report of the client's node, or `None` if it has no mark or does not answer.
pub(super) fn query(client: &mut Client) -> Option<DiskRetention> {
    let response = client.describe_cluster(&[DISK_RETENTION]).ok()?;
    serde_json::from_slice(response.unknown_tagged_fields.get(&DISK_RETENTION)?).ok()
}

impl Status {
    pub(super) fn write_disk_retention(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.nodes.values().all(|it| it.disk_retention.is_none()) {
            return Ok(());
        }
        let mut table = Table::new(&["node", "disk mark", "age that fits", "deleting"]);
        for node in self.nodes.values() {
            let Some(report) = node.disk_retention else {
                continue;
            };
            let age = report
                .age_ms
                .map(|ms| SignedDuration::from_secs(ms / 1_000));
            table.row(vec![
                self.numbers.of(node.id).to_string(),
                format!("{} %", report.percent),
                age.map_or_else(|| "unknown".to_owned(), |it| format!("{it:#}")),
                if report.is_deleting { "yes" } else { "no" }.to_owned(),
            ]);
        }
        writeln!(f, "{table}")
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::super::Node;
    use super::*;
    use crate::NodeNumbers;

    fn status_of(reports: &[Value]) -> Status {
        let node = |(report, number): (&Value, i32)| Node {
            id: number * 1_000,
            is_up: true,
            disk_retention: Deserialize::deserialize(report).expect("a report or null"),
            ..Node::default()
        };
        let nodes = reports.iter().zip(1..).map(node);
        Status {
            nodes: nodes.map(|it| (it.id, it)).collect(),
            numbers: NodeNumbers::OfThalweg,
            ..Status::default()
        }
    }

    #[test]
    fn each_node_with_a_mark_has_its_age_or_unknown() {
        let reports = [
            json!({"percent": 85, "age_ms": 7_500_900, "is_deleting": true}),
            Value::Null,
            json!({"percent": 70, "age_ms": null, "is_deleting": false}),
        ];

        let status = status_of(&reports);

        let (text, json) = (status.to_string(), status.to_json());
        let words = Vec::from_iter(text.split_whitespace()).join(" ");
        let rows = "age that fits deleting 1 85 % 2h 5m yes 3 70 % unknown no";
        assert!(words.contains(rows), "{text}");
        let shown = [0, 1, 2].map(|index| json["nodes"][index]["disk_retention"].clone());
        assert_eq!(shown, reports);
    }

    #[test]
    fn a_cluster_without_a_mark_has_no_table_of_marks() {
        let text = status_of(&[Value::Null]).to_string();

        assert!(!text.contains("disk mark"), "{text}");
    }
}
