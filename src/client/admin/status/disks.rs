//! What fills the nodes' disks. Only each node knows that, and whether its storage is offline
//! because a disk is full.

use std::fmt;

use bytes::Bytes;

use super::copies::TIMEOUT;
use super::{Node, Status};
use crate::{Client, Connector, NodeNumbers};
use thalweg_base::ByteCount;
use thalweg_base::roles::Role;
use thalweg_base::table::Table;
use thalweg_wire::codes::DISK_USE;
use thalweg_wire::disk_use::{DiskReport, DiskUse};
use thalweg_wire::messages::DescribeLogDirsRequest;

pub(super) const FULL_REMEDY: &str = "A full disk takes no records and no offset commits. Delete \
    topics, shorten their retention, delete other files, or enlarge the disk.";

/// Returns the report of the client's node, or `None` if it has none.
pub(super) fn query(client: &mut Client) -> Option<DiskReport> {
    let request = DescribeLogDirsRequest::default()
        .with_topics(Some(Vec::new()))
        .with_unknown_tagged_field(DISK_USE, Bytes::new());
    let (_, response) = client.call(&request).ok()?;
    serde_json::from_slice(response.unknown_tagged_fields.get(&DISK_USE)?).ok()
}

impl Node {
    /// Applies the report of a node whose health is being judged. Without one, its faults are
    /// unknown. Every shard must answer, so this also shows a stalled core.
    pub(super) fn apply_required_report(&mut self, report: Option<DiskReport>) {
        self.is_unreachable |= report.is_none();
        self.apply_disk_report(report);
    }

    pub(super) fn apply_disk_report(&mut self, report: Option<DiskReport>) {
        if let Some(report) = report {
            self.disk_use = Some(report.used);
            // The report only names the cause, so that the health does not depend on who answers.
            self.is_disk_full |= self.is_storage_offline && report.is_full;
            self.faults = report.faults;
            self.follower_lags = report.follower_lags;
        }
    }
}

impl Status {
    /// Asks the brokers whose storage is offline for the cause, which the metadata lacks.
    pub(super) fn find_full_disks(&mut self, connector: &Connector) {
        let offline = self.running_brokers();
        let offline = offline.filter(|it| it.is_storage_offline && !it.is_disk_full);
        let offline = offline.map(|it| (it.address.clone(), it.id));
        for (id, report) in connector.query_each(offline, TIMEOUT, |mut it| query(&mut it)) {
            if let Some(node) = self.nodes.get_mut(&id) {
                node.apply_disk_report(Some(report));
            }
        }
    }

    pub(super) fn write_disk_use(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.numbers != NodeNumbers::OfThalweg {
            return Ok(());
        }
        let mut table = Table::new(&[&["node", "disk use"][..], &DiskUse::KINDS].concat());
        for node in self.nodes.values().filter(|it| it.role != Role::Controller) {
            let mut cells = vec![self.numbers.of(node.id).to_string()];
            match node.disk_use {
                Some(used) => {
                    let figures = std::iter::once(used.total().0).chain(used.bytes());
                    cells.extend(figures.map(whole_kib));
                }
                None => cells.extend(["unknown", "-", "-", "-", "-"].map(str::to_owned)),
            }
            table.row(cells);
        }
        writeln!(f, "{table}")
    }

    pub(super) fn full_disk_remedy(&self) -> Option<String> {
        let full = self.nodes.values().filter(|it| it.is_disk_full);
        let full = Vec::from_iter(full.map(|it| it.id));
        let noun = match full.len() {
            0 => return None,
            1 => "node",
            _ => "nodes",
        };
        let nodes = self.numbers.join(full, ", ");
        Some(format!("Disk full on {noun} {nodes}. {FULL_REMEDY}"))
    }
}

/// Formats bytes, rounded up to a KiB as `du` does.
fn whole_kib(bytes: u64) -> String {
    ByteCount(bytes.div_ceil(1024).saturating_mul(1024)).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the status of nodes with offline storage. Each says whether it is full, or nothing.
    fn status_of(answers: [Option<bool>; 2]) -> Status {
        let node = |(id, is_full): (i32, Option<bool>)| {
            let mut node = Node {
                id,
                is_up: true,
                is_storage_offline: true,
                ..Node::default()
            };
            node.apply_disk_report(is_full.map(|is_full| {
                let mut report = DiskReport::default();
                report.used = DiskUse::of([3 << 20, 100, 0, 1 << 20]);
                report.is_full = is_full;
                report
            }));
            (id, node)
        };
        Status {
            nodes: [1000, 2000].into_iter().zip(answers).map(node).collect(),
            numbers: NodeNumbers::OfThalweg,
            under_replicated: 1,
            ..Status::default()
        }
    }

    #[test]
    fn a_full_disk_is_named_with_its_remedy_and_the_network_is_not_blamed() {
        let text = status_of([Some(false), Some(true)]).to_string();

        assert!(text.contains("Disk full on node 2. A full disk"), "{text}");
        assert_eq!(text.matches("its storage is offline").count(), 1, "{text}");
        assert!(!text.contains("thalweg doctor"), "{text}");
    }

    #[test]
    fn the_disk_use_of_a_node_that_reports_none_is_unknown() {
        let status = status_of([None, Some(false)]);

        let (text, json) = (status.to_string(), status.to_json());

        let words = Vec::from_iter(text.split_whitespace()).join(" ");
        let rows = "1 unknown - - - - 2 4.0 MiB 3 MiB 1 KiB 0 B 1 MiB";
        assert!(words.contains(rows), "{text}");
        assert!(json["nodes"][0]["disk_use"].is_null());
        assert_eq!(json["nodes"][1]["disk_use"]["index_bytes"], 100);
    }
}
