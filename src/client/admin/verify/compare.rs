//! Compares the replicas of one partition, batch by batch, without any I/O of its own.
//!
//! Replicas apply retention and compaction at different times. So a replica may lack what lies
//! below its log start, and the records that compaction may remove (see `keys`). What two replicas
//! both have must be equal.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use bytes::Bytes;

use super::keys::ExtraValues;
use thalweg_base::crc::crc32c;
use thalweg_base::limits::BATCH_BYTES_MAX;
use thalweg_wire::batch::{BATCH_HEAD_BYTES, BATCH_HEADER_BYTES, BatchHeader, Record, records};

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
    let mut outcome = Outcome::default();
    let mut cursors: Vec<Cursor> = nodes.iter().map(|node| Cursor::new(*node)).collect();
    cursors.sort_by_key(|cursor| cursor.node);
    let mut extra = BTreeMap::<i32, ExtraValues>::new();
    loop {
        for cursor in &mut cursors {
            cursor.fill(end, replicas, &mut outcome);
        }
        let heads = cursors.iter().filter_map(|cursor| cursor.batches.front());
        let Some(offsets) = heads.map(Batch::offsets).min_by_key(|it| it.start) else {
            break;
        };
        let (mut copies, mut lacking) = (Vec::new(), None);
        for cursor in &mut cursors {
            let is_next = |batch: &mut Batch| batch.header.base_offset == offsets.start;
            if let Some(batch) = cursor.batches.pop_front_if(is_next) {
                copies.push((cursor.node, batch));
            } else if let Some(kind) = cursor.why_absent(&offsets, is_compacted) {
                lacking = lacking.or((kind == Kind::Compacted).then_some(cursor.node));
                outcome.note_node(kind, offsets.clone(), cursor.node);
            }
        }
        outcome.batches_compared += u64::from(copies.len() > 1);
        let groups = groups(copies.iter().map(|(node, batch)| (*node, &batch.bytes)));
        let needs_keys = lacking.is_some() || extra.values().any(|it| !it.is_empty());
        if is_compacted && (groups.len() > 1 || needs_keys) {
            compare_compacted(&copies, lacking, &mut extra, &mut outcome);
        } else if groups.len() > 1 {
            outcome.note(Kind::Different, offsets, groups);
        }
    }
    for cursor in cursors {
        if let Some(values) = extra.remove(&cursor.node).filter(|it| !it.is_empty()) {
            report_extra_values(cursor, end, values, replicas, &mut outcome);
        }
    }
    outcome
}

/// Compares copies of one batch from which compaction may have removed different records. The node
/// `lacking` has removed the whole batch.
fn compare_compacted(
    copies: &[(i32, Batch)],
    lacking: Option<i32>,
    extra: &mut BTreeMap<i32, ExtraValues>,
    outcome: &mut Outcome,
) {
    let (header, offsets) = (&copies[0].1.header, copies[0].1.offsets());
    let origins = groups(copies.iter().map(|(node, batch)| (*node, batch.origin())));
    if origins.len() > 1 {
        return outcome.note(Kind::Different, offsets, origins);
    }
    let mut by_offset: BTreeMap<i64, Vec<(i32, Record)>> = BTreeMap::new();
    let mut nodes = Vec::new();
    for (node, batch) in copies {
        extra.entry(*node).or_default().on_batch(&batch.bytes);
        let Some(all) = batch.records() else {
            // The producer may have sent an undecodable batch before compaction was enabled.
            if copies.iter().any(|(_, other)| other.bytes != batch.bytes) {
                outcome.note_node(Kind::Damaged, offsets.clone(), *node);
            }
            continue;
        };
        nodes.push(*node);
        for record in all {
            let copies = by_offset.entry(record.offset).or_default();
            copies.push((*node, record));
        }
    }
    for (offset, copies) in by_offset {
        let offsets = offset..offset.saturating_add(1);
        let lacks = |node: &&i32| copies.iter().all(|(holder, _)| holder != *node);
        for node in nodes.iter().filter(lacks) {
            outcome.note_node(Kind::Compacted, offsets.clone(), *node);
        }
        let lacking = lacking.or(nodes.iter().find(lacks).copied());
        for (node, record) in &copies {
            extra
                .entry(*node)
                .or_default()
                .on_record(header, record, lacking);
        }
        let groups = groups(copies.into_iter());
        if groups.len() > 1 {
            outcome.note(Kind::Different, offsets, groups);
        }
    }
}

