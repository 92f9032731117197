//! Passes the replicas of one partition to a `LogComparison`, and turns its results into findings.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use bytes::Bytes;

use crate::compare::{Absence, Head, KeyShare, LogComparison, Logs, Observation};
use crate::nonblocking::batches::Batch;
use thalweg_wire::batch::BatchHeader;

/// Maximum findings per partition. Beyond it, a new finding widens the last one of its kind.
const FINDINGS_MAX: usize = 100;

/// The result of reading a replica at an offset.
#[derive(Clone, Debug)]
pub enum Read {
    /// Batches, starting with the one that contains the offset. Empty if there are none before
    /// `end`.
    Records {
        bytes: Bytes,
        end: i64,
    },
    /// The offset is below the replica's log start offset, given here.
    Trimmed(i64),
    Damaged,
    /// The replica cannot be read any further: `Kind::Deleted` or `Kind::Unavailable`.
    Stopped(Kind),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Kind {
    /// The replicas hold different records.
    Different,
    /// The nodes lack records that another replica has.
    Missing,
    /// The nodes cannot read the records, or these fail their checksum.
    Damaged,
    /// Not compared: the nodes have deleted records that another replica still has.
    Trimmed,
    /// Not compared: the nodes have compacted away records that another replica still has.
    Compacted,
    /// Not compared: the topic was deleted during the run.
    Deleted,
    /// Not compared, for this reason. A later run may succeed.
    Unavailable(String),
}

impl Kind {
    pub fn is_difference(&self) -> bool {
        matches!(self, Self::Different | Self::Missing)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    pub kind: Kind,
    pub offsets: Range<i64>,
    /// Groups of nodes. For `Different` each group agrees within itself; otherwise there is one.
    pub nodes: Vec<Vec<i32>>,
}

/// The result for one partition.
#[derive(Debug, Default)]
pub struct Outcome {
    pub findings: Vec<Finding>,
    /// Batches that were read from at least two replicas.
    pub batches_compared: u64,
}

impl Outcome {
    /// Adds a finding, or widens an earlier one of the same kind and nodes that it continues.
    fn note(&mut self, kind: Kind, offsets: Range<i64>, nodes: Vec<Vec<i32>>) {
        let is_summary = kind == Kind::Compacted || self.findings.len() >= FINDINGS_MAX;
        let mut earlier = self.findings.iter_mut().rev();
        match earlier.find(|it| it.kind == kind && it.nodes == nodes) {
            Some(last) if is_summary || last.offsets.end >= offsets.start => {
                last.offsets.end = last.offsets.end.max(offsets.end);
            }
            _ => self.findings.push(Finding {
                kind,
                offsets,
                nodes,
            }),
        }
    }

    /// Notes that records from `end` on may be committed, and were not read.
    pub fn note_unknown_end(&mut self, end: i64) {
        let why = "no leader told where the partition ends".to_owned();
        self.note(Kind::Unavailable(why), end..end, Vec::new());
    }

    /// Notes that the topic exists, so that the nodes that do not know it were not compared.
    pub fn note_topic_exists(&mut self) {
        for finding in &mut self.findings {
            if finding.kind == Kind::Deleted {
                finding.kind = Kind::Unavailable("the node does not know the topic".to_owned());
            }
        }
    }

    fn observe(&mut self, observation: Observation, nodes: &[i32]) {
        match observation {
            Observation::Equal(_) => {}
            Observation::Different(offsets, groups) => {
                let named = |logs: &Vec<usize>| logs.iter().map(|it| nodes[*it]).collect();
                self.note(Kind::Different, offsets, groups.iter().map(named).collect());
            }
            Observation::Absent {
                log, why, offsets, ..
            } => {
                let kind = match why {
                    Absence::BelowLogStart => Kind::Trimmed,
                    Absence::Compacted => Kind::Compacted,
                    Absence::Overlap(_) | Absence::Lost => Kind::Missing,
                };
                self.note_node(kind, offsets, nodes[log]);
            }
        }
    }

