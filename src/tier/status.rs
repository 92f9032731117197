//! The periodic pass over a shard's tiered partitions: it loads those that have remote records,
//! drops those that are no longer led here, and adds up the metrics.

use std::collections::{BTreeMap, VecDeque};

use super::load::find_partition;
use super::loaded::Loaded;
use super::tiering::{Context, Tiering};
use thalweg_base::{Span, Ticks};
use thalweg_journal::StreamId;
use thalweg_log::{Offset, Partitions};

/// The partitions that one tick visits. With more, a pass takes several ticks.
const VISITED_PER_TICK_MAX: usize = 4_096;
/// The memory of a key that waits for its deletion.
const OBSOLETE_KEY_BYTES: usize = 128;
/// How long a partition's moves must have waited before that is reported. Shorter waits for a
/// transaction or a repair are ordinary.
const HELD_REPORTED_AFTER: Span = Span::seconds(900);

/// A reason why records do not move to the object store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Hold {
    /// The store is slow, down, or not the cluster's, or refuses to read or write an object.
    Store,
    /// Objects are missing or damaged.
    Missing,
    /// The bucket has records that a log lacks.
    Conflict,
    /// The node was restored from a backup.
    ReadOnly,
    /// The store refuses to delete objects.
    Deletes,
    IndexMemory,
    /// A transaction is open, or damage awaits its repair.
    Records,
}

/// The holds that apply, each with its description and the way to end it.
pub type Holds = BTreeMap<Hold, String>;

/// The metrics of the tiered partitions that a shard leads.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Status {
    pub remote_bytes: u64,
    /// The local bytes that are to move now.
    pub due_bytes: u64,
    /// The partitions whose log start offset is unknown.
    pub unloaded_partitions: u64,
    pub missing_ranges: u64,
    pub errors: u64,
    pub uploaded_bytes: u64,
    pub fetched_bytes: u64,
}

#[derive(Debug, Default)]
pub(super) struct Survey {
    /// The partition at which the running pass continues.
    next: Option<StreamId>,
    running: Totals,
    finished: Totals,
}

#[derive(Debug, Default)]
struct Totals {
    status: Status,
    index_bytes: usize,
    is_bucket_used: bool,
    /// The name of a partition whose moves have waited for long.
    held: Option<String>,
    /// The descriptions of a partition with missing records, and of one with conflicting objects.
    missing: Option<String>,
    conflict: Option<String>,
}

impl Survey {
    /// Returns the memory of the partitions' indexes, as of the last pass.
    pub fn index_bytes(&self) -> usize {
        self.finished.index_bytes
    }
}

impl Hold {
    pub const ALL: [Self; 7] = [
        Self::Store,
        Self::Missing,
        Self::Conflict,
        Self::ReadOnly,
        Self::Deletes,
        Self::IndexMemory,
        Self::Records,
    ];

    /// Returns the label `reason` of the metric `thalweg_cleanup_held`.
    pub fn reason(self) -> &'static str {
        match self {
            Self::Store => "remote_store",
            Self::Missing => "remote_missing",
            Self::Conflict => "remote_conflict",
            Self::ReadOnly => "remote_read_only",
            Self::Deletes => "remote_deletes_refused",
            Self::IndexMemory => "remote_index_memory",
            Self::Records => "remote_moves_wait",
        }
    }
}

impl Tiering {
    /// Does the periodic work. Call every few seconds.
    pub fn tick(&mut self, context: &mut Context<'_>) {
        self.survey(context);
        self.tick_downloads(context.log, context.now);
        self.tick_tombstones(context);
        self.output.commands.extend(self.identity.pending_command());
        (self.output.commands).extend(self.loads.take_notes(context.metadata));
        self.output.commands.extend(self.starts.take_commands());
        // A shard without tiered partitions is spared the further turn.
        if !self.partitions.is_empty() || self.settings.probes_store || self.charged_bytes > 0 {
            self.wake();
        }
    }