/// Reports a replica's extra values that no later record or abort marker supersedes.
fn report_extra_values(
    mut cursor: Cursor,
    end: i64,
    mut values: ExtraValues,
    replicas: &mut impl Replicas,
    outcome: &mut Outcome,
) {
    let node = cursor.node;
    // The other replica may have compacted records that were written during the comparison.
    let Some(current_end) = replicas.current_end() else {
        return outcome.note_unknown_end(end);
    };
    cursor.next = Some(end);
    while !values.is_empty()
        && let Some(batch) = cursor.next_batch(current_end, replicas, outcome)
    {
        values.on_batch(&batch.bytes);
        for record in batch.records().into_iter().flatten() {
            values.on_record(&batch.header, &record, None);
        }
    }
    // The record that supersedes an earlier value may be in a range that could not be read.
    let mut values = values.into_offsets().split_off(&cursor.unreadable_end);
    // This replica may have removed a value and its tombstone since the value was read.
    let mut cursor = Cursor::new(node);
    while let Some((first, _)) = values.first_key_value() {
        cursor.next = cursor.next.max(Some(*first));
        let Some(batch) = cursor.next_batch(end, replicas, outcome) else {
            return;
        };
        for Record { offset, .. } in batch.records().into_iter().flatten() {
            if let Some(lacking) = values.get(&offset) {
                let groups = vec![vec![node], vec![*lacking]];
                outcome.note(Kind::Different, offset..offset + 1, groups);
            }
        }
        values = values.split_off(&batch.offsets().end);
    }
}

/// Groups the nodes by their value.
fn groups<T: PartialEq>(values: impl Iterator<Item = (i32, T)>) -> Vec<Vec<i32>> {
    let mut groups: Vec<(T, Vec<i32>)> = Vec::new();
    for (node, value) in values {
        match groups.iter_mut().find(|(known, _)| *known == value) {
            Some((_, nodes)) => nodes.push(node),
            None => groups.push((value, vec![node])),
        }
    }
    groups.into_iter().map(|(_, nodes)| nodes).collect()
}

#[derive(Debug)]
struct Batch {
    header: BatchHeader,
    bytes: Bytes,
}

impl Batch {
    /// Splits the first batch off `bytes`, or returns `None` if there is no complete batch.
    fn take(bytes: &mut Bytes) -> Option<Self> {
        let header = BatchHeader::parse(bytes).ok()?;
        let size = header.size()?;
        (BATCH_HEADER_BYTES..=bytes.len())
            .contains(&size)
            .then(|| Self {
                header,
                bytes: bytes.split_to(size),
            })
    }

    fn offsets(&self) -> Range<i64> {
        self.header.base_offset..self.header.last_offset().saturating_add(1)
    }

    fn records(&self) -> Option<Vec<Record>> {
        let all = records(&self.bytes, BATCH_BYTES_MAX.as_usize());
        all.and_then(Iterator::collect).ok()
    }

    fn is_intact(&self) -> bool {
        crc32c(&self.bytes[BATCH_HEAD_BYTES..]) == self.header.crc
    }

    /// Returns the header fields that compaction never changes.
    fn origin(&self) -> impl PartialEq + use<> {
        let it = &self.header;
        let producer = (it.producer_id, it.producer_epoch, it.base_sequence);
        let kind = (it.is_transactional(), it.is_control());
        (it.last_offset_delta, it.leader_epoch, producer, kind)
    }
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
            let offsets = batch.offsets();
            if offsets.start >= wanted.end {
                return wanted.end;
            } else if !batch.is_intact() {
                self.report(Kind::Damaged, offsets.clone(), outcome);
            } else if offsets.end > next {
                self.batches.push_back(batch);
            }
            next = next.max(offsets.end);
        }
        next
    }

    fn report(&mut self, kind: Kind, offsets: Range<i64>, outcome: &mut Outcome) -> i64 {
        outcome.note_node(kind, offsets.clone(), self.node);
        self.reported.push(offsets.clone());
        self.unreadable_end = offsets.end;
        offsets.end
    }

    /// Classifies why this replica lacks the batch at `offsets`. Returns `None` if already
    /// reported.
    fn why_absent(&mut self, offsets: &Range<i64>, is_compacted: bool) -> Option<Kind> {
        self.reported.retain(|range| range.end > offsets.start);
        if self.reported.iter().any(|range| range.start < offsets.end) {
            return None;
        }
        let head = self.batches.front();
        let overlaps = head.is_some_and(|batch| batch.header.base_offset < offsets.end);
        Some(if offsets.start < self.log_start {
            Kind::Trimmed
        } else if is_compacted && !overlaps {
            Kind::Compacted
        } else {
            Kind::Missing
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
