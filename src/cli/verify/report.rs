//! The findings of all partitions, as text or JSON, and the exit code that follows from them.

use std::collections::BTreeSet;
use std::fmt;

use serde_json::{Value, json};

use thalweg_base::failure::{FAILED, TRY_AGAIN};
use thalweg_client::NodeNumbers;
use thalweg_client::admin::verify::{Finding, Kind, Outcome};
use thalweg_wire::messages::metadata_response::MetadataResponsePartition;

/// Maximum number of unreadable ranges in text output. JSON lists all.
const NOT_COMPARED_LINES_MAX: usize = 20;
/// Maximum number of topics that a summary names.
const SUMMARY_TOPICS_MAX: usize = 3;

#[derive(Debug, Default)]
pub struct Report {
    numbers: NodeNumbers,
    partitions: usize,
    /// Partitions with one replica: only their checksums are verified.
    unreplicated: usize,
    batches_compared: u64,
    pub bytes_read: u64,
    /// Findings of differing or corrupt records.
    faults: Vec<Entry>,
    not_compared: Vec<Entry>,
}

#[derive(Debug)]
struct Entry {
    topic: String,
    partition: i32,
    finding: Finding,
    numbers: NodeNumbers,
}

impl Report {
    pub fn new(numbers: NodeNumbers) -> Self {
        Self {
            numbers,
            ..Self::default()
        }
    }

    pub fn add(&mut self, topic: &str, partition: &MetadataResponsePartition, outcome: Outcome) {
        self.partitions += 1;
        self.unreplicated += usize::from(partition.replica_nodes.len() < 2);
        self.batches_compared += outcome.batches_compared;
        for finding in outcome.findings {
            let list = if finding.kind.is_difference() || finding.kind == Kind::Damaged {
                &mut self.faults
            } else {
                &mut self.not_compared
            };
            list.push(Entry {
                topic: topic.to_owned(),
                partition: partition.partition_index,
                finding,
                numbers: self.numbers,
            });
        }
    }

    /// Returns the exit code. A difference outranks an unreadable replica, since a retry cannot fix
    /// it.
    pub fn exit_code(&self) -> u8 {
        if !self.faults.is_empty() {
            FAILED
        } else if self.not_compared.iter().any(Entry::is_unavailable) {
            TRY_AGAIN
        } else {
            0
        }
    }

    pub fn to_json(&self) -> Value {
        let list = |entries: &[Entry]| entries.iter().map(Entry::to_json).collect::<Vec<_>>();
        let result = match self.exit_code() {
            0 => "equal",
            FAILED => "different",
            _ => "incomplete",
        };
        json!({
            "result": result,
            "partitions": self.partitions,
            "partitions_with_one_replica": self.unreplicated,
            "batches_compared": self.batches_compared,
            "bytes_read": self.bytes_read,
            "faults": list(&self.faults),
            "not_compared": list(&self.not_compared),
        })
    }

    /// Writes one line for each reason for which a healthy cluster has uncompared records.
    fn summarize_expected(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (kind, what) in [
            (
                Kind::Compacted,
                "records that some replicas have already compacted away",
            ),
            (
                Kind::Trimmed,
                "records that some replicas have already deleted",
            ),
            (Kind::Deleted, "records whose topic was deleted"),
        ] {
            let entries = self
                .not_compared
                .iter()
                .filter(|it| it.finding.kind == kind);
            let partitions = BTreeSet::from_iter(entries.map(|it| (&*it.topic, it.partition)));
            let count = match partitions.len() {
                0 => continue,
                1 => "1 partition".to_owned(),
                count => format!("{count} partitions"),
            };
            let mut topics = Vec::from_iter(partitions.iter().map(|(topic, _)| *topic));
            topics.dedup();
            let (named, others) = topics.split_at(topics.len().min(SUMMARY_TOPICS_MAX));
            write!(
                f,
                "not compared: {what}, in {count} of {}",
                named.join(", ")
            )?;
            if !others.is_empty() {
                write!(f, " and {} more", others.len())?;
            }
            writeln!(f, "; --output json lists them")?;
        }
        Ok(())
    }
}

impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for entry in &self.faults {
            writeln!(f, "{entry}")?;
        }
        let listed = Vec::from_iter(self.not_compared.iter().filter(|it| it.is_unavailable()));
        for entry in listed.iter().take(NOT_COMPARED_LINES_MAX) {
            writeln!(f, "not compared: {entry}")?;
        }
        if let Some(more @ 1..) = listed.len().checked_sub(NOT_COMPARED_LINES_MAX) {
            writeln!(f, "not compared: {more} more, which --output json lists")?;
        }
        self.summarize_expected(f)?;
        writeln!(
            f,
            "partitions: {} ({} with one replica); batches compared: {}; bytes read: {}",
            self.partitions, self.unreplicated, self.batches_compared, self.bytes_read
        )?;
        f.write_str(match self.exit_code() {
            0 if self.partitions == 0 => "There are no partitions, so nothing was compared.",
            0 if self.partitions == self.unreplicated => {
                "No damage was found. No partition has two replicas, so nothing was compared."
            }
            0 if !self.not_compared.is_empty() => {
                "No difference was found in the records that were compared."
            }
            0 => "The replicas are equal.",
            FAILED => "Replicas differ or are damaged.",
            _ => "No difference was found, but not all replicas could be read.",
        })
    }
}

impl Entry {
    fn is_unavailable(&self) -> bool {
        matches!(self.finding.kind, Kind::Unavailable(_))
    }

    /// Returns the finding's kind as a JSON name and a description.
    fn describe(&self) -> (&'static str, &str) {
        match &self.finding.kind {
            Kind::Different => ("different", "the records differ"),
            Kind::Missing => ("missing", "records that another replica has are missing"),
            Kind::Damaged => ("damaged", "the records are damaged"),
            Kind::Trimmed => ("trimmed", "already deleted here"),
            Kind::Compacted => ("compacted", "some records are already compacted away here"),
            Kind::Deleted => ("deleted", "the topic was deleted"),
            Kind::Unavailable(why) => ("unavailable", why),
        }
    }

    fn to_json(&self) -> Value {
        let Finding { offsets, nodes, .. } = &self.finding;
        let (kind, reason) = self.describe();
        let mut entry = json!({
            "kind": kind,
            "topic": self.topic,
            "partition": self.partition,
            "start_offset": offsets.start,
            "end_offset": offsets.end,
            "nodes": nodes.concat(),
            "reason": reason,
        });
        if self.finding.kind == Kind::Different {
            entry["groups"] = json!(nodes);
        }
        entry
    }
}

impl fmt::Display for Entry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Finding { offsets, nodes, .. } = &self.finding;
        write!(f, "{} partition {}", self.topic, self.partition)?;
        if !offsets.is_empty() {
            write!(f, ", offsets {} to {}", offsets.start, offsets.end - 1)?;
        }
        for (index, group) in nodes.iter().enumerate() {
            let before = if index == 0 { "," } else { " against" };
            let noun = if group.len() == 1 { "node" } else { "nodes" };
            let numbers = self.numbers.join(group.iter().copied(), " ");
            write!(f, "{before} {noun} {numbers}")?;
        }
        write!(f, ": {}", self.describe().1)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(replicas: i32, outcome: Outcome) -> Report {
        let nodes = (0..replicas).map(Into::into).collect();
        let partition = MetadataResponsePartition::default().with_replica_nodes(nodes);
        let mut report = Report::default();
        report.add("t", &partition, outcome);
        report
    }

    fn with_finding(kind: Kind) -> Outcome {
        let finding = Finding {
            kind,
            offsets: 0..1,
            nodes: vec![vec![1]],
        };
        Outcome {
            findings: vec![finding],
            batches_compared: 0,
        }
    }

    #[test]
    fn replicas_are_called_equal_only_if_all_were_compared() {
        let says_equal = |report: Report| report.to_string().contains("equal");

        assert!(says_equal(report(3, Outcome::default())));
        assert!(!says_equal(Report::default()));
        assert!(!says_equal(report(1, Outcome::default())));
        assert!(!says_equal(report(3, with_finding(Kind::Trimmed))));
    }

    #[test]
    fn a_node_that_does_not_know_an_existing_topic_makes_the_run_incomplete() {
        let mut outcome = with_finding(Kind::Deleted);

        outcome.note_topic_exists();

        assert_eq!(report(3, outcome).exit_code(), TRY_AGAIN);
    }

    #[test]
    fn expected_gaps_share_a_line_and_an_unreadable_replica_has_its_own() {
        let mut report = report(3, with_finding(Kind::Unavailable("it is down".into())));
        for (topic, index) in [("a", 0), ("a", 0), ("a", 1), ("b", 0), ("c", 0), ("d", 0)] {
            let partition = MetadataResponsePartition::default().with_partition_index(index);
            report.add(topic, &partition, with_finding(Kind::Compacted));
        }

        let text = report.to_string();

        assert_eq!(text.matches("not compared:").count(), 2, "{text}");
        assert!(text.contains("t partition 0, offsets 0 to 0, node 1: it is down"));
        assert!(
            text.contains("away, in 5 partitions of a, b, c and 1 more;"),
            "{text}"
        );
        assert_eq!(report.to_json()["not_compared"][6]["topic"], "d");
    }
}