    /// Visits the next partitions of the pass.
    fn survey(&mut self, context: &mut Context<'_>) {
        let first = self.survey.next.unwrap_or(StreamId(0));
        let mut streams = context.log.tiered_from(first, VISITED_PER_TICK_MAX + 1);
        self.survey.next = streams.get(VISITED_PER_TICK_MAX).copied();
        streams.truncate(VISITED_PER_TICK_MAX);
        for stream in streams {
            if self.lead(stream, context.log) {
                self.visit(stream, context);
            } else {
                context.log.forget_untiered(stream);
            }
        }
        if self.survey.next.is_none() {
            let mut totals = std::mem::take(&mut self.survey.running);
            let obsolete: usize = self.deletions.obsolete.iter().map(VecDeque::len).sum();
            totals.index_bytes += obsolete * OBSOLETE_KEY_BYTES;
            totals.is_bucket_used = context.metadata.has_tiered_topics();
            self.survey.finished = totals;
        }
    }

    fn visit(&mut self, stream: StreamId, context: &Context<'_>) {
        let config = context.log.config_of(stream);
        let object_bytes = config.map_or(0, |config| self.object_bytes(&config));
        let (partition, totals) = (&self.partitions[&stream], &mut self.survey.running);
        let due = partition.due_bytes(partition.local_start, object_bytes, context.journal);
        totals.status.due_bytes += due.unwrap_or(0);
        let Some(loaded) = partition.loaded() else {
            let has_remote = partition.local_start > Offset(0);
            totals.status.unloaded_partitions += u64::from(has_remote);
            // The earlier the first marker is stored, the fewer copies of the bucket lack it.
            let place = || find_partition(context.metadata, partition.leadership);
            if has_remote || place().is_some_and(|it| !it.is_start_in_bucket) {
                self.request_load(stream, false, context.now);
            }
            return;
        };
        if !self.settings.is_read_only {
            (self.loads).note(partition.leadership.id, loaded, context.metadata);
            (self.starts).lower_if_lost(partition.leadership, loaded, context.metadata);
        }
        let unreadable = loaded.unreadable.values().filter(|it| it.is_certain);
        totals.status.missing_ranges += (loaded.uncovered + unreadable.count()) as u64;
        totals.status.remote_bytes += loaded.index.bytes();
        totals.index_bytes += loaded.index.memory_bytes();
        let since = partition.held_since;
        if since.is_some_and(|since| context.now.since(since) >= HELD_REPORTED_AFTER) {
            totals.held = Some(loaded.name());
        }
        totals.missing = totals.missing.take().or_else(|| describe_missing(loaded));
        totals.conflict = totals.conflict.take().or_else(|| describe_conflict(loaded));
        if loaded.is_listing_due(self.identity.absent_at, context.now) {
            self.request_listing(stream, false, context.now);
        }
        self.retry_unreadable(stream, context.now);
        if self.partitions[&stream].failed_uploads > 0 {
            self.queue_move(stream);
        }
    }

    /// Returns how many of the partitions that this shard leads have remote records and no listing,
    /// and requests those listings. Also updates what `holds` says about the others.
    ///
    /// A check of the cluster's health calls this, because the last pass may be older than a
    /// leadership or its listing.
    pub fn count_unlisted(&mut self, log: &mut Partitions, now: Ticks) -> usize {
        let (mut unlisted, mut missing, mut conflict) = (0, None, None);
        for stream in log.tiered_from(StreamId(0), usize::MAX) {
            if !self.lead(stream, log) {
                continue;
            }
            let partition = &self.partitions[&stream];
            if let Some(loaded) = partition.loaded() {
                missing = missing.or_else(|| describe_missing(loaded));
                conflict = conflict.or_else(|| describe_conflict(loaded));
            } else if partition.local_start > Offset(0) {
                unlisted += 1;
                self.request_load(stream, false, now);
            }
        }
        let totals = &mut self.survey.finished;
        (totals.missing, totals.conflict) = (missing, conflict);
        unlisted
    }

