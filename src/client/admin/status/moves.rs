//! Lists the reassignments in progress, and what each waits for.

use std::collections::BTreeMap;
use std::fmt;

use serde_json::{Value, json};

use super::progress::Progress;
use super::unhealthy::Partitions;
use crate::NodeNumbers;
use crate::admin::assignments::{Assignment, Wait};
use thalweg_wire::messages::metadata_response::MetadataResponsePartition;

/// Maximum number of lines in text output. JSON lists all moves.
const LINES_MAX: usize = 10;
/// Maximum number of moves in the console, which polls them.
const REPORTED_MAX: usize = 200;

#[derive(Debug, Default)]
pub struct Moves {
    numbers: NodeNumbers,
    /// Sorted by topic and partition.
    all: Vec<(Assignment, Wait)>,
}

impl Moves {
    pub fn of(all: Vec<Assignment>, numbers: NodeNumbers, is_up: impl Fn(i32) -> bool) -> Self {
        let moving = |it: Assignment| it.waits_for(&is_up).map(|wait| (it, wait));
        let all = all.into_iter().filter_map(moving).collect();
        Self { numbers, all }
    }

    /// Counts the partitions that are about to lose a replica.
    pub fn removing(&self) -> usize {
        let all = self.all.iter();
        all.filter(|(it, _)| !it.removing.is_empty()).count()
    }

    pub fn assignments(&self) -> impl ExactSizeIterator<Item = &Assignment> {
        self.all.iter().map(|(it, _)| it)
    }

    /// Returns whether a partition lacks only the new replicas of a move, on nodes that are up. It
    /// then has as many replicas in sync as before the move.
    pub fn is_copying(&self, topic: &str, partition: &MetadataResponsePartition) -> bool {
        let key = (topic, partition.partition_index);
        let found = self
            .all
            .binary_search_by_key(&key, |(it, _)| (&it.topic, it.partition));
        let Ok((it, Wait::CatchUp(_))) = found.map(|index| &self.all[index]) else {
            return false;
        };
        let (replicas, isr) = (&partition.replica_nodes, &partition.isr_nodes);
        isr.len() < replicas.len()
            && (replicas.iter()).all(|id| isr.contains(id) || it.adding.contains(&id.0))
    }

    pub fn to_json(&self) -> Value {
        let one = |(it, wait): &(Assignment, Wait)| {
            json!({
                "topic": it.topic,
                "partition": it.partition,
                "target": it.target(),
                "adding": it.adding,
                "removing": it.removing,
                "waits_for": wait.shown(self.numbers).to_string(),
            })
        };
        self.all.iter().map(one).collect()
    }

    /// Returns the number of moves and the first of them, with node ids, for the console.
    pub fn to_report(&self, progress: &Progress) -> Value {
        let nodes = |ids: &[i32]| Vec::from_iter(ids.iter().map(|id| self.numbers.of(*id)));
        let row = |(it, wait): &(Assignment, Wait)| {
            let bytes = progress.bytes_of(it);
            json!({
                "topic": it.topic,
                "partition": it.partition,
                "adding": nodes(&it.adding),
                "removing": nodes(&it.removing),
                "copied_bytes": bytes.map(|it| it.copied),
                "total_bytes": bytes.map(|it| it.total),
                "waits_for": wait.shown(self.numbers).to_string(),
            })
        };
        let rows: Value = self.all.iter().take(REPORTED_MAX).map(row).collect();
        let left = self
            .assignments()
            .map(|it| progress.bytes_of(it).map(|it| it.total - it.copied));
        let left: Option<u64> = left.chain([progress.queued.map(|it| it.bytes)]).sum();
        json!({
            "total": self.all.len(),
            "queued": progress.queued.map(|it| it.moves),
            "bytes_left": left,
            "at_ms": jiff::Timestamp::now().as_millisecond(),
            "rows": rows,
        })
    }
}

/// Writes one line for the partitions with the same target and state.
impl fmt::Display for Moves {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut groups = BTreeMap::<_, Partitions>::new();
        for (it, wait) in &self.all {
            let group = groups.entry((wait, it.target(), &it.removing));
            group.or_default().add(&it.topic, it.partition);
        }
        for ((wait, target, removing), partitions) in groups.iter().take(LINES_MAX) {
            let nodes = |ids: &[i32]| self.numbers.join(ids.iter().copied(), ",");
            write!(f, "  moving to {}", nodes(target))?;
            if !removing.is_empty() {
                write!(f, " and off {}", nodes(removing))?;
            }
            let wait = wait.shown(self.numbers);
            writeln!(f, ", waiting for {wait}: {partitions}")?;
        }
        if groups.len() > LINES_MAX {
            let count = self.all.len();
            writeln!(
                f,
                "  {count} partitions are moving in all (--output json names them)"
            )?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partitions_with_the_same_move_share_a_line_that_says_what_it_waits_for() {
        let assignment = |partition, removing: &[i32]| Assignment {
            topic: "t".to_owned(),
            partition,
            leader: Some(1000),
            replicas: vec![3000, 2000, 1000],
            isr: vec![1000, 2000],
            adding: Vec::from_iter(removing.iter().map(|_| 3000)),
            removing: removing.to_vec(),
        };
        let all = vec![
            assignment(0, &[1000]),
            assignment(1, &[1000]),
            assignment(2, &[]),
        ];

        let moves = Moves::of(all, NodeNumbers::OfThalweg, |_| true);

        let line = "  moving to 3,2 and off 1, waiting for node 3 to catch up: t 0-1\n";
        assert_eq!((moves.to_string().as_str(), moves.removing()), (line, 2));
        assert_eq!(moves.to_json()[1]["target"], json!([3000, 2000]));
    }
}