    fn note_node(&mut self, kind: Kind, offsets: Range<i64>, node: i32) {
        self.note(kind, offsets, vec![vec![node]]);
    }
}

/// The replicas of one partition.
pub trait Replicas {
    /// Reads from a node's replica, waiting for it if its high watermark is below `end`.
    fn read(&mut self, node: i32, from: i64, end: i64) -> Read;
    /// Returns the highest high watermark that any replica has now. None if it is not known.
    fn current_end(&mut self) -> Option<i64>;
}

/// Compares the replicas on `nodes` at all offsets below `end`.
pub fn compare(
    nodes: &[i32],
    end: i64,
    is_compacted: bool,
    replicas: &mut impl Replicas,
) -> Outcome {
    let mut nodes = nodes.to_vec();
    nodes.sort_unstable();
    let mut share = KeyShare::ALL;
    loop {
        let keys = (is_compacted && nodes.len() > 1).then_some(share);
        let mut pass = Pass {
            comparison: LogComparison::new(Logs::Replicas(nodes.len()), is_compacted, keys),
            cursors: nodes.iter().copied().map(Cursor::new).collect(),
            outcome: Outcome::default(),
        };
        pass.read(end, replicas);
        let has_overflowed = pass.check_keys(end, replicas);
        let mut outcome = pass.outcome;
        let differs = outcome.findings.iter().any(|it| it.kind.is_difference());
        let Some(next) = share.next(has_overflowed).filter(|_| !differs) else {
            if has_overflowed {
                let why = "there are too many keys to compare".to_owned();
                outcome.note(Kind::Unavailable(why), 0..end, Vec::new());
            }
            return outcome;
        };
        share = next;
    }
}

/// One reading of all replicas.
struct Pass {
    comparison: LogComparison,
    cursors: Vec<Cursor>,
    outcome: Outcome,
}

impl Pass {
    fn read(&mut self, end: i64, replicas: &mut impl Replicas) {
        let nodes = Vec::from_iter(self.cursors.iter().map(|it| it.node));
        loop {
            for cursor in &mut self.cursors {
                cursor.fill(end, replicas, &mut self.outcome);
            }
            let fronts = self.cursors.iter().filter_map(|it| it.batches.front());
            let Some(first) = fronts.min_by_key(|it| it.start()) else {
                return;
            };
            let offsets = first.start()..first.end();
            let cursors = self.cursors.iter_mut().enumerate();
            let heads = Vec::from_iter(cursors.filter_map(|(log, it)| it.head(log, &offsets)));
            let copies = heads.iter().filter(|it| it.batch.is_some()).count();
            self.outcome.batches_compared += u64::from(copies > 1);
            let observe = &mut |it| self.outcome.observe(it, &nodes);
            self.comparison.compare(heads, observe);
            for (log, cursor) in self.cursors.iter_mut().enumerate() {
                if let Some(batch) = cursor
                    .batches
                    .pop_front_if(|it| it.start() == offsets.start)
                {
                    self.comparison.follow(log, &batch);
                }
            }
        }
    }

    /// Reports the values that only some replicas have in force. Returns true after an overflow.
    fn check_keys(&mut self, end: i64, replicas: &mut impl Replicas) -> bool {
        let is_explained = |log| {
            self.comparison.unexplained(log, end).is_empty()
                && self.comparison.deleted_values(log).is_none()
        };
        if (0..self.cursors.len()).all(is_explained) {
            return self.comparison.has_overflowed();
        }
        // A replica may have compacted with records that were written during the comparison.
        let Some(current_end) = replicas.current_end().map(|it| it.max(end)) else {
            self.outcome.note_unknown_end(end);
            return false;
        };
        self.read(current_end, replicas);
        if self.comparison.has_overflowed() {
            return true;
        }
        let mut holders = BTreeMap::<i64, Vec<i32>>::new();
        for (log, first_reading) in self.cursors.iter().enumerate() {
            let mut offsets = self.comparison.unexplained(log, end);
            let mut cursor = Cursor::new(first_reading.node);
            if let Some(mut search) = self.comparison.deleted_values(log) {
                while let Some(batch) = cursor.next_batch(current_end, replicas, &mut self.outcome)
                {
                    search.on_batch(&batch);
                }
                if search.values.has_overflowed {
                    return true;
                }
                offsets.extend(search.offsets());
            }
            // The record that supersedes a value may be in a range that could not be read.
            let readable = first_reading.unreadable_end.max(cursor.unreadable_end)..end;
            offsets.retain(|it| readable.contains(it));
            offsets.sort_unstable();
            for offset in still_present(cursor.node, &offsets, replicas, &mut self.outcome) {
                holders.entry(offset).or_default().push(cursor.node);
            }
        }
        for (offset, nodes) in holders {
            let others = self.cursors.iter().filter(|it| {
                it.log_start.max(it.unreadable_end) <= offset && !nodes.contains(&it.node)
            });
            let mut groups = vec![nodes.clone(), others.map(|it| it.node).collect()];
            groups.retain(|it| !it.is_empty());
            self.outcome
                .note(Kind::Different, offset..offset + 1, groups);
        }
        false
    }
}

/// Returns those of the sorted `offsets` that still have a record. A replica may have removed a
/// value and its tombstone since the value was read.
fn still_present(
    node: i32,
    mut offsets: &[i64],
    replicas: &mut impl Replicas,
    outcome: &mut Outcome,
) -> Vec<i64> {
    let mut cursor = Cursor::new(node);
    let mut present = Vec::new();
    while let Some((first, last)) = offsets.first().zip(offsets.last()) {
        cursor.next = cursor.next.max(Some(*first));
        let Some(batch) = cursor.next_batch(last + 1, replicas, outcome) else {
            break;
        };
        let found = batch.records().into_iter().flatten().map(|it| it.offset);
        present.extend(found.filter(|it| offsets.binary_search(it).is_ok()));
        offsets = &offsets[offsets.partition_point(|it| *it < batch.end())..];
    }
    present
}

/// The read position in one replica.
#[derive(Default)]
struct Cursor {
    node: i32,
    /// The offset to read next. None before the first read, which even an empty partition gets.
    next: Option<i64>,
    /// Batches that were read but not yet compared.
    batches: VecDeque<Batch>,
    log_start: i64,
    /// Unreadable offset ranges that already have a finding.
    reported: Vec<Range<i64>>,
    /// The end of the last unreadable range.
    unreadable_end: i64,
}

impl Cursor {
    fn new(node: i32) -> Self {
        Self {
            node,
            ..Self::default()
        }
    }