    /// Returns the metrics. The gauges are those of the last pass.
    pub fn status(&self) -> Status {
        Status {
            errors: self.store.errors,
            uploaded_bytes: self.moves.uploads.uploaded_bytes,
            fetched_bytes: self.downloads.fetched_bytes,
            ..self.survey.finished.status
        }
    }

    /// Returns the bytes that a partition has in the object store, or `None` unless this shard
    /// leads it. The inner value is `None` until they are known.
    pub fn remote_bytes(&mut self, stream: StreamId, log: &mut Partitions) -> Option<Option<u64>> {
        let partition = self.lead(stream, log).then(|| &self.partitions[&stream])?;
        let all_local = (partition.local_start == Offset(0)).then_some(0);
        Some(partition.loaded().map(|it| it.index.bytes()).or(all_local))
    }

    /// Returns whether the store is known to fail, so that a client should not wait long for it.
    pub fn is_store_failing(&self, now: Ticks) -> bool {
        self.store.problem(now).is_some()
    }

    pub fn holds(&self, now: Ticks) -> Holds {
        let store = self.store.problem(now).map(|problem| {
            format!(
                "The object store does not work, so tiered topics neither move nor delete records, \
                 and their remote records may be unavailable: {problem}. 'thalweg doctor' tests it."
            )
        });
        let store = store.or_else(|| {
            let problem = self.store.object_problem(now)?;
            Some(format!(
                "The object store fails for some objects, whose records wait: {problem}. 'thalweg \
                 doctor' tests it."
            ))
        });
        let deletes = self.store.delete_problem(now).map(|problem| {
            format!("The objects of deleted records stay in the object store: {problem}.")
        });
        let totals = &self.survey.finished;
        let read_only = (self.settings.is_read_only && totals.is_bucket_used).then(|| {
            "This node was restored from a backup, and only reads the object store, so tiered \
             topics neither move nor delete records. If no other cluster uses that bucket any \
             more, stop the node, and run 'thalweg cluster recover --restored --write-bucket \
             --execute' on its data directory."
                .to_owned()
        });
        let memory = (self.survey.index_bytes() > self.share).then(|| {
            "The list of remote objects exceeds its memory, so no records move. Give the broker \
             more memory or a larger cache.bytes, or shorten a retention."
                .to_owned()
        });
        let records = self.survey.finished.held.as_ref().map(|partition| {
            format!(
                "The records of {partition} have not moved to the object store for over 15 \
                 minutes. Abort its open transaction ('thalweg transaction list'), or start the \
                 nodes whose replicas can repair its damage."
            )
        });
        let (missing, conflict) = (totals.missing.clone(), totals.conflict.clone());
        let texts = [
            store, missing, conflict, read_only, deletes, memory, records,
        ];
        let all = Hold::ALL.into_iter().zip(texts);
        all.filter_map(|(hold, text)| Some((hold, text?))).collect()
    }
}

fn describe_missing(loaded: &Loaded) -> Option<String> {
    let (offsets, name) = (loaded.missing()?, loaded.name());
    let (first, last) = (offsets.start.max(loaded.index.start()).0, offsets.end.0 - 1);
    let Loaded { prefix, topic, .. } = loaded;
    Some(format!(
        "The offsets {first} to {last} of {name} are missing or damaged in the object store, so \
         consumers get CORRUPT_MESSAGE there; the log names any others. Check that the store \
         lists the objects below {prefix}/, and restore them, which needs no restart. If they are \
         lost, see 'thalweg tier abandon {topic} --missing'."
    ))
}

fn describe_conflict(loaded: &Loaded) -> Option<String> {
    let (end, name, topic) = (loaded.conflicts.end()?.0, loaded.name(), &loaded.topic);
    Some(format!(
        "The object store has records of {name} below offset {end} that the log is not known to \
         have, as after a restore or the loss of a disk, so that partition neither moves nor \
         deletes records. Save them with 'thalweg tier restore {topic} --to NAME', and then see \
         'thalweg tier abandon {topic} --conflicting'."
    ))
}