    fn next_batch(
        &mut self,
        end: i64,
        replicas: &mut impl Replicas,
        outcome: &mut Outcome,
    ) -> Option<Batch> {
        self.fill(end, replicas, outcome);
        self.batches.pop_front()
    }

    /// Reads until there is a batch to compare, or `end` is reached.
    fn fill(&mut self, end: i64, replicas: &mut impl Replicas, outcome: &mut Outcome) {
        let mut read = |node, from| replicas.read(node, from, end);
        while self.batches.is_empty() && self.next.is_none_or(|next| next < end) {
            let from = self.next.unwrap_or(0);
            let next = match read(self.node, from) {
                Read::Records { bytes, end: known } if bytes.is_empty() => known,
                Read::Records { bytes, .. } => self.add(bytes, from..end, outcome),
                Read::Trimmed(start) => {
                    self.log_start = start;
                    start
                }
                Read::Damaged => {
                    let is_damaged = |offset| matches!(read(self.node, offset), Read::Damaged);
                    let until = end_of_damage(from..end, is_damaged);
                    self.report(Kind::Damaged, from..until, outcome)
                }
                Read::Stopped(kind) => self.report(kind, from..end.max(from), outcome),
            };
            self.next = Some(next.max(from + 1));
        }
    }

    /// Queues the intact batches that overlap `wanted`, and returns the offset to read next.
    fn add(&mut self, mut bytes: Bytes, wanted: Range<i64>, outcome: &mut Outcome) -> i64 {
        let mut next = wanted.start;
        while next < wanted.end
            && let Some(batch) = Batch::take(&mut bytes)
        {
            let batch = match batch {
                Ok(batch) if batch.start() < wanted.end => batch,
                Err(invalid) if invalid.offset < wanted.end => {
                    let start = invalid.offset.max(next);
                    let last = BatchHeader::parse(&bytes).map_or(start, |it| it.last_offset());
                    let offsets = start..last.clamp(start, wanted.end - 1) + 1;
                    return self.report(Kind::Damaged, offsets, outcome);
                }
                _ => return wanted.end,
            };
            if batch.end() > next {
                next = batch.end();
                self.batches.extend((!batch.is_empty()).then_some(batch));
            }
        }
        next
    }

    fn report(&mut self, kind: Kind, offsets: Range<i64>, outcome: &mut Outcome) -> i64 {
        outcome.note_node(kind, offsets.clone(), self.node);
        self.reported.push(offsets.clone());
        self.unreadable_end = offsets.end;
        offsets.end
    }

    /// Returns what this replica has at `offsets`, or `None` if those are reported as unreadable.
    fn head(&mut self, log: usize, offsets: &Range<i64>) -> Option<Head<'_>> {
        self.reported.retain(|range| range.end > offsets.start);
        let is_reported = self.reported.iter().any(|range| range.start < offsets.end);
        let batch = self
            .batches
            .front()
            .filter(|it| it.start() == offsets.start);
        // A batch that contains the log start is compared as a whole.
        let is_trimmed = batch.is_none() && offsets.start < self.log_start;
        let log_start = if is_trimmed { offsets.end } else { 0 };
        (batch.is_some() || !is_reported).then_some(Head {
            log,
            batch,
            log_start,
        })
    }
}

/// Returns the first readable offset after the corrupt `range.start`, at most `range.end`. Uses
/// exponential search, since corruption may span millions of offsets.
fn end_of_damage(range: Range<i64>, mut is_damaged: impl FnMut(i64) -> bool) -> i64 {
    let (mut damaged, mut step) = (range.start, 1_i64);
    let mut readable = loop {
        let probe = damaged.saturating_add(step);
        if probe >= range.end || !is_damaged(probe) {
            break probe.min(range.end);
        }
        (damaged, step) = (probe, step.saturating_mul(2));
    };
    while readable - damaged > 1 {
        let middle = damaged + (readable - damaged) / 2;
        if is_damaged(middle) {
            damaged = middle;
        } else {
            readable = middle;
        }
    }
    readable
}
